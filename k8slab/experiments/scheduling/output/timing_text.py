"""The metric of a timed comparison, and the sentences that say what was timed."""

from typing import Final

from k8slab.domain.metrics.metric import Metric
from k8slab.policies.batch import batch_of
from k8slab.units import joined
lazy from k8slab.experiments.scheduling.comparison import Comparison

SECONDS: Final = Metric("seconds", "placement time", "s")
_METHOD: Final = (
    "We measured the wall-clock time to place all pods, one run at a time. Each timed run followed an equal run that "
    "was discarded, so the time excludes compiling and loading."
)


def paths_sentence(comparison: Comparison) -> str:
    """Name the placement paths of a timed comparison, each with its policies."""
    by_path = comparison.built_frame.groupby("path", sort=False)["policy"].unique()
    paths = "; ".join(f'"{path}" for {joined(list(names))}' for path, names in by_path.items())
    return f"The times are those of k8slab's placement paths ({paths}), and not of a real scheduler."


def timing_sentences(comparison: Comparison) -> list[str]:
    """Say what was timed, for a methods paragraph; empty unless the comparison is timed."""
    has_batch = any(batch_of(item) for item in comparison.policies)
    batch = ["For a batch policy, we timed only its function, without an earlier run."] if has_batch else []
    return [_METHOD, *batch, paths_sentence(comparison)] if comparison.trials.times else []

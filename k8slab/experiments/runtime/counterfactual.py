"""Counterfactual comparisons: pairs of runs with the same seed and different settings."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.errors import Interrupted
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.progress import progress_bar
from k8slab.experiments.statistics import identical_runs, paired_differences
from k8slab.files.csv_writer import csv_text
from k8slab.files.output import write_text
from k8slab.limits import SEEDS
from k8slab.units import format_duration
from k8slab.validation import check_integer

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.experiments.runtime.run import Metrics, Run
    from k8slab.experiments.runtime.simulation import Simulation

Pair = tuple["Metrics", "Metrics"]
_DIFFERENCES: Final = ("pending_s", "restarts", "evictions")


def run_counterfactual(
    base: Run, alternative: Simulation, seeds: int, workers: int | None, progress: bool
) -> Counterfactual:
    """Run `otherwise` for the duration of `base`, then both for more seeds. See `Run.counterfactual`."""
    seeds = check_integer(seeds, "seeds", 1)
    SEEDS.check(seeds, "seeds")
    until_ns, runs = base.until_ns, 2 * seeds - 1
    span = "completion" if base.to_completion else f"{until_ns}ns"
    label = f"simulating {runs} runs of" if runs > 1 else "simulating the alternative for"
    tasks = [
        (variant, variant.seed + offset) for offset in range(1, seeds) for variant in (base.simulation, alternative)
    ]

    def run_task(task: tuple[Simulation, int]) -> Metrics:
        simulation, seed = task
        return simulation.replaced(seed=seed).run(span, progress=False).metrics

    with progress_bar(f"{label} {format_duration(until_ns)}", runs * until_ns, show=progress) as bar:
        other = alternative.run(span, progress=bar.set_completed)
        results: dict[int, Metrics] = {}

        def pairs() -> list[Pair]:
            complete = [offset for offset in range(0, len(tasks), 2) if offset in results and offset + 1 in results]
            return [(base.metrics, other.metrics), *((results[offset], results[offset + 1]) for offset in complete)]

        try:
            for number, metrics in execute(run_task, tasks, workers, bar.tick):
                results[number] = metrics
                bar.set_completed((1 + len(results)) * until_ns)
        except KeyboardInterrupt as error:
            partial = Counterfactual(base, other, pairs())
            message = f"{error or 'interrupted'}, after {len(partial.pairs)} of {seeds} pairs"
            raise Interrupted(message, partial=partial) from None
    return Counterfactual(base, other, pairs())


class Counterfactual:
    """A comparison of runs that have the same seeds and different settings, by metric and by pod.

    `Run.counterfactual` creates it.

    Parameters
    ----------
    base : Run
        The original run, for the first seed.
    other : Run
        The run with the changed settings, for the first seed.
    pairs : sequence of (dict, dict), optional
        The `Run.metrics` of both runs for each seed. By default, those of `base` and `other`.

    Attributes
    ----------
    base, other : Run
        The runs of the first seed.
    pairs : list of (dict, dict)
        The metrics of both runs for each seed.
    """

    def __init__(self, base: Run, other: Run, pairs: Sequence[Pair] | None = None) -> None:
        self.base = base
        self.other = other
        self.pairs = [(base.metrics, other.metrics)] if pairs is None else list(pairs)

    def _values(self) -> tuple[list[str], Floats, Floats]:
        """Return the metrics common to all runs, and their base and other values as float64[metrics, seeds]."""
        names = [
            name for name in self.pairs[0][0] if all(name in first and name in second for first, second in self.pairs)
        ]
        base, other = (
            np.array([[pair[side][name][0] for pair in self.pairs] for name in names], dtype=np.float64)
            for side in (0, 1)
        )
        return names, base, other

    @cached_property
    def exact(self) -> bool:
        """Whether several seeds were run and all gave the same result, so that differences need no test."""
        _, base, other = self._values()
        return identical_runs(base.T) and identical_runs(other.T)

    @cached_property
    def frame(self) -> pd.DataFrame:
        """One row per metric, with the means over the seeds and the paired difference.

        The columns are metric, base, other, difference (other - base), low, high, verdict, pairs and unit. `low` and
        `high` bound the 95 % confidence interval of the mean paired difference. They are missing for a single pair and
        for `exact` differences. See `k8slab.experiments.statistics` for the method.
        """
        import pandas as pd

        names, base, other = self._values()
        # Each metric is tested separately. It has only one comparison, so no correction applies.
        results = [
            paired_differences(b[None], a, exact=self.exact)[0] if np.isfinite(b - a).all() else None
            for a, b in zip(base, other, strict=True)
        ]
        return pd.DataFrame(
            {
                "metric": np.array(names, dtype=object), "base": base.mean(axis=1), "other": other.mean(axis=1),
                "difference": (other - base).mean(axis=1),
                "low": [np.nan if result is None else result.interval.low for result in results],
                "high": [np.nan if result is None else result.interval.high for result in results],
                "verdict": np.array(["" if result is None else result.verdict for result in results], dtype=object),
                "pairs": np.full(len(names), len(self.pairs)),
                "unit": np.array([self.base.metrics[name][1] for name in names], dtype=object),
            }
        )  # fmt: skip

    def save(self, path: str | Path) -> Path:
        """Write `frame` as CSV.

        Parameters
        ----------
        path : str or Path
            The output file.

        Returns
        -------
        Path
            The file that was written.

        Raises
        ------
        OutputError
            If the file cannot be written.
        """
        return write_text(Path(path), csv_text(self.frame))

    def pods(self) -> pd.DataFrame:
        """Compare the pods that arrived in both runs of the first seed, matched by name.

        Returns
        -------
        pandas.DataFrame
            One row per pod, with its node, wait time, restarts and evictions in each run, and the differences.
        """
        columns: list[Any] = ["pod", "node", *_DIFFERENCES]
        base_pods, other_pods = (
            # A StatefulSet reuses pod names, so pods of the same name are matched by occurrence.
            pods[columns].assign(again=pods.groupby("pod").cumcount())
            for pods in (self.base.frames.pods, self.other.frames.pods)
        )
        merged = base_pods.merge(other_pods, on=["pod", "again"], suffixes=("_base", "_other"), validate="one_to_one")
        merged = merged.drop(columns="again")
        for name in _DIFFERENCES:
            merged[f"{name}_difference"] = merged[f"{name}_other"] - merged[f"{name}_base"]
        return merged

    def __repr__(self) -> str:
        pairs = f", {len(self.pairs)} pairs" if len(self.pairs) > 1 else ""
        return f"<Counterfactual: {self.base!r} against {self.other!r}{pairs}>"

    def _repr_html_(self) -> str:
        return str(self.frame.to_html(index=False, float_format=lambda value: f"{value:,.3f}", na_rep="-"))

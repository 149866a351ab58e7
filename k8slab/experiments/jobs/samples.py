"""The argument `resample` of `replay`: which samples of a trace are drawn, and the warnings about them."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

lazy import pandas as pd

from k8slab.analysis.jobs.job_frames import after_warmup
from k8slab.application.jobs.speed import Speed, SpeedLike, SpeedTable, as_speeds
from k8slab.datasets import Trace, Workload
from k8slab.datasets.traces.resampling import DOUBTFUL_BLOCKS, Blocks
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.experiments.jobs.doubts import MEDIAN_WAIT, Doubt, OwnRun, wait_doubts
from k8slab.units import duration_ns, format_duration, joined
from k8slab.validation import check_integer
lazy from k8slab.experiments.runtime.run import Metrics

DEFAULT_SAMPLES: Final = 20
UNRELIABLE_INTERVAL: Final = "unreliable-interval"
UNCHECKED: Final = "The intervals were not checked against a run of the trace itself. Replay it again to check them."
USE_MEDIAN: Final = f"Report the median wait ({MEDIAN_WAIT}), which depends less on rare events."
# With a mean wait above this part of a block, much of one block's queue is left to the next.
_LONG_WAIT_BLOCKS: Final = 0.25


class Resampling(NamedTuple):
    """How the samples of a replay were drawn.

    trace    : the checksum of the pods of the whole trace
    block_ns : the length of a block
    blocks   : the number of blocks in the trace
    notices  : the warnings about the samples
    own      : each queue's run on the trace itself; None after an interruption
    """

    trace: str
    block_ns: int
    blocks: int
    notices: tuple[Notice, ...]
    own: Mapping[str, OwnRun] | None = None

    def about(self) -> dict[str, Any]:
        """Return what a saved result keeps, as JSON."""
        own = {
            queue: {"metrics": dict(run.metrics), "doubts": list(run.doubts)} for queue, run in (self.own or {}).items()
        }
        return {"blocks": self.blocks, "own": own}

    def distinct_notices(self, of_samples: Iterable[Iterable[Notice]]) -> tuple[Notice, ...]:
        """Return the notices of the trace itself, and each other kind from the first run of a sample that has it.

        Samples rename and repeat jobs, so one finding has another message in each sample.
        """
        kept = [notice for run in (self.own or {}).values() for notice in run.notices]
        for notices in of_samples:
            # The messages of users' reporters share one code, whatever they are about.
            known = {notice.code for notice in kept} - {"reporter"}
            kept += [notice for notice in notices if notice.code not in known]
        return tuple(dict.fromkeys(kept))


def sample_seeds(resample: int | bool, seeds: Iterable[int] | int | None) -> Iterable[int] | int | None:
    """Return the seeds of a replay, or their number. With `resample`, each seed draws one sample."""
    has_seeds = seeds is not None and not (isinstance(seeds, int) and seeds == 1)
    if resample is False:
        return seeds
    if resample is True:
        return seeds if has_seeds else DEFAULT_SAMPLES
    if has_seeds:
        raise InputError("each sample has its own seed; give the number of samples, or resample=True with seeds")
    return check_integer(resample, "resample", 2)


def blocks_of(source: Trace | Workload, resample: int | bool, block: str | float | None) -> Blocks | None:
    """Return the blocks from which samples are drawn, or None without `resample`."""
    if resample is False:
        if block is not None:
            raise InputError("the length of a block applies only to resampling; add resample, or --resample N")
        return None
    if not isinstance(source, Trace):
        raise InputError("only a Trace can be resampled, not a Workload. Pass the trace and the cluster")
    return Blocks.of(source, duration_ns("1d" if block is None else block, "block", least_ns=1))


def sample_speeds(speed: SpeedLike) -> list[Speed]:
    """Return the speeds for samples. A table finds each copy of a job under its name in the trace."""
    return [model.for_sample() if isinstance(model, SpeedTable) else model for model in as_speeds(speed)]


def own_run(metrics: Metrics, jobs: pd.DataFrame, warmup_ns: int, block_s: float, *, drifts: bool = False) -> OwnRun:
    """Summarize a run of the trace itself. The waits of a preempted job count as one wait from its submission."""
    started = after_warmup(jobs, warmup_ns).dropna(subset="start_s")
    submit_s, wait_s, duration_s = started[["submit_s", "total_wait_s", "duration_s"]].to_numpy(float).T
    values = {name: float(value) for name, (value, _) in metrics.items()}
    doubts = wait_doubts(submit_s, wait_s, duration_s, block_s)
    return OwnRun(values, [Doubt.DRIFT, *doubts] if drifts else doubts)


def caution_text(doubts: Mapping[str, Mapping[str, Doubt]]) -> str:
    """Say in one sentence which intervals are unreliable, and why. The keys are the metrics, and then the queues."""
    flagged = {metric: by_queue for metric, by_queue in doubts.items() if by_queue}
    if not flagged:
        return ""
    queues = dict.fromkeys(queue for by_queue in flagged.values() for queue in by_queue)
    reasons = dict.fromkeys(doubt.text for by_queue in flagged.values() for doubt in by_queue.values())
    is_each = all(len(by_queue) == len(queues) for by_queue in flagged.values())
    scope = f"{'' if is_each else 'some of '}{joined(flagged)} under {joined(queues)}"
    return f"Unreliable intervals: for {scope}, {', or '.join(reasons)}."


def backlog_notices(runs: pd.DataFrame, block_s: float) -> tuple[Notice, ...]:
    """Report the queue with the longest waits, if the waits are long relative to a block of `block_s` seconds."""
    waits_s = runs.groupby("queue")["total_wait_mean"].mean()
    # The negated comparison also holds if all waits are NaN.
    if not waits_s.max() > _LONG_WAIT_BLOCKS * block_s:
        return ()
    wait = format_duration(round(waits_s.max()) * SECOND_NS)
    block = format_duration(round(block_s) * SECOND_NS)
    message = (
        f"Under {waits_s.idxmax()}, jobs wait {wait} on average, and a block lasts {block}. If the queue grows "
        "throughout the trace, the means and intervals hold only for a trace of this length. Lower the load, or "
        "choose a longer block."
    )
    return (Notice(DOUBTFUL_BLOCKS, message),)

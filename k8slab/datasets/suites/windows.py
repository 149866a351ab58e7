"""Cut job logs into windows at one load: early windows for tuning, and later ones for reporting."""

import math
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import numpy as np

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.suites.suite import (
    ALL,
    BOUNDED_SLOWDOWN,
    PLACEMENT_SEEDS,
    REPORT,
    TUNE,
    Suite,
    SuiteInput,
    input_notice,
)
from k8slab.datasets.traces.loading import load_trace
from k8slab.datasets.traces.resampling import work_seconds
from k8slab.datasets.traces.trace import Span, Trace
from k8slab.domain.cluster.resources import CPU, GPU, is_gpu
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, collected_warnings, emit_warnings, warn_of_input
from k8slab.errors import InputError
from k8slab.units import counted, duration_ns, format_duration, joined, shortened
from k8slab.validation import check_positive, error_context

Log = Trace | str | os.PathLike[str]

SEPARATOR: Final = "/"
# A log ends with a submission, so it never covers all of its last window.
_COMPLETE_SHARE: Final = 0.9
# The default warm-up lasts this many times the run time that the jobs with this share of the work do not exceed. It
# takes one such time to fill the machine, and the queue builds up only then.
_WARMUP_RUN_TIMES: Final = 2
_WARMUP_SHARE: Final = 0.9
_MAX_WINDOWS: Final = 10_000
_MAX_LOAD: Final = 10
_MAX_NAMED: Final = 8
_UNITS: Final = {"processors": "processors", "gpus": "GPUs"}


def window_suite(
    logs: Log | Sequence[Log] | Mapping[str, Log],
    window: Span,
    load: float | None = None,
    *,
    part: str = REPORT,
    warmup: Span | None = None,
    cluster: Cluster | None = None,
    processors: int | None = None,
    gpus: int | None = None,
) -> Suite:
    """Cut job logs into windows, and return them as a suite for `replay`.

    The first half of each log's windows is for tuning, and the rest is for reporting. They are named "LOG/1", "LOG/2"
    and so on. A last window that the log covers to less than 90 % is left out.

    Parameters
    ----------
    logs : Trace or path, or a sequence or mapping of these
        The logs. They are named after their files, or by the keys of the mapping.
    window : str or float
        The length of a window before it is scaled, such as "7d".
    load : float, optional
        The offered load of each window, such as 0.8; see `Trace.with_load`. Jobs that are larger than the machine are
        then left out. By default, windows are not scaled.
    part : str, default "report"
        "report", "tune", "all", or the name of one log or window.
    warmup : str or float, optional
        The jobs of this period before each window fill the machine, and are left out of the metrics. They count
        toward `load`. With 0, a window starts on an empty machine. By default it is one window, or as many as cover
        twice the run time of the long jobs, which have the last tenth of the work. `replay` warns if a log's windows
        reach less than 80 % of their load.
    cluster : Cluster, optional
        The nodes for all logs. By default, all windows of a log run on that log's pool; see `Trace.pool`.
    processors, gpus : int, optional
        The size of the pool for all logs. In a suite file, each log can have its own.

    Returns
    -------
    Suite
        The selected windows.

    Raises
    ------
    InputError
        If a log has fewer than two windows after the warm-up, or an argument is invalid.

    Warns
    -----
    InputWarning
        If windows are left out, because they have no jobs or no load that could be scaled, or if the incomplete last
        window has more jobs than the average window.

    Examples
    --------
    >>> from k8slab.datasets import example_trace
    >>> list(window_suite({"example": example_trace()}, "2d", load=0.8).inputs)
    ['example/3', 'example/4']
    """
    if cluster is not None and not isinstance(cluster, Cluster):
        raise InputError(f"cluster has type {type(cluster).__name__}; expected a k8slab.Cluster")
    windowing = Windowing.of(window, load)
    given = {"processors": processors, "gpus": gpus, "warmup": warmup}
    options = {name: value for name, value in given.items() if value is not None}
    named = _named_logs(logs)
    inputs: dict[str, SuiteInput] = {}
    for name, log in named.items():
        trace = log if isinstance(log, Trace) else load_trace(log)
        inputs |= windowing.cut(SourceLog(name, trace, cluster, options))
    suite = Suite(
        "+".join(named),
        "replay",
        BOUNDED_SLOWDOWN,
        higher_is_better=False,
        seeds=1 if cluster is None else PLACEMENT_SEEDS,
        inputs=inputs,
        is_loadable=False,
    )
    return suite.select(part)


def _named_logs(logs: Log | Sequence[Log] | Mapping[str, Log]) -> dict[str, Log]:
    if isinstance(logs, Mapping):
        listed = list(logs.values())
    elif isinstance(logs, Sequence) and not isinstance(logs, str):
        listed = list(logs)
    else:
        listed = [logs]
    if not listed:
        raise InputError("no logs; give at least one trace or path")
    for log in listed:
        if not isinstance(log, Trace | str | os.PathLike):
            raise InputError(f"a log has type {type(log).__name__}; expected a path, or a Trace from load_trace")
    names = list(map(str, logs)) if isinstance(logs, Mapping) else list(map(_file_stem, listed))
    if len(set(names)) < len(names) or not set(names).isdisjoint((TUNE, REPORT, ALL, "")):
        raise InputError(
            f"the logs are named {names}; expected distinct names other than {TUNE}, {REPORT} and {ALL}. "
            'Name them in a mapping, such as {"first": log}'
        )
    return dict(zip(names, listed, strict=True))


def _file_stem(log: Log) -> str:
    """Return the name of a log's file without its format and compression."""
    path = Path(log.card.file if isinstance(log, Trace) else log)
    while path.suffix[1:].isalpha():
        path = path.with_suffix("")
    return path.name


@dataclass(frozen=True)
class SourceLog:
    """A log before it is cut.

    name    : the name of the log, with which the names of its windows start
    trace   : the jobs
    cluster : the nodes, or None to use the pool of the log
    options : further arguments of `replay`. The warm-up, by default `Windowing`'s, applies to each window
    part    : the part to which all windows belong, or None to divide them between tuning and reporting
    notices : the warnings from reading the files of the log
    """

    name: str
    trace: Trace
    cluster: Cluster | None
    options: Mapping[str, Any] = field(default_factory=dict)
    part: str | None = None
    notices: Sequence[Notice] = ()


@dataclass(frozen=True)
class Windowing:
    """The length of the windows, and their offered load if they are scaled."""

    length_ns: int
    load: float | None

    @classmethod
    def of(cls, window: Span, load: float | None) -> Windowing:
        """Check the arguments."""
        if load is not None:
            check_positive(load, "load")
            if load > _MAX_LOAD:
                raise InputError(f"load={load:g} is that many times the capacity. For {load:g} %, write {load / 100:g}")
        return cls(duration_ns(window, "window", least_ns=1), load)

    def cut(self, log: SourceLog) -> dict[str, SuiteInput]:
        """Return the windows of a log by name. Errors and warnings name the log."""
        with error_context(f"log {log.name!r}"):
            with collected_warnings() as messages:
                capacity = _capacity(log)
                if self.load is not None:
                    log = _without_oversized_jobs(log, capacity)
            if "warmup" not in log.options:
                log = self._with_default_warmup(log, capacity)
            windows, left_out = self._windows(log, capacity)

        warned = [Notice("machine-size", message) for message in messages]
        if left_out:
            warned.append(_left_out_notice(left_out))
        warned += self._incomplete_window_notices(log, len(windows))
        emit_warnings(input_notice(log.name, notice) for notice in warned)
        # Of notices with the same message, the last is kept. The notices of the trace's card come last, because their
        # codes say more than "reading-warning".
        by_message = {notice.message: notice for notice in (*warned, *log.notices, *log.trace.card.notices)}
        return self._inputs(log, windows, capacity, list(by_message.values()))

    def _with_default_warmup(self, log: SourceLog, capacity: Mapping[str, float]) -> SourceLog:
        """Return the log with a warm-up of whole windows. Raises InputError if its jobs need more than it has."""
        # No warm-up outlasts a job without an end.
        ends = np.isfinite(log.trace.jobs["duration_s"].to_numpy())
        trace = log.trace.select(ends) if ends.any() and not ends.all() else log.trace
        run_time_s = _long_run_time_s(trace, capacity) if ends.any() else 0.0
        # The warm-up is in the time of the log, whose submit times are then divided by this factor.
        scaled = self._scaled(trace, capacity) or trace
        speedup = scaled.load_factor / trace.load_factor * log.options.get("load_factor", 1)
        count = max(math.ceil(_WARMUP_RUN_TIMES * run_time_s * speedup * SECOND_NS / self.length_ns), 1)
        log = replace(log, options={**log.options, "warmup": f"{count * self.length_ns}ns"})
        if count > 1 and len(self._edges_s(log)) - 1 < _least_windows(log):
            warmup, run_time = map(format_duration, (count * self.length_ns, round(run_time_s) * SECOND_NS))
            raise InputError(
                f"{log.trace} is too short for windows of {format_duration(self.length_ns)} after the warm-up of "
                f"{warmup} that its jobs of {run_time} need. Replay the whole log, or state a shorter warmup, with "
                "which the waits will be too short"
            )
        return log

    def _incomplete_window_notices(self, log: SourceLog, window_count: int) -> list[Notice]:
        """Return a notice if the incomplete last window, which is left out, has more jobs than the average window."""
        late_jobs = self._late_jobs(log)
        mean_jobs = (len(log.trace) - late_jobs) / window_count
        if late_jobs <= mean_jobs:
            return []
        message = f"left out {late_jobs:,} of {counted(len(log.trace), 'job')}, in a last, incomplete window"
        return [Notice("incomplete-window", f"{message}. A shorter window keeps more", late_jobs)]

    def _inputs(
        self, log: SourceLog, windows: Mapping[int, Trace], capacity: Mapping[str, float], notices: Sequence[Notice]
    ) -> dict[str, SuiteInput]:
        """Return the windows as named inputs of a suite, each with its part and its options for `replay`."""
        options = {key: value for key, value in log.options.items() if key != "warmup"}
        if log.cluster is None:
            # A window runs on the pool of the whole log.
            options |= {name: int(size) for name, size in capacity.items()}
        tuning_count = len(windows) // 2
        # All windows share one description, so that the methods paragraph gives it once.
        changes = (*log.trace.card.changes, *self._changes(log, list(windows.values()), capacity, tuning_count))
        card = replace(log.trace.card, notices=(), changes=changes)
        max_warmup_s = float(np.ptp(log.trace.jobs["submit_s"])) - 2 * self.length_ns / SECOND_NS
        inputs = {}
        for position, (number, trace) in enumerate(windows.items()):
            part = log.part or (TUNE if position < tuning_count else REPORT)
            source = log.cluster, replace(trace, card=card)
            inputs[f"{log.name}{SEPARATOR}{number}"] = SuiteInput(
                part, source, options, list(notices), log.name, trace.load_factor / log.trace.load_factor, max_warmup_s
            )
        return inputs

    def _windows(self, log: SourceLog, capacity: Mapping[str, float]) -> tuple[dict[int, Trace], list[int]]:
        """Return the windows by number, and the numbers of the windows that are left out."""
        warmup_s = _warmup_ns(log) / SECOND_NS
        submit_s = log.trace.jobs["submit_s"].to_numpy()
        windows = {}
        left_out = []
        for number, (start_s, end_s) in enumerate(pairwise(self._edges_s(log)), start=1):
            window = None
            has_jobs = np.searchsorted(submit_s, start_s) < np.searchsorted(submit_s, end_s)
            if has_jobs:
                window = self._scaled(log.trace.window(start_s, end_s, warmup_s), capacity)
            if window is None:
                left_out.append(number)
            else:
                windows[number] = window
        needed = _least_windows(log)
        if len(windows) < needed:
            remedy = "a longer window" if len(left_out) > 1 else "a shorter window or warm-up"
            raise InputError(
                f"{log.trace} has {counted(len(windows), 'usable window')} of {format_duration(self.length_ns)}; "
                f"expected at least {needed}. Choose {remedy}"
            )
        return windows, left_out

    def _edges_s(self, log: SourceLog) -> list[float]:
        """Return the start of each window, and the end of the last."""
        submit_s = log.trace.jobs["submit_s"]
        first_ns = int(submit_s.min() * SECOND_NS) + _warmup_ns(log)
        # A log that is itself a window starts with jobs that must not be measured.
        first_ns = max(first_ns, int(log.trace.warmup_s * SECOND_NS))
        # The last window counts if the log covers at least `_COMPLETE_SHARE` of it.
        count = int((submit_s.max() * SECOND_NS - first_ns) / self.length_ns + 1 - _COMPLETE_SHARE)
        if count > _MAX_WINDOWS:
            raise InputError(
                f"{count:,} windows of {format_duration(self.length_ns)} exceed the limit of {_MAX_WINDOWS:,}. "
                'Choose a longer window, such as "7d"'
            )
        return [(first_ns + number * self.length_ns) / SECOND_NS for number in range(count + 1)]

    def _late_jobs(self, log: SourceLog) -> int:
        """Count the jobs after the last complete window."""
        return int((log.trace.jobs["submit_s"] >= self._edges_s(log)[-1]).sum())

    def _scaled(self, window: Trace, capacity: Mapping[str, float]) -> Trace | None:
        """Return the window at the target load, or None if no factor gives that load."""
        if self.load is None:
            return window
        if not capacity:
            raise InputError("the jobs request nothing that the machine limits, so they have no load to scale")
        work = work_seconds(window)
        used = {name: size for name, size in capacity.items() if work[name].any()}
        if not used or window.jobs["submit_s"].nunique() == 1:
            return None
        return window.with_load(self.load, **used)

    def _changes(
        self, log: SourceLog, windows: Sequence[Trace], capacity: Mapping[str, float], tuning_count: int
    ) -> list[str]:
        """Describe the windows of a log for the methods paragraph."""
        changes = [f"cut {log.name} into {counted(len(windows), 'window')} of {format_duration(self.length_ns)}"]
        if log.part is None:
            changes[0] += f", the first {tuning_count:,} for tuning and the rest for reporting"
        if warmup_ns := _warmup_ns(log):
            changes.append(f"added the jobs of a warm-up of {format_duration(warmup_ns)} before each window")
        if late_jobs := self._late_jobs(log):
            changes.append(f"left out {counted(late_jobs, 'job')} of a last, incomplete window")
        if self.load is not None:
            factors = [window.load_factor / log.trace.load_factor for window in windows]
            sizes = joined([f"{size:,g} {_UNITS[name]}" for name, size in capacity.items()])
            changes.append(
                f"divided the submit times of each window by a factor between {min(factors):.3g} and "
                f"{max(factors):.3g}, for an offered load of {self.load:g} on {sizes}"
            )
        return changes


def _least_windows(log: SourceLog) -> int:
    """Return how many windows a log needs: one for each part that it has."""
    return 1 if log.part else 2


def _long_run_time_s(trace: Trace, capacity: Mapping[str, float]) -> float:
    """Return the run time that the jobs with `_WARMUP_SHARE` of the busiest resource's work do not exceed."""
    run_times_s = trace.jobs["duration_s"].to_numpy()
    shares = [work / capacity[name] for name, work in work_seconds(trace).items() if name in capacity]
    weights = max(shares, key=np.sum, default=run_times_s)
    if not weights.any():
        return 0.0
    return float(np.quantile(run_times_s, _WARMUP_SHARE, weights=weights, method="inverted_cdf"))


def _warmup_ns(log: SourceLog) -> int:
    return duration_ns(log.options.get("warmup", 0), "warmup")


def _capacity(log: SourceLog) -> dict[str, float]:
    """Return the processors and GPUs that limit the jobs of a log."""
    processors = log.options.get("processors")
    gpus = log.options.get("gpus")
    if log.cluster is not None and (processors, gpus) != (None, None):
        raise InputError("the numbers of processors and GPUs are the size of a pool. Give either them or a cluster")
    machine = log.trace.pool(processors, gpus)[0] if log.cluster is None else log.cluster
    totals = dict(zip(machine.schema.names, machine.totals().tolist(), strict=True))
    # Only the resource "gpu" is counted in thousandths.
    devices = sum(total / (1000 if name == GPU else 1) for name, total in totals.items() if is_gpu(name))
    # On nodes, the CPU requests that were assumed for a log without any are no part of its load.
    cores = totals[CPU] / 1000 if log.trace.states_cpu or log.cluster is None else 0
    return {name: size for name, size in (("processors", cores), ("gpus", devices)) if size}


def _without_oversized_jobs(log: SourceLog, capacity: Mapping[str, float]) -> SourceLog:
    """Leave out the jobs that exceed the machine. They never run, so their work must not count toward the load."""
    # With a duration of one second, the work of a job equals its size.
    sizes = work_seconds(replace(log.trace, jobs=log.trace.jobs.assign(duration_s=1.0)))
    fits = np.ones(len(log.trace), dtype=np.bool_)
    for name, size in capacity.items():
        fits &= sizes[name] <= size
    if not fits.any():
        raise InputError("every job is larger than the machine; give its size with processors or gpus")
    if not fits.all():
        warn_of_input(f"left out {counted(int((~fits).sum()), 'job')} larger than the machine")
    return replace(log, trace=log.trace.select(fits))


def _left_out_notice(numbers: Sequence[int]) -> Notice:
    named = shortened(map(str, numbers), _MAX_NAMED)
    message = f"left out {counted(len(numbers), 'window')} without jobs, or without a load to scale: {named}"
    return Notice("empty-windows", message, len(numbers))

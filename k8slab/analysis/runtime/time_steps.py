"""The time bins of usage frames and of the reporters that read them, with the limits on their number."""

from collections.abc import Iterable

import numpy as np

from k8slab import limits
from k8slab.analysis.runtime.reporter import Reporter
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError, PluginError
from k8slab.units import duration_ns, format_duration
lazy from k8slab.analysis.runtime.record import RunRecord


class RefusedRun(InputError, PluginError):
    """A reporter cannot evaluate a run. That is invalid input before the run, and a failed reporter after it."""


class SteppedReporter(Reporter):
    """A reporter that evaluates a run in time bins of the length `step`."""

    step: str | float


def check_reporter_steps(reporters: Iterable[Reporter], until_ns: int) -> None:
    """Raise InputError if a reporter cannot evaluate a run of this length, or would need too many steps for it."""
    for reporter in reporters:
        if check_length := getattr(reporter, "__k8slab_check_length__", None):
            check_length(until_ns)
        if isinstance(reporter, SteppedReporter):
            step_ns = duration_ns(reporter.step)
            where = f"{type(reporter).__name__}, {_describe(until_ns, step_ns)}"
            limits.STEPS.check(_step_count(until_ns, step_ns), where)


def check_node_rows(run: RunRecord, step_ns: int) -> None:
    """Raise InputError if `node_usage` would have too many rows."""
    rows = run.world.state.node_count * _step_count(run.until_ns, step_ns)
    limits.USAGE_ROWS.check(rows, f"the usage of nodes, {_describe(run.until_ns, step_ns)}")


def step_edges_ns(until_ns: int, step_ns: int) -> Ints:
    """Return int64[steps + 1], the edges of the bins. The last may be shorter. Raises InputError for too many."""
    limits.STEPS.check(_step_count(until_ns, step_ns), _describe(until_ns, step_ns))
    return np.append(np.arange(0, until_ns, step_ns), until_ns)


def _describe(until_ns: int, step_ns: int) -> str:
    """Name the duration and the step, for an error."""
    return f"{format_duration(until_ns)} in steps of {format_duration(step_ns)}"


def _step_count(until_ns: int, step_ns: int) -> int:
    return -(-until_ns // step_ns)

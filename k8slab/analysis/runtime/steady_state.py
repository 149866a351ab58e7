"""Whether a run has a steady state to measure: its warm-up leaves something, and its backlog does not keep growing."""

from typing import Final

import numpy as np

from k8slab.analysis.jobs.job_frames import after_warmup
from k8slab.analysis.runtime.replica_service import replicated_owners
from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_metrics import BACKLOG_GROWS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.simulation.runtime.run_length import check_warmup
from k8slab.units import format_duration
lazy from k8slab.analysis.runtime.record import RunRecord

# Fewer arrivals show no trend.
_LEAST_ARRIVALS: Final = 40
# The backlog of the last quarter over that of the second. Steady growth from an empty queue gives 7/3. A much higher
# ratio means that the backlog arose late: in a peak, in an outage, or because a large cluster took long to fill.
_LEAST_GROWTH: Final = 1.5
_LATE_GROWTH: Final = 8
# A backlog that arose late must end with this share of its highest level. After a peak or an outage, it has fallen.
_LEAST_FINAL_SHARE: Final = 0.97


class SteadyStateReporter(Reporter):
    """Reports a growing backlog, and refuses a warm-up that leaves nothing to measure."""

    def metrics(self, run: RunRecord) -> Metrics:
        return {BACKLOG_GROWS: (int(run._falls_behind), "flag")}

    def notices(self, run: RunRecord) -> list[Notice]:
        if not run.simulation._warmup_ns or run.interrupted:
            return []
        if run.reports_jobs:
            after_warmup(run.built_frames.jobs, run.simulation._warmup_ns)
        check_warmup(run.simulation, run.until_ns)
        arrived_ns = run.history.arrived_ns
        if not run._window.covers(arrived_ns).any() and _needs_arrivals(run):
            warmup = format_duration(run._window.start_ns)
            last = format_duration(int(arrived_ns[arrived_ns < NEVER].max(initial=0)))
            raise InputError(f"a warm-up of {warmup} leaves no arrivals: the last is at {last}. Shorten the warm-up")
        return []


def _needs_arrivals(run: RunRecord) -> bool:
    """Return False for a service, which is measured over time. Pods that exist from time 0 are its background."""
    arrived_ns = run.history.arrived_ns[run.world.state.pod_owner < 0]
    return not replicated_owners(run.world) or bool(((arrived_ns > 0) & (arrived_ns < NEVER)).any())


def has_growing_backlog(run: RunRecord) -> bool:
    """Return whether the backlog of a live run grew after its warm-up."""
    return backlog_grows(*_waits(run), run._window.start_s)


def _waits(run: RunRecord) -> tuple[Floats, Floats]:
    """Return the arrival and the total wait in seconds of the jobs or the pods, apart from those that are too large."""
    if run.waiting_kind == "job":
        jobs = run.built_frames.jobs
        fits = (jobs["status"] != "too_large").to_numpy()
        return jobs["submit_s"].to_numpy()[fits], jobs["total_wait_s"].fillna(0).to_numpy()[fits]
    history = run.history
    state = run.world.state
    is_counted = history.arrived_ns < NEVER
    unbound = np.flatnonzero(is_counted & (history.bound_ns == NEVER))
    is_counted[unbound] = (state.pod_request[unbound] <= state.allocatable.max(axis=1, initial=0)).all(axis=1)
    return history.arrived_ns[is_counted] / SECOND_NS, history.pending_ns[is_counted] / SECOND_NS


def backlog_grows(arrival_s: Floats, wait_s: Floats, start_s: float = 0.0) -> bool:
    """Return whether the number of waiting items rose until the last arrival.

    It must never be 0 in the second half of that time, and its mean must rise from quarter to quarter, and within the
    last quarter. Unlike the waits, this number is known in a run that ends while items wait, and it also grows under a
    queue that lets short jobs pass.

    >>> arrival_s = np.arange(100.0)
    >>> backlog_grows(arrival_s, arrival_s / 2), backlog_grows(arrival_s, np.full(100, 5.0))
    (True, False)
    """
    if np.count_nonzero(arrival_s >= start_s) < _LEAST_ARRIVALS:
        return False
    first_s, last_s = max(arrival_s.min(), start_s), arrival_s.max()
    order = np.flatnonzero(wait_s > 0)
    order = order[arrival_s[order].argsort(kind="stable")]
    from_s, until_s = arrival_s[order], arrival_s[order] + wait_s[order]
    # Nothing waits between the latest end so far and the next start.
    busy_until_s = np.maximum.accumulate(np.append(first_s, until_s))
    next_start_s = np.append(from_s, last_s)
    if first_s == last_s or ((busy_until_s < next_start_s) & (next_start_s > (first_s + last_s) / 2)).any():
        return False
    waited_s = [(np.minimum(until_s, at_s) - from_s).clip(min=0).sum() for at_s in np.linspace(first_s, last_s, 9)]
    eighths = np.diff(waited_s)
    quarters = eighths.reshape(4, 2).sum(axis=1)
    # A warm-up hides the start of the growth, which lowers the ratio. So the first quarter's backlog counts less.
    hidden = quarters[0] * start_s / last_s
    has_grown = quarters[3] - hidden > _LEAST_GROWTH * (quarters[1] - hidden)
    is_rising = (np.diff(quarters) > 0).all() and eighths[7] > eighths[6]
    if not (is_rising and has_grown):
        return False
    # The backlog at each arrival that waits. It can be highest only then.
    backlog = np.arange(1, len(from_s) + 1) - np.sort(until_s).searchsorted(from_s, side="right")
    return bool(quarters[3] < _LATE_GROWTH * quarters[1] or backlog[-1] >= _LEAST_FINAL_SHARE * backlog.max())

"""Detect a backlog that keeps growing, in which case the waits have no steady value.

The backlog is the waiting work: requests times run time. The number of waiting jobs would hide an overload under a
queue that lets short jobs pass. Unlike the waits, the backlog is also known in a run that ends while jobs wait.
"""

from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.jobs.job_frames import has_interruptions, seconds_of
from k8slab.analysis.trials.amounts import gap_number
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import CPU, PODS, is_gpu, unit_of
from k8slab.domain.instants import SECOND_NS
lazy from k8slab.analysis.explain.waits import job_waits
lazy from k8slab.analysis.runtime.record import RunRecord

# Fewer arrivals show no trend.
_LEAST_ARRIVALS: Final = 40
# The backlog of the last quarter over that of the second. Steady growth from an empty queue gives 7/3. A much higher
# ratio means that the backlog arose late: in a peak, in an outage, or because a large cluster took long to fill.
_LEAST_GROWTH: Final = 1.5
_LATE_GROWTH: Final = 8
# The backlog must end with this share of its highest level. One long job that starts can lower it by much.
_LEAST_FINAL_SHARE: Final = 0.7
# The same for a backlog that arose late. After a peak or an outage, it has fallen.
_LEAST_LATE_SHARE: Final = 0.9
_HOUR_S: Final = 3600
_PER_DISPLAY_UNIT: Final = {"milli": 1000, "bytes": 2**30, "count": 1}


class BacklogGrowth(NamedTuple):
    """The backlog at the start of a run or at the end of its warm-up, and at the last arrival."""

    first: float
    last: float
    unit: str

    @property
    def words(self) -> str:
        """Such as "from 0 to 2.8 core-hours"."""
        return f"from {gap_number(self.first)} to {gap_number(self.last)} {self.unit}"


class _Waits(NamedTuple):
    """The arrivals of a run's pods or jobs, and the K intervals in which one of them waited.

    arrival_s       : the time of each arrival
    from_s, until_s : float64[K], the ends of each interval
    requests        : int64[K, R], the requests of the pod or job
    left_s          : float64[K], its run time that was left; infinite if it never ends
    """

    arrival_s: Floats
    from_s: Floats
    until_s: Floats
    requests: Ints
    left_s: Floats


def backlog_growth(run: RunRecord) -> BacklogGrowth | None:
    """Return how the backlog of a live run grew, or None if it did not keep growing."""
    waits = _job_waits(run) if run.waiting_kind == "job" else _pod_waits(run)
    has_end = np.isfinite(waits.left_s)
    of_work = _growth(run, waits, has_end, hours=waits.left_s[has_end] / _HOUR_S)
    # Pods that never end, such as replicas, have no amount of work. Their requests count instead.
    return of_work or _growth(run, waits, ~has_end, hours=None)


def _growth(run: RunRecord, waits: _Waits, chosen: Mask, hours: Floats | None) -> BacklogGrowth | None:
    """Test the backlog of some waits, in the resource of which it holds the largest share of the cluster."""
    if not chosen.any():
        return None
    state = run.world.state
    from_s, until_s, requests = waits.from_s[chosen], waits.until_s[chosen], waits.requests[chosen]
    factor = 1.0 if hours is None else hours
    capacity = state.allocatable.sum(axis=1, dtype=np.float64)
    shares = ((until_s - from_s) * factor) @ requests / np.where(capacity > 0, capacity, np.inf)
    resource = state.schema.names[shares.argmax()]
    amounts = requests[:, shares.argmax()] * factor / _PER_DISPLAY_UNIT[unit_of(resource)]
    levels = backlog_levels(waits.arrival_s, from_s, until_s, amounts, run._window.start_s)
    return None if levels is None else BacklogGrowth(*levels, _unit(resource, is_work=hours is not None))


def _unit(resource: str, *, is_work: bool) -> str:
    noun = "GPU" if is_gpu(resource) else {CPU: "core", PODS: "pod"}.get(resource)
    if noun is not None:
        return f"{noun}-hours" if is_work else f"{noun}s"
    if unit_of(resource) == "bytes":
        return f"GiB-hours of {resource}" if is_work else f"GiB of {resource}"
    return f"hours of {resource}" if is_work else resource


def _job_waits(run: RunRecord) -> _Waits:
    """Return the waits of the jobs, apart from those that are too large."""
    frame = run.built_frames.jobs
    outcomes = run.built_frames.job_outcomes
    fits = (frame["status"] != "too_large").to_numpy()
    submit_s, duration_s = frame["submit_s"].to_numpy(), frame["duration_s"].to_numpy()
    if not has_interruptions(frame):  # Each job waits once, which saves sorting the intervals.
        wait_s = frame["total_wait_s"].to_numpy()
        rows = np.flatnonzero(fits & (wait_s > 0))
        requests = outcomes.table.total[outcomes.submitted[rows]]
        return _Waits(submit_s[fits], submit_s[rows], submit_s[rows] + wait_s[rows], requests, duration_s[rows])

    row_of_job = np.zeros(outcomes.table.count, dtype=np.int64)
    row_of_job[outcomes.submitted] = np.arange(len(frame))
    intervals = job_waits(run)
    intervals = intervals.take(fits[row_of_job[outcomes.table.jobs_of(intervals.pod)]])
    jobs = outcomes.table.jobs_of(intervals.pod)
    rows = row_of_job[jobs]
    from_s, until_s = intervals.start_ns / SECOND_NS, intervals.end_ns / SECOND_NS
    # The intervals are sorted by job and time. A job ran whenever it did not wait.
    waited_s = np.append(0, np.cumsum(until_s - from_s))[:-1]
    ran_s = from_s - submit_s[rows] - (waited_s - waited_s[jobs.searchsorted(jobs)])
    needed_s = duration_s + frame["lost_work_s"].to_numpy() + frame["overhead_s"].to_numpy()
    left_s = (needed_s[rows] - ran_s).clip(0, duration_s[rows])
    return _Waits(submit_s[fits], from_s, until_s, outcomes.table.total[jobs], left_s)


def _pod_waits(run: RunRecord) -> _Waits:
    """Return the waits of the pods, apart from those that are too large. All waits of a pod count as one."""
    history = run.history
    state = run.world.state
    is_counted = history.arrived_ns < NEVER
    unbound = np.flatnonzero(is_counted & (history.bound_ns == NEVER))
    is_counted[unbound] = (state.pod_request[unbound] <= state.allocatable.max(axis=1, initial=0)).all(axis=1)
    rows = np.flatnonzero(is_counted & (history.pending_ns > 0))
    return _Waits(
        arrival_s=history.arrived_ns[is_counted] / SECOND_NS,
        from_s=history.arrived_ns[rows] / SECOND_NS,
        until_s=(history.arrived_ns[rows] + history.pending_ns[rows]) / SECOND_NS,
        requests=state.pod_request[rows],
        left_s=seconds_of(run.world.kubelets.lifetime(rows), missing=np.inf),
    )


def backlog_levels(
    arrival_s: Floats, from_s: Floats, until_s: Floats, amounts: Floats, warmup_s: float = 0.0
) -> tuple[float, float] | None:
    """Return the first and the last level of a backlog that rose until the last arrival, and otherwise None.

    Each of the `amounts` waits from `from_s` to `until_s`. The rise may show in the whole run or after the warm-up, so
    a warm-up never hides it.

    >>> at_s = np.arange(100.0)
    >>> backlog_levels(at_s, at_s, 2 * at_s + 0.5, np.ones(100)), backlog_levels(at_s, at_s, at_s + 5, np.ones(100))
    ((0.0, 50.0), None)
    """
    if len(arrival_s) < _LEAST_ARRIVALS:
        return None
    order = from_s.argsort(kind="stable")
    from_s, until_s, amounts = from_s[order], until_s[order], amounts[order]
    first_s, last_s = float(arrival_s.min()), float(arrival_s.max())
    starts_s = [first_s]
    if warmup_s > first_s and np.count_nonzero(arrival_s >= warmup_s) >= _LEAST_ARRIVALS:
        starts_s.insert(0, warmup_s)
    if not any(_rises(from_s, until_s, amounts, start_s, last_s) for start_s in starts_s):
        return None
    last = float(amounts[(from_s <= last_s) & (until_s >= last_s)].sum())
    firsts = [float(amounts[(from_s < start_s) & (until_s > start_s)].sum()) for start_s in starts_s]
    # After a long warm-up, the backlog may be at its last level already. Nothing waited before the first arrival.
    return next((first, last) for first in firsts if first * _LEAST_GROWTH < last or not first)


def _rises(from_s: Floats, until_s: Floats, amounts: Floats, first_s: float, last_s: float) -> bool:
    """Return whether a backlog rose in a period, and never ran out in its second half. `from_s` is sorted."""
    count = from_s.searchsorted(last_s, side="right")
    from_s, until_s, amounts = from_s[:count], until_s[:count], amounts[:count]
    # Nothing waits between the latest end so far and the next start.
    busy_until_s = np.maximum.accumulate(np.append(first_s, until_s))
    next_start_s = np.append(from_s, last_s)
    if first_s == last_s or ((busy_until_s < next_start_s) & (next_start_s > (first_s + last_s) / 2)).any():
        return False
    integrals = [(np.minimum(until_s, at_s) - from_s).clip(min=0) @ amounts for at_s in np.linspace(first_s, last_s, 9)]
    eighths = np.diff(integrals)
    quarters = eighths.reshape(4, 2).sum(axis=1)
    if quarters[3] <= max(quarters[0], _LEAST_GROWTH * quarters[1], quarters[2]):
        return False
    # The backlog at the start of each wait. It can be highest only then.
    by_end = until_s.argsort()
    ended = np.append(0, amounts[by_end].cumsum())[until_s[by_end].searchsorted(from_s, side="right")]
    highest = (amounts.cumsum() - ended)[from_s >= first_s].max(initial=0)
    final = amounts[until_s >= last_s].sum()
    if quarters[3] < _LATE_GROWTH * quarters[1]:
        return bool(final >= _LEAST_FINAL_SHARE * highest)
    return bool(final >= _LEAST_LATE_SHARE * highest and eighths[7] > eighths[6])

"""The free capacity ("room") that the reservations of jobs leave on each node over time.

A table of events, int64[E, UNITS + D], lists when each pod takes its resources and when it returns them. It is sorted
by time, and returns come before takes of the same time. `capacity` is what the nodes have free before the first event.
The other shapes are those of `kernels.jobs.capacity`.
"""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.jobs.capacity import NEVER, Domains, FreeCapacity, PodNeeds, add_pod, covers, first_domain, fits_any

# The columns of an event. SIGN is -1 for a take and 1 for a return. The units of each GPU device start at UNITS.
TIME, SIGN, JOB, POD, NODE, UNITS = range(6)


@inlined_kernel
def _write(event: Ints, time_ns: int, sign: int, job: int, pod: int, node: int, units: Ints) -> None:
    event[TIME] = time_ns
    event[SIGN] = sign
    event[JOB] = job
    event[POD] = pod
    event[NODE] = node
    for device in range(units.shape[0]):
        event[UNITS + device] = units[device]


@no_refcount_kernel
def charge_until(
    free: FreeCapacity, needs: PodNeeds, pods: Ints, nodes: Ints, units: Ints, jobs: Ints, end_ns: Ints, out: Ints
) -> int:
    """Charge the running pods whose `end_ns` is not negative, write their returns to `out`, and return their number.

    pods, nodes, jobs, end_ns : int64[n]
    units                     : int64[n, D]
    out                       : int64[n, UNITS + D]  events, which are not sorted
    """
    count = 0
    for i in range(pods.shape[0]):
        if end_ns[i] >= 0:
            add_pod(free, needs, pods[i], nodes[i], units[i], -1)
            _write(out[count], end_ns[i], 1, jobs[i], pods[i], nodes[i], units[i])
            count += 1
    return count


@kernel
def with_reservations(events: Ints, dropped_job: int, spans: Ints, pods: Ints, nodes: Ints, units: Ints) -> Ints:
    """Return a sorted table of some events, without those of one job, and with the takes and returns of reservations.

    events      : int64[E, UNITS + D]  in any order in which returns precede the takes of the same time
    spans       : int64[K, 4]          the job, the start, the end and the number of pods of each reservation
    pods, nodes : int64[n]             the pods of one reservation after the other
    units       : int64[n, D]
    """
    rows = np.empty((events.shape[0] + 2 * pods.shape[0], events.shape[1]), dtype=np.int64)
    count = _gather(events, dropped_job, spans, pods, nodes, units, rows)
    order = np.argsort(rows[:count, TIME].copy(), kind="mergesort")
    table = np.empty((count, events.shape[1]), dtype=np.int64)
    for event in range(count):
        _copy_event(rows, order[event], table, event)
    return table


@no_refcount_kernel
def _gather(events: Ints, dropped_job: int, spans: Ints, pods: Ints, nodes: Ints, units: Ints, out: Ints) -> int:
    """Write the events of `with_reservations` to `out`, and return their number.

    `out` gets three blocks: the new returns, the old events, and the new takes. A stable sort by time then puts returns
    before the takes of the same time.
    """
    count = pods.shape[0]  # The first rows are left for the new returns, one for each pod.
    for event in range(events.shape[0]):
        if events[event, JOB] != dropped_job:
            _copy_event(events, event, out, count)
            count += 1
    i = 0
    for span in range(spans.shape[0]):
        job = spans[span, 0]
        start_ns = spans[span, 1]
        end_ns = spans[span, 2]
        pod_count = spans[span, 3]
        for _ in range(pod_count):
            _write(out[i], end_ns, 1, job, pods[i], nodes[i], units[i])
            _write(out[count + i], start_ns, -1, job, pods[i], nodes[i], units[i])
            i += 1
    return int(count + i)


@inlined_kernel
def _copy_event(events: Ints, event: int, out: Ints, row: int) -> None:
    for column in range(events.shape[1]):
        out[row, column] = events[event, column]


@kernel
def _copy(free: FreeCapacity) -> FreeCapacity:
    return FreeCapacity(free.resources.copy(), free.gpus.copy(), free.total.copy())


@inlined_kernel
def _apply(free: FreeCapacity, needs: PodNeeds, events: Ints, event: int) -> None:
    add_pod(free, needs, events[event, POD], events[event, NODE], events[event, UNITS:], events[event, SIGN])


@no_refcount_kernel
def _advance(free: FreeCapacity, needs: PodNeeds, events: Ints, job: int, event: int, time_ns: int) -> int:
    """Apply the events of other jobs from `event` up to and including a time. Return the first later event."""
    while event < events.shape[0] and events[event, TIME] <= time_ns:
        if events[event, JOB] != job:
            _apply(free, needs, events, event)
        event += 1
    return event


@no_refcount_kernel
def _lower(
    lowest: FreeCapacity,
    needs: PodNeeds,
    events: Ints,
    job: int,
    event: int,
    end_ns: int,
    last_take: Ints,
    later: FreeCapacity,
) -> None:
    """Reduce `lowest` to the part that the events of other jobs from `event` until before `end_ns` leave free.

    last_take : int64[N]  the result of `_last_takes`. Later events on a node only add to what it has free.
    later     : scratch, which starts equal to `lowest`
    """
    while event < events.shape[0] and events[event, TIME] < end_ns:
        node = events[event, NODE]
        if event <= last_take[node] and events[event, JOB] != job:
            _apply(later, needs, events, event)
            for r in range(lowest.total.shape[0]):
                amount = min(lowest.resources[node, r], later.resources[node, r])
                lowest.total[r] += max(amount, 0) - max(lowest.resources[node, r], 0)
                lowest.resources[node, r] = amount
            for device in range(lowest.gpus.shape[1]):
                lowest.gpus[node, device] = min(lowest.gpus[node, device], later.gpus[node, device])
        event += 1


@kernel
def _last_takes(events: Ints, job: int, node_count: int) -> Ints:
    """Return int64[N]: the last event at which another job takes room on each node, or -1."""
    last_take = np.full(node_count, -1)
    for event in range(events.shape[0]):
        if events[event, SIGN] < 0 and events[event, JOB] != job:
            last_take[events[event, NODE]] = event
    return last_take


@kernel
def free_during(
    capacity: FreeCapacity, needs: PodNeeds, events: Ints, job: int, start_ns: int, end_ns: int
) -> FreeCapacity:
    """Return what the other jobs leave free on each node and device during a whole interval."""
    free: FreeCapacity = _copy(capacity)
    event = _advance(free, needs, events, job, 0, start_ns)
    _lower(free, needs, events, job, event, end_ns, _last_takes(events, job, free.resources.shape[0]), _copy(free))
    return free


@kernel
def earliest_start(
    capacity: FreeCapacity,
    needs: PodNeeds,
    events: Ints,
    job: int,
    pods: Ints,
    domains: Domains,
    now_ns: int,
    before_ns: int,
    length_ns: int,
) -> int:
    """Return the first time before `before_ns` from which the pods fit the same nodes for `length_ns`, or NEVER.

    The job's own events are ignored. The nodes and devices are left in `needs.trial_node` and `needs.trial_units`.
    """
    least = np.zeros_like(capacity.total)
    for pod in pods:
        for r in range(least.shape[0]):
            least[r] += needs.request[pod, r]
    count = pods.shape[0]
    free = _copy(capacity)
    last_take = _last_takes(events, job, free.resources.shape[0])
    event = 0
    start_ns = now_ns
    may_fit = True
    # The candidate starts are `now_ns` and the time of each later event. `free` is the free capacity at the candidate.
    while start_ns < before_ns:
        while event < events.shape[0] and events[event, TIME] <= start_ns:
            if events[event, JOB] != job:
                # After a failed test, only a node that fits a pod, before or after its event, can change the answer.
                may_fit = may_fit or fits_any(free, needs, pods, events[event, NODE])
                _apply(free, needs, events, event)
                may_fit = may_fit or fits_any(free, needs, pods, events[event, NODE])
            event += 1
        # Test the candidate time alone first, and then the lowest free capacity during the job's whole length.
        if may_fit and covers(free.total, least):
            may_fit = first_domain(free, needs, pods, count, domains, 0) >= 0
            if may_fit:
                end_ns = start_ns + min(length_ns, NEVER - start_ns)
                lowest = _copy(free)
                _lower(lowest, needs, events, job, event, end_ns, last_take, _copy(free))
                if covers(lowest.total, least) and first_domain(lowest, needs, pods, count, domains, 0) >= 0:
                    return start_ns
        start_ns = int(events[event, TIME]) if event < events.shape[0] else NEVER
    return NEVER


@inlined_kernel
def is_overdrawn(free: FreeCapacity, needs: PodNeeds, pod: int, node: int, units: Ints) -> bool:
    """Return whether a node lacks any resource or device that a pod, which is already charged, holds on it."""
    lacks = False
    for r in range(free.total.shape[0]):
        lacks |= needs.request[pod, r] > 0 and free.resources[node, r] < 0
    for device in range(free.gpus.shape[1]):
        lacks |= units[device] > 0 and free.gpus[node, device] < 0
    return lacks


@kernel
def has_room(free: FreeCapacity, needs: PodNeeds, pods: Ints, nodes: Ints, units: Ints) -> bool:
    """Return whether pods fit given nodes, int64[n], and devices, int64[n, D]. `free` is left unchanged."""
    fits = True
    for i in range(pods.shape[0]):
        add_pod(free, needs, pods[i], nodes[i], units[i], -1)
        fits &= not is_overdrawn(free, needs, pods[i], nodes[i], units[i])
    for i in range(pods.shape[0]):
        add_pod(free, needs, pods[i], nodes[i], units[i], 1)
    return fits


@kernel
def is_overbooked(capacity: FreeCapacity, needs: PodNeeds, events: Ints, now_ns: int) -> bool:
    """Return whether any take from `now_ns` on finds no room, or a node that its pod may not use."""
    free = _copy(capacity)
    for event in range(events.shape[0]):
        _apply(free, needs, events, event)
        if events[event, SIGN] < 0 and events[event, TIME] >= now_ns:
            pod = events[event, POD]
            node = events[event, NODE]
            is_allowed = needs.allowed[needs.node_class[pod], node]
            if not is_allowed or is_overdrawn(free, needs, pod, node, events[event, UNITS:]):
                return True
    return False

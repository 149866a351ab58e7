"""Say why a workload is not admitted, and rebuild the state of the queues at an earlier time."""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from k8slab.domain.kueue.flavors import Assignment, FitMode, assign, grouped_requests
from k8slab.domain.kueue.nodes import Misfit
from k8slab.domain.kueue.quota import Flavors, PodSet, Queue, Workload
from k8slab.domain.kueue.scheduler import Event, EventKind, KueueScheduler
from k8slab.domain.kueue.topology import why_topology_excludes
from k8slab.units import counted, format_amount, joined


class _Attempt(NamedTuple):
    """An entry of `KueueScheduler.misfits`.

    time_ns  : the time of an attempt to place a workload
    pod_sets : the pod sets of the workload
    misfit   : why the attempt found no placement
    """

    time_ns: int
    pod_sets: tuple[PodSet, ...]
    misfit: Misfit


class PastScheduler:
    """A scheduler with the usage of an earlier time, and its unfinished workloads by number.

    It replays the log of `final`, the scheduler at the end of the run. `scheduler` and `workloads` show the time of
    the latest `seek`. Seeking an earlier time replays the log from its start.
    """

    def __init__(self, final: KueueScheduler) -> None:
        self._final = final
        self._rewind()

    def _rewind(self) -> None:
        self.scheduler = KueueScheduler(self._final.config)
        self.workloads: dict[int, Workload] = {}
        # When each workload was last evicted, by number.
        self._evicted_ns: dict[int, int] = {}
        # The events and, below, the failed placements that `seek` has not yet applied.
        self._events = deque(self._final.log)
        misfits = [
            _Attempt(at_ns, pod_sets, misfit)
            for pod_sets, history in self._final.misfits.items()
            for at_ns, misfit in history
        ]
        self._attempts = deque(sorted(misfits, key=lambda attempt: attempt.time_ns))
        self._now_ns = 0

    def seek(self, time_ns: int) -> None:
        """Move to the end of the events of a time."""
        if time_ns < self._now_ns:
            self._rewind()
        self._now_ns = time_ns
        while self._events and self._events[0].time_ns <= time_ns:
            self._apply(self._events.popleft())
        while self._attempts and self._attempts[0].time_ns <= time_ns:
            attempt = self._attempts.popleft()
            self.scheduler.misfits.setdefault(attempt.pod_sets, []).append((attempt.time_ns, attempt.misfit))

    def _apply(self, event: Event) -> None:
        past = self.scheduler
        number = event.workload.number
        if event.kind is EventKind.SUBMIT:
            # The log refers to the workload in its final state, so start from a copy that has not been admitted.
            queue = past.queues[event.workload.queue.name]
            self.workloads[number] = replace(
                event.workload, queue=queue, usage=None, placement=None, is_evicting=False, resume=()
            )
        workload = self.workloads[number]
        match event.kind:
            case EventKind.SUBMIT:
                past.submit(workload, event.time_ns)
            case EventKind.ADMIT:
                past.admit(workload, event.usage or {}, event.flavors or {}, event.time_ns)
            case EventKind.PREEMPT:
                workload.queue.preempt(workload)
            case EventKind.EVICT:
                past.evict(workload, event.time_ns, event.reason)
                self._evicted_ns[number] = event.time_ns
            case EventKind.REQUEUE:
                settings = past.config.pods_ready
                by_eviction = settings is not None and settings.orders_by_eviction
                past.requeue(workload, event.time_ns, self._evicted_ns[number] if by_eviction else workload.created_ns)
            case EventKind.FINISH:
                past.finish(self.workloads.pop(number), event.time_ns)


def has_no_usable_flavor(workload: Workload) -> bool:
    """Return whether taints, node labels or topologies exclude all flavors that have quota for some request."""
    queue = workload.queue
    return any(
        flavors and all(name in pod_set.unsuitable or why_topology_excludes(queue, pod_set, name) for name in flavors)
        for pod_set in workload.pod_sets
        for flavors, _ in grouped_requests(queue, pod_set)
    )


def flavor_text(flavors: Flavors | None) -> str:
    """Return the distinct flavors of an admission."""
    return ", ".join(dict.fromkeys(name for chosen in (flavors or {}).values() for name in chosen.values()))


def why_pending(scheduler: KueueScheduler, workload: Workload, names: Sequence[str] | Mapping[int, str]) -> str:
    """Return the reasons why a pending workload has no quota, in full sentences. `names` is indexed by number."""
    queue = workload.queue
    # Try the admission again, from the first flavor. `entry.mode` says whether the workload fits, fits after
    # preemption, or has no victims that would make it fit.
    entry = assign(replace(workload, resume=()), scheduler.config.fair_strategies)
    sentences = []
    head = scheduler.pending[queue].head() if queue.config.is_strict else workload
    is_blocked = head is not workload
    if is_blocked:
        sentences.append(
            f"The job is behind job {names[head.number]} in ClusterQueue {queue.name}, which is StrictFIFO."
        )
    if entry.mode is not FitMode.FIT:
        sentences += _shortfalls(entry)
    misfits = [misfit.text for misfit in latest_misfits(scheduler, workload)]
    sentences += misfits
    # If the queue never preempts and a topology is the obstacle, its preemption policies would explain nothing.
    policies_matter = queue.preempts or not misfits
    may_be_admitted = entry.mode >= FitMode.PREEMPT  # The modes are ordered, and FIT is above PREEMPT.
    if entry.mode is FitMode.NO_CANDIDATES and policies_matter:
        policies = f"withinClusterQueue is {queue.config.within_queue}, reclaimWithinCohort is {queue.config.reclaim}"
        sentences.append(f"Preemption cannot free enough ({policies}).")
    elif entry.mode is FitMode.PREEMPT and all(victim.is_evicting for victim in entry.victims):
        sentences.append(f"The job waits for the eviction of {counted(len(entry.victims), 'job')}.")
    elif may_be_admitted and not is_blocked and not misfits:
        how = "fits" if entry.mode is FitMode.FIT else "fits after preemption"
        sentences.append(f"The job {how}, but other jobs of its queue or cohort take precedence or preempt in a cycle.")
    return " ".join(dict.fromkeys(sentences))


def latest_misfits(scheduler: KueueScheduler, workload: Workload) -> list[Misfit]:
    """Return why the latest attempts have found no placement, for each flavor that they have tried."""
    history = scheduler.misfits.get(workload.pod_sets, [])
    # Each entry is a time and a misfit. The latest attempts are those with the time of the last entry.
    by_flavor = {misfit.flavor: misfit for since_ns, misfit in history if since_ns == history[-1][0]}
    return [misfit for misfit in by_flavor.values() if misfit.text]


def _shortfalls(entry: Assignment) -> Iterator[str]:
    """Yield a sentence for each quota that is too small for a pod set, given the flavors of the earlier pod sets."""
    queue = entry.workload.queue
    earlier: dict[int, int] = {}  # The amount that earlier pod sets take, by the slot of a flavor and resource.
    for pod_set in entry.workload.pod_sets:
        yield from _pod_set_shortfalls(queue, pod_set, earlier)
        for resource, flavor in entry.flavors.get(pod_set.name, {}).items():
            slot = queue.slots[flavor, resource]
            # The resource "pods" is not among the requests. Its amount is the size of the pod set.
            earlier[slot] = earlier.get(slot, 0) + dict(pod_set.requests).get(resource, pod_set.size)


def _pod_set_shortfalls(queue: Queue, pod_set: PodSet, earlier: dict[int, int]) -> Iterator[str]:
    for flavors, requests in grouped_requests(queue, pod_set):
        if not flavors:
            yield f"ClusterQueue {queue.name} has no quota for {joined(requests)}."
        for flavor in flavors:
            if flavor in pod_set.unsuitable:
                yield f"The taints or node labels of flavor {flavor} exclude its pods."
                continue
            if reason := why_topology_excludes(queue, pod_set, flavor):
                yield reason
                continue
            for resource, request in requests.items():
                slot = queue.slots[flavor, resource]
                amount = request + earlier.get(slot, 0)
                free = max(0, queue.available(slot))
                shown = partial(format_amount, resource)
                start = f"The job needs {shown(amount)} of {resource} in flavor {flavor}, but ClusterQueue {queue.name}"
                if amount > queue.potential[slot]:
                    yield f"{start} can never use more than {shown(queue.potential[slot])}."
                elif amount > free:
                    state = f"it uses {shown(queue.usage[slot])}, and its nominal quota is {shown(queue.quota[slot])}"
                    yield f"{start} has {shown(free)} available ({state})."

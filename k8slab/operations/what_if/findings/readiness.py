"""Follow the number of ready pods of each workload through the journal of a run."""

import heapq
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

import numpy as np

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.state_codes import BOUND_EVENT
from k8slab.domain.ports import EVENT_TYPES
from k8slab.operations.what_if.outcomes import Pod
from k8slab.operations.what_if.steady_state import SteadyState

_STARTS: Final = ("BOUND", "READY", "RESTARTED")
_ENDS: Final = ("LEAVING", "UNBOUND", "FINISHED", "POD_REMOVED")
_CHANGES_READINESS: Final = np.array([event in (*_STARTS, *_ENDS) for event in EVENT_TYPES])


class Readiness:
    """The ready pods of some workloads over a run. A terminating pod is not ready, because Services drop it.

    final   : the ready pods at the end
    lowest  : the fewest ready pods after the loss of one; absent if no pod was lost
    outages : how often the last ready pod was lost
    """

    def __init__(self, steady: SteadyState, pods: Iterable[Pod], workloads: Collection[str]) -> None:
        self.final: Counter[str] = Counter()
        self.lowest: dict[str, int] = {}
        self.outages: Counter[str] = Counter()
        self._workload_of = _workloads_by_row(steady, pods, workloads)
        self._ready: set[int] = set()
        # The pods that are not ready yet: their time by row, and a heap that may also hold outdated times.
        self._ready_ns: dict[int, int] = {}
        self._starting: list[tuple[int, int]] = []
        self._replay(steady)

    def _replay(self, steady: SteadyState) -> None:
        """Apply the events in their order, which also tells evictions from bindings within one time step."""
        state = steady.world.state
        journal = state.journal.columns(copy=False)
        is_followed = np.zeros(state.pod_count + 1, dtype=np.bool_)  # The last entry is for events without a pod.
        is_followed[list(self._workload_of)] = True
        # The positions in the journal of the events that can change the readiness of a followed pod.
        of_followed_pods = np.flatnonzero(is_followed[journal["pod_row"]])
        event_types = journal["verb"][of_followed_pods]
        selected = of_followed_pods[_CHANGES_READINESS[event_types]]
        # Most entries are the bindings of the dump's pods, which come first and are ready at once. Count this leading
        # run of entries, which ends at `first_other`, and apply it in bulk.
        rows = journal["pod_row"][selected]
        is_ready_at_start = (journal["verb"][selected] == BOUND_EVENT) & (journal["time_ns"][selected] == 0)
        is_ready_at_start &= state.pod_startup_ns[rows] == 0
        first_other = int(np.logical_and.accumulate(is_ready_at_start).sum())
        self._ready.update(rows[:first_other].tolist())
        # `final` is the running count of ready pods until the replay ends.
        self.final.update(map(self._workload_of.__getitem__, self._ready))

        # Replay the other events one by one. `value` is the time at which a pod becomes ready (READY), or at which its
        # containers start again (RESTARTED). Both are ignored once the pod is terminating.
        columns = (journal[name][selected[first_other:]].tolist() for name in ("time_ns", "verb", "pod_row", "value"))
        terminating: set[int] = set()
        for now_ns, code, row, value in zip(*columns, strict=True):
            self._advance(now_ns)
            event = EVENT_TYPES[code]
            if event == "BOUND":
                terminating.discard(row)
                self._set(row, now_ns + state.pod_startup_ns.item(row), now_ns)
            elif event in _ENDS:
                terminating.add(row)
                self._set(row, NEVER, now_ns)
            elif row in terminating:
                continue
            elif event == "READY":
                self._set(row, value, now_ns)
            else:  # RESTARTED
                self._set(row, value + state.pod_startup_ns.item(row), now_ns)
        self._advance(steady.world.clock.now())

    def _advance(self, now_ns: int) -> None:
        """Mark the pods as ready whose time has come. A heap entry is outdated if `_ready_ns` has another time."""
        while self._starting and self._starting[0][0] <= now_ns:
            ready_ns, row = heapq.heappop(self._starting)
            if self._ready_ns.get(row) == ready_ns:
                del self._ready_ns[row]
                self._ready.add(row)
                self.final[self._workload_of[row]] += 1

    def _set(self, row: int, ready_ns: int, now_ns: int) -> None:
        """Record when a pod will be ready, or NEVER. If it is ready now and that time is later, count its loss."""
        if row in self._ready:
            if ready_ns <= now_ns:
                return
            self._ready.remove(row)
            workload = self._workload_of[row]
            self.final[workload] -= 1
            left = self.final[workload]
            self.lowest[workload] = min(self.lowest.get(workload, left), left)
            if not left:
                self.outages[workload] += 1
        self._ready_ns[row] = ready_ns
        heapq.heappush(self._starting, (ready_ns, row))


def _workloads_by_row(steady: SteadyState, pods: Iterable[Pod], workloads: Collection[str]) -> dict[int, str]:
    """Return the workload of each pod, also of those that are gone, if it is one of `workloads`."""
    controller = steady.world.workloads
    names = {owner: controller.spec(owner).name for owner in controller.find_all(workloads)}
    owners = steady.world.state.pod_owner
    rows = np.flatnonzero(np.isin(owners, list(names)))
    by_row = {row: names[owner] for row, owner in zip(rows.tolist(), owners[rows].tolist(), strict=True)}
    return by_row | {pod.row: pod.workload for pod in pods if pod.workload in workloads}

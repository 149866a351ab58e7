"""Kueue's scheduling cycles, which admit and preempt workloads. Source: pkg/scheduler/scheduler.go.

A cycle takes the head of each ClusterQueue, and assigns flavors and victims to all heads against the same usage. It
then goes through the heads in order, and admits each head that still fits or evicts the head's victims. A preemptor
gets no reservation: it competes again in a later cycle.

The *head* of a queue is its first pending workload, and an *entry* is the `Assignment` that a head gets in a cycle. A
workload that fails in all flavors is *parked*: it is not tried again until quota is released. The other pending
workloads are *active*. A workload's `resume` holds the flavors at which its next attempt starts, and () means the first
flavors. A *tree* is a root cohort with all cohorts and queues below it.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator
from enum import StrEnum
from functools import cache
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import KueueConfig, PreemptionPolicy
from k8slab.domain.kueue.flavors import Assignment, FitMode, assign, demand_of
from k8slab.domain.kueue.nodes import Misfit, NodeUsage, Placement
from k8slab.domain.kueue.pending import PendingWorkloads, lacks_quota, leading_failures
from k8slab.domain.kueue.preemption import remove_usage, restore_usage
from k8slab.domain.kueue.quota import Flavors, Node, PodSet, Usage, Workload, build_queues

# A workload that preempts the same victim this often is in a preemption cycle.
CYCLE_REPEATS: Final = 10
# The reason of an eviction after a node of the workload's placement has become unusable.
NODE_FAILURES: Final = "NodeFailures"


class EventKind(StrEnum):
    """What happens to a workload."""

    SUBMIT = "submit"
    ADMIT = "admit"
    # The workload is chosen as a victim, and keeps its quota until it is evicted.
    PREEMPT = "preempt"
    # The workload releases its quota. A victim returns to its queue at once. After an eviction with a reason, the
    # workload returns with REQUEUE.
    EVICT = "evict"
    REQUEUE = "requeue"
    FINISH = "finish"
    # The workload is stopped from preempting, to end a preemption cycle.
    CYCLE = "cycle"


class Event(NamedTuple):
    """A change to a workload.

    usage     : the quota that the workload gains or releases
    flavors   : for ADMIT, the assigned flavors
    preemptor : for PREEMPT, the workload that chose this victim
    reason    : why the workload was preempted or evicted, or ""
    """

    time_ns: int
    kind: EventKind
    workload: Workload
    usage: Usage | None = None
    flavors: Flavors | None = None
    preemptor: Workload | None = None
    reason: str = ""


class KueueScheduler:
    """The state of all queues. At each time, the caller reports completions, then arrivals, and then calls `run`.

    A victim holds its quota for `eviction_delay_ns`. It can then be admitted again before its preemptor, which Kueue
    may repeat forever. After `CYCLE_REPEATS` rounds in which no workload of the tree arrives or finishes, the preemptor
    therefore stops preempting until a workload of the tree finishes.

    nodes   : required if a flavor has a topology. After a change that frees room, the caller calls `retry_all`
    misfits : by pod sets, each time at which the reason for not fitting in a topology changed, and the new reason.
              An empty `Misfit` means that the attempt had no such failure
    """

    def __init__(self, config: KueueConfig, eviction_delay_ns: int = 0, nodes: NodeUsage | None = None) -> None:
        self.config = config
        self.nodes = nodes
        self.misfits: dict[tuple[PodSet, ...], list[tuple[int, Misfit]]] = {}
        self.queues = build_queues(config, nodes)
        self.pending = {queue: PendingWorkloads(queue) for queue in self.queues.values()}
        self.log: list[Event] = []
        self._delay_ns = eviction_delay_ns
        # The victims that still hold their quota, as pairs of the eviction time and the victim, in order of time.
        self._evictions: deque[tuple[int, Workload]] = deque()
        # The number of cycles so far, including the skipped cycles.
        self._cycle = 0
        self._demand_of = cache(demand_of)
        # By the root of a tree: how often each (preemptor, victim) has occurred, and the preemptors that are stopped.
        self._repeats: defaultdict[Node, Counter[tuple[Workload, Workload]]] = defaultdict(Counter)
        self._stopped: defaultdict[Node, set[Workload]] = defaultdict(set)

    @property
    def next_ns(self) -> int | None:
        """When the next eviction completes."""
        return self._evictions[0][0] if self._evictions else None

    def submit(self, workload: Workload, now_ns: int) -> None:
        """Add a workload to its queue."""
        workload.demand = self._demand_of(workload.queue, workload.pod_sets)
        self.pending[workload.queue].add(workload)
        self._repeats.pop(workload.queue.root, None)
        self.log.append(Event(now_ns, EventKind.SUBMIT, workload))

    def admit(
        self, workload: Workload, usage: Usage, flavors: Flavors, now_ns: int, placement: Placement | None = None
    ) -> None:
        """Give quota to a pending workload, and the nodes of its placement."""
        queue = workload.queue
        self.pending[queue].remove(workload)
        workload.resume = ()
        workload.queued_ns = workload.created_ns
        queue.admit(workload, usage, now_ns, placement)
        self.log.append(Event(now_ns, EventKind.ADMIT, workload, usage, flavors))

    def finish(self, workload: Workload, now_ns: int) -> None:
        """Remove a workload, whatever its state."""
        self._repeats.pop(workload.queue.root, None)
        self._stopped.pop(workload.queue.root, None)
        if workload in self.pending[workload.queue]:
            self.pending[workload.queue].remove(workload)
        self.log.append(Event(now_ns, EventKind.FINISH, workload, workload.usage))
        self._release(workload)

    def evict(self, workload: Workload, now_ns: int, reason: str = "") -> None:
        """Release the quota of an admitted workload.

        reason : "" for a victim. A victim returns to its queue at once, as does a workload with `NODE_FAILURES`. With
                 any other reason, the workload stays out until `requeue`
        """
        if reason in ("", NODE_FAILURES):
            self.pending[workload.queue].add(workload)
        self.log.append(Event(now_ns, EventKind.EVICT, workload, workload.usage, reason=reason))
        self._release(workload)

    def requeue(self, workload: Workload, now_ns: int, queued_ns: int) -> None:
        """Return a workload that was evicted with a reason to its queue, where `queued_ns` orders it."""
        workload.queued_ns = queued_ns
        self.pending[workload.queue].add(workload)
        self.log.append(Event(now_ns, EventKind.REQUEUE, workload))

    def retry_all(self) -> None:
        """Retry the parked workloads of all queues that place pods in a topology."""
        for queue, pending in self.pending.items():
            if queue.nodes is not None and pending.parked:
                pending.flush()

    def run(self, now_ns: int) -> None:
        """Run cycles until no workload is active, or the state repeats without an admission or a preemption."""
        # The states before the cycles that have changed nothing, since the last cycle that logged an event.
        seen: set[tuple[object, ...]] = set()
        queues: Iterable[PendingWorkloads] = self.pending.values()
        while True:
            # Complete the evictions that are due. The released quota can make any queue active again.
            while self._evictions and self._evictions[0][0] <= now_ns:
                _, victim = self._evictions.popleft()
                if victim.is_evicting:  # It may have finished meanwhile.
                    self.evict(victim, now_ns)
                queues = self.pending.values()
            queues = self._skip_failing_cycles([pending for pending in queues if pending.active])
            if not queues:
                return

            # Take the heads. `state` identifies this cycle by the heads, their next flavors and the queue lengths.
            state: list[object] = []
            heads_by_tree: dict[Node | None, list[Workload]] = {}
            for pending in queues:
                head = pending.head()
                state += head, head.resume, len(pending.active)
                # Separate trees do not affect each other, unless they compete for nodes.
                heads_by_tree.setdefault(None if self.nodes else head.queue.root, []).append(head)
            if seen and tuple(state) in seen:
                return

            self._cycle += 1
            logged = len(self.log)
            for heads in heads_by_tree.values():
                self._run_cycle(heads, now_ns)
            if len(self.log) > logged:
                seen.clear()
            else:
                seen.add(tuple(state))

    def _skip_failing_cycles(self, queues: list[PendingWorkloads]) -> list[PendingWorkloads]:
        """Run at once the next cycles in which all heads fail, and return the queues that stay active.

        This changes no decision. It saves time because most of a backlog fails again after each release.
        """
        cycles = _failing_cycles(queues, is_fair=bool(self.config.fair_strategies))
        if not cycles:
            return queues
        self._cycle += cycles
        for pending in queues:
            if pending.queue.config.is_strict:
                pending.head().resume = ()
            else:
                pending.park_first(cycles)
        return [pending for pending in queues if pending.active]

    def _release(self, workload: Workload) -> None:
        """Release a workload's quota, if it has any, and retry the parked workloads that may use it or its nodes."""
        if workload.placement:
            self.retry_all()
        workload.queue.release(workload)
        for queue in workload.queue.root.queues:
            pending = self.pending[queue]
            if pending.parked:
                pending.flush()

    def _run_cycle(self, heads: list[Workload], now_ns: int) -> None:
        """Decide on heads that compete, and park the heads that have failed in all flavors."""
        entries = []
        # The number of entries that fit or have victims. The modes are ordered, and FIT is above PREEMPT.
        viable = 0
        for head in heads:
            if len(heads) > 1 and self._fails_without_effect(head):
                head.resume = ()
                if not head.queue.config.is_strict:
                    self.pending[head.queue].park(head)
                continue
            entry = self._nominate(head)
            entries.append(entry)
            if self.nodes is not None:
                self._record_misfit(entry, now_ns)
            if entry.mode >= FitMode.PREEMPT:
                viable += 1
            elif not entry.resume and not head.queue.config.is_strict:  # The head of a StrictFIFO queue blocks it.
                self.pending[head.queue].park(head)
        if not viable:
            return
        for entry in self._accepted(entries, viable):
            if entry.mode is FitMode.FIT:
                self.admit(entry.workload, entry.usage, entry.flavors, now_ns, entry.placement)
            else:
                self._preempt(entry, now_ns)

    def _fails_without_effect(self, head: Workload) -> bool:
        """Return whether a head surely fails, and neither reserves quota nor changes the order of the other heads."""
        if head.queue.config.reclaim != PreemptionPolicy.ANY or self.config.fair_strategies or self.nodes is not None:
            return False
        return lacks_quota(head, {}, is_fair=False)

    def _record_misfit(self, entry: Assignment, now_ns: int) -> None:
        """Append to `misfits` if the reason for not fitting in a topology has changed. An empty `Misfit` is none."""
        misfit = entry.misfit or Misfit("", "")
        history = self.misfits.get(entry.workload.pod_sets, [])
        latest = history[-1][1] if history else Misfit("", "")  # Each item is a time and a misfit.
        if misfit != latest:
            self.misfits.setdefault(entry.workload.pod_sets, []).append((now_ns, misfit))

    def _nominate(self, workload: Workload) -> Assignment:
        """Assign flavors and victims to the head of a queue."""
        queue = workload.queue
        # After a change in its queue, an earlier flavor may fit. Kueue still resumes in the very next cycle, so that a
        # busy queue reaches its later flavors at all.
        has_missed_a_cycle = self._cycle - workload.resume_cycle > 1
        if has_missed_a_cycle and workload.resume_generation != queue.generation:
            workload.resume = ()
        # The memo keeps an assignment until the usage of the tree changes.
        key = workload, workload.resume
        entry: Assignment | None = queue.root.memo.get(key)
        if entry is None:
            entry = assign(workload, self.config.fair_strategies)
            if queue.nodes is None:  # The room on the nodes also changes with other trees and other pods.
                queue.root.memo[key] = entry
        workload.resume = entry.resume
        workload.resume_cycle = self._cycle
        workload.resume_generation = queue.generation
        return self._unless_stopped(entry)

    def _unless_stopped(self, entry: Assignment) -> Assignment:
        """Remove the victims from the entry of a workload that was stopped from preempting to end a cycle."""
        if entry.victims and entry.workload in self._stopped[entry.workload.queue.root]:
            return entry._replace(mode=FitMode.NO_CANDIDATES, victims={})
        return entry

    def _accepted(self, entries: list[Assignment], viable: int) -> list[Assignment]:
        """Return the entries that still fit when their turn comes. Each sets quota aside from later entries.

        viable : the number of entries that fit or have victims
        """
        accepted = []
        set_aside = []
        victims: set[Workload] = set()
        ordered = _by_share(entries) if self.config.fair_strategies else sorted(entries, key=_classical_order)
        for nominated in ordered:
            entry = self._placed_again(nominated, victims) if nominated.placement else nominated
            usage: Usage = {}
            if entry.mode is FitMode.NO_CANDIDATES:
                usage = _reservation(entry)
            elif entry.mode >= FitMode.PREEMPT and _still_fits(entry, victims):
                usage = entry.usage
                accepted.append(entry)
                victims.update(entry.victims)
            # After the last viable entry, no later entry can be accepted, so nothing needs to be set aside.
            if nominated.mode >= FitMode.PREEMPT:
                viable -= 1
                if not viable:
                    break
            if usage:
                entry.workload.queue.add(usage)
                entry.workload.queue.add_nodes(entry.placement)
                set_aside.append((entry, usage))

        # The usage was added only for the later entries to see. The caller admits the accepted entries.
        for entry, usage in set_aside:
            entry.workload.queue.add(usage, -1)
            entry.workload.queue.add_nodes(entry.placement, -1)
        return accepted

    def _placed_again(self, entry: Assignment, earlier_victims: set[Workload]) -> Assignment:
        """Repeat an attempt in the same flavors if the earlier entries of its cycle have taken only its nodes."""
        if entry.mode < FitMode.PREEMPT or _still_fits(entry, earlier_victims):
            return entry
        if not _still_fits(entry._replace(placement=None), earlier_victims):
            return entry
        entry.workload.resume = ()
        return self._unless_stopped(assign(entry.workload, self.config.fair_strategies, keep=entry.flavors))

    def _preempt(self, entry: Assignment, now_ns: int) -> None:
        preemptor = entry.workload
        root = preemptor.queue.root
        preemptor.resume = ()  # The next attempt must come to the flavor in which the victims release quota.
        if not preemptor.queue.config.is_strict:
            self.pending[preemptor.queue].sticky = preemptor
        for victim, reason in entry.victims.items():
            if victim.is_evicting:
                continue
            victim.queue.preempt(victim)
            self._evictions.append((now_ns + self._delay_ns, victim))
            self.log.append(Event(now_ns, EventKind.PREEMPT, victim, preemptor=preemptor, reason=reason.value))
            self._repeats[root][preemptor, victim] += 1
            if self._repeats[root][preemptor, victim] >= CYCLE_REPEATS and preemptor not in self._stopped[root]:
                self._stopped[root].add(preemptor)
                self.log.append(Event(now_ns, EventKind.CYCLE, preemptor))


def _failing_cycles(queues: list[PendingWorkloads], *, is_fair: bool) -> int:
    """Return a number of cycles in which the heads of all these queues surely fail. Each failure parks one shape."""
    # Start with the cycles that would park all shapes of the longest queue. A StrictFIFO queue never parks its head.
    cycles = 0
    for pending in queues:
        if len(pending.active) > cycles and not pending.queue.config.is_strict:
            cycles = len(pending.active)
    # Reduce that number to the cycles before any queue reaches a shape that may fit. A sticky workload, which has
    # preempted others, is tried out of order, so no cycle is skipped then.
    for pending in queues:
        if not cycles or (pending.sticky and pending.head() is pending.sticky):
            return 0
        tried = pending.active[: 1 if pending.queue.config.is_strict else cycles]
        failing = leading_failures(pending.queue, tried, is_fair)
        if failing < len(tried):
            cycles = failing
    return cycles


def _still_fits(entry: Assignment, earlier_victims: set[Workload]) -> bool:
    """Return whether an entry fits after the earlier entries of its cycle. A victim counts for one preemptor only."""
    if not earlier_victims and not entry.victims and not entry.placement:
        return entry.workload.queue.fits(entry.usage)
    if not earlier_victims.isdisjoint(entry.victims):
        return False
    victims = [*earlier_victims, *entry.victims]
    remove_usage(victims)
    queue = entry.workload.queue
    fits = queue.fits(entry.usage)
    if fits and entry.placement and queue.nodes:
        fits = queue.nodes.fits(entry.placement)
    restore_usage(victims)
    return fits


def _reservation(entry: Assignment) -> Usage:
    """Return the quota that a workload without victims keeps from the later entries of its cycle.

    Otherwise those entries could borrow the quota as it becomes free, and the workload would starve. A queue that may
    reclaim from any workload needs no such protection.
    """
    queue = entry.workload.queue
    if queue.config.reclaim == PreemptionPolicy.ANY:
        return {}
    limit = queue.ceiling if entry.borrowing_level else queue.quota
    return {slot: int(max(0, min(amount, limit[slot] - queue.usage[slot]))) for slot, amount in entry.usage.items()}


def _queue_order(workload: Workload) -> tuple[int, int, int]:
    return -workload.priority, workload.queued_ns, workload.number


def _classical_order(entry: Assignment) -> tuple[object, ...]:
    return entry.borrowing_level, _queue_order(entry.workload)


def _by_share(entries: list[Assignment]) -> Iterator[Assignment]:
    """Yield each entry when it wins the tournament of fair sharing on the current usage.

    Each cohort passes on the winner among its children: the child whose share is lowest with its entry admitted.
    """
    remaining: dict[Node, Assignment] = {entry.workload.queue: entry for entry in entries}

    def rank(child: Node, entry: Assignment) -> tuple[object, ...]:
        entry.workload.queue.add(entry.usage)
        key = child.borrows(entry.usage), child.share(), _queue_order(entry.workload)
        entry.workload.queue.add(entry.usage, -1)
        return key

    def winner(node: Node) -> Assignment | None:
        finalists = [(child, entry) for child in node.children if (entry := winner(child))]
        if not finalists:
            return remaining.get(node)
        if len(finalists) == 1:
            return finalists[0][1]
        _, best = min(finalists, key=lambda finalist: rank(*finalist))
        return best

    for root in dict.fromkeys(queue.root for queue in remaining):
        while entry := winner(root):
            del remaining[entry.workload.queue]
            yield entry

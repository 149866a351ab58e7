"""Kueue's scheduling cycles, which admit and preempt workloads. Source: pkg/scheduler/scheduler.go."""

from __future__ import annotations

from bisect import insort
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator
from functools import cache
from operator import attrgetter
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import KueueConfig
from k8slab.domain.kueue.flavors import FIT, NO_CANDIDATES, PREEMPT, Assignment, assign, demand_of, leading_failures
from k8slab.domain.kueue.pending import PendingWorkloads
from k8slab.domain.kueue.preemption import shift
from k8slab.domain.kueue.quota import Flavors, Node, Queue, Usage, Workload, build_queues

# A workload that preempts the same victim this often is in a preemption cycle.
CYCLE_REPEATS: Final = 10
_VICTIM_ORDER: Final = attrgetter("victim_order")


class Event(NamedTuple):
    """A change to a workload.

    kind : "submit", "admit", "preempt", "evict" (the victim releases its quota), "finish", or "cycle" (the workload
           is stopped from preempting)
    """

    time_ns: int
    kind: str
    workload: Workload
    usage: Usage | None = None
    flavors: Flavors | None = None
    preemptor: Workload | None = None
    reason: str = ""


class KueueScheduler:
    """The state of all queues. At each time, the caller reports completions, then arrivals, and then calls `run`.

    A victim holds its quota for `eviction_delay_ns`. It can then be admitted again before its preemptor, which Kueue
    may repeat forever. After `CYCLE_REPEATS` rounds in which no workload of the tree arrives or finishes, the preemptor
    therefore stops preempting until one finishes.
    """

    def __init__(self, config: KueueConfig, eviction_delay_ns: int = 0) -> None:
        self.config = config
        self.queues = build_queues(config)
        self.pending = {queue: PendingWorkloads(queue) for queue in self.queues.values()}
        self.log: list[Event] = []
        self._delay_ns = eviction_delay_ns
        self._evictions: deque[tuple[int, Workload]] = deque()
        self._cycle = 0
        self._demand_of = cache(demand_of)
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
        self.log.append(Event(now_ns, "submit", workload))

    def admit(self, workload: Workload, usage: Usage, flavors: Flavors, now_ns: int) -> None:
        """Give quota to a pending workload."""
        queue = workload.queue
        self.pending[queue].remove(workload)
        workload.usage, workload.resume = usage, ()
        workload.victim_order = workload.priority, -now_ns, workload.number
        insort(queue.admitted, workload, key=_VICTIM_ORDER)
        self._charge(queue, usage, 1)
        self.log.append(Event(now_ns, "admit", workload, usage, flavors))

    def finish(self, workload: Workload, now_ns: int) -> None:
        """Remove a workload, whether it is admitted or pending."""
        self._repeats.pop(workload.queue.root, None)
        self._stopped.pop(workload.queue.root, None)
        if workload.usage is None:
            self.pending[workload.queue].remove(workload)
        self._release(workload, "finish", now_ns)

    def evict(self, workload: Workload, now_ns: int) -> None:
        """Return an admitted workload to its queue."""
        self.pending[workload.queue].add(workload)
        self._release(workload, "evict", now_ns)

    def run(self, now_ns: int) -> None:
        """Run cycles until no workload is active, or the state repeats without an admission or a preemption."""
        seen: set[tuple[object, ...]] = set()
        active: Iterable[PendingWorkloads] = self.pending.values()
        while True:
            while self._evictions and self._evictions[0][0] <= now_ns:
                active = self.pending.values()
                if (victim := self._evictions.popleft()[1]).is_evicting:
                    self.evict(victim, now_ns)
            if not (active := self._skip_failing_cycles([pending for pending in active if pending.active])):
                return
            state: list[object] = []
            trees: dict[Node, list[Workload]] = {}
            for pending in active:
                head = pending.head()
                state += head, head.resume, len(pending.active)
                trees.setdefault(head.queue.root, []).append(head)
            if seen and tuple(state) in seen:
                return
            self._cycle += 1
            logged = len(self.log)
            for heads in trees.values():
                self._process(heads, now_ns)
            if len(self.log) > logged:
                seen.clear()
            else:
                seen.add(tuple(state))

    def _skip_failing_cycles(self, active: list[PendingWorkloads]) -> list[PendingWorkloads]:
        """Run at once the next cycles in which all heads fail, and return the queues that stay active.

        After a release, most of a backlog fails.
        """
        cycles = 0
        for pending in active:
            if len(pending.active) > cycles and not pending.queue.config.is_strict:
                cycles = len(pending.active)
        for pending in active:
            if not cycles or (pending.sticky and pending.head() is pending.sticky):
                return active
            tried = pending.active[: 1 if pending.queue.config.is_strict else cycles]
            if (failing := leading_failures(pending.queue, tried)) < len(tried):
                cycles = failing
        if not cycles:
            return active
        self._cycle += cycles
        left = []
        for pending in active:
            if pending.queue.config.is_strict:
                pending.head().resume = ()
            else:
                pending.park_first(cycles)
            if pending.active:
                left.append(pending)
        return left

    def _charge(self, queue: Queue, usage: Usage, sign: int) -> None:
        queue.add(usage, sign)
        queue.generation += 1
        queue.root.memo.clear()

    def _release(self, workload: Workload, kind: str, now_ns: int) -> None:
        self.log.append(Event(now_ns, kind, workload, workload.usage))
        if workload.usage is not None:
            workload.queue.admitted.remove(workload)
            self._charge(workload.queue, workload.usage, -1)
        workload.usage, workload.is_evicting = None, False
        for queue in workload.queue.root.queues:
            if (pending := self.pending[queue]).parked:
                pending.flush()

    def _nominate(self, workload: Workload) -> Assignment:
        queue, (cycle, generation) = workload.queue, workload.resume_stamp
        if self._cycle - cycle > 1 and generation != queue.generation:
            workload.resume = ()
        memo, key = queue.root.memo, (workload, workload.resume)
        entry: Assignment = memo.get(key) or memo.setdefault(key, assign(workload, self.config.fair_strategies))
        workload.resume, workload.resume_stamp = entry.resume, (self._cycle, queue.generation)
        if entry.victims and workload in self._stopped[queue.root]:
            return entry._replace(mode=NO_CANDIDATES, victims={})
        return entry

    def _process(self, heads: list[Workload], now_ns: int) -> None:
        """Decide on the heads of one tree, and park those that fail in all flavors."""
        entries, hopeful = [], 0
        for head in heads:
            entries.append(entry := self._nominate(head))
            if entry.mode >= PREEMPT:
                hopeful += 1
            elif not entry.resume and not head.queue.config.is_strict:
                self.pending[head.queue].park(head)
        for entry in self._decide(entries, hopeful) if hopeful else ():
            if entry.mode == FIT:
                self.admit(entry.workload, entry.usage, entry.flavors, now_ns)
            else:
                self._preempt(entry, now_ns)

    def _decide(self, entries: list[Assignment], hopeful: int) -> list[Assignment]:
        """Return the entries that still fit when their turn comes. Each sets quota aside from the later ones.

        hopeful : the number of entries that fit or have victims
        """
        accepted, set_aside = [], []
        taken: set[Workload] = set()
        for entry in _by_share(entries) if self.config.fair_strategies else sorted(entries, key=_classical_order):
            queue = entry.workload.queue
            usage: Usage = {}
            if entry.mode == NO_CANDIDATES and queue.config.reclaim != "Any":
                limit = queue.ceiling if entry.level else queue.quota
                usage = {s: int(max(0, min(amount, limit[s] - queue.usage[s]))) for s, amount in entry.usage.items()}
            elif entry.mode >= PREEMPT and taken.isdisjoint(entry.victims):
                shift(leaving := [*taken, *entry.victims], -1)
                if queue.fits(entry.usage):
                    usage = entry.usage
                    accepted.append(entry)
                    taken.update(entry.victims)
                shift(leaving, 1)
            if not (hopeful := hopeful - (entry.mode >= PREEMPT)):
                break
            if usage:
                queue.add(usage)
                set_aside.append((queue, usage))
        for queue, usage in set_aside:
            queue.add(usage, -1)
        return accepted

    def _preempt(self, entry: Assignment, now_ns: int) -> None:
        preemptor, root = entry.workload, entry.workload.queue.root
        preemptor.resume = ()
        if not preemptor.queue.config.is_strict:
            self.pending[preemptor.queue].sticky = preemptor
        for victim, reason in entry.victims.items():
            if victim.is_evicting:
                continue
            victim.is_evicting = True
            root.memo.clear()
            self._evictions.append((now_ns + self._delay_ns, victim))
            self.log.append(Event(now_ns, "preempt", victim, preemptor=preemptor, reason=reason))
            self._repeats[root][preemptor, victim] += 1
            if self._repeats[root][preemptor, victim] >= CYCLE_REPEATS and preemptor not in self._stopped[root]:
                self._stopped[root].add(preemptor)
                self.log.append(Event(now_ns, "cycle", preemptor))


def _classical_order(entry: Assignment) -> tuple[int, ...]:
    return entry.level, -entry.workload.priority, entry.workload.created_ns, entry.workload.number


def _by_share(entries: list[Assignment]) -> Iterator[Assignment]:
    """Yield each entry when it wins the tournament of fair sharing on the current usage."""
    left: dict[Node, Assignment] = {entry.workload.queue: entry for entry in entries}

    def rank(child: Node, entry: Assignment) -> tuple[object, ...]:
        entry.workload.queue.add(entry.usage)
        key = child.borrows(entry.usage), child.share(), _classical_order(entry)[1:]
        entry.workload.queue.add(entry.usage, -1)
        return key

    def winner(node: Node) -> Assignment | None:
        found = [(child, entry) for child in node.children if (entry := winner(child))]
        if len(found) > 1:
            return min(found, key=lambda pair: rank(*pair))[1]
        return found[0][1] if found else left.get(node)

    while entry := winner(entries[0].workload.queue.root):
        del left[entry.workload.queue]
        yield entry

"""Select the workloads to preempt, by the classical rules or by fair sharing. Source: pkg/scheduler/preemption.

Both searches have three steps:

1. `_candidates` yields the admitted workloads that the preemptor's policies allow and that hold quota which it lacks.
2. The usage of one candidate after another is removed until the preemptor fits. The searches differ in this order.
3. `_fill_back` spares those of the removed workloads that turn out not to be needed.

The preemptor is the workload that waits, and a slot is one resource in one flavor. Within a queue, the lowest priority
goes first, and then the latest admitted (`VictimOrder`). A search restores all usage before it returns.

The queues keep their workloads in that order, so a search reads only those that it takes. It begins only if the
`QuotaBound` leaves it a chance.
"""

import math
from collections.abc import Callable, Collection, Iterable, Iterator
from enum import IntEnum, StrEnum
from heapq import merge
from typing import Final, NamedTuple

from k8slab.domain.kueue.bounds import (
    QuotaBound,
    competing_nodes,
    highest_priority_while_borrowing,
    highest_victim_priority,
)
from k8slab.domain.kueue.config import FairStrategy, PreemptionPolicy
from k8slab.domain.kueue.quota import Node, Queue, Share, Usage, VictimOrder, Workload


class Reason(StrEnum):
    """Why a workload is preempted."""

    IN_CLUSTER_QUEUE = "InClusterQueue"
    RECLAMATION = "InCohortReclamation"
    RECLAIM_WHILE_BORROWING = "InCohortReclaimWhileBorrowing"
    FAIR_SHARING = "InCohortFairSharing"


REASONS: Final = tuple(reason.value for reason in Reason)
Victims = dict[Workload, Reason]
# Returns whether the preemptor's pods have a placement without the removed workloads. None if they need none.
RoomTest = Callable[[], bool] | None


def find_victims(
    preemptor: Workload,
    wanted: Usage,
    lacking: Collection[int],
    strategies: tuple[FairStrategy, ...],
    has_room: RoomTest = None,
) -> Victims:
    """Return workloads without which `wanted` fits, or none.

    lacking    : the slots that do not fit now. Each victim holds one of them
    strategies : those of fair sharing; () for classical preemption
    """
    bound = QuotaBound.of(preemptor.queue, preemptor.priority, bool(strategies))
    for slot in lacking:
        if not bound.may_fit(slot, wanted.get(slot, 0)):
            return {}
    if strategies:
        return _fair_victims(preemptor, wanted, lacking, strategies, has_room)
    return _classical_victims(preemptor, wanted, lacking, bound, has_room)


def remove_usage(workloads: Iterable[Workload]) -> None:
    """Take the usage of admitted workloads out of their tree and their nodes, to see what would fit without them."""
    for workload in workloads:
        workload.queue.add(workload.usage or {}, -1)
        if workload.placement:
            workload.queue.add_nodes(workload.placement, -1)


def restore_usage(workloads: Iterable[Workload]) -> None:
    """Undo `remove_usage`."""
    for workload in workloads:
        workload.queue.add(workload.usage or {})
        if workload.placement:
            workload.queue.add_nodes(workload.placement)


def _candidates(
    preemptor: Workload, queue: Queue, lacking: Collection[int], highest: float = math.inf
) -> Iterator[Workload]:
    """Yield the workloads of a queue that the preemptor may preempt, up to the priority `highest`, in `VictimOrder`.

    Those that are already being evicted come first, because taking them costs nothing.
    """
    if not queue.config.is_active:  # Kueue's scheduler does not see an inactive queue, although its usage counts.
        return
    config = preemptor.queue.config
    policy = config.within_queue if queue is preemptor.queue else config.reclaim
    highest = min(highest, highest_victim_priority(policy, preemptor.priority))
    spares_older = policy == PreemptionPolicy.LOWER_OR_NEWER_EQUAL_PRIORITY
    for is_evicting, workloads in ((True, queue.evicting), (False, queue.admitted)):
        for other in workloads:
            if other.priority > highest:
                break  # The priorities ascend.
            if spares_older and other.priority == preemptor.priority and other.queued_ns <= preemptor.queued_ns:
                continue
            if other.is_evicting == is_evicting and other.usage and not other.usage.keys().isdisjoint(lacking):
                yield other


def _fill_back(
    queue: Queue, wanted: Usage, removed: Victims, has_room: RoomTest = None, *, may_borrow: bool
) -> Victims:
    """Spare the removed workloads that need not go, latest first, and restore the usage of all."""
    # The last one made the preemptor fit, so it is needed.
    for workload in reversed(list(removed)[:-1]):
        restore_usage([workload])
        if queue.fits(wanted, may_borrow=may_borrow) and (has_room is None or has_room()):
            del removed[workload]
        else:
            remove_usage([workload])
    restore_usage(removed)
    return removed


# -- Classical preemption ----------------------------------------------------------------------------------------------


class _Group(IntEnum):
    """The groups of candidates, in the order in which they are taken."""

    # In another queue, whose subtree borrows quota that belongs to the preemptor's subtree.
    HIERARCHY = 0
    # In another queue, but the preemptor's subtree would itself borrow, so it has no claim by the hierarchy.
    PRIORITY = 1
    OWN_QUEUE = 2


_HIERARCHY, _PRIORITY, _OWN_QUEUE = _Group


class _Source(NamedTuple):
    """A queue with candidates.

    borrowers : the queue and the cohorts above it, up to but without the one shared with the preemptor
    """

    queue: Queue
    group: _Group
    borrowers: tuple[Node, ...] = ()

    def is_protected(self, lacking: Collection[int]) -> bool:
        """Return whether removals have brought the queue or one of those cohorts back within its quota."""
        for node in self.borrowers:  # noqa: SIM110  # three times as fast as any()
            if not node.borrows(lacking):
                return True
        return False


class _Candidate(NamedTuple):
    """Candidates sort in the order in which they are taken."""

    is_running: bool
    group: _Group
    victim_order: VictimOrder
    workload: Workload
    source: _Source


def _classical_victims(
    preemptor: Workload, wanted: Usage, lacking: Collection[int], bound: QuotaBound, has_room: RoomTest
) -> Victims:
    queue = preemptor.queue
    in_cohort = _cohort_sources(preemptor, wanted, lacking)
    sources = [*in_cohort, _Source(queue, _OWN_QUEUE)]
    for may_borrow in _borrowing_attempts(queue, in_cohort, lacking):
        if not may_borrow and not bound.may_fit_without_borrowing(wanted):
            continue
        removed: Victims = {}
        for candidate in merge(*[_offered(preemptor, source, lacking, may_borrow=may_borrow) for source in sources]):
            if candidate.source.is_protected(lacking):
                continue
            remove_usage([candidate.workload])
            removed[candidate.workload] = _classical_reason(preemptor, candidate)
            if queue.fits(wanted, may_borrow=may_borrow) and (has_room is None or has_room()):
                return _fill_back(queue, wanted, removed, has_room, may_borrow=may_borrow)
        restore_usage(removed)
    return {}


def _offered(
    preemptor: Workload, source: _Source, lacking: Collection[int], *, may_borrow: bool
) -> Iterator[_Candidate]:
    """Yield the candidates of one queue in one attempt, until the queue is protected."""
    highest = math.inf
    if may_borrow and source.group is _PRIORITY:
        # Without borrowWithinCohort, a queue may take from others only to get back its own nominal quota.
        highest = highest_priority_while_borrowing(preemptor.queue, preemptor.priority)
    for workload in _candidates(preemptor, source.queue, lacking, highest):
        yield _Candidate(not workload.is_evicting, source.group, workload.victim_order, workload, source)
        if source.is_protected(lacking):
            return


def _borrowing_attempts(queue: Queue, in_cohort: list[_Source], lacking: Collection[int]) -> tuple[bool, ...]:
    """Return for each attempt whether the preemptor may borrow in it. The first attempt that succeeds is used.

    Borrowing needs fewer victims, but under borrowWithinCohort: Never it rules out the candidates of `_PRIORITY`.
    """
    if not in_cohort:
        return (True,)
    if queue.config.borrow_threshold is None:
        if any(queue.usage[slot] >= queue.quota[slot] for slot in lacking):
            return (True,)  # The queue has no unused nominal quota to reclaim.
        if all(source.group is _PRIORITY for source in in_cohort):
            return False, True  # With borrowing, all victims would be the queue's own, so reclaiming goes first.
    return True, False


def _classical_reason(preemptor: Workload, candidate: _Candidate) -> Reason:
    if candidate.group is _OWN_QUEUE:
        return Reason.IN_CLUSTER_QUEUE
    if candidate.group is _HIERARCHY:
        return Reason.RECLAMATION
    if candidate.workload.priority <= highest_priority_while_borrowing(preemptor.queue, preemptor.priority):
        return Reason.RECLAIM_WHILE_BORROWING
    return Reason.RECLAMATION


def _cohort_sources(preemptor: Workload, wanted: Usage, lacking: Collection[int]) -> list[_Source]:
    """Return the other queues with candidates, going up from the preemptor's queue one cohort at a time."""
    if preemptor.queue.config.reclaim == PreemptionPolicy.NEVER:
        return []
    found = []
    group = _PRIORITY
    for node in preemptor.queue.path[:-1]:
        cohort = node.parent
        assert cohort is not None
        # Once a subtree's own quota holds the request, it has a claim against all borrowers outside that subtree.
        if node.within_quota(wanted):
            group = _HIERARCHY
        if cohort.parent is not None:
            wanted = _beyond_local_quota(node, wanted)
        for queue in _borrowing_queues(cohort, lacking, without=node):
            if next(_candidates(preemptor, queue, lacking), None):
                found.append(_Source(queue, group, queue.path[: -len(cohort.path)]))
    return found


def _beyond_local_quota(node: Node, wanted: Usage) -> Usage:
    """Return the part of a request that a node's parent sees. The quota that the node never lends serves it first."""
    rest = {}
    for slot, amount in wanted.items():
        unused_local = max(0, node.local[slot] - node.usage[slot])
        rest[slot] = max(0, amount - unused_local)
    return rest


def _borrowing_queues(cohort: Node, lacking: Collection[int], without: Node | None = None) -> list[Queue]:
    """Return the borrowing queues below a cohort. A child cohort that does not borrow protects all its queues."""
    found = []
    for child in cohort.children:
        if child is without or not child.borrows(lacking):
            continue
        if isinstance(child, Queue):
            found.append(child)
        else:
            found += _borrowing_queues(child, lacking)
    return found


# -- Fair sharing ------------------------------------------------------------------------------------------------------


class _Remaining:
    """The candidates of each queue that have been neither taken nor rejected. `first` has the next of each queue."""

    def __init__(self, candidates: dict[Node, Iterator[Workload]]) -> None:
        self._later = candidates
        self.first = {queue: first for queue, workloads in candidates.items() if (first := next(workloads, None))}

    def pop(self, queue: Node) -> Workload:
        workload = self.first.pop(queue)
        if following := next(self._later[queue], None):
            self.first[queue] = following
        return workload


def _fair_victims(
    preemptor: Workload,
    wanted: Usage,
    lacking: Collection[int],
    strategies: tuple[FairStrategy, ...],
    has_room: RoomTest,
) -> Victims:
    own = preemptor.queue
    queues = [queue for queue in own.root.queues if queue is own or queue.borrows(lacking)]
    candidates = _Remaining({queue: _candidates(preemptor, queue, lacking) for queue in queues})
    removed: Victims = {}
    # Shares are compared as they would be after the admission, so `wanted` counts as used, except in the test of fit.
    own.add(wanted)
    for workload, reason in _fair_choices(own, candidates, strategies, is_within_nominal=not own.borrows(lacking)):
        remove_usage([workload])
        removed[workload] = reason
        own.add(wanted, -1)
        if own.fits(wanted) and (has_room is None or has_room()):
            return _fill_back(own, wanted, removed, has_room, may_borrow=True)
        own.add(wanted)
    own.add(wanted, -1)
    restore_usage(removed)
    return {}


def _fair_choices(
    own: Queue, candidates: _Remaining, strategies: tuple[FairStrategy, ...], *, is_within_nominal: bool
) -> Iterator[tuple[Workload, Reason]]:
    """Yield victims and reasons. The caller removes the usage of each before it asks for the next.

    is_within_nominal : whether the preemptor stays within its nominal quota, which it reclaims whatever the shares are
    """
    first_rejected: dict[Node, Workload] = {}
    for target in _targets(own, candidates.first):
        if target is own:
            yield candidates.pop(own), Reason.IN_CLUSTER_QUEUE
        elif is_within_nominal:
            yield candidates.pop(target), Reason.RECLAMATION
        else:
            first = candidates.first[target]
            victim = _pop_until_fair(candidates, target, strategies[0], _compared_shares(own, target))
            if victim is not first:
                first_rejected.setdefault(target, first)
            if victim is not None:
                yield victim, Reason.FAIR_SHARING
    if len(strategies) == 1:
        return
    # The second strategy is always INITIAL_SHARE. Kueue lets it take at most one workload from each queue.
    for target in _targets(own, first_rejected):
        workload = first_rejected.pop(target)
        if _is_fair(FairStrategy.INITIAL_SHARE, _compared_shares(own, target), workload):
            yield workload, Reason.FAIR_SHARING


def _pop_until_fair(candidates: _Remaining, target: Node, strategy: FairStrategy, shares: _Shares) -> Workload | None:
    """Remove the candidates of a queue up to the first whose preemption is fair, and return that one."""
    if shares.preemptor > shares.target:  # No preemption raises the target's share.
        del candidates.first[target]
    unfair: list[Usage | None] = []
    while target in candidates.first:
        workload = candidates.pop(target)
        if workload.usage not in unfair:
            if _is_fair(strategy, shares, workload):
                return workload
            unfair.append(workload.usage)
    return None


class _Shares(NamedTuple):
    """The shares that decide a preemption between two queues. `target_side` is the node whose share is `target`."""

    preemptor: Share
    target: Share
    target_side: Node


def _compared_shares(own: Node, target: Node) -> _Shares:
    own_side, target_side = competing_nodes(own, target)
    return _Shares(own_side.share(), target_side.share(), target_side)


def _is_fair(strategy: FairStrategy, shares: _Shares, victim: Workload) -> bool:
    """Compare the preemptor's share with the target's: before the preemption (INITIAL_SHARE), or else after it."""
    if strategy == FairStrategy.INITIAL_SHARE:
        return shares.preemptor < shares.target
    remove_usage([victim])
    final_share = shares.target_side.share()
    restore_usage([victim])
    return shares.preemptor <= final_share


def _targets(own: Queue, first_candidates: dict[Node, Workload]) -> Iterator[Node]:
    """Yield the queue with candidates that the highest shares lead to from the root, until there is none."""
    exhausted: set[Node] = set()

    def is_eligible(node: Node) -> bool:
        if node in exhausted or (isinstance(node, Queue) and node not in first_candidates):
            return False
        return node in own.path or node.borrows(node.slots.values())

    def rank(node: Node) -> tuple[object, ...]:
        """On equal shares, a cohort beats a queue, and of two queues that whose first candidate is taken earlier."""
        is_cohort = not isinstance(node, Queue)
        if is_cohort:
            return (is_cohort,)
        first = first_candidates[node]
        earliness = [-key for key in first.victim_order]
        return is_cohort, first.is_evicting, node is not own, earliness

    while is_eligible(own.root):
        node = own.root
        while children := list(filter(is_eligible, node.children)):
            highest = max([child.share() for child in children])
            tied = [child for child in children if child.share() == highest]
            node = tied[0] if len(tied) == 1 else max(tied, key=rank)
        if isinstance(node, Queue):
            yield node
        else:
            exhausted.add(node)

"""Select the workloads to preempt, by the classical rules or by fair sharing. Source: pkg/scheduler/preemption.

Both searches have three steps:

1. `_candidates` lists the admitted workloads that the preemptor's policies allow and that hold quota which it lacks.
2. The usage of one candidate after another is removed until the preemptor fits. The searches differ in this order.
3. `_fill_back` spares those of the removed workloads that turn out not to be needed.

The preemptor is the workload that waits, and a slot is one resource in one flavor. Within a queue, the lowest priority
goes first, and then the latest admitted (`VictimOrder`). A search restores all usage before it returns.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from enum import IntEnum, StrEnum
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import ANY, LOWER_OR_NEWER_EQUAL_PRIORITY, NEVER, FairStrategy, PreemptionPolicy
from k8slab.domain.kueue.quota import Node, Queue, Share, Usage, Workload


class Reason(StrEnum):
    """Why a workload is preempted."""

    IN_CLUSTER_QUEUE = "InClusterQueue"
    RECLAMATION = "InCohortReclamation"
    RECLAIM_WHILE_BORROWING = "InCohortReclaimWhileBorrowing"
    FAIR_SHARING = "InCohortFairSharing"


REASONS: Final = tuple(reason.value for reason in Reason)
Victims = dict[Workload, Reason]


def find_victims(
    preemptor: Workload, wanted: Usage, lacking: Collection[int], strategies: tuple[FairStrategy, ...]
) -> Victims:
    """Return workloads without which `wanted` fits, or none.

    lacking    : the slots that do not fit now. Each victim holds one of them
    strategies : those of fair sharing; () for classical preemption
    """
    if strategies:
        return _fair_victims(preemptor, wanted, lacking, strategies)
    return _classical_victims(preemptor, wanted, lacking)


def may_have_victims(preemptor: Workload) -> bool:
    """Return False if the policies and the lowest priority in each queue leave no candidate. This is a quick test."""
    own = preemptor.queue
    if own.admitted and _may_preempt_priority(own.config.within_queue, preemptor, own.admitted[0].priority):
        return True
    policy = own.config.reclaim
    if policy == NEVER:
        return False
    for queue in own.root.queues:
        if queue is own or not queue.admitted:
            continue
        if _may_preempt_priority(policy, preemptor, queue.admitted[0].priority) and queue.borrows(queue.slots.values()):
            return True
    return False


def remove_usage(workloads: Iterable[Workload]) -> None:
    """Take the usage of admitted workloads out of their tree, to see what would fit without them."""
    for workload in workloads:
        workload.queue.add(workload.usage or {}, -1)


def restore_usage(workloads: Iterable[Workload]) -> None:
    """Undo `remove_usage`."""
    for workload in workloads:
        workload.queue.add(workload.usage or {})


def _may_preempt_priority(policy: PreemptionPolicy, preemptor: Workload, priority: int) -> bool:
    if priority < preemptor.priority:
        return policy != NEVER
    if priority == preemptor.priority and policy == LOWER_OR_NEWER_EQUAL_PRIORITY:
        return True
    return policy == ANY


def _candidates(preemptor: Workload, queue: Queue, lacking: Collection[int]) -> list[Workload]:
    """Return the workloads of a queue that the preemptor may preempt, in `VictimOrder`."""
    if not queue.config.is_active:  # Kueue's scheduler does not see an inactive queue, although its usage counts.
        return []
    config = preemptor.queue.config
    policy = config.within_queue if queue is preemptor.queue else config.reclaim
    spares_older = policy == LOWER_OR_NEWER_EQUAL_PRIORITY
    found = []
    for other in queue.admitted:
        if not _may_preempt_priority(policy, preemptor, other.priority):
            break  # The priorities ascend.
        if spares_older and other.priority == preemptor.priority and other.queued_ns <= preemptor.queued_ns:
            continue
        if other.usage and not other.usage.keys().isdisjoint(lacking):
            found.append(other)
    return found


def _fill_back(queue: Queue, wanted: Usage, removed: Victims, *, may_borrow: bool) -> Victims:
    """Spare the removed workloads that need not go, latest first, and restore the usage of all."""
    # The last one made the preemptor fit, so it is needed.
    for workload in reversed(list(removed)[:-1]):
        restore_usage([workload])
        if queue.fits(wanted, may_borrow=may_borrow):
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


class _Candidate(NamedTuple):
    """`borrowers` are its queue and the cohorts above it, up to but without the one shared with the preemptor."""

    workload: Workload
    group: _Group
    borrowers: tuple[Node, ...] = ()


def _classical_victims(preemptor: Workload, wanted: Usage, lacking: Collection[int]) -> Victims:
    queue = preemptor.queue
    in_cohort = _cohort_candidates(preemptor, wanted, lacking)
    in_queue = [_Candidate(workload, _OWN_QUEUE) for workload in _candidates(preemptor, queue, lacking)]
    if not in_cohort and not in_queue:
        return {}
    candidates = sorted(in_cohort + in_queue, key=_candidate_order)
    for may_borrow in _borrowing_attempts(queue, in_cohort, lacking):
        removed: Victims = {}
        for candidate in candidates:
            reason = _classical_reason(preemptor, candidate, may_borrow=may_borrow)
            # Earlier removals may have brought the candidate's queue back within its quota, which protects the rest.
            if reason is None or not all(node.borrows(lacking) for node in candidate.borrowers):
                continue
            remove_usage([candidate.workload])
            removed[candidate.workload] = reason
            if queue.fits(wanted, may_borrow=may_borrow):
                return _fill_back(queue, wanted, removed, may_borrow=may_borrow)
        restore_usage(removed)
    return {}


def _candidate_order(candidate: _Candidate) -> tuple[object, ...]:
    """Workloads that are already being evicted come first, because taking them costs nothing."""
    return not candidate.workload.is_evicting, candidate.group, candidate.workload.victim_order


def _borrowing_attempts(queue: Queue, in_cohort: list[_Candidate], lacking: Collection[int]) -> tuple[bool, ...]:
    """Return for each attempt whether the preemptor may borrow in it. The first attempt that succeeds is used.

    Borrowing needs fewer victims, but under borrowWithinCohort: Never it rules out the candidates of `_PRIORITY`.
    """
    if not in_cohort:
        return (True,)
    if queue.config.borrow_threshold is None:
        if any(queue.usage[slot] >= queue.quota[slot] for slot in lacking):
            return (True,)  # The queue has no unused nominal quota to reclaim.
        if all(candidate.group is _PRIORITY for candidate in in_cohort):
            return False, True  # With borrowing, all victims would be the queue's own, so reclaiming goes first.
    return True, False


def _classical_reason(preemptor: Workload, candidate: _Candidate, *, may_borrow: bool) -> Reason | None:
    """Return the reason for preempting a candidate, or None if this attempt must spare it."""
    if candidate.group is _OWN_QUEUE:
        return Reason.IN_CLUSTER_QUEUE
    if candidate.group is _HIERARCHY:
        return Reason.RECLAMATION
    threshold = preemptor.queue.config.borrow_threshold
    priority = candidate.workload.priority
    if threshold is not None and priority <= threshold and priority < preemptor.priority:
        return Reason.RECLAIM_WHILE_BORROWING
    # Without borrowWithinCohort, a queue may take from others only to get back its own nominal quota.
    return None if may_borrow else Reason.RECLAMATION


def _cohort_candidates(preemptor: Workload, wanted: Usage, lacking: Collection[int]) -> list[_Candidate]:
    """Return the candidates of other queues, going up from the preemptor's queue one cohort at a time."""
    if preemptor.queue.config.reclaim == NEVER:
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
            for workload in _candidates(preemptor, queue, lacking):
                found.append(_Candidate(workload, group, queue.path[: -len(cohort.path)]))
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

# The candidates of each queue, in the order in which they are taken.
_ByQueue = dict[Node, list[Workload]]


def _fair_victims(
    preemptor: Workload, wanted: Usage, lacking: Collection[int], strategies: tuple[FairStrategy, ...]
) -> Victims:
    own = preemptor.queue
    candidates: _ByQueue = {}
    for queue in own.root.queues:
        if (queue is own or queue.borrows(lacking)) and (found := _candidates(preemptor, queue, lacking)):
            candidates[queue] = sorted(found, key=lambda workload: not workload.is_evicting)
    if not candidates:
        return {}
    removed: Victims = {}
    # Shares are compared as they would be after the admission, so `wanted` counts as used, except in the test of fit.
    own.add(wanted)
    for workload, reason in _fair_choices(own, candidates, strategies, is_within_nominal=not own.borrows(lacking)):
        remove_usage([workload])
        removed[workload] = reason
        own.add(wanted, -1)
        if own.fits(wanted):
            return _fill_back(own, wanted, removed, may_borrow=True)
        own.add(wanted)
    own.add(wanted, -1)
    restore_usage(removed)
    return {}


def _fair_choices(
    own: Queue, candidates: _ByQueue, strategies: tuple[FairStrategy, ...], *, is_within_nominal: bool
) -> Iterator[tuple[Workload, Reason]]:
    """Yield victims and reasons. The caller removes the usage of each before it asks for the next.

    is_within_nominal : whether the preemptor stays within its nominal quota, which it reclaims whatever the shares are
    """
    rejected: _ByQueue = {}
    for target in _targets(own, candidates):
        remaining = candidates[target]
        if target is own:
            yield remaining.pop(0), Reason.IN_CLUSTER_QUEUE
        elif is_within_nominal:
            yield remaining.pop(0), Reason.RECLAMATION
        else:
            shares = _compared_shares(own, target)
            while remaining and not _is_fair(strategies[0], shares, remaining[0]):
                rejected.setdefault(target, []).append(remaining.pop(0))
            if remaining:
                yield remaining.pop(0), Reason.FAIR_SHARING
    if len(strategies) == 1:
        return
    # The second strategy is always INITIAL_SHARE. Kueue lets it take at most one workload from each queue.
    for target in _targets(own, rejected):
        workload = rejected.pop(target)[0]
        if _is_fair(FairStrategy.INITIAL_SHARE, _compared_shares(own, target), workload):
            yield workload, Reason.FAIR_SHARING


class _Shares(NamedTuple):
    """The shares that decide a preemption between two queues. `target_side` is the node whose share is `target`."""

    preemptor: Share
    target: Share
    target_side: Node


def _compared_shares(own: Node, target: Node) -> _Shares:
    """Return the shares of the two children of the queues' lowest common cohort. Only siblings share the same quota."""
    from_root = zip(reversed(own.path), reversed(target.path), strict=False)
    own_side, target_side = next((ours, theirs) for ours, theirs in from_root if ours is not theirs)
    return _Shares(own_side.share(), target_side.share(), target_side)


def _is_fair(strategy: FairStrategy, shares: _Shares, victim: Workload) -> bool:
    """Compare the preemptor's share with the target's: before the preemption (INITIAL_SHARE), or else after it."""
    if strategy == FairStrategy.INITIAL_SHARE:
        return shares.preemptor < shares.target
    remove_usage([victim])
    final_share = shares.target_side.share()
    restore_usage([victim])
    return shares.preemptor <= final_share


def _targets(own: Queue, candidates: _ByQueue) -> Iterator[Node]:
    """Yield the queue with candidates that the highest shares lead to from the root, until there is none."""
    exhausted: set[Node] = set()

    def is_eligible(node: Node) -> bool:
        if node in exhausted or (isinstance(node, Queue) and not candidates.get(node)):
            return False
        return node in own.path or node.borrows(node.slots.values())

    def rank(node: Node) -> tuple[object, ...]:
        """On equal shares, a cohort beats a queue, and of two queues that whose first candidate is taken earlier."""
        is_cohort = not isinstance(node, Queue)
        if is_cohort:
            return node.share(), is_cohort
        first = candidates[node][0]
        earliness = [-key for key in first.victim_order]
        return node.share(), is_cohort, (first.is_evicting, node is not own, earliness)

    while is_eligible(own.root):
        node = own.root
        while children := list(filter(is_eligible, node.children)):
            node = max(children, key=rank)
        if isinstance(node, Queue):
            yield node
        else:
            exhausted.add(node)

"""Select the workloads to preempt, by the classical rules or by fair sharing. Source: pkg/scheduler/preemption.

The searches remove the usage of candidates from the tree, and restore it before they return.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from k8slab.domain.kueue.config import FAIR_STRATEGIES, NEVER
from k8slab.domain.kueue.quota import Node, Queue, Usage, Workload

REASONS: Final = ("InClusterQueue", "InCohortReclamation", "InCohortReclaimWhileBorrowing", "InCohortFairSharing")
IN_QUEUE, RECLAMATION, WHILE_BORROWING, FAIR_SHARING = REASONS
# The reason for each victim.
Victims = dict[Workload, str]
# The groups of classical candidates, in the order in which they are taken.
_HIERARCHY, _PRIORITY, _OWN = range(3)


def find_victims(preemptor: Workload, wanted: Usage, need: Collection[int], strategies: tuple[str, ...]) -> Victims:
    """Return workloads without which `wanted` fits, or none. Each holds one of the slots in `need`.

    strategies : those of fair sharing; () for classical preemption
    """
    if strategies:
        return _fair_victims(preemptor, wanted, need, strategies)
    return _classical_victims(preemptor, wanted, need)


def may_have_victims(preemptor: Workload) -> bool:
    """Return False if the policies and the lowest priority in each queue leave no candidate."""
    own = preemptor.queue
    for queue in own.root.queues if own.config.reclaim != NEVER else [own]:
        policy = own.config.within_queue if queue is own else own.config.reclaim
        if policy != NEVER and queue.admitted:
            lowest = queue.admitted[0].priority + (policy == "LowerPriority")
            if (policy == "Any" or lowest <= preemptor.priority) and (
                queue is own or queue.borrows(queue.slots.values())
            ):
                return True
    return False


def shift(workloads: Iterable[Workload], sign: int) -> None:
    """Remove the usage of admitted workloads from the tree with a sign of -1, or put it back with 1."""
    for workload in workloads:
        workload.queue.add(workload.usage or {}, sign)


def _candidates(preemptor: Workload, queue: Queue, need: Collection[int]) -> list[Workload]:
    config, found = preemptor.queue.config, []
    policy = config.within_queue if queue is preemptor.queue else config.reclaim
    for other in () if policy == NEVER else queue.admitted:
        if other.priority >= preemptor.priority and policy != "Any":
            if policy == "LowerPriority" or other.priority > preemptor.priority:
                break
            if other.created_ns <= preemptor.created_ns:
                continue
        if other.usage and not other.usage.keys().isdisjoint(need):
            found.append(other)
    return found


def _fill_back(queue: Queue, wanted: Usage, removed: Victims, *, may_borrow: bool) -> Victims:
    """Spare the removed workloads that need not go, latest first, and restore the usage of all."""
    for workload in reversed(list(removed)[:-1]):
        shift([workload], 1)
        if queue.fits(wanted, may_borrow=may_borrow):
            del removed[workload]
        else:
            shift([workload], -1)
    shift(removed, 1)
    return removed


# -- Classical preemption ----------------------------------------------------------------------------------------------


def _classical_victims(preemptor: Workload, wanted: Usage, need: Collection[int]) -> Victims:
    queue, threshold = preemptor.queue, preemptor.queue.config.borrow_threshold
    candidates = list(_cohort_candidates(preemptor, wanted, need)) if queue.config.reclaim != NEVER else []
    attempts = [True, False]
    if not candidates or (threshold is None and any(queue.usage[slot] >= queue.quota[slot] for slot in need)):
        attempts = [True]
    elif threshold is None and all(group != _HIERARCHY for _, group, _ in candidates):
        attempts = [False, True]
    candidates += [(workload, _OWN, ()) for workload in _candidates(preemptor, queue, need)]
    candidates.sort(key=lambda item: (not item[0].is_evicting, item[1], item[0].victim_order))
    for may_borrow in attempts:
        removed: Victims = {}
        for workload, group, borrowers in candidates:
            reason = IN_QUEUE if group == _OWN else RECLAMATION
            if group == _PRIORITY:
                if threshold is not None and workload.priority <= min(threshold, preemptor.priority - 1):
                    reason = WHILE_BORROWING
                elif may_borrow:
                    continue
            if all(node.borrows(need) for node in borrowers):
                shift([workload], -1)
                removed[workload] = reason
                if queue.fits(wanted, may_borrow=may_borrow):
                    return _fill_back(queue, wanted, removed, may_borrow=may_borrow)
        shift(removed, 1)
    return {}


def _cohort_candidates(
    preemptor: Workload, wanted: Usage, need: Collection[int]
) -> Iterator[tuple[Workload, int, tuple[Node, ...]]]:
    """Yield the candidates of other queues, each with its group and the nodes that must borrow for it to be taken."""
    has_advantage = False
    for node in preemptor.queue.path[:-1]:
        assert node.parent is not None
        has_advantage = has_advantage or node.within_quota(wanted)
        wanted = {slot: max(0, value - max(0, node.local[slot] - node.usage[slot])) for slot, value in wanted.items()}
        unvisited = [child for child in node.parent.children if child is not node]
        for other in unvisited:
            if not other.borrows(need):
                continue
            unvisited += other.children
            if isinstance(other, Queue):
                group, borrowers = _HIERARCHY if has_advantage else _PRIORITY, other.path[: -len(node.parent.path)]
                for workload in _candidates(preemptor, other, need):
                    yield workload, group, borrowers


# -- Fair sharing ------------------------------------------------------------------------------------------------------


def _fair_victims(preemptor: Workload, wanted: Usage, need: Collection[int], strategies: tuple[str, ...]) -> Victims:
    own = preemptor.queue
    candidates: dict[Node, list[Workload]] = {
        queue: sorted(found, key=lambda workload: not workload.is_evicting)
        for queue in own.root.queues
        if (queue is own or queue.borrows(need)) and (found := _candidates(preemptor, queue, need))
    }
    if not candidates:
        return {}
    removed: Victims = {}
    own.add(wanted)
    for workload, reason in _fair_choices(own, candidates, strategies, is_nominal=not own.borrows(need)):
        shift([workload], -1)
        removed[workload] = reason
        own.add(wanted, -1)
        if own.fits(wanted):
            return _fill_back(own, wanted, removed, may_borrow=True)
        own.add(wanted)
    own.add(wanted, -1)
    shift(removed, 1)
    return {}


def _fair_choices(
    own: Queue, candidates: dict[Node, list[Workload]], strategies: tuple[str, ...], *, is_nominal: bool
) -> Iterator[tuple[Workload, str]]:
    """Yield victims and reasons. The caller removes the usage of each before it asks for the next."""
    retry: dict[Node, list[Workload]] = {}
    for target in _targets(own, candidates):
        waiting = candidates[target]
        if target is own or is_nominal:
            yield waiting.pop(0), IN_QUEUE if target is own else RECLAMATION
            continue
        is_fair = _fairness_test(own, target, strategies[0])
        while waiting and not is_fair(waiting[0]):
            retry.setdefault(target, []).append(waiting.pop(0))
        if waiting:
            yield waiting.pop(0), FAIR_SHARING
    for target in _targets(own, retry) if len(strategies) > 1 else ():
        workload = retry.pop(target)[0]
        if _fairness_test(own, target, FAIR_STRATEGIES[1])(workload):
            yield workload, FAIR_SHARING


def _fairness_test(own: Node, target: Node, strategy: str) -> Callable[[Workload], bool]:
    """Return a test of a target's workloads, which compares the two children of the lowest common ancestor."""
    ours, theirs = next(pair for pair in zip(own.path[::-1], target.path[::-1], strict=False) if pair[0] is not pair[1])
    our_share = ours.share()
    is_lower = our_share < theirs.share()

    def keeps_larger_share(workload: Workload) -> bool:
        shift([workload], -1)
        final_share = theirs.share()
        shift([workload], 1)
        return our_share <= final_share

    return keeps_larger_share if strategy == FAIR_STRATEGIES[0] else lambda _: is_lower


def _targets(own: Queue, candidates: dict[Node, list[Workload]]) -> Iterator[Node]:
    """Yield the queue with candidates that the highest shares lead to from the root, until there is none."""
    dropped: set[Node] = set()

    def is_eligible(node: Node) -> bool:
        has_candidates = bool(candidates.get(node)) or not isinstance(node, Queue)
        return has_candidates and node not in dropped and (node in own.path or node.borrows(node.slots.values()))

    def rank(node: Node) -> tuple[object, ...]:
        if not isinstance(node, Queue):
            return node.share(), True
        first = candidates[node][0]
        return node.share(), False, first.is_evicting, node is not own, [-key for key in first.victim_order]

    while is_eligible(node := own.root):
        while children := list(filter(is_eligible, node.children)):
            node = max(children, key=rank)
        if isinstance(node, Queue):
            yield node
        else:
            dropped.add(node)

"""Upper bounds on the quota that a search for victims can free. A bound shows at once that most searches would fail.

Most of a backlog fails again after each release of quota. A bound holds for a queue and a priority until the usage of
the cohort changes. A *slot* is the index of a pair of flavor and resource, and a `Node` is a cohort or a ClusterQueue
in the tree of quotas. A *candidate* is an admitted workload that the preemption policies allow as a victim.
"""

import math
from functools import cached_property
from itertools import pairwise

from k8slab.domain.kueue.config import PreemptionPolicy
from k8slab.domain.kueue.quota import Node, Queue, Share, Usage


def highest_victim_priority(policy: PreemptionPolicy, priority: int) -> float:
    """Return the highest priority that a policy lets a workload of some priority preempt."""
    if policy == PreemptionPolicy.NEVER:
        return -math.inf
    if policy == PreemptionPolicy.ANY:
        return math.inf
    return priority - 1 if policy == PreemptionPolicy.LOWER_PRIORITY else priority


def highest_priority_while_borrowing(queue: Queue, priority: int) -> float:
    """Return the highest priority that borrowWithinCohort lets a workload of some priority preempt."""
    threshold = queue.config.borrow_threshold
    return -math.inf if threshold is None else min(threshold, priority - 1)


def competing_nodes(own: Node, target: Node) -> tuple[Node, Node]:
    """Return the two children of the queues' lowest common cohort. Only siblings share the same quota."""
    if own.parent is target.parent:
        return own, target
    # Walk down from the root along both paths, until they part.
    from_root = zip(reversed(own.path), reversed(target.path), strict=False)
    return next((ours, theirs) for ours, theirs in from_root if ours is not theirs)


class QuotaBound:
    """What the pending workloads of one queue and priority can get at most, at the current usage.

    Removing an amount anywhere in a tree makes at most that amount available to a queue.
    """

    def __init__(self, queue: Queue, priority: int, is_fair: bool) -> None:
        self._queue = queue
        self._priority = priority
        self._is_fair = is_fair
        # By slot, the usage of the candidates in the queue itself.
        self._own = queue.usage_up_to(highest_victim_priority(queue.config.within_queue, priority))
        # The highest priority that the queue may reclaim from the other queues of its cohort.
        self._highest = highest_victim_priority(queue.config.reclaim, priority)

    @classmethod
    def of(cls, queue: Queue, priority: int, is_fair: bool) -> QuotaBound:
        """Return the bound, which is kept until the usage of the queue's tree changes."""
        key = queue, priority
        bound: QuotaBound | None = queue.root.memo.get(key)
        if bound is None:
            bound = queue.root.memo[key] = cls(queue, priority, is_fair)
        return bound

    def may_fit(self, slot: int, amount: int) -> bool:
        """Return False if no set of victims makes room for a request with at least this amount."""
        # What is still missing after the available quota is used and all candidates in the queue itself are preempted.
        missing = amount - self._queue.available(slot) - self._own.get(slot, 0)
        if missing <= 0 or not amount:
            return True

        # The rest must be reclaimed from queues that borrow. That needs a fair share, or else a claim to the quota.
        may_reclaim = self._may_get_fair_share(slot, amount) if self._is_fair else amount <= self._claim(slot)
        if may_reclaim:
            return missing <= self._held_by_borrowers(slot, self._highest)

        # Otherwise, only borrowWithinCohort allows preemption, and only without fair sharing.
        if self._is_fair or self._queue.config.borrow_threshold is None:
            return False
        highest = min(self._highest, highest_priority_while_borrowing(self._queue, self._priority))
        return missing <= self._held_by_borrowers(slot, highest)

    def may_fit_without_borrowing(self, wanted: Usage) -> bool:
        """Return False if a request exceeds the queue's nominal quota even without the queue's own candidates."""
        queue = self._queue
        for slot, amount in wanted.items():
            if queue.usage[slot] - self._own.get(slot, 0) + amount > queue.quota[slot]:
                return False
        return True

    def _claim(self, slot: int) -> int:
        """Return the largest amount that the queue or a subtree around it can hold without borrowing."""
        queue = self._queue
        claim = queue.quota[slot] - queue.usage[slot] + self._own.get(slot, 0)
        # Go up through the cohorts below the root. At each, the quota that the nodes below it never lend and do not
        # use is available in addition to the cohort's unused quota.
        unused_local = 0
        for child, node in pairwise(queue.path[:-1]):
            unused_local += max(0, child.local[slot] - child.usage[slot])
            claim = max(claim, unused_local + node.quota[slot] - node.usage[slot])
        return claim

    def _may_get_fair_share(self, slot: int, amount: int) -> bool:
        """Return False if the queue would borrow, and its share would exceed that of each queue with candidates."""
        queue = self._queue
        if queue.usage[slot] + amount <= queue.quota[slot]:
            return True
        # Compute the shares as if the queue's own candidates were gone and the request were admitted. The shares of
        # the rivals are read before that temporary change.
        change = {own_slot: -own for own_slot, own in self._own.items()}
        change[slot] = change.get(slot, 0) + amount
        rival_shares = self._rival_shares
        queue.add(change)
        is_fair = any(node.share() <= share for node, share in rival_shares.items())
        queue.add(change, -1)
        return is_fair

    @cached_property
    def _rival_shares(self) -> dict[Node, Share]:
        """For the queue and its ancestors, the highest share of a sibling that has candidates."""
        highest: dict[Node, Share] = {}
        for other in self._borrowers:
            ours, theirs = competing_nodes(self._queue, other)
            share = theirs.share()
            if ours not in highest or share > highest[ours]:
                highest[ours] = share
        return highest

    @cached_property
    def _borrowers(self) -> list[Queue]:
        """The other queues of the tree that borrow and may have candidates."""
        found = []
        for other in self._queue.root.queues:
            # The first admitted workload has the lowest priority.
            if other is self._queue or not other.admitted or other.admitted[0].priority > self._highest:
                continue
            if other.borrows(other.slots.values()):
                found.append(other)
        return found

    def _held_by_borrowers(self, slot: int, highest: float) -> int:
        return sum([other.usage_up_to(highest).get(slot, 0) for other in self._borrowers])

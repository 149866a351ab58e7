"""Kueue's searches for victims without bounds: list all candidates, sort them, and test each in turn."""

from k8slab.domain.kueue import preemption
from k8slab.domain.kueue.config import FairStrategy
from k8slab.domain.kueue.preemption import Reason, remove_usage, restore_usage

HIERARCHY, PRIORITY, OWN_QUEUE = range(3)


def find_victims(preemptor, wanted, lacking, strategies):
    if strategies:
        return fair_victims(preemptor, wanted, lacking, strategies)
    return classical_victims(preemptor, wanted, lacking)


def candidates(preemptor, queue, lacking):
    config = preemptor.queue.config
    policy = config.within_queue if queue is preemptor.queue else config.reclaim

    def is_allowed(other):
        is_newer_equal = other.priority == preemptor.priority and other.queued_ns > preemptor.queued_ns
        return {
            "Never": False,
            "LowerPriority": other.priority < preemptor.priority,
            "LowerOrNewerEqualPriority": other.priority < preemptor.priority or is_newer_equal,
            "Any": True,
        }[policy]

    found = [other for other in queue.admitted if is_allowed(other) and set(other.usage) & set(lacking)]
    return sorted(found, key=lambda other: (not other.is_evicting, other.victim_order))


def cohort_candidates(preemptor, wanted, lacking):
    """Yield each workload, its group, and the nodes that must borrow for it to be taken."""
    group = PRIORITY
    for node in preemptor.queue.path[:-1]:
        if node.within_quota(wanted):
            group = HIERARCHY
        wanted = preemption._beyond_local_quota(node, wanted)
        for queue in preemption._borrowing_queues(node.parent, lacking, without=node):
            for workload in candidates(preemptor, queue, lacking):
                yield workload, group, queue.path[: -len(node.parent.path)]


def classical_victims(preemptor, wanted, lacking):
    queue = preemptor.queue
    threshold = queue.config.borrow_threshold
    in_cohort = list(cohort_candidates(preemptor, wanted, lacking))
    found = in_cohort + [(workload, OWN_QUEUE, ()) for workload in candidates(preemptor, queue, lacking)]
    found.sort(key=lambda item: (not item[0].is_evicting, item[1], item[0].victim_order))
    attempts = [True, False]
    if not in_cohort or (threshold is None and any(queue.usage[slot] >= queue.quota[slot] for slot in lacking)):
        attempts = [True]
    elif threshold is None and all(group == PRIORITY for _, group, _ in in_cohort):
        attempts = [False, True]
    for may_borrow in attempts:
        removed = {}
        for workload, group, borrowers in found:
            reason = Reason.IN_CLUSTER_QUEUE if group == OWN_QUEUE else Reason.RECLAMATION
            if group == PRIORITY:
                if threshold is not None and workload.priority <= min(threshold, preemptor.priority - 1):
                    reason = Reason.RECLAIM_WHILE_BORROWING
                elif may_borrow:
                    continue
            if all(node.borrows(lacking) for node in borrowers):
                remove_usage([workload])
                removed[workload] = reason
                if queue.fits(wanted, may_borrow=may_borrow):
                    return preemption._fill_back(queue, wanted, removed, may_borrow=may_borrow)
        restore_usage(removed)
    return {}


def fair_victims(preemptor, wanted, lacking, strategies):
    own = preemptor.queue
    queues = [queue for queue in own.root.queues if queue is own or queue.borrows(lacking)]
    found = {queue: candidates(preemptor, queue, lacking) for queue in queues}
    removed = {}
    own.add(wanted)
    for workload, reason in fair_choices(own, found, strategies, not own.borrows(lacking)):
        remove_usage([workload])
        removed[workload] = reason
        own.add(wanted, -1)
        if own.fits(wanted):
            return preemption._fill_back(own, wanted, removed, may_borrow=True)
        own.add(wanted)
    own.add(wanted, -1)
    restore_usage(removed)
    return {}


def fair_choices(own, found, strategies, is_within_nominal):
    rejected = {}
    for target in targets(own, found):
        remaining = found[target]
        if target is own or is_within_nominal:
            yield remaining.pop(0), Reason.IN_CLUSTER_QUEUE if target is own else Reason.RECLAMATION
            continue
        while remaining and not is_fair(strategies[0], own, remaining[0]):
            rejected.setdefault(target, []).append(remaining.pop(0))
        if remaining:
            yield remaining.pop(0), Reason.FAIR_SHARING
    if len(strategies) > 1:
        for target in targets(own, rejected):
            workload = rejected.pop(target)[0]
            if is_fair(FairStrategy.INITIAL_SHARE, own, workload):
                yield workload, Reason.FAIR_SHARING


def is_fair(strategy, own, victim):
    ours = [node for node in own.path if node not in victim.queue.path][-1]
    theirs = [node for node in victim.queue.path if node not in own.path][-1]
    share = ours._compute_share()
    if strategy == FairStrategy.INITIAL_SHARE:
        return share < theirs._compute_share()
    remove_usage([victim])
    final_share = theirs._compute_share()
    restore_usage([victim])
    return share <= final_share


def targets(own, found):
    exhausted = set()

    def is_eligible(node):
        if node in exhausted or (node in own.root.queues and not found.get(node)):
            return False
        return node in own.path or node.borrows(node.slots.values())

    def rank(node):
        if node not in found:
            return node._compute_share(), True
        first = found[node][0]
        return node._compute_share(), False, first.is_evicting, node is not own, [-key for key in first.victim_order]

    while is_eligible(own.root):
        node = own.root
        while children := list(filter(is_eligible, node.children)):
            node = max(children, key=rank)
        if node in found:
            yield node
        else:
            exhausted.add(node)

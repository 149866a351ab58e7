"""The largest request for which a search for victims is worth starting."""

import pytest

from k8slab.domain.kueue.bounds import QuotaBound, competing_nodes
from k8slab.domain.kueue.config import Cohort, PreemptionPolicy
from tests.support.kueue.queues import admit, queue, scheduler


def largest(kueue, priority=5, is_fair=False):
    bound = QuotaBound(kueue.queues["a"], priority, is_fair)
    return max(amount for amount in range(40) if bound.may_fit(0, amount))


def test_own_workloads_of_lower_priority_add_to_the_free_quota():
    kueue = scheduler(queue("a", 10, within_queue=PreemptionPolicy.LOWER_PRIORITY))
    admit(kueue, "a", 3, priority=4)
    admit(kueue, "a", 5, priority=5)
    assert largest(kueue) == 2 + 3
    bound = QuotaBound(kueue.queues["a"], 5, False)
    assert [bound.may_fit_without_borrowing({0: amount}) for amount in (5, 6)] == [True, False]


def test_nothing_fits_an_overdrawn_quota_but_nothing():
    kueue = scheduler(queue("a", 1))
    admit(kueue, "a", 3)
    assert largest(kueue) == 0


def test_queue_reclaims_its_nominal_quota_less_what_it_keeps():
    kueue = scheduler(
        queue("a", 10, within_queue=PreemptionPolicy.LOWER_PRIORITY, reclaim=PreemptionPolicy.ANY), queue("b", 10)
    )
    admit(kueue, "a", 2, priority=0)
    admit(kueue, "a", 3, priority=9)
    admit(kueue, "b", 15, priority=9)
    assert largest(kueue) == 10 - 3


def test_only_candidates_of_borrowing_queues_can_be_reclaimed():
    kueue = scheduler(
        queue("a", 10, reclaim=PreemptionPolicy.LOWER_PRIORITY), queue("b", 2), queue("c", 2), queue("idle", 0)
    )
    admit(kueue, "b", 3, priority=4)
    admit(kueue, "b", 8, priority=5)
    admit(kueue, "c", 2, priority=0)
    assert largest(kueue) == 1 + 3


@pytest.mark.parametrize(("threshold", "expected"), [(None, 1), (0, 4), (9, 4 + 5)])
def test_borrowing_queue_preempts_up_to_its_threshold_and_below_its_priority(threshold, expected):
    kueue = scheduler(
        queue("a", 1, reclaim=PreemptionPolicy.ANY, borrow_threshold=threshold), queue("b", 1), queue("idle", 13)
    )
    for cpu, priority in ((4, 0), (5, 4), (6, 5)):
        admit(kueue, "b", cpu, priority)
    assert largest(kueue) == expected


@pytest.mark.parametrize("lending", [None, 1])
def test_queue_reclaims_the_unused_quota_of_its_subtree(lending):
    queues = [
        queue("a", 4, "team", reclaim=PreemptionPolicy.ANY, lending=lending),
        queue("sibling", 6, "team"),
        queue("b", 0),
    ]
    kueue = scheduler(*queues, cohorts=[Cohort("team", "all")])
    admit(kueue, "a", 1)
    admit(kueue, "b", 9 if lending is None else 7)
    assert largest(kueue) == 4 + 6 - 1
    ours, theirs = competing_nodes(kueue.queues["a"], kueue.queues["b"])
    assert (ours.name, theirs.name) == ("team", "b")


@pytest.mark.parametrize(("own", "expected"), [(PreemptionPolicy.LOWER_PRIORITY, 2 + 9), ("Never", 2 + 9 - 1)])
def test_fair_share_reaches_that_of_the_largest_borrower(own, expected):
    borrowers = [queue("b", 1), queue("c", 1), queue("d", 1)]
    kueue = scheduler(queue("a", 2, reclaim=PreemptionPolicy.ANY, within_queue=own), *borrowers, queue("idle", 12))
    for name, cpu in (("a", 1), ("b", 3), ("c", 10), ("d", 3)):
        admit(kueue, name, cpu)
    assert largest(kueue, is_fair=True) == expected
    assert kueue.queues["a"].usage == [1]


def test_claim_excludes_what_the_queue_and_its_subtree_use():
    queues = [
        queue("a", 4, "team", reclaim=PreemptionPolicy.ANY, lending=1),
        queue("sibling", 6, "team"),
        queue("b", 0),
    ]
    kueue = scheduler(*queues, queue("idle", 20), cohorts=[Cohort("team", "all")])
    for name, cpu in (("a", 1), ("sibling", 2), ("b", 25)):
        admit(kueue, name, cpu)
    assert largest(kueue) == 4 + 6 - 1 - 2


def test_fair_sharing_ignores_the_threshold_for_borrowing():
    kueue = scheduler(
        queue("a", 2, reclaim=PreemptionPolicy.ANY, borrow_threshold=9, weight=0), queue("b", 1), queue("idle", 5)
    )
    admit(kueue, "b", 8)
    assert largest(kueue, is_fair=True) == 2


def test_queue_does_not_reclaim_from_itself():
    kueue = scheduler(queue("a", 1, reclaim=PreemptionPolicy.ANY, borrow_threshold=9), queue("idle", 5))
    admit(kueue, "a", 6)
    assert largest(kueue) == 0

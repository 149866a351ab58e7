"""The arithmetic of a tree of quotas."""

from k8slab.domain.kueue.config import Cohort
from tests.support.kueue.queues import admit, queue, scheduler


def test_parent_sees_only_the_usage_beyond_the_unlent_quota():
    kueue = scheduler(queue("a", 10, lending=4, borrowing=3), queue("b", 5))
    a, b = kueue.queues.values()
    assert (a.local, a.root.quota, a.available(0), b.available(0)) == ([6], [9], 13, 9)
    small = admit(kueue, "a", 2)
    admit(kueue, "b", 8)
    assert (a.root.usage, a.available(0)) == ([8], 4 + 1)
    admit(kueue, "a", 5)
    assert (a.root.usage, a.available(0)) == ([9], 0)
    kueue.finish(small, 1)
    assert (a.root.usage, a.available(0)) == ([8], 1 + 1)
    assert [a.fits({0: amount}) for amount in (2, 3)] == [True, False]


def test_borrowing_level_is_the_height_of_the_lender():
    queues = [queue("a", 4, "team", lending=1), queue("sibling", 3, "team"), queue("b", 5)]
    kueue = scheduler(*queues, cohorts=[Cohort("team", "all")])
    admit(kueue, "a", 1)
    a = kueue.queues["a"]
    assert [a.borrowing_level(0, amount) for amount in (3, 4, 6, 7)] == [(0, True), (1, True), (1, True), (2, False)]
    assert [a.fits({0: amount}, may_borrow=False) for amount in (3, 4)] == [True, False]


def test_share_is_the_borrowed_part_of_the_cohort_over_the_weight():
    kueue = scheduler(queue("a", 2, weight=4), queue("b", 2, weight=0), queue("c", 6, weight=0))
    for name, cpu in (("a", 5), ("b", 3), ("c", 2)):
        admit(kueue, name, cpu)
    assert [item.share() for item in kueue.queues.values()] == [(False, 300 / 4), (True, 100), (False, 0)]

"""Worked cycles of Kueue's scheduler with several flavors, resources and pod sets."""

import pytest

from k8slab.domain.cluster.pod_spec import NodeTerm, PodSpec, Requirement
from k8slab.domain.kueue.config import (
    ClusterQueue,
    Cohort,
    Flavor,
    PreemptionPolicy,
    Quota,
    ResourceGroup,
)
from k8slab.domain.kueue.explanation import why_pending
from k8slab.domain.kueue.flavors import FitMode, assign, may_ever_fit
from k8slab.domain.kueue.pending import leading_failures
from k8slab.domain.kueue.preemption import Reason, _beyond_local_quota, _candidates, find_victims
from k8slab.domain.kueue.quota import PodSet, Workload
from k8slab.domain.kueue.scheduler import _failing_cycles, _reservation, _still_fits
from tests.support.kueue.queues import admit, queue, scheduler, submit

NAMES = "ABCDEFGHIJ"


def flavored(quotas, resources=("cpu",), name="a", **settings):
    """Return a queue with one group. `quotas` has the quota of all resources in each flavor."""
    listed = tuple(Quota(flavor, resource, amount) for flavor, amount in quotas.items() for resource in resources)
    return ClusterQueue(name, "all", (ResourceGroup(resources, tuple(quotas)),), listed, **settings)


def add(kueue, *requests, priority=0, size=1):
    pod_sets = tuple(PodSet(f"set{number}", size, tuple(one.items())) for number, one in enumerate(requests))
    workload = Workload(len(kueue.log), kueue.queues["a"], priority, 0, pod_sets)
    kueue.submit(workload, 0)
    return workload


def chosen(entry):
    return [flavors["cpu"] for flavors in entry.flavors.values()]


def test_later_pod_sets_count_the_usage_of_the_earlier_ones():
    kueue = scheduler(flavored({"x": 5, "y": 5, "z": 5}))
    workload = add(kueue, {"cpu": 2}, {"cpu": 3}, {"cpu": 1}, {"cpu": 5})
    entry = assign(workload, ())
    assert (chosen(entry), entry.usage, entry.resume) == (list("xxyz"), {0: 5, 1: 1, 2: 5}, (1, 1, 2, 0))
    assert chosen(assign(workload, (), keep=entry.flavors)) == list("xxyz")
    failed = assign(add(kueue, {"cpu": 5}, {"cpu": 5}, {"cpu": 5}, {"cpu": 1}), ())
    assert (failed.mode, failed.resume) == (FitMode.NO_FIT, (1, 2, 0))


def test_best_flavor_wins_if_none_ends_the_search():
    kueue = scheduler(flavored({"x": 1, "y": 2, "z": 1}, stops_at_borrowing=False), flavored({"x": 9}, name="b"))
    admit(kueue, "a", 10)
    kueue.queues["a"].add({1: 2})
    assert chosen(assign(add(kueue, {"cpu": 1}), ())) == ["z"]
    kueue = scheduler(flavored({"x": 2, "y": 2}, within_queue=PreemptionPolicy.LOWER_PRIORITY))
    admit(kueue, "a", 2, priority=9)
    victim = add(kueue, {"cpu": 2})
    kueue.run(0)
    entry = assign(add(kueue, {"cpu": 2}, priority=1), ())
    assert (entry.mode, chosen(entry), list(entry.victims)) == (FitMode.PREEMPT, ["y"], [victim])


@pytest.mark.parametrize("order", [("cpu", "memory"), ("memory", "cpu")])
def test_flavor_fits_as_its_worst_resource(order):
    kueue = scheduler(flavored({"x": 4}, order))
    add(kueue, {"cpu": 1, "memory": 4})
    kueue.run(0)
    assert assign(add(kueue, {"cpu": 1, "memory": 1}), ()).mode is FitMode.NO_CANDIDATES


def test_every_pod_set_needs_one_flavor_that_holds_all_its_resources():
    kueue = scheduler(flavored({"x": 2, "y": 4}, ("cpu", "memory")))
    demands = [[{"cpu": 4, "memory": 4}], [{"cpu": 1, "memory": 5}], [{"cpu": 1}, {"cpu": 5}]]
    assert [may_ever_fit(kueue.queues["a"], add(kueue, *one).pod_sets) for one in demands] == [True, False, False]


def test_victims_hold_the_lacking_resource_and_are_not_searched_for_pods():
    kueue = scheduler(flavored({"x": 4}, ("cpu", "memory", "pods"), within_queue=PreemptionPolicy.LOWER_PRIORITY))
    holder = add(kueue, {"cpu": 4}, priority=1)
    add(kueue, {"memory": 4}, size=3)
    kueue.run(0)
    entry = assign(add(kueue, {"cpu": 1}, priority=2), ())
    assert holder in entry.victims
    assert assign(add(kueue, {"cpu": 1}, priority=2, size=2), ()).victims == {holder: Reason.IN_CLUSTER_QUEUE}


def test_only_newer_workloads_of_equal_priority_are_victims():
    kueue = scheduler(queue("a", 3, within_queue=PreemptionPolicy.LOWER_OR_NEWER_EQUAL_PRIORITY))
    lower, _, newer = (admit(kueue, "a", 1, priority, now_ns) for priority, now_ns in ((0, 0), (1, 5), (1, 6)))
    preemptor = submit(kueue, "a", 2, priority=1, now_ns=5)
    assert list(find_victims(preemptor, {0: 2}, (0,), ())) == [lower, newer]
    assert find_victims(preemptor, {0: 3}, (0,), ()) == {}


@pytest.mark.parametrize("strategies", [(), ("LessThanInitialShare",)])
def test_victims_must_also_free_room_on_the_nodes(strategies):
    kueue = scheduler(queue("a", 9, within_queue=PreemptionPolicy.LOWER_PRIORITY))
    first, second, _ = (admit(kueue, "a", 1, priority) for priority in range(3))
    preemptor = submit(kueue, "a", 1, priority=9)
    victims = find_victims(preemptor, {0: 1}, (0,), strategies, lambda: preemptor.queue.usage[0] <= 1)
    assert list(victims) == [first, second]


def test_queue_has_a_claim_to_the_unused_quota_of_its_subtree():
    queues = [queue("a", 2, "team", reclaim=PreemptionPolicy.ANY), queue("sibling", 4, "team"), queue("b", 0)]
    kueue = scheduler(*queues, cohorts=[Cohort("team", "all")])
    borrower = admit(kueue, "b", 6, priority=9)
    assert assign(submit(kueue, "a", 5), ()).victims == {borrower: Reason.RECLAMATION}


def test_unlent_quota_serves_a_request_first():
    kueue = scheduler(queue("a", 5, lending=1))
    admit(kueue, "a", 1)
    assert [_beyond_local_quota(kueue.queues["a"], {0: amount}) for amount in (2, 5)] == [{0: 0}, {0: 2}]


def test_borrowing_limit_counts_the_usage_and_nothing_always_fits():
    kueue = scheduler(queue("a", 2, borrowing=1), queue("b", 9))
    admit(kueue, "a", 4)
    assert kueue.queues["a"].available(0) == -1
    assert kueue.queues["a"].fits({0: 0})


@pytest.mark.parametrize(
    ("settings", "amount", "level", "expected"),
    [({}, 2, 0, {0: 2}), ({}, 9, 0, {0: 3}), ({}, 9, 1, {0: 5}), ({"reclaim": PreemptionPolicy.ANY}, 2, 0, {})],
)
def test_workload_without_victims_reserves_what_its_queue_has_left(settings, amount, level, expected):
    kueue = scheduler(queue("a", 4, borrowing=2, **settings))
    admit(kueue, "a", 1)
    entry = assign(submit(kueue, "a", 1), ())._replace(usage={0: amount}, borrowing_level=level)
    assert _reservation(entry) == expected


def test_later_head_of_a_cycle_must_still_fit():
    kueue = scheduler(queue("a", 0), queue("b", 0), queue("idle", 3))
    first, second = (submit(kueue, name, 2) for name in "ab")
    kueue.run(0)
    assert (first.usage, second.usage) == ({0: 2}, None)


def test_fair_sharing_admits_the_lower_share_first():
    kueue = scheduler(queue("a", 0), queue("b", 0), queue("idle", 3), strategies=("LessThanInitialShare",))
    large, small = submit(kueue, "a", 3), submit(kueue, "b", 1)
    kueue.run(0)
    assert (large.usage, small.usage) == (None, {0: 1})


@pytest.mark.parametrize("is_strict", [True, False])
def test_head_of_a_strict_queue_blocks_it(is_strict):
    kueue = scheduler(queue("a", 4, is_strict=is_strict), queue("b", 0, "other"))
    admit(kueue, "a", 2)
    _, small = submit(kueue, "a", 3), submit(kueue, "a", 1)
    kueue.run(0)
    assert (small.usage is None) == is_strict
    if is_strict:
        assert why_pending(kueue, small, NAMES) == "The job is behind job C in ClusterQueue a, which is StrictFIFO."


def test_earlier_workload_of_a_shape_moves_it_ahead():
    kueue = scheduler(queue("a", 4))
    late, other, early = (submit(kueue, "a", cpu, now_ns=now_ns) for cpu, now_ns in ((1, 9), (2, 5), (1, 1)))
    pending = kueue.pending[late.queue]
    assert [shape[0].workload for shape in pending.active] == [early, other]
    pending.park(other)
    second = submit(kueue, "a", 2, now_ns=6)
    pending.remove(other)
    assert [[shape[0].workload for shape in shapes] for shapes in (pending.active, pending.parked)] == [
        [early],
        [second],
    ]


def test_explanation_tells_how_far_a_preemption_has_come():
    kueue = scheduler(queue("a", 2, within_queue=PreemptionPolicy.LOWER_PRIORITY))
    assert why_pending(kueue, submit(kueue, "a", 1), NAMES).startswith("The job fits, but other jobs")
    victims = [admit(kueue, "a", 1) for _ in range(2)]
    assert why_pending(kueue, submit(kueue, "a", 2), NAMES).endswith("reclaimWithinCohort is Never).")
    preemptor = submit(kueue, "a", 2, priority=1)
    for victim in victims:
        assert "The job fits after preemption, but" in why_pending(kueue, preemptor, NAMES)
        victim.queue.preempt(victim)
    assert why_pending(kueue, preemptor, NAMES).endswith("The job waits for the eviction of 2 jobs.")


def test_explanation_adds_up_the_pod_sets():
    kueue = scheduler(flavored({"x": 4}, ("gpu-slots",)))
    workload = add(kueue, {"gpu-slots": 1}, {"gpu-slots": 2}, {"gpu-slots": 2})
    expected = "The job needs 5 of gpu-slots in flavor x, but ClusterQueue a can never use more than 4."
    assert why_pending(kueue, workload, NAMES) == expected


def test_flavor_suits_a_pod_unless_one_of_its_labels_contradicts():
    def terms(*values):
        return PodSpec(node_required=tuple(NodeTerm((Requirement("pool", "In", (value,)),)) for value in values))

    selecting = [PodSpec(node_selector=(pair,)) for pair in (("pool", "x"), ("other", "y"), ("pool", "y"))]
    found = [Flavor({"pool": "x"}).suits((), spec) for spec in (*selecting, terms("y", "x"), terms("y"))]
    assert found == [True, True, False, True, False]


@pytest.mark.parametrize(("cycle", "has_changed", "flavor"), [(6, True, "y"), (7, False, "y"), (7, True, "x")])
def test_scan_restarts_after_a_change_except_in_the_very_next_cycle(cycle, has_changed, flavor):
    kueue = scheduler(flavored({"x": 1, "y": 1}))
    workload = add(kueue, {"cpu": 1})
    workload.resume, workload.resume_cycle = (1,), 5
    workload.queue.generation += has_changed
    kueue._cycle = cycle
    assert chosen(kueue._nominate(workload)) == [flavor]


@pytest.mark.parametrize(
    ("quotas", "pod_sets", "count"), [({"x": 1}, 2, 1), ({"x": 1, "y": 1}, 1, 1), ({"x": 1, "y": 1}, 2, 0)]
)
def test_failure_is_foreseen_unless_a_scan_can_resume(quotas, pod_sets, count):
    kueue = scheduler(flavored(quotas))
    workload = add(kueue, *[{"cpu": 2}] * pod_sets)
    assert leading_failures(workload.queue, kueue.pending[workload.queue].active, False) == count


@pytest.mark.parametrize(("cpu", "size", "count"), [(2, 1, 1), (1, 2, 0)])
def test_lack_of_pods_is_no_sure_failure_in_a_queue_that_preempts(cpu, size, count):
    kueue = scheduler(flavored({"x": 1}, ("cpu", "pods"), within_queue=PreemptionPolicy.LOWER_PRIORITY))
    workload = add(kueue, {"cpu": cpu}, size=size)
    assert leading_failures(workload.queue, kueue.pending[workload.queue].active, False) == count


def test_failing_cycles_are_those_of_the_longest_queue_that_parks():
    kueue = scheduler(queue("a", 0), queue("b", 0), queue("strict", 0, is_strict=True))
    workloads = [
        submit(kueue, name, cpu) for name, count in (("a", 2), ("b", 1), ("strict", 3)) for cpu in range(1, count + 1)
    ]
    pending = list(kueue.pending.values())
    assert _failing_cycles(pending, is_fair=False) == 2
    pending[0].sticky = workloads[1]
    assert _failing_cycles(pending, is_fair=False) == 0
    pending[0].park(workloads[1])
    assert _failing_cycles(pending, is_fair=False) == 1


def test_entry_counts_on_the_victims_of_earlier_entries():
    kueue = scheduler(queue("a", 3))
    entry = assign(submit(kueue, "a", 2), ())
    small, large = admit(kueue, "a", 1), admit(kueue, "a", 2)
    assert [_still_fits(entry, victims) for victims in (set(), {small}, {large})] == [False, False, True]


def test_workload_that_holds_nothing_lacking_is_no_victim():
    kueue = scheduler(flavored({"x": 4}, ("cpu", "memory"), within_queue=PreemptionPolicy.LOWER_PRIORITY))
    holder = add(kueue, {"cpu": 4}, priority=1)
    add(kueue, {"memory": 4})
    kueue.run(0)
    assert list(_candidates(add(kueue, {"cpu": 1}, priority=2), holder.queue, (0,))) == [holder]

"""The members of `Capacity` with which an allocation function plans by node."""

import pytest

from k8slab.application.jobs.planning import Division
from k8slab.errors import PluginError
from tests.support.simulation.allocation_inputs import nodes_of, pods_of, run_with, stays


@pytest.mark.long
def test_job_starts_where_the_plan_leaves_room_and_keeps_its_bid_while_it_runs():
    bids, sizes = [], []

    def allocate(jobs, capacity):
        bids.append(capacity.bid(jobs[0]))
        sizes.append(dict(capacity.sizes))
        division = Division(capacity, jobs)
        answer = {job: 1 for job in jobs if division.grant(job, 1)}
        capacity.follow(division.profile())
        return answer

    # On its own, the placement policy would give the first job the larger node, which the second job needs.
    jobs = pods_of(submit=[0, 0, 10], duration=[100, 50, 5], gpu=[1, 4, 0])
    run = run_with(allocate, nodes_of([1, 4]), jobs, policy="worst-fit")
    assert stays(run, "a") + stays(run, "b") == [(0, 100, "n0"), (0, 50, "n1")]
    assert sizes[:2] == [{}, {0: 1, 1: 1}]
    assert (bids[0].size, bids[0].milli_gpus, bids[0].share) == (1, 1000, 1 / 5)
    assert bids[0] is not bids[1]
    assert bids[1] is bids[2]


def test_plan_of_an_earlier_call_is_refused():
    plans = []

    def allocate(jobs, capacity):
        plans.append(Division(capacity, jobs).profile())
        capacity.follow(plans[0])
        return {}

    with pytest.raises(PluginError, match=r"at 10s.*capacity of this call"):
        run_with(allocate, nodes_of([1]), pods_of(submit=[0, 10], duration=100))


def test_time_in_nanoseconds_must_be_an_integer():
    with pytest.raises(PluginError, match="integer number of nanoseconds"):
        run_with(lambda jobs, capacity: capacity.call_at_ns(1.5), nodes_of([1]), pods_of(duration=[100]))

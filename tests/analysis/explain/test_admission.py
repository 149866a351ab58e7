"""Why Kueue holds a job back."""

import pytest

import k8slab
from tests.support.kueue.manifests import configuration, group, jobs, kueue_object, team, topology_queue, two_teams
from tests.support.simulation.small_inputs import nodes, pods
from tests.support.simulation.wait_causes import bottlenecks, total_wait

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def run(cluster, workload, objects, **settings):
    kueue = k8slab.Kueue([*objects, configuration(resources={"excludeResourcePrefixes": ["memory"]})], **settings)
    return k8slab.Simulation(cluster, workload, kueue=kueue).run(1000)


def one_team(quota, flavor=None, **spec):
    return [kueue_object("ResourceFlavor", "std", **(flavor or {})), *team("a", group(std=quota), **spec)]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("cores", "expected"), [(8, "quota/a"), (7, "quota/a/full")])
def test_quota_is_named_along_with_full_nodes(cores, expected):
    queued = jobs(("first", "a", 0, 100, 4), ("second", "a", 10, 100, 4))
    assert bottlenecks(run(nodes(1, cpu=cores), queued, one_team(4))) == {expected: 90}


@pytest.mark.long
@pytest.mark.parametrize(("cores", "expected"), [(8, "queue order/a/queueingStrategy"), (3, "full/cpu/queue order")])
def test_job_with_quota_to_spare_waits_for_the_head_of_a_strict_queue(cores, expected):
    queued = jobs(("first", "a", 0, 100, 3), ("head", "a", 10, 100, 3), ("small", "a", 20, 100, 1))
    strict = run(nodes(1, cpu=cores), queued, one_team(4, queueingStrategy="StrictFIFO"))
    assert bottlenecks(strict, "small")[expected] == 80
    assert "The job is behind job head in ClusterQueue a, which is StrictFIFO." in strict.explain("small", at=50).text
    if cores == 8:
        assert bottlenecks(run(nodes(1, cpu=cores), queued, one_team(4)), "small") == {}


@pytest.mark.long
def test_later_job_with_a_higher_priority_takes_the_quota():
    queued = jobs(("first", "a", 0, 100, 4), ("low", "a", 10, 100, 4), ("high", "a", 20, 100, 4), priority=[5, 0, 5])
    assert bottlenecks(run(nodes(1, cpu=64), queued, one_team(4)), "low") == {"quota/a/overtaken": 100, "quota/a": 90}


@pytest.mark.long
def test_preemptor_waits_for_the_eviction():
    queued = jobs(("borrower", "b", 0, 900, 8), ("owner", "a", 10, 100, 4))
    assert bottlenecks(run(nodes(1, cpu=64), queued, two_teams(), eviction_delay=30), "owner") == {"preemption/a": 30}


@pytest.mark.long
def test_job_that_no_quota_would_admit_does_not_wait_for_quota():
    queued = jobs(("job", "a", 0, 100, 1))
    tainted = {"nodeTaints": [{"key": "spot", "effect": "NoSchedule"}]}
    assert bottlenecks(run(nodes(1), queued, one_team(4, tainted))) == {"not admitted/a": 1000}
    assert bottlenecks(run(nodes(1), queued, one_team(4, stopPolicy="Hold"))) == {"not admitted": 1000}


def racks(gangs, quota=1000):
    """Run gangs that need a rack. Three pods fill the first three of four nodes, and the second ends at 100 s."""
    busy = 3
    members = [gang for gang in gangs for _ in "01"]
    workload = pods(
        name=[f"p{number}" for number in range(busy + len(members))],
        namespace="a",
        cpu=4,
        gang=[None] * busy + members,
        topology_key=[None] * busy + ["rack"] * len(members),
        arrival_s=[0] * busy + [50] * len(members),
        duration_s=[2000, 100, 2000] + [2000] * len(members),
    )
    cluster = nodes(5, **{"label:rack": list("xxyyy"), "label:pool": ["main"] * 4 + ["other"]}, cpu=[4, 4, 4, 4, 1])
    return run(cluster, workload, topology_queue("rack", "kubernetes.io/hostname", quota=quota))


@pytest.mark.long
def test_job_that_lacks_a_rack_waits_for_the_topology_once_the_nodes_have_room():
    found = racks("g")
    assert bottlenecks(found) == {"topology": 900, "full/cpu": 50}
    assert "topology of flavor tas" in found.explain("g", at=500).text
    assert total_wait(racks("g", quota=100_000)) == total_wait(found)


@pytest.mark.long
def test_topology_is_the_second_obstacle_if_the_nodes_cannot_hold_the_backlog():
    assert bottlenecks(racks("gh")) == {"full/cpu/topology": 1800, "full/cpu": 100}

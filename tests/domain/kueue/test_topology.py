"""Which topology requests are valid, and which flavors and nodes serve them."""

import numpy as np
import pytest

from k8slab.domain.cluster.columns import Codes, Names, Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME, NodeTerm, Requirement
from k8slab.domain.kueue.config import ClusterQueue, Flavor, KueueConfig, Quota
from k8slab.domain.kueue.nodes import UNCONSTRAINED, Assigned, Group, Misfit, Nodes, NodeUsage, PodNeeds, Pods
from k8slab.domain.kueue.quota import PodSet, build_queues
from k8slab.domain.kueue.topology import as_one, groups_to_place, uneven_slices, why_invalid, why_topology_excludes
from k8slab.domain.topology.request import Slice, TopologyRequest

RACK = TopologyRequest(required="rack")
FLAVORS = {
    "hosts": Flavor({"pool": "main"}, levels=("rack", HOSTNAME)),
    "racks": Flavor(levels=("rack",)),
    "plain": Flavor(),
}


def queue_with(*flavors):
    config = ClusterQueue("a", quotas=tuple(Quota(name, "cpu", 9) for name in flavors))
    return build_queues(KueueConfig(FLAVORS, {}, {"a": config}, {}, {}))["a"]


def pod_set(size=2, topology=None, group="", name="main"):
    return PodSet(name, size, (("cpu", size),), topology=topology, group=group)


@pytest.mark.parametrize(("size", "is_uneven"), [(3, False), (4, False), (6, True), (8, False)])
def test_pods_beyond_the_last_slice(size, is_uneven):
    sliced = pod_set(size, TopologyRequest(slices=(Slice("rack", 4),)))
    assert bool(uneven_slices([pod_set(), sliced])) == is_uneven


@pytest.mark.parametrize(
    ("sizes", "last", "reason"),
    [
        ((1, 3), RACK, ""),
        ((2, 3), RACK, "two pod sets"),
        ((1, 1, 3), RACK, "two pod sets"),
        ((1, 3), None, "same level"),
    ],
)
def test_group_has_a_leader_and_workers_with_one_request(sizes, last, reason):
    found = why_invalid([*(pod_set(size, RACK, "g") for size in sizes[:-1]), pod_set(sizes[-1], last, "g")])
    assert reason in found
    assert bool(found) == bool(reason)


def test_group_counts_as_the_sum_of_its_pod_sets():
    assert as_one([pod_set(3), pod_set(1)]) == pod_set(4)


@pytest.mark.parametrize(
    ("flavors", "topology", "usable"),
    [
        (["racks", "plain"], None, ["plain"]),
        (["racks", "hosts"], None, ["racks", "hosts"]),
        (["racks", "plain"], RACK, ["racks"]),
        (["racks", "hosts"], TopologyRequest(HOSTNAME), ["hosts"]),
    ],
)
def test_flavors_that_suit_a_request(flavors, topology, usable):
    queue = queue_with(*flavors)
    assert [name for name in flavors if not why_topology_excludes(queue, pod_set(topology=topology), name)] == usable


@pytest.mark.parametrize(
    ("flavors", "pods", "chosen", "expected"),
    [
        (["racks", "plain"], pod_set(), ["plain"], 0),
        (["racks", "plain"], pod_set(), ["plain", "racks"], 1),
        (["racks", "plain"], pod_set(0), ["racks"], 0),
        (["racks", "plain"], pod_set(topology=RACK), ["plain"], None),
        (["racks"], pod_set(), [], None),
        (["racks", "hosts"], pod_set(), ["racks", "hosts"], None),
    ],
)
def test_pod_set_is_placed_in_exactly_one_topology(flavors, pods, chosen, expected):
    groups = groups_to_place(queue_with(*flavors), [pods], {"main": {name: name for name in chosen}})
    assert (None if isinstance(groups, Misfit) else len(groups)) == expected


def nodes(ready=(True, True, True, True)):
    """Return four nodes with 4 cores in one rack. Node c is tainted, and node d is in another pool."""
    labels = {"rack": ["r"] * 4, HOSTNAME: list("abcd"), "pool": ["main"] * 3 + ["other"]}
    taints = Codes.of([None, None, (Taint("key", "", "NoSchedule"),), None])
    columns = {key: Codes.of(values) for key, values in labels.items()}
    attributes = Nodes(Names(list("abcd")), ("cpu", "memory"), columns, taints, np.array(ready))
    return NodeUsage(FLAVORS, attributes, np.array([[4, -1]] * 4))


def needs(cpu=1, **more):
    return PodNeeds((("cpu", cpu), ("absent", 0)), **more)


def group(size, flavor="hosts", pod=None, leader=None, name="main"):
    return Group(flavor, UNCONSTRAINED, Pods(name, size, pod or needs()), leader and Pods("leader", 1, needs(leader)))


def room(usage, **options):
    return sum(not isinstance(usage.place([group(size, **options)]), Misfit) for size in range(1, 18))


def test_pods_use_only_ready_and_suitable_nodes():
    only_b = (NodeTerm((Requirement(HOSTNAME, "In", ("b",)),)),)
    assert room(nodes()) == 8
    assert room(nodes((False, True, True, True))) == 4
    assert room(nodes(), pod=needs(node_selector=((HOSTNAME, "a"),))) == 4
    assert room(nodes(), pod=needs(node_required=only_b)) == 4
    assert room(nodes(), pod=needs(gpu_models=("A100",))) == 0
    assert room(nodes(), pod=PodNeeds((("absent", 1),))) == 0
    assert room(nodes((False, True, True, True)), flavor="racks") == 12  # Taints do not count in a larger leaf.


def test_leader_takes_room_from_its_workers():
    assert [room(nodes(), leader=cpu) for cpu in (3, 4, 5)] == [5, 4, 0]


def test_placement_holds_its_nodes_until_it_is_released():
    usage = nodes()
    placement = usage.place([group(2, pod=needs(2))])
    assert usage.fits(placement)
    usage.add(placement)
    assert (room(usage), usage.fits(placement)) == (4, False)
    assert not isinstance(usage.place_on_empty((group(8),)), Misfit)
    usage.add(placement, -1)
    assert room(usage) == 8


def test_misfit_names_the_pod_set_if_there_are_several():
    assert nodes().place([group(9)]).text == "The topology of flavor hosts has room for 8 of 9 pods."
    assert nodes().place([group(5), group(4, name="rest")]).text.startswith("For its pod set rest, the topology")


def test_change_of_one_node_renews_the_room():
    usage = nodes()
    assert not isinstance(usage.place_on_empty((group(8),)), Misfit)
    assert not usage.set_unclaimed(np.array([[3, -1], *[[4, -1]] * 3]))
    assert isinstance(usage.place_on_empty((group(8),)), Misfit)
    assert usage.set_unclaimed(np.array([[4, -1]] * 4))


def test_only_a_leaf_that_is_a_node_can_be_lost():
    usage = nodes((False, True, True, True))
    intact = Assigned("hosts", needs(), np.array([1]))
    for flavor, is_lost in (("hosts", True), ("racks", False)):
        assert usage.has_lost_node({"x": intact, "y": Assigned(flavor, needs(), np.array([0, 1]))}) == is_lost


def test_only_the_leaves_of_a_placement_must_have_room():
    usage = nodes()
    usage.add({"main": Assigned("hosts", needs(5), np.array([0]))})
    assert usage.fits({"main": Assigned("hosts", needs(), np.array([1]))})
    assert not usage.fits({"main": Assigned("hosts", needs(), np.array([0, 1]))})


def test_one_absent_resource_leaves_no_room():
    assert room(nodes(), pod=PodNeeds((("cpu", 1), ("absent", 1)))) == 0


def test_pod_is_tied_to_its_host_or_else_to_all_levels():
    for flavor, selector in (("hosts", ((HOSTNAME, "b"),)), ("racks", (("rack", "r"),))):
        assert list(nodes().selectors(Assigned(flavor, needs(), np.array([1])))) == [selector]


def test_request_reaches_the_placement_and_its_messages():
    queue = queue_with("racks", "plain")
    (placed,) = groups_to_place(queue, [pod_set(topology=RACK)], {"main": {"cpu": "racks"}})
    assert placed.request == RACK
    unsuited = pod_set(topology=TopologyRequest("row"))
    assert why_topology_excludes(queue, unsuited, "racks") == "The topology of flavor racks has no level row."

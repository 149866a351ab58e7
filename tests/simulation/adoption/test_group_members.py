"""Which group of cluster-autoscaler each node belongs to."""

import pytest

from k8slab.datasets.kubernetes.pruning import redact
from k8slab.datasets.kubernetes.report import Report
from k8slab.simulation.adoption.node_autoscalers.autoscaler_config_maps import ListedGroup
from k8slab.simulation.adoption.node_autoscalers.group_members import _pool_named_by, find_members, nodes_by_pool
from tests.support.kubernetes.autoscaled import node
from tests.support.kubernetes.parsed import parsed


def member(name, pool="", **options):
    return node(name, {"nodegroup": pool}, **options)


def members(nodes, sizes, target=None):
    groups = [ListedGroup(name, 0, 9, size, target) for name, size in sizes.items()]
    found = find_members(map(parsed, nodes), groups, Report())
    return {name: [item.name for item in items] for name, items in found.items()}


@pytest.mark.parametrize(
    "labels",
    [
        {"eks.amazonaws.com/compute-type": "fargate"},
        {"type": "virtual-kubelet"},
        {"karpenter.sh/nodepool": "main"},
        {"node-role.kubernetes.io/control-plane": ""},
    ],
)
def test_node_that_no_group_can_have_is_in_no_pool(labels):
    assert list(nodes_by_pool(map(parsed, [node("a", labels), member("b", "web")]))) == ["web"]


@pytest.mark.parametrize(
    ("group", "pool"),
    [
        ("web.big", "web.big"),
        ("aks-db-12-vmss", "db"),
        ("x-web-big-1", "web-big"),
        ("x-webs", ""),
        ("u/web-grp", "web"),
    ],
)
def test_group_name_tells_the_pool(group, pool):
    assert _pool_named_by(group, ["", "web", "web-big", "web.big"]) == pool


def test_groups_of_one_pool_differ_in_zone_or_machine_names():
    zonal = [member("a", "web", zone="east"), member("b", "web", zone="west")]
    assert members(zonal, {"web-east": 5, "web-west": 5}) == {"web-east": ["a"], "web-west": ["b"]}
    named = [member(name, "web", zone="") for name in ("web-1-x-y", "web-2-x-y", "other")]
    assert members(named, {"web-1": 5, "web-2": 5}) == {"web-1": ["web-1-x-y"], "web-2": ["web-2-x-y"]}


def test_machine_name_tells_the_group_without_a_pool_label():
    nodes = [
        member("one-abc"),
        member("two-vmss00000a"),
        member("c", providerID="azure:///virtualMachineScaleSets/three/virtualMachines/0"),
        member("d", annotations={"machine.openshift.io/machine": "api/four-xyz"}),
    ]
    expected = {"one": ["one-abc"], "two-vmss": ["two-vmss00000a"], "three": ["c"], "four": ["d"]}
    assert members(nodes, dict.fromkeys(expected, 5)) == expected


def test_empty_group_gets_nodes_only_if_it_has_requested_some():
    assert members([member("a", "web")], {"web": 0}) == {}
    assert members([member("a", "web")], {"web": 0}, target=1) == {"web": ["a"]}


@pytest.mark.parametrize(
    ("pools", "sizes", "expected"),
    [
        ("pqq", {"one": 1, "two": 2}, {"one": ["0"], "two": ["1", "2"]}),
        ("pq", {"one": 1}, {}),
        ("p", {"one": 1, "two": 1}, {}),
        ("p", {"one": None, "two": 2}, {}),
        ("p", {"one": 1, "two": None}, {}),
        ("pp", {"one": None}, {"one": ["0", "1"]}),
        ([""], {"one": 2}, {}),
    ],
)
def test_size_tells_the_group_only_if_it_is_unambiguous(pools, sizes, expected):
    assert members([member(str(number), pool) for number, pool in enumerate(pools)], sizes) == expected


@pytest.mark.parametrize("key", ["oci.oraclecloud.com/node-pool-id", "oci.oraclecloud.com/instancepool-id"])
def test_pools_of_oracle_cloud_are_found_by_an_annotation_that_a_snapshot_keeps(key):
    pools = {"ocid1.nodepool.oc1.xyz.first": ["a"], "ocid1.nodepool.oc1.xyz.second": ["b"]}
    nodes = [redact(node(name, annotations={key: pool})) for pool, (name,) in pools.items()]
    assert members(nodes, dict.fromkeys(pools, 1)) == pools

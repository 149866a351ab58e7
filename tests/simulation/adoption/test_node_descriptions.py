"""The description of a new node: from the dump's nodes, else the catalog, else the provider's rule."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.errors import InputWarning
from k8slab.simulation import InstanceCatalogue, InstanceType
from k8slab.simulation.adoption.node_descriptions import Assumption, NodeDescriptions, node_type
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.eks import ARCH, TYPE, deployment, eks_node, price_list

MIB = 2**20
MANAGED = {"eks.amazonaws.com/nodegroup": "web"}


def listed(name, cpu=2, memory="8Gi", **more):
    return InstanceType(name=name, resources={"cpu": cpu, "memory": memory, **more}, price_per_hour=1)


def describe(nodes, wanted, *others):
    objects = {item.name: item for item in Dump.read(nodes).of("Node")}
    catalogue = InstanceCatalogue([wanted, *others])
    return NodeDescriptions(k8slab.Cluster.from_kubernetes(nodes), objects, catalogue, ()).describe(wanted)


def size(description):
    amounts = description.instance_type.amounts()
    return amounts["cpu"], amounts["memory"] // MIB, amounts["pods"]


def test_node_of_the_type_prevails_over_the_catalog():
    wanted = InstanceType(name="g5.xlarge", resources={"cpu": 4, "memory": "16Gi", "pods": 99, "nvidia.com/gpu": 1},
                          price_per_hour=1, labels={ARCH: "arm64"})  # fmt: skip
    found = describe([eks_node("a", "g5.xlarge", **{"nvidia.com/gpu": "0"})], wanted)
    assert (size(found), found.assumptions, found.instance_type.labels[ARCH]) == ((3920, 14707, 58), (), "amd64")
    assert found.instance_type.amounts()["nvidia.com/gpu"] == 1


def test_rule_that_reproduces_the_nodes_describes_other_types():
    found = describe([eks_node("a", **{"ephemeral-storage": "9Gi"})], listed("m6g.large"))
    assert size(found) == (1930, int(8192 * 0.925) - 11 * 29 - 255 - 100, 29)
    assert found.assumptions == (Assumption.PODS_BY_INTERFACES, Assumption.RESERVED_BY_RULE)
    assert (found.instance_type.labels[ARCH], found.instance_type.amounts()["ephemeral-storage"]) == ("arm64", 9 << 30)
    assert found.instance_type.capacity_amounts()["memory"] // MIB == 7577


@pytest.mark.parametrize(
    ("allocatable", "expected", "assumption"),
    [
        ({"memory": "14307Mi"}, (1930, 6503), Assumption.RESERVED_BY_RULE),  # 400 MiB more than by the rule
        ({"memory": "15000Mi"}, (1930, 6903), Assumption.RESERVED_BY_RULE),
        ({"memory": "14200Mi"}, (1920, 6077), Assumption.RESERVED_LIKE_NODES),
        ({"cpu": "3910m"}, (1930, 6903), Assumption.RESERVED_BY_RULE),
        ({"cpu": "3900m"}, (1900, 6584), Assumption.RESERVED_LIKE_NODES),
        ({"pods": "110", "memory": "14135Mi"}, (1930, 6012), Assumption.RESERVED_BY_RULE),  # as Karpenter reserves
        ({"pods": "110"}, (1930, 6903), Assumption.RESERVED_BY_RULE),
    ],
)
def test_reservations_follow_the_rule_only_if_it_is_close_to_the_nodes(allocatable, expected, assumption):
    made = eks_node("a", **allocatable)
    found = describe([made], listed("m5.large"))
    assert (size(found)[:2], found.assumptions[-1]) == (expected, assumption)


def test_other_reservations_grow_with_the_node_of_the_nearest_size():
    nodes = [eks_node("a", cpu="3500m"), eks_node("b", "t3.medium")]
    assert size(describe(nodes, listed("m5.2xlarge", 8, "32Gi")))[:2] == (7000, int(32768 * 0.925 * 14707 / 15700))
    assert size(describe(nodes, listed("c5.large", 2, "4Gi")))[:2] == (1930, 3246)


def test_node_without_its_capacity_is_compared_with_the_catalog():
    made = eks_node("a", "t3.medium")
    del made["status"]["capacity"]
    found = describe([made], listed("t3.large"), listed("t3.medium", 2, "4Gi"))
    assert (size(found), found.assumptions[-1]) == ((1930, 6837, 35), Assumption.RESERVED_BY_RULE)


def test_nodes_that_reserve_nothing_leave_the_whole_machine():
    found = describe([node("a", labels={TYPE: "m5.xlarge"})], listed("c5.large"), listed("m5.xlarge", 4, "16Gi"))
    assert (size(found), found.assumptions[-1]) == ((2000, 8192, 110), Assumption.NOTHING_RESERVED)


def test_allocatable_amounts_of_a_catalog_stay():
    nodes = [eks_node("a")]
    assert size(describe(nodes, listed("m5.large", "1900m", pods=20))) == (1900, 8192, 20)
    assert describe(nodes, listed("own", pods=20)).assumptions == ()
    assert size(describe(nodes, listed("own"), listed("m5.xlarge", "3920m"))) == (2000, 8192, 58)
    # The catalog has the machine's size for a type of the cluster, and so for the others.
    assert size(describe(nodes, listed("own"), listed("m5.xlarge", 4, "16Gi"))) == (1920, 6584, 58)


def test_mac_and_a_machine_that_the_system_fills_are_no_nodes():
    assert describe([eks_node("a")], listed("mac2.metal")) is None
    assert describe([eks_node("a")], listed("t3.nano", memory="400Mi")) is None


@pytest.mark.parametrize(
    ("nodes", "expected", "by_rule"),
    [
        ([eks_node("a")], [4, 29, 234, 737], True),
        ([eks_node("a", labels=MANAGED)], [4, 29, 110, 250], True),
        ([eks_node("a", "m5.4xlarge", labels=MANAGED)], [4, 29, 234, 737], True),
        ([eks_node("a", "m5.4xlarge", pods="110")], [4, 29, 110, 250], True),
        ([eks_node("a", pods="110")], [34, 110, 110, 110], False),  # prefix delegation
        ([eks_node("a", pods="50")], [4, 29, 50, 50], False),  # a setting of the kubelet
        ([eks_node("a", pods="110"), eks_node("b", "t3.medium")], [4, 17, 17, 17], False),
    ],
)
def test_pod_limits_follow_the_interfaces_only_if_the_nodes_do(nodes, expected, by_rule):
    types = [listed("t3.micro"), listed("c5.large"), listed("c5.4xlarge", 16), listed("c5.18xlarge", 72, "144Gi")]
    found = [describe(nodes, item) for item in types]
    assert [size(item)[2] for item in found] == expected
    assert found[0].assumptions[0] is (Assumption.PODS_BY_INTERFACES if by_rule else Assumption.PODS_LIKE_NODES)


@pytest.mark.parametrize(
    ("pods", "expected"),
    [("44", [3, 20, 44]), ("42", [1, 18, 42]), ("30", [2, 11, 30])],
    ids=["custom networking", "Cilium", "two reserved interfaces"],
)
@pytest.mark.parametrize("labels", [{}, MANAGED])
def test_new_nodes_use_as_few_interfaces_as_the_nodes(pods, expected, labels):
    types = [listed("t3.micro"), listed("c5.large"), listed("c5.4xlarge", 16)]
    found = [describe([eks_node("a", pods=pods, labels=labels)], item) for item in types]
    assert [size(item)[2] for item in found] == expected
    assert found[1].assumptions[0] is Assumption.PODS_BY_FEWER_INTERFACES


@pytest.mark.parametrize(
    ("pods", "expected"),
    [("58", (50, ())), ("44", (44, (Assumption.PODS_LIKE_NODES,))), ("110", (50, (Assumption.PODS_AS_LISTED,)))],
)
def test_listed_pod_limit_is_compared_with_the_nodes(pods, expected):
    found = describe([eks_node("a", pods=pods)], listed("own", pods=50), listed("m5.xlarge", "3920m", pods=58))
    assert (size(found)[2], found.assumptions) == expected


def test_unknown_type_has_at_most_110_pods_and_is_amd64():
    found = describe([eks_node("a", "m6g.xlarge", pods="250")], listed("own"))
    assert (size(found)[2], found.assumptions) == (110, (Assumption.AMD64,))
    assert size(describe([eks_node("a", pods="250")], listed("Standard_D2s_v5")))[2] == 250


def test_windows_and_virtual_nodes_do_not_describe_other_types():
    windows = eks_node("w", "m5.large", labels={"kubernetes.io/os": "windows"}, pods="9")
    virtual = eks_node("v", "t3.medium", labels={"type": "virtual-kubelet"}, pods="1")
    assert size(describe([eks_node("a"), windows, virtual], listed("t3.medium")))[2] == 17


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
@pytest.mark.parametrize("known", ["t3.medium", "m5.xlarge"])
def test_karpenter_launches_nodes_for_the_pod_limit(known, tmp_path):
    requirements = [{"key": TYPE, "operator": "In", "values": ["t3.medium"]}]
    pool = {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": "main"}}
    pool["spec"] = {"template": {"spec": {"requirements": requirements}}}
    cluster = k8slab.ClusterWhatIf([eks_node("a", known), pool], progress=False)
    change = deployment("hook", [], "10m")[0]
    change["spec"]["replicas"] = 45
    with pytest.warns(InputWarning, match="it is assumed that the pod limit follows from the network interfaces"):
        answer = cluster.change(apply=change, cordon="a", with_autoscalers=True, catalogue=price_list(tmp_path))
    assert (answer.ok, answer.summary["nodes_launched"]) == (True, 3)
    assert "it is assumed that" in answer.text


def test_node_without_cpu_or_memory_has_no_type():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": [4, 0, 4], "memory": ["0", "8Gi", "8Gi"]})
    assert [node_type(cluster, row, {}) is None for row in range(3)] == [True, True, False]

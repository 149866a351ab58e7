"""The kinds that each pool is offered: their prices, the nodes that they copy, and their labels."""

import pytest

import k8slab
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.new_nodes import node_kinds
from k8slab.operations.plans.new_nodes.node_kinds import NodeKinds, Offer, devices_of, node_objects
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.eks import ARCH, TYPE, deployment, eks_node
from tests.support.kubernetes.packed import HOST, ZONE
from tests.support.kubernetes.parsed import dump_of
from tests.support.scheduling.packings import ints

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SPOT = {"eks.amazonaws.com/capacityType": "SPOT"}
GPU = "nvidia.com/gpu"
PRODUCT = "nvidia.com/gpu.product"
DISK = "ephemeral-storage"
EBS = "ebs.csi.aws.com"


def settled(*objects):
    return Settled(k8slab.ClusterWhatIf(list(objects), progress=False)._baseline())


def listed(name, price=1, cpu=4, more=None, **fields):
    resources = {"cpu": cpu, "memory": "16Gi", **(more or {})}
    return InstanceType(name=name, resources=resources, price_per_hour=price, **fields)


def offered(cluster, *types):
    return list(NodeKinds(cluster, cluster.workers, InstanceCatalogue(types)).offers())


def pairs(offers):
    return [(offer.like, offer.instance_type.name) for offer in offers]


def prices(offers, like):
    return {offer.instance_type.name: offer.instance_type.price_per_hour for offer in offers if offer.like == like}


def attach_limit(name, count):
    drivers = [{"name": EBS, "nodeID": name, "allocatable": {"count": count}}]
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "CSINode",
        "metadata": {"name": name},
        "spec": {"drivers": drivers},
    }


@pytest.fixture(scope="module")
def zones():
    """Zone x has three m5.xlarge nodes, of which b has the fewest pods. Zone y has the ID id2, and one such node."""
    return settled(
        eks_node("a", zone="x"),
        eks_node("b", zone="x", labels={"eks.amazonaws.com/nodegroup": "main"}, pods="44", **{DISK: "9"}),
        eks_node("c", zone="x"),
        eks_node("d", zone="y", labels={"topology.k8s.aws/zone-id": "id2"}),
    )


def test_type_in_use_is_described_by_the_smallest_node_of_its_pool(zones):
    in_x, in_y = offered(zones, listed("m5.xlarge", zones=["x"]), listed("other", zones=["id2"], limit=0))
    assert (in_x.like, in_x.zone, in_x.group, in_x.pool, in_x.in_use) == ("b", "x", "main", 0, tuple("abc"))
    assert (in_y.like, in_y.zone, in_y.group, in_y.pool, in_y.in_use) == ("d", "y", "", 1, ("d",))
    assert [offer.instance_type.amounts()["pods"] for offer in (in_x, in_y)] == [44, 58]
    assert (in_x.is_listed_in_zone, in_y.is_listed_in_zone) == (True, False)
    assert in_x.role == in_y.role


def test_new_type_is_offered_only_in_its_listed_or_labeled_zones(zones):
    types = listed("p", zones=["x"]), listed("q", zones=["id2"]), listed("r"), listed("s", labels={ZONE: "y"})
    assert pairs(offered(zones, *types)) == [("b", "p"), ("b", "r"), ("d", "q"), ("d", "r"), ("d", "s")]


def test_zone_that_the_catalog_does_not_know_gets_every_type(zones):
    assert pairs(offered(zones, listed("p", zones=["x"]))) == [("b", "p"), ("d", "p")]


def test_new_node_has_the_disk_of_its_pool_unless_the_catalog_states_one(zones):
    offers = offered(zones, listed("plain"), listed("sized", more={DISK: "5Gi"}))
    assert [offer.instance_type.amounts().get(DISK) for offer in offers] == [9, 5 * 2**30, None, 5 * 2**30]


def test_machine_whose_gpus_have_no_price_is_not_offered(zones):
    types = listed("g2-standard-4"), listed("g2-standard-8", more={GPU: 1}), listed("n2-standard-4")
    assert set(prices(offered(zones, *types), "b")) == {"g2-standard-8", "n2-standard-4"}


@pytest.fixture(scope="module")
def with_spot():
    """Node a is on demand, and node b is a spot node. Each has a pod of web."""
    return settled(eks_node("a"), eks_node("b", labels=SPOT), *deployment("web", "ab"))


def test_spot_pool_gets_the_types_with_a_spot_price_and_the_type_that_it_runs(with_spot):
    offers = offered(
        with_spot, listed("m5.xlarge", 4), listed("m5.large", 2, spot_price_per_hour=1), listed("c5.large")
    )
    assert prices(offers, "a") == {"m5.xlarge": 4, "m5.large": 2, "c5.large": 1}
    assert prices(offers, "b") == {"m5.xlarge": 4, "m5.large": 1}
    assert [offer.is_spot for offer in offers] == [False, False, False, True, True]


def test_spot_pool_gets_on_demand_prices_if_the_catalog_has_no_others(with_spot):
    assert prices(offered(with_spot, listed("c5.large", 3)), "b") == {"c5.large": 3}


def test_spot_entry_belongs_to_the_spot_pool_if_there_is_one(with_spot, zones):
    types = listed("m5.xlarge", 4), listed("cheap", 1, labels={TYPE: "m5.xlarge", **SPOT})
    assert pairs(offered(with_spot, *types)) == [("a", "m5.xlarge"), ("b", "cheap")]
    assert [offer.is_spot for offer in offered(zones, *types)] == [False, True, False, True]


@pytest.fixture(scope="module")
def pools():
    """Pool a has two families and two architectures. The pool of g has GPUs, and differs in a selected label."""
    gpu = eks_node("g", "g5.xlarge", labels={"team": "ml"})
    pods = deployment("ml", "g", nodeSelector={"team": "ml", TYPE: "g5.xlarge"})
    return settled(eks_node("a", "t3.medium"), eks_node("b"), eks_node("c", "m6g.xlarge"), gpu, *pods)


def test_kind_copies_a_node_of_its_family_or_else_of_its_architecture(pools):
    offers = offered(pools, listed("m5.large"), listed("c5.large"), listed("c7g.large"))
    assert pairs(offers) == [
        ("b", "m5.large"),
        ("a", "c5.large"),
        ("c", "c7g.large"),
        ("g", "m5.large"),
        ("g", "c5.large"),
    ]
    assert offers[0].role == offers[2].role != offers[3].role


def test_devices_are_offered_only_to_the_pool_that_has_them(pools):
    assert pairs(offered(pools, listed("g5.2xlarge", more={GPU: 1}))) == [("g", "g5.2xlarge")]


def test_pool_gets_another_architecture_if_it_is_new_or_allowed(pools):
    assert pairs(offered(pools, listed("z", labels={ARCH: "s390x"}))) == [("a", "z"), ("g", "z")]
    allowing = Settled(pools.baseline, allow=frozenset([Allow.OTHER_ARCHITECTURE]))
    assert pairs(offered(allowing, listed("c7g.large"))) == [("c", "c7g.large"), ("g", "c7g.large")]


def test_long_list_keeps_the_types_that_no_unlimited_one_surpasses(monkeypatch):
    cluster = settled(node("a"), attach_limit("a", 30), *deployment("web", [None], nodeSelector={TYPE: "named"}))
    types = [
        listed("dear", 3),
        listed("named", 3),
        listed("scarce", 0.5, cpu=8, limit=1),
        listed("good", 2),
        listed("twin", 2),
        listed("large", 9, cpu=8),
        listed("tainted", 3, taints="a:NoSchedule"),
        listed("m5.xlarge", 1),  # It is cheaper than good, but attaches only 25 volumes.
    ]
    monkeypatch.setattr(node_kinds, "_FEW_TYPES", len(types))
    assert len(offered(cluster, *types)) == len(types)
    monkeypatch.setattr(node_kinds, "_FEW_TYPES", len(types) - 1)
    assert list(prices(offered(cluster, *types), "a")) == ["named", "scarce", "good", "large", "tainted", "m5.xlarge"]


@pytest.mark.parametrize(
    ("name", "gpus", "inherited", "is_same_type"),
    [
        ("g5.xlarge", 1, {PRODUCT, "feature.node.kubernetes.io/avx"}, True),
        ("g5.2xlarge", 1, {PRODUCT}, False),
        ("g5.12xlarge", 4, set(), False),
        ("g4dn.xlarge", 1, set(), False),
    ],
)
def test_new_node_inherits_less_the_more_its_type_differs(name, gpus, inherited, is_same_type):
    hardware = {PRODUCT: "A10G", "feature.node.kubernetes.io/avx": "true"}
    devices = {"kind": "ResourceSlice", "metadata": {"name": "gpus"}, "spec": {"nodeName": "g", "pool": {"name": "g"}}}
    dump = dump_of(eks_node("g", "g5.xlarge", labels=hardware), attach_limit("g", 30), devices)
    attached = [*dump.of("CSINode"), *dump.of("ResourceSlice")]
    offer = Offer(listed(name, more={GPU: gpus}), "x", "g")
    new, limits, *slices = node_objects("n", offer, dump.get("Node", "g"), attached)
    labels = new["metadata"]["labels"]
    assert labels.keys() & hardware.keys() == inherited
    assert (labels[HOST], labels[TYPE], new["spec"]["unschedulable"]) == ("n", name, True)
    # Without a node of its own, a type with GPUs is known to attach only 17 volumes.
    assert limits["spec"]["drivers"][0]["allocatable"]["count"] == (30 if is_same_type else 17)
    assert len(slices) == is_same_type


def test_types_without_a_family_do_not_share_device_labels():
    like = dump_of(node("a", labels={TYPE: "old", PRODUCT: "T4"})).get("Node", "a")
    (new,) = node_objects("n", Offer(listed("new"), "x", "a"), like, [])
    assert PRODUCT not in new["metadata"]["labels"]


def test_devices_are_the_extended_resources_that_a_node_has():
    assert devices_of({"cpu": 4000, GPU: 2, "amd.com/gpu": 0}) == {GPU: 2}


@pytest.fixture(scope="module")
def offers():
    """Each node has a DaemonSet pod of 500m. Node a has two pods of 1 CPU, b has one, and one is Pending."""
    agents = running("DaemonSet", "agent", "ab", pod_spec("500m"))
    cluster = settled(
        node("a", "x"), node("b", "x"), *agents, *deployment("web", "aab", "1"), *deployment("huge", [None], "9")
    )
    found = Offers(
        cluster, InstanceCatalogue([listed("tiny", cpu="400m"), listed("two", cpu=2), listed("six", cpu=6)]), 0.1001
    )
    found.keep(["a"])
    return found


@pytest.mark.long
def test_kind_without_room_for_the_daemon_pods_is_dropped(offers):
    assert pairs(offers.kinds) == [("a", "two"), ("a", "six")]
    larger = offers.only(ints(0, 1) == 1)
    assert (pairs(larger.kinds), larger.model_name(0)) == ([("a", "six")], "offer-2")


def test_pods_of_a_kept_node_need_no_new_node(offers):
    assert offers.replaced.tolist() == [False, True]
    assert [offers.cluster.pods[row].node for row in offers.rows] == ["b", ""]


def test_only_the_new_nodes_lose_the_headroom(offers):
    nodes = offers.nodes(ints(1, 0))
    assert list(nodes.names) == nodes.labels[HOST].to_array().tolist() == ["new-node-0", "new-node-1", "a"]
    assert nodes.labels[ZONE].to_array().tolist() == ["x"] * 3
    # The headroom of 600.6 and 200.2 millicores is rounded up.
    assert (nodes.allocatable[0].tolist(), nodes.requested[0].tolist()) == ([5399, 1799, 4000], [500, 500, 2500])
    assert (nodes.state.tolist(), nodes.bound().node_rows.tolist()) == ([0, 0, 0], [0, 1, 2, 2, 2])
    whole = offers.nodes(ints(0), ["spare"], with_headroom=False)
    assert (list(whole.names), whole.allocatable[0].tolist()) == (["spare", "a"], [2000, 4000])


@pytest.mark.parametrize(("spot_price", "allowed"), [(0.5, [True, True]), (None, [False, True])])
def test_pod_leaves_a_spot_node_only_if_its_price_is_known(spot_price, allowed, with_spot):
    offers = Offers(with_spot, InstanceCatalogue([listed("m5.xlarge", spot_price_per_hour=spot_price)]), 0.0)
    pods = offers.cluster.state.pod_columns(offers.rows)
    problem = read_problem(offers.policy, offers.nodes(ints(0, 1)), pods, ints(-1, -1))
    model = problem.model
    by_pod = model.allowed[model.mask_of[model.class_of]][problem.order.argsort()]
    assert by_pod.tolist() == [[True, False], allowed]


def test_azure_type_attaches_two_disks_per_core():
    drivers = [{"name": "disk.csi.azure.com"}]
    found = node_kinds._with_limits({"kind": "CSINode", "spec": {"drivers": drivers}}, listed("Standard_D4s_v5"))
    assert found["spec"]["drivers"][0]["allocatable"] == {"count": 8}

"""The types that a plan uses, the nodes that they give, and the platforms of the pods."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.datasets import ZONE
from k8slab.errors import UnknownName
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.left_out import TypeChoice
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec
from tests.support.kubernetes.eks import ARCH, TYPE, deployment, eks_node, price_list
from tests.support.kubernetes.plan_text import caveat_notices, said

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
WEB = [eks_node("a"), *deployment("web", ["a"])]
GPU = {"nvidia.com/gpu": "1"}
QUICK = Effort(0.01, 0, progress=False)
USUAL = {"m5.large", "m5.xlarge", "m5.4xlarge"}


def ask(objects):
    return k8slab.ClusterWhatIf(objects, progress=False)


def settled(objects):
    return Settled(ask(objects)._baseline())


def cheapest(objects, prices, **options):
    return ask(objects).cheapest_nodes(prices, effort=0.01, **options)


def codes(plan):
    return {notice.code for notice in caveat_notices(plan)}


def selecting(key, *values, operator="In"):
    terms = [{"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}]
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


@pytest.mark.long
def test_new_nodes_hold_no_more_pods_than_the_nodes_of_their_type(tmp_path):
    objects = [*(eks_node(name, "t3.medium") for name in "ab"), *deployment("hook", ["a", "b", None] * 15, "10m")]
    plan = cheapest(objects, price_list(tmp_path, "t3.medium"))
    assert (plan.ok, len(plan.nodes), plan.moves["to_node"].value_counts().max() <= 17) == (True, 3, True)
    assert codes(plan) & {"assumed-node", "assumed-zones", "burstable-types"} == {"burstable-types"}
    assert plan.left_out is None


@pytest.mark.long
def test_plan_leaves_out_unusual_types_and_says_what_they_would_save(tmp_path):
    plan = cheapest(WEB, price_list(tmp_path))
    assert plan.nodes["instance_type"].tolist() == ["m5.large"]
    assert plan.left_out.round(3).fillna(-1).to_numpy().tolist() == [
        ["other-architecture", 2, 0.03],
        ["burstable", 2, 0.06],
        ["burstable,other-architecture", 6, 0.096],
        ["special", 4, -1],
    ]
    assert "--allow burstable adds 2 types that the plan leaves out, which would save about 0.060 per hour" in said(
        plan
    )
    assert "--allow special adds 4 types that the plan leaves out. " in said(plan)
    assert "The dump has no node of m5.large, so it is assumed that the pod limit follows" in said(plan)
    assert "The catalog does not say whether the zones of the plan offer m5.large." in said(plan)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_allowed_architecture_is_used_unless_a_pod_selects_another(tmp_path):
    prices = price_list(tmp_path, "m5.xlarge", "m6g.xlarge")
    plan = cheapest(WEB, prices, allow="other-architecture")
    assert (plan.nodes["instance_type"].tolist(), plan.ok, "new-architecture" in codes(plan)) == (
        ["m6g.xlarge"],
        True,
        True,
    )
    pinned = [eks_node("a"), *deployment("ledger", ["a"], nodeSelector={ARCH: "amd64"})]
    assert cheapest(pinned, prices, allow="other-architecture").nodes["instance_type"].tolist() == ["m5.xlarge"]
    assert "which would save nothing" in said(cheapest(pinned, prices))


@pytest.mark.long
def test_only_listed_architecture_is_used(tmp_path):
    plan = cheapest(WEB, price_list(tmp_path, "m6g.large", "t4g.large"))
    assert (plan.nodes["instance_type"].tolist(), plan.ok) == (["m6g.large"], True)
    assert plan.left_out["allow"].tolist() == ["burstable"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("more", "added"),
    [
        ([], ""),
        ([eks_node("b", "t3.medium")], "t3.medium t3.large"),
        ([eks_node("b", "m6g.xlarge")], "m6g.large m6g.xlarge"),
        ([eks_node("b", "m6g.xlarge", labels={"type": "virtual-kubelet"})], ""),
        ([eks_node("b", "g5.xlarge"), *deployment("ml", ["b"], more=GPU)], "g5.xlarge g5.2xlarge"),
        (deployment("ml", [None], more=GPU), "g4dn.xlarge g5.xlarge g5.2xlarge"),
        (deployment("arm", [None], nodeSelector={ARCH: "arm64"}), "m6g.large m6g.xlarge"),
        (deployment("arm", [None], affinity=selecting(ARCH, "amd64", operator="NotIn")), "m6g.large m6g.xlarge"),
        (deployment("dns", ["a"], affinity=selecting(ARCH, "amd64", "arm64")), ""),
        (deployment("one", [None], nodeSelector={TYPE: "t4g.large"}), "t4g.large"),
        (deployment("not", ["a"], affinity=selecting(TYPE, "t4g.large", operator="NotIn")), ""),
        (deployment("t3", [None], nodeSelector={"karpenter.k8s.aws/instance-family": "t3"}), "t3.medium t3.large"),
        (deployment("g", [None], affinity=selecting("karpenter.k8s.aws/instance-category", "m", "g")),
         "g4dn.xlarge g5.xlarge g5.2xlarge"),
    ],
)  # fmt: skip
def test_types_that_the_cluster_runs_or_a_pod_selects_are_not_left_out(more, added, tmp_path):
    choice = TypeChoice(settled([*WEB, *more]), InstanceCatalogue.load(price_list(tmp_path)))
    assert set(choice.catalogue(frozenset())) == USUAL | set(added.split())
    assert "mac2.metal" not in choice.catalogue(frozenset(Allow))


@pytest.mark.long
def test_pods_keep_their_architecture_and_virtual_nodes_stay(tmp_path):
    virtual = node("v", labels={"eks.amazonaws.com/compute-type": "fargate"})
    spot = eks_node("b", "m6g.xlarge", labels={"karpenter.sh/capacity-type": "spot"})
    objects = [eks_node("a"), spot, virtual, *deployment("web", ["a", "b", "v"])]
    plan = cheapest(objects, price_list(tmp_path, "m5.large", "m6g.large"))
    types = plan.nodes.set_index("node")["instance_type"]
    assert dict(zip(plan.moves["from_node"], types[plan.moves["to_node"]], strict=True)) == {
        "a": "m5.large",
        "b": "m6g.large",
    }
    assert plan.replaced == ["a", "b"]
    assert {"several-architectures", "spot-prices"} <= codes(plan)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("labels", "allow"),
    [
        ({"kubernetes.io/os": "windows"}, "other-os"),
        ({ARCH: "arm64"}, "other-architecture"),
        ({"type": "virtual-kubelet"}, "virtual-node"),
    ],
)
def test_consolidation_moves_pods_to_another_platform_only_if_asked(labels, allow):
    cluster = ask(
        [node("a"), node("b", labels=labels), *deployment("web", ["a"]), *deployment("own", ["b"], nodeSelector=labels)]
    )
    plan = cluster.consolidate(effort=0.01)
    assert (plan.removed, plan.drainable) == ([], [])
    plan = cluster.consolidate(effort=0.01, allow=allow)
    assert (plan.removed, plan.drainable) == (["a"], ["a"])


@pytest.mark.long
def test_drain_is_no_plan_if_the_scheduler_would_choose_another_architecture():
    nodes = [node("a"), node("b"), node("c", cpu="64", labels={ARCH: "arm64"})]
    pods = [*deployment("web", ["a", "b"], "1"), *deployment("own", ["c"], nodeSelector={ARCH: "arm64"})]
    plan = ask([*nodes, *pods]).consolidate(effort=0.01)
    assert (len(plan.removed), plan.drainable) == (1, [])


@pytest.mark.long
def test_room_is_made_on_another_system_only_if_asked():
    cluster = ask([node("a"), node("b", labels={"kubernetes.io/os": "windows"}), *deployment("web", ["a"], "1")])
    large = manifest("Deployment", "large", pod_spec("4", nodeSelector={"kubernetes.io/hostname": "a"}))
    assert not cluster.make_room(large, effort=0.01).ok
    assert cluster.make_room(large, effort=0.01, allow="other-os").moves["to_node"].tolist() == ["b"]
    with pytest.raises(UnknownName, match="burstable"):
        cluster.make_room(large, allow="other-os,burstable")


def sized(name, cpu, price, **fields):
    return InstanceType(name=name, resources={"cpu": cpu, "memory": "8Gi"}, price_per_hour=price, **fields)


def kinds(objects, *types):
    return [
        (item.instance_type.name, item.like) for item in Offers(settled(objects), InstanceCatalogue(types), 0).kinds
    ]


def test_types_are_offered_in_their_listed_zones():
    nodes = [node("a", "x"), node("b", "y", labels={"topology.k8s.aws/zone-id": "id2"}), node("c", "z")]
    types = sized("p", 2, 1, zones=["x"]), sized("q", 2, 1, zones=["id2"]), sized("r", 2, 1)
    assert ["".join(kind) for kind in kinds(nodes, *types)] == ["pa", "ra", "qb", "rb", "pc", "qc", "rc"]


@pytest.mark.long
def test_long_list_is_reduced_to_the_types_that_no_other_surpasses():
    dear = [sized(f"dear{number}", 2, 2 + number) for number in range(50)]
    others = (
        sized("scarce", 8, 0.5, limit=1),
        sized("good", 2, 1),
        sized("large", 4, 9),
        sized("tainted", 2, 3, taints="a:NoSchedule"),
    )
    objects = [node("a"), *deployment("web", [None], nodeSelector={TYPE: "dear7"})]
    assert [name for name, _ in kinds(objects, *dear, *others)] == ["dear7", "scarce", "good", "large", "tainted"]


@pytest.mark.long
def test_devices_stay_in_their_pool_and_keep_their_labels_within_a_family(tmp_path):
    gpu = eks_node("g", "g5.xlarge", labels={"nvidia.com/gpu.product": "A10G"})
    gpu["spec"] = {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}
    catalogue = InstanceCatalogue.load(price_list(tmp_path, "m5.large", "g5.2xlarge", "g4dn.xlarge"))
    offers = Offers(settled([eks_node("a"), gpu]), catalogue, 0)
    assert [item.like for item in offers.kinds] == ["a", "g", "g", "g"]
    assert offers.cluster.label("nvidia.com/gpu.product")[2:] == ["", "", "A10G", ""]


@pytest.mark.long
def test_each_pool_has_its_own_disk_pod_limit_and_attach_limit(tmp_path):
    def limits(name, count):
        drivers = [{"name": "ebs.csi.aws.com", "nodeID": name, "allocatable": {"count": count}}]
        return {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "CSINode",
            "metadata": {"name": name},
            "spec": {"drivers": drivers},
        }

    nodes = [
        eks_node("a", **{"ephemeral-storage": "9"}),
        eks_node("b", zone="b", pods="30", **{"ephemeral-storage": "7"}),
    ]
    small, large = InstanceCatalogue.load(price_list(tmp_path, "m5.large", "m5.xlarge")).values()
    large = replace(large, resources={**large.resources, "ephemeral-storage": "5Gi"})
    offers = Offers(settled([*nodes, limits("a", 31), limits("b", 20)]), InstanceCatalogue([small, large]), 0)
    amounts = [item.instance_type.amounts() for item in offers.kinds]
    assert [(item["ephemeral-storage"], item["pods"]) for item in amounts] == [(9, 29), (9, 58), (7, 29), (7, 30)]
    drivers = offers.cluster.nodes.objects.claims.node_drivers
    assert [drivers[f"offer-{number}"][0].limit for number in range(4)] == [25, 31, 20, 20]


def test_new_node_is_like_one_of_its_type_or_family_or_architecture():
    nodes = [eks_node("a", "t3.medium"), eks_node("b"), eks_node("c", "m6g.xlarge"), eks_node("d", "m5.large")]
    types = (sized(name, 2, 1) for name in ("m5.xlarge", "m5.2xlarge", "c5.large", "c7g.large"))
    current = (sized(name, 2, 1, limit=0) for name in ("t3.medium", "m6g.xlarge", "m5.large"))
    assert [like for _, like in kinds(nodes, *types, *current)] == ["b", "d", "a", "c"]


@pytest.mark.long
def test_gpu_pods_keep_their_family_unless_others_are_allowed(tmp_path):
    objects = [*WEB, eks_node("g", "g5.xlarge"), *deployment("ml", ["g"], more=GPU)]
    prices = price_list(tmp_path, "m5.large", "g4dn.xlarge")
    assert cheapest(objects, prices).kept == ["g"]
    plan = cheapest(objects, prices, allow="special")
    assert (plan.kept, "new-accelerators" in codes(plan)) == ([], True)


@pytest.mark.long
def test_economy_of_a_type_does_not_depend_on_gpus(tmp_path):
    objects = [eks_node("g", "g5.xlarge"), *deployment("ml", ["g"], "3860m", more=GPU)]
    catalogue = InstanceCatalogue.load(price_list(tmp_path, "m5.large", "m5.xlarge", "g5.xlarge"))
    search = CheapestNodes(settled([*objects, *deployment("web", [None] * 2, "1930m")]), catalogue, 0, None, QUICK)
    search.plan()
    # Only the web pods can use an m5.xlarge, and they fill 3860m of it.
    assert search._search.kind_economy == pytest.approx([0.1 * 4, 0.21 * 7720 / 3860, 7720 / 3920])


@pytest.mark.long
@pytest.mark.parametrize(("limit", "spare"), [(None, "four"), (2, "six")])
def test_spare_node_of_the_drain_is_the_best_value_of_any_type(limit, spare):
    # Two nodes of 4 cores hold the pods of zone x only if the small ones share a node, but the scheduler spreads them.
    in_x = {"nodeSelector": {ZONE: "x"}}
    pods = [*deployment("small", ["a", "a"], "2", **in_x), *deployment("large", ["a"], "4", **in_x)]
    pods += deployment("huge", ["b"], "8", nodeSelector={ZONE: "y"})
    types = InstanceCatalogue([sized("four", 4, 1, limit=limit), sized("six", 6, 1.45), sized("eight", 8, 3)])
    plan = cheapest([node("a", "x", cpu="8"), node("b", "y", cpu="8"), *pods], types)
    assert sorted(plan.nodes["instance_type"]) == ["eight", "four", "four"]
    assert plan.spare["instance_type"].tolist() == [spare]


@pytest.mark.long
def test_smallest_node_of_a_type_describes_it(tmp_path):
    nodes = [eks_node("a"), eks_node("b", pods="44"), eks_node("c")]
    (offer,) = Offers(settled(nodes), InstanceCatalogue.load(price_list(tmp_path, "m5.xlarge")), 0).kinds
    assert (offer.like, offer.instance_type.amounts()["pods"]) == ("b", 44)

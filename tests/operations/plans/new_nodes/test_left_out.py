"""The permissions that each type needs, and the notices about the types and prices of a plan."""

import numpy as np
import pytest

import k8slab
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.new_nodes.left_out import TypeChoice, _has_unknown_prices
from k8slab.operations.plans.new_nodes.node_caveats import (
    _about_autoscaler,
    _about_platforms,
    price_caveats,
    type_caveats,
)
from k8slab.operations.plans.new_nodes.node_kinds import Offer
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue, InstanceType
from k8slab.simulation.adoption.node_descriptions import Assumption
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.eks import ARCH, TYPE, deployment, eks_node
from tests.support.kubernetes.plan_answers import new_nodes, replacement

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
GPU = {"nvidia.com/gpu": "1"}
FPGA = {"example.com/fpga": "1"}
ZONE = "eu-west-1a"


def settled(*objects):
    return Settled(k8slab.ClusterWhatIf(list(objects), progress=False)._baseline())


def listed(name, devices=None, **fields):
    return InstanceType(
        name=name, resources={"cpu": 4, "memory": "16Gi", **(devices or {})}, price_per_hour=1, **fields
    )


def choice(cluster, *types):
    return TypeChoice(cluster, InstanceCatalogue(types))


def needing_permission(cluster, *types):
    return {name for name, needs in choice(cluster, *types).needs.items() if needs}


def counts(notices):
    return {notice.code: notice.count for notice in notices}


@pytest.fixture(scope="module")
def plain():
    """The only machine is an m5.xlarge. A virtual node has another architecture, and a pod accepts any but s390x."""
    rule = {"key": ARCH, "operator": "NotIn", "values": ["s390x"]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
    virtual = eks_node("v", "m6g.xlarge", labels={"type": "virtual-kubelet"})
    return settled(eks_node("a"), virtual, *deployment("web", "a", affinity={"nodeAffinity": required}))


@pytest.fixture(scope="module")
def varied():
    """Nodes with GPUs, with bursts, of Karpenter's reserved and spot capacity, and with GPUs that cost extra."""
    drivers = [{"name": "ebs.csi.aws.com", "nodeID": "g", "allocatable": {"count": 9}}]
    return settled(
        eks_node("g", "g5.xlarge", labels={"karpenter.sh/nodepool": "default"}),
        eks_node("t", "t3.medium"),
        eks_node("reserved", labels={"karpenter.sh/capacity-type": "reserved"}),
        eks_node("spot", labels={"karpenter.sh/capacity-type": "spot"}),
        eks_node("unpriced", "m6g.xlarge", labels={"karpenter.sh/capacity-type": "spot"}),
        node("gke", ZONE, labels={TYPE: "n1-standard-4", "cloud.google.com/gke-accelerator": "t4"}),
        {"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": "g"}, "spec": {"drivers": drivers}},
        *deployment("ml", "g", more=GPU),
    )


def test_unusual_types_need_a_permission_for_each_difference(plain):
    found = choice(plain, *map(listed, ["c5.large", "m6g.xlarge", "t4g.large", "m5.metal", "mac2.metal"]))
    assert found.needs == {
        "c5.large": set(),
        "m6g.xlarge": {Allow.OTHER_ARCHITECTURE},
        "t4g.large": {Allow.OTHER_ARCHITECTURE, Allow.BURSTABLE},
        "m5.metal": {Allow.SPECIAL},
    }
    assert set(found.catalogue(frozenset([Allow.OTHER_ARCHITECTURE]))) == {"c5.large", "m6g.xlarge"}


@pytest.mark.parametrize(
    ("names", "granted"),
    [
        (["c5.large", "t4g.large"], set()),
        (["t4g.large", "m6g.large"], {Allow.OTHER_ARCHITECTURE}),
        (["t3.large", "m6g.large", "m5.metal"], {Allow.BURSTABLE}),
    ],
)
def test_permission_is_granted_if_no_type_would_be_left(names, granted, plain):
    assert choice(plain, *map(listed, names)).unavoidable() == granted


def test_relatives_of_the_types_in_use_need_no_permission(varied):
    types = listed("g5.2xlarge", GPU), listed("t3.large"), listed("c7g.large"), listed("g4dn.xlarge", GPU)
    assert needing_permission(varied, *types) == {"g4dn.xlarge"}
    assert needing_permission(varied, listed("g4dn.xlarge", GPU)) == {"g4dn.xlarge"}


def test_cluster_runs_burstable_types_if_the_catalog_says_so(plain):
    assert needing_permission(plain, listed("m5.xlarge", burstable=True), listed("t3.large")) == set()
    assert needing_permission(plain, listed("m5.xlarge"), listed("t3.large", burstable=True)) == {"t3.large"}


@pytest.mark.long
def test_pending_pods_open_the_types_that_they_name_or_need():
    cluster = settled(
        node("a"),
        *deployment("arm", [None], nodeSelector={ARCH: "arm64", "team": "t2"}),
        *deployment("family", [None], nodeSelector={"karpenter.k8s.aws/instance-family": "t3"}),
        *deployment("category", [None], nodeSelector={"karpenter.k8s.aws/instance-category": "p"}),
        *deployment("general", [None], nodeSelector={"karpenter.k8s.aws/instance-category": "m"}),
        *deployment("ml", [None], more=GPU | FPGA),
    )
    opened = listed("m6g.large"), listed("t3.large"), listed("p3.2xlarge"), listed("g5.xlarge", GPU)
    # An ordinary type has the FPGA, so the special one is not needed for it.
    others = listed("t2.large"), listed("m5.metal"), listed("f1.2xlarge", FPGA), listed("ordinary", FPGA)
    assert needing_permission(cluster, *opened, *others) == {"t2.large", "m5.metal", "f1.2xlarge"}


@pytest.mark.parametrize(
    ("unpriced", "second", "expected"), [(["a"], "spot", True), (["a"], "on-demand", False), ([], "spot", False)]
)
def test_prices_are_unknown_if_a_new_spot_node_follows_an_unpriced_one(unpriced, second, expected):
    nodes = new_nodes(("p", "small", 1), ("q", "small", 1), capacity_type=["on-demand", second])
    assert _has_unknown_prices(replacement(nodes=nodes, unpriced=unpriced)) == expected


def test_types_with_the_same_assumptions_share_a_notice(plain):
    chosen = [Offer(listed(name), "", "a", (Assumption.AMD64,)) for name in ("q", "p", "c5.large")]
    (notice,) = type_caveats(plain, [*chosen, Offer(listed("m5.xlarge"), ZONE, "a")])
    assert (notice.code, notice.count) == ("assumed-node", 3)
    assert "c5.large, p and q" in notice.message
    assert notice.message.endswith("architecture is amd64.")


def test_only_a_type_that_the_cluster_lacks_has_assumed_attach_limits_and_zones(varied):
    known = Offer(listed("g5.xlarge", GPU), ZONE, "g")
    new = Offer(listed("g4dn.xlarge", GPU), ZONE, "g")
    listed_here = Offer(listed("t3.large"), ZONE, "t", is_listed_in_zone=True)
    assert counts(type_caveats(varied, [known])) == {}
    assert counts(type_caveats(varied, [known, new, listed_here])) == {
        "burstable-types": 1,
        "new-accelerators": 1,
        "assumed-zones": 1,
        "assumed-attach-limits": 1,
    }


def test_each_doubtful_price_has_its_notice(varied):
    by_zone = listed("m5.xlarge", spot_price_per_hour={"us-east-1a": 0.5}, zones=["us-east-1a"])
    types = InstanceCatalogue([by_zone, listed("m6g.xlarge"), listed("t3.medium"), listed("n1-standard-4")])
    codes = ["gpu-prices", "spot-prices", "reserved-prices", "mean-spot-prices", "other-region"]
    assert counts(price_caveats(varied, types, np.arange(6))) == dict.fromkeys(codes, 1)
    assert counts(price_caveats(varied, InstanceCatalogue([listed("t3.medium")]), np.arange(2))) == {}


def test_node_autoscaler_gets_a_notice(plain, varied):
    assert (counts(_about_autoscaler(varied)), counts(_about_autoscaler(plain))) == ({"node-autoscaler": 1}, {})


def test_several_architectures_need_no_notice_if_pods_may_change_theirs(plain):
    allowing = Settled(plain.baseline, allow=frozenset([Allow.OTHER_ARCHITECTURE]))
    assert counts(_about_platforms(plain, plain.nodes)) == {"several-architectures": 1}
    assert counts(_about_platforms(allowing, plain.nodes)) == {}

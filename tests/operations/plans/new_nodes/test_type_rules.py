"""The types and platforms that pods may use, and the saving from the types that are left out."""

from collections import Counter

import pytest

import k8slab
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.new_nodes.cron_job_nodes import _cover, _Hosts
from k8slab.operations.plans.new_nodes.left_out import TypeChoice
from k8slab.operations.plans.new_nodes.node_kinds import _with_limits
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from k8slab.simulation.node_autoscaling.providers import attach_limit
from tests.support.kubernetes.eks import ARCH, TYPE, deployment, eks_node, price_list
from tests.support.scheduling.packings import ints

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


def settled(*objects, allow=()):
    return Settled(k8slab.ClusterWhatIf(list(objects), progress=False)._baseline(), allow=frozenset(allow))


def requiring(*terms):
    """Return the part of a pod spec with these terms, each a list of (key, operator, value)."""
    rules = [[{"key": key, "operator": how, "values": [value]} for key, how, value in term] for term in terms]
    required = {"nodeSelectorTerms": [{"matchExpressions": term} for term in rules]}
    return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("spec", "more"),
    [
        ({"nodeSelector": {ARCH: "arm64", "team": "a"}}, {"m6g.large"}),
        (requiring([(ARCH, "In", "arm64"), (ARCH, "NotIn", "s390x")], [(ARCH, "In", "s390x")]), {"m6g.large"}),
        (requiring([(TYPE, "In", "t3.large")]), {"t3.large"}),
        (requiring([(TYPE, "NotIn", "t3.large"), ("karpenter.k8s.aws/instance-category", "In", "m")]), set()),
    ],
)
def test_unusual_type_needs_no_permission_if_a_pod_requires_it(spec, more, tmp_path):
    pods = [*deployment("web", "a", nodeSelector={ARCH: "amd64"}), *deployment("new", [None], **spec)]
    types = InstanceCatalogue.load(price_list(tmp_path, "m5.large", "m6g.large", "t3.large", "g5.xlarge"))
    assert set(TypeChoice(settled(eks_node("a"), *pods), types).catalogue(frozenset())) == {"m5.large", *more}


@pytest.mark.long
def test_left_out_type_saves_the_difference_of_the_prices(tmp_path):
    cluster = k8slab.ClusterWhatIf([eks_node("a"), *deployment("web", "a")], progress=False)
    plan = cluster.cheapest_nodes(price_list(tmp_path, "m5.xlarge", "m5.large", "t3.large", "g5.xlarge"), effort=0.001)
    assert plan.left_out[["allow", "types"]].to_numpy().tolist() == [["burstable", 1], ["special", 1]]
    assert plan.left_out["saving_per_hour"].dropna().tolist() == pytest.approx([0.1 - 0.08])
    assert "0.020" in " ".join(plan.notes)
    assert plan._plotted_usage()["node"].tolist() == ["a", "new-node-0"]


@pytest.mark.parametrize(
    ("allow", "expected"), [([Allow.OTHER_OS], [1, 0, 1, 0]), ([Allow.OTHER_ARCHITECTURE], [1, 1, 0, 0])]
)
def test_pod_keeps_the_parts_of_its_platform_that_it_may_not_change(allow, expected):
    windows = eks_node("c", labels={"kubernetes.io/os": "windows"})
    virtual = eks_node("d", labels={"type": "virtual-kubelet"})
    cluster = settled(
        eks_node("a"), eks_node("b", "m6g.xlarge"), windows, virtual, *deployment("web", "a"), allow=allow
    )
    rows = cluster.relocating
    model = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), ints(0)).model
    assert model.allowed[model.mask_of].tolist() == [expected]


@pytest.mark.long
def test_pod_of_an_on_demand_node_gets_no_new_spot_node(tmp_path):
    spot = eks_node("b", labels={"eks.amazonaws.com/capacityType": "SPOT"})
    cluster = settled(eks_node("a"), spot, *deployment("web", "a"))
    offers = Offers(cluster, InstanceCatalogue.load(price_list(tmp_path, "m5.xlarge")), 0.0)
    pods = offers.cluster.state.pod_columns(offers.rows)
    model = read_problem(offers.policy, offers.nodes(ints(0, 1)), pods, ints(-1)).model
    assert [kind.is_spot for kind in offers.kinds] == [False, True]
    assert model.allowed[model.mask_of].tolist() == [[True, False]]


def test_attach_limit_of_another_type_only_lowers_that_of_the_node(tmp_path):
    (listed,) = InstanceCatalogue.load(price_list(tmp_path, "m5.large")).values()
    ebs = "ebs.csi.aws.com"
    drivers = [{"name": name, "allocatable": {"count": count}} for name, count in [(ebs, 99), (ebs, 3), ("other", 99)]]
    found = _with_limits({"kind": "CSINode", "spec": {"drivers": [*drivers, {"name": ebs}]}}, listed)
    limit = attach_limit("m5.large", 2, ebs)
    assert [driver["allocatable"]["count"] for driver in found["spec"]["drivers"]] == [limit, 3, 99, limit]


def test_cron_jobs_share_the_nodes_of_the_one_that_suits_the_fewest_kinds():
    hosts = {"any": _Hosts(0, ints(1, 2)), "large": _Hosts(1, ints(0, 1)), "served": _Hosts(0, ints(1, 1))}
    assert _cover(Counter(any=5, large=2, huge=1), hosts) == [1, 1, 0]

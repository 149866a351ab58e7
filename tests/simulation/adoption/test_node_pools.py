"""NodePool manifests launch, keep and remove the nodes that Karpenter would."""

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import InstanceCatalogue, InstanceType, NodePool
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore:No catalog is given", "ignore:For the instance types of which")
DUMPS = ROOT / "tests/simulation/adoption/dumps"
AWS, AZURE, TYPE = "karpenter.k8s.aws/instance-", "karpenter.azure.com/sku-", "node.kubernetes.io/instance-type"


def rule(key, operator, *values):
    return {"key": key, "operator": operator, "values": list(values)}


def pool(*requirements, name="main", **spec):
    template = {"spec": {"requirements": [rule("karpenter.sh/capacity-type", "In", "on-demand"), *requirements]}}
    spec = {"template": template, **spec}
    return {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": name}, "spec": spec}


def member(name, created=None, **labels):
    made = node(name, labels={"karpenter.sh/nodepool": "main", TYPE: "m5.xlarge", **labels})
    made["metadata"]["creationTimestamp"] = created
    return made


def sample():
    """Return a node that shows an instance type and accepts no pod."""
    return node("sample", labels={TYPE: "m5.xlarge"}, taints=[{"key": "reserved", "effect": "NoSchedule"}])


def simulate(objects, until="10m", **settings):
    return k8slab.Simulation.from_kubernetes(objects, **settings).run(until, progress=False)


def counts(run):
    return tuple(int(run.metrics[name][0]) for name in ("nodes_launched", "nodes_removed", "pods_never_placed"))


def removed(run):
    return run.frames.node_intervals.dropna(subset="ended_s").query("end == 'removed'")


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("nodepool-size-requirement", (0, 0, 1)),
        ("nodepool-own-label", (1, 0, 0)),
        ("nodepool-static", (0, 0, 0)),
        ("nodepool-limit-counts-capacity", (3, 0, 5)),
        ("karpenter-limits", (49, 0, 10)),
    ],
)
@pytest.mark.filterwarnings("ignore:The dump does not say when")
def test_dump_gives_the_nodes_that_karpenter_would(name, expected):
    assert counts(simulate(DUMPS / f"{name}.yaml")) == expected


def machine(name, cpu, memory, **more):
    return InstanceType(name=name, resources={"cpu": cpu, "memory": memory, **more}, price_per_hour=1)


MACHINES = InstanceCatalogue(
    [
        machine("t3.small", "1930m", "1.7Gi"),
        machine("c5.2xlarge", "7910m", "14Gi"),
        machine("m7i-flex.large", 2, "7Gi"),
        machine("r6g.xlarge", "3920m", "29Gi"),
        machine("g4dn.xlarge", 4, "15Gi", **{"nvidia.com/gpu": 1}),
    ]
)
SIZES = InstanceCatalogue([machine("Standard_D4s_v5", 4, "16Gi"), machine("Standard_F8s", 8, "16Gi")])


@pytest.mark.parametrize(
    ("catalogue", "requirement", "expected"),
    [
        (MACHINES, rule(f"{AWS}cpu", "In", "2", "8"), "t3.small c5.2xlarge m7i-flex.large"),
        (MACHINES, rule(f"{AWS}memory", "In", "16384"), "c5.2xlarge g4dn.xlarge"),
        (MACHINES, rule(f"{AWS}memory", "Lte", "2048"), "t3.small"),
        (MACHINES, rule(f"{AWS}category", "In", "c", "r"), "c5.2xlarge r6g.xlarge"),
        (MACHINES, rule("eks.amazonaws.com/instance-generation", "Gt", "5"), "m7i-flex.large r6g.xlarge"),
        (MACHINES, rule(f"{AWS}family", "In", "m7i-flex"), "m7i-flex.large"),
        (MACHINES, rule(f"{AWS}size", "NotIn", "small", "large", "xlarge"), "c5.2xlarge"),
        (MACHINES, rule(f"{AWS}gpu-manufacturer", "In", "nvidia"), "g4dn.xlarge"),
        (MACHINES, rule("kubernetes.io/arch", "In", "arm64"), "r6g.xlarge"),
        (SIZES, rule(f"{AZURE}family", "In", "F"), "Standard_F8s"),
        (SIZES, rule(f"{AZURE}version", "Gt", "2"), "Standard_D4s_v5"),
        (InstanceCatalogue.example(), rule(f"{AWS}category", "In", "g"), "gpu-1 gpu-4 gpu-8"),
    ],
)
def test_requirements_select_types_by_name_and_size(catalogue, requirement, expected):
    (karpenter,) = k8slab.Simulation.from_kubernetes([node("a"), pool(requirement)], catalogue=catalogue).autoscalers
    assert [group.instance_type.name for group in karpenter.groups] == expected.split()


def test_requirement_that_cannot_be_evaluated_is_reported():
    objects = [node("a"), pool(rule(f"{AWS}gpu-name", "In", "t4"))]
    with pytest.warns(InputWarning, match="the requirement on karpenter.k8s.aws/instance-gpu-name of main"):
        (karpenter,) = k8slab.Simulation.from_kubernetes(objects, catalogue=MACHINES).autoscalers
    assert [group.instance_type.name for group in karpenter.groups] == ["g4dn.xlarge"]


@pytest.mark.long
def test_pods_can_select_derived_labels_and_are_warned_of_others():
    def needing(key):
        term = {"matchExpressions": [rule(AWS + key, "Gt", "4")]}
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
        return [node("a"), pool(), manifest("Deployment", "web", pod_spec(affinity=affinity))]

    assert simulate(needing("cpu"), catalogue=MACHINES).frames.node_intervals["group"].tolist() == ["main.c5.2xlarge.a"]
    with pytest.warns(InputWarning, match=f"will stay pending: .* {AWS}ebs-bandwidth"):
        simulate(needing("ebs-bandwidth"), catalogue=MACHINES)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*will stay pending")
@pytest.mark.parametrize(
    ("requirement", "launched"),
    [
        (rule("team", "In", "a", "b"), 2),
        (rule("team", "In", "a", "c"), 1),
        (rule("team", "Exists"), 2),
        (rule("team", "NotIn", "a"), 1),
        (rule("team", "DoesNotExist"), 0),
    ],
)
def test_each_value_of_an_own_label_gets_its_own_node(requirement, launched):
    teams = [manifest("Deployment", name, pod_spec(nodeSelector={"team": name})) for name in "ab"]
    assert counts(simulate([sample(), pool(requirement), *teams])) == (launched, 0, 2 - launched)


@pytest.mark.long
def test_pods_spread_over_the_values_of_an_own_label():
    spread = {"maxSkew": 1, "topologyKey": "cell", "whenUnsatisfiable": "DoNotSchedule"}
    template = pod_spec(topologySpreadConstraints=[{**spread, "labelSelector": {"matchLabels": {"app": "web"}}}])
    web = manifest("Deployment", "web", template, replicas=3)
    run = simulate([sample(), pool(rule("cell", "In", "x", "y", "z")), web])
    assert sorted(run.frames.node_intervals["group"]) == [f"main.m5.xlarge.a.{cell}" for cell in "xyz"]


@pytest.mark.long
def test_static_pool_grows_to_its_replicas_and_no_further():
    web = manifest("Deployment", "web", pod_spec("3"), replicas=5)
    assert counts(simulate([member("a"), pool(replicas=3), web])) == (2, 0, 2)
    assert counts(simulate([member("a"), pool(replicas=3)])) == (2, 0, 0)
    assert counts(simulate([member("a"), pool(replicas=3, limits={"nodes": 2})])) == (1, 0, 0)
    assert counts(simulate([member("a"), pool(replicas=3), pool(name="spill"), web])) == (4, 0, 0)


def test_static_pool_removes_empty_nodes_first():
    objects = [*map(member, "abc"), *running("Deployment", "web", ["a", "c", "c"]), pool(replicas=1)]
    assert removed(simulate(objects)).sort_values("ended_s")["node"].tolist() == ["b", "a"]


@pytest.mark.long
def test_nodes_that_no_longer_meet_the_requirements_count_toward_limits():
    web = manifest("Deployment", "web", pod_spec("3"), replicas=6)
    objects = [member("a"), member("old", **{TYPE: "m4.xlarge"}), web]
    for bound in {"limits": {"cpu": 12}}, {"limits": {"nodes": 3}}, {"replicas": 3}:
        with pytest.warns(InputWarning, match="does not manage 1 node"):
            assert counts(simulate([*objects, pool(rule(f"{AWS}generation", "Gt", "4"), **bound)])) == (1, 0, 3)


@pytest.mark.long
def test_limit_applies_to_a_resource_that_no_node_has_yet():
    train = manifest("Deployment", "train", pod_spec(limits={"nvidia.com/gpu": 1}), replicas=3)
    run = simulate([node("a"), pool(limits={"nvidia.com/gpu": 2}), train], catalogue=MACHINES)
    assert counts(run) == (2, 0, 1)


def test_nodes_expire_by_their_age_in_the_dump():
    nodes = [member("old", "2026-01-01T00:10:00Z"), member("new", "2026-01-30T00:00:00Z")]
    pod = live_pod("clock", "new", started="2026-01-31T00:00:00Z")
    gone = removed(simulate([*nodes, pod, pool(disruption={"consolidateAfter": "Never"})], "20m"))
    assert gone["node"].tolist() == ["old"]
    assert 600 <= gone["ended_s"].item() < 630


def test_dump_without_a_time_is_reported():
    with pytest.warns(InputWarning, match="does not say when it was taken, so the ages of 1 node"):
        k8slab.Simulation.from_kubernetes([member("a", "2026-01-01T00:00:00Z"), pool()])


@pytest.mark.parametrize(("budgets", "rounds"), [(None, 10), ([], 1)])
def test_empty_list_of_budgets_sets_no_limit(budgets, rounds):
    run = simulate([*map(member, "abcdefghij"), pool(disruption={"budgets": budgets})])
    assert removed(run)["ended_s"].nunique() == rounds


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"replicas": -1}, "replicas"),
        ({"replicas": 1, "limits": {"cpu": 4}}, "can limit only nodes"),
        ({"label_choices": {"team": []}}, "is empty"),
        ({"label_choices": ["team"]}, "label_choices"),
        ({"limits": {"nodes": 1, "pods": 1}}, "both nodes and pods"),
    ],
)
def test_invalid_pool_is_rejected(arguments, message):
    with pytest.raises(InputError, match=message):
        NodePool(**arguments)


def test_pool_that_requires_spot_gets_the_types_with_a_spot_price():
    size = {"resources": {"cpu": 4, "memory": "16Gi"}, "price_per_hour": 1}
    types = [InstanceType(name="a", spot_price_per_hour={"x": 0.25, "y": 0.5}, **size), InstanceType(name="b", **size)]
    spot = pool()
    spot["spec"]["template"]["spec"]["requirements"] = [rule("karpenter.sh/capacity-type", "In", "spot")]
    simulation = k8slab.Simulation.from_kubernetes([sample(), spot], catalogue=InstanceCatalogue(types))
    (adopted,) = simulation.autoscalers[0].node_pools
    assert [(item.name, item.price_per_hour) for item in adopted.instance_types] == [("a-spot", 0.375)]

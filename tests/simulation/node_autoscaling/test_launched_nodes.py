"""Both node autoscalers start from zero nodes, label what they launch, and size it with LimitRange defaults."""

import pytest

from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.errors import InputWarning
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import InstanceCatalogue

TYPES = ["general-2", "general-4", "general-8"]
pytestmark = pytest.mark.parametrize("kind", ["cluster", "karpenter"])


def run(kind, *, labels=None, spec=None, cpu="1", **tables):
    common = {"labels": labels or {}}
    options = {
        "cluster": {"groups": [{"name": name, "instance_type": name, "zone": "a", **common} for name in TYPES]},
        "karpenter": {"node_pools": [{"instance_types": TYPES, "zones": ["a"], **common}]},
    }
    web = {"name": "web", "requests": {"cpu": cpu, "memory": "1Gi"}, "spec": spec or {}}
    settings = {"deployment": [web], "autoscaler": [{"kind": kind, **options[kind]}], **tables}
    return build_scenario(settings).simulation.run("10m")


def outcome(result):
    return result.metrics["nodes_launched"][0], result.metrics["pods_never_placed"][0]


@pytest.mark.mostly_long
@pytest.mark.parametrize("tables", [{}, {"cluster": {"nodes": 0}}])
def test_autoscaler_starts_from_zero_nodes(kind, tables):
    result = run(kind, **tables)
    assert outcome(result) == (1, 0)
    assert result.nodes_text() == "0 to 1 nodes"


@pytest.mark.long
def test_first_node_can_be_a_gpu_node(kind):
    machine = next(name for name, one in InstanceCatalogue.example().items() if one.amounts().get("nvidia.com/gpu"))
    options = {"groups": [{"name": "gpu", "instance_type": machine}]} if kind == "cluster" else {}
    trainer = {"name": "train", "requests": {"cpu": 1, "nvidia.com/gpu": 1}, "tolerations": ["nvidia.com/gpu"]}
    assert outcome(run(kind, deployment=[trainer], autoscaler=[{"kind": kind, **options}])) == (1, 0)


@pytest.mark.long
def test_synthetic_stream_runs_without_initial_nodes(kind):
    stream = {"name": "s", "pods": {"classes": 3}, "arrivals": {"kind": "poisson", "every": "1m"}, "lifetimes": "1m"}
    assert run(kind, stream=[stream]).metrics["pods_placed"][0] > 1


@pytest.mark.long
def test_launched_nodes_have_standard_labels(kind):
    selector = {"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "beta.kubernetes.io/os": "linux"}
    if kind == "karpenter":
        selector["karpenter.sh/capacity-type"] = "on-demand"
    assert outcome(run(kind, spec={"nodeSelector": selector})) == (1, 0)


@pytest.mark.long
def test_label_that_no_node_can_have_is_reported(kind):
    arm = {"kubernetes.io/arch": "arm64"}
    term = {"matchExpressions": [{"key": "kubernetes.io/arch", "operator": "In", "values": ["arm64"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    for spec in ({"nodeSelector": arm}, {"affinity": affinity}):
        with pytest.warns(InputWarning, match=r"Deployment 'web'.*kubernetes.io/arch=arm64"):
            assert outcome(run(kind, spec=spec)) == (0, 1)
        assert outcome(run(kind, labels=arm, spec=spec)) == (1, 0)


@pytest.mark.long
@pytest.mark.parametrize(("default", "expected"), [("1200m", "general-4"), ("3", "general-8")])
def test_node_size_includes_limit_range_defaults_of_daemon_sets(kind, default, expected):
    namespace = {"name": "default", "limits": [{"default_request": {"cpu": default}}]}
    result = run(kind, cpu="1500m", daemonset=[{"name": "agent", "requests": {}}], namespace=[namespace])
    assert outcome(result) == (1, 0)
    assert [expected in node for node in result.frames.pods["node"]] == [True, True]


@pytest.mark.long
def test_fault_can_name_a_zone_that_has_no_nodes_yet(kind):
    outage = {"kind": "list", "events": [{"at": "5m", "duration": "10s", "label": ZONE, "value": "a"}]}
    assert run(kind, fault=[outage]).metrics["restarts"][0] == 1

"""A policy that lacks a filter is charged with the pods that it placed against a hard constraint."""

import pytest

import k8slab
from k8slab.datasets.suites.catalog import load_suite

QUIET = {"workers": 1, "progress": False}
FIRST_FIT = k8slab.policy("first-fit")
ZONE = "topology.kubernetes.io/zone"
WEB = {"matchLabels": {"app": "web"}}
APART = {"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": WEB, "topologyKey": ZONE}]}
SPREAD = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": WEB}


def nodes(taint=""):
    return k8slab.Cluster.from_frame(
        {"node": ["a", "b"], "cpu": 4, "memory": "8Gi", "zone": ["x", "y"], "taints": [taint, ""]}
    )


def pod(name, cpu=1, ports=(), **spec):
    container = {"name": "c", "resources": {"requests": {"cpu": str(cpu)}}, "ports": list(ports)}
    metadata = {"name": name, "labels": {"app": "web"}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}


def workload_of(items):
    return k8slab.Workload.from_kubernetes({"apiVersion": "v1", "kind": "List", "items": items})


def pods(count=3, **spec):
    return workload_of([pod(f"p{number}", **spec) for number in range(count)])


# Without the filter, first-fit puts all three pods on node a.
@pytest.mark.parametrize(
    ("missing", "taint", "spec", "violations"),
    [
        ("TaintToleration", "gpu=true:NoSchedule", {}, 3),
        ("NodeAffinity", "", {"nodeSelector": {ZONE: "y"}}, 3),
        ("NodePorts", "", {"ports": [{"containerPort": 80, "hostPort": 80}]}, 2),
        ("InterPodAffinity", "", {"affinity": {"podAntiAffinity": APART}}, 2),
        ("PodTopologySpread", "", {"topologySpreadConstraints": [SPREAD]}, 2),
    ],
)
def test_placement_counts_the_pods_that_its_missing_filter_would_reject(missing, taint, spec, violations):
    with pytest.warns(k8slab.InputWarning, match=f"break hard constraints.* filter by {missing}"):
        placement = k8slab.schedule(nodes(taint), pods(**spec), FIRST_FIT.without(missing))
    assert list(placement.metrics.items())[-1] == ("constraint_violations", violations)
    assert "constraint_violations" not in k8slab.schedule(nodes(taint), pods(**spec), FIRST_FIT).metrics


def test_tolerated_taint_and_departed_pod_are_no_violation():
    tolerant = pods(tolerations=[{"key": "gpu", "operator": "Exists"}])
    placement = k8slab.schedule(nodes("gpu=true:NoSchedule"), tolerant, FIRST_FIT.without("TaintToleration"))
    assert placement.constraint_violations == 0
    apart = pods(affinity={"podAntiAffinity": APART})
    placement = k8slab.schedule(nodes(), apart, FIRST_FIT.without("InterPodAffinity"), departures=[1, 2, -1])
    assert (placement.node_rows.tolist(), placement.constraint_violations) == ([0, 0, 0], 0)


@pytest.mark.long
def test_pod_is_judged_after_the_eviction_of_its_victims():
    ports = [{"containerPort": 80, "hostPort": 80}]
    workload = workload_of([pod("low", 4, ports), pod("high", 4, ports, priority=9)])
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi"})
    placement = k8slab.schedule(cluster, workload, k8slab.policy("kube-default").without("NodePorts"))
    assert (placement.node_rows.tolist(), placement.constraint_violations) == ([-1, 0], 0)


@pytest.mark.long
def test_policy_that_ignores_taints_keeps_its_rank_with_a_warning_and_a_catch():
    cluster, workload = nodes("gpu=true:NoSchedule"), pods(8)
    policies = {"default": FIRST_FIT, "mine": FIRST_FIT.without("TaintToleration")}
    with pytest.warns(k8slab.InputWarning, match="Under mine, pods break") as caught:
        result = k8slab.compare(cluster, workload, policies, seeds=2, **QUIET)
    assert len(caught) == 1
    assert result.ranked()[0] == "mine"
    assert result.frame.iloc[:, -1].tolist() == [0, 0, 4, 4]
    assert "4 more pods in violation of a hard constraint" in result.text

    def place(policy, seed):
        return k8slab.schedule(cluster, workload, policy)

    with pytest.warns(k8slab.InputWarning, match="pods break"):
        swept = k8slab.sweep(place, {"policy": policies}, 2, **QUIET)
    assert swept.frame["constraint_violations"].tolist() == [0, 0, 4, 4]
    assert "pods break hard constraints" in swept.to_latex()


@pytest.mark.long
def test_suite_warns_of_a_policy_that_breaks_constraints():
    suite = load_suite("services")
    policies = {"default": FIRST_FIT, "mine": FIRST_FIT.without("InterPodAffinity").without("PodTopologySpread")}
    with pytest.warns(k8slab.InputWarning) as caught:
        result = k8slab.compare(suite=suite.select(next(iter(suite.inputs))), policies=policies, seeds=1, **QUIET)
    assert sum("Under mine, pods break" in str(warning.message) for warning in caught) == 1
    violations = result.frame.groupby("policy")["constraint_violations"].sum()
    assert violations["default"] == 0 < violations["mine"]

"""Answers are the same without the shortcuts for clusters of many workloads."""

import random

import pytest

import k8slab
from k8slab.application.admission import controller as admission
from k8slab.application.workloads.controller import WorkloadController
from k8slab.operations.what_if.outcomes import Comparison
from tests.support.kubernetes.cluster_objects import budget, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [f"n{number}" for number in range(5)]
NAMESPACES = ["a", "b", "c"]
WORKLOADS = 18


def in_namespace(namespace, objects):
    return [{**item, "metadata": {**item["metadata"], "namespace": namespace}} for item in objects]


def random_dump(rng):
    """Return Deployments of which some have too many, too few or terminating pods, with budgets and tight quotas."""
    objects = [node(name) for name in NODES]
    for number in range(WORKLOADS):
        name = f"app{number}"
        own = running("Deployment", name, rng.sample(NODES, 2), pod_spec(rng.choice(["50m", "100m"])))
        controller = next(item for item in own if item["kind"] == "Deployment")
        controller["spec"]["replicas"] += rng.choice([0, 0, 0, 1, -1])
        if rng.random() < 0.2:
            own[-1]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        objects += in_namespace(NAMESPACES[number % 3], [*own, budget(name, minAvailable=rng.choice([1, 1, 2]))])
    for namespace in NAMESPACES:
        objects += in_namespace(namespace, [quota({"requests.cpu": rng.choice(["1", "1200m", "9"])})])
    return objects


def changes(rng):
    number = rng.randrange(WORKLOADS)
    name, namespace = f"app{number}", NAMESPACES[number % 3]
    yield {"apply": in_namespace(namespace, [budget(name, minAvailable=5)])}
    yield {"apply": in_namespace(namespace, [budget(name, minAvailable=5)]), "drain": rng.choice(NODES)}
    yield {"apply": [manifest("Deployment", name, pod_spec("100m"), namespace, replicas=1)]}
    yield {"apply": [manifest("Deployment", "new", pod_spec("100m"), namespace, replicas=4)]}


def answers(seed):
    rng = random.Random(seed)
    cluster = k8slab.ClusterWhatIf(random_dump(rng))
    found = [cluster.change(**change) for change in changes(rng)]
    return [(answer.pod_outcomes, answer.untested_findings) for answer in found]


def remove_shortcuts(monkeypatch):
    monkeypatch.setattr(WorkloadController, "_find_complete_deployments", lambda self: set())
    monkeypatch.setattr(Comparison, "touched_namespaces", lambda self: set(NAMESPACES))
    monkeypatch.setattr(admission, "_equal_pods", lambda pods, phases, **_: [[row] for row in range(len(phases))])


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_answers_equal_those_of_checking_each_workload_pod_and_budget(seed, monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    with_shortcuts = answers(seed)
    assert any(findings for _, findings in with_shortcuts)
    remove_shortcuts(monkeypatch)
    assert answers(seed) == with_shortcuts


def test_scaling_into_a_quota_gives_the_same_answer_without_shortcuts(monkeypatch):
    def answer():
        objects = [node("n0"), *in_namespace("a", [*running("Deployment", "web", ["n0"]), quota({"pods": "2"})])]
        found = k8slab.ClusterWhatIf(objects).apply([manifest("Deployment", "web", pod_spec(), "a", replicas=4)])
        return found.pod_outcomes, found.untested_findings

    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    outcomes, findings = answer()
    assert findings
    remove_shortcuts(monkeypatch)
    assert answer() == (outcomes, findings)

"""Applying a DeschedulerPolicy: the cycles recorded from descheduler v0.36.0, and what later cycles do."""

import gzip
import json
from collections import Counter

import pytest
import yaml

import k8slab
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import Descheduler
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.plan_text import caveat_notices
from tests.support.paths import ROOT

with gzip.open(ROOT / "tests/recorded/descheduler/cases.jsonl.gz", "rt", encoding="utf-8") as lines:
    CASES = {case["name"]: case for case in map(json.loads, lines)}
NOW = "2026-06-01T12:00:00Z"
LOW = {"thresholds": {"cpu": 20}, "targetThresholds": {"cpu": 50}}
SLOWEST = "shared-selector-25"


def snapshot(objects, now=NOW):
    return {"apiVersion": "v1", "kind": "List", "metadata": {"annotations": {"k8slab.io/time": now}}, "items": objects}


def counted(rows):
    return Counter(
        (pod.rsplit("-", 1)[0], at, strategy) for pod, at, strategy in rows[["pod", "node", "strategy"]].values
    )


@pytest.mark.long
@pytest.mark.ci_cases(14)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.release] * (name == SLOWEST)) for name in CASES]
)
def test_first_cycle_equals_the_recording(name, monkeypatch):
    # Further cycles and orders of placement take most of the time, and the recording has neither.
    monkeypatch.setattr("k8slab.operations.what_if.applying.descheduling.run_later_cycle", lambda *_: False)
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    case = CASES[name]
    answer = k8slab.ClusterWhatIf(snapshot(case["objects"], case["now"]), progress=False).apply(case["policy"])
    expected = {(row["workload"], row["node"], row["strategy"]): row["count"] for row in case["expected"]["evictions"]}
    assert counted(answer.evictions) == expected
    assert {notice.code for notice in answer.unevaluated} <= {"not-settled"}


def policy(strategy, arguments, point="balance", evictor=None, **settings):
    config = [{"name": strategy, "args": arguments}, {"name": "DefaultEvictor", "args": evictor or {}}]
    profile = {"name": "main", "pluginConfig": config, "plugins": {point: {"enabled": [strategy]}}}
    return {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [profile], **settings}


def config_map(content, **metadata):
    data = {"policy.yaml": yaml.safe_dump(content)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "descheduler", **metadata}, "data": data}


def crowded(**spec):
    """Return two nodes of 4 cores, and three pods of one core on the first."""
    nodes = [node(name, cpu="4", labels={"pool": name}) for name in "ab"]
    return [*nodes, *running("Deployment", "web", ["a"] * 3, pod_spec("1", **spec))]


def apply(change, objects=None):
    return k8slab.ClusterWhatIf(snapshot(objects or crowded()), progress=False).apply(change)


@pytest.mark.long
@pytest.mark.parametrize("wrap", [dict, config_map])
def test_pod_moves_once_and_later_cycles_stop(wrap):
    answer = apply(wrap(policy("LowNodeUtilization", LOW)))
    assert answer.ok
    assert answer.evictions[["node", "to_node", "returns", "repeats"]].values.tolist() == [["a", "b", False, False]]
    assert answer.moved["reason"].tolist() == ["descheduled"]
    assert answer.text.startswith("The descheduler's first cycle evicts 1 pod: 1 by LowNodeUtilization. The next cycle")
    assert answer.to_dict()["evictions"][0]["strategy"] == "LowNodeUtilization"


@pytest.mark.long
def test_pod_that_returns_to_its_node_is_evicted_for_ever():
    answer = apply(policy("LowNodeUtilization", LOW), crowded(nodeSelector={"pool": "a"}))
    assert not answer.ok
    assert answer.evictions[["to_node", "returns", "repeats"]].values.tolist() == [["a", True, True]]
    assert "returns to the node that it left. Later cycles evict the pods of default/web for ever." in answer.text


@pytest.mark.long
def test_node_fit_stops_those_evictions():
    answer = apply(policy("LowNodeUtilization", LOW, evictor={"nodeFit": True}), crowded(nodeSelector={"pool": "a"}))
    assert answer.ok
    assert answer.text.startswith("The descheduler's first cycle evicts no pod.")


@pytest.mark.long
@pytest.mark.parametrize(
    ("selector", "evictions"),
    [("pool", 1), ("pool in (a, b),!spot", 1), ("pool!=c", 1), ("pool==a", 0), ("pool notin (b)", 0), ("spot", 0)],
)
@pytest.mark.usefixtures("one_order")
def test_node_selector_chooses_the_nodes_of_a_cycle(selector, evictions):
    assert len(apply(policy("LowNodeUtilization", LOW, nodeSelector=selector)).evictions) == evictions


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        policy("LowNodeUtilization", {**LOW, "metricsUtilization": {"source": "KubernetesMetrics"}}),
        policy("PodLifeTime", {"maxPodLifeTimeSeconds": 60, "states": ["Pending"]}, "deschedule"),
        policy("RemoveDuplicates", {}, evictor={"priorityThreshold": {"name": "batch"}}),
        [policy("RemoveDuplicates", {}), policy("LowNodeUtilization", LOW)],
    ],
    ids=["metrics", "states", "priority class", "two policies"],
)
def test_part_that_cannot_be_simulated_is_unevaluated(change):
    with pytest.warns(InputWarning, match="Left out 1 part of the descheduler's policy"):
        answer = apply(change)
    assert not answer.ok
    assert [notice.code for notice in answer.unevaluated] == ["descheduler-setting"]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        (policy("LowNodeUtilization", {**LOW, "numberOfNode": 1}), UnknownName, "did you mean 'numberOfNodes'"),
        (policy("PodLifeTime", {"maxPodLifeTimeSeconds": 9}), UnknownName, "plugins.balance.enabled"),
        (policy("LowNodeUtilization", {"thresholds": {"cpu": 20}}), InputError, "targetThresholds"),
        (policy("RemoveDuplicates", {}, nodeSelector="a b"), InputError, "a label selector such as"),
        (policy("RemoveDuplicates", {}) | {"apiVersion": "descheduler/v1alpha1"}, InputError, "descheduler/v1alpha2"),
    ],
)
def test_invalid_policy_names_the_field(change, error, message):
    with pytest.raises(error, match=message):
        apply(change)


@pytest.mark.long
def test_policy_of_a_dump_runs_in_a_simulation_and_is_named_in_other_questions():
    objects = [*crowded(), config_map(policy("LowNodeUtilization", LOW), uid="1")]
    simulation = k8slab.Simulation.from_kubernetes(snapshot(objects))
    assert simulation.run("20m", progress=False).metrics["pods_descheduled"][0] == 1
    replaced = k8slab.Simulation.from_kubernetes(snapshot(objects), autoscalers=[Descheduler(max_total=0)])
    assert "pods_descheduled" not in replaced.run("20m", progress=False).metrics
    with pytest.warns(InputWarning, match="Only simulations, and what-if questions that apply it"):
        answer = k8slab.ClusterWhatIf(snapshot(objects), progress=False).cordon("b")
    assert answer.evictions.empty


def test_lifetime_counts_from_the_dump_and_then_from_each_replacement(tmp_path):
    objects = crowded()
    for item in objects:
        item["metadata"]["creationTimestamp"] = "2026-06-01T11:08:00Z"
    file = tmp_path / "policy.yaml"
    file.write_text(yaml.safe_dump(policy("PodLifeTime", {"maxPodLifeTimeSeconds": 3600}, "deschedule")))
    simulation = k8slab.Simulation.from_kubernetes(snapshot(objects), autoscalers=[Descheduler(policy=file)])
    evictions = simulation.run("80m", progress=False).frames.descheduled
    assert evictions["time_s"].tolist() == [600] * 3 + [4500] * 3


def test_policy_replaces_the_other_arguments():
    with pytest.raises(InputError, match="got both policy and max_total"):
        Descheduler(policy=policy("RemoveDuplicates", {}), max_total=1)


@pytest.mark.long
def test_evictions_and_moved_pods_name_the_same_targets():
    nodes = [node(name, cpu="8") for name in "abcde"]
    objects = [*nodes, *running("Deployment", "web", ["a"] * 6, pod_spec("1"))]
    answer = apply(policy("RemoveDuplicates", {}), objects)
    targets = answer.evictions.set_index("pod")["to_node"].to_dict()
    assert "apply the given objects?" in answer.question
    assert len(set(targets.values())) == 4
    assert answer.moved.set_index("pod")["to_node"].to_dict() == targets


@pytest.mark.long
def test_field_that_the_descheduler_ignores_is_a_caveat():
    with pytest.warns(InputWarning, match="ignores 1 field of its policy, and so does the simulation: ignorePvcPods"):
        answer = apply(policy("LowNodeUtilization", LOW, ignorePvcPods=True))
    assert answer.ok
    assert "descheduler-ignored" in [notice.code for notice in caveat_notices(answer)]


@pytest.mark.long
@pytest.mark.parametrize(("is_annotated", "evictions"), [(True, 1), (False, 2)])
def test_annotated_pod_that_one_strategy_has_evicted_counts_for_the_next(is_annotated, evictions):
    """Four pods fill a node, and one must go to reach 75 %. The oldest is already evicted for its age."""
    objects = [node("a"), node("b"), *running("Deployment", "web", "aaaa")]
    for pod in objects[4:]:
        pod["metadata"]["creationTimestamp"] = NOW
    if is_annotated:
        objects[3]["metadata"]["annotations"] = {"descheduler.alpha.kubernetes.io/evict": "true"}
    change = policy("LowNodeUtilization", {"thresholds": {"cpu": 20}, "targetThresholds": {"cpu": 75}})
    (profile,) = change["profiles"]
    profile["pluginConfig"].append({"name": "PodLifeTime", "args": {"maxPodLifeTimeSeconds": 3600}})
    profile["plugins"]["deschedule"] = {"enabled": ["PodLifeTime"]}
    assert len(apply(change, objects).evictions) == evictions

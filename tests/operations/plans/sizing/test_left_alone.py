"""A plan changes only the requests that were measured, and that its commands reach."""

import json

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.operations.plans.sizing.rule import SizingRule
from k8slab.operations.what_if.output.text import sections
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, pod_spec, running
from tests.support.kubernetes.parsed import api_object
from tests.support.simulation.measured_usage import GIB, MIB, autoscaler, deployment, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
HALF = pd.DataFrame({"workload": ["db"], "cpu": "500m", "memory": "512Mi"})
POD = "db-5c8d7-bcdf4"


def result_of(objects, usage=HALF, exclude=(), **rule):
    baseline = k8slab.ClusterWhatIf([node("ash"), *objects], progress=False)._baseline()
    return resized(baseline, usage, SizingRule.of(**rule), exclude)


def reasons(*arguments, **settings):
    return result_of(*arguments, **settings).left_alone["reason"].tolist()


def database(spec=None, **fields):
    return running("StatefulSet", "db", ["ash"], spec, **fields)


@pytest.mark.long
def test_workload_of_an_operator_keeps_its_requests_and_its_nodes():
    objects = running("StatefulSet", "db", "ab", pod_spec("3"))
    objects[0]["metadata"]["ownerReferences"] = [{"kind": "Database", "name": "db", "controller": True}]
    plan = k8slab.ClusterWhatIf([*map(node, "ab"), *objects], progress=False).consolidate(requests=HALF, effort=0.05)
    assert (plan.drainable, plan.commands, plan.left_alone["cpu_milli"].tolist()) == ([], [], [500])
    assert "default/db (owned by a controller)" in plan.text


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("objects", "reason"),
    [
        (database(updateStrategy={"rollingUpdate": {"partition": 1}}), "no automatic rollout"),
        (running("Deployment", "db", ["ash"], paused=True), "no automatic rollout"),
        (database(pod_spec(resources={"requests": {"cpu": "1", "memory": "1Gi"}})), "pod-level request"),
        ([database()[0], database(pod_spec("2"))[1]], "pods differ from the template"),
        ([*database(), budget("db", maxUnavailable=0)], "disruption budget"),
        (
            [*database(), api_object("VerticalPodAutoscaler", targetRef={"kind": "StatefulSet", "name": "db"}).content],
            "set by a VPA",
        ),
        (running("Deployment", "db", ["ash"], pod_spec("3600m")), "no room for the rollout"),
    ],
)
def test_request_that_the_commands_do_not_reach_gets_no_patch(objects, reason):
    result = result_of(objects)
    assert (result.steps, result.left_alone["reason"].tolist()) == ((), [reason])


@pytest.mark.long
@pytest.mark.parametrize(("margin", "patches"), [(0, 1), (0.15, 0)])
def test_request_must_fit_a_node(margin, patches):
    assert len(result_of(database(), HALF.assign(cpu="3700m"), margin=margin).steps) == patches


@pytest.mark.long
def test_request_that_fits_no_node_is_named_but_not_printed():
    cluster = k8slab.ClusterWhatIf([node("ash"), *database()], progress=False)
    plan = cluster.consolidate(requests=HALF.assign(cpu="4001m"), effort=0.01)
    assert "default/db (fits no node)" in plan.text
    assert plan.left_alone["cpu_milli"].tolist() == [4001]
    assert "4001" not in str([plan.commands, *sections(plan)])


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("question", ["consolidate", "cheapest_nodes"])
@pytest.mark.parametrize(("cpu", "gains_nothing"), [("1", True), ("3", False)])
def test_opening_says_if_the_current_requests_save_as_much(question, cpu, gains_nothing):
    """One of three nodes is empty. The two pods share a node of 4 cores if each requests at most 2."""
    nodes = [node(name, labels={"node.kubernetes.io/instance-type": "four"}) for name in "abc"]
    types = InstanceCatalogue([InstanceType(name="four", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1)])
    cluster = k8slab.ClusterWhatIf([*nodes, *running("StatefulSet", "db", "ab", pod_spec(cpu))], progress=False)
    plan = getattr(cluster, question)(types, requests=HALF, effort=0.01)
    assert "saves 2.000" in plan.headline
    assert ("the same saving" in plan.text) == gains_nothing


@pytest.mark.long
def test_rollout_must_not_preempt():
    objects = [*database(pod_spec(priority=10)), live_pod("other", "ash", pod_spec("2"))]
    assert reasons(objects, HALF.assign(cpu="3")) == ["no room for the rollout"]


@pytest.mark.long
def test_rollout_comes_after_the_cut_that_makes_room_for_it():
    objects = [*running("Deployment", "api", ["ash"]), *database(pod_spec("3"))]
    result = result_of(objects, pd.DataFrame({"workload": ["api", "db"], "cpu": "500m"}))
    assert [step.patch["metadata"]["name"] for step in result.steps] == ["db", "api"]


@pytest.mark.long
def test_pods_of_a_replica_set_are_replaced_by_the_script():
    result = result_of(
        running("ReplicaSet", "db", ["ash"], pod_spec(volumes=[{"name": "tmp", "emptyDir": {}}]), replicas=1)
    )
    assert [line.split()[1] for line in result.steps[0].lines()] == ["patch", "delete", "wait"]
    disruptions = result.baseline.disruptions()
    assert disruptions.outages == disruptions.local_data == {"default/db"}


@pytest.mark.long
@pytest.mark.parametrize(("steps", "is_short"), [([18, 19], True), ([0], True), ([0, 1, 19], True), (range(4), False)])
def test_samples_must_cover_a_fifth_of_the_history(steps, is_short):
    values = [0.002 if step in steps else None for step in range(20)]
    usage = {"cpu": [series(values, pod=POD), series([0.5] * 20, pod="web-5c8d7-bcdf4")]}
    assert reasons([*deployment("db"), *deployment("web")], usage) == ["short history"] * is_short


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "reason", "memory"),
    [("lastState", "OOMKilled", GIB), ("state", "OOMKilled", GIB), ("lastState", "Error", 512 * MIB)],
)
def test_oom_kill_in_any_pod_keeps_only_the_memory(field, reason, memory, tmp_path):
    objects = [node("ash"), *deployment("db", ["ash", "ash"])]
    objects[-1]["status"]["containerStatuses"] = [{"name": "main", field: {"terminated": {"reason": reason}}}]
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": objects}))
    result = resized(k8slab.ClusterWhatIf(tmp_path / "dump.json", progress=False)._baseline(), HALF)
    assert result.frame[["cpu_milli", "memory_bytes"]].to_numpy().tolist() == [[500, memory]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("resource", "most", "margin", "expected"),
    [
        ("cpu", 2, 0, [1000, 512 * MIB]),
        ("cpu", 3, 0, [500, 512 * MIB]),
        ("cpu", 1, 0, [500, 512 * MIB]),
        ("memory", 20, 0, [500, GIB]),
        ("memory", 20, 0.5, [750, 768 * MIB]),
    ],
)
def test_cut_must_not_hold_an_hpa_at_its_maximum(resource, most, margin, expected):
    """At 100% of its request and a target of 80%, one pod becomes two. More pods do not lower the memory of each."""
    hpa = autoscaler("db", 1, most, target=80, current=None)
    hpa["spec"]["metrics"][0]["resource"]["name"] = resource
    frame = result_of([*deployment("db"), hpa], margin=margin).frame
    assert frame[["cpu_milli", "memory_bytes"]].to_numpy().tolist() == [expected]


@pytest.mark.parametrize("exclude", ["db", "default/*", ["db, default/db"]])
def test_excluded_workload_keeps_its_requests(exclude):
    assert reasons(database(), exclude=exclude) == ["excluded"]


def test_exclusion_of_an_unknown_workload_is_an_error():
    with pytest.raises(InputError, match="shop/db"):
        reasons(database(), exclude="shop/db")

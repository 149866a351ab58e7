"""The rows of pods, workloads and nodes that the comparison of two runs gives."""

import pandas as pd
import pytest

from k8slab.operations.what_if.findings.simulated_change import Harm
from k8slab.operations.what_if.outcomes import Comparison, pods_of
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.operations.what_if.rollouts import as_table
from k8slab.operations.what_if.tables import WorkloadRow, node_table, with_lowest_ready, workload_table
from k8slab.operations.what_if.untouched import untouched_rows
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running
from tests.support.kubernetes.steady_states import baseline_of, settled

SMALL = pod_spec("0")


def runs(objects, **change):
    baseline = baseline_of(*objects)
    return baseline.steady_state(), settled(baseline, **change)


def short(name):
    return name.removeprefix("default/")


def summarized(outcomes):
    return [(short(item.workload or item.pod), item.outcome, item.from_node, *item.reason.causes) for item in outcomes]


def untouched(before, after):
    return {short(after.world.state.pod_name(row)) for row in untouched_rows(before, after).tolist()}


def workload_rows(comparison, before, after):
    """Return the running pods before and after, the ready pods before, at least and after, and the outage."""
    table = workload_table(comparison.outcomes(), comparison, before, after, as_table())
    assert (table["outage"].dtype, table["min_ready"].dtype) == (bool, "int64")
    return [[short(name), *rest] for name, *rest in table.drop(columns=["rollout", "running_old"]).to_numpy().tolist()]


def node_rows(before, after):
    columns = ["node", "zone", "status", "before_cpu_milli", "after_cpu_milli", "was_schedulable"]
    return node_table(before, after)[columns].to_numpy().tolist()


@pytest.mark.long
def test_drain_moves_blocks_or_deletes_each_pod_of_its_node_except_daemons():
    tolerant = pod_spec("0", nodeSelector={"kubernetes.io/hostname": "a"}, tolerations=[{"operator": "Exists"}])
    scratch = pod_spec("0", volumes=[{"name": "data", "emptyDir": {}}])
    objects = [
        node("a"),
        node("b", "b"),
        *running("StatefulSet", "returns", "a", tolerant),
        *running("DaemonSet", "agent", "ab", scratch),
        *running("Deployment", "cache", "ab", scratch),
        *running("Deployment", "held", "a"),
        budget("held", maxUnavailable=0),
        live_pod("bare", "a"),
        live_pod("stays", "b"),
        live_pod("custom", "b", SMALL, ("Custom", "operator")),
    ]
    before, after = runs(objects, drain="a")
    comparison = Comparison(before, after)
    assert summarized(comparison.outcomes()) == [
        ("held", "blocked", "a", Cause.EVICTION_REFUSED),
        ("bare", "deleted", "a", Cause.NODE_DRAINED, Cause.NO_CONTROLLER_IN_DRAIN),
        ("cache", "moved", "a", Cause.NODE_DRAINED, Cause.LOSES_LOCAL_DATA),
        ("returns", "moved", "a", Cause.NODE_DRAINED, Cause.TOLERATES_CORDON),
    ]
    assert comparison.outcomes()[0].reason.budget == "default/held"
    assert comparison.pods_after["default/custom"].workload == "default/operator"
    assert comparison.touched_namespaces() == {"default"}
    assert untouched(before, after) == {"agent-0", "agent-1", "cache-5d9-1", "stays"}
    assert workload_rows(comparison, before, after) == [
        ["cache", 2, 2, 2, 1, 2, False],
        ["held", 1, 1, 1, 1, 1, False],
        ["returns", 1, 1, 1, 0, 1, True],
    ]
    assert node_rows(before, after) == [["a", "a", "drained", 2000, 1000, True], ["b", "b", "ready", 1000, 1000, True]]


def test_lost_node_keeps_the_pods_whose_controllers_or_tolerations_wait():
    once = pod_spec("0", restartPolicy="Never")
    objects = [
        node("a"),
        node("b", "b"),
        *running("DaemonSet", "agent", "ab", SMALL),
        *running("Job", "patient", "a", once, podReplacementPolicy="Failed"),
        *running("Job", "strict", "a", once, backoffLimit=0),
        *running("Deployment", "tolerant", "ab", pod_spec(tolerations=[{"operator": "Exists"}])),
        *running("StatefulSet", "db", "a"),
        live_pod("bare", "a"),
    ]
    before, after = runs(objects, lose_node="a")
    comparison = Comparison(before, after, Cause.NODE_LOST)
    assert summarized(comparison.outcomes()) == [
        ("db", "terminating", "a", Cause.STATEFUL_SET_AWAITS_KUBELET),
        ("patient", "terminating", "a", Cause.JOB_AWAITS_KUBELET),
        ("tolerant", "unreachable", "a", Cause.TOLERATES_UNREACHABLE),
        ("strict", "not created", "a", Cause.JOB_FAILED),
        ("bare", "deleted", "a", Cause.NODE_LOST, Cause.NO_CONTROLLER),
    ]
    # Jobs serve no requests, so they have no outage.
    assert workload_rows(comparison, before, after) == [
        ["db", 1, 0, 1, 0, 0, True],
        ["patient", 1, 0, 1, 0, 0, False],
        ["strict", 1, 0, 1, 0, 0, False],
        ["tolerant", 2, 1, 2, 1, 1, False],
    ]
    assert node_rows(before, after)[0] == ["a", "a", "lost", 3000, 0, True]
    assert "default/bare" not in pods_of(after)
    assert Comparison(after, after).outcomes() == []  # What fails without a change is not its effect.


@pytest.mark.long
def test_controllers_say_why_they_create_no_pod():
    full = quota({"pods": 0}) | {"metadata": {"name": "none", "namespace": "full"}}
    objects = [node("a"), full, *running("Deployment", "web", "aa")]
    objects += running("Deployment", "short", "a", namespace="full", replicas=2)
    manifests = [
        manifest("StatefulSet", "db", pod_spec("9"), replicas=3),
        manifest("DaemonSet", "agent", namespace="full"),
        manifest("Deployment", "web", replicas=1),
        named("Pod", spec=SMALL) | {"metadata": {"name": "bare", "namespace": "full"}},
    ]
    outcomes = Comparison(*runs(objects, apply=manifests)).outcomes()
    assert summarized(outcomes) == [
        ("db", "pending", "", Cause.PENDING),
        ("full/bare", "not created", "", Cause.ADMISSION_REFUSED),
        ("db", "not created", "", Cause.AWAITS_LOWER_ORDINALS),
        ("db", "not created", "", Cause.AWAITS_LOWER_ORDINALS),
        ("full/agent", "not created", "", Cause.ADMISSION_REFUSED),
        ("web", "deleted", "a", Cause.WORKLOAD_CHANGED),
    ]
    assert [bool(item.reason.quota) for item in outcomes] == [False, True, False, False, True, False]


@pytest.mark.long
def test_taint_and_preemption_move_pods_and_a_new_node_takes_a_pending_one():
    urgent = pod_spec("4", nodeSelector={"kubernetes.io/hostname": "b"}, priorityClassName="high")
    objects = [
        node("a"),
        node("b"),
        node("off", unschedulable=True),
        *running("Deployment", "web", "a"),
        *running("Deployment", "victim", "b"),
        live_pod("large", None, pod_spec("5")),
        live_pod("huge", None, pod_spec("9")),
    ]
    high = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 10}
    manifests = [node("new", "b", cpu="8"), high, manifest("Deployment", "urgent", urgent)]
    before, after = runs(objects, apply=manifests, taint={"a": "gpu:NoExecute"})
    assert summarized(Comparison(before, after).outcomes()) == [
        ("victim", "moved", "b", Cause.PREEMPTED),
        ("web", "moved", "a", Cause.NODE_TAINTED),
        ("large", "scheduled", "", Cause.WAS_PENDING),
        ("urgent", "scheduled", "", Cause.NEW_POD),
        ("huge", "already pending", "", Cause.PENDING),
    ]
    assert node_rows(before, after) == [
        ["a", "a", "ready", 1000, 0, True],
        ["b", "a", "ready", 1000, 4000, True],
        ["off", "a", "cordoned", 0, 0, False],
        ["new", "b", "added", 0, 7000, False],
    ]


def test_drain_of_an_unreachable_node_waits_for_all_pods_but_daemons():
    dead = node("a", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}])
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    objects = [dead, node("b"), *running("Deployment", "web", "a")]
    after = settled(baseline_of(*objects, *running("DaemonSet", "agent", "ab")), drain="a")
    assert summarized(Comparison(after, after).outcomes()) == [("web", "blocked", "a", Cause.DRAIN_AWAITS_KUBELET)]


@pytest.mark.parametrize(("before", "after", "share"), [(4, 1, 0.25), (0, 3, 1)])
def test_new_workload_has_lost_no_share_of_its_pods(before, after, share):
    assert WorkloadRow("web", before, after).remaining_share == share


def test_findings_can_only_lower_the_fewest_ready_pods():
    table = pd.DataFrame({"workload": ["cut", "low", "other"], "min_ready": [5, 2, 4]})
    harms = [Harm(name, 1, Reason(), min_ready=ready) for name, ready in [("cut", 1), ("low", 3), ("other", None)]]
    assert with_lowest_ready(table, harms)["min_ready"].tolist() == [1, 2, 4]

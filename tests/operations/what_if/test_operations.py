"""Cordons, taints, restarts, drains one by one, and the budgets that block drains."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputError, UnknownName
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.plan_text import caveat_notices

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node(name, labels={"pool": "old"}) for name in "abc"]


def what_if(*objects):
    return k8slab.ClusterWhatIf([*NODES, *objects])


@pytest.mark.long
def test_cordon_moves_nothing_but_keeps_new_pods_away():
    cluster = what_if(*running("Deployment", "web", ["a", "b"]))
    assert (cluster.cordon("a").ok, len(cluster.cordon("a").pods)) == (True, 0)
    answer = cluster.change(cordon=["a", "b"], apply=manifest("Deployment", "api", replicas=5))
    assert (answer.summary["scheduled"], answer.summary["pending"], answer.ok) == (4, 1, False)
    assert answer.nodes["status"].tolist() == ["cordoned", "cordoned", "ready"]


@pytest.mark.long
def test_no_execute_taint_evicts_regardless_of_budgets_once_tolerations_expire():
    def tolerating(**toleration):
        return pod_spec(tolerations=[{"key": "repair", "operator": "Exists", "effect": "NoExecute", **toleration}])

    cluster = what_if(
        *running("Deployment", "web", ["a"]),
        budget("web", minAvailable=1),
        *running("Deployment", "stays", ["a"], tolerating()),
        live_pod("late", "a", tolerating(tolerationSeconds=90_000)),
    )
    assert not len(cluster.taint("a", "repair=now:NoSchedule").pods)
    answer = cluster.taint("a", "repair=now:NoExecute")
    assert answer.pods[["pod", "outcome", "reason"]].to_numpy().tolist() == [
        ["default/late", "deleted", "node tainted; no controller recreates it"],
        ["default/web-5d9-0", "moved", "node tainted"],
    ]


@pytest.mark.long
def test_pods_that_are_evicted_again_and_again_are_not_ok():
    toleration = {"key": "repair", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3000}
    pinned = pod_spec(tolerations=[toleration], nodeSelector={"kubernetes.io/hostname": "a"})
    answer = what_if(*running("Deployment", "web", ["a"], pinned)).taint("a", "repair:NoExecute")
    assert (answer.ok, [notice.code for notice in answer.unevaluated]) == (False, ["not-settled"])


@pytest.mark.long
def test_removed_taint_lets_a_pending_pod_run():
    tainted = node("a", taints=[{"key": "gpu", "value": "yes", "effect": "NoSchedule"}])
    cluster = k8slab.ClusterWhatIf([tainted, live_pod("waiting", None)])
    assert cluster.taint("a", "gpu-").summary["scheduled"] == 1
    for text, message in (("other-", "has no taint"), ("gpu=yes", "expected KEY"), ("gpu:Never", "expected KEY")):
        with pytest.raises(InputError, match=message):
            cluster.taint("a", text)


@pytest.mark.long
def test_drain_by_label_spares_the_added_nodes():
    answer = what_if(*running("Deployment", "web", ["a", "b", "c"])).change(drain="pool=old", add_nodes=1)
    assert (answer.ok, set(answer.moved["to_node"])) == (True, {"new-node-0"})
    assert answer.nodes["status"].tolist() == ["drained"] * 3 + ["added"]


@pytest.mark.long
def test_drain_one_by_one_stops_at_the_first_blocked_node():
    web = [*running("Deployment", "web", ["a", "b", "c"], pod_spec("3")), budget("web", maxUnavailable=1)]
    answer = what_if(*web).drain("pool=old", one_by_one=True)
    assert (answer.ok, answer.stopped_at, answer.summary["stopped_at"]) == (False, "b", "b")
    assert answer.nodes["status"].tolist() == ["drained", "drained", "ready"]
    assert answer.pods[["outcome", "from_node"]].to_numpy().tolist() == [["pending", "a"], ["blocked", "b"]]
    assert answer.later_blockers["from_node"].tolist() == ["c"]
    in_place = what_if(*web).drain("pool=old", one_by_one=True, uncordon=True)
    assert (in_place.ok, len(in_place.moved), set(in_place.nodes["status"])) == (True, 3, {"ready"})
    assert not in_place.pods["reason"].str.contains("tolerates").any()


@pytest.mark.long
def test_unhealthy_node_without_its_taint_is_a_caveat():
    silent = node("silent")
    silent["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    cluster = k8slab.ClusterWhatIf([node("a"), silent, *running("Deployment", "web", ["a"])])
    for answer in (cluster.drain("a"), cluster.cordon("a")):
        assert not answer.unevaluated
        assert [notice.count for notice in caveat_notices(answer) if notice.code == "untainted-node"] == [1]


@pytest.mark.long
def test_accepted_blocker_leaves_the_later_drains_unevaluated():
    held = [*running("Deployment", "web", ["a"]), budget("web", maxUnavailable=0)]
    cluster = what_if(*held, *running("Deployment", "api", ["b"]))
    answer = cluster.change(drain=["a", "b"], one_by_one=True, fail_on="-blocked")
    assert answer.verdict == "not evaluated"
    assert [notice.code for notice in answer.unevaluated] == ["undrained-nodes"]
    assert cluster.change(drain=["b", "a"], one_by_one=True, fail_on="-blocked").verdict == "safe"


@pytest.mark.long
def test_drain_one_by_one_can_evict_a_pod_twice():
    nodes = [node("a"), node("b", cpu="8"), node("c", cpu="1")]
    cluster = k8slab.ClusterWhatIf([*nodes, *running("Job", "train", ["a"], backoffLimit=1)])
    assert cluster.drain(["a", "b"]).ok
    assert not cluster.drain(["a", "b"], one_by_one=True).ok
    assert cluster.change(cordon=["a", "b"], drain=["a", "b"], one_by_one=True).ok


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_replacement_that_returns_to_the_node_does_not_block_the_drain(kind):
    pinned = pod_spec(tolerations=[{"operator": "Exists"}], nodeSelector={"kubernetes.io/hostname": "a"})
    answer = what_if(*running(kind, "web", ["a"], pinned)).drain("a")
    assert (answer.ok, answer.pods[["outcome", "to_node"]].to_numpy().tolist()) == (True, [["moved", "a"]])
    assert "tolerates the cordon" in answer.pods["reason"].iloc[0]


@pytest.mark.long
def test_drain_of_an_unreachable_node_does_not_finish():
    down = node("down", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}])
    down["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    answer = what_if(down, *running("Deployment", "web", ["down"])).drain("down")
    assert (answer.ok, answer.summary["blocked"]) == (False, 1)


@pytest.mark.long
def test_drain_says_so_if_the_dump_has_no_budgets():
    web = running("Deployment", "web", ["a"])
    answer = what_if(*web).drain("a")
    assert (answer.ok, "no PodDisruptionBudget" in answer.text, answer.notices[-1].code) == (True, True, "no-budgets")
    assert "PodDisruptionBudget" not in what_if(*web, budget("web", maxUnavailable=1)).drain("a").text


def operator_pods():
    return [live_pod(f"db-{name}", name, owner=("Database", "db"), labels={"app": "db"}) for name in "ab"]


def finished_job_pod():
    pod = live_pod("migrate", "c", owner=("Job", "migrate"), labels={"app": "db"})
    return {**pod, "status": {"phase": "Succeeded"}}


SYNCED = {"expectedPods": 2, "disruptionsAllowed": 1}
FAILED = {"conditions": [{"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed"}]}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("objects", "spec", "status", "reason"),
    [
        (running("Job", "db", ["a", "b"], parallelism=2), {"maxUnavailable": 1}, {}, "Job db has no scale"),
        (running("Job", "db", ["a", "b"], parallelism=2), {"minAvailable": "50%"}, {}, "Job db has no scale"),
        (running("Job", "db", ["a", "b"], parallelism=2), {"minAvailable": 1}, {}, ""),
        ([*running("StatefulSet", "db", ["a", "b"]), finished_job_pod()], {"maxUnavailable": 1}, {}, "Job migrate"),
        (running("StatefulSet", "db", ["a", "b"]), {"maxUnavailable": 1}, FAILED, "its status is SyncFailed"),
        (operator_pods(), {"maxUnavailable": 1}, FAILED, "Database db has no scale"),
        (operator_pods(), {"maxUnavailable": 1}, {}, "Database db is not known to have a scale"),
        (operator_pods(), {"maxUnavailable": 1}, SYNCED, ""),
    ],
)
def test_budget_that_needs_a_missing_scale_subresource_allows_no_eviction(objects, spec, status, reason):
    answer = what_if(*objects, {**budget("db", **spec), "status": status}).drain("a")
    assert (answer.ok, answer.summary["blocked"]) == (not reason, bool(reason))
    assert reason in answer.pods["reason"].iloc[0]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize("stored", [dict, redact])
@pytest.mark.usefixtures("three_orders")
def test_restart_replaces_every_pod(kind, stored):
    answer = what_if(*map(stored, running(kind, "web", ["a", "b", "c"]))).restart(f"{kind.lower()}/web")
    assert (answer.ok, answer.rollouts[["rollout", "running_old"]].to_numpy().tolist()) == (True, [["complete", 0]])
    assert len(answer.moved) == (0 if kind == "StatefulSet" else 3)  # Its pods keep their names and nodes.


@pytest.mark.long
@pytest.mark.parametrize("uid", ["web", None])
def test_restart_without_room_for_a_surge_pod_is_stuck(uid):
    web = running("Deployment", "web", ["a", "b", "c"], pod_spec("3"))
    web[0]["metadata"]["uid"] = uid
    answer = what_if(*web).restart("web", namespace="default")
    assert (answer.ok, answer.stuck["workload"].tolist()) == (False, ["default/web"])


def test_restart_names_one_workload_that_is_not_paused():
    cluster = what_if(
        *running("Deployment", "web", ["a"]),
        *running("Deployment", "web", ["a"], namespace="shop"),
        *running("Deployment", "held", ["b"], paused=True),
    )
    for name, error, message in (
        ("web", InputError, "use one of default/web, shop/web"),
        ("sts/web", UnknownName, "sts/web"),
        ("held", InputError, "is paused"),
    ):
        with pytest.raises(error, match=message):
            cluster.restart(name)


@pytest.mark.long
@pytest.mark.parametrize("time_from", ["heartbeat", "snapshot"])
def test_age_of_a_system_pod_is_measured_from_the_time_of_the_dump(time_from):
    nodes, later = [node("a"), node("b")], "2026-01-20T00:00:00Z"
    system = live_pod("dns", "a", owner=("ReplicaSet", "dns"), namespace="kube-system")
    assert "a" not in k8slab.ClusterWhatIf([*nodes, system]).removable_nodes().removable
    annotations = {"k8slab.io/snapshot-format": "1"}
    if time_from == "heartbeat":
        nodes[0]["status"]["conditions"] = [{"type": "Ready", "status": "True", "lastHeartbeatTime": later}]
    else:
        annotations["k8slab.io/time"] = later
    dump = {"kind": "List", "items": [*map(redact, nodes), system], "metadata": {"annotations": annotations}}
    assert "a" in k8slab.ClusterWhatIf(dump).removable_nodes().removable

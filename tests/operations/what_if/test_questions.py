"""The six what-if questions, on recorded drains and on small clusters."""

import json
import lzma

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning, UnknownName
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running
from tests.support.paths import ROOT

NODES = [node("a1", "a"), node("b1", "b")]


def outcomes(answer):
    return {(row.pod or row.workload).removeprefix("default/"): row.outcome for row in answer.pods.itertuples()}


def recorded_drains():
    """Each case has a dump from Kubernetes 1.34.3, a node, and what `kubectl drain` of that node did."""
    content = lzma.decompress((ROOT / "tests" / "recorded" / "drains" / "drains.jsonl.xz").read_bytes())
    return [json.loads(line) for line in content.splitlines()]


@pytest.mark.long
def test_drains_match_those_recorded_from_kubernetes():
    cases = recorded_drains()
    assert {case["outcome"] for case in cases} == {"drained", "pending", "blocked"}
    for case in cases:
        answer = k8slab.ClusterWhatIf(case["dump"]).drain(case["node"])
        outcome = "blocked" if answer.summary["blocked"] else "pending" if len(answer.pending) else "drained"
        assert (outcome, answer.ok) == (case["outcome"], outcome == "drained"), case["node"]
        # A replacement's name is random, so compare the controllers.
        pending = sorted(name.removeprefix("default/").rpartition("-")[0] for name in answer.pending["pod"])
        assert pending == sorted(name.rpartition("-")[0] for name in case["pending"]), case["node"]


@pytest.mark.long
def test_drain_moves_what_fits_and_explains_the_rest():
    objects = [*NODES, *running("Deployment", "web", ["a1"] * 3 + ["b1"] * 2), live_pod("bare", "a1")]
    answer = k8slab.ClusterWhatIf([*objects, *running("DaemonSet", "agent", ["a1", "b1"], pod_spec("0"))]).drain("a1")
    assert outcomes(answer) == {"web-5d9-0": "moved", "web-5d9-1": "moved", "web-5d9-2": "pending", "bare": "deleted"}
    assert answer.pending["reason"].tolist() == [
        "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable."
    ]
    assert (set(answer.moved["to_node"]), answer.ok) == ({"b1"}, False)
    assert answer.workloads.to_numpy().tolist() == [["default/web", 5, 4, "complete", 0, 5, 2, 4, False]]
    assert answer.nodes[["status", "before_cpu_milli", "after_cpu_milli"]].to_numpy().tolist() == [
        ["drained", 4000, 0],
        ["ready", 2000, 4000],
    ]


@pytest.mark.long
def test_budget_slows_a_drain_and_blocks_it_once_a_replacement_is_pending():
    web = [*running("Deployment", "web", ["a1"] * 3), budget("web", maxUnavailable=1)]
    slow = k8slab.ClusterWhatIf([*NODES, *web]).drain("a1")
    assert (slow.ok, len(slow.moved), slow.settled_s) == (True, 3, 10)
    blocked = k8slab.ClusterWhatIf([node("a1"), node("b1", cpu="1"), *web]).drain("a1")
    assert sorted(blocked.pods["outcome"]) == ["blocked", "moved", "pending"]
    assert "budget default/web needs 2 healthy pods and has 2" in blocked.pods["reason"].tolist()


@pytest.mark.long
def test_pods_that_were_pending_already_do_not_fail_a_drain():
    answer = k8slab.ClusterWhatIf([*NODES, live_pod("huge", None, pod_spec("9"))]).drain(
        "topology.kubernetes.io/zone=a"
    )
    assert (outcomes(answer), answer.ok) == ({"huge": "already pending"}, True)


@pytest.mark.long
def test_questions_work_on_a_dump_of_only_nodes_and_pods():
    pods = [*running("Deployment", "web", ["a1"])[1:], *running("StatefulSet", "db", ["a1"])[1:]]
    with pytest.warns(InputWarning, match="The controllers of 2 pods are not in the input"):
        cluster = k8slab.ClusterWhatIf([*NODES, *pods])
    assert outcomes(cluster.drain("a1")) == {"web-5d9-0": "moved", "db-0": "moved"}
    assert outcomes(cluster.lose_zone("a")) == {"web-5d9-0": "moved", "db-0": "terminating"}


@pytest.mark.long
def test_zone_loss_ignores_budgets_and_respects_tolerations():
    def tolerating(**toleration):
        return pod_spec(tolerations=[{"key": "node.kubernetes.io/unreachable", "operator": "Exists", **toleration}])

    objects = [
        *NODES,
        *running("Deployment", "web", ["a1"]),
        budget("web", minAvailable=1),
        *running("StatefulSet", "db", ["a1"]),
        *running("Deployment", "forever", ["a1"], tolerating(effect="NoExecute")),
        *running("Deployment", "slow", ["a1"], tolerating(effect="NoExecute", tolerationSeconds=7200)),
    ]
    answer = k8slab.ClusterWhatIf(objects).lose_zone("a")
    assert outcomes(answer) == {
        "web-5d9-0": "moved",
        "db-0": "terminating",
        "forever-5d9-0": "unreachable",
        "slow-5d9-0": "moved",
    }
    assert 7200 < answer.settled_s < 7300
    assert "No pod of default/db and default/forever runs afterward." in answer.text


@pytest.mark.long
def test_eviction_fails_a_job_at_its_backoff_limit_unless_its_policy_ignores_disruptions():
    ignore = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
    strict = running("Job", "strict", ["a1"], backoffLimit=0)
    lenient = running("Job", "lenient", ["a1"], backoffLimit=0, podFailurePolicy=ignore)
    answer = k8slab.ClusterWhatIf([*NODES, *strict, *lenient]).drain("a1")
    assert outcomes(answer) == {"strict-0": "not created", "lenient-0": "moved"}


@pytest.mark.long
def test_pending_pod_that_fits_anyway_is_not_reported_as_moved():
    objects = [*NODES, *running("Deployment", "web", ["a1", "b1", None])]
    assert outcomes(k8slab.ClusterWhatIf(objects).add_nodes(1)) == {}


@pytest.mark.long
@pytest.mark.parametrize("marked_by", ["label", "taint"])
def test_added_node_is_a_copy_of_a_worker(marked_by):
    role, servers = "node-role.kubernetes.io/control-plane", [node("s1"), node("s2")]
    for server in servers:
        server["status"] = {"allocatable": {"cpu": "500m", "memory": "1Gi", "pods": "110"}}
        if marked_by == "label":
            server["metadata"]["labels"][role] = ""
        else:
            server["spec"] = {"taints": [{"key": role, "effect": "NoSchedule"}]}
    cluster = k8slab.ClusterWhatIf([*servers, node("a1"), *running("Deployment", "web", ["a1", None], pod_spec("3"))])
    assert (cluster.add_nodes(1).ok, cluster.add_nodes(1, "s1").ok) == (True, False)


@pytest.mark.long
def test_losing_the_only_zone_evicts_nothing():
    answer = k8slab.ClusterWhatIf([node("a1"), *running("Deployment", "web", ["a1"])]).lose_zone("a")
    assert answer.pods["reason"].tolist() == ["Kubernetes evicts no pods when all nodes are unreachable"]


@pytest.mark.long
def test_added_nodes_are_spread_over_zones_and_run_daemon_sets():
    agent = running("DaemonSet", "agent", ["a1", "b1"])
    cluster = k8slab.ClusterWhatIf(
        [*NODES, *agent, *running("Deployment", "web", ["a1", "b1", None, None], pod_spec("3"))]
    )
    one, two = cluster.add_nodes(1), cluster.add_nodes(2)
    assert (len(one.pending), one.ok, two.ok) == (1, False, True)
    added = two.nodes[two.nodes["status"] == "added"]
    assert added[["zone", "after_cpu_milli"]].to_numpy().tolist() == [["a", 4000], ["b", 4000]]


@pytest.mark.long
def test_added_node_has_the_devices_and_attach_limits_of_its_model():
    cluster = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot())
    assert cluster.drain("gpu-a0").pending["workload"].tolist() == ["default/infer"]
    assert cluster.change(drain="gpu-a0", add_nodes=1, like="gpu-a0").ok


@pytest.mark.long
def test_applied_manifest_rolls_out_preempts_and_leaves_pods_pending():
    cluster = k8slab.ClusterWhatIf([*NODES, *running("Deployment", "web", ["a1", "b1"], pod_spec("3"))])
    assert not len(cluster.apply(manifest("Deployment", "web", pod_spec("3"), replicas=2)).pods)
    # A rolling update needs four available pods before it deletes a running one.
    assert cluster.apply(manifest("Deployment", "web", pod_spec("2"), replicas=5)).stuck["running_old"].tolist() == [2]
    recreated = cluster.apply(manifest("Deployment", "web", pod_spec("2"), replicas=5, strategy={"type": "Recreate"}))
    assert sorted(recreated.pods["outcome"]) == ["moved", "moved", "pending", "scheduled", "scheduled"]
    assert list(outcomes(cluster.apply(manifest("Deployment", "web", pod_spec("3"), replicas=1))).values()) == [
        "deleted"
    ]
    high = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 10}
    urgent = cluster.apply([high, manifest("Deployment", "urgent", pod_spec("4", priorityClassName="high"))])
    assert urgent.pods[["workload", "outcome"]].to_numpy().tolist() == [
        ["default/web", "pending"],
        ["default/urgent", "scheduled"],
    ]
    assert urgent.pending["reason"].iloc[0].startswith("preempted; 0/2 nodes")


@pytest.mark.long
def test_applied_daemon_set_with_a_taken_host_port_stays_pending():
    spec = pod_spec("0")
    spec["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    answer = k8slab.ClusterWhatIf([*NODES, live_pod("proxy", "a1", spec)]).apply(manifest("DaemonSet", "ingress", spec))
    assert answer.pods[["outcome", "to_node"]].to_numpy().tolist() == [["pending", ""], ["scheduled", "b1"]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        (quota({"requests.cpu": "1"}), "exceeded quota"),
        (
            {
                "kind": "LimitRange",
                "metadata": {"name": "small"},
                "spec": {"limits": [{"type": "Container", "max": {"cpu": "1"}}]},
            },
            "LimitRange",
        ),
    ],
)
def test_admission_rejects_applied_pods(rule, reason):
    bare = {"kind": "Pod", "metadata": {"name": "bare"}, "spec": pod_spec("2")}
    answer = k8slab.ClusterWhatIf([*NODES, rule]).apply([manifest("Deployment", "web", pod_spec("2")), bare])
    assert (outcomes(answer), answer.ok) == ({"bare": "not created", "web": "not created"}, False)
    assert answer.pods["reason"].str.contains(reason).all()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_more_replicas_fill_the_free_capacity_without_preemption(kind):
    objects = [
        *NODES,
        *running(kind, "web", ["a1"], pod_spec("100m", priority=10)),
        live_pod("low", "b1", pod_spec("3")),
    ]
    for item in objects[:2]:
        item["status"]["allocatable"]["memory"] = "64Gi"
    cluster = k8slab.ClusterWhatIf(objects)
    answer = cluster.more_replicas("web")
    assert (answer.count, answer.nodes.to_numpy().tolist()) == (49, [["a1", 39], ["b1", 10]])
    assert answer.limit == "0/2 nodes are available: 2 Insufficient cpu."
    assert cluster.more_replicas("default/web", add_nodes=1).count == 89


def test_more_replicas_stop_at_a_quota():
    answer = k8slab.ClusterWhatIf([*NODES, *running("Deployment", "web", ["a1"]), quota({"pods": "3"})]).more_replicas(
        "deploy/web"
    )
    assert (answer.count, "exceeded quota" in answer.limit) == (2, True)


def test_removable_nodes_come_first_with_their_moves():
    answer = k8slab.ClusterWhatIf(
        [*NODES, live_pod("bare", "a1"), *running("Deployment", "web", ["b1"])]
    ).removable_nodes()
    assert (answer.removable, answer.nodes["reason"].tolist()) == (["b1"], ["", "NotReplicated"])
    assert answer.moves.to_numpy().tolist() == [["b1", "default/web-5d9-0", "a1"]]


def test_unknown_names_and_empty_questions_are_errors():
    web = [*running("Deployment", "web", ["a1"]), *running("Deployment", "web", ["a1"], namespace="test")]
    cluster = k8slab.ClusterWhatIf([*NODES, *web])
    for ask in (cluster.drain, cluster.lose_zone, cluster.more_replicas, lambda name: cluster.add_nodes(1, name)):
        with pytest.raises(UnknownName, match="'c'"):
            ask("c")
    with pytest.raises(InputError, match="use one of default/web, test/web"):
        cluster.more_replicas("web")
    with pytest.raises(InputError, match="no change is given"):
        cluster.drain([])

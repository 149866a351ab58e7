"""Rollouts, scale-down and Job policies in what-if answers."""

import copy

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import prune, redact
from k8slab.errors import InputError, InputWarning
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, node_of_version, pod_spec, quota, running

NAMES = ["a1", "b1", "c1"]
NODES = [node(name, name[0]) for name in NAMES]
APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
        ]
    }
}
WITH_NOTICES = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
DISRUPTED = [{"type": "DisruptionTarget"}]


def release(image="app:2", cpu="1", env=None, **spec):
    template = pod_spec(cpu, **spec)
    template["containers"][0] |= {"image": image, **({"env": [{"name": "MODE", "value": env}]} if env else {})}
    return template


def rollouts(answer, *columns):
    return answer.rollouts[["rollout", *columns]].to_numpy().tolist()


@pytest.mark.long
def test_stuck_rollout_names_its_cause_the_serving_pods_and_a_remedy_that_works():
    cluster = k8slab.ClusterWhatIf([*NODES, *running("Deployment", "web", NAMES, pod_spec(affinity=APART))])
    answer = cluster.apply(manifest("Deployment", "web", release(affinity=APART), replicas=3))
    assert not answer.ok
    assert answer.workloads.to_numpy().tolist() == [["default/web", 3, 3, "stuck", 3, 3, 3, 3, False]]
    assert answer.text.startswith("The rollout of default/web is stuck: a new pod stays Pending (0/3 nodes")
    assert "3 pods still serve: default/web-5d9-0, " in answer.text
    assert "The rollout finishes with maxUnavailable: 1." in answer.text
    strategy = {"rollingUpdate": {"maxUnavailable": 1}}
    fixed = cluster.apply(manifest("Deployment", "web", release(affinity=APART), replicas=3, strategy=strategy))
    assert fixed.ok
    assert rollouts(fixed, "running_old", "min_ready") == [["complete", 0, 2]]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_no_remedy_is_offered_for_pods_that_fit_nowhere(kind):
    cluster = k8slab.ClusterWhatIf([*NODES, *running(kind, "web", NAMES)])
    answer = cluster.apply(manifest(kind, "web", release(cpu="5")))
    assert rollouts(answer, "remedy") == [["stuck", ""]]
    assert "No tested change lets it finish." in answer.text


@pytest.mark.long
def test_one_more_node_is_the_remedy_if_no_strategy_helps():
    cluster = k8slab.ClusterWhatIf([NODES[0], *running("StatefulSet", "web", ["a1", "a1"], pod_spec("2"))])
    answer = cluster.apply(manifest("StatefulSet", "web", release(cpu="3")))
    assert rollouts(answer, "min_ready", "remedy") == [["stuck", 1, "1 more node"]]


@pytest.mark.long
def test_quota_without_room_for_a_surge_pod_stops_a_restart():
    cluster = k8slab.ClusterWhatIf([*NODES, *running("Deployment", "web", NAMES), quota({"requests.cpu": "3"})])
    answer = cluster.restart("web")
    assert not answer.ok
    assert not len(answer.pods)
    assert "exceeded quota" in answer.stuck["reason"].item()


@pytest.mark.long
def test_daemon_set_that_surges_onto_its_own_host_port_is_stuck():
    template, surge = pod_spec(), {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    template["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    cluster = k8slab.ClusterWhatIf([*NODES, *running("DaemonSet", "web", NAMES, template, updateStrategy=surge)])
    assert rollouts(cluster.restart("web"), "running_old", "remedy") == [
        ["stuck", 3, "maxSurge: 0 and maxUnavailable: 1"]
    ]


@pytest.mark.long
def test_daemon_set_leaves_the_nodes_that_its_new_template_excludes():
    cluster = k8slab.ClusterWhatIf([*NODES, *running("DaemonSet", "web", NAMES)])
    answer = cluster.apply(manifest("DaemonSet", "web", pod_spec(nodeSelector={"kubernetes.io/hostname": "a1"})))
    assert answer.workloads.to_numpy().tolist() == [["default/web", 3, 1, "complete", 0, 3, 0, 1, True]]


@pytest.mark.long
def test_rollout_waits_for_a_long_min_ready_seconds():
    cluster = k8slab.ClusterWhatIf([*NODES, *running("StatefulSet", "web", NAMES, minReadySeconds=3000)])
    assert rollouts(cluster.restart("web"), "min_ready") == [["complete", 2]]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("live", [True, False])
def test_workload_whose_pods_are_not_in_the_dump_is_rolled_out_too(live):
    web = manifest("Deployment", "web", pod_spec(affinity=APART), replicas=3)
    web["metadata"] |= {"uid": "web"} if live else {}
    cluster = k8slab.ClusterWhatIf([*NODES, web])
    assert rollouts(cluster.restart("web"), "running_old") == [["stuck", 3]]
    assert not cluster.apply(manifest("Deployment", "web", release(affinity=APART), replicas=3)).ok


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("shrink", [copy.deepcopy, prune, redact, lambda item: prune(redact(item))])
@pytest.mark.usefixtures("one_order")
def test_changes_to_dropped_fields_are_detected_in_snapshots(shrink):
    def web(env="a", checksum="1", cpu="1"):
        controller = manifest("Deployment", "web", release("app:1", cpu, env), replicas=3)
        controller["spec"]["template"]["metadata"]["annotations"] = {"checksum/config": checksum}
        return controller

    _, *pods = running("Deployment", "web", NAMES)
    live = web()
    live["metadata"]["uid"] = "web"
    live["spec"]["template"]["spec"] |= {"dnsPolicy": "ClusterFirst", "securityContext": {}}
    live["spec"]["template"]["spec"]["containers"][0] |= {"imagePullPolicy": "IfNotPresent"}
    cluster = k8slab.ClusterWhatIf([*NODES, shrink(live), *pods])
    changes = web(), web(cpu="1000m"), web(env="b"), web(env=None), web(checksum="2")
    assert [len(cluster.apply(change).rollouts) for change in changes] == [0, 0, 1, 1, 1]


def during_rollout(new_cpu):
    """Return a Deployment with three old pods and a pending new one, without its ReplicaSets."""
    _, *old = running("Deployment", "web", NAMES)
    controller, _ = running("Deployment", "web", [None], release(cpu=new_cpu), replicas=3)
    labels, later = {"app": "web", "pod-template-hash": "7f"}, "2030-01-01T00:00:00Z"
    new = live_pod("web-7f-0", None, release(cpu=new_cpu), ("ReplicaSet", "web-7f"), labels, started=later)
    return [*NODES, controller, *old, new]


@pytest.mark.long
def test_evicted_pod_of_a_stuck_rollout_returns_with_its_old_template():
    answer = k8slab.ClusterWhatIf(during_rollout("5")).drain("a1")
    assert answer.ok
    assert rollouts(answer, "is_new", "running_old") == [["stuck", False, 3]]
    assert len(answer.moved) == 1


def test_dump_taken_during_a_rollout_continues_it():
    run = k8slab.Simulation.from_kubernetes(during_rollout("2")).run("10m", progress=False)
    assert run.frames.rollouts[["state", "updated", "running_old"]].to_numpy().tolist() == [["complete", 3, 0]]


@pytest.mark.long
def test_reverting_a_stuck_rollout_keeps_the_old_pods_and_another_bad_release_is_not_ok():
    cluster = k8slab.ClusterWhatIf(during_rollout("5"))
    reverted = cluster.apply(manifest("Deployment", "web", replicas=3))
    assert reverted.pods[["pod", "outcome"]].to_numpy().tolist() == [["default/web-7f-0", "deleted"]]
    assert not cluster.apply(manifest("Deployment", "web", release(cpu="6"), replicas=3)).ok


@pytest.mark.long
def test_new_template_keeps_injected_sidecars_unless_it_opts_out():
    controller, *pods = running("Deployment", "web", NAMES, strategy={"type": "Recreate"})
    for pod in pods:
        sidecar = {"name": "proxy", "resources": {"requests": {"cpu": 2}}}
        pod["spec"]["containers"] = [*pod["spec"]["containers"], sidecar]
    with pytest.warns(InputWarning, match=r"injects the same sidecars .* \(proxy\)"):
        cluster = k8slab.ClusterWhatIf([*NODES, controller, *pods])
    change = manifest("Deployment", "web", release(), replicas=4, strategy={"type": "Recreate"})
    assert len(cluster.apply(change).pending) == 1
    change["spec"]["template"]["metadata"]["annotations"] = {"sidecar.istio.io/inject": "false"}
    assert cluster.apply(change).ok


@pytest.mark.long
def test_replacement_gets_the_defaults_of_the_current_limit_range():
    controller, pod = running("Deployment", "web", ["a1"])
    controller["spec"]["template"]["spec"] = {"containers": [{"name": "main", "image": "app:1"}]}
    limits = [{"type": "Container", "defaultRequest": {"cpu": "5"}}]
    limit_range = {"kind": "LimitRange", "metadata": {"name": "defaults"}, "spec": {"limits": limits}}
    answer = k8slab.ClusterWhatIf([*NODES, controller, pod, limit_range]).drain("a1")
    assert "Insufficient cpu" in answer.pending["reason"].item()


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_pods_stay_refused_if_the_dump_does_not_explain_a_replica_failure():
    controller, *pods = running("Deployment", "web", NAMES)
    controller["status"] = {"conditions": [{"type": "ReplicaFailure", "status": "True"}]}
    assert k8slab.ClusterWhatIf([*NODES, controller, *pods]).drain("a1").pods["outcome"].tolist() == ["not created"]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("kind", "key", "strategy", "message"),
    [
        ("Deployment", "strategy", {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "0%"}}, "both 0"),
        ("Deployment", "strategy", {"rollingUpdate": {"maxSurge": "many"}}, "maxSurge: 'many' is neither"),
        ("Deployment", "strategy", {"type": "OnDelete"}, "expected RollingUpdate or Recreate"),
        ("DaemonSet", "updateStrategy", {"rollingUpdate": {"maxSurge": 1}}, "needs maxUnavailable 0"),
    ],
)
def test_strategy_that_the_api_server_rejects_is_an_error(kind, key, strategy, message):
    with pytest.raises(InputError, match=message):
        k8slab.ClusterWhatIf(NODES).apply(manifest(kind, "web", **{key: strategy}))


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("doomed", range(3))
@pytest.mark.parametrize("rule", ["unready", "cost", "age"])
def test_scale_down_deletes_the_pod_that_the_replica_set_ranks_first(rule, doomed):
    controller, *pods = running("Deployment", "web", NAMES)
    if rule == "unready":
        pods[doomed]["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    elif rule == "cost":
        pods[doomed]["metadata"]["annotations"] = {"controller.kubernetes.io/pod-deletion-cost": "-1"}
    else:
        pods[doomed]["metadata"]["creationTimestamp"] = pods[doomed]["status"]["startTime"] = "2030-01-01T00:00:00Z"
    objects, smaller = [*NODES, controller, *pods], manifest("Deployment", "web", replicas=2)
    assert k8slab.ClusterWhatIf(objects).apply(smaller).pods["pod"].tolist() == [f"default/web-5d9-{doomed}"]
    placed = k8slab.Cluster.from_kubernetes([{"kind": "List", "items": objects}, {"kind": "List", "items": [smaller]}])
    assert set(placed.bound.names) == {f"default/web-5d9-{number}" for number in range(3) if number != doomed}


def job(**spec):
    return [*NODES, *running("Job", "train", ["a1", "b1"], **{"parallelism": 2, "completions": 4, **spec})]


def rules(action, **match):
    return {"podFailurePolicy": {"rules": [{"action": action, **match}]}}


@pytest.mark.long
@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({}, None),
        ({"backoffLimit": 0}, "backoffLimit"),
        ({"backoffLimit": 0, **rules("Ignore", onPodConditions=DISRUPTED)}, None),
        (rules("FailJob", onPodConditions=DISRUPTED), "podFailurePolicy"),
        (rules("FailJob", onExitCodes={"operator": "In", "values": [42]}), None),
        (rules("FailJob", onExitCodes={"operator": "NotIn", "values": [42]}), "podFailurePolicy"),
        ({"completionMode": "Indexed", "backoffLimitPerIndex": 0}, "backoffLimitPerIndex"),
        ({"completionMode": "Indexed", "backoffLimitPerIndex": 0, "maxFailedIndexes": 0}, "maxFailedIndexes"),
        ({"completionMode": "Indexed", "backoffLimitPerIndex": 1}, None),
        ({"activeDeadlineSeconds": 60}, None),
    ],
)
def test_drain_fails_a_job_as_its_policies_say(spec, reason):
    answer = k8slab.ClusterWhatIf(job(**spec)).drain("a1")
    assert answer.ok == (reason is None)
    assert all(reason in text for text in answer.failed["reason"])


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("spec", "outcome"),
    [
        ({}, "moved"),
        ({"podReplacementPolicy": "Failed"}, "terminating"),
        (rules("Ignore", onPodConditions=DISRUPTED), "terminating"),
    ],
)
def test_job_that_waits_for_failed_pods_hangs_when_a_zone_is_lost(spec, outcome):
    assert k8slab.ClusterWhatIf(job(**spec)).lose_zone("a").pods["outcome"].tolist() == [outcome]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_suspending_a_job_deletes_its_pods():
    answer = k8slab.ClusterWhatIf(job()).apply(manifest("Job", "train", parallelism=2, completions=4, suspend=True))
    assert answer.pods["outcome"].tolist() == ["deleted", "deleted"]


def test_job_ends_at_its_deadline_in_a_simulation():
    run = k8slab.Simulation.from_kubernetes(job(activeDeadlineSeconds=60)).run("1h", progress=False)
    assert run.frames.pods[["outcome", "ended_s"]].to_numpy().tolist() == [["removed", 60.0]] * 2


def with_unreachable_nodes(count, kind, **spec):
    """Return a cluster of five nodes, of which some are unreachable, with one pod of a workload on each."""
    nodes = [node_of_version(37, name) for name in "abcde"]
    controller, *pods = running(kind, "web", "abcde", **spec)
    taints = [{"key": "node.kubernetes.io/unreachable", "effect": effect} for effect in ("NoSchedule", "NoExecute")]
    for dead, pod in zip(nodes[:count], pods, strict=False):
        dead["spec"]["taints"] = taints
        dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
        pod["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
        if kind == "DaemonSet":
            pod["spec"]["tolerations"] = [{**taints[1], "operator": "Exists"}]
    return k8slab.ClusterWhatIf([*nodes, controller, *pods])


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2])
@WITH_NOTICES
def test_daemon_set_is_stuck_on_unreachable_nodes_until_max_unavailable_exceeds_them(count):
    answer = with_unreachable_nodes(count, "DaemonSet").restart("web")
    assert answer.verdict == "unsafe"
    assert rollouts(answer, "running_old", "remedy") == [["stuck", 5 - count, f"maxUnavailable: {count + 1}"]]
    assert "pod default/web-0 stays Terminating on the unreachable node a" in answer.text


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "spec", "ending"),
    [
        ("DaemonSet", {"updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}}, ["complete", 0]),
        ("Deployment", {}, ["complete", 0]),
        ("Deployment", {"strategy": {"type": "Recreate"}}, ["stuck", 0]),
        ("StatefulSet", {}, ["stuck", 4]),
        ("StatefulSet", {"podManagementPolicy": "Parallel"}, ["stuck", 4]),
    ],
)
@WITH_NOTICES
def test_effect_of_an_unreachable_node_depends_on_the_kind_and_the_strategy(kind, spec, ending):
    assert rollouts(with_unreachable_nodes(1, kind, **spec).restart("web"), "running_old") == [ending]


def stateful_cluster(minor, replicas, unready=(), policy="Parallel", **strategy):
    spec = {"podManagementPolicy": policy, "updateStrategy": strategy}
    controller, *pods = running("StatefulSet", "web", "a" * replicas, **spec)
    for ordinal in unready:
        pods[ordinal]["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    return k8slab.ClusterWhatIf([node_of_version(minor, cpu="16"), controller, *pods])


@pytest.mark.long
@pytest.mark.parametrize(
    ("minor", "policy", "strategy", "ending"),
    [
        (37, "Parallel", {}, ["complete", 1]),
        (38, "Parallel", {}, ["complete", 1]),
        (36, "Parallel", {}, ["complete", 0]),
        (0, "Parallel", {}, ["complete", 0]),
        (0, "Parallel", {"rollingUpdate": {"maxUnavailable": 1}}, ["complete", 1]),
        (37, "OrderedReady", {}, ["stuck", 1]),
        # The unready pod uses up the limit, and is either below the partition or would return with its old template.
        (37, "Parallel", {"rollingUpdate": {"partition": 1}}, ["stuck", 1]),
        (37, "Parallel", {"type": "RollingUpdate"}, ["stuck", 1]),
    ],
)
@WITH_NOTICES
def test_parallel_stateful_set_replaces_its_unready_pod_first_since_1_37(minor, policy, strategy, ending):
    answer = stateful_cluster(minor, 2, [0], policy, **strategy).restart("web")
    assert rollouts(answer, "min_ready") == [ending]


@pytest.mark.long
@pytest.mark.parametrize(("minor", "verdict", "min_ready"), [(37, "safe", 3), (0, "safe", 3), (36, "not evaluated", 4)])
@WITH_NOTICES
def test_max_unavailable_of_a_stateful_set_holds_since_1_37(minor, verdict, min_ready):
    answer = stateful_cluster(minor, 5, rollingUpdate={"maxUnavailable": "50%"}).restart("web")
    assert (answer.verdict, rollouts(answer, "min_ready")) == (verdict, [["complete", min_ready]])
    assert ("needs the feature gate MaxUnavailableStatefulSet" in answer.text) == (minor == 36)


@pytest.mark.long
def test_manifest_without_the_max_unavailable_that_1_37_fills_in_is_unchanged():
    cluster = stateful_cluster(37, 2, type="RollingUpdate", rollingUpdate={"partition": 0, "maxUnavailable": 1})
    answer = cluster.apply(manifest("StatefulSet", "web", replicas=2, podManagementPolicy="Parallel"))
    assert "unchanged-object" in [notice.code for notice in answer.notices]

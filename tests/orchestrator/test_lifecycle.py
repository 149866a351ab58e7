"""Applying, rolling out and deleting Deployments and nodes: in memory, on a database and on Raft."""

import copy
import logging
from contextlib import ExitStack
from dataclasses import replace

import pytest
import yaml

from k8slab import KubernetesOrchestrator, Node, NodeState
from k8slab.application.scheduling.pod_scheduler import LEAST_USED
from k8slab.domain.pod_autoscaling.horizontal.values import ScalingRules, with_defaults
from k8slab.domain.raft.errors import IncompatibleLog
from k8slab.errors import InputError, InputWarning, StateConflict, UnknownName
from k8slab.infrastructure import SqlStorage, VirtualClock
from k8slab.policies.plugins import NodeResourcesFit
from k8slab.simulation import HorizontalAutoscaler, Namespace, Quota
from tests.support.orchestrator.clusters import InMemory, OnRaft, OnSql, deployment, node
from tests.support.orchestrator.orchestrators import pod

OLD, NEW = pod("web"), replace(pod("web"), container_image="nginx:1.28")
GPU, OS = "nvidia.com/gpu", "kubernetes.io/os"
DURABLE = ["sqlite", pytest.param("postgres", marks=pytest.mark.servers), "raft"]
durable = pytest.mark.parametrize("start", DURABLE, indirect=True)


@pytest.fixture(params=["memory", *DURABLE])
def start(request, tmp_path, caplog):
    """Starts a cluster with the given arguments of an orchestrator."""

    def new_cluster(**options):
        if request.param in ("memory", "raft"):
            return (InMemory if request.param == "memory" else OnRaft)(**options)
        url = f"sqlite:///{tmp_path}/lab.db" if request.param == "sqlite" else request.getfixturevalue("postgres_url")
        return OnSql(stack.enter_context(SqlStorage(url)), **options)

    with ExitStack() as stack:
        yield new_cluster
    assert [record.message for record in caplog.get_records("call") if record.levelno >= logging.WARNING] == []


def images(cluster):
    return sorted(one.container_image for one in cluster.leader.pods.list_pods())


def nodes_of(cluster):
    return sorted(one.node_id for one in cluster.leader.pods.list_pods())


@pytest.mark.long
def test_rollout_keeps_its_limits_through_restarts(start):
    cluster = start()
    assert cluster.leader.apply("web", OLD, replicas=4, max_surge=1, max_unavailable=0) == "created"
    assert cluster.leader.rollout_status("web").state == "progressing"
    cluster.run(5)
    assert cluster.leader.apply("web", OLD) == "unchanged"
    assert cluster.leader.rollout_status("web")[:2] == ("complete", "1")
    assert cluster.leader.apply("web", NEW) == "configured"
    for step in range(14):
        if step in (0, 2):
            cluster.fail_over()
            assert cluster.leader.rollout_status("web").state == "progressing"
        cluster.run(5)
        status = cluster.leader.rollout_status("web")
        assert status.available >= 4
        assert status.updated + status.running_old <= 5
    assert (status.state, status.revision, status.min_ready) == ("complete", "2", 4)
    assert images(cluster) == ["nginx:1.28"] * 4
    assert cluster.leader.get_pod_status("web-7"), "exactly four pods were created"
    assert cluster.leader.apply("web", NEW, replicas=4) == "unchanged"


@pytest.mark.mostly_long
def test_stuck_rollout_is_rolled_back(start):
    cluster = start()
    cluster.leader.apply(deployment("web", replicas=2, progressDeadlineSeconds=20))
    cluster.run(5)
    with pytest.raises(StateConflict, match="no earlier revision"):
        cluster.leader.rollback("web")
    cluster.leader.apply(deployment("web", replicas=2, progressDeadlineSeconds=20, cpu=100))
    cluster.run(10)
    cluster.fail_over()
    cluster.run(25)
    assert cluster.leader.rollout_status("web")[:4] == ("stuck", "2", 1, 2)
    cluster.leader.rollback("web")
    cluster.run(10)
    assert cluster.leader.rollout_status("web")[:4] == ("complete", "1", 2, 0)
    assert [one.pod_id for one in cluster.leader.pods.list_pods()] == ["web-0", "web-1"]


@pytest.mark.mostly_long
def test_deleted_deployment_is_gone_and_its_name_is_free(start):
    cluster = start(policy="kube-default")
    cluster.leader.apply("web", OLD, replicas=2)
    cluster.leader.autoscale("web", HorizontalAutoscaler("web", 2, 4).hpa())
    cluster.leader.protect("web", "web", min_available=2)
    cluster.run(5)
    cluster.leader.delete("web")
    cluster.fail_over()
    leader = cluster.leader
    for call in (leader.delete, leader.rollback, leader.rollout_status, leader.autoscaler_conditions):
        with pytest.raises(UnknownName):
            call("web")
    with pytest.raises(UnknownName):
        leader.scale("web", 1)
    cluster.run(35)
    assert images(cluster) == []
    assert leader.apply("web", replace(NEW, namespace="other")) == "created"
    leader.protect("web", "web", min_available=0)
    cluster.run(5)
    assert [(one.pod_id, one.namespace) for one in leader.pods.list_pods()] == [("web-2", "other")]


@pytest.mark.mostly_long
def test_added_node_stays_ready_and_removed_node_loses_its_pods(start):
    cluster, big = start(), Node("big", "big", NodeState.READY, cpu_allocatable=64)
    assert [cluster.leader.add_node(big) for _ in range(2)] == ["created", "unchanged"]
    cluster.leader.apply("web", pod("web", cpu_request=20))
    assert cluster.leader.schedule_pod(pod("bare", cpu_request=20))
    cluster.fail_over()
    cluster.run(40)
    assert nodes_of(cluster) == ["big", "big"]
    cluster.leader.drain("node-1")
    assert cluster.leader.add_node(Node("node-1", "one", NodeState.READY, cpu_allocatable=64)) == "configured"
    cluster.leader.remove_node("big")
    cluster.run(5)
    assert (cluster.leader.get_node_status("big"), nodes_of(cluster)) == (None, ["", ""])
    with pytest.raises(UnknownName):
        cluster.leader.remove_node("big")
    assert cluster.leader.add_node(big, heartbeats=False) == "created"
    cluster.fail_over()
    cluster.run(5)
    assert nodes_of(cluster) == ["big", "big"]
    cluster.run(35)
    assert nodes_of(cluster) == ["", ""]


@pytest.mark.long
@pytest.mark.parametrize("policy", ["least-used", "kube-default"])
def test_manifests_give_pods_gpus_and_affinity(start, policy):
    quota = Namespace(name="default", quotas=[Quota(hard={f"requests.{GPU}": 8})])
    cluster = start(resources=[GPU], policy=policy, namespaces=[quota])
    apart = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
    manifests = [
        node("gpu-a", {GPU: 2}, pool="a"),
        node("gpu-b", {GPU: 2}, pool="b"),
        deployment("train", replicas=3, limits={GPU: 1}, pod={"nodeSelector": {"pool": "b", OS: "linux"}}),
        deployment(
            "web",
            replicas=6,
            pod={"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}},
        ),
    ]
    assert set(cluster.leader.apply(manifests).values()) == {"created"}
    cluster.run(5)
    cluster.fail_over()
    assert set(cluster.leader.apply(manifests).values()) == {"unchanged"}
    cluster.run(5)
    assert nodes_of(cluster) == ["", "", "gpu-a", "gpu-b", "gpu-b", "gpu-b", "node-1", "node-2", "node-3"]
    assert cluster.leader.quotas("default")[0].used == {f"requests.{GPU}": 3}
    assert cluster.leader.add_node(node("gpu-b", {GPU: 4}, pool="b")) == "configured"
    cluster.run(5)
    assert cluster.leader.rollout_status("train").state == "complete"


@pytest.mark.mostly_long
def test_shared_gpus_keep_their_devices(start):
    cluster = start(resources=["gpu"])
    shared = deployment("infer", replicas=3)
    shared["spec"]["template"]["metadata"]["annotations"] = {"alibabacloud.com/gpu-milli": "600"}
    cluster.leader.apply([node("gpus", {"alibabacloud.com/gpu-count": 2}), shared])
    cluster.run(5)
    cluster.leader.pods.delete_pod("infer-0")
    cluster.leader.scale("infer", 1)
    cluster.run(5)
    cluster.fail_over()
    cluster.run(5)
    assert cluster.leader.pods.state.node_devices.used[-1].tolist() == [0, 600]


@pytest.mark.long
@durable
def test_hpa_history_survives(start):
    cluster = start()

    def run(seconds, cpu):
        for _ in range(seconds // 5):
            for one in cluster.leader.pods.list_pods():
                cluster.leader.metrics.report_usage(one.pod_id, cpu=cpu, memory=1)
            cluster.run(5)
        return len(images(cluster))

    cluster.leader.apply("web", OLD, replicas=4)
    behavior = with_defaults(None, ScalingRules(stabilization_window_seconds=90))
    cluster.leader.autoscale("web", replace(HorizontalAutoscaler("web", 1, 4).hpa(), behavior=behavior))
    assert run(60, cpu=0.01) == 4
    conditions = cluster.leader.autoscaler_conditions("web")
    cluster.fail_over()
    assert cluster.leader.autoscaler_conditions("web") == conditions
    # Without its history, the autoscaler would wait for another whole window of 90 s.
    assert run(50, cpu=0.01) == 1


@pytest.mark.long
def test_start_up_script_can_run_again(tmp_path):
    outcomes = []
    for _ in range(2):
        with KubernetesOrchestrator(storage=SqlStorage(f"sqlite:///{tmp_path}/lab.db"), clock=VirtualClock()) as lab:
            outcomes += [lab.add_node(Node("big", "big", NodeState.READY)), lab.apply("web", OLD, replicas=2)]
            lab.autoscale("web", HorizontalAutoscaler("web", 2, 4).hpa())
            lab.protect("web", "web", min_available=1)
            lab.heal_as_kubernetes()
            lab.step()
            with pytest.raises(InputError, match=r"two workloads are named 'web'.* Use apply\(\)"):
                lab.deploy("web", OLD)
    assert outcomes == ["created", "created", "unchanged", "unchanged"]


@pytest.mark.long
def test_database_remembers_its_resources(tmp_path):
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage:
        earlier = KubernetesOrchestrator(storage=storage, clock=VirtualClock())
        OnSql(storage, resources=[GPU]).leader.add_node(node("gpus", {GPU: 2}))
        assert OnSql(storage).leader.pods.state.allocatable[3].tolist() == [0, 0, 0, 2]
        assert storage.nodes.get_node("gpus")
        with pytest.raises(InputError, match=rf"'gpus' has {GPU}, which this orchestrator does not track"):
            earlier.get_node_status("gpus")


def test_raft_member_with_other_resources_serves_nothing():
    trio = OnRaft(resources=[GPU]).trio
    trio.run(5)
    trio.kill("a")
    trio.options["resources"] = []
    trio.start("a")
    with pytest.raises(IncompatibleLog, match=rf"resources=\['{GPU}'\]"):
        trio.run(1)
    with pytest.raises(IncompatibleLog):
        trio.members["a"].get_cluster_stats()


@pytest.mark.long
def test_file_is_applied_and_any_change_of_its_template_is_rolled_out(tmp_path):
    cluster, file, web = InMemory(priority_classes={"high": 7}), tmp_path / "web.yaml", deployment("web", replicas=2)
    web["spec"]["template"]["spec"]["priorityClassName"] = "high"
    budget = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web"},
        "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}},
    }
    file.write_text(yaml.safe_dump_all([web, budget]))
    assert cluster.leader.apply(file) == {"Deployment/web": "created", "PodDisruptionBudget/web": "created"}
    cluster.run(5)
    assert cluster.leader.get_pod_status("web-0").priority == 7
    assert not cluster.leader.evict("web-0")
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "MODE", "value": "fast"}]
    assert list(cluster.leader.apply([web, budget]).values()) == ["configured", "unchanged"]
    cluster.run(60)
    assert cluster.leader.rollout_status("web")[:2] == ("complete", "2")
    assert cluster.leader.apply("copy", web, replicas=1) == "created"


def changed(manifest, **fields):
    return {**copy.deepcopy(manifest), **fields}


@pytest.mark.parametrize(
    ("manifest", "message"),
    [
        (deployment("b", limits={GPU: 1}), rf"Create it with resources=\['{GPU}'\]"),
        (deployment("b", pod={"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}), "claims"),
        (deployment("b", pod={"schedulingGates": [{"name": "wait"}]}), "scheduling gates"),
        (deployment("b", pod={"nodeSelector": {"a": "b"}}), "lacks the filter NodeAffinity"),
        (deployment("b", pod={"containers": []}), "containers"),
        (deployment("b", replicas=-1), "replicas"),
        (deployment("b", strategy={"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 0}}), "both 0"),
        (changed(deployment("b"), kind="StatefulSet"), "only workloads of an orchestrator are Deployments"),
        (changed(deployment("a"), metadata={"name": "a", "namespace": "other"}), "unique across namespaces"),
        (changed(deployment("web"), metadata={"name": "web", "namespace": "other"}), "namespace cannot be changed"),
        (changed(node("n"), status={}), "expected cpu and memory"),
    ],
)
def test_unsupported_manifest_applies_nothing(manifest, message):
    lab = InMemory(policy=replace(LEAST_USED, filters=(NodeResourcesFit(),))).leader
    lab.apply("web", OLD)
    with pytest.raises(InputError, match=message):
        lab.apply([deployment("a"), manifest])
    with pytest.raises(UnknownName):
        lab.rollout_status("a")


def test_ignored_parts_of_manifests_are_named():
    preferred = [{"weight": 1, "preference": {"matchExpressions": [{"key": "a", "operator": "Exists"}]}}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}, "spec": {}}
    with pytest.warns(InputWarning, match=rf"ignores .*front.*NodeAffinity preferences .*the nodes' {GPU}"):
        InMemory().leader.apply([deployment("web", pod={"affinity": affinity}), service, node("n", {GPU: 1})])


@pytest.mark.parametrize(
    "call",
    [
        lambda lab: lab.apply(OLD),
        lambda lab: lab.apply("web", replicas=2),
        lambda lab: lab.apply("web", OLD, replicas=1.5),
        lambda lab: lab.apply("web", OLD, max_surge="many"),
        lambda lab: lab.apply("web", node("n")),
        lambda lab: lab.add_node(deployment("web")),
        lambda lab: KubernetesOrchestrator(clock=lab.clock, resources=["gpus"]),
    ],
)
def test_invalid_arguments_are_rejected(call):
    with pytest.raises(InputError):
        call(InMemory().leader)

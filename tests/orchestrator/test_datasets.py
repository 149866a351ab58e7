"""An orchestrator that starts from a `Cluster`, and schedules a `Workload` in one call."""

from contextlib import ExitStack
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, KubernetesOrchestrator, Pod, PodPhase, Workload
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.job_columns import GANG
from k8slab.domain.cluster.pod_spec import HostPort, PodSpec
from k8slab.domain.instants import from_ns
from k8slab.errors import AdmissionRefused, InputError, InputWarning
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository, SqlStorage, VirtualClock
from k8slab.policies.sampling import Sampling
from k8slab.simulation import Namespace, Quota
from tests.support.orchestrator.clusters import InMemory, OnRaft, OnSql, deployment
from tests.support.orchestrator.durable import pod
from tests.support.orchestrator.orchestrators import replicated_state

GPU = "nvidia.com/gpu"
NODES = Cluster.from_frame({"node": ["a", "b", "c"], "cpu": [4, 8, 8], "memory": ["16Gi"] * 3, GPU: [0, 2, 0]})
RUNNING = Workload.from_frame({"pod": ["db", "train"], "cpu": [2, 1], "memory": ["1Gi"] * 2, GPU: [0, 1]})
CLUSTER = replace(NODES, bound=RUNNING.with_schema(NODES.schema), bound_node=np.array([0, 1]))
PLAIN = Cluster.from_frame({"node": list("abcde"), "cpu": [4, 8, 8, 8, 4], "memory": ["16Gi"] * 5})


def nodes_by_pod(service):
    return {one.pod_id: one.node_id for one in service.pods.list_pods()}


def workload(count, seed=0):
    rng = np.random.default_rng(seed)
    cpu, priority = rng.choice([0.25, 1, 3, 7], count), rng.integers(3, size=count)
    return Workload.from_frame(
        {"pod": [f"p{n}" for n in range(count)], "cpu": cpu, "memory": ["512Mi"] * count, "priority": priority}
    )


def as_pods(pods):
    amounts = zip(pods.names, pods.requests[:, 0].tolist(), pods.priority.tolist(), strict=True)
    return [
        Pod(name, name, "default", "", PodPhase.PENDING, "", 1, milli / 1000, 512, milli / 1000, 512, priority=priority)
        for name, milli, priority in amounts
    ]


@pytest.fixture(
    params=["memory", pytest.param("sql", marks=pytest.mark.long), pytest.param("raft", marks=pytest.mark.long)]
)
def start(request, tmp_path):
    """Return a function that starts an orchestrator in one of its three modes."""
    with ExitStack() as stack:
        if request.param == "sql":
            storage = SqlStorage(f"sqlite:///{tmp_path}/lab.db")
            stack.callback(storage.close)
            yield lambda **options: OnSql(storage, **options)
        else:
            yield InMemory if request.param == "memory" else OnRaft


def test_cluster_replaces_the_default_nodes_and_its_nodes_stay_healthy(start):
    lab = start(cluster=CLUSTER)
    lab.run(60)
    assert nodes_by_pod(lab.leader) == {"db": "a", "train": "b"}
    assert lab.leader.frames.nodes.set_index("node")["state"].to_dict() == dict.fromkeys("abc", "ready")
    more = Workload.from_frame({"pod": ["g1", "g2"], "cpu": [1, 1], "memory": ["1Gi"] * 2, GPU: [1, 1]})
    assert lab.leader.schedule_workload(more).tolist() == [True, False]  # `train` holds the other GPU.


def test_restart_keeps_the_stored_data_instead_of_the_cluster(start):
    lab = start(cluster=CLUSTER)
    lab.leader.pods.delete_pod("db")
    lab.leader.remove_node("c")
    lab.run(15)
    lab.fail_over()
    lab.run(60)
    assert nodes_by_pod(lab.leader) == {"train": "b"}
    assert [(node.node_id, node.state.value) for node in lab.leader.nodes.list_nodes()] == [
        ("a", "ready"),
        ("b", "ready"),
    ]


@pytest.mark.long
def test_workload_has_the_outcome_of_each_pod_in_turn_in_every_mode(start):
    pods = workload(30)
    single = KubernetesOrchestrator(cluster=PLAIN, clock=VirtualClock())
    expected = [single.schedule_pod(one) for one in as_pods(pods)]
    assert 5 < sum(expected) < 30
    lab = start(cluster=PLAIN)
    assert lab.leader.schedule_workload(pods).tolist() == expected
    lab.fail_over()
    lab.run(15)
    assert nodes_by_pod(lab.leader) == nodes_by_pod(single)
    assert lab.leader.schedule_workload(pods).tolist() == expected  # A repetition moves nothing.
    assert nodes_by_pod(lab.leader) == nodes_by_pod(single)


@pytest.mark.long
def test_members_hold_the_same_state_after_a_workload():
    lab = OnRaft(cluster=Cluster.synthetic(20))  # Enough nodes to share one command for their heartbeats.
    lab.leader.schedule_workload(workload(10))
    lab.run(10)
    lab.fail_over()
    lab.run(10)
    first, *others = (replicated_state(member)["ClusterState"] for member in lab.trio.members.values())
    assert others == [first, first]
    assert {node.last_heartbeat for node in lab.leader.nodes.list_nodes()} == {from_ns(lab.trio.clock.now())}
    assert len({repr(member.nodes.list_nodes()) for member in lab.trio.members.values()}) == 1


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("policy", ["kube-default", "best-fit", "random", "sampling"])
def test_workload_has_the_outcome_of_each_pod_in_turn_under_other_policies(policy):
    """These have random ties, preempt, or resume their search where the last one ended."""
    cluster, pods = PLAIN, workload(40, seed=1)
    if policy == "sampling":
        cluster = Cluster.from_frame({"node": [f"n{n}" for n in range(130)], "cpu": [4] * 130, "memory": ["4Gi"] * 130})
        policy = replace(k8slab.policy("kube-default"), sampling=Sampling())
    single, batch = (KubernetesOrchestrator(cluster=cluster, policy=policy, clock=VirtualClock()) for _ in range(2))
    assert batch.schedule_workload(pods).tolist() == [single.schedule_pod(one) for one in as_pods(pods)]
    for service in (single, batch):
        service.run(40)
    assert nodes_by_pod(batch) == nodes_by_pod(single)
    assert batch.get_healing_events() == single.get_healing_events()


@pytest.mark.long
@pytest.mark.parametrize(("name", "has_target"), [("fgd", True), ("fgd", False), ("fgd-gpu-clustering", False)])
def test_gpu_workload_has_the_outcome_of_each_pod_in_turn(name, has_target):
    draw = np.random.default_rng(0)
    cluster = Cluster.from_frame({"node": list("abcde"), "cpu": 16, "memory": "8Gi", "gpu": [2, 4, 1, 8, 2]})
    sizes = {"cpu": draw.integers(1, 4, 50), "gpu_milli": draw.choice([0, 200, 300, 700, 1000, 2000], 50)}
    pods = Workload.from_frame({"pod": [f"p{n}" for n in range(50)], "memory": "1Mi", **sizes})
    policy = k8slab.policy(name, typical=pods) if has_target else name
    single, batch = (KubernetesOrchestrator(cluster=cluster, policy=policy, clock=VirtualClock()) for _ in range(2))
    is_bound = [single.schedule_workload(pods.take(np.array([n]))).item() for n in range(50)]
    assert batch.schedule_workload(pods).tolist() == is_bound != sorted(is_bound, reverse=True)
    assert nodes_by_pod(batch) == nodes_by_pod(single)
    if policy != "fgd":  # Its target workload changes with the pods.
        assert [(use.path, use.attempts) for use in batch.scheduler.placement_paths] == [("scan", 50)]


@pytest.mark.long
@pytest.mark.parametrize(("earlier_gpus", "node"), [(1, "used"), (0.3, "idle")])
def test_fgd_keeps_room_for_the_pods_that_it_has_seen(earlier_gpus, node):
    nodes = Cluster.from_frame({"node": ["idle", "used", "full"], "cpu": 8, "memory": "8Gi", "gpu": [1, 1, 8]})
    sizes = [0.3, *[earlier_gpus] * 8]
    running = Workload.from_frame({"pod": list("abcdefghi"), "cpu": 1, "memory": "1Gi", "gpu": sizes})
    cluster = replace(nodes, bound=running, bound_node=np.array([1, *[2] * 8]))
    service = KubernetesOrchestrator(cluster=cluster, policy="fgd", clock=VirtualClock())
    service.schedule_workload(Workload.from_frame({"pod": ["new"], "cpu": 1, "memory": "1Gi", "gpu": 0.45}))
    assert nodes_by_pod(service)["new"] == node


def test_workload_keeps_its_constraints():
    service = KubernetesOrchestrator(cluster=PLAIN, clock=VirtualClock())
    pods = Workload.of(
        [f"p{n}" for n in range(6)], [[1, 1, 1]] * 6, specs=Codes.constant(PodSpec(ports=(HostPort(80),)), 6)
    )
    assert service.schedule_workload(pods).tolist() == [True] * 5 + [False]
    assert sorted(nodes_by_pod(service).values()) == list("abcde")


@pytest.mark.long
def test_quota_rejects_the_same_pods_and_the_others_are_scheduled():
    namespaces = [Namespace(name="default", quotas=[Quota(hard={"requests.cpu": "9"})])]
    single, batch = (KubernetesOrchestrator(cluster=CLUSTER, namespaces=namespaces, clock=VirtualClock()) for _ in "ab")
    expected = []
    for one in as_pods(workload(8)):
        try:
            expected.append(single.schedule_pod(one))
        except AdmissionRefused:
            expected.append(False)
    with pytest.warns(InputWarning, match=r"Admission rejected \d pods?\. The first: pod 'p\d' was rejected"):
        assert batch.schedule_workload(workload(8)).tolist() == expected
    assert batch.quotas("default") == single.quotas("default")
    assert batch.frames.pods["cpu_milli"].sum() <= 9000  # The cluster's running pods count too.


@pytest.mark.long
def test_own_repositories_take_a_cluster_once_and_a_workload():
    cluster = replace(PLAIN, bound=workload(1).take([0], Names(["old"])), bound_node=np.array([1]))
    options = {"pods": InMemoryPodRepository(), "nodes": InMemoryNodeRepository(), "clock": VirtualClock()}
    with pytest.warns(InputWarning, match="pod limits of nodes"):
        own = KubernetesOrchestrator(cluster=cluster, **options)
    default = KubernetesOrchestrator(cluster=cluster, clock=VirtualClock())
    assert own.schedule_workload(workload(8)).tolist() == default.schedule_workload(workload(8)).tolist()
    with pytest.warns(InputWarning):
        restarted = KubernetesOrchestrator(cluster=cluster, **options)
    restarted.run(40)
    assert nodes_by_pod(restarted) == nodes_by_pod(default)
    assert restarted.placement().requested()[:2].tolist() == default.placement().requested()[:2].tolist()
    with pytest.raises(InputError, match=r"nvidia\.com/gpu, which `Pod` and `Node` cannot express"):
        own.schedule_workload(RUNNING)


@pytest.mark.parametrize(
    ("pods", "message"),
    [
        (RUNNING, r"Create it with resources=\['nvidia.com/gpu'\]"),
        (replace(workload(2), specs=Codes.of([None, PodSpec(gates=("quota",))])), "pod 'p1' has scheduling gates"),
        (workload(2).with_arrays(cost=[1, 2]), "has the arrays cost"),
        (Workload.of(["p", "p"], [[1, 1, 1]] * 2), "two pods are named 'p'"),
        ([pod("p")], "has type list; expected a Workload"),
    ],
)
def test_unsupported_workload_is_refused_before_any_pod_is_scheduled(pods, message):
    service = KubernetesOrchestrator(clock=VirtualClock())
    with pytest.raises(InputError, match=message):
        service.schedule_workload(pods)
    assert service.pods.list_pods() == []


@pytest.mark.parametrize(
    ("cluster", "message"),
    [
        ("nodes.csv", "has type str; expected a Cluster"),
        (Cluster.of([], []), "has no nodes"),
        (PLAIN.with_arrays(price=range(5)), "has the arrays price"),
        (
            replace(CLUSTER, bound=replace(CLUSTER.bound, labels={GANG: Codes.of([None, "job"])})),
            "pod 'train' has a gang.* pass cluster.without_pods",
        ),
    ],
)
def test_unsupported_cluster_is_refused(cluster, message):
    with pytest.raises(InputError, match=message):
        KubernetesOrchestrator(cluster=cluster, clock=VirtualClock())


def test_ignored_parts_are_named():
    cluster = replace(CLUSTER, bound=replace(CLUSTER.bound, terminating=np.array([1, 0])))
    with pytest.warns(InputWarning, match="parts of the cluster: terminating pods"):
        service = KubernetesOrchestrator(cluster=cluster, clock=VirtualClock())
    assert nodes_by_pod(service) == {"train": "b"}
    with pytest.warns(InputWarning, match="arrival times and durations"):
        service.schedule_workload(workload(1).with_times([5]))


def test_deployment_skips_the_names_of_other_pods():
    service = KubernetesOrchestrator(clock=VirtualClock())
    service.schedule_pod(pod("web-1"))
    service.apply(deployment("web", replicas=3))
    service.step()
    assert list(nodes_by_pod(service)) == ["web-1", "web-0", "web-2", "web-3"]

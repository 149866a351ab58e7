"""The orchestrator's calls with its defaults and ten pods per node, against plain Python loops with the same rules."""

from dataclasses import replace
from statistics import median

import pytest

from benchmarks.figures import Headline, publish_against, publish_duration
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from k8slab import Cluster, KubernetesOrchestrator, Node, NodeState, Pod, PodPhase, Workload
from k8slab import simulation as sim
from k8slab.application import PodScheduler
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository, VirtualClock

MIB = 2**20
PEER = "A loop in plain Python"


def new_pod(name: str, cpu: float = 0.5, memory: float = 512) -> Pod:
    return Pod(name, name, "default", "", PodPhase.PENDING, "nginx", cpu_request=cpu, memory_request=memory)


def filled(nodes: int) -> KubernetesOrchestrator:
    cluster = Cluster.of([f"n{row}" for row in range(nodes)], [[15_000] * nodes, [60_000 * MIB] * nodes, [110] * nodes])
    service = KubernetesOrchestrator(cluster=cluster, clock=VirtualClock())
    pods = Workload.of([f"p{row}" for row in range(10 * nodes)], [[500, 512 * MIB, 1]] * (10 * nodes))
    assert service.schedule_workload(pods).all()
    service.step()
    return service


@pytest.fixture(autouse=True)
def _compiled_kernel() -> None:
    """Compile the kernel first, because an orchestrator would use NumPy meanwhile."""
    nodes = InMemoryNodeRepository()
    nodes.save_node(Node("n", "n", NodeState.READY))
    if not SMALL:
        assert PodScheduler(InMemoryPodRepository(nodes.state), nodes, numpy_decisions=0).schedule_pod(new_pod("p"))


def plain_schedule(nodes: list[Node], pod: Pod) -> str:
    best, lowest = nodes[0], float("inf")
    for node in nodes:
        fits = node.cpu_used + pod.cpu_request <= node.cpu_allocatable
        fits = fits and node.memory_used + pod.memory_request <= node.memory_allocatable
        if node.state is NodeState.READY and fits:
            used = node.cpu_used / node.cpu_allocatable + node.memory_used / node.memory_allocatable
            if used < lowest:
                best, lowest = node, used
    best.cpu_used += pod.cpu_request
    best.memory_used += pod.memory_request
    return best.node_id


def plain_stats(nodes: list[Node], pods: list[Pod]) -> tuple[int, int, float, float]:
    running = sum(pod.phase is PodPhase.RUNNING for pod in pods)
    failed = sum(pod.phase is PodPhase.FAILED for pod in pods)
    cpu = 100 * sum(node.cpu_used for node in nodes) / sum(node.cpu_capacity for node in nodes)
    memory = 100 * sum(node.memory_used for node in nodes) / sum(node.memory_capacity for node in nodes)
    return running, failed, cpu, memory


@pytest.mark.parametrize(("size", "limits"), [(500, (4, 0.3, 1.5)), (5_000, (0.35, 0.15, 0.4))], ids=["500", "5000"])
@pytest.mark.published
def test_calls_against_plain_loops(size: int, limits: tuple[float, float, float]) -> None:
    service = filled(sized(size, size // 100))
    # A repository marks the nodes that it returns, which would slow down the plain loops' attribute access.
    nodes, pods = [replace(node) for node in service.nodes.list_nodes()], service.pods.list_pods()
    case = f"Orchestrator on {size:,} nodes"

    expected, plain_stats_s = cpu_seconds(lambda: plain_stats(nodes, pods), rounds=9)
    stats, stats_s = cpu_seconds(service.get_cluster_stats, rounds=9)
    keys = ("running_pods", "failed_pods", "cpu_utilization", "memory_utilization")
    assert [stats[key] for key in keys] == pytest.approx(expected)
    _, step_s = cpu_seconds(lambda: (service.clock.advance(5), service.step()), rounds=9)
    assert service.get_cluster_stats() == stats

    # Short alternating batches expose both sides to the same noise.
    ours_s, plain_s = [], []
    for batch in range(sized(10, 1)):
        new = [new_pod(f"new-{batch}-{number}") for number in range(20)]
        chosen, seconds = cpu_seconds(lambda new=new: [plain_schedule(nodes, pod) for pod in new], rounds=1)
        plain_s.append(seconds / len(new))
        _, seconds = cpu_seconds(lambda new=new: [service.schedule_pod(pod) for pod in new], rounds=1)
        ours_s.append(seconds / len(new))
        assert [pod.node_id for pod in new] == chosen
    check_answer(chosen, stats["cpu_utilization"])
    stats_row = Headline.CLUSTER_STATS if size == 5_000 else None
    pod_row = Headline.SCHEDULE_POD if size == 5_000 else None
    publish_against(PEER, f"{case}: `get_cluster_stats`", stats_s, plain_stats_s, limit=limits[1], headline=stats_row)
    publish_against(f"{PEER} for the statistics", f"{case}: an idle `step`", step_s, plain_stats_s, limit=limits[2])
    publish_against(PEER, f"{case}: `schedule_pod`", median(ours_s), median(plain_s), limit=limits[0], headline=pod_row)


@pytest.mark.published
def test_workload_against_single_calls() -> None:
    cluster = Cluster.synthetic(sized(5_000, 10))
    workload = Workload.synthetic(sized(50_000, 100))
    batch, single = (KubernetesOrchestrator(cluster=cluster, clock=VirtualClock()) for _ in range(2))
    amounts = zip(workload.names, workload.requests.tolist(), strict=True)
    pods = [new_pod(name, request[0] / 1000, request[1] / MIB) for name, request in amounts]
    (_, stats), batch_s = cpu_seconds(lambda: (batch.schedule_workload(workload), batch.get_cluster_stats()), rounds=1)
    _, single_s = cpu_seconds(lambda: [single.schedule_pod(pod) for pod in pods], rounds=1)
    assert stats == single.get_cluster_stats()
    assert batch.frames.pods["node"].tolist() == [pod.node_id for pod in pods if pod.node_id]
    check_answer(batch.frames.pods["node"])
    case = "Orchestrator on 5,000 nodes: `schedule_workload` for 50,000 pods, and `get_cluster_stats`"
    publish_against("`schedule_pod` for each pod", case, batch_s, single_s, limit=0.1)


@pytest.mark.published
def test_evacuation() -> None:
    nodes, failed = sized(5_000, 20), sized(100, 2)
    service = filled(nodes)
    for row in range(failed):
        service.health.silence(f"n{row}")
    service.clock.advance(35)
    _, seconds = cpu_seconds(service.step, rounds=1)
    stats = service.get_cluster_stats()
    assert (stats["ready_nodes"], stats["running_pods"]) == (nodes - failed, 10 * nodes)
    assert stats["healing_events"] == 10 * failed
    check_answer(service.frames.pods["node"])
    publish_duration("Orchestrator: evacuate 100 of 5,000 nodes, and place their 1,000 pods again", seconds, limit=22)


@pytest.mark.published
def test_step_with_waiting_pods() -> None:
    service = filled(sized(1_000, 10))
    service.step()
    _, idle_s = cpu_seconds(lambda: service.run(60))
    waiting = sized(664, 10)
    for number in range(waiting):
        service.pods.save_pod(new_pod(f"large{number}", cpu=11, memory=512 + number))
    service.step()
    _, waiting_s = cpu_seconds(lambda: service.run(60))
    service.add_node(Node("new", "new", NodeState.READY))
    service.step()
    assert service.frames.utilization["pods_pending"].iloc[-1] == waiting - 1
    check_answer(service.get_node_status("new").pods)
    case = "Orchestrator on 1,000 nodes: 13 steps while 664 different pods wait"
    publish_against("Idle steps", case, waiting_s, idle_s, limit=5)


def autoscaled_services(count: int) -> list[int]:
    cluster = Cluster.from_frame({"count": [count // 3], "cpu": 32, "memory": "128Gi"})
    service = KubernetesOrchestrator(cluster=cluster, clock=VirtualClock(), background=False)
    for name in (f"s{number}" for number in range(count)):
        service.deploy(name, {"cpu": "500m", "memory": "1Gi"}, replicas=6)
        service.autoscale(sim.HorizontalAutoscaler(name, max_replicas=20, target=60))
        service.set_load(name, sim.Load(cpu=2, swing=0.5, period="10m"))
    service.run("5m")
    return service.frames.scaling["desired"].tolist()


def test_ten_times_the_services_with_hpas() -> None:
    count = sized(15, 3)
    small, small_s = cpu_seconds(lambda: autoscaled_services(count))
    large, large_s = cpu_seconds(lambda: autoscaled_services(10 * count))
    assert sorted(large) == sorted(10 * small)
    check_answer(small)
    report(f"Orchestrator: {count} services with HPAs", f"{small_s:.2f} s, and a growth of {large_s / small_s:.1f}")
    assert_full_size(large_s <= 13 * small_s)

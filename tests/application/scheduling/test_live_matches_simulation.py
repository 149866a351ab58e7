"""The orchestrator places pods where a simulation does."""

from collections import Counter

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, KubernetesOrchestrator, Node, NodeState, Workload
from k8slab import simulation as sim
from k8slab.application.scheduling.pod_scheduler import PodScheduler
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import MODEL_LABELS, SPEC_LABEL
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import GPU, ResourceSchema
from k8slab.errors import InputError
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository, VirtualClock
from k8slab.state import ClusterState
from tests.support.orchestrator.orchestrators import Trio, pod

GIB = 1024


def cluster_of(cores: list[int], zones: list[str]) -> Cluster:
    names = [f"node-{number + 1}" for number in range(len(cores))]
    allocatable = np.array([[1000 * count, count * 4 * 2**30, 110] for count in cores]).T
    return Cluster.of(names, allocatable, labels={ZONE: Codes.of(zones)})


def save_nodes(live: KubernetesOrchestrator, cores: list[int], zones: list[str]) -> None:
    """Save the nodes of `cluster_of`. The first three replace the orchestrator's own."""
    for number, (count, zone) in enumerate(zip(cores, zones, strict=True), 1):
        name, memory = f"node-{number}", count * 4 * GIB
        live.nodes.save_node(
            Node(
                name,
                name,
                NodeState.READY,
                cpu_capacity=count,
                memory_capacity=memory,
                cpu_allocatable=count,
                memory_allocatable=memory,
                labels={ZONE: zone},
            )
        )


def live_nodes(live: KubernetesOrchestrator) -> dict[str, str]:
    return {entity.pod_id: entity.node_id for entity in live.pods.list_pods()}


def simulated_nodes(cluster: Cluster, parts: list, policy: str) -> dict[str, str]:
    frame = k8slab.Simulation(cluster, parts, policy=policy).run("1s", progress=False).frames.pods
    return dict(zip(frame["pod"], frame["node"], strict=True))


@pytest.mark.long
@pytest.mark.parametrize("preemption", [k8slab.DefaultPreemption(), None])
def test_six_replicas_spread_over_three_zones(preemption):
    policy = k8slab.policy("kube-default").with_post_filter(preemption)
    cores, zones = [64, 8, 8], ["a", "b", "c"]
    live = KubernetesOrchestrator(clock=VirtualClock(), policy=policy)
    save_nodes(live, cores, zones)
    live.deploy("web", pod("web", cpu_request=0.5, memory_request=512), 6)
    live.step()
    web = sim.Deployment("web", {"cpu": "500m", "memory": "512Mi"}, replicas=6)
    assert Counter(live_nodes(live).values()) == {"node-1": 2, "node-2": 2, "node-3": 2}
    assert live_nodes(live) == simulated_nodes(cluster_of(cores, zones), [web], policy)


@pytest.mark.long
@pytest.mark.parametrize("snapshot_every", [3, 1000])
def test_replicas_spread_with_raft_peers_and_after_a_new_leader(snapshot_every):
    trio = Trio(policy="kube-default", snapshot_every=snapshot_every)
    trio.ask(lambda leader: save_nodes(leader, [64, 8, 8], ["a", "b", "c"]))
    trio.ask(lambda leader: leader.deploy("web", pod("web", cpu_request=0.5, memory_request=512), 6))
    trio.run(6)
    for member in trio.members.values():
        assert sorted(Counter(live_nodes(member).values()).values()) == [2, 2, 2]
    for name in list(trio.members):
        trio.kill(name)
        trio.start(name)
    trio.ask(lambda leader: leader.scale("web", 9))
    trio.run(6)
    assert sorted(Counter(live_nodes(trio.leader()).values()).values()) == [3, 3, 3]


@pytest.mark.long
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("policy", ["kube-default", "most-allocated", "best-fit"])
@pytest.mark.parametrize("seed", range(4))
def test_deployments_land_on_the_same_nodes_live_and_simulated(seed, policy):
    rng = np.random.default_rng(seed)
    cores, zones = rng.choice([8, 16, 64], 8).tolist(), rng.choice(["a", "b", "c"], 8).tolist()
    live, parts = KubernetesOrchestrator(clock=VirtualClock(), policy=policy), []
    save_nodes(live, cores, zones)
    for name in ("web", "api", "db"):
        milli, mib, replicas = int(rng.choice([250, 500, 1000])), int(rng.choice([256, 2048])), int(rng.integers(3, 12))
        live.deploy(name, pod(name, cpu_request=milli / 1000, memory_request=mib), replicas)
        parts.append(sim.Deployment(name, {"cpu": f"{milli}m", "memory": f"{mib}Mi"}, replicas=replicas))
    live.step()
    assert live_nodes(live) == simulated_nodes(cluster_of(cores, zones), parts, policy)


def scheduler_on(state: ClusterState, policy: str, **options) -> PodScheduler:
    return PodScheduler(InMemoryPodRepository(state), InMemoryNodeRepository(state), policy=policy, **options)


@pytest.mark.long
@pytest.mark.compiled
def test_long_live_run_switches_to_the_compiled_scan_with_equal_results():
    cluster, results = Cluster.synthetic(40), []
    for numpy_decisions in (0, 10_000):
        scheduler = scheduler_on(cluster.new_state(), "kube-default", numpy_decisions=numpy_decisions)
        pods = [pod(f"p{number}", cpu_request=0.1 * (1 + number % 3)) for number in range(250)]
        assert all(map(scheduler.schedule_pod, pods))
        results.append(([entity.node_id for entity in pods], Counter(use.path for use in scheduler.placement_paths)))
    (compiled, compiled_paths), (reference, reference_paths) = results
    assert compiled == reference
    assert "scan" in compiled_paths
    assert set(reference_paths) == {"stepwise"}


def test_negative_numpy_decisions_is_an_error():
    with pytest.raises(InputError, match="numpy_decisions"):
        scheduler_on(ClusterState(), "best-fit", numpy_decisions=-1)


def gpu_state(requests: list[int], models: list[str | None]) -> ClusterState:
    """Return a T4 node and a V100 node with two GPUs each, and pending pods."""
    schema = ResourceSchema.of([GPU])
    state, size = ClusterState(schema), schema.vector({"cpu": 8000, "memory": 2**34, "pods": 110, GPU: 2000})
    state.add_nodes(["t4", "v100"], np.array([size, size]).T, labels={MODEL_LABELS[0]: Codes.of(["T4", "V100"])})
    amounts = [schema.vector({"cpu": 100, "memory": 2**20, "pods": 1, GPU: milli}) for milli in requests]
    state.add_pods([f"p{row}" for row in range(len(requests))], amounts, labels={SPEC_LABEL: Codes.of(models)})
    return state


def test_stored_gpu_pods_respect_devices_and_models():
    state = gpu_state([600, 600, 600, 600], [None, None, "T4", None])
    scheduler = scheduler_on(state, "first-fit")
    assert scheduler.schedule_pending() == 3
    # The T4 node has 800 milli-GPU left, but only 400 on each device.
    assert state.pod_node.tolist() == [0, 0, -1, 1]
    assert "Insufficient free GPU devices" in scheduler.explain(InMemoryPodRepository(state).get_pod("p2"))
    state.check()


def test_live_pods_get_the_devices_that_the_policy_chooses():
    state = gpu_state([200] * 8, [None] * 8)
    expected = k8slab.policy("fgd-random").place(state.node_columns(), state.pod_columns())
    assert scheduler_on(state, "fgd-random").schedule_pending() == 8
    assert state.pod_node.tolist() == expected.node_rows.tolist()
    assert state.node_columns().bound().devices.amounts.tolist() == expected.devices.tolist()


@pytest.mark.long
def test_results_report_their_paths():
    cluster, workload = Cluster.synthetic(10), Workload.synthetic(20)
    placement = k8slab.schedule(cluster, workload)
    assert (placement.path, "small" in placement.path_reason) == ("stepwise", True)
    assert placement.path_reason not in str(placement.manifest())
    stream = sim.PodStream("batch", workload, sim.Poisson("10s"), sim.Exponential("1m"))
    run = k8slab.Simulation(cluster, stream).run("10m", progress=False)
    assert run.placement_paths[0].path == "fast-forward"
    assert sum(use.attempts for use in run.placement_paths) == run.metrics["attempts"][0]

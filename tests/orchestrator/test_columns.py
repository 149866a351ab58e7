"""The contract of the orchestrator's two paths: on the state's columns, and on entities for users' own adapters."""

import random
from dataclasses import replace

import pandas as pd
import pytest

from k8slab import AutoScalingConfig, KubernetesOrchestrator, Node, NodeState, PodPhase
from k8slab.infrastructure import (
    FaultModel,
    InMemoryNodeRepository,
    InMemoryPodRepository,
    ReportedHealth,
    SqlStorage,
    VirtualClock,
    compaction,
)
from k8slab.infrastructure.entity_view import EntityView
from k8slab.state import ClusterState
from tests.support.orchestrator.durable import CREATED, pod

NODES = ["node-1", "node-2", "node-3", "n0", "n1", "n2"]


class OwnPods(InMemoryPodRepository):
    """A subclass counts as a user's adapter."""


class OwnHealth(ReportedHealth):
    def heard_from(self, nodes, now_ns):
        assert type(nodes) is list
        return super().heard_from(nodes, now_ns)


def on_entities(clock, **options):
    state = ClusterState(clock=clock)
    nodes = InMemoryNodeRepository(state)
    return KubernetesOrchestrator(clock=clock, pods=OwnPods(state), nodes=nodes, compact=True, **options)


def act(service, rng, number):
    """Make one random call. Amounts include some that the columns must round."""
    pods = service.pods.list_pods()
    node = rng.choice(NODES)
    action = rng.randrange(10)
    if action < 3 or not pods:
        new = pod(
            f"id-{number}", rng.choice([0.0004, 0.2, 0.9, 5]), rng.choice(["default", "team"]), priority=number % 3
        )
        return service.schedule_pod(replace(new, name=rng.choice(["web-x", "webhook", "db"])))
    chosen = rng.choice(pods)
    if action == 3:
        return service.pods.save_pod(
            replace(chosen, cpu_request=rng.choice([0.1, 0.95]), name=rng.choice(["web", "db"]))
        )
    if action == 4:
        return service.pods.update_pod_phase(chosen.pod_id, rng.choice([PodPhase.FAILED, PodPhase.SUCCEEDED]))
    if action == 5:
        return service.nodes.save_node(
            replace(service.nodes.get_node(node), state=NodeState.READY, cpu_capacity=number)
        )
    if action == 6:
        return service.nodes.update_node_resources(node, 7.0004, 9000.5)
    if not isinstance(service.health, ReportedHealth):
        return None
    if action == 7:
        return service.health.report_failure(chosen.pod_id)
    return service.health.silence(node) if action == 8 else service.health.report_heartbeat(node)


def observations(service, seed, rounds):
    rng = random.Random(seed)
    for name in NODES[3:]:
        service.add_node(Node(name, name, NodeState.READY, cpu_allocatable=7.9996, last_heartbeat=CREATED))
    service.configure_autoscaling(AutoScalingConfig("c", "web", "default", 1, 5, 60, 120, 10, 20))
    if isinstance(service.health, ReportedHealth):
        service.health.silence("n0")
    seen = []
    for number in range(rounds):
        results = [act(service, rng, 2 * number + call) for call in range(2)]
        service.clock.advance(rng.choice([5, 12.0000004]))
        service.step()
        nodes = [replace(node, pods=sorted(node.pods)) for node in service.nodes.list_nodes()]
        for node in nodes:
            node.labels.pop("k8slab.io/heartbeats", None)  # Only a user's repository needs this label.
        seen.append((results, service.get_cluster_stats(), service.pods.list_pods(), nodes))
    return seen, service.get_healing_events(1000)


def assert_same_behavior(fast, general, seed, rounds):
    assert fast._services.columns is not None
    assert general._services.columns is None
    steps, events = observations(fast, seed, rounds)
    expected_steps, expected_events = observations(general, seed, rounds)
    for step, expected in zip(steps, expected_steps, strict=True):
        assert step == expected
    assert events == expected_events
    for name in fast.frames:
        pd.testing.assert_frame_equal(fast.frames[name], general.frames[name])
    return events


@pytest.mark.long
def test_both_paths_give_the_same_results_and_events():
    fast = KubernetesOrchestrator(clock=VirtualClock())
    assert assert_same_behavior(fast, on_entities(VirtualClock(), health=OwnHealth(NODES[:3])), 1, 6)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_both_paths_agree_in_long_runs_with_compactions(seed, monkeypatch, tmp_path):
    monkeypatch.setattr(compaction, "MIN_JOURNAL_ROWS", 0)
    monkeypatch.setattr(compaction, "JOURNAL_ROWS_PER_OBJECT", 1)
    storage = SqlStorage(f"sqlite:///{tmp_path}/lab.db") if seed == 0 else None
    general = on_entities(VirtualClock(), health=OwnHealth(NODES[:3]))
    with KubernetesOrchestrator(clock=VirtualClock(), storage=storage) as fast:
        events = assert_same_behavior(fast, general, seed, 40)
        assert {event.event_type for event in events} == {"pod_failure", "node_evacuation"}
        assert len(fast.frames.scaling)


@pytest.mark.long
def test_both_paths_draw_the_same_random_faults():
    fast, general = (
        build(clock=VirtualClock(), health=FaultModel(pod_mtbf_s=100, node_mtbf_s=400))
        for build in (KubernetesOrchestrator, on_entities)
    )
    assert len(assert_same_behavior(fast, general, 0, 30)) > 5


@pytest.mark.parametrize("as_kubernetes", [False, True])
def test_idle_calls_build_no_pod_and_no_node(monkeypatch, as_kubernetes):
    service = KubernetesOrchestrator(clock=VirtualClock())
    if as_kubernetes:
        service.heal_as_kubernetes()
    service.deploy("web", pod("web"), 4)
    service.configure_autoscaling(AutoScalingConfig("c", "web", "default"))
    service.run(5)
    for builder in ("_pod", "_node"):
        monkeypatch.setattr(EntityView, builder, None)
    service.run(60)
    assert service.get_cluster_stats()["running_pods"] == 4


@pytest.mark.long
def test_heartbeats_reach_the_database(tmp_path):
    url, clock = f"sqlite:///{tmp_path}/lab.db", VirtualClock()
    with KubernetesOrchestrator(clock=clock, storage=SqlStorage(url)) as service:
        clock.advance(7)
        service.step()
    with KubernetesOrchestrator(clock=clock, storage=SqlStorage(url)) as restarted:
        assert [node.last_heartbeat.timestamp() for node in restarted.nodes.list_nodes()] == [7, 7, 7]

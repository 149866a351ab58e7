"""The metrics of an orchestrator."""

import socket
import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from k8slab import KubernetesOrchestrator, extras
from k8slab.domain.models import AutoScalingConfig, PodPhase, ScalingDirection, SelfHealingEvent
from k8slab.domain.ports.object_store import StoreUnavailable
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository, PrometheusExporter, VirtualClock
from k8slab.simulation import HorizontalAutoscaler, Metric
from tests.support.orchestrator.orchestrators import Trio, pod


def samples(exporter):
    """Return each value by the metric's name followed by its label values, in the order of the label names."""
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(exporter.text())
        for sample in family.samples
    }


def observed(**options):
    orchestrator = KubernetesOrchestrator(clock=VirtualClock(), **options)
    return orchestrator, PrometheusExporter(orchestrator, port=None)


@pytest.mark.mostly_long
@pytest.mark.parametrize("shared_state", [True, False])
def test_scheduling_and_cluster_metrics(shared_state):
    repositories = {} if shared_state else {"pods": InMemoryPodRepository(), "nodes": InMemoryNodeRepository()}
    orchestrator, exporter = observed(**repositories)
    for name in "ab":
        orchestrator.schedule_pod(pod(name, memory_request=100))
    orchestrator.pods.save_pod(pod("huge", cpu_request=999))
    orchestrator.step()
    orchestrator.pods.save_pod(pod("new"))
    with pytest.raises(InputError):
        orchestrator.schedule_pod(pod("invalid", cpu_request=float("nan")))
    assert (
        samples(exporter).items()
        >= {
            ("scheduler_schedule_attempts_total", "least-used", "scheduled"): 2,
            ("scheduler_schedule_attempts_total", "least-used", "unschedulable"): 1,
            ("scheduler_schedule_attempts_total", "least-used", "error"): 1,
            ("scheduler_scheduling_attempt_duration_seconds_count", "least-used", "scheduled"): 2,
            ("scheduler_pending_pods", "active"): 1,
            ("scheduler_pending_pods", "unschedulable"): 1,
            ("k8slab_pods", "running"): 2,
            ("k8slab_nodes", "ready"): 3,
            ("k8slab_cpu_cores", "allocatable"): 45,
            ("k8slab_cpu_cores", "requested"): 0.5,
            ("k8slab_memory_bytes", "requested"): 200 * 2**20,
            ("k8slab_storage_up",): 1,
        }.items()
    )


def test_preemption_metrics():
    orchestrator, exporter = observed(policy="kube-default")
    for number in range(6):
        assert orchestrator.schedule_pod(pod(f"low-{number}", cpu_request=7))
    assert not orchestrator.schedule_pod(pod("high", cpu_request=14, priority=10))
    assert (
        samples(exporter).items()
        >= {
            ("scheduler_preemption_attempts_total",): 1,
            ("scheduler_preemption_victims_count",): 1,
            ("scheduler_preemption_victims_sum",): 2,
            ("k8slab_healing_events_total", "pod_preempt"): 2,
        }.items()
    )


def test_scaling_metrics():
    orchestrator, exporter = observed()
    orchestrator.deploy("web", pod("template"), replicas=1)
    orchestrator.autoscale("web", HorizontalAutoscaler("web", 4, 8, metrics=[Metric(utilization=50)]).hpa())
    for _ in range(3):
        orchestrator.step()
        orchestrator.clock.advance(15)
    for direction in (ScalingDirection.UP, ScalingDirection.UP, ScalingDirection.NONE, ScalingDirection.DOWN):
        orchestrator.autoscaler.scale_deployment(AutoScalingConfig("batch", "batch", "default"), direction)
    assert (
        samples(exporter).items()
        >= {
            ("k8slab_scaling_events_total", "horizontal", "up"): 1,
            ("k8slab_scaled_replicas_total", "horizontal", "up"): 3,
            ("k8slab_scaling_events_total", "horizontal", "down"): 0,
            ("k8slab_scaling_events_total", "threshold", "up"): 2,
            ("k8slab_scaling_events_total", "threshold", "down"): 1,
        }.items()
    )


def test_healing_is_counted_without_adding_series():
    orchestrator, exporter = observed()
    series = samples(exporter).keys()
    orchestrator.deploy("web", pod("template"), replicas=6)
    orchestrator.step()
    orchestrator.pods.update_pod_phase("web-0", PodPhase.FAILED)
    orchestrator.drain(orchestrator.get_pod_status("web-1").node_id)
    for _ in range(8):
        orchestrator.step()
        orchestrator.clock.advance(5)
    events = orchestrator.get_healing_events()
    orchestrator.healer.record_healing_event(SelfHealingEvent(**{**vars(events[0]), "event_type": "my-own"}))
    found = samples(exporter)
    assert found.keys() == series
    assert found["k8slab_healing_events_total", "other"] == 1
    for event_type in ("pod_evict", "node_drain", "node_drained"):
        assert found["k8slab_healing_events_total", event_type] == sum(e.event_type == event_type for e in events) > 0


@pytest.mark.long
def test_consensus_metrics_of_each_member():
    trio = Trio()
    trio.leader().schedule_pod(pod("web"))
    trio.run(1)
    for member in trio.members.values():
        found, state = samples(PrometheusExporter(member, port=None)), member.get_raft_state()
        assert found["leader_election_master_status", "k8slab"] == member.is_leader
        assert found["k8slab_consensus_term",] == state.term > 0
        assert found["k8slab_consensus_has_leader",] == 1
        assert found["k8slab_consensus_log_index", "committed"] == state.commit_index > 0
        assert found["k8slab_pods", "running"] == 1


def test_scrape_survives_unavailable_storage(caplog):
    class Unavailable(InMemoryPodRepository):
        def list_pods(self, namespace=None):
            raise StoreUnavailable("the database is down")

    _, exporter = observed(pods=Unavailable())
    found = samples(exporter)
    assert (found["k8slab_storage_up",], found["k8slab_consensus_has_leader",]) == (0, 1)
    assert ("k8slab_pods", "running") not in found
    assert "the database is down" in caplog.text


@pytest.mark.long
def test_server_is_on_loopback_until_it_is_closed():
    orchestrator = KubernetesOrchestrator(clock=VirtualClock())
    with PrometheusExporter(orchestrator) as exporter:
        assert exporter.url == f"http://127.0.0.1:{exporter.port}/metrics"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(exporter.url) as response:
            assert b'k8slab_nodes{state="ready"} 3.0' in response.read()
        with pytest.raises(StateConflict, match="already has an exporter"):
            PrometheusExporter(orchestrator)
        other = KubernetesOrchestrator(clock=VirtualClock())
        with pytest.raises(InputError, match=f"cannot serve metrics on 127.0.0.1:{exporter.port}: Address already in"):
            PrometheusExporter(other, exporter.port)
        assert other.scheduler.observer is None
    assert orchestrator.scheduler.observer is None
    socket.create_server(("127.0.0.1", exporter.port)).close()


def test_invalid_arguments_and_missing_extra_are_explained(monkeypatch):
    orchestrator = KubernetesOrchestrator(clock=VirtualClock())
    with pytest.raises(InputError, match="expected a KubernetesOrchestrator"):
        PrometheusExporter(9100)
    with pytest.raises(InputError, match="the metrics port=70000"):
        PrometheusExporter(orchestrator, 70_000)
    monkeypatch.setattr(extras, "find_spec", lambda name: None)
    with pytest.raises(InputError, match=r"needs the extra 'prometheus'.*prometheus-client"):
        PrometheusExporter(orchestrator)

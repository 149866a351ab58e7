"""An orchestrator's frames, placement, card and plot."""

from dataclasses import replace

import pytest

from k8slab import AutoScalingConfig, Cluster, KubernetesOrchestrator, Simulation, Workload
from k8slab.errors import InputError, InputWarning, StateConflict, UnknownName
from k8slab.infrastructure import LocalNetwork, VirtualClock
from k8slab.orchestrator import history, views
from k8slab.simulation import Deployment
from tests.support.orchestrator.clusters import OnRaft
from tests.support.orchestrator.durable import pod

SECOND = 10**9
CLUSTER = Cluster.from_frame({"node": ["a", "b", "c"], "cpu": [10] * 3, "memory": ["16Gi"] * 3})
SCALING = AutoScalingConfig("rule", "web", "default", max_replicas=4, scale_up_cooldown=10)


@pytest.fixture(scope="module")
def service():
    """Two busy replicas grow to four. Node a is silent from 10 s, and is evacuated at 45 s."""
    service = KubernetesOrchestrator(cluster=CLUSTER, clock=VirtualClock())
    service.deploy("web", pod("web", 0.9), 2)
    service.configure_autoscaling(replace(SCALING))
    service.run(10)
    service.health.silence("a")
    service.run("50s")
    service.health.report_failure("web-1")
    service.step()
    return service


@pytest.mark.long
def test_scaling_frame_has_the_steps_of_the_threshold_rule(service):
    rows = service.frames.scaling[["autoscaler", "workload", "replicas", "desired", "metric", "utilization_percent"]]
    assert rows.to_numpy().tolist() == [["rule", "web", 2, 3, "cpu", 90], ["rule", "web", 3, 4, "cpu", 90]]
    assert service.frames.replicas.iloc[-1].tolist()[1:] == ["web", 4, 4, 4, 4]


def test_healing_frame_has_evacuations_and_restarts(service):
    assert service.frames.healing[["time_ns", "action", "reason", "pod", "node"]].to_numpy().tolist() == [
        [45 * SECOND, "evict", "node_evacuation", "web-0", "a"],
        [45 * SECOND, "evict", "node_evacuation", "web-3", "a"],
        [60 * SECOND, "restart", "pod_failure", "web-1", "b"],
    ]


def test_utilization_counts_the_failed_node_and_the_requests_on_ready_nodes(service):
    last = service.frames["utilization"].iloc[-1]
    assert last[["start_ns", "end_ns", "nodes_ready", "nodes_failed"]].tolist() == [45 * SECOND, 60 * SECOND, 2, 1]
    assert last["cpu_requested_percent"] == 18
    assert service.frames.nodes["cpu_requested_percent"].tolist() == [0, 18, 18]
    assert service.frames.pods["restarts"].tolist() == [0, 1, 0, 0]


def test_drained_node_is_not_a_failed_node_even_before_the_next_step():
    service = KubernetesOrchestrator(clock=VirtualClock())
    service.drain("node-1")
    service.run(5)
    service.clock.advance(100)
    assert service.frames.utilization.iloc[-1][["nodes_ready", "nodes_failed"]].tolist() == [2, 0]


def test_placement_is_a_copy_with_bound_and_pending_pods():
    service = KubernetesOrchestrator(cluster=CLUSTER, clock=VirtualClock())
    service.remove_node("a")
    service.deploy("web", pod("web", 6), 3)
    service.step()
    placement = service.placement()
    service.pods.save_pod(replace(service.pods.get_pod("web-0"), cpu_request=1))
    assert placement.to_frame()["node"].fillna("").tolist() == ["b", "c", ""]
    assert placement.allocated_percent()["cpu"] == 60
    assert placement.unschedulable()["message"].tolist() == ["0/2 nodes are available: 2 Insufficient cpu."]


def test_card_shows_the_counts_and_escapes_names(service):
    assert "2 of 3 ready" in service._repr_html_()
    assert "&lt;b&gt;" in KubernetesOrchestrator("<b>", clock=VirtualClock())._repr_html_()


def test_history_is_bounded_and_says_that_it_lost_its_beginning(monkeypatch):
    for module in (history, views):
        monkeypatch.setattr(module, "CHANGES_KEPT", 5)
    service = KubernetesOrchestrator(clock=VirtualClock())
    assert not service.frames.utilization.attrs["truncated"]
    for number in range(8):
        service.schedule_pod(pod(f"p{number}"))
        service.step()
    with pytest.warns(InputWarning, match="'utilization' has only the last 5 rows"):
        frame = service.frames.utilization
    assert frame.attrs["truncated"]
    assert frame["pods_running"].tolist() == [4, 5, 6, 7, 8]


@pytest.mark.long
def test_roles_record_each_change_of_leader_once():
    members = OnRaft().trio.members
    members["a"].consensus.conduct_election()
    members["a"].close()
    roles = members["a"].frames.roles[["role", "leader"]].to_numpy().tolist()
    assert roles[-3:] == [["candidate", ""], ["leader", "a"], ["follower", ""]]


@pytest.mark.long
def test_ready_replicas_dip_during_an_outage():
    service = KubernetesOrchestrator(cluster=CLUSTER, clock=VirtualClock())
    service.deploy("web", pod("web"), 6)
    service.heal_as_kubernetes()
    service.health.silence("a")
    service.run("7m")
    assert service.frames.replicas[["ready", "desired"]].to_numpy().tolist() == [[6, 6], [4, 6], [6, 6]]
    assert "6 of 8 ready" in service._repr_html_()
    assert "8 of 8 pods running, 6 ready" in repr(service)


@pytest.mark.long
def test_card_text_and_frames_agree_that_the_ready_nodes_are_full():
    amounts = {"cpu": 4, "memory": "8Gi", "gpu": 1}
    service = KubernetesOrchestrator(cluster=Cluster.from_frame({"node": ["a", "b"], **amounts}), clock=VirtualClock())
    service.schedule_workload(Workload.from_frame({"pod": ["x", "y"], **amounts}))
    service.health.silence("a")
    service.run(40)
    shares = "cpu 100.0 %, memory 100.0 %, gpu 100.0 %"
    assert f"Allocated on 1 ready node: {shares}" in service.placement().text
    assert shares in service._repr_html_().replace("\u00a0", " ")
    assert service.frames.utilization.filter(like="percent").iloc[-1].tolist() == [100, 100, 100]
    assert service.frames.nodes["failed"].tolist() == [True, False]
    assert service.get_cluster_stats()["cpu_utilization"] == 50


def test_wrong_calls_are_explained(service):
    with pytest.raises(UnknownName, match="did you mean 'healing'"):
        service.frames["heeling"]
    with pytest.raises(InputError, match="different clocks"):
        service.run(1, [KubernetesOrchestrator(clock=VirtualClock())])
    with KubernetesOrchestrator() as threaded, pytest.raises(StateConflict, match="background thread"):
        threaded.run(1)


@pytest.mark.long
def test_columns_are_those_of_a_run(service):
    run = Simulation(CLUSTER, Deployment("web", {"cpu": 1})).run("1m", progress=False)
    for name in ("scaling", "healing"):
        assert list(service.frames[name]) == list(run.frames[name])
    extra = {name: set(service.frames[name]) - set(run.frames[name]) for name in ("pods", "nodes", "utilization")}
    assert extra == {"pods": set(), "nodes": {"pods", "failed"}, "utilization": {"nodes_failed", "pods_ready"}}


@pytest.mark.long
def test_roles_and_plot_show_a_change_of_leader():
    shared = {"peers": ["x", "y", "z"], "cluster": CLUSTER, "clock": VirtualClock(), "network": LocalNetwork()}
    members = [KubernetesOrchestrator(name, **shared) for name in "xyz"]
    members[0].run(15, members)
    first = next(member for member in members if member.is_leader)
    first.close()
    members.remove(first)
    members[0].run(20, members)
    second = next(member for member in members if member.is_leader)
    leaders = [member.consensus.member_id for member in (first, second)]
    roles = second.frames.roles
    assert roles["role"].tolist()[-2:] == ["candidate", "leader"]
    assert [name for name in roles["leader"] if name] == leaders
    assert [label.get_text() for label in second.plot.timeline().axes[-1].get_yticklabels()] == sorted(leaders)


@pytest.mark.long
def test_new_leader_has_the_scaling_steps_of_the_old_one():
    lab = OnRaft(cluster=CLUSTER)
    lab.leader.deploy("web", pod("web", 0.9), 2)
    lab.leader.configure_autoscaling(replace(SCALING))
    lab.run(40)
    lab.fail_over()
    assert lab.leader.frames.scaling["desired"].tolist() == [3, 4]


@pytest.mark.long
def test_plot_draws_the_frames_and_the_placement_has_a_report(service, tmp_path, undrawn):
    replicas, _, failures = service.plot.timeline().axes
    assert replicas.get_lines()[0].get_ydata()[-1] == 4
    lines = {line.get_label(): line.get_xydata().tolist() for line in failures.get_lines()}
    assert lines["evict (2 events)"] == [[45, 2]]
    assert lines["failed nodes"][-1] == [60, 1]
    assert "current placement" in service.placement().to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert len(KubernetesOrchestrator(clock=VirtualClock()).plot.timeline().axes) == 1

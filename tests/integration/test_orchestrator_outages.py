"""An orchestrator's own outage harms no node, and each node keeps its source of heartbeats."""

from contextlib import closing
from dataclasses import replace

import pytest

from k8slab import KubernetesOrchestrator, Node, NodeState
from k8slab.errors import UnknownName
from k8slab.infrastructure import VirtualClock
from tests.support.orchestrator.clusters import InMemory, node
from tests.support.orchestrator.model import Profile
from tests.support.orchestrator.modes import DictNodes, DictPods, OwnRepositories, Raft, Sqlite
from tests.support.orchestrator.orchestrators import pod

pytestmark = pytest.mark.filterwarnings("ignore:.*pod limits of nodes")


@pytest.fixture(params=[OwnRepositories, *(pytest.param(kind, marks=pytest.mark.long) for kind in (Sqlite, Raft))])
def mode(request, tmp_path):
    """A cluster whose node "worker" sends no automatic heartbeats, and runs the pod "db"."""
    with closing(request.param(Profile({}), tmp_path)) as opened:
        opened.leader.add_node(Node("worker", "worker", NodeState.READY), heartbeats=False)
        assert opened.leader.schedule_pod(pod("db", cpu_request=10))
        yield opened


@pytest.mark.parametrize("outage", ["restart", "fail_commits"])
def test_node_gets_one_full_timeout_after_an_outage(mode, outage):
    getattr(mode, outage)(60)
    mode.leader.step()
    mode.wait(30)
    assert not mode.leader.get_healing_events()
    mode.wait(5)
    assert mode.failed_nodes() == {"worker"}


def test_failed_commit_loses_no_heartbeat(mode):
    mode.wait(35)
    assert mode.failed_nodes() == {"worker"}
    leader = mode.leader
    mode.health.report_heartbeat("worker")
    mode.fail_commits(5)
    leader.consensus.conduct_election()
    mode.wait(5)
    assert not mode.failed_nodes()


def test_failure_is_handled_once_despite_failed_commits(mode):
    mode.health.report_failure("db")
    for _ in range(2):
        mode.fail_commits(70)
        mode.wait(5)
        assert mode.leader.get_pod_status("db").restart_count == 1


def test_sources_of_heartbeats_survive_a_restart(mode):
    mode.leader.add_node(Node("automatic", "automatic", NodeState.READY))
    mode.restart()
    assert mode.leader.add_node(Node("worker", "worker", NodeState.READY)) == "unchanged"
    mode.wait(40)
    assert mode.failed_nodes() == {"worker"}


def test_default_node_can_report_its_own_heartbeats():
    kept = {"pods": DictPods(), "nodes": DictNodes(), "clock": VirtualClock()}
    KubernetesOrchestrator(**kept).add_node(Node("node-1", "node-1", NodeState.READY), heartbeats=False)
    service = KubernetesOrchestrator(**kept)
    service.run(40)
    assert [one.state.value for one in service.nodes.list_nodes()] == ["cordoned", "ready", "ready"]


def test_manifest_revives_no_dead_node():
    service = InMemory().leader
    service.add_node(node("worker"), heartbeats=False)
    service.health.silence("node-1")
    for _ in range(2):
        service.apply([node("worker"), node("node-1")])
        service.run(40)
        assert service.get_cluster_stats()["ready_nodes"] == 2


@pytest.mark.parametrize(("labels", "wanted"), [({"rack": "2"}, NodeState.READY), ({}, NodeState.CORDONED)])
def test_failed_node_reopens_with_new_labels_but_not_after_its_label_is_removed(mode, labels, wanted):
    mode.leader.nodes.save_node(replace(mode.leader.get_node_status("worker"), labels={}))
    mode.wait(35)
    mode.leader.nodes.save_node(replace(mode.leader.get_node_status("worker"), labels=labels))
    mode.wait(5)
    mode.health.report_heartbeat("worker")
    mode.wait(5)
    worker = mode.leader.get_node_status("worker")
    assert (worker.state, worker.labels) == (wanted, labels)


def test_evacuation_is_recorded_by_all_members_and_can_be_undone(mode):
    worker = mode.leader.get_node_status("worker")
    mode.leader.healer.heal_failed_pod(mode.leader.get_pod_status("db"))
    mode.leader.healer.evacuate_node(worker)
    assert (worker.state, worker.pods) == (NodeState.CORDONED, [])
    mode.leader.uncordon("worker")
    mode.wait(5)
    assert mode.leader.get_pod_status("db").node_id == "worker"
    for member in mode.members.values():
        assert [event.event_type for event in member.get_healing_events()[:2]] == ["pod_failure", "node_evacuation"]
    with pytest.raises(UnknownName, match="worker"):
        mode.leader.uncordon("workre")

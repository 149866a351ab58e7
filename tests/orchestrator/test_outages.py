"""An orchestrator's own outage harms no node, and each node keeps its source of heartbeats."""

import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from dataclasses import replace

import pytest

from k8slab import KubernetesOrchestrator, Node, NodeState
from k8slab.domain.ports.object_store import StoreUnavailable
from k8slab.errors import UnknownName
from k8slab.infrastructure import ReportedHealth, SqlStorage, VirtualClock
from k8slab.simulation import FixedTimeout
from tests.support.orchestrator.clusters import InMemory, node
from tests.support.orchestrator.model import Profile
from tests.support.orchestrator.modes import DictNodes, DictPods, OwnRepositories, Raft, Sqlite
from tests.support.orchestrator.orchestrators import pod
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore:.*pod limits of nodes")


@pytest.fixture(params=[OwnRepositories, *(pytest.param(kind, marks=pytest.mark.long) for kind in (Sqlite, Raft))])
def mode(request, tmp_path):
    """A cluster whose node "worker" sends no automatic heartbeats, and runs the pod "db"."""
    with closing(request.param(Profile({}), tmp_path)) as opened:
        opened.leader.add_node(Node("worker", "worker", NodeState.READY), heartbeats=False)
        assert opened.leader.schedule_pod(pod("db", cpu_request=10))
        yield opened


@pytest.mark.long
@pytest.mark.parametrize("outage", ["restart", "fail_commits", "cut_off"])
def test_node_gets_one_full_timeout_after_an_outage(mode, outage):
    getattr(mode, outage)(60)
    mode.leader.step()
    mode.wait(30)
    assert not mode.leader.get_healing_events()
    mode.wait(5)
    assert mode.failed_nodes() == {"worker"}


@pytest.mark.long
@pytest.mark.parametrize("mode", [Sqlite, pytest.param(Raft, marks=pytest.mark.long)], indirect=True)
def test_kubernetes_healing_gives_a_full_timeout_after_the_store_was_unreachable(mode):
    """A Raft leader that is cut off needs more steps than the timeout has to give up its role."""
    mode.leader.heal_as_kubernetes(detector=FixedTimeout("30s"))
    mode.wait(10)
    mode.cut_off(80)
    mode.wait(30)
    assert not mode.failed_nodes()
    mode.wait(5)
    assert mode.failed_nodes() == {"worker"}


@pytest.mark.servers
def test_node_gets_one_full_timeout_after_postgres_was_stopped(postgres, postgres_url):
    clock = VirtualClock()
    with SqlStorage(postgres_url) as storage, with_worker(storage=storage, clock=clock) as service:
        service.run(10)
        postgres.crash()
        try:
            for _ in range(16):
                clock.advance(5)
                with pytest.raises(StoreUnavailable):
                    service.step()
        finally:
            postgres.start()
        assert seconds_until_failure(service) == 35


@pytest.mark.long
@pytest.mark.ci_cases(5)
@pytest.mark.parametrize("outage", ["fail_commits", "cut_off"])
@pytest.mark.parametrize("listening_s", [5, 25])
def test_recurring_outage_hides_no_dead_node(mode, outage, listening_s):
    assert_timeout_counts_listening_time(mode, outage, listening_s, 35)


@pytest.mark.long
@pytest.mark.parametrize("mode", [Sqlite, Raft], indirect=True)
def test_recurring_outage_hides_no_dead_node_from_kubernetes_healing(mode):
    mode.leader.heal_as_kubernetes(detector=FixedTimeout("30s"))
    assert_timeout_counts_listening_time(mode, "cut_off", 10, 30)


def assert_timeout_counts_listening_time(mode, outage, listening_s, timeout_s):
    for _ in range(2):  # The second silence gets a full timeout again.
        mode.health.report_heartbeat("worker")
        mode.wait(20)
        for listened_s in range(0, timeout_s + 5, 5):
            assert not mode.failed_nodes()
            if listened_s % listening_s == 0:
                getattr(mode, outage)(10)
            mode.wait(5)
        assert mode.failed_nodes() == {"worker"}


@pytest.mark.servers
def test_recurring_crash_of_postgres_hides_no_dead_node(postgres, postgres_url):
    clock = VirtualClock()
    with SqlStorage(postgres_url) as storage, with_worker(storage=storage, clock=clock) as service:
        service.add_node(Node("alive", "alive", NodeState.READY), heartbeats=False)
        failed = []
        for _ in range(3):
            postgres.crash()
            try:
                clock.advance(5)
                with pytest.raises(StoreUnavailable):
                    service.step()
            finally:
                postgres.start()
            service.health.report_heartbeat("alive")
            for _ in range(3):
                clock.advance(5)
                service.step()
            failed.append([one.node_id for one in service.nodes.list_nodes() if one.state is not NodeState.READY])
        assert failed == [[], [], ["worker"]]


def with_worker(**options):
    service = KubernetesOrchestrator(background=False, **options)
    service.add_node(Node("worker", "worker", NodeState.READY), heartbeats=False)
    return service


def seconds_until_failure(service):
    start_ns = service.clock.now()
    for _ in range(20):
        service.step()
        if service.get_node_status("worker").state is not NodeState.READY:
            return (service.clock.now() - start_ns) / 10**9
        service.clock.sleep_until(service.clock.now() + 5 * 10**9)
    return None


class FailingSource(ReportedHealth):
    """A source whose method `failing` raises, if it names one."""

    failing = ""

    def failed_pods(self, running, now_ns):
        return self.answer("failed_pods", running, now_ns)

    def heard_from(self, nodes, now_ns):
        return self.answer("heard_from", nodes, now_ns)

    def answer(self, method, *arguments):
        if self.failing == method:
            raise TimeoutError
        return getattr(super(), method)(*arguments)


@pytest.mark.long
@pytest.mark.parametrize("method", ["failed_pods", "heard_from"])
@pytest.mark.parametrize(("detector", "expected_s"), [(None, 35), (FixedTimeout("30s"), 30)])
def test_node_gets_one_full_timeout_after_the_health_source_has_failed(method, detector, expected_s):
    service = with_worker(clock=VirtualClock(), health=FailingSource())
    if detector:
        service.heal_as_kubernetes(detector=detector)
    service.health.failing = method
    for _ in range(16):
        service.clock.advance(5)
        with pytest.raises(TimeoutError):
            service.step()
    service.health.failing = ""
    service.clock.advance(5)
    assert seconds_until_failure(service) == expected_s


def test_failing_controller_of_the_user_hides_no_dead_node():
    class Broken:
        name, rank = "broken", 0

        def next_ns(self, now_ns):
            raise StoreUnavailable("its own server is down")

        def run_once(self, now_ns): ...

    service = with_worker(clock=VirtualClock())
    service.add_controller(Broken())
    for _ in range(7):
        service.clock.advance(5)
        with pytest.raises(StoreUnavailable):
            service.step()
    assert service.get_node_status("worker").state is NodeState.CORDONED


class PausedClock:
    """Stands in for the wall clock of a process that is stopped for 60 s, at its first wait for second 10."""

    now_ns = 0

    def now(self):
        return self.now_ns

    def sleep_until(self, at_ns):
        self.now_ns = max(self.now_ns, 70 * 10**9 if at_ns == 10 * 10**9 else at_ns)


@pytest.mark.parametrize(("detector", "expected_s"), [(None, 35), (FixedTimeout("30s"), 30)])
def test_node_gets_one_full_timeout_after_an_overdue_step(detector, expected_s):
    service = with_worker(clock=PausedClock())
    if detector:
        service.heal_as_kubernetes(detector=detector)
    service.run(20)
    assert seconds_until_failure(service) == expected_s


@pytest.mark.long
@pytest.mark.parametrize("detector", [None, FixedTimeout("30s")])
@pytest.mark.parametrize("period_s", [5, 30])
def test_recurring_pause_hides_no_dead_node(detector, period_s):
    class SlowClock(PausedClock):
        def sleep_until(self, at_ns):
            self.now_ns = max(self.now_ns, at_ns + (0 if at_ns % (period_s * 10**9) else 15 * 10**9))

    service = with_worker(clock=SlowClock())
    if detector:
        service.heal_as_kubernetes(detector=detector)
    service.run(200)
    assert [one.node_id for one in service.nodes.list_nodes() if one.state is not NodeState.READY] == ["worker"]


def test_pause_within_a_background_step_fails_no_node():
    class Source(ReportedHealth):
        def failed_pods(self, running, now_ns):
            clock.now_ns += 60 * 10**9
            return ()

    clock = PausedClock()
    with KubernetesOrchestrator(clock=clock, health=Source(), background=True) as service:
        clock.now_ns = 5 * 10**9
        service._coordinator.run_due()
        assert service.get_cluster_stats()["ready_nodes"] == 3


@pytest.mark.parametrize(("clock", "background"), [(VirtualClock, False), (VirtualClock, True), (PausedClock, False)])
def test_nodes_fail_at_the_first_step_after_the_program_has_advanced_the_clock(clock, background):
    with KubernetesOrchestrator(clock=clock(), health=ReportedHealth(), background=background) as service:
        service.clock.sleep_until(60 * 10**9)
        service.step()
        assert service.get_cluster_stats()["ready_nodes"] == 0


PAUSED_PROGRAM = """
import sys
from k8slab import KubernetesOrchestrator, Node, NodeState

with KubernetesOrchestrator() as service:
    service.add_node(Node("worker", "worker", NodeState.READY), heartbeats=False)
    service.step()
    print("ready", flush=True)
    sys.stdin.readline()
    service.step()
    print(service.get_node_status("worker").state.value)
"""


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs SIGSTOP")
def test_stopped_process_fails_no_node():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", PAUSED_PROGRAM], cwd=ROOT, **pipes) as child:
        assert child.stdout.readline() == "ready\n"
        child.send_signal(signal.SIGSTOP)
        try:
            time.sleep(32)
        finally:
            child.send_signal(signal.SIGCONT)
        assert child.communicate("\n")[0] == "ready\n"


@pytest.mark.long
def test_failed_commit_loses_no_heartbeat(mode):
    mode.wait(35)
    assert mode.failed_nodes() == {"worker"}
    leader = mode.leader
    mode.health.report_heartbeat("worker")
    mode.fail_commits(5)
    leader.consensus.conduct_election()
    mode.wait(5)
    assert not mode.failed_nodes()


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_failure_is_handled_once_despite_failed_commits(mode):
    mode.health.report_failure("db")
    for _ in range(2):
        mode.fail_commits(70)
        mode.wait(5)
        assert mode.leader.get_pod_status("db").restart_count == 1


@pytest.mark.long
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

"""Nothing outside a transaction changes before its commit, and no load or rollback undoes a caller's edit."""

from contextlib import closing, contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from k8slab import AutoScalingConfig, KubernetesOrchestrator, NodeState, PodPhase
from k8slab.domain.ports.object_store import StoreError
from tests.support.orchestrator.model import Profile
from tests.support.orchestrator.modes import Sqlite
from tests.support.orchestrator.orchestrators import pod


@pytest.fixture
def mode(tmp_path):
    with closing(Sqlite(Profile({}), tmp_path)) as opened:
        opened.leader.deploy("web", pod("web", cpu_request=0.5), 2)
        yield opened


@pytest.fixture
def rule(mode):
    given = AutoScalingConfig("rule", "web", "default", 2, 10)
    mode.leader.configure_autoscaling(given)
    return given


@contextmanager
def failing_commit(mode):
    mode.set_writable(False)
    with pytest.raises(StoreError):
        yield
    mode.set_writable(True)


def ready(mode):
    mode.wait(5)
    return mode.leader.rollout_status("web").ready


@pytest.mark.long
@pytest.mark.parametrize("passes_it_again", [True, False])
def test_edit_of_a_rule_survives_a_write_of_another_process(mode, rule, passes_it_again):
    rule.min_replicas = 4
    mode.write_elsewhere()
    if passes_it_again:
        mode.leader.configure_autoscaling(rule)
    assert (ready(mode), rule.min_replicas) == (4, 4)
    mode.restart()
    assert [one.min_replicas for one in mode.leader.autoscaler.configs] == [4]


@pytest.mark.long
def test_edited_rule_applies_only_once_a_call_succeeds(mode, rule):
    rule.min_replicas = 4
    with failing_commit(mode):
        mode.leader.configure_autoscaling(rule)
    assert (ready(mode), rule.min_replicas) == (2, 4)
    mode.leader.configure_autoscaling(rule)
    assert ready(mode) == 4


@pytest.mark.long
def test_rule_records_only_committed_steps(mode, rule):
    mode.leader.scale("web", 1)
    with failing_commit(mode):
        mode.leader.step()
    assert rule.last_scale_time is None
    assert (ready(mode), rule.last_scale_time.timestamp()) == (2, 5)


@pytest.mark.long
def test_rule_follows_another_process_in_the_fields_that_its_caller_has_not_edited(mode, rule):
    rule.max_replicas = 7
    with KubernetesOrchestrator(storage=mode.storage(), clock=mode.clock) as other:
        other.configure_autoscaling(AutoScalingConfig("rule", "web", "default", 3, 5))
    assert (ready(mode), rule.min_replicas, rule.max_replicas) == (3, 3, 7)


@pytest.mark.long
def test_rule_that_is_passed_again_keeps_the_cooldown_that_another_process_has_started(mode, rule):
    for now_s, service in [(5, mode.leader), (10, KubernetesOrchestrator(storage=mode.storage(), clock=mode.clock))]:
        mode.clock.sleep_until(now_s * 10**9)
        service.scale("web", 1)
        service.check_autoscaling()
    service.close()
    mode.leader.configure_autoscaling(rule)
    assert rule.last_scale_time.timestamp() == 10


@pytest.mark.long
@pytest.mark.parametrize("call", ["remove", "stop heartbeats"])
def test_failed_call_revives_no_dead_node(mode, call):
    mode.health.silence("n0")
    mode.wait(35)
    with failing_commit(mode):
        if call == "remove":
            mode.leader.remove_node("n0")
        else:
            mode.leader.add_node(mode.leader.get_node_status("n0"), heartbeats=False)
    mode.wait(10)
    assert mode.failed_nodes() == {"n0"}


def test_failed_healing_leaves_the_callers_objects_unchanged(mode):
    mode.wait(5)
    failed = replace(mode.leader.get_pod_status("web-0"), phase=PodPhase.FAILED)
    node = mode.leader.get_node_status(failed.node_id)
    with failing_commit(mode):
        mode.leader.healer.heal_failed_pod(failed)
    with failing_commit(mode):
        mode.leader.healer.evacuate_node(node)
    assert (failed.phase, failed.restart_count) == (PodPhase.FAILED, 0)
    assert (node.state, node.pods) == (NodeState.READY, ["web-0"])


@pytest.mark.long
def test_failed_step_reaches_neither_the_observer_nor_the_history(mode):
    attempts = []
    observer = SimpleNamespace(attempted=lambda result, _: attempts.append(result), retried_pending=int)
    mode.leader.set_observer(observer)
    with failing_commit(mode):
        mode.leader.step()
    assert (attempts, mode.leader.frames.utilization["pods_running"].max()) == ([], 0)
    mode.wait(5)
    assert attempts == ["scheduled"] * 2


@pytest.mark.long
def test_stored_budget_can_be_replaced_after_a_failed_attempt(mode):
    mode.leader.protect("web", "web", min_available=2)
    mode.restart()
    with failing_commit(mode):
        mode.leader.protect("web", "web", min_available=1)
    mode.leader.protect("web", "web", min_available=1)
    mode.wait(5)
    assert mode.leader.evict("web-0")

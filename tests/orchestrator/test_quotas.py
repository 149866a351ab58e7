"""Every termination ends once, quotas equal the sums over their pods, and waiting pods are woken."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import PodPhase
from k8slab.errors import AdmissionRefused
from k8slab.infrastructure import SqlStorage
from k8slab.simulation import Namespace, Quota
from tests.support.orchestrator.clusters import MODES, InMemory, OnSql, opened
from tests.support.orchestrator.orchestrators import pod

HARD = {"requests.cpu": 4, "limits.cpu": 20, "count/pods": 3}
NAMESPACES = [Namespace(name="default", quotas=[Quota(name="all", hard=HARD)])]


@pytest.fixture(params=MODES)
def lab(request, tmp_path):
    with opened(request.param, tmp_path, namespaces=NAMESPACES) as cluster:
        yield cluster


def used(lab, name="requests.cpu"):
    return lab.leader.quotas("default")[0].used[name]


def test_replica_that_exits_cleanly_is_removed_and_replaced(lab):
    lab.leader.deploy("web", pod("web"), 3)
    lab.run(5)
    lab.leader.evict("web-0")
    lab.leader.pods.update_pod_phase("web-0", PodPhase.SUCCEEDED)
    lab.run(5)
    assert [one.pod_id for one in lab.leader.pods.list_pods()] == ["web-1", "web-2", "web-3"]


@pytest.mark.parametrize("phase", [PodPhase.FAILED, PodPhase.SUCCEEDED])
def test_second_termination_has_its_own_deadline(lab, phase):
    lab.leader.schedule_pod(pod("db"))
    lab.leader.evict("db")
    lab.leader.pods.update_pod_phase("db", phase)
    if phase is PodPhase.SUCCEEDED:
        lab.leader.schedule_pod(pod("db"))
    lab.run(20)
    lab.leader.evict("db")
    lab.fail_over()
    for seconds, is_terminating in [(25, True), (5, False)]:
        lab.run(seconds)
        assert lab.leader.healer.draining.is_terminating("db") == is_terminating


def test_rerun_is_admitted_and_charged(lab):
    for name in "abc":
        lab.leader.schedule_pod(pod(name, cpu_request=3))
        lab.leader.pods.update_pod_phase(name, PodPhase.SUCCEEDED)
    assert lab.leader.schedule_pod(pod("a", cpu_request=3))
    with pytest.raises(AdmissionRefused):
        lab.leader.schedule_pod(pod("b", cpu_request=3))
    with pytest.raises(AdmissionRefused):
        lab.leader.pods.update_pod_phase("c", PodPhase.RUNNING)
    assert (used(lab), used(lab, "count/pods")) == (3, 3)


def test_failed_pod_keeps_its_quota_for_its_restart(lab):
    lab.leader.schedule_pod(pod("db", cpu_request=3))
    lab.leader.pods.update_pod_phase("db", PodPhase.FAILED)
    with pytest.raises(AdmissionRefused):
        lab.leader.pods.save_pod(replace(lab.leader.get_pod_status("db"), cpu_request=5))
    lab.fail_over()
    lab.run(5)
    assert used(lab) == 3


def test_evicted_pod_is_charged_after_a_long_pause():
    lab = InMemory(namespaces=NAMESPACES)
    lab.leader.schedule_pod(pod("db", cpu_request=3))
    lab.leader.evict("db")
    lab.clock.advance(600)
    lab.run(5)
    assert used(lab) == 3


@pytest.mark.parametrize("change", [{"cpu_request": 1}, {"namespace": "other"}])
def test_freed_quota_wakes_a_deployment(lab, change):
    lab.leader.schedule_pod(pod("db", cpu_request=3))
    lab.leader.deploy("web", pod("web", cpu_request=1), 2)
    lab.run(5)
    assert lab.leader.rollout_status("web").ready == 1
    lab.leader.pods.save_pod(replace(lab.leader.get_pod_status("db"), **change))
    lab.run(5)
    assert lab.leader.rollout_status("web").ready == 2


@pytest.mark.long
def test_quota_follows_the_changes_of_another_process(tmp_path):
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage:
        writer, reader = (OnSql(storage, namespaces=NAMESPACES) for _ in range(2))
        for phase, limit, wanted in [("PENDING", 2, 2), ("PENDING", 5, 5), ("SUCCEEDED", 5, 0), ("PENDING", 5, 5)]:
            writer.leader.pods.save_pod(replace(pod("db", cpu_limit=limit), phase=PodPhase[phase]))
            assert used(reader, "limits.cpu") == wanted


@k8slab.node_filter
def nearly_done(node, pod):
    return node.remaining_s <= 60


@pytest.mark.long
def test_clock_wakes_a_pod_whose_filter_reads_it():
    lab = InMemory(policy=k8slab.policy("first-fit").with_filter(nearly_done))
    for name in "abc":
        lab.leader.schedule_pod(pod(name, labels={"k8slab.io/estimate-seconds": "100"}))
    lab.leader.deploy("web", pod("web"))
    for seconds, ready in [(35, 0), (5, 1)]:
        lab.run(seconds)
        assert lab.leader.rollout_status("web").ready == ready


@pytest.mark.parametrize("namespaces", [[], NAMESPACES])
@pytest.mark.parametrize("way", ["update_pod_phase", "save_pod"])
@pytest.mark.parametrize("mode", MODES)
def test_rerun_before_the_next_step_is_not_terminating(mode, way, namespaces, tmp_path):
    with opened(mode, tmp_path, namespaces=namespaces) as lab:
        lab.leader.schedule_pod(running := pod("db"))
        lab.leader.evict("db")
        lab.run(20)
        lab.leader.pods.update_pod_phase("db", PodPhase.SUCCEEDED)
        if way == "save_pod":
            lab.leader.pods.save_pod(running)
        else:
            lab.leader.pods.update_pod_phase("db", PodPhase.RUNNING)
        lab.leader.evict("db")
        lab.fail_over()
        for seconds, is_terminating in [(25, True), (5, False)]:
            lab.run(seconds)
            assert lab.leader.healer.draining.is_terminating("db") == is_terminating

"""Orchestrators compact their Raft log, and lagging members catch up by snapshot."""

import pytest

from k8slab.application import ConsensusManager
from k8slab.domain.models import AutoScalingConfig
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
from k8slab.domain.raft import MemoryLogStore
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure import LocalNetwork, VirtualClock
from k8slab.orchestrator.facade import KubernetesOrchestrator
from tests.support.orchestrator.orchestrators import Trio, deploy_once, entities, pod, replicated_state

SNAPSHOT_EVERY = 40


def churn(trio, rounds):
    """Change every part of the state that a snapshot must contain."""
    for number in range(rounds):
        trio.ask(lambda leader, number=number: leader.schedule_pod(pod(f"p-{number}")))
        trio.ask(deploy_once("web", 2 + number % 3))
        trio.health.report_failure(f"p-{number}")
        trio.run(5)


def configure(trio):
    leader = trio.leader()
    leader.deploy("web", pod("t"), 2)
    leader.protect("budget", "web", min_available=1)
    leader.autoscale("web", HorizontalPodAutoscaler(min_replicas=2, max_replicas=6))
    leader.configure_autoscaling(AutoScalingConfig("c", "batch", "default", min_replicas=0, max_replicas=3))
    trio.run(1)
    leader.drain("node-2")


def assert_members_equal(trio):
    trio.run(10)
    snapshots = [replicated_state(member) for member in trio.members.values()]
    assert snapshots[0] == snapshots[1] == snapshots[2]
    for member in trio.members.values():
        assert entities(member) == entities(trio.leader())
        assert member.get_healing_events() == trio.leader().get_healing_events()
        member.pods.state.check()


def first_index(member):
    return member.get_raft_state().log[0]["index"]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("how", ["cut off", "killed"])
def test_member_that_missed_compaction_catches_up_by_snapshot(how):
    trio = Trio(snapshot_every=SNAPSHOT_EVERY)
    configure(trio)
    trio.run(1)
    away = next(name for name, member in trio.members.items() if not member.is_leader)
    before = trio.members[away].get_raft_state().commit_index
    if how == "cut off":
        trio.network.partition(away)
    else:
        trio.kill(away)
    churn(trio, 16)
    assert first_index(trio.leader()) > before + 1, "no entry that the member lacks was compacted"
    if how == "cut off":
        trio.network.heal()
    else:
        trio.start(away)
    trio.run(15)
    assert first_index(trio.members[away]) > before, "the member caught up without a snapshot"
    assert_members_equal(trio)
    # The restored state must be usable after a leader change.
    for name, member in list(trio.members.items()):
        if name != away and member.is_leader:
            trio.kill(name)
    trio.run(30)
    assert trio.ask(lambda leader: leader.schedule_pod(pod("after")))
    assert trio.leader().autoscaler_conditions("web")
    with pytest.raises(InputError, match="two disruption budgets are named 'budget'"):
        trio.leader().protect("budget", "web", min_available=1)


@pytest.mark.long
def test_all_members_restart_from_snapshots():
    trio = Trio(snapshot_every=SNAPSHOT_EVERY)
    configure(trio)
    churn(trio, 6)
    trio.leader().heal_as_kubernetes()
    trio.run(60)
    assert_members_equal(trio)
    before = entities(trio.leader())
    for name in list(trio.members):
        trio.kill(name)
    for name in trio.stores:
        assert trio.stores[name].base_index > 0, "the log was never compacted"
        trio.start(name)
    trio.run(30)
    assert_members_equal(trio)
    assert entities(trio.leader())[0] == before[0]
    with pytest.raises(StateConflict, match=r"heal_as_kubernetes\(\) has already been called"):
        trio.leader().heal_as_kubernetes()


@pytest.mark.long
def test_lost_snapshot_is_resent():
    class Lossy(LocalNetwork):
        """Loses the first snapshots."""

        lost = 0

        def send(self, envelope):
            if envelope.message.kind == "snapshot" and self.lost < 2:
                self.lost += 1
                return
            super().send(envelope)

    trio = Trio(Lossy(), snapshot_every=SNAPSHOT_EVERY)
    away = next(name for name, member in trio.members.items() if member is not trio.leader())
    trio.network.partition(away)
    churn(trio, 8)
    trio.network.heal()
    trio.run(40)
    assert trio.network.lost == 2
    assert_members_equal(trio)


@pytest.mark.long
def test_cluster_log_stays_bounded():
    trio = Trio(snapshot_every=SNAPSHOT_EVERY)
    trio.run(900)
    for name, member in trio.members.items():
        decided = member.get_raft_state().commit_index
        assert decided > 4 * SNAPSHOT_EVERY
        # All controllers may run between two compaction checks.
        assert len(member.get_raft_state().log) <= 2 * SNAPSHOT_EVERY
        assert len(trio.stores[name].entries) <= 2 * SNAPSHOT_EVERY
        assert len(member._coordinator.commands._outcomes) <= 1
        member.get_cluster_stats()  # makes a follower apply the leader's latest entries
        assert not member._coordinator.commands._committed
    assert_members_equal(trio)


def test_single_member_log_stays_bounded():
    store = MemoryLogStore()
    alone = KubernetesOrchestrator(clock=VirtualClock(), store=store, snapshot_every=10)
    for number in range(95):
        assert alone.append_log_entry({"number": number})
    numbers = [entry["number"] for entry in alone.get_raft_state().log]
    assert numbers == list(range(85, 95))
    assert alone.get_raft_state().commit_index == 95
    assert len(store.entries) == len(numbers)
    again = KubernetesOrchestrator(clock=VirtualClock(), store=store, snapshot_every=10)
    assert again.append_log_entry({"number": 95})
    assert [entry["number"] for entry in again.get_raft_state().log] == [*numbers, 95]


def test_consensus_manager_compacts_when_due_and_restores():
    store, done = MemoryLogStore(), []
    manager = ConsensusManager("n", store=store, apply=done.append, snapshot_every=4)
    manager.start_consensus_protocol()
    for number in range(4):
        assert not manager.compact(lambda: list(done))
        assert manager.append_log_entry({"number": number})
    assert not manager.compact(lambda: None), "compacted without snapshot data"
    assert manager.compact(lambda: list(done))
    assert not manager.compact(lambda: list(done))
    manager.append_log_entry({"number": 4})
    # The new manager restores the snapshot and reapplies the entries after it.
    back = []
    again = ConsensusManager("n", store=store, apply=back.append, restore=back.extend, snapshot_every=4)
    again.start_consensus_protocol()
    again.append_log_entry({"number": 5})
    assert [entry["number"] for entry in back] == [0, 1, 2, 3, 4, 5]
    assert [entry["number"] for entry in again.get_raft_state().log] == [2, 3, 4, 5]


@pytest.mark.parametrize("wrong", [0, -1, 2.5, True, "many"])
def test_invalid_snapshot_every_is_rejected(wrong):
    with pytest.raises(InputError, match=r"snapshot_every=.*; expected an integer, 1 or more"):
        KubernetesOrchestrator(clock=VirtualClock(), snapshot_every=wrong)

"""Three orchestrators in one process: writes are replicated, and leader failure loses or duplicates no pod."""

import inspect
import re
import threading
import time
from dataclasses import replace

import pytest

from k8slab.domain.models import AutoScalingConfig, ConsensusRole, NodeState, PodPhase
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
from k8slab.domain.raft import MemoryLogStore
from k8slab.domain.raft.errors import MembershipError, MemberStopped, NotCommitted, NotLeader
from k8slab.errors import InputError
from k8slab.infrastructure import LocalNetwork, VirtualClock
from k8slab.infrastructure.replicated import STATE_MUTATIONS, ReplicatedState
from k8slab.orchestrator.facade import KubernetesOrchestrator
from k8slab.state import ClusterState
from tests.support.orchestrator.orchestrators import NAMES, CrashingNetwork, Trio, deploy_once, entities, pod


def run_scenario(trio):
    """Schedule, scale, restart a pod and lose a node. Return the pods whose scheduling was acknowledged."""
    acknowledged = []
    for number in range(3):
        placed = pod(f"p-{number}")
        assert trio.ask(lambda leader, placed=placed: leader.schedule_pod(placed))
        acknowledged.append(placed.pod_id)
    trio.ask(deploy_once("web", 3))
    trio.run(1)
    trio.health.report_failure("p-0")
    trio.ask(deploy_once("web", 5))
    trio.run(2)
    trio.health.silence("node-2")
    trio.run(40)
    trio.ask(deploy_once("web", 4))
    trio.run(10)
    return acknowledged


def check_members(trio, acknowledged, wait_s=10):
    trio.run(wait_s)
    leader = trio.leader()
    pods, nodes = entities(leader)
    names = [one.pod_id for one in pods]
    assert set(acknowledged) <= set(names), "an acknowledged pod is lost"
    assert len(set(names)) == len(names)
    assert sum(name.startswith("web-") for name in names) == 4, names
    assert {one.phase for one in pods} == {PodPhase.RUNNING}
    ready = {node.node_id for node in nodes if node.state is NodeState.READY}
    assert {one.node_id for one in pods} <= ready == {"node-1", "node-3"}
    assert sorted(name for node in nodes for name in node.pods) == sorted(names), "a pod is on no node, or on two"
    assert sum(node.cpu_used for node in nodes) == pytest.approx(0.25 * len(names))
    # The failure is reported once, possibly to the member that was killed.
    assert {event.pod_id for event in leader.get_healing_events() if event.event_type == "pod_failure"} <= {"p-0"}
    for member in trio.members.values():
        assert entities(member) == (pods, nodes)
        assert member.get_healing_events() == leader.get_healing_events()
        member.pods.state.check()


@pytest.mark.long
def test_all_members_replicate_the_leaders_state():
    trio = Trio()
    check_members(trio, run_scenario(trio))
    assert len(trio.members) == 3
    roles = sorted(member.get_raft_state().role.value for member in trio.members.values())
    assert roles == ["follower", "follower", "leader"]
    intents = {entry.get("intent") for entry in trio.leader().get_raft_state().log}
    assert {"save_pod", "save_node", "deploy", "scale", "add_pods"} <= intents
    logs = [
        [(entry["term"], entry["index"], entry.get("intent"), entry.get("by")) for entry in member.get_raft_state().log]
        for member in trio.members.values()
    ]
    assert logs[0] == logs[1] == logs[2]


def count_leader_messages():
    trio = Trio(CrashingNetwork())
    trio.network.victim = trio.leader().consensus.member_id
    run_scenario(trio)
    return trio.network.sent


def check_leader_killed_at(point):
    trio = Trio(CrashingNetwork())
    victim = trio.leader().consensus.member_id
    trio.network.victim, trio.network.left = victim, point
    acknowledged = run_scenario(trio)
    check_members(trio, acknowledged, wait_s=30)  # The new leader gives node-2 a full timeout.
    assert victim not in trio.members, "the leader was not killed"
    # The member restarts from its store and catches up.
    trio.network.victim = ""
    trio.start(victim)
    check_members(trio, acknowledged)


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("point", [0, 1, 2, 3, 5, 8, 13, 21, 34, 55, 89, 144])
def test_killed_leader_loses_and_duplicates_no_pod(point):
    check_leader_killed_at(point)


@pytest.mark.long
def test_leader_killed_at_any_point_loses_and_duplicates_no_pod():
    total = count_leader_messages()
    assert total > 400
    for point in range(0, total, 11):
        check_leader_killed_at(point)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(3))
def test_message_loss_loses_and_duplicates_no_pod(seed):
    trio = Trio(LocalNetwork(loss=0.15, seed=seed))
    acknowledged = run_scenario(trio)
    trio.network._loss = 0.0
    check_members(trio, acknowledged, wait_s=45)  # Each failed commit has restarted the timeout of node-2.


@pytest.mark.long
def test_partitioned_leader_commits_nothing_and_catches_up():
    trio = Trio()
    old = trio.leader()
    trio.network.partition(old.consensus.member_id)
    with pytest.raises(NotCommitted, match=r"could not commit 'save_pod'.*check the state before retrying"):
        old.schedule_pod(pod("lost"))
    trio.run(30)
    assert not old.is_leader
    new = trio.leader()
    assert new.schedule_pod(pod("kept"))
    trio.network.heal()
    trio.run(10)
    assert [member.get_pod_status("lost") for member in trio.members.values()] == [None] * 3
    assert {member.get_pod_status("kept").node_id for member in trio.members.values()} == {"node-1"}


@pytest.mark.long
def test_follower_rejects_writes_and_names_the_leader():
    trio = Trio()
    leader = trio.leader()
    trio.run(1)
    follower = next(member for member in trio.members.values() if not member.is_leader)
    for ask in (
        lambda: follower.schedule_pod(pod("p")),
        lambda: follower.deploy("web", pod("t"), 2),
        lambda: follower.pods.save_pod(pod("p")),
        lambda: follower.configure_autoscaling(AutoScalingConfig("c", "web", "default")),
        lambda: follower.drain_node("node-1"),
    ):
        with pytest.raises(NotLeader, match=f"cannot accept writes: .* the leader is '{leader.consensus.member_id}'"):
            ask()
    assert follower.append_log_entry({"op": "note"}) is False
    assert follower.get_cluster_stats()["total_nodes"] == 3
    alone = KubernetesOrchestrator("a", peers=NAMES, network=LocalNetwork(), clock=VirtualClock())
    with pytest.raises(NotLeader, match="no leader is known"):
        alone.schedule_pod(pod("p"))


@pytest.mark.long
def test_configuration_survives_leader_failure():
    trio = Trio()
    leader = trio.leader()
    leader.deploy("web", pod("t"), 4)
    leader.protect("budget", "web", min_available=3)
    leader.autoscale("web", HorizontalPodAutoscaler(min_replicas=2, max_replicas=6))
    leader.configure_autoscaling(AutoScalingConfig("c", "batch", "default", min_replicas=2, max_replicas=3))
    trio.run(1)
    first = leader.pods.list_pods()[0]
    assert leader.evict(first.pod_id)
    trio.kill(leader.consensus.member_id)
    trio.run(30)
    new = trio.leader()
    assert new.autoscaler_conditions("web")
    trio.run(40)
    # The evicted pod has been replaced, and the budget is still enforced.
    names = sorted(one.pod_id for one in new.pods.list_pods() if one.pod_id.startswith("web"))
    assert names == ["web-1", "web-2", "web-3", "web-4"]
    assert [new.evict(name) for name in names] == [True, False, False, False]
    assert trio.leader() is new


@pytest.mark.long
def test_user_entries_are_replicated_but_not_executed():
    trio = Trio()
    leader = trio.leader()
    assert leader.append_log_entry({"op": "note", "text": "hello"})
    trio.run(1)
    for member in trio.members.values():
        assert [entry["text"] for entry in member.get_raft_state().log if entry.get("op") == "note"] == ["hello"]


def test_invalid_mutation_raises_for_caller_and_changes_no_member():
    trio = Trio()
    leader = trio.leader()
    before = entities(leader)
    with pytest.raises(InputError, match="cpu_request"):
        leader.pods.save_pod(pod("p", cpu_request=-1.0))
    trio.run(1)
    assert [[one.pod_id for one in entities(member)[0]] for member in trio.members.values()] == [[]] * 3
    assert entities(leader)[0] == before[0]
    assert leader.schedule_pod(pod("p"))


class FullStore(MemoryLogStore):
    """A disk that fills up."""

    full = False

    def save(self, ready):
        if self.full:
            raise OSError(28, "No space left on device")
        super().save(ready)


def test_leader_with_failed_store_stops_and_cluster_continues():
    trio = Trio(store=FullStore)
    leader = trio.leader()
    name = leader.consensus.member_id
    trio.stores[name].full = True
    with pytest.raises(MemberStopped, match=f"'{name}' stopped: its store failed: OSError"):
        leader.schedule_pod(pod("p"))
    assert not leader.is_leader
    with pytest.raises(MemberStopped, match="serves no requests"):
        leader.append_log_entry({"op": "note"})
    trio.kill(name)
    assert trio.ask(lambda leader: leader.schedule_pod(pod("p")))
    assert [member.get_pod_status("p").node_id for member in trio.members.values() if member.is_leader] == ["node-1"]


def test_invalid_cluster_options_are_rejected():
    with pytest.raises(InputError, match=r"member 'a' has peers \(b, c\) but no network: pass LocalNetwork\(\)"):
        KubernetesOrchestrator("a", peers=NAMES, clock=VirtualClock())
    alone = KubernetesOrchestrator(clock=VirtualClock())
    with pytest.raises(InputError, match="store their own pods and nodes"):
        KubernetesOrchestrator("a", peers=NAMES, network=LocalNetwork(), pods=alone.pods, clock=VirtualClock())
    with pytest.raises(MembershipError, match=r"voters lists \['b'\] more than once"):
        KubernetesOrchestrator("a", peers=["b", "c", "b"], network=LocalNetwork(), clock=VirtualClock())
    with pytest.raises(MembershipError, match="voters lists an empty member ID"):
        KubernetesOrchestrator("a", peers=["b", ""], network=LocalNetwork(), clock=VirtualClock())
    with pytest.raises(InputError, match=r"loss=1.5: expected a probability"):
        LocalNetwork(loss=1.5)


def test_every_state_mutation_is_replicated():
    changes = {
        name
        for name, method in inspect.getmembers(ClusterState, inspect.isfunction)
        if not name.startswith("_") and re.search(r"self\._log\(|self\._stamp\(", inspect.getsource(method))
    }
    of_simulations = {"apply_events", "reserve_for_move"}
    # set_objects() writes no journal event.
    assert changes - of_simulations | {"set_objects"} == set(STATE_MUTATIONS)
    assert set(STATE_MUTATIONS) <= set(vars(ReplicatedState))


@pytest.mark.long
def test_concurrent_writes_succeed_on_wall_clock():
    network = LocalNetwork()
    members = [KubernetesOrchestrator(name, peers=NAMES, network=network) for name in NAMES]
    try:
        leader = members[0]
        leader.consensus.conduct_election()
        assert leader.consensus.standing[0] is ConsensusRole.LEADER
        wrong = []

        def ask(thread_id):
            for number in range(20):
                if not leader.schedule_pod(pod(f"p-{thread_id}-{number}", cpu_request=0.001, memory_request=1)):
                    wrong.append((thread_id, number))
                members[1].get_cluster_stats()

        threads = [threading.Thread(target=ask, args=(thread_id,)) for thread_id in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert not wrong
        assert not any(thread.is_alive() for thread in threads)
        leader.consensus.send_heartbeats()
        for member in members:
            names = [one.pod_id for one in entities(member)[0]]
            assert len(names) == len(set(names)) == 80
            member.pods.state.check()
    finally:
        for member in members:
            member.close()


@pytest.mark.long
def test_logged_pod_is_a_copy_of_the_callers():
    trio = Trio()
    mine = pod("p", labels={"app": "web"})
    assert trio.leader().schedule_pod(mine)
    mine.labels["app"] = "changed"
    trio.run(1)
    assert {member.get_pod_status("p").labels["app"] for member in trio.members.values()} == {"web"}
    assert replace(mine, labels={"app": "web"}) == trio.leader().get_pod_status("p")


@pytest.mark.long
def test_follower_rejects_writes_while_applying_entries():
    trio = Trio()
    leader = trio.leader()
    trio.run(1)
    follower = next(member for member in trio.members.values() if not member.is_leader)
    leader.schedule_pod(pod("p"))
    leader.consensus.send_heartbeats()
    verbs, busy = follower._coordinator.commands._handlers, threading.Event()
    save = verbs["save_pod"]
    # Slow the handler down, so that another thread can attempt a write meanwhile.
    verbs["save_pod"] = lambda *given: (busy.set(), time.sleep(0.3), save(*given))[2]
    reader = threading.Thread(target=follower.get_cluster_stats)
    reader.start()
    assert busy.wait(10)
    with pytest.raises(NotLeader):
        follower.configure_autoscaling(AutoScalingConfig("c", "web", "default"))
    reader.join()
    assert not any(member.autoscaler._configs for member in trio.members.values())


def test_closed_leader_steps_down():
    network = LocalNetwork()
    first, *others = (KubernetesOrchestrator(name, peers="abc", network=network) for name in "abc")
    first.consensus.conduct_election()
    assert first.is_leader
    first.close()
    assert (first.is_leader, first.get_cluster_stats()["raft_role"]) == (False, "follower")
    for member in others:
        member.close()


@pytest.mark.long
@pytest.mark.parametrize("leader", NAMES)
def test_recreated_cluster_is_independent_of_the_previous_one(leader, caplog):
    """For example, a notebook cell is run again while the threads of the old members continue."""
    old = Trio()
    old.members[leader].consensus.conduct_election()
    assert old.leader().schedule_pod(pod("old"))
    old.run(5)
    new = Trio(old.network, names=())
    for name in NAMES:
        new.stores[name] = MemoryLogStore()
        new.start(name)
        old.run(1)
    for member in old.members.values():
        member.close()
    assert new.leader().schedule_pod(pod("new"))
    new.run(1)
    assert [[one.pod_id for one in entities(member)[0]] for member in new.members.values()] == [["new"]] * 3
    assert not caplog.records


@pytest.mark.long
def test_member_restarted_with_empty_log_stops_and_logs_error(caplog):
    trio = Trio()
    trio.leader().schedule_pod(pod("p"))
    trio.run(1)
    name = next(name for name, member in trio.members.items() if not member.is_leader)
    trio.kill(name)
    trio.stores[name] = MemoryLogStore()
    trio.start(name)
    with pytest.raises(MemberStopped, match="entries were lost"):
        trio.run(20)
    assert [f"member '{name}' stopped" in record.getMessage() for record in caplog.records] == [True]


@pytest.mark.long
def test_failure_reported_to_all_members_is_healed_once():
    """A reporter may not know the leader. A follower's copy of the report is stale when it becomes leader."""
    trio = Trio(names=())
    trio.health = None  # each member gets its own health source
    for name in NAMES:
        trio.stores[name] = MemoryLogStore()
        trio.start(name)
    for name in ("p", "q"):
        trio.leader().schedule_pod(pod(name))

    def fail(name):
        for member in trio.members.values():
            member.health.report_failure(name)

    def restarts():
        return [one.restart_count for one in trio.leader().pods.list_pods()]

    fail("p")
    trio.run(20)
    assert restarts() == [1, 0]
    fail("q")
    trio.kill(trio.leader().consensus.member_id)  # before it can heal this pod
    trio.run(30)
    assert restarts() == [1, 1]


def test_followers_report_healing_events_and_rows_consistently():
    trio = Trio()
    leader = trio.leader()
    leader.schedule_pod(pod("p"))
    leader.evict("p")
    leader.consensus.send_heartbeats()
    for member in trio.members.values():
        assert len(member.controller_rows("healing")) == len(member.get_healing_events()) == 1


def test_log_hides_leader_no_op_entries():
    assert all("intent" in entry for entry in Trio().leader().get_raft_state().log)

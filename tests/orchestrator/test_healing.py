"""Drains and Kubernetes-style healing continue across leader changes."""

import numpy as np
import pytest

from k8slab.domain.health.detectors import PhiAccrual
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.domain.models import NodeState, PodPhase
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import InputError, StateConflict, UnknownName
from k8slab.infrastructure import LocalNetwork
from tests.support.orchestrator.orchestrators import CrashingNetwork, Trio, deploy_once, pod, replicated_state

PROBES = {"web": Probes(liveness=Probe(ProbeKind.LIVENESS), readiness=Probe(ProbeKind.READINESS))}


def pods_on(leader, node_id):
    """Return the pods on a node, including terminating pods."""
    return sorted(one.pod_id for one in leader.pods.list_pods() if one.node_id == node_id)


def kill_leader(trio):
    """Kill the leader and return the next one."""
    trio.kill(trio.leader().consensus.member_id)
    trio.run(20)
    return trio.leader()


def idempotent(act, *messages):
    """Make a request idempotent: ignore the errors that show that the previous leader already committed it."""

    def ask(leader):
        try:
            act(leader)
        except (InputError, StateConflict) as refused:
            if not any(word in str(refused) for word in messages):
                raise

    return ask


# -- drains -----------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("verb", ["drain", "drain_node"])
def test_drain_continues_under_next_leader(verb):
    trio = Trio()
    leader = trio.leader()
    leader.deploy("web", pod("t"), 6)
    trio.run(1)
    node = max(("node-1", "node-2", "node-3"), key=lambda name: len(pods_on(leader, name)))
    if verb == "drain":
        leader.protect("budget", "web", min_available=6)
    getattr(leader, verb)(node)
    staying = pods_on(leader, node)
    assert len(staying) >= 2
    assert leader.get_node_status(node).state is NodeState.CORDONED
    if verb == "drain":
        # The budget allows no eviction until there is one more pod.
        trio.run(60)
        assert pods_on(leader, node) == staying
    new = kill_leader(trio)
    if verb == "drain":
        assert pods_on(new, node) == staying
        new.scale("web", 7)
    trio.run(200)
    assert pods_on(trio.leader(), node) == []
    running = [one for one in new.pods.list_pods() if one.phase is PodPhase.RUNNING]
    assert len(running) == (7 if verb == "drain" else 6)
    trio.leader().uncordon(node)
    trio.run(1)
    assert [member.get_node_status(node).state for member in trio.members.values()] == [NodeState.READY] * 2
    snapshots = [replicated_state(member) for member in trio.members.values()]
    assert snapshots[0] == snapshots[1]


def test_grace_period_survives_leader_change():
    trio = Trio()
    leader = trio.leader()
    leader.deploy("web", pod("t"), 2)
    trio.run(1)
    assert leader.evict("web-0")
    trio.run(5)
    kill_leader(trio)
    assert trio.ask(lambda leader: leader.get_pod_status("web-0")) is not None
    trio.run(6)
    assert trio.ask(lambda leader: leader.get_pod_status("web-0")) is None


@pytest.mark.long
def test_all_members_report_controller_events():
    trio = Trio()
    leader = trio.leader()
    leader.deploy("web", pod("t"), 2)
    trio.run(1)
    leader.drain("node-1")
    trio.run(60)
    rows = leader.controller_rows("healing")
    assert {"drain", "drained"} <= {row["action"] for row in rows}
    for member in trio.members.values():
        assert member.controller_rows("healing") == rows
        assert member.get_healing_events() == leader.get_healing_events()
    assert len({event.event_id for event in leader.get_healing_events()}) == len(leader.get_healing_events())


# -- Kubernetes-style healing ---------------------------------------------------------------


def healing(**options):
    trio = Trio(**options)
    leader = trio.leader()
    leader.deploy("web", pod("t"), 4)
    leader.heal_as_kubernetes(probes=PROBES)
    trio.run(30)
    return trio, leader


@pytest.mark.long
def test_taint_eviction_timer_survives_leader_change():
    trio, leader = healing()
    lost = pods_on(leader, "node-2")
    assert lost
    trio.health.silence("node-2")
    trio.run(70)
    assert [member.get_node_status("node-2").state for member in trio.members.values()] == [NodeState.UNKNOWN] * 3
    # Its pods are evicted 300 s after the taint, under any leader.
    tainted = next(row["time_ns"] for row in leader.controller_rows("events") if row["event"] == "TaintAdded")
    new = kill_leader(trio)
    trio.run((tainted - trio.clock.now()) / 1e9 + 290)
    assert new.get_node_status("node-2").state is NodeState.UNKNOWN
    assert "evict" not in {row["action"] for row in new.controller_rows("healing")}
    trio.run(20)
    evicted = [row for row in new.controller_rows("healing") if row["action"] == "evict"]
    assert sorted(row["pod"] for row in evicted) == lost
    assert {round((row["time_ns"] - tainted) / 1e9) for row in evicted} == {300}
    remaining = [one for one in new.pods.list_pods() if one.pod_id not in lost]
    assert len(remaining) == 4
    assert {one.node_id for one in remaining} == {"node-1", "node-3"}
    # When heartbeats resume, the node is Ready and its terminating pods are removed.
    trio.health._beating.add("node-2")
    trio.run(10)
    assert new.get_node_status("node-2").state is NodeState.READY
    assert sorted(one.pod_id for one in new.pods.list_pods()) == sorted(one.pod_id for one in remaining)
    snapshots = [replicated_state(member) for member in trio.members.values()]
    assert snapshots[0] == snapshots[1]


@pytest.mark.long
def test_new_leader_restarts_grace_period_but_keeps_unknown_nodes():
    trio, _ = healing()
    trio.health.silence("node-2")
    trio.run(70)
    trio.health.silence("node-3")
    trio.run(40)
    new = kill_leader(trio)
    state = lambda name: new.get_node_status(name).state  # noqa: E731
    assert (state("node-2"), state("node-3")) == (NodeState.UNKNOWN, NodeState.READY)
    trio.run(35)
    assert state("node-3") is NodeState.READY, "the new leader did not restart the grace period"
    trio.run(30)
    assert state("node-3") is NodeState.UNKNOWN


@pytest.mark.long
def test_restart_backoff_survives_leader_change():
    trio, leader = healing()
    for _ in range(3):
        trio.health.report_failure("web-0")
        trio.run(60)
    details = [row["detail"] for row in leader.controller_rows("healing") if row["pod"] == "web-0"]
    assert details[1:] == ["CrashLoopBackOff, 10 s", "CrashLoopBackOff, 20 s"]
    new = kill_leader(trio)
    trio.health.report_failure("web-0")
    trio.run(6)
    rows = [row for row in new.controller_rows("healing") if row["pod"] == "web-0"]
    assert [row["detail"] for row in rows] == [*details, "CrashLoopBackOff, 40 s"]


@pytest.mark.long
def test_failing_probe_restarts_container_under_next_leader():
    trio, leader = healing()
    leader.fail_probes("web-0")
    trio.run(6)
    row = leader.pods.state.pod_row("web-0")
    new = kill_leader(trio)
    trio.run(30)
    restarted = [one for one in new.controller_rows("healing") if one["action"] == "restart"]
    assert [(one["pod"], one["reason"]) for one in restarted] == [("web-0", "liveness probe failed")]
    for member in trio.members.values():
        assert int(member.pods.state.pod_restarts[row]) == 1


@pytest.mark.long
def test_invalid_healing_requests_are_rejected_in_a_cluster():
    trio = Trio()
    leader = trio.leader()
    with pytest.raises(UnknownName, match="unknown workload 'wep'"):
        leader.heal_as_kubernetes(probes={"wep": Probes()})
    leader.heal_as_kubernetes(detector=PhiAccrual())
    with pytest.raises(StateConflict, match=r"heal_as_kubernetes\(\) has already been called"):
        leader.heal_as_kubernetes()
    with pytest.raises(UnknownName):
        leader.fail_probes("nobody")
    trio.run(1)
    follower = next(member for member in trio.members.values() if member is not leader)
    for ask in (follower.heal_as_kubernetes, lambda: follower.evict("web-0"), lambda: follower.drain("node-1")):
        with pytest.raises(NotLeader, match="cannot accept writes"):
            ask()


# -- leader failure at any point of a scenario ------------------------------------------------------


def drain_once(leader):
    """Drain node-1, unless a call that lost its leader has committed the drain already."""
    if not any(row["action"] == "drain" for row in leader.controller_rows("healing")):
        leader.drain("node-1")


def run_scenario(trio):
    """Run two bare pods and a budgeted workload through a drain, a crash, a failing probe and a node failure."""
    trio.ask(deploy_once("web", 4))
    trio.ask(idempotent(lambda leader: leader.heal_as_kubernetes(probes=PROBES), "already"))
    trio.ask(idempotent(lambda leader: leader.protect("budget", "web", min_available=3), "named"))
    for number in range(2):
        placed = pod(f"p-{number}")
        assert trio.ask(lambda leader, placed=placed: leader.schedule_pod(placed))
    trio.run(15)
    trio.ask(drain_once)
    trio.run(4)
    trio.health.report_failure("p-0")
    trio.ask(lambda leader: leader.fail_probes("web-1") if leader.get_pod_status("web-1") else None)
    trio.run(60)
    trio.health.silence("node-2")
    trio.run(130)
    trio.ask(deploy_once("web", 5))
    trio.run(330)


def check_members(trio):
    trio.run(10)
    leader = trio.leader()
    pods, nodes = leader.pods.list_pods(), {node.node_id: node for node in leader.nodes.list_nodes()}
    state = leader.pods.state
    leaving = {state.pod_name(row) for row in np.flatnonzero(state.pod_alive & (state.pod_terminating != 0)).tolist()}
    remaining = [one for one in pods if one.pod_id not in leaving]
    assert sorted(one.pod_id for one in remaining if one.pod_id.startswith("p-")) == ["p-0", "p-1"], "a pod is lost"
    assert sum(one.pod_id.startswith("web-") for one in remaining) == 5
    assert {(one.node_id, one.phase) for one in remaining} == {("node-3", PodPhase.RUNNING)}
    assert nodes["node-1"].state is NodeState.CORDONED
    assert nodes["node-1"].pods == [], "the drain stopped with the leader that started it"
    assert nodes["node-2"].state is NodeState.UNKNOWN
    assert set(nodes["node-2"].pods) == leaving, "terminating pods must remain on the unreachable node"
    drained = [row for row in leader.controller_rows("healing") if row["action"] == "drained"]
    assert [row["node"] for row in drained] == ["node-1"]
    snapshots = [replicated_state(member) for member in trio.members.values()]
    assert all(one == snapshots[0] for one in snapshots[1:])
    for member in trio.members.values():
        member.pods.state.check()


def check_leader_killed_at(point):
    trio = Trio(CrashingNetwork(), snapshot_every=60)
    victim = trio.leader().consensus.member_id
    trio.network.victim, trio.network.left = victim, point
    run_scenario(trio)
    check_members(trio)
    assert victim not in trio.members, "the leader was not killed"
    trio.network.victim = ""
    trio.start(victim)
    trio.run(10)
    check_members(trio)


@pytest.mark.long
def test_scenario_converges_with_and_without_message_loss():
    for network in (LocalNetwork(), LocalNetwork(loss=0.1, seed=1)):
        trio = Trio(network, snapshot_every=60)
        run_scenario(trio)
        network._loss = 0.0
        check_members(trio)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("point", [40, 77, 150, 400, 900])
def test_drain_and_node_failure_survive_killed_leader(point):
    check_leader_killed_at(point)


@pytest.mark.long
@pytest.mark.parametrize("step", [701, pytest.param(41, marks=pytest.mark.release)])
def test_drain_and_node_failure_survive_leader_killed_at_any_point(step):
    trio = Trio(CrashingNetwork(), snapshot_every=60)
    trio.network.victim = trio.leader().consensus.member_id
    run_scenario(trio)
    assert trio.network.sent > 1500
    for point in range(0, trio.network.sent, step):
        check_leader_killed_at(point)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("verb", ["healer.pod_failed", "update_pod_phase"])
def test_uncommitted_healing_is_retried(verb):
    trio = Trio()
    leader = trio.leader()
    for name in ("p", "q"):
        leader.schedule_pod(pod(name))
    trio.run(10)
    propose, cut = leader.consensus.propose_and_wait, []

    def propose_and_partition_once(intent, *given):
        if intent["intent"] == verb and not cut:
            cut.append(verb)
            trio.network.partition(leader.consensus.member_id)
        return propose(intent, *given)

    leader.consensus.propose_and_wait = propose_and_partition_once
    for name in ("p", "q"):
        trio.health.report_failure(name)
    leader.step()
    trio.network.heal()
    trio.run(120)
    assert cut
    assert [(one.phase, one.restart_count) for one in trio.leader().pods.list_pods()] == [(PodPhase.RUNNING, 1)] * 2

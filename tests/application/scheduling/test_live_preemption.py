"""Preemption in the live orchestrator, on a virtual clock."""

import pytest

from k8slab import Cluster, KubernetesOrchestrator, PodPhase, Simulation, Workload
from k8slab.infrastructure import VirtualClock
from k8slab.policies.incremental.service import PlacementService
from tests.support.orchestrator.orchestrators import Trio
from tests.support.orchestrator.repositories import PlainNodes, PlainPods, assert_accounts_balance, pod

START_NS = 1_700_000_000 * 10**9
BIG = {"cpu_request": 14.0, "memory_request": 100.0}


@pytest.fixture
def clock():
    return VirtualClock(START_NS)


@pytest.fixture
def orchestrator(clock):
    with KubernetesOrchestrator(clock=clock, policy="kube-default") as made:
        yield made
        made.pods.state.check()
        assert_accounts_balance(made.pods, made.nodes)


def advance(orchestrator, clock, seconds):
    for _ in range(seconds // 5):
        clock.advance(5)
        orchestrator.step()


def node_and_phase(orchestrator, name):
    found = orchestrator.get_pod_status(name)
    return None if found is None else (found.node_id, found.phase)


def healing_actions(orchestrator, action="preempt"):
    rows = [row for row in orchestrator.controller_rows("healing") if row["action"] == action]
    return [((row["time_ns"] - START_NS) / 1e9, row["pod"], row["node"], row["reason"]) for row in rows]


def fill(orchestrator):
    for number, priority in enumerate((3, 1, 2)):
        assert orchestrator.schedule_pod(pod(f"low-{number}", priority=priority, **BIG))


def test_preemptor_binds_after_victim_grace_period(orchestrator, clock):
    fill(orchestrator)
    victim_on = {name: node_and_phase(orchestrator, name)[0] for name in ("low-0", "low-1", "low-2")}["low-1"]
    vip = pod("vip", priority=10, **BIG)
    assert not orchestrator.schedule_pod(vip)
    assert (vip.node_id, vip.phase) == ("", PodPhase.PENDING)
    assert healing_actions(orchestrator) == [(0, "low-1", victim_on, "preempted by vip")]
    assert [row["event"] for row in orchestrator.controller_rows("events")] == ["Nominated"]
    advance(orchestrator, clock, 25)
    assert node_and_phase(orchestrator, "vip") == ("", PodPhase.PENDING)
    assert node_and_phase(orchestrator, "low-1") == (victim_on, PodPhase.RUNNING)  # 30 s grace period
    assert not orchestrator.schedule_pod(pod("vip", priority=10, **BIG))
    assert len(healing_actions(orchestrator)) == 1, "no second preemption while victims are terminating"
    advance(orchestrator, clock, 5)
    assert node_and_phase(orchestrator, "vip") == (victim_on, PodPhase.RUNNING)
    assert node_and_phase(orchestrator, "low-1") == ("", PodPhase.PENDING)
    assert any(event.pod_id == "low-1" for event in orchestrator.get_healing_events())


def test_nominated_capacity_is_reserved_from_lower_priority(orchestrator, clock):
    fill(orchestrator)
    clock.advance(2)
    assert not orchestrator.schedule_pod(pod("vip", priority=10, **BIG))
    advance(orchestrator, clock, 30 - 5)
    orchestrator.step()
    clock.advance(5)
    # Run only what is due: the victim ends, and the next scheduling pass is 3 s later.
    orchestrator._services.control.calendar.remove("pending-check")
    orchestrator._services.control.run_due()
    assert node_and_phase(orchestrator, "low-1") == ("", PodPhase.PENDING)
    assert not orchestrator.schedule_pod(pod("sly", priority=2, **BIG))
    assert orchestrator.get_pod_status("sly") is None
    assert orchestrator.schedule_pod(pod("vip", priority=10, **BIG))


def test_no_preemption_for_equal_priority_or_oversized_pod(orchestrator):
    fill(orchestrator)
    for name, priority, cpu in (("equal", 1, 14.0), ("huge", 10, 15.5)):
        assert not orchestrator.schedule_pod(pod(name, priority=priority, cpu_request=cpu))
        assert orchestrator.get_pod_status(name) is None, "nothing changed"
    assert healing_actions(orchestrator) == []


@pytest.mark.parametrize("plain", [False, True])
def test_no_preemption_without_post_filter_or_shared_state(clock, plain):
    options = {"pods": PlainPods(), "nodes": PlainNodes(), "policy": "kube-default"} if plain else {}
    with KubernetesOrchestrator(clock=clock, **options) as orchestrator:
        fill(orchestrator)
        assert not orchestrator.schedule_pod(pod("vip", priority=10, **BIG))
        assert orchestrator.get_pod_status("vip") is None
        advance(orchestrator, clock, 60)
        assert node_and_phase(orchestrator, "low-1")[1] is PodPhase.RUNNING


@pytest.mark.long
def test_victims_without_budget_are_preferred(orchestrator, clock):
    for name in ("held", "free"):
        orchestrator.deploy(name, pod("template", **BIG), 1)
    orchestrator.protect("held", "held", min_available=1)
    orchestrator.step()
    assert orchestrator.schedule_pod(pod("other", priority=5, **BIG))
    assert not orchestrator.schedule_pod(pod("vip", priority=5, **BIG))
    assert [(name, reason) for _, name, _, reason in healing_actions(orchestrator)] == [("free-0", "preempted by vip")]
    advance(orchestrator, clock, 30)
    assert node_and_phase(orchestrator, "vip")[1] is PodPhase.RUNNING
    assert node_and_phase(orchestrator, "free-0") is None
    assert node_and_phase(orchestrator, "free-1") == ("", PodPhase.PENDING)


@pytest.mark.long
def test_pending_pods_preempt_in_scheduling_pass(orchestrator, clock):
    fill(orchestrator)
    for name, priority in (("later", 4), ("first", 10)):
        orchestrator.pods.save_pod(pod(name, priority=priority, **BIG))
    advance(orchestrator, clock, 5)
    assert [(at, name, reason) for at, name, _, reason in healing_actions(orchestrator)] == [
        (5, "low-1", "preempted by first"),
        (5, "low-2", "preempted by later"),
    ]
    advance(orchestrator, clock, 30)
    assert {node_and_phase(orchestrator, name)[1] for name in ("first", "later")} == {PodPhase.RUNNING}


def test_lower_priority_pods_in_same_pass_respect_nomination(orchestrator, clock):
    fill(orchestrator)
    free = orchestrator.nodes.list_nodes()[0].cpu_allocatable - BIG["cpu_request"]
    orchestrator.pods.save_pod(pod("vip", priority=10, cpu_request=BIG["cpu_request"] + free))
    for number in range(3):
        orchestrator.pods.save_pod(pod(f"small-{number}", cpu_request=free, memory_request=1.0))
    advance(orchestrator, clock, 5)
    assert [name for _, name, *_ in healing_actions(orchestrator)] == ["low-1"]
    assert [node_and_phase(orchestrator, f"small-{number}")[1] for number in range(3)].count(PodPhase.PENDING) == 1


@pytest.mark.long
def test_live_preemption_matches_simulation(orchestrator, clock):
    """Compare victims, nodes, times and final placements for ten pods on three nodes."""
    shapes = [(9, 0), (9, 1), (9, 2), (5, 0), (5, 1), (4, 0), (8, 5), (12, 7), (6, 6), (14, 9)]
    rows = [(f"p{k}", cpu, priority) for k, (cpu, priority) in enumerate(shapes)]
    at = [70 * number for number in range(len(rows))]
    nodes = orchestrator.nodes.list_nodes()
    cluster = Cluster.of(
        [node.node_id for node in nodes],
        [
            [1000 * round(node.cpu_allocatable) for node in nodes],
            [2**20 * round(node.memory_allocatable) for node in nodes],
            [110] * len(nodes),
        ],
    )
    workload = Workload.of(
        [name for name, _, _ in rows],
        [[1000 * cpu, 2**30, 1] for _, cpu, _ in rows],
        priority=[priority for *_, priority in rows],
    ).with_times([10**9 * t for t in at], [10**13] * len(rows))
    policy = orchestrator.scheduler.policy.with_ties("lowest")
    run = Simulation(cluster, workload, policy=policy).run("15m")
    orchestrator.scheduler._service = PlacementService(policy, orchestrator.pods.state)
    orchestrator.scheduler.preemption._preemptor._policy = policy
    for name, cpu, priority in rows:
        orchestrator.schedule_pod(pod(name, cpu_request=float(cpu), memory_request=1024.0, priority=priority))
        if orchestrator.get_pod_status(name) is None:
            orchestrator.pods.save_pod(pod(name, cpu_request=float(cpu), memory_request=1024.0, priority=priority))
        advance(orchestrator, clock, 70)
    advance(orchestrator, clock, 900 - 70 * len(rows))
    healing = run.frames.healing.query("action == 'preempt'")
    simulated = [(row.time_ns / 1e9, row.pod, row.node, row.reason) for row in healing.itertuples()]
    assert len(simulated) >= 3
    assert healing_actions(orchestrator) == simulated
    pods = run.frames.pods.set_index("pod")
    for name, *_ in rows:
        node, phase = node_and_phase(orchestrator, name)
        assert phase.value.lower() == pods.loc[name, "outcome"], name
        if phase is PodPhase.RUNNING:
            assert node == pods.loc[name, "node"], name


@pytest.mark.long
def test_new_leader_continues_preemption(monkeypatch):
    class Preempting(Trio):
        def start(self, name):
            self.members[name] = KubernetesOrchestrator(
                name,
                peers=("a", "b", "c"),
                network=self.network,
                clock=self.clock,
                health=self.health,
                store=self.stores[name],
                policy="kube-default",
            )

    trio = Preempting()
    for number, priority in enumerate((3, 1, 2)):
        low = pod(f"low-{number}", priority=priority, **BIG)
        assert trio.ask(lambda leader, low=low: leader.schedule_pod(low))
    assert not trio.ask(lambda leader: leader.schedule_pod(pod("vip", priority=10, **BIG)))
    trio.run(5)
    trio.kill(trio.leader().consensus.member_id)
    trio.run(70)
    names = {one.pod_id: one.phase for one in trio.leader().pods.list_pods()}
    running = {name for name, phase in names.items() if phase is PodPhase.RUNNING}
    assert running == {"vip", "low-0", "low-2"}, "one victim, and only one"

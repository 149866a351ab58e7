"""The same custom controllers behave alike in a simulation, an orchestrator and a Raft cluster of orchestrators."""

import re
import traceback
from dataclasses import FrozenInstanceError, replace

import pytest

import k8slab
from k8slab.errors import InputError, PluginError, StateConflict
from k8slab.infrastructure import VirtualClock, compaction
from k8slab.simulation import Deployment, DisruptionBudget, Health, NodeGroup, Usage, cluster_of
from tests.support.orchestrator.orchestrators import Trio, pod
from tests.support.paths import ROOT
from tests.support.simulation.custom_controllers import MACHINE, POOL, Script, wait

WEB = pod("web", cpu_request=0.5, memory_request=256)


def simulated(script, minutes, min_available):
    cluster = cluster_of([NodeGroup(name="node", instance_type=MACHINE, initial=3), POOL])
    web = Deployment("web", {"cpu": 0.5, "memory": "256Mi"}, replicas=4, usage=Usage(0.5, 0.5))
    health = Health(budgets=[DisruptionBudget(name="web", workload="web", min_available=min_available)])
    script.metric_sources = {"queue": lambda now_ns: 7.5, "absent": lambda now_ns: None}
    run = k8slab.Simulation(cluster, web, health=health, controllers=[script]).run(60 * minutes + 30)
    return run.controllers["Script"], run.frames.events.to_dict("records")


def drive(leader, advance, seconds):
    for _ in range(seconds // 5):
        leader.metrics.report_metric("queue", 7.5)
        for running in leader.pods.list_pods():
            leader.metrics.report_usage(running.pod_id, cpu=0.25, memory=128)
        for node in leader.nodes.list_nodes():
            leader.health.report_heartbeat(node.node_id)
        advance()


def start(leader, script, min_available):
    leader.deploy("web", WEB, replicas=4)
    leader.protect("web", "web", min_available=min_available)
    leader.add_controller(script)


def single():
    live = k8slab.KubernetesOrchestrator(clock=VirtualClock())

    def advance():
        live.clock.advance(5)
        live.step()

    return live, advance


def orchestrated(script, minutes, min_available):
    live, advance = single()
    start(live, script, min_available)
    drive(live, advance, 60 * minutes + 30)
    return script, live.controller_rows("events")


def replicated(script, minutes, min_available):
    trio = Trio()
    leader = trio.leader()
    start(leader, script, min_available)
    drive(leader, lambda: trio.run(5), 60 * minutes + 30)
    follower = next(member for member in trio.members.values() if member is not leader)
    return script, follower.controller_rows("events")


@pytest.fixture(
    params=[simulated, orchestrated, pytest.param(replicated, marks=[pytest.mark.long, pytest.mark.release])]
)
def play(request):
    def run(*steps, watches=(), min_available=3):
        script, events = request.param(Script(*steps, watches=watches), len(steps), min_available)
        assert len(script.results) == len(steps)
        return script, [row["event"] for row in events if row["controller"] == "Script"]

    return run


@pytest.mark.long
def test_view_reports_workloads_pods_nodes_and_metrics(play):
    script, recorded = play(
        lambda c, a: (c.workloads(), c.pods(workload="web"), c.nodes(), c.metric("queue"), c.metric("absent"))
    )
    (web,), pods, nodes, queue, absent = script.results[0]
    assert (web.kind, web.replicas, web.ready, web.pending, web.sampled) == ("Deployment", 4, 4, 0, 4)
    assert (web.cpu_request_milli, web.cpu_usage_milli, web.memory_usage_bytes) == (500, 1000, 512 * 2**20)
    assert [(p.name, p.phase, p.ready, p.cpu_usage_milli) for p in pods] == [
        (f"web-{k}", "running", True, 250) for k in range(4)
    ]
    assert [(n.name, n.allocatable["cpu"]) for n in nodes if n.group] == [("pool-0", 4000), ("pool-1", 4000)]
    assert (len(nodes), sum(node.requested["cpu"] for node in nodes)) == (5, 2000)
    assert (queue, absent, recorded) == (7.5, None, [])
    with pytest.raises(FrozenInstanceError):
        web.replicas = 9


@pytest.mark.long
def test_scale_creates_and_deletes_pods(play):
    script, recorded = play(
        lambda c, a: a.scale("web", 6),
        lambda c, a: (c.workload("web").ready, a.scale("web", 6), a.scale("web", 1))[0],
        lambda c, a: len(c.pods()),
    )
    assert (script.results[1:], recorded) == ([6, 1], ["Scale", "Scale"])


@pytest.mark.long
def test_deleted_node_is_gone_at_once_and_its_pods_are_replaced_later(play):
    def delete(cluster, actions):
        name = cluster.pod("web-0").node
        actions.delete_node(name)
        return cluster.node(name), cluster.pod("web-0").node == name

    script, recorded = play(
        delete, wait, lambda c, a: (c.pod("web-0"), c.workload("web").ready, len(c.nodes())), watches=["node_removed"]
    )
    assert (script.results[0], script.results[2], recorded) == ((None, True), (None, 4, 4), ["DeleteNode"])
    assert [event.kind for event in script.events] == ["node_removed"]


@pytest.mark.long
def test_tainted_nodes_receive_no_pods_until_untainted(play):
    script, _ = play(
        lambda c, a: [[a.taint(node.name, "x=1:NoSchedule") for node in c.nodes()], a.scale("web", 5)],
        lambda c, a: (c.workload("web").pending, a.untaint("pool-0", "x:NoSchedule"))[0],
        lambda c, a: c.pod("web-4").node,
    )
    assert script.results[1:] == [1, "pool-0"]


@pytest.mark.long
def test_evict_respects_the_budget(play):
    script, recorded = play(
        lambda c, a: [a.evict("web-0"), a.evict("web-1"), a.evict("web-0"), c.pod("web-0").terminating],
        lambda c, a: [c.pod("web-0"), c.workload("web").ready],
        watches=["pod_terminating", "pod_deleted"],
    )
    assert script.results == [[True, False, True, True], [None, 4]]
    assert recorded == ["Evict", "EvictionRejected"]
    assert [(event.kind, event.pod) for event in script.events] == [
        ("pod_terminating", "web-0"),
        ("pod_deleted", "web-0"),
    ]
    assert script.events[1].time_s - script.events[0].time_s == 30


@pytest.mark.long
def test_cordoned_nodes_receive_no_pods_until_uncordoned(play):
    script, _ = play(
        lambda c, a: [[a.cordon(node.name) for node in c.nodes()], a.scale("web", 5)],
        lambda c, a: [len(c.pods(phase="pending")), c.node("pool-0").cordoned, a.uncordon("pool-0")],
        lambda c, a: c.pod("web-4").node,
        watches=["node_ready"],
    )
    assert script.results[1:] == [[1, True, None], "pool-0"]
    assert [(event.kind, event.node, event.pod) for event in script.events] == [("node_ready", "pool-0", None)]


@pytest.mark.long
def test_nodes_are_added_and_removed(play):
    def remove(cluster, actions):
        name = cluster.pod("web-0").node
        actions.remove_node(name)
        actions.remove_node("pool-2")
        return name

    script, recorded = play(
        lambda c, a: (a.add_node("pool", 2), c.node_group("pool").size),
        remove,
        wait,
        lambda c, a: ([node.name for node in c.nodes()], c.workload("web").ready),
        watches=["node_removed"],
    )
    added, removed, _, (names, ready) = script.results
    assert (added, ready, len(names), recorded) == ((2, 4), 4, 5, ["AddNode", "RemoveNode", "RemoveNode"])
    assert "pool-3" in names
    assert {event.node for event in script.events} == {removed, "pool-2"}


@pytest.mark.long
def test_budget_blocks_a_node_removal_and_uncordon_cancels_it(play):
    script, _ = play(
        lambda c, a: a.remove_node(c.pod("web-0").node),
        lambda c, a: (c.node(c.pod("web-0").node), a.uncordon(c.pod("web-0").node))[0],
        lambda c, a: c.node(c.pod("web-0").node),
        min_available=4,
    )
    assert [(node.removing, node.state) for node in script.results[1:]] == [(True, "cordoned"), (False, "ready")]


@pytest.mark.mostly_long
def test_invalid_actions_raise_and_change_nothing(play):
    cases = [
        (lambda c, a: a.scale("wob", 1), "did you mean 'web'"),
        (lambda c, a: a.scale("web", 2.5), "replicas"),
        (lambda c, a: a.scale("web", -1), "replicas"),
        (lambda c, a: a.evict("web-9"), "unknown pod 'web-9'"),
        (lambda c, a: a.evict(c.pod("web-0")), r"Pass its \.name"),
        (lambda c, a: a.cordon("pool-7"), "unknown node 'pool-7'"),
        (lambda c, a: a.add_node("spot"), "node_groups"),
        (lambda c, a: a.add_node("pool", 3), "max_size=4"),
        (lambda c, a: c.pods(phase="Pending"), "did you mean 'pending'"),
    ]

    def attempt(cluster, actions):
        for action, message in cases:
            with pytest.raises(InputError, match=message):
                action(cluster, actions)
        actions.remove_node("pool-0")
        with pytest.raises(InputError, match="min_size=1"):
            actions.remove_node("pool-1")
        return actions

    script, recorded = play(attempt)
    assert recorded == ["RemoveNode"]
    with pytest.raises(StateConflict, match="has ended"):
        script.results[0].scale("web", 1)


@pytest.mark.mostly_long
def test_exception_names_the_controller_and_time_and_keeps_the_traceback(play):
    def divide(cluster, actions):
        return 1 / 0

    with pytest.raises(PluginError, match=r"'Script' failed at (1m|1970-01-01T00:01:\d\d\S*): ZeroDivision") as caught:
        play(divide)
    assert "return 1 / 0" in "".join(traceback.format_exception(caught.value))


@pytest.mark.long
def test_only_the_leader_acts_and_the_next_leader_finishes_a_removal():
    trio = Trio()
    leader = trio.leader()
    leader.deploy("web", WEB, replicas=4)
    scripts = {name: Script(lambda c, a: a.remove_node(c.pod("web-0").node)) for name in trio.members}
    for name, member in trio.members.items():
        member.add_controller(scripts[name])
    drive(leader, lambda: trio.run(5), 65)
    assert [name for name, script in scripts.items() if script.results] == [leader.consensus.member_id]
    assert len(leader.nodes.list_nodes()) == 5
    for script in scripts.values():
        script.steps[:] = [wait]
    trio.kill(leader.consensus.member_id)
    successor = trio.leader()
    drive(successor, lambda: trio.run(5), 60)
    assert scripts[successor.consensus.member_id].results == [None]
    assert len(successor.nodes.list_nodes()) == 4


def test_added_nodes_send_heartbeats_until_silenced_and_keep_their_taints():
    live, advance = single()
    script = Script(watches=["node_not_ready"])
    script.node_groups = [replace(POOL, taints="spot=yes:NoSchedule")]
    live.add_controller(script)
    for step in range(40):
        if step == 20:
            live.health.silence("pool-1")
        advance()
    assert [event.node for event in script.events] == ["pool-1"]
    assert live.get_node_status("pool-0").taints == ["spot=yes:NoSchedule"]


def test_events_survive_compaction(monkeypatch):
    monkeypatch.setattr(compaction, "MIN_JOURNAL_ROWS", 1)
    monkeypatch.setattr(compaction, "JOURNAL_ROWS_PER_OBJECT", 0)
    live, advance = single()
    script = Script(watches=["pod_deleted"])
    live.add_controller(script)
    for number in range(3):
        live.schedule_pod(pod(f"p{number}"))
        live.pods.delete_pod(f"p{number}")
    advance()
    assert [event.pod for event in script.events] == ["p0", "p1", "p2"]
    assert live.pods.state.pod_count == 0


def test_restarts_are_watched_in_an_orchestrator():
    live, advance = single()
    live.deploy("web", WEB)
    live.heal_as_kubernetes()
    script = Script(watches="pod_restarted")
    live.add_controller(script)
    advance()
    live.health.report_failure("web-0")
    advance()
    assert [(event.kind, event.pod) for event in script.events] == [("pod_restarted", "web-0")]


@pytest.mark.long
def test_the_manual_runs_as_written():
    blocks = re.findall(
        r"```python\n(.*?)```", (ROOT / "docs/guides/controllers.md").read_text(encoding="utf-8"), re.DOTALL
    )
    names = {"__name__": "manual"}
    for block in blocks:
        exec(block, names)
    assert names["healed"].frames.node_scaling["action"].tolist() == ["scale-up", "scale-down", "removed", "joined"]


@pytest.mark.long
def test_followers_know_the_owners_of_cordons():
    trio = Trio(snapshot_every=3)
    leader = trio.leader()
    script = Script(lambda c, a: (a.cordon("node-1"), a.cordon("node-2")))
    leader.add_controller(script)
    drive(leader, lambda: trio.run(5), 70)
    leader.drain("node-2")
    follower = next(member for member in trio.members.values() if member is not leader)
    trio.run(1)
    cordons = follower._services.live.evictor.cordons
    assert sorted(cordon.owners for cordon in cordons.values()) == [("Script",), ("Script", "manual")]

"""The autoscalers and the healer work with Deployments, and nothing is dropped silently, in each mode."""

import pandas as pd
import pytest

from k8slab import AutoScalingConfig, Cluster, NodeState, Workload
from k8slab.domain.raft import Envelope, Message
from k8slab.domain.raft.errors import ForeignMessage, IncompatibleLog, NotLeader
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure import FaultModel, ReportedHealth, VirtualClock
from k8slab.simulation import DisruptionBudget, HorizontalAutoscaler, Load, ThresholdAutoscaler
from tests.support.orchestrator.clusters import MODES, InMemory, OnRaft, deployment, node, opened
from tests.support.orchestrator.orchestrators import Trio, pod

GPU = "nvidia.com/gpu"


@pytest.fixture(params=MODES)
def lab(request, tmp_path):
    with opened(request.param, tmp_path, resources=[GPU]) as cluster:
        yield cluster


def replicas(lab):
    return lab.leader.frames.pods["workload"].fillna("bare").value_counts().to_dict()


def state(lab, name="node-1"):
    return lab.leader.get_node_status(name).state


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_added_replicas_belong_to_the_deployment(lab):
    lab.leader.add_node(node("gpus", {GPU: 8}))
    lab.leader.apply([deployment("web", limits={GPU: 1, "cpu": "250m"}), deployment("web-db")])
    lab.leader.schedule_pod(pod("web-old"))
    for name in ("web", "web-d"):
        lab.leader.configure_autoscaling(AutoScalingConfig(name, name, "default", 2, 3, scale_up_cooldown=5))
    lab.leader.check_autoscaling()
    assert lab.leader.rollout_status("web").ready == 2
    lab.fail_over()
    lab.run(15)
    assert replicas(lab) == {"web": 3, "web-db": 1, "bare": 1}
    lab.leader.apply(deployment("web", "1", {GPU: 1}, replicas=7))
    lab.run(50)
    web = lab.leader.frames.pods.query("workload == 'web'")
    assert web[["node", "cpu_milli"]].to_numpy().tolist() == [["gpus", 1000]] * 3
    lab.leader.delete("web")
    lab.run(35)
    assert replicas(lab) == {"web-db": 1, "bare": 1}


def test_default_node_without_automatic_heartbeats_fails_after_a_restart(lab):
    lab.leader.remove_node("node-1")
    lab.leader.add_node(node("node-1"), heartbeats=False)
    lab.fail_over()
    lab.run(40)
    assert state(lab) is NodeState.CORDONED


def test_manifest_may_have_zero_replicas_but_no_fewer():
    lab = InMemory()
    for count, expected in [(1, {"web": 1}), (0, {})]:
        lab.leader.apply(deployment("web", replicas=count))
        lab.run(35)
        assert replicas(lab) == expected
    with pytest.raises(InputError, match="replicas"):
        lab.leader.apply(deployment("web", replicas=-1))


@pytest.mark.long
def test_edited_requests_still_drive_the_threshold_rule():
    service = InMemory().leader
    service.deploy("web", pod("web", cpu_request=0.1), 40)
    service.configure_autoscaling(AutoScalingConfig("web", "web", "default", max_replicas=50, scale_up_cooldown=5))
    service.step()
    for replica in service.pods.list_pods():
        replica.cpu_request = 0.9
        service.pods.save_pod(replica)
    service.run(60)
    assert service.rollout_status("web").ready == 50


@pytest.mark.long
def test_autoscalers_of_a_study_follow_a_load_after_a_restart(lab):
    for name in ("web", "api"):
        lab.leader.deploy(name, pod(name, cpu_request=1), 2)
        lab.leader.set_load(name, pd.Series([3.0, 0.2], index=[0, 60]))
    lab.leader.autoscale(ThresholdAutoscaler("web", scale_up_cooldown=30, scale_down_cooldown=45, period=5))
    lab.leader.autoscale("api", HorizontalAutoscaler("api", target=50, flags={"downscale_stabilization": "15s"}))
    lab.run(20)
    lab.fail_over()
    lab.run(80)
    steps = lab.leader.frames.scaling.query("workload == 'web'")
    assert steps[["utilization_percent", "desired"]].to_numpy().tolist() == [[150, 3], [100, 4], [5, 3]]
    assert (steps["time_ns"].diff() / 1e9).tolist()[1:] == [30, 45]
    assert lab.leader.frames.scaling.query("workload == 'api'")["desired"].max() == 6
    assert replicas(lab)["api"] == 1


def test_load_repeats_and_ends_with_its_deployment():
    service = InMemory().leader
    service.deploy("web", pod("web"))
    service.run(5)
    service.set_load("web", Load(2, swing=0.5, peak=0, period=20))
    service.run(25)
    service.delete("web")
    assert service.frames.loads["cpu_milli"].tolist() == [3000, 2000, 1000, 2000, 3000, 2000, 0]


def test_subclass_of_load_is_sampled():
    class Ramp(Load):
        def at(self, at_ns):
            return 1000 + at_ns // 10**10 * 1000

    service = InMemory().leader
    service.deploy("web", pod("web"))
    with pytest.warns(InputWarning, match="repeats the first period"):
        service.set_load("web", Ramp(1, period=30))
    service.run(35)
    assert service.frames.loads["cpu_milli"].tolist() == [1000, 2000, 3000, 1000]


def test_settings_that_cannot_apply_are_reported():
    service = InMemory().leader
    service.deploy("web", pod("web"))
    with pytest.raises(InputError, match="targets 'api', not 'web'"):
        service.autoscale("web", ThresholdAutoscaler("api"))
    with pytest.raises(InputError, match="negative"):
        service.set_load("web", -1)
    with pytest.warns(InputWarning, match="not in namespace 'shop'"):
        service.configure_autoscaling(AutoScalingConfig("rule", "web", "shop"))
    service.configure_autoscaling(AutoScalingConfig("rule", "web", "default", min_replicas=5))
    with pytest.warns(InputWarning, match="its other autoscaler"):
        service.autoscale(ThresholdAutoscaler("web", 2, 3))
    service.run(20)
    assert service.frames.scaling["desired"].tolist() == [2]
    service.apply(deployment("vote", cpu=0))
    with pytest.warns(InputWarning, match="requests no CPU"):
        service.autoscale(ThresholdAutoscaler("vote"))


def test_budgets_of_a_study_are_accepted():
    service = InMemory(budgets=[DisruptionBudget(name="web", labels={"app": "web"}, min_available=1)]).leader
    service.schedule_pod(pod("a", labels={"app": "web"}))
    assert not service.evict("a")
    with pytest.raises(InputError, match="call protect"):
        InMemory(budgets=[DisruptionBudget(name="web", workload="web", min_available=1)])


def test_only_the_node_without_a_cordon_returns_after_a_restart(lab):
    names = ("node-1", "node-2", "node-3")
    lab.leader.deploy("web", pod("web"), 3)
    lab.leader.protect("web", "web", min_available=3)
    lab.run(5)
    lab.leader.drain("node-2")
    for name in names:
        lab.leader.health.silence(name)
    lab.run(40)
    assert lab.leader.get_cluster_stats()["running_pods"] == 0
    assert lab.leader.frames.utilization["nodes_failed"].iloc[-1] == 3
    lab.leader.healer.evacuate_node(lab.leader.get_node_status("node-3"))
    lab.fail_over()
    for name in names:
        lab.leader.health.start_heartbeats(name)
    lab.run(5)
    assert [state(lab, name).value for name in names] == ["ready", "cordoned", "cordoned"]
    assert lab.leader.get_node_status("node-1").labels == {"zone": "zone-2", "node-type": "worker"}
    assert lab.leader.rollout_status("web").ready == 3


@pytest.mark.long
@pytest.mark.parametrize("policy", ["least-used", "best-fit"])
def test_dead_node_takes_no_pod_after_uncordon_or_with_a_toleration(policy):
    lab = InMemory(policy=policy)
    lab.leader.health.silence("node-1")
    lab.leader.drain("node-2")
    lab.run(40)
    lab.leader.uncordon("node-1")
    lab.leader.apply(deployment("agent", pod={"tolerations": [{"operator": "Exists"}]}))
    lab.run(5)
    assert (state(lab), lab.leader.get_pod_status("agent-0").node_id) == (NodeState.CORDONED, "node-2")
    lab.leader.health.start_heartbeats("node-1")
    lab.leader.uncordon("node-1")
    assert state(lab) is NodeState.READY


def test_kubernetes_healing_continues_with_a_failed_node(lab):
    lab.leader.health.silence("node-1")
    lab.run(40)
    lab.leader.heal_as_kubernetes()
    lab.run(5)
    assert state(lab) is NodeState.UNKNOWN
    lab.leader.health.start_heartbeats("node-1")
    lab.run(10)
    assert state(lab) is NodeState.READY


def test_heartbeat_from_before_a_failure_does_not_reopen_the_node():
    lab = InMemory(health=ReportedHealth(clock=VirtualClock()))  # All reports have the time 0.
    lab.run(40)
    lab.leader.health.report_heartbeat("node-1")
    lab.run(5)
    assert state(lab) is NodeState.CORDONED


def test_heartbeat_from_before_a_failure_leaves_the_node_unknown():
    lab = InMemory(health=ReportedHealth(clock=VirtualClock()))
    lab.leader.heal_as_kubernetes()
    lab.run(70)
    lab.leader.health.report_heartbeat("node-1")
    lab.run(5)
    assert state(lab) is NodeState.UNKNOWN


@pytest.mark.long
def test_nodes_with_short_repairs_are_mostly_ready():
    service = InMemory(cluster=Cluster.synthetic(20), health=FaultModel(node_mtbf_s=3600, repair_s=120)).leader
    service.run("1h")
    history = service.frames.utilization
    assert 15 <= history["nodes_ready"].min() < 20
    assert set(history["nodes_ready"] + history["nodes_failed"]) == {20}


def test_terminating_pods_end_when_they_or_their_nodes_fail(lab):
    lab.leader.deploy("web", pod("web"), 3)
    lab.run(5)
    lab.leader.health.silence("node-1")
    lab.run(20)
    lab.leader.delete("web")
    lab.leader.health.report_failure("web-1")
    lab.run(20)
    assert lab.leader.frames.pods["pod"].tolist() == ["web-2"]
    assert lab.leader.get_healing_events()[-1].description == "pod web-0 was on node node-1, which was not ready"


@pytest.mark.long
def test_commands_of_earlier_logs_keep_their_effect_and_revived_pods_end():
    lab = OnRaft()
    lab.leader.deploy("web", pod("web", cpu_request=10), 3)
    lab.run(5)
    lab.leader.evict("web-0")
    lab.leader._coordinator.commands.decide("evacuate_node", lab.leader.get_node_status("node-1"))
    assert lab.leader.get_pod_status("web-0").phase.name == "PENDING"
    lab.run(35)
    lab.fail_over()
    lab.run(5)
    assert (replicas(lab), state(lab)) == ({"web": 3}, NodeState.CORDONED)


def test_node_that_is_added_again_stays_last_after_a_restart(lab):
    for name in ("node-2", "node-1"):
        lab.leader.remove_node(name)
        lab.leader.add_node(node(name))
        lab.fail_over()
    assert lab.leader.frames.nodes["node"].tolist() == ["node-3", "node-2", "node-1"]


@pytest.mark.long
def test_different_pods_with_taken_names_are_refused(lab):
    def workload(**changed):
        return Workload.from_frame({"pod": list("abcd"), "cpu": 1, "memory": "1Gi", "label:app": "x", GPU: 1} | changed)

    lab.leader.add_node(node("gpus", {GPU: 8}))
    assert lab.leader.schedule_workload(workload()).all()
    lab.fail_over()
    assert lab.leader.schedule_workload(workload()).all()
    with pytest.warns(InputWarning, match="Did not schedule 3 pods, such as 'b'"):
        bound = lab.leader.schedule_workload(workload(cpu=[1, 2, 1, 1], **{GPU: [1, 1, 2, 1], "label:app": [*"xxxy"]}))
    assert bound.tolist() == [True, False, False, False]


def test_pending_pods_are_tried_only_after_a_change_that_can_help():
    service = InMemory().leader

    def attempts_of_a_step():
        before = sum(path.attempts for path in service.scheduler.placement_paths)
        service.step()
        return sum(path.attempts for path in service.scheduler.placement_paths) - before

    service.deploy("large", pod("large", cpu_request=8), 50)
    assert [attempts_of_a_step(), attempts_of_a_step()] == [4, 0]
    service.schedule_pod(pod("small"))
    assert attempts_of_a_step() == 0
    service.add_node(node("new"))
    assert (attempts_of_a_step(), service.rollout_status("large").ready) == (2, 4)

    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "zone"}
    near = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    service.apply(deployment("client", pod={"affinity": near}))
    service.run(10)
    assert service.rollout_status("client").ready == 0
    service.schedule_pod(pod("db", labels={"app": "db"}))
    service.step()
    assert service.rollout_status("client").ready == 1


def test_member_stops_at_an_unknown_command_and_keeps_its_log():
    trio = Trio(snapshot_every=1)
    for name in "ab":
        trio.members[name]._coordinator.commands.register("later", lambda: None)
    leader, older = trio.members["a"], trio.members["c"]
    leader.consensus.conduct_election()
    leader._coordinator.commands.decide("later")
    leader.consensus.send_heartbeats()
    for call in (older.step, older.step, older.nodes.list_nodes):
        with pytest.raises(IncompatibleLog, match="command 'later' is unknown"):
            call()
    assert leader.schedule_pod(pod("new"))
    assert older.get_raft_state().log[-1]["intent"] == "later"


def test_member_refuses_peers_of_earlier_releases():
    member = Trio(names=["a"]).members["a"]
    with pytest.raises(ForeignMessage, match="Upgrade all members"):
        member.consensus.receive(Envelope("k8slab", Message(kind="heartbeat", source="b", target="a", term=5)))
    with pytest.raises(NotLeader, match=r"'b' runs k8slab 0\.6\.0 or earlier"):
        member.schedule_pod(pod("new"))

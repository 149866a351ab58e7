"""Moves by eviction and live moves, and all that depends on the node of a pod."""

import datetime
import json

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.errors import InputError
from tests.support.simulation.pod_actions import after_a_minute, details, nodes, pods, stays, values

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

WEB = sim.Deployment("web", {"cpu": 1})
MACHINE = sim.InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1, boot="60s")
SLOW_TO_STOP = {"terminationGracePeriodSeconds": 900}


@k8slab.batch_policy
def last_feasible(nodes, pods, feasible):
    return [np.flatnonzero(row).max(initial=-1) for row in feasible]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("workload", "pod", "successor"),
    [
        (WEB, "web-0", ("web-1", "c", 60)),
        (pods(), "x", ("x", "c", 90)),
        (sim.StatefulSet("db", {"cpu": 1}), "db-0", ("db-0", "c", 90)),
        (sim.Job("etl", {"cpu": 1}, durations=500), "etl-0", ("etl-1", "c", 70)),
    ],
)
def test_successor_gets_the_target(workload, pod, successor):
    steps = after_a_minute(workload)
    assert steps.actions.move(pod, "c")
    run = steps.finish()
    assert stays(run) == [(pod, "a", 0), successor]
    assert values(run, "pods_moved", "moves_failed", "pods_evicted") == [1, 0, 1]


def test_rejection_names_the_filter_and_changes_nothing():
    steps = after_a_minute(pods("xy", cpu=3))
    assert not steps.actions.move_all({"x": "c", "y": "c"})
    steps.actions.cordon("c")
    assert not steps.actions.move("x", "c", live=True)
    run = steps.finish()
    other, full, cordoned = details(run, "MoveRejected")
    assert other == "1 other pod of the same move_all cannot move"
    assert full == "y does not fit c: Insufficient cpu (NodeResourcesFit)"
    assert "NodeUnschedulable" in cordoned
    assert stays(run) == [("x", "a", 0), ("y", "b", 0)]
    assert "3 moves were rejected" in run.text


@pytest.mark.long
@pytest.mark.parametrize("live", [False, True])
def test_anti_affinity_sees_pods_and_reservations_on_other_nodes(live):
    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "topology.kubernetes.io/zone"}
    spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    db = sim.StatefulSet("db", {"cpu": 1}, replicas=2, labels={"app": "db"}, spec=spec)
    steps = after_a_minute(db, nodes("abcde", zone=[*"pqqrr"]))
    assert not steps.actions.move("db-0", "c", live=live)
    assert steps.actions.move("db-0", "d")
    assert not steps.actions.move("db-1", "e", live=live)
    assert steps.actions.move("db-1", "c", live=live)


@pytest.mark.long
@pytest.mark.parametrize("live", [False, True])
def test_gpu_share_needs_one_device(live):
    steps = after_a_minute(pods("xyz", gpu="600m"), nodes("ab", gpu=2))
    assert not steps.actions.move("z", "a", live=live)
    assert steps.actions.move_all({"z": "a", "x": "b"}, live=live)
    run = steps.finish()
    run._world.state.check()
    assert run.frames.pods["node"].tolist() == ["b", "a", "a"]


@pytest.mark.long
def test_dumped_pod_without_a_controller_moves_only_live(tmp_path):
    status = {
        "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "9"},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    items = [{"kind": "Node", "metadata": {"name": name}, "status": status} for name in "ab"]
    spec = {"nodeName": "a", "containers": [{"name": "main"}]}
    items.append({"kind": "Pod", "metadata": {"name": "x"}, "spec": spec, "status": {"phase": "Running"}})
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": items}))
    steps = k8slab.Simulation.from_kubernetes(tmp_path / "dump.json").start("5m").advance(60)
    assert not steps.actions.move("default/x", "b")
    assert steps.actions.move("default/x", "b", live=True)


def test_invalid_arguments_are_errors():
    actions = after_a_minute([WEB, sim.DaemonSet("agent", {"cpu": 1}), pods(cpu=9)]).actions
    with pytest.raises(TypeError):
        actions.move("web-0", "b", "2s")
    with pytest.raises(InputError, match="only a live move"):
        actions.move("web-0", "b", live=False, downtime=2)
    with pytest.raises(InputError, match="True or False"):
        actions.move("web-0", "b", live="2s")
    with pytest.raises(InputError, match="DaemonSet"):
        actions.move("agent-0", "b")
    with pytest.raises(InputError, match="not bound"):
        actions.move("x", "b")


@pytest.mark.long
@pytest.mark.parametrize(
    ("cause", "columns", "settings"),
    [
        ("gangs", {"gang": "g"}, {}),
        ("the queue policy 'sjf'", {}, {"queue": "sjf"}),
    ],
)
def test_error_names_the_cause_of_the_job_scheduler(cause, columns, settings):
    actions = after_a_minute(pods("xy", duration_s=500, **columns), **settings).actions
    with pytest.raises(InputError, match=f"a run with {cause},"):
        actions.move("x", "b")
    with pytest.raises(InputError, match=f"a run with {cause},"):
        actions.resize("x", {"cpu": 2})


# -- reservations ------------------------------------------------------------------------------


@pytest.mark.mostly_long
@pytest.mark.parametrize("policy", ["first-fit", last_feasible])
def test_scheduler_leaves_reserved_room(policy):
    steps = after_a_minute(pods("xy", cpu=3, submit_s=[0, 70]), nodes("ab"), policy=policy)
    source = steps.view.pod("x").node
    (target,) = {"a", "b"} - {source}
    assert steps.actions.move("x", target)
    assert stays(steps.finish())[1:] == [("x", target, 90), ("y", source, 90)]


@pytest.mark.long
def test_room_stays_reserved_between_a_pod_and_its_late_successor():
    db = sim.StatefulSet("db", {"cpu": 3}, replicas=2, startup=20)
    steps = after_a_minute([db, pods(cpu=3, submit_s=100)], nodes("ab"))
    assert steps.actions.move_all({"db-0": "b", "db-1": "a"})
    run = steps.finish()
    assert stays(run)[2:] == [("db-0", "b", 90), ("db-1", "a", 110)]
    assert len(run.at(70).bound) == 2


@pytest.mark.long
def test_preemptor_takes_reserved_room():
    trace = pods("xyz", cpu=[2, 2, 4], priority=[0, 0, 9], submit_s=[1, 0, 70])
    steps = after_a_minute(trace, nodes("ab", cpu=[3, 4]), policy="kube-default")
    assert steps.actions.move("x", "b")
    run = steps.finish()
    assert stays(run)[2:] == [("x", "a", 90), ("z", "b", 100)]
    assert values(run, "moves_failed") == [1]


class MoveAndShrink:
    period = 5

    def __init__(self, delay_s):
        self.delay_s = delay_s

    def reconcile(self, cluster, actions):
        if cluster.time_s == 60 - self.delay_s:
            actions.move("web-1", "c")
        if cluster.time_s == 60:
            actions.scale("web", 1)


@pytest.mark.mostly_long
@pytest.mark.parametrize(("kind", "delay_s"), [(sim.Deployment, 0), (sim.StatefulSet, 0), (sim.StatefulSet, 5)])
def test_scale_down_ends_the_reservation(kind, delay_s):
    steps = after_a_minute(kind("web", {"cpu": 1}, replicas=2), controllers=[MoveAndShrink(delay_s)])
    assert steps.advance(1).view.pod("web-1").nominated_node is None
    steps.advance(60).actions.scale("web", 2)
    run = steps.finish()
    assert set(run.frames.pods["node"]) == {"a"}
    assert "1 move failed" in run.text


@pytest.mark.mostly_long
@pytest.mark.parametrize("policy", ["first-fit", last_feasible])
def test_scheduler_places_the_successor_of_a_failed_move(policy):
    steps = after_a_minute(pods(), policy=policy)
    source = steps.view.pod("x").node
    steps.actions.move("x", "b")
    steps.actions.cordon("b")
    run = steps.finish()
    assert stays(run)[1] == ("x", source, 90)
    assert "NodeUnschedulable" in details(run, "MoveFailed")[0]


@pytest.mark.long
@pytest.mark.parametrize("has_arrival", [False, True])
@pytest.mark.parametrize(
    "scaler",
    [
        sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="p", instance_type=MACHINE, initial=2, max_size=4)]),
        sim.Karpenter(node_pools=[sim.NodePool(instance_types=[MACHINE], initial={"m4": 2}, consolidate_after="5m")]),
    ],
)
def test_node_autoscaler_neither_removes_nor_plans_with_reserved_room(scaler, has_arrival):
    cluster = sim.cluster_of(scaler.groups)
    parts = [sim.StatefulSet("db", {"cpu": 3}, spec=SLOW_TO_STOP), *[pods(cpu=3, submit_s=100)] * has_arrival]
    steps = after_a_minute(parts, cluster, autoscalers=[scaler])
    assert steps.actions.move("db-0", cluster.names[1])
    run = steps.finish()
    assert values(run, "pods_moved", "nodes_launched") == [1, has_arrival]
    assert run.frames.pods["pending_s"].max() < 100
    assert "reserved room" in run.explain(cluster.names[1], at=400).text


# -- live moves --------------------------------------------------------------------------------


def test_downtimes_add_up_and_are_no_evictions():
    steps = after_a_minute(pods(duration_s=200))
    assert steps.actions.move("x", "b", downtime=10)
    assert steps.advance(4).actions.move("x", "c", downtime=10)
    assert not steps.advance(15).view.pod("x").ready
    assert steps.advance(1).view.pod("x").ready
    run = steps.finish()
    assert stays(run, "end_s", "ended_by") == [(60, "moved"), (64, "moved"), (220, "succeeded")]
    assert values(run, "pods_moved", "move_downtime", "pods_evicted", "pods_requeued") == [2, 20, 0, 0]
    assert run.frames.nodes["pods_evicted"].sum() == 0
    assert run.frames.jobs[["requeues", "lost_work_s"]].to_numpy().tolist() == [[0, 0]]
    assert len(run.frames.job_segments) == 1
    assert "Pods were moved 2 times, with 20s of downtime." in run.text


@pytest.mark.long
def test_later_eviction_loses_the_work_on_both_nodes():
    steps = after_a_minute(pods(duration_s=500))
    steps.actions.move("x", "b", downtime=10)
    steps.advance(40).actions.evict("x")
    assert steps.finish().frames.jobs["lost_work_s"].item() == 130 - 10


@pytest.mark.long
def test_expected_end_follows_a_live_move():
    @k8slab.node_score
    def ends_in_410_s(node, pod):
        return 1.0 * (node.remaining_s == 410)

    steps = after_a_minute(pods("xy", duration_s=500, submit_s=[0, 100]), policy=ends_in_410_s)
    steps.actions.move("x", "c", downtime=10)
    run = steps.finish()
    assert stays(run) == [("x", "a", 0), ("x", "c", 60), ("y", "c", 100)]
    assert run.explain("y").placement.chosen == "c"


@pytest.mark.long
@pytest.mark.parametrize("probes", [{}, {"web": sim.Probes(liveness={})}])
@pytest.mark.parametrize("fault", [sim.PodHangs(mtbf="3m"), sim.PodCrashes(mtbf="3m")])
def test_live_moves_without_downtime_change_no_fault_or_response_time(fault, probes):
    web = sim.Deployment("web", {"cpu": 1}, startup=10, load=sim.Load(cpu=0.5))
    reporter = ResponseTime("web", cpu_time="20ms", goal="200ms")

    def outcome(targets):
        steps = after_a_minute(web, until=900, faults=[fault], health=sim.Health(probes=probes), reporters=[reporter])
        seen = []
        for target in targets * 8:
            steps.actions.move("web-0", target, live=True)
            view = steps.advance(50).view
            seen += [view.pod("web-0").restarts, view.response_time("web").failed_percent]
        run = steps.finish()
        assert len(run.frames.faults)
        return [*seen, *run.frames.faults["start_ns"], *values(run, "unavailable_mean", "lost_replica_seconds")]

    assert outcome("bc") == pytest.approx(outcome("aa"))


@pytest.mark.long
def test_usage_by_age_goes_on_after_a_live_move():
    usage = pd.DataFrame({"pod": "x", "age_s": [0, 100, 5000], "cpu_milli": [200, 800, 800]})
    steps = after_a_minute(pods(), until=200, usage=usage)
    steps.actions.move("x", "b", live=True)
    assert [node.cpu_usage_milli for node in steps.view.nodes()] == [0, 200, 0]
    view = steps.advance(45).view
    assert [view.node(name).cpu_usage_milli for name in "abc" * 3] == [0, 800, 0] * 3
    run = steps.finish()
    assert values(run, "cpu_used_mean") == pytest.approx([100 * 500 / 12_000])
    assert run.pod_usage(100)["cpu_used_milli"].tolist() == [200, 200, 800]


@pytest.mark.long
def test_probes_time_out_only_while_the_pod_is_on_a_slow_node():
    slow = sim.SlowNodes(mtbf=1, duration=None, factor=20, nodes=["b"])
    health = sim.Health(probes={"web": sim.Probes(readiness={})}, detector=sim.FixedTimeout("1h"))
    steps = after_a_minute(WEB, faults=[slow], health=health)
    for node, is_ready in ("b", False), ("c", True):
        assert steps.actions.move("web-0", node, downtime=1)
        assert steps.advance(60).view.pod("web-0").ready == is_ready


@pytest.mark.long
def test_live_move_needs_two_working_nodes():
    steps = after_a_minute(WEB, health=sim.Health())
    steps.actions.fail_node("b")
    assert not steps.advance(1).actions.move("web-0", "b", live=True)
    assert steps.actions.move("web-0", "c", live=True)


@pytest.mark.mostly_long
@pytest.mark.parametrize("manner", [{"downtime": datetime.timedelta(seconds=2)}, {"live": np.True_}, {"live": False}])
def test_fork_repeats_a_move(manner):
    steps = after_a_minute(pods(duration_s=200))
    assert steps.actions.move_all({"x": "b"}, **manner)
    assert stays(steps.fork().finish(), "node", "end_s") == stays(steps.finish(), "node", "end_s")

"""Partitions, NotReady kubelets, taints and deleted nodes, as listed faults and as actions."""

import pytest

import k8slab
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.simulation import (
    Deployment,
    Health,
    HorizontalAutoscaler,
    Job,
    ListedFailures,
    Load,
    StatefulSet,
    WorkloadUpdate,
)
from tests.support.kubernetes.cluster_objects import node

CLUSTER = k8slab.Cluster.from_kubernetes([node("a"), node("b"), node("c")])
ON_A = {"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
    {"weight": 100, "preference": {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}}
]}}}  # fmt: skip
WEB = Deployment("web", {"cpu": 1}, spec=ON_A)


def start(part, *events, **settings):
    faults = [ListedFailures(events=[{"node": "a", **event} for event in events])] if events else []
    return k8slab.Simulation(CLUSTER, part, faults=faults, **settings).start("1h", progress=False)


def times(run, column):
    result = run.finish()
    result.world.state.check()
    return result.frames.pods[column].fillna(-1).tolist()


def partition(at, duration):
    return {"at": at, "duration": duration, "effect": "partition"}


@pytest.mark.long
def test_partitioned_node_reports_a_finished_pod_when_it_returns():
    job = Job("work", {"cpu": 1}, durations=100, spec=ON_A)
    assert times(start(job, partition(30, 200)), "ended_s") == [230]
    assert times(start(job, partition(30, 20)), "ended_s") == [100]
    assert times(start(job, partition(30, 100), partition(60, 200)), "ended_s") == [260]


def test_pod_that_is_bound_during_a_partition_starts_after_it():
    job = Job("work", {"cpu": 1}, at=40, durations=100, spec=ON_A)
    assert times(start(job, partition(30, 40)), "ended_s") == [170]


def test_outage_during_a_partition_restarts_the_pod():
    job = Job("work", {"cpu": 1}, durations=100, spec=ON_A)
    assert times(start(job, partition(30, 60), {"at": 40, "duration": 10}), "ended_s") == [150]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("duration", "gone_s"), [(20, 70), (100, 130)])
def test_partitioned_node_keeps_a_deleted_pod_until_it_returns(duration, gone_s):
    run = start(WEB, partition(30, duration), updates=[WorkloadUpdate("web", at=40, replicas=0)])
    assert times(run, "ended_s") == [gone_s]


def test_partition_is_refused_with_checkpoints():
    with pytest.raises(InputError, match='"partition" is not modeled with checkpoints'):
        start(Job("work", {"cpu": 1}), partition(30, 60), checkpoints=k8slab.Checkpoints("1m"))


@pytest.mark.long
def test_not_ready_kubelet_loses_its_pods_after_the_toleration_and_still_stops_them():
    run = start(StatefulSet("db", {"cpu": 1}, spec=ON_A), {"at": 30, "duration": "20m", "effect": "not_ready"})
    run.advance(30)
    assert (run.view.node("a").state, run.view.workload("db").ready) == ("not_ready", 0)
    assert run.advance("20m").view.node("a").state == "ready"
    assert times(run, "bound_s") == [0, 360]


def test_node_is_ready_only_when_it_is_both_reachable_and_reports_so():
    run = start(WEB, {"at": 30, "duration": 200, "effect": "not_ready"}, partition(40, 100))
    states = [(run.advance(step).view.node("a").state, run.view.workload("web").ready) for step in (120, 30, 90)]
    assert states == [("unknown", 0), ("not_ready", 0), ("ready", 1)]


@pytest.mark.long
def test_plot_counts_a_node_once_whether_it_is_unreachable_or_not_ready():
    run = start(WEB, {"at": 30, "duration": 200, "effect": "not_ready"}, partition(40, 100)).finish()
    levels = run.plot.failures().patches[1].get_data().values
    assert levels.tolist() == [0, 1, 1, 1, 0]


@pytest.mark.long
@pytest.mark.parametrize(("effect", "bound_s"), [("NoExecute", [0, 60]), ("NoSchedule", [0])])
def test_taint_as_a_fault_and_as_an_action(effect, bound_s):
    taint = f"maintenance=true:{effect}"
    assert times(start(WEB, {"at": 60, "effect": "taint", "taint": taint}), "bound_s") == bound_s
    run = start(WEB).advance(60)
    run.actions.taint("a", taint)
    assert times(run.fork(), "bound_s") == times(run, "bound_s") == bound_s


def test_no_execute_taint_evicts_from_a_node_that_has_another_taint():
    run = start(WEB).advance(60)
    run.actions.taint("a", "old:NoSchedule")
    run.actions.taint("a", "new:NoExecute")
    assert times(run, "bound_s") == [0, 60]


@pytest.mark.long
def test_taint_ends_with_its_duration_or_by_an_action():
    late = Job("late", {"cpu": 1}, at=70, spec={"nodeSelector": {"kubernetes.io/hostname": "a"}})
    listed = start(late, {"at": 60, "duration": 60, "effect": "taint", "taint": "x:NoSchedule"})
    stepped = start(late).advance(60)
    stepped.actions.taint("a", "x=1:NoSchedule")
    stepped.advance(60).actions.untaint("a", "x:NoSchedule")
    assert times(listed, "bound_s") == times(stepped, "bound_s") == [120]


def test_pods_of_a_deleted_node_wait_for_the_garbage_collector():
    listed = start(WEB, {"at": 150, "effect": "delete"}).advance(150)
    stepped = start(WEB).advance(150)
    stepped.actions.delete_node("a")
    for run in (listed, stepped):
        assert [(event.kind, event.time_s) for event in run.view.events][-1] == ("node_removed", 150)
        assert [item.name for item in run.view.nodes()] == ["b", "c"]
        assert run.view.node("a") is None
        with pytest.raises(UnknownName):
            run.actions.delete_node("a")
        assert not [event for event in run.advance(100).view.events if event.kind.startswith("node")]
        assert times(run, "bound_s") == [0, 200]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("effect", ["down", "partition", "not_ready", "silent"])
def test_fault_as_an_action_equals_the_listed_one(effect):
    web = Deployment("web", {"cpu": 1}, replicas=3, load=Load(2.3))
    settings = {"health": Health(), "autoscalers": [HorizontalAutoscaler("web")]}
    listed = start(web, {"at": 900.5, "duration": 600.5, "effect": effect}, **settings).finish()
    run = start(web, **settings).advance(900.5)
    run.actions.fail_node("a", 600.5, effect)
    stepped = run.fork().finish()
    assert len(listed.frames.healing)
    for name in ("pods", "health", "healing", "scaling", "detections"):
        assert stepped.frames[name].equals(listed.frames[name]), name
    assert stepped.frames.faults[["fault", "detail"]].to_numpy().tolist() == [["manual", effect]]


def test_fault_as_an_action_needs_health_controllers():
    with pytest.raises(InputError, match=r"Pass health=Health\(\)"):
        start(WEB).actions.fail_node("a", "5m")


@pytest.mark.long
def test_scenario_lists_node_events():
    text = """
    until = "10m"
    cluster = {nodes = 3}
    deployment = [{name = "web", requests = {cpu = 1}, replicas = 3}]
    [[fault]]
    kind = "list"
    events = [
      {at = "1m", node = "node-0", effect = "taint", taint = "x:NoExecute"},
      {at = "2m", node = "node-1", effect = "delete"},
      {at = "5m", duration = "1m", node = "node-2", effect = "not_ready"},
      {at = "7m", duration = "2m", node = "node-2", effect = "partition"},
    ]
    """
    run = parse_scenario(text).simulation.run("10m", progress=False)
    assert run.frames.faults["detail"].tolist() == ["taint", "delete", "not_ready", "partition"]
    assert set(run.frames.pods.query("outcome == 'running'")["node"]) == {"node-2"}


@pytest.mark.parametrize(
    ("event", "message"),
    [
        ({"effect": "taint"}, "needs a taint"),
        ({"effect": "taint", "taint": "x=y"}, r"expected KEY\[=VALUE\]:EFFECT"),
        ({"duration": 5, "taint": "x:NoExecute"}, "other effects take none"),
        ({"effect": "delete", "duration": 5}, "does not return"),
    ],
)
def test_invalid_event_is_refused(event, message):
    with pytest.raises(InputError, match=message):
        ListedFailures(events=[{"at": 1, "node": "a", **event}])

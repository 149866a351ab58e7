"""A replay removes nodes, follows a history, pauses its HPAs between windows, and counts what happens."""

import pandas as pd
import pytest

import k8slab
from k8slab.domain.instants import DAY_NS
from k8slab.operations.plans.sizing.autoscaled import with_sync_period
from k8slab.operations.plans.sizing.cpu_shortage import CpuShortage
from k8slab.operations.plans.sizing.replay import (
    Scaling,
    Window,
    _follow,
    adopt_for_replay,
    outcomes,
    remove_nodes,
    repeated_start,
    replay_inputs,
    run_windows,
)
from k8slab.simulation import RecordedUsage
from k8slab.simulation.runtime.assembly import assemble
from tests.support.kubernetes.applications import autoscaler, stored
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SECOND_NS = 10**9
WEB = "default/web"


def simulation_of(objects, usage=None):
    baseline = k8slab.ClusterWhatIf(objects, progress=False)._baseline()
    adoption = with_sync_period(adopt_for_replay(baseline.dump, [WEB]), DAY_NS)
    return replay_inputs(baseline, adoption, None if usage is None else RecordedUsage(pd.DataFrame(usage)))


def world_of(objects, usage=None):
    return assemble(simulation_of(objects, usage), DAY_NS)


def replayed(world, windows_s, end_s, history=(), stops=lambda: False):
    """Return the outcomes. `history` has the second, and the pods of web before and after it."""
    shortage = CpuShortage(world)
    windows = [Window(start * SECOND_NS, end * SECOND_NS) for start, end in windows_s]
    history = [Scaling(at_s * SECOND_NS, WEB, before, after) for at_s, before, after in history]
    settings = {"stops": stops, "on_step": lambda now_ns: None, "shortage": shortage, "history": history}
    run_windows(world, windows, end_s * SECOND_NS, **settings)
    return outcomes(world, shortage)


@pytest.fixture(scope="module")
def start():
    """One node with room for four pods of web, which has two."""
    return repeated_start(simulation_of([node("a"), *running("Deployment", "web", "aa")]), DAY_NS)


def test_pods_of_removed_nodes_move_once_and_those_of_daemon_sets_end():
    # The scheduler would prefer the large node b, if it were not cordoned.
    objects = [node("a"), node("b", cpu="64"), node("c"), *running("StatefulSet", "db", "ab")]
    world = world_of([*objects, *running("DaemonSet", "agent", "abc")])
    state = world.state
    world.calendar.run_until(0)
    version = state.version
    remove_nodes(world, ["a", "b"])
    pods = {state.pod_name(row): int(state.pod_node[row]) for row in state.pod_alive.nonzero()[0]}
    assert pods == {"default/db-0": 2, "default/db-1": 2, "default/agent-2": 2}
    assert state.node_alive.tolist() == [False, False, True]
    assert [change.event_type for change in state.changes(version)].count("BOUND") == 2


def test_each_replay_starts_from_the_same_run_at_time_zero(start):
    world = start.get()
    replayed(world, [], 60, [(0, 0, 3)])
    start.release()
    assert start.get() is world
    assert (world.clock.now(), world.workloads.all_replicas().tolist()) == (0, [2])


@pytest.mark.parametrize(
    ("replicas", "before", "after", "expected"),
    [(2, 0, 1, 2), (2, 1, 4, 4), (4, 4, 3, 3), (4, 4, 1, 2), (5, 4, 3, 5), (1, 1, 0, 1)],
)
def test_history_adds_pods_and_takes_back_only_those_that_it_added(replicas, before, after, expected, start):
    world = start.get()
    in_dump = world.workloads.all_replicas().copy()
    world.workloads.scale(0, replicas)
    _follow(world, Scaling(0, WEB, before, after), in_dump)
    assert world.workloads.replicas(0) == expected


@pytest.mark.parametrize("windows_s", [[(0, 1800)], []])
def test_pods_without_room_wait_from_their_arrival_until_the_history_takes_them_back(windows_s, start):
    world = start.get()
    found = replayed(world, windows_s, 1800, [(100, 2, 6), (700, 6, 3), (1800, 3, 9)]).loc[WEB]
    assert found[["wait_s", "longest_wait_s", "last_ns"]].tolist() == [2 * 600, 600, 100 * SECOND_NS]
    assert found[["evictions", "oom_kills", "rejections", "peak_replicas"]].tolist() == [0, 0, 0, 3]
    assert world.clock.now() == 1800 * SECOND_NS


@pytest.mark.parametrize(("pods", "end_s"), [(4, 3000), (5, 1800)])
def test_replay_may_stop_at_the_next_quarter_hour_after_a_pod_is_pending(pods, end_s, start):
    world = start.get()
    replayed(world, [(0, 3000)], 3000, [(1000, 2, pods)], stops=lambda: True)
    assert world.clock.now() == end_s * SECOND_NS


@pytest.fixture(scope="module")
def autoscaled():
    """From second 600 to 900, the two pods of web want 3 cores each of a node with 4. Its HPA allows three pods."""
    usage = {"workload": "web", "time": [0, 600, 900], "cpu": [0.1, 3, 0.1]}
    objects = [node("a"), *running("Deployment", "web", "aa"), stored(autoscaler(maximum=3))]
    return repeated_start(simulation_of(objects, usage), DAY_NS)


@pytest.mark.long
@pytest.mark.parametrize(("window_s", "replicas", "shortage"), [((600, 900), 3, 100 / 3), ((1000, 1060), 2, 0)])
def test_hpa_acts_and_the_shortage_of_cpu_counts_only_in_windows(window_s, replicas, shortage, autoscaled):
    found = replayed(autoscaled.get(), [window_s], 1200).loc[WEB]
    assert found[["peak_replicas", "cpu_shortage_percent"]].tolist() == pytest.approx([replicas, shortage], abs=0.1)


@pytest.mark.long
def test_shortage_and_replicas_keep_their_peak_after_the_load_has_fallen(autoscaled):
    world = autoscaled.get()
    found = replayed(world, [(600, 1500)], 1500).loc[WEB]
    assert found[["peak_replicas", "cpu_shortage_percent"]].tolist() == pytest.approx([3, 100 / 3], abs=0.1)
    assert world.workloads.replicas(0) == 2


def test_hpa_does_not_scale_below_the_pods_of_the_history(autoscaled):
    world = autoscaled.get()
    replayed(world, [(400, 500)], 500, [(0, 0, 3)])
    assert world.workloads.replicas(0) == 3


@pytest.mark.long
def test_outcomes_count_evictions_kills_and_rejections_by_workload():
    def on(name, cpu="1", **spec):
        return pod_spec(cpu, nodeSelector={"kubernetes.io/hostname": name}, **spec)

    full = quota({"pods": "1"}) | {"metadata": {"name": "one", "namespace": "lab"}}
    objects = [*map(node, "abc"), live_pod("shell", "b"), full, *running("Deployment", "refused", "b", namespace="lab")]
    objects += running("StatefulSet", "hog", "a", on("a"))
    objects += running("StatefulSet", "leak", "b", on("b", limits={"memory": "2Gi"}))
    objects += running("StatefulSet", "low", "c", on("c", "4"))
    objects += running("StatefulSet", "high", [None], on("c", "4", priority=10))
    # From second 300, hog uses more than its node has, and leak more than its limit.
    usage = {"workload": ["hog", "hog", "leak", "leak"], "time": [0, 300] * 2, "memory": ["1Gi", "17Gi", "1Gi", "3Gi"]}
    world = world_of(objects, usage)
    world.workloads.scale(world.workloads.owner("lab/refused"), 2)
    found = replayed(world, [(0, 305)], 305)
    assert found["evictions"].loc[lambda counts: counts > 0].to_dict() == {"default/hog": 1, "default/low": 1}
    # The first restart is immediate, and the second follows a backoff of 10 seconds.
    assert found["oom_kills"].loc[lambda counts: counts > 0].to_dict() == {"default/leak": 2}
    assert found.loc["default/hog", "last_ns"] == 300 * SECOND_NS
    assert found.loc["default/shell"].tolist() == [0] * 8
    assert found["rejections"].loc[lambda counts: counts > 0].index.tolist() == ["lab/refused"]


def test_rejection_counts_for_a_workload_that_never_had_a_pod():
    world = world_of([node("a"), quota({"pods": "0"}), *running("Deployment", "web", "")])
    assert replayed(world, [], 600, [(10, 0, 2)])["rejections"].to_dict() == {"default/web": 1}

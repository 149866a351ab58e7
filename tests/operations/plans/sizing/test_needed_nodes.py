"""A trial finds the fewest nodes with which a history does no harm."""

import pandas as pd
import pytest

import k8slab
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.measurements import measure
from k8slab.operations.plans.sizing.replay import Scaling, Window
from k8slab.operations.plans.sizing.trial import Trial, _Layout, _most_useful_first
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of
from tests.support.simulation.measured_usage import series

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SECOND_NS = 10**9


def baseline_of(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)._baseline()


@pytest.fixture(scope="module")
def baseline():
    """Each of five nodes has room for one pod of web, which has one. The pod of db requests no CPU."""
    web = running("Deployment", "web", "a", pod_spec("3"), "shop")
    return baseline_of(*map(node, "abcde"), *web, *running("StatefulSet", "db", "a", pod_spec("0"), "shop"))


def trial_of(baseline, pods):
    """Return the trial of a history in which web has so many pods from second 300 to 1200, and otherwise one."""
    burst = [series([1] * 3, 1, pod=f"web-5c8d7-bcdf{number + 4}") for number in range(pods - 1)]
    steady = [series([1] * 5, pod="web-5d9-0"), series([0] * 5, pod="db-0")]
    return Trial(baseline, measure(baseline, {"cpu": [*steady, *burst]}))


def test_history_lists_each_change_in_the_number_of_pods(baseline):
    assert trial_of(baseline, 3)._history == [
        Scaling(0, "shop/db", 0, 1),
        Scaling(0, "shop/web", 0, 1),
        Scaling(300 * SECOND_NS, "shop/web", 1, 3),
        Scaling(1200 * SECOND_NS, "shop/web", 3, 1),
    ]


@pytest.mark.long
def test_each_further_pod_of_the_history_keeps_one_node(baseline):
    trial = trial_of(baseline, 2)
    cluster = Settled(baseline)
    assert trial.needed_nodes(cluster, list("bcde"), list("edc")) == ["e"]
    replay = trial.result(1)
    assert (replay.harm, replay.grown, replay.duration_ns) == ("", ("shop/web",), 1500 * SECOND_NS)
    peaks = replay.frame.set_index("workload")[["old_peak_replicas", "peak_replicas"]]
    assert (peaks.loc["shop/web"].tolist(), peaks.loc["shop/db"].tolist()) == ([2, 2], [1, 1])
    last = trial._last
    assert trial.needed_nodes(cluster, list("dcb"), list("dcb")) == []
    assert trial._last is last


@pytest.mark.long
def test_all_optional_nodes_stay_if_they_are_not_enough_and_the_harm_is_replayed_to_its_end(baseline):
    trial = trial_of(baseline, 6)
    assert trial.needed_nodes(Settled(baseline), ["e"], ["e"]) == ["e"]
    # The sixth pod also waits with all nodes, but it did run, so that does not excuse its wait.
    waits = trial.result(1).frame.set_index("workload").loc["shop/web", ["old_wait_s", "wait_s", "longest_wait_s"]]
    assert waits.tolist() == [0, 900, 900]


@pytest.mark.long
def test_harm_outside_the_probed_time_is_found_by_the_confirmation_and_then_probed():
    baseline = baseline_of(*map(node, "ab"), *running("StatefulSet", "db", "ab"))
    # The CPU peaks at the start. After an hour, the two pods need 18Gi, and a node has 16Gi.
    usage = pd.DataFrame({"workload": "db", "time": [0, 1800, 3600], "cpu": [2, 1, 1], "memory": ["1Gi", "1Gi", "9Gi"]})
    trial = Trial(baseline, measure(baseline, usage))
    assert trial.needed_nodes(Settled(baseline), ["b"], ["b"]) == ["b"]
    assert trial.result(1).harm == ""
    assert trial._probed[0] == Window(0, 300 * SECOND_NS)
    assert trial._probed[1].start_ns <= 3600 * SECOND_NS < trial._probed[1].end_ns


def test_layouts_are_equal_with_the_same_dump_and_the_same_nodes_in_any_order():
    layout = _Layout(dump_of(), ["a", "b", "c"])
    assert layout.keeping(["b"]).has_nodes_of(layout._replace(gone=["c", "a"]))
    assert not layout.keeping(["b"]).has_nodes_of(layout)
    assert not layout.has_nodes_of(layout._replace(dump=dump_of()))


def test_each_harmed_workload_in_turn_gets_a_node_that_it_may_use():
    pools = {"spare": "none", "x1": "x", "x2": "x", "x3": "x", "y1": "y"}
    objects = [node(name, labels={"pool": pool}) for name, pool in pools.items()]
    for pool in "xy":
        objects += running("StatefulSet", pool, [f"{pool}1"], pod_spec("4", nodeSelector={"pool": pool}))
    order = _most_useful_first(Settled(baseline_of(*objects)), list(pools), ["default/x", "default/y", "default/gone"])
    assert order == ["x1", "y1", "x2", "x3", "spare"]


@pytest.mark.long
def test_history_without_further_pods_keeps_no_node(baseline):
    trial = trial_of(baseline, 1)
    assert trial.needed_nodes(Settled(baseline), ["b"], ["b"]) == []
    assert (trial.result(0).harm, trial.result(0).grown, trial.notices) == ("", (), [])

"""A gang of a static placement gets its minimum count or nothing."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.job_columns import GANG
from k8slab.errors import InputError

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
TWO_IN_A_ZONE = k8slab.Cluster.from_frame({"node": ["a", "b"], "zone": "z", "cpu": 8, "memory": "32Gi"})
PREEMPTING = k8slab.policy("first-fit").with_post_filter(k8slab.policies.DefaultPreemption())


def pods(train=6, web=2, **columns):
    table = {"pod": ["train", "web"], "count": [train, web], "gang": ["train", None], "cpu": 4, "memory": "1Gi"}
    return k8slab.Workload.from_frame(table | columns)


def placed(placement):
    return "".join(name[0] for name in placement.to_frame().dropna(subset="node")["pod"])


@pytest.mark.parametrize(
    ("workload", "expected"),
    [(pods(), "ww"), (pods(3), "tttw"), (pods(min_count=[3, None]), "tttt"), (pods(2, min_count=[3, None]), "ww")],
)
def test_gang_gets_its_minimum_or_leaves_its_room_to_later_pods(workload, expected):
    assert placed(k8slab.schedule(NODES, workload)) == expected


def test_gang_arrives_with_its_first_pod():
    placement = k8slab.schedule(NODES, pods(4), order=[0, 4, 5, 1, 2, 3])
    assert (placed(placement), placement.arrival.tolist()) == ("tttt", [0, 1, 2, 3, 4, 5])
    assert placed(k8slab.schedule(NODES, pods(4), order=[4, 0, 1, 2, 3, 5])) == "ww"


def test_running_pods_count_toward_the_minimum():
    def members(*names):
        return k8slab.Workload.from_frame({"pod": names, "gang": "train", "min_count": 3, "cpu": 4, "memory": "1Gi"})

    running = replace(NODES, bound=members("x", "y"), bound_node=np.array([0, 0]))
    assert k8slab.schedule(running, members("z")).placed == 1
    assert k8slab.schedule(NODES, members("z")).placed == 0


def test_explanation_names_the_gang():
    placement = k8slab.schedule(NODES, pods())
    assert "The pod's gang needs 6 pods at once" in placement.explain("train-0").text
    assert placement.evaluate(0).chosen == -1
    assert "gang" not in k8slab.schedule(NODES, pods(4)).explain("web-0").text


def test_gang_does_not_preempt_and_is_preempted_whole():
    assert placed(k8slab.schedule(NODES, pods(4, priority=[9, 0]), PREEMPTING, order=[4, 5, 0, 1, 2, 3])) == "ww"
    victims = k8slab.schedule(NODES, pods(4, 1, priority=[0, 9]), PREEMPTING)
    assert (placed(victims), len(victims.preempted())) == ("w", 4)
    assert placed(k8slab.schedule(NODES, pods(4, 1, priority=[0, 9], min_count=[3, None]), PREEMPTING)) == "tttw"


def test_plugin_with_state_sees_each_pod_once():
    calls = []

    @k8slab.score_plugin
    def logged(free_cpu_milli, score):
        calls.append(1)
        score[:] = free_cpu_milli

    assert placed(k8slab.schedule(NODES, pods(), logged)) == "ww"
    assert len(calls) == 6


@pytest.mark.parametrize(("train", "expected"), [(6, "ww"), (3, "tttw")])
def test_batch_policy_is_asked_again_without_a_gang_that_it_splits(train, expected):
    @k8slab.batch_policy
    def first_four(nodes, pods):
        position = np.arange(len(pods))
        return np.where(position < 4, position // 2, -1)

    assert placed(k8slab.schedule(NODES, pods(train), first_four)) == expected


@pytest.mark.long
@pytest.mark.parametrize("policy", ["best-fit", "kube-default", k8slab.policy("best-fit").sampled(1, at_least=2)])
@pytest.mark.parametrize("departs", [False, True])
def test_paths_agree_and_each_decision_can_be_replayed(policy, departs):
    random = np.random.default_rng(1)
    names = [f"j{number}" for number in range(30)]
    table = {"pod": names, "gang": names, "count": random.choice([1, 2, 5], 30), "cpu": random.choice([1, 3, 7], 30)}
    workload = k8slab.Workload.from_frame({**table, "memory": "1Gi"})
    cluster = k8slab.Cluster.from_frame({"count": [6], "cpu": 8, "memory": "32Gi"})
    order = random.permutation(len(workload))
    leaves = np.argsort(order) + random.integers(1, 60, len(order))
    departures = np.where(leaves < len(order), leaves, -1) if departs else None
    first, second = (
        k8slab.schedule(cluster, workload, policy, order=order, departures=departures, path=path)
        for path in ("scan", "stepwise")
    )
    assert first.node_rows.tolist() == second.node_rows.tolist()
    shares = (first.to_frame()["node_row"] >= 0).groupby(workload.labels[GANG].to_array()).mean()
    assert set(shares) == {0, 1}
    assert [item.chosen for item in first.replay(range(len(order)))] == first.node_rows[first.arrival].tolist()


@pytest.mark.long
def test_comparison_shuffles_gangs_as_units_and_variants_keep_them():
    result = k8slab.compare(NODES, pods(4, 1), ["first-fit"], 40, workers=1)
    assert set(result.frame["placed"]) == {1, 4}
    assert 14 <= (result.frame["placed"] == 4).sum() <= 26  # It would be 32 if the gang came with its earliest pod.
    assert result.placement("first-fit", 3).placed == result.frame["placed"][3]
    assert k8slab.what_if(NODES, pods(), {"baseline": {}}).frame["placed"].tolist() == [2]


@pytest.mark.long
def test_rerun_names_the_changed_rule():
    manifest = k8slab.compare(NODES, pods(), ["first-fit"], 1).manifest()
    k8slab.rerun(manifest, NODES, pods())
    manifest["versions"] = {**manifest["versions"], "k8slab": "0.16.0"}
    manifest["result"]["sha256"] = "0" * 64
    with pytest.warns(RuntimeWarning, match="A gang now gets its minimum count or nothing"):
        k8slab.rerun(manifest, NODES, pods())


@pytest.mark.parametrize("place", [k8slab.schedule, partial(k8slab.compare, policies=["first-fit", "best-fit"])])
def test_topology_key_is_refused(place):
    with pytest.raises(InputError, match=r"gang 'train' must share one kubernetes\.io/hostname.*Simulation"):
        place(TWO_IN_A_ZONE, pods(2, topology_key=["hostname", None]))


def test_topology_key_that_every_placement_meets_is_accepted():
    assert placed(k8slab.schedule(TWO_IN_A_ZONE, pods(3, topology_key=["zone", None]))) == "tttw"
    assert placed(k8slab.schedule(TWO_IN_A_ZONE, pods(1, topology_key=["hostname", None]))) == "tww"


def test_stream_refuses_gangs_of_several_pods():
    with pytest.raises(InputError, match="'train-0' belongs to a gang"):
        sim.PodStream("jobs", pods(), sim.Poisson("5m"), "1m")
    assert len(sim.PodStream("jobs", pods(1), sim.Poisson("5m"), "1m").pods) == 3

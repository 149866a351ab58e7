"""The decisions for which cluster-autoscaler keeps a node that is little used."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.simulation.small_inputs import pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
MACHINE = sim.InstanceType(name="m", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=1)
WEB = sim.Deployment("web", {"cpu": "1"}, replicas=3, labels={"app": "web"})
EXAMINED = " when it was examined at 10s, and it would not be examined again before 5m 10s."


def run(workload, until=100, group=None, simulation=None, **settings):
    groups = [sim.NodeGroup(name="g", instance_type=MACHINE, initial=3, max_size=3, **(group or {}))]
    scaler = sim.ClusterAutoscaler(groups=groups, **{"unneeded_time": 20, **settings})
    return k8slab.Simulation(sim.cluster_of(groups), workload, autoscalers=[scaler], **(simulation or {})).run(until)


def reasons(result, at):
    """Return the reason of each node, or "" for one that is gone or being removed."""
    return [result.explain(f"g-{number}", at).answer.partition(" kept it because ")[2] for number in range(3)]


@pytest.mark.long
def test_anti_affinity_keeps_the_nodes():
    rule = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
    apart = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}}}
    kept = run(replace(WEB, spec=apart))
    assert sorted(reasons(kept, 100)) == [
        f"InterPodAffinity rejected the other nodes with room for web-{number}{EXAMINED}" for number in range(3)
    ]
    assert (kept.metrics["nodes_removed"][0], run(WEB, 200).metrics["nodes_removed"][0]) == (0, 2)


@pytest.mark.long
def test_selector_keeps_the_node():
    pinned = replace(WEB, replicas=1, spec={"nodeSelector": {"kubernetes.io/hostname": "g-0"}})
    assert reasons(run(pinned), 10)[0] == f"NodeAffinity rejected the other nodes with room for web-0{EXAMINED}"


@pytest.mark.long
@pytest.mark.parametrize(("allowed", "kept"), [(0, 3), (1, 2)])
def test_disruption_budget_keeps_the_nodes_beyond_its_allowance(allowed, kept):
    health = sim.Health(budgets=[sim.DisruptionBudget(name="pdb", workload="web", max_unavailable=allowed)])
    found = reasons(run(WEB, 20, simulation={"health": health}), 20)
    assert found[3 - kept :] == [f"disruption budget pdb allowed no further eviction of its pods{EXAMINED}"] * kept
    assert all(text.startswith("a node must be unneeded for 20s") for text in found[: 3 - kept])


@pytest.mark.long
def test_node_is_not_examined_again_as_soon_as_its_blocking_pod_ends():
    result = run(pods(name=list("abc"), cpu=1, duration_s=30), 400)
    assert set(reasons(result, 309)) == {f"it had a pod that could not be evicted{EXAMINED}"}
    assert set(reasons(result, 310)) == {"a node must be unneeded for 20s, and it had been unneeded only since 5m 10s."}


@pytest.mark.long
def test_node_that_empties_between_two_scans_waits_for_the_next():
    result = run(pods(name=list("abc"), cpu=6, duration_s=15), 30)
    assert set(reasons(result, 19)) == {"at the last scan, at 10s, its utilization was above the threshold."}


@pytest.mark.long
def test_unneeded_node_waits_for_other_removals_and_for_the_pause_after_them():
    empty = replace(WEB, replicas=0)
    one_by_one = run(empty, max_scale_down_parallelism=1)
    assert reasons(one_by_one, 40)[1] == "it was unneeded, but had to wait for the removal of other nodes."
    paused = run(empty, max_scale_down_parallelism=1, delay_after_delete=25)
    assert reasons(paused, 64)[1] == "a recent removal of a node blocked scale-down until 1m 5s."
    assert reasons(paused, 65)[1] == "its removal was due at the next scan."


def test_minimum_of_the_cluster_keeps_unneeded_nodes():
    found = reasons(run(replace(WEB, replicas=0), cores_total=(24, 99)), 100)
    assert set(found) == {"it was unneeded, and was probably kept for the cluster's minimum total of cpu."}


@pytest.mark.long
def test_group_that_scales_as_a_whole_keeps_its_unneeded_nodes():
    found = reasons(run(pods(name=["a"], cpu=6), group={"all_or_nothing": True}), 100)
    assert found.count("it was unneeded, but the nodes of group g are only removed together.") == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"scale_down_unready_enabled": False}, "scale-down of unready nodes was disabled."),
        ({"ok_unready": 0, "max_unready_percent": 0}, "it had halted at 50s (1 of 3 nodes are unready)."),
        ({"unready_time": "1h"}, "a node must be unneeded for 1h, and it had been unneeded only since 10s."),
    ],
)
def test_unready_node_has_its_own_rules(settings, expected):
    faults = [sim.ListedFailures(events=[{"node": "g-0", "at": 1, "duration": 900}])]
    result = run(replace(WEB, replicas=0), simulation={"faults": faults}, unneeded_time="10m", **settings)
    assert reasons(result, 100)[0] == expected

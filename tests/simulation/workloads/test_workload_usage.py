"""Usage by pod reaches the workload: its earlier pods, its new pods and its autoscaler."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning
from k8slab.simulation.runtime.assembly import assemble
from tests.support.simulation.measured_usage import GIB, STEP_S, autoscaler, deployment, node, reply, series

FIRST, SECOND, OLD, OTHER_OLD = "web-5c8d7-bcdf4", "web-5c8d7-bcdf5", "web-66f9b-x7k2p", "web-66f9b-z9w4q"
STEP_NS = STEP_S * 10**9


def started(usage, *more, **settings):
    """Return the start of a run of a dump with two pods of the Deployment web."""
    if not isinstance(usage, pd.DataFrame):
        usage = sim.RecordedUsage({"cpu": reply(*usage)})
    dump = [node(), *deployment("web", ["ash"] * 2), *more]
    return assemble(k8slab.Simulation.from_kubernetes(dump, usage=usage, **settings), 10**13)


def cores(world, steps):
    """Return the demand of both pods in each step."""
    rows, cpu = np.arange(2), world.state.schema.index("cpu")
    return np.transpose([world.usage.usage(rows, step * STEP_NS)[:, cpu] / 1000 for step in range(steps)]).tolist()


def test_pods_follow_those_from_before_a_rollout():
    old = [series([5, 5, 5], pod=OLD), series([1, 1], pod=OTHER_OLD)]
    new = [series([2, 2], 2, pod=FIRST), series([3], 3, pod=SECOND)]
    assert cores(started([*old, *new]), 4) == [[1, 1, 2, 2], [5, 5, 5, 3]]


def test_pods_follow_those_from_after_a_rollout():
    own = [series([1, 1], pod=FIRST), series([2, 2, 2, 2], pod=SECOND)]
    assert cores(started([*own, series([7, 7, 7], 1, pod=OLD)]), 4) == [[1, 1, 7, 7], [2, 2, 2, 2]]


def test_pod_without_a_predecessor_follows_the_mean_of_the_running_pods():
    assert cores(started([series([1, 2, 3], pod=FIRST), series([9], 2, pod=SECOND)]), 3) == [[1, 2, 3], [1, 2, 9]]


def test_containers_of_a_pod_follow_its_predecessor_and_the_mean():
    results = [
        series([4], pod=OLD, container="legacy"),
        series([1], 2, pod=FIRST, container="main"),
        series([2, 2, 2], pod=SECOND, container="main"),
        series([1, 1, 1], pod=SECOND, container="logs"),
    ]
    world = started(results)
    found = world.usage.series.containers(0, world.state.schema.index("cpu"))
    assert found.names == ("legacy", "logs", "main")
    np.testing.assert_array_equal(found.values / 1000, [[4, np.nan, np.nan], [np.nan, 1, np.nan], [np.nan, 2, 1]])
    assert cores(world, 3)[0] == [4, 3, 1]


def test_total_of_the_running_pods_replaces_the_load_that_was_assumed():
    results = [series([0.9] * 4, pod=FIRST), series([0.9] * 4, pod=SECOND), series([1.2, 1.2], 1, pod=OLD)]
    assert cores(started(results, autoscaler("web")), 4) == [[0.9, 1.5, 1.5, 0.9]] * 2


def test_given_load_wins_over_measured_cpu():
    world = started([series([0.9], pod=FIRST)], autoscaler("web"), loads={"shop/web": sim.Load(1)})
    assert cores(world, 1) == [[0.5]] * 2


@pytest.mark.parametrize(
    "table",
    [
        {"workload": ["shop/web"], "cpu": 0.9},
        {"workload": ["web"], "cpu_fraction": 0.9},
        {"pod": [FIRST, SECOND, OLD], "cpu": [0.8, 0.9, 1]},
    ],
)
def test_usage_of_one_pod_times_the_replicas_replaces_the_load_that_was_assumed(table):
    (load,) = started(pd.DataFrame(table), autoscaler("web")).usage.loads_by_owner.values()
    assert load.cpu_milli.tolist() == [1800]


def test_usage_by_age_replaces_the_load_that_was_assumed():
    table = pd.DataFrame({"workload": "web", "age": [0, STEP_S], "cpu": [2, 1]})
    assert cores(started(table, autoscaler("web")), 2) == [[2, 1]] * 2


def test_measured_memory_leaves_the_load_that_was_assumed():
    assert cores(started(pd.DataFrame({"pod": [FIRST], "memory": "1Gi"}), autoscaler("web")), 1) == [[0.2]] * 2


def test_pods_that_are_scraped_at_different_moments_are_added_up():
    rows = [
        (pod, f"2026-01-01T00:{step:02}:{7 * n:02}Z", 1)
        for n, pod in enumerate([FIRST, SECOND, OLD])
        for step in range(9)
    ]
    world = started(pd.DataFrame(rows, columns=["pod", "time", "cpu"]), autoscaler("web"))
    assert world.usage.loads_by_owner[0].cpu_milli.tolist() == [3000] * 9


@pytest.mark.long
@pytest.mark.parametrize("current", [20, None])
def test_autoscaler_spreads_the_measured_cpu_over_its_replicas(current):
    usage = sim.RecordedUsage({"cpu": reply(series([0.9] * 13, pod=FIRST), series([0.9] * 13, pod=SECOND))})
    dump = [node(), *deployment("web", ["ash"] * 2), autoscaler("web", current=current)]
    run = k8slab.Simulation.from_kubernetes(dump, usage=usage).run("1h")
    assert run.pod_usage("30m").query("start_s > 0")["cpu_used_milli"].tolist() == pytest.approx([450] * 4)


@pytest.mark.long
def test_replacement_of_an_evicted_pod_uses_as_much_as_its_workload():
    dump = [node("ash", "8", "8Gi"), node("elm", "8", "8Gi"), *deployment("web", ["ash", "ash", "elm"])]
    memory = reply(*(series([5 * GIB] * 13, pod=f"web-5c8d7-bcdf{number}") for number in (4, 5, 6)))
    run = k8slab.Simulation.from_kubernetes(dump, usage=sim.RecordedUsage({"memory": memory})).run("1h")
    assert run.metrics["memory_evictions"][0] == 24
    assert run.pod_usage("1h")["memory_used_bytes"].min() > 4 * GIB


@pytest.mark.long
def test_table_for_one_simulated_pod_leaves_the_others_alone():
    cluster = k8slab.Cluster.from_frame({"node": ["ash"], "cpu": 8, "memory": "8Gi"})
    web, table = sim.Deployment("web", {"cpu": 1}, replicas=2), pd.DataFrame({"pod": ["web-0"], "cpu": 3})
    with pytest.warns(InputWarning, match="The CPU usage of 1 of 2 pods is assumed"):
        run = k8slab.Simulation(cluster, web, usage=table).run("1m")
    assert run.pod_usage("1m")["cpu_used_milli"].tolist() == [3000, 600]


def test_pending_pod_leaves_an_earlier_pod_to_the_running_ones():
    *_, pending = deployment("web", [""] * 3)
    pending["status"] = {"phase": "Pending"}
    results = [series([7, 7], pod=OLD), series([1, 1], 1, pod=FIRST), series([2, 2, 2], pod=SECOND)]
    assert cores(started(results, pending), 3)[0] == [7, 1, 1]

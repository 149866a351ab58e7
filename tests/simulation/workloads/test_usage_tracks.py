"""The containers of a pod: when each counts, and their series beside the sum."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedUsage
from tests.support.simulation.measured_usage import MIB, container, deployment, node, reply, series


def cores(*results):
    return RecordedUsage({"cpu": reply(*results)}).frame["cpu"].tolist()


def test_init_container_counts_only_while_it_has_samples():
    assert cores(series([4], pod="a", container="setup"), series([1, 2], 1, pod="a", container="main")) == [4, 1, 2]


def test_container_does_not_count_in_its_gap_or_after_its_end():
    main = series([1, None, None, 2, None, None], pod="a", container="main")
    assert cores(main, series([0.5] * 6, pod="a", container="logs")) == [1.5, 0.5, 0.5, 2.5, 0.5, 0.5]


def test_sum_holds_while_no_container_has_a_sample():
    parts = (series([1, 1, None, None, 2], pod="a", container=name) for name in ("main", "logs"))
    assert RecordedUsage({"cpu": reply(*parts)}).frame[["time_s", "cpu"]].to_numpy().tolist() == [
        [0, 2],
        [300, 2],
        [1200, 4],
    ]


def test_nan_does_not_end_a_container():
    with pytest.warns(InputWarning, match="skipped 1 of 6 samples"):
        found = cores(series([1, "NaN", 2], pod="a", container="main"), series([4] * 3, pod="a", container="logs"))
    assert found == [5, 5, 6]


@pytest.mark.parametrize("label", ["id", "name", "job"])
def test_attempts_and_scrapes_of_one_container_are_not_added_up(label):
    old = series([2, 2], pod="a", container="main", **{label: "x"})
    assert cores(old, series([1, 1], 1, pod="a", container="main", **{label: "y"})) == [2, 2, 1]


@pytest.mark.parametrize("labels", [{"cluster": "west", "id": "y"}, {"quantile": "0.9"}])
def test_series_that_measure_different_things_are_rejected(labels):
    with pytest.raises(InputError, match=f"in series that differ in {next(iter(labels))}"):
        cores(series([2], pod="a"), series([1], pod="a", **labels))


def test_pause_container_and_total_of_a_pod_are_not_counted():
    others = [
        series([3], pod="a", id="/pod"),
        series([0.1], pod="a", id="/pod/x"),
        series([0.1], pod="a", container="POD"),
    ]
    with pytest.warns(InputWarning, match="skipped 2 series of cpu for pause containers and whole pods"):
        assert cores(*others, series([1], pod="a", container="main"), series([2], pod="a", container="logs")) == [3]


def test_series_of_a_node_is_skipped_beside_those_of_pods():
    with pytest.warns(InputWarning, match="skipped 1 of 2 series without a pod"):
        assert cores(series([9], id="/kubepods"), series([1], pod="a")) == [1]


@pytest.mark.parametrize(
    ("times", "expected"),
    [
        ({"main": [0, 600, 1200], "logs": [0]}, [2, 2, 2]),
        ({"main": [0], "logs": [600]}, [1, 2]),
        ({"main": [600, 1200], "setup": [0]}, [1, 1, 1]),
        ({"main": [0, 60, 120, 180], "logs": [0, 60, 120]}, [2, 2, 2, 1]),
        ({"main": [0, 60, 121, 180], "logs": [7, 68, 127, 187]}, [1, 2, 2, 2, 2, 2, 2, 2]),
    ],
)
def test_container_of_a_table_without_dates_ends_only_if_it_was_measured_or_replaced(times, expected):
    rows = [("a", name, time, 1) for name, seconds in times.items() for time in seconds]
    table = pd.DataFrame(rows, columns=["pod", "container", "time", "cpu"])
    assert RecordedUsage(table).frame["cpu"].tolist() == expected


def test_usage_with_the_same_sum_and_other_containers_differs():
    table = pd.DataFrame({"pod": "a", "container": ["main", "logs"]})
    assert RecordedUsage(table.assign(cpu=[1, 2])) != RecordedUsage(table.assign(cpu=[2, 1]))


def test_pod_of_a_run_has_the_samples_of_its_containers():
    pod = "cart-5c8d7-bcdf4"
    setup, main = (
        series([900 * MIB], pod=pod, container="setup"),
        series([1300 * MIB] * 2, 1, pod=pod, container="main"),
    )
    dump = [node(), *deployment("cart", containers=[container("main", {"memory": "2Gi"}, {"memory": "2Gi"})])]
    run = k8slab.Simulation.from_kubernetes(dump, usage=RecordedUsage({"memory": reply(setup, main)})).run("15m")
    world = run._world
    found = world.usage.series.containers(0, world.state.schema.index("memory"))
    assert (found.names, (found.at_ns // 10**9).tolist()) == (("main", "setup"), [0, 300, 600])
    np.testing.assert_array_equal(found.values / MIB, [[np.nan, 1300, 1300], [900, np.nan, np.nan]])
    assert run.metrics["oom_kills"][0] == 0


def test_memory_of_an_init_container_does_not_overlap_with_the_next_container():
    setup = series([900 * MIB] * 2, pod="a", container="setup")
    main = series([1300 * MIB] * 2, 1, pod="a", container="main")
    assert (RecordedUsage({"memory": reply(setup, main)}).frame["memory"] / MIB).tolist() == [900, 1300, 1300]

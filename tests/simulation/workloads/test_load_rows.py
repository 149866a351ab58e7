"""A load reader drops no rows silently, invents no gaps, and refuses only rows that contradict each other."""

from io import StringIO

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import RecordedLoad, RecordedUsage

LONG = {"series": "pod", "value": "cpu"}
SECOND_NS = 10**9


def csv(columns):
    return StringIO(pd.DataFrame(columns).to_csv(index=False))


def long_table(**seconds_by_pod):
    rows = [(second, pod, 2) for pod, seconds in seconds_by_pod.items() for second in seconds]
    return csv(pd.DataFrame(sorted(rows), columns=["time", "pod", "cpu"]))


@pytest.mark.parametrize(
    ("heading", "labels"),
    [
        ("node", [*"aabbaa"]),
        ("deployment", ["blue", "blue", "green", "blue", "blue", "blue"]),
        ("incident_id", ["", "", "INC-1", "", "", ""]),
        ("shift", [*"ababab"]),
    ],
)
def test_label_that_returns_gives_a_warning(heading, labels):
    table = {"time": range(0, 1800, 300), "cpu": range(1, 7), heading: labels}
    with pytest.warns(InputWarning, match=f"'{heading}' may separate.*where=.*by_workload"):
        load = RecordedLoad.from_file(csv(table), column="cpu")
    assert load.cpu_milli.tolist() == [1000, 2000, 3000, 4000, 5000, 6000]
    assert RecordedLoad.from_file(csv(table), column="cpu", columns={"series": ""}) == load


def test_fractional_amounts_are_no_identifiers():
    table = {"time": [0, 60, 120, 180], "web": [1, 2, 3, 4], "login-id": [0.25, 0.31, 0.25, 0.42]}
    loads = RecordedLoad.by_workload(csv(table))
    assert loads["login-id"].cpu_milli.tolist() == [250, 310, 250, 420]
    assert RecordedLoad.from_file(csv(table), column="web") == loads["web"]


def test_overlapping_exports_are_merged():
    table = {"time": [0, 60, 120, 60, 120, 180], "cpu": [1, 2, 3, 2, 3, 4], "source": [*"aaabbb"]}
    with pytest.warns(InputWarning, match="'source'"), pytest.warns(InputWarning, match="line 5: merged 2 rows"):
        load = RecordedLoad.from_file(csv(table), column="cpu")
    assert load.cpu_milli.tolist() == [1000, 2000, 3000, 4000]
    assert RecordedLoad.from_file(csv(table), column="cpu", repeats="merge") == load


def test_rows_of_single_requests_are_summed_on_request():
    table = {"timestamp": np.repeat([0, 1, 2], [5, 20, 10]), "requests": 1}
    with pytest.warns(InputWarning, match="merged 32 rows.*repeats='sum'"):
        RecordedLoad.from_file(csv(table))
    assert RecordedLoad.from_file(csv(table), repeats="sum", cpu_per_unit="10m").cpu_milli.tolist() == [50, 200, 100]
    assert RecordedLoad.by_workload(csv(table), repeats="sum")["requests"].cpu_milli.tolist() == [5000, 20_000, 10_000]
    with pytest.raises(UnknownName, match="did you mean 'sum'"):
        RecordedLoad.from_file(csv(table), repeats="summed")


def test_sum_of_series_without_common_times_gives_a_warning():
    assert RecordedLoad.from_file(long_table(a=[0, 60], b=[0, 60]), column="cpu", repeats="sum").at(0) == 4000
    with pytest.warns(InputWarning, match="'pod' may separate"):
        RecordedLoad.from_file(long_table(a=[0, 60], b=[1, 61]), column="cpu", repeats="sum", gaps="hold")


def test_merged_rows_of_many_series_give_one_warning():
    with pytest.warns(InputWarning, match="merged 1 row of 'a'.*1 more series") as warned:
        RecordedLoad.by_workload(long_table(a=[0, 0, 60], b=[0, 60, 60]), columns=LONG)
    assert len(warned) == 1


def test_different_values_of_one_time_are_refused_even_if_merged():
    with pytest.raises(InputError, match=r"line 3.*different values"):
        RecordedLoad.from_file(csv({"time": [0, 0], "cpu": [1, 2]}), repeats="merge")


# A small counter that restarts once, and is scraped more often than it changes.
COUNTER = np.repeat([0.4, 0.5, 0.7, 0.8, 0.9, 1.2, 0.1, 0.2, 0.4, 0.5], 2)


def test_small_counter_gives_a_warning_and_keeps_its_values():
    table = pd.DataFrame({"pod": "a", "time": np.arange(len(COUNTER)) * 15, "cpu": COUNTER})
    with pytest.warns(InputWarning, match="'cpu' keeps rising.*counter"):
        assert RecordedLoad.from_file(csv(table), column="cpu").cpu_milli.max() == 1200
    with pytest.warns(InputWarning, match="cpu keeps rising.*counter"):
        assert RecordedUsage(table).frame["cpu"].tolist() == COUNTER.tolist()


def test_one_rising_pod_among_others_is_no_counter():
    cpu = {"a": range(10), "b": [1, 2] * 5, "c": [2, 1] * 5}
    table = pd.DataFrame(cpu).rename_axis("time").reset_index().melt("time", var_name="pod", value_name="cpu")
    assert RecordedUsage(table).notices == ()


@pytest.mark.parametrize("gaps", [None, "zero", "error"])
@pytest.mark.parametrize("offset_s", [0.00004, 29, 58])
@pytest.mark.parametrize("count", [3, 20])
def test_each_series_keeps_its_own_times(gaps, offset_s, count):
    seconds = np.arange(count) * 60
    loads = RecordedLoad.by_workload(long_table(a=seconds, b=seconds + offset_s), columns=LONG, gaps=gaps)
    assert [load.cpu_milli.tolist() for load in loads.values()] == [[2000] * count] * 2
    assert loads["b"].times_ns[:2].tolist() == [0, round((60 + offset_s) * SECOND_NS)]


def test_series_with_different_steps_have_no_gaps():
    loads = RecordedLoad.by_workload(long_table(a=range(0, 600, 15), b=range(0, 600, 60)), columns=LONG)
    assert [len(load.times_ns) for load in loads.values()] == [40, 10]


@pytest.mark.parametrize("offset_s", [0, 0.00004, -0.00004])
@pytest.mark.parametrize("count", [3, 12])
@pytest.mark.parametrize("missing", [0, 1, -1])
def test_missing_sample_remains_a_gap(offset_s, count, missing):
    seconds = np.arange(1, count + 1) * 60
    pods = {"a": seconds, "b": np.delete(seconds, missing) + offset_s}
    with pytest.warns(InputWarning, match="1 workload have gaps without data: b"):
        RecordedLoad.by_workload(long_table(**pods), columns=LONG)
    loads = RecordedLoad.by_workload(long_table(**pods), columns=LONG, gaps="zero")
    expected = np.full(count, 2000)
    expected[missing] = 0
    assert loads["b"].at((seconds - 30) * SECOND_NS).tolist() == expected.tolist()


def test_sparse_series_takes_the_common_clock():
    table = long_table(a=range(20), b=[0, 3, 5, 9, 12, 19])
    load = RecordedLoad.by_workload(table, columns=LONG, gaps="zero")["b"]
    assert np.flatnonzero(load.cpu_milli).tolist() == [0, 3, 5, 9, 12, 19]


def test_unit_m_suggests_minutes():
    with pytest.raises(UnknownName, match="did you mean 'min'"):
        RecordedLoad.from_file(csv({"time": [0], "cpu": 1}), time_unit="m")
    with pytest.raises(UnknownName, match="did you mean 'min'"):
        k8slab.datasets.load_trace(csv({"submit": [0], "duration": 1}), units={"duration": "m"})


@pytest.mark.long
def test_pods_without_run_times_are_replayed_with_one_warning(tmp_path):
    file = tmp_path / "pods.csv"
    file.write_text("pod,cpu,memory,arrival_s\nweb,1,1Gi,0\napi,1,1Gi,10\n")
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "16Gi"})
    with pytest.warns(InputWarning, match="No job has a run time") as warned:
        result = k8slab.replay(file, cluster, workers=1, progress=False)
    assert result.frame["wait_mean"].tolist() == [0, 0]
    assert sum("No job has a run time" in str(warning.message) for warning in warned) == 1


def test_selection_reports_values_that_differ_only_in_spelling():
    table = {"time": [0, 60, 120], "pod": ["web", "web", "Web"], "CPU": [1, 2, 3]}
    with pytest.warns(InputWarning, match="skipped the rows whose pod is 'Web'"):
        assert RecordedLoad.from_file(csv(table), column="cpu", where={"pod": "web"}).cpu_milli.tolist() == [1000, 2000]


def test_sum_reports_rows_without_a_value():
    with pytest.warns(InputWarning, match="skipped 1 valueless row: line 3"):
        assert RecordedLoad.from_file(csv({"time": [0, 0], "cpu": [1, None]}), repeats="sum").at(0) == 1000

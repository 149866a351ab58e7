"""A load reader drops no rows silently, invents no gaps, and refuses only rows that contradict each other."""

import json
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


@pytest.mark.long
@pytest.mark.parametrize(
    ("heading", "labels"),
    [
        ("node", [*"aabbaa"]),
        ("deployment", ["blue", "blue", "green", "blue", "blue", "blue"]),
        ("incident_id", ["", "", "INC-1", "", "", ""]),
        ("shift", [*"ababab"]),
    ],
)
def test_label_that_returns_is_refused(heading, labels):
    each = "by_workload.*" if all(labels) else ""  # A workload needs a name.
    table = {"time": range(0, 1800, 300), "cpu": range(1, 7), heading: labels}
    with pytest.raises(InputError, match=f"(?s)differ in '{heading}'.*where=.*{each}'series': ''"):
        RecordedLoad.from_file(csv(table), column="cpu")
    load = RecordedLoad.from_file(csv(table), column="cpu", columns={"series": ""})
    assert load.cpu_milli.tolist() == [1000, 2000, 3000, 4000, 5000, 6000]


@pytest.mark.long
def test_fractional_amounts_are_no_identifiers():
    table = {"time": [0, 60, 120, 180], "web": [1, 2, 3, 4], "login-id": [0.25, 0.31, 0.25, 0.42]}
    loads = RecordedLoad.by_workload(csv(table))
    assert loads["login-id"].cpu_milli.tolist() == [250, 310, 250, 420]
    assert RecordedLoad.from_file(csv(table), column="web", cpu_per_unit=1) == loads["web"]


@pytest.mark.long
def test_overlapping_exports_are_merged():
    table = {"time": [0, 60, 120, 60, 120, 180], "cpu": [1, 2, 3, 2, 3, 4], "source": [*"aaabbb"]}
    with pytest.raises(InputError, match=r"(?s)'source'.*repeats='merge'"):
        RecordedLoad.from_file(csv(table), column="cpu")
    assert RecordedLoad.from_file(csv(table), column="cpu", repeats="merge").cpu_milli.tolist() == [
        1000,
        2000,
        3000,
        4000,
    ]


@pytest.mark.long
def test_rows_of_single_requests_are_summed():
    table = {"timestamp": np.repeat([0, 1, 2], [5, 20, 10]), "requests": 1}
    assert RecordedLoad.from_file(csv(table), cpu_per_unit="10m").cpu_milli.tolist() == [50, 200, 100]
    assert RecordedLoad.by_workload(csv(table), repeats="sum")["requests"].cpu_milli.tolist() == [5000, 20_000, 10_000]
    with pytest.raises(UnknownName, match="did you mean 'sum'"):
        RecordedLoad.from_file(csv(table), repeats="summed")


@pytest.mark.long
def test_sum_of_series_without_common_times_is_refused():
    assert RecordedLoad.from_file(long_table(a=[0, 60], b=[0, 60]), column="cpu", repeats="sum").at(0) == 4000
    with pytest.raises(InputError, match="differ in 'pod'"):
        RecordedLoad.from_file(long_table(a=[0, 60], b=[1, 61]), column="cpu", repeats="sum", gaps="hold")


def test_few_equal_rows_count_once_without_a_warning():
    loads = RecordedLoad.by_workload(long_table(a=[0, 0, 60], b=[0, 60, 60]), columns=LONG)
    assert [load.cpu_milli.tolist() for load in loads.values()] == [[2000, 2000]] * 2


def test_repeated_ones_are_refused_because_each_could_be_a_request():
    table = {"time": [0, 1, 1, 2, 3, 4], "load": 1}
    with pytest.raises(InputError, match=r"repeats='sum'.*repeats='merge'"):
        RecordedLoad.from_file(csv(table))
    assert RecordedLoad.from_file(csv(table), repeats="merge").cpu_milli.tolist() == [1000] * 5
    assert RecordedLoad.from_file(csv(table), repeats="sum").cpu_milli.tolist() == [1000, 2000, 1000, 1000, 1000]
    with pytest.raises(InputError, match="log of requests"):
        RecordedLoad(pd.Series(1, table["time"]))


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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize("first", ["a", ""])
def test_advice_selects_the_label_of_the_first_row(first):
    table = {"time": [0, 60, 120, 180], "cpu": [1, 2, 3, 4], "pod": [first, "b", first, "b"]}
    with pytest.raises(InputError, match=f"these:\n  where={{'pod': '{first}'}}"):
        RecordedLoad.from_file(csv(table), column="cpu")
    assert RecordedLoad.from_file(csv(table), where={"pod": first}).cpu_milli.tolist() == [1000, 3000]


@pytest.mark.long
@pytest.mark.parametrize(("gaps", "core_hours"), [("zero", 2 * 7), ("hold", 2 * 168)])
def test_rule_for_gaps_applies_between_the_runs_of_a_nightly_job(gaps, core_hours):
    hours = np.arange(168) * 3600
    loads = RecordedLoad.by_workload(long_table(web=hours, backup=hours[2::24]), columns=LONG, gaps=gaps)
    assert loads["backup"].at(hours * SECOND_NS).sum() == core_hours * 1000


def summed(table, **options):
    return (RecordedLoad.from_file(csv(table), repeats="sum", cpu_per_unit=1, **options).cpu_milli / 1000).tolist()


@pytest.mark.long
@pytest.mark.parametrize(
    ("times_ms", "options", "counts"),
    [
        ([*range(0, 2000, 100), *range(3000, 4000, 10)], {}, [10, 10, 0, 100]),
        ([*range(0, 2000, 100), *range(3000, 4000, 10)], {"gaps": "hold"}, [10, 10, 10, 100]),
        ([*range(0, 2000, 100), *range(3000, 4000, 10)], {"step": "2s", "time_unit": "ms"}, [20, 100]),
        (range(0, 2000, 100), {}, [10, 10]),
        ([5900, 20, 1700], {}, [1, 1, 0, 0, 0, 1]),
        ([0, 0, 1000, 2000, 3000], {"step": 2}, [3, 2]),
        ([0, 0, 60_000, 240_000], {}, [2, 1, 0, 0, 1]),
    ],
)
def test_requests_of_a_log_are_counted_in_each_step(times_ms, options, counts):
    log = {"timestamp": np.array(times_ms) + 1_780_000_000_000}
    assert summed(log | {"requests": 1}, **options) == summed(log, **options) == counts
    assert summed(log | {"status": 200}, columns={"value": ""}, **options) == counts


@pytest.mark.long
def test_values_of_a_log_are_added_up_in_each_second():
    log = {"time": [0.1, 0.2, 0.9, 2.5], "tokens": [1, 2, 3, 4]}
    assert summed(log) == summed(log, step="1s") == [6, 0, 4]


def test_workloads_of_a_log_share_their_steps():
    log = {"time": [0.1, 0.2, 1.5, 2.5], "path": [*"aaba"]}
    loads = RecordedLoad.by_workload(csv(log), columns={"series": "path"}, repeats="sum", cpu_per_unit=1)
    assert {name: load.cpu_milli.tolist() for name, load in loads.items()} == {"a": [2000, 0, 1000], "b": [0, 1000, 0]}


@pytest.mark.long
@pytest.mark.parametrize("times", [[0, 0.25, 0.5, 0.75], [0.003, 0.998, 2.001, 2.999], [0.1, 15.2, 30.1, 45.3]])
def test_evenly_spaced_samples_keep_their_values(times):
    assert summed({"time": times, "cpu": [2, 5, 3, 1]}) == [2, 5, 3, 1]
    assert summed({"time": times * 2, "cpu": [2, 5, 3, 1] * 2}) == [4, 10, 6, 2]
    with pytest.warns(InputWarning, match="step replaced the times"):
        assert summed({"time": times, "cpu": [2, 5, 3, 1]}, step="1m") == [2, 5, 3, 1]


def range_query(**labels):
    result = [
        {
            "metric": {"job": job, "workload": job[0], **labels},
            "values": [[1_780_000_000 + 60 * i, str(one)] for i, one in enumerate(values)],
        }
        for job, values in {"web": [1, 2, 1], "api": [0, 60, 180]}.items()
    ]
    return StringIO(json.dumps({"status": "success", "data": {"resultType": "matrix", "result": result}}))


@pytest.mark.long
def test_range_query_takes_the_options_of_a_table():
    with pytest.raises(InputError, match="where="):
        RecordedLoad.from_file(range_query())
    web = RecordedLoad.from_file(range_query(), where={"job": "web"})
    assert (web.cpu_milli.tolist(), web.duration_ns) == ([1000, 2000, 1000], 180 * SECOND_NS)
    assert RecordedLoad.from_file(range_query(), columns={"series": "job"}, column="web") == web
    assert RecordedLoad.by_workload(range_query(), columns={"series": "job"})["web"] == web
    assert RecordedLoad.by_workload(range_query(namespace="shop"), where={"job": "web"}) == {"shop/w": web}
    assert RecordedLoad.from_file(range_query(), repeats="sum").cpu_milli.tolist() == [1000, 62_000, 181_000]


def test_selected_counter_remains_a_counter():
    with pytest.warns(InputWarning, match="is a counter"):
        load = RecordedLoad.from_file(range_query(__name__="requests_total"), where={"job": "api"}, cpu_per_unit=1)
    assert load.cpu_milli.tolist() == [1000, 2000, 2000]
    with pytest.raises(InputError, match="is a counter"):
        RecordedLoad.by_workload(range_query(__name__="requests_total"), columns={"series": "job"})


def test_json_lines_take_the_options_of_a_table():
    lines = pd.DataFrame({"at": [0, 0, 60], "job": [*"aba"], "cpu": [2, 3, 5]}).to_json(orient="records", lines=True)
    load = RecordedLoad.from_file(StringIO(lines), columns={"time": "at", "value": "cpu"}, where={"job": "a"})
    assert load.cpu_milli.tolist() == [2000, 5000]


def test_rows_of_a_log_without_numbers_are_counted():
    with pytest.warns(InputWarning, match="the rows were counted"):
        assert summed({"time": [0.1, 0.3, 1.7], "path": "/cart"}) == [2, 1]


def test_step_of_the_samples_keeps_their_gaps():
    assert summed({"time": [0, 60, 120, 240], "cpu": [2, 3, 4, 5]}, step="1m", gaps="zero") == [2, 3, 4, 0, 5]


@pytest.mark.mostly_long
@pytest.mark.parametrize("times", [[0, 0.2, 3], [0, 60, 120], [0, 10, 30], [20, 10, 0], [0, 0, 10]])
def test_step_that_contradicts_the_times_warns(times):
    with pytest.warns(InputWarning, match="not one step apart.*repeats='sum'"):
        load = RecordedLoad.from_file(csv({"time": times, "cpu": [1, 2, 3]}), step="10s")
    assert load.duration_ns == 30 * SECOND_NS


@pytest.mark.long
def test_step_that_agrees_with_the_times_or_replaces_text_is_silent():
    for times in ([100, 111, 119], ["early", "noon", "late"]):
        assert RecordedLoad.from_file(csv({"time": times, "cpu": 2}), step="10s").duration_ns == 30 * SECOND_NS
    assert set(RecordedLoad.by_workload(long_table(a=[0, 10], b=[7, 17]), columns=LONG, step="10s")) == {"a", "b"}

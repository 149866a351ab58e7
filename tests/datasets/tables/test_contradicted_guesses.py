"""A guess that the data contradicts is refused, with the argument that settles it."""

from io import StringIO

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import ListedFailures, RecordedLoad, RecordedUsage


def load(columns, /, **options):
    return RecordedLoad.from_file(StringIO(pd.DataFrame(columns).to_csv(index=False)), gaps="hold", **options)


@pytest.mark.long
def test_unix_seconds_under_a_heading_in_milliseconds():
    table = pd.DataFrame({"Timestamp [ms]": [1_400_000_000, 1_400_000_300], "cpu": 1})
    with pytest.raises(InputError, match=r"units={'time': 's'} for 2014-05-13"):
        load(table)
    with pytest.raises(InputError, match="--usage-unit time=s"):
        RecordedUsage(table.assign(pod="a"))
    with pytest.raises(InputError, match="--unit submit=s"):
        load_trace(table.assign(duration=1))
    assert load(table, time_unit="s").duration_ns == 600e9
    assert load(table, time_unit="ms").duration_ns == 600e6


@pytest.mark.long
def test_clock_times_that_pass_midnight():
    table = {"time": ["23:58:00", "23:59:00", "00:00:00", "00:01:00"], "cpu": [1, 2, 3, 4]}
    assert load(table) == load(table, time_unit="clock") == load(table | {"time": [0, 60, 120, 180]})
    jobs = pd.DataFrame({"submit": ["23:58", "00:01"], "start": ["23:59", "00:01"], "end": "00:02", "cpu": 1})
    times = load_trace(jobs, units={"submit": "clock"}).jobs[["submit_s", "duration_s"]]
    assert times.values.tolist() == [[0, 180], [180, 60]]


AUTUMN = ["2025-10-26 02:51", "2025-10-26 02:58", "2025-10-26 02:05", "2025-10-26 02:12"]


def test_end_of_daylight_saving_time_is_refused_until_the_call_confirms_it():
    table = {"time": AUTUMN, "cpu": [1, 2, 3, 4]}
    with pytest.raises(InputError, match=r"line 4.*falls back.*units={'time': 'clock'}.*sort the rows"):
        load(table)
    assert (load(table, units={"time": "clock"}).times_ns // 60e9).tolist() == [0, 7, 14, 21]
    assert load(pd.DataFrame(table).sort_values("time")).cpu_milli[0] == 3000


@pytest.mark.parametrize("zone", [":00Z", ":00+00:00", " UTC", "typed"])
@pytest.mark.parametrize("units", [None, {"time": "clock"}])
def test_times_with_a_zone_are_only_out_of_order(zone, units):
    times = pd.to_datetime(AUTUMN, utc=True) if zone == "typed" else [time + zone for time in AUTUMN]
    usage = RecordedUsage(pd.DataFrame({"pod": "a", "time": times, "cpu": [1, 2, 3, 4]}), units=units)
    assert (usage.frame["time_s"] / 60).tolist() == [0, 7, 46, 53]
    assert usage.frame["cpu"].tolist() == [3, 4, 1, 2]


@pytest.mark.long
@pytest.mark.parametrize("order", ["pod", "row"])
def test_end_of_daylight_saving_time_shifts_all_series(order):
    rows = [(row, pod, time) for pod in "ab" for row, time in enumerate(AUTUMN)] + [(4, "c", "2025-10-26 03:00")]
    table = pd.DataFrame(rows, columns=["row", "pod", "time"]).sort_values(order, kind="stable")
    table = table.drop(columns="row").assign(cpu="1m")
    with pytest.raises(InputError, match="--usage-unit time=clock"):
        RecordedUsage(table)
    minutes = RecordedUsage(table, units={"time": "clock"}).frame["time_s"] / 60
    assert minutes.tolist() == [0, 7, 14, 21, 0, 7, 14, 21, 69]


def test_row_out_of_order_by_day_is_sorted():
    times = [time.replace(" 02:", " 14:") for time in AUTUMN]
    assert load({"time": times, "cpu": [1, 2, 3, 4]}).cpu_milli[0] == 3000


@pytest.mark.long
@pytest.mark.parametrize("heading", ["CPU usage [MHZ]", "cpu_mhz", "load (req/s)", "CPU [ECU]"])
def test_unknown_unit_in_a_heading(heading):
    with pytest.raises(InputError, match="cpu_per_unit"):
        load({"time": [0], heading: 5200})
    assert load({"time": [0], heading: 5200}, cpu_per_unit="1m").cpu_milli[0] == 5200
    with pytest.raises(InputError, match=r"has the unit.*units="):
        k8slab.Cluster.from_frame({"node": ["a"], heading: 4, "memory": "1Gi"}, columns={"cpu": heading})


@pytest.mark.long
@pytest.mark.parametrize(("heading", "labels"), [("pod", "ab"), ("Dienst", "ab"), ("vm_id", (7, 8))])
@pytest.mark.parametrize("order", ["time", "value"])
def test_interleaved_series_are_refused(heading, labels, order):
    table = pd.DataFrame({"time": range(0, 120, 15), heading: [*labels] * 4, "value": [1, 3] * 4}).sort_values(order)
    with pytest.raises(InputError, match=f"(?s)2 series, which differ in '{heading}'.*where=.*by_workload"):
        load(table, column="value")
    assert load(table, where={heading: labels[1]}).cpu_milli.tolist() == [3000] * 4


def test_columns_that_describe_one_series_are_accepted():
    days = pd.date_range("2026-01-01", periods=16)
    table = {"time": days, "day_name": days.day_name(), "pod": [*"aaaaaaaabbbbbbbb"], "server": [1, 1, 2, 3] * 4}
    assert len(load(table | {"cpu": 1}, column="cpu").cpu_milli) == 16


def test_amounts_that_rounding_changes():
    table = {"pod": ["a"], "cpu": 0.1005, "memory": 0.125}
    with pytest.raises(InputError, match=r"'0.125' means"):
        k8slab.Workload.from_frame(table)
    assert k8slab.Workload.from_frame(table, units={"memory": "8Gi"}).to_frame()["memory_bytes"][0] == 2**30
    with pytest.warns(InputWarning, match="rounded up the cpu"):
        load_trace(pd.DataFrame({"submit": [0], "duration": 1, "cpu": 0.0004}))
    with pytest.warns(InputWarning, match="rounding.*cpu_per_unit"):
        load({"time": [0], "cpu": 0.0004})


def test_trace_without_run_times_names_the_skipped_columns():
    table = pd.DataFrame({"podName": ["a", "b"], "arrivalTime": [0, 10], "work": 100, "cpu": 4, "memory": "1Gi"})
    with (
        pytest.warns(InputWarning, match="skipped 1 column"),
        pytest.warns(
            InputWarning, match=r"run time. The run time may be in a skipped column: work\..*--column duration"
        ),
    ):
        load_trace(table)
    trace = load_trace(table, "workload", columns={"duration": "work"})
    assert trace.jobs[["job", "duration_s"]].values.tolist() == [["a", 100], ["b", 100]]


@pytest.mark.parametrize("heading", ["cpuUsageMHz", "CPU MHz used", "cpu_mhz_avg"])
def test_frequency_inside_a_heading(heading):
    with pytest.raises(InputError, match="cpu_per_unit"):
        load({"time": [0, 60], heading: 2000})


def test_period_inside_a_heading():
    jobs = pd.DataFrame({"submit": [0], "hours_run": 2, "cpu": 1})
    with pytest.raises(InputError, match=r"has the unit 'hours'.*units="):
        load_trace(jobs, columns={"duration": "hours_run"})
    assert load_trace(jobs, columns={"duration": "hours_run"}, units={"duration": "h"}).jobs["duration_s"][0] == 7200


@pytest.mark.long
def test_period_at_the_start_of_a_heading_matters_only_for_numbers():
    with pytest.raises(InputError, match="has the unit 'hour'"):
        load({"hour_index": [0, 1], "cpu": 2}, columns={"time": "hour_index"})
    dates = {"hour_start": ["2024-01-01 00:00", "2024-01-01 01:00"], "cpu": 2}
    assert load(dates, columns={"time": "hour_start"}).duration_ns == 7200e9


@pytest.mark.long
@pytest.mark.parametrize("heading", ["GRID", "landing_pages"])
def test_name_of_a_series_is_no_identifier_and_no_unit(heading):
    table = {"time": range(0, 360, 60), "web": 1, heading: [2, 3, 2, 2, 3, 4]}
    assert [load(table, column=name, cpu_per_unit=1).at(0) for name in ("web", heading)] == [1000, 2000]


@pytest.mark.long
def test_numbers_separate_series_that_are_sampled_together():
    table = {"time": [0, 1, 60, 61, 120, 121], "shard": [0, 1] * 3, "cpu": [1, 20] * 3}
    with pytest.raises(InputError, match="2 series, which differ in 'shard'"):
        load(table, column="cpu")
    assert load({"time": range(0, 180, 30), "second": [0, 30] * 3, "cpu": 1}, column="cpu").duration_ns == 180e9


def test_column_that_separates_the_usage_of_a_workload():
    table = pd.DataFrame({"workload": "web", "time": [0, 1, 60, 61], "host": ["a", "b"] * 2, "cpu": [1, 9] * 2})
    with pytest.raises(InputError, match=r"(?s)differ in 'host'.*columns={'pod': 'host'}"):
        RecordedUsage(table)


@pytest.mark.long
def test_date_and_time_of_day_in_two_columns():
    table = {"Time": ["10:00:00", "11:00:00"], "Date": ["2024-01-01", "2024-01-02"], "cpu": [1, 2]}
    assert load(table) == load({"time": [0, 25 * 3600], "cpu": [1, 2]})


def test_failure_that_passes_midnight():
    log = pd.DataFrame({"node": ["a"], "start": "23:50:00", "end": "00:10:00"})
    assert ListedFailures.from_file(log).events[0]["duration"] == 1200
    log["end"] = "13:50:00"
    with pytest.raises(InputError, match=r"units={'at': 'clock'}"):
        ListedFailures.from_file(log)
    assert ListedFailures.from_file(log, units={"at": "clock"}).events[0]["duration"] == 14 * 3600

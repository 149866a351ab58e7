"""Every reader follows the same rules for headings, times, impossible values, percentages and series."""

import io

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.datasets.tables.measures import read_carbon_intensity
from k8slab.datasets.tables.prices.price_history import read_price_history
from k8slab.errors import InputError
from k8slab.simulation import ListedFailures, RecordedLoad, RecordedUsage
from tests.support.shown_calls import shown_calls

pytestmark = pytest.mark.filterwarnings("ignore:.*skipped . column")

POD = {"pod": ["a"], "cpu": 1, "memory": "1Gi"}


def text(columns):
    return io.StringIO(pd.DataFrame(columns).to_csv(index=False))


def load(columns, /, **options):
    return RecordedLoad.from_file(text(columns), gaps="hold", **options)


def usage(columns, /, **options):
    return RecordedUsage(pd.DataFrame(columns), **options).frame


def times_of(reader, times, heading="time", **others):
    """Return the seconds of each row after the first, as one reader finds them."""
    rows = range(1, len(times) + 1)
    if reader in ("trace", "pods"):
        heading = heading.replace("time", "submit")
    table = {heading: times, **others}
    match reader:
        case "trace":
            seconds = load_trace(text({**table, "duration": 5, "cpu": rows})).jobs.sort_values("cpu_milli")["submit_s"]
        case "pods":
            seconds = k8slab.Workload.load(text({**table, **POD, "pod": rows})).arrival_ns / 1e9
        case "usage":
            seconds = usage({**table, "pod": "a", "cpu": rows}).sort_values("cpu")["time_s"]
        case "load":
            found = load({**table, "cpu": rows})
            seconds = [found.times_ns[found.cpu_milli == 1000 * row][0] / 1e9 for row in rows]
        case "failures":
            seconds = [
                event["at"] for event in ListedFailures.from_file(text({**table, "node": "a", "duration": 5})).events
            ]
        case "prices":
            seconds = read_price_history(pd.DataFrame({**table, "type": "a", "price": rows})).rows["time_s"]
        case _:
            seconds = read_carbon_intensity({**table, "carbon_intensity": [100 * row for row in rows]}).frame["time_s"]
    first, *later = seconds
    return [second - first for second in later]


READERS = pytest.mark.parametrize("reader", ["pods", "trace", "usage", "load", "failures", "prices", "carbon"])


@READERS
@pytest.mark.parametrize("days", [["2026-03-01", "2026-03-02"], ["13/03/2026", "14/03/2026"], [20260301, 20260302]])
def test_date_joins_a_time_of_day(reader, days):
    assert times_of(reader, ["10:00", "10:05"], Date=days) == [86_700]


@READERS
def test_fall_of_over_twelve_hours_is_midnight(reader):
    assert times_of(reader, ["23:50:00", "23:55:00", "00:00:00"]) == [300, 600]
    assert times_of(reader, ["23:50", "00:00"]) == [600]


@READERS
def test_unit_in_the_heading_of_times_holds(reader):
    assert times_of(reader, [0, 2], "time (min)") == [120]


@READERS
def test_stray_date_is_refused_with_its_row(reader):
    with pytest.raises(InputError, match=r"(line 3|row 1): .*1970.* span 56 years. Correct or remove that row"):
        times_of(reader, ["2026-03-01 10:00", "1970-01-01 00:00", "2026-03-01 11:00"])


def test_long_span_is_read_if_its_unit_or_start_is_stated():
    assert times_of("trace", [0, 10**9], "time_s") == [10**9]
    table = {"pod": "a", "time": ["1990-01-01", "2026-01-01"], "cpu": [1, 2]}
    assert usage(table, start="2026-01-01")["time_s"].max() == 0


def test_likely_unit_applies_to_all_times_of_a_trace():
    jobs = {"submit": range(0, 2 * 10**9, 10**8), "duration": 60_000, "cpu": 1}
    with pytest.raises(InputError, match="span 60 years") as error:
        load_trace(text(jobs))
    assert [load_trace(text(jobs), **call).jobs["duration_s"][0] for call in shown_calls(error.value)] == [
        60,
        0.06,
        6e-5,
        60_000,
    ]


def test_jobs_in_any_order_stay_on_one_day_and_nearly_sorted_ones_are_refused():
    assert times_of("trace", ["23:00:00", "08:00:00", "15:00:00", "09:00:00"]) == [-54_000, -28_800, -50_400]
    with pytest.raises(InputError, match=r"line 3.*'clock'"):
        times_of("trace", ["23:50:00", "23:49:00", "00:05:00"])


def test_job_ends_on_the_day_after_its_date():
    jobs = {"date": ["2026-03-01", "2026-03-03"], "start": ["23:00:00", "01:00:00"], "end": "02:00:00", "cpu": 1}
    with pytest.warns(UserWarning, match="start time as the submit time"):
        found = load_trace(text(jobs)).jobs
    assert found[["submit_s", "duration_s"]].to_numpy().tolist() == [[0, 10_800], [93_600, 3600]]


def test_name_of_a_field_is_that_field_unless_it_holds_classes():
    pods = k8slab.Workload.from_frame({**POD, "Arrival": "1m", "duration": 5})
    assert (pods.arrival_ns.item(), pods.duration_ns.item()) == (60e9, 5e9)
    assert k8slab.Workload.from_frame({**POD, "duration": 1, "runtime_s": 60}).duration_ns.item() == 60e9
    assert k8slab.Workload.from_frame({**POD, "duration": "long", "runtime": "containerd"}).duration_ns is None
    assert k8slab.Workload.from_frame({**POD, "runtime": "python3.12"}).duration_ns is None
    assert k8slab.Workload.from_frame({**POD, "runtime": "PT1M"}).duration_ns.tolist() == [60 * 10**9]


def test_each_unit_for_an_impossible_amount_works():
    nodes = {"node": ["a"], "cpu": 4, "memory": 64}
    with pytest.raises(InputError, match=r"for 64 GiB.* for 64 MiB.* for 64 B") as error:
        k8slab.Cluster.from_frame(nodes)
    sizes = [k8slab.Cluster.from_frame(nodes, **call).allocatable[1, 0] for call in shown_calls(error.value)]
    assert sizes == [2**36, 2**26, 64]


def test_frame_loses_its_row_of_totals():
    sizes = {"cpu": [1, 2, 3], "memory": ["1Gi", "1Gi", "2Gi"]}
    assert len(k8slab.Cluster.from_frame({"node": ["a", "b", "Total"], **sizes})) == 2
    assert len(usage({"pod": ["a", "b", "total"], **sizes})) == 2
    assert len(load_trace(pd.DataFrame({"job": ["a", "b", "Total"], "submit": 0, "duration": 5, **sizes}))) == 2
    assert len(k8slab.Cluster.from_frame({"node": ["a", "b", "total-3"], **sizes})) == 3


PERCENT_READERS = {
    "pods": lambda table, **options: k8slab.Workload.load(table, **options).requests[0, 0],
    "trace": lambda table, **options: load_trace(table, "table", **options).jobs["cpu_milli"][0],
    "usage": lambda table, **options: RecordedUsage(table, **options).frame["cpu"][0] * 1000,
}


@pytest.mark.long
@pytest.mark.parametrize("reader", PERCENT_READERS)
def test_percentage_is_the_same_as_text_as_a_unit_and_in_a_workbook(reader, tmp_path):
    openpyxl = pytest.importorskip("openpyxl")
    row = {"pod": "a", "submit": 0, "duration": 5, "memory": "1Gi", "cpu": 0.625}
    workbook = openpyxl.Workbook()
    workbook.active.append(list(row))
    workbook.active.append(list(row.values()))
    workbook.active["E2"].number_format = "0.0%"
    workbook.save(tmp_path / "a.xlsx")
    pd.DataFrame([row | {"cpu": "62.5%"}]).to_csv(tmp_path / "a.csv", index=False)
    pd.DataFrame([row | {"cpu": 62.5}]).to_csv(tmp_path / "plain.csv", index=False)
    read = PERCENT_READERS[reader]
    assert read(tmp_path / "plain.csv", units={"cpu": "percent"}) == 625
    for name in "a.csv", "a.xlsx":
        with pytest.raises(InputError, match=r"0\.625 cores") as error:
            read(tmp_path / name)
        assert read(tmp_path / name, **shown_calls(error.value)[0]) == 625


def test_percentage_of_an_unknown_size_shows_each_call_and_its_result():
    table = {"pod": ["a"], "cpu_pct": 50}
    with pytest.raises(InputError, match=r"(?s)for 0.5 cores.*for 50 % of the request") as error:
        usage(table)
    found = [usage(table, **call).iloc[0].to_dict() for call in shown_calls(error.value)]
    assert found == [{"pod": "a", "age_s": 0, "cpu": 0.5}, {"pod": "a", "age_s": 0, "cpu_fraction": 0.5}]


def test_percentages_of_a_load_need_their_size():
    table = {"time": [0], "cpu": "50%"}
    with pytest.raises(InputError) as error:
        load(table)
    assert load(table, **shown_calls(error.value)[0]).cpu_milli.tolist() == [500]


@pytest.mark.parametrize(
    "read",
    [
        lambda table, **options: RecordedUsage({"cpu": table}, **options),
        lambda table, **options: RecordedUsage(table, columns={"cpu": "value"}, **options),
    ],
)
def test_rows_of_several_metrics_are_refused_until_one_is_selected(read):
    table = pd.DataFrame(
        {"time": [0, 1, 20, 21], "pod": "a", "metric": ["cpu", "restarts"] * 2, "value": [0.25, 3] * 2}
    )
    with pytest.raises(InputError, match="2 series, which differ in 'metric'") as error:
        read(table)
    assert read(table, where=shown_calls(error.value)[0]["where"]).frame["cpu"].tolist() == [0.25, 0.25]


def test_log_of_requests_is_added_up_and_equal_samples_of_two_sources_are_refused():
    assert load({"time": [0, 0, 0, 1, 1, 2], "requests": 1}, cpu_per_unit=1).cpu_milli.tolist() == [3000, 2000, 1000]
    assert load({"time": [0, 1, 2], "requests": 1}, cpu_per_unit=1).cpu_milli.tolist() == [1000] * 3
    with pytest.raises(InputError, match=r"repeats='sum'.* for 2 at first.*repeats='merge'.* for 1"):
        load({"time": [0, 0, 60, 60], "cpu": 1})


@pytest.mark.parametrize("names", [{"pod": "a"}, {"container": "a"}], ids=str)
def test_working_set_is_the_memory_of_cadvisor(names):
    memory = {"container_memory_usage_bytes": 9e8, "container_memory_working_set_bytes": 3e8}
    assert usage({**names, "time": [0], **memory})["memory"].tolist() == [3e8]


def test_memory_of_a_gpu_is_not_that_of_its_pod():
    table = {"pod": ["a"], "gpu_util": 88, "mem_used_mib": 21_400}
    with pytest.raises(InputError, match="memory of the GPU"):
        usage(table)
    assert usage({**table, "gpu_mem_mib": 9000})["memory"].tolist() == [21_400 * 2**20]


def test_host_does_not_name_the_rows_of_virtual_machines():
    assert usage({"host_id": "h", "vm_id": ["elm", "fir"], "cpu_cores_used": 1})["pod"].tolist() == ["elm", "fir"]


def test_realtime_is_the_run_time_only_in_a_trace_of_nextflow():
    jobs = {"submit": [0], "duration": "1h", "realtime": "10m", "cpus": 1}
    assert load_trace(text({**jobs, "hash": "3c/91"})).jobs["duration_s"].tolist() == [600]
    with pytest.raises(InputError, match=r"for '1h'.* for '10m'"):
        load_trace(text(jobs))


def test_plain_heading_beside_a_usage_is_a_size_only_if_it_is_constant():
    table = {"workload": "web", "time": [0, 60], "cpu": 4, "cpu_usage": 0.5}
    assert usage(table).equals(usage({"workload": "web", "time": [0, 60], "cpu": 0.5}))
    with pytest.raises(InputError, match="could each be the usage"):
        usage(table | {"cpu": [4, 3]})


def test_failures_before_the_start_are_skipped_unless_none_remains():
    log = pd.DataFrame({"node": ["a", "b"], "at": ["2026-01-01 08:00", "2026-01-03 08:00"], "duration": "1h"})
    (event,) = ListedFailures.from_file(log, start="2026-01-03").events  # Warnings are errors.
    assert (event["node"], event["at"]) == ("b", 8 * 3600)
    with pytest.raises(InputError, match=r"all failures ended before start=2026-02-01.*first is at 2026-01-01T08"):
        ListedFailures.from_file(log, start="2026-02-01")


def test_heading_can_state_the_form_of_the_dates():
    times = ["01/02/2026 08:00", "02/02/2026 08:00"]
    with pytest.raises(InputError, match=r"units={'time': 'dmy'}"):
        read_carbon_intensity({"time": times, "carbon_intensity": 300})
    assert read_carbon_intensity({"time (dmy)": times, "carbon_intensity": 300}).frame["time_s"].diff()[1] == 86_400

"""A heading or a number with a likely meaning is read in that meaning, or refused with the call for each."""

import ast
import io
import re

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.analysis import Energy, Traffic
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import InstanceCatalogue, ListedFailures, RecordedLoad, RecordedUsage, SpotPrices

PODS = {"pod": ["a", "b"], "cpu": 1, "memory": "1Gi"}
JOBS = {"submit": [0, 5], "duration": 9}
SECOND_NS = 10**9


def shown_calls(read, *arguments, **options):
    """Return the keyword arguments of each call in an error, by the result that the error shows for it."""
    with pytest.raises(InputError) as caught:
        read(*arguments, **options)
    message = re.sub(r" \(--.*?\)(?= for| to|\.)", "", str(caught.value))
    found = re.findall(r"((?:\w+=\{[^}]*\}(?:, )?)+) for (.*?)(?:, or|\.? ?$|\. |\n)", message)
    return {
        result: {name: ast.literal_eval(value) for name, value in re.findall(r"(\w+)=(\{[^}]*\})", call)}
        for call, result in found
    }


def submits(heading, cells, **options):
    table = pd.DataFrame({heading: cells, "duration": 1, "cpu": 1})
    return load_trace(table, **({"columns": {"submit": heading}} | options)).jobs["submit_s"].tolist()


@pytest.mark.parametrize(
    ("heading", "unit", "seconds"),
    [
        ("ready_hour", "h", 3600),
        ("ready (hr)", "h", 3600),
        ("READYHOUR", "h", 3600),
        ("hoursSinceStart", "h", 3600),
        ("ready_minute", "min", 60),
        ("t_m", "min", 60),
        ("Arrival day no.", "d", 86_400),
        ("t_msec_utc", "ms", 0.001),
    ],
)
def test_unit_of_time_anywhere_in_a_heading_is_never_seconds(heading, unit, seconds):
    calls = shown_calls(submits, heading, [0, 3])
    assert {result: submits(heading, [0, 3], **call)[1] for result, call in calls.items()} == {
        f"3 {unit}": 3 * seconds,
        "3 s": 3,
    }


@pytest.mark.parametrize(
    ("heading", "cells", "seconds"),
    [
        ("admin_ready", [0, 3], 3),
        ("second", [0, 3], 3),
        ("d", [0, 3], 3),
        ("time_of_day", ["09:00:00", "10:00:00"], 3600),
        ("ready_day", ["2026-03-13", "2026-03-14"], 86_400),
        ("ready_hour", ["0s", "90 min"], 5400),
    ],
)
def test_heading_needs_no_unit_if_it_has_none_or_its_cells_have_their_own(heading, cells, seconds):
    assert submits(heading, cells) == [0, seconds]


@pytest.mark.parametrize(
    "read",
    [
        lambda times: Workload.from_frame(PODS | times, columns={"duration": "t_hr"}),
        lambda times: Workload.from_frame(PODS | times, columns={"duration_ns": "t_hr"}),
        lambda times: RecordedLoad.from_file(pd.DataFrame({**times, "cpu": 1}), columns={"time": "t_hr"}),
        lambda times: RecordedLoad(pd.DataFrame({**times, "cpu": 1}).set_index("t_hr")["cpu"]),
        lambda times: RecordedUsage(pd.DataFrame(PODS | times), columns={"time": "t_hr"}),
        lambda times: ListedFailures.from_file(pd.DataFrame({**times, "node": "a"}), columns={"at": "t_hr"}),
    ],
)
def test_each_reader_refuses_an_unread_unit_of_time(read):
    with pytest.raises(InputError, match="has the unit 'hr'"):
        read({"t_hr": [1, 2]})


def test_only_durations_of_pods_are_not_skipped_for_their_unit():
    table = PODS | {"duration_hr": [0, 2]}
    call = shown_calls(Workload.from_frame, table)["2 h"]
    assert Workload.from_frame(table, **call).duration_ns.tolist() == [0, 7200 * SECOND_NS]
    with pytest.warns(InputWarning, match="skipped 1 column: duration_hr"):
        assert Workload.from_frame(table | {"duration_s": 5}).duration_ns.tolist() == [5 * SECOND_NS] * 2


def test_each_meaning_of_plain_cpu_in_a_log_is_shown_on_a_cell_above_zero_and_works():
    table = pd.DataFrame({"time": [0, 60], "vm": "a", "cpu_avg": [0, 0.5]})
    calls = shown_calls(RecordedUsage, table)
    read = {result: RecordedUsage(table, **call).frame.iloc[1, 2:].to_dict() for result, call in calls.items()}
    assert read == {
        "0.0005 cores": {"cpu": 0.0005},
        "0.5 cores": {"cpu": 0.5},
        "0.5 % of one core": {"cpu": 0.005},
        "0.5 % of the request": {"cpu_fraction": 0.005},
        "50 % of the request": {"cpu_fraction": 0.5},
    }


@pytest.mark.parametrize(
    ("heading", "options"), [("memory", {}), ("memory", {"units": {"memory": "percent"}}), ("mem_pct", {})]
)
def test_percentage_of_memory_is_a_share_of_the_request_and_never_of_a_byte(heading, options):
    table = pd.DataFrame({"time": range(1501), "pod": "a", heading: [*[0] * 1500, 40]})
    call = shown_calls(RecordedUsage, table, **options)["40 % of the request"]
    assert RecordedUsage(table, **call).frame["memory_fraction"].iloc[-1] == 0.4


def test_percentage_of_memory_is_a_share_of_a_size_that_the_table_has():
    table = pd.DataFrame({"time": [0, 60], "pod": "a", "memory": [10, 50], "memory_request": "2Gi"})
    assert RecordedUsage(table, units={"memory": "percent"}).frame["memory"].iloc[1] == 2**30


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda: load_trace(pd.DataFrame(JOBS | {"memory": "40%"}), units={"memory": "bytes"}), "unknown size"),
        (lambda: RecordedUsage({"memory": pd.DataFrame({"time": [0], "a-0": "40%"})}), "memory_fraction"),
        (lambda: Workload.from_frame(PODS | {"disk": "40%"}, columns={"ephemeral-storage": "disk"}), "unknown size"),
        (lambda: Workload.from_frame(PODS | {"cpu": ["0%", "50%"]}), "for 0.5 cores"),
        (lambda: RecordedLoad.from_file(io.StringIO("time,Requests/s\n0,0\n9,570\n")), "for 570 cores"),
        (lambda: RecordedLoad.from_file(io.StringIO("time,cpu %\n0,0\n9,55\n")), "0.55 cores.* 55 % of a request"),
        (lambda: Workload.from_frame({"memory": "1Gi", "cpus": [0, 2], "vcpus": [0, 4]}), r"for 2, or .* for 4"),
    ],
)
def test_doubtful_amount_is_refused_with_its_meanings(read, message):
    with pytest.raises(InputError, match=message):
        read()


@pytest.mark.parametrize(("heading", "cells"), [("start", [0, 90]), ("Start time (min)", [0, 1.5])])
def test_start_is_the_arrival_of_pods_with_a_duration(heading, cells):
    pods = Workload.from_frame(PODS | {heading: cells, "duration": 5})
    assert pods.arrival_ns.tolist() == [0, 90 * SECOND_NS]


@pytest.mark.parametrize(
    ("others", "columns", "arrivals_ns"),
    [
        ({"start": [0, 90]}, None, None),
        ({"start": ["cold", "warm"], "duration": 5}, None, None),
        ({"start": [0, 90], "duration": 5}, {"arrival": ""}, None),
        ({"start": [0, 90], "duration": 5, "submit": [0, 1]}, None, [0, SECOND_NS]),
    ],
)
def test_start_is_skipped_otherwise(others, columns, arrivals_ns):
    with pytest.warns(InputWarning, match="skipped 1 column: start"):
        pods = Workload.from_frame(PODS | others, columns=columns)
    assert (None if pods.arrival_ns is None else pods.arrival_ns.tolist()) == arrivals_ns


def test_start_of_a_trace_is_reported_as_skipped_only_if_it_is_not_read():
    assert not load_trace(pd.DataFrame(JOBS | {"cpu": 1, "start": [0, 9]})).card.notices
    with pytest.warns(InputWarning, match="skipped 1 column: start"):
        load_trace(pd.DataFrame(JOBS | {"cpu": 1, "start": ["cold", "warm"]}))


def test_rows_without_names_are_numbered_unless_a_column_may_hold_the_names():
    sizes = {"cpu": [1, 2], "memory": "1Gi"}
    assert list(Workload.from_frame(sizes).names) == ["pod-0", "pod-1"]
    assert list(Cluster.load(io.StringIO("cpu,memory\n4,8Gi\n")).names) == ["node-0"]
    with pytest.warns(InputWarning, match="skipped 1 column: team"):
        assert len(Workload.from_frame(sizes | {"team": "shop"})) == 2
    with pytest.raises(InputError, match=r"no column 'pod'.*columns="):
        Workload.from_frame(sizes | {"box": ["web", "db"]})


def test_row_that_starts_with_a_spreadsheet_error_is_no_comment():
    assert len(Cluster.load(io.StringIO("cpu,memory\n4,8Gi\n#4,8Gi\n"))) == 1
    with pytest.raises(InputError, match=r"line 3.*#DIV/0!"):
        Cluster.load(io.StringIO("cpu,memory\n4,8Gi\n#DIV/0!,8Gi\n"))


@pytest.mark.filterwarnings("ignore:.*(skipped|assumed 1 core)")
def test_trace_does_not_assume_a_request_that_a_skipped_column_may_hold():
    table = pd.DataFrame(JOBS | {"cpu_demand": [0, 4], "ram_demand": "8Gi"})
    call = shown_calls(load_trace, table)["4"]
    jobs = load_trace(table, **shown_calls(load_trace, table, **call)["'8Gi'"]).jobs
    assert jobs[["cpu_milli", "memory_bytes"]].iloc[1].tolist() == [4000, 8 * 2**30]
    assert load_trace(table, columns={"cpu": "", "memory": ""}).jobs["cpu_milli"].tolist() == [1000, 1000]
    measured = pd.DataFrame(JOBS | {"cpu_time": 7, "avg_cpu_usage": 0.5, "requested_gpu_type": "A100"})
    assert load_trace(measured).jobs["cpu_milli"].tolist() == [1000, 1000]


@pytest.mark.filterwarnings("ignore:.*(skipped|assumed 1 core)")
def test_only_a_heading_that_names_a_resource_may_hold_requests():
    unrelated = ["task_score", "param_size", "programSize", "frame_limit", "members_needed", "ramp_limit"]
    table = pd.DataFrame(JOBS | dict.fromkeys(unrelated, 4))
    assert load_trace(table).jobs["cpu_milli"].tolist() == [1000, 1000]
    for heading in "tasks_cores_needed", "RAMDemand", "demandedram", "param_memory_size":
        with pytest.raises(InputError, match=f"{heading!r} may hold the requests"):
            load_trace(table.assign(**{heading: 4}))


@pytest.mark.parametrize("kind", [Cluster, Workload])
@pytest.mark.parametrize("case", [str, str.lower])
def test_kubectl_top_is_refused_until_its_columns_are_named(kind, case):
    text = case("NAME   CPU(cores)   MEMORY(bytes)") + "\nweb    250m         64Mi\n"
    with pytest.raises(InputError, match=r"kubectl top.*columns="):
        kind.load(io.StringIO(text))
    assert len(kind.load(io.StringIO(text), columns={"cpu": "CPU(cores)", "memory": "MEMORY(bytes)"})) == 1


POWER = {"node_type": ["*"], "idle_watts": 60, "max_watts": 180}
READERS = {
    "nodes": (lambda source: Cluster.load(source).content_hash(), "node,cpu,memory\na,4,8Gi\n"),
    "pods": (lambda source: Workload.load(source).content_hash(), "pod,cpu,memory\na,4,8Gi\n"),
    "catalog": (lambda source: dict(InstanceCatalogue.load(source)), "instance_type,cpu,memory,Cost/h\ns,4,8Gi,1\n"),
    "spot prices": (lambda source: repr(SpotPrices(source)), "time,instance_type,price\n0,s,0.5\n"),
    "load": (lambda source: repr(RecordedLoad.from_file(source)), "time,cpu\n0,1\n60,2\n"),
    "loads": (lambda source: repr(RecordedLoad.by_workload(source, time_unit="s")), "time,web\n0,1\n60,2\n"),
    "power": (lambda source: repr(Energy(source)._power), "node_type,idle_watts,max_watts\n*,60,180\n"),
    "carbon": (lambda source: repr(Energy(POWER, source)._carbon), "time,carbon_intensity\n0,300\n"),
    "traffic": (lambda source: repr(Traffic(source)._flows), "source,destination,bytes_per_second\na,b,5\n"),
}


@pytest.mark.parametrize("name", READERS)
def test_reader_takes_a_path_an_open_file_or_a_frame(name, tmp_path):
    read, text = READERS[name]
    path = tmp_path / "table.csv"
    path.write_text(text)
    assert read(path) == read(io.StringIO(text)) == read(pd.read_csv(path))


@pytest.mark.parametrize("name", READERS)
def test_reader_shows_a_way_on_for_other_headings(name):
    read, text = READERS[name]
    header, _, rows = text.partition("\n")
    renamed = ",".join("xyzw"[: header.count(",") + 1])
    with pytest.raises(InputError, match=r"columns=|Rename the columns"):
        read(io.StringIO(f"{renamed}\n{rows}"))

"""The arguments `columns` and `units` of every reader."""

from io import StringIO

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.simulation import ListedFailures, RecordedLoad, RecordedUsage

ROWS = "a,0.5,2\nb,1.5,4\n"
AMOUNTS = {"cpu": "8", "memory": "GiB"}


def amounts(table):
    return table.to_frame()[["cpu_milli", "memory_bytes"]].values.tolist()


READERS = {
    "nodes": (Cluster.load, "node cpu memory", AMOUNTS, amounts, [[4000, 2**31], [12000, 2**32]]),
    "pods": (Workload.load, "pod cpu memory", AMOUNTS, amounts, [[4000, 2**31], [12000, 2**32]]),
    "usage": (
        RecordedUsage,
        "pod cpu time",
        {"cpu": "8", "time": "min"},
        lambda usage: usage.frame.values.tolist(),
        [["a", 120, 4], ["b", 240, 12]],
    ),
    "loads": (
        RecordedLoad.by_workload,
        "series value time",
        {"value": "percent", "time": "h"},
        lambda loads: [loads["b"].times_ns[1], loads["b"].cpu_milli[1]],
        [7200e9, 15],
    ),
    "failures": (
        ListedFailures.from_file,
        "node at duration",
        {"at": "h", "duration": "min"},
        lambda fault: fault.events[1],
        {"node": "b", "at": 5400, "duration": 240},
    ),
    "jobs": (
        load_trace,
        "job submit duration",
        {"submit": "h", "duration": "min"},
        lambda trace: trace.jobs[["job", "submit_s", "duration_s"]].values.tolist(),
        [["a", 0, 120], ["b", 3600, 240]],
    ),
}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*(assumed 1 core|have gaps)")
@pytest.mark.parametrize("reader", READERS)
def test_every_reader_maps_headings_positions_and_lists(reader, tmp_path):
    read, fields, units, result, expected = READERS[reader]
    fields = fields.split()
    path = tmp_path / "t.csv"
    for header, columns in [
        ("", fields),
        ("", dict(zip(fields, range(3), strict=True))),
        ("x,y,z\n", fields),
        ("x,y,z\n", dict(zip(fields, "xyz", strict=True))),
    ]:
        path.write_text(header + ROWS)
        assert result(read(path, columns=columns, units=units)) == expected
    with pytest.raises(InputError, match=r"Found: x, y, z\. .*columns=\{"):
        read(path)
    for wrong in ({"colour": "x"}, {fields[1]: "colour"}):
        with pytest.raises(InputError, match="colour"):
            read(path, columns=columns | wrong)
        with pytest.raises(InputError, match="colour"):
            read(path, columns=columns, units=wrong)


def test_mapping_overrides_known_headings_and_a_cell_overrides_the_unit():
    table = {"cpu_milli": [1, 1], "size": ["0.5", "250m"], "mem_gb": [1, 2], "wait_ms": [0, 1500]}
    with pytest.warns(InputWarning, match="skipped 1 column: cpu_milli"):
        pods = Workload.from_frame(table, columns={"pod": None, "cpu": "size", "arrival": "wait_ms"}, units=AMOUNTS)
    assert amounts(pods) == [[4000, 2**30], [250, 2**31]]
    assert list(pods.names) == ["pod-0", "pod-1"]
    assert pods.arrival_ns.tolist() == [0, 1.5e9]


@pytest.mark.parametrize(("kind", "heading"), [(Cluster, "host_id"), (Workload, "vmName"), (Workload, "job_id")])
def test_unique_identifier_names_the_rows(kind, heading):
    assert list(kind.load(StringIO(f"{heading},cpu,ram_gb\n{ROWS}")).names) == ["a", "b"]


def test_only_a_single_identifier_replaces_repeated_names():
    table = {"server_id": ["a", "b"], "type": "large", "cpu": 1, "memory": "1Gi"}
    with pytest.warns(InputWarning, match="skipped 1 column: type"):
        assert list(Cluster.from_frame(table).names) == ["a", "b"]
    with pytest.raises(InputError, match=r"already appears.*columns=\{'node'"):
        Cluster.from_frame(table | {"rack_id": [1, 2]})


@pytest.mark.long
def test_load_selects_rows_and_counts_steps():
    table = "vm,cpu_milli\na,1\na,2\nb,3\nb,4\n"
    load = RecordedLoad.from_file(StringIO(table), where={"vm": "b"}, step="5m", units={"value": "cores"})
    assert (load.times_ns.tolist(), load.cpu_milli.tolist()) == ([0, 300e9], [3000, 4000])
    with pytest.raises(InputError, match="2 series, which differ in 'vm'"):
        RecordedLoad.from_file(StringIO(table), column="cpu_milli", step="5m")
    with pytest.raises(InputError, match="unknown value of vm 'c'"):
        RecordedLoad.from_file(StringIO(table), where={"vm": "c"}, step="5m")
    with pytest.raises(InputError, match=r"no header row.*columns=\['value'\]"):
        RecordedLoad.from_file(StringIO("1\n2\n"), step=60)


@pytest.mark.parametrize("text", ["0;4,5\n30;5\n", "0  4.5\n30 5\n", ",0\n0,4.5\n30,5\n"])
def test_separator_is_found_without_headings(text):
    assert RecordedLoad.from_file(StringIO(text), columns=["time", "value"]).cpu_milli.tolist() == [4500, 5000]


@pytest.mark.long
def test_loads_of_a_long_table_apply_one_unit():
    table = "time,vm_id,cpu_percent\n0,1,50\n0,2,10\n30,1,50\n30,2,10\n"
    with pytest.raises(InputError, match="2 series, which differ in 'vm_id'"):
        RecordedLoad.by_workload(StringIO(table))
    columns = {"series": "vm_id", "value": "cpu_percent"}
    assert RecordedLoad.by_workload(StringIO(table), columns=columns)["1"].cpu_milli[0] == 500
    assert RecordedLoad.by_workload(StringIO(table), columns=columns, cpu_per_unit="40m")["1"].cpu_milli[0] == 2000


def test_empty_cells_that_change_the_times_are_reported():
    with pytest.warns(InputWarning, match="take no step"):
        RecordedLoad.from_file(StringIO("1\n2\n\n4\n"), columns=["value"], step=60)
    with pytest.warns(InputWarning, match="1 failure .* as permanent"):
        assert ListedFailures.from_file(StringIO("node,start,end\na,5,\n")).events == [{"at": 5, "node": "a"}]


def test_mapped_time_has_the_unit_of_its_heading():
    load = RecordedLoad.from_file(StringIO("Time (h),cpu\n0,2\n1,3\n"), columns={"time": "Time (h)"})
    assert load.duration_ns == 7200e9


def test_export_of_one_resource_is_mapped(tmp_path):
    (tmp_path / "m.csv").write_text("who,t,used\nweb-0,0,2\nweb-0,60,1GiB\n")
    columns = {"pod": "who", "time": "t", "value": "used"}
    usage = RecordedUsage({"memory": tmp_path / "m.csv"}, columns=columns, units={"memory": "MiB"})
    assert usage.frame["memory"].tolist() == [2**21, 2**30]


@pytest.mark.long
def test_workbook_without_known_headings_names_those_of_the_fitting_sheet(tmp_path):
    with pd.ExcelWriter(tmp_path / "s.xlsx") as book:
        pd.DataFrame({"Instructions": [40]}).to_excel(book, sheet_name="TaskDetails")
        pd.DataFrame({"Speed": [900]}).to_excel(book, sheet_name="NodeDetails")
    with pytest.raises(InputError, match=r"Found: .*Speed"):
        Cluster.load(tmp_path / "s.xlsx")


@pytest.mark.long
def test_scenario_maps_each_kind_of_table(tmp_path):
    (tmp_path / "t.csv").write_text(ROWS)
    scenario = """
    cluster = {file = "t.csv", columns = ["node", "cpu", "memory"], units = {cpu = "8", memory = "GiB"}}
    trace = [{file = "t.csv", columns = ["pod", "cpu", "memory"], units = {memory = "MiB"}}]
    usage = {file = "t.csv", columns = ["pod", "cpu", "time"]}
    fault = [{kind = "list", file = "t.csv", columns = ["node", "at", "end"], units = {at = "h"}}]
    loads = {file = "t.csv", columns = {series = 0, value = 1}, step = "1m", where = {0 = "a"}}
    deployment = [{name = "a", requests = {cpu = 1}, load = {file = "t.csv", columns = ["", "time", "value"]}}]
    """
    simulation = parse_scenario(scenario, folder=tmp_path).simulation
    assert amounts(simulation.cluster)[0] == [4000, 2**31]
    assert amounts(simulation.parts[0])[0] == [500, 2**21]
    assert simulation.parts[1].load.cpu_milli.tolist() == [2000, 4000]
    assert simulation.usage.frame["cpu"].tolist() == [0.5, 1.5]
    assert simulation.faults[0].events[0] == {"node": "a", "at": 1800, "duration": 5400}
    assert simulation.loads["a"].cpu_milli.tolist() == [500]

"""An error about a table names the line and the headings, and the call that it shows gives the right values."""

import json
import re
import warnings
from ast import literal_eval
from io import StringIO

import pandas as pd
import pytest

from k8slab import Cluster, Workload, read_inputs
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import ListedFailures, RecordedLoad, RecordedUsage

# Each reader, reduced to the values that the tests compare.
READERS = {
    "nodes": lambda file, **options: Cluster.load(file, **options).to_frame()["cpu_milli"].tolist(),
    "pods": lambda file, **options: Workload.load(file, **options).to_frame()["cpu_milli"].tolist(),
    "jobs": lambda file, **options: load_trace(file, **options).jobs["duration_s"].tolist(),
    "usage": lambda file, **options: RecordedUsage(file, **options).frame["cpu"].tolist(),
    "load": lambda file, **options: RecordedLoad.from_file(file, **options).cpu_milli.tolist(),
    "failures": lambda file, **options: [e["duration"] for e in ListedFailures.from_file(file, **options).events],
}
# The reader, the table, the line of the fault, the headings for the placeholders, and the right values.
CASES = {
    "unknown headings of nodes": (
        "nodes", "Box,Size,Store\na,4,1Gi\nb,8,1Gi", 1, {"node": "Box", "cpu": "Size", "memory": "Store"}, [4000, 8000]
    ),
    "unknown headings of a log": (
        "failures", "Unit,Went dark,Lasted\nu1,0,1h\nu2,60,30m", 1,
        {"node": "Unit", "at": "Went dark", "duration": "Lasted"}, [3600, 1800],
    ),
    "unknown headings of jobs": (
        "jobs", "When,Took,What\n0,60,a\n5,30,b", 1, {"submit": "When", "duration": "Took"}, [60, 30]
    ),
    "unknown headings of a load": ("load", "When,Cores\n0,1\n9,2", 1, {"time": "When", "value": "Cores"}, [1000, 2000]),
    "unknown headings of usage": ("usage", "Who,Busy\na,1", 1, {"pod": "Who", "cpu": "Busy", "memory": ""}, [1]),
    "two headings of cores": ("nodes", "node,vCPUs,Cores,memory\na,8,4,1Gi", 1, {}, [4000]),
    "two headings of run times": ("jobs", "submit,runtime,elapsed\n0,50,60", 1, {}, [60]),
    "priority of a job": ("jobs", "job,submit,runtime,cores,priority\na,0,60,2,1\nb,5,30,1,Urgent", 3, {}, [60, 30]),
    "priority of a pod": ("pods", "pod,cpu,memory,priority\na,2,1Gi,Urgent", 2, {}, [2000]),
    "GPUs of a node": ("nodes", "node,cpu,memory,gpu\na,2,1Gi,Tesla", 2, {}, [2000]),
    "CPU model of a node": ("nodes", "node,cpu,memory,threads\na,Xeon,1Gi,4", 2, {"cpu": "threads"}, [4000]),
    "memory in a usage table": ("usage", "pod,cpu,memory\na,1,1Gi\nb,2,high", 3, {}, [1, 2]),
    "time of usage": ("usage", "pod,cpu,cpu_timestamp\na,0.2,0\na,0.5,30", 3, {}, [0.2, 0.5]),
    "container of usage": ("usage", "pod,time,part,cpu\na,0,x,1\na,0,y,2", 3, {"container": "part"}, [3]),
    "effect of a failure": ("failures", "host,start,duration,effect\na,0,60,down\nb,5,30,no mail", 3, {}, [60, 30]),
    "end of a failure": ("failures", "host,start,end,fixed\na,0,soon,60", 2, {"end": "fixed"}, [60]),
    "two pods in a load": ("load", "time,pod,cpu\n0,a,1\n0,b,5\n60,a,2\n60,b,5", 1, {}, [1000, 2000]),
    "two labels in a load": ("load", "time,pod,part,cpu\n0,a,x,1\n0,a,y,3\n0,b,x,5\n0,b,y,7", 1, {}, [1000]),
    "pods and resources in a load": (
        "load", "Timestamp,Namespace,Pod,CPU (m),Memory (MiB)\n0,s,a,100,1\n0,s,b,300,2\n30,s,a,150,1",
        1, {}, [100, 150],
    ),
}  # fmt: skip


def shown_call(message):
    """Return the arguments that an error shows first. `where` is an alternative to `columns`."""
    shown = {
        name: literal_eval(value) for name, value in re.findall(r"\b(column|where)=('.*?'|\{.*?\})", message)[::-1]
    }
    return shown or {"columns": literal_eval(re.search(r"columns=(\{.*?\})", message)[1])}


@pytest.mark.parametrize("title", ["", "Export of the north hall,,\n\n"], ids=["plain", "title"])
@pytest.mark.parametrize("case", CASES)
def test_shown_call_gives_the_right_values(case, title, tmp_path):
    reader, table, line, headings, expected = CASES[case]
    file = tmp_path / "table.csv"
    file.write_text(title + table)
    warnings.simplefilter("ignore", InputWarning)
    with pytest.raises(InputError) as error:
        READERS[reader](file)
    message = str(error.value)
    assert re.search(rf"line {line + title.count(chr(10))}\b", message)
    assert "Found: " + table.partition("\n")[0].replace(",", ", ") in message
    options = shown_call(message)
    if "columns" in options:
        shown = options["columns"].items()
        options["columns"] = {field: headings[field] if heading == "HEADING" else heading for field, heading in shown}
    assert READERS[reader](file, **options) == expected


def test_shown_call_keeps_the_arguments_of_the_failed_call():
    table = "t0,runtime,cores,priority\n0,60,1,Urgent"
    with pytest.raises(InputError) as error:
        load_trace(StringIO(table), columns={"submit": "t0"})
    with pytest.warns(InputWarning, match="skipped 1 column"):
        assert READERS["jobs"](StringIO(table), **shown_call(str(error.value))) == [60]


@pytest.mark.long
def test_shown_columns_read_each_series():
    table = "t0,pod,cpu\n0,a,1\n0,b,5"
    with pytest.raises(InputError) as error:
        RecordedLoad.from_file(StringIO(table), column="cpu", columns={"time": "t0"})
    columns = literal_eval(
        re.search(r"columns=(\{[^{]*\}) to read each with RecordedLoad.by_workload", str(error.value))[1]
    )
    loads = RecordedLoad.by_workload(StringIO(table), columns=columns)
    assert {name: load.at(0) for name, load in loads.items()} == {"a": 1000, "b": 5000}


def test_failure_without_a_node_is_skipped_with_its_line():
    with pytest.warns(InputWarning, match="line 3: host is missing. Skipped 1 row"):
        assert READERS["failures"](StringIO("host,start,end\na,0,60\n,5,10\nb,9,39")) == [60, 30]
    with pytest.raises(InputError, match="line 2: host is missing"):
        READERS["failures"](StringIO("host,start,end\n,5,10"))


@pytest.mark.long
@pytest.mark.parametrize("as_table", [StringIO, lambda text: pd.read_csv(StringIO(text))], ids=["text", "frame"])
def test_failure_log_selects_rows(as_table):
    log = "host,site,start,duration\na,north,0,60\nb,south,5,soon\nc,north,9,30"
    assert READERS["failures"](as_table(log), where={"site": "north"}) == [60, 30]
    assert READERS["failures"](as_table(log), where={"site": "north", 0: "c"}) == [30]
    with pytest.raises(InputError, match=r"(line 3|row 1): duration is 'soon'"):
        READERS["failures"](as_table(log), where={"site": "south"})


RECORDS = {
    "nodes": ([{"name": "a", "CPU [cores]": 4, "memory": "1Gi"}], [4000]),
    "pods": ([{"pod": "a", "cpu": "500m", "memory": "1Gi", "priority": ""}], [500]),
    "jobs": ([{"submit": 0, "runtime": 60, "cores": 1}, {"submit": 5, "runtime": "1h", "cores": 1}], [60, 3600]),
    "usage": ([{"pod": "a", "cpu": 0.5}, {"cpu": 2, "pod": "b"}], [0.5, 2]),
    "load": ([{"time": "2026-03-01T08:00:00Z", "cpu": 1}, {"time": "2026-03-01T08:01:00Z", "cpu": 2}], [1000, 2000]),
    "failures": ([{"host": "a", "start": 0, "end": 60}], [60]),
}


@pytest.mark.parametrize("reader", RECORDS)
def test_list_of_flat_records_is_a_table(reader, tmp_path):
    records, expected = RECORDS[reader]
    file = tmp_path / "table.json"
    file.write_text(json.dumps(records, indent=1), encoding="utf-16" if reader == "load" else "utf-8")
    assert READERS[reader](file) == expected
    file.write_text(json.dumps([*records, {"a": [1]}]))
    with pytest.raises(InputError, match=f"row {len(records)}: expected an object with single values"):
        READERS[reader](file)


def test_commands_read_records_as_tables(tmp_path):
    file = tmp_path / "nodes.json"
    file.write_text(json.dumps(RECORDS["nodes"][0]))
    cluster, pods = read_inputs(file, StringIO(json.dumps(RECORDS["pods"][0])))
    assert (list(cluster.names), list(pods.names)) == (["a"], ["a"])

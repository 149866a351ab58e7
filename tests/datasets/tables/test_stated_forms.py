"""What a heading or a list of columns states about a table applies, and so does the advice of an error."""

import re
from ast import literal_eval
from io import StringIO

import pandas as pd
import pytest

from k8slab import Cluster, Simulation, Workload
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import Deployment, Exponential, PodStream, Poisson, RecordedLoad, RecordedUsage

NODE = Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})


def usage(heading, cells, **options):
    return (
        RecordedUsage(pd.DataFrame({"pod": "a", "time": [0, 60], heading: cells}), **options).frame.iloc[:, -1].tolist()
    )


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("field", "heading", "cells", "expected"),
    [
        ("cpu_fraction", "CPU usage (%)", [2.5, 50], [0.025, 0.5]),
        ("cpu_fraction", "%CPU", ["2.5%", "50 %"], [0.025, 0.5]),
        ("memory_fraction", "memPct", [2.5, 50], [0.025, 0.5]),
        ("gpu_fraction", "percent busy", [2.5, 50], [0.025, 0.5]),
        ("cpu_fraction", "cpu", [2.5, 0.5], [2.5, 0.5]),
        ("cpu_fraction", "share at 95%", [2.5, 0.5], [2.5, 0.5]),
        ("cpu", "busy_percent", [25, 150], [0.25, 1.5]),
        ("cpu_milli", "CPU(cores)", [1, 2], [0.001, 0.002]),
        ("cpu_milli", "milli cores", [1, 2], [0.001, 0.002]),
        ("cpu_milli", "cpu", [1, 2], [0.001, 0.002]),
        ("memory_bytes", "rss", [4096, 1], [4096, 1]),
        ("memory", "rss (KiB)", [4, 8], [4096, 8192]),
    ],
)
def test_unit_in_a_heading_applies_to_a_named_column(field, heading, cells, expected):
    assert usage(heading, cells, columns={field: heading}) == pytest.approx(expected)


def test_unit_in_a_heading_prevails_over_that_of_a_field():
    frame = {"pod": ["a"], "cpu": 1, "RAM (GiB)": 2, "took (ms)": 1500}
    pods = Workload.from_frame(frame, columns={"memory_bytes": "RAM (GiB)", "duration_ns": "took (ms)"}).to_frame()
    assert usage("busy (cores)", [1, 2], columns={"cpu_milli": "busy (cores)"}) == [1, 2]
    assert usage("busy (cores)", [1, 2], columns={"cpu_milli": "busy (cores)"}, units={"cpu": "m"}) == [0.001, 0.002]
    assert pods[["memory_bytes", "duration_ns"]].to_numpy().tolist() == [[2**31, 1_500_000_000]]


def test_percent_sign_is_a_share_of_one_core_unless_units_gives_another():
    assert usage("CPU %", [25, 50], columns={"cpu": "CPU %"}) == [0.25, 0.5]
    assert usage("CPU %", [25, 50], columns={"cpu": "CPU %"}, units={"cpu": "40m"}) == [1, 2]


def test_amounts_that_are_named_as_fractions_are_refused():
    with pytest.raises(InputError, match="takes no unit but percent"):
        usage("CPU usage (m)", [25, 50], columns={"cpu_fraction": "CPU usage (m)"})


def test_small_memory_is_accepted_only_with_a_unit():
    assert usage("memory_bytes", [4096, 1]) == usage("memory", [4096, 1], units={"memory": "bytes"}) == [4096, 1]
    with pytest.raises(InputError, match="The unit m is milli"):
        usage("memory (bytes)", ["512m"] * 2)
    for heading in "memory", "MEMORY(bytes)":
        with pytest.raises(InputError, match="less than 1Mi") as error:
            usage(heading, [512] * 2)
    units = literal_eval(re.search(r"units=(\{[^{]*\})[^{]* for 512 MiB", str(error.value))[1])
    assert usage("MEMORY(bytes)", [512, 1], units=units) == [2**29, 2**20]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("text", "columns", "cores"),
    [
        ("12 480\n14 512\n", ["value", ""], [12, 14]),
        ("12 480\n14 512\n", ["", "value"], [480, 512]),
        ("12 480 700\n14 512 800\n", ["value", "", ""], [12, 14]),
        ("12 480 700\n14 512 800\n", ["value", ""], [12, 14]),
        ("cpu mem\n12 480\n14 512\n", ["value", ""], [12, 14]),
        ("1,5 480,5\n2,5 512,5\n", ["value", ""], [1.5, 2.5]),
        ("1,5;480,5\n2,5;512,5\n", ["value", ""], [1.5, 2.5]),
        ("12,480\n14,512\n", ["value", ""], [12, 14]),
        ("1 200;7\n1 400;8\n", ["value", ""], [1200, 1400]),
        ("1 200\n1 400\n", ["value"], [1200, 1400]),
        ("CPU cores\n12\n14\n", ["value", ""], [12, 14]),
    ],
)
def test_line_has_the_listed_columns(text, columns, cores):
    load = RecordedLoad.from_file(StringIO(text), columns=columns, step="5m")
    assert (load.cpu_milli / 1000).tolist() == cores


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("cell", ["", "n/a", "NaN"])
def test_first_row_with_a_missing_sample_is_no_header(cell):
    load = RecordedLoad.from_file(StringIO(f"{cell},480\n14,512\n9,505\n"), columns=["value", ""], step="5m")
    assert load.cpu_milli.tolist() == [14_000, 14_000, 9000]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*read each series as the usage of one pod")
@pytest.mark.parametrize(("names", "unit"), [(["vm1", "vm2"], ""), (["VM_1", "VM_2"], ""), (["vm-1", "db"], " (m)")])
def test_advice_for_a_column_per_pod_reads_the_usage_of_these_pods(names, unit):
    cores = pd.DataFrame({names[0] + unit: [0.2, 0.6, 1], names[1] + unit: 0.2})
    table = (cores * 1000 if unit else cores).assign(time=[0, 300, 600])
    with pytest.raises(InputError, match=re.escape("RecordedUsage({'cpu': FILE})")):
        RecordedUsage(table)
    pods = Workload.from_frame({"pod": names, "cpu": 1, "memory": "1Gi"})
    run = Simulation(NODE, pods, usage=RecordedUsage({"cpu": table})).run("15m", progress=False)
    assert run.node_usage("5m")["cpu_used_percent"].tolist() == pytest.approx([10, 20, 30])


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The CPU usage of 1 of 2 pods is assumed")
def test_usage_of_a_workload_does_not_apply_to_a_pod_of_the_same_name():
    parts = [Deployment("web", {"cpu": 1}), Workload.from_frame({"pod": ["web"], "cpu": 1, "memory": "1Gi"})]
    run = Simulation(NODE, parts, usage=pd.DataFrame({"workload": ["web"], "cpu": 0.2})).run("5m", progress=False)
    assert sorted(run.pod_usage("5m")["cpu_used_milli"]) == pytest.approx([200, 1000])


@pytest.mark.parametrize(
    ("columns", "cores"), [({"CPU cores": [1, 3], "CPU %": [25, 75]}, [1, 3]), ({"cpu": 4, "cpu_max": 2}, [4, 4])]
)
def test_columns_that_a_refused_choice_shows_read_the_usage(columns, cores):
    frame = pd.DataFrame({"pod": "a", "time": [0, 60], **columns})
    with pytest.raises(InputError) as error:
        RecordedUsage(frame)
    with pytest.warns(InputWarning, match="skipped 1 column"):
        found = RecordedUsage(frame, columns=literal_eval(re.search(r"columns=(\{.*?\})", str(error.value))[1]))
    assert found.frame["cpu"].tolist() == cores


@pytest.mark.long
def test_pods_that_share_a_job_warn_unless_they_form_a_gang_or_have_no_job_metrics():
    def run(until="completion", **columns):
        pods = {"pod": list("abc"), "job": list("JJK"), "cpu": 1, "memory": "1Gi", "duration_s": 100, **columns}
        return Simulation(NODE, Workload.from_frame(pods)).run(until, progress=False)

    with pytest.warns(InputWarning, match="1 job, such as 'J', count as separate jobs .* gang with the value true"):
        assert run().metrics["jobs_submitted"][0] == 3
    assert run(gang="true").metrics["jobs_submitted"][0] == 2
    assert run(namespace=list("xyx")).metrics["jobs_submitted"][0] == 3
    assert "jct_mean" not in run("5m").metrics
    shapes = Workload.from_frame({"pod": ["a"], "job": "J", "cpu": 1, "memory": "1Gi"})
    stream = PodStream("batch", shapes, Poisson("10s"), Exponential("9s"))
    assert Simulation(NODE, stream, queue="fcfs").run("2m", progress=False).metrics["jobs_submitted"][0] > 1


def test_seconds_are_rounded_to_microseconds_and_nanoseconds_are_not():
    pods = {"pod": ["a"], "cpu": 1, "memory": "1Gi"}
    assert Workload.from_frame(pods | {"duration_s": 0.123456789}).duration_ns.tolist() == [123_457_000]
    assert Workload.from_frame(pods | {"duration_ns": 400}).duration_ns.tolist() == [400]
    assert "rounded to microseconds" in Workload.from_frame.__doc__

"""The files of other simulators: extended SWF logs, OpenDC's folders and topologies, and the Workflow Trace Archive."""

import io
import json

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.datasets.inputs import read_cluster
from k8slab.errors import InputError, InputWarning

HEADINGS = "id submit wait run cpus time mem req limit memreq status user group app queue part prec think"


def swf_line(job, memory_kib=1024, preceding=-1):
    return f"{job} {10 * job} 0 300 4 -1 -1 4 600 {memory_kib} 1 7 1 1 1 1 {preceding} 0"


def load(source, *messages, **options):
    with pytest.warns(InputWarning) as caught:
        trace = load_trace(source, **options)
    said = " ".join(str(item.message) for item in caught)
    assert [message for message in messages if message not in said] == []
    return trace.jobs


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ([HEADINGS, swf_line(1), swf_line(2)], "as KiB per processor"),
        ([f"{swf_line(1)} {{3,3}} q_2h 1:ppn=4", swf_line(2)], "ignored the fields after the 18th of 1 job"),
        ([f"{HEADINGS} dag", f"{swf_line(1)} A", f"{swf_line(2, preceding='1&5')} A"], "dependency of 1 job"),
    ],
)
def test_swf_may_have_headings_and_further_fields(lines, message):
    jobs = load(io.StringIO("\n".join(lines)), message, "as KiB per processor", format="swf")
    columns = ["job", "submit_s", "duration_s", "pods", "memory_bytes"]
    assert jobs[columns].values.tolist() == [["1", 0, 300, 4, 2**20], ["2", 10, 300, 4, 2**20]]


@pytest.mark.parametrize(("memory_kib", "is_read"), [(2**28, True), (2**28 + 1, False)])
def test_extended_swf_has_no_memory_if_that_cannot_be_in_kib(memory_kib, is_read):
    jobs = load(io.StringIO(f"{swf_line(1, memory_kib)} long"), "KiB per processor")
    assert jobs["memory_bytes"].notna().tolist() == [is_read]


def test_extended_swf_skips_jobs_with_a_negative_run_time():
    text = f"{swf_line(1)} long\n{swf_line(2).replace(' 300 ', ' -2 ')} long"
    assert load(io.StringIO(text), "skipped 1 job with a negative run time")["job"].tolist() == ["1"]


@pytest.mark.parametrize("line", [f"{swf_line(2)} 5", HEADINGS])
def test_odd_line_in_a_standard_swf_is_an_error_with_a_remedy(line):
    with pytest.raises(InputError, match=r"line 2: .*start it with \";\" to skip it"):
        load_trace(io.StringIO(f"{swf_line(1)}\n{line}"), "swf")


def write_parquet(path, **columns):
    pytest.importorskip("pyarrow")
    path.parent.mkdir(parents=True, exist_ok=True)
    pd.DataFrame(columns).to_parquet(path)


@pytest.mark.long
def test_folder_of_the_workflow_trace_archive_has_times_in_milliseconds(tmp_path):
    large = 2**60 + 1
    shared = {"workflow_id": 1, "resource_type": "core", "user_id": 3}
    first = {"id": [large, 5], "ts_submit": [1000, 1500], "runtime": [2500, -1], "parents": [[], []]}
    second = {"id": [6], "ts_submit": [3000], "runtime": [40], "parents": [[large]]}
    folder = tmp_path / "tasks" / "schema-1.0"
    write_parquet(folder / "part.0.parquet", **first, resource_amount_requested=2.0, **shared)
    write_parquet(folder / "part.1.parquet", **second, resource_amount_requested=-1.0, **shared)
    jobs = load(tmp_path, "skipped 1 job without a run time", "assumed 1 core")
    columns = ["job", "submit_s", "duration_s", "cpu_milli"]
    assert jobs[columns].values.tolist() == [[str(large), 0, 2.5, 2000], ["6", 2, 0.04, 1000]]
    assert jobs["depends_on"][1] == str(large)


def test_other_resource_type_of_the_archive_is_reported():
    tasks = {"id": [1], "workflow_id": 1, "ts_submit": 0, "runtime": 10, "resource_amount_requested": 2}
    load(pd.DataFrame(tasks).assign(resource_type="node"), "as cores, although resource_type differs")


@pytest.mark.parametrize(
    ("file", "usage", "times"),
    [
        ("tasks.parquet", "fragments.parquet", {"submission_time": [1000], "duration": [60_000]}),
        ("meta.parquet", "trace.parquet", {"start_time": [1000], "stop_time": [61_000]}),
    ],
)
def test_folder_of_opendc_is_read_without_its_usage(tmp_path, file, usage, times):
    write_parquet(tmp_path / file, id=["a"], cpu_count=2, cpu_capacity=4000.0, mem_capacity=10**6, **times)
    write_parquet(tmp_path / usage, id=["a"])
    jobs = load(tmp_path, f"the usage in {usage} is not read")
    assert jobs[["duration_s", "cpu_milli", "memory_bytes"]].values.tolist() == [[60, 2000, 10**9]]


def test_folder_without_a_trace_names_the_expected_files(tmp_path):
    with pytest.raises(InputError, match=r"a folder without a trace; expected tasks\.parquet"):
        load_trace(tmp_path)


def topology(tmp_path, *hosts, **cluster):
    path = tmp_path / "topology.json"
    path.write_text(json.dumps({"clusters": [{"name": "C", "hosts": hosts, **cluster}]}))
    return path


def host(size=1024, **fields):
    return {"name": "H", "cpu": {"coreCount": 4}, "memory": {"memorySize": size}} | fields


@pytest.mark.parametrize("read", [k8slab.Cluster.load, read_cluster])
def test_each_host_of_a_topology_is_a_node(tmp_path, read):
    large = host(count=2, cpu={"coreCount": 8, "count": 2}, gpu={"count": 4, "modelName": "V100"})
    with pytest.warns(InputWarning, match="clock speeds"):
        nodes = read(topology(tmp_path, host(), large, count=2)).to_frame()
    assert nodes["node"].tolist() == [f"H-{row}" for row in range(6)]
    assert nodes["cpu_milli"].tolist() == [4000] * 2 + [16_000] * 4
    assert nodes["gpu_milli"].tolist() == [0] * 2 + [4000] * 4


@pytest.mark.parametrize(
    ("memory", "size"),
    [({"memorySize": 512}, 2**29), ({"size": "2 GiB"}, 2**31), ({"size": "1.5GB"}, 15e8), ({"size": "5e9 bytes"}, 5e9)],
)
def test_memory_of_a_host_is_in_mib_unless_it_has_a_unit(tmp_path, memory, size):
    with pytest.warns(InputWarning, match="clock speeds"):
        assert k8slab.Cluster.load(topology(tmp_path, host(memory=memory))).to_frame()["memory_bytes"][0] == size


def test_memory_that_is_too_large_for_mib_is_in_bytes(tmp_path):
    with pytest.warns(InputWarning, match="clock speeds|as bytes") as caught:
        nodes = k8slab.Cluster.load(topology(tmp_path, host(2**33), host(2**33 - 1))).to_frame()
    assert nodes["memory_bytes"].tolist() == [2**33, 2**53 - 2**20]
    assert len(caught) == 2


@pytest.mark.parametrize(
    ("invalid", "message"),
    [
        (host("8 Gb"), r"hosts\[0\].memory: the size is '8 Gb'"),
        (host(count=-1), '"count" is -1'),
        (host(count=0), "has no hosts"),
        (host(cpu={}), '"coreCount" is None'),
        ({"importFrom": "big.json"}, "Replace it with the content of that file"),
    ],
)
def test_invalid_topology_is_an_error(tmp_path, invalid, message):
    with pytest.raises(InputError, match=message):
        k8slab.Cluster.load(topology(tmp_path, invalid))


def test_topology_is_no_trace(tmp_path):
    with pytest.raises(InputError, match="Use it as the cluster"):
        load_trace(topology(tmp_path, host()))

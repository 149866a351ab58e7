"""Files are read as the programs that write them mean them."""

import io
import json

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.domain.cluster.overcommit import physical_size
from k8slab.errors import InputError
from k8slab.simulation import RecordedUsage

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def test_long_time_moves_the_rest_of_an_aligned_row_of_sacct():
    widths = {"JobID": -12, "Submit": 19, "Elapsed": 10, "CPUTime": 10, "Timelimit": 10, "NNodes": 8, "NCPUS": 10}
    rows = [
        widths,
        ["-" * abs(width) for width in widths.values()],
        ["1", "2026-03-01T00:00:00", "10-00:00:00", "1280-00:00:00", "14-00:00:+", "12", "128"],
        ["2", "2026-03-01T00:00:10", "01:00:00", "5-08:00:00", "Partition+", "12", "128"],
    ]
    lines = (
        " ".join(
            f"{cell:{'<' if width < 0 else '>'}{abs(width)}}" for cell, width in zip(row, widths.values(), strict=True)
        )
        for row in rows
    )
    jobs = load_trace(io.StringIO("\n".join(lines))).jobs[["duration_s", "estimate_s", "nodes", "cpu_milli"]]
    assert jobs.fillna(0).to_numpy().tolist() == [[864_000, 14 * 86_400, 12, 128_000], [3600, 0, 12, 128_000]]


def test_units_replaces_the_unit_of_a_workflows_memory():
    def memory(amount, **options):
        document = {"workflow": {"tasks": [{"name": "a", "runtime": 1, "memory": amount}]}}
        return load_trace(io.StringIO(json.dumps(document)), **options).jobs["memory_bytes"].item()

    assert memory(3 * 10**6) == memory(3 * 10**9, units={"memory": "bytes"}) == 3e9
    with pytest.raises(InputError, match=r"units={'memory': 'bytes'}"):
        memory(3 * 10**9)


def test_units_applies_to_the_cpu_of_the_workflow_trace_archive():
    tasks = pd.DataFrame(
        {"id": [1, 2], "workflow_id": 7, "ts_submit": 0, "runtime": 5, "resource_amount_requested": [50, -1]}
    )
    assert load_trace(tasks, units={"cpu": "percent"}).jobs["cpu_milli"].tolist() == [500, 1000]


def test_files_of_google_may_start_with_a_comment(tmp_path):
    events = "# time,missing,job\n" + "".join(
        f"{7 + kind}000000,,7,0,1,{kind},u,2,4,0.5,0.25,0,0\n" for kind in (0, 1, 4)
    )
    assert load_trace(io.StringIO(events)).jobs["duration_s"].tolist() == [3]
    (tmp_path / "usage.csv").write_text("# start,end\n0,300000000,7,0,1,0.5,0.25" + ",0" * 13 + "\n")
    assert RecordedUsage(tmp_path / "usage.csv").frame["cpu"].tolist() == [32]


def test_sum_of_kubectl_top_is_skipped(tmp_path):
    rows = [
        "NAME   CPU(cores)   MEMORY(bytes)",
        "web    250m         512Mi",
        "       ________     ________",
        "       250m         512Mi",
    ]
    (tmp_path / "top.txt").write_text("\n".join(rows))
    assert RecordedUsage(tmp_path / "top.txt").frame[["pod", "cpu"]].to_numpy().tolist() == [["web", 0.25]]


def test_containers_in_the_columns_of_kubectl_are_added_up():
    def requests(row):
        return k8slab.Workload.load(io.StringIO(f"NAME   CPU    MEMORY\nweb    {row}\n")).requests[0, :2].tolist()

    assert requests("1,1    <none>") == [2000, 0]
    assert requests("1,100m   1Gi,1Gi") == [1100, 2**31]
    assert requests("1,5    1,5Gi") == [1500, 1.5 * 2**30]
    with pytest.raises(InputError, match="containers of a pod"):
        requests("1,1    1Gi")
    assert requests("100m,500u    100Ki,200Ki") == [101, 300 * 2**10]
    with pytest.raises(InputError, match="line 2, column CPU: '100m,1x'"):
        requests("100m,1x    1Gi,1Gi")


def test_gpus_of_containers_in_the_columns_of_kubectl_are_added_up():
    pods = k8slab.Workload.load(io.StringIO("NAME   CPU    MEMORY    nvidia.com/gpu\nweb    1,1    1Gi,1Gi   1,2\n"))
    assert pods.requests[0, pods.schema.index("nvidia.com/gpu")] == 3


def test_dated_tables_of_one_workload_share_a_clock(tmp_path):
    def table(name, arrival):
        (tmp_path / name).write_text(f"pod,cpu,memory,arrival_s\n{name},1,1Gi,{arrival}\n")
        return tmp_path / name

    nodes = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 4, "memory": "8Gi"})
    files = [table("late", "2025-03-04 09:00"), table("early", "2025-03-03 09:00"), table("undated", 5)]
    _, pods = k8slab.read_inputs(nodes, files)
    assert (pods.arrival_ns / 1e9).tolist() == [86_400, 0, 5]
    assert (pods.with_times(start="2025-03-03T08:00").arrival_ns / 1e9).tolist() == [90_000, 3600, 3605]

    stated = k8slab.Workload.load(files[0]).with_times(start="2025-03-04T09:00")
    assert k8slab.read_inputs(nodes, [stated, files[1]])[1].arrival_ns.tolist() == [0, 0]


NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "a", "annotations": {"node.koordinator.sh/raw-allocatable": '{"cpu":"8","memory":"32Gi"}'}},
    "status": {"allocatable": {"cpu": "12", "memory": "32Gi", "pods": "110"}},
}


def test_amplified_node_keeps_its_physical_size_in_a_folder_and_a_snapshot(tmp_path):
    (tmp_path / "node.json").write_text(json.dumps(redact(NODE)))
    cluster = k8slab.Cluster.load(tmp_path)
    assert cluster.allocatable[:2, 0].tolist() == [12_000, 2**35]
    assert physical_size(cluster)[:2, 0].tolist() == [8000, 2**35]


@pytest.mark.long
def test_question_about_amplified_nodes_compares_requests_with_what_they_offer():
    other = NODE | {"metadata": NODE["metadata"] | {"name": "b"}}
    template = {
        "metadata": {"labels": {"a": "b"}},
        "spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": "10"}}}]},
    }
    spec = {"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    assert k8slab.ClusterWhatIf([NODE, other]).apply(web).ok

"""The reason for each unplaced pod."""

import io

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app

NODES = "node,cpu,memory\nn1,8,32Gi\nn2,8,32Gi\n"
GANG = "pod,cpu,memory,gang\nw0,6,1Gi,train\nw1,6,1Gi,train\nw2,6,1Gi,train\nbig,1,40Gi,\n"


def load(pods):
    return k8slab.Cluster.load(io.StringIO(NODES)), k8slab.Workload.load(io.StringIO(pods))


@pytest.mark.long
def test_schedule_command_gives_reasons(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "nodes.csv").write_text(NODES)
    (tmp_path / "pods.csv").write_text(GANG)
    result = CliRunner().invoke(app, ["schedule", "--cluster", "nodes.csv", "--workload", "pods.csv"])
    assert pd.read_csv(io.StringIO(result.stdout), keep_default_na=False)["reason"].tolist() == [
        *["The pod's gang needs 3 pods at once, and fewer fit. 2/2 nodes are available."] * 3,
        "0/2 nodes are available: 2 Insufficient memory.",
    ]


@pytest.mark.long
def test_each_reason_is_that_of_the_pods_own_arrival():
    cluster, workload = k8slab.Cluster.synthetic(4), k8slab.Workload.synthetic(150)
    placement = k8slab.schedule(cluster, workload, order=range(149, -1, -1))
    expected = [placement.evaluate(149 - row).message() if placement.node_rows[row] < 0 else None for row in range(150)]
    assert placement.reasons().tolist() == expected
    assert len(set(expected)) > 3


@pytest.mark.long
def test_many_failures_name_the_pod_that_was_replayed():
    reasons = k8slab.schedule(*load("pod,cpu,memory,count\nweb,6,1Gi,600\nbig,1,40Gi,600\n")).reasons()
    assert reasons[1] is None
    assert reasons[2] == "0/2 nodes are available: 2 Insufficient cpu."
    assert reasons[3] == f"{reasons[2]} (as for web-2)"
    assert reasons[-1] == "0/2 nodes are available: 2 Insufficient memory. (as for big-0)"


def test_preempted_pod_names_its_preemptor():
    pods = "pod,cpu,memory,priority\nlow,8,1Gi,0\nmid,8,1Gi,5\nhigh,8,1Gi,9\n"
    policy = k8slab.policy("first-fit").with_post_filter(k8slab.policies.DefaultPreemption())
    placement = k8slab.schedule(*load(pods), policy, order=[1, 0, 2])
    assert placement.reasons().tolist() == ["Preempted by high on node n2.", None, None]

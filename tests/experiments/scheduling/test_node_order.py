"""The node_order option, and the measurement of which policies depend on it."""

import io
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.analysis import check_frame
from k8slab.cli import app
from k8slab.cli.options import NodeOrder
from k8slab.experiments.scheduling.orders import NODE_ORDERS, arrival_order, order_nodes
from k8slab.experiments.scheduling.output.report import render

CLUSTER = k8slab.Cluster.from_frame({"node": ["medium", "large", "small"], "cpu": [3, 8, 1], "memory": ["8Gi"] * 3})
PODS = k8slab.Workload.from_frame({"pod": list("abcde"), "cpu": [1] * 5, "memory": ["1Gi"] * 5})


@pytest.mark.long
@pytest.mark.parametrize(
    ("order", "node"), [("given", "medium"), ("smallest-first", "small"), ("largest-first", "large")]
)
def test_first_fit_follows_the_node_order(order, node, tmp_path):
    assert k8slab.schedule(CLUSTER, PODS, "first-fit", node_order=order).to_frame()["node"][0] == node
    CLUSTER.save(tmp_path / "nodes.csv")
    PODS.save(tmp_path / "pods.csv")
    inputs = ["--cluster", str(tmp_path / "nodes.csv"), "--workload", str(tmp_path / "pods.csv")]
    printed = CliRunner().invoke(app, ["schedule", *inputs, "-p", "first-fit", "--node-order", order]).stdout
    assert pd.read_csv(io.StringIO(printed))["node"][0] == node


def test_command_line_offers_every_order():
    assert tuple(NodeOrder) == NODE_ORDERS


@pytest.mark.parametrize("order", NODE_ORDERS)
def test_reordering_keeps_attributes_and_pods_with_their_nodes(order):
    frame = k8slab.Cluster.synthetic(9).to_frame()
    frame["taints"] = [f"key{row}:NoSchedule" for row in range(9)]
    frame["state"] = ["cordoned", *["ready"] * 8]
    frame["foreign:cpu_milli"] = frame["array:watts"] = np.arange(9)
    cluster = replace(
        k8slab.Cluster.from_frame(frame),
        bound=PODS.take([0, 1]),
        bound_node=np.array([0, 5]),
        nominated=PODS.take([2]),
        nominated_node=np.array([7]),
    )
    ordered = order_nodes(cluster, order, seed=1)
    assert ordered.to_frame().sort_values("node").to_csv(index=False) == cluster.to_frame().to_csv(index=False)
    rows = [*ordered.bound_node.tolist(), *ordered.nominated_node.tolist()]
    assert [ordered.names[row] for row in rows] == ["node-0", "node-5", "node-7"]


def test_node_shuffle_is_independent_of_the_arrival_shuffle():
    cluster = k8slab.Cluster.synthetic(30)
    assert list(order_nodes(cluster, "shuffled", 0).names) != list(cluster.names.take(arrival_order(30, 0)))


@pytest.mark.long
def test_shuffled_node_order_is_paired_and_reproducible():
    result = k8slab.compare(CLUSTER, PODS, ["first-fit", "best-fit"], node_order="shuffled", progress=False)
    runs = result.frame.query("policy == 'first-fit'")
    assert len(set(runs["nodes_used"])) > 1
    for run in runs.itertuples():
        placement = result.placement("first-fit", run.seed)
        assert len(set(placement.node_rows)) == run.nodes_used
        assert list(placement.cluster.names) == list(result.placement("best-fit", run.seed).cluster.names)
    assert k8slab.rerun(result.manifest(), CLUSTER, PODS, progress=False).content_hash() == result.content_hash()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("order", ["given", "largest-first"])
def test_report_names_the_policies_that_depend_on_node_order(order):
    result = k8slab.compare(CLUSTER, PODS, ["first-fit", "best-fit", "random"], [0], node_order=order, progress=False)
    check_frame("comparison.node_order_sensitivity", result.node_order_sensitivity())
    frame = result.node_order_sensitivity().set_index("policy")
    assert frame.loc["first-fit", ["given", "smallest_first", "largest_first"]].tolist() == [2, 3, 1]
    assert frame["sensitive"].to_dict() == {"first-fit": True, "best-fit": False, "random": False}
    assert not frame.loc["random", "uses_node_order"]
    assert "The result depends on node order for first-fit." in render(result)

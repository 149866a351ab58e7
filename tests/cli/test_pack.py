"""The `k8slab pack` command."""

import json

import pandas as pd
import pytest
from typer.testing import CliRunner

from k8slab.cli import app


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.vbp").write_text("2\n10 10\n2\n4 1 2\n6 5 2\n")
    (tmp_path / "pods.csv").write_text("pod,cpu,memory,gpu,count\nweb,3,1Gi,0.5,5\n")
    (tmp_path / "nodes.csv").write_text("node,cpu,memory,gpu,count\nn,8,8Gi,2,2\n")
    return lambda command: CliRunner().invoke(app, ["pack", *command.split()])


@pytest.mark.long
def test_vbp_file_is_packed_and_written(run, tmp_path):
    result = run("a.vbp --out bins.csv --plot bins.svg")
    assert "search packed 4 items into 2 bins. This is optimal" in result.stdout
    assert pd.read_csv("bins.csv").groupby("bin")["size_0"].sum().tolist() == [10, 10]
    assert "<svg" in (tmp_path / "bins.svg").read_text()
    document = json.loads(run("a.vbp --algorithm ff --json").stdout)
    assert (document["bins"], document["lower_bound"], document["assignment"]) == (3, 2, [0, 0, 1, 2])


@pytest.mark.long
@pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    "command", ["pods.csv --node cpu=8,memory=8Gi,gpu=2", "--workload pods.csv --cluster nodes.csv --time-limit 9"]
)
def test_pods_are_packed_into_a_node_shape(run, command):
    result = run(command)
    assert "packed 5 pods into 3 nodes" in result.stdout
    assert "does not consider that a GPU share must fit on one device (5 pods)" in result.output


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("pods.csv", "need a node shape"),
        ("pods.csv --node 16", "expected resources and quantities"),
        ("a.vbp --node cpu=1,memory=1Gi", "states its own capacity"),
        ("a.vbp --time-limit -1", "negative"),
        ("a.vbp --plot a.txt", "ends in .png"),
        ("b.vbp", "no such file"),
    ],
)
def test_mistakes_get_a_remedy(run, command, message):
    result = run(command)
    assert result.exit_code == 2
    assert message in result.output

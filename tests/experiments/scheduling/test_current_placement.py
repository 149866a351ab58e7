"""Comparing policies with the current placement of a dump, and ranking them by node count."""

import io
import json
from dataclasses import replace

import pandas as pd
import pytest
from matplotlib.figure import Figure
from typer.testing import CliRunner

import k8slab
from k8slab.analysis import check_frame
from k8slab.cli import app
from k8slab.domain.notices import Notice
from k8slab.errors import UnknownName
from k8slab.experiments.scheduling.output.report import render
from tests.support.answers import finding, numbers

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("undrawn")]
POLICIES = ["least-allocated", "first-fit"]
ALLOCATABLE = {"cpu": "3", "memory": "4Gi", "pods": "10"}
NODES = [{"kind": "Node", "metadata": {"name": name}, "status": {"allocatable": ALLOCATABLE}} for name in "abcd"]


def running_pod(name, node, owner):
    reference = {"apiVersion": "apps/v1", "kind": owner, "name": owner.lower(), "controller": True}
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "ownerReferences": [reference]},
        "spec": {"nodeName": node, "containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]},
        "status": {"phase": "Running"},
    }


@pytest.fixture
def dump(tmp_path):
    """Four nodes, each with a DaemonSet pod and capacity for two more pods. Four web pods run on three of them."""
    items = NODES + [running_pod(f"agent-{node}", node, "DaemonSet") for node in "abcd"]
    items += [running_pod(f"web-{index}", node, "ReplicaSet") for index, node in enumerate("bcdd")]
    path = tmp_path / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": items}))
    return str(path)


@pytest.mark.long
@pytest.mark.parametrize("node_order", ["given", "shuffled"])
def test_policies_are_ranked_by_nodes_with_workload_pods(dump, node_order):
    result = k8slab.compare(*k8slab.read_inputs(dump), POLICIES, node_order=node_order, progress=False)
    check_frame("comparison.frame", result.frame)
    assert set(result.frame["nodes_used"]) == {4}
    assert (result.headline, result.ranked()) == ("workload_nodes", POLICIES[::-1])
    assert (result.current["workload_nodes"], result.current["idle_node_capacity_percent"]) == (3, 25.0)
    assert result.differences("current placement", "workload_nodes")["difference"].tolist() == [1, -1]
    assert result.placement("current placement", 0).to_frame()["node"].tolist() == list("bcdd")
    assert (finding(result).variant, finding(result).means) == ("first-fit", [2, 4])
    assert "The current placement uses 3 nodes." in result.answer()
    assert result.plot.policies(ax=Figure().subplots()).get_lines()[-1].get_xdata()[0] == 3


@pytest.mark.long
def test_policy_cannot_win_by_leaving_pods_unscheduled(dump):
    @k8slab.filter_plugin
    def reject_all(free_cpu_milli, feasible):
        feasible[:] = free_cpu_milli < 0

    idle = k8slab.policy("first-fit").with_filter(reject_all).renamed("idle")
    result = k8slab.compare(*k8slab.read_inputs(dump), [idle, "first-fit"], [0], order="given", progress=False)
    assert result.ranked() == ["first-fit", "idle"]
    assert numbers(result.text.splitlines()[0].rpartition("idle")[2]) == [4, 4]
    assert "lower with idle" not in result.text


def test_another_cluster_has_no_current_placement(dump):
    result = k8slab.compare(k8slab.Cluster.synthetic(2), k8slab.read_inputs(dump)[1], POLICIES, [0], progress=False)
    assert result.current is None
    with pytest.raises(UnknownName):
        result.differences("current placement")


@pytest.mark.long
def test_every_output_of_the_commands_has_the_current_placement(dump, tmp_path):
    out = tmp_path / "out"
    command = ["compare", "--cluster", dump, "-p", "first-fit", "--out", str(out)]
    assert "vs current placement" in CliRunner().invoke(app, command).stdout
    assert "Differences from current placement" in (out / "report.html").read_text(encoding="utf-8")
    assert set(pd.read_csv(out / "differences.csv")["baseline"]) == {"current placement"}
    printed = json.loads(CliRunner().invoke(app, [*command, "--json"]).stdout, parse_constant=pytest.fail)
    assert printed["current"]["metrics"]["workload_nodes"] == 3
    assert printed["manifest"]["notices"]
    placed = CliRunner().invoke(app, ["schedule", "--cluster", dump]).stdout
    assert pd.read_csv(io.StringIO(placed))["current_node"].tolist() == list("bcdd")


@pytest.mark.long
def test_report_lists_each_notice_once(dump):
    inputs = (replace(part, notices=(Notice("kinds", "skipped 2 <Widget>", 2),)) for part in k8slab.read_inputs(dump))
    assert render(k8slab.compare(*inputs, POLICIES, [0])).count("<li>skipped 2 &lt;Widget&gt;</li>") == 1


def chart(cpu="1"):
    """Manifests of a DaemonSet, four web pods and one more pod that requests `cpu`."""

    def controller(kind, name, cpu, **fields):
        template = {"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}}
        spec = {"template": template, **fields}
        return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}

    items = [
        controller("DaemonSet", "agent", "1"),
        controller("Deployment", "web", "1", replicas=4),
        controller("Deployment", "other", cpu),
    ]
    return k8slab.read_inputs({"kind": "List", "items": NODES}, {"kind": "List", "items": items})


@pytest.mark.long
def test_shuffling_does_not_crowd_out_daemon_pods():
    result = k8slab.compare(*chart(), "first-fit", progress=False)
    assert set(result.frame["placed"]) == {9}
    assert {result.placement("first-fit", seed).placed for seed in result.seeds} == {9}


@pytest.mark.long
def test_manifest_without_daemons_first_shuffles_all_pods():
    result = k8slab.compare(*chart(), "first-fit", daemons_first=False, progress=False)
    assert result.frame["placed"].min() < 9
    manifest = result.manifest()
    del manifest["daemons_first"]
    assert k8slab.rerun(manifest, *chart(), progress=False).content_hash() == result.content_hash()


@pytest.mark.long
def test_pod_that_fits_nowhere_does_not_hide_the_node_counts():
    result = k8slab.compare(*chart(cpu="100"), POLICIES, progress=False)
    assert (finding(result).variant, finding(result).means) == ("first-fit", [2, 4])
    assert numbers(result.text)[-2:] == [1, 9]
    assert "4 Insufficient cpu" in render(result)


@pytest.mark.long
def test_current_placement_can_be_the_baseline_of_a_question(dump, tmp_path):
    options = ["-p", "first-fit", "--seeds", "1", "--workers", "1", "--out", str(tmp_path / "out")]
    CliRunner().invoke(app, ["compare", "--cluster", dump, *options])
    result = k8slab.load(tmp_path / "out").focus(baseline="current placement")
    assert (finding(result).baseline, finding(result).means) == ("current placement", [2, 3])
    assert finding(result).sentences[0].partition(":")[0] in result._report_html()
    assert result.table()["policy"].tolist() == ["first-fit", "current placement"]

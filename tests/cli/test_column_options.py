"""The options that map the columns and units of tables."""

import json
from pathlib import Path

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.cli.inputs import load_inputs

pytestmark = pytest.mark.long
NODES = "--cluster n.csv --cluster-column node,cpu,memory --cluster-unit memory=GiB"
PODS = "--workload p.csv --workload-column pod=vm --workload-column cpu=size --workload-unit cpu=8"
USAGE = "--usage-column workload,cpu --usage-unit cpu=m"


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("n.csv").write_text("a,4,8\n")
    Path("p.csv").write_text("vm,size,memory\nx,0.5,1Gi\ny,0.5,1Gi\n")
    Path("u.csv").write_text("web,250\n")

    def run(command, status=0):
        result = CliRunner().invoke(app, command.split())
        assert result.exit_code == status, result.output
        return " ".join(result.output.split())

    return run


def test_nodes_and_pods_are_mapped(run):
    assert "placed 1 of 2 pods" in run(f"schedule {NODES} {PODS}")
    assert "into 2 " in run(f"pack {NODES} {PODS} -a ff")
    assert "1 of 2 pods" in run(f"compare {NODES} {PODS} -p first-fit --seeds 1 --workers 1 --no-report")


def test_code_in_the_report_repeats_the_mapping(run):
    nodes = {"columns": ["node", "cpu", "memory"], "units": {"memory": "GiB"}}
    cluster, _, code = load_inputs([Path("n.csv")], [Path("p.csv")], (), nodes, {"columns": ["pod", "cpu", "memory"]})
    names = {"k8slab": k8slab}
    exec(code, names)
    assert names["cluster"].content_hash() == cluster.content_hash()


def test_replay_maps_jobs_and_nodes(run):
    Path("j.csv").write_text("0,100,4\n10,100,4\n")
    run(f"replay j.csv --column submit,duration,cpu {NODES} -q fcfs --workers 1 --no-report")
    assert pd.read_csv("replay/jobs.csv")["wait_s"].tolist() == pytest.approx([0, 90], abs=3)


def test_usage_is_mapped(run):
    status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
    template = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": "3"}}}]}}
    items = [{"kind": "Node", "metadata": {"name": name}, "status": status} for name in "ab"]
    items.append({"kind": "StatefulSet", "metadata": {"name": "web"}, "spec": {"replicas": 2, "template": template}})
    owners = [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "controller": True}]
    for number, node in enumerate("ab"):
        metadata = {"name": f"web-{number}", "ownerReferences": owners}
        items.append(
            {
                "kind": "Pod",
                "metadata": metadata,
                "spec": template["spec"] | {"nodeName": node},
                "status": {"phase": "Running"},
            }
        )
    Path("d.json").write_text(json.dumps({"kind": "List", "items": items}))
    assert "cpu of 1 workload" in run(f"simulate d.json --until 1m --usage u.csv {USAGE} --json --no-report")
    assert "250m" in run(f"what-if d.json --consolidate --requests u.csv {USAGE} --no-report -v")
    Path("two.csv").write_text("workload,kind,cpu\nweb,mean,350m\nweb,peak,900m\n")
    assert "350m" in run("what-if d.json --consolidate --requests two.csv --usage-where kind=mean --no-report -v")


@pytest.mark.parametrize("command", ["schedule --cluster-unit cpu=m", "pack --workload-unit cpu=m", f"replay {USAGE}"])
def test_mapping_without_a_table_is_an_error(run, command):
    assert "table" in run(command, status=2)


@pytest.mark.parametrize("source", ["m.csv", "cpu=m.csv"])
def test_selection_that_an_error_shows_works_as_an_option_and_in_a_scenario(run, source):
    heading = "value" if "=" in source else "cpu"
    rows = [f"{time},web-0,{metric},{cores}" for time in (0, 60) for metric, cores in {"user": 1, "system": 2}.items()]
    Path("m.csv").write_text("\n".join([f"time,pod,metric,{heading}", *rows]))
    scenario = """
        until = "2m"
        cluster.file = "nodes.csv"
        deployment = [{name = "web", replicas = 1, requests = {cpu = 1}}]
    """
    Path("nodes.csv").write_text("node,cpu,memory\na,4,8Gi\n")
    Path("s.toml").write_text(scenario)
    command = f"simulate s.toml --usage {source} --no-report --json"
    assert "where={'metric': 'system'} (--usage-where metric=system)" in run(command, status=2)
    assert "in 2 samples" in run(f"{command} --usage-where metric=system")
    file = '{cpu = "m.csv"}' if "=" in source else '"m.csv"'
    Path("s.toml").write_text(f'{scenario}\nusage = {{file = {file}, where = {{metric = "system"}}}}')
    assert "in 2 samples" in run("simulate s.toml --no-report --json")

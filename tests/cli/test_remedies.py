"""The option --remedies of `k8slab simulate` and `k8slab replay`."""

import json

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app

SCENARIO = """
until = "10m"
[cluster]
nodes = 1
[[deployment]]
name = "web"
replicas = 2
requests = { cpu = "16" }
"""


def invoke(*arguments):
    return CliRunner().invoke(app, list(map(str, arguments)))


@pytest.mark.long
def test_simulate_adds_remedies_to_the_output_and_the_report(tmp_path):
    scenario, out = tmp_path / "scenario.toml", tmp_path / "out"
    scenario.write_text(SCENARIO)
    result = invoke("simulate", scenario, "--remedies", "--out", out)
    assert result.exit_code == 0, result.output
    assert 'The best remedy is "1 more node"' in " ".join(result.stdout.split())
    assert pd.read_csv(out / "remedies.csv")["wait_removed_percent"].tolist() == [100]
    report = (out / "report.html").read_text()
    assert "<h2>Tested remedies</h2>" in report
    assert "changes.more_nodes(run.simulation, 1" in report
    assert k8slab.load(out).metrics["pending_max"][0] == 600
    assert invoke("simulate", scenario, "--out", out).exit_code == 0
    assert not (out / "remedies.csv").exists()
    assert "Tested remedies" not in (out / "report.html").read_text()


@pytest.mark.long
def test_replay_adds_remedies_for_each_queue(tmp_path):
    trace, out = tmp_path / "jobs.csv", tmp_path / "out"
    trace.write_text("job,submit,duration,cpu\na,0,600,4\nb,0,600,4\n")
    result = invoke("replay", trace, "--processors", 4, "--remedies", "--max-runs", 1, "--json", "--out", out)
    assert result.exit_code == 0, result.output
    document = json.loads(result.stdout)
    rows = [(row["queue"], row["remedy"], row["cost_change"]) for row in document["remedies"]]
    assert rows == [(queue, "a pool that is 25 % larger", None) for queue in ("fcfs", "easy")]
    assert "Under easy: Not tested (over the limit of 1 on runs)" in document["remedies_answer"]
    assert "<h2>Tested remedies under easy</h2>" in (out / "report.html").read_text()
    assert len(pd.read_csv(document["files"]["remedies"])) == 2


def test_max_runs_requires_remedies(tmp_path):
    result = invoke("replay", "--max-runs", 3, "--out", tmp_path)
    assert result.exit_code == 2
    assert "--max-runs 3 requires --remedies" in result.stderr

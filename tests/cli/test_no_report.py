"""The option --no-report."""

import json

import pytest
from typer.testing import CliRunner

from benchmarks.production_dump import production_dump, write_dump
from k8slab.cli import app

SCENARIO = 'until = "1m"\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = { cpu = "1" }\n'


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "scenario.toml").write_text(SCENARIO)
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,8,16Gi\n")
    (tmp_path / "pods.csv").write_text("pod,cpu,memory\np,1,1Gi\n")
    (tmp_path / "log.swf").write_text("; MaxProcs: 4\n1 0 0 10 2 -1 -1 2 20 -1 1 1 1 1 1 1 -1 -1\n")
    return lambda command: CliRunner().invoke(app, [*command.split(), "--no-report"])


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "command",
    [
        "compare --cluster nodes.csv --workload pods.csv -p kube-default --seeds 1 --workers 1",
        "replay log.swf -q fcfs --workers 1",
        "simulate scenario.toml",
        "sweep scenario.toml --set cluster.nodes=1,2 --seeds 1 --workers 1",
    ],
)
def test_tables_are_written_without_a_report(run, tmp_path, command):
    done = run(f"{command} --out result")
    assert done.exit_code == 0, done.output
    assert "Report:" not in done.output
    assert (tmp_path / "result" / "summary.csv").exists()
    assert [*tmp_path.rglob("*.html")] == []


@pytest.mark.long
def test_report_of_an_earlier_result_is_removed(run, tmp_path):
    run("simulate scenario.toml --out result")
    (tmp_path / "result" / "report.html").write_text("outdated")
    assert run("simulate scenario.toml --out result").exit_code == 0
    assert not (tmp_path / "result" / "report.html").exists()


@pytest.mark.long
def test_what_if_names_no_report_in_json(run, tmp_path):
    write_dump(tmp_path / "dump.json", production_dump(5))
    assert json.loads(run("what-if dump.json --cordon node-1 --json").stdout)["report"] is None
    assert [*tmp_path.rglob("*.html")] == []


def test_what_if_rejects_a_path_for_a_report_that_it_skips(run):
    done = run("what-if dump.json --cordon node-1 --out mine.html")
    assert done.exit_code == 2
    assert "--out names the report" in done.output

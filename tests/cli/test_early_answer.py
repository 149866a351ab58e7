"""Every command prints its answer before it draws its report."""

import errno
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

import k8slab
from benchmarks.production_dump import production_dump, write_dump
from k8slab.analysis.reports import page
from k8slab.cli import app

pytestmark = pytest.mark.long

SCENARIO = 'until = "1m"\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = { cpu = "1" }\n'
COMMANDS = [
    "compare --cluster nodes.csv --workload pods.csv -p kube-default --seeds 1 --workers 1",
    "replay log.swf -q fcfs --workers 1",
    "replay --suite traces.toml -q sjf -q fcfs --seeds 1 --workers 1",
    "simulate scenario.toml",
    "sweep scenario.toml --set cluster.nodes=1,2 --seeds 1 --workers 1",
    "reproduce fgd -p 05-BestFit --seed 42",
    "what-if dump.json --cordon node-1",
    "what-if dump.json --consolidate --effort 0.01",
    "conform controllers none.jsonl --out report.html",
]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    Path("scenario.toml").write_text(SCENARIO)
    Path("nodes.csv").write_text("node,cpu,memory\na,8,16Gi\n")
    Path("pods.csv").write_text("pod,cpu,memory\np,1,1Gi\n")
    Path("log.swf").write_text("; MaxProcs: 4\n1 0 0 10 2 -1 -1 2 20 -1 1 1 1 1 1 1 -1 -1\n")
    Path("traces.toml").write_text('[inputs.log]\ntrace = "log.swf"\n')
    Path("none.jsonl").write_text("")
    write_dump(Path("dump.json"), production_dump(5))


@pytest.mark.parametrize("command", COMMANDS)
def test_only_the_path_follows_the_drawing_of_the_report(command, monkeypatch):
    printed = []

    def observed(function):
        def call(*arguments):
            printed.append(sys.stdout.buffer.getvalue().decode())
            return function(*arguments)

        return call

    monkeypatch.setattr(page, "_svg_bytes", observed(page._svg_bytes))
    monkeypatch.setattr(page, "typeset_html", observed(page.typeset_html))
    done = CliRunner().invoke(app, command.split())
    assert done.exit_code in (0, 1), done.output
    assert printed[0].strip()
    later = done.stdout.removeprefix(printed[0]).strip().splitlines()
    assert [line.partition(":")[0] for line in later] == ([] if command.startswith("conform") else ["Report"])


def test_result_is_saved_if_the_answer_cannot_be_printed(monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("k8slab.cli.simulate.print_table", fail)
    done = CliRunner().invoke(app, ["simulate", "scenario.toml"])
    assert (done.exit_code, "No space left" in done.stderr) == (2, True)
    assert k8slab.load("simulation").answer()
    assert Path("simulation/report.html").exists()

"""The options that all commands share."""

import json
import sys
from pathlib import Path

import pandas as pd
import pytest
from typer.main import get_command
from typer.testing import CliRunner

from k8slab.cli import app
from k8slab.datasets import example_snapshot

CODE = """
import k8slab
from neighbor import SIGN

last = k8slab.policy("first-fit").renamed("last")

@k8slab.node_score
def largest(node, pod):
    return node.allocatable_cpu_milli

def longest(job):
    return SIGN * job.estimate_s

shortest = lambda job: job.estimate_s
number = 3
"""
SCENARIO = 'until = "completion"\n[cluster]\nfile = "../nodes.csv"\n[[trace]]\nfile = "../pods.csv"\n'
INPUTS = ("--cluster", "nodes.csv", "--workload", "pods.csv")
LARGEST = "first-fit+largest"


def commands(group=None, path=()):
    for name, command in (group or get_command(app)).commands.items():
        yield from commands(command, (name,)) if hasattr(command, "commands") else [((*path, name), command)]


def options(command):
    return {flag: param for param in command.params for flag in param.opts if flag.startswith("--")}


COMMANDS = {" ".join(path): options(command) for path, command in commands()}


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    reports = ("experiments.jobs.report", "experiments.sweeps.report", "experiments.result_report")
    for module in ("analysis.runtime.sections", *reports):
        monkeypatch.setattr(f"k8slab.{module}.embed_plot", lambda *_: {"alt": "", "src": ""})
    Path("study").mkdir()
    Path("study/mine.py").write_text(CODE)
    Path("study/neighbor.py").write_text("SIGN = -1")
    Path("study/s.toml").write_text(SCENARIO)
    Path("nodes.csv").write_text("node,cpu,memory\nsmall,1,8Gi\nlarge,2,8Gi\n")
    Path("pods.csv").write_text("pod,cpu,memory,duration_s\na,1,1Gi,5\nb,2,1Gi,10\nc,2,1Gi,30\n")
    Path("log.swf").write_text(
        "; MaxProcs: 2\n"
        + "".join(f"{job} 0 0 {run} 2 -1 -1 2 {run} -1 1 1 1 -1 1 -1 -1 -1\n" for job, run in ((1, 10), (2, 30)))
    )


def document(*arguments):
    result = CliRunner().invoke(app, [*arguments, "--json"])
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout, parse_constant=pytest.fail)


@pytest.mark.parametrize("name", COMMANDS)
def test_shared_options_are_spelled_alike(name):
    found = COMMANDS[name]
    for flag, short in {"--seeds": "-s", "--out": "-o", "--policy": "-p", "--queue": "-q"}.items():
        assert flag not in found or short in found[flag].opts
    assert ("--seeds" in found) == ("--workers" in found)
    assert "--seeds" not in found or "--seed" in found
    # These two print no result.
    assert ("--json" in found) == (name not in ("snapshot", "scheduler"))
    for flag in {"--policy", "--queue"} & set(found):
        assert "FILE.py:NAME" in found[flag].help


@pytest.mark.long
@pytest.mark.parametrize("name", ["", "raft", *COMMANDS])
def test_help_shows_flags_without_a_type(name):
    text = CliRunner().invoke(app, [*name.split(), "--help"]).stdout
    assert "--help" in text
    assert "<bool>" not in text


def test_top_level_help_says_which_commands_use_a_real_cluster():
    text = CliRunner().invoke(app, ["--help"]).stdout
    assert "scheduler --bind binds its pods" in text
    assert " scheduler " in text.partition("Your cluster")[2]


@pytest.mark.long
def test_schedule_and_compare_take_a_python_policy():
    pods = document("schedule", *INPUTS, "-p", "study/mine.py:largest")["pods"]
    assert [pod["node"] for pod in pods] == ["large", None, None]
    policies = ("-p", "study/mine.py:last", "-p", "study/mine.py:largest", "--baseline", "study/mine.py:largest")
    manifest = document("compare", *INPUTS, *policies, "--seed", "5", "-s", "2")["manifest"]
    assert [policy["name"] for policy in manifest["policies"]] == ["last", LARGEST]
    assert (manifest["baseline"], manifest["seeds"]) == (LARGEST, [5, 6])


@pytest.mark.long
def test_replay_takes_python_queues_and_seeds():
    queues = ("-q", "study/mine.py:longest", "-q", "study/mine.py:shortest")
    summary = document("replay", "log.swf", *queues, "-p", "study/mine.py:last", "--seed", "3", "-s", "2")["summary"]
    assert [(row["queue"], row["jct_mean"]) for row in summary] == [("longest", 35), ("shortest", 25)]
    assert pd.read_csv("replay/runs.csv")["seed"].tolist() == [3, 3, 4, 4]


@pytest.mark.long
def test_scenario_names_python_files_beside_it():
    Path("study/s.toml").write_text(f'policy = "mine.py:last"\nqueue = "mine.py:longest"\n{SCENARIO}')
    manifest = document("simulate", "study/s.toml", "--against", "study/mine.py:last")["manifest"]
    assert (manifest["policy"]["name"], manifest["queue"]["name"]) == ("last", "longest")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_commands_on_a_dump_take_a_python_policy():
    Path("dump.json").write_text(json.dumps(example_snapshot()))
    simulated = document("simulate", "dump.json", "--until", "1m", "-p", "study/mine.py:last")
    assert simulated["manifest"]["policy"]["name"] == "last"
    document("what-if", "dump.json", "--add-nodes", "1", "-p", "study/mine.py:largest")
    assert LARGEST in Path("what-if.html").read_text(encoding="utf-8")


@pytest.mark.long
def test_worker_processes_receive_the_python_file():
    grid = ("--set", "queue=study/mine.py:longest,sjf", "--set", "policy=study/mine.py:largest", "--seed", "7", "-s1")
    results = [document("sweep", "study/s.toml", *grid, "--workers", n, "-o", n) for n in ("2", "1")]
    assert results[0]["summary"] == results[1]["summary"]
    assert results[0]["manifest"]["seeds"] == [7]
    row = pd.read_csv("2/differences.csv").squeeze()
    assert (row["metric"], row["difference"]) == ("jct_mean", pytest.approx((5 + 15 + 45 - 30 - 35 - 40) / 3))


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("queue", "message"),
    [("study/mine.py", "expected study/mine.py:NAME"), ("study/mine.py:number", "is of type int; expected a Queue")],
)
def test_invalid_python_queue_is_an_error(queue, message):
    result = CliRunner().invoke(app, ["replay", "log.swf", "-q", queue])
    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.long
def test_other_commands_print_json():
    assert "best-fit" in [policy["name"] for policy in document("policies")["policies"]]
    soak = document("raft", "soak", "--seeds", "2", "--seed", "4", "--workers", "1")
    assert (soak["ok"], soak["schedules"], soak["first_seed"], soak["violations"]) == (True, 2, 4, [])
    Path("none.jsonl").write_text("")
    result = CliRunner().invoke(app, ["conform", "controllers", "none.jsonl", "--json"])
    assert (result.exit_code, json.loads(result.stdout)["ok"]) == (1, False)

"""The `k8slab replay` command and its report."""

import json

import pandas as pd
import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from k8slab.datasets.traces.loading import TRACE_FORMATS

pytestmark = pytest.mark.filterwarnings("always::k8slab.errors.InputWarning")


def swf_line(number, submit, run, size):
    return " ".join(map(str, [number, submit, -1, run, size, -1, -1, size, run, -1, 1, 1, *[-1] * 6]))


@pytest.fixture
def log(tmp_path):
    """A log with unsorted rows, and a job that is larger than the machine."""
    rows = [(12, 1, 50, 4), (11, 0, 100, 3), (13, 2, 20, 1), (14, 2, 5, 9)]
    path = tmp_path / "log.swf"
    path.write_text("\n".join(["; MaxProcs: 4", *(swf_line(*row) for row in rows)]))
    return path


def replay(*arguments):
    return CliRunner().invoke(app, ["replay", *map(str, arguments)])


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_replay_compares_queues_on_one_pool(log, tmp_path):
    result = replay(log, "--queue", "easy", "--queue", "fcfs", "--out", tmp_path / "out")
    assert result.exit_code == 0, result.output
    assert result.stderr.count("too small for 1 job") == 1
    jobs = pd.read_csv(tmp_path / "out" / "jobs.csv").dropna(subset="start_s")
    assert jobs[["queue", "job", "submit_s", "start_s", "end_s"]].to_numpy().tolist() == [
        ["easy", 11, 0, 0, 100],
        ["easy", 12, 1, 100, 150],
        ["easy", 13, 2, 2, 22],
        ["fcfs", 11, 0, 0, 100],
        ["fcfs", 12, 1, 100, 150],
        ["fcfs", 13, 2, 150, 170],
    ]
    assert (tmp_path / "out" / "report.html").read_text().count("<img") == 8


@pytest.mark.long
def test_replay_splits_jobs_into_gangs_on_a_cluster(log, tmp_path):
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\n" + "".join(f"n{row},2,8Gi\n" for row in range(5)))
    options = ["-q", "fcfs", "--json", "--no-report", "--out", tmp_path / "out"]
    result = replay(log, "--cluster", tmp_path / "nodes.csv", *options)
    assert json.loads(result.stdout)["summary"][0]["jobs_completed"] == 4
    assert pd.read_csv(tmp_path / "out" / "jobs.csv")["pods"].tolist() == [2, 2, 1, 5]


@pytest.mark.long
@pytest.mark.compiled
def test_replay_without_a_trace_runs_the_example(tmp_path):
    assert replay("--no-report", "--out", tmp_path).exit_code == 0
    waits = pd.read_csv(tmp_path / "summary.csv", index_col="queue")["wait_mean"]
    assert waits["easy"] < waits["fcfs"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--queue", "eazy"], "easy"),
        (["--weight", "user-1"], "expected NAME=VALUE"),
        (["--load-factor", "-1"], "above 0"),
        (["--cores-per-pod", "2"], "on a cluster"),
        (["--warmup", "1d"], "excludes every job"),
    ],
)
def test_invalid_option_is_an_error_and_writes_nothing(log, tmp_path, arguments, message):
    result = replay(log, *arguments, "--out", tmp_path / "out")
    assert result.exit_code == 2
    assert message in result.stderr
    assert not (tmp_path / "out" / "jobs.csv").exists()


def test_replay_keeps_a_users_jobs_file(log, tmp_path):
    (tmp_path / "jobs.csv").write_text("mine")
    assert replay(log, "--out", tmp_path).exit_code == 2
    assert (tmp_path / "jobs.csv").read_text() == "mine"


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_scenario_sets_the_queue_and_runs_to_completion(log, tmp_path):
    scenario = tmp_path / "scenario.toml"
    scenario.write_text(
        'until = "completion"\nqueue = "fcfs"\nload_factor = 2\n[cluster]\nnodes = 2\n[[trace]]\nswf = "log.swf"'
    )
    for _ in range(2):  # the second run replaces the result of the first
        result = CliRunner().invoke(app, ["simulate", str(scenario), "--out", str(tmp_path / "out")])
        assert result.exit_code == 0, result.output
    assert pd.read_csv(tmp_path / "out" / "jobs.csv")["submit_s"].tolist() == [0, 0.5, 1, 1]


@pytest.mark.long
def test_replay_sizes_the_pool_and_drops_negative_times(tmp_path):
    (tmp_path / "jobs.csv").write_text("submit,duration,cpu,num_gpu\n-5,9,1,1\n0,10,4,8\n0,10,4,8\n0,10,4,8\n")
    options = [tmp_path / "jobs.csv", "-q", "fcfs", "--json", "--no-report", "--out", tmp_path / "out", "--gpus", 24]
    assert "--drop-negative-times" in replay(*options).stderr
    result = replay(*options, "--processors", 8, "--drop-negative-times")
    assert json.loads(result.stdout)["summary"][0]["wait_max"] == 10


@pytest.mark.long
def test_replay_shows_the_utilization_of_a_vendors_gpus(tmp_path, monkeypatch):
    monkeypatch.setattr("k8slab.experiments.jobs.report.embed_plot", lambda *_: {"alt": "", "src": ""})
    (tmp_path / "t.csv").write_text("submit,duration,gpus\n0,60,2\n")
    (tmp_path / "n.csv").write_text("node,cpu,memory,nvidia.com/gpu\na,8,64Gi,8\n")
    result = replay(tmp_path / "t.csv", "--cluster", tmp_path / "n.csv", "-q", "fcfs", "--out", tmp_path / "out")
    assert "nvidia.com/gpu utilization 25.0 %" in " ".join(result.stdout.split())


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_resampled_replay_prints_its_ranking_as_json(tmp_path):
    log = tmp_path / "days.swf"
    log.write_text(
        "; MaxProcs: 4\n" + "".join(f"{swf_line(job, job * 8640, 60, 1).rstrip()}\n" for job in range(1, 61))
    )
    result = replay(log, "--resample", 2, "--json", "--out", tmp_path / "out")
    (rank,) = json.loads(result.stdout)["ranking"]
    assert (rank["queue"], rank["lower"], rank["higher"], rank["ratio"], rank["doubt"]) == ("easy", 0, 0, 1, "")


@pytest.mark.long
def test_help_lists_every_trace_format():
    assert set(TRACE_FORMATS) <= set(replay("--help").stdout.replace(",", " ").split())


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_checkpoint_cost_is_overhead(log, tmp_path):
    result = replay(log, "-q", "fcfs", "--checkpoint-interval", "40s", "--checkpoint-cost", "5s", "--out", tmp_path)
    assert result.exit_code == 0, result.output
    assert pd.read_csv(tmp_path / "jobs.csv").set_index("job").loc[11, ["end_s", "overhead_s"]].tolist() == [110, 10]


@pytest.mark.long
@pytest.mark.parametrize(
    ("policy", "options", "seeds"),
    [
        ("random", [], list(range(10))),
        ("random", ["--seed", 4], [4]),
        ("random", ["-s", 1], [0]),
        ("first-fit", [], [0]),
    ],
)
def test_random_replay_has_enough_seeds_for_a_verdict(log, tmp_path, policy, options, seeds):
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\n" + "".join(f"n{row},2,8Gi\n" for row in range(5)))
    study = ["--cluster", tmp_path / "nodes.csv", "--policy", policy, "-q", "easy", "-q", "fcfs", "--workers", 1]
    result = replay(log, *study, *options, "--no-report", "--out", tmp_path / "out")
    assert result.exit_code == 0, result.output
    assert pd.read_csv(tmp_path / "out" / "runs.csv")["seed"].unique().tolist() == seeds

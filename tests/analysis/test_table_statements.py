"""Tables show the total wait where jobs are suspended, and their LaTeX has the warnings that bear on them."""

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.reports.cautions import cautions_in, with_cautions
from k8slab.analysis.reports.latex import escape
from k8slab.cli import app
from k8slab.datasets import load_trace
from k8slab.domain.notices import Notice

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

QUIET = {"workers": 1, "progress": False}
# Under srtf, both jobs start at once, and the first is suspended for 40 s. Under fcfs, the second waits for 90 s.
JOBS = pd.DataFrame({"submit": [0, 10], "duration": [100, 40], "processors": 1})
CLUSTER = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "64Gi", "gpu": 2})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})
POLICY = k8slab.policy("most-allocated", resources={"cpu": 1, "nvidia.com/gpu": 5})


def replay(*queues):
    return k8slab.replay(load_trace(JOBS), queues=queues, processors=1, **QUIET)


def run_queue(queue, seed=0):
    return k8slab.Simulation(*load_trace(JOBS).pool(1), queue=queue, seed=seed).run("completion", progress=False)


@pytest.mark.long
def test_table_has_the_total_wait_if_a_queue_suspends_jobs():
    result = replay("fcfs", "srtf")
    assert result.table().filter(like="wait").to_dict("list") == {"mean total wait (s)": ["45", "20"]}
    assert "mean total wait (s)" in result.to_latex().replace(r" \\ ", " ")
    assert result.summary["wait_mean"].tolist() == [45, 0]


@pytest.mark.long
def test_table_keeps_the_first_start_wait_without_suspensions():
    assert list(replay("fcfs").table().filter(like="wait")) == ["mean first-start wait (s)"]
    assert "Warning" not in replay("fcfs").to_latex()


@pytest.mark.long
def test_latex_of_the_first_start_wait_says_what_it_omits():
    result = replay("srtf")
    assert "omits the time for which jobs were suspended" in result.to_latex(metrics="wait_p95")
    assert "omits" not in result.to_latex(metrics=["wait_mean", "total_wait_mean"])


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_plot_and_report_have_the_total_wait():
    result = replay("srtf")
    assert 40 in result.cdf("total_wait").lines[0].get_xdata()
    assert "Only the total wait includes" in result._report_html()


@pytest.mark.long
def test_sweep_and_counterfactual_prefer_the_total_wait():
    swept = k8slab.sweep(run_queue, {"queue": ["fcfs", "srtf"]}, seeds=1, **QUIET)
    assert [name for name in swept.main_metrics if "wait" in name] == ["total_wait_mean"]
    changed = run_queue("fcfs").counterfactual(queue="srtf", **QUIET).changed_metrics
    assert changed.index("total_wait_mean") < changed.index("wait_mean")


@pytest.mark.long
def test_suite_that_ranks_by_the_first_start_wait_warns(tmp_path):
    JOBS.to_csv(tmp_path / "jobs.csv", index=False)
    file = tmp_path / "suite.toml"
    file.write_text('metric = "wait_mean"\nbetter = "lower"\n[inputs.jobs]\ntrace = "jobs.csv"\nprocessors = 1\n')
    result = k8slab.replay(suite=file, queues=["srtf", "fcfs"], seeds=1, **QUIET)
    assert result.to_latex().count("omits the time for which jobs were suspended") == 1


@pytest.mark.long
def test_command_prints_the_total_wait(tmp_path):
    JOBS.to_csv(tmp_path / "jobs.csv", index=False)
    options = ["--queue", "srtf", "--processors", "1", "--no-report", "--out", str(tmp_path / "out")]
    output = CliRunner().invoke(app, ["replay", str(tmp_path / "jobs.csv"), *options]).output
    assert [line.split()[-1] for line in output.splitlines() if "mean total wait" in line] == ["20s"]
    assert "mean first-start wait" not in output


def simulation(seed=0):
    return k8slab.Simulation(CLUSTER, [PODS, sim.Deployment("web", {"cpu": 1})], policy=POLICY, seed=seed)


RESULTS = {
    "placement": lambda: k8slab.schedule(CLUSTER, PODS, POLICY),
    "comparison": lambda: k8slab.compare(CLUSTER, PODS, [POLICY], seeds=1, **QUIET),
    "run": lambda: simulation().run("1m"),
    "counterfactual": lambda: simulation().run("1m").counterfactual("best-fit", **QUIET),
    "backtest": lambda: k8slab.backtest(
        simulation(), [sim.HorizontalAutoscaler("web", max_replicas=2)], until="1m", seeds=1, **QUIET
    ),
    "sweep": lambda: k8slab.sweep(lambda size, seed: simulation(seed).run("1m"), {"size": [1, 2]}, seeds=1, **QUIET),
    "replay": lambda: k8slab.replay(load_trace(JOBS), CLUSTER, policy=POLICY, **QUIET),
}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", RESULTS)
def test_warning_reaches_the_latex_once_also_after_saving(kind, tmp_path, undrawn):
    result = RESULTS[kind]()
    result.save(tmp_path / "result")
    for latex in (result.to_latex(), k8slab.load(tmp_path / "result").to_latex()):
        assert latex.count("the weight has no effect") == 1


def test_note_omits_bookkeeping_and_repeats():
    notices = [Notice("skipped-columns", "Skipped x"), Notice("any-new-code", "Doubt this"), Notice("other", "Known.")]
    assert with_cautions("Known.", cautions_in(notices)) == "Known. Warning: Doubt this."


def test_option_keeps_its_two_hyphens():
    assert escape("--gpus") == "-{}-gpus"

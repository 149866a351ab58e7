"""Every kind of experiment keeps a warm-up, and marks the waits of a growing backlog."""

import re

import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Elasticity
from k8slab.analysis.reports import page
from k8slab.cli import app
from k8slab.errors import InputError
from k8slab.experiments.jobs.comparison import QueueComparison
from k8slab.experiments.result_hash import has_recorded_hash, result_entry
from tests.support.simulation.mmc_queue import NODE, queue

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
STATED = "warm-up of 1h"


def trace(load, count=400):
    rng = np.random.default_rng(0)
    submit_s = rng.exponential(25 / load, count).cumsum()
    table = {"job": np.arange(count).astype(str), "submit_s": submit_s, "duration_s": rng.exponential(100, count) + 1}
    return k8slab.datasets.load_trace(pd.DataFrame(table | {"cpu": 1}))


def is_shaded(ax):
    return any(patch.get_gid() == "warm-up" for patch in ax.patches)


def texts_of(ax):
    figure = ax.figure
    figure.canvas.draw()
    texts = [text.get_text() for text in figure.findobj(plt.Text) if text.get_visible()]
    plt.close(figure)
    return texts


def service(**settings):
    load = pd.Series([1, 3.5, 1, 2], index=[0, 1200, 3000, 6000])
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=load, startup="2m")
    return k8slab.Simulation(NODE, web, autoscalers=[sim.HorizontalAutoscaler("web", 1, 8)], **settings)


def test_command_and_scenario_set_the_warmup(tmp_path):
    scenario = tmp_path / "scenario.toml"
    scenario.write_text(
        'until = "2h"\nwarmup = "1h"\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = {cpu = 1}\n'
    )
    for name, options, hours in ("file", [], 1), ("option", ["--warmup", "90m"], 0.5), ("off", ["--warmup", "0"], 2):
        result = CliRunner().invoke(app, ["simulate", str(scenario), *options, "--out", str(tmp_path / name)])
        assert result.exit_code == 0, result.output
        assert k8slab.load(tmp_path / name).metrics["replica_hours"][0] == hours
    assert STATED in (tmp_path / "file" / "report.html").read_text("utf-8")
    assert CliRunner().invoke(app, ["simulate", str(scenario), "--warmup", "2h"]).exit_code != 0


def test_replay_has_the_metrics_of_a_simulation_with_its_warmup(tmp_path):
    cluster, jobs = trace(0.9).pool(processors=4)
    result = k8slab.replay(jobs, cluster, ["fcfs", "sjf"], warmup="1h", **QUIET)
    alone = k8slab.Simulation(cluster, jobs, queue="sjf", warmup="1h").run("completion", progress=False)
    assert result.runs["sjf"].metrics == alone.metrics
    assert result.metrics["sjf"]["cpu_utilization"] == alone.metrics["cpu_utilization"]
    assert "warmup" not in result.manifest()
    whole = k8slab.replay(jobs, cluster, ["fcfs", "sjf"], **QUIET)
    assert QueueComparison(whole.runs, "1h").frame.equals(result.frame)
    result.save(tmp_path)
    for shown in result, k8slab.load(tmp_path):
        assert STATED in shown.text
        assert "warm-up" in shown.methods()
        assert is_shaded(shown.runs["sjf"].plot.tenant_shares())


def test_jobs_that_never_start_count_apart_if_they_arrive_in_the_warmup():
    def short_only(jobs, capacity):
        return {job: 1 for job in jobs if job.duration_s < 500}

    table = {"job": list("abcd"), "submit_s": [0, 0, 200, 200], "duration_s": [900, 900, 900, 60], "cpu": 1}
    jobs = k8slab.datasets.load_trace(pd.DataFrame(table))
    starving = k8slab.QueuePolicy(allocate=short_only)
    (metrics,) = k8slab.replay(jobs, queues=[starving], processors=4, warmup=100, **QUIET).metrics.values()
    assert (metrics["jobs_stranded"][0], metrics["warmup_jobs_unfinished"][0]) == (1, 2)
    (metrics,) = k8slab.replay(jobs, queues=[starving], processors=4, warmup=100, until=1000, **QUIET).metrics.values()
    assert metrics["unstarted_wait_max"][0] == 800


def test_stored_hashes_of_suites_do_not_cover_the_backlog():
    stored = pd.DataFrame({"exact": [True], "wait_mean": 5.0})
    entry = result_entry(stored)
    for recorded in entry, {"sha256": entry["sha256"]}:  # Earlier releases wrote no version.
        assert has_recorded_hash(recorded, stored.assign(backlog_grows=1))
        assert not has_recorded_hash(recorded, stored.assign(wait_mean=6.0))


def test_backtest_leaves_the_warmup_out_of_its_own_columns(tmp_path):
    run = service(warmup="1h").run("2h", progress=False)
    variants = {str(target): sim.HorizontalAutoscaler("web", 1, 8, target=target) for target in (50, 90)}
    result = k8slab.backtest(run, variants, seeds=1, **QUIET)
    whole = k8slab.backtest(service(), variants, seeds=1, until="2h", **QUIET)
    assert (result.frame["node_hours"].tolist(), whole.frame["node_hours"].tolist()) == ([1, 1], [2, 2])
    assert result.frame["slo_missed"][0] == 0 < whole.frame["slo_missed"][0]
    result.save(tmp_path)
    for shown in result, k8slab.load(tmp_path):
        assert STATED in shown.text
        assert STATED in shown.methods()
        assert is_shaded(shown.plot.timeline())
    assert not is_shaded(whole.plot.timeline())


def test_counterfactual_and_sweep_keep_the_warmup():
    run = queue(0.9, warmup="1h").run("3h", progress=False)
    result = run.counterfactual(policy="best-fit", seeds=2, **QUIET)
    assert result.other.metrics["pods_arrived"] == run.metrics["pods_arrived"]
    assert STATED in result.methods()
    assert STATED in result.explore().title
    swept = k8slab.sweep(lambda load, seed: queue(load, warmup="1h", seed=seed).run("3h"), {"load": [0.9]}, 1, **QUIET)
    assert swept.frame["pods_arrived"].item() == run.metrics["pods_arrived"][0]
    assert STATED in swept.methods()


def test_every_plot_over_time_shades_the_warmup(tmp_path, monkeypatch):
    drawn = []
    save = page._save_svg

    def record(figure, *args):
        from_start = [ax for ax in figure.axes if "Simulated time" in ax.get_xlabel() and ax.get_xlim()[0] <= 0]
        drawn.extend((ax.get_title("left"), is_shaded(ax)) for ax in from_start)
        return save(figure, *args)

    monkeypatch.setattr(page, "_save_svg", record)
    settings = {"faults": [sim.NodeFailures(mtbf="1h", repair="5m")], "store": sim.Store(), "warmup": "1h"}
    run = service(reporters=[Elasticity("web")], **settings).run("3h", progress=False)
    run.to_html(tmp_path / "service.html")
    k8slab.replay(trace(0.9), queues=["fcfs"], processors=4, warmup="1h", **QUIET).to_html(tmp_path / "replay.html")
    assert len(drawn) >= 6
    assert [title for title, has_shade in drawn if not has_shade] == []


def test_explorer_has_the_warmup(tmp_path):
    path = queue(0.5, warmup="1h").run("2h", progress=False).explore().to_html(tmp_path / "explorer.html")
    assert STATED in path.read_text("utf-8")


def test_service_needs_no_arrivals_unless_it_has_a_trace():
    def run(arrival_s):
        pods = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi", "arrival_s": arrival_s})
        return k8slab.Simulation(NODE, [pods, sim.Deployment("web", {"cpu": 1})], warmup="1h").run("2h")

    assert run(0).metrics["running_mean"][0] == 2
    with pytest.raises(InputError, match="leaves no arrivals: the last is at 1m"):
        run(60)


def test_run_that_is_interrupted_in_its_warmup_has_empty_metrics():
    simulation = k8slab.Simulation(*trace(0.9).pool(processors=4), queue="fcfs", warmup="1h")
    stepped = simulation.start("3h", progress=False).advance("30m")
    run = k8slab.Run(simulation, stepped._world, 0.0, interrupted=True)
    assert run.metrics["jobs_submitted"][0] == run.metrics["pods_arrived"][0] == 0
    assert "interrupted" in run.text


def test_tables_and_plots_of_a_sweep_mark_the_variants_that_fall_behind():
    def study(load, seed):
        return queue(load, seed=seed).run("8h", progress=False)

    result = k8slab.sweep(study, {"load": [0.5, 0.7, 1.5]}, seeds=6, metric="pending_mean", **QUIET)
    assert not re.search(r"\d %\)|-fold", result.text)
    assert [cell.endswith("(*)") for cell in result.table("pending_mean").iloc[:, 1]] == [False, False, True]
    assert "(*)" not in result.table("running_mean").to_string()
    assert "the backlog grows" in result.to_latex()
    plot = result.plot
    for draw in plot, plot.means, plot.differences, plot.line, plot.cdf, lambda: plot.tradeoff(y="running_mean"):
        marked = [text for text in texts_of(draw()) if "†" in text]
        assert any("backlog" in text for text in marked)
        assert any("backlog" not in text for text in marked)
    assert not any("backlog" in text for text in texts_of(plot.means("running_mean")))


def test_run_and_replay_mark_the_waits_of_a_growing_backlog():
    result = k8slab.replay(trace(1.6), queues=["fcfs", "sjf"], processors=4, **QUIET)
    assert re.search(r"backlog grew with fcfs \(from .*\) and sjf \(from ", result.text)
    assert not re.search(r"\d % (lower|higher)", result.text)
    assert any("backlog" in text for text in texts_of(result.plot.cdf()))
    run = result.runs["fcfs"]
    assert [cell.endswith("(*)") for cell in run.table(["jct_mean", "makespan"]).iloc[:, 1]] == [True, False]
    steady = k8slab.replay(trace(0.6), queues=["fcfs"], processors=4, **QUIET).runs["fcfs"]
    assert "(*)" not in steady.table().to_string()

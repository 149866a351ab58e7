"""Notebook views and reports of simulations name things as users know them."""

import re
from functools import partial

import pytest

import k8slab
from k8slab import QueuePolicy, Simulation
from k8slab.application.jobs.queue_policy import QUEUES
from k8slab.datasets import load_trace
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load, WorkloadUpdate
from k8slab.units import format_duration


def test_simulation_view_lists_inputs_and_escapes_names():
    cluster, web = k8slab.Cluster.synthetic(3), Deployment("web", {"cpu": 1})
    queue = QueuePolicy(lambda job: job.submit_s, name="<b>")
    parts = [web, k8slab.Workload.synthetic(2)]
    view = Simulation(cluster, parts, autoscalers=[HorizontalAutoscaler("web")], queue=queue, seed=7)._repr_html_()
    for text in ("3 nodes", "Deployment", "HorizontalAutoscaler", "kube-default", "name: &lt;b&gt;<", ">7<"):
        assert text in view
    assert "load factor" not in view


def test_inputs_include_updates():
    updates = [WorkloadUpdate("web", at="1m", restart=True)]
    simulation = Simulation(k8slab.Cluster.synthetic(3), Deployment("web", {"cpu": 1}), updates=updates)
    assert "restart: yes" in simulation._repr_html_()
    assert "WorkloadUpdate" in [row["kind"] for row in simulation.run("2m").input_summary.rows]


@pytest.mark.long
def test_run_on_a_pool_of_gpus_reports_its_gpus_and_its_queue(tmp_path, monkeypatch):
    monkeypatch.setattr("k8slab.analysis.runtime.sections.embed_plot", lambda *_: {"alt": "", "src": ""})
    (tmp_path / "t.csv").write_text("submit,duration,cpu,gpus\n0,20,1,4\n0,20,1,4\n0,20,1,4\n")
    simulation = Simulation(*load_trace(tmp_path / "t.csv").pool(gpus=4), queue="sjf", load_factor=2)
    simulation.run("completion").save(tmp_path / "run")
    run = k8slab.load(tmp_path / "run")
    assert "requested 100.0 % of the allocatable GPU" in run.answer()
    assert "the queue policy sjf, a load factor of 2 and seed 0" in run.methods()
    page = run.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert "No node was ready" not in page
    assert ">sjf<" in page
    assert sum(20 <= tick <= 40 for tick in run.plot.pending().get_xticks()) > 1


def test_queue_view_explains_the_orders():
    assert "attained GPU time" in QUEUES["tiresias"]._repr_html_()
    view = QUEUES["easy-sjbf"]._repr_html_()
    for text in ("easy-sjbf", "by arrival", "will not delay", "from the shortest estimate"):
        assert text in view
    for order in (lambda job: job.submit_s, partial(getattr, "submit_s")):
        assert "a custom function" in QueuePolicy(order)._repr_html_()


def test_trace_view_summarizes_the_jobs(tmp_path):
    path = tmp_path / "jobs.csv"
    path.write_text("job,submit_s,duration_s,pods,cpu,memory\na,0,60,1,1,1Gi\nb,174600,180,3,1,1Gi\n")
    view = load_trace(path)._repr_html_()
    for text in ("Trace: 2 jobs", ">2d 0h 30m<", "median 2m, maximum 3m", "median 2, maximum 3", "jobs.csv"):
        assert text in view


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_report_and_views_show_no_metric_keys(tmp_path, monkeypatch):
    monkeypatch.setattr("k8slab.experiments.runtime.report._sections", lambda run: [])
    web = Deployment("web", {"cpu": 1}, load=Load(cpu=9))
    run = Simulation(k8slab.Cluster.synthetic(3), web, autoscalers=[HorizontalAutoscaler("web")]).run("10m")
    against = run.counterfactual(autoscalers=[], progress=False)
    page = run.to_html(tmp_path / "report.html", against=against).read_text(encoding="utf-8")
    assert run.metrics["scaling_told"][0] > 0
    assert "pod autoscaler events" in page
    for text in (
        page.partition('<details class="manifest">')[0],
        run._repr_html_(),
        against._repr_html_(),
        run.to_latex(),
    ):
        assert not re.search(r"told|pending_|_mean", text)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(174_600, "2d 0h 30m"), (172_799, "2d"), (86_399, "23h 59m 59s"), (3_650, "1h 0m 50s"), (-90_060, "-1d 1h 1m")],
)
def test_durations_keep_three_units(seconds, text):
    assert format_duration(seconds * 10**9) == text

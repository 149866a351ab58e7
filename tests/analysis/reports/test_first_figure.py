"""The figure with which a report opens, the code that exports it, and the lists of plots."""

import base64
import html
import inspect
import re

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Elasticity, Energy, ResponseTime, Traffic
from k8slab.analysis.raft.plots import LabPlots
from k8slab.analysis.reports.page import svg
from k8slab.experiments.suites.plots import SuitePlots
from k8slab.experiments.suites.result import SuiteComparison
from k8slab.experiments.suites.scaling_plots import SuiteBacktestPlots
from k8slab.experiments.suites.scaling_result import SuiteBacktest
from k8slab.simulation.raft.run import LabRun

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
SPOT = {"label:karpenter.sh/capacity-type": "spot"}
NODES = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 4, "memory": "16Gi", **SPOT})
PODS = k8slab.Workload.from_frame({"count": [4], "cpu": 1, "memory": "9Gi", "duration_s": 100})


def served(replicas=2, seed=0, load=1, **settings):
    parts = [sim.Deployment(name, {"cpu": 1}, replicas=replicas, load=sim.Load(cpu=load)) for name in ("web", "db")]
    return k8slab.Simulation(NODES, parts, seed=seed, **settings).run("10m", progress=False)


def with_capacity(**settings):
    return served(faults=[sim.SpotCapacity(pd.DataFrame({"time": [0, 300, 600], "available": [5, 2, 2]}))], **settings)


def backtest():
    variants = {f"target {target}": sim.HorizontalAutoscaler("web", 2, 8, target=target) for target in (30, 200)}
    return k8slab.backtest(served(load=3), variants, seeds=2, **QUIET)


RESULTS = {
    "response time": lambda: served(
        reporters=[
            ResponseTime("db", "1ms", "1s", threads=1, sigma=0, balancer="random", name="db_response_time"),
            ResponseTime("web", "100ms", "200ms", threads=1, sigma=0, balancer="random"),
        ]
    ),
    "elasticity": lambda: served(reporters=[Elasticity("web")]),
    "energy": lambda: served(reporters=[Energy({"node_type": ["*"], "idle_watts": 100, "max_watts": 200})]),
    "traffic": lambda: served(
        reporters=[Traffic(pd.DataFrame({"source": ["web"], "destination": "db", "bytes_per_s": 1e6}))]
    ),
    "spot capacity": with_capacity,
    "placement": lambda: k8slab.schedule(NODES, PODS),
    "comparison": lambda: k8slab.compare(NODES, PODS, ["least-allocated", "first-fit"], 2, **QUIET),
    "replay": lambda: k8slab.replay(PODS, NODES, ["fcfs", "sjf"], **QUIET),
    "backtest": backtest,
    "sweep": lambda: k8slab.sweep(served, {"replicas": [1, 4]}, 2, **QUIET),
    "counterfactual": lambda: served(load=3).counterfactual(autoscalers=[sim.HorizontalAutoscaler("web")], **QUIET),
}


def first_figure(page):
    return base64.b64decode(re.search(r'<figure><img alt=".*?" src="data:image/svg\+xml;base64,(.*?)"', page)[1])


def labels_of(figure):
    """Return the texts of an SVG that have letters, because the ticks depend on its size."""
    return {text for text in re.findall(r"<!-- (.*?) -->", figure.decode()) if re.search("[a-z]{3}", text)}


@pytest.mark.parametrize("kind", RESULTS)
def test_code_in_a_report_exports_the_figure_that_it_shows(kind, tmp_path):
    result = RESULTS[kind]()
    result.save(tmp_path / "saved")
    page = result.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    call = re.search(r'save_figure\((result\..*\)), "figure.pdf"', html.unescape(page))[1]
    with_axes = call.removesuffix(")") + ("ax=ax)" if call.endswith("()") else ", ax=ax)")
    exported = svg(lambda ax: eval(with_axes, {"result": k8slab.load(tmp_path / "saved"), "ax": ax}), 4)
    assert labels_of(exported) == labels_of(first_figure(page))


@pytest.mark.parametrize(("warmup", "available", "held"), [(None, "3.5", "2.7"), ("8m", "2", "2")])
def test_run_with_a_spot_capacity_leads_with_it(warmup, available, held):
    # The third node gets its warning at 5m, and is terminated at 7m.
    run = with_capacity(warmup=warmup)
    assert re.findall(r"\d[\d.]*", run.text.split(". ")[0]) == [available, held]
    assert "spot capacity" in run.plot().get_legend_handles_labels()[1]


def test_help_on_the_attribute_plot_lists_all_plots():
    """Shift-Tab shows the docstring of a property, and not that of its value."""
    results = [RESULTS[kind]() for kind in ("energy", "placement", "comparison", "replay", "backtest", "sweep")]
    namespaces = {type(result): result.plot for result in results}
    namespaces |= {LabRun: LabPlots, SuiteComparison: SuitePlots, SuiteBacktest: SuiteBacktestPlots}
    for kind, plots in namespaces.items():
        names = {name for name in dir(plots) if not name.startswith("_")}
        assert names
        assert names <= set(re.findall(r"`(\w+)`", inspect.getdoc(kind.plot))), kind

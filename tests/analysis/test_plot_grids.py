"""Plots that share a figure stay out of each other's way."""

import inspect
from functools import cache, partial
from itertools import combinations, product

import matplotlib.pyplot as plt
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import plots
from k8slab.analysis.fgd import gpu
from k8slab.analysis.runtime.run_plots import RunPlots


def small_placement():
    return k8slab.schedule(k8slab.Cluster.synthetic(8, seed=1), k8slab.Workload.synthetic(60, seed=1))


@pytest.fixture(autouse=True)
def _close_figures():
    yield
    plt.close("all")


@cache
def run_plots():
    scaler = sim.ClusterAutoscaler(groups=[{"name": "general", "instance_type": "general-16", "initial": 3}])
    stream = sim.PodStream("batch", k8slab.Workload.synthetic(20), sim.Poisson("20s"), sim.Exponential("10m"))
    faults = [sim.NodeFailures(mtbf="2h", repair="5m")]
    simulation = k8slab.Simulation(sim.cluster_of(scaler.groups), stream, autoscalers=[scaler], faults=faults)
    plot = simulation.replaced(store=sim.Store()).run("1h").plot
    backtest = k8slab.backtest(simulation, [scaler, sim.Karpenter()], until="20m", seeds=range(2), workers=1)
    names = "timeline utilization pending failures detectors node_groups cost store cdf gantt tenant_shares"
    return [*(getattr(plot, name) for name in names.split()), backtest.plot.pareto]


@cache
def placement_plots():
    cluster, workload = k8slab.Cluster.synthetic(20, seed=1), k8slab.Workload.synthetic(400, seed=1)
    placement = k8slab.schedule(cluster, workload)
    comparison = k8slab.compare(cluster, workload, seeds=range(2), workers=1)
    grid = {"nodes": [10, 20], "policy": ["kube-default", "best-fit"]}
    sweep = k8slab.sweep(
        lambda nodes, policy, seed: k8slab.schedule(k8slab.Cluster.synthetic(nodes, seed=seed), workload, policy),
        grid,
        seeds=2,
        workers=1,
    )
    lab = k8slab.RaftLab(3, seed=1).run()
    return [
        placement.plot.packing,
        placement.plot.heatmap,
        placement.plot.utilization,
        placement.plot.stranding,
        comparison.plot.allocation,
        comparison.plot.policies,
        comparison.plot.stranding,
        comparison.plot.means,
        sweep.plot.line,
        sweep.plot.heatmap,
        placement.explain(workload.names[5]).plot,
        lab.plot.timeline,
    ]


@cache
def other_plots():
    request = raft.Request(800 * raft.MS, client=1, kind="put", key="x", value=7)
    lab = k8slab.RaftLab(3, seed=1).run(request, raft.Crash(900 * raft.MS, raft.LEADER, down_ns=500 * raft.MS))
    packing = k8slab.pack(k8slab.Workload.synthetic(40, seed=1), {"cpu": 64, "memory": "512Gi"})
    answer = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot()).add_nodes(1)
    cluster, workload = k8slab.datasets.openb()
    placement = k8slab.schedule(cluster, workload, "best-fit")
    both = {"best-fit": placement}
    return [
        lab.plot.log,
        lab.plot.latency,
        packing.plot,
        answer.plot,
        partial(gpu.gpu_curve, both),
        partial(gpu.class_bars, both),
        partial(gpu.failure_bars, placement),
        packing.plot,
    ]


def overlaps(figure):
    """Return the panels that leave the figure or touch each other, and the texts that collide within a panel."""
    figure.canvas.draw()
    bars = [ax for ax in figure.axes if ax.get_label() == "<colorbar>"]
    panels = [(ax.get_title(loc="left"), ax.get_tightbbox()) for ax in figure.axes if ax not in bars]
    page = figure.bbox.padded(1)
    found = [(name, "the edge") for name, box in panels if not all(page.contains(*point) for point in box.corners())]
    groups = [panels]
    for ax in (ax for ax in figure.axes if ax not in bars):
        ticks = [tick.label1 for axis in (ax.xaxis, ax.yaxis) for tick in axis._update_ticks()]
        outside = [text for text in ax.texts if not text.get_window_extent().overlaps(ax.bbox)]
        texts = [text for text in (ax._left_title, ax.xaxis.label, ax.yaxis.label, *outside, *ticks) if text.get_text()]
        boxes = [(text.get_text(), text.get_window_extent()) for text in texts]
        boxes += [("legend", ax.get_legend().get_window_extent())] if ax.get_legend() else []
        groups.append(boxes + [("color bar", bar.get_tightbbox()) for bar in bars])
    pairs = (pair for group in groups for pair in combinations(group, 2))
    return found + [(a, b) for (a, first), (b, second) in pairs if first.padded(-1).overlaps(second.padded(-1))]


def grid_of(draws, **options):
    figure, axes = plt.subplots(2, 2, **options)
    for draw, ax in zip(draws, axes.flat, strict=True):
        draw(ax=ax)
    return figure


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"figsize": (8, 6)}], ids=str)
@pytest.mark.parametrize(
    ("kind", "first"), [*product([run_plots, placement_plots], [0, 4, 8]), (other_plots, 0), (other_plots, 4)]
)
def test_plots_in_a_grid_do_not_overlap(kind, first, options):
    assert overlaps(grid_of(kind()[first : first + 4], **options)) == []


@pytest.mark.long
def test_default_grid_is_enlarged_and_a_chosen_size_is_kept():
    plot = small_placement().plot
    draws = [plot.packing, plot.heatmap, plot.utilization, plot.stranding]
    figure = grid_of(draws)
    assert (overlaps(figure), figure.get_figwidth()) == ([], 12)
    assert grid_of(draws, figsize=(9, 7)).get_figwidth() == 9


@pytest.mark.long
def test_callers_layout_takes_precedence():
    figure, (left, right) = plt.subplots(1, 2)
    small_placement().plot.heatmap(left)
    figure.subplots_adjust(left=0.3)
    small_placement().plot.packing(ax=right)
    figure.canvas.draw()
    assert figure.subplotpars.left == 0.3
    figure.tight_layout()
    assert figure.subplotpars.left < 0.3
    figure, (ax, _) = plt.subplots(1, 2, gridspec_kw={"wspace": 0.5})
    small_placement().plot.packing(ax=ax)
    assert (figure.get_layout_engine(), figure.get_figwidth()) == (None, 6.4)


@pytest.mark.parametrize("namespace", [RunPlots, plots.PlacementPlots, plots.ComparisonPlots])
def test_plot_methods_document_exactly_their_parameters(namespace):
    for name in (name for name in vars(namespace) if name[0] != "_"):
        method = getattr(namespace(None), name)
        listed = inspect.getdoc(method).partition("Parameters\n----------\n")[2].partition("\n\n")[0]
        documented = [line.partition(" :")[0] for line in listed.splitlines() if line[0] != " "]
        assert documented == list(inspect.signature(method).parameters), name

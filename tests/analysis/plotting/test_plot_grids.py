"""Plots that share a figure stay out of each other's way."""

import inspect
from itertools import combinations, product

import matplotlib.pyplot as plt
import pytest

import k8slab
from k8slab.analysis.runtime.plots.run_plots import RunPlots
from k8slab.experiments.scheduling.output import plots
from tests.support.plots import other_plots, placement_plots, run_plots


def small_placement():
    return k8slab.schedule(k8slab.Cluster.synthetic(8, seed=1), k8slab.Workload.synthetic(60, seed=1))


@pytest.fixture(autouse=True)
def _close_figures():
    yield
    plt.close("all")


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
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("options", [{}, pytest.param({"figsize": (8, 6)}, marks=pytest.mark.release)], ids=str)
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

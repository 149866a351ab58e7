"""Plots are readable at the width of a column, and on a dark background."""

from itertools import pairwise

import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
import pytest
from matplotlib.colors import to_rgb

import k8slab
from k8slab.analysis import style
from k8slab.analysis.plotting.figure_export import WIDTHS, _fit
from k8slab.analysis.reports import page
from tests.support.plots import clipped, drawn_texts, other_plots, placement_plots, run_plots
from tests.support.scheduling.comparisons import comparison_with

LONG_NAME = "first-fit+spare_cpu(cores_per_gpu=12)"


@pytest.fixture(autouse=True)
def _close_figures():
    yield
    plt.close("all")


def at_column_width(ax, title=False):
    _fit(ax.figure, WIDTHS["column"], None, 8.0, title)
    ax.figure.draw_without_rendering()
    return ax


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", [run_plots, placement_plots, other_plots])
def test_no_text_is_clipped_at_column_width_or_dark_on_a_dark_background(kind):
    for draw in kind():
        with plt.style.context("dark_background"):
            ax = at_column_width(draw(), title=True)
        # Texts inside the axes can be on a light bar or cell.
        outside = [text for text in drawn_texts(ax.figure) if not text.get_window_extent().overlaps(ax.bbox)]
        assert [text.get_text() for text in outside if sum(to_rgb(text.get_color())) < 1.5] == [], draw
        assert clipped(ax.figure) == [], draw
        assert ax.bbox.width > 0.42 * ax.figure.bbox.width, draw
        plt.close("all")


@pytest.mark.long
def test_long_names_leave_the_width_to_the_data_and_intervals_show():
    shares = np.add.outer([-0.03, 0, 0.03], [95.9, 95.25, 94.4, 92.1]).ravel()
    names = [LONG_NAME, "fgd", "first-fit", "kube-default"]
    result = comparison_with(names, 3, gpu_allocated_percent=shares)
    ax = at_column_width(result.plot.policies("gpu_allocated_percent"))
    assert ax.bbox.width > 0.5 * ax.figure.bbox.width
    assert clipped(ax.figure) == []
    labels = ax.get_yticklabels()
    assert labels[0].get_text().replace("\n", "") == LONG_NAME
    assert not any(a.get_window_extent().overlaps(b.get_window_extent()) for a, b in pairwise(labels))
    _, *caps = ax.collections
    assert [cap.get_sizes()[0] ** 0.5 > 2 * ax.lines[0].get_markersize() for cap in caps] == [True, True]


def test_reports_are_dark_on_white_in_any_style():
    def draw(ax):
        style.finish(ax, "title", "x", "y")

    with plt.style.context("dark_background"):
        dark = page.svg(draw, 1.0)
    assert dark == page.svg(draw, 1.0)


@pytest.mark.long
def test_gantt_charts_of_the_same_jobs_have_one_time_axis():
    jobs = pd.DataFrame({"job": list("abc"), "submit": 0, "duration": 100, "cpu": 4})
    trace = k8slab.datasets.load_trace(jobs)
    clusters = [k8slab.Cluster.from_frame({"node": ["n"], "cpu": [cpu], "memory": ["1Gi"]}) for cpu in (12, 4)]
    short, long = (k8slab.replay(trace, cluster, ["fcfs"]).runs["fcfs"] for cluster in clusters)
    _, (left, right) = plt.subplots(1, 2)
    short.plot.gantt(ax=left)
    long.plot.gantt(ax=right)
    assert left.get_xlim() == right.get_xlim()
    assert left.get_xlim()[1] >= 300
    assert left.get_xlabel() == right.get_xlabel() == "Simulated time (s)"
    first, second = (run.plot.gantt(until="10m") for run in (short, long))
    assert first.get_xlim() == second.get_xlim() == pytest.approx((-0.1, 10.1))
    with pytest.raises(k8slab.errors.InputError, match="expected a time after the first job"):
        short.plot.gantt(until=0)

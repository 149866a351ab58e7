"""The axes of a plot accept ordinary matplotlib edits. CI tries each edit on a few plots, and a release on all."""

from itertools import combinations

import matplotlib.pyplot as plt
import numpy as np
import pytest
from matplotlib.colors import to_hex, to_rgba_array
from matplotlib.ticker import FixedLocator, NullLocator

import k8slab
from k8slab.analysis import style
from k8slab.analysis.plotting.figure_export import _fit
from k8slab.analysis.plotting.plot_titles import titles_of
from k8slab.analysis.reports import page
from tests.support.named_plots import FEW, NAMES, POLICIES, inputs, plot_of, result, sweep
from tests.support.plots import clipped, drawn_texts

pytestmark = [
    pytest.mark.long,
    pytest.mark.compiled,
    pytest.mark.filterwarnings("ignore:With 3 seeds", "ignore:There is no tuned HPA"),
]

IN_CI = ("sweep.line", "comparison.allocation", "run.timeline")
CYCLE = ["#aa0011", "#11aa00", "#0011aa", "#aa11aa", "#11aaaa", "#aaaa11", "#552200"]
# Their colors mean amounts or roles.
OWN_COLORS = ("placement.packing", "placement.heatmap", "sweep.heatmap", "raft.timeline")
# The symbols of their legends are not on the axes.
OWN_SYMBOLS = ("placement.packing", "run.gantt", "raft.log", "raft.timeline", "question.plot")
SEVERAL_PANELS = ("run.autoscaling", "run.recommendations", "backtest.elasticity", "orchestrator.timeline")
LONG_NAMES = [f"Fragmentation-aware best fit with gang scheduling, {end} lookahead" for end in ("no", "short", "full")]


def each_plot(*in_ci, among=NAMES, without=()):
    marks = {name: () if name in IN_CI + in_ci else pytest.mark.release for name in among if name not in without}
    return pytest.mark.parametrize("name", [pytest.param(name, marks=mark) for name, mark in marks.items()])


def draw(name):
    return plot_of(name)().figure.axes[0]


def colors(artist):
    getters = [getattr(artist, f"get_{name}", list) for name in ("facecolor", "edgecolor", "color")]
    return [to_hex(rgba) for get in getters for rgba in to_rgba_array(get()) if rgba[3]]


def legend_of(ax):
    return ax.get_legend() or ax.figure.legends[0]


def entries(legend):
    return [(text.get_text(), colors(one)[0]) for text, one in zip(legend.texts, legend.legend_handles, strict=True)]


def overlap(texts):
    boxes = [text.get_window_extent().padded(-1) for text in texts if text.get_text()]
    return any(first.overlaps(second) for first, second in combinations(boxes, 2))


def headings(ax):
    return [*titles_of(ax), *(text for text in ax.texts if text.get_gid() == style.SUBTITLE)]


@each_plot("question.plot")
def test_own_title_replaces_that_of_the_plot(name):
    for text, place in ("Mine", None), ("", None), ("Mine", "left"):
        ax = draw(name)
        assert ax.get_title("left")
        ax.set_title(text, loc=place)
        assert ax.get_title("left") + ax.get_title() == text
        assert not overlap(headings(ax))


def test_title_stays_until_the_user_sets_one_in_any_way():
    ax = draw("sweep.line")
    ax.title.set_fontsize(20)
    ax.set_title("(a)", loc="right")
    ax.figure.draw_without_rendering()
    assert ax.get_title("left") == "Delay by load"
    assert not overlap(headings(ax))
    ax.title.set_text("Mine")
    assert not ax.get_title("left")
    ax = plot_of("sweep.line")(ax=plt.figure().add_subplot(title=r"$\rho$"))
    assert (ax.get_title("left"), ax.get_title(), ax.title.get_parse_math()) == ("", r"$\rho$", True)


@each_plot("run.pending", "run.store", "raft.latency")
def test_every_axis_of_numbers_has_two_labels(name):
    for ax in draw(name).figure.axes:
        for axis in ax.xaxis, ax.yaxis:
            has_names = isinstance(axis.get_major_locator(), FixedLocator | NullLocator)
            assert has_names or len(axis._update_ticks()) >= 2


@each_plot()
def test_labels_and_logarithmic_ticks_are_formulas(name):
    ax = draw(name)
    ax.set(xlabel=r"Load $\rho$", ylabel=r"Rate $\mu$")
    for scale, axis in ("xscale", ax.xaxis), ("yscale", ax.yaxis):
        if axis.get_data_interval().max() > 0 and not axis.get_inverted():
            ax.set(**{scale: "log"})
    assert {text.get_parse_math() for text in drawn_texts(ax.figure) if "$" in text.get_text()} == {True}


@each_plot(
    among=[
        *(f"run.{name}" for name in ("timeline", "autoscaling", "cost", "elasticity", "failures", "node_groups")),
        *("run.recommendations", "run.utilization", "backtest.timeline", "load_suite.replicas", "ablation.plot"),
        *("placement.packing", "orchestrator.timeline"),
    ]
)
def test_axis_starts_at_zero_and_follows_a_logarithmic_scale(name):
    ax = draw(name)
    assert ax.get_ylim()[0] == 0
    ax.set_yscale("log")
    assert 0.05 <= ax.get_ylim()[0] / ax.dataLim.minposy <= 1.001


def test_two_results_on_one_axes_follow_the_scale_and_the_cycle():
    with plt.rc_context({"axes.prop_cycle": plt.cycler(color=CYCLE)}):
        ax = plot_of("run.cost")(ax=draw("run.cost"))
    assert [color for _, color in entries(ax.get_legend())] == CYCLE[:2]
    ax.set_yscale("log")
    assert ax.get_ylim()[0] > 0.01


def test_durations_keep_their_unit_on_a_logarithmic_axis():
    ax, renamed = draw("replay.cdf"), draw("replay.cdf")
    ax.set_xlim(auto=True, right=1e5)
    assert ax.get_xlabel() == "Job completion time"
    ax.set_xscale("log")
    renamed.set(xlabel="Mine", xscale="log")
    assert (ax.get_xlabel(), renamed.get_xlabel()) == ("Job completion time (s)", "Mine")


@each_plot("run.recoveries", "run.node_groups", without=OWN_SYMBOLS)
def test_new_legend_has_the_same_entries_in_the_same_order(name):
    for ax in draw(name).figure.axes:
        if ax.get_legend() is None:
            assert ax.get_legend_handles_labels()[1] in ([], ["target", "bounds"])
            continue
        before = entries(ax.get_legend())
        assert entries(ax.legend(loc="lower left")) == before
        assert entries(ax.legend([label for label, _ in before])) == before


@each_plot()
def test_texts_follow_the_font_size(name):
    def smallest():
        return min(text.get_fontsize() for text in drawn_texts(draw(name).figure))

    usual = smallest()
    with plt.rc_context({"font.size": 16}):
        assert smallest() >= 1.4 * usual


def test_texts_follow_their_own_settings():
    with plt.rc_context({"axes.labelsize": 7, "xtick.labelsize": 6, "legend.fontsize": "large"}):
        ax = draw("sweep.line")
    texts = ax.xaxis.label, ax.get_xticklabels()[0], ax.get_yticklabels()[0], ax.get_legend().texts[0]
    assert [text.get_fontsize() for text in texts] == [7, 6, 9, 12]


@each_plot(without=OWN_COLORS)
def test_series_follow_the_color_cycle(name):
    with plt.rc_context({"axes.prop_cycle": plt.cycler(color=CYCLE)}):
        ax = draw(name)
    used = {color for artist in (*ax.lines, *ax.patches, *ax.collections) for color in colors(artist)}
    assert {color for color in used if not color[1:3] == color[3:5] == color[5:]} <= set(CYCLE)


@each_plot("sweep.means", without=SEVERAL_PANELS)
def test_plot_fits_the_axes_of_one_column(name):
    figure, ax = plt.subplots(figsize=(3.3, 2.5), layout="constrained")
    plot_of(name)(ax=ax)
    figure.draw_without_rendering()
    assert list(figure.get_size_inches()) == [3.3, 2.5]
    assert ax.get_position().width >= 0.5
    assert ax.get_position().height >= 0.25
    assert clipped(figure) == []


def test_report_ignores_all_settings():
    def picture():
        return page.svg(lambda ax: plot_of("sweep.line")(ax=ax), 3)

    with plt.style.context(["ggplot", {"font.family": "serif", "font.size": 16, "axes.xmargin": 0.3}]):
        styled = picture()
    assert styled == picture()


@pytest.mark.parametrize("place", ["center", "left"])
def test_export_keeps_the_subtitle_and_the_users_formulas(place):
    ax = draw("sweep.line")
    subtitle = ax.texts[0].get_text()
    title = ax.set_title(r"Delay $\tau$", loc=place)
    ax.get_legend().texts[0].set_text(r"$\alpha$")
    _fit(ax.figure, 3.33, None, 8, title=True)
    assert title.get_text().split() == ["Delay", r"$\tau$", *subtitle.split()]
    assert title.get_parse_math()
    assert legend_of(ax).texts[0].get_parse_math()


def test_name_that_is_no_formula_is_drawn_as_text(tmp_path):
    plot = sweep(["a", "a long name that has $x_$ in it"]).plot
    for method in plot.line, plot.means:
        ax = method(ax=plt.figure(figsize=(3.3, 2.5)).add_subplot())
        k8slab.save_figure(ax, tmp_path / "plot.svg", title=True)
        assert {text.get_parse_math() for text in drawn_texts(ax.figure) if "$x_$" in text.get_text()} == {False}


@each_plot(
    "sweep.cdf",
    "question.plot",
    among=["sweep.line", "sweep.cdf", "sweep.tradeoff", "question.plot", "comparison.allocation", "suite.profile"],
)
def test_policy_has_one_color_in_all_plots(name):
    found = entries(legend_of(draw(name)))
    for position, policy in enumerate(POLICIES):
        expected = style.FAINT if (name, position) == ("question.plot", 0) else style.COLORS[position]
        assert {color for label, color in found if policy in label} == {expected.lower()}


def test_allocation_curves_fill_the_axes_if_demand_exceeds_capacity():
    ax = k8slab.compare(*inputs(200), POLICIES, **FEW).plot.allocation(full=True)
    *curves, diagonal = (max(line.get_ydata()) for line in ax.lines)
    assert max(curves) <= ax.get_ylim()[1] < 110 < diagonal


@pytest.mark.parametrize(
    ("pattern", "first"),
    [
        ("n{}", "n0"),
        ("ip-10-0-11{}-204.eu-central-1.compute.internal", "ip-10-0-110…"),
        ("{}" + "x" * 40, "0" + "x" * 40),
    ],
)
def test_long_node_names_leave_room_for_the_bars(pattern, first):
    cluster = k8slab.Cluster.from_frame({"node": [*map(pattern.format, range(6))], "cpu": 16, "memory": "64Gi"})
    ax = k8slab.schedule(cluster, inputs(25)[1], "first-fit").plot.packing()
    ax.figure.draw_without_rendering()
    assert min(text.get_text() for text in ax.get_xticklabels()) == first
    assert ax.bbox.height > 2 * ax.figure.dpi


@pytest.mark.parametrize("method", ["__call__", "means", "differences", "cdf"])
def test_long_variant_names_leave_room_and_do_not_overlap(method):
    ax = getattr(sweep(LONG_NAMES, [2]).focus("delay", baseline={"policy": LONG_NAMES[0]}).plot, method)()
    ax.figure.draw_without_rendering()
    assert not any(overlap(panel.get_yticklabels()) for panel in ax.figure.axes)
    assert ax.get_position().width > 0.4
    assert clipped(ax.figure) == []


@pytest.mark.parametrize(
    ("loads", "scale"),
    [([0, 0.001, 0.01, 0.1], "symlog"), ([1, 10, 100], "log"), ([0, 1, 2], "linear"), ([-1, 0], "linear")],
)
def test_line_spreads_geometric_values(loads, scale):
    ax = sweep(loads=loads).plot.line("delay", "load")
    assert (ax.get_xscale(), ax.get_xlim()[0] < loads[0]) == (scale, True)
    assert np.diff(ax.transData.transform(ax.lines[0].get_xydata())[:, 0]).min() > 0.15 * ax.bbox.width


def test_animation_has_its_own_background():
    assert "</title><rect width='100%' height='100%' fill='white'/>" in result("raft").plot.animation()._repr_html_()

"""The figure and the table of a stated question are fit for a paper."""

import re
import shutil
import subprocess
from functools import cache

import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure
from matplotlib.text import Text

import k8slab
from k8slab.analysis.reports.latex import grouped_latex, grouped_points
from k8slab.analysis.trials.figure_layout import layout_of

QUIET = {"workers": 1, "progress": False}
NAMES = ["kube-default", "most-allocated", "requested-to-capacity", *(f"policy-{letter}" for letter in "abcdefghi")]


def trial(seed, policy=NAMES[0], load=1, zone="a", window="30s"):
    """Each further policy has a bill that is 2 lower, and a wait that is 10 % longer."""
    rank = NAMES.index(policy)
    if zone == "broken" and rank and not seed:
        raise ValueError("no result")
    wait = 100 * load * (1 + rank / 10) + seed * rank
    return {"bill": 100 - 2 * rank + seed, "wait": wait, "hit_percent": 90 + rank, "delay": 100 * wait}


@cache
def swept(seeds=8, metric=("bill", "wait"), **grid):
    return k8slab.sweep(trial, grid, seeds, metric=list(metric), **QUIET)


PAIR = {"policy": tuple(NAMES[:2])}
LOADS = {**PAIR, "load": (1, 2, 5)}


@pytest.fixture(autouse=True)
def _close_figures():
    yield
    plt.close("all")


@pytest.fixture
def exported(monkeypatch, tmp_path):
    """Export a plot for one column, and return the figure as it was saved."""
    saved = []
    savefig = Figure.savefig
    monkeypatch.setattr(Figure, "savefig", lambda figure, *a, **k: (savefig(figure, *a, **k), saved.append(figure)))

    def export(plot):
        k8slab.save_figure(plot, tmp_path / "figure.png")
        return saved[-1]

    return export


def texts(figure):
    return " ".join(" ".join(text.get_text().split()) for text in figure.findobj(Text) if text.get_visible())


@pytest.mark.long
@pytest.mark.parametrize(
    ("grid", "parameter", "series", "panels"),
    [
        (LOADS, "load", NAMES[:2], [""]),
        ({"load": (1, 2, 5), "zone": ("a", "b")}, "load", ["zone=a", "zone=b"], [""]),
        ({**LOADS, "zone": ("a", "b")}, "load", NAMES[:2], ["zone=a", "zone=b"]),
        ({"window": ("30s", "2m", "1h")}, "window", [""], [""]),
        ({"policy": tuple(NAMES[:3]), "zone": ("a", "b")}, "", ["zone=a", "zone=b"], [""]),
    ],
)
def test_numeric_parameter_is_the_x_axis_and_conditions_are_series_or_panels(grid, parameter, series, panels):
    layout = layout_of(swept(1, **grid)._contrast())
    assert (layout.parameter, layout.distinct(layout.series), layout.distinct(layout.panels)) == (
        parameter,
        series,
        panels,
    )


@pytest.mark.long
def test_default_plot_has_the_levels_above_the_differences():
    ax = swept(**LOADS).plot()
    titles = [one.get_title(loc="left") for one in ax.figure.axes]
    assert titles == ["bill", "difference from kube-default", "wait", "difference from kube-default"]
    assert ax is ax.figure.axes[0]
    levels, differences = ax.figure.axes[2:]
    assert levels.lines[0].get_xydata().tolist() == [[1, 100], [2, 200], [5, 500]]
    assert differences.lines[-1].get_xydata() == pytest.approx(np.array([[1, 13.5], [2, 23.5], [5, 53.5]]))


@pytest.mark.long
def test_durations_are_placed_by_their_length():
    differences = swept(2, ("bill",), window=("2m", "30s", "5m")).plot().figure.axes[1]
    assert differences.get_xticks().tolist() == [30, 120, 300]
    assert [label.get_text() for label in differences.get_xticklabels()] == ["30s", "2m", "5m"]


@pytest.mark.long
def test_figure_marks_a_mean_with_a_failed_run():
    with pytest.warns(RuntimeWarning):
        result = k8slab.sweep(trial, {**PAIR, "zone": ["a", "broken"]}, 6, metric="bill", **QUIET)
    ax = result.plot()
    assert [line.get_xdata().tolist() for line in ax.lines if line.get_marker() == "x"] == [[101]]
    assert "cross: incomplete" in texts(ax.figure)
    assert "5 of 6 runs" in result.to_latex()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("grid", [LOADS, {"policy": tuple(NAMES)}, {"policy": tuple(NAMES), "zone": ("a", "b")}])
def test_exported_figure_names_its_baseline_and_leaves_room_for_its_data(grid, exported):
    result = swept(**grid)
    for plot in [result.plot(), *([result.plot.differences()] if grid is LOADS else [])]:
        figure = exported(plot)
        assert "from kube-default" in texts(figure)
        assert max(ax.get_position().width for ax in figure.axes) >= 0.45
        assert figure.get_figheight() < 9
        assert figure.get_tightbbox().width <= 3.34


@pytest.mark.long
def test_large_grid_shows_its_largest_differences_and_says_so():
    result = swept(2, ("wait",), **PAIR, load=tuple(range(1, 9)), zone=tuple("abcdefg"))
    assert "96 of 112 variants" in texts(result.plot().figure)


@pytest.mark.long
def test_tradeoff_draws_the_stated_metrics():
    ax = swept(**PAIR).focus(["wait", "bill"]).plot.tradeoff(ax=Figure().subplots())
    assert (ax.get_xlabel(), ax.get_ylabel()) == ("Wait", "Bill")


@pytest.mark.long
def test_tradeoff_without_a_question_keeps_the_metrics_of_a_detector():
    result = k8slab.sweep(
        lambda x, seed: {"a": x, "false_alarms": x, "detection_delay_mean": x}, {"x": [1, 2]}, 1, **QUIET
    )
    ax = result.plot.tradeoff()
    assert ("etection delay" in ax.get_xlabel(), ax.get_ylabel()) == (True, "False alarms")


@pytest.mark.long
def test_cdf_has_a_step_for_each_seed():
    ax = swept(4, **LOADS).plot.cdf("bill", where={"load": 2}, ax=Figure().subplots())
    assert ax.lines[1].get_xydata().tolist() == [[98, 0], [98, 25], [99, 50], [100, 75], [101, 100]]
    assert len(ax.lines) == 2
    with pytest.raises(k8slab.InputError, match="at most 12"):
        swept(1, policy=tuple(NAMES), zone=("a", "b")).plot.cdf()


@pytest.mark.long
def test_table_groups_its_headings_and_marks_significant_changes():
    result = swept(**LOADS)
    (table,) = result._page_tables()[0]
    assert list(table.columns[:5]) == [
        ("", "load"),
        ("", "policy"),
        *(("bill", n) for n in ("mean", "difference", "change")),
    ]
    assert table["", "load"].tolist() == ["1", "1", "2", "2", "5", "5"]
    assert table["bill"].iloc[1].tolist()[1:] == ["-2", "-1.9 %*"]
    latex = result.to_latex()
    assert r"\multicolumn{3}{@{}c}{\shortstack{bill\strut}}" in latex
    assert list(result.table().columns[:4]) == ["policy", "load", "bill", "bill: difference"]


@pytest.mark.long
def test_page_table_has_the_guardrail_that_the_text_uses_with_equal_decimals():
    def measure(replicas, seed):
        undone = {1: 21.07, 2: 0.44}[replicas]
        return {"bill": replicas, "overload_percent": undone, "unserved_load_percent": undone}

    result = k8slab.sweep(measure, {"replicas": [1, 2]}, seeds=2, metric="bill", workers=1, progress=False)
    (table,) = result._page_tables()[0]
    assert table.iloc[:, 4:].to_dict("list") == {(result.heading("unserved_load_percent"), "mean"): ["21.1", "0.4"]}


@pytest.mark.long
def test_page_table_omits_a_guardrail_that_only_the_condition_changes_and_rounds_a_negligible_gap():
    def measure(policy, load, seed):
        return {"bill": 10 + policy * ((-1) ** seed + 1e-4), "false_alarms": load}

    question = {"metric": "bill", "baseline": {"policy": 0}}
    result = k8slab.sweep(measure, {"policy": [0, 1], "load": [1, 2]}, seeds=6, workers=1, progress=False, **question)
    (table,) = result._page_tables()[0]
    assert table.columns[-1] == ("bill", "change")
    assert table["bill", "difference"].iloc[1].startswith("0 (-")


def test_latex_aligns_means_at_their_decimal_points():
    table = pd.DataFrame({("", "x"): ["a", "b"], ("bill", "mean"): ["1,200 (1,100 to 1,300)", "7.5"]})
    assert r"b &  & \phantom{1,20}7.5 \\" in grouped_latex([table], None, None, None, "")


@pytest.mark.long
def test_share_changes_in_percentage_points_and_two_seeds_give_no_star():
    (table,) = swept(2, ("hit_percent", "wait"), **PAIR)._page_tables()[0]
    assert table["hit (%)"].to_dict("list") == {"mean": ["90", "91"], "difference (pp)": ["", "+1"]}


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_card_and_report_show_the_lines_of_the_answer_and_the_grouped_table():
    result = swept(**LOADS)
    assert result._repr_html_().count("<br>") == result.text.count("\n") > 0
    report = result._report_html()
    assert "white-space: pre-line" in report
    assert report.count('<th colspan="3" class="group">') == 2


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex")
@pytest.mark.parametrize(("metrics", "blocks"), [(("bill", "wait"), 1), (("bill", "wait", "hit_percent", "delay"), 2)])
def test_latex_table_fits_seven_inches(metrics, blocks, tmp_path):
    result = swept(8, metrics, **LOADS)
    document = (
        r"\documentclass{article}\usepackage{booktabs}\begin{document}\sbox0{%s}\typeout{W=\the\wd0}%s\end{document}"
    )
    (tmp_path / "table.tex").write_text(document % (result.to_latex().strip(), result.to_latex(caption="Bills")))
    command = ["pdflatex", "-interaction=nonstopmode", "table.tex"]
    log = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    width = float(re.search(r"W=([\d.]+)pt", log)[1])
    tables = result._page_tables()[0]
    assert len(tables) == blocks
    assert width <= 7 * 72.27
    assert width == pytest.approx(max(map(grouped_points, tables)), rel=0.04)


@pytest.mark.long
@pytest.mark.parametrize(("metric", "order"), [("bill", [2, 1]), ("wait", [1, 2])])
def test_differences_are_in_the_order_of_the_ranking(metric, order):
    result = swept(policy=tuple(NAMES[:3])).focus(metric, better="lower")
    ranked = [NAMES[rank] for rank in order]
    levels, differences = result.plot().figure.axes
    assert [label.get_text() for label in levels.get_yticklabels()] == [NAMES[0], *ranked]
    for ax in differences, result.plot.differences():
        assert [label.get_text() for label in ax.get_yticklabels()] == ranked


@pytest.mark.long
def test_axis_of_differences_between_shares_has_percentage_points():
    ax = swept(**PAIR).plot.differences("hit_percent")
    assert " ".join(ax.get_xlabel().split()).endswith("in hit (percentage points)")
    assert ax.texts[0].get_text().split() == ["+1", "pp"]
    assert "points" not in swept(**PAIR).plot.differences("bill").get_xlabel()

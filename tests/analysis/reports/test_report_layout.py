"""The first figures of reports, and the splitting of wide tables. tests/servers/test_reports.py opens the pages."""

import re

import pandas as pd
import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

import k8slab
from k8slab.analysis import style
from k8slab.analysis.plotting.count_plot import plot_counts
from k8slab.analysis.reports.page import section
from k8slab.analysis.reports.table_layout import column_groups, has_long_word, is_long
from k8slab.analysis.runtime.plots.outage_marks import shade_outages
from k8slab.experiments.runtime.report import render
from k8slab.experiments.scheduling.output import plots
from k8slab.operations.what_if.output import lead
from tests.support.explorer import small_run

HOUR_NS = 3600 * 10**9


def test_wide_table_is_split_and_repeats_its_first_column():
    # A cell of 20 characters takes 202 of the 1,040 pixels, and a long one 218.
    assert column_groups("abcde", [["x" * 20] * 5]) == [[0, 1, 2, 3, 4]]
    assert column_groups("abcdefg", [[""] * 7, ["x" * 20] * 7]) == [[0, 1, 2, 3, 4], [0, 5, 6]]
    assert column_groups("abcde", [["x" * 500] * 5]) == [[0, 1, 2, 3], [0, 4]]
    assert [is_long("x" * length) for length in (32, 33)] == [False, True]
    assert [has_long_word(text) for text in ("x " * 40, "a " + "x" * 33)] == [False, True]


def test_heading_is_as_wide_as_its_longest_word():
    assert column_groups(["x" * 20] * 6, []) == [[0, 1, 2, 3, 4], [0, 5]]
    assert column_groups(["x " * 20] * 6, []) == [[0, 1, 2, 3, 4, 5]]


@pytest.mark.long
def test_counts_show_the_bad_rows_first_and_say_what_is_left_out():
    counts = pd.DataFrame({"passed": range(12), "failed": [0, 2] + [0] * 10, "unused": 0}, index=list("abcdefghijkl"))
    ax = plot_counts(counts, "Title", "Cases", ["failed"], Figure().subplots())
    assert "".join(label.get_text() for label in ax.get_yticklabels()) == "blkjihgfed"
    failed, passed = (bars[0] for bars in ax.containers)
    assert [(bar.get_x(), bar.get_width()) for bar in (failed, passed)] == [(0, 2), (2, 1)]
    assert to_hex(failed.get_facecolor()) == style.SECOND.lower()
    assert [text.get_text() for text in ax.get_legend().get_texts()] == ["failed", "passed"]
    assert {"3", "The first 10 of 12."} <= {text.get_text() for text in ax.texts}


@pytest.fixture
def counted(monkeypatch):
    """Return the counts of a what-if answer's first figure that are not 0, and its bad columns."""
    monkeypatch.setattr(lead, "counts_figure", lambda counts, title, unit, bad=(): (counts, bad))

    def of(**tables):
        counts, bad = lead.lead_figure({name: pd.DataFrame(columns) for name, columns in tables.items()})
        cells = {(column, row): count for column in counts for row, count in counts[column].items() if count}
        return cells, list(bad)

    return of


def test_change_counts_the_outcomes_of_each_workload(counted):
    pods = {"pod": ["a", "b", "bare"], "workload": ["web", "web", ""], "outcome": ["moved", "moved", "deleted"]}
    assert counted(pods=pods) == ({("moved", "web"): 2, ("deleted", "bare"): 1}, ["deleted"])


def test_safe_losses_are_drawn_only_if_all_are_safe(counted):
    losses = {"lost": ["a", "b"], "verdict": ["unsafe", "safe"], "failed_pods": [1, 0], "moved_pods": [0, 9]}
    assert counted(losses=losses) == ({("failed", "a (unsafe)"): 1}, ["failed"])
    assert counted(losses=losses | {"verdict": "safe", "failed_pods": 0})[0] == {("moved", "b (safe)"): 9}


def test_removal_counts_the_nodes_by_obstacle(counted):
    nodes = {"removable": [True, False, False], "held_by": ["", "budget", "budget"]}
    counts = {("removable", "removable"): 1, ("not removable", "held by budget"): 2}
    assert counted(nodes=nodes, moves={}) == (counts, ["not removable"])


@pytest.mark.long
def test_zone_plot_counts_a_node_until_the_change_cordons_it():
    status = {"allocatable": {"cpu": 4, "memory": "8Gi", "pods": 10}}
    nodes = [
        {"kind": "Node", "metadata": {"name": name}, "spec": {"unschedulable": name == "c"}, "status": status}
        for name in "abc"
    ]
    ax = k8slab.ClusterWhatIf({"kind": "List", "items": nodes}).cordon("a").plot(Figure().subplots())
    allocatable_before, _, allocatable_after, _ = (bars[0].get_width() for bars in ax.containers)
    assert (allocatable_before, allocatable_after) == (8, 4)


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_run_against_another_leads_with_the_first_metric_that_changed(tmp_path):
    run = small_run()
    against = run.counterfactual(faults=[], progress=False)
    page = run.to_html(tmp_path / "report.html", against=against).read_text(encoding="utf-8")
    assert all(name in page.partition("<h1")[2].partition("</h1>")[0] for name in against.names)
    assert re.findall('<img alt="([^"]*)"', page)[:2] == ["pods evicted", "Running and pending pods over time"]


def outage_axes(rows):
    columns = ["start_ns", "end_ns", "fault", "node", "pod", "detail"]
    ax = Figure().subplots()
    ax.set_xlim(0, 10)
    shade_outages(ax, pd.DataFrame(rows, columns=columns), "hours")
    return ax


def test_outages_are_shaded_and_the_largest_is_described():
    zone = [(2 * HOUR_NS, 4 * HOUR_NS, "list", node, None, "down") for node in "ab"]
    single = (5 * HOUR_NS, 8 * HOUR_NS, "node", "c", None, "down")
    others = [(0, 9 * HOUR_NS, "slow", "d", None, "slow by 2"), (0, 0, "Error", "a", "pod", "")]
    ax = outage_axes([*zone, single, *others])
    assert [span.get_window_extent().transformed(ax.transData.inverted()).x0 for span in ax.patches] == pytest.approx(
        [2, 5]
    )
    assert [text.get_text() for text in ax.texts] == ["outage of 2 nodes for 2h"]
    assert not outage_axes(others).patches


def test_legend_says_if_outages_are_left_out():
    ax = outage_axes([(hour * HOUR_NS, 9 * HOUR_NS, "node", "a", None, "down") for hour in range(7)])
    assert len(ax.patches) == 5
    assert ax.get_legend_handles_labels()[1] == ["5 largest of\n7 outages"]


@pytest.mark.long
def test_comparison_marks_its_baseline_and_the_bound_of_its_headline():
    cluster, workload = k8slab.Cluster.synthetic(3, seed=1), k8slab.Workload.synthetic(90, seed=1)
    result = k8slab.compare(cluster, workload, ["best-fit", "kube-default"], range(2), workers=1, progress=False)
    ax = plots.policy_comparison(result, ax=Figure().subplots())
    marks = {text.get_text().split()[0]: text.xy for text in ax.texts}
    assert ax.get_yticklabels()[marks["baseline"][1]].get_text() == result.baseline
    assert marks["upper"][0] == result.bound.value < ax.get_xlim()[1]
    ax = plots.policy_comparison(result, "nodes_used", Figure().subplots())
    assert not any("bound" in text.get_text() for text in ax.texts)


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_run_report_has_causes_before_remedies_and_folds_the_rest():
    page = render(small_run(), remedies=[section("Tested remedies")])
    assert re.findall(r"<section id[^>]*>\s*<h2>([^<]*)", page) == [
        "Input notices",
        "Causes of waiting",
        "Longest wait times",
        "Tested remedies",
    ]
    assert re.findall("<summary><h2>([^<]*)", page)[-4:-1] == ["Metrics", "Inputs and settings", "Methods"]
    assert re.findall('href="#([^"]*)', page) == re.findall(' id="([^"]*)', page)

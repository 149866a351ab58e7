"""A tenant has one color in all figures, and the Gantt chart and the tables of waits name workflows."""

import pandas as pd
import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

import k8slab
from k8slab.analysis import style
from k8slab.analysis.explain.sections import longest_table
from tests.support.explorer import workflow_replay

pytestmark = pytest.mark.long


def legend_colors(plot, **options):
    legend = plot(ax=Figure().subplots(), **options).get_legend()
    colors = [
        one.get_edgecolor() if hasattr(one, "get_edgecolor") else one.get_color() for one in legend.legend_handles
    ]
    return {text.get_text(): to_hex(color) for text, color in zip(legend.texts, colors, strict=True)}


def test_tenant_keeps_its_color_in_every_plot_and_under_every_queue():
    # The tenant with the most jobs has the least work, and only `late` misses a deadline.
    jobs = {"tenant": ["many"] * 3 + ["big", "late"], "duration_s": [10, 10, 10, 300, 100], "submit_s": 0, "cpu": 4}
    trace = k8slab.datasets.load_trace(pd.DataFrame({**jobs, "deadline": [999] * 4 + [101]}))
    expected = {name: to_hex(style.color(position)) for position, name in enumerate(["big", "late", "many"])}
    for run in k8slab.replay(trace, queues=["fcfs", "sjf"], processors=4, progress=False).runs.values():
        assert legend_colors(run.plot.tenant_shares) == expected
        assert legend_colors(run.plot.gantt).items() > expected.items()
        assert legend_colors(run.plot.gantt, first=4)["late"] == expected["late"]
        assert legend_colors(run.plot) == {"late": expected["late"]}


def test_gantt_chart_names_and_colors_workflows():
    run = workflow_replay().runs["fcfs"]
    ax = run.plot.gantt(ax=Figure().subplots())
    assert [label.get_text() for label in ax.get_yticklabels()][3:6] == ["report: scan", "report: join", "query: scan"]
    colors = legend_colors(run.plot.gantt)
    assert list(colors) == ["waiting", "report", "query"]
    assert colors["report"] != colors["query"]
    assert list(map(to_hex, ax.collections[-1].get_colors())) == [colors["report"]] * 5 + [colors["query"]] * 2


def test_tables_of_waits_name_workflows(tmp_path):
    replay = workflow_replay()
    run = replay.runs["fcfs"]
    longest = run.longest_waits()
    assert longest[["workflow", "name", "wait_s"]].iloc[0].tolist() == ["query", "scan", 25]
    assert longest_table(longest, None, "job").iloc[0].tolist()[:3] == ["query", "scan", "25s"]
    replay.save(tmp_path / "replay")
    assert (
        k8slab.load(tmp_path / "replay").longest_waits()["workflow"].tolist()
        == replay.longest_waits()["workflow"].tolist()
    )
    run.save(tmp_path / "run")
    assert "Job scan waited 25s" in k8slab.load(tmp_path / "run").explain().text

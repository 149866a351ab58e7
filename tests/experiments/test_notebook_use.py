"""What a user of a notebook types and sees: durations, frames, progress, errors and views."""

import datetime
import re
import subprocess
import sys
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import QuantityError
from k8slab.experiments import progress
from k8slab.units import configured_duration_ns, duration_ns, format_duration

NODES = pd.DataFrame({"cpu": [8, 4], "memory": "32Gi"}, index=["a", "b"])
PODS = pd.DataFrame({"cpu": [1, 2], "memory": "1Gi"}, index=["x", "y"])


@pytest.mark.parametrize(
    "span",
    [
        "1 day 90 seconds",
        "1d 0h 1m 30s",
        "24 hours 1.5 min",
        datetime.timedelta(days=1, seconds=90),
        pd.Timedelta("1 day 90s"),
        np.timedelta64(86_490_000, "ms"),
    ],
    ids=str,
)
def test_duration_in_words_or_as_a_timedelta(span):
    assert duration_ns(span) == 86_490 * 10**9


@pytest.mark.parametrize("span", ["1 month", "day", "1 2h", "1 dayz", pd.NaT, np.timedelta64(3, "M")], ids=str)
def test_ambiguous_duration_is_refused(span):
    with pytest.raises(QuantityError, match="is not a duration"):
        duration_ns(span)


def test_components_configuration_takes_no_words():
    assert configured_duration_ns("1h30m") == configured_duration_ns("+.5h60.m") == 5400 * 10**9
    assert configured_duration_ns("0") == 0
    for text in ("1hour", "1h 30m", "1d", "PT1H", "90", ""):
        with pytest.raises(QuantityError, match="expected Go syntax"):
            configured_duration_ns(text)


def test_formatted_duration_skips_no_unit_and_can_be_read_back():
    assert format_duration(7238 * 10**9) == "2h 0m 38s"
    assert duration_ns("2h 0m 38s") == 7238 * 10**9


@pytest.mark.long
def test_run_with_timedeltas_equals_the_run_with_text(tmp_path):
    def run(span):
        stream = sim.PodStream("b", k8slab.Workload.from_frame(PODS), sim.Poisson(span("1m")), span("5m"))
        return k8slab.Simulation(k8slab.Cluster.from_frame(NODES), stream).run(span("1h"))

    typed = run(lambda text: pd.Timedelta(duration_ns(text)))
    typed.save(tmp_path / "run")
    assert k8slab.load(tmp_path / "run").metrics == typed.metrics == run(str).metrics


def test_index_names_the_rows_unless_a_column_does():
    assert list(k8slab.Cluster.from_frame(NODES).names) == ["a", "b"]
    assert list(k8slab.Workload.from_frame(PODS.rename_axis("name")).names) == ["x", "y"]
    assert list(k8slab.Cluster.from_frame(NODES.assign(node=["c", "d"])).names) == ["c", "d"]
    jobs = PODS.assign(submit=0, duration=5)
    assert k8slab.datasets.load_trace(jobs).jobs["job"].tolist() == ["x", "y"]
    assert list(k8slab.Cluster.from_frame(NODES.reset_index(drop=True)).names) == ["node-0", "node-1"]


@pytest.mark.long
def test_progress_of_a_run_is_a_percentage(monkeypatch):
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0.0)
    monkeypatch.setattr(progress, "REDRAW_S", 0.0)
    monkeypatch.setattr(progress, "in_notebook", lambda: True)
    shown = []
    line = SimpleNamespace(update=lambda text, **options: shown.append(text))
    monkeypatch.setattr("IPython.display.display", lambda text, display_id: line)
    k8slab.Simulation(k8slab.Cluster.from_frame(NODES), k8slab.Workload.from_frame(PODS)).run("1h")
    assert re.match(r"simulating 1h [█░]+ \d{1,3} %, ", shown[0])


TYPO = """
import k8slab
@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = free_cpu_mili
policy = k8slab.policy("first-fit").with_score(mine)
k8slab.schedule(k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(3), policy)
"""


@pytest.mark.long
def test_typo_in_a_plugin_shows_the_users_lines_and_the_message(tmp_path):
    command = [sys.executable, "-m", "IPython", f"--ipython-dir={tmp_path}", "-c", TYPO]
    lines = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip().splitlines()
    assert len(lines) <= 8
    assert "score[:] = free_cpu_mili" in "".join(lines)
    assert lines[-1].startswith("PluginError: plugin 'mine' failed: NameError")


def test_interrupt_mentions_the_partial_result():
    assert "sys.last_value.partial" in k8slab.errors.Interrupted("stopped", partial=1)._render_traceback_()[-1]
    assert "partial" not in k8slab.errors.Interrupted("stopped")._render_traceback_()[-1]


@pytest.mark.long
def test_interval_excludes_impossible_values_but_not_those_of_a_difference():
    def measure(size, seed):
        return {"mean_wait_s": 10.0 * seed, "wait_change_s": 10.0 * seed, "gpu_allocated_percent": 100.0 - seed}

    summary = k8slab.sweep(measure, {"size": [1]}, seeds=2, workers=1).summary().set_index("metric")
    assert summary.loc["mean_wait_s", "low"] == 0
    assert summary.loc["wait_change_s", "low"] < 0
    assert summary.loc["gpu_allocated_percent", "high"] == 100


def test_view_of_a_decision_leads_with_the_scores_that_differ():
    nodes = pd.concat([NODES, pd.DataFrame({"cpu": "500m", "memory": "1Gi"}, index=["<small>"])])
    html = (
        k8slab.schedule(k8slab.Cluster.from_frame(nodes), k8slab.Workload.from_frame(PODS)).explain("x")._repr_html_()
    )
    shown, _, folded = html.partition("<details>")
    assert "x was placed on a" in shown
    assert "NodeResourcesFit" in shown
    assert "TaintToleration" not in shown
    assert "TaintToleration" in folded
    assert "Insufficient cpu" in folded
    assert "&lt;small&gt;" in folded

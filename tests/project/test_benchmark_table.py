"""The table and plot that `python -m benchmarks.table` generates."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from benchmarks import figures, page_updates, pages, table
from benchmarks.__main__ import NO_RESULT, by_function, estimate, not_passed, record_seconds, run
from benchmarks.figures import Figure, Headline, Question
from benchmarks.recording import PASSED, add_results, merged, read_results
from tests.support.paths import ROOT

MACHINE = {"python_version": "3.11.7", "machine": "x86_64", "cpu": {"brand_raw": "CPU X", "count": 2}, "numpy": "2.4"}
RATES = {"plain Python": 8.34, "numpy": 812.4, "full scan": 16_349.0, "engine": 1_503_211.0}
DURATION = Figure(Question.DURATION, "A week", 40.4, 0.1, 800)
MILLION = Figure(Question.PEER, "A million", 0.0123, 2.0, 1, "NumPy", headline=Headline.PLACEMENT)
CASES = """
import os
import pytest
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size

@pytest.mark.parametrize("seconds", [0, 1, 3])
def test_limit(seconds):
    if not seconds:
        pytest.skip("no data")
    report("Drain", f"{seconds} s")
    assert_full_size(seconds < 2)

def test_crash():
    os._exit(9)
"""


def results_of(*infos: dict[str, Any], name: str | None = None) -> dict[str, Any]:
    benchmarks = [{"params": {"name": name} if name else None, "extra_info": info} for info in infos]
    return {"machine_info": MACHINE, "benchmarks": benchmarks, "datetime": "2026-11-23T18:00:00"}


def row(**more: Any) -> dict[str, Any]:
    return {"row": "plain", "nodes": 5_000, "pods": 100_000, "path": "tree", "peak_bytes": 3 * 2**20, **RATES, **more}


def test_table_has_one_row_per_workload() -> None:
    lines = table.table(results_of(row(), {"numpy_s": 1.0}, row(sweep="nodes", x=5_000))).splitlines()
    assert lines[2] == "| plain | 5,000 | 100,000 | 8.3 | 812 | 16,300 | 1,500,000 | 91.9 | tree | 3 MiB |"
    assert lines[3] == ""
    assert lines[4] == "Measured on: CPU X, 2 cores; Python 3.11.7, NumPy 2.4, numba ?."
    assert len({line.count("|") for line in lines[:3]}) == 1


def test_files_from_one_machine_are_merged(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    first, second, other = tmp_path / "a.json", tmp_path / "b.json", tmp_path / "c.json"
    first.write_text(json.dumps(results_of(row())))
    second.write_text(json.dumps(results_of(row(row="churn"))))
    other.write_text(json.dumps(results_of(row()) | {"machine_info": {**MACHINE, "numpy": "1.0"}}))
    table.main([str(first), str(second), "--print-only"])
    assert [line.split(" | ")[0] for line in capsys.readouterr().out.splitlines()[2:4]] == ["| plain", "| churn"]
    with pytest.raises(SystemExit):
        table.main([str(first), str(other), "--print-only"])
    assert "c.json and a.json differ in hardware or versions" in " ".join(capsys.readouterr().err.split())


def test_missing_values_stay_empty_and_row_defaults_to_parameter() -> None:
    found = table.table(results_of({"engine": 12.34}, name="100 classes")).splitlines()[2]
    assert found == "| 100 classes |  |  |  |  |  | 12 |  |  |  |"


@pytest.mark.long
def test_plot_has_one_panel_per_sweep_and_one_line_per_implementation() -> None:
    points = [row(sweep="nodes", x=nodes) for nodes in (10_000, 1_000)]
    figure = table.picture(results_of(*points, row(sweep="plugins", x="+ taints")))
    nodes, plugins = figure.axes
    assert [line.get_label() for line in nodes.get_lines()] == ["Python", "NumPy", "Full scan", "schedule()"]
    assert nodes.get_lines()[3].get_xydata().tolist() == [[1_000.0, RATES["engine"]], [10_000.0, RATES["engine"]]]
    assert (nodes.get_xscale(), nodes.get_yscale(), nodes.get_ylabel()) == ("log", "log", "Throughput (pods/s)")
    assert [tick.get_text() for tick in plugins.get_xticklabels()] == ["+ taints"]


@pytest.mark.long
def test_command_writes_plot_and_replaces_table(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    results, page, plot = tmp_path / "r.json", tmp_path / "page.md", tmp_path / "speed.svg"
    results.write_text(json.dumps(results_of(row(), row(sweep="classes", x=100)) | {"figures": [DURATION, MILLION]}))
    details = tmp_path / table.DETAILS
    details.parent.mkdir()
    for path in (page, details):
        path.write_text(f"before\n{table.BEGIN}\nold\n{table.END}\nafter\n")
    table.main([str(results), "--page", str(page), "--picture", str(plot)])
    assert "| plain |" in capsys.readouterr().out
    assert "old" not in page.read_text()
    assert "| A million |" in page.read_text()
    assert details.read_text().endswith(f"| A week | 40 s |\n\n{table.END}\nafter\n")
    assert plot.read_text().startswith("<?xml")


@pytest.mark.parametrize(
    ("infos", "text", "message"),
    [
        ([{"numpy_s": 1.0}], "", "r.json has no placement rates. Pass the output of `pytest"),
        ([row()], "no marks", "the page has no place for the figures: expected <!-- figures --> followed by"),
    ],
)
def test_invalid_input_is_reported_and_page_is_unchanged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], infos: list[Any], text: str, message: str
) -> None:
    results, page = tmp_path / "r.json", tmp_path / "page.md"
    results.write_text(json.dumps(results_of(*infos) | {"figures": [DURATION]}))
    page.write_text(text)
    with pytest.raises(SystemExit):
        table.main([str(results), "--page", str(page)])
    assert message in " ".join(capsys.readouterr().err.split())
    assert page.read_text() == text


def test_figures_are_grouped_by_question_and_give_seconds() -> None:
    peer = Figure(Question.PEER, "Bind", 7.51, 10.9, 1.4, "kube-scheduler")
    growth = Figure(Question.GROWTH, "Drain", 1.28, 0.237, 11)
    lines = [
        line for line in pages.sections([peer, MILLION, growth, DURATION]).splitlines() if line and "---" not in line
    ]
    assert lines == [
        "## How long does my study take?",
        "| Study | Time |",
        "| A week | 40 s |",
        "## How does the time grow?",
        "| Study | Time | Ten times as large | Ratio |",
        "| Drain | 0.24 s | 1.3 s | 5.4 |",
        "## How does k8slab compare with a peer?",
        "| Task | k8slab | Compared with | Its time |",
        "| Bind | 7.5 s | kube-scheduler | 11 s |",
    ]


def test_headlines_have_a_fixed_order_and_show_no_calibration():
    week = DURATION._replace(headline=Headline.SIMULATED_WEEK)
    assert pages.headlines([week, DURATION, MILLION]).splitlines()[2:] == [
        "| A million | 12 ms | NumPy | 2 s |",
        "| A week | 40 s |  |  |",
    ]


def test_recorded_durations_give_the_time_that_is_left(tmp_path):
    results, record = tmp_path / "results.json", tmp_path / "seconds.json"
    record.write_text('{"a": 60, "b": 600}')
    add_results(results, {"seconds": {"b": 120}})
    record_seconds(results, record)
    seconds = json.loads(record.read_text())
    assert estimate(["a", "b"], seconds) == "about 3 min left"
    assert estimate(["b", "c", "d"], seconds) == "about 2 min left, and 2 cases without a recorded time"


def test_figure_above_its_limit_fails_its_benchmark_and_hides_no_later_figure(monkeypatch):
    @figures.checking_limits()
    def benchmark(*times):
        for seconds in times:
            figures.publish_growth("Drain", 1.0, seconds, limit=10)

    monkeypatch.setattr(figures, "FIGURES", [])
    with pytest.raises(AssertionError, match="Drain: the ratio 11 is above the limit of 10"):
        benchmark(11.0, 9.0)
    benchmark(10.0)
    assert [figure.seconds for figure in figures.FIGURES] == [11.0, 9.0, 10.0]


def test_limit_far_above_the_time_is_flagged(monkeypatch, capsys) -> None:
    monkeypatch.setattr(figures, "FIGURES", [])
    figures.publish_growth("Drain", 1.0, 2.0, limit=4)
    assert "loose" not in capsys.readouterr().out
    figures.publish_growth("Drain", 1.0, 2.0, limit=7)
    assert "loose" in capsys.readouterr().out


def test_resumed_run_replaces_only_the_repeated_measurements() -> None:
    day = DURATION._replace(case="A day")
    repeated = DURATION._replace(seconds=30.0)
    earlier = {"machine_info": MACHINE, "benchmarks": [{"fullname": "week"}], "figures": [list(DURATION), list(day)]}
    assert merged(earlier, {"figures": [repeated]}) == earlier | {
        "figures": [repeated, day],
        "outcomes": {},
        "seconds": {},
    }


def test_parts_of_a_run_leave_the_benchmarks_that_have_not_passed(tmp_path):
    results = tmp_path / "results.json"
    add_results(results, {"outcomes": {"a[1]": "too slow", "a[2]": "too slow", "b": PASSED}})
    add_results(results, {"outcomes": {"a[1]": PASSED, "c": "Skipped: no data"}})
    remaining = not_passed(["a[1]", "a[2]", "a[3]", "b", "c", "d"], results)
    assert by_function(remaining) == {"a": ["a[2]", "a[3]"], "c": ["c"], "d": ["d"]}


@pytest.mark.long
def test_run_records_the_value_of_a_miss_and_counts_no_skip_or_crash_as_passed(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (tmp_path / "test_cases.py").write_text(CASES)
    results = tmp_path / "results.json"
    run([f"test_cases.py::test_{name}" for name in ("limit[1]", "limit[3]", "limit[0]", "crash")], results, tmp_path)
    assert list(read_results(results)["outcomes"].values()) == [PASSED, "Drain: 3 s", "Skipped: no data", NO_RESULT]
    assert list(read_results(results)["seconds"]) == ["test_cases.py::test_limit[1]", "test_cases.py::test_limit[3]"]


def test_page_lists_the_benchmarks_that_did_not_pass_unless_their_row_shows_it():
    slow = DURATION._replace(limit=1)
    outcomes = {"benchmarks/a.py::b": "Drain: 3 s", "benchmarks/a.py::c": PASSED, "benchmarks/a.py::d": slow.miss}
    assert pages.failures(outcomes, [slow]).splitlines()[5:] == ["| `a.py::b` | Drain: 3 s |"]


def test_plot_without_sweeps_raises() -> None:
    with pytest.raises(ValueError, match=r"nothing to plot: .* benchmarks/test_sweeps"):
        table.picture(results_of(row()))


def test_time_above_its_limit_is_shown_as_a_miss():
    rows = [figures.Figure(figures.Question.DUMP, "Drain", seconds, base_s=2, limit=3) for seconds in (6, 7)]
    assert pages.sections(rows).splitlines()[-2:] == [
        "| Drain | 6 s |",
        "| Drain | 7 s (**misses** its limit of 6 s) |",
    ]


def test_readme_has_the_headline_speed_of_the_page():
    page = table.PAGE.read_text(encoding="utf-8")
    [seconds] = re.findall(r"^\| Place 1,000,000 .* on 100,000 nodes [^|]* \| ([\d.]+) s", page, re.MULTILINE)
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    assert f"a million pods on 100,000 nodes in {seconds} s" in readme
    distinct = re.findall(r"distinct sizes [^|]* \| ([\d.]+ m?s)", page)
    assert len(distinct) == 2
    assert re.findall(r"([\d.]+ m?s) with", readme) == distinct


def test_update_replaces_only_the_measured_rows_and_marks_the_misses():
    growth = Figure(Question.GROWTH, "b", 3.0, 1.0, 2)
    old = [growth._replace(case="a", limit=5), growth, Figure(Question.PEER, "c", 1.0, 2.0, 1, "NumPy", headline=1)]
    outcomes = {"benchmarks/test_x.py::test_d": "too slow"}
    machine = "Measured on: one."
    details = f"{pages.sections(old)}{pages.failures(outcomes, old)}\n"
    parts = f"{pages.headlines(old)}\n{machine}\n", details
    assert page_updates.updated(parts, old, outcomes, machine) == parts

    new = [growth._replace(seconds=1.5), growth._replace(case="e")]
    passed = dict.fromkeys(outcomes, "passed")
    headlines, details = page_updates.updated(parts, new, passed, "Measured on: two.")
    assert headlines == parts[0]
    assert details.splitlines()[5:] == [
        "| a | 1 s | 3 s | 3.0 |",
        "| b | 1 s † | 1.5 s | 1.5 |",
        "| e | 1 s † | 3 s (**misses** its limit of 2 s) | 3.0 |",
        "",
        "† Measured on: two.",
    ]


def test_update_gives_each_machine_one_mark_on_both_pages():
    own = Figure(Question.OWN_ALGORITHM, "A score", 0.5, 0.2, 4)
    details = f"{pages.sections([DURATION])}\n"
    parts = f"{pages.headlines([MILLION])}\nMeasured on: one.\n", details
    parts = page_updates.updated(parts, [DURATION], {}, "Measured on: two.")
    parts = page_updates.updated(parts, [own], {}, "Measured on: three.")
    assert [line for line in parts[0].splitlines()[2:] if line and "---" not in line] == [
        "| A million | 12 ms | NumPy | 2 s |",
        "## How fast will my algorithm run?",
        "| Study | k8slab | Times as long as the minimal loop |",
        "| A score | 0.5 s ‡ | 2.5 |",
        "Measured on: one.",
        "‡ Measured on: three.",
    ]
    assert parts[1].endswith("| A week | 40 s † |\n\n† Measured on: two.\n")

    for_users, details = page_updates.updated(parts, [own], {}, "Measured on: two.")
    assert for_users.endswith("| A score | 0.5 s † | 2.5 |\n\nMeasured on: one.\n\n† Measured on: two.\n")
    assert details == parts[1]


def test_miss_of_a_row_for_users_is_listed_on_the_other_page():
    slow = Figure(Question.OWN_ALGORITHM, "A score", 0.5, 0.1, 4)
    assert "| A score | 0.5 s | 5.0 |" in pages.sections([slow])
    assert slow.miss in pages.failures({"benchmarks/test_a.py::test_a": slow.miss}, [slow])


def test_update_refuses_a_machine_for_which_no_mark_is_left():
    notes = "".join(f"{mark} Measured on: {number}.\n" for number, mark in enumerate(page_updates.MARKS))
    with pytest.raises(ValueError, match="too many machines"):
        page_updates.updated((notes, ""), [], {}, "Measured on: another.")


def test_full_run_writes_own_algorithms_on_the_page_for_users(tmp_path):
    page, details = tmp_path / "page.md", tmp_path / table.DETAILS
    details.parent.mkdir()
    for path in (page, details):
        path.write_text(f"{table.BEGIN}\n{table.END}\n")
    own = Figure(Question.OWN_ALGORITHM, "A score", 0.5, 0.2, 4)
    table.write_pages(results_of() | {"figures": [own, DURATION, MILLION]}, page)
    assert re.findall(r"(?m)^\| (A \w+)", page.read_text()) == ["A million", "A score"]
    assert re.findall(r"(?m)^\| (A \w+)", details.read_text()) == ["A week"]

"""Before a sweep keeps stored runs, it repeats a few of them, and repeats all if a result differs."""

import math
import os
import sqlite3
import sys
import time
from contextlib import closing
from itertools import product
from pathlib import Path

import numpy as np
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import InputWarning, Interrupted
from k8slab.experiments import progress
from k8slab.experiments.sweeps.recheck import covering_runs

pytestmark = pytest.mark.usefixtures("undrawn")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setenv("PRICE", "1")
    set_price(1)
    yield
    sys.modules.pop("my_prices", None)


def set_price(price):
    """Write a price to each place that no hash of the function covers."""
    Path("price").write_text(str(price))
    Path("my_prices.py").write_text(f"PRICE = {price}")
    sys.modules.pop("my_prices", None)
    os.environ["PRICE"] = str(price)
    with closing(sqlite3.connect("prices.db")) as database, database:
        database.execute(f"PRAGMA user_version = {price}")


def from_file():
    return int(Path("price").read_text())


def from_environment():
    return int(os.environ["PRICE"])


def from_database():
    with closing(sqlite3.connect("prices.db")) as database:
        return database.execute("PRAGMA user_version").fetchone()[0]


def from_module():
    return __import__("my_prices").PRICE


def sweep(function, grid=None, seeds=4, **options):
    """Resume a sweep, and return its frame and the parameters of its calls. The function gets a number and a seed."""

    def logged(seed, **parameters):
        with open("calls", "a") as log:
            print(*parameters.values(), seed, file=log)
        if Path(f"stop-{seed}").exists():
            raise KeyboardInterrupt
        return function(*parameters.values(), seed)

    Path("calls").write_text("")
    options = {"workers": 1, "progress": False, "resume": True} | options
    result = k8slab.sweep(logged, {"x": [1, 2]} if grid is None else grid, seeds, out="out", **options)
    return result.frame, [tuple(map(int, line.split())) for line in Path("calls").read_text().splitlines()]


def interrupt(function, at_seed, **options):
    Path(f"stop-{at_seed}").touch()
    with pytest.raises(Interrupted) as caught:
        sweep(function, **options)
    Path(f"stop-{at_seed}").unlink()
    return caught.value


def bill(x, seed):
    return {"bill": x * from_file()}


@pytest.mark.mostly_long
@pytest.mark.parametrize("read", [from_file, from_environment, from_database, from_module])
def test_all_runs_are_repeated_after_an_edit_that_no_hash_covers(read):
    def trial(x, seed):
        return {"bill": x * read()}

    interrupt(trial, at_seed=3, resume=False)
    set_price(10)
    with pytest.warns(
        InputWarning, match=r"Repeating 6 stored runs.* x=(\d), seed=\d now gives bill = \1[0] instead of \1"
    ):
        frame, calls = sweep(trial, resume=False)
    assert frame["bill"].tolist() == [10] * 4 + [20] * 4
    assert len(calls) == 8 + 2, "the checked runs count, apart from their second repetition"


@pytest.mark.long
def test_the_same_workers_make_the_check_and_the_runs():
    def trial(x, seed):
        with open("processes", "a") as log:
            print(os.getpid(), file=log)
        return bill(x, seed)

    sweep(trial)
    set_price(10)
    with pytest.warns(InputWarning, match="Repeating 8 stored runs"):
        assert sweep(trial, workers=2)[0]["bill"].tolist() == [10] * 4 + [20] * 4
    processes = set(Path("processes").read_text().split()[8:])
    assert len(processes) == 2
    assert str(os.getpid()) not in processes


def test_without_an_edit_one_run_for_each_value_is_repeated():
    first, _ = sweep(bill)
    again, calls = sweep(bill)
    assert again.equals(first)
    assert sorted(x for x, _ in calls) == [1, 2]


@pytest.mark.long
@pytest.mark.parametrize("edited", [1, 2, 3, 10, 20])
def test_edit_that_affects_one_value_of_one_parameter_is_found(edited):
    def trial(x, y, seed):
        return from_file() if edited in (x, y) else 1

    grid = {"x": [1, 2, 3], "y": [10, 20]}
    sweep(trial, grid, 2)
    set_price(7)
    with pytest.warns(InputWarning, match="Repeating 12 stored runs"):
        frame, _ = sweep(trial, grid, 2)
    assert frame["value"].tolist() == [trial(*run) for run in product(*grid.values(), range(2))]


@pytest.mark.long
def test_the_cheapest_runs_are_repeated():
    def trial(x, y, seed):
        time.sleep(0 if seed == 1 and x + y == 3 else 0.1)
        return x

    grid = {"x": [1, 2], "y": [1, 2]}
    sweep(trial, grid, 2)
    assert sorted(sweep(trial, grid, 2)[1]) == [(1, 2, 1), (2, 1, 1)]


def test_cover_of_a_grid_with_equal_costs_is_as_small_as_its_longest_parameter():
    runs = [(run, 1.0, list(enumerate(values))) for run, values in enumerate(product(range(5), range(3), range(4)))]
    chosen = covering_runs(runs)
    assert len(chosen) == 5
    assert len({feature for run in chosen for feature in runs[run][2]}) == 5 + 3 + 4


def test_sweep_without_parameters_is_checked():
    def trial(seed):
        return from_file()

    sweep(trial, {})
    assert len(sweep(trial, {})[1]) == 1
    set_price(2)
    with pytest.warns(InputWarning, match="the run with seed=. now gives value = 2 instead of 1"):
        assert sweep(trial, {})[0]["value"].tolist() == [2] * 4


def test_measured_time_is_no_evidence_and_hides_none():
    def trial(x, seed):
        return {"seconds": time.perf_counter(), **bill(x, seed)}

    first, _ = sweep(trial)
    again, calls = sweep(trial)
    assert (again.equals(first), len(calls)) == (True, 4)
    set_price(3)
    with pytest.warns(InputWarning, match="now gives bill"):
        assert sweep(trial)[0]["bill"].tolist() == [3] * 4 + [6] * 4


def test_runs_are_kept_with_a_warning_if_no_value_repeats():
    def trial(x, seed):
        return np.random.default_rng().random()

    first, _ = sweep(trial)
    with pytest.warns(InputWarning, match="Keeping 8 stored runs without a check"):
        assert sweep(trial)[0].equals(first)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        ({"a": math.nan}, {"a": 2}, "gives a = 2 instead of nan"),
        ({"a": 2}, {"a": math.nan}, "gives a = nan instead of 2"),
        ({"a": math.inf}, {"a": -math.inf}, "gives a = -inf instead of inf"),
        ({"a": 0.1 + 0.2}, {"a": 0.3}, "gives a = 0.3 instead of 0.30000000000000004"),
        ({"a": (1, "s")}, {"a": (1, "ms")}, "gives a in another unit"),
        ({}, {"a": 1}, "has the new metric a"),
        ({"a": 1}, {}, "lacks the metric a"),
    ],
)
@pytest.mark.filterwarnings("ignore:.*(omit|finite|no value)")
def test_each_kind_of_result_equals_only_itself(before, after, reason):
    def trial(x, seed):
        return {"x": x, **(before if from_file() == 1 else after)}

    sweep(trial)
    assert len(sweep(trial)[1]) == 2
    set_price(2)
    with pytest.warns(InputWarning, match=reason):
        sweep(trial)


@pytest.mark.long
def test_outage_fails_all_runs_but_loses_none():
    sweep(bill)
    Path("price").unlink()
    with pytest.warns((InputWarning, RuntimeWarning)) as caught:
        frame, _ = sweep(bill)
    assert "now fails (FileNotFoundError)" in str(caught[0].message)
    assert frame["error"].notna().all()
    set_price(1)
    frame, calls = sweep(bill)
    assert (frame["bill"].tolist(), len(calls)) == ([1] * 4 + [2] * 4, 2)


@pytest.mark.mostly_long
@pytest.mark.parametrize("price", [1, 5])
def test_single_failure_in_the_check_is_no_evidence_and_hides_none(price):
    def trial(x, seed):
        if Path("fail-once").exists():
            Path("fail-once").unlink()
            raise TimeoutError
        return bill(x, seed)

    sweep(trial, {"x": [1]})
    set_price(price)
    Path("fail-once").touch()
    with pytest.warns(InputWarning, match="now gives bill = 5") if price == 5 else pytest.MonkeyPatch.context():
        frame, calls = sweep(trial, {"x": [1]})
    assert (frame["bill"].tolist(), len(calls)) == ([price] * 4, 5 if price == 5 else 2)


@pytest.mark.long
def test_refuted_runs_never_return_and_their_repetition_can_be_resumed():
    def trial(x, seed):
        time.sleep(0.02 * bool(seed))  # The check then takes seed 0.
        return bill(x, seed)

    sweep(trial)
    set_price(10)
    with pytest.warns(InputWarning, match="Repeating 8"):
        interrupt(trial, at_seed=2)
    frame, calls = sweep(trial)
    assert frame["bill"].tolist() == [10] * 4 + [20] * 4
    assert len(calls) == 2 + 4


@pytest.mark.long
@pytest.mark.parametrize("between", [{"seeds": [2, 3]}, {"seeds": 2, "resume": False}])
def test_runs_of_calls_that_never_checked_each_other_are_checked_separately(between):
    def trial(x, seed):
        time.sleep(0.02 * (from_file() == 1))  # The new runs are the cheapest.
        return bill(x, seed)

    sweep(trial, seeds=2 if between.get("resume", True) else 4)
    set_price(10)
    sweep(trial, **between)
    with pytest.warns(InputWarning, match="Repeating 8"):
        assert sweep(trial)[0]["bill"].tolist() == [10] * 4 + [20] * 4


@pytest.mark.long
def test_check_does_not_grow_with_the_number_of_calls():
    for seeds in range(1, 5):
        assert len(sweep(bill, seeds=seeds)[1]) == (4 if seeds > 1 else 2)


def test_ctrl_c_during_the_check_gives_no_unchecked_runs():
    sweep(bill, seeds=1)
    error = interrupt(bill, at_seed=0)
    assert "interrupted while checking the stored runs" in str(error)
    assert error.partial is None
    assert len(sweep(bill, seeds=2)[1]) == 2 + 2


@pytest.mark.long
def test_progress_shows_the_check(monkeypatch, capsys):
    sweep(bill)
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("TTY_COMPATIBLE", "1")
    sweep(bill, seeds=5, progress=True)
    shown = capsys.readouterr().err
    assert 0 <= shown.index("checking 8 stored runs") < shown.index("resuming after 8 runs")


@pytest.mark.long
@pytest.mark.filterwarnings("default::k8slab.InputWarning")
def test_command_checks_its_stored_runs():
    Path("plugin.py").write_text(
        "import os, k8slab\n@k8slab.filter_plugin\ndef mine(feasible):\n    feasible[:] = os.environ['PRICE'] == '1'\n"
    )
    Path("scenario.toml").write_text(
        'until = "1m"\npolicy = "plugin.py:mine"\n[cluster]\nnodes = 2\n'
        '[[deployment]]\nname = "web"\nreplicas = 4\nrequests = {cpu = 1}\n'
    )

    def output():
        command = "sweep scenario.toml --set cluster.nodes=3,4 --seeds 2 --workers 1 --no-report --resume"
        done = CliRunner().invoke(app, command)
        assert done.exit_code == 0, done.output
        return " ".join(done.output.split())

    assert "Repeating" not in output() + output()
    set_price(2)
    assert "Repeating 4 stored runs, because the run with cluster.nodes=" in output()

"""Stored runs are reused after an interruption, and otherwise only on request."""

import json

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import InputError, Interrupted


@pytest.fixture
def bills(tmp_path):
    """A function that sets the price in a file, which the sweep's function reads itself, and returns the bills."""

    def trial(nodes, seed):
        price, stop = json.loads((tmp_path / "price").read_text())
        if nodes == stop:
            raise KeyboardInterrupt
        return {"bill": nodes * price}

    def sweep(price, stop=None, nodes=(1, 2, 3), **options):
        (tmp_path / "price").write_text(json.dumps([price, stop]))
        result = k8slab.sweep(trial, {"nodes": nodes}, 1, out=tmp_path / "out", workers=1, progress=False, **options)
        return result.to_frame()["bill"].tolist()

    return sweep


def test_finished_sweep_is_repeated_unless_it_is_resumed(bills):
    assert bills(1) == [1, 2, 3]
    assert bills(10) == [10, 20, 30]
    assert bills(100, nodes=(1, 2, 3, 4), resume=True) == [10, 20, 30, 400]
    assert bills(5) == [5, 10, 15]


def test_interrupted_repetition_keeps_only_its_own_runs(bills):
    bills(1)
    for price, stop in (10, 2), (100, 3):
        with pytest.raises(Interrupted):
            bills(price, stop)
    assert bills(1000) == [10, 200, 3000]


def test_runs_are_kept_if_no_result_was_saved(bills):
    with pytest.raises(InputError, match="bil"):
        bills(1, metric="bil")
    assert bills(10) == [1, 2, 3]


@pytest.mark.long
def test_command_repeats_a_finished_sweep_unless_it_is_resumed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    scenario = 'until = "1m"\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = {cpu = 1}\n'
    (tmp_path / "scenario.toml").write_text(scenario)
    counts = []
    for options in "--seeds 1", "--seeds 1", "--seeds 2 --resume":
        done = CliRunner().invoke(app, f"sweep scenario.toml --set cluster.nodes=2,3 --workers 1 --no-report {options}")
        assert done.exit_code == 0, done.output
        counts.append((tmp_path / "sweep" / "runs.jsonl").read_text().count('{"parameters":'))
    assert counts == [2, 4, 6]

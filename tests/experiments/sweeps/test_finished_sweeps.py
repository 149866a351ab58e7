"""Stored runs are reused after an interruption, and otherwise only on request."""

import json

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import InputError, Interrupted


@pytest.fixture
def calls_of(tmp_path):
    """A function that makes a sweep with three seeds, and returns the numbers of the calls that gave its rows."""
    log = tmp_path / "calls"

    def trial(nodes, seed):
        if seed == json.loads((tmp_path / "stop").read_text()):
            raise KeyboardInterrupt
        with log.open("a") as file:
            file.write("x")
        return {"bill": nodes, "call": log.stat().st_size}

    def sweep(stop=None, seeds=3, **options):
        (tmp_path / "stop").write_text(json.dumps(stop))
        out = tmp_path / "out"
        result = k8slab.sweep(trial, {"nodes": [1]}, seeds, out=out, workers=1, progress=False, **options)
        return result.to_frame()["call"].tolist()

    return sweep


def test_finished_sweep_is_repeated_unless_it_is_resumed(calls_of):
    assert calls_of() == [1, 2, 3]
    assert calls_of() == [4, 5, 6]
    assert calls_of(seeds=4, resume=True) == [4, 5, 6, 9]  # The check makes two calls, because `call` differs.
    assert calls_of() == [10, 11, 12]


def test_interrupted_repetition_keeps_only_its_own_runs(calls_of):
    calls_of()
    for stop in 1, 2:
        with pytest.raises(Interrupted):
            calls_of(stop)
    assert calls_of() == [4, 7, 10]


def test_runs_are_kept_if_no_result_was_saved(calls_of):
    with pytest.raises(InputError, match="bil"):
        calls_of(metric="bil")
    assert calls_of() == [1, 2, 3]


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

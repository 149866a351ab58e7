"""k8slab warmup, and compiling ahead in a comparison."""

import json
import os
import subprocess
import sys

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.experiments import warmup
from k8slab.kernels._numba import compile_notice
from k8slab.kernels._numba.jit import kernel
from tests.support.paths import ROOT


def _triple(x):
    return 3 * x


@pytest.fixture
def one_kernel(monkeypatch):
    """Replace the examples with one that has a single small kernel."""
    monkeypatch.setattr(warmup, "EXAMPLES", {"pack": lambda policy: kernel(_triple)(1)})


@pytest.mark.long
def test_second_warmup_compiles_nothing(one_kernel, tmp_path, monkeypatch):
    monkeypatch.setattr("numba.core.config.CACHE_DIR", str(tmp_path))
    assert f"Compiled 1 kernel into {tmp_path}" in CliRunner().invoke(app, ["warmup"]).stdout
    assert json.loads(CliRunner().invoke(app, ["warmup", "pack", "--json"]).stdout)["compiled"] == 0


@pytest.mark.long
@pytest.mark.skipif(os.name == "nt", reason="no variable sets the user's cache folder on Windows")
def test_warmup_fails_without_writable_folder(one_kernel, tmp_path, monkeypatch):
    (file := tmp_path / "file").write_text("")
    monkeypatch.setattr("numba.core.config.CACHE_DIR", str(file))
    monkeypatch.setenv("HOME", str(file))
    monkeypatch.setenv("XDG_CACHE_HOME", str(file))
    result = CliRunner().invoke(app, ["warmup"])
    assert result.exit_code == 2
    assert "NUMBA_CACHE_DIR" in result.stderr


def test_unknown_command_is_an_error():
    result = CliRunner().invoke(app, ["warmup", "whatif"])
    assert result.exit_code == 2
    assert "'what-if'" in result.stderr


@pytest.mark.long
def test_command_compiles_nothing_after_its_warmup(tmp_path):
    (tmp_path / "dump.json").write_text(json.dumps(k8slab.datasets.example_snapshot()))
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "NUMBA_CACHE_DIR": "cache", "XDG_CACHE_HOME": str(tmp_path)}
    entries = []
    for command, interprets in (("warmup what-if", ""), ("what-if dump.json --drain general-a0", "0")):
        arguments = [sys.executable, "-m", "k8slab", *command.split()]
        subprocess.run(arguments, cwd=tmp_path, env={**environment, "K8SLAB_INTERPRET": interprets}, check=True)
        entries.append({*tmp_path.rglob("*.nbc")})
    assert entries[0] == entries[1] != set()


@pytest.mark.long
def test_comparison_that_compiles_hands_built_in_policies_to_another_process(monkeypatch):
    jobs = []

    class Pool:
        def __init__(self, job, count):
            jobs.append(job)

        submit = close = lambda *_: None

    def compiling(placement):
        compile_notice.notify()
        return 0.0

    monkeypatch.setattr("k8slab.experiments.scheduling.comparison_runs.ProcessPool", Pool)
    policies = ["first-fit", k8slab.policy("random").renamed("mine"), "best-fit"]
    inputs = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(5)
    k8slab.compare(*inputs, policies, seeds=[0], workers=2, metrics={"compiling": compiling}, progress=False)
    (job,) = jobs
    assert job.tasks == [["best-fit", "first-fit"]]
    assert job.serialize()
    job.run(0)

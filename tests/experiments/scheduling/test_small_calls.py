"""Repeated small calls of `schedule` use the kernels, but a single one does not wait for them."""

import os
import subprocess
import sys

import pytest

import k8slab
from k8slab.experiments.scheduling.small_calls import SmallCalls
from tests.support.paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.compiled]

WITH_EMPTY_CACHE = """
import sys
import k8slab
from k8slab.kernels._numba import cache_entry, specialization, tiers
from k8slab.kernels.choice import draw01

specialization._LINE_S = 1.0
inputs = k8slab.Cluster.synthetic(60), k8slab.Workload.synthetic(400)
first = k8slab.schedule(*inputs, "best-fit")
assert "numba" not in sys.modules
for _ in range(3):
    later = k8slab.schedule(*inputs, "best-fit")
assert "numba" in sys.modules
assert later.path == "stepwise" and later.to_frame().equals(first.to_frame())

calls = []

@k8slab.score_plugin
def counted(free_cpu_milli, score):
    calls.append(1)
    score[:] = free_cpu_milli

k8slab.schedule(*inputs, counted)
assert len(calls) == 400
assert not cache_entry.saved_in

with tiers.optional_kernels(tiers.MAX_LOSS_S):
    draw01(1, 2)
assert cache_entry.saved_in
"""


def test_repeated_calls_change_their_path_and_a_comparison_does_not(monkeypatch):
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUNS_TOTAL", 20)
    monkeypatch.setattr("k8slab.experiments.scheduling.schedule._small_calls", SmallCalls())
    inputs = k8slab.Cluster.synthetic(5), k8slab.Workload.synthetic(40)
    first, second = (k8slab.schedule(*inputs, "best-fit") for _ in range(2))
    assert first.path == "stepwise" != second.path
    assert first.to_frame().equals(second.to_frame())
    assert first.manifest() == second.manifest()
    assert k8slab.schedule(*inputs, "best-fit", path="stepwise").path == "stepwise"
    assert k8slab.compare(*inputs, ["best-fit"], 1).frame["path"].tolist() == ["stepwise"]


def test_nothing_is_compiled_until_enough_time_was_lost(tmp_path):
    environment = {**os.environ, "NUMBA_CACHE_DIR": str(tmp_path), "K8SLAB_INTERPRET": "1"}
    subprocess.run([sys.executable, "-c", WITH_EMPTY_CACHE], cwd=ROOT, env=environment, check=True)

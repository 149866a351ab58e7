"""A Numba that is newer than the tested one gives the same results through its public API."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

# An import of any module that depends on Numba's internals fails.
NEWER_NUMBA = """
import sys, numba
numba.__version__ = "99.0.0"
for name in ("cache", "dispatcher", "none_branches", "pipeline", "struct_passing", "typing_cache"):
    sys.modules[f"k8slab.kernels._numba.{name}"] = None
standard_njit = numba.njit

def njit(*functions, **options):
    assert set(options) <= {"boundscheck", "cache", "error_model", "forceinline", "nogil"}, options
    return standard_njit(*functions, **options)

numba.njit = njit
"""
# The placement needs kernels that call intrinsics, a shipped plugin and a user's plugin.
STUDY = """
import pickle
import k8slab

@k8slab.node_score
def emptiest(node, pod):
    return node.free_cpu_milli - pod.cpu_milli

policy = k8slab.policy("tetris").with_score(pickle.loads(pickle.dumps(emptiest)))
placement = k8slab.schedule(k8slab.Cluster.synthetic(40), k8slab.Workload.synthetic(300), policy, path="tree")
print(placement.to_frame()["node"].tolist())
"""


@pytest.mark.long
def test_newer_numba_gives_the_same_results_and_caches_them(tmp_path, capsys):
    exec(STUDY, {"__name__": "study"})
    expected = capsys.readouterr().out
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "NUMBA_CACHE_DIR": str(tmp_path)}
    saved = []
    for _ in range(2):
        command = [sys.executable, "-c", NEWER_NUMBA + STUDY]
        assert subprocess.check_output(command, cwd=tmp_path, env=environment, text=True) == expected
        saved.append({file: file.stat().st_mtime_ns for file in tmp_path.rglob("*.nbc")})
    assert saved[0] == saved[1] != {}

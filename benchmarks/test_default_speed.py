"""Successive processes with default settings and a kernel cache that is empty at first, against compiled kernels.

Each time is the CPU time of one simulation in a new process, which includes loading Numba.
"""

import functools
import json
import os
import subprocess
import sys
import tempfile
import time
import warnings

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_new_process
from benchmarks.measuring import digest
from benchmarks.sizes import SMALL, check_answer, sized
from benchmarks.test_own_algorithms import cluster_of, near_mean, stream, under_kube_default
from tests.support.paths import ROOT

pytestmark = [pytest.mark.published, pytest.mark.release]
CASES = {
    "stream": "5,000 pods with an array score",
    "usage": "5,000 pods with an array score on usage",
    "deployments": "4,500 pods of Deployments with an array score added to `kube-default`",
}


def simulation_of(case):
    if case == "deployments":
        return under_kube_default()
    least_used = k8slab.score_plugin(lambda nodes, score: np.copyto(score, -nodes.usage_cpu_milli))
    pods = k8slab.Workload.from_frame(stream(sized(5000, 50), 600))
    return k8slab.Simulation(cluster_of(200), pods, policy=least_used if case == "usage" else near_mean), "completion"


def print_run(case):
    warnings.simplefilter("ignore")
    simulation, until = simulation_of(case)
    started_s = time.process_time()
    nodes = simulation.run(until, progress=False).frames.pods["node"]
    print(json.dumps([time.process_time() - started_s, digest(nodes.str[1:].to_numpy(int))]))


def in_new_process(case, **variables):
    """Return the time and the answer of a case."""
    command = [sys.executable, "-c", f"from {__name__} import print_run; print_run({case!r})"]
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=os.environ | variables))


@functools.cache
def compiled(case):
    """The first process fills the usual cache. At the small size, nothing is worth compiling."""
    return min(in_new_process(case, K8SLAB_INTERPRET="" if SMALL else "0") for _ in range(sized(4, 1)))


@pytest.mark.parametrize(("case", "limit"), [("stream", 1.3), ("usage", 1.3), ("deployments", 1.6)])
def test_fourth_process_with_default_settings(case, limit):
    with tempfile.TemporaryDirectory() as cache:
        variables = {"NUMBA_CACHE_DIR": cache, "XDG_CACHE_HOME": cache, "K8SLAB_INTERPRET": ""}
        runs = [in_new_process(case, **variables) for _ in range(sized(4, 1))]
    compiled_s, answer = compiled(case)
    assert {run[1] for run in runs} == {answer}
    check_answer(answer)
    text = f"{CASES[case]}, as a new installation's fourth process with default settings"
    publish_new_process("A process with compiled kernels", text, runs[-1][0], compiled_s, limit=limit)


@pytest.mark.parametrize(("case", "limit"), [("usage", 1.3), ("deployments", 2.3)])
def test_compiled_route_against_a_stream(case, limit):
    seconds, answer = compiled(case)
    check_answer(answer)
    text = f"{CASES[case]}, in a new process"
    publish_new_process(CASES["stream"], text, seconds, compiled("stream")[0], limit=limit)

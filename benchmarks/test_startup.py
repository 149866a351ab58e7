"""Time to a first result in a new interpreter."""

import json
import os
import statistics
import subprocess
import sys
import time
from typing import NamedTuple

import pandas as pd
import pytest

from benchmarks.figures import Headline, publish_against, publish_first_answer
from benchmarks.measuring import report
from benchmarks.production_dump import production_dump, write_dump
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from tests.support.paths import ROOT

IMPORT = "import k8slab; assert k8slab.__version__; print(k8slab.__name__)"
FIRST_POD = """
import k8slab
pod = k8slab.Pod("p-1", "web", "default", "", k8slab.PodPhase.PENDING, "nginx")
assert k8slab.KubernetesOrchestrator().schedule_pod(pod) and pod.node_id
print(pod.node_id)
"""


def cpu_seconds_of(code, bytecode):
    """Return the least CPU time of four runs. The first run writes the bytecode that pip would install."""
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(bytecode)}
    environment = sized(environment, os.environ)
    command = [sys.executable, "-c", f"{code}\nimport time; print(time.process_time())"]
    outputs = [subprocess.check_output(command, cwd=ROOT, env=environment, text=True) for _ in range(sized(4, 1))]
    check_answer(*outputs[0].split()[:-1])
    return min(float(output.split()[-1]) for output in outputs)


@pytest.mark.parametrize(("code", "limit_s"), [(IMPORT, 0.5), (FIRST_POD, 1.0)], ids=["import", "first pod"])
def test_startup(benchmark, tmp_path, code, limit_s):
    seconds = benchmark.pedantic(cpu_seconds_of, (code, tmp_path))
    benchmark.extra_info.update(cpu_s=seconds, ratio_to_numpy_import=seconds / cpu_seconds_of("import numpy", tmp_path))
    name = "`import k8slab`" if code == IMPORT else "The orchestrator's first `schedule_pod`"
    report(f"{name} in a new process", f"{seconds:.2f} s")
    assert_full_size(seconds < limit_s)


def test_imports_of_a_drain(tmp_path):
    """Import the modules that a drain needs, against NumPy and pandas alone."""
    write_dump(tmp_path / "dump.json", production_dump(5))
    drain = "import sys, k8slab; k8slab.ClusterWhatIf('dump.json', progress=False).drain('node-1'); print(*sys.modules)"
    modules = [name for name in run_in_new_process(["-c", drain], tmp_path)[1].split() if name.startswith("k8slab.")]
    assert "k8slab.operations.what_if.questions" in modules
    seconds = cpu_seconds_of(f"import {', '.join(modules)}; print(k8slab.__name__)", tmp_path)
    ratio = seconds / cpu_seconds_of("import numpy, pandas", tmp_path)
    report("The imports of a drain", f"{seconds:.2f} s, {ratio:.1f} times those of NumPy and pandas")
    assert_full_size(ratio < 4)


def test_default_comparison(benchmark, tmp_path):
    command = [
        sys.executable,
        "-m",
        "k8slab",
        "compare",
        "--json",
        "--out",
        str(tmp_path),
        *sized([], ["--seeds", "1", "-p", "kube-default", "--no-report"]),
    ]
    output = benchmark.pedantic(subprocess.check_output, (command,), {"cwd": ROOT}, warmup_rounds=sized(1, 0))
    assert json.loads(output)["manifest"]["workload"]["pods"] == 8152
    assert_full_size(len(pd.read_csv(tmp_path / "runs.csv")) >= 100)
    check_answer(pd.read_csv(tmp_path / "runs.csv")[["policy", "placed"]])
    name = "`k8slab compare` on all cores with compiled kernels, including the report (wall time)"
    report(name, f"{benchmark.stats.stats.median:.0f} s")
    assert_full_size(benchmark.stats.stats.median < 300)


SERVICES = """
import k8slab
from k8slab import simulation as sim
web = [sim.Deployment(f"web-{n}", {"cpu": "500m"}, replicas=4, load=sim.Load(cpu=4 + n, swing=0.6)) for n in range(3)]
autoscalers = [*(sim.HorizontalAutoscaler(each.name, 2, 60) for each in web), sim.Karpenter()]
print(k8slab.Simulation(k8slab.Cluster.synthetic(1), web, autoscalers=autoscalers).run("1d", progress=False).answer())
"""
DRAIN = ["-m", "k8slab", "what-if", "dump.json", "--drain", "node-1"]


class FirstAnswer(NamedTuple):
    """A row of the page. `limit` is a multiple of the time of `import numpy, pandas`."""

    case: str
    arguments: list[str]
    limit: float


FIRST_ANSWERS = {
    "drain without report": FirstAnswer("Drain one of 5 nodes, with `--no-report`", [*DRAIN, "--no-report"], 8),
    "drain": FirstAnswer("Drain one of 5 nodes, with the report", DRAIN, 14),
    "autoscalers": FirstAnswer("Simulate a day of three HPAs and Karpenter", ["-c", SERVICES], 24),
    "replay": FirstAnswer("`k8slab replay`: 2,000 jobs, two queues and the report", ["-m", "k8slab", "replay"], 40),
}


def run_in_new_process(arguments, folder, **variables):
    """Return the wall time and the output of a Python process whose kernel cache is in the folder."""
    caches = {"NUMBA_CACHE_DIR": str(folder / "kernels"), "XDG_CACHE_HOME": str(folder)}
    environment = {**os.environ, **caches, "PYTHONPATH": str(ROOT), "K8SLAB_INTERPRET": "", **variables}
    start_s = time.perf_counter()
    run = subprocess.run([sys.executable, *arguments], cwd=folder, env=environment, capture_output=True, check=True)
    return time.perf_counter() - start_s, run.stdout.decode()


@pytest.mark.published
@pytest.mark.parametrize("name", sized(FIRST_ANSWERS, ["drain without report"]))
def test_first_answer(tmp_path, name):
    case, arguments, limit = FIRST_ANSWERS[name]
    write_dump(tmp_path / "dump.json", production_dump(5))
    first_s, answer = run_in_new_process(arguments, tmp_path)
    check_answer(answer.splitlines()[0])
    if SMALL:
        return
    assert run_in_new_process(arguments, tmp_path, K8SLAB_INTERPRET="0")[1] == answer
    imports_s = statistics.median(run_in_new_process(["-c", "import numpy, pandas"], tmp_path)[0] for _ in range(5))
    publish_first_answer(case, first_s, imports_s, limit=limit)


@pytest.mark.published
@pytest.mark.skipif(SMALL, reason="test_default_comparison checks the answer, and compiling has no small size")
def test_comparison_with_empty_kernel_cache(tmp_path):
    cold_s, cold_output = run_in_new_process(["-m", "k8slab", "compare", "--json"], tmp_path)
    warm_s, warm_output = run_in_new_process(["-m", "k8slab", "compare", "--json"], tmp_path)
    assert json.loads(cold_output) == json.loads(warm_output)
    case = "The first `k8slab compare`, which compiles its kernels (wall time)"
    publish_against("The second run", case, cold_s, warm_s, limit=5, headline=Headline.FIRST_RUN)

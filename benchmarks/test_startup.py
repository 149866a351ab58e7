"""Time to a first result in a new interpreter."""

import json
import os
import subprocess
import sys
import time

import pandas as pd
import pytest

import k8slab
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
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


def test_default_comparison(benchmark, tmp_path):
    command = [
        sys.executable,
        "-m",
        "k8slab",
        "compare",
        "--json",
        "--out",
        str(tmp_path),
        *sized([], ["--seeds", "1"]),
    ]
    output = benchmark.pedantic(subprocess.check_output, (command,), {"cwd": ROOT}, warmup_rounds=1)
    assert json.loads(output)["manifest"]["workload"]["pods"] == 8152
    assert_full_size(len(pd.read_csv(tmp_path / "runs.csv")) >= 100)
    check_answer(pd.read_csv(tmp_path / "runs.csv")[["policy", "placed"]])
    name = "`k8slab compare` on all cores with compiled kernels, including the report (wall time)"
    report(name, f"{benchmark.stats.stats.median:.0f} s")
    assert_full_size(benchmark.stats.stats.median < 300)


def first_and_later_run(command, folder):
    """Return the wall times of a command with an empty kernel cache and with a full one, and check that they agree."""
    (folder / "dump.json").write_text(json.dumps(k8slab.datasets.example_snapshot()))
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "NUMBA_CACHE_DIR": str(folder / "kernels")}
    environment = sized(environment, {**os.environ, "PYTHONPATH": str(ROOT)})
    # The second run compiles whatever the first has interpreted. The small size keeps the usual kernel cache.
    times, outputs = [], []
    for interprets in sized(("", "0", "0"), ("", "0")):
        start = time.perf_counter()
        run = subprocess.run(
            [sys.executable, "-m", "k8slab", *command.split(), "--json"],
            cwd=folder,
            stdout=subprocess.PIPE,
            env={**environment, "K8SLAB_INTERPRET": interprets},
            check=False,
        )
        times.append(time.perf_counter() - start)
        outputs.append(json.loads(run.stdout))
    assert outputs[0] == outputs[-1]
    check_answer(sorted(outputs[0]))
    return times[0], times[-1]


@pytest.mark.parametrize(
    ("command", "limit"),
    [("what-if dump.json --lose-zone us-east-1a", 2), ("replay", 2.5), (sized("compare", "compare --seeds 1"), 5)],
)
def test_empty_kernel_cache(tmp_path, command, limit):
    cold, warm = first_and_later_run(command, tmp_path)
    name = f"`k8slab {command.split()[0]}` with an empty kernel cache, against a full one (wall time)"
    report(name, f"{cold:.1f} s; {cold / warm:.1f} times the time")
    assert_full_size(cold <= limit * warm)

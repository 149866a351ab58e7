"""What a new process with an empty kernel cache compiles and imports for a small question."""

import json
import os
import subprocess
import sys

import pytest

from benchmarks.production_dump import production_dump, write_dump
from tests.support.paths import ROOT

pytestmark = pytest.mark.long

# With a clock that stands still, no budget runs out on a slow machine. benchmarks/test_startup.py has the real clock.
PRELUDE = """
import json, sys, types
import k8slab
from k8slab.kernels._numba import tiers
tiers.time = types.SimpleNamespace(thread_time=lambda: 0.0)
"""
DRAIN = """
from k8slab.cli import app
app(["what-if", "dump.json", "--drain", "node-1", "--no-report"], standalone_mode=False)
"""
STUDIES = """
from k8slab import simulation as sim
cluster = k8slab.ClusterWhatIf("dump.json")
cluster.removable_nodes()
machine = sim.InstanceType(name="m-8", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=0.4)
groups = [sim.NodeGroup(name="a", instance_type=machine, initial=1, min_size=1, max_size=10)]
web = sim.Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=30, load=sim.Load(cpu=4, swing=0.6))
for nodes in (sim.ClusterAutoscaler(groups=groups), sim.Karpenter()):
    autoscalers = [sim.HorizontalAutoscaler("web", 2, 60), nodes]
    k8slab.Simulation(sim.cluster_of(groups), [web], autoscalers=autoscalers).run("30m")
k8slab.replay(k8slab.datasets.example_trace(30), workers=1)
"""


def modules_after(code, folder):
    """Run code in a new process, and return the names of the modules that it has imported."""
    write_dump(folder / "dump.json", production_dump(5))
    caches = {"NUMBA_CACHE_DIR": str(folder / "kernels"), "XDG_CACHE_HOME": str(folder)}
    environment = {**os.environ, **caches, "PYTHONPATH": str(ROOT), "K8SLAB_INTERPRET": ""}
    command = [sys.executable, "-c", f"{PRELUDE}{code}\nprint(json.dumps(list(sys.modules)))"]
    output = subprocess.check_output(command, cwd=folder, env=environment, text=True)
    return set(json.loads(output.splitlines()[-1]))


def test_small_studies_compile_nothing(tmp_path):
    modules = modules_after(STUDIES, tmp_path)
    kernels = ("trials.placement", "pod_autoscaling.horizontal", "node_autoscaling.node_claims", "jobs.queue_loop")
    assert {f"k8slab.kernels.{name}" for name in kernels} <= modules
    assert [*tmp_path.rglob("*.nbc")] == []
    assert "numba" not in modules


def test_drain_without_report_imports_no_compiler_and_no_plotting(tmp_path):
    modules = modules_after(DRAIN, tmp_path)
    assert modules & {"numba", "llvmlite", "matplotlib", "jinja2", "scipy", "k8slab.domain.raft"} == set()
    assert not (tmp_path / "what-if.html").exists()


def test_modest_comparison_compiles_no_placement_kernel_and_equals_single_calls(tmp_path):
    code = """
cluster, workload = k8slab.Cluster.synthetic(nodes=20), k8slab.Workload.synthetic(pods=600)
result = k8slab.compare(cluster, workload, ["best-fit", "kube-default"], 2, order="given", node_order="given")
for row in result.to_frame().itertuples():
    alone = k8slab.schedule(cluster, workload, row.policy, seed=row.seed, path="stepwise")
    assert row.path == "auto"
    assert row.placed == (alone.node_rows >= 0).sum() > 0
"""
    modules_after(code, tmp_path)
    assert list(tmp_path.rglob("*place_by*.lost"))
    assert list(tmp_path.rglob("*place_by*.nbc")) == []

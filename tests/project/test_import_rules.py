"""Who may import whom: the table of the design, read from the source of every module.

Three places of an import are told apart: at module level, inside a function (loaded when
called), and under `if TYPE_CHECKING` (never loaded, so it costs nothing and binds nothing).
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from importlib import import_module

import pytest

import k8slab
from tests.support.imports import Import, all_imports, dotted, imports, layer_of_file, sources
from tests.support.paths import ROOT

# Layer -> the layers that it may import. Every layer may import errors and units.
LAYERS: dict[str, set[str]] = {
    "_aliases": set(),
    "_compat": set(),
    "_lazy": {"_compat"},
    "errors": set(),
    "validation": set(),
    "units": set(),
    "limits": set(),
    "extras": set(),
    "files": set(),
    "kernels": set(),
    "domain": set(),
    "state": {"domain", "kernels"},
    "policies": {"domain", "kernels"},
    "application": {"domain", "policies", "kernels"},
    "infrastructure": {"domain", "state"},
    "datasets": {"domain", "state"},
    "facade": {"domain", "kernels", "state", "policies", "application", "infrastructure", "datasets"},
}
# "__init__" is the package itself, for its version.
LAYERS["simulation"] = {*LAYERS["facade"]}
LAYERS["analysis"] = {*LAYERS["simulation"], "simulation", "__init__"}
LAYERS["experiments"] = {*LAYERS["analysis"], "analysis"}
EVERYTHING = {"cli", "raft", "__init__", "__main__"}
FREE_FOR_ALL = {"_aliases", "_compat", "_lazy", "validation", "errors", "extras", "units", "limits", "files"}
# A plot knows the result that it draws: when called, or for the type checker.
WHEN_CALLED = {("simulation", "analysis")}
FOR_TYPES = {("analysis", "experiments")}

# Layer -> third-party packages that may be loaded with the module. numpy always may.
THIRD_PARTY: dict[str, set[str]] = {
    "kernels": {"numba", "llvmlite"},  # numba's own back end, where LLVM finds no SIMD by itself
    "experiments": {"pandas", "scipy", "matplotlib", "rich", "loky"},
    "analysis": {"pandas", "scipy", "matplotlib", "jinja2"},
    "cli": {"typer", "rich"},
    "files": {"yaml", "filelock"},
}
# Third-party packages that any layer but the pure ones may load inside a function.
WITHIN_FUNCTIONS = {"yaml", "filelock", "numba", "pandas", "scipy", "matplotlib", "rich", "IPython"}
PURE = {"kernels", "domain"}
# Extras: pip install k8slab does not bring them. Only where called, never in the core or the facade. (policies:
# a profile may be written in YAML.)
EXTRAS = {"pyarrow", "ipywidgets"}
EXTRAS_IN = {"infrastructure", "datasets", "policies", "experiments", "analysis", "cli"}

CLOCKS = {"infrastructure/clocks.py"}
DEFAULT_FACTORIES = {"domain/models.py"}
# These measure how long work took and know no date; nothing is decided by them, so results stay a
# function of their seed.
STOPWATCHES = {"time.perf_counter", "time.monotonic"}


def told(wrong: list[Import]) -> str:
    return "\n".join(map(str, wrong))


def test_the_reader_of_imports_sees_them_all():
    text = """
import os, k8slab.state
from typing import TYPE_CHECKING
from k8slab import units
from . import plugins
if TYPE_CHECKING:
    import pandas
class C:
    def f(self):
        try:
            from ..domain.columns import Codes
        except ImportError:
            import yaml
"""
    found = [(i.module, i.place) for i in imports("policies/x.py", ast.parse(text))]
    assert found == [
        ("os", "module"), ("k8slab.state", "module"), ("typing", "module"), ("k8slab.units", "module"),
        ("k8slab.policies.plugins", "module"), ("pandas", "types"), ("k8slab.domain.columns", "function"),
        ("yaml", "function"),
    ]  # fmt: skip


def test_every_module_belongs_to_a_layer():
    unknown = {layer_of_file(file) for file, _ in sources()} - LAYERS.keys() - EVERYTHING
    assert not unknown, f"no rule says what these may import: {sorted(unknown)}"


def test_layers_import_only_what_lies_below_them():
    def allowed(found: Import) -> bool:
        if found.ours is None or found.layer in EVERYTHING:
            return True
        if found.ours in FREE_FOR_ALL | {found.layer} | LAYERS[found.layer]:
            return True
        if found.place == "types" and (found.layer, found.ours) in FOR_TYPES:
            return True
        return found.place != "module" and (found.layer, found.ours) in WHEN_CALLED

    wrong = [found for found in all_imports() if not allowed(found)]
    assert not wrong, told(wrong)


def test_third_party_packages_are_loaded_only_where_the_design_says():
    def allowed(found: Import) -> bool:
        if found.ours is not None or found.top in sys.stdlib_module_names | {"numpy"} or found.place == "types":
            return True
        if found.top in EXTRAS:
            return found.place == "function" and found.layer in EXTRAS_IN
        if found.top in THIRD_PARTY.get(found.layer, set()):
            return True
        return found.place == "function" and found.top in WITHIN_FUNCTIONS and found.layer not in PURE

    wrong = [found for found in all_imports() if not allowed(found)]
    assert not wrong, told(wrong)


def test_only_clocks_know_the_time():
    wrong = []
    for file, tree in sources():
        if file in CLOCKS:
            continue
        for node in ast.walk(tree):
            what = forbidden_source_of_chance(node)
            if what and not (file in DEFAULT_FACTORIES and what == "datetime.now"):
                wrong.append(f"k8slab/{file}:{node.lineno} uses {what}")
    assert not wrong, "\n".join(wrong)


def forbidden_source_of_chance(node: ast.AST) -> str | None:
    """What of the outside world a piece of code asks: the time, or dice without a seed."""
    if isinstance(node, ast.Import):
        return next((a.name for a in node.names if a.name in ("random", "secrets")), None)
    if isinstance(node, ast.ImportFrom) and node.module in ("random", "secrets", "time"):
        names = [f"{node.module}.{a.name}" for a in node.names]
        return next((name for name in names if name not in STOPWATCHES), None)
    if isinstance(node, ast.Attribute):
        text = dotted(node)
        if text.startswith("time.") and text not in STOPWATCHES:
            return text
        if text.split(".")[-2:] in (["datetime", "now"], ["datetime", "utcnow"], ["date", "today"]):
            return "datetime.now"
        if dotted(node.value) in ("np.random", "numpy.random") and node.attr[0].islower():
            return None if node.attr == "default_rng" else text  # np.random.shuffle and its like: one global state
    seedless = isinstance(node, ast.Call) and not node.args and not node.keywords
    if seedless and dotted(node.func).endswith("default_rng"):
        return "default_rng() without a seed"
    return None


@pytest.mark.parametrize(
    ("code", "what"),
    [
        ("import random", "random"),
        ("from time import time", "time.time"),
        ("from time import perf_counter", None),
        ("time.perf_counter()", None),
        ("time.sleep(1)", "time.sleep"),
        ("datetime.datetime.now(UTC)", "datetime.now"),
        ("datetime.now", "datetime.now"),
        ("np.random.shuffle(x)", "np.random.shuffle"),
        ("np.random.default_rng(seed).choice(x)", None),
        ("np.random.default_rng()", "default_rng() without a seed"),
        ("self.clock.now()", None),
    ],
)
def test_the_reader_of_clocks_and_dice_sees_them(code, what):
    found = [forbidden_source_of_chance(node) for node in ast.walk(ast.parse(code))]
    assert next(filter(None, found), None) == what


def test_nothing_prints_but_the_command_the_progress_bar_and_who_tells_of_compiling():
    allowed = ("experiments/progress.py", "kernels/_numba/compile_notice.py")
    wrong = [
        f"k8slab/{file}:{node.lineno}"
        for file, tree in sources()
        if not layer_of_file(file).startswith("cli") and file not in allowed
        for node in ast.walk(tree)
        if isinstance(node, ast.Call) and dotted(node.func) == "print"
    ]
    assert not wrong, wrong


# -- the public face -------------------------------------------------------------


def python(code: str) -> str:
    """Run code in a new interpreter and return its output."""
    command = [sys.executable, "-c", code]
    run = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False, timeout=240)
    assert (run.returncode, run.stderr) == (0, "")
    return run.stdout.strip()


HEAVY = ("numba", "pandas", "matplotlib", "scipy", "typer", "rich", "jinja2")
LOADED = f"import sys; print([name for name in {HEAVY!r} if name in sys.modules])"
PUBLIC = [
    "AutoScalingConfig", "Backtest", "Cluster", "ClusterState", "Comparison", "ConsensusRole", "DefaultPreemption",
    "KubernetesOrchestrator", "Node", "NodeState", "Placement", "Pod", "PodPhase", "Policy", "RaftLab", "RaftState",
    "ResourceSchema", "ScalingDirection", "SelfHealingEvent", "Simulation", "WhatIf", "Workload", "__version__",
    "analysis", "array", "backtest", "check_linearizable", "compare", "datasets", "errors", "filter_plugin",
    "get_kubernetes_orchestrator", "infrastructure", "kernel", "label", "policy", "policy_from_configuration",
    "policy_names", "raft", "read_inputs", "removable_nodes", "rerun",
    "schedule", "score_plugin", "simulation", "taint", "what_if",
]  # fmt: skip


def test_the_public_names():
    assert sorted(k8slab.__all__) == PUBLIC
    for name in PUBLIC:
        assert getattr(k8slab, name) is not None
    assert set(PUBLIC) <= set(dir(k8slab))
    with pytest.raises(AttributeError, match="no attribute 'schedul'"):
        _ = k8slab.schedul


def test_what_readme_names_by_attribute_is_there_at_once():
    names = "k8slab.infrastructure.LocalNetwork, k8slab.analysis.frames.FRAMES, k8slab.analysis.gpu.gpu_curves"
    assert python(f"import k8slab; print(len(({names})))") == "3"


def test_every_name_of_the_raft_laboratory_is_there():
    for name in k8slab.raft.__all__:
        assert getattr(k8slab.raft, name) is not None
    assert dir(k8slab.raft) == k8slab.raft.__all__
    with pytest.raises(AttributeError, match="no attribute 'RaftLob'"):
        _ = k8slab.raft.RaftLob


def test_the_original_services_names():
    original = {
        "k8slab.application": ["PodScheduler", "AutoScaler", "SelfHealer", "HealthMonitor", "ConsensusManager"],
        "k8slab.infrastructure": ["InMemoryPodRepository", "InMemoryNodeRepository"],
        "k8slab.domain.models": [
            "Pod", "Node", "PodPhase", "NodeState", "ConsensusRole", "ScalingDirection", "RaftState",
            "AutoScalingConfig", "SelfHealingEvent",
        ],
        "k8slab.domain.ports": [
            "PodRepositoryPort", "NodeRepositoryPort", "SchedulerPort", "AutoScalerPort", "SelfHealingPort",
            "HealthMonitorPort", "ConsensusPort",
        ],
    }  # fmt: skip
    for module, names in original.items():
        found = import_module(module)
        assert [name for name in names if not hasattr(found, name)] == [], module


def test_import_loads_no_heavy_library():
    assert python(f"import k8slab; {LOADED}") == "[]"


def test_scheduling_one_pod_loads_no_heavy_library():
    """The process also exits although the orchestrator was never closed."""
    code = f"""
import k8slab
orchestrator = k8slab.KubernetesOrchestrator()
pod = k8slab.Pod("p-1", "web", "default", "", k8slab.PodPhase.PENDING, "nginx")
assert orchestrator.schedule_pod(pod) and pod.node_id
{LOADED}
"""
    assert python(code) == "[]"


def test_a_run_tells_its_numbers_without_loading_what_draws_them():
    code = """
import sys
import k8slab
from k8slab.simulation import ClusterAutoscaler, Deployment, InstanceCatalogue, NodeGroup, Store, cluster_of
type_ = InstanceCatalogue.example()["general-16"]
groups = [NodeGroup(name="pool", instance_type=type_, initial=2, max_size=4)]
run = k8slab.Simulation(
    cluster_of(groups), Deployment("web", {"cpu": 1}), autoscalers=[ClusterAutoscaler(groups=groups)], store=Store()
).run("2m", progress=False)
repr(run), run.metrics, [run.frames[name] for name in run.frames]
print([name for name in sys.modules if name.startswith("matplotlib")][:1])
"""
    assert python(code) == "[]"


def test_test_files_do_not_import_each_other():
    pattern = re.compile(r"^\s*(from|import) tests\b.*\btest_", re.MULTILINE)
    assert [file for file in ROOT.glob("tests/**/*.py") if pattern.search(file.read_text(encoding="utf-8"))] == []

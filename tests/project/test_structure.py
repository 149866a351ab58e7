"""Rules for the package tree: no import cycles, known dependencies between features, and small folders."""

from collections import Counter
from graphlib import CycleError, TopologicalSorter
from pathlib import PurePosixPath

import pytest

from tests.support.imports import all_imports, module_of_file, modules, sources

# Each feature, and the other features that it may import, in any layer.
FEATURES = {
    "admission": {"disruption", "runtime"},
    "bin_packing": {"scheduling"},
    "conformance": {
        "admission",
        "disruption",
        "health",
        "kueue",
        "node_autoscaling",
        "pod_autoscaling",
        "raft",
        "runtime",
        "scheduling",
    },
    "disruption": {"health", "node_autoscaling", "runtime", "scheduling"},
    "fgd": {"scheduling"},
    "health": {"disruption", "runtime", "scheduling", "workloads"},
    "jobs": {"kueue", "node_autoscaling", "runtime", "scheduling", "workloads"},
    "kueue": {"jobs", "runtime", "scheduling", "workloads"},
    "node_autoscaling": {"admission", "disruption", "pod_autoscaling", "runtime", "scheduling", "workloads"},
    "pod_autoscaling": {"admission", "disruption", "runtime", "workloads"},
    "raft": {"health", "runtime", "workloads"},
    "runtime": {
        "admission",
        "disruption",
        "health",
        "jobs",
        "kueue",
        "node_autoscaling",
        "pod_autoscaling",
        "raft",
        "scheduling",
        "workloads",
    },
    "scheduling": {"bin_packing", "disruption", "node_autoscaling", "runtime"},
    "workloads": {"admission", "disruption", "node_autoscaling", "pod_autoscaling", "runtime", "scheduling"},
}
# These two modules write SIMD steps in LLVM IR.
NUMBA_INTERNALS = ("kernels/_numba/", "kernels/scheduling/lanes.py", "kernels/scheduling/encoded_scores.py")
MAX_MODULES_PER_FOLDER = 20


def feature_of(module):
    parts = module.split(".")
    if parts[:2] == ["k8slab", "policies"]:
        return "scheduling"
    in_feature_package = len(parts) > 2 and parts[1] != "cli" and parts[2] in FEATURES
    return parts[2] if in_feature_package else None


def test_no_import_cycles_including_imports_inside_functions():
    graph = {module: set() for module in modules()}
    for found in all_imports():
        importer = module_of_file(found.file)
        if found.place != "types" and found.module in graph and found.module != importer:
            graph[importer].add(found.module)
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        pytest.fail(" <- ".join(error.args[1]))


def test_features_import_only_the_listed_features():
    used = {feature: set() for feature in FEATURES}
    for found in all_imports():
        importer, imported = feature_of(module_of_file(found.file)), feature_of(found.module)
        if importer and imported and importer != imported:
            used[importer].add(imported)
    assert used == FEATURES


def test_numba_internals_are_isolated():
    internal = [
        str(found)
        for found in all_imports()
        if found.module.startswith(("llvmlite", "numba.core"))
        and found.module != "numba.core.errors"
        and not found.file.startswith(NUMBA_INTERNALS)
    ]
    assert internal == []


def test_package_imports_no_released_alias():
    assert [str(found) for found in all_imports() if found.ours and found.module not in modules()] == []


def test_folders_stay_small():
    counts = Counter(str(PurePosixPath(file).parent) for file, _ in sources() if not file.endswith("__init__.py"))
    assert {folder: count for folder, count in counts.items() if count > MAX_MODULES_PER_FOLDER} == {}

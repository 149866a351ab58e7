"""The table of public names, which is read from the package's files without importing them.

A module with lazy exports declares them in its stub file, where editors and type checkers see them too. The other
public modules declare them in `__all__`. `k8slab/__init__.pyi` lists the public modules with `import *`.
"""

import ast
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Final

PACKAGE: Final = "k8slab"
_RAFT: Final = "k8slab.raft"
_ENVS: Final = "k8slab.envs"
# The classes of other public modules that the guides construct. A test compares this list with the guides.
_CLASSES_OF_GUIDES: Final = (
    "CallGraph", "ClientModel", "ClusterAutoscaler", "ColdStarts", "Crash", "Deployment", "Diurnal", "Drain",
    "Elasticity", "ElectionSetup", "Energy", "Exponential", "FileTransfers", "FixedTimeout", "Health",
    "HorizontalAutoscaler", "ImagePulls", "InstanceCatalogue", "InstanceType", "Isolate", "Karpenter", "LeaseMonitor",
    "ListedFailures", "Load", "LocalNetwork", "LocalitySpeed", "LogNormal", "LostHeartbeats", "Metric", "NetworkModel",
    "NodeFailures", "NodeGroup", "NodePool", "PhiAccrual", "PodHangs", "PodScheduler", "PodStream", "Poisson",
    "PrometheusExporter", "PrometheusSource", "RecordedLoad", "RedisConsensus", "ReportedHealth", "Request",
    "ResponseTime", "Schedulers", "SpotCapacity", "SpotInterruptions", "SqlStorage", "SqliteLogStore", "StatefulSet",
    "Store", "ThresholdAutoscaler", "Traffic", "Transfer", "UnavailableOfferings", "Usage", "VerticalAutoscaler",
    "VirtualClock", "WorkloadUpdate", "ZmqNetwork",
)  # fmt: skip


@cache
def stub_imports(module: str) -> list[tuple[str, str]]:
    """Return the module and the name of each import in the stub file of `module`."""
    statements = ast.parse(_file(module, ".pyi").read_bytes()).body
    imports = [statement for statement in statements if isinstance(statement, ast.ImportFrom)]
    return [(str(statement.module), alias.name) for statement in imports for alias in statement.names]


@cache
def public_modules() -> tuple[str, ...]:
    """Return the package and the modules whose names it offers too."""
    return (PACKAGE, *(source for source, name in stub_imports(PACKAGE) if name == "*"))


def home_of(name: str, module: str) -> str:
    """Return the public module that supplies `name` to `module`, or raise an AttributeError.

    Raft has its own nodes, clusters and faults, so `simulation.Crash` and `raft.Cluster` would mislead. Only the
    package itself offers Raft's names, and only those that no other module uses.
    """
    homes = [home for home in _homes().get(name, ()) if home != module]
    others = [home for home in homes if home != _RAFT]
    if module == PACKAGE and (homes == others or not others):
        usable = homes
    else:
        usable = [] if module in (PACKAGE, _RAFT) else others
    if usable:
        return usable[0]
    imports = " or: ".join(f"from {home} import {name}" for home in homes)
    ending = f". Use: {imports}" if homes else ""
    raise AttributeError(f"module {module!r} has no attribute {name!r}{ending}")


def completed_names() -> list[str]:
    """Return what Tab completion offers besides `__all__`: the public subpackages and the classes of the guides."""
    subpackages = {module.split(".")[1] for module in public_modules()[1:]}
    return [*subpackages, *_CLASSES_OF_GUIDES]


@cache
def _homes() -> dict[str, list[str]]:
    """Map each public name to the public modules that export it."""
    homes: dict[str, list[str]] = {}
    for module in public_modules():
        if module == _ENVS and not find_spec("gymnasium"):
            continue  # Its names need an optional dependency.
        for name in _declared_names(module):
            homes.setdefault(name, []).append(module)
    return homes


def _declared_names(module: str) -> list[str]:
    """Return the exports of a public module, from its stub file or else from its `__all__`."""
    if _file(module, ".pyi").exists():
        return [name for _, name in stub_imports(module) if name != "*"]
    for statement in ast.parse(_file(module, ".py").read_bytes()).body:
        match statement:
            case ast.Assign(targets=[ast.Name("__all__")], value=names):
                return list(ast.literal_eval(names))
    raise ImportError(f"the public module {module} has neither a stub file nor `__all__`")


def _file(module: str, suffix: str) -> Path:
    path = Path(__file__).parent.joinpath(*module.split(".")[1:])
    return (path / "__init__" if path.is_dir() else path).with_suffix(suffix)

"""Find a public name that was looked up in the wrong public module, such as `k8slab.Deployment`."""

from __future__ import annotations

import sys
from importlib import import_module
from opcode import opmap
from types import FrameType
from typing import Any, Final

from k8slab._suggestions import suggestion

_RAFT: Final = "k8slab.raft"
_ENVS: Final = "k8slab.envs"
# These are imported only when a lookup fails, so `import k8slab` stays fast.
PUBLIC_MODULES: Final = (
    "k8slab", "k8slab.simulation", "k8slab.datasets", "k8slab.analysis", "k8slab.errors", "k8slab.infrastructure",
    "k8slab.application", "k8slab.policies", "k8slab.policies.plugins", "k8slab.simulation.changes",
    "k8slab.domain.ports", _RAFT, _ENVS,
)  # fmt: skip


def public_attribute(module: str, name: str) -> Any:
    """Return what another public module exports as `name`. Otherwise raise an error that says what to import."""
    # Importing k8slab.envs loads Gymnasium, so that module is searched only for names that end in "Env".
    others = [other for other in PUBLIC_MODULES if other != module and (other != _ENVS or name.endswith("Env"))]
    # A name's homes are the other public modules that export it.
    homes = [other for other in others if name in _exports(other)]
    usable = [home for home in homes if _may_use_names_of(module, home)]
    values = [getattr(import_module(home), name) for home in usable]
    # The name is ambiguous if two homes export different objects under it.
    if values and all(value is values[0] for value in values):
        return values[0]
    if homes:
        imports = " or: ".join(f"from {home} import {name}" for home in homes)
        ending = f". Use: {imports}"
    else:
        sources = [source for source in (module, *others) if _may_use_names_of(module, source)]
        reachable = [known for source in sources for known in _exports(source)]
        ending = suggestion(name, reachable, owner=module)
    # A `from` statement would replace an AttributeError with an ImportError that lacks the advice.
    if _is_from_import():
        raise ImportError(f"cannot import name {name!r} from {module!r}{ending}", name=module)
    raise AttributeError(f"module {module!r} has no attribute {name!r}{ending}")


def _may_use_names_of(module: str, source: str) -> bool:
    """Return whether a lookup in `module` may return or suggest the names of `source`."""
    if module in ("k8slab", source):
        return True
    # Raft has its own nodes, clusters and faults, so `simulation.Crash` and `raft.Cluster` would mislead.
    return _RAFT not in (module, source)


def _exports(module: str) -> list[str]:
    # A module that is still being imported has no `__all__` yet.
    return list(vars(import_module(module)).get("__all__", ()))


def _is_from_import() -> bool:
    """Return whether the lookup comes from a statement `from module import name`."""
    frame: FrameType | None = sys._getframe()
    # Skip the frames of the lookup itself, and then inspect the instruction that the caller is executing.
    while frame is not None and frame.f_globals.get("__name__") in (__name__, "k8slab._lazy", _ENVS):
        frame = frame.f_back
    return frame is not None and frame.f_code.co_code[frame.f_lasti] == opmap["IMPORT_FROM"]

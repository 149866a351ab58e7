"""Pure functions over arrays, compiled by numba: the caller's arrays in, the caller's array filled.

Nobody loads numba before a kernel is needed. Most import one inside the function that calls it; who is called at each
instant of a simulation says `kernels.timers.put(...)`, as the import statement takes longer than such a kernel.
"""

from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from k8slab.kernels import churn, claims, cluster_snapshot, course, draws, play, refit, scale_down, timers

__all__ = ["churn", "claims", "cluster_snapshot", "course", "draws", "play", "refit", "scale_down", "timers"]


def __getattr__(name: str) -> ModuleType:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module(f"{__name__}.{name}")

"""Pure functions over arrays, compiled by Numba. The caller provides the input and output arrays.

Numba is imported only when a kernel is first needed. Callers import kernels lazily, or use the lazy attributes below,
as in `kernels.timers.put(...)`. Kernel modules import each other eagerly, because Numba rejects a lazy global.
"""

from k8slab._lazy import lazy_exports

__all__, __getattr__, __dir__ = lazy_exports(__name__)

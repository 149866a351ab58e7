"""Pure functions over arrays, compiled by Numba. The caller provides the input and output arrays.

Numba is imported only when a kernel is first needed. Most callers import a kernel inside the calling function. Code
that runs at every simulation step uses the lazy attributes below instead, as in `kernels.timers.put(...)`, because an
import statement takes longer than such a kernel.
"""

from k8slab._lazy import lazy_exports

__all__, __getattr__, __dir__ = lazy_exports(__name__)

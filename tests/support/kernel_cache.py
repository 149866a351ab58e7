"""The kernel cache that all clones share."""

import os
from pathlib import Path


def share_kernel_cache():
    """Default NUMBA_CACHE_DIR to the user's cache. Call this before Numba is imported.

    Entries are keyed by source, versions and CPU, so a clone never loads the kernels of other code.
    """
    caches = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    os.environ.setdefault("NUMBA_CACHE_DIR", str(Path(caches, "k8slab", "test-kernels")))

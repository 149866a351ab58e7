"""Whether k8slab may use the internals of the installed Numba."""

from typing import Final

lazy import numba

# This is also the oldest version that pyproject.toml accepts.
TESTED_VERSION: Final = (0, 68)


def is_newer_than_tested() -> bool:
    """Return whether any internal may have changed, so that only Numba's public API is safe. This imports Numba."""
    return tuple(int(part) for part in numba.__version__.split(".")[:2]) > TESTED_VERSION

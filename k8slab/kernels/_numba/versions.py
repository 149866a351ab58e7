"""Which of Numba's internals k8slab may use with the installed version. The functions import Numba."""

from typing import Final

TESTED_VERSION: Final = (0, 68)


def is_tested() -> bool:
    """Return whether the faster compiler in `dispatcher` was written for the installed Numba."""
    return _installed_version() == TESTED_VERSION


def is_newer_than_tested() -> bool:
    """Return whether any internal may have changed, so that only Numba's public API is safe."""
    return _installed_version() > TESTED_VERSION


def _installed_version() -> tuple[int, ...]:
    import numba

    return tuple(int(part) for part in numba.__version__.split(".")[:2])

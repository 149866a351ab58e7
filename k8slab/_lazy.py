"""Load a package's exports on first use, so that `import k8slab` does not import numba, pandas or matplotlib."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from k8slab._compat import released_attribute


def lazy_getattr(module: str, exports: Mapping[str, Iterable[str]] | None = None) -> Callable[[str], Any]:
    """Return a `__getattr__` for `module` that finds its exports, its submodules and its released names.

    `exports` maps each defining module to the names that `module` takes from it.
    """
    sources = {name: source for source, names in (exports or {}).items() for name in names}

    def find(name: str) -> Any:
        namespace = vars(sys.modules[module])
        if name in sources:
            # With `fromlist`, the name may also be a submodule that has not been imported yet.
            namespace[name] = getattr(__import__(sources[name], fromlist=[name]), name)
            return namespace[name]
        if "__path__" in namespace and name.isidentifier() and name[0] != "_" and find_spec(f"{module}.{name}"):
            return import_module(f"{module}.{name}")
        return released_attribute(module, name)

    return find


def lazy_dir(module: str) -> Callable[[], list[str]]:
    """Return a `__dir__` for `module` that lists its `__all__`, so that Tab completes names that are not yet loaded."""
    return lambda: list(sys.modules[module].__all__)


def exported_names(exports: Mapping[str, Iterable[str]]) -> list[str]:
    """Return the sorted names in `exports`, for `__all__`."""
    return sorted(name for names in exports.values() for name in names)

"""Load a package's exports on first use, so that `import k8slab` does not import numba, pandas or matplotlib."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from importlib import import_module
from importlib.util import find_spec
from types import FrameType
from typing import Any, Final

from k8slab._compat import released_attribute
from k8slab._public import PUBLIC_MODULES, public_attribute
from k8slab._suggestions import suggest_keywords

# Python locks a submodule before its package. If two threads enter a package such as NumPy by different modules, it
# resolves the deadlock by giving one of them a half-initialized module. So threads load exports one at a time.
_LOADING: Final = threading.RLock()


def lazy_getattr(module: str, exports: Mapping[str, Iterable[str]] | None = None) -> Callable[[str], Any]:
    """Return a `__getattr__` for `module` that finds its exports, its submodules and its released names.

    `exports` maps each defining module to the names that `module` takes from it.

    Exported functions and classes are passed to `suggest_keywords`, so that a wrong keyword gets a suggestion. Names
    that a public module has already imported are passed now, and the other names when they are first used.
    """
    if module in PUBLIC_MODULES:
        imported = vars(sys.modules[module])
        for name in imported.keys() & imported["__all__"]:
            suggest_keywords(imported[name])
    sources = {name: source for source, names in (exports or {}).items() for name in names}

    def find(name: str) -> Any:
        """Look for an export, a submodule, a released name, and a name of another public module, in this order."""
        namespace = vars(sys.modules[module])
        if name in sources:
            # With `fromlist`, the name may also be a submodule that has not been imported yet.
            value = getattr(__import__(sources[name], fromlist=[name]), name)
            suggest_keywords(value)
            namespace[name] = value
            return value
        if "__path__" in namespace and name.isidentifier() and name[0] != "_" and find_spec(f"{module}.{name}"):
            return import_module(f"{module}.{name}")
        try:
            return released_attribute(module, name)
        except AttributeError:
            if module not in PUBLIC_MODULES or name.startswith("_"):
                raise
        return public_attribute(module, name)

    def find_in_turn(name: str) -> Any:
        # A thread inside an import must not wait for `_LOADING`: it holds module locks that the owner of `_LOADING`
        # may need.
        if _is_importing():
            return find(name)
        with _LOADING:
            return find(name)

    return find_in_turn


def _is_importing() -> bool:
    """Return whether the calling thread is executing the body of a module that it imports."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        # This function of importlib is on the stack during every import.
        if frame.f_code.co_name == "_find_and_load":
            return True
        frame = frame.f_back
    return False


def lazy_dir(module: str) -> Callable[[], list[str]]:
    """Return a `__dir__` for `module` that lists its `__all__`, so that Tab completes names that are not yet loaded."""
    return lambda: list(sys.modules[module].__all__)


def exported_names(exports: Mapping[str, Iterable[str]]) -> list[str]:
    """Return the sorted names in `exports`, for `__all__`."""
    return sorted(name for names in exports.values() for name in names)

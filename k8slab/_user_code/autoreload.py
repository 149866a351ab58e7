"""Find the new definition of a decorated function after IPython's %autoreload has reloaded its module."""

import linecache
import re
import sys
import types
from typing import Any

from k8slab._user_code.source_code import unwrapped


def reloaded(function: Any) -> Any:
    """Under %autoreload, return what the definition of a function now yields in its module. Otherwise return None.

    IPython updates the functions that were imported by name, but not the objects that decorators have made of them.
    """
    function = unwrapped(function)
    if "IPython.extensions.autoreload" not in sys.modules or not isinstance(function, types.FunctionType):
        return None
    members = getattr(sys.modules.get(function.__module__), "__dict__", None)
    if function.__module__ == "__main__" or function.__globals__ is not members:
        return None
    # With several definitions, the name does not tell which of them was imported.
    source = "".join(linecache.getlines(function.__code__.co_filename))
    definitions = re.findall(rf"^def {re.escape(function.__qualname__)}\(", source, re.MULTILINE)
    return function.__globals__.get(function.__name__) if len(definitions) == 1 else None

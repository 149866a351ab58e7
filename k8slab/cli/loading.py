"""Importing many modules at the start of a command, without the cost of the garbage collector."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from k8slab._collector import gc_paused


@contextmanager
def importing() -> Iterator[None]:
    """Exempt what the imports in the block create from garbage collection, during the command and at its exit.

    The block reads the lazy names that the command will need, which imports them. Modules are never garbage, and
    scanning them took a sixth of the time of a small question. Do not load a user's file in the block, because its
    open files would not be closed at the exit.
    """
    modules = len(sys.modules)
    with gc_paused():
        try:
            yield
        finally:
            if len(sys.modules) > modules:
                gc.freeze()

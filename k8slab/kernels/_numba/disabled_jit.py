"""The error for a call that needs the compiler while NUMBA_DISABLE_JIT is set.

Interpreted kernels and cached machine code still work then, so a kernel is refused only after it has failed.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

lazy from numba import NumbaError

lazy from k8slab.errors import InputError

NEEDS_COMPILER: Final = (
    "this call needs Numba's compiler, which NUMBA_DISABLE_JIT turns off. Unset that variable, and restart Python. "
    "To debug a plugin, call it as plain Python, as in my_score(types.SimpleNamespace(free_cpu_milli=500), pod)"
)


def is_jit_disabled() -> bool:
    """Return whether the environment turns Numba's compiler off."""
    return os.environ.get("NUMBA_DISABLE_JIT", "") not in ("", "0")


@contextmanager
def explaining_disabled_jit() -> Iterator[None]:
    """Replace the errors of a compiler that finds plain functions where it expects compiled ones."""
    try:
        yield
    except (AttributeError, NotImplementedError, NumbaError) as error:
        if is_jit_disabled():
            raise InputError(NEEDS_COMPILER) from error
        raise

"""The settings of Numba that change the machine code. Numba's own cache key has only the CPU's name and features."""

import hashlib
from typing import Any, Final

import numba

# The attributes of `numba.config`. Its other settings affect only messages, threads, parallel loops or CUDA.
_NAMES: Final = (
    "BOUNDSCHECK",
    "DEBUGINFO_DEFAULT",
    "DEBUG_JIT",
    "DEBUG_NRT",
    "DEBUG_NRT_STACK_LIMIT",
    "DIFF_IR",
    "EXTEND_VARIABLE_LIFETIMES",
    "FULL_TRACEBACKS",
    "LLVM_REFPRUNE_FLAGS",
    "LLVM_REFPRUNE_PASS",
    "LOOP_VECTORIZE",
    "OPT",
    "SLP_VECTORIZE",
    "USE_LEGACY_TYPE_SYSTEM",
    "USING_SVML",
)
_used: set[str] = set()


def settings_hash() -> str:
    """Return a hash of all settings that this process has used, because a kernel includes the code of earlier ones."""
    config: Any = numba.config
    config.reload_config()  # Numba does this too before it compiles.
    # Some versions of Numba lack some settings. Only the repr tells the level "max" from 3.
    _used.add(repr([getattr(config, name, None) for name in _NAMES]))
    return hashlib.sha256(repr(sorted(_used)).encode()).hexdigest()[:12]

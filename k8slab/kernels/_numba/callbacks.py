"""Compiling user functions to C callbacks, which kernels call with `calls.call_plugin`.

A kernel receives a callback as an address, so it is compiled once, and cached on disk, for all user functions.
"""

import re
from collections.abc import Callable
from typing import Any, Final

from numba import cfunc, njit, typeof, types
from numba.core import cgutils
from numba.core.errors import NumbaError, UnsupportedBytecodeError
from numba.extending import intrinsic
lazy from numba.core.ccallback import CFunc

from k8slab.errors import PluginError
from k8slab.kernels._numba import versions
from k8slab.kernels._numba.deferred import register_kernel_type
from k8slab.kernels._numba.disabled_jit import NEEDS_COMPILER, is_jit_disabled
from k8slab.kernels._numba.specialization import sole_compiler
lazy from k8slab.kernels._numba.cache import cache_for

_FLOATS = types.CPointer(types.float64)
_INT = types.int64
# nodes, gpus, pods, rows, parameters and out, followed by the three strides, node, pod and count.
_ARGUMENTS: Final = (_FLOATS, _FLOATS, _FLOATS, types.CPointer(_INT), _FLOATS, _FLOATS, *[_INT] * 6)


class CompileError(Exception):
    """Numba rejected a function.

    cause     : Numba's description of the problem
    locations : the (file, line) pairs that Numba mentions, innermost first
    """

    def __init__(self, cause: str, locations: list[tuple[str, int]]) -> None:
        super().__init__(cause)
        self.cause = cause
        self.locations = locations


def inlined(function: Callable[..., Any]) -> Any:
    """Return a function in the form that a callback can call. It is compiled on first use."""
    if is_jit_disabled():
        raise PluginError(NEEDS_COMPILER)
    register_kernel_type()
    # Python never calls the function, and the private option saves the time to compile its wrapper.
    private = {} if versions.is_newer_than_tested() else {"no_cpython_wrapper": True}
    return njit(error_model="numpy", boundscheck=True, forceinline=True, **private)(function)


def result_type(compiled: Any, samples: tuple[Any, ...]) -> str:
    """Compile the result of `inlined` for arguments like `samples`. Raises CompileError.

    Returns "bool", "number", "pair" for two numbers, or else Numba's name for the type.
    """
    try:
        compiled.compile(tuple(map(typeof, samples)))
    except (NumbaError, UnsupportedBytecodeError) as error:
        raise _compile_error(error) from None
    result = types.unliteral(compiled.nopython_signatures[0].return_type)
    number = types.Integer, types.Float
    if isinstance(result, types.BaseTuple) and [isinstance(part, number) for part in result] == [True, True]:
        return "pair"
    if isinstance(result, types.Boolean):
        return "bool"
    return "number" if isinstance(result, number) else str(result)


def _compile_error(error: Exception) -> CompileError:
    """Extract the cause and the source locations from Numba's long error message."""
    # Remove the terminal's color codes.
    text = re.sub(r"\x1b\[[0-9;]*m", "", str(error))
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.startswith("Failed in ")]
    if lines:
        # The cause is the first line. If that line ends in a colon, it introduces the signature on the second line.
        line_count = 2 if lines[0].endswith(":") else 1
        cause = " ".join(lines[:line_count]).replace(">>> ", "")
    else:
        cause = type(error).__name__
    found = re.findall(r'File "([^"]+)", line (\d+)', text) + re.findall(r"Raised from (.+) \((\d+)\)", text)
    return CompileError(cause, [(name, int(line)) for name, line in found])


def compile_callback(function: Callable[..., None], *, cached: bool) -> Any:
    """Compile a function with the arguments of `call_plugin`. The result has `address` and `ctypes`.

    cached : whether to keep it on disk. Its name and the file of its code object must then determine its behavior
    """
    if not cached or versions.is_newer_than_tested():
        return cfunc(types.void(*_ARGUMENTS), error_model="numpy")(function)

    compiled = CFunc(function, (_ARGUMENTS, types.void), locals={}, options={"error_model": "numpy"})
    compiled._cache = cache = cache_for(function)
    with sole_compiler(cache.entry(types.void(*_ARGUMENTS))):
        compiled.compile()
    return compiled


@intrinsic
def array_at(typing: Any, pointer: Any, offset: Any, shape: Any) -> Any:
    """Return a read-only, C-contiguous view of the float64 values from `pointer[offset]` on."""
    kind = types.Array(types.float64, len(shape), "C", readonly=True)

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        # `args` holds the LLVM values of `pointer`, `offset` and `shape`.
        sizes = cgutils.unpack_tuple(builder, args[2])
        itemsize = context.get_constant(types.intp, 8)
        # From the last axis to the first, each stride in bytes is the next axis's stride times that axis's size.
        strides = [itemsize]
        for size in sizes[:0:-1]:
            strides.insert(0, builder.mul(strides[0], size))
        array = context.make_array(kind)(context, builder)
        data = builder.gep(args[0], [args[1]])  # the address of pointer[offset]
        context.populate_array(array, data=data, shape=sizes, strides=strides, itemsize=itemsize, meminfo=None)
        return array._getvalue()

    return kind(pointer, _INT, shape), generate

"""Compiling user functions to C callbacks, and calling those from kernels.

A kernel receives a callback as an address, so it is compiled once, and cached on disk, for all user functions.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

from llvmlite import ir
from numba import cfunc, cloudpickle, njit, typeof, types
from numba.core.errors import NumbaError, UnsupportedBytecodeError
from numba.extending import intrinsic

_FLOATS, _INT = types.CPointer(types.float64), types.int64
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


def compile_inlined(function: Callable[..., Any], samples: tuple[Any, ...]) -> tuple[Any, str]:
    """Compile a function for arguments like `samples`, to be inlined into a callback.

    Returns the compiled function and its result type: "bool", "number", or else Numba's name for the type.
    Raises CompileError.
    """
    compiled = njit(error_model="numpy", boundscheck=True, forceinline=True, no_cpython_wrapper=True)(function)
    try:
        compiled.compile(tuple(map(typeof, samples)))
    except (NumbaError, UnsupportedBytecodeError) as error:
        raise _compile_error(error) from None
    result = types.unliteral(compiled.nopython_signatures[0].return_type)
    kinds = {"bool": types.Boolean, "number": (types.Integer, types.Float)}
    return compiled, next((name for name, kind in kinds.items() if isinstance(result, kind)), str(result))


def _compile_error(error: Exception) -> CompileError:
    text = re.sub(r"\x1b\[[0-9;]*m", "", str(error))
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.startswith("Failed in ")]
    # A line that ends in a colon introduces the signature on the next one.
    cause = " ".join(lines[: 2 if lines[0].endswith(":") else 1]).replace(">>> ", "") if lines else type(error).__name__
    found = re.findall(r'File "([^"]+)", line (\d+)', text) + re.findall(r"Raised from (.+) \((\d+)\)", text)
    return CompileError(cause, [(name, int(line)) for name, line in found])


def compile_callback(function: Callable[..., None]) -> Any:
    """Compile a function with the arguments of `call_plugin`. The result has `address` and `ctypes`."""
    return cfunc(types.void(*_ARGUMENTS), error_model="numpy")(function)


def pickle_by_value(value: object) -> bytes:
    """Pickle a value, including the code of any function that cannot be imported by name."""
    return bytes(cloudpickle.dumps(value))


@intrinsic
def call_plugin(
    typing: Any, address: Any, nodes: Any, gpus: Any, pods: Any, rows: Any, parameters: Any, out: Any, node: Any,
    pod: Any, count: Any,
) -> Any:  # fmt: skip
    """Call a callback on C-contiguous arrays. See `kernels.scheduling.node_plugins.NodePlugins` for their shapes.

    Either `node` or `pod` is -1. The callback writes its result for the first `count` of those to `out`.
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        arrays = [context.make_array(signature.args[i])(context, builder, args[i]) for i in range(1, 7)]
        strides = [builder.extract_value(array.shape, 1) for array in arrays[:3]]
        values = [*(array.data for array in arrays), *strides, *args[7:]]
        kind = ir.FunctionType(ir.VoidType(), [value.type for value in values])
        builder.call(builder.inttoptr(args[0], kind.as_pointer()), values)
        return context.get_dummy_value()

    return types.void(_INT, nodes, gpus, pods, rows, parameters, out, _INT, _INT, _INT), generate

"""Calling Python from a kernel, by the address of a C function.

An address is an integer, so a NamedTuple can hold it without making the dispatch of each call slower.
"""

from __future__ import annotations

from collections.abc import Callable
from ctypes import CFUNCTYPE
from typing import Any

from llvmlite import ir
from numba import types
from numba.extending import intrinsic, overload


def call_address(address: int) -> None:
    """Call a C function that has no arguments and no result. Works in kernels and in plain Python."""
    CFUNCTYPE(None)(int(address))()


@intrinsic
def _call(typing: Any, address: Any) -> Any:
    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        kind = ir.FunctionType(ir.VoidType(), [])
        builder.call(builder.inttoptr(args[0], kind.as_pointer()), [])
        return context.get_dummy_value()

    return types.void(types.int64), generate


@overload(call_address)
def _compiled_call_address(address: Any) -> Callable[[Any], None]:
    def call(address: Any) -> None:
        _call(address)

    return call

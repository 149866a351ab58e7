"""Passing NamedTuples between kernels by reference, like a pointer to a C struct.

Numba flattens a NamedTuple into its scalars, seven or more per array. A kernel that takes three large tuples then has
three hundred arguments, every call copies them, and compiling those calls dominates the compile time. By reference,
each tuple is one argument, and the kernel loads only the fields that it uses.

The caller never changes or aliases the referenced memory. LLVM is informed of this, so it can reuse loaded values.
"""

from __future__ import annotations

import hashlib
from functools import cache
from typing import Any

from llvmlite import ir as llvm
from numba import types
from numba.core import cgutils, ir
from numba.core.compiler_machinery import FunctionPass, register_pass
from numba.core.imputils import impl_ret_borrowed
from numba.core.lowering import Lower
from numba.core.typeconv import Conversion
from numba.core.typed_passes import NativeLowering
from numba.core.typing.templates import AttributeTemplate
from numba.extending import (
    infer_getattr,
    intrinsic,
    lower_cast,
    lower_getattr_generic,
    models,
    register_model,
)

_BYTE, _WORD = llvm.IntType(8), llvm.IntType(64)
_WORD_BYTES = 8


class Lent(types.Type):
    """The Numba type of a reference to a NamedTuple."""

    def __init__(self, whole: Any) -> None:
        self.whole = whole
        # Keep the name short: it is part of the mangled name of every function that takes this type.
        digest = hashlib.sha256(str(whole).encode()).hexdigest()[:12]
        super().__init__(f"Ref{whole.instance_class.__name__}{digest}")

    @property
    def key(self) -> Any:
        """The value that Numba uses to compare and hash this type."""
        return self.whole

    def can_convert_to(self, typing: Any, other: Any) -> Conversion | None:
        """Allow conversion to the referenced tuple type, by copying."""
        return Conversion.safe if other == self.whole else None


def lent(kind: Any) -> Any:
    """Return the type that kernels use to pass a value of this type to each other."""
    return Lent(kind) if isinstance(kind, types.BaseNamedTuple) else kind


def owned(kind: Any) -> Any:
    """Return the type with every reference replaced by the tuple type that it refers to."""
    if isinstance(kind, Lent):
        return kind.whole
    if isinstance(kind, types.BaseTuple) and not isinstance(kind, types.BaseNamedTuple):
        return types.Tuple([owned(each) for each in kind])
    return kind


@register_model(Lent)
class _Address(models.PrimitiveModel):
    def __init__(self, manager: Any, kind: Lent) -> None:
        super().__init__(manager, kind, _BYTE.as_pointer())


# -- Memory layout ------------------------------------------------------------------------


@cache
def _places(context: Any, whole: Any) -> tuple[list[int], int]:
    """Return the byte offset of each field, and the total size in bytes."""
    places, size = [], 0
    for part in whole:
        places.append(size)
        size += _size(context, part)
    return places, size


@cache
def _size(context: Any, part: Any) -> int:
    if isinstance(part, types.BaseNamedTuple):
        return _places(context, part)[1]
    size: int = context.get_abi_sizeof(context.get_value_type(part))
    return -(-size // _WORD_BYTES) * _WORD_BYTES


def _at(builder: Any, address: Any, place: int) -> Any:
    return builder.gep(address, [_WORD(place)], inbounds=True, source_etype=_BYTE)


def _write(context: Any, builder: Any, whole: Any, value: Any, address: Any) -> None:
    for k, (part, place) in enumerate(zip(whole, _places(context, whole)[0], strict=True)):
        one, here = builder.extract_value(value, k), _at(builder, address, place)
        if isinstance(part, types.BaseNamedTuple):
            _write(context, builder, part, one, here)
        else:
            builder.store(one, builder.bitcast(here, one.type.as_pointer()))


def _read(context: Any, builder: Any, part: Any, address: Any) -> Any:
    if isinstance(part, types.BaseNamedTuple):
        parts = zip(part, _places(context, part)[0], strict=True)
        values = [_read(context, builder, each, _at(builder, address, place)) for each, place in parts]
        return context.make_tuple(builder, part, values)
    return builder.load(builder.bitcast(address, context.get_value_type(part).as_pointer()))


# -- Casts and field access -----------------------------------------------------------------


@lower_cast(types.BaseNamedTuple, Lent)
def _lend(context: Any, builder: Any, whole: Any, _: Any, value: Any) -> Any:
    words = _places(context, whole)[1] // _WORD_BYTES
    room = cgutils.alloca_once(builder, llvm.ArrayType(_WORD, words))
    address = builder.bitcast(room, _BYTE.as_pointer())
    _write(context, builder, whole, value, address)
    return address


@lower_cast(Lent, types.BaseNamedTuple)
def _copy(context: Any, builder: Any, given: Any, whole: Any, address: Any) -> Any:
    return impl_ret_borrowed(context, builder, whole, _read(context, builder, whole, address))


@infer_getattr
class _Parts(AttributeTemplate):
    key = Lent

    def generic_resolve(self, given: Lent, name: str) -> Any:
        """Return the type of a field."""
        fields = given.whole.fields
        return lent(given.whole[fields.index(name)]) if name in fields else None


@lower_getattr_generic(Lent)
def _part(context: Any, builder: Any, given: Any, address: Any, name: str) -> Any:
    k = given.whole.fields.index(name)
    part, here = given.whole[k], _at(builder, address, _places(context, given.whole)[0][k])
    if isinstance(part, types.BaseNamedTuple):
        return here
    return impl_ret_borrowed(context, builder, part, _read(context, builder, part, here))


@intrinsic
def _borrow(typing: Any, whole: Any) -> Any:
    """Convert a NamedTuple that came from Python to a reference."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        return context.cast(builder, given[0], whole, Lent(whole))

    return Lent(whole)(whole), generate


# -- Compiler passes --------------------------------------------------------------------------


@register_pass(mutates_CFG=True, analysis_only=False)
class Borrowing(FunctionPass):
    """A pass that converts NamedTuple arguments to references once, on entry to the kernel."""

    _name = "reference_arguments"

    def __init__(self) -> None:
        super().__init__()

    def run_pass(self, state: Any) -> bool:
        """Return whether any argument was converted."""
        block, body, lends = state.func_ir.blocks[min(state.func_ir.blocks)], [], False
        for statement in block.body:
            body.append(statement)
            if not (isinstance(statement, ir.Assign) and isinstance(statement.value, ir.Arg)):
                continue
            if isinstance(state.args[statement.value.index], types.BaseNamedTuple):
                body += self._lend(statement)
                lends = True
        block.body = body
        return lends

    @staticmethod
    def _lend(given: Any) -> list[Any]:
        target, scope, loc = given.target, given.target.scope, given.loc
        given.target = scope.redefine(f"{target.name}.by_value", loc)
        borrow = scope.redefine("$borrow", loc)
        call = ir.Expr.call(borrow, [given.target], (), loc)
        return [ir.Assign(ir.Global("_borrow", _borrow, loc), borrow, loc), ir.Assign(call, target, loc)]


class _Lowering(Lower):
    def setup_function(self, fndesc: Any) -> None:
        """Mark reference arguments as not aliased, not captured and dereferenceable."""
        super().setup_function(fndesc)
        kinds = {f"arg.{name}": kind for name, kind in zip(fndesc.args, fndesc.argtypes, strict=True)}
        for argument in self.call_conv.get_arguments(self.function):
            kind = kinds.get(argument.name)
            if isinstance(kind, Lent):
                argument.add_attribute("noalias")
                argument.add_attribute("captures(none)")
                argument.attributes.dereferenceable = _places(self.context, kind.whole)[1]


# No later pass reads the Numba IR, so its control flow analysis does not need to be recomputed.
@register_pass(mutates_CFG=False, analysis_only=False)
class LoweringOfLent(NativeLowering):
    """Lowering to LLVM IR, with attributes on reference arguments."""

    _name = "native_lowering"

    @property
    def lowering_class(self) -> Any:
        return _Lowering

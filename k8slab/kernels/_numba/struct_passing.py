"""Passing NamedTuples between kernels by reference, like a pointer to a C struct.

Numba flattens a NamedTuple into its scalars, seven or more per array. A kernel that takes three large tuples then has
three hundred arguments, every call copies them, and compiling those calls dominates the compile time. By reference,
each tuple is one argument, and the kernel loads only the fields that it uses.

The caller never changes or aliases the referenced memory. LLVM is informed of this, so it can reuse loaded values.
"""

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


class TupleRef(types.Type):
    """The Numba type of a reference to a NamedTuple."""

    def __init__(self, tuple_type: Any) -> None:
        self.tuple_type = tuple_type
        # Keep the name short: it is part of the mangled name of every function that takes this type.
        digest = hashlib.sha256(str(tuple_type).encode()).hexdigest()[:12]
        super().__init__(f"Ref{tuple_type.instance_class.__name__}{digest}")

    @property
    def key(self) -> Any:
        """The value that Numba uses to compare and hash this type."""
        return self.tuple_type

    def can_convert_to(self, typing: Any, other: Any) -> Conversion | None:
        """Allow conversion to the referenced tuple type, by copying."""
        return Conversion.safe if other == self.tuple_type else None


def by_reference(kind: Any) -> Any:
    """Return the type that kernels use to pass a value of this type to each other."""
    return TupleRef(kind) if isinstance(kind, types.BaseNamedTuple) else kind


def by_value_type(kind: Any) -> Any:
    """Return the type with every reference replaced by the tuple type that it refers to."""
    if isinstance(kind, TupleRef):
        return kind.tuple_type
    if isinstance(kind, types.BaseTuple) and not isinstance(kind, types.BaseNamedTuple):
        return types.Tuple([by_value_type(each) for each in kind])
    return kind


@register_model(TupleRef)
class _PointerModel(models.PrimitiveModel):
    def __init__(self, manager: Any, kind: TupleRef) -> None:
        super().__init__(manager, kind, _BYTE.as_pointer())


# -- Memory layout ------------------------------------------------------------------------


@cache
def _field_offsets(context: Any, tuple_type: Any) -> tuple[list[int], int]:
    """Return the byte offset of each field, and the total size in bytes."""
    offsets, size = [], 0
    for field_type in tuple_type:
        offsets.append(size)
        size += _size(context, field_type)
    return offsets, size


@cache
def _size(context: Any, field_type: Any) -> int:
    if isinstance(field_type, types.BaseNamedTuple):
        return _field_offsets(context, field_type)[1]
    size: int = context.get_abi_sizeof(context.get_value_type(field_type))
    return -(-size // _WORD_BYTES) * _WORD_BYTES


def _offset_address(builder: Any, address: Any, offset: int) -> Any:
    return builder.gep(address, [_WORD(offset)], inbounds=True, source_etype=_BYTE)


def _write(context: Any, builder: Any, tuple_type: Any, value: Any, address: Any) -> None:
    for k, (field_type, offset) in enumerate(zip(tuple_type, _field_offsets(context, tuple_type)[0], strict=True)):
        field, field_address = builder.extract_value(value, k), _offset_address(builder, address, offset)
        if isinstance(field_type, types.BaseNamedTuple):
            _write(context, builder, field_type, field, field_address)
        else:
            builder.store(field, builder.bitcast(field_address, field.type.as_pointer()))


def _read(context: Any, builder: Any, field_type: Any, address: Any) -> Any:
    if isinstance(field_type, types.BaseNamedTuple):
        fields = zip(field_type, _field_offsets(context, field_type)[0], strict=True)
        values = [_read(context, builder, each, _offset_address(builder, address, offset)) for each, offset in fields]
        return context.make_tuple(builder, field_type, values)
    return builder.load(builder.bitcast(address, context.get_value_type(field_type).as_pointer()))


# -- Casts and field access -----------------------------------------------------------------


@lower_cast(types.BaseNamedTuple, TupleRef)
def _cast_to_reference(context: Any, builder: Any, tuple_type: Any, _: Any, value: Any) -> Any:
    words = _field_offsets(context, tuple_type)[1] // _WORD_BYTES
    storage = cgutils.alloca_once(builder, llvm.ArrayType(_WORD, words))
    address = builder.bitcast(storage, _BYTE.as_pointer())
    _write(context, builder, tuple_type, value, address)
    return address


@lower_cast(TupleRef, types.BaseNamedTuple)
def _cast_to_value(context: Any, builder: Any, ref_type: Any, tuple_type: Any, address: Any) -> Any:
    return impl_ret_borrowed(context, builder, tuple_type, _read(context, builder, tuple_type, address))


@infer_getattr
class _FieldTyping(AttributeTemplate):
    key = TupleRef

    def generic_resolve(self, ref_type: TupleRef, name: str) -> Any:
        """Return the type of a field."""
        fields = ref_type.tuple_type.fields
        return by_reference(ref_type.tuple_type[fields.index(name)]) if name in fields else None


@lower_getattr_generic(TupleRef)
def _lower_field(context: Any, builder: Any, ref_type: Any, address: Any, name: str) -> Any:
    k = ref_type.tuple_type.fields.index(name)
    field_type, field_address = (
        ref_type.tuple_type[k],
        _offset_address(builder, address, _field_offsets(context, ref_type.tuple_type)[0][k]),
    )
    if isinstance(field_type, types.BaseNamedTuple):
        return field_address
    return impl_ret_borrowed(context, builder, field_type, _read(context, builder, field_type, field_address))


@intrinsic
def _borrow(typing: Any, tuple_type: Any) -> Any:
    """Convert a NamedTuple that came from Python to a reference."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        return context.cast(builder, args[0], tuple_type, TupleRef(tuple_type))

    return TupleRef(tuple_type)(tuple_type), generate


# -- Compiler passes --------------------------------------------------------------------------


@register_pass(mutates_CFG=True, analysis_only=False)
class ReferenceArguments(FunctionPass):
    """A pass that converts NamedTuple arguments to references once, on entry to the kernel."""

    _name = "reference_arguments"

    def __init__(self) -> None:
        super().__init__()

    def run_pass(self, state: Any) -> bool:
        """Return whether any argument was converted."""
        block, body, changed = state.func_ir.blocks[min(state.func_ir.blocks)], [], False
        for statement in block.body:
            body.append(statement)
            if not (isinstance(statement, ir.Assign) and isinstance(statement.value, ir.Arg)):
                continue
            if isinstance(state.args[statement.value.index], types.BaseNamedTuple):
                body += self._convert(statement)
                changed = True
        block.body = body
        return changed

    @staticmethod
    def _convert(assignment: Any) -> list[Any]:
        target, scope, loc = assignment.target, assignment.target.scope, assignment.loc
        assignment.target = scope.redefine(f"{target.name}.by_value", loc)
        borrow = scope.redefine("$borrow", loc)
        call = ir.Expr.call(borrow, [assignment.target], (), loc)
        return [ir.Assign(ir.Global("_borrow", _borrow, loc), borrow, loc), ir.Assign(call, target, loc)]


class _Lowering(Lower):
    def setup_function(self, fndesc: Any) -> None:
        """Mark reference arguments as not aliased, not captured and dereferenceable."""
        super().setup_function(fndesc)
        kinds = {f"arg.{name}": kind for name, kind in zip(fndesc.args, fndesc.argtypes, strict=True)}
        for argument in self.call_conv.get_arguments(self.function):
            kind = kinds.get(argument.name)
            if isinstance(kind, TupleRef):
                argument.add_attribute("noalias")
                argument.add_attribute("captures(none)")
                argument.attributes.dereferenceable = _field_offsets(self.context, kind.tuple_type)[1]


# No later pass reads the Numba IR, so its control flow analysis does not need to be recomputed.
@register_pass(mutates_CFG=False, analysis_only=False)
class ReferenceLowering(NativeLowering):
    """Lowering to LLVM IR, with attributes on reference arguments."""

    _name = "native_lowering"

    @property
    def lowering_class(self) -> Any:
        return _Lowering

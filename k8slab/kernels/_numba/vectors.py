"""Helpers for writing inner loops as LLVM vector code, where LLVM does not vectorize automatically."""

from __future__ import annotations

from typing import Any

from llvmlite import ir
from numba.core import cgutils

INT32, FLOAT64 = ir.IntType(32), ir.DoubleType()


class Vector:
    """An LLVM vector of int32 or float64 values, with elementwise operations.

    The second operand may be a Vector, a Python number or an LLVM scalar.
    """

    def __init__(self, builder: Any, value: Any) -> None:
        self.builder = builder
        self.value = value

    def __add__(self, other: Any) -> Vector:
        return self._by("add", other)

    def __sub__(self, other: Any) -> Vector:
        return self._by("sub", other)

    def __mul__(self, other: Any) -> Vector:
        return self._by("mul", other)

    def __and__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.and_(self.value, self._like(other)))

    def __or__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.or_(self.value, self._like(other)))

    def __xor__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.xor(self.value, self._like(other)))

    def __rshift__(self, bits: Any) -> Vector:
        return Vector(self.builder, self.builder.ashr(self.value, self._like(bits)))

    def at_least(self, other: float) -> Vector:
        """Return the elementwise maximum with `other`."""
        least, builder = self._like(other), self.builder
        return Vector(builder, builder.select(builder.fcmp_ordered(">", self.value, least), self.value, least))

    def distance(self) -> Vector:
        """Return the absolute values."""
        none, builder = self._like(0), self.builder
        negative = builder.icmp_signed("<", self.value, none)
        return Vector(builder, builder.select(negative, builder.sub(none, self.value), self.value))

    def whole(self) -> Vector:
        """Convert float64 to int32, truncating toward zero."""
        return Vector(self.builder, self.builder.fptosi(self.value, ir.VectorType(INT32, self._count)))

    def negative(self) -> Any:
        """Return a bit mask of the negative elements."""
        bits = self.builder.icmp_signed("<", self.value, self._like(0))
        return self.builder.bitcast(bits, ir.IntType(self._count))

    def any_negative(self) -> Any:
        """Return one bit that is set if any element is negative."""
        bits = self.negative()
        return self.builder.icmp_unsigned("!=", bits, ir.Constant(bits.type, 0))

    def beside(self, other: Vector) -> Vector:
        """Concatenate two vectors of equal length."""
        every = ir.Constant(ir.VectorType(INT32, 2 * self._count), list(range(2 * self._count)))
        return Vector(self.builder, self.builder.shuffle_vector(self.value, other.value, every))

    @property
    def _count(self) -> int:
        return int(self.value.type.count)

    def _by(self, operation: str, other: Any) -> Vector:
        kind = "f" if self.value.type.element == FLOAT64 else ""
        return Vector(self.builder, getattr(self.builder, kind + operation)(self.value, self._like(other)))

    def _like(self, other: Any) -> Any:
        if isinstance(other, Vector):
            return other.value
        kind = self.value.type
        if isinstance(other, int | float):
            return ir.Constant(kind, [other] * kind.count)
        return splat(self.builder, other, kind.count).value


def splat(builder: Any, number: Any, count: int) -> Vector:
    """Broadcast a scalar to a vector of `count` elements."""
    kind = ir.VectorType(number.type, count)
    first = builder.insert_element(ir.Constant(kind, ir.Undefined), number, ir.Constant(INT32, 0))
    return Vector(builder, builder.shuffle_vector(first, first, ir.Constant(ir.VectorType(INT32, count), None)))


class Rows:
    """Vector access to the rows of a C-contiguous Numba array of shape [., C].

    width : C, if it is known at compile time
    """

    def __init__(self, context: Any, builder: Any, kind: Any, value: Any, width: int | None = None) -> None:
        array = context.make_array(kind)(context, builder, value)
        self.number = context.get_data_type(kind.dtype)
        shape = cgutils.unpack_tuple(builder, array.shape, 2)
        self.width = shape[1] if width is None else ir.Constant(shape[1].type, width)
        self.builder = builder
        self._data = array.data

    def place(self, row: Any, c: Any, count: int) -> Any:
        """Return a pointer to `count` elements that start at (row, c)."""
        at = self.builder.add(self.builder.mul(row, self.width), c)
        kind = ir.VectorType(self.number, count)
        return self.builder.bitcast(self.builder.gep(self._data, [at]), kind.as_pointer())

    def one(self, row: Any, c: Any) -> Any:
        """Load one element."""
        at = self.builder.add(self.builder.mul(row, self.width), c)
        return self.builder.load(self.builder.gep(self._data, [at]))

    def load(self, row: Any, c: Any, count: int) -> Vector:
        """Load `count` elements that start at (row, c)."""
        return Vector(self.builder, self.builder.load(self.place(row, c, count), align=1))

    def store(self, row: Any, c: Any, new: Any) -> None:
        """Store a vector at (row, c)."""
        self.builder.store(new, self.place(row, c, new.type.count), align=1)

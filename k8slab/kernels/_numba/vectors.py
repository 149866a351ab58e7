"""Helpers for writing inner loops as LLVM vector code, where LLVM does not vectorize automatically."""

from typing import Any

from k8slab.kernels._numba.deferred import cgutils, ir


class Vector:
    """An LLVM vector of int32 or float64 values, with elementwise operations.

    The second operand may be a Vector, a Python number or an LLVM scalar.
    """

    def __init__(self, builder: Any, value: Any) -> None:
        self.builder = builder
        self.value = value

    def __add__(self, other: Any) -> Vector:
        return self._arithmetic("add", other)

    def __sub__(self, other: Any) -> Vector:
        return self._arithmetic("sub", other)

    def __mul__(self, other: Any) -> Vector:
        return self._arithmetic("mul", other)

    def __and__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.and_(self.value, self._operand(other)))

    def __or__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.or_(self.value, self._operand(other)))

    def __xor__(self, other: Any) -> Vector:
        return Vector(self.builder, self.builder.xor(self.value, self._operand(other)))

    def __rshift__(self, bits: Any) -> Vector:
        return Vector(self.builder, self.builder.ashr(self.value, self._operand(bits)))

    def maximum(self, other: float) -> Vector:
        """Return the elementwise maximum with `other`."""
        lower_bound = self._operand(other)
        builder = self.builder
        return Vector(
            builder, builder.select(builder.fcmp_ordered(">", self.value, lower_bound), self.value, lower_bound)
        )

    def absolute(self) -> Vector:
        """Return the absolute values."""
        zero = self._operand(0)
        builder = self.builder
        negative = builder.icmp_signed("<", self.value, zero)
        return Vector(builder, builder.select(negative, builder.sub(zero, self.value), self.value))

    def to_int32(self) -> Vector:
        """Convert float64 to int32, truncating toward zero."""
        return Vector(self.builder, self.builder.fptosi(self.value, ir.VectorType(ir.IntType(32), self._count)))

    def sign_mask(self) -> Any:
        """Return a bit mask of the negative elements."""
        bits = self.builder.icmp_signed("<", self.value, self._operand(0))
        return self.builder.bitcast(bits, ir.IntType(self._count))

    def any_negative(self) -> Any:
        """Return one bit that is set if any element is negative."""
        bits = self.sign_mask()
        return self.builder.icmp_unsigned("!=", bits, ir.Constant(bits.type, 0))

    def concatenate(self, other: Vector) -> Vector:
        """Concatenate two vectors of equal length."""
        indices = ir.Constant(ir.VectorType(ir.IntType(32), 2 * self._count), list(range(2 * self._count)))
        return Vector(self.builder, self.builder.shuffle_vector(self.value, other.value, indices))

    @property
    def _count(self) -> int:
        return int(self.value.type.count)

    def _arithmetic(self, operation: str, other: Any) -> Vector:
        # LLVM's floating-point instructions have the prefix "f": fadd, fsub and fmul.
        kind = "f" if self.value.type.element == ir.DoubleType() else ""
        return Vector(self.builder, getattr(self.builder, kind + operation)(self.value, self._operand(other)))

    def _operand(self, other: Any) -> Any:
        if isinstance(other, Vector):
            return other.value
        kind = self.value.type
        if isinstance(other, int | float):
            return ir.Constant(kind, [other] * kind.count)
        return splat(self.builder, other, kind.count).value


def splat(builder: Any, number: Any, count: int) -> Vector:
    """Broadcast a scalar to a vector of `count` elements."""
    kind = ir.VectorType(number.type, count)
    # Put the number in element 0, and shuffle with indices that are all 0. A constant of None is a vector of zeros.
    first = builder.insert_element(ir.Constant(kind, ir.Undefined), number, ir.Constant(ir.IntType(32), 0))
    return Vector(
        builder, builder.shuffle_vector(first, first, ir.Constant(ir.VectorType(ir.IntType(32), count), None))
    )


class RowAccessor:
    """Vector access to the rows of a C-contiguous Numba array of shape [., C].

    width : C, if it is known at compile time
    """

    def __init__(self, context: Any, builder: Any, kind: Any, value: Any, width: int | None = None) -> None:
        array = context.make_array(kind)(context, builder, value)
        self.element_type = context.get_data_type(kind.dtype)
        shape = cgutils.unpack_tuple(builder, array.shape, 2)
        self.width = shape[1] if width is None else ir.Constant(shape[1].type, width)
        self.builder = builder
        self._data = array.data

    def pointer(self, row: Any, c: Any, count: int) -> Any:
        """Return a pointer to `count` elements that start at (row, c)."""
        offset = self.builder.add(self.builder.mul(row, self.width), c)
        kind = ir.VectorType(self.element_type, count)
        return self.builder.bitcast(self.builder.gep(self._data, [offset]), kind.as_pointer())

    def load_scalar(self, row: Any, c: Any) -> Any:
        """Load one element."""
        offset = self.builder.add(self.builder.mul(row, self.width), c)
        return self.builder.load(self.builder.gep(self._data, [offset]))

    def load(self, row: Any, c: Any, count: int) -> Vector:
        """Load `count` elements that start at (row, c)."""
        return Vector(self.builder, self.builder.load(self.pointer(row, c, count), align=1))

    def store(self, row: Any, c: Any, new: Any) -> None:
        """Store a vector at (row, c)."""
        self.builder.store(new, self.pointer(row, c, new.type.count), align=1)

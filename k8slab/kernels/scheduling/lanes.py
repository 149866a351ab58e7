"""SIMD primitives of the max-trees: maxima and tie counts over eight sibling rows of 64 lanes.

They are written as LLVM vector code. For the equivalent Python loops, LLVM cannot rule out that the output row aliases
an input row, so it emits scalar code that is 40 times slower. LLVM splits the vectors to fit the hardware.

In a max-tree, a leaf row holds one node's scores, with one lane (column) for each class of pods. A parent row holds the
maxima of its eight child rows. Its tie count in a lane is the number of nodes below it that have that maximum.

Each `@intrinsic` runs at compile time. It returns a Numba signature and a function `generate`, which emits the code.
There, `args[i]` is the LLVM value and `signature.args[i]` the Numba type of the i-th argument after `typing`. A vector
constant of None is all zeros. `zext` widens a boolean to 0 or 1, and `sext` widens it to a mask of all bits or none.
"""

from collections.abc import Callable
from typing import Any

from k8slab.kernels._numba.deferred import intrinsic, ir, types
from k8slab.kernels._numba.vectors import RowAccessor, splat

FANOUT = 8
LANES = 64


@intrinsic
def recompute_parent(
    typing: Any,
    rows: Any,
    child: Any,
    row: Any,
    child_counts: Any,
    below: Any,
    counts: Any,
    above: Any,
    old_best: Any,
    old_counts: Any,
) -> Any:
    """Set rows[row] to the maxima of the eight rows from `child` on, and return whether anything changed.

    Unless `counts` is None, also set counts[above] to the number of nodes that have the maximum.

    rows         : uint8, uint16 or uint32 [., 64]
    child_counts : uint[., 64]  the children's tie counts, from row `below` on; None if each counts as one
    counts       : uint[., 64]  with a dtype at least as wide as that of `child_counts`
    old_best, old_counts : [1, 64]  output: the previous values of rows[row] and counts[above]; or None
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        rows_type = signature.args[0]
        child_counts_type = signature.args[3]
        counts_type = signature.args[5]
        _, child, row, _, below, _, above, _, _ = args
        table = RowAccessor(context, builder, rows_type, args[0], LANES)
        siblings = _load_siblings(builder, table, child)
        maximum = _tree_reduce(siblings, lambda a, b: builder.select(builder.icmp_unsigned(">", a, b), a, b))
        previous_best, changed = _replace(builder, table, row, maximum)
        if isinstance(counts_type, types.NoneType):
            return _any(builder, changed)

        # A child contributes its tie count in the lanes in which it has the maximum, and 0 in the other lanes.
        count_rows = RowAccessor(context, builder, counts_type, args[5], LANES)
        wide = ir.VectorType(count_rows.element_type, LANES)
        has_maximum = [builder.icmp_unsigned("==", each, maximum) for each in siblings]
        if isinstance(child_counts_type, types.NoneType):
            contributions = [builder.zext(lanes, wide) for lanes in has_maximum]
        else:
            child_count_rows = RowAccessor(context, builder, child_counts_type, args[3], LANES)
            pairs = zip(has_maximum, _load_siblings(builder, child_count_rows, below), strict=True)
            masked = [builder.and_(builder.sext(lanes, count.type), count) for lanes, count in pairs]
            contributions = [count if count.type == wide else builder.zext(count, wide) for count in masked]
        parent_counts = _tree_reduce(contributions, builder.add)
        previous_counts, counts_changed = _replace(builder, count_rows, above, parent_counts)

        # Arguments 7 and 8 are the outputs `old_best` and `old_counts`.
        if not isinstance(signature.args[7], types.NoneType):
            zero = ir.Constant(row.type, 0)
            for position, old in ((7, previous_best), (8, previous_counts)):
                RowAccessor(context, builder, signature.args[position], args[position], LANES).store(zero, zero, old)
        return _any(builder, builder.or_(changed, counts_changed))

    index = types.intp
    return types.boolean(rows, index, index, child_counts, index, counts, index, old_best, old_counts), generate


# Results of `update_parent`.
SAME, CHANGED, UNRESOLVED = 0, 1, 2


@intrinsic
def update_parent(
    typing: Any,
    rows: Any,
    child: Any,
    row: Any,
    old_best: Any,
    child_counts: Any,
    below: Any,
    old_counts: Any,
    counts: Any,
    above: Any,
    old_parent_counts: Any,
) -> Any:
    """Update a parent row after one child changed, without reading the other seven children.

    Returns SAME, CHANGED or UNRESOLVED. UNRESOLVED means that the child held the only maximum of some lane and lost it,
    so the caller must run `recompute_parent`.

    child             : the row that changed; its tie counts are child_counts[below]
    old_best          : [1, 64]  input: the child's previous values; output: the parent's previous values
    old_counts        : [1, 64]  the child's previous tie counts
    old_parent_counts : [1, 64]  output: the parent's previous tie counts

    See `recompute_parent` for the other arguments.
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        _, child, row, _, _, below, _, _, above, _ = args
        zero = ir.Constant(child.type, 0)
        result_type = types.intp

        def table(position: int) -> RowAccessor:
            return RowAccessor(context, builder, signature.args[position], args[position], LANES)

        best = table(0)  # rows
        before = table(3)  # old_best
        count_rows = table(7)  # counts
        recorded = table(9)  # old_parent_counts

        # Load the child's old and new values and the parent's maxima, and then the tie counts of all three.
        old = before.load(zero, zero, LANES).value
        new = best.load(child, zero, LANES).value
        maximum = best.load(row, zero, LANES).value
        wide = ir.VectorType(count_rows.element_type, LANES)
        old_child_count = table(6).load(zero, zero, LANES).value  # from old_counts
        child_count = table(4).load(below, zero, LANES).value  # from child_counts
        old_child_count, child_count = (
            each if each.type == wide else builder.zext(each, wide) for each in (old_child_count, child_count)
        )
        parent_count = count_rows.load(above, zero, LANES).value

        # Where the child now exceeds the maximum, its count becomes the parent's count. Elsewhere, the parent loses the
        # child's old count if the old value was the maximum, and gains the new count if the new value is the maximum.
        higher = builder.icmp_unsigned(">", new, maximum)
        lost = builder.and_(builder.sext(builder.icmp_unsigned("==", old, maximum), wide), old_child_count)
        won = builder.and_(builder.sext(builder.icmp_unsigned("==", new, maximum), wide), child_count)
        after = builder.select(higher, child_count, builder.add(builder.sub(parent_count, lost), won))
        before.store(zero, zero, maximum)
        recorded.store(zero, zero, parent_count)
        best.store(row, zero, builder.select(higher, new, maximum))
        count_rows.store(above, zero, after)

        # A count of 0 means that no node has the stored maximum any more.
        empty = builder.icmp_unsigned("==", after, ir.Constant(wide, None))
        changed = builder.or_(higher, builder.icmp_unsigned("!=", after, parent_count))
        return _result_code(builder, context.get_value_type(result_type), _any(builder, empty), _any(builder, changed))

    index = types.intp
    return index(
        rows, index, index, old_best, child_counts, index, old_counts, counts, index, old_parent_counts
    ), generate


def _result_code(builder: Any, number: Any, unresolved: Any, changed: Any) -> Any:
    """Emit the result code: UNRESOLVED, CHANGED or SAME."""
    known = builder.select(changed, ir.Constant(number, CHANGED), ir.Constant(number, SAME))
    return builder.select(unresolved, ir.Constant(number, UNRESOLVED), known)


@intrinsic
def sibling_max(typing: Any, rows: Any, first: Any, c: Any) -> Any:
    """Return the maximum of column `c` over the eight rows from `first` on."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        table = RowAccessor(context, builder, signature.args[0], args[0], LANES)
        return _tree_reduce(
            [table.load_scalar(row, args[2]) for row in _sibling_indices(builder, args[1])],
            lambda a, b: builder.select(builder.icmp_unsigned(">", a, b), a, b),
        )

    return rows.dtype(rows, types.intp, types.intp), generate


@intrinsic
def pick_first(typing: Any, rows: Any, first: Any, c: Any, best: Any) -> Any:
    """Return the index, 0..7, of the first of the eight rows from `first` on that has `best` in column `c`."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        table = RowAccessor(context, builder, signature.args[0], args[0], LANES)
        is_best = builder.icmp_unsigned(
            "==", _column(builder, table, args[1], args[2]), splat(builder, args[3], FANOUT).value
        )
        bits = builder.zext(builder.bitcast(is_best, ir.IntType(FANOUT)), args[1].type)
        # Set the last bit, so that the result is in range even if no row matches.
        guarded = builder.or_(bits, ir.Constant(bits.type, 1 << (FANOUT - 1)))
        # The number of trailing zeros is the index of the lowest set bit.
        return builder.cttz(guarded, ir.Constant(ir.IntType(1), 1))

    return types.intp(rows, types.intp, types.intp, rows.dtype), generate


@intrinsic
def count_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any) -> Any:
    """Return the number of nodes under the eight rows from `first` on that have `best` in column `c`.

    counts : the rows' tie counts, from row `below` on; None if each counts as one
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        tie_counts = _tie_counts(context, builder, signature.args, args)
        values = [builder.extract_element(tie_counts, ir.Constant(ir.IntType(32), k)) for k in range(FANOUT)]
        return builder.zext(_tree_reduce(values, builder.add), args[1].type)

    return types.intp(rows, types.intp, types.intp, rows.dtype, counts, types.intp), generate


@intrinsic
def pick_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any, rank: Any) -> Any:
    """Return the row, 0..7, that contains the tied node with this rank, and the node's rank within that row.

    The code is branch-free, because the CPU would mispredict at least half of the branches.
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        tie_counts = _tie_counts(context, builder, signature.args, args)
        prefix_sum = tie_counts
        zero = ir.Constant(tie_counts.type, None)
        for step in (1, 2, 4):
            # Prefix sum. Lanes that receive no shifted value read from the zero vector.
            moved = ir.Constant(tie_counts.type, [FANOUT + k - step if k >= step else 0 for k in range(FANOUT)])
            prefix_sum = builder.add(prefix_sum, builder.shuffle_vector(zero, prefix_sum, moved))
        # The row is the number of prefix sums that are at most the rank. For example, the tie counts 2, 0, 3 have the
        # prefix sums 2, 2, 5. So rank 3 is in row 2, and its rank within that row is 3 - 2 = 1.
        target = splat(builder, builder.trunc(args[6], ir.IntType(32)), FANOUT).value
        is_before = builder.icmp_unsigned("<=", prefix_sum, target)
        row = builder.ctpop(builder.bitcast(is_before, ir.IntType(FANOUT)))
        row = builder.and_(builder.zext(row, ir.IntType(32)), ir.Constant(ir.IntType(32), FANOUT - 1))
        before = builder.extract_element(builder.sub(prefix_sum, tie_counts), row)
        number = args[6].type
        rest = builder.sub(args[6], builder.zext(before, number))
        return context.make_tuple(builder, signature.return_type, (builder.zext(row, number), rest))

    number = types.intp
    result_type = types.UniTuple(number, 2)
    return result_type(rows, number, number, rows.dtype, counts, number, number), generate


@intrinsic
def count_equal(typing: Any, numbers: Any, first: Any, target: Any) -> Any:
    """Count the occurrences of `target` in the 64 elements of a uint8[1, .] array from `first` on."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        table = RowAccessor(context, builder, signature.args[0], args[0])
        values = table.load(ir.Constant(args[1].type, 0), args[1], LANES).value
        equal = builder.icmp_unsigned("==", values, splat(builder, args[2], LANES).value)
        bits = builder.bitcast(equal, ir.IntType(LANES))
        return builder.zext(builder.ctpop(bits), args[1].type)

    return types.intp(numbers, types.intp, numbers.dtype), generate


@intrinsic
def prefetch(typing: Any, array: Any, at: Any) -> Any:
    """Prefetch the cache line at flat index `at` of an array. An index out of bounds is harmless."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        data = context.make_array(signature.args[0])(context, builder, args[0]).data
        address = builder.bitcast(builder.gep(data, [args[1]]), ir.IntType(8).as_pointer())
        kind = ir.FunctionType(ir.VoidType(), [address.type, ir.IntType(32), ir.IntType(32), ir.IntType(32)])
        # Prefetch for reading, into all cache levels, as data.
        flags = [ir.Constant(ir.IntType(32), flag) for flag in (0, 3, 1)]
        builder.call(builder.module.declare_intrinsic("llvm.prefetch", [address.type], kind), [address, *flags])
        return context.get_dummy_value()

    return types.void(array, types.intp), generate


def _sibling_indices(builder: Any, first: Any) -> list[Any]:
    """Emit the indices of eight consecutive rows."""
    return [builder.add(first, ir.Constant(first.type, k)) for k in range(FANOUT)]


def _load_siblings(builder: Any, table: RowAccessor, child: Any) -> list[Any]:
    """Load the eight rows from `child` on."""
    return [table.load(row, ir.Constant(child.type, 0), LANES).value for row in _sibling_indices(builder, child)]


def _tie_counts(context: Any, builder: Any, kinds: Any, args: Any) -> Any:
    """Emit eight int32: the number of tied nodes under each row. The arguments are those of `count_tied`."""
    _, first, c, best, _, below = args[:6]

    def gather(position: int, start: Any) -> Any:
        return _column(builder, RowAccessor(context, builder, kinds[position], args[position], LANES), start, c)

    wide = ir.VectorType(ir.IntType(32), FANOUT)
    is_best = builder.icmp_unsigned("==", gather(0, first), splat(builder, best, FANOUT).value)
    if isinstance(kinds[4], types.NoneType):
        return builder.zext(is_best, wide)
    return builder.select(is_best, builder.zext(gather(4, below), wide), ir.Constant(wide, None))


def _column(builder: Any, table: RowAccessor, first: Any, c: Any) -> Any:
    """Gather column `c` of eight rows into a vector."""
    column = ir.Constant(ir.VectorType(table.element_type, FANOUT), ir.Undefined)
    for k, row in enumerate(_sibling_indices(builder, first)):
        column = builder.insert_element(column, table.load_scalar(row, c), ir.Constant(ir.IntType(32), k))
    return column


def _replace(builder: Any, table: RowAccessor, row: Any, new: Any) -> tuple[Any, Any]:
    """Store a row, and return its previous values and a mask of the changed lanes."""
    zero = ir.Constant(row.type, 0)
    old = table.load(row, zero, LANES).value
    table.store(row, zero, new)
    return old, builder.icmp_unsigned("!=", old, new)


def _any(builder: Any, lanes: Any) -> Any:
    """Emit a test for whether any of 64 lanes is set."""
    word = ir.IntType(LANES)
    return builder.icmp_unsigned("!=", builder.bitcast(lanes, word), ir.Constant(word, 0))


def _tree_reduce(values: list[Any], combine: Callable[[Any, Any], Any]) -> Any:
    """Reduce values as a balanced binary tree, so that the CPU can run the operations in parallel."""
    while len(values) > 1:
        values = [combine(a, b) for a, b in zip(values[::2], values[1::2], strict=True)]
    return values[0]

"""SIMD primitives of the max-trees: maxima and tie counts over eight sibling rows of 64 lanes.

They are written as LLVM vector code. For the equivalent Python loops, LLVM cannot rule out that the output row aliases
an input row, so it emits scalar code that is 40 times slower. LLVM splits the vectors to fit the hardware.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from llvmlite import ir
from numba import types
from numba.extending import intrinsic

from k8slab.kernels._numba.vectors import Rows, splat

_INT32 = ir.IntType(32)
FANOUT = 8
LANES = 64


@intrinsic
def raise_lanes(
    typing: Any, rows: Any, child: Any, row: Any, held: Any, below: Any, counts: Any, above: Any, was: Any, had: Any
) -> Any:
    """Set rows[row] to the maxima of the eight rows from `child` on, and return whether anything changed.

    Unless `counts` is None, also set counts[above] to the number of nodes that have the maximum.

    rows         : uint8, uint16 or uint32 [., 64]
    child_counts : uint[., 64]  the children's tie counts, from row `below` on; None if each counts as one
    counts       : uint[., 64]  with a dtype at least as wide as that of `child_counts`
    old_best, old_counts : [1, 64]  output: the previous values of rows[row] and counts[above]; or None
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        of_rows, of_held, of_counts = signature.args[0], signature.args[3], signature.args[5]
        _, child, row, _, below, _, above, _, _ = given
        table = Rows(context, builder, of_rows, given[0], LANES)
        family = _family(builder, table, child)
        most = _in_pairs(family, lambda one, two: builder.select(builder.icmp_unsigned(">", one, two), one, two))
        before, changed = _replace(builder, table, row, most)
        if isinstance(of_counts, types.NoneType):
            return _any(builder, changed)
        counted = Rows(context, builder, of_counts, given[5], LANES)
        wide = ir.VectorType(counted.number, LANES)
        shares = [builder.icmp_unsigned("==", each, most) for each in family]
        if isinstance(of_held, types.NoneType):
            shares = [builder.zext(share, wide) for share in shares]
        else:
            there = _family(builder, Rows(context, builder, of_held, given[3], LANES), below)
            pairs = zip(shares, there, strict=True)
            shares = [builder.and_(builder.sext(share, many.type), many) for share, many in pairs]
            shares = [share if share.type == wide else builder.zext(share, wide) for share in shares]
        many, others = _replace(builder, counted, above, _in_pairs(shares, builder.add))
        if not isinstance(signature.args[7], types.NoneType):
            none = ir.Constant(row.type, 0)
            for place, old in ((7, before), (8, many)):
                Rows(context, builder, signature.args[place], given[place], LANES).store(none, none, old)
        return _any(builder, builder.or_(changed, others))

    index = types.intp
    return types.boolean(rows, index, index, held, index, counts, index, was, had), generate


# Results of `update_parent`.
SAME, CHANGED, OPEN = 0, 1, 2


@intrinsic
def carry_lanes(
    typing: Any, rows: Any, child: Any, row: Any, was: Any, held: Any, below: Any, had: Any, counts: Any, above: Any,
    kept: Any,
) -> Any:  # fmt: skip
    """Update a parent row after one child changed, without reading the other seven children.

    Returns SAME, CHANGED or UNRESOLVED. UNRESOLVED means that the child held the only maximum of some lane and lost it,
    so the caller must run `recompute_parent`.

    child             : the row that changed; its tie counts are child_counts[below]
    old_best          : [1, 64]  input: the child's previous values; output: the parent's previous values
    old_counts        : [1, 64]  the child's previous tie counts
    old_parent_counts : [1, 64]  output: the parent's previous tie counts

    See `recompute_parent` for the other arguments.
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        _, child, row, _, _, below, _, _, above, _ = given
        none, told = ir.Constant(child.type, 0), types.intp

        def table(place: int) -> Rows:
            return Rows(context, builder, signature.args[place], given[place], LANES)

        best, before, counted, recorded = table(0), table(3), table(7), table(9)
        old, new, most = (at.load(r, none, LANES).value for at, r in ((before, none), (best, child), (best, row)))
        wide = ir.VectorType(counted.number, LANES)
        once, now = table(6).load(none, none, LANES).value, table(4).load(below, none, LANES).value
        once, now = (each if each.type == wide else builder.zext(each, wide) for each in (once, now))
        many = counted.load(above, none, LANES).value
        higher = builder.icmp_unsigned(">", new, most)
        lost = builder.and_(builder.sext(builder.icmp_unsigned("==", old, most), wide), once)
        won = builder.and_(builder.sext(builder.icmp_unsigned("==", new, most), wide), now)
        after = builder.select(higher, now, builder.add(builder.sub(many, lost), won))
        before.store(none, none, most)
        recorded.store(none, none, many)
        best.store(row, none, builder.select(higher, new, most))
        counted.store(above, none, after)
        empty = builder.icmp_unsigned("==", after, ir.Constant(wide, None))
        changed = builder.or_(higher, builder.icmp_unsigned("!=", after, many))
        return _told(builder, context.get_value_type(told), _any(builder, empty), _any(builder, changed))

    index = types.intp
    return index(rows, index, index, was, held, index, had, counts, index, kept), generate


def _told(builder: Any, number: Any, is_open: Any, changed: Any) -> Any:
    """Emit the result code: UNRESOLVED, CHANGED or SAME."""
    known = builder.select(changed, ir.Constant(number, CHANGED), ir.Constant(number, SAME))
    return builder.select(is_open, ir.Constant(number, OPEN), known)


@intrinsic
def highest(typing: Any, rows: Any, first: Any, c: Any) -> Any:
    """Return the maximum of column `c` over the eight rows from `first` on."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0], LANES)
        return _in_pairs(
            [table.one(row, given[2]) for row in _eight(builder, given[1])],
            lambda one, two: builder.select(builder.icmp_unsigned(">", one, two), one, two),
        )

    return rows.dtype(rows, types.intp, types.intp), generate


@intrinsic
def pick_first(typing: Any, rows: Any, first: Any, c: Any, best: Any) -> Any:
    """Return the index, 0..7, of the first of the eight rows from `first` on that has `best` in column `c`."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0], LANES)
        is_best = builder.icmp_unsigned(
            "==", _column(builder, table, given[1], given[2]), splat(builder, given[3], FANOUT).value
        )
        bits = builder.zext(builder.bitcast(is_best, ir.IntType(FANOUT)), given[1].type)
        # Set the last bit, so that the result is in range even if no row matches.
        some = builder.or_(bits, ir.Constant(bits.type, 1 << FANOUT - 1))
        return builder.cttz(some, ir.Constant(ir.IntType(1), 1))

    return types.intp(rows, types.intp, types.intp, rows.dtype), generate


@intrinsic
def count_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any) -> Any:
    """Return the number of nodes under the eight rows from `first` on that have `best` in column `c`.

    counts : the rows' tie counts, from row `below` on; None if each counts as one
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        shares = _shares(context, builder, signature.args, given)
        there = [builder.extract_element(shares, ir.Constant(_INT32, k)) for k in range(FANOUT)]
        return builder.zext(_in_pairs(there, builder.add), given[1].type)

    return types.intp(rows, types.intp, types.intp, rows.dtype, counts, types.intp), generate


@intrinsic
def pick_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any, rank: Any) -> Any:
    """Return the row, 0..7, that contains the tied node with this rank, and the node's rank within that row.

    The code is branch-free, because the CPU would mispredict at least half of the branches.
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        shares = _shares(context, builder, signature.args, given)
        passed, none = shares, ir.Constant(shares.type, None)
        for step in (1, 2, 4):
            # Prefix sum. Lanes that receive no shifted value read from the zero vector.
            moved = ir.Constant(shares.type, [FANOUT + k - step if k >= step else 0 for k in range(FANOUT)])
            passed = builder.add(passed, builder.shuffle_vector(none, passed, moved))
        wanted = splat(builder, builder.trunc(given[6], _INT32), FANOUT).value
        is_before = builder.icmp_unsigned("<=", passed, wanted)
        row = builder.ctpop(builder.bitcast(is_before, ir.IntType(FANOUT)))
        row = builder.and_(builder.zext(row, _INT32), ir.Constant(_INT32, FANOUT - 1))
        before = builder.extract_element(builder.sub(passed, shares), row)
        number = given[6].type
        left = builder.sub(given[6], builder.zext(before, number))
        return context.make_tuple(builder, signature.return_type, (builder.zext(row, number), left))

    number = types.intp
    told = types.UniTuple(number, 2)
    return told(rows, number, number, rows.dtype, counts, number, number), generate


@intrinsic
def count_equal(typing: Any, numbers: Any, first: Any, wanted: Any) -> Any:
    """Count the occurrences of `target` in the 64 elements of a uint8[1, .] array from `first` on."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0])
        there = table.load(ir.Constant(given[1].type, 0), given[1], LANES).value
        equal = builder.icmp_unsigned("==", there, splat(builder, given[2], LANES).value)
        bits = builder.bitcast(equal, ir.IntType(LANES))
        return builder.zext(builder.ctpop(bits), given[1].type)

    return types.intp(numbers, types.intp, numbers.dtype), generate


@intrinsic
def fetch(typing: Any, array: Any, at: Any) -> Any:
    """Prefetch the cache line at flat index `at` of an array. An index out of bounds is harmless."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        data = context.make_array(signature.args[0])(context, builder, given[0]).data
        place = builder.bitcast(builder.gep(data, [given[1]]), ir.IntType(8).as_pointer())
        kind = ir.FunctionType(ir.VoidType(), [place.type, _INT32, _INT32, _INT32])
        # Prefetch for reading, into all cache levels, as data.
        flags = [ir.Constant(_INT32, flag) for flag in (0, 3, 1)]
        builder.call(builder.module.declare_intrinsic("llvm.prefetch", [place.type], kind), [place, *flags])
        return context.get_dummy_value()

    return types.void(array, types.intp), generate


def _eight(builder: Any, first: Any) -> list[Any]:
    """Emit the indices of eight consecutive rows."""
    return [builder.add(first, ir.Constant(first.type, k)) for k in range(FANOUT)]


def _family(builder: Any, table: Rows, child: Any) -> list[Any]:
    """Load the eight rows from `child` on."""
    return [table.load(row, ir.Constant(child.type, 0), LANES).value for row in _eight(builder, child)]


def _shares(context: Any, builder: Any, kinds: Any, given: Any) -> Any:
    """Emit eight int32: the number of tied nodes under each row. The arguments are those of `count_tied`."""
    _, first, c, best, _, below = given[:6]

    def side_by_side(place: int, start: Any) -> Any:
        return _column(builder, Rows(context, builder, kinds[place], given[place], LANES), start, c)

    wide = ir.VectorType(_INT32, FANOUT)
    is_best = builder.icmp_unsigned("==", side_by_side(0, first), splat(builder, best, FANOUT).value)
    if isinstance(kinds[4], types.NoneType):
        return builder.zext(is_best, wide)
    return builder.select(is_best, builder.zext(side_by_side(4, below), wide), ir.Constant(wide, None))


def _column(builder: Any, table: Rows, first: Any, c: Any) -> Any:
    """Gather column `c` of eight rows into a vector."""
    found = ir.Constant(ir.VectorType(table.number, FANOUT), ir.Undefined)
    for k, row in enumerate(_eight(builder, first)):
        found = builder.insert_element(found, table.one(row, c), ir.Constant(_INT32, k))
    return found


def _replace(builder: Any, table: Rows, row: Any, new: Any) -> tuple[Any, Any]:
    """Store a row, and return its previous values and a mask of the changed lanes."""
    none = ir.Constant(row.type, 0)
    old = table.load(row, none, LANES).value
    table.store(row, none, new)
    return old, builder.icmp_unsigned("!=", old, new)


def _any(builder: Any, lanes: Any) -> Any:
    """Emit a test for whether any of 64 lanes is set."""
    word = ir.IntType(LANES)
    return builder.icmp_unsigned("!=", builder.bitcast(lanes, word), ir.Constant(word, 0))


def _in_pairs(values: list[Any], of_two: Callable[[Any, Any], Any]) -> Any:
    """Reduce values as a balanced binary tree, so that the CPU can run the operations in parallel."""
    while len(values) > 1:
        values = [of_two(one, two) for one, two in zip(values[::2], values[1::2], strict=True)]
    return values[0]

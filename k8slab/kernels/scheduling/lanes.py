"""The innermost steps of the tree, 64 columns side by side: maxima and counts over eight rows.

Written in LLVM's vectors. Of the same loops in Python LLVM can't tell whether a row that is written is
one of the many that are read, and gives up on SIMD: 40 times slower. On hardware of any width it makes
of a vector what fits there.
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
    """rows[row] = the maxima of the eight rows from `child` on; gives whether that changed anything.

    And counts[above] = how many have that maximum; nothing is counted where `counts` is None.

    rows     : uint8, uint16 or uint32 [., 64]
    held     : unsigned integers [., 64]  how many below each of the eight, from row `below` on, have what it has;
               None for one each
    counts   : unsigned integers [., 64], as wide or wider
    was, had : as rows and counts, [1, 64]  filled with what both were; or None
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


# What carry_lanes tells.
SAME, CHANGED, OPEN = 0, 1, 2


@intrinsic
def carry_lanes(
    typing: Any, rows: Any, child: Any, row: Any, was: Any, held: Any, below: Any, had: Any, counts: Any, above: Any,
    kept: Any,
) -> Any:  # fmt: skip
    """Take in a row that one of the eight below it changed, as far as these two alone can tell.

    Where others below have the best as well, the siblings needn't be read. Gives SAME or CHANGED; or OPEN,
    where the row changed to what only they know: then raise_lanes has to follow.

    child  : which of the eight changed; the row of its own counts is `below`
    was    : as rows, [1, 64]  what `child` was; afterwards what `row` was
    had    : as held, [1, 64]  how many below `child` had what it was
    kept   : as counts, [1, 64]  filled with how many had what `row` was
    The others are as told of raise_lanes.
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
    """OPEN, CHANGED or SAME."""
    known = builder.select(changed, ir.Constant(number, CHANGED), ir.Constant(number, SAME))
    return builder.select(is_open, ir.Constant(number, OPEN), known)


@intrinsic
def highest(typing: Any, rows: Any, first: Any, c: Any) -> Any:
    """The most that stands in column c of the eight rows from `first` on. rows : see raise_lanes"""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0], LANES)
        return _in_pairs(
            [table.one(row, given[2]) for row in _eight(builder, given[1])],
            lambda one, two: builder.select(builder.icmp_unsigned(">", one, two), one, two),
        )

    return rows.dtype(rows, types.intp, types.intp), generate


@intrinsic
def pick_first(typing: Any, rows: Any, first: Any, c: Any, best: Any) -> Any:
    """Which of the eight rows from `first` on, 0..7, is the first that has `best` in column c."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0], LANES)
        is_best = builder.icmp_unsigned(
            "==", _column(builder, table, given[1], given[2]), splat(builder, given[3], FANOUT).value
        )
        bits = builder.zext(builder.bitcast(is_best, ir.IntType(FANOUT)), given[1].type)
        # None has it where the best is none of theirs: any will do.
        some = builder.or_(bits, ir.Constant(bits.type, 1 << FANOUT - 1))
        return builder.cttz(some, ir.Constant(ir.IntType(1), 1))

    return types.intp(rows, types.intp, types.intp, rows.dtype), generate


@intrinsic
def count_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any) -> Any:
    """How many nodes below the eight rows from `first` on have `best` in column c.

    counts : how many have what a row has, from row `below` on; None for one each
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        shares = _shares(context, builder, signature.args, given)
        there = [builder.extract_element(shares, ir.Constant(_INT32, k)) for k in range(FANOUT)]
        return builder.zext(_in_pairs(there, builder.add), given[1].type)

    return types.intp(rows, types.intp, types.intp, rows.dtype, counts, types.intp), generate


@intrinsic
def pick_tied(typing: Any, rows: Any, first: Any, c: Any, best: Any, counts: Any, below: Any, rank: Any) -> Any:
    """Which of eight rows, 0..7, has the node of this rank among those that `count_tied` counts, and its rank there.

    Without a jump, as the processor would foresee half of them at best.
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        shares = _shares(context, builder, signature.args, given)
        passed, none = shares, ir.Constant(shares.type, None)
        for step in (1, 2, 4):
            # Lanes that nothing moves to take the first of `none`.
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
    """How many of the 64 numbers of a uint8[1, .] from `first` on are `wanted`."""

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        table = Rows(context, builder, signature.args[0], given[0])
        there = table.load(ir.Constant(given[1].type, 0), given[1], LANES).value
        equal = builder.icmp_unsigned("==", there, splat(builder, given[2], LANES).value)
        bits = builder.bitcast(equal, ir.IntType(LANES))
        return builder.zext(builder.ctpop(bits), given[1].type)

    return types.intp(numbers, types.intp, numbers.dtype), generate


@intrinsic
def fetch(typing: Any, array: Any, at: Any) -> Any:
    """Have the memory around an array's number `at`, counted through all rows, read while something else is done.

    A number beyond the array's end does no harm.
    """

    def generate(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        data = context.make_array(signature.args[0])(context, builder, given[0]).data
        place = builder.bitcast(builder.gep(data, [given[1]]), ir.IntType(8).as_pointer())
        kind = ir.FunctionType(ir.VoidType(), [place.type, _INT32, _INT32, _INT32])
        # To be read, and kept in all caches; data.
        flags = [ir.Constant(_INT32, flag) for flag in (0, 3, 1)]
        builder.call(builder.module.declare_intrinsic("llvm.prefetch", [place.type], kind), [place, *flags])
        return context.get_dummy_value()

    return types.void(array, types.intp), generate


def _eight(builder: Any, first: Any) -> list[Any]:
    """The numbers of eight rows."""
    return [builder.add(first, ir.Constant(first.type, k)) for k in range(FANOUT)]


def _family(builder: Any, table: Rows, child: Any) -> list[Any]:
    """The eight rows from `child` on."""
    return [table.load(row, ir.Constant(child.type, 0), LANES).value for row in _eight(builder, child)]


def _shares(context: Any, builder: Any, kinds: Any, given: Any) -> Any:
    """Eight int32: how many nodes below each row have the best; see `count_tied` for what is given."""
    _, first, c, best, _, below = given[:6]

    def side_by_side(place: int, start: Any) -> Any:
        return _column(builder, Rows(context, builder, kinds[place], given[place], LANES), start, c)

    wide = ir.VectorType(_INT32, FANOUT)
    is_best = builder.icmp_unsigned("==", side_by_side(0, first), splat(builder, best, FANOUT).value)
    if isinstance(kinds[4], types.NoneType):
        return builder.zext(is_best, wide)
    return builder.select(is_best, builder.zext(side_by_side(4, below), wide), ir.Constant(wide, None))


def _column(builder: Any, table: Rows, first: Any, c: Any) -> Any:
    """What stands in column c of eight rows."""
    found = ir.Constant(ir.VectorType(table.number, FANOUT), ir.Undefined)
    for k, row in enumerate(_eight(builder, first)):
        found = builder.insert_element(found, table.one(row, c), ir.Constant(_INT32, k))
    return found


def _replace(builder: Any, table: Rows, row: Any, new: Any) -> tuple[Any, Any]:
    """Write; gives what was there, and which lanes changed."""
    none = ir.Constant(row.type, 0)
    old = table.load(row, none, LANES).value
    table.store(row, none, new)
    return old, builder.icmp_unsigned("!=", old, new)


def _any(builder: Any, lanes: Any) -> Any:
    """Whether one of 64 bits is set."""
    word = ir.IntType(LANES)
    return builder.icmp_unsigned("!=", builder.bitcast(lanes, word), ir.Constant(word, 0))


def _in_pairs(values: list[Any], of_two: Callable[[Any, Any], Any]) -> Any:
    """One value of many, by halves: what hardware can do side by side."""
    while len(values) > 1:
        values = [of_two(one, two) for one, two in zip(values[::2], values[1::2], strict=True)]
    return values[0]

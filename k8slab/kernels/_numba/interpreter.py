"""Running a kernel as plain Python while that is cheaper than compiling it.

The first calls of a process share a small budget, within which Numba is not even imported. After that, each
specialization that is not in the disk cache gets about its compile time for all calls, and half of that for one.
A call that exhausts a budget, overflows, or raises any other exception is undone: its arrays are restored, and the
compiled kernel repeats it. So a small input compiles nothing, until earlier processes with the same cache have
together exceeded a kernel's budget. K8SLAB_INTERPRET=0 compiles every kernel.

Only the kernels in `INTERPRETED` qualify, because Python and Numba differ without an error in some operations: sorting
ties, array sums, transcendental NumPy functions, float32, sums and `~` of booleans, and shifts of narrow integers.
If the module of a kernel has a function with its name and the suffix `_in_numpy`, that function runs in its place.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from ctypes import CFUNCTYPE
from functools import cache, partial
from types import FunctionType
from typing import Any, Final, cast

import numpy as np

from k8slab.kernels._numba.interpreted_time import InterpretedTime

# Packages, modules and single kernels, relative to k8slab.kernels.
INTERPRETED: Final = (
    "choice", "groups", "jobs", "node_autoscaling", "plans", "pod_autoscaling.horizontal", "pod_autoscaling.pod_usage",
    "runtime", "scheduling.fused_score", "scheduling.gpu_fit", "scheduling.inter_pod", "scheduling.node_plugins",
    "scheduling.preemption", "scheduling.scan", "scheduling.score_index", "scheduling.scores", "trials",
    "utilization.usage",
)  # fmt: skip
# The modules and kernels whose unsigned arithmetic is meant to wrap around.
_WRAPPING: Final = ("choice", "plans.packing.uniform", "runtime.keyed_random")
# Compiling takes 0.3 to 1.5 ms per byte of bytecode, and seconds more for the first kernel of a process.
_BUDGET_PER_BYTE_S: Final = 8e-4
_MIN_BUDGET_S: Final = 4.0
_MAX_BUDGET_S: Final = 10.0
# Importing Numba and loading a first kernel from the cache take about a second.
_BUDGET_BEFORE_LOADING_S: Final = 0.4
# The limit on the arrays of a call, which are copied before it.
_MAX_BYTES: Final = 2**24
_CALLS_PER_CLOCK_READ: Final = 256
Function = Callable[..., Any]


class _NeedsCompiling(Exception):
    """The time is up, or the call has reached a kernel that cannot be interpreted."""


class _Deadline(threading.local):
    """The CPU time at which this thread's call is abandoned, and a count of the calls between kernels."""

    at_s = 0.0
    calls = 0
    is_suspended = False


_deadline = _Deadline()
_spent_before_loading_s = 0.0


@contextmanager
def without_interpreting() -> Iterator[None]:
    """Compile every kernel that this thread calls in the block."""
    previous, _deadline.is_suspended = _deadline.is_suspended, True
    try:
        yield
    finally:
        _deadline.is_suspended = previous


def call_before_loading(function: Function, args: tuple[Any, ...], load: Callable[[], Function]) -> Any:
    """Call a kernel that has no dispatcher yet. `load` imports Numba and returns the dispatcher."""
    global _spent_before_loading_s
    left_s = _BUDGET_BEFORE_LOADING_S - _spent_before_loading_s
    if left_s > 0 and "numba" not in sys.modules and _may_interpret(function):
        start_s = time.thread_time()
        try:
            return _interpret(function, args, left_s)
        except _NeedsCompiling:
            pass
        finally:
            _spent_before_loading_s += time.thread_time() - start_s
    return load()(*args)


class Interpreter:
    """Decides whether to interpret or to compile each call of one kernel."""

    def __init__(self, function: Function) -> None:
        self._function = function
        # By the types of the arguments. None for those that are compiled from now on.
        self._times: dict[Hashable, InterpretedTime | None] = {}

    def select(
        self, args: tuple[Any, ...], interpreted_time: Callable[..., InterpretedTime | None], compile_for: Function
    ) -> Any:
        """Return the function to call with `args`, which the two callables take too.

        interpreted_time : returns None if the disk cache has machine code for the arguments
        """
        function = self._function
        if not _may_interpret(function):
            return compile_for(*args)
        types = _types_of(args)
        if types not in self._times:
            self._times[types] = interpreted_time(*args)
        used = self._times[types]
        # The two are not added, so that the second of two equal runs compiles nothing that the first did not.
        if used is None or max(used.earlier_s, used.spent_s) >= _budget_s(function):
            return compile_for(*args)
        return partial(self._call, compile_for, types, used)

    def _call(self, compile_for: Function, types: Hashable, used: InterpretedTime, *args: Any) -> Any:
        start_s = time.thread_time()
        budget_s = _budget_s(self._function)
        try:
            result = _interpret(self._function, args, min(budget_s - used.spent_s, budget_s / 2))
        except _NeedsCompiling:
            self._times[types] = None
        else:
            used.add(time.thread_time() - start_s)
            return result
        return compile_for(*args)(*args)


def _may_interpret(function: Function) -> bool:
    return not _deadline.is_suspended and os.environ.get("K8SLAB_INTERPRET") != "0" and _is_in(function, INTERPRETED)


def _interpret(function: Function, args: tuple[Any, ...], limit_s: float) -> Any:
    """Run a kernel as Python. If that fails or exceeds the limit, restore its arrays and raise _NeedsCompiling."""
    arrays = list(_writable_arrays(args))
    if sum(array.nbytes for array in arrays) > _MAX_BYTES:
        raise _NeedsCompiling
    copies = [array.copy() for array in arrays]
    _deadline.at_s = time.thread_time() + limit_s
    try:
        with np.errstate(all="ignore", over="raise", invalid="raise"):
            return _as_returned(_in_python(function)(*args))
    except BaseException as error:
        for array, copy in zip(arrays, copies, strict=True):
            array[...] = copy
        if isinstance(error, Exception):
            raise _NeedsCompiling from error
        raise  # Ctrl-C


def _types_of(value: Any) -> Hashable:
    """Return a key that tells specializations apart, at less cost than Numba's types."""
    if isinstance(value, tuple):
        return tuple(map(_types_of, value))
    return value.dtype if isinstance(value, np.ndarray) else value is None


def _is_in(function: Function, names: tuple[str, ...]) -> bool:
    return f"{function.__module__}.{function.__name__}.".startswith(_prefixes(names))


@cache
def _prefixes(names: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(f"k8slab.kernels.{name}." for name in names)


@cache
def _budget_s(function: Function) -> float:
    """Return the time for which a kernel may be interpreted, from the size of all kernels that it can call."""
    pending, found = [function], {function}
    while pending:
        caller = pending.pop()
        callees = {getattr(caller.__globals__.get(name), "py_func", caller) for name in caller.__code__.co_names}
        pending += callees - found
        found |= callees
    size = sum(len(each.__code__.co_code) for each in found)
    return min(max(_MIN_BUDGET_S, _BUDGET_PER_BYTE_S * size), _MAX_BUDGET_S)


def _writable_arrays(values: tuple[Any, ...]) -> Iterator[np.ndarray]:
    for value in values:
        if isinstance(value, tuple):
            yield from _writable_arrays(value)
        elif isinstance(value, np.ndarray) and value.flags.writeable:
            yield value


def _as_returned(value: Any) -> Any:
    """Convert NumPy scalars to Python numbers, as a compiled kernel does with its result."""
    if isinstance(value, tuple):
        return tuple.__new__(type(value), map(_as_returned, value))
    return value.item() if isinstance(value, np.generic) else value


@cache
def _in_python(function: Function) -> Function:
    """Return a copy of a kernel's function that calls the Python versions of other kernels."""
    if not _is_in(function, INTERPRETED):
        raise _NeedsCompiling
    if function.__name__ in _EQUIVALENTS:
        return _EQUIVALENTS[function.__name__]
    names = dict(function.__globals__)
    if (in_numpy := names.get(f"{function.__name__}_in_numpy")) is not None:
        return cast(Function, in_numpy)
    for name in function.__code__.co_names:
        if hasattr(names.get(name), "py_func"):
            names[name] = partial(_call_kernel, names[name].py_func)
        elif name in _EQUIVALENTS:
            names[name] = _EQUIVALENTS[name]
    copy = FunctionType(function.__code__, names, argdefs=function.__defaults__)
    return np.errstate(over="ignore")(copy) if _is_in(function, _WRAPPING) else copy


def _call_kernel(function: Function, *args: Any) -> Any:
    _deadline.calls += 1
    if not _deadline.calls % _CALLS_PER_CLOCK_READ and time.thread_time() > _deadline.at_s:
        raise _NeedsCompiling
    return _in_python(function)(*args)


def _group_rows(rows: np.ndarray, group: np.ndarray, first: np.ndarray) -> int:
    numbers: dict[bytes, int] = {}
    group[:] = [numbers.setdefault(row.tobytes(), len(numbers)) for row in rows]
    first[: len(numbers)] = np.unique(group, return_index=True)[1]
    return len(numbers)


def _recompute_parent(
    rows: np.ndarray,
    child: int,
    row: int,
    child_counts: np.ndarray | None,
    below: int,
    counts: np.ndarray | None,
    above: int,
    old_best: None,
    old_counts: None,
) -> bool:
    siblings = rows[child : child + 8]
    best = siblings.max(axis=0)
    changed, rows[row] = (best != rows[row]).any(), best
    if counts is not None:
        ties = ((siblings == best) * (1 if child_counts is None else child_counts[below : below + 8])).sum(axis=0)
        changed, counts[above] = changed or (ties != counts[above]).any(), ties
    return bool(changed)


def _call_address(address: int) -> None:
    CFUNCTYPE(None)(int(address))()


# Python versions of two LLVM intrinsics, and of a kernel that is slow in Python. Other intrinsics raise an error.
_EQUIVALENTS: Final[dict[str, Function]] = {
    "call_address": _call_address,
    "group_rows": _group_rows,
    "recompute_parent": _recompute_parent,
}

"""Evaluate a recorded NumPy expression, such as a queue's order, for many jobs.

Instruction i of a program writes row i of its registers. Booleans are 0 and 1.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints

# The caller of `evaluate` fills the registers of INPUT. The operations from ADD on have the names of NumPy's.
INPUT, CONSTANT, COLUMN, WHERE, ADD, SUBTRACT, MULTIPLY, DIVIDE, FLOOR_DIVIDE, MINIMUM, MAXIMUM = range(11)
LESS, LESS_EQUAL, EQUAL, FLOOR, ABSOLUTE, SQRT = range(11, 17)
OPERATIONS = (
    "add", "subtract", "multiply", "divide", "floor_divide", "minimum", "maximum", "less", "less_equal", "equal",
    "floor", "absolute", "sqrt",
)  # fmt: skip
_UFUNCS = {operation: getattr(np, name) for operation, name in enumerate(OPERATIONS, start=ADD)}
# How a job's results behave while the job waits. CHANGING: they may change. CONSTANT_RESULTS: they stay the same.
# BY_POSITION: they stay the same, except for the last result, which is the job's position in the queue.
CHANGING, CONSTANT_RESULTS, BY_POSITION = range(3)


class Program(NamedTuple):
    """A function of J jobs.

    code      : int64[I, 4]    each instruction's operation, and its three operands: registers, or the number of an
                               input, a constant or a column
    columns   : float64[., J]  values that do not change
    results   : int64[K]       the registers of the function's values
    registers : float64[I, J]  those of constants are filled in advance
    steady    : the register that holds CHANGING, CONSTANT_RESULTS or BY_POSITION
    """

    code: Ints
    columns: Floats
    results: Ints
    registers: Floats
    steady: int


@inlined_kernel
def _rare(operation: int, a: float, b: float) -> float:
    """Apply one of the operations for which `_apply` has no loop of its own. Unary operations ignore `b`."""
    if operation == FLOOR_DIVIDE:
        return float(np.floor_divide(a, b))
    return float(np.floor(a) if operation == FLOOR else abs(a) if operation == ABSOLUTE else np.sqrt(a))


@inlined_kernel
def _apply(operation: int, a: Floats, b: Floats, c: Floats, out: Floats) -> None:
    """Fill `out`. The common operations have loops without branches, which the compiler vectorizes."""
    if operation == WHERE:
        for i in range(out.shape[0]):
            chosen = b[i]
            other = c[i]
            out[i] = chosen if a[i] != 0 else other
    elif operation <= SUBTRACT:  # ADD or SUBTRACT
        sign = 1.0 if operation == ADD else -1.0
        for i in range(out.shape[0]):
            out[i] = a[i] + sign * b[i]
    elif operation == MULTIPLY:
        for i in range(out.shape[0]):
            out[i] = a[i] * b[i]
    elif operation == DIVIDE:
        for i in range(out.shape[0]):
            out[i] = a[i] / b[i]
    elif operation in (MINIMUM, MAXIMUM):
        sign = 1.0 if operation == MINIMUM else -1.0
        for i in range(out.shape[0]):
            first = a[i]
            second = b[i]
            # As in NumPy, the result is NaN if either operand is.
            out[i] = first if np.isnan(first) | (sign * first < sign * second) else second
    elif LESS <= operation <= EQUAL:
        # One loop serves all three comparisons. These are the results for a < b and for a == b.
        if_less = 0.0 if operation == EQUAL else 1.0
        if_equal = 0.0 if operation == LESS else 1.0
        for i in range(out.shape[0]):
            out[i] = (if_less if a[i] < b[i] else 0.0) + (if_equal if a[i] == b[i] else 0.0)
    else:
        for i in range(out.shape[0]):
            out[i] = _rare(operation, a[i], b[i])


@no_refcount_kernel
def evaluate(program: Program, jobs: Ints) -> bool:
    """Compute the first n entries of each register for the jobs, int64[n]. Return False if a result is NaN."""
    code = program.code
    registers = program.registers
    count = jobs.shape[0]
    for at in range(code.shape[0]):
        operation = code[at, 0]
        first = code[at, 1]
        out = registers[at]
        if operation == COLUMN:
            column = program.columns[first]
            for i in range(count):
                out[i] = column[np.uint64(jobs[i])]
        elif operation > COLUMN:  # The registers of INPUT and CONSTANT are filled already.
            _apply(operation, registers[first], registers[code[at, 2]], registers[code[at, 3]], out[:count])
    invalid = 0
    for at in program.results:
        for i in range(count):
            invalid += 1 if np.isnan(registers[at, i]) else 0
    return invalid == 0


def evaluate_in_numpy(program: Program, jobs: Ints) -> bool:
    """Like `evaluate`. It replaces that kernel until it is compiled."""
    registers = program.registers[:, : len(jobs)]
    for at, (operation, first, second, third) in enumerate(program.code.tolist()):
        if operation == COLUMN:
            registers[at] = program.columns[first, jobs]
        elif operation == WHERE:
            registers[at] = np.where(registers[first], registers[second], registers[third])
        elif operation >= FLOOR:  # the operations with one operand
            registers[at] = _UFUNCS[operation](registers[first])
        elif operation >= ADD:
            registers[at] = _UFUNCS[operation](registers[first], registers[second])
    return not np.isnan(registers[program.results]).any()

"""Sort the waiting jobs by a recorded order in which only their waits and the work left of their workflows change.

Few jobs overtake others between two passes, so an insertion sort of the previous order takes nearly linear time.
"""

from typing import NamedTuple

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.accounts import WAIT_S
from k8slab.kernels.jobs.expressions import INPUT, Program, evaluate

# Beyond this many moves for each job, as after a burst of arrivals, a sort in Python is faster.
MOVES_PER_JOB = 32


class WorkLeft(NamedTuple):
    """The work of W workflows, in microseconds. All arrays are empty if the loop does not follow it.

    workflow : int64[P]        each pod's workflow, or -1
    work_us  : float64[P]
    left_us  : float64[W + 1]  the work of the pods that have not succeeded. The last entry is for the workflow -1
    """

    workflow: Ints
    work_us: Floats
    left_us: Floats


class AgingOrder(NamedTuple):
    """An order that the loop evaluates without Python.

    program   : its inputs are the wait and the work left. Without results, Python must evaluate the order
    submit_ns : int64[J]
    workflow  : int64[J]  empty without workflows
    positions : int64[J]  scratch
    """

    program: Program
    submit_ns: Ints
    workflow: Ints
    positions: Ints
    work_left: WorkLeft


@inlined_kernel
def count_work_done(work: WorkLeft, pod: int) -> None:
    """Subtract a pod that has succeeded from its workflow."""
    if pod < work.workflow.shape[0]:
        work.left_us[work.workflow[pod]] -= work.work_us[pod]


@inlined_kernel
def _precedes(program: Program, queue: Ints, first: int, second: int, submit_ns: Ints) -> bool:
    """Compare the jobs at two positions by their keys, then by submit time, and then by number."""
    for register in program.results:
        if program.registers[register, first] != program.registers[register, second]:
            return bool(program.registers[register, first] < program.registers[register, second])
    if submit_ns[queue[first]] != submit_ns[queue[second]]:
        return bool(submit_ns[queue[first]] < submit_ns[queue[second]])
    return bool(queue[first] < queue[second])


@no_refcount_kernel
def sort_aging(order: AgingOrder, queue: Ints, copy: Ints, now_ns: int) -> bool:
    """Sort `queue`, int64[n], and write it to `copy` too. Return False, with neither changed, if Python must do so."""
    program = order.program
    positions = order.positions
    count = queue.shape[0]
    if program.results.shape[0] == 0:
        return False
    for at in range(program.code.shape[0]):
        if program.code[at, 0] == INPUT and program.code[at, 1] == WAIT_S:
            for i in range(count):
                program.registers[at, i] = (now_ns - order.submit_ns[queue[i]]) / 1e9
        elif program.code[at, 0] == INPUT:
            for i in range(count):
                program.registers[at, i] = order.work_left.left_us[order.workflow[queue[i]]] / 1e6
    if not evaluate(program, queue):
        return False  # Python reports the NaN.
    # The keys are stored by position in `queue`, so the insertion sort orders these positions and leaves `queue` alone.
    moves = 0
    for position in range(count):
        target = position
        while target > 0 and _precedes(program, queue, position, positions[target - 1], order.submit_ns):
            positions[target] = positions[target - 1]
            target -= 1
        positions[target] = position
        moves += position - target
        if moves > MOVES_PER_JOB * count:
            return False
    for i in range(count):
        copy[i] = queue[positions[i]]
    for i in range(count):
        queue[i] = copy[i]
    return True

"""Record a queue's order for `kernels.jobs.aging`, if only the waits of the jobs change in it.

Such an order, which ages the jobs, changes with time. `recording.record` turns the order function into a program that
the compiled queue loop can evaluate without calling Python.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab.application.jobs.queue_policy import Order, QueuePolicy
from k8slab.application.jobs.queued_job import OrderInputs, order_keys
from k8slab.application.jobs.table import JobTable
from k8slab.domain.arrays import Mask
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import PluginError
from k8slab.kernels.jobs.accounts import WAIT_S
from k8slab.kernels.jobs.aging import AgingOrder
from k8slab.kernels.jobs.expressions import INPUT, Program, evaluate_in_numpy
from k8slab.simulation.jobs.recording import record

_NONE: Final = np.zeros(0, dtype=np.int64)
NO_AGING: Final = AgingOrder(
    program=Program(
        code=np.zeros((0, 4), dtype=np.int64),
        columns=np.zeros((0, 0)),
        results=_NONE,
        registers=np.zeros((0, 0)),
        steady=0,
    ),
    submit_ns=_NONE,
    positions=_NONE,
)
# A recording is checked against the function for this many single jobs.
_CHECKED_JOBS: Final = 8
# Columns of `Program.code`, which has one row per instruction.
_OPERATION: Final = 0
_FIRST_OPERAND: Final = 1


def aging_order(queue: QueuePolicy, table: JobTable) -> AgingOrder:
    """Return the recorded order of a queue, or NO_AGING if Python must evaluate it."""
    program = record(queue.order, table) if queue.backfill_order is None else None
    if program is None:
        return NO_AGING
    changing_attributes = program.code[_loads_input(program), _FIRST_OPERAND]
    reads_only_wait = changing_attributes.tolist() == [WAIT_S]
    if not reads_only_wait or not _holds_for_single_jobs(program, queue.order, table):
        return NO_AGING
    return AgingOrder(
        program=program,
        submit_ns=table.submit_ns[: table.count].copy(),
        positions=np.zeros(table.count, dtype=np.int64),
    )


def _loads_input(program: Program) -> Mask:
    """Return bool[instructions]: whether each loads a changing attribute of the job, which its first operand names."""
    return np.asarray(program.code[:, _OPERATION] == INPUT)


def _holds_for_single_jobs(program: Program, order: Order, table: JobTable) -> bool:
    """Return whether the program gives the same keys as the order function for a sample of single jobs.

    The recording sees all jobs at once, so it is wrong for an order such as `estimate_s / estimate_s.max()`.
    """
    now_ns = int(table.submit_ns[: table.count].max()) + SECOND_NS
    inputs = OrderInputs(table, now_ns, lambda: np.ones(len(table.tenants)))
    # `registers` has one row per instruction, for its result, and one column per job that is evaluated. The only input
    # of this program is the wait, and a single job uses only the first column.
    is_wait_register = _loads_input(program)
    for job in np.linspace(0, table.count - 1, _CHECKED_JOBS).astype(np.int64):
        single_job = np.array([job])
        program.registers[is_wait_register, :1] = (now_ns - table.submit_ns[single_job]) / SECOND_NS
        with np.errstate(all="ignore"):
            evaluate_in_numpy(program, single_job)
        try:
            keys = order_keys(order, inputs, single_job)
        except PluginError:  # the made-up time may be the cause; a real pass reports a real error
            return False
        if not np.array_equal(keys, program.registers[program.results, :1]):
            return False
    return True

"""Record a queue's order for `kernels.jobs.aging`, if only the waits and the work left of workflows change in it.

Such an order, which ages the jobs, changes with time. `recording.record` turns the order function into a program that
the compiled queue loop can evaluate without calling Python.
"""

from typing import Final

import numpy as np

from k8slab.application.jobs.queue_policy import Order, QueuePolicy
from k8slab.application.jobs.queued_job import OrderInputs, order_keys
from k8slab.application.jobs.table import JobTable
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import PluginError
from k8slab.kernels.jobs.accounts import WAIT_S
from k8slab.kernels.jobs.aging import AgingOrder, WorkLeft
from k8slab.kernels.jobs.expressions import INPUT, Program, evaluate_in_numpy
from k8slab.simulation.jobs.recording import WORK_LEFT_S, record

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
    workflow=_NONE,
    positions=_NONE,
    work_left=WorkLeft(workflow=_NONE, work_us=np.zeros(0), left_us=np.zeros(0)),
)
# A recording is checked against the function for this many single jobs.
_CHECKED_JOBS: Final = 8
# Columns of `Program.code`, which has one row per instruction.
_OPERATION: Final = 0
_FIRST_OPERAND: Final = 1


def aging_order(queue: QueuePolicy, table: JobTable) -> AgingOrder:
    """Return the recorded order of a queue, or NO_AGING if Python must evaluate it."""
    program = record(queue.order, table, inputs=(WAIT_S, WORK_LEFT_S)) if queue.backfill_order is None else None
    if program is None or not (program.code[:, _OPERATION] == INPUT).any():
        return NO_AGING
    workflow = table.workflows.rows(table.leaders(np.arange(table.count))) if table.workflows.exist else _NONE
    if not _holds_for_single_jobs(program, queue.order, table, workflow):
        return NO_AGING
    return NO_AGING._replace(
        program=program,
        submit_ns=table.submit_ns[: table.count].copy(),
        workflow=workflow,
        positions=np.zeros(table.count, dtype=np.int64),
    )


def _loads(program: Program, number: int) -> Mask:
    """Return bool[instructions]: whether each loads this changing attribute of the job."""
    return np.asarray((program.code[:, _OPERATION] == INPUT) & (program.code[:, _FIRST_OPERAND] == number))


def _holds_for_single_jobs(program: Program, order: Order, table: JobTable, workflow: Ints) -> bool:
    """Return whether the program gives the same keys as the order function for a sample of single jobs.

    The recording sees all jobs at once, so it is wrong for an order such as `estimate_s / estimate_s.max()`.
    """
    now_ns = int(table.submit_ns[: table.count].max()) + SECOND_NS
    inputs = OrderInputs(table, now_ns, lambda: np.ones(len(table.tenants)))
    # Any values serve for the work left, as long as they differ.
    inputs.work_left_us = 1e6 * np.arange(1, workflow.max(initial=-1) + 3, dtype=np.float64)
    # `registers` has one row per instruction, and one column per job that is evaluated.
    for job in np.linspace(0, table.count - 1, _CHECKED_JOBS).astype(np.int64):
        single_job = np.array([job])
        program.registers[_loads(program, WAIT_S), :1] = (now_ns - table.submit_ns[single_job]) / SECOND_NS
        if len(workflow):
            program.registers[_loads(program, WORK_LEFT_S), :1] = inputs.work_left_us[workflow[single_job]] / 1e6
        with np.errstate(all="ignore"):
            evaluate_in_numpy(program, single_job)
        try:
            keys = order_keys(order, inputs, single_job)
        except PluginError:  # the made-up time may be the cause; a real pass reports a real error
            return False
        if not np.array_equal(keys, program.registers[program.results, :1]):
            return False
    return True

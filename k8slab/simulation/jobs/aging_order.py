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


def aging_order(queue: QueuePolicy, table: JobTable) -> AgingOrder:
    """Return the recorded order of a queue, or NO_AGING if Python must evaluate it."""
    program = record(queue.order, table) if queue.backfill_order is None else None
    if program is None:
        return NO_AGING
    # Column 0 of an instruction is its operation. For INPUT, column 1 tells which changing attribute it loads.
    inputs = program.code[program.code[:, 0] == INPUT, 1]
    if inputs.tolist() != [WAIT_S] or not _holds_for_single_jobs(program, queue.order, table):
        return NO_AGING
    return AgingOrder(program, table.submit_ns[: table.count].copy(), np.zeros(table.count, dtype=np.int64))


def _holds_for_single_jobs(program: Program, order: Order, table: JobTable) -> bool:
    """Return whether the program gives the same keys as the order function for a sample of single jobs.

    The recording sees all jobs at once, so it is wrong for an order such as `estimate_s / estimate_s.max()`.
    """
    now_ns = int(table.submit_ns[: table.count].max()) + SECOND_NS
    inputs = OrderInputs(table, now_ns, lambda: np.ones(len(table.tenants)))
    # `job` is an array with one job number. The program reads its wait from, and writes its keys to, register column 0.
    for job in np.linspace(0, table.count - 1, _CHECKED_JOBS).astype(np.int64)[:, None]:
        program.registers[program.code[:, 0] == INPUT, :1] = (now_ns - table.submit_ns[job]) / SECOND_NS
        with np.errstate(all="ignore"):
            evaluate_in_numpy(program, job)
        try:
            keys = order_keys(order, inputs, job)
        except PluginError:  # the made-up time may be the cause; a real pass reports a real error
            return False
        if not np.array_equal(keys, program.registers[program.results, :1]):
            return False
    return True

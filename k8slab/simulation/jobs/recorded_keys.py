"""Evaluate the shipped orders and timers of preemptive queues with one kernel call each, in a step-by-step run."""

from k8slab.application.jobs import preemptive_orders
from k8slab.application.jobs.progress import JobProgress
from k8slab.application.jobs.queue_policy import Order
from k8slab.application.jobs.queued_job import OrderInputs, order_keys
from k8slab.application.jobs.table import JobTable
from k8slab.domain.arrays import Floats, Ints
from k8slab.kernels.jobs.accounts import Accounts, run_program
from k8slab.kernels.jobs.expressions import Program
from k8slab.simulation.jobs.recording import record


class RecordedKeys:
    """A replacement for `order_keys` that gives the same results.

    It calls `order_keys` for a user's function, which may keep state, and once the table has changed, because a
    recording holds the jobs' constants.
    """

    def __init__(self, table: JobTable, progress: JobProgress) -> None:
        self._table = table
        self._progress = progress
        self._revision = table.revision
        self._programs: dict[Order, Program | None] = {}

    def __call__(self, order: Order, inputs: OrderInputs, jobs: Ints) -> Floats:
        program = self._program(order)
        if program is None or not run_program(program, accounts_of(self._table, self._progress), jobs, inputs.now_ns):
            return order_keys(order, inputs, jobs)
        return program.registers[program.results, : len(jobs)]

    def _program(self, order: Order) -> Program | None:
        is_shipped = getattr(order, "__module__", None) == preemptive_orders.__name__
        if not is_shipped or self._table.revision != self._revision:
            return None
        if order not in self._programs:
            self._programs[order] = record(order, self._table)
        return self._programs[order]


def accounts_of(table: JobTable, progress: JobProgress) -> Accounts:
    """Return the columns that a recorded order or timer reads, without copying them."""
    interval_ns, write_ns = progress.writes or (0, 0)
    return Accounts(
        done_ns=progress.done_ns,
        attained_ns=progress.attained_ns,
        attained_gpu_s=progress.attained_gpu_s,
        since_ns=progress.since_ns,
        resume_ns=progress.resume_ns,
        speed=progress.speed,
        position=progress.position,
        last_key=progress.last_key,
        submit_ns=table.submit_ns,
        duration_ns=table.duration_ns,
        gpus=progress.gpus,
        interval_ns=interval_ns,
        write_ns=write_ns,
    )

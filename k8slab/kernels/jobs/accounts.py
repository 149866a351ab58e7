"""Evaluate a recorded order or timer on the current progress of jobs. `QueuedJob` is the equivalent in NumPy.

A preemptive queue has two functions of its jobs: the order returns their sort keys, and the timer returns the delay
until the next scheduling pass. Both are recorded as an `expressions.Program`. This module computes the program's inputs
for the current time, and then evaluates the program. J is the number of jobs.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.jobs.capacity import NEVER
from k8slab.kernels.jobs.checkpoint_writes import written_by
from k8slab.kernels.jobs.expressions import INPUT, Program, evaluate

# The attributes of `QueuedJob` that change, in the order of their numbers as inputs of a program.
INPUTS = ("running", "wait_s", "attained_s", "attained_gpu_s", "position", "last_key", "done_s", "remaining_s")
IS_RUNNING, WAIT_S, ATTAINED_S, ATTAINED_GPU_S, POSITION, LAST_KEY, DONE_S, REMAINING_S = range(8)


class Accounts(NamedTuple):
    """The columns of `JobProgress` and `JobTable` from which the INPUTS are computed. Each has shape [J].

    done_ns, attained_ns, attained_gpu_s : the work done, the time on nodes and the GPU time, all up to `since_ns`
    since_ns    : the time from which a running job's progress is not yet in these columns. NEVER if it does not run
    resume_ns   : the time at which a running job has paid its start cost and begins to make progress
    speed       : the work done per unit of time
    position    : the job's position in the queue after the last pass, or NEVER if it had none
    last_key    : the job's first sort key in the last pass
    duration_ns : the total work, or NEVER if the job does not end
    interval_ns, write_ns : two numbers, the time between checkpoints and the time to write one
    """

    done_ns: Ints
    attained_ns: Ints
    attained_gpu_s: Floats
    since_ns: Ints
    resume_ns: Ints
    speed: Floats
    position: Ints
    last_key: Floats
    submit_ns: Ints
    duration_ns: Ints
    gpus: Floats
    interval_ns: int
    write_ns: int


@inlined_kernel
def _work(accounts: Accounts, number: int, job: np.uint64, now_ns: int) -> float:
    """Return DONE_S or REMAINING_S of a job. Unlike the attained service, work excludes the start cost."""
    ran_ns = max(now_ns - max(accounts.since_ns[job], accounts.resume_ns[job]), 0)
    if accounts.write_ns > 0:
        advanced_ns = max(accounts.since_ns[job] - accounts.resume_ns[job], 0)
        before_ns = written_by(advanced_ns, accounts.interval_ns, accounts.write_ns)
        ran_ns -= written_by(advanced_ns + ran_ns, accounts.interval_ns, accounts.write_ns) - before_ns
    done_ns = float(accounts.done_ns[job] + np.rint(ran_ns * min(accounts.speed[job], float(NEVER))))
    done_ns = min(done_ns, float(accounts.duration_ns[job]))
    if number == DONE_S:
        return done_ns / 1e9
    return float((accounts.duration_ns[job] - done_ns) / 1e9 if accounts.duration_ns[job] < NEVER else np.inf)


@inlined_kernel
def _read(accounts: Accounts, number: int, jobs: Ints, now_ns: int, out: Floats) -> None:
    """Write one of the INPUTS of some jobs. The compiler would not move these tests out of a single loop."""
    # An unsigned index needs no check for a negative value.
    if number == IS_RUNNING:
        for i in range(jobs.shape[0]):
            out[i] = accounts.since_ns[np.uint64(jobs[i])] < NEVER
    elif number == WAIT_S:
        for i in range(jobs.shape[0]):
            out[i] = (now_ns - accounts.submit_ns[np.uint64(jobs[i])]) / 1e9
    elif number == POSITION:
        for i in range(jobs.shape[0]):
            position = accounts.position[np.uint64(jobs[i])]
            out[i] = position if position < NEVER else np.inf
    elif number == LAST_KEY:
        for i in range(jobs.shape[0]):
            out[i] = accounts.last_key[np.uint64(jobs[i])]
    elif number in (ATTAINED_S, ATTAINED_GPU_S):
        for i in range(jobs.shape[0]):
            job = np.uint64(jobs[i])
            held_ns = now_ns - accounts.since_ns[job] if accounts.since_ns[job] < NEVER else 0
            if number == ATTAINED_S:
                out[i] = (accounts.attained_ns[job] + held_ns) / 1e9
            else:
                out[i] = accounts.attained_gpu_s[job] + held_ns / 1e9 * accounts.gpus[job]
    else:
        for i in range(jobs.shape[0]):
            out[i] = _work(accounts, number, np.uint64(jobs[i]), now_ns)


@inlined_kernel
def _load_inputs(program: Program, accounts: Accounts, jobs: Ints, now_ns: int) -> None:
    """Fill the register of each INPUT instruction. Its first operand is the number of the input."""
    for at in range(program.code.shape[0]):
        if program.code[at, 0] == INPUT:
            _read(accounts, program.code[at, 1], jobs, now_ns, program.registers[at])


def _load_inputs_in_numpy(program: Program, accounts: Accounts, jobs: Ints, now_ns: int) -> None:
    writes = accounts.interval_ns, accounts.write_ns
    rows = Accounts._make(column[jobs] if isinstance(column, np.ndarray) else column for column in accounts)
    is_running = rows.since_ns < NEVER
    held_ns = np.where(is_running, now_ns - rows.since_ns, 0)
    ran_ns = np.maximum(now_ns - np.maximum(rows.since_ns, rows.resume_ns), 0)
    if accounts.write_ns > 0:
        advanced_ns = np.maximum(rows.since_ns - rows.resume_ns, 0)
        for_arrays = written_by.py_func  # type: ignore[attr-defined]
        ran_ns -= for_arrays(advanced_ns + ran_ns, *writes) - for_arrays(advanced_ns, *writes)
    done_ns = np.minimum(rows.done_ns + np.rint(ran_ns * np.minimum(rows.speed, float(NEVER))), rows.duration_ns)
    values = {
        IS_RUNNING: is_running,
        WAIT_S: (now_ns - rows.submit_ns) / 1e9,
        ATTAINED_S: (rows.attained_ns + held_ns) / 1e9,
        ATTAINED_GPU_S: rows.attained_gpu_s + held_ns / 1e9 * rows.gpus,
        POSITION: np.where(rows.position < NEVER, rows.position, np.inf),
        LAST_KEY: rows.last_key,
        DONE_S: done_ns / 1e9,
        REMAINING_S: np.where(rows.duration_ns < NEVER, (rows.duration_ns - done_ns) / 1e9, np.inf),
    }
    for at, (operation, number, _, _) in enumerate(program.code.tolist()):
        if operation == INPUT:
            program.registers[at, : len(jobs)] = values[number]


@no_refcount_kernel
def run_program(program: Program, accounts: Accounts, jobs: Ints, now_ns: int) -> bool:
    """Evaluate a queue's order or timer for some jobs. Return False if a result is NaN."""
    _load_inputs(program, accounts, jobs, now_ns)
    return bool(evaluate(program, jobs))

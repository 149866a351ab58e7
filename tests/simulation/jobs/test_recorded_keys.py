"""A recorded order or timer gives the keys of the function itself, in the kernel and in its NumPy version."""

import numpy as np
import pytest

from k8slab import Checkpoints, QueuePolicy
from k8slab import simulation as sim
from k8slab.application.jobs.queued_job import order_keys
from k8slab.kernels._numba import interpreter
from k8slab.kernels.jobs.accounts import run_program
from k8slab.simulation.jobs.recorded_keys import RecordedKeys, accounts_of
from k8slab.simulation.jobs.recording import record
from tests.support.simulation.jobs import nodes, random_jobs, run_stepwise, trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def every_operation(job):
    ratio = job.attained_gpu_s / (job.wait_s + 1) * job.gpus - job.done_s // 7
    rounded = np.floor(np.sqrt(abs(ratio)))
    return np.where(job.running, np.minimum(rounded, job.position), np.maximum(job.last_key, ratio)), ratio <= rounded


def run_with(queue, seed):
    jobs = random_jobs(np.random.default_rng(seed), 20, gpus=True)
    speed = sim.LocalitySpeed(across_nodes=0.7)
    inputs = nodes(8, 8, 8, gpus=4), trace(*jobs), "10m"
    return run_stepwise(*inputs, queue=queue, checkpoints=Checkpoints(15, 4, 1), speed=speed)


@pytest.mark.mostly_long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("seed", "queue"), [(0, "srtf"), (1, "srsf"), (2, "tiresias:40,200"), (3, "priority")])
def test_recorded_keys_equal_those_of_the_function(seed, queue, monkeypatch):
    recorded = RecordedKeys.__call__
    in_numpy = interpreter._in_python(run_program.py_func)
    compared = []

    def compare(self, order, inputs, jobs):
        keys = recorded(self, order, inputs, jobs)
        assert self._programs[order] is not None
        np.testing.assert_array_equal(keys, order_keys(order, inputs, jobs))
        for function in (order, every_operation):
            program = record(function, inputs.table)
            for evaluate in (run_program, in_numpy):
                assert evaluate(program, accounts_of(inputs.table, inputs.progress), jobs, inputs.now_ns)
                results = program.registers[program.results, : len(jobs)]
                np.testing.assert_array_equal(results, order_keys(function, inputs, jobs))
        compared.append(order)
        return keys

    monkeypatch.setattr(RecordedKeys, "__call__", compare)
    run_with(queue, seed)
    assert len(compared) > 10


@pytest.mark.long
def test_order_of_a_user_is_called_in_every_pass():
    calls = []

    def order(job):
        calls.append(job)
        return job.remaining_s

    run_with(QueuePolicy(order, "skip", preemption="suspend"), seed=0)
    assert len(calls) > 10

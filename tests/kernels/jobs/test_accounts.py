"""The kernel that loads the inputs of a queue's order agrees with the NumPy version that replaces it in small runs."""

import numpy as np
import pytest

from k8slab.kernels.jobs.accounts import INPUTS, Accounts, _load_inputs, _load_inputs_in_numpy
from k8slab.kernels.jobs.capacity import NEVER
from k8slab.kernels.jobs.expressions import INPUT, Program

JOBS = 200
NOW_NS = 10**12


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("write_ns", [0, NOW_NS // 50])
def test_each_input_equals_its_numpy_version(write_ns):
    draw = np.random.default_rng(0)

    def times(limit=NOW_NS, never=0.0):
        return np.where(draw.random(JOBS) < never, NEVER, draw.integers(limit, size=JOBS))

    accounts = Accounts(
        done_ns=times(),
        attained_ns=times(),
        attained_gpu_s=draw.random(JOBS),
        since_ns=times(never=0.3),
        resume_ns=times(2 * NOW_NS),
        speed=draw.choice([0.0, 0.3, 1.0, np.inf], JOBS),
        position=times(JOBS, never=0.3),
        last_key=draw.normal(size=JOBS),
        submit_ns=times(),
        duration_ns=times(2 * NOW_NS, never=0.3),
        gpus=draw.choice([0.0, 0.5, 8.0], JOBS),
        interval_ns=NOW_NS // 20,
        write_ns=write_ns,
    )
    # The last instruction is not an input, so its register must stay as it is.
    code = np.array([*([INPUT, number, 0, 0] for number in draw.permutation(len(INPUTS))), [INPUT + 1, 0, 0, 0]])
    jobs = draw.permutation(JOBS)[:150]
    compiled, in_numpy = np.full((2, len(code), JOBS), -7.0)
    for load, registers in ((_load_inputs, compiled), (_load_inputs_in_numpy, in_numpy)):
        load(Program(code, np.zeros((0, JOBS)), np.zeros(0, dtype=np.int64), registers, 0), accounts, jobs, NOW_NS)
    np.testing.assert_array_equal(compiled, in_numpy)
    assert np.count_nonzero(compiled != -7.0) == len(INPUTS) * len(jobs)

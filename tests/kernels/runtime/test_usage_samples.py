"""The kernels for samples of usage agree with an evaluation at every nanosecond."""

import numpy as np
import pytest

from k8slab.kernels.runtime import usage_samples as kernels
from tests.reference import usage_samples as reference


@pytest.mark.mostly_long
@pytest.mark.parametrize("period", [0, 20])
def test_kernels_agree_with_the_reference(period):
    rng = np.random.default_rng(period)
    for _ in range(100):
        times = np.unique([0 if period else 19, *rng.integers(0, 20, 4)])
        values = rng.integers(0, 9, len(times)).astype(np.float64)
        # Another series comes first, so that the offsets matter.
        first, at_ns, series = np.array([0, 1, len(times) + 1]), np.append(0, times), np.array([1])
        origin, start, length = rng.integers([-30, 0, 1], [30, 40, 60]).reshape(3, 1)
        end, edges = start + length, np.sort(rng.choice(90, 5, replace=False))
        expected = [1 + reference.sample_at(times, period, time - origin[0]) for time in range(start[0], end[0])]

        sample, until = np.empty((2, 1), dtype=np.int64)
        kernels.current_samples(first, at_ns, period, series, origin, int(start[0]), sample, until)
        assert set(expected[: until[0] - start[0]]) == {sample[0]}

        counts, (step_ns, step_sample) = np.empty(1, dtype=np.int64), np.empty((2, 100), dtype=np.int64)
        kernels.list_steps(first, at_ns, period, series, origin, start, end, counts, step_ns, step_sample)
        lengths = np.diff(step_ns[: counts[0]], append=end)
        assert np.repeat(step_sample[: counts[0]], lengths).tolist() == expected

        found, functions = np.zeros((2, 4)), (first, at_ns, np.append(99.0, values), period, series, origin)
        kernels.add_integrals(*functions, np.array([2.0]), start, end, np.array([1]), edges, found)
        integrals = reference.integrals(times, 2 * values, period, origin[0], start[0], end[0], edges)
        assert found.tolist() == [[0] * 4, integrals]

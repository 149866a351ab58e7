"""The bound of a suite of loads."""

from itertools import pairwise, product

import numpy as np
import pytest

from k8slab.experiments.suites.scaling_score import charged_hours, foresight_hours


def best_schedule_hours(cores, hours, startup_hours):
    """Try every number of serving replicas in every step."""
    charges = []
    for serving in product(range(int(cores.max()) + 2), repeat=len(cores)):
        starts = sum(max(after - before, 0) for before, after in pairwise(serving))
        unserved = np.maximum(cores - serving, 0) @ hours
        charges.append(charged_hours(hours @ serving + starts * startup_hours, unserved))
    return min(charges)


@pytest.mark.parametrize("seed", range(10))
def test_bound_is_the_charge_of_the_best_schedule(seed):
    rng = np.random.default_rng(seed)
    cores, hours = rng.uniform(0, 3, 4), rng.choice([0.01, 0.1, 1.0], 4)
    assert foresight_hours(cores, hours, 0.2) == pytest.approx(best_schedule_hours(cores, hours, 0.2))


@pytest.mark.parametrize(
    ("cores", "hours", "expected"),
    [
        pytest.param([2.5], [2], 6, id="whole replicas"),
        pytest.param([2.01], [1], 2.2, id="a small rest is not worth a replica"),
        pytest.param([1, 0, 1], [1, 0.25, 1], 2.25, id="a replica stays through a short gap"),
        pytest.param([1, 0, 1], [1, 2, 1], 2.5, id="a replica starts again after a long gap"),
        pytest.param([0, 1, 0], [1, 0.01, 1], 0.2, id="a short spike is not worth a startup"),
    ],
)
def test_bound_of_worked_examples(cores, hours, expected):
    assert foresight_hours(np.array(cores, float), np.array(hours, float), 0.5) == pytest.approx(expected)

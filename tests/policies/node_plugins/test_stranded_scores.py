"""Scores of least-stranded that are worked out by hand. The plugin's function runs as Python."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.policies.node_plugins.stranded import least_stranded, usability_tables
from k8slab.policies.node_plugins.stranded_0_2 import demand_tables

# Each pod requests this much CPU and memory, so the step of an amount is its square root.
UNIT = 31**2
AMPLE = 10 * UNIT


class Pods(SimpleNamespace):
    """The arrays of a workload, as a plugin's `prepare` reads them."""

    def __contains__(self, name):
        return name in vars(self)


def workload(gpus, accepts=((True,),), capacity=(2,)):
    amounts = np.full(len(gpus), float(UNIT))
    return Pods(
        gpu_request=np.array(gpus, dtype=float),
        cpu_milli=amounts,
        memory_bytes=amounts,
        accepts_model=np.array(accepts),
        model_capacity=np.array(capacity, dtype=float),
    )


def score(request, free, cpu=AMPLE, memory=AMPLE):
    node = SimpleNamespace(free_cpu_milli=cpu, free_memory_bytes=memory, gpu_model=0, gpu_free=free)
    pod = SimpleNamespace(gpu_request=request, cpu_milli=UNIT, memory_bytes=UNIT)
    return least_stranded.source.function(node, pod, **usability_tables(workload([request])))


def test_pod_that_leaves_a_usable_gpu_strands_nothing():
    assert score(1.0, [1.0, 1.0]) == (0, 0)


@pytest.mark.parametrize("resource", ["cpu", "memory"])
def test_pod_that_takes_the_last_cpu_or_memory_strands_the_other_gpu(resource):
    # One GPU becomes unusable. With the margin of 1.25, the resource supplies 1 of 2 GPUs before and 0.2 of 1 after,
    # so the shortfall falls by 0.2, which counts three quarters.
    assert score(1.0, [1.0, 1.0], **{resource: 1.25 * UNIT}) == pytest.approx((-1 + 0.75 * 0.2, 0))


def test_share_fills_a_gap_rather_than_an_idle_gpu():
    # Of a free half, 0.5**1.5 is usable. Filling it removes the stranded rest, and taking the idle GPU adds as much.
    assert score(0.5, [1.0, 0.5]) == pytest.approx((0.5 - 0.5**1.5, 1))
    assert score(0.5, [1.0, 0.25]) == pytest.approx((0.5**1.5 - 0.5, 0))


# One of four pods needs the first model, which has one GPU.
ACCEPTS = [(True, False), *[(True, True)] * 3]


@pytest.mark.parametrize(("others", "price"), [(3, 2), (5, 3), (11, 4)])
def test_price_of_a_model_is_twice_its_load_up_to_a_load_of_two(others, price):
    # In a full cluster of 4, 6 or 12 GPUs, such pods need 1, 1.5 or 3 times the model's GPUs.
    assert usability_tables(workload([1] * 4, ACCEPTS, (1, others)))["prices"].tolist() == [price, 0]


def test_earlier_version_multiplies_the_worth_of_a_scarce_model():
    # All pods fit the first model, whose load is 1. Three of the four fit the second, which no pod names.
    usable = demand_tables(workload([1] * 4, ACCEPTS, (1, 3)), scarcity=2.0)["usable"]
    assert usable.reshape(2, -1).max(axis=1).tolist() == [1 + 2, 0.75]

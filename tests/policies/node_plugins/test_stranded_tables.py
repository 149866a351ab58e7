"""Tables and scores of both versions of least-stranded, worked out by hand. The functions run as Python."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.errors import InputWarning
from k8slab.policies.node_plugins import stranded, stranded_0_2
from k8slab.policies.node_plugins.stranded import usability_tables
from k8slab.policies.node_plugins.stranded_0_2 import demand_tables

# If the largest request is this amount, the step of an amount is its square root.
UNIT = 31**2
AMPLE = 100 * UNIT
both_tables = pytest.mark.parametrize("tables_of", [usability_tables, demand_tables])
both_versions = pytest.mark.parametrize(
    ("module", "tables_of"), [(stranded, usability_tables), (stranded_0_2, demand_tables)]
)


class Pods(SimpleNamespace):
    def __contains__(self, name):
        return name in vars(self)


def workload(gpus, cpu=UNIT, memory=UNIT, **more):
    ones = np.ones(len(gpus))
    return Pods(
        gpu_request=ones * gpus,
        cpu_milli=ones * cpu,
        memory_bytes=ones * memory,
        accepts_model=np.ones((len(gpus), 1), dtype=bool),
        model_capacity=np.array([2.0]),
        **more,
    )


def score(module, tables, request, free, cpu=AMPLE, memory=AMPLE, needs=(UNIT, UNIT), model=0):
    node = SimpleNamespace(free_cpu_milli=cpu, free_memory_bytes=memory, gpu_model=model, gpu_free=free)
    pod = SimpleNamespace(gpu_request=request, cpu_milli=needs[0], memory_bytes=needs[1])
    return module.least_stranded.source.function(node, pod, **tables)


@pytest.mark.parametrize(
    ("gpus", "usable"),
    [
        # The root of the fraction of sharing pods that fit; then the weight that fits, over that of the small pods.
        ([0, 0.25, 0.5, 0.5, 0.5, 1, 4], [0, 0.5, 1, 5 / 5, 7 / 5]),
        # The pod with four GPUs weighs 2, which is more than the small pods.
        ([1, 4], [0, 1 / 2, 3 / 2]),
        # Both pods need three devices.
        ([2.25, 3], [0, 1]),
    ],
)
def test_earlier_worth_of_each_size(gpus, usable):
    assert demand_tables(workload(gpus), exponent=0.5)["usable"][-1] == pytest.approx(usable)


def test_usability_is_the_root_of_the_weighted_fraction_that_fits():
    assert usability_tables(workload([0, 0.5, 1, 4]))["usable"][-1] == pytest.approx([0, 0.25**0.5, 0.5**0.5, 1])


@both_tables
def test_amounts_are_scaled_to_the_largest_request(tables_of):
    tables = tables_of(workload([1, 1], cpu=[4 * 10**2, 4 * UNIT], memory=[2 * 20**2, 2 * UNIT]))
    assert tables["scales"] == [1 / 4, 1 / 2]
    assert np.argwhere(tables["usable"].reshape(32, 32, 2))[0].tolist() == [10, 20, 1]


@pytest.mark.parametrize(("tables_of", "margin"), [(usability_tables, 1.25), (demand_tables, 1)])
def test_gpus_that_a_unit_of_a_resource_supplies(tables_of, margin):
    assert tables_of(workload([1, 2], cpu=[0, 12], memory=0))["gpus_per"] == [0.25 / margin, 1e9]


@both_tables
def test_free_amounts_map_to_the_largest_size_that_fits(tables_of):
    tables = tables_of(workload([0.25, 0.5, 1, 4]))
    assert tables["share_size"][[249, 250, 499, 500, 1000]].tolist() == [0, 1, 1, 2, 2]
    assert tables["idle_size"][:5].tolist() == [0, 3, 3, 3, 4]
    assert len(tables["idle_size"]) == stranded.MAX_DEVICES + 1


@both_tables
@pytest.mark.parametrize(("count", "smallest", "sizes"), [(50, 1, 50), (51, 20, 3)])
def test_more_than_fifty_shares_are_rounded_up_to_fiftieths(tables_of, count, smallest, sizes):
    share_size = tables_of(workload(np.arange(1, count + 1) / 1000))["share_size"]
    assert (np.flatnonzero(share_size)[0], share_size[-1]) == (smallest, sizes)


@both_tables
@pytest.mark.filterwarnings("error")
def test_only_a_request_for_gpu_memory_gives_a_warning(tables_of):
    tables_of(workload([1, 1], aliyun_com_gpu_mem=np.array([0, 0])))
    with pytest.warns(InputWarning, match="as if they needed no GPU"):
        tables_of(workload([1, 1], aliyun_com_gpu_mem=np.array([0, 4])))


@pytest.mark.parametrize("module", [stranded, stranded_0_2])
@pytest.mark.parametrize(("others", "load"), [(4, 1.5), (18, 2)])
def test_load_of_a_model_is_at_most_two(module, others, load):
    # A quarter of the demand names the first model, which has 2 of 12 or of 26 GPUs.
    accepts = np.array([[True, False, False], [True, True, True]])
    capacity = np.array([2.0, others, 6])
    assert module._model_load(np.array([3.0, 9.0]), accepts, capacity) == pytest.approx([load, 0, 0])


@pytest.mark.parametrize(
    ("gpus", "free", "expected"),
    [
        (1, [0, 1, 1], (0, 1)),
        (1, [1], (0, 0)),
        (1, [0.5, 0.5], (0, -1)),
        (2, [1, 1, 1], (-1, 0)),
        (0.5, [0.75], (-0.25, 0)),
        (0.5, [0.75, 1], (0, 1)),
        # Ties go to the first partly used GPU.
        (0.5, [1, 0.5, 0.5], (0, 1)),
        (0.25, [0.75], (0, 0)),
    ],
)
def test_earlier_score_is_minus_the_gpus_that_become_unusable(gpus, free, expected):
    assert score(stranded_0_2, demand_tables(workload([gpus])), gpus, free) == pytest.approx(expected)


@pytest.mark.parametrize("resource", ["cpu", "memory"])
@pytest.mark.parametrize(
    ("units", "before", "after"),
    [
        (1, 0.5 * (2 - 1 / 0.6) + 0.3 * (2 - 1 / 1.2), 0.5 + 0.3),
        (1.8, 0.3 * (2 - 1.8 / 1.2), 0.3 * (1 - 0.8 / 1.2)),
        (0.5, None, None),
    ],
)
def test_earlier_score_counts_the_gpus_that_lack_a_resource(resource, units, before, after):
    expected = (0, -1) if before is None else (-1 + before - after, 0)
    tables = demand_tables(workload([1]))
    assert score(stranded_0_2, tables, 1, [1, 1], **{resource: units * UNIT}) == pytest.approx(expected)


@both_versions
def test_score_reads_the_rows_of_the_model_before_and_after_the_pod(module, tables_of):
    usable = np.zeros((3, 32, 32, 2))
    usable[2, 10, 12] = 0.75
    usable[2, 6, 3] = 0.25
    tables = tables_of(workload([1])) | {"usable": usable.reshape(-1, 2), "scales": [4, 9], "gpus_per": [1e9, 1e9]}
    if module is stranded:
        tables["prices"] = np.zeros(3)
    # A pod without GPUs takes half of the worth of the idle GPU and of the free quarter.
    quarter = 0.25**1.5 if module is stranded else 0.25
    result = score(module, tables, 0, [0.25, 1], cpu=25, memory=16, needs=(16, 15), model=2)
    assert result == pytest.approx((-0.5 * (1 + quarter), 1))


def test_price_is_paid_for_each_requested_gpu():
    tables = usability_tables(workload([2])) | {"prices": np.array([3.0])}
    assert score(stranded, tables, 2, [1, 1]) == pytest.approx((-6, 0))

"""Kernels run as plain Python on small inputs, with the results of the compiled code."""

import pickle
from collections import Counter
from ctypes import CFUNCTYPE, c_int64
from functools import partial
from typing import NamedTuple

import numba
import numpy as np
import pytest

import k8slab
from benchmarks.production_dump import production_dump, write_dump
from k8slab import simulation as sim
from k8slab.kernels._numba import interpreter
from k8slab.kernels._numba.argument_types import describe, sample
from k8slab.kernels.utilization import usage
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.placement import TrialPlacement
from tests.support import example_kernels
from tests.support.scheduling.changing_cluster import ChangingCluster
from tests.support.scheduling.trials import DEFAULT, bind_some, exercise


@pytest.fixture
def uncached(tmp_path, monkeypatch):
    """A function that returns a new kernel that qualifies for interpretation."""
    monkeypatch.setenv("K8SLAB_INTERPRET", "always")
    return example_kernels.factory(tmp_path, monkeypatch)


def test_small_input_is_not_compiled(uncached):
    count = uncached()
    result = count(np.array([0, 3]), 5)
    assert result == (5, 9)
    assert {*map(type, result)} == {int}
    assert not count.signatures


@pytest.mark.long
def test_overflow_of_narrow_integer_gives_compiled_result(uncached):
    assert uncached()(np.array([0, 2**20], dtype=np.int32), 2) == (2, 2**40)


def test_interrupted_call_changes_nothing(uncached, monkeypatch):
    def interrupt(value):
        raise KeyboardInterrupt

    monkeypatch.setattr(interpreter, "_as_returned", interrupt)
    numbers = np.array([0, 3])
    with pytest.raises(KeyboardInterrupt):
        uncached()(numbers, 5)
    assert numbers.tolist() == [0, 3]


@pytest.mark.long
@pytest.mark.parametrize("reason", ["environment", "module"])
def test_kernel_is_compiled_if_it_may_not_be_interpreted(uncached, monkeypatch, reason):
    if reason == "environment":
        monkeypatch.setenv("K8SLAB_INTERPRET", "0")
        count = uncached()
    else:
        count = uncached(module="k8slab.kernels.runtime_example")
    assert count(np.array([0, 3]), 5) == (5, 9)
    assert count.signatures


class _Pair(NamedTuple):
    left: object
    right: object


_GRID = np.zeros((3, 4), dtype=np.int32)
_VALUES = {
    "scalars": (1, 0.5, True, None, np.int32(1), np.uint8(1), np.float32(1), np.True_),
    "layouts": (_GRID, _GRID.T, _GRID[:, 1], _GRID[:, 1:3], _GRID[1], _GRID[:1].T, _GRID[:0], np.zeros(())),
    "read-only": (np.broadcast_to(_GRID, (3, 4)), np.broadcast_to(1.0, 5)),
    "callbacks": (CFUNCTYPE(None)(lambda: None), CFUNCTYPE(None, c_int64)(print)),
    "tuples": (_Pair(_GRID, _Pair(None, 2)), _Pair(_GRID, _GRID), (1, 2), (1, 2.0), ()),
}


@pytest.mark.parametrize("values", _VALUES.values(), ids=_VALUES)
def test_sample_of_a_pickled_description_has_the_numba_type_of_the_values(values):
    description = pickle.loads(pickle.dumps(describe(values, [])))
    assert numba.typeof(sample(description)) == numba.typeof(values)


def test_description_is_equal_for_other_shapes_and_lists_the_writable_arrays():
    outputs = []
    read_only = np.broadcast_to(1.0, 5)
    assert describe((_Pair(_GRID, read_only), 1), outputs) == describe((_Pair(_GRID[1:], read_only), 2), [])
    assert [*map(id, outputs)] == [id(_GRID)]


@pytest.fixture
def compared(monkeypatch):
    """Run every call of a qualifying kernel both ways and require equal effects. Counts the calls by kernel."""
    calls = Counter()
    described = set()

    def call(kernel, *args):
        arrays = []
        description = describe(args, arrays)
        if description not in described:
            described.add(description)
            assert numba.typeof(sample(pickle.loads(pickle.dumps(description)))) == numba.typeof(args)
        before = [array.copy() for array in arrays]
        with np.errstate(all="ignore", over="raise", invalid="raise"):
            result = interpreter._as_returned(interpreter._in_python(kernel.py_func)(*args))
        after = [array.copy() for array in arrays]
        for array, copy in zip(arrays, before, strict=True):
            array[...] = copy
        expected = kernel.load()(*args)
        if kernel.__name__ != "scratch_for":  # uninitialized arrays
            np.testing.assert_equal((result, after), (expected, arrays), err_msg=kernel.__name__)
        calls[kernel.__name__] += 1
        return expected

    for kernel in example_kernels.all_kernels():
        if interpreter.can_interpret(kernel.py_func):
            monkeypatch.setattr(kernel, "__call__", partial(call, kernel))
    return calls


@pytest.mark.long
@pytest.mark.parametrize("queue", ["fcfs", "easy", "drf"])
def test_interpreted_job_queue_equals_compiled(compared, queue):
    k8slab.replay(k8slab.datasets.example_trace(150), queues=[queue], workers=1, progress=False)
    assert compared["advance"]


@pytest.mark.long
@pytest.mark.parametrize("policy", ["kube-default", "best-fit"])
def test_interpreted_placement_on_reserved_nodes_equals_compiled(compared, policy):
    cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": [4, 4, 8, 8], "memory": "16Gi"})
    jobs = {"pod": list("uvwxyz"), "cpu": [3, 1, 8, 2, 6, 4], "memory": "1Gi", "duration_s": [9, 5, 7, 3, 4, 6]}
    workload = k8slab.Workload.from_frame({**jobs, "arrival_s": range(6), "estimate_s": jobs["duration_s"]})
    k8slab.Simulation(cluster, workload, policy=policy, queue="conservative").run("1m", progress=False)
    assert compared["place_among"]


@pytest.mark.long
def test_interpreted_trials_equal_compiled(compared):
    cluster = ChangingCluster(0)
    placement = TrialPlacement(filters_only(DEFAULT, scoring=False), cluster.state)
    for step in range(8):
        bind_some(cluster)
        cluster.change()
        pending = cluster.add_pods(9)
        with placement.trial(np.flatnonzero(cluster.state.pod_alive)) as trial:
            exercise(trial, cluster, step, pending)
    assert compared["drain_in_order"]


@pytest.mark.long
@pytest.mark.parametrize("policy", ["kube-default", "best-fit"])
def test_interpreted_simulation_equals_compiled(compared, policy):
    shapes = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": [6, 14], "memory": "9Gi", "priority": [0, 5]})
    parts = [
        sim.PodStream("batch", shapes, sim.Poisson("10s"), sim.Exponential("10m")),
        sim.Deployment("web", {"cpu": "500m", "memory": "1Gi"}, replicas=12),
    ]
    k8slab.Simulation(k8slab.Cluster.synthetic(12), parts, policy=policy).run("20m", progress=False)
    assert compared["fast_forward"]
    assert compared["rescore"]


@pytest.mark.long
def test_interpreted_what_if_equals_compiled(compared):
    cluster = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot())
    cluster.lose_zone("us-east-1a"), cluster.drain("general-a0"), cluster.removable_nodes()
    assert compared["group_rows"]


@pytest.mark.long
def test_interpreted_plan_equals_compiled(compared, tmp_path):
    write_dump(tmp_path / "dump.json", production_dump(5))
    k8slab.ClusterWhatIf(tmp_path / "dump.json").consolidate(effort=0.01)
    assert compared["close_in_turn"]
    assert compared["walk_to_drain"]


@pytest.mark.long
def test_interpreted_autoscalers_equal_compiled(compared):
    web = sim.Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=30, load=sim.Load(cpu=4, swing=0.6))
    autoscalers = [sim.HorizontalAutoscaler("web", 2, 60), sim.Karpenter()]
    k8slab.Simulation(k8slab.Cluster.synthetic(1), [web], autoscalers=autoscalers).run("1h", progress=False)
    assert compared["sync_sampled"]
    assert compared["find_consolidatable"]


@pytest.mark.long
def test_interpreted_usage_equals_compiled(compared):
    rng = np.random.default_rng(0)
    codes = [rng.integers(-1, 4, size, dtype=np.int32) for size in (50, 50, 4)]
    usage(rng.integers(2**50, size=(50, 5)), *codes, *np.empty((3, 5, 4), dtype=np.int64))
    assert compared["usage"]

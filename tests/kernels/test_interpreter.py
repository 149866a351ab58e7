"""Kernels run as plain Python on small inputs, with the results of the compiled code."""

from __future__ import annotations

import itertools
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from benchmarks.production_dump import production_dump, write_dump
from k8slab import simulation as sim
from k8slab.kernels._numba import interpreter
from k8slab.kernels._numba.dispatcher import Kernel
from k8slab.kernels._numba.interpreted_time import InterpretedTime
from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.utilization import usage
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.placement import TrialPlacement
from tests.support.scheduling.changing_cluster import ChangingCluster
from tests.support.scheduling.trials import DEFAULT, bind_some, exercise


@kernel
def _increment(numbers, i):
    numbers[i] += 1


def _count_and_square(numbers, rounds):
    for _ in range(rounds):
        _increment(numbers, 0)
    return numbers[0], numbers[1] * numbers[1]


@pytest.fixture
def uncached(tmp_path, monkeypatch):
    """A function that returns a new dispatcher of a kernel that qualifies for interpretation."""
    monkeypatch.setattr("numba.core.config.CACHE_DIR", str(tmp_path))
    monkeypatch.delenv("K8SLAB_INTERPRET")
    for function in (_increment.py_func, _count_and_square):
        monkeypatch.setattr(function, "__module__", "k8slab.kernels.runtime.example")
    return lambda: kernel(_count_and_square)


def test_small_input_is_not_compiled(uncached):
    count = uncached()
    result = count(np.array([0, 3]), 5)
    assert result == (5, 9)
    assert {*map(type, result)} == {int}
    assert not count.signatures


def test_call_over_budget_is_undone_compiled_and_then_cached(uncached, monkeypatch):
    monkeypatch.setattr(interpreter, "_budget_s", lambda function: 0.001)
    count = uncached()
    assert count(np.array([0, 3]), 10**7) == (10**7, 9)
    again = uncached()
    assert again(np.array([0, 3]), 1) == (1, 9)
    assert again.stats.cache_hits


def test_each_specialization_has_its_own_budget(uncached, monkeypatch):
    monkeypatch.setattr(interpreter, "_budget_s", lambda function: 0.05)
    count = uncached()
    assert count(np.array([0, 3]), 10**8) == (10**8, 9)
    assert count(np.array([0.0, 1.5]), 2) == (2.0, 2.25)
    assert len(count.signatures) == 1


def test_short_calls_are_compiled_once_they_have_used_the_total_budget(uncached, monkeypatch):
    ticks = itertools.count()
    monkeypatch.setattr(interpreter, "time", SimpleNamespace(thread_time=lambda: next(ticks) / 2))  # 1 s for each call
    monkeypatch.setattr(interpreter, "_budget_s", lambda function: 4.0)
    count = uncached()
    compiled = []
    for _ in range(5):
        assert count(np.array([0, 3]), 0) == (0, 9)
        compiled.append(bool(count.signatures))
    assert compiled == [False, False, False, False, True]


@pytest.mark.parametrize(("calls", "first_compiled"), [(1, 4), (3, 2)])
def test_repeated_run_is_compiled_once_earlier_ones_have_used_the_budget(uncached, monkeypatch, calls, first_compiled):
    ticks = itertools.count()
    monkeypatch.setattr(interpreter, "time", SimpleNamespace(thread_time=lambda: next(ticks) / 2))  # 1 s for each call
    monkeypatch.setattr(interpreter, "_budget_s", lambda function: 3.9)
    compiled = []
    for _ in range(first_compiled + 1):
        count = uncached()  # as in a new process
        for _ in range(calls):
            assert count(np.array([0, 3]), 0) == (0, 9)
        compiled.append(bool(count.signatures))
    assert compiled == [False] * first_compiled + [True]


def test_interpreted_time_goes_to_the_first_writable_file(tmp_path):
    (tmp_path / "not-a-folder").touch()
    files = [tmp_path / "not-a-folder" / "time", tmp_path / "new" / "time", tmp_path / "unused"]
    used = InterpretedTime(files)
    for _ in range(101):
        used.add(0.01)
    assert InterpretedTime(files).earlier_s == pytest.approx(1)
    assert not files[2].exists()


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


@pytest.mark.parametrize("reason", ["environment", "module"])
def test_kernel_is_compiled_if_it_may_not_be_interpreted(uncached, monkeypatch, reason):
    if reason == "environment":
        monkeypatch.setenv("K8SLAB_INTERPRET", "0")
    else:
        monkeypatch.setattr(_count_and_square, "__module__", "k8slab.kernels.runtime_example")
    count = uncached()
    assert count(np.array([0, 3]), 5) == (5, 9)
    assert count.signatures


@pytest.fixture
def compared(monkeypatch):
    """Run every call of a qualifying kernel both ways and require equal effects. Counts the calls by kernel."""
    calls, compiled = Counter(), Kernel.__call__

    def call(self, *args):
        if not interpreter._is_in(self.py_func, interpreter.INTERPRETED):
            return compiled(self, *args)
        arrays = [*interpreter._writable_arrays(args)]
        before = [array.copy() for array in arrays]
        with np.errstate(all="ignore", over="raise", invalid="raise"):
            result = interpreter._as_returned(interpreter._in_python(self.py_func)(*args))
        after = [array.copy() for array in arrays]
        for array, copy in zip(arrays, before, strict=True):
            array[...] = copy
        expected = compiled(self, *args)
        if self.__name__ != "scratch_for":  # uninitialized arrays
            np.testing.assert_equal((result, after), (expected, arrays), err_msg=self.__name__)
        calls[self.__name__] += 1
        return expected

    monkeypatch.setattr(Kernel, "__call__", call, raising=False)
    monkeypatch.setattr(interpreter._deadline, "at_s", np.inf)
    return calls


@pytest.mark.long
@pytest.mark.parametrize("queue", ["fcfs", "easy", "drf"])
def test_interpreted_job_queue_equals_compiled(compared, queue):
    k8slab.replay(k8slab.datasets.example_trace(150), queues=[queue], workers=1, progress=False)
    assert compared["advance"]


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


def test_interpreted_usage_equals_compiled(compared):
    rng = np.random.default_rng(0)
    codes = [rng.integers(-1, 4, size, dtype=np.int32) for size in (50, 50, 4)]
    usage(rng.integers(2**50, size=(50, 5)), *codes, *np.empty((3, 5, 4), dtype=np.int64))
    assert compared["usage"]

"""A caller that cannot wait for the compiler gets the same decisions from NumPy."""

import threading

import pytest
lazy from numba import njit
lazy from numba.core.errors import TypingError

from k8slab import Cluster, Pod, PodPhase
from k8slab.application import PodScheduler
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository
from k8slab.kernels._numba import background
from k8slab.kernels._numba.background import KernelNotReady, without_compiling

pytestmark = pytest.mark.long


def compiled(function, module="k8slab.kernels.sample"):
    function.__module__ = module
    return njit(function)


def call_after_background_compilation(kernel):
    with pytest.raises(KernelNotReady), without_compiling():
        kernel(1)
    for thread in threading.enumerate():
        if thread.name == "k8slab-worker-compile":
            thread.join()
    with without_compiling():
        return kernel(1)


def test_missing_kernel_is_compiled_by_a_thread():
    assert call_after_background_compilation(compiled(lambda x: x + 1)) == 2


def test_kernel_that_cannot_be_compiled_raises_its_error():
    with pytest.raises(TypingError):
        call_after_background_compilation(compiled(lambda x: x.absent))


def test_user_function_is_compiled_at_once():
    with without_compiling():
        assert compiled(lambda x: x + 1, "mine")(1) == 2


def test_orchestrator_decides_with_numpy_during_a_compilation(monkeypatch):
    monkeypatch.setattr(background, "_COMPILING", {"another kernel"})
    results = []
    for numpy_decisions in (1, 10_000):
        state = Cluster.synthetic(40).new_state()
        repositories = InMemoryPodRepository(state), InMemoryNodeRepository(state)
        scheduler = PodScheduler(*repositories, policy="kube-default", numpy_decisions=numpy_decisions)
        pods = [Pod(f"p{n}", f"p{n}", "default", "", PodPhase.PENDING, "pause", cpu_request=0.1) for n in range(150)]
        assert all(map(scheduler.schedule_pod, pods))
        results.append([pod.node_id for pod in pods])
        assert any("in the background" in use.reason for use in scheduler.placement_paths) == (numpy_decisions == 1)
    assert results[0] == results[1]

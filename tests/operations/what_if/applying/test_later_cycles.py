"""How the evictions of later cycles of the descheduler are summed up, for scripted cycles."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.experiments.progress import progress_bar
from k8slab.operations.what_if.applying import descheduling
from k8slab.operations.what_if.applying.descheduling import LaterCycles


def later_cycles(monkeypatch, pods, nodes):
    """Evict one pod in each cycle. Pod i belongs to workload "abc"[i], and pod 0 is on `nodes[cycle]` afterward."""
    evicted = {"pod_row": pods[:1], "strategy": ["S"]}
    state = SimpleNamespace(pod_owner=np.arange(3), pod_node=np.array([nodes[0], -1, -1]))
    sink = SimpleNamespace(count=lambda _: len(evicted["pod_row"]), columns=lambda _: evicted)

    def run_cycle(*_):
        cycle = len(evicted["pod_row"])
        if cycle == len(pods):
            return False
        evicted["pod_row"].append(pods[cycle])
        evicted["strategy"].append("S")
        state.pod_node[0] = nodes[cycle]
        return True

    monkeypatch.setattr(descheduling, "run_later_cycle", run_cycle)
    world = SimpleNamespace(state=state, sink=sink, workloads=SimpleNamespace(names="abc"))
    with progress_bar("", 20, show=False) as bar:
        return descheduling.run_later_cycles(SimpleNamespace(world=world), bar)


@pytest.mark.parametrize(
    ("pods", "nodes", "expected"),
    [
        ([0] * 9, range(9), LaterCycles(9, 8)),
        ([2] * 7 + [1, 0, 0, 2], [-1] * 9 + [0, 0], LaterCycles(10, 9, ("a", "b"), False)),
        ([0] * 11, [0, 1] * 6, LaterCycles(10, 9, ("a",), True)),
    ],
)
def test_workloads_of_the_last_three_of_ten_cycles_repeat(monkeypatch, pods, nodes, expected):
    assert later_cycles(monkeypatch, pods, nodes) == expected

"""Sampled waits have the weights and the margins that are worked out by hand."""

import pytest

import k8slab
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def test_sampled_wait_of_a_gang_counts_each_pod():
    # Three pods of a gang wait 900 s for the fourth, and the pod e never fits. The pods f to h only change the state.
    workload = pods(
        name=list("abcdefgh"),
        cpu=[1, 1, 1, 1, 5, 1, 1, 1],
        gang=["g"] * 4 + [None] * 4,
        min_count=[4] * 4 + [None] * 4,
        arrival_s=[0, 0, 0, 900, 100, 200, 300, 400],
        duration_s=50,
    )
    frame = k8slab.Simulation(nodes(1), workload).run(1000).wait_causes(kind="pod", samples=4)
    # Each sample stands for a quarter of 3 * 900 s + 900 s.
    assert frame["cause"].tolist() == ["incomplete gang", "too large"]
    assert frame["wait_s"].tolist() == pytest.approx([2700, 900])
    assert frame["wait_percent"].tolist() == pytest.approx([75, 25])
    # Agresti-Coull: n = 4 + 1.96**2 = 7.8416, p = (3 + 1.9208) / n = 0.6275, and 1.96 * sqrt(p * (1 - p) / n) = 0.3384.
    assert frame["margin_percent"].tolist() == pytest.approx([33.84, 33.84], abs=0.01)

"""The job loop chooses the same nodes whether it scores all nodes again, or only those that have changed."""

import numpy as np
import pytest

import k8slab
from k8slab.simulation.jobs import node_chooser
from tests.support.simulation.allocation_inputs import nodes_of, pods_of


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_cached_device_scores_choose_the_same_nodes(monkeypatch):
    rng = np.random.default_rng(0)
    gpus = rng.choice([0.25, 0.5, 1, 2, 4], 300)
    jobs = pods_of(submit=np.arange(300) * 5, duration=rng.integers(10, 120, 300), gpu=gpus)
    simulation = k8slab.Simulation(nodes_of([2, 4, 4, 8, 8]), jobs, queue="easy", policy="fgd")
    expected = simulation.run("completion").frames.pods
    monkeypatch.setattr(node_chooser, "_MANY_NODES", 0)
    assert simulation.run("completion").frames.pods.equals(expected)

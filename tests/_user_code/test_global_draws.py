"""A run that advances a global generator is not exact, whichever library draws."""

import random

import numpy as np
import pandas as pd
import pytest
import scipy.stats

import k8slab
from k8slab.errors import InputWarning

CLUSTER = k8slab.Cluster.from_frame({"node": ["n"], "count": 40, "cpu": 64, "memory": "64Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "count": 40, "cpu": 1, "memory": "1Gi"})
DRAWS = {
    "scipy": lambda: scipy.stats.gumbel_r.rvs(),
    "pandas": lambda: pd.Series([0.0, 1.0]).sample(1).item(),
    "random": random.random,
}


def verdict(plugin):
    result = k8slab.compare(CLUSTER, PODS, [plugin, "worst-fit"], 1, order="given", metric="nodes_used", progress=False)
    return result.differences(metric="nodes_used")["verdict"].item()


@pytest.mark.parametrize("library", DRAWS)
def test_a_score_that_samples_needs_more_seeds(library):
    draw = DRAWS[library]

    @k8slab.score_plugin
    def sampling(free_cpu_milli, score):
        score[:] = -free_cpu_milli + draw()

    with pytest.warns(InputWarning, match="sampling"):
        assert verdict(sampling) == "too few seeds"


def test_a_draw_that_never_happens_leaves_a_run_exact():
    @k8slab.score_plugin
    def greedy(free_cpu_milli, score):
        score[:] = -free_cpu_milli
        if len(score) > 1_000:
            score += np.random.random()  # noqa: NPY002

    assert verdict(greedy) != "too few seeds"


def test_a_generator_of_k8slab_is_not_the_users_own():
    class Keeping:
        rng = None

        def score(self, free_cpu_milli, rng, score):
            self.rng = rng
            score[:] = rng.random(len(score))

    plugin = k8slab.score_plugin(Keeping().score)
    first, second = (k8slab.schedule(CLUSTER, PODS, plugin, seed=3) for _ in range(2))  # Neither warns.
    assert first.to_frame().equals(second.to_frame())


@pytest.mark.parametrize(("draw", "verdict"), [(random.random, "not distinguishable"), (float, "equal")])
def test_a_sweep_that_draws_does_not_call_an_unseen_value_equal(draw, verdict):
    result = k8slab.sweep(lambda size, seed: 0 * draw(), {"size": [1, 2]}, seeds=10, workers=1, progress=False)
    assert result.differences({"size": 1})["verdict"].tolist() == [verdict]

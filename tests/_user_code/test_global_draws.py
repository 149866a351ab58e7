"""A run that advances a global generator is not exact, whichever library draws."""

import random

import numpy as np
import pandas as pd
import pytest
import scipy.stats

import k8slab
from k8slab._user_code.global_draws import GlobalDraws, global_generator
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


@pytest.fixture(params=[np.random.MT19937, np.random.PCG64])
def numpy_generator(request):
    """Give NumPy's global functions a new generator of each class."""
    original = np.random.get_bit_generator()
    np.random.set_bit_generator(request.param(1))
    yield global_generator("RandomState")
    np.random.set_bit_generator(original)


@pytest.mark.parametrize("count", [1, 312, 624])
@pytest.mark.parametrize("method", ["random", "normal"])
def test_each_draw_from_numpy_is_noticed_and_can_be_taken_back(numpy_generator, method, count):
    """312 floats use all words of a twister, and each second normal variate uses none."""
    draw = getattr(numpy_generator, method)
    for _ in range(4):
        draws = GlobalDraws()
        assert not draws.has_advanced
        first = draw(size=count)
        assert draws.has_advanced
        draws.restore()
        assert not draws.has_advanced
        assert draw(size=count).tolist() == first.tolist()


def test_a_sweep_attributes_a_draw_only_to_its_own_run():
    def trial(size, seed):
        return 0 * random.random() if size == 2 else 0

    result = k8slab.sweep(trial, {"size": [1, 2, 3]}, seeds=10, workers=1, progress=False)
    assert result.differences({"size": 1})["verdict"].tolist() == ["not distinguishable", "equal"]


def reseeding(size, seed):
    random.seed(seed)
    return 0 * random.random()


def with_generator(size, seed):
    return 0 * np.random.default_rng(seed).random()


def constant(size, seed):
    return 0 * seed


@pytest.mark.parametrize(
    ("trial", "verdict"),
    [(reseeding, "not distinguishable"), (with_generator, "not distinguishable"), (constant, "equal")],
)
def test_a_sweep_that_seeds_a_generator_draws_in_every_combination(trial, verdict):
    """The runs of one seed all leave the global generators in the same state."""
    result = k8slab.sweep(trial, {"size": [1, 2, 3]}, seeds=10, workers=1, progress=False)
    assert result.differences({"size": 3})["verdict"].tolist() == [verdict] * 2

"""The only run of a model is not repeated, and has a caveat."""

from collections import deque

import numpy as np
import pytest
from sklearn.dummy import DummyClassifier
from sklearn.linear_model import Ridge

import k8slab

pytestmark = pytest.mark.long

CLUSTER = k8slab.Cluster.synthetic(12)
WORKLOAD = k8slab.Workload.synthetic(60)


def fixed_model():
    return Ridge().fit([[0], [1]], [1, 0])


def sampling_model():
    """Return a model that draws its predictions from a generator of its library."""
    return DummyClassifier(strategy="uniform").fit([[0]] * 100, range(100))


def policy_of(model):
    @k8slab.score_plugin
    def learned(free_cpu_milli, score):
        score[:] = model.predict(free_cpu_milli[:, None])

    return learned


def has_caveat(result):
    found = ["uses a model and ran once" in text for text in (result.text, " ".join(result.caveats()))]
    assert found[0] == found[1]
    return found[0]


@pytest.mark.parametrize("seeds", [1, 2])
def test_comparison_has_a_caveat_only_with_one_seed(seeds, tmp_path):
    result = k8slab.compare(CLUSTER, WORKLOAD, ["worst-fit", policy_of(fixed_model())], seeds=seeds)
    result.save(tmp_path / "result")
    assert has_caveat(result) == has_caveat(k8slab.load(tmp_path / "result")) == (seeds == 1)


def test_model_that_samples_from_the_global_generator_is_not_exact():
    policy = policy_of(sampling_model())
    with pytest.warns(k8slab.InputWarning, match="'learned' draws random numbers"):
        result = k8slab.compare(CLUSTER, WORKLOAD, ["worst-fit", policy], seeds=1)
    assert "(exact" not in result.text
    with pytest.warns(k8slab.InputWarning), pytest.warns(RuntimeWarning, match="does not match the manifest"):
        k8slab.rerun(result.manifest(), CLUSTER, WORKLOAD, policies=[policy])


@pytest.mark.parametrize("seeds", [1, 2])
def test_replay_has_a_caveat_only_with_one_seed(seeds, tmp_path):
    model = sampling_model()
    queue = k8slab.QueuePolicy(lambda job: model.predict(np.reshape(job.estimate_s, (-1, 1))), name="learned")
    cluster, jobs = k8slab.datasets.example_trace(60, 1).pool()
    result = k8slab.replay(jobs, cluster, ["easy", queue], load_factor=4, seeds=seeds, workers=1)
    result.save(tmp_path / "result")
    assert has_caveat(result) == has_caveat(k8slab.load(tmp_path / "result")) == (seeds == 1)


def test_model_is_not_run_again():
    model = fixed_model()
    log = deque()

    def predict(values):
        log.append(1)
        return model.predict(np.reshape(values, (-1, 1)))

    @k8slab.score_plugin
    def learned(free_cpu_milli, score):
        score[:] = predict(free_cpu_milli)

    assert has_caveat(k8slab.compare(CLUSTER, WORKLOAD, ["worst-fit", learned], seeds=1))
    assert len(log) == len(WORKLOAD)

    queue = k8slab.QueuePolicy(lambda job: predict(job.estimate_s), name="learned")
    cluster, jobs = k8slab.datasets.example_trace(60, 1).pool()
    log.clear()
    k8slab.replay(jobs, cluster, [queue], load_factor=4, seeds=2, workers=1)
    calls_of_two_runs = len(log)
    log.clear()
    k8slab.replay(jobs, cluster, [queue], load_factor=4, workers=1)
    assert 2 * len(log) == calls_of_two_runs > 0

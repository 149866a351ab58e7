"""Whole-array scores give the same placement with compiled filters as on the stepwise path."""

import numpy as np
import pytest

import k8slab
from k8slab.errors import PluginError
from k8slab.experiments.scheduling.placement import build_columns
from tests.policies.node_plugins import cases

pytestmark = pytest.mark.long


@k8slab.score_plugin(weight=0.3, watts=k8slab.array("watts"))
def every_input(free, used_cpu_milli, requested_pods, allocatable, request, request_cpu_milli, watts, score):
    score[:] = request[1] * (free[1] / allocatable[1] ** 1.5) - used_cpu_milli / request_cpu_milli
    score += requested_pods - watts / 100


@k8slab.score_plugin
def rounded_away(free_cpu_milli, score):
    score[:] = 1e-17 * free_cpu_milli


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    "policy",
    [cases.FIRST_FIT.with_score(every_input), cases.DEFAULT.with_score(rounded_away)],
    ids=lambda policy: policy.name,
)
def test_matches_stepwise(policy, seed):
    rng = np.random.default_rng(seed)
    cluster = k8slab.Cluster.from_frame(cases.cluster(rng, 50).to_frame().drop(columns="taints"))
    columns = build_columns(cluster, cases.workload(rng, 600))
    expected = policy.place(*columns, seed=seed, path="stepwise").node_rows
    assert (expected < 0).any()
    assert policy.place(*columns, seed=seed).node_rows.tolist() == expected.tolist()


def test_nan_names_the_pod():
    @k8slab.score_plugin
    def fails_later(requested_pods, score):
        score[:] = np.nan if requested_pods.sum() == 5 else 0.5

    policy = cases.FIRST_FIT.with_score(fails_later)
    with pytest.raises(PluginError, match="for pod 'pod-5'"):
        k8slab.schedule(k8slab.Cluster.synthetic(60), k8slab.Workload.synthetic(600), policy)

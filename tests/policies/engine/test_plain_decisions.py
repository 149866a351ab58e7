"""Decisions without reasons equal those of the full evaluation."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.policies.engine.plain_decisions import PlainDecisions
from tests.support.scheduling.constrained_pods import inputs_of, node, pod

pytestmark = pytest.mark.long

KUBE = replace(k8slab.policy("kube-default"), sampling=None)


@k8slab.node_score
def least_cpu_left(node, pod):
    return (pod.cpu_milli - node.free_cpu_milli) / 7


POLICIES = {"kube": KUBE, "best fit": k8slab.policy("best-fit"), "own score": KUBE.with_score(least_cpu_left)}


def random_inputs(rng, **extra_spec):
    """Return nodes, some tainted, and more pods than fit. Some pods select a zone or have a toleration."""
    nodes = [node(f"n{index}", "ab"[index % 2], cpu=str(rng.choice([2, 4, 8]))) for index in range(8)]
    for tainted in nodes[:2]:
        tainted["spec"] = {"taints": [{"key": "special", "effect": "NoSchedule"}]}
    specs = [{}, {"nodeSelector": {"topology.kubernetes.io/zone": "a"}}, {"tolerations": [{"operator": "Exists"}]}]
    pods = [
        pod(f"p{index}", cpu=rng.choice(["250m", "1", "3"]), priority=int(rng.integers(3)), **rng.choice(specs))
        for index in range(50)
    ]
    return inputs_of(nodes, *pods, pod("last", **extra_spec))


@pytest.mark.parametrize("name", POLICIES)
@pytest.mark.parametrize(("seed", "ties", "has_departures"), [(0, "lowest", False), (1, "random", True)])
def test_choices_equal_those_of_the_full_evaluation(name, seed, ties, has_departures, monkeypatch):
    rng = np.random.default_rng(seed)
    policy = POLICIES[name]
    nodes, pods = random_inputs(rng)
    assert PlainDecisions.of(policy, policy.snapshot(nodes, pods), seed, ties) is not None
    departures = np.arange(len(pods)) + rng.integers(1, 60, len(pods)) if has_departures else None
    options = {"seed": seed, "ties": ties, "path": "stepwise", "departures": departures}
    plain = policy.place(nodes, pods, **options)
    monkeypatch.setattr(PlainDecisions, "of", lambda *arguments: None)
    full = policy.place(nodes, pods, **options)
    assert 10 < np.count_nonzero(full.node_rows >= 0) < len(pods)
    assert plain.node_rows.tolist() == full.node_rows.tolist()
    assert plain.evictions == full.evictions


def test_one_pod_that_depends_on_others_needs_the_full_evaluation():
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    nodes, pods = random_inputs(np.random.default_rng(0), affinity=affinity)
    assert PlainDecisions.of(KUBE, KUBE.snapshot(nodes, pods), 0, "lowest") is None

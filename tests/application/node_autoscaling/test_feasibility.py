"""After any updates of pods and nodes, the cache of static filter results equals a new one."""

from random import Random

import numpy as np
import pytest

from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.domain.cluster.columns import Codes, Taint, Toleration
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.policies import policy
from k8slab.state import ClusterState

SPECS = [PodSpec(), PodSpec(node_selector=(("pool", "a"),)), PodSpec(node_selector=(("pool", "b"),))]
TOLERATIONS = [(), (Toleration("reserved", "Exists"),)]
TAINTS = [(), (Taint("reserved", "", "NoSchedule"),)]
PODS = 6


def new_cache(state):
    return FeasibilityCache(policy("kube-default"), state, [], lambda: np.full(state.node_count, -1, dtype=np.int32))


def allowed(cache):
    classes = cache.class_of(np.arange(PODS))
    return cache.on_node()[classes].tolist()


def two_pools():
    state = ClusterState()
    state.add_nodes(["a", "b"], np.full((3, 2), 100), labels={"pool": Codes.of("ab")})
    state.add_pods([f"pod-{row}" for row in range(PODS)], np.ones((PODS, 3), dtype=np.int64))
    return state


def test_selector_of_one_pod_does_not_restrict_the_others_of_its_class():
    state = two_pools()
    cache = new_cache(state)
    allowed(cache)
    version = state.version
    state.update_pod(0, spec=SPECS[1])
    state.add_nodes(["b-2"], np.full((3, 1), 100), labels={"pool": Codes.of("b")})
    cache.apply_events(state.record(version))
    assert allowed(cache) == [[True, False, False]] + [[True, True, True]] * (PODS - 1)


@pytest.mark.parametrize("seed", range(10))
def test_updated_cache_equals_a_new_one(seed):
    random = Random(seed)
    state = two_pools()
    cache = new_cache(state)
    for step in range(12):
        version = state.version
        for pod in random.sample(range(PODS), random.randrange(4)):
            state.update_pod(pod, spec=random.choice(SPECS), tolerations=random.choice(TOLERATIONS))
        labels = {"pool": random.choice("abc"), "step": str(step)}
        state.update_node(random.randrange(2), labels=labels, taints=random.choice(TAINTS))
        cache.apply_events(state.record(version))
        assert allowed(cache) == allowed(new_cache(state))

"""A trial calls a node skewed only if topology spread is the first filter that rejects it."""

import numpy as np

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec, Requirement, SpreadConstraint
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.placement import TrialPlacement
from k8slab.state import ClusterState


def test_full_node_and_node_without_the_key_are_not_skewed():
    state = ClusterState()
    hosts = ["crowded", "full", "empty", None]
    state.add_nodes(list("abcd"), [[2000, 1000, 2000, 2000], [1000] * 4, [10] * 4], labels={HOSTNAME: Codes.of(hosts)})
    spec = PodSpec(spread=(SpreadConstraint(HOSTNAME, 1, hard=True, selector=(Requirement("app", "In", ("web",)),)),))
    pods = state.add_pods(
        "xyz", [(600, 1, 1)] * 3, specs=Codes.constant(spec, 3), labels={"app": Codes.constant("web", 3)}
    )
    with TrialPlacement(filters_only(k8slab.policy("kube-default"), scoring=False), state).trial(pods) as trial:
        trial.assume(pods[:2], np.array([0, 1]))
        # A second pod on a or b would be two more than c has, but b also lacks the CPU.
        assert [trial.is_skewed(pods[2], node) for node in range(4)] == [True, False, False, False]
        assert trial.feasible(pods[2]).tolist() == [False, False, True, False]

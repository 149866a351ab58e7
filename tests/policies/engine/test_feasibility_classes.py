"""The stepwise path groups equal pods only if one's rejection can spare the attempt of another."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.policies.engine.stepwise import PlacementRun, feasibility_classes
from tests.support.simulation.small_inputs import nodes, pods


@pytest.mark.parametrize(("start", "count"), [(0, 1), (1, 1), (2, 3)])
def test_equal_pods_share_a_class_while_at_least_two_remain(start, count):
    default = k8slab.policy("kube-default")
    policy = replace(default, filters=(k8slab.policies.plugins.NodeResourcesFit(),), sampling=None, post_filter=None)
    state = replace(nodes(1), bound=pods(name=list("abc"), cpu=1), bound_node=np.zeros(3, dtype=int)).new_state()
    snapshot = policy.snapshot(nodes(1).new_state().node_columns(), state.pod_columns(np.arange(3)))
    assert len(set(feasibility_classes(PlacementRun(policy, snapshot, 0, policy.ties), start))) == count

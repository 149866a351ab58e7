"""The check of node orders tells the engine how many runs there are, by which it decides to load kernels."""

from dataclasses import replace
from unittest import mock

import k8slab
from k8slab.experiments.scheduling import node_order_sensitivity
from tests.support.simulation.small_inputs import nodes, pods


def test_run_count_is_that_of_the_comparison_and_the_other_orders():
    policy = replace(k8slab.policy("least-allocated"), ties="lowest")
    comparison = k8slab.compare(nodes(2), pods(name=["a"], cpu=1), [policy], seeds=1, progress=False)
    with mock.patch.object(node_order_sensitivity, "Runner", wraps=node_order_sensitivity.Runner) as runner:
        node_order_sensitivity.measure_sensitivity(comparison, workers=1, progress=False)
    assert runner.call_args.kwargs["run_count"] == 1 + 2

"""The first difference of two runs that place one pod on different nodes."""

import k8slab
from tests.support.simulation.small_inputs import nodes, pods


def test_difference_in_a_binding_gives_the_lead_in_scores():
    # With b, the node of a has 50 % of its CPU and 25 % of its memory in use, and the other node 25 % and 12 %.
    # MostAllocated gives them 37 and 18 points.
    workload = pods(name=list("ab"), cpu=1, arrival_s=[0, 10])
    run = k8slab.Simulation(nodes(2), workload, policy="least-allocated").run(100)
    difference = run.counterfactual("most-allocated").first_difference()
    assert "at 10s: pod b was bound" in difference.text
    assert "by 19, most of all in MostAllocated" in difference.text

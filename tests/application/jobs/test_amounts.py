"""Requests and capacities as vectors."""

import numpy as np

from k8slab.application.jobs.planning import dominant_share, nodes_for, total, usual_size
from tests.support.simulation.allocation_inputs import Job, node


def test_capacity_is_in_thousandths_of_cores_and_gpus():
    assert total(node(cpu=1.5, gpus=2)).tolist() == [1500, 1000, 2000]


def test_usual_size_of_an_elastic_job_is_that_of_its_trace():
    assert usual_size(Job("a", pods=2, max_size=8)) == 2


def test_resource_that_the_cluster_lacks_has_no_share():
    assert dominant_share(np.array([1, 6, 0]), np.array([4, 8, 0])) == 0.75


def test_nodes_are_filled_by_the_resources_that_a_pod_requests():
    assert nodes_for(Job("a", cpu=2), 3, [node("x", cpu=5), node("y", cpu=9), node("z")]) == ["x", "x", "y"]

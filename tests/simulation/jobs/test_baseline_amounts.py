"""The amounts that the queue policies of papers compute for a job."""

from types import SimpleNamespace

import numpy as np

from k8slab.application.jobs.planning import dominant_share, nodes_for, request, usual_size

# Four pods, each with 2 cores, 100 bytes and 1 GPU. One has completed.
JOB = SimpleNamespace(cpu=8, memory_bytes=400, gpus=4, pods=4, max_size=3)


def test_request_is_in_proportion_to_the_pods():
    assert usual_size(JOB) == 3
    assert request(JOB, 3).tolist() == [6000, 300, 3000]
    assert dominant_share(request(JOB, 3), np.array([24_000, 3000, 4000])) == 3 / 4


def test_scarcest_resource_limits_the_pods_on_each_node():
    nodes = [
        SimpleNamespace(name="few-cores", cpu=5, memory_bytes=1000, gpus=8),
        SimpleNamespace(name="one-gpu", cpu=64, memory_bytes=1000, gpus=1),
    ]
    assert nodes_for(JOB, 1, nodes) == ["few-cores"]
    assert nodes_for(JOB, 4, nodes) == ["few-cores", "few-cores", "one-gpu"]

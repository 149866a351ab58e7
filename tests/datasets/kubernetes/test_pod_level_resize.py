"""A pod whose requests are being resized holds what its status reports."""

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import live_pod, node, node_of_version


def test_status_counts_and_an_infeasible_spec_does_not():
    def pod(name, wanted, held, reason):
        made = live_pod(name, "a", {"containers": [{"name": "main"}], "resources": {"requests": {"cpu": wanted}}})
        made["status"]["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": reason}]
        if held:
            made["status"] |= {"resources": {"requests": {"cpu": held}}, "allocatedResources": {"cpu": held}}
        return made

    cases = [(8, 1, "Infeasible"), (8, 1, "Deferred"), (1, 2, "Deferred"), (1, 3, "Deferred"), (8, None, "Infeasible")]
    cluster = k8slab.Cluster.from_kubernetes([node("a", cpu="64"), *(pod(f"p{k}", *cases[k]) for k in range(5))])
    assert cluster.bound.requests[:, cluster.schema.index("cpu")].tolist() == [1000, 8000, 2000, 3000, 8000]


def container(name, cpu):
    return {"name": name, "resources": {"requests": {"cpu": cpu}}}


def status(name, allocated, running):
    return {**container(name, running), "allocatedResources": {"cpu": allocated}}


MOVING = {"containerStatuses": [status("a", 1, 3), status("b", 3, 1)]}
INFEASIBLE = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]


@pytest.mark.parametrize(
    ("reported", "before_1_37", "from_1_37"),
    [
        ({}, 4, 4),
        (MOVING, 6, 4),
        ({"containerStatuses": [status("a", 4, 1), status("b", 1, 1)]}, 7, 5),
        ({"containerStatuses": [status("a", 1, 5), status("b", 1, 1)]}, 8, 6),
        ({"containerStatuses": [{"name": "a", "allocatedResources": {"cpu": 2}}]}, 4, 5),
        ({"containerStatuses": [status("a", 1, 2), status("b", 2, 1)], "conditions": INFEASIBLE}, 4, 3),
        ({**MOVING, "allocatedResources": {"cpu": 4}, "resources": {"requests": {"cpu": 5}}}, 6, 5),
    ],
)
def test_resize_holds_the_largest_sum_from_1_37(reported, before_1_37, from_1_37):
    pod = live_pod("p", "a", {"containers": [container("a", 1), container("b", 3)]})
    pod["status"] |= reported
    for minor, cores in (0, before_1_37), (36, before_1_37), (37, from_1_37):
        cluster = k8slab.Cluster.from_kubernetes([node_of_version(minor, cpu="64"), pod])
        assert cluster.bound.requests[0, cluster.schema.index("cpu")] == 1000 * cores

"""A pod whose pod-level requests are being resized holds what its status reports."""

import k8slab
from tests.support.kubernetes.cluster_objects import live_pod, node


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

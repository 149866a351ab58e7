"""The node that cluster-autoscaler launches for a change."""

import pytest

import k8slab
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.cluster_objects import manifest, pod_spec

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def test_pod_without_room_gets_one_node_some_time_after_the_change():
    objects = [
        autoscaled.node("a", {"eks.amazonaws.com/nodegroup": "pool"}, zone="a"),
        autoscaled.status({"pool": (0, 1, 3)}),
        *autoscaled.replicas("web", ["a"], {"cpu": "3"}),
    ]
    cluster = k8slab.ClusterWhatIf(objects, progress=False)
    answer = cluster.change(apply=manifest("Deployment", "api", pod_spec("3"), replicas=1), with_autoscalers=True)
    nodes = answer.autoscaling.nodes
    assert answer.verdict == "safe"
    assert nodes[["action", "zone"]].to_numpy().tolist() == [["launched", "a"]]
    assert nodes["time_s"][0] > 0

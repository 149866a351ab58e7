"""With `nodeFit`, the descheduler evicts a pod only if another node could take it."""

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

STRATEGY = "RemovePodsViolatingNodeTaints"
PROFILE = {
    "name": "main",
    "pluginConfig": [{"name": STRATEGY, "args": {}}, {"name": "DefaultEvictor", "args": {"nodeFit": True}}],
    "plugins": {"deschedule": {"enabled": [STRATEGY]}},
}
POLICY = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [PROFILE]}
TAINTS = [{"key": "repair", "effect": "NoSchedule"}]


# The pod requests 2 cores, and tolerates the taint of a cordon but not that of its own node.
@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("other", "evictions"),
    [({"cpu": "2"}, 1), ({"cpu": "1999m"}, 0), ({"unschedulable": True}, 0), ({"taints": TAINTS}, 0)],
)
def test_other_node_must_have_room_and_be_schedulable(other, evictions):
    template = pod_spec("2", tolerations=[{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}])
    objects = [node("a", taints=TAINTS), node("b", **other), *running("Deployment", "web", ["a"], template)]
    assert len(k8slab.ClusterWhatIf(objects, progress=False).apply(POLICY).evictions) == evictions

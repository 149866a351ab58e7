"""Labels that say whether a pod may be moved to another node, and a node go. In a cluster they are annotations."""

from __future__ import annotations

from typing import Final

# "false" keeps the pod's node from being emptied, "true" lets the pod go whatever else holds it.
SAFE_TO_EVICT: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict"
# "true": what the pod has on its node's disk would be lost.
LOCAL_STORAGE: Final = "k8slab.io/local-storage"
# "true" on a node: cluster-autoscaler leaves it alone.
SCALE_DOWN_DISABLED: Final = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
# "true" on a pod or a node: Karpenter leaves the node alone.
DO_NOT_DISRUPT: Final = "karpenter.sh/do-not-disrupt"
# What a pod's eviction costs beside its priority, from -2147483647 to 2147483647.
DELETION_COST: Final = "controller.kubernetes.io/pod-deletion-cost"
# "Guaranteed" on a pod of that quality of service; that of others follows from what they request.
QOS: Final = "k8slab.io/qos"
GUARANTEED: Final = "Guaranteed"
# A pod's spec.schedulerName, unless that is "default-scheduler".
SCHEDULER_NAME: Final = "k8slab.io/scheduler-name"
# What is told of pods in this way: one that has nothing else has no labels in its cluster.
TOLD_OF_PODS: Final = frozenset({SAFE_TO_EVICT, LOCAL_STORAGE, DO_NOT_DISRUPT, DELETION_COST, QOS, SCHEDULER_NAME})

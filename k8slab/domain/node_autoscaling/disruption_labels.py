"""Labels that control pod eviction and node removal. In a real cluster they are annotations or pod fields."""

import re
from typing import Final

# "false" blocks the drain of the pod's node, and "on-completion" keeps the node until the pod ends. "true" allows
# eviction even if another rule would block it.
SAFE_TO_EVICT: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict"
# "true": the pod has local storage, which an eviction would lose.
LOCAL_STORAGE: Final = "k8slab.io/local-storage"
# "true": the pod has local volumes that only the descheduler protects, because they are in memory or expendable.
SCRATCH_STORAGE: Final = "k8slab.io/scratch-storage"
# "true" on a node: cluster-autoscaler does not remove it.
SCALE_DOWN_DISABLED: Final = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
# "true" on a pod or a node: Karpenter does not disrupt the node. On a pod, a duration such as "30m" protects
# the node for that long after the pod's start.
DO_NOT_DISRUPT: Final = "karpenter.sh/do-not-disrupt"
# On a pod, with any value: the descheduler may evict it despite all protections.
ALWAYS_DESCHEDULE: Final = "descheduler.alpha.kubernetes.io/evict"
# On a pod, with any value: the descheduler evicts it last, or never under `noEvictionPolicy: Mandatory`.
PREFER_NO_EVICTION: Final = "descheduler.alpha.kubernetes.io/prefer-no-eviction"
DESCHEDULER_ANNOTATIONS: Final = (ALWAYS_DESCHEDULE, PREFER_NO_EVICTION)
# The label or taint by which kubeadm, k3s, OpenShift and RKE mark their control-plane nodes.
CONTROL_PLANE_ROLES: Final = frozenset(
    f"node-role.kubernetes.io/{role}" for role in ("control-plane", "controlplane", "master", "etcd")
)
# Contributes to a pod's eviction cost, along with its priority. From -2147483647 to 2147483647.
DELETION_COST: Final = "controller.kubernetes.io/pod-deletion-cost"
# "Guaranteed" for a pod of that QoS class. The class of other pods follows from their requests.
QOS: Final = "k8slab.io/qos"
GUARANTEED: Final = "Guaranteed"
# A pod's spec.schedulerName, unless that is "default-scheduler".
SCHEDULER_NAME: Final = "k8slab.io/scheduler-name"
# Pod properties that are stored as labels. A pod with only these has no labels in the real cluster.
POD_ANNOTATION_LABELS: Final = frozenset(
    {
        SAFE_TO_EVICT,
        LOCAL_STORAGE,
        SCRATCH_STORAGE,
        DO_NOT_DISRUPT,
        DELETION_COST,
        QOS,
        SCHEDULER_NAME,
        *DESCHEDULER_ANNOTATIONS,
    }
)


def deletion_cost(text: str | None) -> int:
    """Return the value of a DELETION_COST annotation. The ReplicaSet controller takes 0 for an invalid one.

    >>> deletion_cost("-5"), deletion_cost("+5"), deletion_cost(None)
    (-5, 0, 0)
    """
    return int(text) if text and re.fullmatch(r"-?[0-9]{1,10}", text) else 0

"""The labels that mark spot capacity: nodes that the cloud provider may reclaim."""

from collections.abc import Mapping
from typing import Final

# The labels of Karpenter, EKS, eksctl, GKE and AKS, with their values in lower case.
SPOT_LABELS: Final = {
    "karpenter.sh/capacity-type": "spot",
    "eks.amazonaws.com/capacityType": "spot",
    "node.kubernetes.io/lifecycle": "spot",
    "node-lifecycle": "spot",
    "cloud.google.com/gke-spot": "true",
    "cloud.google.com/gke-preemptible": "true",
    "kubernetes.azure.com/scalesetpriority": "spot",
    "kubernetes.azure.com/priority": "spot",
}


def is_spot(labels: Mapping[str, str]) -> bool:
    """Return whether the labels of a node mark it as spot capacity.

    >>> is_spot({"eks.amazonaws.com/capacityType": "SPOT"}), is_spot({"cloud.google.com/gke-spot": "false"})
    (True, False)
    """
    return any(labels.get(key, "").lower() == value for key, value in SPOT_LABELS.items())

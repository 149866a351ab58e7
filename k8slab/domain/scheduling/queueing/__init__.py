"""kube-scheduler's queue: which pod is tried next, and when an unschedulable pod is retried.

PodQueue holds the pods and takes the time as an argument. Queueing hints decide which events may help which pods.
`k8slab.application.SchedulingQueue` wraps it with a clock and a lock.
"""

from k8slab.domain.scheduling.queueing.backoff import Backoff
from k8slab.domain.scheduling.queueing.events import (
    Event,
    NodeAdded,
    NodeDeleted,
    NodeInfo,
    NodeUpdated,
    PodAdded,
    PodDeleted,
    PodInfo,
    PodUpdated,
    node_info,
    pod_info,
)
from k8slab.domain.scheduling.queueing.hints import Hints, Registration, hint, in_tree_hints
from k8slab.domain.scheduling.queueing.queue import PodQueue, QueuedPodInfo

__all__ = [
    "Backoff",
    "Event",
    "Hints",
    "NodeAdded",
    "NodeDeleted",
    "NodeInfo",
    "NodeUpdated",
    "PodAdded",
    "PodDeleted",
    "PodInfo",
    "PodQueue",
    "PodUpdated",
    "QueuedPodInfo",
    "Registration",
    "hint",
    "in_tree_hints",
    "node_info",
    "pod_info",
]

"""Node utilization, as scale-down computes it.

Follows simulator/utilization/info.go: utilization is requests / allocatable, and the larger of CPU and memory counts.
On a GPU node only GPUs count. Simulations run the compiled version, `kernels/node_autoscaling/scale_down.py`.
They are compared by `test_eligibility_matches_reference`.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

LONG_TERMINATING_NS: Final = 30 * SECOND_NS
GPU: Final = "gpu"


@dataclass(frozen=True)
class InitContainer:
    """The requests of an init container. Restart policy Always makes it a sidecar."""

    requests: Mapping[str, int]
    restart_always: bool = False


@dataclass(frozen=True)
class NodePod:
    """A pod on the node.

    requests   : the sum over its containers
    deleted_ns : its deletion timestamp, or None
    """

    requests: Mapping[str, int] = field(default_factory=dict)
    init_containers: tuple[InitContainer, ...] = ()
    daemon_set: bool = False
    mirror: bool = False
    deleted_ns: int | None = None
    grace_seconds: int = 30

    def request(self, resource: str) -> int:
        """Return the effective request.

        This is the larger of all containers plus sidecars, and any init container plus the sidecars before it.
        """
        sidecars = peak = 0
        for init in self.init_containers:
            amount = init.requests.get(resource, 0)
            if init.restart_always:
                sidecars += amount
            else:
                peak = max(peak, sidecars + amount)
        return max(peak, sidecars + self.requests.get(resource, 0))

    def long_terminating(self, now_ns: int) -> bool:
        """Return whether the pod's grace period ended more than 30 s ago."""
        if self.deleted_ns is None:
            return False
        return self.deleted_ns + self.grace_seconds * SECOND_NS + LONG_TERMINATING_NS < now_ns


@dataclass(frozen=True)
class IgnoredPods:
    """Pods excluded from both usage and capacity: --ignore-{daemonsets,mirror-pods}-utilization."""

    daemon_sets: bool = False
    mirrors: bool = False

    def matches(self, pod: NodePod) -> bool:
        return (self.daemon_sets and pod.daemon_set) or (self.mirrors and pod.mirror)


@dataclass(frozen=True)
class Utilization:
    """A node's overall utilization, which is the maximum of the per-resource values."""

    utilization: float
    by_resource: Mapping[str, float]


def node_utilization(
    allocatable: Mapping[str, int], pods: Iterable[NodePod], ignored: IgnoredPods, now_ns: int, *, has_gpu: bool = False
) -> Utilization:
    """Return the node's utilization. A GPU that is labeled but not allocatable yet counts as idle.

    allocatable : "cpu" in millicores, "memory" in bytes, "gpu" in devices
    has_gpu     : whether the node has a GPU label; a node with allocatable GPUs is a GPU node without it

    Raises InputError if allocatable CPU or memory is missing or 0.
    """
    on_node = list(pods)
    if has_gpu or allocatable.get(GPU):
        used = resource_utilization(allocatable, on_node, GPU, ignored, now_ns) if allocatable.get(GPU) else 0.0
        return Utilization(used, {GPU: used})
    shares = {
        resource: resource_utilization(allocatable, on_node, resource, ignored, now_ns)
        for resource in ("cpu", "memory")
    }
    return Utilization(shares["cpu"] if shares["cpu"] > shares["memory"] else shares["memory"], shares)


def resource_utilization(
    allocatable: Mapping[str, int], pods: Iterable[NodePod], resource: str, ignored: IgnoredPods, now_ns: int
) -> float:
    """Return requests / allocatable for one resource. Ignored pods are subtracted from both."""
    capacity = allocatable.get(resource, 0)
    if capacity == 0:
        raise InputError(f"cannot compute utilization: the node has no allocatable {resource}")
    used = 0
    for pod in pods:
        if ignored.matches(pod):
            capacity -= pod.request(resource)
        elif not pod.long_terminating(now_ns):
            used += pod.request(resource)
    if capacity == 0:
        return math.inf if used else 0.0
    return used / capacity

"""Adapters for the ports: in-memory repositories, clocks, health sources and a local network."""

from k8slab._lazy import lazy_getattr
from k8slab.infrastructure.clocks import VirtualClock, WallClock
from k8slab.infrastructure.health import FaultModel, ReportedHealth
from k8slab.infrastructure.in_memory_node_repository import InMemoryNodeRepository
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository
from k8slab.infrastructure.local_network import LocalNetwork

__all__ = [
    "FaultModel",
    "InMemoryNodeRepository",
    "InMemoryPodRepository",
    "LocalNetwork",
    "ReportedHealth",
    "VirtualClock",
    "WallClock",
]
__getattr__ = lazy_getattr(__name__)

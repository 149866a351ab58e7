"""Quota usage of pods, services and claims, and the resources that a quota requires containers to specify.

Based on pkg/quota/v1/evaluator/core.
"""

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from k8slab.domain.admission.pods import AdmittedPod, pod_limits, pod_requests
from k8slab.domain.admission.resource_lists import Amount, ResourceList, add
from k8slab.domain.admission.scopes import ScopeSelector
from k8slab.domain.cluster.resources import is_extended
from k8slab.domain.instants import SECOND_NS

_COMPUTE: Final = ("cpu", "memory", "ephemeral-storage")
# Every container must specify these if a quota tracks them. Other resources are only counted.
_MUST_SPECIFY: Final = frozenset({"cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"})
_POD_RESOURCES: Final = frozenset(
    {"pods", "count/pods", *_COMPUTE, *(f"{kind}.{name}" for kind in ("requests", "limits") for name in _COMPUTE)}
)
_STORAGE_CLASS: Final = ".storageclass.storage.k8s.io/"
_DEVICE_CLASS: Final = "deviceclass.resource.kubernetes.io/"


@dataclass(frozen=True)
class Service:
    """The fields of a Service that quotas count.

    ports      : number of ports
    node_ports : number of ports that get a node port; None means all, if the service type has node ports
    """

    service_type: str = "ClusterIP"
    ports: int = 0
    node_ports: int | None = None


@dataclass(frozen=True)
class PersistentVolumeClaim:
    """The fields of a PersistentVolumeClaim that quotas count."""

    storage: Amount
    storage_class: str = ""


QuotaObject = AdmittedPod | Service | PersistentVolumeClaim


def consumes_quota(pod: AdmittedPod, now_ns: int) -> bool:
    """Return whether a pod is charged beyond count/pods: not finished, and not past its deletion grace period."""
    if pod.phase in ("Failed", "Succeeded"):
        return False
    if pod.deleted_ns is None or pod.deletion_grace_seconds is None:
        return True
    return now_ns <= pod.deleted_ns + pod.deletion_grace_seconds * SECOND_NS


def pod_usage(pod: AdmittedPod, now_ns: int, *, in_place_resize: bool = True) -> dict[str, Amount]:
    """Return a pod's usage: always count/pods, plus pods, requests and limits while it is charged for them."""
    object_count: dict[str, Amount] = {"count/pods": 1}
    if not consumes_quota(pod, now_ns):
        return object_count
    return {**object_count, **compute_usage(pod_requests(pod, in_place_resize=in_place_resize), pod_limits(pod))}


def compute_usage(requests: ResourceList, limits: ResourceList) -> dict[str, Amount]:
    """Return the usage of one pod with these requests and limits, under quota resource names.

    The plain names cpu, memory, ephemeral-storage and hugepages-* mean requests. Extended resources have only requests.
    """
    usage: dict[str, Amount] = {"pods": 1}
    for name, amount in requests.items():
        if name in _COMPUTE or name.startswith("hugepages-"):
            usage |= {name: amount, f"requests.{name}": amount}
        elif _is_extended(name):
            usage[f"requests.{name}"] = amount
    return {**usage, **{f"limits.{name}": amount for name, amount in limits.items() if name in _COMPUTE}}


def _is_extended(resource: str) -> bool:
    """Return whether a resource belongs to a device plugin or a device class."""
    return resource.startswith(_DEVICE_CLASS) or is_extended(resource)


def usage_of(item: QuotaObject, now_ns: int) -> dict[str, Amount]:
    """Return an object's quota usage."""
    if isinstance(item, Service):
        return _service_usage(item)
    return _claim_usage(item) if isinstance(item, PersistentVolumeClaim) else pod_usage(item, now_ns)


def total_usage(pods: Iterable[AdmittedPod], scopes: Sequence[ScopeSelector], now_ns: int) -> dict[str, Amount]:
    """Return the total usage of the pods that match all scopes, as computed by a quota controller resync."""
    total: dict[str, Amount] = {}
    for pod in pods:
        if all(scope.matches(pod) for scope in scopes):
            total = add(total, pod_usage(pod, now_ns))
    return total


def matching_resources(item: QuotaObject, names: Iterable[str]) -> set[str]:
    """Return the names in `names` that apply to objects of this kind."""
    if isinstance(item, Service):
        return {name for name in names if name in ("count/services", "services", *_SERVICE_PARTS)}
    if isinstance(item, PersistentVolumeClaim):
        return {name for name in names if name in _CLAIM_RESOURCES or _STORAGE_CLASS in name}
    return {name for name in names if name in _POD_RESOURCES or _counted_by_requests(name)}


def missing_resources(pod: AdmittedPod, required: Collection[str]) -> dict[str, list[str]]:
    """Map each required resource to the containers that do not specify it.

    The containers of a pod with pod-level resources are exempt.
    """
    missing: dict[str, list[str]] = {}
    if pod.has_pod_level_resources:
        return missing
    for container in (*pod.containers, *pod.init_containers):
        specified = compute_usage(container.requests, container.limits)
        for name in _MUST_SPECIFY.intersection(required) - specified.keys():
            missing.setdefault(name, []).append(container.name)
    return {name: sorted(set(containers)) for name, containers in sorted(missing.items())}


_SERVICE_PARTS: Final = ("services.loadbalancers", "services.nodeports")
_CLAIM_RESOURCES: Final = ("count/persistentvolumeclaims", "persistentvolumeclaims", "requests.storage")


def _counted_by_requests(name: str) -> bool:
    plain = name.removeprefix("requests.")
    return plain.startswith("hugepages-") or (plain != name and _is_extended(plain))


def _service_usage(service: Service) -> dict[str, Amount]:
    node_ports = service.ports if service.node_ports is None else service.node_ports
    return {
        "count/services": 1,
        "services": 1,
        "services.loadbalancers": int(service.service_type == "LoadBalancer"),
        "services.nodeports": node_ports if service.service_type in ("LoadBalancer", "NodePort") else 0,
    }


def _claim_usage(claim: PersistentVolumeClaim) -> dict[str, Amount]:
    storage = math.ceil(claim.storage)  # a quota's status holds whole bytes
    usage: dict[str, Amount] = dict(zip(_CLAIM_RESOURCES, (1, 1, storage), strict=True))
    if claim.storage_class:
        prefix = claim.storage_class + _STORAGE_CLASS
        usage |= {f"{prefix}persistentvolumeclaims": 1, f"{prefix}requests.storage": storage}
    return usage

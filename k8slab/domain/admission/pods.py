"""A pod's total requests and limits, and its QoS class.

Based on component-helpers/resource/helpers.go and pkg/apis/core/v1/helper/qos.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from k8slab.domain.admission.resource_lists import Amount, ResourceList, add, maximum


@dataclass(frozen=True)
class ContainerResources:
    """A container's requests and limits.

    status_requests : the requests that the kubelet has allocated, while a resize is in progress
    """

    name: str = ""
    requests: ResourceList = field(default_factory=dict)
    limits: ResourceList = field(default_factory=dict)
    restart_always: bool = False
    status_requests: ResourceList | None = None


@dataclass(frozen=True)
class AffinityTerm:
    """The namespace fields of a pod (anti-)affinity term. An empty selector is distinct from None."""

    namespaces: tuple[str, ...] = ()
    namespace_selector: Mapping[str, object] | None = None


@dataclass(frozen=True)
class AdmittedPod:
    """The fields of a pod that admission reads.

    requests, limits : pod-level resources, or None if not specified
    deleted_ns       : the deletion timestamp, or None if the pod is not being deleted
    """

    containers: tuple[ContainerResources, ...] = ()
    init_containers: tuple[ContainerResources, ...] = ()
    requests: ResourceList | None = None
    limits: ResourceList | None = None
    overhead: ResourceList = field(default_factory=dict)
    phase: str = ""
    active_deadline_seconds: int | None = None
    priority_class: str = ""
    deleted_ns: int | None = None
    deletion_grace_seconds: int | None = None
    affinity_terms: tuple[AffinityTerm, ...] = ()

    @property
    def has_pod_level_resources(self) -> bool:
        """Whether the pod specifies a supported pod-level request or limit."""
        return any(map(_is_pod_level, [*(self.requests or {}), *(self.limits or {})]))


def pod_requests(pod: AdmittedPod, *, in_place_resize: bool = True) -> dict[str, Amount]:
    """Return the effective requests with overhead; during a resize, the larger of desired and allocated."""

    def container_requests(container: ContainerResources) -> ResourceList:
        if not in_place_resize or container.status_requests is None:
            return container.requests
        return maximum(container.requests, container.status_requests)

    return add(_aggregate(pod, container_requests, pod.requests), pod.overhead)


def pod_limits(pod: AdmittedPod) -> dict[str, Amount]:
    """Return the effective limits. Overhead is added only to limits that are set and nonzero."""
    limits = _aggregate(pod, lambda container: container.limits, pod.limits)
    return {name: amount and amount + pod.overhead.get(name, 0) for name, amount in limits.items()}


def is_best_effort(pod: AdmittedPod) -> bool:
    """Return whether no CPU or memory request or limit is set. Pod-level resources take precedence."""
    if pod.has_pod_level_resources:
        lists = [pod.requests or {}, pod.limits or {}]
    else:
        containers = [*pod.containers, *pod.init_containers]
        lists = [amounts for container in containers for amounts in (container.requests, container.limits)]
    return not any(amounts.get(name, 0) > 0 for amounts in lists for name in ("cpu", "memory"))


def _aggregate(
    pod: AdmittedPod, amounts_of: Callable[[ContainerResources], ResourceList], pod_level: ResourceList | None
) -> dict[str, Amount]:
    """Return the maximum of containers plus sidecars, and each init container plus earlier sidecars."""
    sidecars: dict[str, Amount] = {}
    peak: dict[str, Amount] = {}
    for init in pod.init_containers:
        if init.restart_always:
            sidecars = add(sidecars, amounts_of(init))
        else:
            peak = maximum(peak, add(sidecars, amounts_of(init)))
    total = sidecars
    for container in pod.containers:
        total = add(total, amounts_of(container))
    overrides = {name: amount for name, amount in (pod_level or {}).items() if _is_pod_level(name)}
    return {**maximum(total, peak), **overrides}


def _is_pod_level(resource: str) -> bool:
    return resource in ("cpu", "memory") or resource.startswith("hugepages-")

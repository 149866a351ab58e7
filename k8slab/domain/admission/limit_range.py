"""LimitRange rules: defaults for containers, and bounds for containers, pods and claims.

Based on plugin/pkg/admission/limitranger.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Final

from k8slab.domain.admission.pods import AdmittedPod, ContainerResources, pod_limits, pod_requests
from k8slab.domain.admission.resource_lists import Amount, ResourceList, format_amount
from k8slab.errors import UnknownName

LIMIT_TYPES: Final = ("Container", "Pod", "PersistentVolumeClaim")


@dataclass(frozen=True)
class LimitRangeItem:
    """One entry of spec.limits, with the field names of the Kubernetes API."""

    type: str
    min: ResourceList = field(default_factory=dict)
    max: ResourceList = field(default_factory=dict)
    max_limit_request_ratio: ResourceList = field(default_factory=dict)
    default: ResourceList = field(default_factory=dict)
    default_request: ResourceList = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.type not in LIMIT_TYPES:
            raise UnknownName("type of limit", self.type, LIMIT_TYPES)


def limit_range_defaults(container: ContainerResources, item: LimitRangeItem) -> ContainerResources:
    """Return the container with the item's defaults for its unspecified requests and limits."""
    return replace(
        container,
        requests={**item.default_request, **container.requests},
        limits={**item.default, **container.limits},
    )


def with_defaults(pod: AdmittedPod, items: Sequence[LimitRangeItem]) -> AdmittedPod:
    """Return the pod with the defaults of all Container items applied in order."""

    def apply_defaults(container: ContainerResources) -> ContainerResources:
        for item in items:
            if item.type == "Container":
                container = limit_range_defaults(container, item)
        return container

    return replace(
        pod,
        containers=tuple(apply_defaults(container) for container in pod.containers),
        init_containers=tuple(apply_defaults(container) for container in pod.init_containers),
    )


def violations(pod: AdmittedPod, item: LimitRangeItem) -> list[str]:
    """Return a message for each of the item's bounds that the pod violates. Apply defaults first."""
    if item.type == "Container":
        containers = (*pod.containers, *pod.init_containers)
        return [
            message
            for container in containers
            for message in _bound_violations(container.requests, container.limits, item)
        ]
    if item.type == "Pod":
        # Count only what the containers specify, without pod overhead or amounts allocated by a resize.
        without_overhead = replace(pod, overhead={})
        return list(
            _bound_violations(pod_requests(without_overhead, in_place_resize=False), pod_limits(without_overhead), item)
        )
    return []


def admit_pod(
    pod: AdmittedPod, items: Sequence[LimitRangeItem], operation: str, subresource: str = ""
) -> tuple[AdmittedPod, list[str]]:
    """Return the pod with defaults applied, and its violations. Only pod creation is checked."""
    if operation != "Create" or subresource or pod.deleted_ns is not None:
        return pod, []
    defaulted = with_defaults(pod, items)
    return defaulted, [message for item in items for message in violations(defaulted, item)]


def request_bounds(
    container: ContainerResources, items: Sequence[LimitRangeItem]
) -> tuple[dict[str, Amount], dict[str, Amount]]:
    """Return the minimum and maximum to which the requests of a single-container pod may be changed.

    The container must have its defaults applied. Based on the VPA's pkg/utils/vpa/capping.go, which scales limits in
    proportion to requests: a container at half the maximum limit may double its request. Here limits do not change,
    so the limit-to-request ratio also bounds the request.
    """
    lower: dict[str, Amount] = {}
    upper: dict[str, Amount] = {}
    for item in items:
        if item.type == "PersistentVolumeClaim":
            continue
        for name, amount in item.min.items():
            # Upstream applies a pod-level minimum only to resources that have a limit.
            if item.type == "Container" or name in container.limits:
                lower[name] = max(amount, lower.get(name, 0))
        for name, limit in container.limits.items():
            if name in item.max and limit:
                bound = Fraction(container.requests.get(name, limit)) * item.max[name] / limit
                upper[name] = min(bound, upper.get(name, bound))
            if name in item.max_limit_request_ratio:
                bound = Fraction(limit) / item.max_limit_request_ratio[name]
                lower[name] = max(bound, lower.get(name, 0))
    return lower, upper


def _bound_violations(requests: ResourceList, limits: ResourceList, item: LimitRangeItem) -> Iterator[str]:
    yield from min_violations(requests, limits, item)
    yield from _max_violations(requests, limits, item)
    for name, ratio in item.max_limit_request_ratio.items():
        request, limit = requests.get(name, 0), limits.get(name, 0)
        if request == 0 or limit == 0:
            yield f"no request or no limit of {name}; the maximum limit-to-request ratio is {format_amount(ratio)}"
        elif _ratio_milli(limit, request) > math.ceil(ratio * 1000):
            observed = f"a limit of {format_amount(limit)} {name} to a request of {format_amount(request)}"
            yield f"{observed}; the maximum limit-to-request ratio is {format_amount(ratio)}"


def _ratio_milli(limit: Amount, request: Amount) -> float:
    """Return limit / request in thousandths, rounded as upstream does: 2,007 / 1,000 exceeds 2.007."""
    return math.ceil(limit * 1000) / math.ceil(request * 1000) * 1000


def min_violations(requests: ResourceList, limits: ResourceList, item: LimitRangeItem) -> Iterator[str]:
    for name, lower in item.min.items():
        if name not in requests:
            yield f"no request of {name}; the minimum is {format_amount(lower)}"
        elif requests[name] < lower:
            yield f"a request of {format_amount(requests[name])} {name}; the minimum is {format_amount(lower)}"
        if name in limits and limits[name] < lower:
            yield f"a limit of {format_amount(limits[name])} {name}; the minimum is {format_amount(lower)}"


def _max_violations(requests: ResourceList, limits: ResourceList, item: LimitRangeItem) -> Iterator[str]:
    for name, upper in item.max.items():
        if name not in limits:
            yield f"no limit of {name}; the maximum is {format_amount(upper)}"
        elif limits[name] > upper:
            yield f"a limit of {format_amount(limits[name])} {name}; the maximum is {format_amount(upper)}"
        if name in requests and requests[name] > upper:
            yield f"a request of {format_amount(requests[name])} {name}; the maximum is {format_amount(upper)}"

"""Find the requests and limits that the API server refuses, by the rules in pkg/apis/core/validation/validation.go."""

from typing import Final

from k8slab.datasets.kubernetes.fields import ExactAmounts, Fields
from k8slab.datasets.kubernetes.requests import all_containers, container_total, desired_requests
from k8slab.domain.admission.resource_lists import exceeded
from k8slab.domain.cluster.resources import CPU, MEMORY

# Before this minor version, the API server drops pod-level resources by default, without checking them.
_POD_LEVEL_SINCE: Final = 34
_HUGE_PAGES: Final = "hugepages-"


def invalid_resources(pod: Fields, minor: int) -> str:
    """Return why the API server refuses the requests and limits in a pod spec, or "". `minor` is 0 if unknown."""
    for container in all_containers(pod):
        requests = container.inside("resources").quantities("requests")
        if reason := _invalid_amounts(requests, _limits(container), f"container {container.text('name')}"):
            return reason
    if pod.get("resources") is None or 0 < minor < _POD_LEVEL_SINCE:
        return ""
    return _unsupported_at_pod_level(pod) or _inconsistent_pod_level(pod)


def _limits(owner: Fields) -> ExactAmounts:
    return owner.inside("resources").quantities("limits")


def _invalid_amounts(requests: ExactAmounts, limits: ExactAmounts, owner: str) -> str:
    if too_large := list(exceeded(requests, limits)):
        return f"the {too_large[0]} request of {owner} exceeds its limit"
    for resource, amount in {**limits, **requests}.items():
        is_extended = "/" in resource and "kubernetes.io/" not in resource
        if is_extended and amount.denominator != 1:
            return f"the {resource} of {owner} must be an integer"
        if (is_extended or resource.startswith(_HUGE_PAGES)) and limits.get(resource) != amount:
            return f"the {resource} request of {owner} needs an equal limit"
    return ""


def _unsupported_at_pod_level(pod: Fields) -> str:
    resources = pod.inside("resources")
    if pod.inside("os").text("name") == "windows":
        return "a Windows pod cannot have pod-level resources"
    if resources.get("claims"):
        return "pod-level resources cannot have claims"
    for resource in {**resources.quantities("requests"), **_limits(pod)}:
        if resource not in (CPU, MEMORY) and not resource.startswith(_HUGE_PAGES):
            return f"{resource} cannot be a pod-level resource"
    return ""


def _inconsistent_pod_level(pod: Fields) -> str:
    """Compare the pod-level requests and limits with each other, and with those of the containers."""
    requests = pod.inside("resources").quantities("requests")
    limits = _limits(pod)
    if reason := _invalid_amounts(requests, limits, "the pod"):
        return reason
    of_containers = container_total(pod, desired_requests)
    if too_small := list(exceeded(of_containers, requests)):
        return f"the {too_small[0]} request of the pod is below that of its containers"
    # A missing pod-level request defaults to that of the containers, which must then be within the pod's limit.
    if too_small := list(exceeded(of_containers, limits)):
        return f"the {too_small[0]} limit of the pod is below the request of its containers"
    for container in pod.items("containers"):  # The API server does not check the limits of init containers.
        if too_large := list(exceeded(_limits(container), limits)):
            return f"the {too_large[0]} limit of container {container.text('name')} exceeds that of the pod"
    return ""

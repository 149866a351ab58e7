"""Compute a pod's resource requests as kube-scheduler does, which uses different vectors in different places.

The request is the larger of the sum over running containers (including sidecars) and the peak of the init containers.
Pod-level requests replace it, and the overhead is added. Sums are exact and rounded up once. Before that, the API
server rounds each quantity of a new pod up to a thousandth.
"""

import math
from collections.abc import Callable, Container
from fractions import Fraction
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, ExactAmounts, Fields
from k8slab.datasets.kubernetes.fingerprints import ResultsByContent
from k8slab.domain.cluster.pod_spec import Adjustment
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.cluster.running_requests import RUNNING_LABELS, running_label
from k8slab.errors import InputError
from k8slab.units import amount

type Amounts = dict[str, int]

_LIMIT: Final = 2**63
# From this minor version on, a resized pod holds its largest sum, and not the sum of each container's largest request.
_SEPARATE_SUMS_SINCE: Final = 37
# kube-scheduler's defaults for a container without a request.
_DEFAULT_REQUESTS: Final[ExactAmounts] = {CPU: Fraction(100, 1000), MEMORY: Fraction(200 * 2**20)}
_RUNNING: Final[ResultsByContent[Amounts]] = ResultsByContent()


def pod_request(pod: ApiObject, *, bound: bool, minor: int = 0) -> Amounts:
    """Return a pod's request by resource, in exact integers.

    bound : also count the resources that the kubelet reports, which differ during an in-place resize
    minor : the minor version of Kubernetes, or 0 if it is unknown
    """
    return _rounded(pod, pod_total(pod, reported=bound, minor=minor)) | {PODS: 1}


def running_labels(pod: ApiObject, reserved: Amounts) -> dict[str, str]:
    """Return the labels for the running requests of a pod that reserves other amounts; see `running_requests`."""
    if not (pod.spec.get("initContainers") or pod.spec.get("overhead")) or _pod_level(pod):
        return {}
    running = running_request(pod)
    labels: dict[str, str] = {}
    for resource in RUNNING_LABELS:
        if running.get(resource, 0) < reserved.get(resource, 0):
            labels |= running_label(resource, running.get(resource, 0), reserved[resource])
    return labels


def running_request(pod: ApiObject) -> Amounts:
    """Return the requests by which an HPA divides a pod's usage. They are those of the spec, also during a resize.

    As in the HPA's calculateRequests, a pod with pod-level requests counts with all that it reserves.
    """
    if _pod_level(pod):
        return pod_request(pod, bound=False)
    inputs = container_fields(pod, "resources", "restartPolicy"), pod.has_uid
    return _RUNNING.get(inputs, lambda: _running_request(pod))


def _running_request(pod: ApiObject) -> Amounts:
    total: ExactAmounts = {}
    for container in running_containers(pod.spec):
        _add(total, effective_requests(container.inside("resources")))
    return _rounded(pod, total)


def pod_adjustments(pod: ApiObject, request: Amounts, minor: int = 0) -> tuple[Adjustment, ...]:
    """Return, by resource, how kube-scheduler's other request vectors of a pod differ from `request`.

    held    : what the pod occupies on its node, including the resources that the kubelet reports
    nonzero : the same with default CPU and memory requests, which is how scores count a bound pod
    scored  : the spec with these defaults, which is how scores count the pod that is being placed
    """
    held = pod_total(pod, reported=True, minor=minor)
    # A quirk of v1.34: this one vector ignores pod-level resources.
    scored = _rounded(pod, pod_total(pod, defaults=_DEFAULT_REQUESTS, pod_level=False))
    # With pod-level requests, a default applies only to resources that neither the pod nor a container requests.
    unrequested = {resource: default for resource, default in _DEFAULT_REQUESTS.items() if resource not in held}
    defaults = unrequested if _pod_level(pod) else _DEFAULT_REQUESTS
    nonzero = _rounded(pod, pod_total(pod, reported=True, defaults=defaults, minor=minor))
    held_amounts = _rounded(pod, held)
    adjusted = []
    for resource in sorted({*request, *held_amounts, *scored} - {PODS}):
        base = request.get(resource, 0)
        adjustment = Adjustment(
            resource,
            held=held_amounts.get(resource, 0) - base,
            nonzero=nonzero.get(resource, 0) - base if resource in _DEFAULT_REQUESTS else 0,
            scored=scored.get(resource, 0) - base,
        )
        if adjustment != Adjustment(resource):
            adjusted.append(adjustment)
    return tuple(adjusted)


def default_adjustments(named: Container[str]) -> tuple[Adjustment, ...]:
    """Return the adjustments of a single-container pod that requests only the named resources."""
    missing = {name: amount(name, default) for name, default in _DEFAULT_REQUESTS.items() if name not in named}
    return tuple(Adjustment(name, nonzero=missing[name], scored=missing[name]) for name in sorted(missing))


def pod_total(
    pod: ApiObject,
    *,
    reported: bool = False,
    defaults: ExactAmounts | None = None,
    pod_level: bool = True,
    minor: int = 0,
) -> ExactAmounts:
    """Return a pod's exact request vector.

    reported : include the resources that the kubelet reports
    defaults : the request of a container for a resource that it does not specify
    pod_level : let pod-level requests replace those of the containers
    minor : the minor version of Kubernetes, by whose rule the reported resources count
    """
    infeasible = reported and resize_is_infeasible(pod)
    if not reported:
        total = container_total(pod.spec, desired_requests, defaults)
    elif minor >= _SEPARATE_SUMS_SINCE:
        total = _largest_sum(pod, infeasible, defaults)
    else:
        total = _sum_of_largest(pod, infeasible, defaults)
    if pod_level:
        requests = _pod_level(pod, total)
        # Only API servers that can resize pod-level resources in place store this status.
        if requests and reported and pod.status.get("resources") is not None:
            requests = {} if infeasible else requests
            _update_max(requests, pod.status.inside("resources").quantities("requests"))
            _update_max(requests, pod.status.quantities("allocatedResources"))
        total |= _for_pod_level(requests)
    _add(total, as_stored(pod, pod.spec.quantities("overhead")))
    return total


def container_total(
    spec: Fields, amounts_of: Callable[[Fields], ExactAmounts], defaults: ExactAmounts | None = None
) -> ExactAmounts:
    """Return the most that the containers of a pod spec have at one time. `defaults` fill in what one lacks."""

    def with_defaults(container: Fields) -> ExactAmounts:
        return {**(defaults or {}), **amounts_of(container)}

    total: ExactAmounts = {}
    for container in spec.items("containers"):
        _add(total, with_defaults(container))
    sidecars: ExactAmounts = {}
    peak: ExactAmounts = {}
    for container in spec.items("initContainers"):
        amounts = with_defaults(container)
        if is_sidecar(container):  # keeps running alongside all later containers
            _add(total, amounts)
            _add(sidecars, amounts)
            while_starting = sidecars
        else:
            # An ordinary init container runs alongside the sidecars that started before it.
            while_starting = amounts
            _add(while_starting, sidecars)
        _update_max(peak, while_starting)
    _update_max(total, peak)
    return total


def is_tracked_resource(resource: str) -> bool:
    """Return whether kube-scheduler tracks a resource of this name."""
    return (
        resource in (CPU, MEMORY, PODS, "ephemeral-storage")
        or resource.startswith(("hugepages-", "attachable-volumes-"))
        or "kubernetes.io/" in resource
        or ("/" in resource and not resource.startswith("requests."))
    )


def integer_amount(owner: ApiObject, resource: str, exact: Fraction) -> int:
    """Convert an exact amount to an integer, rounding up."""
    number = amount(resource, exact)
    if number >= _LIMIT:
        raise InputError(f"{owner}: {number:,} of {resource}; expected less than 2^63")
    return number


def container_fields(pod: ApiObject, *names: str) -> list[list[list[Any]]]:
    """Return the raw values of some fields of each container, and of each init container."""
    return [pod.spec.values_of_items(key, names) for key in ("containers", "initContainers")]


def is_sidecar(container: Fields) -> bool:
    """Return whether an init container is a sidecar."""
    return container.text("restartPolicy") == "Always"


def all_containers(spec: Fields) -> list[Fields]:
    """Return the init containers of a pod spec, which include its sidecars, and then the other containers."""
    return [*spec.items("initContainers"), *spec.items("containers")]


def running_containers(spec: Fields) -> list[Fields]:
    """Return the containers of a pod spec that run for as long as the pod does, with the sidecars last."""
    return [*spec.items("containers"), *filter(is_sidecar, spec.items("initContainers"))]


def resize_is_infeasible(pod: ApiObject) -> bool:
    """Return whether the kubelet reports the pod's resize as infeasible."""
    pending = pod.status.first_of_type("conditions", "PodResizePending")
    return pending is not None and pending.text("reason") == "Infeasible"


def desired_requests(container: Fields) -> ExactAmounts:
    """Return the requests in the spec of a container."""
    return effective_requests(container.inside("resources"))


def _sum_of_largest(pod: ApiObject, infeasible: bool, defaults: ExactAmounts | None) -> ExactAmounts:
    """Add up the largest of each container's desired, allocated and running requests, as up to Kubernetes 1.36."""
    statuses = _statuses(pod)
    for container in pod.spec.items("initContainers"):
        if not is_sidecar(container):
            statuses.pop(container.text("name"), None)

    def largest(container: Fields) -> ExactAmounts:
        requests = desired_requests(container)
        status = statuses.get(container.text("name"))
        if status is not None and status.get("resources") is not None:
            requests = {} if infeasible else requests
            _update_max(requests, status.inside("resources").quantities("requests"))
            _update_max(requests, status.quantities("allocatedResources"))
        return requests

    return container_total(pod.spec, largest, defaults)


def _largest_sum(pod: ApiObject, infeasible: bool, defaults: ExactAmounts | None) -> ExactAmounts:
    """Return the largest of the sums of desired, allocated and running requests, as from Kubernetes 1.37.

    The source is AggregateContainerRequests in k8s.io/component-helpers/resource/helpers.go.
    """
    statuses = _statuses(pod)

    def allocated(container: Fields) -> ExactAmounts:
        status = statuses.get(container.text("name"))
        if status is not None and status.get("allocatedResources"):
            return status.quantities("allocatedResources")
        return {} if infeasible else desired_requests(container)

    def running(container: Fields) -> ExactAmounts:
        status = statuses.get(container.text("name"))
        requests = {} if status is None else status.inside("resources").quantities("requests")
        return requests or allocated(container)

    sums = [pod.status.quantities("allocatedResources"), pod.status.inside("resources").quantities("requests")]
    if not all(sums):  # Only a kubelet that can resize pod-level resources reports these sums itself.
        sums = [container_total(pod.spec, amounts_of, defaults) for amounts_of in (allocated, running)]
    largest = {} if infeasible else container_total(pod.spec, desired_requests, defaults)
    for amounts in sums:
        _update_max(largest, amounts)
    return largest


def _statuses(pod: ApiObject) -> dict[str, Fields]:
    """Return the status of each container, by name."""
    statuses = pod.status.items("containerStatuses") + pod.status.items("initContainerStatuses")
    return {status.text("name"): status for status in statuses}


def effective_requests(resources: Fields, excluded: Container[str] = ()) -> ExactAmounts:
    """Return the requests, defaulting a missing request to its limit as the API server does.

    excluded : the resources whose limits are not used as defaults
    """
    requests = resources.quantities("requests")
    limits = resources.inside("limits")
    requests |= {
        name: limits.quantity(name) for name in limits.content if name not in requests and name not in excluded
    }
    return as_stored(resources.owner, requests)


def as_stored(pod: ApiObject, amounts: ExactAmounts) -> ExactAmounts:
    """Round each quantity up to a thousandth, unless an API server has already stored the pod."""
    if pod.has_uid:
        return amounts
    # A fraction is a whole number of thousandths if its denominator divides 1000.
    return {
        name: Fraction(math.ceil(value * 1000), 1000) if 1000 % value.denominator else value
        for name, value in amounts.items()
    }


def _pod_level(pod: ApiObject, containers: Container[str] = ()) -> ExactAmounts:
    """Return the pod-level requests.

    containers : the resources that the containers request. For CPU and memory among them, a missing pod-level request
                 does not default to the pod's limit
    """
    requests = effective_requests(pod.spec.inside("resources"), {name for name in (CPU, MEMORY) if name in containers})
    return _for_pod_level(requests)


def _for_pod_level(requests: ExactAmounts) -> ExactAmounts:
    """Keep only the resources that can be set at the pod level."""
    return {name: value for name, value in requests.items() if name in (CPU, MEMORY) or name.startswith("hugepages-")}


def _rounded(pod: ApiObject, exact: ExactAmounts) -> Amounts:
    return {
        resource: integer_amount(pod, resource, value)
        for resource, value in exact.items()
        if is_tracked_resource(resource)
    }


def _add(total: ExactAmounts, more: ExactAmounts) -> None:
    for resource, value in more.items():
        total[resource] = total.get(resource, Fraction(0)) + value


def _update_max(total: ExactAmounts, other: ExactAmounts) -> None:
    for resource, value in other.items():
        total[resource] = max(total.get(resource, value), value)

"""Give new pods the requests that admission would: a VerticalPodAutoscaler's, or the requests of the running pods."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, ExactAmounts, Fields
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.simulation.adoption.recommendation_bounds import Bounds, Size, within_container_range, within_pod_range

CONTAINER_LISTS: Final = ("containers", "initContainers")
_STATUS_LISTS: Final = ("containerStatuses", "initContainerStatuses")
_RESIZE_CONDITIONS: Final = ("PodResizePending", "PodResizeInProgress")
_RESIZED: Final = (CPU, MEMORY)
# The admission controller of the VerticalPodAutoscaler sets this annotation on the pods that it changes.
_VPA_ANNOTATION: Final = "vpaUpdates"


def only_recommends(autoscaler: ApiObject) -> bool:
    """Return whether a VerticalPodAutoscaler leaves pods alone."""
    return _is_off(autoscaler.spec.inside("updatePolicy").get("updateMode"))


def _is_off(mode: object) -> bool:
    return mode == "Off" or mode is False  # YAML 1.1 reads an unquoted Off as false.


def with_recommendation(pod: ApiObject, autoscaler: ApiObject, ranges: Sequence[LimitRangeItem] = ()) -> ApiObject:
    """Return a pod with the requests that a VerticalPodAutoscaler recommends; the same pod without a recommendation.

    ranges : the entries of the LimitRanges in the pod's namespace
    """
    if only_recommends(autoscaler):
        return pod
    status = (autoscaler.previous or autoscaler).status
    recommendations = status.inside("recommendation").items("containerRecommendations")
    targets = {item.text("containerName"): item.quantities("target") for item in recommendations}
    listed = autoscaler.spec.inside("resourcePolicy").items("containerPolicies")
    by_name = {item.text("containerName"): item for item in listed}
    containers = {item.text("name"): item.inside("resources") for item in pod.spec.items("containers")}
    policies = {name: by_name.get(name) or by_name.get("*") or Fields(autoscaler, {}, "") for name in containers}

    # For each resource, bound the recommendations by the pod's range, the container's range and the policy, in order.
    requests: dict[str, ExactAmounts] = {}
    for resource in (CPU, MEMORY):
        wanted = {
            name: targets[name][resource]
            for name, policy in policies.items()
            if resource in targets.get(name, ()) and _controls(policy, resource)
        }
        if not wanted:
            continue
        sizes = {name: _size(resources, resource, ranges) for name, resources in containers.items()}
        wanted = within_pod_range(wanted, sizes, Bounds.of_limit_ranges(ranges, "Pod", resource), resource)
        for name, target in wanted.items():
            bounds = Bounds.of_limit_ranges(ranges, "Container", resource)
            amount = within_container_range(target, sizes[name], bounds, resource)
            requests.setdefault(name, {})[resource] = Bounds.of_policy(policies[name], resource).clamp(amount)
    resources = {name: _recommended(containers[name], amounts, policies[name]) for name, amounts in requests.items()}
    return _with_resources(pod, resources)


def _controls(policy: Fields, resource: str) -> bool:
    if _is_off(policy.get("mode")):
        return False
    return policy.get("controlledResources") is None or resource in policy.texts("controlledResources")


def _size(resources: Fields, resource: str, ranges: Sequence[LimitRangeItem]) -> Size:
    """Return a container's amounts. A pod that is older than a LimitRange lacks the range's default limit."""
    defaults = (item.default[resource] for item in ranges if item.type == "Container" and resource in item.default)
    limit = resources.quantities("limits").get(resource) or next(defaults, 0)
    return Size(effective_requests(resources).get(resource, Fraction()), Fraction(limit))


def _recommended(resources: Fields, target: ExactAmounts, policy: Fields) -> dict[str, Any]:
    """Return a container's resources with the target requests.

    A limit keeps its ratio to the request. If the policy controls only requests, the limit caps the request instead.
    """
    requests = effective_requests(resources)
    limits = resources.quantities("limits")
    for resource, amount in target.items():
        if resource in limits and policy.text("controlledValues") == "RequestsOnly":
            amount = min(amount, limits[resource])
        elif resource in limits:
            limits[resource] = Size(requests[resource], limits[resource]).limit_for(amount)
        requests[resource] = amount
    return {"requests": requests, "limits": limits}


def before_resize(pod: ApiObject, template: ApiObject | None) -> ApiObject:
    """Return a pod with the CPU and memory that it had before an unfinished resize, or the same pod without one.

    The status has these amounts. Where it lacks them, those of the pod's template apply.
    """
    conditions = (pod.status.first_of_type("conditions", kind) for kind in _RESIZE_CONDITIONS)
    # Before version 1.33, Kubernetes has the field status.resize in place of the conditions.
    if not (pod.status.get("resize") or any(item and item.text("status") != "False" for item in conditions)):
        return pod
    statuses = {item.text("name"): item for key in _STATUS_LISTS for item in pod.status.items(key)}
    in_template = containers_by_name(template) if template is not None else {}
    resources = {
        name: _granted(container, statuses.get(name), in_template.get(name, container))
        for name, container in containers_by_name(pod).items()
    }
    if pod.spec.get("resources"):
        shared = _granted(pod.spec, pod.status, (template or pod).spec)
        pod = replace(pod, content={**pod.content, "spec": {**pod.spec.content, "resources": shared}})
    return _with_resources(pod, resources)


def _granted(asked: Fields, status: Fields | None, in_template: Fields) -> dict[str, Any]:
    """Return the resources of a container or of a whole pod, given its spec, its status and its template."""
    has_report = status is not None and status.get("resources") is not None
    source = status if status is not None and has_report else in_template
    resources = {}
    for kind in ("requests", "limits"):
        amounts = source.inside("resources", kind).content
        if kind == "requests" and status is not None and not has_report:
            amounts = status.inside("allocatedResources").content or amounts
        in_spec = asked.inside("resources", kind).content
        others = {name: value for name, value in in_spec.items() if name not in _RESIZED}
        resources[kind] = others | {name: amounts[name] for name in _RESIZED if name in amounts}
    return resources


class _ContainerVersions(NamedTuple):
    """The same container in three places.

    new     : in the template of new pods
    old     : in the template from which a running pod was created
    running : in that running pod, after admission
    """

    new: Fields
    old: Fields
    running: Fields


def with_running_requests(template: ApiObject, running: ApiObject, earlier: ApiObject, has_defaults: bool) -> ApiObject:
    """Return a template with the requests that admission gave to a running pod, or the same template if it gave none.

    template     : the template of new pods
    running      : the running pod
    earlier      : the template from which the running pod was created
    has_defaults : a LimitRange fills in the requests that a template lacks, and may have changed since the pod started
    """
    # If a VerticalPodAutoscaler has changed the pod, a request that its template lacks need not be a default.
    ignores_added = has_defaults and not running.metadata.inside("annotations").get(_VPA_ANNOTATION)
    running_containers = containers_by_name(running)
    old_containers = containers_by_name(earlier)
    resources = {}
    for name, container in containers_by_name(template).items():
        if name in running_containers and name in old_containers:
            versions = _ContainerVersions(new=container, old=old_containers[name], running=running_containers[name])
            changed = _mutated(versions, ignores_added)
            if changed is not None:
                resources[name] = changed
    return _with_resources(template, resources)


def _mutated(container: _ContainerVersions, ignores_added: bool) -> dict[str, Any] | None:
    """Return the resources of a new container, or None if the resources in its template apply.

    ignores_added : whether a request that the old template lacks counts as the default of a LimitRange
    """
    if container.running.get("resources") == container.old.get("resources"):
        return None
    new_requests = effective_requests(container.new.inside("resources"))
    old_requests = effective_requests(container.old.inside("resources"))
    has_same_image = container.running.text("image") == container.old.text("image")
    requests = dict(new_requests)
    limits = container.new.inside("resources").quantities("limits")
    for resource, running_request in effective_requests(container.running.inside("resources")).items():
        old_request = old_requests.get(resource)
        if old_request is None and ignores_added:
            continue
        if _is_inherited(running_request, old_request, new_requests.get(resource), has_same_image):
            # The new container takes both the request and the limit of the running one, which may have no limit.
            requests[resource] = running_request
            limits.pop(resource, None)
            running_limit = container.running.inside("resources").quantities("limits").get(resource)
            if running_limit is not None:
                limits[resource] = running_limit
    return None if requests == new_requests else {"requests": requests, "limits": limits}


def _is_inherited(running: Fraction, old: Fraction | None, new: Fraction | None, has_same_image: bool) -> bool:
    """Return whether a new container gets the running container's request. None means that a template has no request.

    has_same_image : whether the running container has the image of the old template
    """
    if running == old:
        return False  # Admission has not changed the request.
    if new == old and has_same_image:
        return True  # Admission gets the same request again, so it is assumed to make the same change.
    # The request was edited, or the other image suggests that the pod comes from an even older template. What admission
    # will do is unknown, so the larger request is the safe one.
    return old is not None and running > (new or 0)


def containers_by_name(pod: ApiObject) -> dict[str, Fields]:
    """Return the containers and the init containers of a pod."""
    return {container.text("name"): container for key in CONTAINER_LISTS for container in pod.spec.items(key)}


def _with_resources(pod: ApiObject, resources: Mapping[str, Mapping[str, Any]]) -> ApiObject:
    """Replace the requests and limits of the containers with these names."""
    if not resources:
        return pod
    spec = dict(pod.spec.content)
    for key in CONTAINER_LISTS:
        spec[key] = []
        for container in pod.spec.items(key):
            current = container.inside("resources").content
            spec[key].append(
                {**container.content, "resources": {**current, **resources.get(container.text("name"), {})}}
            )
    return replace(pod, content={**pod.content, "spec": spec})

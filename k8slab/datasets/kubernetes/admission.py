"""Apply the Priority, RuntimeClass and LimitRanger admission plugins to pods.

The defaults that need no other object (requests from limits, rounding, hostNetwork ports) are
applied where the field is read, in `requests` and `pods`.

A pod that has a uid has been stored by an API server, and so has passed admission already. Each plugin's method returns
the fields of the pod's spec that the plugin would set.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from fractions import Fraction
from math import ceil
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields, once_per_object
from k8slab.datasets.kubernetes.fingerprints import ResultsByContent
from k8slab.datasets.kubernetes.pod_groups import names_gang_settings, with_gang_labels
from k8slab.datasets.kubernetes.requests import (
    as_stored,
    container_fields,
    effective_requests,
    integer_amount,
    is_sidecar,
)
from k8slab.datasets.kubernetes.tiny_amounts import report_tiny_requests
from k8slab.domain.admission.limit_range import LIMIT_TYPES, LimitRangeItem, admit_pod
from k8slab.domain.admission.pods import AdmittedPod, ContainerResources, pod_limits
from k8slab.domain.admission.resource_lists import Amount, exceeded
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.limits import MAX_INT32, MIN_INT32

_DEFAULT_PRIORITY: Final = {"priority": 0, "preemptionPolicy": "PreemptLowerPriority"}
# The results of `limits_of` and of the LimitRanges, shared by all pods with equal resource fields.
_LIMITS: Final[ResultsByContent[tuple[tuple[str, int], ...]]] = ResultsByContent()
_DEFAULTED: Final[ResultsByContent[_Defaulted]] = ResultsByContent()


class _Rejected(Exception):
    """The API server would not create the pod. The message is the reason."""


class _Defaulted(NamedTuple):
    """The result of applying the LimitRanges to a pod.

    containers      : the `resources` field of each container, with the defaults
    init_containers : the same for each init container
    problems        : the reasons to reject the pod
    """

    containers: list[dict[str, Any]]
    init_containers: list[dict[str, Any]]
    problems: list[str]


def _complete_pods(pods: list[ApiObject]) -> set[ApiObject]:
    """Return the stored pods for which only a default PriorityClass or a DeviceClass could add anything."""
    stored = [pod for pod in pods if pod.has_uid and not names_gang_settings(pod)]
    return {pod for pod in stored if pod.spec.get("priority") is not None or not pod.spec.text("priorityClassName")}


def _with_priority(pods: list[ApiObject]) -> set[ApiObject]:
    return {pod for pod in pods if pod.spec.get("priority") is not None}


def _limits_by_namespace(ranges: list[ApiObject]) -> tuple[dict[str, list[LimitRangeItem]], dict[str, list[Any]]]:
    """Return the entries of the LimitRanges, parsed and as written."""
    parsed: dict[str, list[LimitRangeItem]] = {}
    written: dict[str, list[Any]] = {}
    for entry in ranges:
        written.setdefault(entry.namespace, []).append(entry.spec.get("limits"))
        parsed.setdefault(entry.namespace, []).extend(map(_limit_item, entry.spec.items("limits")))
    return parsed, written


class Admission:
    """The admission rules that a set of objects defines."""

    def __init__(self, dump: Dump) -> None:
        self._dump = dump
        self._priorities = _priority_classes(dump)
        self._extended = ExtendedResources(dump)
        self._quota_namespaces = {quota.namespace for quota in dump.of("ResourceQuota")}
        self._limits, self._written_limits = dump.summary("LimitRange", _limits_by_namespace)

    def admit(self, pods: list[ApiObject]) -> Iterator[ApiObject]:
        """Yield the pods with their defaults and gang labels. Rejected pods are reported and left out."""
        # The pods to which admission can add nothing.
        complete = set() if self._extended.has_classes else self._dump.summary("Pod", _complete_pods)
        if self._priorities.get(""):  # The global default PriorityClass applies to the pods without a priority.
            complete = complete & self._dump.summary("Pod", _with_priority)
        for given in pods:
            if given in complete:
                yield given
                continue
            pod = with_gang_labels(given, self._dump)
            changes = self._priority(pod) | self._extended.spec_changes(pod)
            try:
                if not pod.has_uid:
                    changes = changes | self._runtime_class(pod)
                # A LimitRange does not affect pods that already exist.
                if not pod.is_live:
                    changes = changes | self._limit_ranges(pod)
                    report_tiny_requests(pod, self._dump.report)
                    if pod.namespace in self._quota_namespaces:
                        self._dump.report.add("quota", pod.namespace, pod.count)
            except _Rejected as reason:
                self._dump.report.add("rejected", f"{pod.title} ({reason})", pod.count)
                continue
            yield replace(pod, content={**pod.content, "spec": {**pod.spec.content, **changes}}) if changes else pod

    def rejection(self, pod: ApiObject) -> str:
        """Return why the API server would reject a new pod, or ""."""
        try:
            self._runtime_class(pod)
            self._defaulted(pod)
        except _Rejected as reason:
            return str(reason)
        return ""

    def preset_conflict(self, pod: ApiObject) -> str:
        """Return which field of a new pod differs from what the Priority or RuntimeClass plugin computes, or "".

        The API server rejects such a pod. `admit` does not, so that hand-written inputs need no classes. A class that
        is not in the dump is assumed to match.
        """
        computed = self._priorities.get(pod.spec.text("priorityClassName"))
        if computed is not None or not pod.spec.text("priorityClassName"):
            for field, expected in (_DEFAULT_PRIORITY | (computed or {})).items():
                if pod.spec.get(field) not in (None, expected):
                    return f"{field} is {pod.spec.get(field)}, but its priorityClassName gives {expected}"
        overhead = pod.spec.quantities("overhead")
        name = pod.spec.text("runtimeClassName")
        if overhead and not name:
            return "overhead is set without a runtimeClassName"
        runtime = self._dump.get("RuntimeClass", name) if overhead else None
        if runtime is not None and runtime.root.inside("overhead").quantities("podFixed") != overhead:
            return f"overhead differs from that of RuntimeClass {name}"
        return ""

    def has_limit_ranges(self, namespace: str) -> bool:
        """Return whether a namespace has a LimitRange."""
        return namespace in self._limits

    def limit_ranges(self, namespace: str) -> list[LimitRangeItem]:
        """Return the entries of the LimitRanges in a namespace."""
        return self._limits.get(namespace, [])

    def _priority(self, pod: ApiObject) -> dict[str, Any]:
        if pod.spec.get("priority") is not None:
            return {}
        name = pod.spec.text("priorityClassName")
        if name and name not in self._priorities:
            self._dump.report.add("missing-class", f"PriorityClass {name}", pod.count)
        return self._priorities.get(name, {})

    def _runtime_class(self, pod: ApiObject) -> dict[str, Any]:
        name = pod.spec.text("runtimeClassName")
        if not name:
            return {}
        runtime = self._dump.get("RuntimeClass", name)
        if runtime is None:
            self._dump.report.add("missing-class", f"RuntimeClass {name}", pod.count)
            return {}
        scheduling = runtime.root.inside("scheduling")
        existing = pod.spec.pairs("nodeSelector") or {}
        added = scheduling.pairs("nodeSelector") or {}
        has_conflict = any(key in existing and existing[key] != value for key, value in added.items())
        if has_conflict and not pod.is_live:
            raise _Rejected(f"its nodeSelector conflicts with RuntimeClass {name}")
        tolerations = [entry.content for entry in pod.spec.items("tolerations")]
        tolerations += [entry.content for entry in scheduling.items("tolerations") if entry.content not in tolerations]
        overhead = pod.spec.get("overhead") or runtime.root.inside("overhead").quantities("podFixed")
        return {"nodeSelector": added | existing, "tolerations": tolerations, "overhead": overhead}

    def _limit_ranges(self, pod: ApiObject) -> dict[str, Any]:
        admitted = self._defaulted(pod)
        if admitted is None:
            return {}
        return {
            "containers": list(map(_with_resources, pod.spec.items("containers"), admitted.containers, strict=False)),
            "initContainers": list(
                map(_with_resources, pod.spec.items("initContainers"), admitted.init_containers, strict=False)
            ),
        }

    def _defaulted(self, pod: ApiObject) -> _Defaulted | None:
        """Apply the LimitRanges of a pod's namespace, or return None if it has none.

        Raises _Rejected if the pod violates a LimitRange.
        """
        items = self._limits.get(pod.namespace)
        if not items:
            return None
        inputs = self._written_limits[pod.namespace], _resource_fields(pod)
        defaulted = _DEFAULTED.get(inputs, lambda: _with_limit_ranges(pod, items))
        if defaulted.problems:
            raise _Rejected(f"LimitRange: {defaulted.problems[0]}")
        return defaulted


def admitted_pod(pod: ApiObject) -> AdmittedPod:
    """Return the resources of a pod as it states them."""
    pod_level = pod.spec.inside("resources")
    return AdmittedPod(
        containers=tuple(map(_resources, pod.spec.items("containers"))),
        init_containers=tuple(map(_resources, pod.spec.items("initContainers"))),
        requests=pod_level.quantities("requests"),
        limits=pod_level.quantities("limits"),
        overhead=pod.spec.quantities("overhead"),
        active_deadline_seconds=pod.spec.get("activeDeadlineSeconds"),
    )


def _with_limit_ranges(pod: ApiObject, items: list[LimitRangeItem]) -> _Defaulted:
    admitted, problems = admit_pod(replace(admitted_pod(pod), overhead={}), items, "Create")
    for entry in (*admitted.containers, *admitted.init_containers):
        problems += [f"the {name} request exceeds its limit" for name in exceeded(entry.requests, entry.limits)]
    containers = list(map(_as_field, admitted.containers))
    return _Defaulted(containers, list(map(_as_field, admitted.init_containers)), problems)


def _as_field(resources: ContainerResources) -> dict[str, Any]:
    return {"requests": _as_written(resources.requests), "limits": _as_written(resources.limits)}


def _as_written(amounts: Mapping[str, Amount]) -> dict[str, str | Amount]:
    """Return whole thousandths as text, which is faster to fingerprint and to read than a fraction."""
    # An amount with a remainder is not a whole number of thousandths, and stays a fraction.
    return {name: value if value * 1000 % 1 else f"{value * 1000}m" for name, value in amounts.items()}


def _resource_fields(pod: ApiObject) -> tuple[Any, ...]:
    """Return the raw fields that determine a pod's requests and limits."""
    containers = container_fields(pod, "resources", "restartPolicy")
    return containers, pod.spec.get("resources"), pod.spec.get("overhead"), pod.has_uid


@once_per_object
def limits_of(pod: ApiObject) -> tuple[tuple[str, int], ...]:
    """Return the total limits of a pod as (resource, amount) pairs, which is what quotas count."""
    return _LIMITS.get(_resource_fields(pod), lambda: _total_limits(pod))


def _total_limits(pod: ApiObject) -> tuple[tuple[str, int], ...]:
    limits = sorted(pod_limits(admitted_pod(pod)).items())
    return tuple((name, integer_amount(pod, name, Fraction(value))) for name, value in limits)


@once_per_object
def running_limits(pod: ApiObject) -> tuple[tuple[str, int], ...]:
    """Return the limits of the `capped_resources` once the init containers have ended."""
    if not (capped := capped_resources(pod)):
        return ()
    sidecars = tuple(map(_resources, filter(is_sidecar, pod.spec.items("initContainers"))))
    limits = pod_limits(replace(admitted_pod(pod), init_containers=sidecars))
    # A limit can exceed the largest amount that a request may have.
    return tuple((name, ceil(limits[name] * (1000 if name == CPU else 1))) for name in capped if name in limits)


def capped_resources(pod: ApiObject) -> tuple[str, ...]:
    """Return which of CPU and memory have a pod-level limit, or a limit in every running container."""
    containers = [*pod.spec.items("containers"), *filter(is_sidecar, pod.spec.items("initContainers"))]
    pod_level = pod.spec.inside("resources").quantities("limits")
    by_container = [container.inside("resources").quantities("limits") for container in containers]
    return tuple(
        name for name in (CPU, MEMORY) if pod_level.get(name) or all(limits.get(name) for limits in by_container)
    )


def _priority_classes(dump: Dump) -> dict[str, dict[str, Any]]:
    """Return the pod fields that each class sets. The name "" is the global default."""
    classes: dict[str, dict[str, Any]] = {name: {"priority": value} for name, value in SYSTEM_CLASSES.items()}
    defaults = []
    for entry in dump.of("PriorityClass"):
        value = entry.root.integer("value", MIN_INT32, MAX_INT32, 0)
        policy = entry.root.text("preemptionPolicy")
        classes[entry.name] = {"priority": value, **({"preemptionPolicy": policy} if policy else {})}
        if entry.root.get("globalDefault"):
            defaults.append(classes[entry.name])
    if defaults:
        # As in Kubernetes, the lowest of several global defaults applies.
        classes[""] = min(defaults, key=lambda fields: fields["priority"])
    return classes


def _limit_item(item: Fields) -> LimitRangeItem:
    """Read one LimitRange entry. `default` falls back to `max`, and `defaultRequest` to `default`, then `min`."""
    minimum = item.quantities("min")
    maximum = item.quantities("max")
    default = maximum | item.quantities("default")
    # A qualified type, such as openshift.io/Image, is valid but does not concern pods.
    if "/" in item.text("type"):
        return LimitRangeItem("Container")
    return LimitRangeItem(
        type=item.choice("type", LIMIT_TYPES),
        min=minimum,
        max=maximum,
        max_limit_request_ratio=item.quantities("maxLimitRequestRatio"),
        default=default,
        default_request=minimum | default | item.quantities("defaultRequest"),
    )


def _resources(container: Fields) -> ContainerResources:
    resources = container.inside("resources")
    return ContainerResources(
        name=container.text("name"),
        requests=effective_requests(resources),
        limits=as_stored(container.owner, resources.quantities("limits")),
        restart_always=is_sidecar(container),
    )


def _with_resources(container: Fields, resources: dict[str, Any]) -> dict[str, Any]:
    return {**container.content, "resources": resources}

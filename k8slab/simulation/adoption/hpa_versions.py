"""Convert HorizontalPodAutoscalers of autoscaling/v1 and v2beta1 to the fields of autoscaling/v2."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.limits import MAX_INT32

# Metric type -> the field that describes the metric.
SOURCES: Final = {
    "Resource": "resource",
    "ContainerResource": "containerResource",
    "Pods": "pods",
    "Object": "object",
    "External": "external",
}
# The earlier versions keep what they have no fields for in annotations with this prefix.
_PREFIX: Final = "autoscaling.alpha.kubernetes.io/"
# The amounts of a metric in order of precedence, with their target types.
_AMOUNTS: Final = {"AverageUtilization": "Utilization", "AverageValue": "AverageValue", "Value": "Value"}


def as_version_2(hpa: ApiObject) -> ApiObject:
    """Return the object, and the one that it is applied over, with the further fields of autoscaling/v2."""
    spec = {**hpa.spec.content, "metrics": _metrics(hpa.spec, "metrics", "metrics", "target")}
    current = _metrics(hpa.status, "currentMetrics", "current-metrics", "current")
    status = {**hpa.status.content, "currentMetrics": current}
    if status.get("conditions") is None:
        status["conditions"] = _annotation(hpa, "conditions").get("conditions")
    spec.pop("targetCPUUtilizationPercentage", None)
    status.pop("currentCPUUtilizationPercentage", None)
    if spec.get("behavior") is None:
        spec["behavior"] = _with_json_names(_annotation(hpa, "behavior").get("behavior"))
    previous = hpa.previous and as_version_2(hpa.previous)
    return replace(hpa, content={**hpa.content, "spec": spec, "status": status}, previous=previous)


def _annotation(hpa: ApiObject, name: str) -> Fields:
    """Return an object whose only field, `name`, is the parsed annotation."""
    annotations = hpa.metadata.inside("annotations")
    text = annotations.text(_PREFIX + name)
    try:
        return Fields(hpa, {name: json.loads(text or "null")}, annotations.path)
    except ValueError:
        annotations.fail(_PREFIX + name, text, "JSON")


def _metrics(part: Fields, key: str, annotation: str, role: str) -> list[Mapping[str, Any]]:
    """Return the metrics of a spec, whose `role` is "target", or of a status, whose `role` is "current"."""
    if entries := part.items(key):
        return [_converted(entry, role) for entry in entries]
    metrics = [_converted(entry, role) for entry in _annotation(part.owner, annotation).items(annotation)]
    if part.get(field := f"{role}CPUUtilizationPercentage") is not None:
        amount = {"type": "Utilization", "averageUtilization": part.integer(field, int(role == "target"), MAX_INT32)}
        metrics.append({"type": "Resource", "resource": {"name": "cpu", role: amount}})
    return metrics


def _converted(entry: Fields, role: str) -> Mapping[str, Any]:
    key = SOURCES.get(entry.text("type"), "")
    source = entry.inside(key)
    # An Object metric names its average without the role.
    amounts = {"AverageValue": source.get("averageValue")}
    amounts |= {name: source.get(role + name) for name in _AMOUNTS if source.get(role + name) is not None}
    name = next((name for name in _AMOUNTS if amounts.get(name) is not None), None)
    if name is None:
        return _with_matching_type(entry, key)
    fields: dict[str, Any] = {role: {"type": _AMOUNTS[name], _lower_first(name): amounts[name]}}
    fields |= {field: source.get(field) for field in ("name", "container") if source.get(field)}
    if source.get("metricName"):
        selector = source.get("selector") or source.get("metricSelector")
        fields["metric"] = {"name": source.get("metricName"), "selector": selector}
    if key == "object":
        fields["describedObject"] = source.get("target")
    return {"type": entry.get("type"), key: fields}


def _with_matching_type(entry: Fields, key: str) -> Mapping[str, Any]:
    """Correct a target's type to its only amount. The controller reads the type of Object metrics alone."""
    source, target = entry.inside(key), entry.inside(key, "target")
    types = [kind for name, kind in _AMOUNTS.items() if target.get(_lower_first(name)) is not None]
    if key == "object" or len(types) != 1:
        return entry.content
    return {**entry.content, key: {**source.content, "target": {**target.content, "type": types[0]}}}


def _with_json_names(value: Any) -> Any:
    """Convert the behavior annotation, which has the capitalized field names of a Go struct and nulls."""
    if isinstance(value, dict):
        return {_lower_first(name): _with_json_names(item) for name, item in value.items() if item is not None}
    return [_with_json_names(item) for item in value] if isinstance(value, list) else value


def _lower_first(name: str) -> str:
    return name[:1].lower() + name[1:]

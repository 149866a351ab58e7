"""Translate the fields of an autoscaling/v2 HorizontalPodAutoscaler into constructor arguments.

Each function also accepts the constructor's own argument names and returns them unchanged.
"""

import json
from collections.abc import Collection, Mapping
from typing import Any, Final

from k8slab.domain.cluster.plausible_amounts import from_manifest
from k8slab.errors import InputError, UnknownName
from k8slab.units import parse_quantity

Table = Mapping[str, Any]

# Metric type -> the field that holds the metric source, and the fields of that source.
_SOURCES: Final = {
    "Resource": ("resource", ("name", "target")),
    "ContainerResource": ("containerResource", ("name", "container", "target")),
    "Pods": ("pods", ("metric", "target")),
    "Object": ("object", ("describedObject", "metric", "target")),
    "External": ("external", ("metric", "target")),
}
# Target type -> the field that holds the amount, and the corresponding argument of Metric.
_TARGETS: Final = {
    "Utilization": ("averageUtilization", "utilization"),
    "AverageValue": ("averageValue", "average"),
    "Value": ("value", "value"),
}
_REFERENCE: Final = ("apiVersion", "kind", "name")
_DIRECTIONS: Final = {"scaleUp": "scale_up", "scaleDown": "scale_down"}


def autoscaler_arguments(spec: Table) -> dict[str, Any]:
    """Return the arguments of HorizontalAutoscaler for a HorizontalPodAutoscalerSpec."""
    arguments = _rename(
        spec, minReplicas="min_replicas", maxReplicas="max_replicas", scaleTargetRef="deployment", **_DIRECTIONS
    )
    if "scaleTargetRef" in spec:
        target = _table(spec["scaleTargetRef"], "scaleTargetRef", _REFERENCE)
        if target.get("kind", "Deployment") != "Deployment":
            raise InputError(f"scaleTargetRef.kind is {target['kind']!r}, but only a Deployment can be autoscaled")
        arguments["deployment"] = _text(target, "name", "scaleTargetRef")
    return arguments


def behavior_arguments(behavior: object) -> dict[str, Any]:
    """Return `scale_up` and `scale_down` for spec.behavior. An omitted direction has the default rules."""
    specified = _table(behavior, "behavior", (*_DIRECTIONS, *_DIRECTIONS.values()))
    return {"scale_up": {}, "scale_down": {}, **_rename(specified, **_DIRECTIONS)}


def rules_arguments(rules: Table) -> dict[str, Any]:
    """Return the arguments of ScalingBehavior for behavior.scaleUp or behavior.scaleDown."""
    arguments = _rename(rules, stabilizationWindowSeconds="window", selectPolicy="select")
    if isinstance(arguments.get("tolerance"), str):
        # The API server prints a tolerance of 0.05 as the quantity "50m".
        arguments["tolerance"] = float(parse_quantity(arguments["tolerance"], "tolerance"))
    return arguments


def policy_arguments(policy: Table) -> dict[str, Any]:
    """Return the arguments of Policy for an HPAScalingPolicy."""
    return _rename(policy, periodSeconds="period")


def metric_arguments(metric: Table) -> dict[str, Any]:
    """Return the arguments of Metric for an entry of spec.metrics."""
    present = [kind for kind, (key, _) in _SOURCES.items() if isinstance(metric.get(key), Mapping)]
    if not present:
        return _rename(metric, type="kind", **dict(_TARGETS.values()))
    kind = str(metric.get("type", present[0]))
    if kind not in _SOURCES:
        raise UnknownName("metric type", kind, _SOURCES)
    key, known = _SOURCES[kind]
    if present != [kind]:
        raise InputError(f"metrics: type {kind!r} requires the field {key!r} and no other metric source")
    where = f"metrics.{key}"
    source = _table(metric[key], where, known)
    arguments = {"kind": kind, **_target(source.get("target"), f"{where}.target")}
    if "metric" not in known:
        _table(metric, "metrics", ("type", key))
        container = _text(source, "container", where) if "container" in known else ""
        resource = _text(source, "name", where)
        if "average" in arguments:
            arguments["average"] = from_manifest(resource, arguments["average"], f"{where}.target: averageValue")
        return {**arguments, "resource": resource, "container": container}
    _table(metric, "metrics", ("type", key, "source"))
    name = _series_name(source, where)
    if "source" not in metric:
        raise InputError(
            f"{where}: the simulation has no values for metric {name!r}. Add source = 100 or "
            "source = { mean = 100, swing = 0.5 } next to its type."
        )
    return {**arguments, "name": name, "source": metric["source"]}


def _target(value: object, where: str) -> dict[str, Any]:
    target = _table(value, where, ("type", *(key for key, _ in _TARGETS.values())))
    # For Object metrics, API servers print value: "0" next to averageValue.
    specified = [kind for kind, (key, _) in _TARGETS.items() if target.get(key) not in (None, 0, "0")]
    kind = str(target.get("type", specified[0] if specified else "Utilization"))
    if kind not in _TARGETS:
        raise UnknownName("target type", kind, _TARGETS, f"In {where}.")
    key, argument = _TARGETS[kind]
    if specified != [kind]:
        raise InputError(f"{where}: type {kind!r} requires a positive {key} and no other amount")
    return {argument: target[key]}


def _series_name(source: Table, where: str) -> str:
    """Name a custom metric so that series with different objects or selectors stay distinct."""
    identifier = _table(source.get("metric"), f"{where}.metric", ("name", "selector"))
    name = _text(identifier, "name", f"{where}.metric")
    if identifier.get("selector"):
        name += json.dumps(identifier["selector"], sort_keys=True, default=str)
    if "describedObject" in source:
        where = f"{where}.describedObject"
        described = _table(source["describedObject"], where, _REFERENCE)
        name += f" on {_text(described, 'kind', where)}/{_text(described, 'name', where)}"
    return name


def _rename(table: Table, **names: str) -> dict[str, Any]:
    for old, new in names.items():
        if old != new and old in table and new in table:
            raise InputError(f"{old} and {new} set the same option. Remove one of them.")
    return {names.get(key, key): value for key, value in table.items()}


def _table(value: object, where: str, known: Collection[str]) -> Table:
    if not isinstance(value, Mapping):
        raise InputError(f"{where} must be a table with keys from: {', '.join(known)}")
    for key in value:
        if key not in known:
            raise UnknownName("key", key, known, f"In {where}.")
    return value


def _text(table: Table, key: str, where: str) -> str:
    value = table.get(key)
    if not isinstance(value, str) or not value:
        raise InputError(f"{where}.{key} is required and must be a string")
    return value

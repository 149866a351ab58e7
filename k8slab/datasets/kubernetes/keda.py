"""Read a ScaledObject of KEDA as the HorizontalPodAutoscaler that KEDA creates for it.

Follows KEDA's controllers/keda/hpa.go. The triggers cpu and memory become resource metrics, and each other trigger an
External metric whose value is unknown. KEDA itself scales the workload to zero and back, which is not modeled.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields, once_per_object
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.errors import InputError
from k8slab.limits import MAX_INT32
from k8slab.units import joined

# KEDA's default for maxReplicaCount, and the prefix of the annotations that control KEDA.
DEFAULT_MAXIMUM: Final = 100
SETTINGS_PREFIX: Final = "autoscaling.keda.sh/"
# The keys of a trigger that hold its threshold. An activation threshold can scale the workload to zero.
THRESHOLD: Final = re.compile(r"(?!activation).*(threshold|value|length|count|size)$", re.IGNORECASE)
_HPA: Final = "HorizontalPodAutoscaler"
# The annotation of a derived HPA whose workload KEDA does not leave at zero replicas.
_NEVER_IDLE: Final = "k8slab.io/never-idle"
# The texts that Go reads as false. KEDA takes any other value of a pause annotation as true.
_FALSE: Final = ("0", "f", "false")


class Target(NamedTuple):
    """The workload that an autoscaler scales."""

    kind: str
    namespace: str
    name: str

    @classmethod
    def of(cls, scaler: ApiObject) -> Target:
        """Return the target of a HorizontalPodAutoscaler or a ScaledObject."""
        reference = scaler.spec.inside("scaleTargetRef")
        default_kind = "" if scaler.kind == _HPA else "Deployment"
        return cls(reference.text("kind") or default_kind, scaler.namespace, reference.text("name"))

    @property
    def full_name(self) -> str:
        """NAMESPACE/NAME."""
        return f"{self.namespace}/{self.name}"


def horizontal_autoscalers(dump: Dump) -> list[ApiObject]:
    """Return a dump's HorizontalPodAutoscalers, and those that KEDA creates for the workloads that have none."""
    given = dump.of(_HPA)
    if not dump.scaled_objects:
        return given
    scaled = set(map(Target.of, given))
    created = (created_autoscaler(item) for target, item in _by_target(dump).items() if target not in scaled)
    return [*given, *filter(None, created)]


def is_never_idle(autoscaler: ApiObject) -> bool:
    """Return whether an autoscaler's workload leaves zero replicas whatever its load, as KEDA's minimum makes it."""
    return bool(autoscaler.metadata.inside("annotations").get(_NEVER_IDLE))


def report_scaled_objects(dump: Dump) -> None:
    """Report what the ScaledObjects of a dump do beyond `horizontal_autoscalers`."""
    if not dump.scaled_objects:
        return
    given = {Target.of(item): item for item in dump.of(_HPA)}
    for target, item in _by_target(dump).items():
        parts = list(_unmodeled_parts(item, given.get(target), dump.get(target.kind, target.full_name)))
        detail = f"{target.full_name} ({item.title}: {joined(parts)})" if target.name and parts else ""
        if detail and not dump.report.has("keda", detail):
            dump.report.add("keda", detail)


def _by_target(dump: Dump) -> dict[Target, ApiObject]:
    """Return the ScaledObject of each workload. A manifest replaces a live object, and otherwise the last counts."""
    live_first = sorted(dump.scaled_objects, key=lambda item: not item.is_live)
    by_name = {item.full_name: item for item in live_first}
    return {Target.of(item): item for item in by_name.values()}


@once_per_object
def created_autoscaler(scaled: ApiObject) -> ApiObject | None:
    """Return the HPA that a ScaledObject acts as, or None if it is invalid or leaves the replicas as they are."""
    spec = scaled.spec
    target = Target.of(scaled)
    paused_at = _paused_replicas(scaled)
    if _defect(scaled) or paused_at == 0 or (paused_at is None and _is_set(scaled, "paused")):
        return None
    minimum, maximum = (paused_at, paused_at) if paused_at else _bounds(scaled)
    settings = spec.inside("advanced", "horizontalPodAutoscalerConfig")
    behavior = dict(settings.inside("behavior").content)
    for annotation, direction in (("paused-scale-in", "scaleDown"), ("paused-scale-out", "scaleUp")):
        if _is_set(scaled, annotation):
            behavior[direction] = {**settings.inside("behavior", direction).content, "selectPolicy": "Disabled"}
    metadata = {
        "name": settings.text("name") or f"keda-hpa-{scaled.name}",
        "namespace": scaled.namespace,
        "annotations": {_NEVER_IDLE: "true"} if paused_at or not _may_be_idle(scaled) else {},
    }
    created = {
        "scaleTargetRef": {"kind": target.kind, "name": target.name},
        "minReplicas": minimum,
        "maxReplicas": maximum,
        "metrics": [_metric(trigger, number) for number, trigger in enumerate(spec.items("triggers"))],
        "behavior": behavior or None,
    }
    return ApiObject(_HPA, {"metadata": metadata, "spec": created}, scaled.number, scaled.origin, scaled.in_workload)


def _bounds(scaled: ApiObject) -> tuple[int, int]:
    """Return the HPA's minReplicas and maxReplicas."""
    minimum = scaled.spec.integer("minReplicaCount", 0, MAX_INT32, 0)
    return max(minimum, 1), scaled.spec.integer("maxReplicaCount", 0, MAX_INT32, DEFAULT_MAXIMUM)


def _defect(scaled: ApiObject) -> str:
    """Return why KEDA creates no HPA for a ScaledObject, or ""."""
    minimum, maximum = _bounds(scaled)
    triggers = scaled.spec.items("triggers")
    if not Target.of(scaled).name:
        return "it has no target"
    if not triggers:
        return "it has no trigger"
    if minimum > maximum:
        return "its maximum is below its minimum"
    if any(_is_resource(trigger) and _resource_target(trigger) is None for trigger in triggers):
        return "a cpu or memory trigger lacks a valid metricType or value"
    return ""


def _is_resource(trigger: Fields) -> bool:
    return trigger.text("type") in (CPU, MEMORY)


def _resource_target(trigger: Fields) -> dict[str, Any] | None:
    """Return the target of a cpu or memory trigger, or None if it is invalid."""
    settings = trigger.inside("metadata")
    value = str(settings.get("value") or "")
    # Up to KEDA 2.17, the metadata could have the type.
    target_type = trigger.text("metricType") or settings.text("type")
    if target_type == "Utilization" and re.fullmatch("[0-9]{1,9}", value):
        return {"type": target_type, "averageUtilization": int(value)}
    if target_type == "AverageValue" and _is_positive(settings, "value"):
        return {"type": target_type, "averageValue": value}
    return None


def _metric(trigger: Fields, number: int) -> Mapping[str, Any]:
    """Return the entry of the HPA's metrics for a trigger."""
    settings = trigger.inside("metadata")
    if _is_resource(trigger):
        source = {"name": trigger.text("type"), "target": _resource_target(trigger)}
        if container := settings.text("containerName"):
            return {"type": "ContainerResource", "containerResource": {**source, "container": container}}
        return {"type": "Resource", "resource": source}
    # A simulation holds the metric at its target, so a threshold that is not found changes no decision.
    keys = (key for key in settings.content if THRESHOLD.match(str(key)) and _is_positive(settings, key))
    threshold = next((settings.get(key) for key in keys), 1)
    if trigger.text("metricType") == "Value":
        target = {"type": "Value", "value": threshold}
    else:
        target = {"type": "AverageValue", "averageValue": threshold}
    return {"type": "External", "external": {"metric": {"name": f"s{number}-{trigger.text('type')}"}, "target": target}}


def _is_positive(settings: Fields, key: str) -> bool:
    with suppress(InputError):
        return settings.quantity(key) > 0
    return False


def _external_types(scaled: ApiObject) -> list[str]:
    triggers = scaled.spec.items("triggers")
    return list(dict.fromkeys(trigger.text("type") for trigger in triggers if not _is_resource(trigger)))


def _may_be_idle(scaled: ApiObject) -> bool:
    """Return whether KEDA goes below the HPA's minimum while no trigger is active. Resource triggers always are."""
    is_allowed = not scaled.spec.get("minReplicaCount") or scaled.spec.get("idleReplicaCount") is not None
    return is_allowed and bool(_external_types(scaled))


def _is_set(scaled: ApiObject, annotation: str) -> bool:
    value = scaled.metadata.inside("annotations").get(SETTINGS_PREFIX + annotation)
    return value is not None and str(value).lower() not in _FALSE


def _paused_replicas(scaled: ApiObject) -> int | None:
    """Return the replicas at which an annotation holds the workload, or None."""
    annotations = scaled.metadata.inside("annotations")
    key = f"{SETTINGS_PREFIX}paused-replicas"
    value = annotations.get(key)
    if value is not None and not re.fullmatch("[0-9]{1,9}", str(value)):
        annotations.fail(key, value, "a number of replicas")
    return None if value is None else int(value)


def _unmodeled_parts(scaled: ApiObject, given: ApiObject | None, workload: ApiObject | None) -> Iterator[str]:
    """Yield what a ScaledObject does that no HPA shows. `given` is the input's HPA of its workload."""
    paused_at = _paused_replicas(scaled)
    if defect := _defect(scaled):
        yield f"invalid, because {defect}"
    elif paused_at is not None or _is_set(scaled, "paused"):
        is_to_be_stopped = paused_at == 0 and workload is not None and workload.spec.get("replicas") != 0
        if given is not None or is_to_be_stopped:
            yield "its pause"
    else:
        if given is None:
            yield from (f"the trigger {name}" for name in _external_types(scaled))
        elif _bounds(scaled) != (given.spec.get("minReplicas") or 1, given.spec.get("maxReplicas")):
            yield f"bounds other than those of {given.title}"
        if _may_be_idle(scaled):
            yield "scaling to zero and back"

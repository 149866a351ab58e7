"""What a dump can tell about applied HorizontalPodAutoscalers and KEDA ScaledObjects, although it has no load.

A snapshot lacks the triggers of a ScaledObject, so it cannot show whether a manifest changes them. If an applied
ScaledObject keeps its workload and its minimum, and that minimum is above zero, it is tested at its maximum.
"""

import json
import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from fractions import Fraction
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes import keda
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.requests import effective_requests, running_containers
from k8slab.limits import MAX_INT32
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.checks.components import changed_metadata_keys, scales
from k8slab.simulation.adoption.horizontal import has_scaled_to_zero
from k8slab.simulation.adoption.hpa_versions import SOURCES, as_version_2

SCALABLE_KINDS: Final = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")
_HPA: Final = "HorizontalPodAutoscaler"
# The fields of a ScaledObject that only decide how many replicas it runs up to its maximum, and when.
_KEDA_TUNING: Final = ("triggers", "maxReplicaCount", "pollingInterval", "cooldownPeriod")
_AMOUNTS: Final = ("averageUtilization", "averageValue", "value")
_DEFAULT_METRIC: Final = {"type": "Resource", "resource": {"name": "cpu", "target": {"averageUtilization": 80}}}
# The controller ignores a smaller relative distance from the target.
_TOLERANCE: Final = Fraction(1, 10)


class Retuned(NamedTuple):
    """An applied autoscaler that may want more pods than before for the same load, up to `maximum`."""

    entry: Manifest
    target: ApiObject
    maximum: int

    def scale_to_maximum(self, dump: Dump) -> None:
        """Give the target its maximum in a copy of the changed dump."""
        dump.patch(self.target, {"replicas": self.maximum})


def replicas_of(controller: ApiObject) -> int:
    """Return the replicas of a controller, which default to 1."""
    return controller.spec.integer("replicas", 0, MAX_INT32, 1)


def maximum_of(scaler: ApiObject) -> int:
    """Return the most replicas that a HorizontalPodAutoscaler or a ScaledObject allows."""
    if scaler.kind == _HPA:
        return scaler.spec.integer("maxReplicas", 1, MAX_INT32, MAX_INT32)
    return scaler.spec.integer("maxReplicaCount", 0, MAX_INT32, keda.DEFAULT_MAXIMUM)


def scaler_of(controller: ApiObject, dump: Dump) -> ApiObject | None:
    """Return the autoscaler of a controller. The last ScaledObject overrides the autoscaler that KEDA has created."""
    return next((item for item in (*dump.scaled_objects[::-1], *dump.of(_HPA)) if scales(item, controller)), None)


def retuned_scalers(entries: Iterable[Manifest], before: Dump, after: Dump) -> Iterator[Retuned]:
    """Yield the autoscalers with a lower target, another metric or threshold, or a workload with a lower request."""
    for entry in entries:
        if entry.is_left_out:
            continue
        old = entry.existing(before) if entry.kind == _HPA else None
        new = None if old is None else after.get(_HPA, old.full_name)
        workload = entry.existing(before) if entry.kind in SCALABLE_KINDS else None
        scaling = [item for item in keda.horizontal_autoscalers(after) if scales(item, workload)] if workload else []
        if old is not None and new is not None and _may_want_more(old, new):
            scaler = new
        elif changes_only_thresholds(entry, before):
            scaler = entry.obj
        elif scaling and _may_want_more(scaling[0], scaling[0], (before, after)):
            scaler = scaling[0]
        else:
            continue
        target = _target_of(scaler, entry.namespace, after)
        # A HorizontalPodAutoscaler leaves a target with 0 replicas alone, but KEDA does not.
        if target is not None and (replicas_of(target) or scaler.kind != _HPA):
            yield Retuned(entry, target, maximum_of(scaler))


def changes_only_thresholds(entry: Manifest, dump: Dump) -> bool:
    """Return whether a manifest is a ScaledObject that keeps scaling the same workload from the same minimum."""
    if (entry.kind, entry.group) != ("ScaledObject", "keda.sh") or not entry.name:
        return False
    new = entry.obj
    target = _target_of(new, entry.namespace, dump)
    old = entry.existing(dump)
    if target is None or any(key.startswith(keda.SETTINGS_PREFIX) for key in changed_metadata_keys(old, new)):
        return False
    if maximum_of(new) < max(1, new.spec.integer("minReplicaCount", 0, MAX_INT32, 0)):
        return False
    if old is not None:
        return _without_tuning(old) == _without_tuning(new)
    # A snapshot has only the autoscaler that KEDA has created, which shows the target and a minimum above zero.
    created = dump.get(_HPA, f"{entry.namespace}/keda-hpa-{entry.name}")
    if created is None or not scales(created, target) or new.spec.get("idleReplicaCount") is not None:
        return False
    return bool(new.spec.get("minReplicaCount") == created.spec.integer("minReplicas", 0, MAX_INT32, 1))


def check_scaled_objects(before: Dump, dump: Dump) -> list[ApiObject]:
    """Return the autoscalers that KEDA creates for the applied ScaledObjects.

    Only a new ScaledObject of a workload without an autoscaler is evaluated. The others are reported.
    """
    created = []
    earlier = (*before.scaled_objects, *before.of(_HPA))
    for scaled in dump.scaled_objects[len(before.scaled_objects) :]:
        target = keda.Target.of(scaled)
        autoscaler = keda.created_autoscaler(scaled)
        if autoscaler is not None:
            created.append(autoscaler)
        if not target.name:
            dump.report.add("unsimulated-change", f"{scaled.title} (it has no target)")
        elif any(item.title == scaled.title or keda.Target.of(item) == target for item in earlier):
            dump.report.add("unsimulated-change", f"{scaled.title} (it changes how {target.full_name} is scaled)")
    return created


def enforce_autoscalers(dump: Dump, before: Dump, objects: Collection[ApiObject]) -> None:
    """Scale the target of each applied HorizontalPodAutoscaler for the load in its status, and within its bounds."""
    applied = {obj.title for obj in objects}
    namespaces = {obj.namespace for obj in objects}
    for autoscaler in keda.horizontal_autoscalers(dump):
        if autoscaler.namespace not in namespaces:
            continue
        target = _target_of(autoscaler, autoscaler.namespace, dump)
        if target is None:
            if autoscaler.title in applied:
                reference = autoscaler.spec.inside("scaleTargetRef")
                name = f"{reference.text('kind')} {autoscaler.namespace}/{reference.text('name')}"
                dump.report.add("no-target", f"{autoscaler.full_name} ({name})")
        elif autoscaler.title in applied or target.title in applied:
            replicas = replicas_of(target)
            minimum = autoscaler.spec.integer("minReplicas", 0, MAX_INT32, 1)
            wanted = _wanted_now(before.get(_HPA, autoscaler.full_name), autoscaler, (before, dump))
            bounded = min(max(replicas, minimum, wanted), maximum_of(autoscaler))
            # An autoscaler leaves a target with 0 replicas alone, unless it has scaled it to zero itself.
            if bounded != replicas and (replicas or has_scaled_to_zero(autoscaler)):
                dump.patch(target, {"replicas": bounded})
                dump.report.add("autoscaled", f"{target.title} ({replicas:,} to {bounded:,})")


def _target_of(scaler: ApiObject, namespace: str, dump: Dump) -> ApiObject | None:
    """Return the controller that an autoscaler scales, or the Deployment that stands for a custom object."""
    reference = scaler.spec.inside("scaleTargetRef")
    kind = reference.text("kind") or ("" if scaler.kind == _HPA else "Deployment")
    name = f"{namespace}/{reference.text('name')}"
    if (target := dump.get(kind, name)) is not None:
        return target
    # A custom object was expanded to a Deployment, whose name may have the object's kind as a suffix.
    found = dump.get("Deployment", f"{name}.{kind.lower()}") or dump.get("Deployment", name)
    is_expansion = found and found.metadata.inside("annotations").text(EXPANDED_FROM).startswith(f"{kind}/")
    return found if is_expansion else None


def _may_want_more(old: ApiObject, new: ApiObject, dumps: Sequence[Dump] = ()) -> bool:
    """Return whether an autoscaler has a new metric, or a lower target for one. See `_targets` for `dumps`."""
    earlier = _targets(old)
    return any(metric not in earlier or amount < earlier[metric] for metric, amount in _targets(new, dumps).items())


def _wanted_now(old: ApiObject | None, new: ApiObject, dumps: Sequence[Dump]) -> int:
    """Return the replicas that new targets call for at the last measured load, or 0 if that is unknown."""
    if old is None or not _may_want_more(old, new, dumps):
        return 0
    targets = _targets(new, dumps)
    measured = _amounts(as_version_2(old).status.items("currentMetrics"), "current")
    # As in the HPA, the metric that exceeds its target by the largest factor decides.
    ratio = max((amount / targets[metric] for metric, amount in measured.items() if targets.get(metric)), default=0)
    if ratio <= 1 + _TOLERANCE:
        return 0
    return math.ceil(ratio * old.status.integer("currentReplicas", 0, MAX_INT32, 0))


def _targets(autoscaler: ApiObject, dumps: Sequence[Dump] = ()) -> dict[str, Fraction]:
    """Return the targets. With the dumps before and after a change, a utilization is that of the earlier requests."""
    metrics = as_version_2(autoscaler).spec.items("metrics") or [Fields(autoscaler, _DEFAULT_METRIC, "")]
    workloads = [_target_of(autoscaler, autoscaler.namespace, dump) for dump in dumps]
    targets: dict[str, Fraction] = {}
    for metric in metrics:
        source = metric.inside(SOURCES.get(metric.text("type"), ""))
        requests = [_request(workload, source) for workload in workloads if workload is not None]
        is_scaled = len(requests) == 2 and all(requests) and source.inside("target").get("averageUtilization")
        factor = requests[1] / requests[0] if is_scaled else 1
        targets |= {key: amount * factor for key, amount in _amounts([metric], "target").items()}
    return targets


def _request(workload: ApiObject, source: Fields) -> Fraction:
    """Return the request by which a resource metric divides the usage of a workload's new pods."""
    spec = workload.spec.inside("template").inside("spec")
    name = source.text("container")
    containers = [item for item in running_containers(spec) if name in ("", item.text("name"))]
    requests = [
        effective_requests(item.inside("resources")).get(source.text("name"), 0) for item in (spec, *containers)
    ]
    return Fraction(requests[0] if requests[0] and not name else sum(requests[1:]))  # A pod-level request prevails.


def _amounts(metrics: Iterable[Fields], role: str) -> dict[str, Fraction]:
    """Return the "target" or the "current" amounts of metrics, by a text that identifies the metric and the unit."""
    amounts = {}
    for metric in metrics:
        source = metric.inside(SOURCES.get(metric.text("type"), ""))
        identity = {key: value for key, value in source.content.items() if key != role}
        for unit in _AMOUNTS:
            if source.inside(role).get(unit) is not None:
                key = json.dumps([metric.text("type"), identity, unit], sort_keys=True, default=str)
                amounts[key] = source.inside(role).quantity(unit)
    return amounts


def _without_tuning(scaled_object: ApiObject) -> Mapping[str, Any]:
    """Return the spec of a ScaledObject without its thresholds, its maximum and its intervals."""
    triggers = []
    for trigger in scaled_object.spec.items("triggers"):
        settings = {
            key: text for key, text in trigger.inside("metadata").content.items() if not keda.THRESHOLD.match(str(key))
        }
        triggers.append({**trigger.content, "metadata": settings})
    spec = {key: value for key, value in scaled_object.spec.content.items() if key not in _KEDA_TUNING}
    return {**spec, "triggers": triggers}

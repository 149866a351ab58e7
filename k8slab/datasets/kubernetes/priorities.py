"""Priorities of pods that no API server has seen: they name a class, and say no number."""

from __future__ import annotations

from typing import Any

from k8slab.datasets.kubernetes.dump import ApiObject, Dump
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.domain.api_parsing import whole_of


def prioritized(dump: Dump) -> list[ApiObject]:
    """The dump's pods as priority admission leaves them: with what their class says, if they say no priority.

    Those of no class are of the default one, if there is one. An API server refuses pods of a class that isn't there;
    they are read as if it said nothing.
    """
    classes: dict[str, dict[str, Any]] = {name: {"priority": value} for name, value in SYSTEM_CLASSES.items()}
    defaults = []
    for one in dump.of("PriorityClass"):
        value = whole_of(one.content.get("value", 0), f"{one}: value", -(2**31), 2**31 - 1)
        policy = one.content.get("preemptionPolicy")
        classes[one.name] = {"priority": value, **({"preemptionPolicy": policy} if policy else {})}
        if one.content.get("globalDefault"):
            defaults.append(classes[one.name])
    if defaults:
        classes[""] = min(defaults, key=lambda said: said["priority"])
    return [_prioritized(pod, classes) for pod in dump.of("Pod")]


def _prioritized(pod: ApiObject, classes: dict[str, dict[str, Any]]) -> ApiObject:
    if pod.spec.get("priority") is not None:
        return pod
    said = classes.get(pod.spec.text("priorityClassName"))
    if said is None:
        return pod
    return ApiObject(pod.kind, {**pod.content, "spec": {**pod.spec.content, **said}}, pod.number)

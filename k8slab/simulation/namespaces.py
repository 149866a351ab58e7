"""Admission control for a simulation. The namespace rules are in k8slab.application.admission.namespaces."""

from collections.abc import Mapping, Sequence

from k8slab.application.admission.controller import AdmissionController
from k8slab.application.admission.namespaces import LimitRange, Namespace, Quota, all_rules
from k8slab.application.disruption.evictor import GRACE_NS
lazy from k8slab.simulation.runtime.world import World

__all__ = ["LimitRange", "Namespace", "Quota", "build_admission"]


def build_admission(
    world: World, namespaces: Sequence[Namespace], priority_classes: Mapping[str, int] | None = None
) -> AdmissionController:
    """Apply admission control to all pods of a run.

    Raises InputError if two namespaces have the same name.
    """
    rules = all_rules(namespaces, priority_classes or {})
    grace_ns = world.parts.evictor.grace_ns if world.parts.evictor is not None else GRACE_NS
    admission = AdmissionController(
        world.state, world.sink, rules, priority_classes, world.workloads.retry_rejected, grace_ns=grace_ns
    )
    # Pods that are already running count as admitted.
    admission.adopt()
    for controller in world.calendar.controllers:
        if controller.name in ("arrivals", "workloads"):
            controller.gate = admission  # type: ignore[attr-defined]  # both have it
    world.calendar.add(admission)
    return admission

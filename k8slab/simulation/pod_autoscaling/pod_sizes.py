"""The size of a pod or of a template, and what a resize makes of it.

A resize sets the running request, which is that of the containers and sidecars. A pod with an init container of 3 cores
and an overhead of 250m that is resized to 600m reserves 3,250m; resized to 4 cores, it reserves 4,250m.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.domain.cluster.running_requests import RUNNING_LABELS, running_label, running_requests, template_request
from k8slab.errors import InputError
from k8slab.simulation.overcommit.building import DeclaredLimits
from k8slab.simulation.workloads.declared_containers import AXES, RESERVING, DeclaredPod
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.simulation.workloads.imported_templates import of_revision
from k8slab.units import exact_quantity, format_amount
lazy from k8slab.simulation.runtime.world import World

Amounts = Mapping[str, int]
Imports = Mapping[int, ImportedWorkload]
_PLAIN: Final = DeclaredPod(containers=(), requests=(0, 0), overhead=(0, 0), limits=(0, 0))


@dataclass(frozen=True, eq=False)
class Size:
    """The requests and limits of a pod or of a template.

    running, reserved : int64[R]
    limits            : by resource that has one
    declared          : has the init containers and the overhead
    """

    schema: ResourceSchema
    running: Ints
    reserved: Ints
    limits: Amounts
    declared: DeclaredPod

    def with_running_labels(self, labels: Mapping[str, str]) -> dict[str, str]:
        """Return these labels with those that state the running requests."""
        updated = dict(labels)
        for resource, key in RUNNING_LABELS.items():
            index = self.schema.index(resource)
            if self.running[index] != self.reserved[index] or key in labels:
                updated |= running_label(resource, self.running.item(index), self.reserved.item(index))
        return updated


class Resize(NamedTuple):
    """A size before and after a resize. `text` has the values that differ, and is "" if there are none."""

    old: Size
    new: Size
    text: str

    @classmethod
    def of(cls, old: Size, requests: Amounts, limits: Amounts) -> Resize:
        """Return the resize to these running requests and limits."""
        new = replace(old, running=old.running.copy(), reserved=old.reserved.copy(), limits={**old.limits, **limits})
        changes = []
        for resource, axis in AXES.items():
            index = old.schema.index(resource)
            if resource in requests:
                new.running[index] = requests[resource]
                new.reserved[index] = old.declared.request_with(axis, {}, requests[resource])
            if new.running[index] != old.running[index]:
                changes.append(_change_text(resource, "request", old.running.item(index), requests[resource]))
            elif new.reserved[index] != old.reserved[index]:  # An update has set the request of the pod as a whole.
                changes.append(_change_text(resource, "reserved", old.reserved.item(index), new.reserved.item(index)))
            if new.limits.get(resource) != old.limits.get(resource):
                changes.append(_change_text(resource, "limit", old.limits.get(resource, 0), limits[resource]))
        return cls(old, new, ", ".join(changes))

    def check(self, name: str) -> None:
        """Raise InputError if a request is above its limit. A new limit must cover all that the pod reserves."""
        old, new, _ = self
        for resource, axis in AXES.items():
            index = new.schema.index(resource)
            limit = new.limits.get(resource, math.inf)
            is_kept = limit == old.limits.get(resource)
            amount = new.running.item(index) + new.declared.overhead[axis] if is_kept else new.reserved.item(index)
            if amount > limit:
                raise InputError(
                    f"cannot resize {name!r}: a {resource} request of {format_amount(resource, amount)} is above the "
                    f"limit of {format_amount(resource, int(limit))}. Pass both requests= and limits=."
                )


def pod_size(world: World, row: int, limits: Mapping[str, DeclaredLimits], imported: Imports) -> Size:
    """Return the present size of a pod."""
    state, rows = world.state, np.array([row])
    declared = None
    if (owner := state.pod_owner.item(row)) in imported:
        declared = of_revision(imported[owner], *world.workloads.revisions(rows)).declared
    elif (labels := state.pod_label(RESERVING)) is not None and (text := labels[row]) is not None:
        declared = DeclaredPod.from_label(text)
    own = {resource: round(limit) for resource, read in limits.items() if (limit := read(rows).item()) < math.inf}
    return Size(state.schema, running_requests(state, rows)[0], state.pod_request[row].copy(), own, declared or _PLAIN)


def template_size(schema: ResourceSchema, template: WorkloadSpec, imported: ImportedWorkload | None) -> Size:
    """Return the size of a workload's template."""
    running = template_request(schema, template.request, template.labels)
    # As in `PodLimits`, a limit that an update has left below its request counts as that request.
    requests = dict(zip(schema.names, running.tolist(), strict=True))
    limits = {name: max(limit, requests.get(name, 0)) for name, limit in template.spec.limits if limit}
    declared = None if imported is None else of_revision(imported, template.revision).declared
    return Size(schema, running, template.request, limits, declared or _PLAIN)


def resized_template(template: WorkloadSpec, resize: Resize) -> WorkloadSpec:
    """Return a template after a resize."""
    old, new, _ = resize
    named = [new.schema.names[index] for index in np.flatnonzero(new.reserved)]
    return replace(
        template,
        request=new.reserved,
        resized_by=template.resized_by + new.running - old.running,
        labels=new.with_running_labels(template.labels),
        spec=replace(template.spec.naming(named), limits=tuple(new.limits.items())),
    )


def _change_text(resource: str, kind: str, before: int, after: int) -> str:
    earlier = exact_quantity(resource, before) if before else "none"
    return f"{resource} {kind} from {earlier} to {exact_quantity(resource, after)}"

"""The stored form of Deployments and their autoscalers."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from k8slab.application.pod_autoscaling.horizontal_scaler import HpaHistory
from k8slab.application.pod_autoscaling.live import AutoscalerSettings
from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.application.storage.parts import Part
from k8slab.application.storage.values import Deployment, RolloutProgress, Template
from k8slab.application.workloads.restorable import DeploymentTable, RestorableWorkloads
from k8slab.application.workloads.rollouts import Rollout
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.cluster.entity_columns import extended_amounts, tracked_vector
from k8slab.domain.cluster.pod_spec import PLAIN
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.domain.notices import warn_of_input
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
from k8slab.domain.ports.object_store import StoreError
from k8slab.domain.ports.storage import StoredPartPort


def autoscalers(live: LiveCluster) -> list[StoredPartPort]:
    """Return the parts for the autoscalers, loads and cooldowns, and last the histories of the HPAs, by Deployment."""
    kinds = {"HorizontalPodAutoscaler": HorizontalPodAutoscaler, "AutoscalerSettings": AutoscalerSettings}
    settings: list[StoredPartPort] = [
        Part(name, kind, partial(live.autoscalers, kind), partial(live.restore_autoscalers, kind))
        for name, kind in kinds.items()
    ]
    settings += [live.loads, live.threshold_steps]
    owned = [_without_orphans(live, part) for part in settings]
    return [*owned, Part("HpaHistory", HpaHistory, live.hpa_histories, live.restore_hpa_histories)]


def _without_orphans(live: LiveCluster, part: StoredPartPort) -> Part:
    """Return a part that skips objects without a Deployment, which the `delete` of an earlier release leaves."""

    def restore(values: Mapping[str, Any]) -> None:
        owned = {name: value for name, value in values.items() if live.workloads.find(name) is not None}
        part.restore(owned)
        for name in sorted(values.keys() - owned.keys()):
            warn_of_input(f"Skipped the stored {part.kind} of {name!r}, because that Deployment does not exist.")

    return Part(part.kind, part.value_type, part.export, restore)


class Deployments:
    """The Deployments, by name."""

    kind = "Deployment"
    value_type = Deployment

    def __init__(self, workloads: RestorableWorkloads) -> None:
        self._workloads, self._schema = workloads, workloads.state.schema
        self._exported = workloads.export()
        self._stored: dict[str, Deployment] = {}

    def export(self) -> Mapping[str, Deployment]:
        exported = self._workloads.export()
        if exported != self._exported:
            self._stored, self._exported = stored_deployments(exported, self._schema), exported
        return self._stored

    def restore(self, values: Mapping[str, Deployment]) -> None:
        restored = DeploymentTable([], [], [], {}, set())
        for name, stored in self._in_order(values):
            restored.specs.append(self._spec(name, stored, stored))
            restored.replicas.append(stored.replicas)
            restored.created.append(stored.created)
            if stored.rollout is not None:
                old = tuple(self._spec(name, stored, template) for template in stored.rollout.old)
                values_of_rollout: dict[str, Any] = vars(stored.rollout) | {"old": old}
                restored.rollouts[stored.number] = Rollout(**values_of_rollout)
            if stored.deleted:
                restored.deleted.add(stored.number)
        self._workloads.restore(restored)

    def _in_order(self, values: Mapping[str, Deployment]) -> Iterator[tuple[str, Deployment]]:
        """Yield the Deployments by number. One whose row is gone counts as deleted, unless pods still refer to it."""
        by_number = {stored.number: (name, stored) for name, stored in values.items()}
        state = self._workloads.state
        is_orphan = state.pod_alive & (state.pod_owner >= 0) & ~np.isin(state.pod_owner, list(by_number))
        if is_orphan.any():
            pod = state.pod_name(int(is_orphan.argmax()))
            raise StoreError(
                f"the row of the Deployment {pod.rpartition('-')[0]!r} is missing from the table k8slab_objects. "
                f"Restore it, or delete the rows of its pods too, such as {pod!r}"
            )
        for number in range(max(by_number, default=-1) + 1):
            if number in by_number:
                yield by_number[number]
            else:
                warn_of_input(
                    f"The row of Deployment number {number} is missing, so that Deployment counts as deleted."
                )
                any_deployment = next(iter(values.values()))
                deleted = replace(any_deployment, number=number, replicas=0, labels={}, rollout=None, deleted=True)
                yield f"(deleted {number})", deleted

    def _spec(self, name: str, deployment: Deployment, template: Template) -> WorkloadSpec:
        amounts = dict(zip(ResourceSchema().names, template.request, strict=True)) | template.extended
        return WorkloadSpec(
            name,
            "Deployment",
            tracked_vector(self._schema, amounts, f"the stored Deployment {name!r}"),
            deployment.replicas,
            deployment.namespace,
            template.labels,
            template.tolerations,
            template.priority,
            replace(template.constraints or PLAIN, images=template.images, limits=template.limits),
            template.startup_ns,
            revision=template.revision,
            strategy=deployment.strategy,
        )


def stored_deployments(table: DeploymentTable, schema: ResourceSchema) -> dict[str, Deployment]:
    """Return the stored form of each Deployment."""

    def template(spec: WorkloadSpec) -> Template:
        request, rest = spec.request.tolist(), replace(spec.spec, images=(), limits=())
        return Template(
            request=tuple(request[:3]),
            labels=dict(spec.labels),
            tolerations=spec.tolerations,
            priority=spec.priority,
            images=spec.spec.images,
            limits=spec.spec.limits,
            startup_ns=spec.startup_ns,
            revision=spec.revision,
            extended=extended_amounts(schema, request),
            constraints=None if rest == PLAIN else rest,
        )

    def progress(rollout: Rollout | None) -> RolloutProgress | None:
        if rollout is None:
            return None
        values: dict[str, Any] = vars(rollout) | {"old": tuple(map(template, rollout.old))}
        return RolloutProgress(**values)

    return {
        spec.name: Deployment(
            **vars(template(spec)),
            number=number,
            replicas=table.replicas[number],
            created=table.created[number],
            namespace=spec.namespace,
            strategy=spec.strategy,
            rollout=progress(table.rollouts.get(number)),
            deleted=number in table.deleted,
        )
        for number, spec in enumerate(table.specs)
    }

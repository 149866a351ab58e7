"""Changes to the pod template of a workload: updates, restarts and rollbacks.

Each template that a workload has had is a revision, and a Deployment has a ReplicaSet for each. A change makes another
template current and starts a `Rollout`, which also keeps the earlier templates. This module does only that bookkeeping.
The workload's reconciler replaces the pods afterwards.

Kubernetes creates no ReplicaSet while a Deployment is paused, so all edits during a pause become one revision. Until
the Deployment is resumed, its new template is a draft. A draft is named after the next revision number, but the counter
`Rollout.number` does not include it yet.

A workload is known by its index, `owner`. The base class holds its current template in `_specs`, and its latest rollout
in `_rollouts`.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from k8slab.application.runtime.labels import REVISION, WORKLOAD
from k8slab.application.workloads import rollouts
from k8slab.application.workloads.pods import WorkloadPods
from k8slab.application.workloads.rollouts import Rollout
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_objects import Controller
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.errors import StateConflict


class WorkloadTemplates(WorkloadPods):
    """Workloads whose templates can be changed. The subclass `WorkloadController` reconciles the changed workloads."""

    def __init__(
        self, state: ClusterStatePort, sink: EventSinkPort, on_create: Callable[[Ints, int], None] | None
    ) -> None:
        super().__init__(state, sink, on_create)
        # The workloads to reconcile in the controller's next run.
        self._dirty: set[int] = set()

    def update(self, owner: int, spec: WorkloadSpec, now_ns: int, *, restart: bool = False) -> bool:
        """Give a workload the template and the strategy of `spec`. Return whether that starts a rollout.

        A template that the workload had before becomes current again, with its remaining pods. With `restart`, all pods
        are replaced in any case. Raises InputError for a Job, an invalid strategy, or another name, kind or namespace.
        """
        # Templates are compared with their namespace's default requests, and with the label that the controller adds.
        current = self._with_defaults(self._specs[owner])
        rollouts.check_update(current, spec)
        if WORKLOAD in current.labels:
            spec = replace(spec, labels={**spec.labels, WORKLOAD: current.labels[WORKLOAD]})
        spec = self._with_defaults(spec)
        if restart or not self._is_same_template(current, spec):
            current = self._discard_draft(owner, current)

        # Find the template to make current: the latest equal one, or else a new revision.
        last_rollout = self._rollouts.get(owner)
        templates = rollouts.templates_so_far(last_rollout, current)
        equal_templates = [template for template in templates if self._is_same_template(template, spec)]
        is_new_revision = restart or not equal_templates
        if is_new_revision:
            target = rollouts.as_revision(spec, str(rollouts.next_number(last_rollout)))
        else:
            target = equal_templates[-1]
        self._specs[owner] = replace(target, strategy=spec.strategy)
        self._dirty.add(owner)

        # The last of `templates` is `current`, so an unchanged template is that very object.
        has_changed = target is not current
        if has_changed:
            self._start_rollout(owner, current, now_ns)
        elif spec.strategy != current.strategy:
            self._restart_progress_deadline(owner)
        self._renumber_draft(owner, target, is_new=is_new_revision, is_paused=spec.strategy.paused)
        return has_changed

    def _restart_progress_deadline(self, owner: int) -> None:
        """Forget the pod counts of an unfinished rollout, so that its next check counts as progress."""
        rollout = self.unfinished_rollout(owner)
        if rollout is not None:
            self.set_rollout(owner, replace(rollout, counts=()))

    def _renumber_draft(self, owner: int, template: WorkloadSpec, *, is_new: bool, is_paused: bool) -> None:
        """Make a draft use up its revision number only when the workload is resumed."""
        rollout = self.unfinished_rollout(owner)
        if rollout is None:
            return
        if is_paused and is_new:
            # The template becomes a draft. Starting its rollout has raised the counter, so undo that.
            self.set_rollout(owner, replace(rollout, number=rollout.number - 1))
        elif not is_paused and rollouts.is_draft(rollout, template):
            # The workload is resumed, so its draft becomes a revision.
            self.set_rollout(owner, replace(rollout, number=rollout.number + 1))

    def _is_same_template(self, first: WorkloadSpec, second: WorkloadSpec) -> bool:
        # Users model a new image by its startup time, so another startup time makes another template.
        return first.startup_ns == second.startup_ns and rollouts.same_template(first, second)

    def _discard_draft(self, owner: int, current: WorkloadSpec) -> WorkloadSpec:
        """If the current template is a draft, forget it and return the template before it. Else return `current`."""
        rollout = self.unfinished_rollout(owner)
        if rollout is None or not rollouts.is_draft(rollout, current):
            return current
        self.set_rollout(owner, replace(rollout, old=rollout.old[:-1], sizes=rollout.sizes[:-1]))
        return replace(rollout.old[-1], strategy=current.strategy)

    def restart(self, owner: int, now_ns: int) -> None:
        """Replace all pods of a workload, as kubectl rollout restart does. Raises StateConflict if it is paused."""
        self._check_not_paused(owner)
        self.update(owner, self._specs[owner], now_ns, restart=True)

    def rollback(self, owner: int, now_ns: int) -> None:
        """Return to the previous template, as kubectl rollout undo does. Raises StateConflict if there is none."""
        self._check_not_paused(owner)
        current = self._specs[owner]
        rollout = self._rollouts.get(owner)
        if rollout is None or not rollout.old:
            raise StateConflict(f"{current.kind} {current.name!r} has no earlier revision to roll back to")
        self._specs[owner] = replace(rollout.old[-1], strategy=current.strategy)
        self._start_rollout(owner, current, now_ns)

    def _check_not_paused(self, owner: int) -> None:
        spec = self._specs[owner]
        if spec.strategy.paused:
            raise StateConflict(f"{spec.kind} {spec.name!r} is paused; resume it first")

    def _start_rollout(self, owner: int, replaced: WorkloadSpec, now_ns: int) -> None:
        """Start to replace the pods of the template `replaced` by those of the current template."""
        rollout = rollouts.start(self._rollouts.get(owner), replaced, self._specs[owner], self.replicas(owner), now_ns)
        self.continue_rollout(owner, rollout)

    def continue_rollout(self, owner: int, rollout: Rollout) -> None:
        """Make `rollout` the workload's rollout. It may be new, or one that a cluster dump shows in progress."""
        spec = self._specs[owner]
        objects = self._state.objects
        # `spec.spec` is the pod spec, and its `owner` is the pods' owner reference.
        replica_set = spec.spec.owner if spec.kind == "Deployment" else None
        if replica_set is not None and (spec.namespace, replica_set) not in objects.controllers_by_owner:
            # Register the new ReplicaSet, so that the scheduler's default topology spreading counts only its pods.
            selector = Requirement(WORKLOAD, "In", (spec.name,)), Requirement(REVISION, "In", (spec.revision,))
            self._state.set_objects(objects.with_controller(Controller(spec.namespace, replica_set, selector)))
        self.set_rollout(owner, rollout)
        self._rejections.pop(owner, None)  # Admission control has not yet seen the new template.
        self._dirty.add(owner)

    def set_templates(self, owner: int, templates: Sequence[WorkloadSpec]) -> None:
        """Replace all templates of a workload, oldest first, without a rollout. A resize in place does this."""
        *old_templates, current = templates
        self._specs[owner] = current
        if old_templates:
            self.set_rollout(owner, replace(self._rollouts[owner], old=tuple(old_templates)))
        self._dirty.add(owner)

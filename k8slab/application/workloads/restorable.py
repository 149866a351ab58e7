"""A workload controller whose Deployments can be saved and restored.

A Deployment is known by its index, `owner`. The attributes are those of `WorkloadPods`, where `_members` is a pair of
arrays: the rows of all tracked pods, and the owner of each.
"""

import itertools
from array import array
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.runtime.labels import WORKLOAD
from k8slab.application.workloads.controller import WorkloadController, WorkloadSpec
from k8slab.application.workloads.rollouts import Rollout, same_template
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_objects import Service
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, PodSpec, Requirement
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.errors import InputError

OS_LABEL: Final = "kubernetes.io/os"


@lru_cache(1024)
def has_constraints(spec: PodSpec) -> bool:
    """Return whether a spec has more than a `Pod` can express."""
    return replace(spec, images=(), limits=()) != PLAIN


class DeploymentTable(NamedTuple):
    """All Deployments, by index.

    specs    : the spec of each Deployment
    replicas : the desired replica count of each Deployment
    created  : the number of pods that each Deployment has created so far
    rollouts : the latest rollout of each Deployment whose template has changed
    deleted  : the indices of the deleted Deployments
    """

    specs: list[WorkloadSpec]
    replicas: list[int]
    created: list[int]
    rollouts: dict[int, Rollout]
    deleted: set[int]


class RestorableWorkloads(WorkloadController):
    """A `WorkloadController` for Deployments that another process may have changed.

    Pods refer to their Deployment by index, so a deleted Deployment stays, with no replicas, until its name is used
    again.
    """

    def __init__(self, state: ClusterStatePort, sink: EventSinkPort) -> None:
        super().__init__(state, sink)
        self._deleted: set[int] = set()

    def find(self, name: str) -> int | None:
        owner = super().find(name)
        return None if owner in self._deleted else owner

    def add(self, spec: WorkloadSpec) -> int:
        owner = self._numbers.get(spec.name)
        if owner is None or owner not in self._deleted:
            return super().add(spec)
        # The Deployment takes over the index of a deleted Deployment of the same name.
        if self.default_spread:
            objects = self._state.objects
            others = tuple(service for service in objects.services if service.name != spec.name)
            self._state.set_objects(replace(objects, services=others))
            spec = self._with_default_spread(spec)
        self._deleted.remove(owner)
        self._specs[owner] = replace(spec, startup_ns=self._specs[owner].startup_ns)
        self.scale(owner, spec.replicas)
        return owner

    def create(
        self,
        owner: int,
        count: int,
        numbers: Sequence[int] | None = None,
        specs: Codes[PodSpec] | None = None,
        old: WorkloadSpec | None = None,
    ) -> Ints:
        """Create pods, and skip the names that callers or the threshold autoscaler have given to other pods."""
        spec = self._specs[owner]
        free = (n for n in itertools.count(self._made[owner]) if self._state.pod_row(spec.pod_names([n])[0]) < 0)
        return super().create(owner, count, numbers or list(itertools.islice(free, count)), specs, old)

    def _with_defaults(self, spec: WorkloadSpec) -> WorkloadSpec:
        spec = super()._with_defaults(spec)
        return spec if self.gate is None else replace(spec, spec=self.gate.with_limits(spec.namespace, spec.spec))

    def scale(self, owner: int, replicas: int) -> None:
        if owner in self._deleted and replicas:
            raise InputError(f"cannot scale Deployment {self._specs[owner].name!r}: it has been deleted")
        super().scale(owner, replicas)

    def change(self, owner: int, spec: WorkloadSpec | None, replicas: int, now_ns: int) -> None:
        """Set the replica count, and the template and strategy of `spec`. None selects the previous template."""
        startup_ns = self._specs[owner].startup_ns  # It follows from the probes, which belong to no revision.
        if spec is None:
            self.rollback(owner, now_ns)
        else:
            self.update(owner, spec, now_ns)
        self.set_ready_after(owner, startup_ns)
        self.scale(owner, replicas)

    def _is_same_template(self, first: WorkloadSpec, second: WorkloadSpec) -> bool:
        return same_template(first, second)

    def has_template(self, owner: int, spec: WorkloadSpec) -> bool:
        """Return whether `update` would change nothing."""
        current = self._with_defaults(self._specs[owner])
        # As in `update`, the WORKLOAD label of the current template is kept.
        labels = dict(spec.labels)
        if WORKLOAD in current.labels:
            labels[WORKLOAD] = current.labels[WORKLOAD]
        same = same_template(current, self._with_defaults(replace(spec, labels=labels)))
        return same and (current.namespace, current.strategy) == (spec.namespace, spec.strategy)

    def delete(self, owner: int, now_ns: int) -> None:
        """Delete a Deployment with its revisions. Its pods on nodes terminate gracefully."""
        state = self._state
        self.scale(owner, 0)
        self._deleted.add(owner)
        self._rollouts.pop(owner, None)
        rows = np.flatnonzero(state.pod_alive & (state.pod_owner == owner))
        is_bound = state.pod_node[rows] >= 0
        assert self.terminate is not None
        self.terminate(rows[is_bound], "Deployment deleted", now_ns)
        state.remove_pods(rows[~is_bound])

    def run_once(self, now_ns: int) -> None:
        super().run_once(now_ns)
        if any(has_constraints(spec.spec) for spec in self._specs):
            self._label_nodes()

    def _label_nodes(self) -> None:
        """Give each node the labels that its kubelet would set, because constraints rely on them."""
        state = self._state
        for key in (HOSTNAME, OS_LABEL):
            column = state.node_label(key)
            lacks_label = state.node_alive if column is None else state.node_alive & (column.codes < 0)
            for row in np.flatnonzero(lacks_label).tolist():
                value = state.node_name(row) if key == HOSTNAME else "linux"
                state.update_node(row, labels={**state.node_labels(row), key: value})

    def export(self) -> DeploymentTable:
        """Return the state that cannot be derived from the pods."""
        return DeploymentTable(
            list(self._specs), self._replicas.tolist(), list(self._made), dict(self._rollouts), set(self._deleted)
        )

    def restore(self, table: DeploymentTable) -> None:
        """Replace the Deployments with a result of `export`. Deployments that remain must keep their indices."""
        specs = table.specs
        count = len(table.specs)
        self._specs = list(specs)
        self._replicas = array("q", table.replicas)
        self._made = list(table.created)
        self._rollouts = dict(table.rollouts)
        self._deleted = set(table.deleted)
        self._requeue_ns = {}
        self._numbers = {spec.name: owner for owner, spec in enumerate(specs)}
        self._pods = [*self._pods[:count], *([] for _ in range(len(self._pods), count))]
        self._revisions.clear()
        self._starts = []
        self._rejections = {owner: result for owner, result in self._rejections.items() if owner < count}
        self._dirty = set(range(count))
        self._restore_derived()

    def _restore_derived(self) -> None:
        """Register the selectors for default spreading, which a database does not store."""
        services = tuple(
            Service(spec.namespace, spec.name, (Requirement(WORKLOAD, "In", (spec.name,)),))
            for spec in self._specs
            if WORKLOAD in spec.labels
        )
        if services != self._state.objects.services:
            self._state.set_objects(replace(self._state.objects, services=services))

    def track_all(self) -> None:
        """Find the pods of all Deployments in the state again."""
        self._pods = [[] for _ in self._specs]
        self._members = self._members[0][:0], self._members[1][:0]  # empty arrays of the same types
        self._removed = []
        self.track(np.flatnonzero(self._state.pod_alive), self._members[0])

    def track(self, added: Ints, removed: Ints) -> None:
        """Take note of pods that were added and removed without this controller. `added` is ascending."""
        owner_of = self._state.pod_owner
        rows, owners = self.members()
        # After a `restore`, a removed pod can belong to a Deployment that no longer has an index.
        gone = np.isin(rows, removed)
        for owner in np.unique(owners[gone & (owners < len(self._pods))]).tolist():
            self._pods[owner] = np.setdiff1d(self.pods(owner), removed).tolist()
            self._dirty.add(owner)
        added = added[owner_of[added] >= 0]
        for row, owner in zip(added.tolist(), owner_of[added].tolist(), strict=True):
            self._pods[owner].append(row)
        self._dirty.update(np.unique(owner_of[added]).tolist())
        self._members = np.concatenate([rows[~gone], added]), np.concatenate([owners[~gone], owner_of[added]])

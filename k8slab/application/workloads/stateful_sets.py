"""Reconcile StatefulSets: create, update and delete their pods in order.

Follows kube-controller-manager's stateful_set_control.go.
"""

from collections.abc import Iterable, Mapping
from itertools import takewhile
from typing import NamedTuple

import numpy as np

from k8slab.application.workloads.pods import Reconciler, WorkloadPods
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports.state import is_terminating


class Member(NamedTuple):
    """A pod of a StatefulSet. `ready_ns` is the time at which it becomes available, or NEVER if unknown."""

    row: int
    ready_ns: int
    terminating: bool
    updated: bool = True


class Step(NamedTuple):
    """The next actions for a StatefulSet.

    make     : ordinals of the pods to create
    remove   : rows of the pods to delete
    again_ns : when to reconcile again, or NEVER to wait for a change
    """

    make: tuple[int, ...] = ()
    remove: tuple[int, ...] = ()
    again_ns: int = NEVER


def next_step(members: Mapping[int, Member], replicas: int, now_ns: int, *, parallel: bool = False) -> Step:
    """Return the next actions for a set whose pods, keyed by ordinal, should be 0 to replicas - 1.

    A pod is created once all lower ordinals are ready, so pods are replaced one at a time. A name is reused only after
    its previous pod is gone. When all pods are ready, excess pods are deleted, highest ordinal first. With `parallel`
    (podManagementPolicy Parallel), pods do not wait for each other.

    >>> one = Member(7, 0, False)
    >>> next_step({0: one}, 3, now_ns=5).make, next_step({0: one._replace(ready_ns=9)}, 3, now_ns=5)
    ((1,), Step(make=(), remove=(), again_ns=9))
    """
    excess = sorted((ordinal for ordinal in members if not 0 <= ordinal < replicas), reverse=True)
    if parallel:
        to_remove = tuple(members[ordinal].row for ordinal in excess if not members[ordinal].terminating)
        return Step(tuple(ordinal for ordinal in range(replicas) if ordinal not in members), to_remove)
    for ordinal in range(replicas):
        if ordinal not in members:
            return Step(make=(ordinal,))
        if members[ordinal].terminating:
            return Step()
        if members[ordinal].ready_ns > now_ns:
            return Step(again_ns=members[ordinal].ready_ns)
    if excess and not members[excess[0]].terminating:
        return Step(remove=(members[excess[0]].row,), again_ns=now_ns)
    return Step()


def next_updates(members: Mapping[int, Member], replicas: int, strategy: Strategy, now_ns: int) -> list[Member]:
    """Return the pods that a rolling update replaces now. `Strategy.max_unavailable` selects one of two rules."""
    if strategy.max_unavailable is None:
        return _highest_old_pod(members, replicas, strategy.partition or 0, now_ns)
    return _old_pods_within_limit(members, replicas, strategy, now_ns)


def _highest_old_pod(members: Mapping[int, Member], replicas: int, partition: int, now_ns: int) -> list[Member]:
    """Return the old pod with the highest ordinal, once all pods above it are available."""
    for ordinal in range(replicas - 1, partition - 1, -1):
        member = members.get(ordinal)
        if member is None or member.terminating:
            return []
        if not member.updated:
            return [member]
        if member.ready_ns > now_ns:
            return []
    return []


def _old_pods_within_limit(
    members: Mapping[int, Member], replicas: int, strategy: Strategy, now_ns: int
) -> list[Member]:
    """Return the old pods that are unavailable, and as many others as maxUnavailable allows, highest ordinal first."""
    active = {ordinal: member for ordinal, member in members.items() if not member.terminating}
    available = sum(member.ready_ns <= now_ns for ordinal, member in active.items() if 0 <= ordinal < replicas)
    _, max_unavailable = strategy.limits("StatefulSet", replicas)
    allowed = max(0, max_unavailable - (replicas - available))

    ordinals = range(replicas - 1, (strategy.partition or 0) - 1, -1)
    old = [active[ordinal] for ordinal in ordinals if ordinal in active and not active[ordinal].updated]
    if strategy.partition is None:
        # A pod below another old one would return with its old template. Kubernetes deletes it again and again.
        unavailable = list(takewhile(lambda member: member.ready_ns > now_ns, old))
    else:
        unavailable = [member for member in old if member.ready_ns > now_ns]
    return unavailable + [member for member in old if member.ready_ns <= now_ns][:allowed]


class StatefulSets(Reconciler):
    """The reconciler of StatefulSets."""

    def __init__(self, workloads: WorkloadPods) -> None:
        super().__init__(workloads)
        # Per StatefulSet: the ordinal of each pod row.
        self.ordinals: dict[int, dict[int, int]] = {}

    def adopt(self) -> None:
        """Read the ordinals of all pods from their names."""
        for owner in self.ordinals:
            number_of, rows = self._workloads.spec(owner).number_of, self._workloads.pods(owner).tolist()
            self.ordinals[owner] = {row: number_of(self._state.pod_name(row)) for row in rows}

    def reconcile(self, owner: int, now_ns: int) -> int:
        workloads = self._workloads
        spec, replicas = workloads.spec(owner), workloads.replicas(owner)
        while True:
            members = self._members(owner)
            step = next_step(members, replicas, now_ns, parallel=spec.parallel)
            created = self._create(owner, step.make, members, now_ns) if step.make else 0
            if step.remove:
                workloads.scale_down(owner, np.array(step.remove, dtype=np.int64), now_ns)
            if step.again_ns != now_ns:
                break
        if workloads.unfinished_rollout(owner) is None or spec.strategy.type == "OnDelete" or created < len(step.make):
            return step.again_ns
        members = self._members(owner)
        settled = (
            len(members) == replicas
            and not step.make
            and not any(member.terminating or member.ready_ns > now_ns for member in members.values())
        )
        if (spec.parallel or settled) and (old := next_updates(members, replicas, spec.strategy, now_ns)):
            workloads.replace_pods(owner, np.array([member.row for member in old], dtype=np.int64), now_ns)
            return now_ns
        return step.again_ns

    def holds(self, owner: int, old_rows: Ints) -> bool:
        partition, ordinals = self._workloads.spec(owner).strategy.partition or 0, self.ordinals[owner]
        return super().holds(owner, old_rows) or all(ordinals[row] < partition for row in old_rows.tolist())

    def successor_template(self, owner: int, row: int) -> WorkloadSpec:
        workloads, state = self._workloads, self._state
        spec = workloads.spec(owner)
        pods = workloads.pods(owner)
        stable, partition = self._partition(owner, pods[(pods != row) & ~is_terminating(state, pods)])
        return stable if stable is not None and spec.number_of(state.pod_name(row)) < partition else spec

    def _partition(self, owner: int, staying: Iterable[int]) -> tuple[WorkloadSpec | None, int]:
        """Return any earlier template, and the ordinal below which new pods get it, given the pods that stay."""
        workloads = self._workloads
        strategy, rollout = workloads.spec(owner).strategy, workloads.unfinished_rollout(owner)
        if rollout is None or strategy.type != "RollingUpdate":
            return None, 0
        partition = strategy.partition
        if partition is None:
            partition = int(np.count_nonzero(~workloads.is_updated(owner, np.fromiter(staying, np.int64))))
        return rollout.stable_template(), partition

    def _members(self, owner: int) -> dict[int, Member]:
        workloads = self._workloads
        workloads.active(owner)
        rows = workloads.pods(owner)
        ordinals = self.ordinals[owner] = {row: self.ordinals[owner][row] for row in rows.tolist()}
        available_ns, terminating = workloads.available_ns(owner, rows), is_terminating(self._state, rows)
        members = map(
            Member,
            ordinals,
            available_ns.tolist(),
            terminating.tolist(),
            workloads.is_updated(owner, rows),
            strict=False,
        )
        return dict(zip(ordinals.values(), members, strict=True))

    def _create(self, owner: int, ordinals: tuple[int, ...], members: Mapping[int, Member], now_ns: int) -> int:
        """Create the pods that admission allows, and return their number."""
        workloads = self._workloads
        stable, partition = self._partition(owner, (item.row for item in members.values() if not item.terminating))
        created = 0
        for old, is_below in ((stable, True), (None, False)):
            wanted = [ordinal for ordinal in ordinals if (ordinal < partition) == is_below]
            if wanted and (admitted := wanted[: workloads.admit(owner, len(wanted), now_ns, old)]):
                rows = workloads.create(owner, len(admitted), admitted, old=old)
                self.ordinals[owner].update(zip(rows.tolist(), admitted, strict=True))
                created += len(admitted)
        return created

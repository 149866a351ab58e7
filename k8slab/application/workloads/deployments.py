"""Reconcile Deployments: size the ReplicaSet of each template, and give it that many pods.

The functions take the sizes and the available pods of the ReplicaSets, oldest first and the current one last. They
follow kube-controller-manager's pkg/controller/deployment.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import compress
from typing import NamedTuple

import numpy as np

from k8slab.application.workloads.pods import Reconciler
from k8slab.application.workloads.rollouts import Rollout, is_draft
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.cluster.columns import NEVER


def rolling_step(sizes: Sequence[int], available: Sequence[int], replicas: int, strategy: Strategy) -> list[int]:
    """Return the sizes after one step of a rolling update: the new set grows if it can, or else the old ones shrink.

    >>> rolling_step([10, 0], [10, 0], 10, Strategy()), rolling_step([10, 3], [10, 0], 10, Strategy())
    ([10, 3], [8, 3])
    """
    surge, unavailable = strategy.limits("Deployment", replicas)
    *old, new = sizes
    grown = min(replicas, new + max(0, replicas + surge - sum(sizes)))
    if grown != new:
        return [*old, grown]
    min_available = replicas - unavailable
    # New pods that are not available yet do not count, so a broken release cannot take the old pods down.
    budget = sum(old) + available[-1] - min_available
    if budget <= 0:
        return [*old, new]
    for index, size in enumerate(old):  # Unavailable pods go first, or they would block the rollout.
        removed = min(budget, size - available[index])
        old[index] -= removed
        budget -= removed
    budget = max(0, sum(available) - min_available)
    for index, size in enumerate(old):
        removed = min(budget, size)
        old[index] -= removed
        budget -= removed
    return [*old, new]


def scaled(
    rollout: Rollout, available: Sequence[int], replicas: int, strategy: Strategy, *, is_draft: bool = False
) -> list[int]:
    """Return the sizes for a new replica count. During a rolling update, all sets change in proportion to their size.

    `is_draft` means that the current template has no ReplicaSet yet.

    >>> scaled(Rollout((), (8, 5), 10, 13), [8, 0], 15, Strategy(max_surge=3))
    [11, 7]
    """
    sizes = list(rollout.sizes)
    active = [index for index, size in enumerate(sizes) if size]
    if len(active) == 1:
        sizes[active[0]] = replicas
        return sizes
    if not active:
        latest = -2 if is_draft else -1
        sizes[latest] = replicas
        return sizes
    is_saturated = sizes[-1] == available[-1] == rollout.replicas == replicas
    if is_saturated:
        return _only_current(len(sizes), replicas)
    if strategy.type != "RollingUpdate":
        return sizes
    surge, _ = strategy.limits("Deployment", replicas)
    allowed = replicas + surge if replicas else 0
    return _in_proportion(sizes, rollout.max_replicas or sum(sizes), allowed)


def _in_proportion(sizes: Sequence[int], allowed_before: int, allowed: int) -> list[int]:
    """Scale the sizes by allowed / allowed_before, so that they add up to `allowed`."""
    result = list(sizes)
    remaining = allowed - sum(sizes)
    direction = 1 if remaining > 0 else -1
    active = [index for index, size in enumerate(sizes) if size]
    # The largest set comes first. Among equal ones, the newest grows first and the oldest shrinks first.
    active.sort(key=lambda index: (-sizes[index], -direction * index))
    for index in active:
        if not remaining:
            break
        rounded_size = (2 * sizes[index] * allowed + allowed_before) // (2 * allowed_before)
        share = rounded_size - sizes[index]
        change = min(share, remaining) if direction > 0 else max(share, remaining)
        result[index] += change
        remaining -= change
    # The largest set takes what the rounding has left over.
    result[active[0]] = max(0, result[active[0]] + remaining)
    return result


def _only_current(count: int, replicas: int) -> list[int]:
    """Return the sizes of `count` ReplicaSets of which only the current one has pods."""
    return [0] * (count - 1) + [replicas]


class _PodCounts(NamedTuple):
    """The numbers of active and of available pods of each ReplicaSet."""

    active: list[int]
    available: list[int]


class Deployments(Reconciler):
    """The reconciler of Deployments."""

    def reconcile(self, owner: int, now_ns: int) -> int:
        workloads = self._workloads
        if (rollout := workloads.unfinished_rollout(owner)) is not None:
            self._roll_out(owner, rollout, now_ns)
            return NEVER
        active = workloads.active(owner)
        missing = workloads.replicas(owner) - len(active)
        if missing > 0:
            workloads.create(owner, workloads.admit(owner, missing, now_ns))
        elif missing < 0:
            workloads.scale_down(owner, workloads.deletion_order(owner, active, now_ns)[:-missing], now_ns)
        return NEVER

    def successor_template(self, owner: int, row: int) -> WorkloadSpec:
        if self._workloads.unfinished_rollout(owner) is None:
            return self._workloads.spec(owner)
        # Each ReplicaSet replaces its own pods.
        return self._workloads.templates_of(owner, np.array([row]))[0]

    def _roll_out(self, owner: int, first: Rollout, now_ns: int) -> None:
        """Resize the ReplicaSets until they must wait for a pod, and then create their missing pods."""
        workloads = self._workloads
        spec = workloads.spec(owner)
        replicas = workloads.replicas(owner)
        surge, _ = spec.strategy.limits("Deployment", replicas)
        names = [template.revision for template in (*first.old, spec)]
        rollout = first
        counts = self._delete_surplus(owner, names, rollout.sizes, now_ns)
        while True:
            sizes = self._next_sizes(owner, rollout, counts.available)
            if tuple(sizes) == rollout.sizes and replicas == rollout.replicas:
                break
            rollout = replace(rollout, sizes=tuple(sizes), replicas=replicas, max_replicas=replicas + surge)
            if any(size < count for size, count in zip(sizes, counts.active, strict=True)):
                counts = self._delete_surplus(owner, names, sizes, now_ns)
        if rollout is not first:
            workloads.set_rollout(owner, rollout)
        for old, size, count in zip((*rollout.old, None), rollout.sizes, counts.active, strict=True):
            if size > count and (admitted := workloads.admit(owner, size - count, now_ns, old)):
                workloads.create(owner, admitted, old=old)

    def _next_sizes(self, owner: int, rollout: Rollout, available: Sequence[int]) -> list[int]:
        """Return the sizes after one sync of the Deployment controller."""
        workloads = self._workloads
        strategy = workloads.spec(owner).strategy
        replicas = workloads.replicas(owner)
        is_scaling_event = rollout.replicas != replicas and any(rollout.sizes)
        if strategy.paused or is_scaling_event:
            return scaled(rollout, available, replicas, strategy, is_draft=is_draft(rollout, workloads.spec(owner)))
        if strategy.type != "Recreate":
            return rolling_step(rollout.sizes, available, replicas, strategy)
        # Recreate also waits for old pods that are terminating.
        old_pods_exist = any(rollout.sizes[:-1]) or not workloads.is_updated(owner, workloads.pods(owner)).all()
        return _only_current(len(rollout.sizes), rollout.sizes[-1] if old_pods_exist else replicas)

    def _delete_surplus(self, owner: int, names: Sequence[str], sizes: Sequence[int], now_ns: int) -> _PodCounts:
        """Shrink the ReplicaSets to their sizes, and count their remaining pods."""
        workloads = self._workloads
        active = workloads.active(owner)
        revisions = workloads.revisions(active)
        size_of = dict(zip(names, sizes, strict=True))
        surplus = {name: revisions.count(name) - size_of.get(name, 0) for name in dict.fromkeys(revisions)}
        if max(surplus.values(), default=0) > 0:
            ordered = workloads.deletion_order(owner, active, now_ns)
            ordered_revisions = np.array(workloads.revisions(ordered))
            deleted = [ordered[ordered_revisions == name][:count] for name, count in surplus.items() if count > 0]
            workloads.replace_pods(owner, np.concatenate(deleted), now_ns)
            active = workloads.active(owner)
            revisions = workloads.revisions(active)
        is_available = workloads.available_ns(owner, active) <= now_ns
        available = list(compress(revisions, is_available.tolist()))
        return _PodCounts([revisions.count(name) for name in names], [available.count(name) for name in names])

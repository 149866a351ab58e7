"""Find the workloads that no drain can evict after a change, because of their PodDisruptionBudgets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container
from typing import NamedTuple

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.domain.arrays import Ints
from k8slab.operations.what_if.findings.table import UNDRAINABLE, Finding
from k8slab.operations.what_if.outcomes import Pod, pods_of
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.disruption.evictor import ensure_evictor


class _Blocker(NamedTuple):
    """A pod whose eviction is refused even if all pods are ready."""

    pod: Pod
    reason: Reason


def undrainable_workloads(before: SteadyState, after: SteadyState, namespaces: Container[str]) -> dict[Finding, Reason]:
    """Return a finding for each workload that blocks every drain of its nodes after a change, but not without it.

    namespaces : those in which the change affects any object or pod. A budget depends only on its own namespace
    """
    blockers = _blockers_by_workload(after, namespaces)
    earlier = _blockers_by_workload(before, namespaces) if blockers else {}
    found = {}
    for workload, entries in blockers.items():
        if workload not in earlier:
            nodes = ", ".join(dict.fromkeys(entry.pod.node for entry in entries if entry.pod.node))
            reason = entries[0].reason
            found[Finding(workload, UNDRAINABLE, len(entries), nodes, reason.text)] = reason
    return found


def _candidates(steady: SteadyState, budgets: DisruptionBudgets, namespaces: Container[str]) -> Ints:
    """Return the rows of the pods that have several budgets, or one that allows no eviction."""
    rows = np.flatnonzero(steady.world.state.pod_alive)
    column = steady.world.state.pod_columns(rows).namespaces
    rows = rows[np.array([*(name in namespaces for name in column.values), True])[column.codes]]
    budget_count = np.zeros(len(rows), dtype=np.int64)
    is_held = np.zeros(len(rows), dtype=np.bool_)
    for number, indices in budgets.group_by_budget(rows).items():
        status = budgets.status(number, steady.world.clock.now())
        budget_count[indices] += 1
        if status.expected_pods <= status.desired_healthy:
            is_held[indices] = True
    return np.asarray(rows[is_held | (budget_count > 1)])


def _blockers_by_workload(steady: SteadyState, namespaces: Container[str]) -> dict[str, list[_Blocker]]:
    _, budgets = ensure_evictor(steady.world)
    if not budgets.budgets:
        return {}
    rows = _candidates(steady, budgets, namespaces)
    pods = [pod for pod in pods_of(steady, rows).values() if not pod.is_node_bound]  # A drain leaves those alone.
    reasons: dict[Pod, Reason] = {}
    covered: set[int] = set()
    for number, indices in budgets.group_by_budget(np.array([pod.row for pod in pods], dtype=np.int64)).items():
        name = budgets.budgets[number].name
        status = budgets.status(number, steady.world.clock.now())
        for index in indices:
            if index in covered:
                text = "the API server evicts no pod that has more than one PodDisruptionBudget"
                reasons[pods[index]] = Reason(text, (Cause.EVICTION_REFUSED,))
            elif status.expected_pods <= status.desired_healthy:
                text = f"PodDisruptionBudget {name} allows no eviction, even if all its pods are ready"
                reasons[pods[index]] = Reason(text, (Cause.EVICTION_REFUSED,), budget=name)
        covered.update(indices)
    blockers = defaultdict(list)
    for pod, reason in reasons.items():
        blockers[pod.workload or pod.name].append(_Blocker(pod, reason))
    return blockers

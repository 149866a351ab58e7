"""Find the workloads that no drain can evict after a change, because of their PodDisruptionBudgets."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import NamedTuple

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.domain.arrays import Ints
from k8slab.operations.what_if.findings.simulated_change import Harm, Side, SimulatedChange
from k8slab.operations.what_if.outcomes import Pod, pods_of
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.disruption.evictor import ensure_evictor


class _Blocker(NamedTuple):
    """A pod whose eviction is refused even if all pods are ready."""

    pod: Pod
    reason: Reason


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each workload that blocks every drain of its nodes after manifests are applied, but not without them."""
    if not change.manifests:
        return
    # A budget depends only on its own namespace.
    namespaces = change.edited_namespaces | change.comparison.touched_namespaces()
    blockers = _blockers_by_workload(change.after, namespaces)
    earlier = _blockers_by_workload(change.before, namespaces) if blockers else {}
    for workload, entries in blockers.items():
        if workload not in earlier:
            nodes = ", ".join(dict.fromkeys(entry.pod.node for entry in entries if entry.pod.node))
            yield Harm(workload, len(entries), entries[0].reason, nodes)


def _candidates(steady: SteadyState, budgets: DisruptionBudgets, rows: Ints) -> Ints:
    """Return the rows of the pods that have several budgets, or one that allows no eviction."""
    # A budget holds its pods if it needs all of them healthy.
    budget_count = np.zeros(len(rows), dtype=np.int64)
    is_held = np.zeros(len(rows), dtype=np.bool_)
    for number, indices in budgets.group_by_budget(rows).items():
        status = budgets.status(number, steady.world.clock.now())
        budget_count[indices] += 1
        if status.expected_pods <= status.desired_healthy:
            is_held[indices] = True
    return np.asarray(rows[is_held | (budget_count > 1)])


def _blockers_by_workload(side: Side, namespaces: Collection[str]) -> dict[str, list[_Blocker]]:
    steady = side.steady
    _, budgets = ensure_evictor(steady.world)
    if not budgets.budgets:
        return {}
    rows = _candidates(steady, budgets, side.rows_in(namespaces))
    pods = [pod for pod in pods_of(steady, rows).values() if not pod.is_node_bound]  # A drain leaves those alone.
    reasons: dict[Pod, Reason] = {}
    # The pods of the budgets so far. A pod that is met again has several budgets.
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

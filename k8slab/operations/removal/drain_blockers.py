"""What keeps a node from being drained, whatever room the other nodes have."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.node_autoscaling.running_pods import (
    BLOCK_REASONS,
    LOCAL,
    MOVES,
    STAYS,
    SYSTEM_NAMESPACE,
    RunningPods,
)
from k8slab.domain.columns import NEVER, NOT_STARTED
from k8slab.domain.instants import to_ns
from k8slab.domain.node_autoscaling.disruption_labels import CONTROL_PLANE_ROLES, DO_NOT_DISRUPT, SCALE_DOWN_DISABLED
from k8slab.domain.node_autoscaling.karpenter.do_not_disrupt import protection_ns
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.selectors import selector_mask
from k8slab.errors import InputError

# The kinds of blockers.
NODE, POD, BUDGET, STORAGE = "node", "pod", "budget", "local storage"
CONTROL_PLANE: Final = "it is a control-plane node"


class Blocker(NamedTuple):
    """Why a node is kept: the kind of blocker, the reason, and the row of the blocking pod or -1."""

    node: int
    held_by: str
    reason: str
    pod: int = -1


class DrainBlockers:
    """Iterates over all blockers, by the rules of cluster-autoscaler and Karpenter. A node's first is its main one.

    now           : by default, the latest time that the state records
    bare_block    : whether pods without a built-in controller block
    storage_block : whether pods with local storage block
    rows, nodes, statuses : the bound pods by node, with their nodes and drain statuses
    budget_counts : by pod row, the number of budgets that select the pod
    """

    def __init__(
        self, state: ClusterStatePort, now: datetime | None, *, bare_block: bool = True, storage_block: bool = True
    ) -> None:
        self._state = state
        self._now_ns = _now_ns(state, now)
        self._read_budgets()
        running = RunningPods(
            state,
            lambda rows: np.zeros(len(rows), dtype=np.bool_),
            bare_block=bare_block,
            custom_block=bare_block,
            storage_block=storage_block,
            protected=lambda rows: self._budget_of[rows] >= 0,
        )
        rows = running.rows()
        self.rows = rows[np.argsort(state.pod_node[rows], kind="stable")]
        self.nodes = state.pod_node[self.rows].astype(np.int64)
        self.statuses = running.statuses(self.rows)
        running.release_old_system_pods(self.rows, self.statuses, self._now_ns)

    def __iter__(self) -> Iterator[Blocker]:
        yield from self._protections()
        budgets = self._state.objects.budgets
        allowed = np.array([budget.allowed for budget in budgets] + [1])
        pod_budgets = self._budget_of[self.rows]
        exhausted = (allowed[pod_budgets] < 1) & (self.statuses == MOVES)
        for index in np.flatnonzero((self.statuses > STAYS) | exhausted).tolist():
            node = int(self.nodes[index])
            row = int(self.rows[index])
            status = int(self.statuses[index])
            if status > STAYS:
                yield Blocker(node, STORAGE if status == LOCAL else POD, BLOCK_REASONS[status], row)
            elif self.budget_counts[row] > 1:
                yield Blocker(node, BUDGET, "more than one budget selects the pod, so it cannot be evicted", row)
            else:
                budget = budgets[int(pod_budgets[index])]
                yield Blocker(node, BUDGET, f"budget {budget.namespace}/{budget.name} allows no disruption", row)

    def _read_budgets(self) -> None:
        """Find the strictest disruption budget of each pod, or -1 if it has none, and count its budgets."""
        state = self._state
        self._budget_of = np.full(state.pod_count, -1, dtype=np.int32)
        self.budget_counts = np.zeros(state.pod_count, dtype=np.int32)
        budgets = state.objects.budgets
        if not budgets:
            return
        rows = np.flatnonzero(state.pod_alive)
        pods = state.pod_columns(rows)
        for number in sorted(range(len(budgets)), key=lambda k: -budgets[k].allowed):
            budget = budgets[number]
            covered = selector_mask(budget.selector, pods.labels, len(rows)) & pods.namespaces.equals(budget.namespace)
            self._budget_of[rows[covered]] = number
            self.budget_counts[rows[covered]] += 1

    def _protections(self) -> Iterator[Blocker]:
        """Yield the nodes that a role or an annotation protects."""
        state, pods = self._state, self._state.pod_columns(self.rows)
        roles = [column for key in CONTROL_PLANE_ROLES if (column := state.node_label(key)) is not None]
        for node in np.flatnonzero(state.node_alive).tolist():
            is_tainted = any(taint.key in CONTROL_PLANE_ROLES for taint in state.node_taints(node))
            if is_tainted or any(column[node] not in (None, "false") for column in roles):
                yield Blocker(node, NODE, CONTROL_PLANE)
        if (component := pods.labels.get("component")) is not None:
            is_server = component.equals("kube-apiserver") & pods.namespaces.equals(SYSTEM_NAMESPACE)
            for node in self.nodes[is_server].tolist():
                yield Blocker(node, NODE, CONTROL_PLANE)
        annotations = {SCALE_DOWN_DISABLED: "ScaleDownDisabledAnnotation", DO_NOT_DISRUPT: f"node has {DO_NOT_DISRUPT}"}
        for key, reason in annotations.items():
            if (column := state.node_label(key)) is not None:
                for node in np.flatnonzero(column.equals("true")).tolist():
                    yield Blocker(node, NODE, reason)
        if (column := pods.labels.get(DO_NOT_DISRUPT)) is not None:
            for k in np.flatnonzero((column.codes >= 0) & (pods.leaving == 0)).tolist():
                span_ns, started_ns = protection_ns(column[k] or ""), int(state.pod_started[self.rows[k]])
                if span_ns and (span_ns == NEVER or started_ns == NOT_STARTED or self._now_ns < started_ns + span_ns):
                    yield Blocker(int(self.nodes[k]), POD, f"pod has {DO_NOT_DISRUPT}", int(self.rows[k]))


def _now_ns(state: ClusterStatePort, now: datetime | None) -> int:
    if now is None:
        started_ns = state.pod_started[state.pod_started != NOT_STARTED]
        last_event_ns = state.record(max(state.version - 1, 0)).at_ns
        return int(np.concatenate([started_ns, last_event_ns]).max(initial=0))
    if not isinstance(now, datetime):
        raise InputError(f"now={now!r}; expected a datetime")
    return to_ns(now)

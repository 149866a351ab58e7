"""Determine which nodes could be removed now, where their pods would move, and what blocks the other nodes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from html import escape
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt
import pandas as pd

from k8slab.analysis.frames import percent_column, texts
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.running_pods import BARE, BLOCKERS, LOCAL, MOVES, STAYS, RunningPods
from k8slab.domain.arrays import Ints
from k8slab.domain.node_autoscaling.disruption_labels import SCALE_DOWN_DISABLED
from k8slab.domain.resources import PODS
from k8slab.domain.selectors import selector_mask
from k8slab.errors import InputError
from k8slab.experiments.progress import progress_bar
from k8slab.policies import Policy, as_policy
from k8slab.policies.feasibility import GpuConstraints, GpuModel, check_gpu_model
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.trial_placement import filters_only, without_node
from k8slab.units import counted

if TYPE_CHECKING:
    from k8slab.datasets import Cluster
    from k8slab.domain.ports import ClusterStatePort

# Values of the `held_by` column, which says what blocks a node's removal.
NODE, POD, BUDGET, AFFINITY, STORAGE, ROOM = "node", "pod", "budget", "affinity", "local storage", "room"
EMPTY = ""
_SHOWN: Final = 20


def removable_nodes(
    source: Any,
    policy: str | Policy = "kube-default",
    *,
    bare_pods_move: bool = False,
    scoring: bool = False,
    progress: bool = True,
    gpu_model: GpuModel = "devices",
) -> RemovableNodes:
    """Check for each node whether it could be removed, with all other nodes unchanged.

    A node's pods are moved one at a time, in binding order, and only to ready nodes. DaemonSet pods and static pods
    are deleted with their node. Disruption budgets come from the Kubernetes objects of `source`.

    Parameters
    ----------
    source : Cluster, Placement or ClusterState
        The nodes and their bound pods.
    policy : str or Policy, default "kube-default"
        The policy whose filters determine where a pod may move.
    bare_pods_move : bool, default False
        Whether pods without a controller may move. If False, they block their node, because nothing would recreate
        them.
    scoring : bool, default False
        Whether pods move to the node that the policy scores highest instead of the first node that fits.
    progress : bool, default True
        Whether to show a progress bar.
    gpu_model : {"devices", "pooled"}, default "devices"
        How GPU requests are checked, as in `schedule`.

    Returns
    -------
    RemovableNodes
        The result for each node, and the pod moves for the removable nodes.

    Raises
    ------
    InputError
        If `source` is a cluster without bound pods, or has an unsupported type.
    """
    state = _state_of(source)
    chosen = filters_only(as_policy(policy), scoring=scoring)
    if check_gpu_model(gpu_model) == "devices":
        running = state.pod_columns(np.flatnonzero(state.pod_node >= 0))
        chosen = GpuConstraints.of(state.node_columns().labels, [running]).applied_to(chosen)
    asking = _Asking(state, chosen, bare_block=not bare_pods_move)
    with progress_bar("removable nodes", state.node_count, show=progress) as bar:
        return asking.answer(bar.advance)


@dataclass(frozen=True, eq=False)
class RemovableNodes:
    """The result of `removable_nodes`.

    Parameters
    ----------
    frame : pandas.DataFrame
        One row per node. `held_by` is the kind of blocker, and `reason` explains it. See the `removable_nodes` frame
        for all columns.
    moves : pandas.DataFrame
        One row per pod that would move off a removable node, with its destination. See the `removable_nodes.moves`
        frame.
    """

    frame: pd.DataFrame
    moves: pd.DataFrame

    @cached_property
    def summary(self) -> pd.DataFrame:
        """The number of nodes per kind of blocker (`held_by`), largest first. Removable nodes have the kind ""."""
        counts = self.frame["held_by"].value_counts()
        return pd.DataFrame({"held_by": counts.index.to_numpy(dtype=object), "nodes": counts.to_numpy(np.int64)})

    def _hint(self) -> str:
        """Return advice about bare pods, which block every node of a workload that has no controllers."""
        bare = int((self.frame["reason"] == BLOCKERS[BARE]).sum())
        if not bare:
            return ""
        return f"; {counted(bare, 'node')} blocked by pods without a controller (pass bare_pods_move=True to move them)"

    def __repr__(self) -> str:
        could = f"{int(self.frame['removable'].sum()):,} of {len(self.frame):,} nodes are removable"
        return f"<RemovableNodes: {could}{self._hint()}>"

    def _repr_html_(self) -> str:
        could = int(self.frame["removable"].sum())
        held = [(str(kind), int(nodes)) for kind, nodes in self.summary.itertuples(index=False) if kind]
        told = ", ".join(f"{escape(kind)} {nodes:,}" for kind, nodes in held)
        shown = self.frame.head(_SHOWN).to_html(index=False, float_format=lambda value: f"{value:.1f}")
        rest = f"<p>... and {len(self.frame) - _SHOWN:,} more</p>" if len(self.frame) > _SHOWN else ""
        return (
            f"<p><b>{could:,} of {len(self.frame):,} nodes are removable</b>, each considered separately"
            f"{'; blocked by: ' + told if told else ''}{self._hint()}.</p>{shown}{rest}"
        )


def _state_of(source: Any) -> ClusterStatePort:
    from k8slab.datasets import Cluster as ClusterType
    from k8slab.experiments.scheduling.placement import Placement
    from k8slab.state import ClusterState

    if isinstance(source, ClusterState):
        return source
    if isinstance(source, Placement):
        return source.state()
    if isinstance(source, ClusterType):
        cluster: Cluster = source
        if cluster.bound is None:
            raise InputError("the cluster has no bound pods, so every node is removable; expected a cluster with pods")
        return cluster.with_host_names().new_state()
    raise InputError(f"source is a {type(source).__name__}; expected a Cluster, a Placement or a ClusterState")


class _Asking:
    """Simulates the drain of each node, with inputs that are computed once for all nodes."""

    def __init__(self, state: ClusterStatePort, policy: Policy, *, bare_block: bool) -> None:
        self._state = state
        self._policy = policy
        none = np.full(state.node_count, -1, dtype=np.int32)
        self._fits = Fits(policy, state, [], lambda: none)
        self._budget_of = self._budgets()
        self._running = RunningPods(
            state, lambda rows: np.zeros(len(rows), dtype=np.bool_), bare_block=bare_block,
            protected=lambda rows: self._budget_of[rows] >= 0,
        )  # fmt: skip
        rows = self._running.rows()
        self._rows = rows[np.argsort(state.pod_node[rows], kind="stable")]
        self._nodes = state.pod_node[self._rows].astype(np.int64)
        self._kinds = self._running.kinds(self._rows)

    def _budgets(self) -> npt.NDArray[np.int32]:
        """Return the strictest disruption budget of each pod, int32[P], or -1 if it has none."""
        state = self._state
        found = np.full(state.pod_count, -1, dtype=np.int32)
        budgets = state.objects.budgets
        if not budgets:
            return found
        rows = np.flatnonzero(state.pod_alive)
        pods = state.pod_columns(rows)
        for number in sorted(range(len(budgets)), key=lambda k: -budgets[k].allowed):
            budget = budgets[number]
            mine = selector_mask(budget.selector, pods.labels, len(rows)) & pods.namespaces.equals(budget.namespace)
            found[rows[mine]] = number
        return found

    def answer(self, report: Callable[[int], None]) -> RemovableNodes:
        """Evaluate every live node."""
        nodes = np.flatnonzero(self._state.node_alive)
        held_by, why, blocking = self._holds(nodes)
        target, stuck = self._tried(nodes, report)
        for place in np.flatnonzero(stuck >= 0).tolist():
            if not held_by[place]:
                held_by[place], why[place] = self._lack(int(stuck[place]), int(nodes[place]))
                blocking[place] = int(self._rows[stuck[place]])
        return RemovableNodes(self._frame(nodes, held_by, why, blocking), self._moves(nodes, held_by, target))

    # -- blockers that do not depend on capacity -------------------------------------------

    def _holds(self, nodes: Ints) -> tuple[list[str], list[str], list[int]]:
        place_of = np.full(self._state.node_count, -1, dtype=np.int64)
        place_of[nodes] = np.arange(len(nodes))
        held_by, why, blocking = [EMPTY] * len(nodes), [""] * len(nodes), [-1] * len(nodes)
        budgets = self._state.objects.budgets
        allowed = np.array([budget.allowed for budget in budgets] + [1])
        of = self._budget_of[self._rows]
        disabled = self._state.node_label(SCALE_DOWN_DISABLED)
        for place in np.flatnonzero(disabled.equals("true")[nodes]).tolist() if disabled is not None else ():
            held_by[place], why[place] = NODE, "ScaleDownDisabledAnnotation"
        spent = (allowed[of] < 1) & (self._kinds == MOVES)
        for k in np.flatnonzero((self._kinds > STAYS) | spent).tolist():
            place = int(place_of[self._nodes[k]])
            if held_by[place]:
                continue
            kind = int(self._kinds[k])
            blocking[place] = int(self._rows[k])
            if kind > STAYS:
                held_by[place], why[place] = (STORAGE if kind == LOCAL else POD), BLOCKERS[kind]
            else:
                budget = budgets[int(of[k])]
                held_by[place] = BUDGET
                why[place] = f"budget {budget.namespace}/{budget.name} allows no disruption"
        return held_by, why, blocking

    # -- drain simulation --------------------------------------------------------------------

    def _tried(self, nodes: Ints, report: Callable[[int], None]) -> tuple[Ints, Ints]:
        """Return each pod's destination, and each node's first pod that does not fit (an index into `_rows`).

        In both arrays, -1 means none.
        """
        from k8slab.kernels.node_autoscaling.repacking import empty_each, link

        state, fits = self._state, self._fits
        movers = np.flatnonzero(self._kinds == MOVES)
        classes = fits.class_of(self._rows)
        head = np.full(state.node_count, -1, dtype=np.int64)
        last, following = head.copy(), np.full(len(self._rows), -1, dtype=np.int64)
        link(movers, self._nodes[movers], head, last, following)
        free = np.ascontiguousarray((state.allocatable - state.requested).T)
        target, stuck = np.full(len(self._rows), -1, dtype=np.int64), np.full(len(nodes), -1, dtype=np.int64)
        compared = bool(self._policy.scores)
        relational = fits.relational[classes[movers]] | compared
        slow = np.unique(self._nodes[movers][relational])
        quick = ~np.isin(nodes, slow)
        for first in range(0, len(nodes), 256):
            part = np.arange(first, min(first + 256, len(nodes)))
            mine = part[quick[part]]
            failed = np.empty(len(mine), dtype=np.int64)
            empty_each(
                nodes[mine], head, following, classes, fits.request, fits.verdicts(), free, fits.is_open(), target,
                failed,
            )  # fmt: skip
            stuck[mine] = failed
            for place in part[~quick[part]].tolist():
                stuck[place] = self._tried_by_policy(int(nodes[place]), movers, target)
            report(len(part))
        return target, stuck

    def _tried_by_policy(self, node: int, movers: Ints, target: Ints) -> int:
        """Simulate one node's drain with the policy's plugins, for inter-pod constraints or scoring."""
        mine = movers[self._nodes[movers] == node]
        none = np.zeros(self._state.node_count, dtype=np.bool_)
        columns = without_node(self._state.node_columns(), node, none)
        found = self._policy.place(columns, self._state.pod_columns(self._rows[mine])).node_rows
        if (found < 0).any():
            return int(mine[np.argmin(found)])
        target[mine] = found
        return -1

    def _lack(self, place: int, node: int) -> tuple[str, str]:
        """Return the kind of blocker and the reason for a pod that fits on no other node."""
        state, fits = self._state, self._fits
        pod_class = int(fits.class_of(self._rows[place : place + 1])[0])
        others = fits.is_open() & fits.on_node()[pod_class]
        others[node] = False
        if not others.any():
            has_model = model_codes(state.pod_columns(self._rows[place : place + 1]))[0] >= 0
            rules = "selectors, affinity and GPU models" if has_model else "selectors and affinity"
            return AFFINITY, f"no other node that its tolerations, {rules} allow"
        request = fits.request[pod_class]
        asks = request > 0
        free = (state.allocatable - state.requested)[:, others]
        fitting = free >= request[:, None]
        if fitting[asks].all(axis=0).any():
            pod_rows = self._rows[place : place + 1]
            if not (fitting[asks].all(axis=0) & fits.has_devices(int(pod_rows[0]))[others]).any():
                return ROOM, "no other node has enough free GPU devices"
            only_devices = fits.needs_devices(request[None])[0] and state.plain(pod_rows)[0]
            if fits.relational[pod_class] and not only_devices:
                return AFFINITY, "the rules about other pods leave no other node"
            return ROOM, "the room is taken by other pods of this node"
        for row, name in enumerate(state.schema.names):
            if asks[row] and not fitting[row].any():
                return ROOM, f"no other node has enough {name}"
        return ROOM, "no other node has enough of everything"

    # -- frames --------------------------------------------------------------------------------

    def _frame(self, nodes: Ints, held_by: list[str], why: list[str], blocking: list[int]) -> pd.DataFrame:
        state = self._state
        moving = np.bincount(self._nodes[self._kinds != STAYS], minlength=state.node_count)[nodes]
        frame: dict[str, Any] = {
            "node": texts(state.node_name(int(node)) for node in nodes),
            "removable": np.array([not held for held in held_by], dtype=np.bool_),
            "pods": moving.astype(np.int64),
            "held_by": texts(held_by),
            "reason": texts(why),
            "pod": texts(None if row < 0 else state.pod_name(row) for row in blocking),
        }
        for resource in state.schema.names:
            if resource != PODS:
                row = state.schema.index(resource)
                has, holds = state.allocatable[row, nodes], state.requested[row, nodes]
                share = np.full(len(nodes), np.nan)
                np.divide(100.0 * holds, has, out=share, where=has > 0)
                frame[percent_column(resource, "requested")] = share
        return pd.DataFrame(frame)

    def _moves(self, nodes: Ints, held_by: list[str], target: Ints) -> pd.DataFrame:
        state = self._state
        could = np.zeros(state.node_count, dtype=np.bool_)
        could[nodes] = np.array([not held for held in held_by], dtype=np.bool_)
        moved = np.flatnonzero(could[self._nodes] & (self._kinds == MOVES) & (target >= 0))
        names = state.node_names.to_array()
        return pd.DataFrame(
            {
                "node": names[self._nodes[moved]],
                "pod": texts(state.pod_name(int(row)) for row in self._rows[moved]),
                "target": names[target[moved]],
            }
        )

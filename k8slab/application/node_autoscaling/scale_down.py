"""Scale-down planning of cluster-autoscaler: find unneeded nodes, and select those that are due for deletion."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Final

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot, Kept
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS, Kinds, PodKinds
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER, with_room
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.cluster_autoscaler.deletion_budget import (
    AtomicGroup,
    DeletionBudget,
    Deletions,
    GroupNodes,
    crop_to_budget,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.scale_down import (
    UNNEEDED_NS,
    UNREADY_NS,
    UTILIZATION_THRESHOLD,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import Skipped
from k8slab.domain.node_autoscaling.disruption_labels import SCALE_DOWN_DISABLED
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import CPU, MEMORY, is_gpu
from k8slab.policies.feasibility import tracks_devices
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import without_node

if TYPE_CHECKING:
    from k8slab.kernels.node_autoscaling.scale_down import Eligibility

_IS_READY: Final = np.array([state not in (NodeState.NOT_READY, NodeState.UNKNOWN) for state in NODE_STATES])


@dataclass(frozen=True)
class ScaleDownRules:
    """Scale-down flags.

    unready_enabled : whether unready nodes may be removed
    ignored         : pods excluded from both usage and capacity
    recheck_ns      : delay before an unremovable node is simulated again
    """

    utilization_threshold: float = UTILIZATION_THRESHOLD
    unneeded_ns: int = UNNEEDED_NS
    unready_ns: int = UNREADY_NS
    unready_enabled: bool = True
    skipped: Skipped = field(default_factory=Skipped)
    remember_ns: int = 300 * 10**9
    budget: DeletionBudget = field(default_factory=DeletionBudget)


class ScaleDown:
    """Tracks unneeded nodes. `deleting_nodes` returns the nodes that are being deleted."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        fits: Fits,
        snapshot: ClusterSnapshot,
        policy: Policy,
        running: PodKinds,
        budgets: DisruptionBudgets,
        rules: ScaleDownRules,
        gone: Callable[[], list[int]],
    ) -> None:
        self._state = state
        self._provider = provider
        self._fits = fits
        self._snapshot = snapshot
        self._policy = policy
        self._running = running
        self._budgets = budgets
        self._rules = rules
        self._gone = gone
        self._skips = rules.skipped != Skipped()
        names = state.schema.names
        self._nothing: Ints = np.zeros((0, len(names)), dtype=np.int64)
        gpus = [row for row, name in enumerate(names) if is_gpu(name)]
        self._gpu_rows = np.array(gpus, dtype=np.int64)
        self._shared_rows = np.array([names.index(name) for name in (CPU, MEMORY)], dtype=np.int64)
        own = [group.utilization_threshold for group in provider.groups]
        default = rules.utilization_threshold
        self._threshold = np.array([default if one is None else one for one in own] or [default])
        self._gpu = np.array([group.gpu for group in provider.groups], dtype=np.bool_)
        self._least: Ints = np.array([group.min_size for group in provider.groups], dtype=np.int64)
        # int64[G, 2]: how long an unready node and a ready node must be unneeded.
        self._spans = np.array([_spans(group, rules) for group in provider.groups], dtype=np.int64).reshape(-1, 2)
        # Unneeded nodes, in simulation order.
        self._unneeded: Ints = np.zeros(0, dtype=np.int64)
        # By node row: whether its utilization makes it eligible, and since when it has been unneeded.
        self._idle: Mask = np.zeros(0, dtype=np.bool_)
        self._since: Ints = np.zeros(0, dtype=np.int64)
        self._remembered: dict[int, int] = {}

    # -- unneeded nodes ---------------------------------------------------------------------

    @property
    def unneeded(self) -> dict[int, int]:
        """The unneeded nodes by row, with the time since which each has been unneeded."""
        return {node: self._since.item(node) for node in self._unneeded.tolist()}

    def forget(self) -> None:
        """Clear the unneeded nodes and their timers."""
        self._since[self._unneeded] = NEVER
        self._unneeded = self._unneeded[:0]

    def take(self, nodes: list[int]) -> list[int]:
        """Remove nodes from the unneeded set, and return since when each was unneeded."""
        since_ns = [self._since.item(node) for node in nodes]
        self._since[nodes] = NEVER
        self._unneeded = self._unneeded[self._since[self._unneeded] != NEVER]
        return since_ns

    def heed(self, nodes: Ints) -> None:
        """Update the eligibility of changed nodes."""
        if not len(nodes):
            return
        count = self._state.node_count
        self._idle, self._since = with_room(self._idle, count), with_room(self._since, count, NEVER)
        left_out = self._left_out(nodes)
        kernels.scale_down.worth_trying(nodes, self._snapshot.nodes(), left_out, self._eligible, self._idle)

    def _left_out(self, nodes: Ints) -> Ints:
        """Return the requests on these nodes that are excluded from usage and capacity, int64[K, R].

        Returns int64[0, R] if no pods are ignored, so that the feature costs nothing when it is off.
        """
        if not self._skips:
            return self._nothing
        rows, turn = self._snapshot.pods_on(nodes)
        out = self._running.left_out(rows, self._rules.skipped)
        found = np.zeros((len(nodes), len(self._state.schema)), dtype=np.int64)
        np.add.at(found, turn[out], self._state.pod_request[rows[out]])
        return found

    @cached_property
    def _eligible(self) -> Eligibility:
        return kernels.scale_down.Eligibility(
            self._rules.unready_enabled, self._threshold, self._shared_rows, self._gpu, self._gpu_rows
        )

    def look(self, now_ns: int, kept: Kept, sizes: Ints) -> None:
        """Recompute the unneeded nodes. A node that stays unneeded keeps its timer.

        reserved : capacity reserved for pending pods
        sizes    : int64[G]  target size of each group
        """
        if self.tries_again_ns() <= now_ns:
            self._remembered = {node: until for node, until in self._remembered.items() if until > now_ns}
        candidates = self._candidates(kept, sizes)
        could = self._could_go(candidates, kept, now_ns) if len(candidates) else candidates
        if len(could) or len(self._unneeded):
            since_ns = np.minimum(self._since[could], now_ns)
            self.forget()
            self._unneeded, self._since[could] = could, since_ns

    def tries_again_ns(self) -> int:
        """Return when the next unremovable node is due for a recheck."""
        return min(self._remembered.values(), default=NEVER)

    def utilization(self, node: int) -> float:
        """Return the larger of CPU and memory utilization, GPU utilization for a GPU node, or NaN if unknown."""
        left_out = self._left_out(np.array([node]))
        return float(kernels.scale_down.utilization(node, self._snapshot.nodes(), left_out, 0, self._eligible))

    def _candidates(self, kept: Kept, sizes: Ints) -> Ints:
        """Return the eligible nodes: those already unneeded first, then the others by row.

        Nodes of a group at its minimum size are excluded, because their pods would take capacity on removable nodes.
        """
        idle = self._idle[: self._state.node_count].copy()
        idle[self._out()] = False
        if len(kept.pods):
            kernels.scale_down.still_worth_trying(
                *kept, self._state.pod_request, self._snapshot.nodes(), self._left_out(kept.nodes), self._eligible, idle
            )
        rows: Ints = idle.nonzero()[0]
        if len(rows):
            rows = rows[(sizes > self._least).take(self._provider.group_of()[rows])]
            rows = rows[self._since[rows].argsort(kind="stable")]
        return rows

    def _out(self) -> Ints:
        """Return the nodes that are ineligible whatever their utilization, possibly with duplicates."""
        out = np.array([*self._gone(), *self._remembered], dtype=np.int64)
        disabled = self._state.node_label(SCALE_DOWN_DISABLED)
        return out if disabled is None else np.concatenate([out, np.flatnonzero(disabled.equals("true"))])

    def idle_at_most(self, sizes: Ints) -> tuple[npt.NDArray[np.float64], Ints] | None:
        """Return the utilization at which each node becomes eligible, and the resource rows that count.

        The thresholds are float64[N], with -1 for nodes that cannot become eligible. Returns None if a node is already
        unneeded, a group has GPUs, or some pods are ignored or expendable.
        """
        if len(self._unneeded) or self._gpu.any() or self._skips or self._running.some_are_expendable:
            return None
        of = self._provider.group_of()
        threshold = self._threshold.copy()
        threshold[: len(sizes)][sizes <= self._least] = -1.0
        most = np.where(of < 0, -1.0, threshold[of])
        most[self._out()] = -1.0
        return most, self._shared_rows

    @property
    def may_look_later(self) -> bool:
        """Whether a deferred `update_unneeded` gives the same result after bare pods arrive and finish.

        This holds if it depends only on what the snapshot can replay.
        """
        by_policy = self._policy.scores or np.count_nonzero(self._fits.relational)
        return not (by_policy or self._budgets.protect_bare_pods or self._skips or self._running.some_are_expendable)

    def _could_go(self, candidates: Ints, kept: Kept, now_ns: int) -> Ints:
        """Simulate drains in order and return the removable candidates. Delay the recheck of the others."""
        candidates, rows, begins = self._snapshot.line_up(candidates, kept)
        kinds = self._running.owned_kinds(rows)
        guards, allowed = self._guarded(rows, now_ns)
        classes = self._fits.class_of(rows)
        if self._policy.scores or self._fits.any_relational(classes[kinds == MOVES]):
            goes = self._try_by_policy(candidates, begins, rows, kinds, kept, guards, allowed)
        else:
            shut = np.array(self._gone(), dtype=np.int64)
            goes = self._snapshot.empty_in_turn(candidates, begins, classes, kinds, shut, kept, guards, allowed)
        stuck = candidates[~goes].tolist()
        if stuck:
            self._remembered.update(dict.fromkeys(stuck, now_ns + self._rules.remember_ns))
        return np.asarray(candidates[goes])

    def _guarded(self, rows: Ints, now_ns: int) -> tuple[Mask, Ints]:
        """Return the pods that each relevant disruption budget covers, and its allowed disruptions.

        The shapes are bool[B, n] and int64[B], over the budgets that cover at least one of these pods.
        """
        among = self._budgets.among(rows)
        guards = np.zeros((len(among), len(rows)), dtype=np.bool_)
        for k, places in enumerate(among.values()):
            for place in places:
                guards[k, place] = True
        allowed = [self._budgets.status(number, now_ns).disruptions_allowed for number in among]
        return guards, np.array(allowed, dtype=np.int64)

    def _try_by_policy(
        self, candidates: Ints, begins: Ints, rows: Ints, kinds: Kinds, kept: Kept, guards: Mask, allowed: Ints
    ) -> Mask:
        """Return which candidates are removable, bool[K], using the policy's plugins.

        Each node is drained separately onto the nodes that remain.
        """
        turn, moves = np.repeat(np.arange(len(candidates)), np.diff(begins)), kinds == MOVES
        goes = np.ones(len(candidates), dtype=np.bool_)
        goes[turn[kinds > STAYS]] = False
        rows, turn, guards = rows[moves], turn[moves], guards[:, moves]
        state = self._state
        gone = np.zeros(state.node_count, dtype=np.bool_)
        gone[self._gone()] = True
        moved = rows[:0]
        for place, node in enumerate(candidates.tolist()):
            mine = rows[turn == place]
            asked = guards[:, turn == place].sum(axis=1)
            goes[place] &= not ((asked > 0) & (allowed < 1)).any()
            if goes[place] and len(mine):
                columns = without_node(self._snapshot.node_columns(), node, gone)
                pods = np.concatenate([kept.pods[kept.nodes != node], moved, mine])
                found = self._policy.place(columns, state.pod_columns(pods)).node_rows
                goes[place] = (found >= 0).all()
            if goes[place]:
                gone[node] = True
                allowed -= asked
                if tracks_devices(self._policy):
                    # Two nodes must not both count on the same free device.
                    moved = np.concatenate([moved, mine[~np.isin(mine, kept.pods)]])
        return goes

    # -- nodes that are due for deletion ----------------------------------------------------

    def overdue(self, now_ns: int) -> Ints:
        """Return the nodes that have been unneeded for long enough."""
        nodes = self._unneeded
        return nodes[self._kept_until_ns() < now_ns] if len(nodes) else nodes

    def _kept_until_ns(self) -> Ints:
        """Return when each unneeded node's timer expires, given the readiness that the next scan will see."""
        nodes = self._unneeded
        ready = _IS_READY.take(self._state.node_state[nodes])
        return np.asarray(self._since[nodes] + self._spans.take(2 * self._provider.group_of()[nodes] + ready))

    def due(self, overdue: Ints, sizes: Ints, ongoing: Ints, in_progress: tuple[int, int]) -> Deletions:
        """Select the nodes to delete now, within the minimum group sizes and the deletion budget.

        sizes, ongoing : int64[G]  target size and deletions in progress of each group
        in_progress    : numbers of empty-node deletions and drains in progress
        """
        empty, drain = self._ready_to_go(overdue, (sizes - ongoing - self._least).tolist())
        atomic = {
            group.name: AtomicGroup(int(sizes[number]), int(sizes[number] - self._provider.upcoming()[number]))
            for number, group in enumerate(self._provider.groups)
            if group.all_or_nothing
        }
        return crop_to_budget(self._rules.budget, empty, drain, atomic, *in_progress)

    def due_from_ns(self, next_ns: int, sizes: Ints, ongoing: Ints) -> int:
        """Return the earliest time at which scans from `next_ns` on can delete a node, at these group sizes."""
        mine = sizes - ongoing > self._least
        known = self._kept_until_ns()[mine.take(self._provider.group_of()[self._unneeded])]
        return 1 + int(known.min(initial=next_ns + self._spans[mine].min(initial=NEVER - 1 - next_ns)))

    def _ready_to_go(self, nodes: Ints, left: list[int]) -> tuple[list[GroupNodes], list[GroupNodes]]:
        """Split nodes by group into empty nodes and nodes to drain. Batch form of the domain's `removable`.

        remaining : how many nodes each group may lose
        """
        of, held = self._provider.group_of()[nodes].tolist(), self._snapshot.held(nodes)[0].tolist()
        sorts: tuple[dict[int, list[int]], ...] = {}, {}
        for node, number, pods in zip(nodes.tolist(), of, held, strict=True):
            sorts[pods > 0].setdefault(number, []).append(node)
        parts: tuple[list[GroupNodes], list[GroupNodes]] = [], []
        for found, by_group in zip(parts, sorts, strict=True):
            for number, rows in by_group.items():
                if left[number] > 0:
                    found.append(GroupNodes(self._provider.groups[number].name, tuple(map(str, rows[: left[number]]))))
                    left[number] -= len(rows)
        return parts


def _spans(group: ManagedGroup, rules: ScaleDownRules) -> list[int]:
    pairs = (group.unready_ns, rules.unready_ns), (group.unneeded_ns, rules.unneeded_ns)
    # A time of 0 expires immediately.
    return [(default if own is None else own) or -1 for own, default in pairs]

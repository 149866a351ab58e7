"""Adds and removes nodes for custom controllers, within the limits of node groups and disruption budgets."""

from collections.abc import Callable, Sized
from typing import Final, Protocol

import numpy as np

from k8slab.application.disruption.evictor import OPERATOR, Evictor
from k8slab.application.health.node_changes import DELETED_TAINT, is_deleted, orphans_deleted_ns, set_taint
from k8slab.application.node_autoscaling.node_provider import ManagedGroup
from k8slab.application.node_autoscaling.node_removal import remove_node_with_pods
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes32, Taint
from k8slab.domain.cluster.state_codes import CORDONED
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_node_scaling
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.ports.state import is_terminating
from k8slab.errors import InputError, UnknownName
from k8slab.limits import NODES
from k8slab.units import counted

# The taint is replicated, so a new Raft leader can continue the removal.
REMOVAL_TAINT: Final = Taint("k8slab/removing")
POLL_NS: Final = 5 * SECOND_NS


class NodeSourcePort(Protocol):
    """The members of `NodeProviderPort` that custom controllers need, with the same contract."""

    @property
    def groups(self) -> tuple[ManagedGroup, ...]:
        """The node groups. Other methods identify a group by its index in this tuple."""

    def group_of(self) -> Codes32:
        """Return the group of each node row, int32[N], or -1 for a node in no group."""

    def upcoming(self) -> Ints:
        """Return the number of requested nodes that have not joined yet, int64[G]."""

    def launch(self, group: int, count: int, now_ns: int) -> Sized:
        """Request `count` nodes of a group, and return the accepted launches."""

    def terminate(self, node_row: int, now_ns: int) -> None:
        """Remove a node of a group, with the pods that remain on it."""


class NodeManager:
    """Launches nodes, and removes nodes after draining them. All custom controllers of a cluster share one.

    provider        : None if there are no node groups
    daemons         : int64[n] pod rows -> bool[n], the pods that are deleted with their node
    report_failures : whether to emit failed launches. A node autoscaler on the same provider emits them itself
    launch_error    : if not empty, the reason why no node can be added
    on_change       : called with a node row and the time after the node was tainted or deleted
    """

    name = "node-removals"
    rank: int = Rank.AUTOSCALING
    watches_pods = False
    watches_nodes = False

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        evictor: Evictor,
        provider: NodeSourcePort | None,
        daemons: Callable[[Ints], Mask],
        *,
        report_failures: bool = True,
        launch_error: str = "",
        on_change: Callable[[int, int], None] | None = None,
    ) -> None:
        self._state = state
        self._sink = sink
        self._evictor = evictor
        self._provider = provider
        self._daemons = daemons
        self._report_failures = report_failures
        self._launch_error = launch_error
        # Node row -> the controller that requested its removal, and the end of its last pod's grace period.
        # The end is NEVER until `_try_removal` finds that all its pods are terminating.
        self._removals: dict[int, tuple[str, int]] = {}
        # When `run_once` next checks the removals.
        self._next_ns = 0
        self._on_change = on_change
        # Node row -> the controller that deleted its object, and when the garbage collector deletes its pods.
        self._deletions: dict[int, tuple[str, int]] = {}
        # Node row -> when the cloud terminates its machine, for the spot nodes that have got their warning.
        self.interrupted: dict[int, int] = {}

    @property
    def groups(self) -> tuple[ManagedGroup, ...]:
        """The node groups."""
        return () if self._provider is None else self._provider.groups

    def group_index(self, name: str) -> int:
        """Return the index of a group. Raises UnknownName if there is none with this name."""
        names = [group.name for group in self.groups]
        if name not in names:
            hint = "Declare it in the controller's node_groups, or in those of Simulation.start."
            raise UnknownName("node group", name, names, hint)
        return names.index(name)

    def group_of(self) -> Codes32:
        """Return the group of each node row, int32[N], or -1 for a node in no group."""
        if self._provider is None:
            return np.full(self._state.node_count, -1, dtype=np.int32)
        return self._provider.group_of()

    def sizes(self, group: int) -> tuple[int, int, int]:
        """Return the numbers of a group's nodes that stay, that are booting and that are being removed."""
        assert self._provider is not None
        members = (self.group_of() == group) & self.existing()
        removing = int(np.count_nonzero(members[[*self._removals]]))
        return int(np.count_nonzero(members)) - removing, int(self._provider.upcoming()[group]), removing

    def existing(self) -> Mask:
        """Return bool[N]: the nodes that have a Node object."""
        existing = self._state.node_alive.copy()
        cordoned = np.flatnonzero(existing & (self._state.node_state == CORDONED)).tolist()
        existing[[row for row in cordoned if is_deleted(self._state, row)]] = False
        return existing

    def is_removing(self, node_row: int) -> bool:
        """Return whether the node is being drained for removal."""
        return node_row in self._removals

    def add(self, name: str, count: int, controller: str, reason: str, now_ns: int) -> int:
        """Launch nodes, and return how many launches were accepted. Raises InputError beyond a limit."""
        if self._launch_error:
            raise InputError(f"cannot add a node to {name!r}: {self._launch_error}")
        index = self.group_index(name)
        assert self._provider is not None
        if not count:
            return 0
        self._check_limits(index, count)
        emit_node_scaling(self._sink, now_ns, controller, "scale-up", name, reason, nodes=count)
        accepted = len(self._provider.launch(index, count, now_ns))
        if accepted < count and self._report_failures:
            failure = "the launch was rejected"
            emit_node_scaling(self._sink, now_ns, controller, "scale-up-failed", name, failure, nodes=count - accepted)
        return accepted

    def _check_limits(self, index: int, count: int) -> None:
        """Raise InputError if `count` more nodes exceed a limit of the group or of its instance type."""
        group = self.groups[index]
        nodes, booting, _ = self.sizes(index)
        size = nodes + booting
        where = f"cannot add {counted(count, 'node')} to group {group.name!r}"
        if size + count > group.max_size:
            raise InputError(
                f"{where}: it has {size} including booting nodes, and max_size={group.max_size}. "
                "Check cluster.node_group(name).size first."
            )
        NODES.check(size + count, f"node group {group.name!r}")
        if group.all_or_nothing and size + count != group.max_size:
            raise InputError(f"{where}: it is all_or_nothing; expected count={group.max_size - size}")
        if group.limit is not None:
            # The limit covers all groups of the instance type, and counts the nodes that are being removed too.
            used = sum(sum(self.sizes(k)) for k, other in enumerate(self.groups) if other.kind == group.kind)
            if used + count > group.limit:
                raise InputError(f"{where}: instance type {group.kind!r} has {used} of at most {group.limit} nodes")

    def remove(self, node_row: int, controller: str, reason: str, now_ns: int) -> None:
        """Start to drain and remove a node. Raises InputError if its group would fall below its minimum size."""
        state = self._state
        index = int(self.group_of()[node_row])
        # The first two sizes are the nodes that stay and the nodes that are booting.
        if index >= 0 and sum(self.sizes(index)[:2]) <= (group := self.groups[index]).min_size:
            raise InputError(
                f"cannot remove node {state.node_name(node_row)!r}: group {group.name!r} is at its "
                f"min_size={group.min_size}. Add a node first, or check cluster.node_group(name).size."
            )
        state.update_node(node_row, taints=(*state.node_taints(node_row), REMOVAL_TAINT))
        self._removals[node_row] = controller, NEVER
        self._next_ns = now_ns
        self._emit(controller, "scale-down", node_row, reason, now_ns)
        self._evictor.drain(node_row, reason, now_ns, owner=controller)

    def uncordon(self, node_row: int, controller: str, now_ns: int) -> None:
        """Undo a controller's cordon and removal of a node. The operator undoes those of all."""
        remover, _ = self._removals.get(node_row, (None, NEVER))
        if remover == self.name:  # Earlier releases did not store who started a removal, so anyone may cancel it.
            controller = OPERATOR
        if remover is not None and controller in (remover, OPERATOR):
            del self._removals[node_row]
            taints = tuple(taint for taint in self._state.node_taints(node_row) if taint != REMOVAL_TAINT)
            self._state.update_node(node_row, taints=taints)
        self._evictor.uncordon(node_row, now_ns, controller)

    def taint(self, node_row: int, taint: Taint, now_ns: int) -> bool:
        """Give a node a taint, and return whether that changed it."""
        is_changed = set_taint(self._state, node_row, taint)
        if is_changed and self._on_change is not None:
            self._on_change(node_row, now_ns)
        return is_changed

    def delete(self, node_row: int, now_ns: int, controller: str, reason: str) -> None:
        """Delete a Node object without a drain. Its pods remain until the garbage collector deletes them."""
        self._removals.pop(node_row, None)
        self._deletions[node_row] = controller, orphans_deleted_ns(now_ns)
        self._state.set_node_state(node_row, CORDONED)
        self.taint(node_row, DELETED_TAINT, now_ns)
        self._emit(controller, "scale-down", node_row, reason, now_ns)

    def take_over(self) -> None:
        """Continue the removals and deletions that another Raft leader started."""
        rows = np.flatnonzero(self._state.node_alive).tolist()
        self._removals = {row: (self.name, NEVER) for row in rows if REMOVAL_TAINT in self._state.node_taints(row)}
        # The time of another leader's deletion is unknown. With the time 0, its pods are deleted at the next run.
        self._deletions = {
            row: self._deletions.get(row, (self.name, 0)) for row in rows if is_deleted(self._state, row)
        }

    def next_ns(self, now_ns: int) -> int | None:
        times = [at_ns for _, at_ns in self._deletions.values()]
        if self._removals:
            times.append(self._next_ns)
        return min(times, default=None)

    def run_once(self, now_ns: int) -> None:
        for node_row, (controller, at_ns) in [*self._deletions.items()]:
            if at_ns <= now_ns:
                del self._deletions[node_row]
                self._collect_orphans(node_row, controller, now_ns)
        if self._next_ns > now_ns:
            return
        self._next_ns = now_ns + POLL_NS
        for node_row in [*self._removals]:
            if not self._state.node_alive[node_row] or self._try_removal(node_row, now_ns):
                del self._removals[node_row]

    def _collect_orphans(self, node_row: int, controller: str, now_ns: int) -> None:
        if not self._state.node_alive[node_row]:
            return
        rows = self._state.pods_on(node_row)
        self._evictor.delete(rows[~self._daemons(rows)], "node deleted", now_ns, grace_ns=0)
        self._remove_now(node_row, controller, "deleted", now_ns)

    def _try_removal(self, node_row: int, now_ns: int) -> bool:
        """Remove the node if it is drained, and return whether it was removed."""
        state = self._state
        controller, deadline_ns = self._removals[node_row]
        rows = state.pods_on(node_row)
        rows = rows[~self._daemons(rows)]
        if not is_terminating(state, rows).all():
            # Restart the drain in case another component canceled it.
            if not self._evictor.draining(node_row):
                self._evictor.drain(node_row, controller, now_ns, owner=controller)
            return False
        # Pods on an unreachable node never finish terminating, so wait for one grace period at most.
        deadline_ns = min(deadline_ns, now_ns + int(self._evictor.grace_periods_ns(rows).max(initial=0)))
        if len(rows) and now_ns < deadline_ns:
            self._removals[node_row] = controller, deadline_ns
            return False
        self._remove_now(node_row, controller, "drained", now_ns)
        return True

    def _remove_now(self, node_row: int, controller: str, reason: str, now_ns: int) -> None:
        self._evictor.forget(node_row)
        if self._provider is not None and self.group_of()[node_row] >= 0:
            self._provider.terminate(node_row, now_ns)
        else:
            remove_node_with_pods(self._state, node_row, self._daemons)
        self._emit(controller, "removed", node_row, reason, now_ns)

    def _group_name(self, node_row: int) -> str:
        index = int(self.group_of()[node_row])
        return self.groups[index].name if index >= 0 else ""

    def _emit(self, controller: str, action: str, node_row: int, reason: str, now_ns: int) -> None:
        emit_node_scaling(self._sink, now_ns, controller, action, self._group_name(node_row), reason, node=node_row)

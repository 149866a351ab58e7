"""The replacement of interrupted spot nodes by their node groups, as an EC2 Auto Scaling group does it.

A group keeps trying until it has its target size again. cluster-autoscaler lowers the target after a failed launch, so
that it can choose another group, but its AWS provider never lowers the target below the group's minimum.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.application.custom_controllers.node_manager import NodeManager
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.application.node_autoscaling.node_deletion import TAINT as SCALE_DOWN_TAINT
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_node_scaling
from k8slab.simulation.node_autoscaling.cloud import OUT_OF_CAPACITY, Cloud
from k8slab.simulation.runtime.world import World

# An assumption: AWS does not document how often a group tries again.
RETRY_NS: Final = 60 * SECOND_NS


def is_being_removed(world: World, nodes: NodeManager, node_row: int) -> bool:
    """Return whether cluster-autoscaler or a custom controller has begun to remove a node."""
    return SCALE_DOWN_TAINT in world.state.node_taints(node_row) or nodes.is_removing(node_row)


@dataclass
class _Shortfall:
    """A group that has not yet recovered from an interruption.

    next_ns     : the time of the next check
    missing     : how many replacements it still has to launch, apart from those that its minimum requires
    seen_leases : the number of the cloud's leases that `missing` accounts for
    """

    next_ns: int
    missing: int = 0
    seen_leases: int = 0


class GroupReplacements:
    """Launches nodes in place of interrupted ones. Karpenter's nodes have no such group behind them."""

    name = "group-replacements"
    rank: int = Rank.FAULTS
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, cloud: Cloud, nodes: NodeManager) -> None:
        self._world = world
        self._cloud = cloud
        self._nodes = nodes
        self._has_cluster_autoscaler = world.find_controller(ClusterAutoscaler) is not None
        self._shortfalls: dict[int, _Shortfall] = {}

    def replace(self, group: int, now_ns: int) -> None:
        """Launch a node in place of an interrupted node of this group."""
        shortfall = self._shortfalls.setdefault(group, _Shortfall(now_ns + RETRY_NS))
        self._emit("scale-up", group, 1, "replaces an interrupted node", now_ns)
        if self._has_cluster_autoscaler:
            # cluster-autoscaler reports a failure and lowers the target, so only the minimum is restored later.
            self._cloud.launch(group, 1, now_ns)
            return
        self._count_launches(group, shortfall)
        shortfall.missing += 1
        if not self._cloud.try_launch(group, 1, now_ns):
            self._emit("scale-up-failed", group, 1, OUT_OF_CAPACITY, now_ns)

    def next_ns(self, now_ns: int) -> int | None:
        return min((shortfall.next_ns for shortfall in self._shortfalls.values()), default=None)

    def run_once(self, now_ns: int) -> None:
        for group, shortfall in [*self._shortfalls.items()]:
            if shortfall.next_ns <= now_ns:
                self._retry(group, shortfall, now_ns)

    def _retry(self, group: int, shortfall: _Shortfall, now_ns: int) -> None:
        self._count_launches(group, shortfall)
        below_minimum = self._cloud.groups[group].min_size - self._staying_nodes(group)
        # A booting node does not end the shortfall, because its launch can still time out.
        if below_minimum <= 0 and not shortfall.missing:
            del self._shortfalls[group]
            return
        shortfall.next_ns = now_ns + RETRY_NS
        wanted = max(shortfall.missing, below_minimum - int(self._cloud.upcoming()[group]))
        # Only the first failure is reported, so that a long shortage does not count as a failed launch per minute.
        if launched := self._cloud.try_launch(group, self._within_type_limit(group, wanted), now_ns):
            self._emit("scale-up", group, len(launched), "replaces an interrupted node after a failed launch", now_ns)

    def _count_launches(self, group: int, shortfall: _Shortfall) -> None:
        """Count the group's new launches as replacements. A controller's launch fills the same gap as a retry."""
        launched = sum(lease.group == group for lease in self._cloud.leases[shortfall.seen_leases :])
        shortfall.missing = max(shortfall.missing - launched, 0)
        shortfall.seen_leases = len(self._cloud.leases)

    def _staying_nodes(self, group: int) -> int:
        rows = np.flatnonzero((self._cloud.group_of() == group) & self._nodes.existing())
        return sum(not is_being_removed(self._world, self._nodes, row) for row in rows.tolist())

    def _within_type_limit(self, group: int, count: int) -> int:
        """Lower `count` to what the instance type's limit allows. Other groups may have grown meanwhile."""
        groups = self._cloud.groups
        limit, kind = groups[group].limit, groups[group].kind
        if limit is None:
            return count
        used = sum(sum(self._nodes.sizes(number)) for number, other in enumerate(groups) if other.kind == kind)
        return max(min(count, limit - used), 0)

    def _emit(self, action: str, group: int, count: int, reason: str, now_ns: int) -> None:
        name = self._cloud.groups[group].name
        emit_node_scaling(self._world.sink, now_ns, self._cloud.name, action, name, reason, nodes=count)

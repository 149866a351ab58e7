"""The limits of a node autoscaler, each as a maximum for a weighted sum of the sizes of its groups."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import numpy as np

from k8slab.analysis.explain.fit import amount_text
from k8slab.application.node_autoscaling.karpenter.pools import NODE_LIMIT
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.overcommit import physical_size_in
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.node_autoscaling.cloud import Cloud
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL, Karpenter
from k8slab.simulation.runtime.world import World
from k8slab.units import amount, counted


class GroupLimit(NamedTuple):
    """One limit.

    setting  : the argument that sets the limit
    text     : the limit in words, for messages
    per_node : int64[G]  what a node of each group counts against `maximum`
    maximum  : the largest allowed sum over all nodes of the groups
    pool     : the Karpenter node pool that has the limit, or ""
    """

    setting: str
    text: str
    per_node: Ints
    maximum: int
    pool: str = ""

    def blocks(self, sizes: Ints) -> Mask:
        """Return the groups, bool[G], in which one more node would exceed the limit."""
        return np.asarray((self.per_node > 0) & (self.per_node @ sizes + self.per_node > self.maximum))


def group_limits(scaler: ClusterAutoscaler | Karpenter, cloud: Cloud, world: World) -> list[GroupLimit]:
    """Return all limits on the growth of the groups."""
    scaler_limits = (
        _of_pools(scaler, cloud) if isinstance(scaler, Karpenter) else _of_cluster_autoscaler(scaler, cloud, world)
    )
    return [*scaler_limits, *_of_instance_types(cloud)]


def _of_instance_types(cloud: Cloud) -> Iterator[GroupLimit]:
    for kind, limit in {group.kind: group.limit for group in cloud.groups}.items():
        if limit is not None:
            per_node = np.array([group.kind == kind for group in cloud.groups], dtype=np.int64)
            yield GroupLimit("limit", f"the limit of instance type {kind} ({counted(limit, 'node')})", per_node, limit)


def _of_cluster_autoscaler(scaler: ClusterAutoscaler, cloud: Cloud, world: World) -> Iterator[GroupLimit]:
    numbers = np.arange(len(cloud.groups))
    for number, group in enumerate(cloud.groups):
        text = f"max_size of group {group.name} ({counted(group.max_size, 'node')})"
        yield GroupLimit("max_size", text, (numbers == number).astype(np.int64), group.max_size)
    # The nodes outside all groups count against the cluster-wide limits, so they are subtracted from each maximum.
    in_no_group = cloud.group_of() < 0
    if max_nodes := scaler.max_nodes_total:
        text = f"max_nodes_total ({counted(max_nodes, 'node')})"
        yield GroupLimit("max_nodes_total", text, np.ones_like(numbers), max_nodes - int(in_no_group.sum()))
    for total in scaler.config().limits.resources:
        row = world.state.schema.index(total.resource)
        # cluster-autoscaler counts whole cores. `-(-a // unit) * unit` rounds up to a multiple of the unit.
        setting, unit = ("cores_total", 1000) if total.resource == CPU else ("memory_total", 1)
        capacities = [group.template.physical_capacity(world.state.schema)[row] for group in cloud.groups]
        per_node = -(-np.array(capacities) // unit) * unit
        ungrouped_total = -(-physical_size_in(world.state)[row, in_no_group] // unit) * unit
        text = f"{setting} ({amount_text(total.resource, total.maximum)})"
        yield GroupLimit(setting, text, per_node, total.maximum - int(ungrouped_total.sum()))


def _of_pools(scaler: Karpenter, cloud: Cloud) -> Iterator[GroupLimit]:
    for pool in scaler.node_pools:
        assert not isinstance(pool, Mapping)
        in_pool = np.array([group.labels[POOL_LABEL] == pool.name for group in cloud.node_groups], dtype=np.int64)
        if pool.replicas is not None:
            text = f"the replicas of static pool {pool.name} ({counted(pool.replicas, 'node')})"
            # A static pool does not grow for pending pods, so its maximum is 0.
            yield GroupLimit("replicas", text, in_pool, 0, pool.name)
        for name, value in pool.limits.items():
            maximum = amount(name, value)
            capacity = [group.instance_type.capacity_amounts().get(name, 0) for group in cloud.node_groups]
            per_node = in_pool if name == NODE_LIMIT else in_pool * np.array(capacity, dtype=np.int64)
            shown = counted(maximum, "node") if name == NODE_LIMIT else amount_text(name, maximum)
            yield GroupLimit("limits", f"the limits of pool {pool.name} ({shown})", per_node, maximum, pool.name)

"""The reserves of a node autoscaler: nodes that it never removes, and on-demand nodes in place of spot nodes."""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE
from k8slab.datasets import Cluster
from k8slab.datasets.joining import join_clusters
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.spot import SPOT_LABELS, is_spot
from k8slab.domain.node_autoscaling.node_template import MEMBER_LABEL
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.changes.autoscalers import NodeAutoscaler, changed_autoscalers, groups_of, pools_of
from k8slab.simulation.changes.nodes import unused_names
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.simulation.node_autoscaling.instance_types import (
    GROUP_LABEL,
    TYPE_LABEL,
    InstanceType,
    NodeGroup,
    cluster_of,
)
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL, Karpenter, NodePool
from k8slab.validation import check_integer, check_number
lazy from k8slab.simulation.runtime.settings import RunInputs

ON_DEMAND_PRICE_FACTOR: Final = 3


def minimum_nodes(simulation: RunInputs, counts: Mapping[str, int]) -> dict[str, Any]:
    """Keep autoscaled nodes running from the start, as spare capacity. They are billed like all other nodes.

    Under cluster-autoscaler, a count becomes the `min_size` of its group. Karpenter has no minimum, so it gets a static
    NodePool with that many `replicas` of the group's nodes.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    counts : mapping of str to int
        The number of nodes, by the name of a group in the autoscaler's `groups`.

    Returns
    -------
    dict
        The arguments `autoscalers` and `cluster`.
    """
    if not isinstance(counts, Mapping) or not counts:
        raise InputError(f"counts={counts!r}; expected a number of nodes by node group, such as {{'workers': 3}}")
    cluster = simulation.cluster
    # `change` fills this list. The `initial` size of each entry is the number of nodes to add to the cluster.
    added: list[NodeGroup] = []

    def change(autoscaler: NodeAutoscaler) -> NodeAutoscaler:
        groups = {group.name: group for group in groups_of(autoscaler)}
        for name, count in counts.items():
            if name not in groups:
                raise UnknownName("node group", name, groups)
            check_integer(count, f"counts, {name}", 1)
        if isinstance(autoscaler, Karpenter):
            pools = [_static_pool(groups[name], count) for name, count in counts.items()]
            added.extend(group for pool in pools for group in Karpenter(node_pools=[pool]).groups)
            return replace(autoscaler, node_pools=[*pools_of(autoscaler), *pools])
        for name, count in counts.items():
            missing = max(count - _initial_size(cluster, name), 0)
            added.append(replace(groups[name], min_size=0, initial=missing))
            groups[name] = replace(groups[name], min_size=count, initial=max(count, groups[name].first_size))
        return replace(autoscaler, groups=list(groups.values()))

    arguments = changed_autoscalers(simulation, change)
    return arguments | {"cluster": _with_nodes(cluster, cluster_of(added))}


def _static_pool(group: NodeGroup, count: int) -> NodePool:
    return NodePool(
        name=f"static-{group.name}",
        instance_types=[group.instance_type],
        labels={key: value for key, value in group.labels.items() if key != POOL_LABEL},
        taints=group.taints,
        zones=[group.zone] if group.zone else [],
        replicas=count,
        initial={group.instance_type.name: count},
    )


def _initial_size(cluster: Cluster, group: str) -> int:
    """Return the number of nodes that a group has at the start."""
    columns = [cluster.labels[key] for key in (GROUP_LABEL, MEMBER_LABEL) if key in cluster.labels]
    return sum(any(column[row] == group for column in columns) for row in range(len(cluster)))


def _with_nodes(cluster: Cluster, nodes: Cluster) -> Cluster:
    if not len(nodes):
        return cluster
    names = unused_names(cluster, len(nodes))
    added = Cluster.of(
        names,
        nodes.allocatable,
        nodes.schema,
        taints=nodes.taints,
        labels={**nodes.labels, HOSTNAME: Codes.of(names)},
        source=f"{len(names):,} added",
    )
    return replace(join_clusters([cluster, added]), objects=cluster.objects)


def on_demand_fallback(simulation: RunInputs, price_factor: float = ON_DEMAND_PRICE_FACTOR) -> dict[str, Any]:
    """Let the node autoscaler fall back to on-demand nodes where it has only spot nodes and these are unavailable.

    A NodePool with only spot types gets an on-demand type for each. A spot group of cluster-autoscaler gets an
    on-demand group, which the priority expander chooses last. Launches of the new types do not fail at random.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    price_factor : float, default 3
        The price of an on-demand node, as a multiple of the price of the spot type.

    Returns
    -------
    dict
        The argument `autoscalers`.
    """
    check_number(price_factor, "price_factor", 1)

    def change(autoscaler: NodeAutoscaler) -> NodeAutoscaler:
        groups = spot_only_groups(autoscaler)
        if not groups:
            raise InputError(f"{autoscaler} has no spot nodes that lack an on-demand alternative")
        if isinstance(autoscaler, ClusterAutoscaler):
            return _with_fallback_groups(autoscaler, groups, price_factor)
        names = {group.labels[POOL_LABEL] for group in groups}
        catalogue = as_catalogue(autoscaler.catalogue, f"{autoscaler}")
        pools = [
            _with_fallback_types(pool, catalogue, price_factor) if pool.name in names else pool
            for pool in pools_of(autoscaler)
        ]
        return replace(autoscaler, node_pools=pools)

    return changed_autoscalers(simulation, change)


def spot_only_groups(autoscaler: NodeAutoscaler) -> list[NodeGroup]:
    """Return the spot groups without an on-demand alternative.

    Under Karpenter, an alternative is in the same NodePool. Under cluster-autoscaler, it has the same size.
    """

    def family(group: NodeGroup) -> object:
        """Return a value that is equal for groups that can replace each other."""
        return group.labels[POOL_LABEL] if isinstance(autoscaler, Karpenter) else group.instance_type.amounts()

    groups = groups_of(autoscaler)
    covered = [family(group) for group in groups if not is_spot(group.node_labels())]
    return [group for group in groups if family(group) not in covered]


def _without_spot(labels: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in labels.items() if key not in SPOT_LABELS}


def _on_demand(kind: InstanceType, price_factor: float) -> InstanceType:
    return replace(
        kind,
        name=f"{kind.name}-on-demand",
        labels={TYPE_LABEL: kind.name, **_without_spot(kind.labels), CAPACITY_TYPE: "on-demand"},
        price_per_hour=kind.price_per_hour * price_factor,
        launch_failure=0.0,
        limit=None,
    )


def _with_fallback_types(pool: NodePool, catalogue: InstanceCatalogue, price_factor: float) -> NodePool:
    entries = pool.instance_types or list(catalogue.values())
    types = [catalogue[entry] if isinstance(entry, str) else entry for entry in entries]
    # A spot label of the pool would apply to the new types too, so the label moves to the existing types.
    moved = {key: value for key, value in pool.labels.items() if key in SPOT_LABELS}
    spot = [replace(kind, labels={**kind.labels, **moved}) for kind in types]
    on_demand = [_on_demand(kind, price_factor) for kind in types]
    return replace(pool, instance_types=[*spot, *on_demand], labels=_without_spot(pool.labels))


def _with_fallback_groups(
    autoscaler: ClusterAutoscaler, spot: list[NodeGroup], price_factor: float
) -> ClusterAutoscaler:
    present = groups_of(autoscaler)
    added = [
        replace(
            group,
            name=f"on-demand-{group.name}",
            instance_type=_on_demand(group.instance_type, price_factor),
            labels=_without_spot(group.labels),
            min_size=0,
            initial=0,
        )
        for group in spot
    ]
    # The new groups get the lowest priority. Patterns become exact names, because they might match a new group too.
    by_priority = autoscaler.priorities or {1: [".*"]}
    priorities = {}
    for priority, patterns in by_priority.items():
        matching = [group for group in present if any(re.search(pattern, group.name) for pattern in patterns)]
        if matching:
            priorities[priority] = _patterns(matching)
    priorities[min(by_priority) - 1] = _patterns(added)

    expander = autoscaler.expander
    chain = [name.strip() for name in expander.split(",")] if isinstance(expander, str) else list(expander)
    if "priority" not in chain:
        chain.insert(0, "priority")
    return replace(autoscaler, groups=[*present, *added], expander=chain, priorities=priorities)


def _patterns(groups: list[NodeGroup]) -> list[str]:
    return [f"^{re.escape(group.name)}$" for group in groups]

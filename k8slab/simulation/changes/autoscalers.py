"""Changes to the node autoscalers of a simulation."""

from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from typing import Any

from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.plausible_amounts import with_unit
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.simulation.node_autoscaling.instance_types import InstanceType, NodeGroup
from k8slab.simulation.node_autoscaling.karpenter import Karpenter, NodePool
from k8slab.units import Quantity, amount, scaled_up
from k8slab.validation import check_number
lazy from k8slab.simulation.runtime.settings import RunInputs

NodeAutoscaler = ClusterAutoscaler | Karpenter


def higher_maximum(simulation: RunInputs, factor: float) -> dict[str, Any]:
    """Multiply the limits on the number and the total size of autoscaled nodes.

    The limits are the `max_size` of groups that do not scale atomically, `max_nodes_total`, `cores_total`,
    `memory_total`, the `limits` of node pools and the `limit` of instance types.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    factor : float
        At least 1. The new limits are rounded up.

    Returns
    -------
    dict
        The argument `autoscalers`.
    """
    check_number(factor, "factor", 1)

    def change_type(kind: InstanceType) -> InstanceType:
        return kind if kind.limit is None else replace(kind, limit=scaled_up(kind.limit, factor))

    return changed_autoscalers(simulation, lambda item: _with_higher_limits(_with_types(item, change_type), factor))


def instance_settings(simulation: RunInputs, **settings: Any) -> dict[str, Any]:
    """Replace arguments of every instance type of the node autoscalers.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    **settings
        Arguments of `InstanceType`, such as ``boot="30s"`` or ``launch_failure=0``.

    Returns
    -------
    dict
        The argument `autoscalers`.
    """
    _check_names(settings, InstanceType)
    return changed_autoscalers(simulation, lambda item: _with_types(item, lambda kind: replace(kind, **settings)))


def with_larger_types(simulation: RunInputs, factor: float, enlarge: Callable[[str, int], int]) -> dict[str, Any]:
    """Multiply the price of every instance type, and apply `enlarge` to the name and amount of each resource."""

    def larger(amounts: dict[str, int]) -> dict[str, Quantity]:
        return {name: with_unit(name, enlarge(name, value)) for name, value in amounts.items()}

    def change_type(kind: InstanceType) -> InstanceType:
        return replace(
            kind,
            resources=larger(kind.amounts()),
            capacity=kind.capacity and larger(kind.capacity_amounts()),
            price_per_hour=kind.price_per_hour * factor,
        )

    return changed_autoscalers(simulation, lambda item: _with_types(item, change_type))


def autoscaler_settings(simulation: RunInputs, **settings: Any) -> dict[str, Any]:
    """Replace arguments of the node autoscaler.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    **settings
        Arguments of `ClusterAutoscaler` or `Karpenter`, such as ``new_pod_delay=0``.

    Returns
    -------
    dict
        The argument `autoscalers`.
    """
    for item in node_autoscalers(simulation):
        _check_names(settings, type(item))
    return changed_autoscalers(simulation, lambda item: replace(item, **settings))


def pool_settings(simulation: RunInputs, pools: Sequence[str] = (), **settings: Any) -> dict[str, Any]:
    """Replace arguments of Karpenter's node pools.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    pools : sequence of str, optional
        The names of the pools to change. By default, all.
    **settings
        Arguments of `NodePool`, such as ``consolidate_after="15m"``.

    Returns
    -------
    dict
        The argument `autoscalers`.
    """
    _check_names(settings, NodePool)
    names = expect_list(pools, "pools", "names of node pools", str)

    def change(autoscaler: NodeAutoscaler) -> NodeAutoscaler:
        if not isinstance(autoscaler, Karpenter):
            raise InputError(f"{autoscaler} has no node pools. Use autoscaler_settings")
        by_name = {pool.name: pool for pool in pools_of(autoscaler)}
        for name in names or list(by_name):
            if name not in by_name:
                raise UnknownName("node pool", name, by_name)
            by_name[name] = replace(by_name[name], **settings)
        return replace(autoscaler, node_pools=list(by_name.values()))

    return changed_autoscalers(simulation, change)


def node_autoscalers(simulation: RunInputs) -> list[NodeAutoscaler]:
    """Return the autoscalers that launch nodes."""
    return [item for item in simulation.autoscalers if isinstance(item, NodeAutoscaler)]


def _check_names(settings: dict[str, Any], kind: Any) -> None:
    known = [item.name for item in fields(kind)]
    for name in settings:
        if name not in known:
            raise UnknownName(f"argument of {kind.__name__}", name, known)


def changed_autoscalers(simulation: RunInputs, change: Callable[[NodeAutoscaler], NodeAutoscaler]) -> dict[str, Any]:
    """Return the argument `autoscalers`, with a function applied to the node autoscaler."""
    if not node_autoscalers(simulation):
        raise InputError("the simulation has no ClusterAutoscaler or Karpenter to change")
    items = simulation.autoscalers
    return {"autoscalers": [change(item) if isinstance(item, NodeAutoscaler) else item for item in items]}


def groups_of(autoscaler: NodeAutoscaler) -> list[NodeGroup]:
    """Return the node groups."""
    return [group for group in autoscaler.groups if isinstance(group, NodeGroup)]


def pools_of(autoscaler: Karpenter) -> list[NodePool]:
    """Return the node pools."""
    return [pool for pool in autoscaler.node_pools if isinstance(pool, NodePool)]


def _with_types(autoscaler: NodeAutoscaler, change: Callable[[InstanceType], InstanceType]) -> NodeAutoscaler:
    if isinstance(autoscaler, ClusterAutoscaler):
        groups = [replace(group, instance_type=change(group.instance_type)) for group in groups_of(autoscaler)]
        return replace(autoscaler, groups=groups)

    def changed(entries: Sequence[InstanceType | str]) -> list[InstanceType | str]:
        return [entry if isinstance(entry, str) else change(entry) for entry in entries]

    catalogue = as_catalogue(autoscaler.catalogue, f"{autoscaler}")
    pools = [
        replace(
            pool,
            instance_types=changed(pool.instance_types),
            drifted_types=pool.drifted_types and changed(pool.drifted_types),
        )
        for pool in pools_of(autoscaler)
    ]
    types = InstanceCatalogue([change(kind) for kind in catalogue.values()], catalogue.source)
    return replace(autoscaler, node_pools=pools, catalogue=types)


def _with_higher_limits(autoscaler: NodeAutoscaler, factor: float) -> NodeAutoscaler:
    if isinstance(autoscaler, Karpenter):
        pools = [
            replace(pool, limits={name: _scaled_quantity(name, limit, factor) for name, limit in pool.limits.items()})
            for pool in pools_of(autoscaler)
        ]
        return replace(autoscaler, node_pools=pools)
    groups = [
        group if group.all_or_nothing else replace(group, max_size=scaled_up(group.max_size, factor))
        for group in groups_of(autoscaler)
    ]
    return replace(
        autoscaler,
        groups=groups,
        max_nodes_total=scaled_up(autoscaler.max_nodes_total, factor),
        cores_total=_scaled_range(autoscaler.cores_total, factor),
        memory_total=_scaled_range(autoscaler.memory_total, factor),
    )


def _scaled_quantity(resource: str, quantity: Quantity, factor: float) -> Quantity:
    return with_unit(resource, scaled_up(amount(resource, quantity), factor))


def _scaled_range(limits: str | Sequence[int] | None, factor: float) -> tuple[int, int] | None:
    if limits is None:
        return None
    minimum, maximum = map(int, limits.split(":")) if isinstance(limits, str) else limits
    return minimum, scaled_up(maximum, factor)

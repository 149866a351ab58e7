"""The instance types that NodePools choose from."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.simulation.adoption.node_descriptions import NodeDescriptions, types_of_nodes
from k8slab.simulation.adoption.provider_labels import with_provider_labels
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.node_prices import NodePrices
from k8slab.simulation.node_autoscaling.providers import with_named_hardware

# The assumed ratio of the spot price to the on-demand price if there is no catalog.
_SPOT_FACTOR: Final = 0.35


def offered_types(
    cluster: Cluster,
    nodes: Mapping[str, ApiObject],
    catalogue: InstanceCatalogue | None,
    keys: Collection[str],
    report: Report,
) -> list[InstanceType]:
    """Return the types of the catalog as new nodes have them, with the provider labels among `keys`.

    A type with a spot price is also offered as spot capacity, TYPE-spot. Without a catalog, the types are those of the
    nodes, or else of the example catalog, and their spot prices are estimated.
    """
    if catalogue is not None:
        types = _described(NodeDescriptions(cluster, nodes, catalogue, keys), catalogue, report)
        return [*types, *_listed_as_spot(types, catalogue)]
    of_nodes = [item for item in types_of_nodes(cluster, nodes).values() if item.name]
    report.add("estimated-price", "those of the nodes" if of_nodes else "the example catalog")
    listed = of_nodes or InstanceCatalogue.example().values()
    types = [with_provider_labels(with_named_hardware(item), keys) for item in listed]
    return [*types, *(_as_spot(item, item.price_per_hour * _SPOT_FACTOR) for item in types)]


def _described(descriptions: NodeDescriptions, catalogue: InstanceCatalogue, report: Report) -> list[InstanceType]:
    types = []
    # The keys of this dictionary are an ordered set.
    assumptions: dict[str, None] = {}
    for description in filter(None, map(descriptions.describe, catalogue.values())):
        types.append(description.instance_type)
        assumptions |= dict.fromkeys(item.value for item in description.assumptions)
    if len({frozenset(item.zones) for item in types if item.zones}) > 1:
        assumptions["each is available in every zone, although the catalog lists its zones"] = None
    if assumptions:
        report.add("assumed-node", "; ".join(assumptions))
    return types


def _listed_as_spot(types: list[InstanceType], catalogue: InstanceCatalogue) -> Iterator[InstanceType]:
    """Yield a spot version of each type that has a known spot price but no spot entry of its own in the catalog."""
    prices = NodePrices(catalogue)
    for item in types:
        price = prices.as_spot(item, {})
        if price.is_known and not prices.has_spot_entry(item) and f"{item.name}-spot" not in catalogue:
            yield _as_spot(item, price.per_hour)


def _as_spot(on_demand: InstanceType, price: float) -> InstanceType:
    labels = {TYPE_LABEL: on_demand.name, **on_demand.labels, CAPACITY_TYPE: "spot"}
    return replace(on_demand, name=f"{on_demand.name}-spot", price_per_hour=price, labels=labels)

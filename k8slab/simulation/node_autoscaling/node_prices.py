"""The price of a node in a catalog, by its instance type, its capacity type and its zone."""

from collections.abc import Mapping
from statistics import fmean
from typing import Final, NamedTuple

from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.spot import is_spot
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.providers import type_name

ZONE_ID: Final = "topology.k8s.aws/zone-id"
# A reservation is paid for whether or not its node runs, at a price that no list has.
_RESERVED_LABELS: Final = {"karpenter.sh/capacity-type": "reserved", "eks.amazonaws.com/capacityType": "CAPACITY_BLOCK"}


class Price(NamedTuple):
    """The price of a node.

    per_hour : the price or, if it is not known, the on-demand price, which is an upper limit
    is_known : whether the catalog has a price for the node's capacity type
    is_mean  : whether it is the mean over the zones, because the catalog does not name the node's zone
    """

    per_hour: float
    is_known: bool = True
    is_mean: bool = False


class NodePrices:
    """Looks up prices. The spot price of a type is in `spot_price_per_hour`, or in an entry with a spot label.

    has_spot_prices : whether the catalog has any spot price
    zones           : the names and IDs of all zones that the catalog lists
    """

    def __init__(self, catalogue: InstanceCatalogue) -> None:
        self._catalogue = catalogue
        self._spot_entries = {type_name(item): item for item in catalogue.values() if is_spot(item.labels)}
        self.has_spot_prices = bool(self._spot_entries) or any(map(_has_spot_price, catalogue.values()))
        self.zones = {zone for item in catalogue.values() for zone in item.zones}

    def of_node(self, labels: Mapping[str, str]) -> Price | None:
        """Return the price of a node with these labels, or None if the catalog lacks its type."""
        name = labels.get(TYPE_LABEL, "")
        if is_spot(labels) and name in self._spot_entries:
            return Price(self._spot_entries[name].price_per_hour)
        if name not in self._catalogue:
            return None
        listed = self._catalogue[name]
        if is_spot(listed.labels) and not is_spot(labels):
            return None
        if any(labels.get(key) == value for key, value in _RESERVED_LABELS.items()):
            return Price(listed.price_per_hour, is_known=False)
        return self.as_spot(listed, labels) if is_spot(labels) else Price(listed.price_per_hour)

    def as_spot(self, listed: InstanceType, labels: Mapping[str, str]) -> Price:
        """Return the spot price of an entry, in the zone of a node with these labels."""
        prices = listed.spot_price_per_hour
        unknown = Price(listed.price_per_hour, is_known=False)
        if is_spot(listed.labels):
            return Price(listed.price_per_hour)
        if not isinstance(prices, Mapping):
            return unknown if prices is None else Price(prices)
        zones = [labels[key] for key in (ZONE, ZONE_ID) if key in labels]
        for zone in zones:
            if zone in prices:
                return Price(prices[zone])
        # If the catalog knows the node's zone but has no price there, the mean of the other zones does not apply.
        if not prices or not self.zones.isdisjoint(zones):
            return unknown
        return Price(fmean(prices.values()), is_mean=True)

    def has_spot_entry(self, listed: InstanceType) -> bool:
        """Return whether an entry with a spot label describes the same machine as this one."""
        return type_name(listed) in self._spot_entries


def _has_spot_price(listed: InstanceType) -> bool:
    return listed.spot_price_per_hour not in (None, {})

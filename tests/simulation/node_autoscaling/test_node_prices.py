"""The price of a node by its capacity type and its zone."""

from dataclasses import replace

import pytest

from k8slab.simulation import InstanceCatalogue, InstanceType
from k8slab.simulation.node_autoscaling.node_prices import ZONE_ID, NodePrices, Price
from tests.support.kubernetes.eks import TYPE

BOX = InstanceType(name="box", resources={"cpu": 2, "memory": "4Gi"}, price_per_hour=1)
SPOT = {"karpenter.sh/capacity-type": "spot"}


def price(labels, *types):
    return NodePrices(InstanceCatalogue(types)).of_node({TYPE: "box", **labels})


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        (SPOT, Price(0.25)),
        ({"eks.amazonaws.com/capacityType": "SPOT"}, Price(0.25)),
        ({"cloud.google.com/gke-spot": "true"}, Price(0.25)),
        ({"kubernetes.azure.com/scalesetpriority": "spot"}, Price(0.25)),
        ({"eks.amazonaws.com/capacityType": "ON_DEMAND"}, Price(1)),
        ({"karpenter.sh/capacity-type": "reserved"}, Price(1, is_known=False)),
        ({TYPE: "other"}, None),
    ],
)
def test_node_has_the_price_of_its_capacity_type(labels, expected):
    assert price(labels, replace(BOX, spot_price_per_hour=0.25)) == expected


@pytest.mark.parametrize(
    ("zone", "expected"), [("az2", Price(0.5)), ("az3", Price(1, is_known=False)), ("x", Price(0.375, is_mean=True))]
)
def test_spot_node_has_the_price_of_its_zone(zone, expected):
    listed = replace(BOX, zones=["az1", "az2", "az3"], spot_price_per_hour={"az1": 0.25, "az2": 0.5})
    assert price({**SPOT, ZONE_ID: zone}, listed) == expected


def test_entry_with_a_spot_label_prices_only_spot_nodes():
    entry = replace(BOX, name="box-spot", price_per_hour=0.3, labels={TYPE: "box", **SPOT})
    assert (price(SPOT, BOX, entry), price({}, BOX, entry)) == (Price(0.3), Price(1))
    assert (price(SPOT, BOX), price({}, replace(entry, name="box"))) == (Price(1, is_known=False), None)

"""The spot prices of catalogs, in the forms in which they are published, with invented rows."""

import pytest

from k8slab.errors import InputError, InputWarning
from k8slab.simulation import InstanceCatalogue, InstanceType

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the skipped columns


@pytest.fixture
def load(tmp_path):
    def read(text, name="prices.csv"):
        (tmp_path / name).write_text(text, encoding="utf-8")
        return InstanceCatalogue.load(tmp_path / name)

    return read


def spot_prices(catalogue):
    return [item.spot_price_per_hour for item in catalogue.values()]


@pytest.mark.parametrize(
    ("headings", "cells", "expected"),
    [
        ("SpotPrice", "0.02", 0.02),
        ("Spot ($/hr)", "0.02", 0.02),
        ("Preemptible price", "$14.60 monthly", 0.02),
        ("Linux Spot Minimum cost,Linux Spot Average cost", "$0.01 hourly,$0.02 hourly", 0.02),
        ("Windows Spot Average cost,Linux Spot Minimum cost", "$0.05 hourly,$0.01 hourly", 0.01),
        ("Linux Spot Minimum cost", "unavailable", None),
        ("SpotPrice", "0.0", None),
    ],
)
def test_spot_price_is_read_per_hour(headings, cells, expected, load):
    assert spot_prices(load(f"API Name,vCPUs,Memory,On Demand,{headings}\nq,2,4 GiB,$0.1,{cells}\n")) == [expected]


@pytest.mark.parametrize("cell", ["1", "true", "0.02 EUR", "-0.02", "inf", "a=x"])
def test_flag_or_other_currency_is_no_spot_price(cell, load):
    with pytest.warns(InputWarning, match="Spot is .*; expected a price in the currency of On Demand"):
        assert spot_prices(load(f"API Name,vCPUs,Memory,On Demand,Spot\nq,2,4 GiB,$0.1,{cell}\n")) == [None]


@pytest.mark.long
def test_prices_by_zone_are_kept_and_saved(load, tmp_path):
    rows = ["q,2,4,0.1,0.02,az1", "q,2,4,0.1,0.03,az2", "q,2,4,0.1,,az3", "r,2,4,0.1,0.04,az1", "s,2,4,0.1,,az1"]
    catalogue = load("\n".join(["InstanceType,vCPUs,MemoryGiB,Price,SpotPrice,AvailabilityZone", *rows]))
    assert spot_prices(catalogue) == [{"az1": 0.02, "az2": 0.03}, 0.04, None]
    catalogue.save(tmp_path / "saved.csv")
    assert spot_prices(InstanceCatalogue.load(tmp_path / "saved.csv")) == spot_prices(catalogue)


def test_toml_has_spot_prices_and_a_negative_one_is_an_error(load):
    text = "[[instance_type]]\nname='q'\nresources={cpu=2,memory='4Gi'}\nprice_per_hour=1\nspot_price_per_hour={a=0.3}"
    assert spot_prices(load(text, "types.toml")) == [{"a": 0.3}]
    with pytest.raises(InputError, match="spot_price_per_hour"):
        InstanceType(name="q", resources={"cpu": 2, "memory": "4Gi"}, price_per_hour=1, spot_price_per_hour=-1)

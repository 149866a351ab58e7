"""Spot prices over time: their readers, the bill, and the choices of the autoscalers."""

import json
from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning
from tests.support.simulation.scenarios import load_scenario

ON_DEMAND = sim.InstanceType(name="box", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1.0, boot="60s")
LABELS = {"karpenter.sh/capacity-type": "spot", "node.kubernetes.io/instance-type": "box"}
SPOT = replace(ON_DEMAND, name="box-spot", price_per_hour=0.3, labels=LABELS)
GROUPS = [
    sim.NodeGroup(name="spot", instance_type=SPOT, initial=1, zone="a"),
    sim.NodeGroup(name="regular", instance_type=ON_DEMAND, zone="a"),
]
WEB = sim.Deployment("web", {"cpu": 3})
# As the AWS CLI lists them: the latest first.
RECORDS = [
    {"AvailabilityZone": "a", "InstanceType": "box", "ProductDescription": "Linux/UNIX", "SpotPrice": price,
     "Timestamp": f"2026-01-05T{hour}:00:00+00:00"}
    for hour, price in (("09", "0.500000"), ("08", "0.200000"))
]  # fmt: skip
TEXT = "".join("\t".join(["SPOTPRICEHISTORY", *record.values()]) + "\n" for record in RECORDS)
FILES = {
    "prices.json": json.dumps({"SpotPriceHistory": RECORDS, "NextToken": ""}, indent=4),
    "list.json": json.dumps(RECORDS),
    "lines.jsonl": "\n".join(map(json.dumps, RECORDS)),
    "prices.yaml": "SpotPriceHistory:\n" + "".join(f"- {json.dumps(record)}\n" for record in RECORDS),
    "prices.txt": TEXT,
    "zone-ids.txt": TEXT.replace("\ta\t", "\ta\taz1\t"),
    "prices.csv": pd.DataFrame(RECORDS).to_csv(index=False),
    "typed.csv": "Time;Zone;Instance type;Price\n0;a;box;0,2\n3600;a;box;0,5\n",
}


def prices(*rows, **columns):
    return pd.DataFrame(rows, columns=["time", "price_per_hour"]).assign(**{"instance_type": "box", **columns})


def simulate(autoscaler, table, workload=WEB, until="1h"):
    cluster = sim.cluster_of(autoscaler.groups)
    return k8slab.Simulation(cluster, workload, autoscalers=[autoscaler], spot_prices=table).run(until, progress=False)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("name", FILES)
def test_formats(name, encoding, tmp_path):
    (tmp_path / name).write_text(FILES[name], encoding=encoding)
    assert sim.SpotPrices(tmp_path / name).frame.to_numpy().tolist() == [["box", "a", 0, 0.2], ["box", "a", 3600, 0.5]]


@pytest.mark.long
def test_start_shifts_dates():
    shifted = sim.SpotPrices(pd.DataFrame(RECORDS), start="2026-01-05T09:30+01:00")
    assert shifted.frame["time_s"].tolist() == [-1800, 1800]
    assert shifted != sim.SpotPrices(pd.DataFrame(RECORDS))
    with pytest.raises(InputError, match="needs a table with dates"):
        sim.SpotPrices(prices((0, 1)), start="2026-01-05")


def test_prices_of_other_systems_are_skipped_with_a_notice():
    windows = {**RECORDS[0], "ProductDescription": "Windows", "SpotPrice": "9"}
    with pytest.warns(InputWarning, match="skipped 1 price for Windows"):
        assert sim.SpotPrices(pd.DataFrame([windows, *RECORDS])) == sim.SpotPrices(pd.DataFrame(RECORDS))


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (prices((0, -1)), "row 0: price_per_hour is -1"),
        (prices((0, 1), (0, 2)), "one value for each time"),
        (prices((None, 1)), "expected a date"),
        (prices((0, 1), instance_type=""), "the name of an instance type"),
        (prices((0, 1)).drop(columns="time"), "expected rows with time"),
        (prices(), "has 0 rows"),
        (3, "expected a path"),
    ],
)
def test_invalid_table_is_refused(table, message):
    with pytest.raises(InputError, match=message):
        sim.SpotPrices(table)


@pytest.mark.long
def test_node_is_billed_at_the_current_price():
    table = prices((-60, 9), (-30, 0.2), (900, 0.6), (3600, 9), zone="a")
    run = simulate(sim.ClusterAutoscaler(groups=GROUPS), table)
    cost = 0.2 * 0.25 + 0.6 * 0.75
    assert [run.metrics[name][0] for name in ("cost", "cost_spot")] == pytest.approx([cost, cost])
    assert run.frames.node_intervals[["price_per_hour", "cost"]].to_numpy().tolist() == [pytest.approx([cost, cost])]
    bins = run.frames.node_groups.query("group == 'spot'")["cost_per_hour"]
    assert [bins.iloc[0], bins.iloc[-1], bins.mean()] == pytest.approx([0.2, 0.6, cost])


@pytest.mark.long
@pytest.mark.parametrize(("at", "kind"), [(500, "box-spot"), (700, "box")])
def test_price_expander_chooses_by_the_current_price(at, kind):
    autoscaler = sim.ClusterAutoscaler(groups=GROUPS, expander="price")
    run = simulate(autoscaler, prices((0, 0.2), (600, 2), (3600, 2)), [WEB, sim.Job("late", {"cpu": 3}, at=at)])
    assert run.frames.node_intervals["instance_type"].tolist() == ["box-spot", kind]


@pytest.mark.long
def test_karpenter_moves_to_spot_once_it_is_cheaper():
    pool = sim.NodePool(instance_types=[SPOT, ON_DEMAND], initial={"box": 1})
    run = simulate(sim.Karpenter(node_pools=[pool]), prices((0, 2), (1000, 0.5), (3600, 0.5)))
    old, new = run.frames.node_intervals.itertuples()
    assert (old.price_per_hour, new.instance_type, new.price_per_hour) == (1, "box-spot", pytest.approx(0.5))
    assert 1000 < new.launched_s <= 1000 + 330


@pytest.mark.long
@pytest.mark.parametrize(("in_b", "types"), [(0.9, ["box", "box-spot"]), (1.1, ["box"])])
def test_karpenter_judges_a_replacement_by_its_dearest_zone(in_b, types):
    pool = sim.NodePool(instance_types=[SPOT, ON_DEMAND], initial={"box": 1}, zones=["a", "b"])
    table = prices((0, 0.5), (0, in_b), (3600, 0.5), zone=["a", "b", "a"])
    assert simulate(sim.Karpenter(node_pools=[pool]), table).frames.node_intervals["instance_type"].tolist() == types


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (prices((0, 1), (3600, 1), zone="c"), "were not used"),
        (prices((0, 1), (3600, 1), zone="a"), r"lack 1 node group \(other\)"),
        (prices((0, 1), (600, 1)), "end after 10m"),
    ],
)
def test_run_names_what_the_prices_do_not_cover(table, message):
    groups = [*GROUPS, sim.NodeGroup(name="other", instance_type=SPOT, zone="b")]
    with pytest.warns(InputWarning, match=message):
        simulate(sim.ClusterAutoscaler(groups=groups), table)


@pytest.mark.parametrize(
    ("key", "first_s"), [('"prices.json"', 0), ('{file = "prices.json", start = 2026-01-05T08:30:00}', -1800)]
)
def test_scenario_key(key, first_s, tmp_path):
    (tmp_path / "prices.json").write_text(FILES["prices.json"])
    text = f'spot_prices = {key}\n[cluster]\nnodes = 1\n[[deployment]]\nname = "web"\nrequests = {{cpu = 1}}'
    (tmp_path / "scenario.toml").write_text(text)
    assert load_scenario(tmp_path / "scenario.toml").simulation.spot_prices.frame["time_s"][0] == first_s


def test_hash_does_not_depend_on_the_line_ending(monkeypatch):
    table = pd.DataFrame({"time": [0, 600], "instance_type": "c5.xlarge", "price_per_hour": [0.07, 0.09]})
    monkeypatch.setattr("os.linesep", "\r\n")
    assert repr(sim.SpotPrices(table)).endswith("sha256 995211b71a7c>")

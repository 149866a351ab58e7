"""`Traffic` against calculations by hand, and its table, notices and errors."""

import pytest

import k8slab
from k8slab.analysis import Traffic
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import DaemonSet, Deployment, ListedFailures

NODES = {"node": ["a", "b", "c", "d"], "zone": ["east", "east", "east", "west"], "cpu": 4, "memory": "16Gi"}
FLOW = {"source": ["web"], "destination": "db", "bytes_per_second": 1e6}


def run_with(reporter, nodes=NODES, startup=0, **settings):
    """Run a pod of web on each node, and one of db on node a, for 1,000 s."""
    db = Deployment("db", {"cpu": 1}, startup=startup, spec={"nodeSelector": {"kubernetes.io/hostname": "a"}})
    workloads = [DaemonSet("web", {"cpu": 1}), db]
    return k8slab.Simulation(k8slab.Cluster.from_frame(nodes), workloads, reporters=[reporter], **settings).run(1000)


def values(run):
    return [run.metrics[name][0] for name in run.custom_metrics]


@pytest.mark.long
def test_bytes_and_cost_follow_the_placement():
    run = run_with(Traffic(FLOW, price_between_zones=0.02, price_between_nodes=0.001))
    assert run.custom_metrics == [
        f"traffic_{name}" for name in ("within_nodes", "between_nodes", "between_zones", "cost")
    ]
    assert values(run) == pytest.approx([0.25, 0.5, 0.25, 0.25 * 0.02 + 0.5 * 0.001])


@pytest.mark.long
def test_traffic_within_a_workload_covers_all_pairs_of_its_pods():
    assert values(run_with(Traffic(FLOW | {"destination": "default/web"}))) == pytest.approx([4 / 16, 6 / 16, 6 / 16])


@pytest.mark.long
def test_pair_without_traffic_keeps_its_row():
    run = run_with(Traffic({"source": ["db", "web"], "destination": ["web", "db"], "bytes_per_second": [0, 1e6]}))
    assert run.frames.traffic["between_zones_bytes"].tolist() == [0, 0.25e9]


@pytest.mark.long
def test_pods_on_a_machine_that_is_down_send_nothing():
    outage = ListedFailures(events=[{"at": 600, "duration": "1h", "node": "d"}])
    expected = [0.6 / 4 + 0.4 / 3, 0.6 / 2 + 0.4 * 2 / 3, 0.6 / 4]
    assert values(run_with(Traffic(FLOW), faults=[outage])) == pytest.approx(expected)


@pytest.mark.long
@pytest.mark.parametrize("startup_s", [100, 1000])
def test_traffic_without_a_serving_end_is_reported_as_unsent(startup_s):
    with pytest.warns(InputWarning, match="from web to db, is not counted"):
        run = run_with(Traffic(FLOW), startup=startup_s, start_ready=False)
    assert run.frames.traffic["unsent_bytes"].item() == startup_s * 1e6
    assert sum(values(run)) == pytest.approx(1 - startup_s / 1000)


@pytest.mark.long
def test_missing_zones_and_prices_are_notices():
    with pytest.warns(InputWarning, match="without a zone count as one zone"):
        run = run_with(Traffic(FLOW), nodes={key: value for key, value in NODES.items() if key != "zone"})
    assert values(run) == pytest.approx([0.25, 0.75, 0])
    with pytest.warns(InputWarning, match="Pass price_between_zones"):
        run_with(Traffic(FLOW, price_between_nodes=1))


@pytest.mark.parametrize(
    ("cell", "rate"), [("1.5 MB/s", 1.5e6), ("2MiB/s", 2**21), ("8 Mbit/s", 1e6), ("8 Mbps", 1e6), ("1Ki", 1024)]
)
def test_rate_may_have_a_unit(cell, rate):
    assert Traffic(FLOW | {"bytes_per_second": cell}).flows.frame["bytes_per_second"].item() == rate


@pytest.mark.long
def test_invalid_input_is_rejected():
    with pytest.raises(UnknownName, match=r"unknown workload 'cache'.*traffic table"):
        run_with(Traffic(FLOW | {"destination": "cache"}))
    with pytest.raises(UnknownName, match="shop/web"):
        run_with(Traffic(FLOW | {"source_namespace": "shop"}))
    with pytest.raises(InputError, match="two rows from 'web' to 'db'"):
        run_with(Traffic(FLOW | {"source": ["web", "default/web"]}))
    with pytest.raises(InputError, match="price_between_zones"):
        Traffic(FLOW, price_between_zones=-1)
    for cell in (-1, None, "5 GB/day"):
        with pytest.raises(InputError, match=r"row 0: bytes_per_second is .*expected a rate"):
            Traffic(FLOW | {"bytes_per_second": cell})


def test_rate_with_a_line_break_is_refused():
    with pytest.raises(InputError, match="row 0: bytes_per_second"):
        Traffic({"source": ["a"], "destination": "b", "bytes_per_second": "5 MB/s\n6 MB/s"})

"""A call graph accepts each form of its arguments, and refuses those that do not fit together."""

import io
import pickle
from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.errors import InputError
from k8slab.simulation.call_graph.rates import rate_steps
from k8slab.simulation.call_graph.topology import topology_of
from k8slab.simulation.runtime.assembly import assemble
from tests.support.simulation.call_graphs import WEB_CALLS_DB, graph, nodes, service

PARTS = [service("web"), service("db")]
KINDS = {"kind": ["read", "write"], "source": ["web", "db"], "destination": ["db", "web"]}


def steps(call_graph):
    return [values.tolist() for values in rate_steps(topology_of(call_graph).kinds[0].rate)]


def test_entry_is_the_service_that_nobody_calls_and_calls_multiply_along_a_path():
    calls = {"source": ["cart", "web", "web"], "destination": ["db", "catalog", "cart"], "per_request": [2, 3, 0.4]}
    topology = topology_of(graph(calls))
    (kind,) = topology.kinds
    assert topology.services[topology.routes[kind.route].destination].name == "web"
    assert kind.call_count == pytest.approx(1 + 3 + 0.4 + 0.8)


def test_mapping_leaves_the_other_services_their_defaults():
    web, db = topology_of(graph(WEB_CALLS_DB, timeout={"db": "1s"}, retries=pd.Series({"web": 2}))).services
    assert (web.timeout_s, web.retries, db.timeout_s, db.retries) == (30, 2, 1, 0)


def test_kinds_may_call_in_opposite_directions():
    topology = topology_of(graph(KINDS, rate={"read": 9, "write": 1}, goal={"read": "1s", "write": "2s"}))
    assert [(kind.rate, kind.goal_s) for kind in topology.kinds] == [(9, 1), (1, 2)]


@pytest.mark.parametrize(
    ("calls", "settings", "message"),
    [
        ({"source": ["a", "b", "c"], "destination": ["b", "c", "b"]}, {}, "form a cycle, b -> c -> b"),
        ({"source": ["a"], "destination": ["a"]}, {}, "form a cycle, a -> a"),
        ({"source": ["a", "b"], "destination": ["c", "c"]}, {}, "several entries, 'a' and 'b'"),
        ({"source": ["a", ""], "destination": ["b", "c"]}, {}, "several entries"),
        (WEB_CALLS_DB, {"cpu_time": {"web": "1ms"}}, "cpu_time has no value for 'db'"),
        (WEB_CALLS_DB, {"retries": {"bd": 1}}, "service 'bd'"),
        (WEB_CALLS_DB, {"cpu_time": "8m"}, "means 480 s"),
        (WEB_CALLS_DB, {"goal": 300}, 'pass "300ms"'),
        (WEB_CALLS_DB, {"balancer": "round_robin"}, "round-robin"),
        (WEB_CALLS_DB, {"threads": 0}, "threads of 'web'"),
        (WEB_CALLS_DB, {"rate": -1}, "rate"),
        (WEB_CALLS_DB, {"rate": "100/s"}, "plain number, such as 100"),
        (WEB_CALLS_DB, {"rate": [1, 2]}, "expected requests per second"),
        (WEB_CALLS_DB, {"rate": {0: 1, 60: 2}}, "pass pd.Series"),
        (WEB_CALLS_DB, {"rate": {"web": 1}}, "have no column kind"),
        (WEB_CALLS_DB | {"per_request": [10**6]}, {}, "calls per request exceed"),
        (None, {"cpu_time": "1ms"}, "must name the one service"),
        (KINDS, {}, "each needs its own rate"),
        (KINDS, {"rate": {"read": 1}}, "no value for 'write'"),
    ],
)
def test_invalid_graph_is_refused(calls, settings, message):
    with pytest.raises(InputError, match=message):
        graph(calls, **settings)


@pytest.mark.long
def test_rate_keeps_its_unit_in_each_form():
    series = pd.Series([0.004, 600, 200], index=[0, 60, 120], name="requests_per_s")
    text = "time,requests_per_s\n0,0.004\n60,600\n120,200\n"
    for rate in series, sim.RecordedLoad(series, cpu_per_unit="5m"), io.StringIO(text):
        assert steps(graph(rate=rate)) == [[0, 60, 120], [0.004, 600, 200]]


@pytest.mark.parametrize("heading", ["RequestCount", "request_count", "Total requests", "count"])
def test_counts_per_period_are_no_rate(heading):
    with pytest.raises(InputError, match="Divide the values by the period"):
        graph(rate=io.StringIO(f"time_s,{heading}\n0,600\n300,900\n600,300\n"))
    assert steps(graph(rate=io.StringIO(f"time_s,{heading}\n0,6\n1,9\n2,3\n")))[1] == [6, 9, 3]


@pytest.mark.parametrize("heading", ["count per second", "sum(rate(http_requests_total[1m]))", "account_requests"])
def test_rate_may_have_a_word_for_counts_in_its_heading(heading):
    assert steps(graph(rate=pd.Series([6, 9, 3], index=[0, 300, 600], name=heading)))[1] == [6, 9, 3]


def test_load_in_cores_is_no_rate():
    with pytest.raises(InputError, match="rate"):
        graph(rate=sim.RecordedLoad(pd.Series([1, 2], index=[0, 60], name="cpu")))


def test_dated_rates_share_the_clock_of_the_run():
    def dated(first, values):
        return pd.Series(values, index=pd.date_range(f"2026-01-05 08:0{first}", periods=3, freq="1min"))

    rates = {"read": dated(1, [4, 5, 6]), "write": dated(0, [1, 2, 3])}
    simulation = k8slab.Simulation(nodes(), PARTS, call_graph=graph(KINDS, rate=rates))
    assert steps(simulation.call_graph) == [[0, 120, 180], [4, 5, 6]]


@pytest.mark.parametrize(
    ("parts", "settings", "message"),
    [
        ([service("web")], {}, "workload 'db'"),
        ([service("web"), sim.DaemonSet("db", {"cpu": 1})], {}, "'db' is not a Deployment or a StatefulSet"),
        ([service("web"), service("db", load=sim.Load(1))], {}, "Remove its load"),
        (PARTS, {"loads": {"db": sim.Load(1)}}, "Remove its load"),
        (PARTS, {"reporters": [ResponseTime("db", "1ms", "1s")]}, "Remove its ResponseTime"),
        (PARTS, {"usage": pd.DataFrame({"workload": "db", "time": [0, 60], "cpu": "1"})}, "usage has the CPU of 'db'"),
        (PARTS, {"call_graph": WEB_CALLS_DB}, "expected k8slab.simulation.CallGraph"),
    ],
)
def test_simulation_refuses_what_does_not_combine(parts, settings, message):
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(nodes(), parts, **{"call_graph": graph(WEB_CALLS_DB)} | settings).check()


@pytest.mark.parametrize(
    ("zones", "message"),
    [(["x", "z"], "no row between the zones 'x' and 'z'"), (["z", "z"], "zone 'y'"), (None, "no node has a zone")],
)
def test_round_trips_must_cover_the_zones(zones, message):
    call_graph = graph(WEB_CALLS_DB, round_trips={"source": ["x"], "destination": ["y"], "round_trip": ["1ms"]})
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(nodes(zone=zones) if zones else nodes(), PARTS, call_graph=call_graph).check()


def test_too_many_calls_are_refused_before_the_run_and_many_are_announced():
    simulation = k8slab.Simulation(nodes(), PARTS, call_graph=graph(WEB_CALLS_DB, rate=10**6))
    with pytest.raises(InputError, match="172,800,000,000 calls exceed the limit"):
        simulation.run("1d")
    with pytest.warns(k8slab.errors.InputWarning, match=r"about 7\.2 billion calls"):
        assemble(simulation, 3600 * 10**9)


def test_manifest_follows_the_graph_through_copies_and_pickles():
    simulation = k8slab.Simulation(nodes(), PARTS, call_graph=graph(WEB_CALLS_DB))
    assert (
        pickle.loads(pickle.dumps(simulation)).manifest() == simulation.replaced().manifest() == simulation.manifest()
    )
    for change in {"retries": 1}, {"calls": WEB_CALLS_DB | {"per_request": [2]}}:
        assert (
            simulation.replaced(call_graph=replace(simulation.call_graph, **change)).manifest() != simulation.manifest()
        )
    assert "call_graph" not in simulation.replaced(call_graph=None).manifest()

"""The metrics, the text, the plots and the comparisons of runs with a call graph."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from tests.support.simulation.call_graphs import WEB_CALLS_DB, graph, metric, nodes, service, simulate

pytestmark = pytest.mark.long

PARTS = [service("web"), service("db", limits={"cpu": 1})]
BURST = pd.Series([100, 600, 100], index=[0, 120, 180])


def test_bottleneck_is_the_slow_service_and_not_its_caller():
    run = simulate(graph(WEB_CALLS_DB, rate=BURST, threads=4), PARTS, until="10m")
    assert run.text.startswith("The users' ")
    assert "The bottleneck was db, mainly from 2m 15s to 3m 15s: 100 % of" in run.text
    assert "its CPU limit throttled 100 % of the periods" in run.text


def test_bottleneck_of_a_calm_run_has_no_period():
    text = simulate(graph(WEB_CALLS_DB, cpu_time={"web": "3ms", "db": "1ms"}), cluster=nodes(cpu=64)).text
    assert (
        "All requests met the goal of 100ms, and none failed. The bottleneck was web, throughout the run: 75 %" in text
    )


def test_bottleneck_can_be_a_dead_service_or_the_network():
    cluster = nodes(zone=["x", "y"])
    fault = sim.ListedFailures(events=[{"at": 60, "duration": 30, "node": "b"}])
    run = simulate(graph(WEB_CALLS_DB), cluster=cluster, faults=[fault], until="5m", policy="least-allocated")
    on_b = run.frames.pods.set_index("node").loc["b", "workload"]
    assert f"The bottleneck was {on_b}, mainly from 1m to 1m 30s: it rejected or lost" in run.text
    trips = {"source": ["x"], "destination": ["y"], "round_trip": ["16ms"]}
    run = simulate(graph(WEB_CALLS_DB, round_trips=trips), cluster=cluster, policy="least-allocated")
    assert "The bottleneck was the network, throughout the run: round trips took 80 %" in run.text


def test_rejected_request_counts_as_a_timeout():
    run = simulate(graph(rate=1000, max_in_flight=5, threads=1, timeout="2s"), [service("web")])
    assert metric(run, "failed_percent") == metric(run, "missed_percent") == pytest.approx(50, abs=1)
    assert (metric(run, "p99"), metric(run, "mean")) == (2000, pytest.approx(1000, rel=0.02))


def test_overdue_requests_at_the_end_count_as_missed():
    fault = sim.ListedFailures(events=[{"at": 90, "node": "a"}])
    with pytest.warns(InputWarning, match="overdue requests in flight"):
        run = simulate(graph(timeout="1h"), [service("web")], nodes("a"), faults=[fault])
    assert (metric(run, "missed_percent"), metric(run, "failed_percent")) == (pytest.approx(25, abs=1), 0)


def test_warmup_can_end_within_a_step():
    fault = sim.ListedFailures(events=[{"at": 30, "duration": 6, "node": "a"}])
    simulation = k8slab.Simulation(nodes("a"), service("web"), call_graph=graph(timeout="1s"), faults=[fault])
    failed = [metric(simulation.replaced(warmup=warmup_s).run("2m"), "failed_percent") for warmup_s in (34, 37.5)]
    assert failed == [pytest.approx(100 * 3 / 86, rel=0.15), 0]


@pytest.mark.parametrize(("rate", "replicas", "text"), [(0, 1, "No request arrived."), (10, 0, "All of the users'")])
def test_run_without_answers_has_a_text_and_a_report(rate, replicas, text, tmp_path):
    run = simulate(graph(rate=rate), [service("web", replicas=replicas)])
    assert run.text.startswith(text)
    assert "Requests and services" in run.to_html(tmp_path / "report.html").read_text()


def test_retries_that_come_too_late_are_reported_only_if_calls_fail():
    call_graph = graph(WEB_CALLS_DB, retries=1, timeout="1s")
    assert simulate(call_graph).notices == ()
    with pytest.warns(InputWarning, match="Give db a shorter timeout than web"):
        simulate(call_graph, [service("web"), service("db", replicas=0)])


def test_plots_and_report_survive_saving(tmp_path):
    kinds = {"kind": ["read", "$write$"], "source": ["web", "db"], "destination": ["db", "web"]}
    call_graph = graph(kinds, rate={"read": BURST, "$write$": 5}, goal={"read": 0.1, "$write$": 1}, max_in_flight=50)
    run = simulate(call_graph, PARTS, until="5m")
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    labels = [text.get_text() for text in loaded.plot.end_to_end().get_legend().get_texts()]
    assert labels[:4] == ["p99 of read", "p99 of $write$", "goal of read", "goal of $write$"]
    assert labels[4].startswith("failed, up to")
    (marked,) = [text.get_text() for text in loaded.plot.call_graph().texts if "bottleneck" in text.get_text()]
    assert marked.startswith("db\nmean")
    assert loaded.to_html(tmp_path / "a.html").read_text() == run.to_html(tmp_path / "b.html").read_text()


def test_plot_of_many_services_shows_the_slowest():
    names = [f"s{number}" for number in range(40)]
    calls = {"source": [names[number // 3] for number in range(39)], "destination": names[1:]}
    run = simulate(graph(calls, rate=1), [service(name) for name in names], nodes(cpu=64))
    assert sum("mean" in text.get_text() for text in run.plot.call_graph().texts) == 24


@pytest.mark.parametrize(
    ("names", "shown"),
    [
        (["default/web", "default/productcatalogservice"], ["web", "productcatalogservice"]),
        (["shop/web", "default/productcatalogservice"], ["shop/web", "default/\nproductcatalogservice"]),
        (["web", "recommendation-service-of-the-shop-v2"], ["web", "recommendat…-the-shop-v2"]),
    ],
)
def test_plot_keeps_long_names_readable(names, shown):
    run = simulate(graph({"source": names[:1], "destination": names[1:]}, rate=1), [service(name) for name in names])
    labels = [text.get_text() for text in run.plot.call_graph().texts]
    assert [label.partition("\nmean")[0] for label in labels if "\nmean" in label] == shown


def test_explanation_of_a_service_describes_its_calls():
    rate = pd.Series([1, 0], index=[0, 60])
    call_graph = graph(WEB_CALLS_DB, cpu_time={"web": "1ms", "db": "3ms"}, rate=rate)
    run = simulate(call_graph, [service("web"), service("db"), service("other")])
    assert "calls took 3ms on average, with a p99 of 3ms, and none failed. The service was the bottleneck" in str(
        run.explain("db")
    )
    assert "bottleneck" not in str(run.explain("web"))
    assert "From 1m 30s to 1m 45s, it got 0 calls, and then held 0. No call finished." in str(run.explain("db", at=100))
    assert "call" not in str(run.explain("other"))


def test_run_without_a_graph_has_neither_its_results_nor_its_plots():
    run = simulate(None)
    assert "end_to_end" not in run.frames
    assert "end_to_end_p99" not in run.metrics
    for plot in run.plot.end_to_end, run.plot.call_graph:
        with pytest.raises(InputError, match="call_graph="):
            plot()


def test_design_that_drops_requests_does_not_win_unnoticed():
    # Failures count as the short timeout, so rejecting calls lowers the mean.
    call_graph = graph(rate=450, goal="1s", timeout="20ms", threads=1, sigma=None)
    patient = k8slab.Simulation(nodes(), service("web"), call_graph=replace(call_graph, timeout="30s"))
    dropping = replace(call_graph, max_in_flight=2)
    result = patient.run("2m").counterfactual(call_graph=dropping, seeds=6, workers=1).focus("end_to_end_mean")
    assert "lower" in result.text
    assert "more of the requests" in result.text


def test_backtest_leads_with_the_requests_and_does_not_depend_on_its_workers():
    simulation = k8slab.Simulation(nodes(), PARTS, call_graph=graph(WEB_CALLS_DB, rate=BURST))
    variants = {str(replicas): sim.HorizontalAutoscaler("db", replicas, replicas) for replicas in (1, 2)}
    alone, parallel = (k8slab.backtest(simulation, variants, until="5m", seeds=6, workers=count) for count in (1, 2))
    assert alone.leading_metrics[0] == "end_to_end_missed_percent"
    pd.testing.assert_frame_equal(alone.to_frame(), parallel.to_frame())


def test_scenario_reads_its_files_beside_itself(tmp_path):
    (tmp_path / "calls.csv").write_text("kind,source,destination\nread,web,db\n")
    (tmp_path / "rate.csv").write_text("time,requests_per_s\n0,10\n60,50\n")
    text = """
        cluster = { nodes = 2 }
        deployment = [{ name = "web", requests = { cpu = 1 } }, { name = "db", requests = { cpu = 1 } }]
        call_graph = { calls = "calls.csv", rate = { read = "rate.csv" }, cpu_time = "2ms", goal = "1s" }
    """
    run = parse_scenario(text, folder=tmp_path).simulation.run("2m")
    assert run.frames.end_to_end["requests"].sum() == pytest.approx(3600, rel=0.05)

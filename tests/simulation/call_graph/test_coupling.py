"""The cluster changes what requests experience, and the requests are the usage and the metrics of the cluster."""

import math
import pickle

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Energy, ResponseTime
from k8slab.errors import InputError, InputWarning, PluginError
from tests.support.simulation.call_graphs import WEB_CALLS_DB, At, failed_count, graph, metric, nodes, service, simulate
from tests.support.simulation.measured_usage import autoscaler, container, deployment, node

pytestmark = pytest.mark.long

# Each replica always holds calls: one takes a second, and a node has a core for each of them.
SLOW = {"cpu_time": {"web": "1s"}, "rate": 20, "goal": "10s", "timeout": "20s"}
LARGE = nodes(cpu=64)


def used_milli(run, name, step="1h"):
    return run.pod_usage(step, name).groupby("start_s")["cpu_used_milli"].sum().tolist()


def test_sequential_calls_add_up_and_parallel_calls_take_the_longest():
    calls = {"source": "web", "destination": ["db", "db"], "per_request": [2, 1], "cpu_time": [None, "10ms"]}
    for is_parallel, time_ms in (False, 2 + 2 + 2 + 10), (True, 2 + 10):
        run = simulate(graph(calls | {"parallel": is_parallel}), cluster=LARGE)
        assert [metric(run, name) for name in ("mean", "p95", "p99")] == pytest.approx([time_ms] * 3)
        assert metric(run, "missed_percent") == metric(run, "failed_percent") == 0


def test_round_trip_counts_only_between_zones():
    trips = {"source": ["y"], "destination": ["x"], "round_trip": ["6ms"]}
    for policy, time_ms in ("least-allocated", 10), ("first-fit", 4):
        run = simulate(graph(WEB_CALLS_DB, round_trips=trips), cluster=nodes(cpu=64, zone=["x", "y"]), policy=policy)
        assert metric(run, "mean") == pytest.approx(time_ms)


@pytest.mark.parametrize("effect", ["down", "not_ready"])
def test_node_loses_calls_from_the_time_of_its_failure_only_if_it_is_down(effect):
    fault = sim.ListedFailures(events=[{"at": 37, "duration": 6, "node": "a", "effect": effect}])
    run = simulate(graph(rate=1000, timeout="1s"), [service("web")], nodes("a", 64), faults=[fault])
    assert failed_count(run) == pytest.approx(6000, rel=0.05)
    # A replica that is no endpoint refuses calls at once. A dead one lets them time out.
    assert run.frames.end_to_end.set_index("end_s").loc[45, "failed_percent"] == pytest.approx(40, rel=0.05)


def test_retry_finds_another_replica():
    fault = sim.ListedFailures(events=[{"at": 30, "duration": 30, "node": "a"}])
    failed = []
    for retries in 0, 3:
        call_graph = graph(rate=400, timeout="100ms", retries=retries)
        failed.append(failed_count(simulate(call_graph, [service("web", replicas=2)], faults=[fault])))
    assert failed == pytest.approx([12_000 / 2, 12_000 / 16], rel=0.1)


def test_hanging_replica_fails_its_calls_and_uses_no_cpu():
    run = simulate(graph(timeout="1s"), [service("web")], faults=[sim.PodHangs(mtbf="20s")], until="5m")
    hang_s = run.frames.faults["start_ns"].min() / 1e9
    assert failed_count(run) == pytest.approx(100 * (299 - hang_s), rel=0.03)
    assert used_milli(run, "web", "1m")[-1] == 0


@pytest.mark.parametrize(("grace_s", "loses_calls"), [(30, False), (0, True)])
def test_terminating_replica_finishes_its_calls_within_its_grace_period(grace_s, loses_calls):
    web = service("web", replicas=2, spec={"terminationGracePeriodSeconds": grace_s})
    run = simulate(graph(**SLOW), [web], LARGE, controllers=[At(44, lambda _, actions: actions.scale("web", 1))])
    assert (failed_count(run) > 0) == loses_calls


def test_rollout_fails_no_request():
    update = sim.WorkloadUpdate("web", at=31, restart=True)
    run = simulate(graph(**SLOW), [service("web", replicas=3, startup="8s")], LARGE, updates=[update])
    assert (run.metrics["pods_arrived"][0], failed_count(run), metric(run, "p99")) == (6, 0, pytest.approx(1000))


def test_live_move_keeps_the_calls_and_pauses_them():
    def move(cluster, actions):
        assert actions.move(cluster.pods()[0].name, "b", downtime=3)

    run = simulate(graph(**SLOW), [service("web", replicas=2)], LARGE, controllers=[At(37, move)], policy="first-fit")
    assert failed_count(run) == 0
    assert run.frames.end_to_end["p99_ms"].max() == pytest.approx(4000)


@pytest.mark.filterwarnings("ignore:The run ended with")
def test_resize_counts_from_its_own_time():
    web = service("web", requests={"cpu": "500m"}, limits={"cpu": "500m"})
    enlarge = At(37, lambda _, actions: actions.resize("web", limits={"cpu": 2}))
    run = simulate(graph(rate=2000, max_in_flight=100), [web], controllers=[enlarge], until="1m")
    assert used_milli(run, "web", "15s") == pytest.approx([500, 500, (7 * 500 + 8 * 2000) / 15, 2000], rel=0.01)
    assert run.metrics.keys().isdisjoint(["cpu_throttled_percent", "misrouted_traffic_percent"])


@pytest.mark.parametrize(("neighbor_cores", "service_milli"), [(0.5, 1500), (5, 500)])
def test_services_get_what_neighbors_leave_and_at_least_their_share(neighbor_cores, service_milli):
    neighbor = service("batch", requests={"cpu": "1500m"}, usage=sim.Usage(cpu=neighbor_cores / 1.5))
    parts = [service("web", requests={"cpu": "500m"}), neighbor]
    run = simulate(graph(rate=2000, max_in_flight=100), parts, nodes("a", 2))
    assert used_milli(run, "web") + used_milli(run, "batch") == pytest.approx(
        [service_milli, 2000 - service_milli], 0.01
    )


def test_cpu_time_is_the_usage_and_the_energy_beside_recorded_memory():
    memory = pd.DataFrame({"workload": "web", "time": [0, 60], "memory": ["1Gi", "3Gi"]})
    energy = Energy({"node_type": ["*"], "idle_watts": 0, "max_watts": 400})
    with pytest.warns(InputWarning, match="memory usage of 1 of 2 pods is assumed"):
        run = simulate(graph(WEB_CALLS_DB), usage=memory, reporters=[energy])
    cores = run.frames.service_calls["finished"].sum() * 0.002 / 120
    assert used_milli(run, "web")[0] + used_milli(run, "db")[0] == pytest.approx(1000 * cores, abs=1)
    assert run.metrics["cpu_used_mean"][0] == pytest.approx(100 * cores / 8, rel=1e-3)
    assert run.metrics["energy"][0] == pytest.approx(100 * cores * 120 / 3.6e6, rel=5e-3)
    assert run.pod_usage("1h", "web")["memory_used_bytes"].tolist() == [2 * 2**30]
    assert run.assumed_usage("cpu") == ""


@pytest.mark.parametrize(
    ("target", "replicas"),
    [
        ({"utilization": 45}, 5),  # 2 cores
        ({"kind": "Pods", "average": 300, "source": "requests_per_s"}, 4),
        ({"kind": "External", "value": "1ms", "source": "end_to_end_p99"}, 8),
        ({"kind": "External", "value": "10ms", "source": "response_time_mean"}, 1),
        ({"kind": "External", "average": 1000, "source": "in_flight"}, 1),
    ],
)
def test_hpa_reads_the_requests(target, replicas):
    scaler = sim.HorizontalAutoscaler("web", 1, 8, metrics=[sim.Metric(**target, name="m" * ("kind" in target))])
    run = simulate(graph(rate=1000), [service("web", replicas=2)], LARGE, autoscalers=[scaler], until="8m")
    assert run.frames.availability["ready"].iloc[-1] == replicas


def test_vertical_autoscaler_recommends_the_cpu_of_the_calls():
    run = simulate(graph(rate=1000), [service("web", replicas=2)], LARGE, autoscalers=[sim.VerticalAutoscaler("web")])
    assert run.frames.right_sizing["cpu_milli"].iloc[-1] == pytest.approx(1150, rel=0.15)


class Reader:
    period = "10s"

    def __init__(self, name):
        self.workload, self.seen = name, {}

    def reconcile(self, cluster, actions):
        self.seen[cluster.time_s] = cluster.response_time(self.workload)


@pytest.mark.parametrize("name", [None, "db"])
def test_controller_reads_the_last_step_of_the_frames(name):
    kinds = {"kind": ["read", "write"], "source": "web", "destination": "db", "cpu_time": ["2ms", "200ms"]}
    run = simulate(graph(kinds, rate={"read": 90, "write": 10}), cluster=LARGE, controllers=[Reader(name)])
    seen = pickle.loads(pickle.dumps(run.controllers["Reader"].seen))
    rows = run.frames.end_to_end if name is None else run.frames.service_calls.query("workload == 'db'")
    rows = rows.query("end_s == 30")
    assert seen[10] is None
    assert (seen[37].start_s, seen[37].end_s, seen[37].in_flight) == (15, 30, rows["in_flight"].sum())
    assert seen[37].requests_per_s == rows["requests"].sum() / 15
    assert [seen[37].percentile_ms(50), seen[37].p99_ms] == pytest.approx([2, 200] if name else [4, 202])


def test_reading_end_to_end_needs_a_graph_and_the_reporter_estimates_calls_in_flight():
    web = service("web", load=sim.Load(0.5))
    simulation = k8slab.Simulation(nodes(), web, reporters=[ResponseTime("web", "10ms", "1s", threads=1)])
    status = simulation.replaced(controllers=[Reader("web")]).run("1m").controllers["Reader"].seen[30]
    assert status.in_flight == pytest.approx(1)
    with pytest.raises(PluginError, match="need Simulation"):
        simulation.replaced(controllers=[Reader(None)]).run("1m")
    old = object.__new__(sim.ResponseTimeStatus)
    old.__setstate__(status.__getstate__()[:-1])
    assert math.isnan(old.in_flight)


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_dump_has_short_names_no_estimated_load_and_the_limit_of_its_main_container():
    containers = [container("proxy", {"cpu": "100m"}, {"cpu": "2"}), container("app", {"cpu": "200m"}, {"cpu": "300m"})]
    dump = [node(), *deployment("web", containers=containers), autoscaler("web", least=1, most=1)]
    run = k8slab.Simulation.from_kubernetes(dump, call_graph=graph(rate=500, max_in_flight=20)).run("1m")
    assert used_milli(run, "shop/web") == pytest.approx([300], rel=0.01)
    notices = " ".join(map(str, run.notices))
    assert "replace the load that was estimated from the HPA of shop/web" in notices
    assert "app of shop/web" in notices


def test_calls_in_flight_have_a_limit(monkeypatch):
    monkeypatch.setattr("k8slab.simulation.call_graph.engine.CALLS_IN_FLIGHT", k8slab.limits.Limit(2000, "calls"))
    with pytest.raises(InputError, match="exceed the limit of 2,000"):
        simulate(graph(rate=5000), [service("web")])

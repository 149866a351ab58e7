"""What controllers and HPAs read of response times."""

import math
import pickle

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.analysis.measures.queueing import Queues
from k8slab.errors import InputError, InputWarning, K8slabError
from tests.support.response_readings import Reader, Shuffler, assert_readings_equal_frame, random_run

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 4, "memory": "16Gi"})


@pytest.fixture(autouse=True)
def without_p99_range(monkeypatch):
    """The range of the p99 takes seconds of sampling, and is no part of a reading."""
    monkeypatch.setattr(ResponseTime, "_extreme_servers", lambda self: [])


def slow(test):
    return pytest.mark.long(pytest.mark.compiled(test))


def service(*others, load=1, replicas=2, threads=1, **settings):
    load = load if isinstance(load, sim.Load | pd.Series) else sim.Load(load)
    web = sim.Deployment("web", {"cpu": 1}, replicas=replicas, load=load)
    reporter = ResponseTime("web", "20ms", "200ms", threads=threads)
    return k8slab.Simulation(NODES, [web, *others], reporters=[reporter], **settings)


def p99_metric(**changes):
    return sim.Metric(**{"kind": "External", "name": "p99", "value": "130ms", "source": "response_time_p99"} | changes)


def test_reading_is_the_last_step_of_an_mm1_queue():
    run = service().start("1m")
    assert run.view.response_time("web") is None
    run.advance("40s")
    latest = run.view.response_time("web")
    assert (latest.start_s, latest.end_s, latest.requests_per_s) == (15, 30, 50)
    expected = [40, 40 * math.log(20), 40 * math.log(100), 40 * math.log(2)]
    assert [latest.mean_ms, latest.p95_ms, latest.p99_ms, latest.percentile_ms(50)] == pytest.approx(expected)
    with pytest.raises(InputError, match="such as 95"):
        latest.percentile_ms(0.95)


@slow
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", [3, 4, 6, 10, 11, 14, 16, 18, 19, 27, 28, 32, 34, 35, 36, 42, 44, 46, 48, 54, 62, 66])
def test_readings_equal_the_frame_in_a_random_study(seed):
    assert_readings_equal_frame(random_run(seed))


CASES = {
    "backlog": {"load": pd.Series([1, 2.2, 1.9, 5, 1], index=range(0, 600, 120))},
    "no replica": {"replicas": 0},
    "no load": {"load": 0},
    "hangs": {"faults": [sim.PodHangs(mtbf="2m", duration="200s"), sim.PodCrashes(mtbf="4m")]},
    "node failures": {"faults": [sim.NodeFailures(mtbf="3m", repair="50s")]},
    "store": {"store": sim.Store(losses=[{"at": "2m", "duration": "3m"}]), "faults": [sim.PodCrashes(mtbf="2m")]},
    "usage by age": {"usage": pd.DataFrame({"workload": "db", "age": [0, 100, 250], "cpu": ["1", "3700m", "2"]})},
}


@slow
@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("period", [15, pytest.param(70, marks=pytest.mark.release)])
def test_readings_equal_the_frame_under_moves_and_resizes(case, period):
    db = sim.Deployment("db", {"cpu": 2}, replicas=2)
    api = sim.Deployment("api", {"cpu": 0.5}, replicas=3, load=sim.Load(3, swing=0.5, period="7m"))
    controllers = [Reader(period=period), Shuffler(["web", "web", "db", "api"], period)]
    assert_readings_equal_frame(service(db, api, controllers=controllers, **CASES[case]).run("10m"))


@slow
def test_workloads_that_share_a_meter_keep_their_own_readings():
    # "a" and "b" are solved together. "c" has another server, and "d" another step.
    settings = {"a": {}, "b": {"goal": "60ms"}, "c": {"cpu_time": "30ms"}, "d": {"step": "20s"}}
    deployments, reporters, readers = [], [], []
    for index, (name, changes) in enumerate(settings.items()):
        load = pd.Series(np.roll([1, 2.4, 1.5, 0.5], index), index=range(0, 480, 120))
        deployments.append(sim.Deployment(name, {"cpu": 0.5}, replicas=2, load=load))
        arguments = {"cpu_time": "20ms", "goal": "200ms", "threads": 1, "name": f"{name}_response_time"} | changes
        reporters.append(ResponseTime(name, **arguments))
        readers.append(Reader(name, period=15 + 20 * index))
        readers[-1].name = name
    controllers = [*readers, Shuffler(list(settings), 0)]
    faults = [sim.PodCrashes(mtbf="4m")]
    run = k8slab.Simulation(NODES, deployments, reporters=reporters, controllers=controllers, faults=faults).run("8m")
    for name in settings:
        assert_readings_equal_frame(run, name, f"{name}_response_time")


@slow
def test_limit_counts_only_from_its_resize_on():
    run = service(replicas=1, load=0.5, threads=None, controllers=[Reader()]).start("2m")
    run.advance("1m")
    run.actions.resize("web", limits={"cpu": 1})
    run = run.finish()
    assert (run.frames.response_time["throttled_periods_percent"] > 0).tolist() == [False] * 4 + [True] * 4
    assert_readings_equal_frame(run)


@slow
def test_cosine_load_on_four_cores_has_four_workers():
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
    simulation = service(threads=None, load=sim.Load(2.5, swing=0.3, period="10m")).replaced(cluster=node)
    frame = simulation.run("10m").frames.response_time
    offered = frame["requests"].to_numpy() * 0.02 / 15
    four_workers = Queues.steady(np.full(len(frame), 4.0), offered, 0.02)
    assert four_workers.share_above(frame["p99_ms"].to_numpy() / 1000) == pytest.approx(0.01, rel=1e-4)


def scaled_run(seed=0, **settings):
    hpa = sim.HorizontalAutoscaler("web", 2, 8, metrics=[p99_metric()], flags={"sync_offset": 0})
    return service(autoscalers=[hpa], controllers=[Reader()], seed=seed, **settings)


@slow
def test_hpa_on_the_p99_gives_one_result_on_all_routes():
    run = scaled_run().run("3m")
    # Two replicas have a p99 of 184 ms, and three have 138 ms, which is within the tolerance.
    assert run.frames.scaling["desired"].max() == 3
    stepped = scaled_run().start("3m")
    stepped.advance("70s")
    fork = stepped.fork()
    assert fork.view.response_time("web") == stepped.view.response_time("web")
    others = [
        stepped.finish(),
        fork.finish(),
        run.counterfactual(seed=1).other,
        pickle.loads(pickle.dumps(run.simulation)).run("3m"),
    ]
    others.append(scaled_run(policy=k8slab.batch_policy(lambda nodes, pods: [0] * len(pods))).run("3m"))
    p99 = pytest.approx(run.metrics["response_time_p99"][0])
    for other in others:
        assert_readings_equal_frame(other)
        assert other.metrics["response_time_p99"][0] == p99
    swept = k8slab.sweep(lambda load, seed: scaled_run(seed, load=load).run("3m"), {"load": [1]}, seeds=1, workers=1)
    assert swept.frame["response_time_p99"].item() == p99


@slow
def test_suite_has_one_thread_and_20_ms_for_each_request():
    class ByMean:
        period = "1m"

        def reconcile(self, cluster, actions):
            if latest := cluster.response_time("web"):
                cores = latest.requests_per_s * 0.02
                assert latest.mean_ms == pytest.approx(20 / (1 - cores / cluster.workload("web").ready))
                actions.scale("web", 500)

    suite = k8slab.suite_from_loads({"flat": pd.Series([4, 3, 4], index=[0, 120, 240])}, startup=0)
    result = k8slab.backtest(suite=suite, autoscalers=[ByMean()], workers=1)
    assert result.frame["replica_hours"].max() > 30


@pytest.mark.parametrize("value", ["130ms", "0.13s", 130, "130", pd.Timedelta("130ms")])
def test_target_is_a_duration_or_milliseconds(value):
    assert p99_metric(value=value).spec() == sim.Metric(kind="External", name="p99", value=130, source=1).spec()


@pytest.mark.parametrize(
    "changes", [{"value": "100m"}, {"value": None, "average": "100ms"}, {"source": "response_time_p999"}, {"value": 0}]
)
def test_unclear_metric_is_refused(changes):
    with pytest.raises(InputError, match=r"response.time"):
        p99_metric(**changes)


def test_target_that_looks_like_seconds_gives_a_warning():
    with pytest.warns(InputWarning, match=r'write "0\.1s"'):
        p99_metric(value=0.1)


@pytest.mark.mostly_long
@pytest.mark.parametrize("without", ["controllers", "autoscalers"])
def test_missing_reporter_is_named(without):
    with pytest.raises(K8slabError, match=r"reporters=\[k8slab.analysis.ResponseTime\('web'"):
        scaled_run().replaced(reporters=[], **{without: []}).run("1m")


@pytest.mark.long
def test_orchestrator_says_that_it_has_no_response_times():
    errors = []

    class Asks:
        period = "15s"

        def reconcile(self, cluster, actions):
            with pytest.raises(InputError) as caught:
                cluster.response_time("web")
            errors.append(str(caught.value))

    clock = k8slab.VirtualClock()
    with k8slab.KubernetesOrchestrator(clock=clock) as live:
        live.deploy("web", {"cpu": 1})
        live.add_controller(Asks())
        clock.advance(15)
        live.step()
    assert "an orchestrator has no response times" in errors[0]

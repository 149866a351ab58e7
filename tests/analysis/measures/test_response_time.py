"""`ResponseTime`: against queueing formulas and single requests, and its notices and errors."""

import math
import warnings

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis import ResponseTime
from k8slab.errors import InputError, InputWarning, PluginError, UnknownName
from k8slab.simulation import Deployment, ListedFailures, Load, RecordedLoad, Usage
from tests.support.response_times import Case, compare_with_requests
from tests.support.steady_requests import Steady, modeled, simulated

REPORTER = ResponseTime("web", "10ms", "50ms")
# With one thread and a limit of one core, the quota never runs out, and a replica is an M/M/1 queue.
ONE_THREAD = ResponseTime("web", "10ms", "50ms", threads=1, balancer="random")
GIVEN = ResponseTime("web", "10ms", "50ms", threads=1, sigma=0.5, balancer="round-robin")


def web(cores=1, replicas=2, load=1.0, *, limited=True, **options):
    load = load if isinstance(load, RecordedLoad) else Load(cpu=load)
    limits = {"cpu": cores} if limited else None
    return Deployment("web", {"cpu": cores}, limits=limits, replicas=replicas, load=load, **options)


def run_with(*workloads, reporter=ONE_THREAD, nodes=("a",), cores=16, **settings):
    cluster = k8slab.Cluster.from_frame({"node": list(nodes), "cpu": cores, "memory": "16Gi"})
    return k8slab.Simulation(cluster, workloads, reporters=[reporter], **settings).run("5m")


def values(run):
    return {name.removeprefix("response_time_"): run.metrics[name][0] for name in run.custom_metrics}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("cores", "load"), [(1, 0.5), (1, 0.85), (0.25, 0.1)])
def test_replica_with_one_core_or_less_is_an_mm1_queue(cores, load):
    mean_ms = 10 / (cores - load)
    expected = {"mean": mean_ms, "p95": mean_ms * math.log(20), "p99": mean_ms * math.log(100)}
    expected |= {"missed_percent": 100 * math.exp(-50 / mean_ms), "unchecked_percent": 0}
    result = values(run_with(web(cores, 1, load, limited=False), cores=cores, reporter=REPORTER))
    assert {name: result[name] for name in expected} == pytest.approx(expected, rel=1e-5)
    assert result["throttled_periods_percent"] == 0


@pytest.mark.long
def test_replica_with_two_cores_is_an_mm2_queue():
    # At a load of 1, a third of the requests wait, for one service time on average.
    result = values(run_with(web(2, 1, 1), cores=2, reporter=REPORTER))
    assert result["mean"] == pytest.approx(10 * (1 + 1 / 3))
    assert result["missed_percent"] == pytest.approx(100 * math.exp(-5) * (1 + 5 / 3))


@pytest.mark.long
def test_mean_with_fractional_cores_follows_the_birth_death_chain():
    weights = np.cumprod([1, *(1.9 / np.minimum(np.arange(1, 400), 2.5))])
    in_system = (weights * np.arange(400)).sum() / weights.sum()
    run = run_with(web(2.5, 1, 1.9, limited=False), cores=2.5, reporter=REPORTER)
    assert values(run)["mean"] == pytest.approx(10 * in_system / 1.9)


@pytest.mark.long
def test_cpu_limit_is_a_quota_and_not_a_slower_core():
    # A core at a quarter of the speed would give a mean of 25 ms. The figures are from 400,000 single requests.
    reporter = ResponseTime("web", "5ms", "1s", balancer="random")
    run = run_with(web(0.25, 1, 0.05), reporter=reporter, cores=8, usage="workloads")
    expected = {"mean": 6.2, "p95": 17, "p99": 61, "throttled_periods_percent": 3.5, "unchecked_percent": 0}
    assert {name: values(run)[name] for name in expected} == pytest.approx(expected, rel=0.07)
    assert run.metrics["cpu_throttled_percent"][0] == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        Steady(0.3, 0.05, 0.52, threads=8, sigma=1, balancer="round-robin", replicas=3),
        Steady(0.96, 0.1, 0.27, threads=1, sigma=0.5),
    ],
)
def test_steady_load_agrees_with_single_requests(case):
    model, truth = modeled(case), simulated(case, 100_000)
    assert {name: model[name] for name in truth} == pytest.approx(truth, rel=0.15)
    assert model["unchecked_percent"] == 0


@pytest.mark.long
def test_simulation_of_single_requests_agrees_with_formulas():
    assert simulated(Steady(2, 0.01, 0.5, threads=2), 200_000)["mean"] == pytest.approx(10 * (1 + 1 / 3), rel=0.02)
    pollaczek_khinchine = 10 * (1 + math.e / 2)
    assert simulated(Steady(1, 0.01, 0.5, 1, sigma=1), 400_000)["mean"] == pytest.approx(pollaczek_khinchine, rel=0.03)


@pytest.mark.long
def test_text_names_the_assumed_values_and_the_range_of_the_p99(tmp_path, undrawn):
    run = run_with(web(), reporter=ResponseTime("web", "10ms", "50ms", threads=1))
    assert run.text.startswith("The p99 response time of web was 92.1ms, assuming exponential CPU times and random")
    assert "ms with a sigma of 0.5 to 1.5 and either balancer." in run.text
    low = simulated(Steady(1, 0.01, 0.5, 1, 0.5, "round-robin", replicas=2), 200_000)["p99"]
    high = simulated(Steady(1, 0.01, 0.5, 1, 1.5), 1_000_000)["p99"]
    assert (values(run)["p99_low"], values(run)["p99_high"]) == pytest.approx((low, high), rel=0.2)
    run.save(tmp_path)
    assert k8slab.load(tmp_path).text == run.text


@pytest.mark.long
def test_given_values_are_not_varied():
    run = run_with(web(load=0.2), reporter=GIVEN)
    assert values(run)["p99_low"] == values(run)["p99"] == values(run)["p99_high"]
    assert "assuming" not in run.text
    assert "go to the ready replicas in turn" in run.methods()
    assert "log-normal CPU times with a sigma of 0.5" in run.methods()


class OwnThrottling(k8slab.Reporter):
    def metrics(self, run):
        return {"response_time_throttled_periods_percent": (7, "EUR")}


@pytest.mark.long
@pytest.mark.parametrize("reporters", [[GIVEN, OwnThrottling()], [OwnThrottling(), GIVEN]])
def test_later_metric_gives_way_to_that_of_a_user(reporters):
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
    run = k8slab.Simulation(cluster, web(load=0.2), reporters=reporters).run("1m")
    assert run.metrics["response_time_throttled_periods_percent"] == (7, "EUR")
    assert run.metrics["k8slab.response_time_throttled_periods_percent"] == (0, "percent")


@pytest.mark.long
def test_backlog_under_a_limit_throttles_every_period():
    with pytest.warns(InputWarning, match="backlog"):
        run = run_with(web(0.5, 1, 1), reporter=GIVEN)
    assert values(run)["throttled_periods_percent"] == pytest.approx(100)
    assert "(rough)" in run.text


@pytest.mark.long
def test_percentile_that_jumps_with_the_load_is_flagged():
    # Between the utilizations of 0.35 and 0.4, throttling begins to reach one request in a hundred.
    reporter = ResponseTime("web", "5ms", "1s", sigma=0, balancer="random")
    with pytest.warns(InputWarning, match="percentiles jump"):
        run = run_with(web(0.25, 1, 0.25 * 0.38), reporter=reporter)
    assert values(run)["unchecked_percent"] == pytest.approx(100)


@pytest.mark.long
def test_threads_cap_the_cores_of_a_replica():
    run = run_with(web(2, 1, 0.5), reporter=ResponseTime("web", "10ms", "50ms", threads=1))
    assert values(run)["mean"] == pytest.approx(20)


@pytest.mark.long
@pytest.mark.parametrize(("neighbor_cores", "available"), [(1.25, 0.75), (5, 0.5)])
def test_neighbors_leave_the_spare_cpu_or_the_share_by_requests(neighbor_cores, available):
    neighbor = Deployment("batch", {"cpu": 1.5}, load=Load(cpu=neighbor_cores))
    run = run_with(web(0.5, 1, 0.25, limited=False), neighbor, cores=2, usage="workloads")
    assert values(run)["mean"] == pytest.approx(10 / (available - 0.25))


@pytest.mark.long
def test_replicas_without_limits_share_their_node_as_one_queue():
    with pytest.warns(InputWarning, match="busy node"):
        result = values(run_with(web(0.25, 4, 1, limited=False), cores=2, reporter=REPORTER))
    assert result["mean"] == pytest.approx(10 * (1 + 1 / 3))
    assert result["unchecked_percent"] == pytest.approx(100)


@pytest.mark.long
def test_backlog_carries_over_and_is_flagged():
    # One minute at 1.5 cores leaves 30 s of work, which takes one minute at a load of 0.5.
    load = RecordedLoad(pd.Series([0.5, 1.5, 0.5, 0.5, 0.5], index=range(0, 300, 60)))
    with pytest.warns(InputWarning, match="outside the checked range"):
        run = run_with(web(1, 1, load))
    by_minute = run.frames.response_time["mean_ms"].to_numpy().reshape(5, 4).mean(axis=1)
    assert by_minute == pytest.approx([20, 15_030, 15_020, 20, 20])
    assert values(run)["unchecked_percent"] == pytest.approx(100 * 2 / 3.5)


@pytest.mark.long
def test_slow_requests_are_flagged_because_their_queue_settles_slowly():
    with pytest.warns(InputWarning, match="to settle"):
        run = run_with(web(1, 1, 0.5), reporter=ResponseTime("web", "5s", "10s", threads=1))
    assert values(run)["unchecked_percent"] == pytest.approx(100)


@pytest.mark.long
def test_requests_before_the_first_ready_replica_fail_unless_they_are_warmup():
    with pytest.warns(InputWarning, match="reached no serving replica"):
        result = values(run_with(web(startup="10s"), start_ready=False))
    assert result["p99"] == pytest.approx(30_000)
    assert result["mean"] == pytest.approx((30_000 + 29 * 20) / 30)
    assert result["p95"] == pytest.approx(20 * math.log(29 / 0.5), rel=1e-5)
    assert result["missed_percent"] == pytest.approx(100 * (1 + 29 * math.exp(-2.5)) / 30)
    warmed_up = run_with(
        web(startup="10s"),
        reporter=ResponseTime("web", "10ms", "50ms", threads=1, balancer="random", warmup="10s"),
        start_ready=False,
    )
    assert values(warmed_up) == pytest.approx(values(run_with(web())))


@pytest.mark.long
def test_requests_to_a_machine_that_is_down_fail_before_that_is_detected():
    outage = ListedFailures(events=[{"at": "1m", "duration": "15s", "node": "a"}])
    with pytest.warns(InputWarning, match="reached no serving replica"):
        run = run_with(web(), nodes=("a", "b"), faults=[outage])
    assert run.frames.response_time_total["failed_percent"].item() == pytest.approx(100 * 0.5 * 15 / 300)
    assert run.frames.response_time["requests"].sum() == pytest.approx(30_000)


@pytest.mark.long
def test_workload_that_never_runs_misses_every_goal():
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        run = run_with(web(32))
    assert values(run)["missed_percent"] == 100
    assert values(run)["p95"] == pytest.approx(30_000)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("workloads", "settings", "message"),
    [
        ([web(), Deployment("db", {"cpu": 1}, usage=Usage(cpu=0.5))], {}, "usage of 1 of 3 pods is assumed"),
        ([web(load=RecordedLoad(pd.Series([1.0, 0.5] * 30, index=range(0, 300, 5))))], {}, "averaged over 15s"),
        ([web(load=0)], {}, "its load is 0"),
    ],
)
def test_notice_names_what_the_result_depends_on(workloads, settings, message):
    with pytest.warns(InputWarning, match=message):
        run_with(*workloads, **settings)


def test_invalid_inputs_are_rejected():
    with pytest.raises(UnknownName, match="did you mean 'web'"):
        run_with(web(), reporter=ResponseTime("wbe", "10ms", "1s"))
    with pytest.raises(InputError, match="'web' has no load"):
        run_with(Deployment("web", {"cpu": 1}))
    with pytest.raises(InputError, match="two reporters are named"):
        k8slab.Simulation(k8slab.Cluster.synthetic(1), web(), reporters=[REPORTER, REPORTER])
    with pytest.raises(PluginError, match="leaves nothing of a run of 5m"):
        run_with(web(), reporter=ResponseTime("web", "10ms", "1s", warmup="1h"))
    with pytest.raises(UnknownName, match="did you mean 'round-robin'"):
        ResponseTime("web", "10ms", "1s", balancer="round_robin")
    for sigma in (-1, 4, math.nan, "wide"):
        with pytest.raises(InputError, match="sigma"):
            ResponseTime("web", "10ms", "1s", sigma=sigma)
    for argument in ({"cpu_time": 0}, {"goal": "fast"}, {"threads": 0}, {"timeout": "1s"}, {"name": "latency"}):
        with pytest.raises(InputError, match=next(iter(argument))):
            ResponseTime(**{"workload": "web", "cpu_time": "10ms", "goal": "1s"} | argument)


@pytest.mark.long
def test_load_step_with_a_slow_scale_up_is_within_10_percent_of_single_requests():
    # At higher utilizations, the simulated p99 needs more requests. The benchmark has those cases.
    table, unchecked_percent = compare_with_requests(Case(1, 0.5, 0.7), seeds=range(3))
    assert unchecked_percent == 0
    assert table["modeled"].tolist() == pytest.approx(table["simulated"].tolist(), rel=0.1)

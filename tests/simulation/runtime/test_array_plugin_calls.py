"""An array plugin gets the same calls from the score index and from the fast-forward loop as on the stepwise path."""

import contextlib
import os
import signal
import subprocess
import sys
import time
import warnings
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, Interrupted, PluginError
from k8slab.experiments.runtime.plugin_intervals import _settings_with_code
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.logging_plugins import STATE_INPUTS, Scaler, random_services, random_simulation, record

pytestmark = pytest.mark.compiled
CLUSTER = k8slab.Cluster.from_frame({"node": [f"n{row}" for row in range(12)], "cpu": [8, 16] * 6, "memory": "64Gi"})
PODS = 400


def stream():
    random = np.random.default_rng(0)
    sizes = {"cpu_milli": random.integers(1, 8, PODS) * 500, "memory_mib": 512}
    times = {"arrival_s": np.arange(PODS) * 3.0 + 0.5, "duration_s": random.exponential(120, PODS).round(3) + 1}
    return k8slab.Workload.from_frame({"pod": [f"p{row}" for row in range(PODS)], **sizes, **times})


def with_score(function, *parts, **settings):
    return k8slab.Simulation(CLUSTER, [stream(), *parts], policy=k8slab.score_plugin(function), **settings)


def tightest(nodes, score):
    score[:] = -nodes.free_cpu_milli


@contextlib.contextmanager
def stepwise():
    """Make every run count as too short for the kernels."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("k8slab.policies.incremental.optional_kernels.SHORT_RUN", sys.maxsize)
        yield


def attempts_by_path(run):
    return sum((Counter({use.path: use.attempts}) for use in run.placement_paths), Counter())


def outcome(seed, simulation=random_simulation, until="20m"):
    log = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        run = simulation(seed, log).run(until, progress=False)
    frames = {name: run.frames[name].to_csv() for name in ("pods", "pod_intervals", "events", "nodes")}
    return (repr(log), frames, sorted({str(item.message) for item in caught})), attempts_by_path(run)


@pytest.mark.long
def test_calls_and_frames_equal_those_of_the_stepwise_path(monkeypatch):
    catch_ups = []
    catch_up = FastForwarder.catch_up
    monkeypatch.setattr(FastForwarder, "catch_up", lambda *arguments: catch_ups.append(catch_up(*arguments)))
    attempts = Counter()
    for seed in range(2 * (len(STATE_INPUTS) + 1)):
        found, paths = outcome(seed)
        with stepwise():
            expected, reference_paths = outcome(seed)
        assert set(reference_paths) == {"stepwise"}
        assert found == expected, seed
        attempts += paths
    assert attempts["fast-forward"] > 500
    assert attempts["scan"] > 500
    assert len(catch_ups) >= 3


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("seed", range(12))
def test_scan_gives_the_pods_of_deployments_the_calls_of_the_stepwise_path(seed):
    found, paths = outcome(seed, random_services, "12m")
    with stepwise():
        assert found == outcome(seed, random_services, "12m")[0]
    assert paths["scan"] > 270


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Assumed for the plugin")
@pytest.mark.parametrize("startup", [0, "20s"])
@pytest.mark.parametrize("load", [None, sim.Load(cpu=1.5, swing=0.8, period="7m")])
def test_score_that_reads_usage_stays_in_the_loop_and_gets_the_same_values(startup, load):
    def simulate():
        seen = []

        def least_used(nodes, score):
            seen.append(record(nodes.time_s, nodes.usage_cpu_milli, nodes.usage))
            score[:] = -nodes.usage_cpu_milli

        usage = sim.Usage(cpu=0.5, memory=0.7, spread=0.4)
        shapes = k8slab.Workload.from_frame({"count": 1, "cpu": ["300m", "1"], "memory": "1Gi"})
        more = sim.PodStream("more", shapes, sim.Poisson("4s"), sim.Exponential("40s"), startup=startup, usage=usage)
        web = sim.Deployment("web", {"cpu": 1}, replicas=3, load=load, startup="45s")
        run = with_score(least_used, more, web).run("20m", progress=False)
        return seen, run.frames.pods.to_csv(), attempts_by_path(run)

    *found, paths = simulate()
    with stepwise():
        assert found == [*simulate()[:2]]
    assert paths["fast-forward"] > 0.9 * paths.total()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Assumed for the plugin")
def test_several_threads_can_read_the_inputs_at_once():
    names = ["usage_cpu_milli", "remaining_s", "indefinite_pods", "gpu_free"] * 2

    def simulate(read):
        seen = []

        def reading(nodes, score):
            seen.append(record(*read(partial(getattr, nodes), names)) if len(seen) > 50 else None)
            tightest(nodes, score)

        with_score(reading).run("5m", progress=False)
        return seen

    with ThreadPoolExecutor(4) as pool:
        assert simulate(pool.map) == simulate(map)


@pytest.mark.long
@pytest.mark.parametrize("path", [None, "stepwise"])
@pytest.mark.parametrize("pods", [600, 650])
def test_schedule_reports_progress_after_every_100_pods(path, pods):
    seen = []
    workload = k8slab.Workload.from_frame({"count": [pods], "cpu": "100m", "memory": "10Mi"})
    policy = k8slab.policy("kube-default").with_score(k8slab.score_plugin(tightest))
    k8slab.schedule(CLUSTER, workload, policy, path=path, progress=seen.append)
    assert sorted(set(seen)) == [*range(100, pods, 100), pods]


@pytest.mark.long
def test_paths_do_not_depend_on_the_speed_of_the_plugin(monkeypatch):
    quick = with_score(tightest).run("completion", progress=False).placement_paths
    monkeypatch.setattr("k8slab.policies.engine.callback._REPORT_EVERY_S", -1.0)
    assert with_score(tightest).run("completion", progress=False).placement_paths == quick
    assert [(use.path, use.attempts) for use in quick] == [("fast-forward", quick[0].attempts)]


@pytest.mark.long
def test_ctrl_c_ends_an_interval_at_the_next_report():
    calls = []

    def slow(nodes, pod, score):
        calls.append(pod.name)
        if len(calls) == 100:
            signal.raise_signal(signal.SIGINT)
            time.sleep(0.11)
        tightest(nodes, score)

    with pytest.raises(Interrupted) as caught:
        with_score(slow).run("completion", progress=False)
    assert calls == [f"p{row}" for row in range(101)]
    assert caught.value.partial.metrics["pods_placed"][0] == 100


@pytest.mark.long
@pytest.mark.parametrize("failure", [ValueError("on purpose"), GeneratorExit(), SystemExit(3), np.nan, 1.7e308])
def test_failure_of_a_plugin_ends_the_run_as_on_the_stepwise_path(failure):
    def attempt():
        calls = []

        def failing(nodes, score):
            calls.append(nodes.time_s)
            if len(calls) == 300 and isinstance(failure, BaseException):
                raise failure
            score[:] = failure if len(calls) == 300 else 0

        plugin = k8slab.score_plugin(failing, weight=2)
        with pytest.raises((PluginError, GeneratorExit, SystemExit)) as caught:
            k8slab.Simulation(CLUSTER, stream(), policy=plugin).run("completion", progress=False)
        return repr(caught.value), calls

    found = attempt()
    with stepwise():
        assert found == attempt()
    assert len(found[1]) == 300


@pytest.mark.long
@pytest.mark.parametrize("route", [contextlib.nullcontext, stepwise])
def test_kept_inputs_do_not_show_a_later_moment(route):
    kept = []

    def keeping(nodes, pod, requested, score):
        kept.append((nodes, pod, requested, requested.copy()))
        tightest(nodes, score)

    with route():
        with_score(keeping).run("completion", progress=False)
    nodes, pod, requested, requested_then = kept[300]
    np.testing.assert_array_equal(requested, requested_then)
    assert (pod.name, pod.waiting_s) == ("p300", 0)
    with pytest.raises(InputError, match="first read after the call"):
        nodes.requested_cpu_milli  # noqa: B018


@pytest.mark.long
@pytest.mark.parametrize("route", [contextlib.nullcontext, stepwise])
@pytest.mark.parametrize("parts", [[], [sim.Deployment("web", {"cpu": "100m"}, replicas=100)]])
@pytest.mark.filterwarnings("ignore:Assumed for the plugin")
def test_another_thread_can_read_the_inputs(route, parts):
    def model(nodes, pod):
        return (
            nodes.gpu_free.sum(axis=1)
            + nodes.remaining_s
            - nodes.usage_cpu_milli
            + len(nodes.pods.name)
            + pod.waiting_s
        )

    def directly(nodes, pod, score):
        score[:] = model(nodes, pod).clip(max=1e9)

    def in_thread(nodes, pod, score):
        score[:] = pool.submit(model, nodes, pod).result(timeout=20).clip(max=1e9)

    with ThreadPoolExecutor(1) as pool, route():
        found, expected = (with_score(item, *parts).run("5m", progress=False) for item in (in_thread, directly))
    assert found.frames.pods.equals(expected.frames.pods)


@pytest.mark.long
def test_metric_source_sees_the_placements_before_its_time():
    def simulate(progress):
        placed = []

        def counting(nodes, score):
            placed.append(1)
            tightest(nodes, score)

        metric = sim.Metric(kind="External", name="queue", average=2.5, source=lambda _: 10 + len(placed) // 100 * 2.5)
        scaler = sim.HorizontalAutoscaler("web", max_replicas=12, metrics=[metric])
        web = sim.Deployment("web", {"cpu": 1}, replicas=4)
        return with_score(counting, web, autoscalers=[scaler]).run("25m", progress=progress)

    run = simulate(False)
    assert "fast-forward" not in attempts_by_path(run)
    with stepwise():
        assert run.frames.pods.equals(simulate(False).frames.pods)


@pytest.mark.long
def test_runs_that_show_each_step_use_the_index_without_intervals():
    simulation = with_score(tightest)
    expected = simulation.run("20m", progress=False).frames.pods
    stepped = simulation.start("20m").advance("15m").fork()
    for run in simulation.run("20m", progress=lambda now_ns: None), stepped.finish():
        assert set(attempts_by_path(run)) == {"scan"}
        assert run.frames.pods.equals(expected)


@pytest.mark.long
def test_large_run_needs_no_compiler(tmp_path):
    program = """
import numpy as np, k8slab
pods = {"pod": [f"p{i}" for i in range(1000)], "cpu": 1, "memory": "1Gi"}
pods |= {"arrival_s": np.arange(1000) // 50 * 10, "duration_s": 5}
policy = k8slab.score_plugin(lambda nodes, score: np.copyto(score, -nodes.free_cpu_milli))
simulation = k8slab.Simulation(k8slab.Cluster.synthetic(12), k8slab.Workload.from_frame(pods), policy=policy)
print(simulation.run("30m", progress=False).metrics["pods_placed"][0])
"""
    variables = os.environ | {"NUMBA_DISABLE_JIT": "1", "NUMBA_CACHE_DIR": str(tmp_path), "K8SLAB_INTERPRET": "1"}
    assert subprocess.check_output([sys.executable, "-c", program], env=variables, text=True) == "1000\n"


@dataclass(frozen=True)
class Doubled(sim.Exponential):
    pass


class Counting(k8slab.Reporter):
    def metrics(self, run):
        return {"one": 1}


def with_source(source):
    metric = sim.Metric(kind="External", name="queue", average=2, source=source)
    return {"autoscalers": [sim.HorizontalAutoscaler("web", max_replicas=12, metrics=[metric])]}


WEB = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=3))


@pytest.mark.parametrize(
    ("parts", "settings", "is_ahead"),
    [
        ([], {"autoscalers": [sim.HorizontalAutoscaler("web", max_replicas=4)]}, False),
        ([], {"autoscalers": [Scaler()], "reporters": [Counting()], "health": sim.Health()}, False),
        ([], {"autoscalers": [sim.Karpenter()], "faults": [sim.NodeFailures(mtbf="1h")]}, False),
        ([], with_source([(0, 1.0)]), False),
        ([], with_source(lambda now_ns: 1.0), True),
        ([], with_source(partial(np.interp, xp=[0, 1], fp=[0, 1])), True),
        ([], with_source(deque([1.0]).count), True),
        ([sim.Job("job", {"cpu": 1}, durations=sim.Exponential("1m"))], {}, False),
        ([sim.Job("job", {"cpu": 1}, durations=Doubled("1m"))], {}, True),
    ],
)
def test_any_foreign_code_but_controllers_and_reporters_counts_as_ahead_of_the_clock(parts, settings, is_ahead):
    simulation = k8slab.Simulation(CLUSTER, [WEB, *parts], policy=k8slab.score_plugin(tightest), **settings)
    assert bool(_settings_with_code(simulation)) is is_ahead

"""Batch policies, decision times and start delays give the same run, and get the same calls, in the compiled loop."""

import signal
import time
from dataclasses import replace
from random import Random

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.errors import Interrupted, PluginError
from k8slab.simulation.runtime.fast_forward import FastForwarder

pytestmark = [pytest.mark.long, pytest.mark.compiled, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
CLUSTER = k8slab.Cluster.from_frame({"node": [f"n{row}" for row in range(10)], "cpu": [8, 16] * 5, "memory": "16Gi"})
SMALL = {"cpu": "500m", "memory": "256Mi"}


def trace(seed=0, load=0.5, priorities=(0,), pods=400, *, has_parents=False):
    """Pods on a coarse grid of times, so that events often coincide."""
    rng = np.random.default_rng(seed)
    table = {
        "pod": [f"p{row}" for row in range(pods)],
        "cpu_milli": rng.integers(1, 9, pods) * 500,
        "memory_mib": rng.choice([256, 2048], pods),
        "arrival_s": rng.integers(0, 5, pods).cumsum(),
        "duration_s": np.ceil(rng.exponential(load * 105, pods)),
        "priority": rng.choice(priorities, pods),
        "label:image": [f"i{number}" for number in rng.integers(0, 6, pods)],
        "label:function": [f"f{number}" for number in rng.integers(0, 4, pods)],
        "label:inputs": [f"d{number}" for number in rng.integers(0, 30, pods)],
        "label:outputs": [f"d{number}" if number < 10 else "" for number in rng.integers(0, 200, pods)],
    }
    if has_parents:
        table["depends_on"] = [f"p{row - rng.integers(1, 9)}" if row > 8 and row % 3 else "" for row in range(pods)]
    return k8slab.Workload.from_frame(table)


def random_settings(random):
    """Return the parts and the other arguments of a run with a random load and random disturbances."""
    priorities = random.choice([(0,), (0,), (0, 0, 0, 5), (-3, 0)])
    load = random.choice([0.4, 0.95, 1.3])
    parts = [trace(random.randrange(1000), load, priorities, has_parents=random.random() < 0.15)]
    settings = {"seed": random.randrange(1000), "faults": []}
    if random.random() < 0.3:
        parts.append(sim.Deployment("web", SMALL, replicas=3, load=sim.Load("2", swing=0.8, period="10m")))
        settings["autoscalers"] = [sim.HorizontalAutoscaler("web", 1, 8)]
    elif random.random() < 0.25:
        group = {"name": "g", "instance_type": "general-16", "max_size": 3}
        settings["autoscalers"] = [sim.ClusterAutoscaler(groups=[group], scan_interval="30s", unneeded_time="1m")]
    if random.random() < 0.2:
        parts.append(sim.Job("job", SMALL, at=100, completions=6, parallelism=2, durations=30))
    if random.random() < 0.3:
        effects = ("down", "partition", "not_ready", "delete")
        events = [
            {"at": random.randrange(700), "node": f"n{row}", "effect": random.choice(effects)}
            for row in random.sample(range(10), 2)
        ]
        events = [event | ({} if event["effect"] == "delete" else {"duration": 100}) for event in events]
        settings["faults"].append(sim.ListedFailures(events=events))
    if random.random() < 0.2:
        settings["faults"].append(sim.PodCrashes(mtbf="1h"))
    return parts, settings


def random_batch_policy(random, log):
    form = random.choice(["dict", "list", "names"])
    skipped = random.choice([0, 0.3])
    # From some call on, the function may read an input for which the state must catch up.
    late_input = random.choice([None, None, None, "limit", "pods"])
    reads_usage = random.random() < 0.5
    first_late_call = random.randrange(300)

    def assign(nodes, pods, feasible, rng):
        request, free = pods.request, nodes.free.copy()
        log.append((nodes.time_s, list(pods.name), request.strides, free.tolist(), feasible.tolist(), len(nodes)))
        log.append(
            (reads_usage and nodes.usage_cpu_milli.tolist(), pods.waiting_s.tolist(), list(pods.label("image", "")))
        )
        if late_input and len(log) > first_late_call:
            log.append(pods.cpu_limit_milli.tolist() if late_input == "limit" else list(nodes.pods.name))
        chosen = {}
        for pod in rng.permutation(len(pods)).tolist():
            fitting = np.flatnonzero(feasible[pod] & (free >= request[pod]).all(axis=1))
            if len(fitting) and rng.random() >= skipped:
                chosen[pod] = node = int(rng.choice(fitting))
                free[node] -= request[pod]
        if form == "names":
            return {pods.name[pod]: nodes.name[node] for pod, node in chosen.items()}
        return chosen if form == "dict" else [chosen.get(pod, -1) for pod in range(len(pods))]

    return k8slab.batch_policy(assign, every=random.choice([None, None, 1, 7, "1m"]))


def random_schedulers(random, log):
    def length(pods, nodes, rng):
        log.append((pods, nodes))
        return rng.choice([0, 0.5, 1, 3]).item()

    decision_time = random.choice(["50ms", "1s", "3s", sim.Exponential("1s"), length])
    return sim.Schedulers(count=random.choice([1, 2, 5]), decision_time=decision_time)


def random_start_delays(random, log, *, has_code=True):
    def keep(name, node, now_s, uses):
        log.append((name, node, now_s, uses))
        return 20 * uses

    def delay(name, node, now_s):
        log.append((name, node, now_s))
        return 3

    pulls = sim.ImagePulls("500M", "100M", capacity=random.choice([None, "1G"]), serial=random.random() < 0.5)
    files = sim.FileTransfers("1G", "200M", delay=delay if has_code else 1)
    cold = sim.ColdStarts(random.choice([2, sim.Exponential("3s")]), keep=keep if has_code else "5m")
    return random.sample([pulls, files, cold], random.randint(1, 3))


def random_policy(random):
    # Without ImageLocality, whose scores the loop does not follow.
    scores = tuple(item for item in k8slab.policy("kube-default").scores if item[0].name != "ImageLocality")
    return replace(k8slab.policy("kube-default"), scores=scores).with_ties(random.choice(["lowest", "random"]))


def random_simulation(feature, seed, log):
    random = Random(seed)
    parts, settings = random_settings(random)
    settings["policy"] = random_batch_policy(random, log) if feature == "batch" else random_policy(random)
    if feature == "schedulers":
        settings["schedulers"] = random_schedulers(random, log)
    if feature == "start_delays" or (feature == "schedulers" and random.random() < 0.3):
        settings["start_delays"] = random_start_delays(random, log, has_code=feature == "start_delays")
    return k8slab.Simulation(CLUSTER, parts, **settings), random.choice(["completion", "10m"])


def outcome(feature, seed):
    """Return all that a run has recorded, and the share of its attempts that the loop has made."""
    log = []
    simulation, until = random_simulation(feature, seed, log)
    run = simulation.run(until, progress=False)
    world = run._world
    world.state.check()
    tables = {"journal": world.state.journal.columns(), **{name: world.sink.columns(name) for name in TABLES}}
    # Node faults are recorded when drawn, so their order relative to pod faults can differ.
    order = (tables["faults"]["pod_row"] >= 0).argsort(kind="stable")
    tables["faults"] = {name: column[order] for name, column in tables["faults"].items()}
    times = "pod_started", "pod_runs_ns", "pod_ready_ns", "pod_unready_ns"
    tables["times"] = {name: getattr(world.state, name) for name in times}
    if (decisions := world.scheduler.decisions) is not None:
        tables |= {name: {name: np.array(column)} for name, column in vars(decisions.log).items()}
        tables["failed"] = {"pod": decisions.unschedulable}
    frames = {name: pd.DataFrame(columns) for name, columns in tables.items()}
    frames |= {"pods": run.frames.pods, "metrics": pd.DataFrame([run.metrics])}
    in_loop = sum(use.attempts for use in run.placement_paths if use.path == "fast-forward")
    return frames, (list(log), world.scheduler.attempts, world.clock.now()), in_loop / world.scheduler.attempts


def assert_equal_routes(feature, seed):
    frames, calls, share = outcome(feature, seed)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FastForwarder, "fast_forward", lambda *_: False)
        expected_frames, expected_calls, no_share = outcome(feature, seed)
    assert no_share == 0
    for name, frame in frames.items():
        pd.testing.assert_frame_equal(frame, expected_frames[name], obj=name, check_exact=True)
    assert calls == expected_calls
    return share


def mean_share_in_loop(feature, first_seed):
    return np.mean([assert_equal_routes(feature, seed) for seed in range(first_seed, first_seed + 8)])


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("first_seed", range(0, 80, 8))
def test_batch_policy_gets_the_same_calls(first_seed):
    assert mean_share_in_loop("batch", first_seed) > 0.2


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("first_seed", range(0, 80, 8))
def test_timed_schedulers_make_the_same_decisions(first_seed):
    assert mean_share_in_loop("schedulers", first_seed) > 0.2


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("first_seed", range(0, 80, 8))
def test_pods_start_at_the_same_times(first_seed):
    assert mean_share_in_loop("start_delays", first_seed) > 0.2


class Idle:
    period = "1005s"

    def reconcile(self, cluster, actions):
        pass


@pytest.mark.parametrize(("last_cpu", "node", "conflicts"), [(2, "b", 1), (1, "a", 0)])
def test_open_decision_sees_a_later_binding_of_its_start_time(last_cpu, node, conflicts):
    """Three of the last four pods are bound at 1000 s. A controller makes Python end the decision about the fourth."""
    pods = 300
    lengths = [0] * (pods - 1) + [5, 0]
    table = {
        "pod": [f"p{row}" for row in range(pods)],
        "cpu": [1] * (pods - 1) + [last_cpu],
        "memory": "1Gi",
        "arrival_s": [*range(pods - 4), *[1000] * 4],
        "duration_s": [1] * (pods - 4) + [50] * 4,
    }
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
    settings = {"schedulers": sim.Schedulers(2, lambda: lengths.pop(0)), "controllers": [Idle()]}
    simulation = k8slab.Simulation(cluster, k8slab.Workload.from_frame(table), policy="first-fit", **settings)
    run = simulation.run("1100s", progress=False)
    assert run.placement_paths[0].path == "fast-forward"
    assert run.frames.pods["node"].tolist()[-4:] == ["a", "a", "a", node]
    assert run.metrics["bind_conflicts"][0] == conflicts


def first_fit(nodes, pods, feasible):
    return {0: int(feasible[0].argmax())} if feasible[0].any() else {}


def with_hook(feature, on_call):
    """Return a simulation that calls `on_call` about once for each pod."""

    def assign(nodes, pods, feasible):
        return on_call() or first_fit(nodes, pods, feasible)

    settings = {
        "batch": {"policy": k8slab.batch_policy(assign)},
        "schedulers": {"schedulers": sim.Schedulers(decision_time=lambda: on_call() or 0.1)},
        "start_delays": {"start_delays": sim.ColdStarts(lambda: on_call() or 1, keep=0)},
    }
    return k8slab.Simulation(CLUSTER, trace(), **{"policy": random_policy(Random(0)), **settings[feature]})


def at_call(number, action):
    calls = []

    def on_call():
        calls.append(None)
        return action() if len(calls) == number else None

    return calls, on_call


@pytest.mark.parametrize("feature", ["batch", "schedulers", "start_delays"])
def test_error_of_a_function_ends_the_run_without_further_calls(feature):
    calls, on_call = at_call(100, lambda: 1 / 0)
    with pytest.raises(PluginError, match="division by zero"):
        with_hook(feature, on_call).run("completion", progress=False)
    assert len(calls) == 100


@pytest.mark.parametrize(("answer", "message"), [({0: 99}, "has the node 99"), ("text", "has shape")])
def test_invalid_answer_is_reported_with_its_time(answer, message):
    calls, on_call = at_call(100, lambda: answer)
    with pytest.raises(PluginError, match=rf"'assign' at \d+ s: the assignment {message}"):
        with_hook("batch", on_call).run("completion", progress=False)
    assert len(calls) == 100


def test_answer_that_overfills_a_node_is_refused():
    policy = k8slab.batch_policy(lambda nodes, pods: [0] * len(pods))
    with pytest.raises(PluginError, match="exceeds the capacity of 1 node"):
        k8slab.Simulation(CLUSTER, trace(), policy=policy).run("completion", progress=False)


@pytest.mark.parametrize("feature", ["batch", "schedulers", "start_delays"])
def test_ctrl_c_leaves_a_consistent_partial_run(feature):
    def interrupt():
        signal.raise_signal(signal.SIGINT)
        time.sleep(0.11)

    calls, on_call = at_call(100, interrupt)
    with pytest.raises(Interrupted) as caught:
        with_hook(feature, on_call).run("completion", progress=False)
    assert 100 < len(calls) < 110
    caught.value.partial._world.state.check()
    assert 40 < caught.value.partial.metrics["pods_placed"][0] < 110


def stop_at_once():
    raise KeyboardInterrupt


@pytest.mark.parametrize("feature", ["schedulers", "start_delays"])
def test_interrupt_in_a_function_that_is_ahead_of_the_state_leaves_no_run(feature):
    calls, on_call = at_call(100, stop_at_once)
    with pytest.raises(Interrupted, match="in the middle of a time step") as caught:
        with_hook(feature, on_call).run("completion", progress=False)
    assert len(calls) == 100
    assert caught.value.partial is None


def test_interrupt_in_a_batch_policy_leaves_the_run_so_far():
    _, on_call = at_call(100, stop_at_once)
    with pytest.raises(Interrupted) as caught:
        with_hook("batch", on_call).run("completion", progress=False)
    assert 40 < caught.value.partial.metrics["pods_placed"][0] < 100


def test_code_of_two_settings_keeps_its_order_in_single_steps():
    schedulers = sim.Schedulers(decision_time=lambda: 0.1)

    def paths(delay):
        settings = {"schedulers": schedulers, "start_delays": sim.ColdStarts(delay), "policy": random_policy(Random(0))}
        run = k8slab.Simulation(CLUSTER, trace(), **settings).run("completion", progress=False)
        return {use.path for use in run.placement_paths}

    assert "fast-forward" in paths(1)
    assert "fast-forward" not in paths(lambda: 1)

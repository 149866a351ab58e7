"""Schedulers whose decisions take time, against a plain loop and against the full filters."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, PluginError
from k8slab.policies.sampling import Sampling
from k8slab.simulation.runtime import late_binding
from tests.support.simulation.timed import every_attempt

# The plain loop counts in tenths of a second.
END = 2500


def _inputs(seed):
    rng = np.random.default_rng(seed)
    pods = rng.integers(5, 50)
    return {
        "sizes": rng.integers(4, 9, rng.integers(1, 7)),
        "cpu": rng.integers(1, 6, pods),
        "submit": np.sort(rng.integers(0, 60, pods)) * 5,
        "duration": rng.integers(1, 120, pods),
        "priority": rng.integers(0, 3, pods) * rng.integers(2),
        "count": int(rng.integers(1, 6)),
        "length": int(rng.integers(1, 15)),
    }


def _simulation(sizes, cpu, submit, duration, priority, count, length):
    cluster = k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(len(sizes))], "cpu": sizes, "memory": "1Ti"})
    table = {"pod": [f"p{i}" for i in range(len(cpu))], "cpu": cpu, "memory": "1Gi", "priority": priority}
    workload = k8slab.Workload.from_frame({**table, "submit_s": submit / 10, "duration_s": duration / 10})
    return k8slab.Simulation(cluster, workload, policy="first-fit", schedulers=sim.Schedulers(count, length / 10))


def _plain_loop(sizes, cpu, submit, duration, priority, count, length):
    """Return the time of each binding, the conflicts and the attempts. A queued pod has (backoff second, ticket)."""
    free, bound, node, failures = list(sizes), {}, {}, [0] * len(cpu)
    queued, parked, decisions, released = {}, {}, [], -1
    tickets, conflicts, attempts = iter(range(10**9)), 0, 0
    for now in range(END + 1):
        for pod in [pod for pod in bound if bound[pod] + duration[pod] == now]:
            free[node[pod]] += cpu[pod]
            released = now
        while decisions and decisions[0][0] + length == now:
            start, pod, chosen = decisions.pop(0)
            if chosen is None:
                failures[pod] += 1
                entry = now // 10 + min(2 ** (failures[pod] - 1), 10), next(tickets)
                (queued if released > start else parked)[pod] = entry
            elif free[chosen] < cpu[pod]:
                conflicts += 1
                queued[pod] = -1, next(tickets)
            else:
                free[chosen] -= cpu[pod]
                bound[pod], node[pod] = now, chosen
        if released == now:
            queued, parked = queued | parked, {}
        queued |= {pod: (-1, next(tickets)) for pod in np.flatnonzero(submit == now).tolist()}
        while queued and len(decisions) < count:
            keys = {
                pod: (max(second, now // 10 - 1), -priority[pod], ticket) for pod, (second, ticket) in queued.items()
            }
            del queued[pod := min(keys, key=keys.get)]
            attempts += 1
            decisions.append((now, pod, next((row for row, cores in enumerate(free) if cores >= cpu[pod]), None)))
    return [bound.get(pod, np.nan) for pod in range(len(cpu))], conflicts, attempts


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(15))
def test_run_equals_a_plain_loop(seed):
    inputs = _inputs(seed)
    simulation = _simulation(**inputs)
    run = simulation.replaced(policy=replace(simulation.policy, post_filter=None)).run(END / 10)
    bound, conflicts, attempts = _plain_loop(**inputs)
    np.testing.assert_allclose(run.frames.pods["bound_s"] * 10, bound)
    assert (run.metrics["bind_conflicts"][0], run.metrics["attempts"][0]) == (conflicts, attempts)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(5))
def test_shortcuts_of_the_check_equal_the_filters(seed, monkeypatch):
    simulation = _simulation(**_inputs(seed)).replaced(faults=[sim.NodeFailures(mtbf="2m", repair="1m")])
    expected = simulation.run("1h").frames.pods
    monkeypatch.setattr(late_binding.LateBinder, "_is_unaffected", lambda *_: False)
    monkeypatch.setattr(late_binding, "needs_only_room", lambda *_: False)
    assert simulation.run("1h").frames.pods.equals(expected)


@pytest.mark.long
@pytest.mark.parametrize("decision_time", [0, lambda pods: 0])
def test_one_scheduler_without_time_changes_nothing(decision_time):
    simulation = _simulation(**_inputs(3)).replaced(policy="kube-default", schedulers=None)
    timed = simulation.replaced(schedulers=sim.Schedulers(1, decision_time))
    assert timed.run("1h").frames.pods.equals(simulation.run("1h").frames.pods)


@pytest.mark.parametrize("setting", [{"queue": "easy"}, {"store": sim.Store()}])
def test_features_that_need_instant_decisions_are_refused(setting):
    with pytest.raises(InputError, match="decision time cannot run with"):
        _simulation(**_inputs(0)).replaced(**setting).check()


def _burst(pods=4, nodes=3, **settings):
    cluster = k8slab.Cluster.from_frame({"count": [nodes], "cpu": 4, "memory": "1Ti"})
    return k8slab.Simulation(cluster, sim.Deployment("web", {"cpu": 3}, replicas=pods), **settings)


def _bound_s(decision_time, **settings):
    simulation = _burst(3, schedulers={"decision_time": decision_time}, **settings)
    return simulation.run("10m").frames.pods["bound_s"].tolist()


def test_two_schedulers_collide_on_the_last_room():
    """Both choose the first node at 0 s. One pod is bound at 1 s, and the other on the second node at 2 s."""
    run = _burst(2, policy="first-fit", schedulers=sim.Schedulers(2, "1s")).run("10s")
    assert run.frames.pods["bound_s"].tolist() == [1, 2]
    assert (run.metrics["bind_conflicts"][0], run.metrics["scheduler_busy_percent"][0]) == (1, 15)
    assert run.frames.events.query("event == 'BindConflict'")["time_ns"].tolist() == [10**9]


@pytest.mark.parametrize(("warmup", "conflicts"), [(None, 2), ("5s", 0)])
def test_conflicts_of_a_batch_count_by_the_end_of_its_decision(warmup, conflicts):
    """One decision gives three pods their nodes, and two of these are tainted before it ends."""
    outages = sim.ListedFailures(events=[{"at": 0.5, "node": f"node-{row}", "effect": "not_ready"} for row in (0, 1)])
    spread = k8slab.batch_policy(lambda pods, feasible: {pod: pod for pod in range(len(pods)) if feasible[pod, pod]})
    simulation = _burst(3, policy=spread, schedulers=sim.Schedulers(1, "3s"), faults=[outages], warmup=warmup)
    assert simulation.run("10s").metrics["bind_conflicts"][0] == conflicts


@pytest.mark.parametrize(
    ("decision_time", "seconds"),
    [
        (lambda pods: pods, 1),
        (lambda nodes: nodes, 3),
        (lambda nodes, pods: f"{10 * nodes + pods}s", 31),
        (lambda: 2, 2),
        (lambda *, nodes, scale=2: scale * nodes, 6),
        (partial(lambda pods, scale: scale * pods, scale=5), 5),
        (sim.Fixed("4s"), 4),
        ({"kind": "uniform", "low": 7, "high": 7}, 7),
    ],
)
def test_decision_time_gets_the_inputs_that_it_names(decision_time, seconds):
    assert _bound_s(decision_time) == [seconds, 2 * seconds, 3 * seconds]


def test_nodes_counts_only_those_that_exist():
    removal = sim.ListedFailures(events=[{"at": "1s", "node": "node-2", "effect": "delete"}])
    simulation = _burst(faults=[removal], schedulers={"decision_time": lambda nodes: nodes})
    run = simulation.replaced(workload=sim.Job("late", {"cpu": 1}, at="5m")).run("6m")
    assert run.frames.pods["bound_s"].tolist() == [302]


@pytest.mark.parametrize(
    ("decision_time", "message"),
    [
        (lambda n: n, "cannot fill the parameter 'n'. A function asks by name for pods, nodes or rng"),
        (lambda *pods: 1, "cannot fill the parameter 'pods'"),
        (lambda **inputs: 1, "cannot fill the parameter 'inputs'"),
        (sim.Exponential, "cannot fill the parameter 'mean'"),
        ({"kind": "normal"}, "kind='normal'; expected one of fixed"),
        ("-1s", "negative"),
        (None, "decision_time"),
    ],
)
def test_invalid_decision_time_is_refused_at_once(decision_time, message):
    with pytest.raises(InputError, match=message):
        sim.Schedulers(decision_time=decision_time)


@pytest.mark.parametrize("function", [lambda: -1, lambda: None, lambda: float("nan"), lambda pods: 1 / 0])
def test_function_that_gives_no_duration_fails_the_run(function):
    with pytest.raises(PluginError, match="decision_time failed"):
        _bound_s(function)


@pytest.mark.long
@pytest.mark.parametrize("decision_time", [sim.Exponential("1s"), lambda rng: rng.exponential(1)])
def test_random_decision_time_follows_the_seed(decision_time):
    first, again, other = (_bound_s(decision_time, seed=seed) for seed in (0, 0, 1))
    assert first == again != other


def _overloaded(seed, **settings):
    rng = np.random.default_rng(seed)
    table = {"pod": [f"p{row}" for row in range(40)], "cpu": rng.integers(1, 5, 40), "memory": "1Gi"}
    table |= {"submit_s": rng.integers(0, 50, 40), "duration_s": rng.choice([20, 90, 700], 40)}
    table["priority"] = rng.integers(0, 3, 40) * (seed % 2)
    cluster = k8slab.Cluster.from_frame({"count": [3], "cpu": 4, "memory": "1Ti"})
    return k8slab.Simulation(cluster, k8slab.Workload.from_frame(table), seed=seed, **settings)


@pytest.mark.long
@pytest.mark.ci_cases(4)
@pytest.mark.filterwarnings("ignore:The run ended")
@pytest.mark.parametrize("seed", range(12))
def test_skipping_hopeless_attempts_changes_no_result(seed):
    times = ["100ms", 1, sim.Exponential("300ms"), lambda rng: rng.choice([0, 0.5])]
    policy = replace(k8slab.policy("kube-default"), sampling=Sampling(5, 1) if seed % 3 == 0 else None)
    simulation = _overloaded(seed, policy=policy, schedulers=sim.Schedulers(1 + seed % 3, times[seed % 4]))
    steps = []
    skipping = simulation.run("20m", progress=steps.append)
    skipped_steps = len(steps)
    with every_attempt():
        plain = simulation.run("20m", progress=steps.append)
    for name in ("pods", "pod_intervals", "events"):
        assert skipping.frames[name].equals(plain.frames[name])
    assert vars(skipping.world.scheduler.decisions.log) == vars(plain.world.scheduler.decisions.log)
    assert skipped_steps < len(steps) - skipped_steps


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The run ended")
def test_filter_is_called_for_every_attempt():
    calls = []

    def counting(free_cpu_milli, feasible):
        calls.append(None)

    policy = replace(k8slab.policy("first-fit").with_filter(k8slab.filter_plugin(counting)), post_filter=None)
    run = _overloaded(0, policy=policy, schedulers=sim.Schedulers(1, "100ms")).run("2m", progress=False)
    assert len(calls) >= run.metrics["attempts"][0] > 100


@pytest.mark.long
def test_each_scheduler_samples_from_its_own_position():
    cluster = k8slab.Cluster.from_frame({"count": [200], "cpu": 4, "memory": "16Gi"})
    burst = k8slab.Workload.from_frame({"count": [4], "cpu": 4, "memory": "1Gi"})
    sampled = k8slab.policy("first-fit").sampled(1, at_least=1)

    def run(policy, count):
        schedulers = sim.Schedulers(count, "100ms") if count else None
        return k8slab.Simulation(cluster, burst, policy=policy, schedulers=schedulers).run("1m")

    assert run(sampled, 4).metrics["bind_conflicts"][0] == 0
    assert run("first-fit", 4).metrics["bind_conflicts"][0] == 3 + 2 + 1
    assert run(sampled, 1).frames.pods["node"].tolist() == run(sampled, 0).frames.pods["node"].tolist()

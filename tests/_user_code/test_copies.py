"""Each run of an experiment has its own copy of the user's objects, so results do not depend on the workers."""

import functools
import threading
import time
import types
from contextlib import nullcontext

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Cluster, QueuePolicy, Simulation, Workload
from k8slab import simulation as sim
from k8slab._user_code.copies import copy_for_run, thread_count
lazy from k8slab.envs import AutoscalingEnv, PlacementEnv

CLUSTER, PODS = Cluster.synthetic(5), Workload.synthetic(12)
MODEL = types.SimpleNamespace()


class Counter:
    def __init__(self):
        self.calls, self.lock = 0, threading.Lock()

    def next(self):
        self.calls += 1
        return self.calls

    def __call__(self, free, score):
        score[:] = 100 * (np.arange(len(score)) == self.next() // 5 % len(score))

    def speed(self, job):
        return 1 / self.next()


SHARED = Counter()


def uses_global():
    return SHARED.next()


def uses_helper(depth=1):
    return uses_helper(0) if depth else uses_global()


def scored_by(function):
    return k8slab.policy("first-fit").with_score(k8slab.score_plugin(function, name="own"), 100).renamed("own")


def queued_jobs():
    table = pd.DataFrame({"job": [*"abc"], "submit": 0, "duration": 60, "cpu": 1})
    return k8slab.datasets.load_trace(table).pool(processors=1)


@pytest.mark.parametrize(
    "wrap",
    [
        lambda counter: counter.next,
        lambda counter: lambda: counter.next(),
        lambda counter: lambda own=counter: own.next(),
        lambda counter: functools.partial(Counter.next, counter),
        lambda counter: functools.partial(lambda counters: counters["a"].next(), counters={"a": counter}),
        lambda counter: uses_global,
        lambda counter: uses_helper,
    ],
)
def test_object_is_copied_however_a_function_reaches_it(wrap):
    function = wrap(Counter())
    copies = [copy_for_run(function) for _ in range(2)]
    assert [copy() for copy in copies * 2] == [1, 1, 2, 2]


def test_copy_owns_its_attributes_and_keeps_its_parts_connected():
    class Agent:
        history = []  # noqa: RUF012

        def __init__(self):
            self.rng, self.steps, self.weights = np.random.default_rng(0), iter(range(9)), {"w": np.zeros(2)}
            self.itself = self

    agent = Agent()
    copy, get = copy_for_run((agent, lambda: agent))
    assert get() is copy is copy.itself is not agent
    copy.history.append(next(copy.steps))
    copy.weights["w"] += copy.rng.random()
    assert (agent.history, next(agent.steps), agent.weights["w"].any()) == ([], 0, False)
    assert agent.rng.random() == copy.weights["w"][0]


def test_inputs_without_users_objects_are_not_copied_and_keep_their_threads():
    weights = np.ones(5)

    def fixed(free, score):
        score[:] = np.sqrt(weights)

    policies = [scored_by(fixed), scored_by(k8slab.kernel(fixed)), *map(k8slab.policy, ("kube-default", "fgd"))]
    for value in *policies, Simulation(*queued_jobs(), queue="tiresias"):
        assert copy_for_run(value) is value
    assert thread_count(4, policies) == 4


def test_runs_that_would_share_state_use_one_thread():
    log, calls = [], 0

    def count():
        nonlocal calls
        calls += 1

    class UsesModel:
        def __call__(self):
            return MODEL

    for value in lambda: log.append(1), count, lambda: MODEL, UsesModel(), Counter():
        assert thread_count(4, [value]) == 1
    copy_for_run(lambda: log.append(SHARED.next()))()
    assert log == [1]


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, 2])
def test_each_run_of_a_comparison_equals_a_run_on_its_own(workers):
    counter = Counter()
    policy = scored_by(counter)
    expected = k8slab.schedule(CLUSTER, PODS, scored_by(Counter()))
    metrics = {"is_equal": lambda placement: (placement.node_rows == expected.node_rows).all()}
    result = k8slab.compare(CLUSTER, PODS, [policy], 4, order="given", workers=workers, metrics=metrics)
    assert result.frame["is_equal"].all()
    variants = k8slab.what_if(CLUSTER, PODS, {"a": {}, "b": {}}, policy=policy, workers=workers)
    assert all((variants[name].node_rows == expected.node_rows).all() for name in "ab")
    assert counter.calls == 0


@pytest.mark.long
@pytest.mark.parametrize("kind", ["object", "global"])
def test_agent_that_keeps_its_scores_during_a_call_works_with_two_workers(kind):
    class Agent:
        def __call__(self, observation, mask):
            return choose(self, observation, mask)

    def choose(model, observation, mask):
        model.scores = np.where(mask, -observation["free"][0], -np.inf)
        time.sleep(0.001)  # a network releases the GIL
        return model.scores.argmax()

    agent = Agent() if kind == "object" else lambda observation, mask: choose(MODEL, observation, mask)
    cluster = Cluster.from_frame({"node": "n", "cpu": [8], "memory": "32Gi", "count": 4})
    pods = Workload.from_frame({"pod": [*"ab"], "cpu": [1, 3], "memory": "2Gi", "count": 6})
    policy = PlacementEnv(cluster, pods).as_policy(agent)
    with pytest.warns(k8slab.InputWarning, match="changed .*scores") if kind == "global" else nullcontext():
        one, two = (k8slab.compare(cluster, pods, [policy], 4, workers=workers).frame for workers in (1, 2))
    pd.testing.assert_frame_equal(one, two)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.long)])
def test_runs_of_replay_and_sweep_start_from_the_same_state(workers):
    cluster, jobs = queued_jobs()
    counter = Counter()
    del counter.lock  # processes need a pickle
    expected = Simulation(cluster, jobs, speed=Counter().speed).run("completion").job_metrics()["makespan"][0]
    queues = ["fcfs", QueuePolicy(lambda job: job.submit_s, name="own")]
    replayed = k8slab.replay(jobs, cluster, queues, speed=counter.speed, seeds=3, workers=workers)
    assert replayed.frame["makespan"].tolist() == [expected] * 6

    def run(own, seed):
        return {"first": own.next(), "second": counter.next()}

    swept = k8slab.sweep(run, {"own": {"a": counter}}, 3, workers=workers)
    assert swept.frame[["first", "second"]].values.tolist() == [[1, 2]] * 3
    assert counter.calls == 0


@pytest.mark.long
def test_backtest_and_counterfactual_leave_the_users_objects_unchanged():
    counter = Counter()
    web = sim.Deployment("web", {"cpu": 1}, replicas=3)
    group = sim.NodeGroup(
        name="small",
        instance_type=sim.InstanceType(name="small", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=0.1),
        initial=2,
    )
    autoscaler = sim.ClusterAutoscaler(groups=[group])
    k8slab.backtest(
        Simulation(CLUSTER, web, policy=scored_by(counter)), {"a": autoscaler}, seeds=2, until="5m", workers=1
    )
    Simulation(CLUSTER, web).run("5m").counterfactual(policy=scored_by(counter), seeds=2, workers=1)
    assert counter.calls == 0


@pytest.mark.long
def test_autoscaling_agent_is_copied_for_each_run():
    counter, env = Counter(), AutoscalingEnv(until="3m")
    simulation = env.simulation(0, env.as_controller(lambda observation, mask: counter.next()))
    result = k8slab.sweep(lambda case, seed: simulation.run("3m"), {"case": [0]}, 2, workers=1)
    assert len(set(result.frame["running_mean"])) == 1
    assert counter.calls == 0

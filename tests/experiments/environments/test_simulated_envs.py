"""`k8slab/JobQueue-v0` and `k8slab/Autoscaling-v0` equal their simulations, and all pass Gymnasium's checks."""

import gc
import threading

import cloudpickle
import numpy as np
import pandas as pd
import pytest
from gymnasium.utils.env_checker import check_env

import k8slab
from k8slab import simulation as sim
from k8slab.application.jobs.queue_policy import QUEUES
from k8slab.errors import InputError, InputWarning, PluginError, StateConflict, UnknownName
from tests.support.environments import erratic, make, play
from tests.support.simulation.feature_pairs import build

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def job_queue(jobs=30, **arguments):
    cluster, workload = k8slab.datasets.example_trace(jobs, seed=1).pool()
    return make("JobQueue", cluster=cluster, workload=workload, load_factor=6, **arguments)


def with_features(name, features, **arguments):
    simulation, plan = build(features, seed=0)
    settings = {key: value for key, value in plan.settings.items() if key != "queue"}
    return make(name, cluster=simulation.cluster, workload=simulation.parts, until=1200, **settings, **arguments)


def assert_same(run, simulation, until):
    expected = simulation.run(until)
    for name in ("pods", "jobs", "nodes", "utilization"):
        pd.testing.assert_frame_equal(run.frames[name], expected.frames[name], obj=name, check_exact=True)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", ["Placement", "JobQueue", "Autoscaling"])
def test_default_environment_passes_check_env(name):
    check_env(make(name))


@pytest.mark.long
def test_episode_that_reaches_the_limit_of_a_run_with_faults_is_truncated():
    table = pd.DataFrame({"job": range(12), "submit_s": 0, "duration_s": 40_000, "cpu": 1})
    cluster, workload = k8slab.datasets.load_trace(table).pool(processors=1)
    outage = sim.ListedFailures(events=[{"at": "10m", "duration": "1m", "node": cluster.names[0]}])
    for faults in ([], [outage]):
        env, ends = make("JobQueue", cluster=cluster, workload=workload, faults=faults), (False, False)
        env.reset(seed=0)
        while not any(ends):
            ends = env.step(env.baseline_action())[2:4]
        assert ends == (not faults, bool(faults))


@pytest.mark.parametrize("queue", [name for name, queue in QUEUES.items() if queue.allocate])
def test_queue_that_allocates_cannot_be_the_baseline(queue):
    with pytest.raises(InputError, match="expected one that starts jobs one by one"):
        job_queue(queue=queue, slots=3)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("queue", [name for name, queue in QUEUES.items() if not queue.allocate])
def test_baseline_and_agent_queue_equal_the_simulation(queue):
    env = job_queue(queue=queue, slots=3)
    _, rewards, _ = play(env, seed=0)
    assert_same(env.result(), env.simulation(0), "completion")
    assert -3600 * sum(rewards) == pytest.approx(env.result().frames.jobs["wait_s"].sum())
    play(env, 0, erratic)
    assert_same(env.result(), env.simulation(0, env.as_queue(erratic)), "completion")
    assert (env.result().frames.jobs["status"] == "completed").all()


@pytest.mark.long
def test_job_queue_works_with_gangs_gpus_faults_and_a_node_autoscaler():
    env = with_features("JobQueue", ["queue", "gangs", "gpus", "faults", "preemption", "cluster-autoscaler"])
    play(env, seed=2)
    assert_same(env.result(), env.simulation(2), 1200)
    play(env, 2, erratic)
    env.result().world.state.check()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", [sim.HorizontalAutoscaler, sim.ThresholdAutoscaler])
def test_baseline_and_agent_controller_equal_the_simulation(kind):
    env = with_features("Autoscaling", ["faults", "karpenter"], autoscaler=kind("web", 2, 9))
    _, _, infos = play(env, seed=1)
    assert len({info["replicas"] for info in infos}) > 2
    assert_same(env.result(), env.simulation(1), 1200)
    play(env, 1, erratic)
    assert_same(env.result(), env.simulation(1, env.as_controller(erratic)), 1200)


@pytest.mark.long
def test_sweep_ranks_an_agent_against_the_baselines():
    env = job_queue(queue="fcfs")
    queues = ["fcfs", env.as_queue(lambda observation, mask: 0 if mask[0] else len(mask) - 1, "head-only")]
    grid = {"queue": queues}
    result = k8slab.sweep(lambda queue, seed: env.simulation(seed, queue).run(env.until), grid, 1, workers=1)
    assert result.frame["queue"].tolist() == ["fcfs", "head-only"]
    assert result.frame["wait_mean"].iloc[0] == result.frame["wait_mean"].iloc[1] > 0


@pytest.mark.long
def test_masked_job_means_none_unless_the_cluster_is_idle():
    env = job_queue(jobs=6, slots=8)
    _, _, infos = play(env, 0, lambda observation, mask: 7)
    assert all(info["invalid_action"] for info in infos)
    jobs = env.result().frames.jobs
    assert (jobs["start_s"].to_numpy()[1:] >= jobs["end_s"].to_numpy()[:-1]).all()


def test_replicas_below_the_minimum_become_the_minimum():
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=3))
    env = make("Autoscaling", workload=web, autoscaler=sim.HorizontalAutoscaler("web", 2, 5), until="1m")
    observations, rewards, infos = play(env, 0, lambda observation, mask: 0)
    assert env.action_masks().tolist() == [False, False, True, True, True, True]
    assert (infos[0]["invalid_action"], infos[0]["replicas"], infos[0]["unserved_milli"]) == (True, 2, 1000)
    assert rewards[0] == -(2 + 10) / 5
    np.testing.assert_allclose(observations[0][:6], [0.4, 0.4, 0, 0.6, 0, 0.75], atol=1e-6)


@pytest.mark.long
def test_return_includes_the_wait_before_the_first_decision():
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 4, "memory": "8Gi"})
    jobs = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi", "submit_s": 5, "duration_s": 60})
    health = sim.Health(drains=[sim.Drain(node="n", at=0, uncordon=365)])
    assert sum(play(make("JobQueue", cluster=cluster, workload=jobs, health=health), 0)[1]) == pytest.approx(-0.1)


@pytest.mark.long
def test_threads_end_with_their_episodes_and_errors_reach_the_caller():
    def fail(observation, mask):
        raise KeyError("weights")

    before, env = set(threading.enumerate()), make("Autoscaling", until="5m", reward=lambda observation, info: 7)
    with pytest.raises(StateConflict, match="reset"):
        env.step(1)
    with pytest.raises(PluginError, match="weights"):
        env.simulation(0, env.as_controller(fail)).run("5m")
    env.reset(seed=0)
    env.reset()
    assert env.step(1)[1] == 7
    threads = set(threading.enumerate()) - before
    del env
    gc.collect()
    for thread in threads:
        thread.join(30)
    assert threads
    assert not any(thread.is_alive() for thread in threads)


@pytest.mark.long
@pytest.mark.parametrize("create", [lambda: job_queue(jobs=3), lambda: make("Autoscaling", until="3m")])
def test_environment_in_use_can_be_sent_to_a_worker(create):
    env = create()
    env.reset(seed=0)
    received = cloudpickle.loads(cloudpickle.dumps(env))
    with pytest.raises(StateConflict, match="reset"):
        received.step(0)
    assert play(received, 0)[1] == play(env, 0)[1]


def test_invalid_arguments_are_rejected():
    with pytest.raises(UnknownName, match="faults"):
        make("Autoscaling", fault=[])
    with pytest.raises(InputError, match="no Deployment with a load"):
        make("Autoscaling", workload=sim.Deployment("web", {"cpu": 1}))
    for requests, message in (({"memory": "1Gi"}, "requests no CPU"), ({"cpu": 1, "nvidia.com/gpu": 1}, "fit no node")):
        with pytest.raises(InputError, match=message):
            make("Autoscaling", workload=sim.Deployment("web", requests, load=sim.Load(cpu=4)))
    with pytest.raises(InputError, match="overwrite"):
        make("Autoscaling", autoscalers=[sim.HorizontalAutoscaler("web")])
    with pytest.warns(InputWarning, match="pod queue"):
        job_queue(jobs=3, queue="kubernetes")
    with pytest.raises(InputError, match="without a cluster"):
        make("JobQueue", workload=k8slab.Workload.synthetic(3))


@pytest.mark.long
@pytest.mark.parametrize("replicas", [1, 9])
def test_baseline_from_outside_the_bounds_gives_the_autoscalers_own_run(replicas):
    web = sim.Deployment("web", {"cpu": 1}, replicas=replicas, load=sim.Load("3"))
    env = make("Autoscaling", workload=web, autoscaler=sim.HorizontalAutoscaler("web", 2, 5), until="10m")
    env.reset(seed=0)
    while not any(env.step(env.baseline_action())[2:4]):
        pass
    own = k8slab.Simulation(env.cluster, web, autoscalers=[env.autoscaler]).run("10m")
    for metric in "overload_percent", "running_mean":
        assert env.result().metrics[metric][0] == pytest.approx(own.metrics[metric][0])


@pytest.mark.long
def test_baseline_is_refused_with_a_store():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load("2"))
    env = make("Autoscaling", workload=web, until="10m", store=sim.Store())
    env.reset(seed=0)
    with pytest.raises(InputError, match=r"delays of a store.*env\.simulation"):
        env.baseline_action()
    env.close()


@pytest.mark.long
@pytest.mark.parametrize("parents", [None, [None, None, "b", None]])
def test_jobs_that_can_never_start_do_not_count_as_waiting(parents):
    table = {"job": [*"abcd"], "submit": [0, 10, 20, 30], "duration": 3630, "gpus": [4, 64, 0, 2], "cpu": 1}
    trace = k8slab.datasets.load_trace(pd.DataFrame(table).assign(depends_on=parents))
    cluster, workload = trace.pool(gpus=4)
    env = make("JobQueue", cluster=cluster, workload=workload, queue="easy")
    _, rewards, _ = play(env, seed=0)
    assert sum(rewards) == pytest.approx(-1)  # d waits an hour for a
    assert env.result().frames.jobs["wait_s"].sum() == 3600
    if parents is None:  # a job that is too large is not charged and then refunded
        assert max(rewards) <= 0


@pytest.mark.mostly_long
@pytest.mark.parametrize(("action", "ready", "cost"), [(1, 1, 1 + 10 * 7), (50, 50, 50)])
def test_last_period_is_measured_after_the_last_action(action, ready, cost):
    web = sim.Deployment("web", {"cpu": 1}, replicas=8, startup="10s", load=sim.Load(cpu=8))
    env = make("Autoscaling", workload=web, until="2m50s")
    env.reset(seed=0)
    env.step(8)
    _, reward, _, truncated, info = env.step(action)
    assert (truncated, info["replicas"], info["ready"]) == (True, action, ready)
    assert reward == pytest.approx(-cost / 50 * 50 / 60)


def test_sync_offset_of_the_baseline_is_removed_with_a_warning():
    autoscaler = sim.HorizontalAutoscaler("web", 1, 5, flags=sim.AutoscalerFlags(sync_offset="3s"))
    with pytest.warns(InputWarning, match="sync_offset is set to 0"):
        assert make("Autoscaling", autoscaler=autoscaler).autoscaler.flags.sync_offset == 0

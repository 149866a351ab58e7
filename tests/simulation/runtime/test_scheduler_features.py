"""Schedulers whose decisions take time, together with other features of a run."""

import pickle

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.claims.random_claims import competing_pods
from tests.support.gpus.gpu_checker import check_journal
from tests.support.simulation.bindings import broken_bindings

RACING = sim.Schedulers(count=4, decision_time="1s")


@pytest.mark.parametrize(("schedulers", "expected"), [({"decision_time": "1s"}, 3000), ({"count": 2}, 0), (None, 0)])
def test_just_bound_pod_counts_in_usage_for_one_metrics_period(schedulers, expected):
    seen = {}

    def watching(nodes, score):
        seen[float(nodes.time_s)] = nodes.usage_cpu_milli.item()
        score[:] = 0

    def job(name, at, cores=0):
        return sim.Job(name, {"cpu": cores}, at=at, durations="1h", usage=sim.Usage(cpu=0))

    cluster = k8slab.Cluster.from_frame({"count": [1], "cpu": 8, "memory": "8Gi"})
    parts = [job("idle", 0, cores=3), job("soon", 14), job("late", 16)]
    k8slab.Simulation(cluster, parts, policy=k8slab.score_plugin(watching), schedulers=schedulers).run("20s")
    assert seen == {0: 0, 14: expected, 16: 0}


@pytest.mark.long
def test_score_that_reads_usage_spreads_a_burst():
    cluster = k8slab.Cluster.from_frame({"count": [4], "cpu": 8, "memory": "64Gi"}).with_overcommit(cpu=4)
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=24, load=sim.Load(cpu=20), startup="30s")
    policy = k8slab.policy("trimaran", target=0.8)
    run = k8slab.Simulation(cluster, web, policy=policy, usage="workloads", schedulers={"decision_time": "1ms"}).run(60)
    assert run.frames.pods["node"].value_counts().tolist() == [6] * 4


@pytest.mark.long
@pytest.mark.parametrize(
    "settings", [{}, {"schedulers": RACING}, {"policy": k8slab.batch_policy(lambda pods: [0] * len(pods))}]
)
def test_throttled_jobs_take_longer_under_every_scheduler(settings):
    cluster = k8slab.Cluster.from_frame({"count": [1], "cpu": 4, "memory": "64Gi"}).with_overcommit(cpu=3)
    pods = k8slab.Workload.from_frame({"count": [3], "cpu": 4, "memory": "1Gi", "submit_s": 0, "duration_s": 100})
    run = k8slab.Simulation(cluster, pods, usage="workloads", **settings).run("completion")
    assert run.until_ns / 1e9 == pytest.approx(300, abs=10)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("seed", range(4))
def test_racing_pods_never_share_a_volume_a_slot_or_a_device(seed):
    cluster, pods = competing_pods(seed)
    run = k8slab.Simulation(cluster, pods, policy="most-allocated", schedulers=RACING).run("5m")
    assert broken_bindings(run) == []
    assert run.metrics["bind_conflicts"][0] > 0
    assert run.metrics["pods_placed"][0] > 20


def mig_node():
    table = {"count": [1], "cpu": 64, "memory": "1Ti", "gpu": 1, "label:gpu-slicing": "A100-40GB"}
    return k8slab.Cluster.from_frame(table)


@pytest.mark.long
@pytest.mark.parametrize("policy", ["first-fit", "fgd", "least-stranded"])
def test_two_pods_conflict_on_a_slice_although_the_gpu_has_room_for_both(policy):
    """A 4g.20gb slice has one position on a GPU, and two 3g.20gb slices fit together."""
    for profile, milli, placed in ("4g.20gb", 400, 1), ("3g.20gb", 400, 2):
        table = {"count": [2], "cpu": 1, "memory": "1Gi", "gpu_milli": milli, "label:gpu-slice": profile}
        run = k8slab.Simulation(mig_node(), k8slab.Workload.from_frame(table), policy=policy, schedulers=RACING).run(60)
        assert (run.metrics["pods_placed"][0], run.metrics["bind_conflicts"][0]) == (placed, 2 - placed)
        run.world.state.check()


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("slicing", [None, "A100-40GB"])
@pytest.mark.parametrize("policy", ["best-fit", "fgd", "least-stranded"])
def test_racing_pods_fit_the_gpus(policy, slicing):
    rng = np.random.default_rng(0)
    nodes = {"count": [3], "cpu": 64, "memory": "1Ti", "gpu": 2} | ({"label:gpu-slicing": slicing} if slicing else {})
    pods = {"pod": [f"p{row}" for row in range(40)], "cpu": 1, "memory": "1Gi"}
    pods |= {"gpu_milli": rng.choice([140, 280, 420, 1000], 40), "duration_s": rng.integers(3, 30, 40)}
    inputs = k8slab.Cluster.from_frame(nodes), k8slab.Workload.from_frame(pods)
    run = k8slab.Simulation(*inputs, policy=policy, schedulers=RACING).run("completion")
    check_journal(run.world.state)
    run.world.state.check()
    assert broken_bindings(run) == []
    assert run.metrics["pods_placed"][0] == 40
    assert run.metrics["bind_conflicts"][0] > 0


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("settings", [{}, {"schedulers": {"decision_time": "10s"}}])
def test_karpenter_launches_for_a_pod_that_fails_after_an_unplaceable_one(settings):
    def first(feasible):
        return np.where(feasible.any(axis=1), feasible.argmax(axis=1), -1)

    machine = sim.InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[machine])])
    cluster = k8slab.Cluster.from_frame({"count": [1], "cpu": 1, "memory": "16Gi"})
    pods = k8slab.Workload.from_frame({"pod": ["huge", "small"], "cpu": [64, 3], "memory": "1Gi", "submit_s": [0, 5]})
    policy = "first-fit" if settings else k8slab.batch_policy(first, every="1m")
    run = k8slab.Simulation(cluster, pods, policy=policy, autoscalers=[karpenter], **settings).run("10m")
    assert run.frames.pods["bound_s"].notna().tolist() == [False, True]


def burst(decision_time):
    cluster = k8slab.Cluster.from_frame({"count": [8], "cpu": 8, "memory": "64Gi"})
    web = sim.Deployment("web", {"cpu": 1}, replicas=24)
    return k8slab.Simulation(cluster, web, schedulers=sim.Schedulers(decision_time=decision_time))


@pytest.mark.long
def test_random_decision_time_survives_forks_pickles_and_saving(tmp_path, undrawn):
    simulation = burst(sim.Exponential("5s"))
    run = simulation.run("5m")
    assert simulation.start("5m").advance("20s").fork().finish().frames.pods.equals(run.frames.pods)
    assert pickle.loads(pickle.dumps(simulation)).run("5m").frames.pods.equals(run.frames.pods)
    run.save(tmp_path)
    assert k8slab.load(tmp_path).metrics["scheduler_busy_percent"] == run.metrics["scheduler_busy_percent"]
    assert "5 s on average (exponential)" in run.methods()


@pytest.mark.long
@pytest.mark.parametrize(
    ("decision_time", "adds_schedulers"), [("5s", True), (sim.Exponential("5s"), True), (lambda: 5, False)]
)
def test_remedies_add_schedulers_unless_that_needs_code(decision_time, adds_schedulers):
    remedies = burst(decision_time).run("5m").remedies(workers=1, progress=False).to_frame()
    changes = remedies.to_csv()
    assert "decisions that take no time" in changes
    assert (" schedulers" in changes.replace("the schedulers", "")) is adds_schedulers

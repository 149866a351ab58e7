"""CPU time of the horizontal and vertical pod autoscalers with many workloads."""

import time

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_change
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.timing import cpu
from k8slab.application.pod_autoscaling.vertical_recommender import VerticalRecommender
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load, ThresholdAutoscaler
from k8slab.simulation.runtime.components import build_autoscalers
from k8slab.simulation.runtime.engine import new_world

pytestmark = pytest.mark.benchmark(timer=time.process_time)
SYNC_NS, HOUR_NS = 15 * SECOND_NS, 3600 * SECOND_NS
WEEK_NS = 7 * 24 * HOUR_NS


def test_a_week_of_syncs_for_200_hpas(benchmark):
    """Extrapolated from 200 syncs; the rest of the simulation is not measured."""
    cluster = k8slab.Cluster.synthetic(nodes=500, seed=0)
    requests = {"cpu": "500m", "memory": "1Gi"}
    loads = {f"d{n}": Load(str(2 + n % 5), swing=0.6, peak=f"{n % 24}h") for n in range(sized(200, 10))}
    deployments = [Deployment(name, requests, replicas=3, startup="20s", load=load) for name, load in loads.items()]
    world = new_world(cluster, deployments, k8slab.policy("kube-default"), 0, HOUR_NS)
    build_autoscalers([HorizontalAutoscaler(name, 2, 40) for name in loads], world)
    world.calendar.run_until(HOUR_NS)
    (scaler,) = [one for one in world.calendar.controllers if one.name == "horizontal-autoscaler"]

    def sync_200_times():
        for number in range(sized(200, 10)):
            scaler.run_once(world.clock.now() + number * SYNC_NS)

    benchmark.pedantic(sync_200_times, rounds=5)
    check_answer(len(world.workloads.members()[0]))
    assert_full_size(len(world.workloads.members()[0]) > 1500)
    assert_full_size(benchmark.stats.stats.median / 200 * (WEEK_NS // SYNC_NS) < 30)


def test_a_million_vpa_samples_of_10000_workloads(benchmark):
    rng = np.random.default_rng(0)
    samples, workloads = sized((1_000_000, 10_000), (10_000, 100))
    workload = rng.integers(workloads, size=samples)
    at_ns, cores = np.arange(samples) * (WEEK_NS // samples), rng.gamma(2.0, 0.3, samples)

    def recommend():
        recommender = VerticalRecommender(workloads, workloads)
        recommender.add_cpu(workload, cores, at_ns)
        return recommender.recommend()

    found = benchmark.pedantic(recommend, rounds=3, warmup_rounds=1)
    check_answer(found.target_cpu_milli)
    assert (found.target_cpu_milli > 1000).mean() > 0.9
    assert_full_size(benchmark.stats.stats.median < 2)


@pytest.mark.published
def test_day_under_the_threshold_rule_against_an_hpa():
    web = Deployment("web", {"cpu": 1}, replicas=10, startup="30s", load=Load(cpu=12, swing=0.7))

    def day_under(autoscaler):
        simulation = k8slab.Simulation(k8slab.Cluster.synthetic(10), web, autoscalers=[autoscaler])
        return cpu(lambda: simulation.run(sized("1d", "1h"), progress=False).frames.scaling)

    hpa = day_under(HorizontalAutoscaler("web", 2, 50, target=60))
    threshold = day_under(ThresholdAutoscaler("web", 2, 50, target_cpu=60))
    check_answer(threshold.answer)
    case = "Simulate a Deployment's day on 10 nodes: `ThresholdAutoscaler`, not an HPA"
    publish_change(case, threshold.seconds, hpa.seconds, limit=1.5)

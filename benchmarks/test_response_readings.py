"""The cost of `cluster.response_time`, in a longer run and beside more pods of other workloads."""

import math
import time

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.domain.cluster.pod_spec import ZONE

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


class TimedReader:
    """If it rescales at each call, every reading needs a new evaluation."""

    period = "30s"

    def __init__(self, rescales):
        self.rescales = rescales
        self.seconds = []

    def reconcile(self, cluster, actions):
        start = time.process_time()
        self.p99_ms = cluster.response_time("web").p99_ms
        self.seconds.append(time.process_time() - start)
        replicas = cluster.workload("web").ready
        assert self.p99_ms == pytest.approx(20 / (1 - 4 / replicas) * math.log(100), rel=1e-5)
        if self.rescales:
            actions.scale("web", 21 - replicas)


def reading_seconds(hours, pods, rescales):
    """Return the mean time of a reading, beside `pods` replicas and as many short pods per hour, on other nodes."""
    count = 4 + pods // 25
    zones = ["web"] * 4 + ["other"] * (count - 4)
    nodes = {"node": [f"n{row}" for row in range(count)], "cpu": 64, "memory": "256Gi", "zone": zones}
    web = sim.Deployment("web", {"cpu": 1}, replicas=10, load=sim.Load(4), spec={"nodeSelector": {ZONE: "web"}})
    elsewhere = {"nodeSelector": {ZONE: "other"}}
    other = sim.Deployment("other", {"cpu": 1}, replicas=pods, load=sim.Load(9), spec=elsewhere)
    short = sim.Job("short", {"cpu": 1}, completions=10**6, parallelism=pods // 50, durations="72s", spec=elsewhere)
    simulation = k8slab.Simulation(
        k8slab.Cluster.from_frame(nodes),
        [web, other, short],
        controllers=[TimedReader(rescales)],
        reporters=[ResponseTime("web", "20ms", "200ms", threads=1)],
    )
    reader = simulation.run(3600 * hours, progress=False).controllers["TimedReader"]
    check_answer(round(reader.p99_ms, 2))
    return np.mean(reader.seconds[1:])


@pytest.mark.parametrize("rescales", [True, False])
def test_reading_costs_the_same_in_a_larger_run(rescales):
    hours, pods = sized((1, 2000), (0.025, 50))
    reading_seconds(hours, pods, rescales)  # loads the kernels
    base_s = reading_seconds(hours, pods, rescales)
    longer = reading_seconds(10 * hours, pods, rescales) / base_s
    larger = reading_seconds(hours, 10 * pods, rescales) / base_s
    report(
        "a reading",
        f"{1000 * base_s:.2f} ms; {longer:.2f}x at ten times the length, {larger:.2f}x at ten times the pods",
    )
    assert_full_size(max(longer, larger) < 2)

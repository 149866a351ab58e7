"""A run with an overcommit ratio, against its twin with divided requests. Both make the same decisions."""

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_change
from benchmarks.sizes import check_answer, sized
from benchmarks.timing import once
from k8slab import simulation as sim

pytestmark = [pytest.mark.published, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

RATIO = 2


def tasks(nodes, divisor):
    rng = np.random.default_rng(0)
    count = 100 * nodes
    times = {"submit_s": np.sort(rng.integers(0, 7200, count)), "duration_s": rng.integers(60, 900, count)}
    table = {"count": 1, "cpu_milli": rng.choice([1000, 2000, 3000], count) // divisor, "memory": "1Gi", **times}
    return {"workload": k8slab.Workload.from_frame(table), "usage": sim.Usage(cpu=0.55 * divisor)}


def services(nodes, divisor):
    load = sim.Load(70, swing=0.5, period="1h")
    names = [f"web-{number}" for number in range(nodes // 10 or 1)]
    parts = [sim.Deployment(name, {"cpu": 1 / divisor}, replicas=sized(150, 10), load=load) for name in names]
    return {"workload": parts, "usage": "workloads"}


@pytest.mark.parametrize(
    ("study", "nodes", "case"),
    [
        (tasks, 200, "20,000 tasks on 200 nodes"),
        (tasks, 2000, "200,000 tasks on 2,000 nodes"),
        (services, 50, "5 throttled services on 50 nodes"),
    ],
    ids=["tasks", "ten times the tasks", "services"],
)
def test_ratio_against_divided_requests(study, nodes, case):
    nodes = sized(nodes, nodes // 100 or 1)
    plain = k8slab.Cluster.from_frame({"count": [nodes], "cpu": 8, "memory": "256Gi"})
    twins = [
        k8slab.Simulation(plain.with_overcommit(cpu=RATIO), policy="best-fit", fixed_durations=True, **study(nodes, 1)),
        k8slab.Simulation(plain, policy="best-fit", fixed_durations=True, **study(nodes, RATIO)),
    ]
    rounds = [
        [once(lambda twin=twin: twin.run("2h", progress=False).metrics) for twin in twins] for _ in range(sized(7, 1))
    ]
    (metrics, _), (expected, _) = rounds[0]
    for name in "pods_placed", "cpu_used_mean", "cpu_throttled_percent":
        assert metrics[name][0] == pytest.approx(expected[name][0])
    assert metrics["nodes_overloaded_percent"][0] > 0
    check_answer(metrics["nodes_overloaded_percent"][0])
    seconds, twin_s = np.min([[seconds for _, seconds in own] for own in rounds], axis=0)
    publish_change(f"Overcommit instead of divided requests: {case}", seconds, twin_s, limit=1.2)

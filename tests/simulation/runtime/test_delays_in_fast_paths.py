"""Node events, grace periods and the phase of the HPA give the same result with and without fast paths."""

from random import Random

import pandas as pd
import pytest

from k8slab import Cluster, Simulation, Workload
from k8slab import simulation as sim
from k8slab.simulation.pod_autoscaling.metrics import SimulatedMetrics
from k8slab.simulation.runtime.assembly import assemble

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

UNTIL_NS = 40 * 60 * 10**9
SMALL = {"cpu": "500m", "memory": "1Gi"}


def random_event(random):
    event = {"at": random.randrange(2000), "node": f"node-{random.randrange(5)}"}
    event["effect"] = random.choice(["partition", "partition", "not_ready", "down", "taint", "delete"])
    if event["effect"] == "taint":
        event["taint"] = random.choice(["x:NoExecute", "x:NoSchedule"])
    if event["effect"] != "delete":
        event["duration"] = random.choice([20, 100, 500])
    return event


def random_simulation(seed):
    random = Random(seed)
    shapes = Workload.from_frame({"pod": [*"ab"], "cpu": [2, 5], "memory": ["2Gi"] * 2})
    grace = {"terminationGracePeriodSeconds": random.choice([0, 3, 100])}
    web = sim.Deployment("web", SMALL, replicas=6, startup=random.choice([0, 20, 310]), load=sim.Load(2), spec=grace)
    events = [random_event(random) for _ in range(8)] if seed % 3 else []
    return Simulation(
        Cluster.synthetic(nodes=6, zones=1),
        [sim.PodStream("batch", shapes, sim.Poisson("10s"), sim.Exponential("4m")), web],
        autoscalers=[sim.HorizontalAutoscaler("web", 2, 12, [sim.Metric(utilization=50)])],
        updates=[sim.WorkloadUpdate("web", at=random.randrange(900, 1500), replicas=random.choice([3, 9]))],
        faults=[sim.ListedFailures(events=events)] if events else [],
        queue=random.choice(["kubernetes", "easy"]),
        seed=seed,
    )


def journal(seed, *, fast):
    world = assemble(random_simulation(seed), UNTIL_NS)
    if not fast:
        world.calendar.fast_forwarder = None
    world.calendar.run_until(UNTIL_NS)
    world.state.check()
    return world.state.journal.to_frame()


@pytest.mark.compiled
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(9))
def test_run_equals_the_step_by_step_engine(seed, monkeypatch):
    quick = journal(seed, fast=True)
    monkeypatch.setattr(SimulatedMetrics, "steady_until_ns", lambda _, now_ns: now_ns)
    pd.testing.assert_frame_equal(quick, journal(seed, fast=False))

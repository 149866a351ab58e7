"""Each fault model moves the outcomes that it should affect in the right direction.

Times are constant where a model allows it. The other models strike so often, or last so long, that no seed matters.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.metrics.directions import as_cost
from k8slab.domain.metrics.study_metrics import direction_of
from k8slab.simulation.health.fault_kinds import KINDS
from tests.laws.evidence import runs_differ

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
SPOT = {"karpenter.sh/capacity-type": "spot"}
CAPACITY = (
    "unavailable_mean", "overload_percent", "response_time_missed_percent", "response_time_mean",
    "unserved_replicas_percent", "unserved_load_percent",
)  # fmt: skip
REPLICAS = (*CAPACITY, "lost_replica_seconds")
JOBS = ("jct_mean", "useful_work_percent")
UNDETECTED = (*REPLICAS, "misrouted_traffic_percent")
BLIND = sim.Health(detector=sim.FixedTimeout("1d"))
WATCHFUL = {
    "node detector": sim.Health(detector=sim.FixedTimeout("15s")),
    "readiness": sim.Health(detector=BLIND.detector, probes={"web": {"readiness": {"period_seconds": 1}}}),
    "liveness": sim.Health(detector=BLIND.detector, probes={"web": {"liveness": {}}}),
}


class Row(NamedTuple):
    """A fault as a function of its size; a size that never acts, a small and a large one; and what it harms."""

    fault: Callable
    sizes: tuple
    outcomes: tuple
    # False if only the control plane's reaction does harm, as after a false alarm.
    is_physical: bool = True


def outage(kind, repair_s, **target):
    return kind(mtbf=1000 if repair_s else "1d", shape=0, repair=repair_s or 1, repair_shape=0, **target)


def listed(duration_s):
    return sim.ListedFailures(
        events=[{"at": 1000, "duration": duration_s, "label": "rack", "value": "r"}] * bool(duration_s)
    )


def shortage(left):
    return sim.SpotCapacity({"time_s": [0, 1000, 1300, 1800], "available": [50, left, 50, 50]}, warning=0)


NEVER = "36500d"
ROWS = {
    "node": Row(partial(outage, sim.NodeFailures), (0, 30, 200), UNDETECTED + JOBS),
    "group": Row(partial(outage, sim.GroupFailures, label="rack"), (0, 30, 200), UNDETECTED + JOBS),
    "rack": Row(partial(outage, sim.RackFailures), (0, 30, 200), UNDETECTED + JOBS),
    "zone": Row(partial(outage, sim.ZoneFailures), (0, 30, 200), UNDETECTED + JOBS),
    "list": Row(listed, (0, 30, 200), UNDETECTED + JOBS),
    "correlated": Row(
        lambda mtbf: sim.CorrelatedFailures(mtbf=mtbf, repair=5, repair_shape=0), (NEVER, 400, 40), UNDETECTED
    ),
    "pod-crash": Row(lambda mtbf: sim.PodCrashes(mtbf=mtbf, shape=0), (NEVER, 550, 250), REPLICAS + JOBS),
    "pod-hang": Row(lambda mtbf: sim.PodHangs(mtbf=mtbf, shape=0, duration=120), (NEVER, 550, 250), UNDETECTED + JOBS),
    "oom": Row(lambda factor: sim.OomKills(limit_factor=factor, ramp=750), (4, 2.2, 1), REPLICAS + JOBS),
    "flapping": Row(
        lambda mtbf: sim.FlappingHeartbeats(mtbf=mtbf, duration=None, lost="100d"), (NEVER, 300, 0.01), REPLICAS, False
    ),
    "slow": Row(lambda factor: sim.SlowNodes(mtbf=1, duration=None, factor=factor), (1, 8, 30), REPLICAS, False),
    "lost-heartbeats": Row(lambda share: sim.LostHeartbeats(probability=share), (0, 0.7, 0.99), REPLICAS, False),
    "late-heartbeats": Row(
        lambda share: sim.LateHeartbeats(probability=share, delay="1h"), (0, 0.7, 0.99), REPLICAS, False
    ),
    "spot": Row(lambda rate: sim.SpotInterruptions(per_hour=rate, warning=0), (0, 6, 60), REPLICAS),
    "spot-capacity": Row(shortage, (2, 1, 0), REPLICAS),
    "unavailable": Row(lambda at: sim.UnavailableOfferings(at=at, nodes=SPOT), (NEVER, 700, 0), ("pending_mean",)),
}


def simulate(kind, size=None, health=None):
    """Run a service and a Job on two nodes, with a node autoscaler for the faults of the cloud."""
    machine = sim.InstanceType(
        name="m", resources={"cpu": 4, "memory": "32Gi"}, price_per_hour=1, labels={"rack": "r", **SPOT}
    )
    group = sim.NodeGroup(name="g", instance_type=machine, zone="a", min_size=2, initial=2, max_size=50)
    pod = {"requests": {"cpu": 1, "memory": "1Gi"}, "usage": sim.Usage(memory=3)}
    parts = [
        sim.Deployment("web", replicas=4, startup=10, load=sim.Load(cpu=3), **pod),
        sim.Job("job", durations=600, at=500, **pod),
    ]
    if kind == "unavailable":
        parts += [sim.Job(f"large-{at}", {"cpu": 4}, durations="1h", at=at) for at in (100, 800)]
    simulation = k8slab.Simulation(
        sim.cluster_of([group]),
        parts,
        faults=[] if size is None else [ROWS[kind].fault(size)],
        health=health or sim.Health(),
        autoscalers=[sim.ClusterAutoscaler([group])] if kind in ("spot", "spot-capacity", "unavailable") else [],
        checkpoints=k8slab.Checkpoints(70),
        reporters=[k8slab.analysis.ResponseTime("web", "10ms", "1s", threads=1)],
        start_ready=True,
    )
    return simulation.run(1800)


def harm(run, metric):
    return as_cost(run.metrics[metric][0], direction_of(metric))


def test_every_fault_model_has_a_row():
    assert {kind: type(row.fault(row.sizes[1])) for kind, row in ROWS.items()} == KINDS


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", ROWS)
def test_harm_shows_and_a_larger_harm_does_not_look_smaller(kind):
    inert, small, large = (simulate(kind, size) for size in ROWS[kind].sizes)
    assert not runs_differ(inert, simulate(kind), ["pods", "pod_intervals", "availability", "jobs"])
    for metric in ROWS[kind].outcomes:
        assert harm(inert, metric) < harm(small, metric) <= harm(large, metric), metric


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", [kind for kind, row in ROWS.items() if row.is_physical and kind != "unavailable"])
def test_detecting_a_harm_does_not_create_it(kind):
    size = ROWS[kind].sizes[1]
    blind = simulate(kind, size, BLIND)
    for name, health in WATCHFUL.items():
        watched = simulate(kind, size, health)
        for metric in "unavailable_mean", "overload_percent", "lost_replica_seconds":
            # A detector also needs a moment to see that the harm is over.
            assert 0 < harm(watched, metric) <= 1.05 * harm(blind, metric), (name, metric)


@pytest.mark.long
@pytest.mark.parametrize(("kind", "name"), [("node", "node detector"), ("pod-hang", "readiness")])
def test_detection_keeps_traffic_from_pods_that_do_not_serve(kind, name):
    blind, watched = (simulate(kind, ROWS[kind].sizes[2], health) for health in (BLIND, WATCHFUL[name]))
    assert harm(watched, "misrouted_traffic_percent") < harm(blind, "misrouted_traffic_percent") / 10

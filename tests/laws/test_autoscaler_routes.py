"""An autoscaler of pods decides the same on its fast route and by reading every pod, under every kind of fault."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.pod_autoscaling.metrics import SimulatedMetrics

NODES = [f"n{number}" for number in range(8)]
LABELS = {"label:rack": list("aabbccdd"), "label:topology.kubernetes.io/zone": list("xxxxyyyy")}
SPOT = {"karpenter.sh/capacity-type": "spot"}


def listed(effect, **fields):
    times = range(415, 3000, 700)
    events = [{"at": at, "node": node, "effect": effect, **fields} for at, node in zip(times, NODES, strict=False)]
    return sim.ListedFailures(events=events)


FAULTS = {
    "hang": sim.PodHangs(mtbf="2h", duration="4m"),
    "crash": sim.PodCrashes(mtbf="1h"),
    "oom": sim.OomKills(limit_factor=1.1, ramp="8m"),
    "node": sim.NodeFailures(mtbf="1h", repair="3m"),
    "group": sim.GroupFailures(mtbf="30m", label="rack", repair="3m"),
    "rack": sim.RackFailures(mtbf="30m", repair="7m"),
    "zone": sim.ZoneFailures(mtbf="20m", repair="3m"),
    "correlated": sim.CorrelatedFailures(mtbf="1h", probability=0.8, repair="3m"),
    "flapping": sim.FlappingHeartbeats(mtbf="1h"),
    "lost": sim.LostHeartbeats(probability=0.6),
    "late": sim.LateHeartbeats(probability=0.9, delay=("40s", "120s")),
    "slow": sim.SlowNodes(mtbf="30m"),
    "spot": sim.SpotInterruptions(per_hour=0.7),
    "capacity": sim.SpotCapacity({"time_s": [0, 700, 1300, 3600], "available": [20, 2, 20, 20]}),
    "unavailable": sim.UnavailableOfferings(at="5m", duration="20m", nodes=SPOT),
    **{f"listed {name}": listed(name, duration=400) for name in ("down", "partition", "not_ready", "silent")},
    **{f"listed {name}": listed(name, duration=400, amount=60) for name in ("late", "slow")},
    "listed taint": listed("taint", duration=400, taint="repair=true:NoExecute"),
    "listed delete": listed("delete"),
}
AUTOSCALERS = {
    "hpa": sim.HorizontalAutoscaler("web", 2, 40, target=70),
    "threshold": sim.ThresholdAutoscaler("web", 2, 40),
}


def run_with(fault, autoscaler, seed):
    usage = sim.Usage(memory=1.05, spread=0.2) if isinstance(fault, sim.OomKills) else sim.Usage(memory=0.1)
    load = sim.Load(cpu=7, swing=0.5, period="1h")
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=10, load=load, usage=usage)
    cluster = k8slab.Cluster.from_frame({"node": NODES, "cpu": 6, "memory": "32Gi", **LABELS})
    autoscalers = [autoscaler]
    if isinstance(fault, sim.SpotInterruptions | sim.SpotCapacity | sim.UnavailableOfferings):
        machine = sim.InstanceType(name="small", resources={"cpu": 3, "memory": "16Gi"}, price_per_hour=1)
        group = sim.NodeGroup(name="spot", instance_type=machine, initial=4, max_size=20, labels=SPOT)
        cluster = sim.cluster_of([group])
        autoscalers.append(sim.ClusterAutoscaler(groups=[group]))
    return k8slab.Simulation(cluster, web, autoscalers=autoscalers, faults=[fault], seed=seed).run("1h", progress=False)


def test_every_kind_of_fault_has_a_case():
    public = [getattr(sim, name) for name in sim.__all__]
    assert {kind for kind in public if isinstance(kind, type) and issubclass(kind, Fault)} == set(
        map(type, FAULTS.values())
    )


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in (1, 2))])
@pytest.mark.parametrize("autoscaler", AUTOSCALERS)
@pytest.mark.parametrize("fault", FAULTS)
def test_fast_route_gives_the_decisions_of_reading_every_pod(fault, autoscaler, seed, monkeypatch):
    arguments = FAULTS[fault], AUTOSCALERS[autoscaler], seed
    sources, calls = SimulatedMetrics.sources, []
    monkeypatch.setattr(SimulatedMetrics, "sources", lambda *given: calls.append(1) or sources(*given))
    fast = run_with(*arguments).frames
    assert calls
    assert len(set(fast.scaling["desired"])) > 1

    calls.clear()
    monkeypatch.setattr(SimulatedMetrics, "has_sources", False)
    slow = run_with(*arguments).frames
    assert not calls
    pd.testing.assert_frame_equal(fast.scaling, slow.scaling)
    pd.testing.assert_frame_equal(fast.pod_intervals, slow.pod_intervals)

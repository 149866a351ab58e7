"""cluster-autoscaler decides the same with compiled trials and resident tables as with the NumPy plugins."""

from random import Random

import pytest

from benchmarks.generated import constraint
from k8slab import Simulation
from k8slab import simulation as sim
from k8slab.policies.resident import cache
from k8slab.policies.trials.compiled import CompiledTrial
from tests.simulation.runtime.test_fast_paths import disable_fast_paths, run_tables

NODE = sim.InstanceType(name="x4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)


def random_simulation(seed):
    random = Random(seed)
    groups = [sim.NodeGroup(name=zone, instance_type=NODE, zone=zone, initial=2, max_size=8) for zone in "abc"]
    web = [
        sim.Deployment(
            kind or "plain",
            {"cpu": random.choice(["500m", "1"]), "memory": "1Gi"},
            labels={"app": kind or "plain"},
            replicas=3,
            load=sim.Load(random.choice([2, 4]), swing=0.9, period="30m"),
            spec=constraint(kind, kind),
        )
        for kind in ("", "hard-anti", "soft-anti", "hard-spread")
    ]
    budget = sim.DisruptionBudget(name="spread", workload="hard-spread", max_unavailable=1)
    nodes = sim.ClusterAutoscaler(groups=groups, unneeded_time="2m", delay_after_add="1m", scan_interval="30s")
    scalers = [nodes, *(sim.HorizontalAutoscaler(each.name, 1, 12) for each in web)]
    agent = sim.DaemonSet("agent", {"cpu": "100m"})
    health = sim.Health(budgets=[budget])
    return Simulation(sim.cluster_of(groups), [*web, agent], autoscalers=scalers, health=health, seed=seed)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
def test_run_is_identical_with_the_numpy_plugins(monkeypatch):
    seed = 1
    drains = []
    drain_in_order = CompiledTrial.drain_in_order
    monkeypatch.setattr(CompiledTrial, "drain_in_order", lambda *args: drains.append(1) or drain_in_order(*args))
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUN", 0)
    compiled = run_tables(random_simulation(seed))
    assert drains
    drains.clear()
    disable_fast_paths(monkeypatch)
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUN", 10**9)
    monkeypatch.setattr(cache, "has_kernels", lambda _: False)
    assert compiled == run_tables(random_simulation(seed))
    assert not drains
    assert all(any(action in row for row in compiled["node_scaling"]) for action in ("'scale-up'", "'scale-down'"))

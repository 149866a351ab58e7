"""Random combinations of all controllers give the same result with and without fast paths."""

from collections import Counter
from copy import copy
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from benchmarks.generated import constraint
from k8slab import Simulation, Workload
from k8slab import simulation as sim
from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.health.node_lifecycle import NodeLifecycleController
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.application.node_autoscaling.karpenter.pods import DisruptionClassifier
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.health.detectors import FixedTimeout, LeaseMonitor, PhiAccrual
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.resident import cache
from k8slab.policies.trials.compiled import CompiledTrial
from k8slab.simulation.health.heartbeats import Heartbeats
from k8slab.simulation.node_autoscaling.cloud import Cloud
from tests.support.simulation.pod_actions import RandomActions

KINDS = [
    sim.InstanceType(
        name=f"x{cpu}",
        resources={"cpu": cpu, "memory": "16Gi"},
        price_per_hour=cpu,
        boot=sim.Uniform(20, 90),
        launch_failure=0.03,
    )
    for cpu in (4, 6)
]
FAULTS = [
    sim.NodeFailures(mtbf="2h", repair="8m"), sim.ZoneFailures(mtbf="3h", repair="8m"), sim.SlowNodes(mtbf="3h"),
    sim.FlappingHeartbeats(mtbf="4h"), sim.LostHeartbeats(probability=0.02), sim.PodCrashes(mtbf="1h"),
    sim.PodHangs(mtbf="1h"), sim.OomKills(limit_factor=1.4),
]  # fmt: skip
RARE_FAULTS = [sim.CorrelatedFailures(mtbf="5h", label=ZONE), sim.LateHeartbeats(probability=0.005)]


def some(random: Random, things: list[Any], share: float = 0.5) -> list[Any]:
    return [one for one in things if random.random() < share]


def random_node_autoscaler(random: Random) -> sim.ClusterAutoscaler | sim.Karpenter:
    if random.random() < 0.4:
        after = random.choice(["0s", "2m"])
        pool = sim.NodePool(instance_types=KINDS, zones=["a", "b"], initial={"x4": 4}, consolidate_after=after)
        return sim.Karpenter(node_pools=[pool])
    groups = [
        sim.NodeGroup(name=zone, instance_type=kind, zone=zone, initial=3, max_size=random.choice([6, 20]))
        for zone, kind in zip("ab", KINDS, strict=True)
    ]
    # A zone without initial nodes.
    quick, whole = replace(KINDS[0], name="quick", boot=sim.Exponential("40s")), random.random() < 0.2
    late = sim.NodeGroup(name="c", instance_type=quick, zone="c", initial=0, max_size=4, all_or_nothing=whole)
    groups += some(random, [late])
    # A copy of the generator leaves the other draws unchanged.
    soft_taints = Random(copy(random).random()).choice([0, 0, 1, 10])
    extras = Random(copy(random).random() + 1)
    groups += some(extras, [replace(groups[0], name="twin", zone="b", initial=0, max_size=3)])
    return sim.ClusterAutoscaler(
        groups=groups,
        balance_similar_node_groups=extras.random() < 0.7,
        cores_total=extras.choice([None, (24, 50)]),
        memory_total=extras.choice([None, None, (80, 170)]),
        evict_bare_pods=random.random() < 0.8,
        expander=random.choice(["least-waste", "price"]),
        unneeded_time=random.choice(["2m", "2m", 0]),
        delay_after_add=random.choice(["2m", "2m", "15s", 0]),
        max_drain_parallelism=3,
        ignore_daemonsets_utilization=random.random() < 0.2,
        scan_interval=random.choice(["10s", "7s", "30s"]),
        ok_unready=random.choice([1, 3]),
        new_pod_delay=random.choice([0, 0, "20s"]),
        max_node_provision_time=random.choice(["15m", "70s"]),
        max_bulk_soft_taint_count=soft_taints,
    )


def random_simulation(seed: int) -> Simulation:
    random = Random(seed)
    priority = random.choice([[0, 0, 0], [0, 0, 0], [0, 0, 5], [-20, 0, 0]])
    shapes = Workload.from_frame({"pod": [*"abc"], "cpu": ["700m", 2, 3], "memory": ["2Gi"] * 3, "priority": priority})
    shapes = replace(shapes, labels={"size": Codes.of(["small", "large", "large"])})
    every = random.choice([20, 20, 3])
    wave, small = sim.Diurnal(every, swing=1, peak="15m", period="45m"), {"cpu": "500m", "memory": "1Gi"}
    parts = [
        sim.PodStream("batch", shapes, wave, sim.Exponential(18 * every), usage=sim.Usage(memory=1.0, spread=0.3)),
        sim.Deployment("web", small, replicas=4, startup="20s", load=sim.Load("2", swing=0.8, period="30m")),
        sim.Deployment("api", small, replicas=4, usage=sim.Usage(cpu=random.choice([0.2, 2.0]))),
        *some(random, [sim.DaemonSet("agent", small), sim.StatefulSet("db", small, replicas=2)], 0.3),
    ]
    budgets = [
        sim.DisruptionBudget(name="web", workload="web", max_unavailable="25%"),
        sim.DisruptionBudget(name="api", workload="api", min_available=3),
        *some(random, [sim.DisruptionBudget(name="small", labels={"size": "small"}, min_available=4)]),
    ]
    health = sim.Health(budgets=some(random, budgets, 0.7), probes={"web": Probes(liveness=Probe(ProbeKind.LIVENESS))})
    detectors = [LeaseMonitor(), LeaseMonitor(), FixedTimeout(25 * 10**9), PhiAccrual()]
    health = replace(health, detector=random.choice(detectors))
    nodes, sizes = (
        random_node_autoscaler(random),
        sim.VerticalAutoscaler("api", random.choice(["in-place", "recreate"])),
    )
    scalers = [nodes, *some(random, [sim.HorizontalAutoscaler("web", 2, 12), sizes, sim.Descheduler()], 0.4)]
    faults = some(random, FAULTS) + some(random, RARE_FAULTS, 0.2)
    return Simulation(sim.cluster_of(nodes.groups), parts, autoscalers=scalers, faults=faults, health=health, seed=seed)


def disable_fast_paths(patch: pytest.MonkeyPatch, *, zones: bool = True) -> None:
    """Disable fast-forwarding, skipped scans and the caches of budgets, node costs, zones and heartbeats."""
    node_costs = DisruptionClassifier.node_costs
    patch.setattr(
        DisruptionClassifier, "node_costs", lambda pods: setattr(pods, "_costs_version", None) or node_costs(pods)
    )
    patch.setattr("k8slab.simulation.runtime.placement.PlacementService", Placer)
    patch.delattr(ClusterAutoscaler, "skip_repeated_scans")
    patch.setattr(DisruptionBudgets, "status", lambda budgets, *args: budgets._compute_status(*args).status)
    if zones:
        patch.setattr(NodeLifecycleController, "_matches_last_pass", lambda _: False)
        patch.setattr(NodeLifecycleController, "watches_node", lambda *_: True)
    patch.setattr(Heartbeats, "cause_no_suspicion", lambda *_: False)


def run_tables(simulation: Simulation) -> dict[str, list[str]]:
    """Run the simulation, and return the rows of the journal and of all tables."""
    run = simulation.run("1h", progress=False)
    world = run._world
    world.state.check()
    tables = {"journal": world.state.journal.columns(), **{name: world.sink.columns(name) for name in TABLES}}
    # Node faults are recorded when drawn, so their order relative to pod faults can differ.
    order = (tables["faults"]["pod_row"] >= 0).argsort(kind="stable")
    tables["faults"] = {name: column[order] for name, column in tables["faults"].items()}
    tables["autoscaling"] = dict(run.frames.autoscaling.items())
    return {
        name: [*map(repr, zip(*(column.tolist() for column in columns.values()), strict=True))]
        for name, columns in tables.items()
    }


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 16))])
def test_run_is_identical_without_fast_paths(seed, monkeypatch):
    quick = run_tables(random_simulation(seed))
    disable_fast_paths(monkeypatch)
    assert quick == run_tables(random_simulation(seed))
    assert quick["node_scaling"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in (4, 9))])
def test_run_with_a_store_is_identical_without_fast_paths(seed, monkeypatch):
    # The latency is constant, because a pass that changes nothing would draw one, and shift all later draws.
    simulation = random_simulation(seed).replaced(store=sim.Store(fsync="3ms", network="500us", mtbf="20m"))
    quick = run_tables(simulation)
    # The store delays a needless pass over the zones, which then also does what became due meanwhile. In seed 9, a
    # taint and an eviction are due at such a time, and would come 100 ms and 4 ms early.
    disable_fast_paths(monkeypatch, zones=seed != 9)
    assert quick == run_tables(simulation)
    assert quick["node_scaling"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("seed", range(16))
def test_run_with_moves_and_resizes_is_identical_without_fast_paths(seed, monkeypatch):
    simulation = random_simulation(seed).replaced(controllers=[RandomActions(fixed=["api"])])
    quick = run_tables(simulation)
    disable_fast_paths(monkeypatch)
    assert quick == run_tables(simulation)
    assert quick["right_sizing"]
    assert all(any(detail in row for row in quick["events"]) for detail in ("live from", "after an eviction"))


@pytest.mark.long
@pytest.mark.compiled
def test_a_growing_cluster_with_faults_does_not_stop_for_each_join(monkeypatch):
    groups = [sim.NodeGroup(name="a", instance_type=KINDS[1], zone="a", initial=3, max_size=100)]
    shapes = Workload.from_frame({"pod": ["a"], "cpu": ["100m"], "memory": ["100Mi"]})
    growing = Simulation(
        sim.cluster_of(groups),
        sim.PodStream("batch", shapes, sim.Poisson("1s"), sim.Exponential("1d")),
        autoscalers=[sim.ClusterAutoscaler(groups=groups, max_bulk_soft_taint_count=0)],
        faults=[sim.NodeFailures(mtbf="3h", repair="2m")],
    )
    stops, join, scan = Counter(), Cloud.run_once, ClusterAutoscaler._scan
    monkeypatch.setattr(Cloud, "run_once", lambda *args: stops.update(joins=1) or join(*args))
    monkeypatch.setattr(ClusterAutoscaler, "_scan", lambda *args: stops.update(scans=1) or scan(*args))
    quick, few = run_tables(growing), stops.copy()
    stops.clear()
    disable_fast_paths(monkeypatch)
    assert quick == run_tables(growing)
    assert few["joins"] < stops["joins"] / 10
    assert few["scans"] < stops["scans"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(6))
def test_scans_with_soft_taints_and_gpus_are_skipped_while_nothing_changes(seed, monkeypatch):
    random = Random(seed)
    kind = replace(KINDS[0], resources={"cpu": 4, "memory": "16Gi", "gpu": 2}, launch_failure=seed % 2 * 0.3)
    groups = [sim.NodeGroup(name="a", instance_type=kind, initial=2, max_size=random.choice([3, 8]))]
    shapes = Workload.from_frame({"pod": [*"ab"], "cpu": [1, 2], "memory": ["1Gi"] * 2, "gpu": [1, 2]})
    scaler = sim.ClusterAutoscaler(
        groups=groups,
        scan_interval="3s",
        unneeded_time="2m",
        delay_after_add=random.choice([0, "3m"]),
        new_pod_delay=random.choice([0, "45s"]),
        max_node_provision_time=random.choice(["15m", "60s"]),
        evict_bare_pods=seed % 3 == 0,
    )
    pods = sim.PodStream("batch", shapes, sim.Poisson("2m"), sim.Exponential("6m"))
    simulation = Simulation(sim.cluster_of(groups), pods, queue="easy", autoscalers=[scaler], seed=seed)
    scans, scan = [], ClusterAutoscaler._scan
    monkeypatch.setattr(ClusterAutoscaler, "_scan", lambda *args: scans.append(1) or scan(*args))
    quick = run_tables(simulation)
    assert len(scans) < 1000  # of 1,200; every scan runs during a backoff or while a pod is new
    monkeypatch.delattr(ClusterAutoscaler, "skip_repeated_scans")
    assert quick == run_tables(simulation)
    assert quick["node_scaling"]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("soft_taints", [0, 10])
def test_balanced_and_limited_scans_are_identical_without_fast_paths(soft_taints, monkeypatch):
    groups = [sim.NodeGroup(name=zone, instance_type=KINDS[0], zone=zone, initial=1) for zone in "abc"]
    autoscaler = sim.ClusterAutoscaler(
        groups=groups,
        balance_similar_node_groups=True,
        cores_total=(16, 32),
        evict_bare_pods=True,
        unneeded_time="1m",
        delay_after_add="2m",
        max_bulk_soft_taint_count=soft_taints,
    )
    shapes = Workload.from_frame({"pod": ["a", "b"], "cpu": [1, 3], "memory": ["1Gi", "1Gi"]})
    stream = sim.PodStream("batch", shapes, sim.Poisson("20s"), sim.Exponential("3m"))
    simulation = Simulation(sim.cluster_of(groups), stream, autoscalers=[autoscaler])
    quick = run_tables(simulation)
    disable_fast_paths(monkeypatch)
    assert quick == run_tables(simulation)
    assert any("removed" in row for row in quick["node_scaling"])
    assert any("max cluster cpu limit" in row for row in quick["events"])


def constrained_services(seed: int) -> Simulation:
    random = Random(seed)
    node = sim.InstanceType(name="x4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
    groups = [sim.NodeGroup(name=zone, instance_type=node, zone=zone, initial=2, max_size=8) for zone in "abc"]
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
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
def test_cluster_autoscaler_is_identical_with_the_numpy_plugins(monkeypatch):
    drains = []
    drain_in_order = CompiledTrial.drain_in_order
    monkeypatch.setattr(CompiledTrial, "drain_in_order", lambda *args: drains.append(1) or drain_in_order(*args))
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUN", 0)
    compiled = run_tables(constrained_services(1))
    assert drains
    drains.clear()
    disable_fast_paths(monkeypatch)
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUN", 10**9)
    monkeypatch.setattr(cache, "has_kernels", lambda _: False)
    assert compiled == run_tables(constrained_services(1))
    assert not drains
    assert all(any(action in row for row in compiled["node_scaling"]) for action in ("'scale-up'", "'scale-down'"))

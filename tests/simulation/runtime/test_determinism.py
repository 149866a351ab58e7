"""A run with all features is byte-identical for a seed, and observers or extra controllers do not change it."""

from dataclasses import replace
from pathlib import Path

import pytest

from k8slab import Cluster, Simulation, Workload
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.health.detectors import PhiAccrual
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation import Deployment, Exponential, Load, PodStream, Poisson, Usage
from k8slab.simulation.disruption.drains import Drain
from k8slab.simulation.health.container_faults import OomKills, PodCrashes, PodHangs
from k8slab.simulation.health.heartbeat_faults import FlappingHeartbeats, LateHeartbeats, LostHeartbeats, SlowNodes
from k8slab.simulation.health.node_failures import NodeFailures, ZoneFailures
from k8slab.simulation.health.specs import DisruptionBudget, Health, build_health
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, Metric
from k8slab.simulation.runtime.engine import new_world

CLUSTER = Cluster.synthetic(nodes=12, zones=3, seed=0)
PARTS = [
    PodStream(
        "batch",
        Workload.synthetic(pods=20, classes=3, cluster=CLUSTER, seed=0),
        Poisson("20s"),
        Exponential("10m"),
        usage=Usage(memory=1.0, spread=0.3),
    ),
    Deployment(
        "web",
        {"cpu": "500m", "memory": "512Mi"},
        replicas=6,
        startup="20s",
        load=Load("3", swing=0.6, period="1h", peak="20m"),
    ),
]
FAULTS = [
    NodeFailures(mtbf="2h", repair="10m"), ZoneFailures(mtbf="8h", repair="15m"), FlappingHeartbeats(mtbf="6h"),
    LostHeartbeats(probability=0.01), LateHeartbeats(probability=0.01), SlowNodes(mtbf="6h"),
    PodCrashes(mtbf="1h"), PodHangs(mtbf="2h"), OomKills(limit_factor=1.2),
]  # fmt: skip
PROBES = Probes(liveness=Probe(ProbeKind.LIVENESS), readiness=Probe(ProbeKind.READINESS))
HEALTH = Health(
    budgets=[DisruptionBudget(name="web", workload="web", max_unavailable="25%")],
    drains=[Drain(node="node-3", at="40m", uncordon="20m")],
    probes={"web": PROBES},
    compare={"phi": PhiAccrual()},
)
SCALERS = [HorizontalAutoscaler("web", 2, 20, [Metric(utilization=60)])]
SIMULATION = Simulation(CLUSTER, PARTS, autoscalers=SCALERS, faults=FAULTS, health=HEALTH, seed=11)


@pytest.fixture(scope="module")
def runs():
    """Two runs with the same seed. Only the second has observers."""
    plain = SIMULATION.run("2h", progress=None)
    observed = SIMULATION.run("2h", progress=lambda at_ns: None)
    # Use every kind of output: plots, events and the summaries.
    observed.plot.timeline(), observed.plot.failures(), observed.plot.detectors(), observed.plot.autoscaling()
    observed.healing_events(), observed.summary(), observed._repr_html_()
    return plain, observed


def saved(run, folder: Path, suffix: str = ".csv") -> dict[str, bytes]:
    return {name: path.read_bytes() for name, path in run.save(folder, suffix=suffix).items()}


@pytest.mark.long
@pytest.mark.compiled
def test_saved_run_is_byte_identical_with_and_without_observers(runs, tmp_path):
    plain, observed = runs
    one, two = saved(plain, tmp_path / "one"), saved(observed, tmp_path / "two")
    assert one == two
    for name in ("healing", "health", "faults", "scaling", "detections"):
        assert one[name].count(b"\n") > 5, name


@pytest.mark.long
def test_saved_parquet_is_byte_identical(runs, tmp_path):
    pytest.importorskip("pyarrow")
    plain, observed = runs
    assert saved(plain, tmp_path / "one", ".parquet") == saved(observed, tmp_path / "two", ".parquet")


@pytest.mark.long
def test_extra_controller_or_fault_does_not_change_other_random_streams():
    """Node faults and pod arrivals do not depend on other faults, comparison detectors or idle controllers."""

    class Counts:
        name, rank, watches_pods, seen = "counts", 75, False, 0

        def next_ns(self, now_ns: int) -> int | None:
            return (now_ns // (60 * SECOND_NS) + (self.seen == now_ns)) * 60 * SECOND_NS or 60 * SECOND_NS

        def run_once(self, now_ns: int) -> None:
            self.seen = now_ns

    def drawn(faults, health, extra=False):
        world = new_world(CLUSTER, PARTS, SIMULATION.policy, 11, 7200 * SECOND_NS)
        build_health(world, faults, health)
        if extra:
            world.calendar.add(Counts())
        world.calendar.run_until(world.until_ns)
        all_faults = world.parts.lives.faults
        mine = all_faults.take(all_faults.source < 2)
        journal = world.state.journal.columns()
        arrivals = journal["time_ns"][(journal["verb"] == 4) & (world.state.pod_owner[journal["pod_row"]] < 0)]
        return [column.tolist() for column in mine[:5]], arrivals.tolist(), journal

    base = drawn(FAULTS, HEALTH)
    fewer = drawn(FAULTS[:2], replace(HEALTH, compare={}))
    assert base[:2] == fewer[:2]
    counted = drawn(FAULTS, HEALTH, extra=True)
    assert all((counted[2][name] == column).all() for name, column in base[2].items())
    assert (base[2]["time_ns"] < NEVER).all()

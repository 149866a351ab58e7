"""Laws of runs that mix a call graph with faults, autoscalers, rollouts, neighbors and controllers."""

import random
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.frames import check_frame
from k8slab.domain.arrays import NO_ROWS
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.simulation.call_graph.results import Results
from k8slab.simulation.call_graph.topology import BALANCERS, topology_of
from k8slab.simulation.runtime.assembly import assemble
from tests.support.simulation.pod_actions import RandomActions

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

SERVICES = ("web", "api", "db")
SOURCES = [
    {"utilization": 60},
    {"kind": "External", "name": "p99", "value": "150ms", "source": "end_to_end_p99"},
    {"kind": "External", "name": "mean", "value": "40ms", "source": "response_time_mean"},
    {"kind": "Pods", "name": "rate", "average": 10, "source": "requests_per_s"},
    {"kind": "External", "name": "calls", "average": 2, "source": "in_flight"},
]


def some(rng, chance, *items):
    return [item for item in items if rng.random() < chance]


def random_graph(rng):
    calls = pd.DataFrame({"source": ["web", "web", "api"], "destination": ["api", "db", "db"]})
    calls = calls.assign(per_request=[1, rng.choice([0.3, 2]), 1.5], parallel=rng.random() < 0.5)
    rate = rng.choice([20, pd.Series([10, 70, 20], index=[0, 200, 420])])
    if rng.random() < 0.3:
        calls = pd.concat([calls.assign(kind="read"), calls[2:].assign(kind="write", cpu_time="9ms")])
        rate = {"read": rate, "write": 5}
    return sim.CallGraph(
        calls,
        cpu_time={"web": "8ms", "api": "12ms", "db": "3ms"},
        rate=rate,
        goal="200ms",
        timeout={"web": rng.choice(["3s", "30s"]), "db": "1s"},
        retries=rng.choice([0, 1]),
        threads=rng.choice([None, 1, 3]),
        balancer=rng.choice(list(BALANCERS)),
        max_in_flight=rng.choice([30, 10_000]),
        round_trips=rng.choice([None, {"source": ["x"], "destination": ["y"], "round_trip": ["3ms"]}]),
    )


def random_parts(rng):
    parts = []
    for name in SERVICES:
        settings = {"replicas": rng.randint(1, 3), "startup": rng.choice([0, 7.5, 20]), "labels": {"function": name}}
        settings["limits"] = rng.choice([{}, {"cpu": "500m"}, {"cpu": 2}])
        kind = sim.StatefulSet if name == "db" else sim.Deployment
        parts.append(kind(name, {"cpu": rng.choice(["200m", "500m"]), "memory": "256Mi"}, **settings))
    shape = k8slab.Workload.from_frame({"pod": ["job"], "cpu": "500m", "memory": "256Mi"})
    return parts + some(
        rng,
        0.35,
        sim.Deployment("noisy", {"cpu": "300m"}, replicas=2, usage=sim.Usage(cpu=6)),
        sim.Deployment("loaded", {"cpu": "300m"}, replicas=2, load=sim.Load(cpu=2, swing=0.9, period="4m")),
        sim.PodStream("batch", shape, sim.Poisson("20s"), sim.Exponential("25s"), usage=sim.Usage(cpu=2)),
    )


def random_simulation(seed):
    """Return a simulation and its length in seconds."""
    rng = random.Random(seed)
    machine = sim.InstanceType(name="small", resources={"cpu": rng.choice([2, 4]), "memory": "8Gi"}, price_per_hour=1)
    groups = [sim.NodeGroup(name=zone, instance_type=machine, initial=2, max_size=4, zone=zone) for zone in "xy"]
    outages = [
        {"node": rng.choice(["x-0", "x-1", "y-0"]), "at": at_s, "duration": rng.choice([8, 70, 400])}
        | {"effect": rng.choice(["down", "down", "partition", "not_ready"])}
        for at_s in (rng.choice([60, 67.3]), 300)
    ]
    faults = [sim.PodCrashes(mtbf="6m"), sim.PodHangs(mtbf="10m", duration=rng.choice([None, "20s"]))]
    faults += [sim.ListedFailures(events=outages), sim.NodeFailures(mtbf="20m", repair="1m")]
    scalers = [sim.HorizontalAutoscaler(name, 1, 6, metrics=[sim.Metric(**rng.choice(SOURCES))]) for name in SERVICES]
    scalers[1] = rng.choice([scalers[1], sim.VerticalAutoscaler("api")])
    probes = {"web": Probes(liveness=Probe(ProbeKind.LIVENESS))}
    updates = [sim.WorkloadUpdate(name, at=rng.choice([120, 251.7]), restart=True) for name in SERVICES]
    simulation = k8slab.Simulation(
        sim.cluster_of(groups),
        random_parts(rng),
        call_graph=random_graph(rng),
        faults=some(rng, 0.35, *faults),
        autoscalers=some(
            rng, 0.4, *scalers, sim.ClusterAutoscaler(groups=groups, unneeded_time="1m", delay_after_add="1m")
        ),
        updates=some(rng, 0.3, *updates),
        controllers=some(rng, 0.5, RandomActions(fixed=["api"])),
        health=rng.choice([None, None, sim.Health(probes=probes, drains=[sim.Drain(node="y-1", at="3m")])]),
        usage=rng.choice([None, None, sim.RandomUsage(step="1m")]),
        start_delays=rng.choice([None, None, None, sim.ColdStarts("4s", "1m")]),
        store=rng.choice([None, None, None, None, sim.Store()]),
        start_ready=rng.random() < 0.7,
        seed=seed,
    )
    return simulation, rng.choice([600, 607.5])


def assert_same_requests(run, other):
    for name in "end_to_end", "service_calls":
        pd.testing.assert_frame_equal(other.frames[name], run.frames[name], check_exact=True)


def check_conservation(run):
    """Every request has finished or is in flight, and the metrics are the totals of the steps."""
    check_frame("run_end_to_end", run.frames.end_to_end)
    check_frame("run_service_calls", run.frames.service_calls)
    steps = run.frames.end_to_end.groupby("end_s")[["requests", "finished", "in_flight"]].sum()
    assert (steps["requests"] - steps["finished"]).cumsum().tolist() == steps["in_flight"].tolist()
    assert steps.index[-1] == run.until_ns / 1e9
    rows = run.frames.end_to_end.dropna()
    for column, metric in ("mean_ms", "end_to_end_mean"), ("failed_percent", "end_to_end_failed_percent"):
        assert run.metrics[metric][0] == pytest.approx(np.average(rows[column], weights=rows["finished"]))


def check_one_replay(run):
    """Reading the whole journal once gives the requests and the CPU time that the run had, step by step."""
    world, simulation = run.world, run.simulation
    new = assemble(simulation, run.until_ns).requests
    replays = type(new._replays)(world, simulation, new.owners, new._replays._zones)
    replay = replays._read(0, run.until_ns, NO_ROWS)
    expected = world.requests.until_now()[0]
    results = Results(topology_of(simulation.call_graph), 0)
    used_s = np.zeros(world.state.pod_count)
    for end_ns in expected.edges_ns[1:]:
        replay.run(new._engine, results.edges_ns[-1], end_ns)
        results.add_step(counts := new._engine.take_counts(), end_ns)
        used_s[new._engine.pods] += counts.used_s
    np.testing.assert_equal(results.by_step(), expected.by_step())

    usage = run.pod_usage("1h").query("workload in @SERVICES")
    by_workload = (usage["cpu_used_milli"] * usage["running_s"] / 1000).groupby(usage["workload"], observed=True).sum()
    for name, found_s in by_workload.items():
        # The usage of each pod is in whole mCPU.
        rounding_s = 0.0005 * usage.loc[usage["workload"] == name, "running_s"].sum()
        owner = world.workloads.owner(name)
        assert found_s == pytest.approx(used_s[world.state.pod_owner == owner].sum(), abs=rounding_s)


def check_other_routes(simulation, run, until_s, folder):
    """Stepped, forked and loaded runs equal the plain one, and a warm-up changes no step."""
    stepped = simulation.start(until_s, progress=False).advance(127)
    early = stepped.frames.end_to_end
    pd.testing.assert_frame_equal(early.query("end_s <= 120"), run.frames.end_to_end.query("end_s <= 120"))
    assert early["end_s"].max() == 127
    fork = stepped.advance(173).fork()
    assert_same_requests(run, stepped.finish())
    assert_same_requests(run, fork.finish())

    run.save(folder)
    loaded = k8slab.load(folder)
    assert_same_requests(run, loaded)
    assert loaded.text == run.text
    assert_same_requests(run, simulation.replaced(warmup=97).run(until_s, progress=False))


@pytest.mark.ci_cases(6)
@pytest.mark.parametrize("seed", range(100))
def test_mix_obeys_the_laws(seed, tmp_path):
    simulation, until_s = random_simulation(seed)
    run = simulation.run(until_s, progress=False)
    check_conservation(run)
    check_one_replay(run)
    check_other_routes(simulation, run, until_s, tmp_path / "run")


@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(10))
def test_variants_of_one_seed_get_the_same_requests(seed):
    simulation, until_s = random_simulation(seed)
    other = simulation.replaced(faults=[], autoscalers=[], call_graph=replace(simulation.call_graph, threads=2))
    variants = simulation, other, other.replaced(seed=seed + 1)
    first, second, third = (one.run(until_s, progress=False).frames.end_to_end["requests"].tolist() for one in variants)
    assert first == second != third

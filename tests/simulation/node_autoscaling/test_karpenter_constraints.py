"""Karpenter's compiled simulations of pods with constraints equal the filter plugins, as the cluster changes."""

from collections import Counter
from random import Random

import numpy as np
import pytest

from k8slab import Simulation
from k8slab import simulation as sim
from k8slab.application.node_autoscaling.karpenter.inter_pod import CompiledSimulator
from k8slab.application.node_autoscaling.karpenter.plugin_simulation import RelationalSimulator
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from tests.support.strategies import at_least

TYPES = [
    sim.InstanceType(name=f"x{cpu}", resources={"cpu": cpu, "memory": "16Gi"}, price_per_hour=cpu**0.9, boot="30s")
    for cpu in (2, 4, 8)
]
APPS = [f"app-{number}" for number in range(5)]
REQUIRED, PREFERRED = (f"{kind}DuringSchedulingIgnoredDuringExecution" for kind in ("required", "preferred"))


def term(app, key):
    return {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key}


def spread(app, key, when="DoNotSchedule", **fields):
    return {"topologySpreadConstraints": [{**term(app, key), "maxSkew": 1, "whenUnsatisfiable": when, **fields}]}


def random_spec(random, app):
    other, key = random.choice(APPS), random.choice([HOSTNAME, ZONE])
    in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": random.sample("abc", 2)}]}
    affinities = [
        {"podAntiAffinity": {REQUIRED: [term(other, HOSTNAME)]}},
        {"podAntiAffinity": {REQUIRED: [term(other, ZONE)]}},
        {"podAffinity": {REQUIRED: [term(app, key)]}},
        {"podAntiAffinity": {PREFERRED: [{"weight": 5, "podAffinityTerm": term(app, key)}]}},
        {"podAffinity": {PREFERRED: [{"weight": 5, "podAffinityTerm": term(other, key)}]}},
        {"nodeAffinity": {PREFERRED: [{"weight": 1, "preference": in_zone}]}},
        {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [in_zone]}}},
    ]
    others = [
        {},
        spread(app, key, nodeTaintsPolicy=random.choice(["Honor", "Ignore"])),
        spread(app, key, "ScheduleAnyway"),
    ]
    return {"affinity": random.choice(affinities), **random.choice(others)}


def random_simulation(seed):
    random = Random(seed)
    parts = [
        sim.Deployment(
            app,
            {"cpu": random.choice(["300m", "700m", "1500m"]), "memory": "1Gi"},
            labels={"app": app},
            replicas=random.randint(2, 6),
            load=sim.Load(cpu=2, swing=0.9, period="12m"),
            spec=random_spec(random, app),
        )
        for app in APPS
    ]
    pool = sim.NodePool(
        instance_types=TYPES,
        zones=["a", "b", "c"],
        initial={"x4": 2},
        consolidate_after=random.choice(["0s", "40s"]),
        limits=random.choice([{}, {"cpu": 30}]),
        expire_after=random.choice(["Never", "6m"]),
    )
    karpenter = sim.Karpenter(node_pools=[pool], poll="30s")
    scalers = [sim.HorizontalAutoscaler(app, 1, 8) for app in APPS]
    return Simulation(sim.cluster_of(karpenter.groups), parts, autoscalers=[*scalers, karpenter], seed=seed)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
@pytest.mark.parametrize("seed", range(at_least(3)))
def test_compiled_simulations_equal_the_plugins(seed, monkeypatch):
    compiled = random_simulation(seed).run("12m", progress=False)
    results, run_compiled, run = Counter(), CompiledSimulator.run, RelationalSimulator.run

    def run_both(simulator, *arguments, **settings):
        expected = run(simulator, *arguments, **settings)
        result = run_compiled(simulator._compiled, *arguments, **settings)
        compared = 3 if expected[0] >= 0 else 2
        np.testing.assert_equal(result[:compared], expected[:compared])
        results[np.sign(result[0])] += 1
        return expected

    monkeypatch.setattr(CompiledSimulator, "run", lambda *_, **__: None)
    monkeypatch.setattr(RelationalSimulator, "search", lambda _, inputs, search, marked, begin: begin)
    monkeypatch.setattr(RelationalSimulator, "run", run_both)
    reference = random_simulation(seed).run("12m", progress=False)
    assert compiled.frames.node_scaling.equals(reference.frames.node_scaling)
    assert compiled.frames.disruptions.equals(reference.frames.disruptions)
    assert results[1] > 3
    assert results.total() > 20

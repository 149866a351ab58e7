"""A run that skips the model while no node is tight equals one that applies it at every step."""

from random import Random

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.simulation.overcommit.headroom import Headroom
from k8slab.simulation.runtime.assembly import assemble
from tests.support.simulation.overcommit import nodes

UNTIL_NS = 1800 * 10**9


def random_simulation(seed, *, has_load):
    """The nodes are tight at times. Without a load, the pods of jobs can exceed their requests."""
    random = Random(seed)
    shapes = k8slab.Workload.from_frame({"pod": [*"ab"], "cpu": [1, 2], "memory": ["2Gi", "3Gi"]})
    usage = random.choice([sim.Usage(cpu=1.3), sim.Usage(memory=1.2), sim.Usage(cpu=1, memory=0.9, spread=0.3)])
    load = sim.Load(3, swing=0.9, peak=random.randrange(600), period=600) if has_load else None
    parts = [
        sim.PodStream("batch", shapes, sim.Poisson(random.choice([20, 40])), sim.Exponential("2m"), usage=usage),
        sim.Job("job", {"cpu": 1}, durations=45, completions=30, parallelism=2, usage=sim.Usage(cpu=1.5)),
        sim.Deployment("web", {"cpu": 1}, replicas=2, startup=random.choice([0, 20]), load=load),
    ]
    kind = random.choice([sim.HorizontalAutoscaler, sim.ThresholdAutoscaler])
    events = [{"at": random.randrange(1500), "duration": 200, "node": "n1"}]
    return k8slab.Simulation(
        nodes(4),
        parts,
        autoscalers=[kind("web", 2, 4)],
        faults=[sim.ListedFailures(events=events)] if seed % 3 == 0 else [],
        queue=random.choice(["kubernetes", "kubernetes", "easy", "srtf"]),
        seed=seed,
    )


def journal(simulation, *, fast):
    world = assemble(simulation, UNTIL_NS)
    if not fast:
        world.calendar.fast_forwarder = None
    world.calendar.run_until(UNTIL_NS)
    world.state.check()
    return world.state.journal.to_frame()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(12))
def test_compiled_loops_stop_before_a_node_becomes_tight(seed):
    simulation = random_simulation(seed, has_load=seed % 2 == 0)
    pd.testing.assert_frame_equal(journal(simulation, fast=True), journal(simulation, fast=False))


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(12))
def test_calm_nodes_need_no_model(seed, monkeypatch):
    # The times at which jobs notice a load depend on when a node is tight, so these jobs ignore throttling.
    simulation = random_simulation(seed, has_load=seed % 2 == 0).replaced(fixed_durations=seed % 2 == 0)
    quick = journal(simulation, fast=True)
    monkeypatch.setattr(Headroom, "is_tight", lambda *_: True)
    monkeypatch.setattr(Headroom, "tight_nodes", lambda _, resource, rows: np.ones(len(rows), dtype=bool))
    monkeypatch.setattr(Headroom, "calm_until_ns", lambda _: 0)
    pd.testing.assert_frame_equal(quick, journal(simulation, fast=False))


@pytest.mark.long
@pytest.mark.parametrize(("cpu", "is_withheld"), [(3, False), (6, True)])
def test_analysis_skips_the_model_only_if_no_node_was_ever_tight(cpu, is_withheld):
    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu / 2, swing=1, peak="10m", period="20m"))
    run = k8slab.Simulation(nodes(), web).run("20m")
    assert run.world.may_have_withheld("cpu") == is_withheld
    assert (run.metrics["cpu_throttled_percent"][0] > 0) == is_withheld

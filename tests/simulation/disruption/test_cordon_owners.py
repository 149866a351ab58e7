"""Each controller undoes only its own cordon and drain."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.state_codes import CORDONED
from tests.support.simulation.custom_controllers import Script, wait

MACHINE = sim.InstanceType(name="m8", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=0.4)
POOL = sim.NodeGroup(name="pool", instance_type=MACHINE, min_size=1, initial=2, max_size=2)
WEB = sim.Deployment("web", {"cpu": "500m"}, replicas=4, startup="5m")
BUDGET = sim.DisruptionBudget(name="web", workload="web", max_unavailable=1)


def started(*, cordoned=False, **settings):
    cluster = sim.cluster_of([POOL])
    if cordoned:
        cluster = replace(cluster, states=np.array([CORDONED, 0], dtype=np.int8))
    return k8slab.Simulation(cluster, WEB, start_ready=False, **settings).start("1h")


@pytest.mark.long
def test_aborted_scale_down_leaves_an_operators_drain_running():
    health = sim.Health(budgets=[BUDGET], drains=[sim.Drain(node="pool-0", at="16m")])
    run = started(autoscalers=[sim.ClusterAutoscaler(groups=[POOL])], health=health)
    run.advance("25m")
    assert run.view.node("pool-0").state == "cordoned"
    assert not run.view.pods(node="pool-0")


@pytest.mark.long
def test_aborted_scale_down_stops_its_drain_and_leaves_a_cordon():
    run = started(autoscalers=[sim.ClusterAutoscaler(groups=[POOL])], health=sim.Health(budgets=[BUDGET]))
    run.advance("16m")
    assert run.view.node("pool-0").cordoned
    run.actions.cordon("pool-0")
    run.advance("6m")
    assert run.view.node("pool-0").cordoned
    assert len(run.view.pods(node="pool-0")) == 1


def test_end_of_a_drain_leaves_an_overlapping_drain():
    drains = [sim.Drain(node="pool-0", at="1m", uncordon="5m"), sim.Drain(node="pool-0", at="2m", uncordon="10m")]
    run = started(health=sim.Health(drains=drains))
    run.advance("7m")
    assert run.view.node("pool-0").cordoned
    run.advance("6m")
    assert not run.view.node("pool-0").cordoned


def test_end_of_a_drain_leaves_the_cordon_of_the_input_until_a_manual_uncordon():
    run = started(cordoned=True, health=sim.Health(drains=[sim.Drain(node="pool-0", at="1m", uncordon="1m")]))
    run.advance("3m")
    assert run.view.node("pool-0").cordoned
    run.actions.uncordon("pool-0")
    assert not run.view.node("pool-0").cordoned


@pytest.mark.mostly_long
@pytest.mark.parametrize(("force", "event"), [(False, "UncordonRejected"), (True, "Uncordon")])
def test_custom_controller_undoes_the_cordon_of_a_drain_only_by_force(force, event):
    script = Script(wait, lambda c, a: a.cordon("pool-0"), lambda c, a: a.uncordon("pool-0", force=force))
    health = sim.Health(drains=[sim.Drain(node="pool-0", at="10s")])
    run = k8slab.Simulation(sim.cluster_of([POOL]), WEB, health=health, controllers=[script]).run("5m")
    assert run.frames.events.query("controller == 'Script'")["event"].tolist() == [event]
    assert run.frames.nodes["state"].iloc[0] == ("ready" if force else "cordoned")

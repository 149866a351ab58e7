"""A fault without a duration lasts for good."""

import json
import math

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.incidents import DOWN, incident, nodes, web
from tests.support.simulation.scenarios import load_scenario

END_NS = 900 * 10**9


def assert_lasts_for_good(run):
    faults = run.frames.faults
    assert len(faults)
    assert (faults["end_ns"] == END_NS).all()
    assert "Ready" not in set(run.frames.health["condition"])
    json.dumps(run.manifest(), allow_nan=False)


@pytest.mark.parametrize("keys", [{}, {"duration": None}, {"duration": "forever"}, {"duration": math.inf}])
def test_listed_outage_needs_no_duration(keys):
    assert_lasts_for_good(incident([{**DOWN, **keys}]))


@pytest.mark.parametrize(
    "keys",
    [{"effect": effect} for effect in ("partition", "not_ready", "silent")]
    + [{"effect": "slow", "amount": 20}, {"effect": "late", "amount": "2s"}],
)
def test_other_effects_need_no_duration(keys):
    assert incident([{**DOWN, **keys}]).frames.faults["end_ns"].tolist() == [END_NS]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "fault",
    [
        sim.NodeFailures(mtbf="5m", repair=None),
        sim.NodeFailures(mtbf="5m", repair=math.inf),
        sim.ZoneFailures(mtbf="5m", repair="never"),
        sim.RackFailures(mtbf="5m", label="name", repair=None, repair_shape=0.05),
        sim.CorrelatedFailures(mtbf="5m", label="name", repair=None),
        sim.SlowNodes(mtbf="5m", duration=None, factor=2),
    ],
)
def test_random_fault_is_never_repaired(fault):
    assert_lasts_for_good(incident([], faults=[fault]))


@pytest.mark.long
def test_flapping_and_hangs_can_last_for_good():
    faults = [sim.FlappingHeartbeats(mtbf=1, duration=None), sim.PodHangs(mtbf=1, shape=0, duration=None)]
    frame = incident([], faults=faults).frames.faults
    assert (frame.query("fault == 'flapping'").groupby("node")["end_ns"].max() > END_NS * 0.8).tolist() == [True] * 3
    assert set(frame.query("fault == 'hang'")["end_ns"]) == {END_NS}


def test_only_the_length_of_a_fault_can_be_permanent():
    with pytest.raises(InputError, match="mtbf"):
        sim.NodeFailures(mtbf=None)


def test_stepped_run_fails_a_node_for_good():
    stepped = k8slab.Simulation(nodes(), web(), health=sim.Health()).start(900, progress=False).advance(100)
    stepped.actions.fail_node("a")
    assert_lasts_for_good(stepped.finish())


@pytest.mark.parametrize(
    "fault",
    [
        'kind = "list"\nevents = [{ at = "1m", node = "node-0" }]',
        'kind = "node"\nmtbf = "5m"\nrepair = "never"',
        'kind = "node"\nmtbf = "5m"\nrepair = inf',
    ],
)
def test_scenario_fails_a_node_for_good(tmp_path, fault):
    path = tmp_path / "scenario.toml"
    deployment = '[[deployment]]\nname = "web"\nrequests = { cpu = "1" }'
    path.write_text(f"until = 900\n[cluster]\nnodes = 3\n{deployment}\n[[fault]]\n{fault}\n", encoding="utf-8")
    assert_lasts_for_good(load_scenario(path).simulation.run(900, progress=False))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_nodes_that_join_a_zone_that_is_down_for_good_are_down_too():
    scaler = sim.ClusterAutoscaler(groups=[{"name": "g", "zone": "z", "instance_type": "general-16", "initial": 1}])
    outage = sim.ListedFailures(events=[{"at": 10, "label": "topology.kubernetes.io/zone", "value": "z"}])
    grow = sim.WorkloadUpdate("web", at=200, replicas=4)
    simulation = k8slab.Simulation(
        sim.cluster_of(scaler.groups), web(), autoscalers=[scaler], faults=[outage], updates=[grow]
    )
    run = simulation.run(900, progress=False)
    assert run.frames.faults["node"].nunique() == len(run.frames.nodes) > 1

"""A wrong value for a component is an InputError, and never a crash in the middle of a run."""

import inspect
import warnings
from contextlib import suppress
from importlib import import_module

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime import scenario
from k8slab.experiments.runtime.scenario_health import DETECTORS, FAULTS

CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=9)
FAILURE = sim.ListedFailures(events=[{"at": "1s", "node": "a"}])
VALUES = ["text", {"web": "text"}, {"web": {"key": 1}}, ["text"], [{"key": 1}], 5, sim.NodeFailures, [sim.NodeFailures]]


def simulate(**settings):
    run = k8slab.Simulation(**{"cluster": CLUSTER, "workload": WEB, **settings}).run("70s", progress=False)
    return run.metrics, run.frames.detectors


def scale(autoscaler):
    return simulate(autoscalers=[autoscaler])


def heal(**settings):
    return simulate(health=sim.Health(**settings), faults=[FAILURE])


# Each class, with its required arguments and a function that runs an instance briefly.
OWNERS = {
    k8slab.Simulation: ({"cluster": CLUSTER, "workload": WEB}, lambda made: made.run("70s", progress=False).metrics),
    sim.Health: ({}, lambda made: simulate(health=made, faults=[FAILURE])),
    sim.Probes: ({}, lambda made: heal(probes={"web": made})),
    sim.Probe: ({"kind": "liveness"}, lambda made: heal(probes={"web": {"liveness": made}})),
    sim.FixedTimeout: ({"timeout": 20}, lambda made: heal(detector=made)),
    sim.LeaseMonitor: ({"grace": 20, "period": 5}, lambda made: heal(detector=made)),
    sim.PhiAccrual: ({}, lambda made: heal(detector=made)),
    sim.Drain: ({"node": "b", "at": "5s"}, lambda made: heal(drains=[made])),
    sim.DisruptionBudget: (
        {"name": "web", "workload": "web", "max_unavailable": 1},
        lambda made: heal(budgets=[made], drains=[sim.Drain(node="b", at="5s")]),
    ),
    sim.Store: ({}, lambda made: simulate(store=made)),
    sim.HorizontalAutoscaler: ({"deployment": "web"}, scale),
    sim.ThresholdAutoscaler: ({"deployment": "web"}, scale),
    sim.VerticalAutoscaler: ({"deployment": "web"}, scale),
    sim.ClusterAutoscaler: ({"groups": [{"name": "group", "instance_type": "general-4"}]}, scale),
    sim.Karpenter: ({"node_pools": [{"name": "pool"}]}, scale),
    sim.Descheduler: ({}, scale),
    k8slab.RaftLab: ({}, lambda made: made.run(until="400ms")),
}


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("owner", OWNERS, ids=lambda owner: owner.__name__)
@pytest.mark.filterwarnings("ignore:An assumed CPU usage")
def test_any_value_of_any_argument_runs_or_is_an_input_error(owner):
    required, run = OWNERS[owner]
    run(owner(**required))
    crashes = {}
    for name in list(inspect.signature(owner.__init__).parameters)[1:]:
        for value in VALUES:
            try:
                with suppress(InputError), warnings.catch_warnings(action="ignore", category=InputWarning):
                    run(owner(**{**required, name: value}))
            except Exception as error:
                crashes[f"{name}={value!r}"] = repr(error)
    assert not crashes


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"health": "20s"}, "health: '20s'; expected a Health or a mapping"),
        ({"health": {"detecter": None}}, "did you mean 'detector'"),
        ({"store": 3}, "store: 3; expected a Store"),
        ({"store": sim.Store}, "expected a Store"),
        ({"store": {"losses": {"at": "1m", "duration": "1m"}}}, "expected a list of mappings"),
        ({"faults": [sim.NodeFailures]}, "the class NodeFailures; expected an instance"),
    ],
)
def test_simulation_refuses_a_wrong_component_at_once(settings, message):
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(CLUSTER, WEB, **settings)


def test_simulation_takes_the_tables_of_a_scenario():
    health = {"detector": {"kind": "timeout", "timeout": "20s"}}
    made = k8slab.Simulation(CLUSTER, WEB, health=health, store={"members": 5})
    assert made.health == sim.Health(detector=sim.FixedTimeout("20s"))
    assert made.store == sim.Store(members=5)


def test_every_class_that_a_scenario_builds_is_public():
    paths = [path.split(":") for path in (*scenario.AUTOSCALERS.values(), *FAULTS.values())]
    by_kind = [getattr(import_module(module), name) for module, name in paths]
    tables = scenario.WORKLOADS, scenario.ARRIVALS, scenario.DISTRIBUTIONS, DETECTORS
    by_kind += [kind for table in tables for kind in table.values()]
    readers = [import_module(f"{scenario.__name__}{suffix}") for suffix in ("", "_health", "_usage")]
    imported = [value for reader in readers for _, value in inspect.getmembers(reader, inspect.isclass)]
    from_tables = [
        kind for kind in imported if kind.__module__.startswith(("k8slab.simulation", "k8slab.domain.health"))
    ]
    public = {*sim.__all__, *k8slab.__all__}
    # These hold no setting. The kind of a probe is given as text.
    internal = {"Adoption", "Fault", "FaultTargets", "ProbeKind"}
    assert {kind.__name__ for kind in by_kind + from_tables} - public == internal

"""The public calls and hooks whose arrays reach a kernel refuse a damaged array, and name it.

The results of array plugins and of failure detectors raise PluginError, and have tests of their own.
"""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, analysis
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.ports import EVENT_TYPES
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.scheduling.placement_inputs import build_columns
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import DOWN, FaultTimes, fault_times

REQUESTS = [[1, 1, 1], [2, 1, 1]]
ALLOCATABLE = [[9, 9], [9, 9], [9, 9]]
NODES = Cluster.of(["a", "b"], ALLOCATABLE)
PODS = Workload.of(["p", "q"], REQUESTS)


def apply_events(**arrays):
    state = NODES.new_state()
    PODS.add_to(state)
    state.apply_events(event_types=[EVENT_TYPES.index("BOUND")] * 2, **arrays)


def simulate(draw, times=(0, 1)):
    hooks = SimpleNamespace(times=lambda until_ns, rng: times, draw=lambda count, rng: draw)
    k8slab.Simulation(NODES, sim.PodStream("s", PODS, hooks, hooks)).run("1s", progress=False)


def simulate_faults(start_ns=(10**9, 2 * 10**9), value=(0, 0), **columns):
    class Drawn(Fault):
        kind = "drawn"

        def draw(self, targets, until_ns, rng):
            return FaultTimes(start_ns=start_ns, value=value, source=None, **columns)

    return k8slab.Simulation(NODES, PODS, faults=[Drawn()]).run("5s", progress=False)


def simulate_usage(draw):
    class Drawn(sim.Usage):
        def draw(self, resource, count, rng):
            return draw

    k8slab.Simulation(NODES, sim.Deployment("web", {"cpu": "1m"}, replicas=2, usage=Drawn())).run(1, progress=False)


def custom_arrays(of_nodes=(1, 2), of_pods=(3, np.nan)):
    state = NODES.new_state()
    rows = PODS.add_to(state)
    state.set_node_arrays({"of_nodes": of_nodes})
    state.set_pod_arrays(rows, {"of_pods": of_pods})
    return state.node_columns().arrays | state.pod_columns(rows).arrays


# Each call, with valid values for its arrays.
CALLS = {
    "Cluster.of": (
        partial(Cluster.of, ["a", "b"], bound=PODS, nominated=PODS),
        {
            "allocatable": ALLOCATABLE,
            "unattributed": ALLOCATABLE,
            "states": [0, 1],
            "bound_node": [0, 1],
            "nominated_node": [0, 1],
        },
    ),
    "Workload.of": (
        partial(Workload.of, ["p", "q"]),
        {"requests": REQUESTS, "priority": [0, 1], "terminating": [0, 1], "started_ns": [0, 1], "arrival_ns": [0, 1]},
    ),
    "codes": (lambda labels: replace(NODES, labels={"k": Codes(labels, ("x", "y"))}), {"labels": [0, 1]}),
    "with_times": (PODS.with_times, {"arrival_ns": [0, 1], "duration_ns": [1, 1]}),
    "add_nodes": (
        lambda **arrays: k8slab.ClusterState().add_nodes(["a", "b"], **arrays),
        {"allocatable": ALLOCATABLE, "states": [0, 1]},
    ),
    "add_pods": (
        lambda **arrays: k8slab.ClusterState().add_pods(["p", "q"], **arrays),
        {"requests": REQUESTS, "priority": [0, 1]},
    ),
    "apply_events": (
        apply_events,
        {"at_ns": [0, 1], "pod_rows": [0, 1], "node_rows": [0, 1], "shared_devices": [-1, -1]},
    ),
    "schedule": (partial(k8slab.schedule, NODES, PODS), {"order": [0, 1], "departures": [1, -1]}),
    "place": (partial(k8slab.policy("best-fit").place, *build_columns(NODES, PODS)), {"departures": [1, -1]}),
    "Placement": (
        lambda **arrays: replace(k8slab.schedule(NODES, PODS), **arrays).utilization(),
        {"node_rows": [0, 1]},
    ),
    "utilization_over_time": (
        partial(analysis.utilization_over_time, start_ns=[0, 1], end_ns=[2, 3], edges_ns=[0, 5], group=["x", "y"]),
        {"requests": REQUESTS, "allocatable": ALLOCATABLE},
    ),
    "Distribution": (simulate, {"draw": [1, 2]}),
    "Usage": (simulate_usage, {"draw": [1, 2]}),
    "Fault": (simulate_faults, {"effect": [DOWN, DOWN], "node_row": [0, 1], "duration_ns": [10**9, 10**9]}),
}


def damaged(values, draw):
    """Yield copies of an array with a wrong shape, type or value."""
    array = np.array(values)
    for axis in range(array.ndim):
        yield array.repeat(draw.integers(2, 5), axis=axis)
    yield np.stack([array, array])
    yield array[:0]
    yield array + 1j
    if array.ndim == 2:
        yield array.T
    for value in np.nan, np.inf, 1e30, None, "text", 2**70:
        copy = array.astype(float if isinstance(value, float) else object)
        copy.flat[draw.integers(array.size)] = value
        yield copy


@pytest.mark.mostly_long
@pytest.mark.parametrize("name", CALLS)
def test_damaged_array_is_refused_by_name(name):
    call, arrays = CALLS[name]
    call(**arrays)
    draw = np.random.default_rng(0)
    for argument, values in arrays.items():
        for array in damaged(values, draw):
            with pytest.raises(InputError, match=argument):
                call(**arrays | {argument: array})


@pytest.mark.parametrize(
    ("name", "argument", "values"),
    [
        ("Cluster.of", "bound_node", [0, 2]),
        ("Cluster.of", "states", [0, 256]),
        ("Workload.of", "priority", [0, 2**31]),
        ("codes", "labels", [0, 2]),
        ("apply_events", "shared_devices", [-1, 0]),
        ("Placement", "node_rows", [0, 2]),
        ("Distribution", "draw", [1, -1]),
        ("Usage", "draw", [1, -1]),
        ("Fault", "node_row", [0, 2]),
        ("Fault", "effect", [0, 8]),
        ("Fault", "start_ns", [0, np.nan]),
        ("Fault", "value", [0]),
        ("Distribution", "times", [0, np.nan]),
        ("utilization_over_time", "requests", [[1, 1, 1], [-1, 1, 1]]),
        ("utilization_over_time", "start_ns", [0]),
        ("utilization_over_time", "start_ns", np.zeros((2, 2))),
        ("utilization_over_time", "end_ns", ["soon", "late"]),
        ("utilization_over_time", "edges_ns", [0, None]),
        ("utilization_over_time", "edges_ns", [-(2**62), 2**62]),
        ("utilization_over_time", "group", ["x"]),
        ("utilization_over_time", "group", Codes(np.array([0, 2]), ("x", "y"))),
    ],
)
def test_invalid_value_is_refused_by_name(name, argument, values):
    call, arrays = CALLS[name]
    with pytest.raises(InputError, match=argument):
        call(**arrays | {argument: values})


def test_timedeltas_keep_their_unit():
    assert PODS.with_times(np.array([0, 2], dtype="m8[s]")).arrival_ns.tolist() == [0, 2 * 10**9]


@pytest.mark.parametrize("name", ["of_nodes", "of_pods"])
def test_custom_arrays_of_a_state_have_one_value_per_row(name):
    np.testing.assert_equal(custom_arrays(of_nodes=[1]), {"of_nodes": [1, np.nan], "of_pods": [3, np.nan]})
    for values in [1, 2, 3], [[1, 2], [3, 4]]:
        with pytest.raises(InputError, match=name):
            custom_arrays(**{name: values})


def test_custom_arrays_of_a_state_accept_the_types_of_release_0_9():
    arrays = custom_arrays(of_nodes=np.array(["x", "y"]), of_pods=np.array([3, None]))
    np.testing.assert_equal(arrays, {"of_nodes": ["x", "y"], "of_pods": [3, np.nan]})
    with pytest.raises(InputError, match="of_pods"):
        custom_arrays(of_pods=["x", "y"])


@pytest.mark.long
def test_fault_with_a_fixed_row_affects_an_added_node_with_a_warning():
    def failures(choose):
        class Drawn(Fault):
            kind = "drawn"

            def draw(self, targets, until_ns, rng):
                rows = np.array(choose(list(targets.names)), dtype=int)
                return fault_times(np.full_like(rows, 300 * 10**9), DOWN, rows, np.full_like(rows, 10**9))

        scaler = sim.ClusterAutoscaler(groups=[{"name": "g", "instance_type": "general-16"}])
        simulation = k8slab.Simulation(NODES, sim.Deployment("web", {"cpu": 1}), autoscalers=[scaler], faults=[Drawn()])
        return len(simulation.run("9m", progress=False).frames.faults)

    assert failures(lambda names: [names.index("b")] if "b" in names else []) == 1
    with pytest.warns(InputWarning, match="affects each added node"):
        assert failures(lambda names: [1]) == 2


def test_dropped_fractions_are_reported():
    assert Workload.of(["p"], [[500.0, 1, 1]]).requests.tolist() == [[500, 1, 1]]
    with pytest.warns(InputWarning, match=r"fractions in requests, as in 0\.5"):
        assert Workload.of(["p"], [[0.5, 1, 1]]).requests.tolist() == [[0, 1, 1]]
    with pytest.warns(InputWarning, match="fractions in allocatable"):
        Cluster.of(["a"], [[1.5], [1], [1]])


class Ramp(sim.Load):
    def at(self, at_ns):
        return 10 * (at_ns / 10**9)


def test_autoscaler_follows_an_overridden_load():
    web = sim.Deployment("web", {"cpu": "100m"}, load=Ramp("1m"))
    scaler = sim.HorizontalAutoscaler("web", 1, 20, target=100)
    run = k8slab.Simulation(Cluster.synthetic(2), web, autoscalers=[scaler]).run("1m", progress=False)
    # The last sync has the scrape of 45 s, when the load is 450 mCPU.
    assert run.frames.scaling["proposed"].iloc[-1] == 5


def test_overridden_load_needs_valid_values_and_a_length():
    class Negative(sim.Load):
        def at(self, at_ns):
            return -at_ns

    def run(load, until):
        parts = [sim.Deployment("web", {"cpu": "1m"}, load=load), sim.Job("once", {"cpu": "1m"})]
        k8slab.Simulation(NODES, parts).run(until, progress=False)

    with pytest.raises(InputError, match=r"the result of Negative\.at"):
        run(Negative("1m"), 1)
    with pytest.raises(InputError, match=r"Ramp\.at is sampled before the run"):
        run(Ramp("1m"), "completion")


def test_one_value_applies_to_all_pods():
    simulate_usage([5])
    assert custom_arrays(of_pods=[3])["of_pods"].tolist() == [3, 3]

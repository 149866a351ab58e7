"""Fast-forwarding pods that use GPUs gives the journal and the device allocations of a step-by-step run."""

import numpy as np
import pytest

from k8slab import Cluster, ClusterState, Simulation, Workload
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import SLICING_LABEL, SLICINGS
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.infrastructure import VirtualClock
from k8slab.simulation.runtime.fast_forward import FastForwarder
from k8slab.state import EVENT_TYPES
from tests.support.gpus.gpu_checker import check_journal
from tests.support.simulation.traces import columns

REQUESTS = [0, 300, 600, 700, 1000, 2000]


def outcome(state):
    state.check()
    return columns(state), state.node_devices.used.tolist(), state.pod_devices.amounts.tolist()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("gpu_model", ["devices", "pooled"])
@pytest.mark.parametrize("seed", range(4))
def test_fast_forward_matches_stepped_run(seed, gpu_model, monkeypatch):
    cluster = Cluster.from_frame(Cluster.synthetic(4).to_frame().assign(gpu_milli=[2000, 4000, 1000, 0]))
    # A pending pod of high priority may preempt, which makes the kernel roll back its time step.
    shapes = Workload.synthetic(48).to_frame().assign(gpu_milli=REQUESTS * 8, priority=[0] * 43 + [seed % 2] * 5)
    # Fixed times make completions coincide with arrivals.
    arrivals = sim.Replay([20 * step for step in range(150)]) if seed < 2 else sim.Poisson("20s")
    lifetime = sim.Fixed("3m") if seed < 2 else sim.Exponential("3m")
    stream = sim.PodStream("batch", Workload.from_frame(shapes), arrivals, lifetime)
    simulation = Simulation(cluster, stream, seed=seed, gpu_model=gpu_model)
    fast = simulation.run("1h", progress=False)
    monkeypatch.setattr(FastForwarder, "fast_forward", lambda *_, **__: False)
    stepped = simulation.run("1h", progress=False)

    assert outcome(fast._world.state) == outcome(stepped._world.state)
    assert fast.metrics["pending_max"][0] > 0
    assert sum(use.attempts for use in fast.placement_paths if use.path == "fast-forward") > 75
    if gpu_model == "devices":
        check_journal(fast._world.state)


@pytest.mark.parametrize("slicing", [None, next(iter(SLICINGS))])
@pytest.mark.parametrize("seed", range(5))
def test_applied_events_allocate_devices_as_bind_does(seed, slicing):
    rng = np.random.default_rng(seed)
    requests = [[1, 1, 1, gpu] for gpu in rng.choice([*REQUESTS, 1500], 30)]
    states = [ClusterState(ResourceSchema.of(["gpu"]), clock=VirtualClock()) for _ in range(2)]
    for state in states:
        labels = {SLICING_LABEL: Codes.of([slicing, None])} if slicing else None
        state.add_nodes(["a", "b"], [[99, 99], [99, 99], [99, 99], [4000, 2000]], labels=labels)
        state.add_pods([f"p{number}" for number in range(30)], requests)
    stepped, batched = states
    events, running = [], []
    for pod in range(30):
        if running and rng.random() < 0.6:
            ending, node = running.pop(rng.integers(len(running)))
            stepped.finish([ending])
            events.append((EVENT_TYPES.index("FINISHED"), ending, node))
        running.append((pod, int(rng.integers(2))))
        stepped.bind([pod], running[-1][1], force=True)
        events.append((EVENT_TYPES.index("BOUND"), *running[-1]))
    event_types, pods, nodes = np.array(events).T.copy()
    batched.apply_events(
        np.full(len(events), batched.clock.now()), event_types.astype(np.int8), pods, nodes, force=True
    )
    assert outcome(batched) == outcome(stepped)

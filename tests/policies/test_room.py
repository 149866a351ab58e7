"""Checking batch answers and moves by room alone gives the results of the filters."""

from dataclasses import fields

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.pod_spec import Adjustment, HostPort, PodSpec
from k8slab.errors import PluginError
from k8slab.policies import room
from k8slab.policies.selection import specs
from tests.support.simulation.pod_actions import RandomActions

USERS = "k8slab.policies.batch_call", "k8slab.simulation.disruption.move_fit"


def random_run(seed):
    """Return what a batch function and a controller that moves pods have seen and caused."""
    random, calls = np.random.default_rng(seed), []
    taints = random.choice(["", "", "k=v:NoSchedule"], 5)
    cluster = k8slab.Cluster.from_frame({"node": [*"abcde"], "cpu": 4, "memory": "16Gi", "taints": taints})
    table = {
        "pod": [f"p{row}" for row in range(30)],
        "cpu_milli": random.integers(1, 6, 30) * 400,
        "memory": "2Gi",
        "tolerations": random.choice(["", "k=v:NoSchedule"], 30),
        "arrival_s": random.integers(0, 30, 30) * 10,
        "duration_s": random.integers(50, 400, 30),
    }

    @k8slab.batch_policy
    def first_fit(nodes, pods, feasible):
        calls.append((nodes.time_s, nodes.free.tolist(), nodes.pods.name.tolist(), feasible.tolist()))
        free, answer = nodes.free.copy(), {}
        for pod, request in enumerate(pods.request):
            # Every third seed ends with a wrong answer.
            fits = feasible[pod] & (free >= request).all(axis=1) | (seed % 3 == 2 and nodes.time_s > 200)
            if fits.any():
                answer[pod] = int(fits.argmax())
                free[answer[pod]] -= request
        return answer

    faults = [sim.ListedFailures(events=[{"at": "100s", "node": "b"}])]
    simulation = k8slab.Simulation(
        cluster, k8slab.Workload.from_frame(table), policy=first_fit, controllers=[RandomActions()], faults=faults
    )
    try:
        frames = simulation.run("6m", progress=False).frames
    except PluginError as error:
        return calls, str(error)
    return calls, frames.events.to_csv(), frames.pod_intervals.to_csv()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.* failed after being killed or evicted")
def test_batch_answers_and_moves_equal_those_under_all_filters(monkeypatch):
    verdicts = {module: [] for module in USERS}
    for module, seen in verdicts.items():
        monkeypatch.setattr(
            f"{module}.all_fit", lambda *given, seen=seen: seen.append(room.all_fit(*given)) or seen[-1]
        )
    found = list(map(random_run, range(9)))
    assert all(set(seen) == {True, False} for seen in verdicts.values())
    assert any("batch policy 'first_fit' at" in outcome[1] for outcome in found)
    for module, seen in verdicts.items():
        seen.clear()
        monkeypatch.setattr(f"{module}.needs_only_room", lambda *given: False)
    assert list(map(random_run, range(9))) == found
    assert not any(verdicts.values())


@pytest.mark.parametrize(
    ("spec", "constrains"),
    [
        (PodSpec(images=("web:1",), limits=(("cpu", 1),), may_preempt=False), False),
        (PodSpec(adjustments=(Adjustment("cpu", nonzero=100),)), False),
        (PodSpec(adjustments=(Adjustment("cpu", held=100),)), True),
        (PodSpec(node_required=()), True),  # It selects no node.
        (PodSpec(ports=(HostPort(port=80),)), True),
        (PodSpec(node_features=("feature",)), True),
    ],
)
def test_only_a_field_that_a_filter_may_read_constrains(spec, constrains):
    assert specs.SpecTable((PodSpec(), spec)).constrains is constrains


def test_every_field_is_checked_unless_it_is_listed():
    names = {item.name for item in fields(PodSpec)}
    assert names - set(specs._FILTERED) == specs._UNFILTERED


def test_nodes_of_a_view_equal_their_lookups():
    class Comparing:
        period = "1m"

        def reconcile(self, cluster, actions):
            self.cordoned = [node.cordoned for node in cluster.nodes()]
            assert cluster.nodes() == [cluster.node(name) for name in "abc"]
            actions.cordon("b")

    table = {
        "node": [*"abc"],
        "cpu": 4,
        "memory": "16Gi",
        "label:tier": ["x", None, "y"],
        "taints": ["", "", "k:NoSchedule"],
    }
    pods = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})
    run = k8slab.Simulation(k8slab.Cluster.from_frame(table), pods, controllers=[Comparing()]).run("150s")
    assert run.controllers["Comparing"].cordoned == [False, True, False]

"""Replaying a placement restores the state at each arrival, even if pods have left since."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import k8slab
from k8slab import Cluster, Workload
from k8slab.analysis.scheduling.replay import PlacementReplay
from k8slab.experiments.scheduling.placement import Placement
from k8slab.policies import gpu_policy_names, policy
from tests.support.gpus.gpu_cases import CASES
from tests.support.gpus.gpu_inputs import cluster_of as gpu_cluster_of
from tests.support.gpus.gpu_inputs import workload_of as gpu_workload_of
from tests.support.scheduling.departures import departures
from tests.support.scheduling.scenarios import KINDS, Object, policy_of, rarely, sequences, workload_of
from tests.support.scheduling.snapshots import snapshot_contents
from tests.support.strategies import examples

# A generated profile may ignore a resource.
pytestmark = pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")


@st.composite
def placements_with_churn(draw: st.DrawFn) -> Placement:
    """Draw a placement with departures, preemption and nominated pods."""
    scenario = draw(sequences())
    names = [node["metadata"]["name"] for node in scenario["nodes"]["items"]]
    pending: list[Object] = scenario["pending"]["items"]
    for pod in pending:
        promised = draw(rarely(st.sampled_from(names), None))
        pod["status"] = {"nominatedNodeName": promised} if promised else {}
    given_pods = {**scenario, "pods": {"items": [*scenario["pods"]["items"], *pending]}}
    items = [{"kind": kind, **item} for key, kind in KINDS.items() for item in given_pods[key]["items"]]
    cluster = Cluster.from_kubernetes({"kind": "List", "items": items})
    leave = draw(departures(len(pending)))
    return k8slab.schedule(cluster, workload_of(scenario), policy_of(scenario), departures=leave)


@pytest.mark.long
@settings(max_examples=examples(20))
@given(placements_with_churn())
def test_replay_reproduces_every_decision(placement: Placement) -> None:
    for row in range(len(placement)):
        placement.explain(row)  # raises if the replay chooses another node


@pytest.mark.long
@settings(max_examples=examples(20))
@given(placements_with_churn())
def test_direct_snapshot_matches_incremental_replay(placement: Placement) -> None:
    retrace = PlacementReplay(placement, placement._initial_snapshot(placement.policy))
    for number in range(len(placement) + 1):
        there, at_once = retrace.before(number), placement.snapshot(number)
        assert snapshot_contents(there) == snapshot_contents(at_once)
        assert there.allowed == at_once.allowed


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("name", gpu_policy_names())
@settings(max_examples=examples(10))
@given(case=CASES.filter(lambda case: len(case[1][1])), preempts=st.booleans(), data=st.data())
def test_replayed_gpu_assignments_match_the_run(name: str, case, preempts: bool, data: st.DataObject) -> None:
    rows, (shapes, pods, _) = case
    work = gpu_workload_of(shapes, pods)
    ranks = data.draw(st.lists(st.sampled_from([0, 0, 5]), min_size=len(pods), max_size=len(pods)))
    ranked = Workload.from_frame(work.to_frame().assign(priority=ranks))
    rule = policy("kube-default").post_filter if preempts else None
    leave = data.draw(departures(len(pods)))
    placement = k8slab.schedule(
        gpu_cluster_of(rows), ranked, policy(name).with_post_filter(rule), departures=leave, seed=3
    )
    table = placement.snapshot().devices
    held = [table.held(row, node).tolist() for row, node in enumerate(placement.node_rows.tolist())]
    assert held == placement.devices.tolist()
    for row in range(len(placement)):
        placement.explain(row)


# -- Worked examples -----------------------------------------------------------------


@pytest.mark.long
def test_departure_frees_only_its_own_gpu_share() -> None:
    """p-0 and p-2 share a GPU, and p-1 has the other. After p-0 leaves, neither is entirely free for p-3."""
    cluster = gpu_cluster_of([(64_000, 9, 2, 0)])
    work = gpu_workload_of([(0, 600, 1, ""), (0, 300, 1, ""), (0, 1000, 1, "")], [(0, 0), (0, 0), (1, 0), (2, 0)])
    placement = k8slab.schedule(cluster, work, "fgd-best-fit", departures=[3, -1, -1, -1])
    assert placement.devices.tolist() == [[600, 0], [0, 600], [300, 0], [0, 0]]
    full = "0/1 nodes are available: 1 Insufficient free GPU devices."
    assert placement.unschedulable()["message"].tolist() == [full]
    assert placement.explain("p-3").message == full


def test_departed_nominated_pod_reserves_no_capacity() -> None:
    def pod(name: str, **status: str) -> Object:
        container = {"name": "c", "resources": {"requests": {"cpu": "1"}}}
        return {"kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [container]}, "status": status}

    node = {
        "kind": "Node",
        "metadata": {"name": "n"},
        "status": {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "9"}},
    }
    items = {"kind": "List", "items": [node, pod("x", nominatedNodeName="n"), pod("y")]}
    placement = k8slab.schedule(Cluster.from_kubernetes(items), Workload.from_kubernetes(items), departures=[1, -1])
    assert placement.explain("default/y").chosen == "n"
    assert np.array_equal(placement.node_rows, [0, 0])


@pytest.mark.parametrize("name", ["best-fit", "fgd"])
def test_recorded_devices_give_the_snapshot_of_choosing_them_again(name):
    cluster, workload = k8slab.datasets.openb()
    placement = k8slab.schedule(cluster, workload.take(np.arange(60)), name, path="stepwise")
    assert np.count_nonzero(placement.devices) > 8
    for before in (5, 30, 60):
        recorded, chosen_again = placement.snapshot(before), placement.snapshot(before, placement.policy)
        assert snapshot_contents(recorded) == snapshot_contents(chosen_again)
        np.testing.assert_array_equal(recorded.devices.free, chosen_again.devices.free)

"""kube-default: the scan matches the stepwise path and the reference scheduler, including preemption."""

import copy
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab import policies
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import Decisions, Policy
from k8slab.policies.engine import dispatch, scan
from tests.reference.kube.scenario import expectation
from tests.support.scheduling.constrained_pods import APART, EVEN, KUBE, SEEDS, TIES, inputs_of, node, placed, pod
from tests.support.scheduling.scenarios import cluster_of, policy_of, sequences, workload_of
from tests.support.strategies import examples


def scanned(policy: Policy, nodes: NodeColumns, pods: PodColumns, **options: Any) -> Decisions:
    """Place by scan, assert that the stepwise path agrees, and return the decisions."""
    fast, slow = (placed(policy, nodes, pods, path, **options) for path in ("scan", "stepwise"))
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions
    return fast


# -- random clusters -----------------------------------------------------------------


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(25))
@given(sequences())
def test_scan_matches_reference_scheduler(scenario):
    policy = replace(policy_of(scenario), post_filter=None)
    steps = expectation(scenario)["steps"]
    chosen = [int(step["chosen"][1:]) if "chosen" in step else -1 for step in steps]
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    assert placed(policy, *inputs, "scan", ties="lowest").node_rows.tolist() == chosen


@pytest.mark.long
@settings(max_examples=examples(25))
@given(sequences(), SEEDS, TIES)
def test_scan_matches_stepwise_with_preemption(scenario, seed, ties):
    scanned(policy_of(scenario), *build_columns(cluster_of(scenario), workload_of(scenario)), seed=seed, ties=ties)


@pytest.mark.long
@settings(max_examples=examples(15))
@given(sequences(), st.data())
def test_scan_matches_stepwise_with_removed_nodes_and_gated_pods(scenario, data):
    for waiting in scenario["pending"]["items"]:
        if data.draw(st.integers(0, 3)) == 0:
            waiting["spec"]["schedulingGates"] = [{"name": "quota"}]
    nodes, pods = build_columns(cluster_of(scenario), workload_of(scenario))
    alive = np.array(data.draw(st.lists(st.booleans(), min_size=len(nodes), max_size=len(nodes))))
    decisions = scanned(policy_of(scenario), replace(nodes, alive=alive), pods)
    for index, row in enumerate(decisions.node_rows.tolist()):
        assert row < 0 or (alive[row] and not pods.spec(index).gates)


@pytest.mark.long
@settings(max_examples=examples(15))
@given(sequences(), st.sampled_from(policies.policy_names()))
def test_scan_matches_stepwise_for_every_builtin_policy(scenario, name):
    scanned(policies.policy(name), *build_columns(cluster_of(scenario), workload_of(scenario)))


@pytest.mark.long
@settings(max_examples=examples(10))
@given(sequences())
def test_chunked_static_tables_give_same_placement(scenario):
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    whole = placed(policy_of(scenario), *inputs, "scan")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scan, "STATIC_TABLE_BYTES", 1)
        parts = placed(policy_of(scenario), *inputs, "scan")
    assert parts.node_rows.tolist() == whole.node_rows.tolist()
    assert parts.evictions == whole.evictions


# -- examples ------------------------------------------------------------------------


def test_host_anti_affinity_allows_one_pod_per_node() -> None:
    nodes = [node(f"n{i}") for i in range(3)]
    inputs = inputs_of(nodes, *[pod(f"p{i}", affinity=APART) for i in range(4)])
    assert scanned(KUBE, *inputs).node_rows.tolist() == [0, 1, 2, -1]


def test_zones_fill_evenly() -> None:
    nodes = [node("n0", "a", cpu="64"), node("n1", "a", cpu="64"), node("n2", "b")]
    inputs = inputs_of(nodes, *[pod(f"p{i}", topologySpreadConstraints=EVEN) for i in range(10)])
    rows = scanned(KUBE, *inputs).node_rows
    # The small zone takes four pods; the large one may be one ahead.
    assert [(rows == 2).sum(), (rows < 0).sum()] == [4, 1]


def test_min_domains_treats_missing_domain_as_empty() -> None:
    nodes = [node("n0", "a"), node("n1", "b")]
    three = [{**EVEN[0], "minDomains": 3}]
    inputs = inputs_of(nodes, *[pod(f"p{i}", topologySpreadConstraints=three) for i in range(3)])
    assert scanned(KUBE, *inputs).node_rows.tolist() == [0, 1, -1]


def test_successive_preemptions_see_earlier_placements() -> None:
    nodes = [node("n0"), node("n1"), pod("old", "n0", cpu="4"), pod("older", "n1", cpu="3")]
    waiting = (
        pod("small"),  # n1 is full now
        pod("first", cpu="4", priority=10),  # preempts "old"
        pod("late"),  # nothing is free, and no pod has a lower priority
        pod("second", cpu="4", priority=10),  # preempts "older" and "small"
        pod("third", cpu="4", priority=10),
    )
    decisions = scanned(KUBE, *inputs_of(nodes, *waiting))
    assert decisions.node_rows.tolist() == [-1, 0, -1, 1, -1]
    assert [(e.row, e.bound, e.node_row, e.by) for e in decisions.evictions] == [
        (0, True, 0, 1),
        (1, True, 1, 3),
        (0, False, 1, 3),
    ]


@pytest.mark.long
def test_tree_is_updated_after_preemption() -> None:
    nodes = [node("n0"), node("n1"), pod("old", "n0", cpu="4"), pod("older", "n1", cpu="3")]
    waiting = (pod("small"), pod("first", cpu="4", priority=10), pod("late"), pod("next", priority=10), pod("last"))
    inputs = inputs_of(nodes, *waiting)
    decisions = placed(KUBE, *inputs, "tree")
    assert decisions.node_rows.tolist() == [-1, 0, -1, 1, -1]
    assert decisions.evictions == placed(KUBE, *inputs, "stepwise").evictions
    assert len(decisions.evictions) == 2


def test_preemption_policy_never_leaves_pod_unschedulable() -> None:
    nodes = [node("n0"), pod("old", "n0", cpu="4")]
    inputs = inputs_of(nodes, pod("meek", priority=10, preemptionPolicy="Never"), pod("p", priority=10))
    assert scanned(KUBE, *inputs).node_rows.tolist() == [-1, 0]


# -- path selection ------------------------------------------------------------------


@pytest.mark.long
def test_fastest_supported_path_is_chosen(monkeypatch) -> None:
    monkeypatch.setattr(dispatch, "SMALL_PODS", -1)
    nodes, plain = [node(f"n{i}") for i in range(3)], pod("p")
    assert KUBE.place(*inputs_of(nodes, plain)).path == "tree"
    assert KUBE.place(*inputs_of(nodes, pod("p", affinity=APART))).path == "scan"
    bound = pod("old", "n0", priority=-1)
    assert KUBE.place(*inputs_of([*nodes, bound], plain)).path == "tree"
    promised = {**pod("q"), "status": {"nominatedNodeName": "n0"}}
    assert KUBE.place(*inputs_of([*nodes, promised], plain)).path == "stepwise"


def pod_without_requests() -> dict[str, Any]:
    made = copy.deepcopy(pod("p"))
    made["spec"]["containers"][0]["resources"] = {}
    return made


@pytest.mark.parametrize(
    ("waiting", "reason"),
    [
        (pod("p", affinity=APART), "filter 'InterPodAffinity' depends on other pods"),
        (pod("p", topologySpreadConstraints=EVEN), "filter 'PodTopologySpread' depends on other pods"),
        (pod_without_requests(), "a pod is charged or scored with amounts other than its requests"),
    ],
)
def test_unsupported_tree_path_reports_reason(waiting: dict[str, Any], reason: str) -> None:
    inputs = inputs_of([node("n0"), pod("old", "n0")], waiting)
    others = "Use path='groups', path='scan' or path='stepwise'"
    with pytest.raises(InputError, match=f"cannot use path 'tree': {reason}. {others}"):
        KUBE.place(*inputs, path="tree")


def test_unsupported_scan_path_reports_reason() -> None:
    promised = {**pod("q"), "status": {"nominatedNodeName": "n0"}}
    inputs = inputs_of([node("n0"), promised], pod("p"))
    with pytest.raises(InputError, match=r"path 'scan': a pending pod has a nominated node\. Use path='stepwise'"):
        KUBE.place(*inputs, path="scan")

"""kube-default with all its plug-ins: scan = stepwise = the slow twin, for whole sequences, with preemption too."""

from __future__ import annotations

import copy
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab import policies
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import Decisions, Policy
from k8slab.policies.engine import dispatch, scan
from tests.reference.kube.scenario import expectation
from tests.support.constrained_pods import APART, EVEN, KUBE, SEEDS, TIES, inputs_of, node, placed, pod
from tests.support.scenarios import cluster_of, policy_of, sequences, workload_of
from tests.support.strategies import examples


def scanned(policy: Policy, nodes: NodeColumns, pods: PodColumns, **options: Any) -> Decisions:
    """What the scan decides, which is what numpy decides."""
    fast, slow = (placed(policy, nodes, pods, path, **options) for path in ("scan", "stepwise"))
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions
    return fast


# -- random clusters -----------------------------------------------------------------


@settings(max_examples=examples(25))
@given(sequences())
def test_the_scan_decides_as_the_twin(scenario):
    policy = replace(policy_of(scenario), post_filter=None)
    steps = expectation(scenario)["steps"]
    chosen = [int(step["chosen"][1:]) if "chosen" in step else -1 for step in steps]
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    assert placed(policy, *inputs, "scan", ties="lowest").node_rows.tolist() == chosen


@settings(max_examples=examples(25))
@given(sequences(), SEEDS, TIES)
def test_the_scan_decides_as_stepwise_and_evicts_the_same(scenario, seed, ties):
    scanned(policy_of(scenario), *build_columns(cluster_of(scenario), workload_of(scenario)), seed=seed, ties=ties)


@settings(max_examples=examples(15))
@given(sequences(), st.data())
def test_removed_nodes_and_gated_pods_decide_alike(scenario, data):
    for waiting in scenario["pending"]["items"]:
        if data.draw(st.integers(0, 3)) == 0:
            waiting["spec"]["schedulingGates"] = [{"name": "quota"}]
    nodes, pods = build_columns(cluster_of(scenario), workload_of(scenario))
    alive = np.array(data.draw(st.lists(st.booleans(), min_size=len(nodes), max_size=len(nodes))))
    decisions = scanned(policy_of(scenario), replace(nodes, alive=alive), pods)
    for index, row in enumerate(decisions.node_rows.tolist()):
        assert row < 0 or (alive[row] and not pods.spec(index).gates)


@settings(max_examples=examples(15))
@given(sequences(), st.sampled_from(policies.policy_names()))
def test_every_shipped_policy_heeds_other_pods_by_the_scan(scenario, name):
    scanned(policies.policy(name), *build_columns(cluster_of(scenario), workload_of(scenario)))


@settings(max_examples=examples(10))
@given(sequences())
def test_tables_that_do_not_fit_in_memory_together_are_made_one_after_another(scenario):
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    whole = placed(policy_of(scenario), *inputs, "scan")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scan, "STATIC_TABLE_BYTES", 1)
        parts = placed(policy_of(scenario), *inputs, "scan")
    assert parts.node_rows.tolist() == whole.node_rows.tolist()
    assert parts.evictions == whole.evictions


# -- by hand -------------------------------------------------------------------------


def test_one_pod_a_host_and_then_none() -> None:
    nodes = [node(f"n{i}") for i in range(3)]
    inputs = inputs_of(nodes, *[pod(f"p{i}", affinity=APART) for i in range(4)])
    assert scanned(KUBE, *inputs).node_rows.tolist() == [0, 1, 2, -1]


def test_zones_fill_evenly() -> None:
    nodes = [node("n0", "a", cpu="64"), node("n1", "a", cpu="64"), node("n2", "b")]
    inputs = inputs_of(nodes, *[pod(f"p{i}", topologySpreadConstraints=EVEN) for i in range(10)])
    rows = scanned(KUBE, *inputs).node_rows
    # The small zone takes four pods; the large one may be one ahead.
    assert [(rows == 2).sum(), (rows < 0).sum()] == [4, 1]


def test_too_few_domains_count_an_empty_one() -> None:
    nodes = [node("n0", "a"), node("n1", "b")]
    three = [{**EVEN[0], "minDomains": 3}]
    inputs = inputs_of(nodes, *[pod(f"p{i}", topologySpreadConstraints=three) for i in range(3)])
    assert scanned(KUBE, *inputs).node_rows.tolist() == [0, 1, -1]


def test_pods_make_room_one_after_another_and_what_came_between_is_known() -> None:
    nodes = [node("n0"), node("n1"), pod("old", "n0", cpu="4"), pod("older", "n1", cpu="3")]
    waiting = (
        pod("small"),  # n1 is full now
        pod("first", cpu="4", priority=10),  # "old" goes
        pod("late"),  # nothing is free, and nobody matters less
        pod("second", cpu="4", priority=10),  # "older" and "small" go
        pod("third", cpu="4", priority=10),
    )
    decisions = scanned(KUBE, *inputs_of(nodes, *waiting))
    assert decisions.node_rows.tolist() == [-1, 0, -1, 1, -1]
    assert [(e.row, e.bound, e.node_row, e.by) for e in decisions.evictions] == [
        (0, True, 0, 1), (1, True, 1, 3), (0, False, 1, 3)]  # fmt: skip


def test_the_tree_knows_who_made_room() -> None:
    nodes = [node("n0"), node("n1"), pod("old", "n0", cpu="4"), pod("older", "n1", cpu="3")]
    waiting = (pod("small"), pod("first", cpu="4", priority=10), pod("late"), pod("next", priority=10), pod("last"))
    inputs = inputs_of(nodes, *waiting)
    decisions = placed(KUBE, *inputs, "tree")
    assert decisions.node_rows.tolist() == [-1, 0, -1, 1, -1]
    assert decisions.evictions == placed(KUBE, *inputs, "stepwise").evictions
    assert len(decisions.evictions) == 2


def test_a_pod_that_never_preempts_stays_out() -> None:
    nodes = [node("n0"), pod("old", "n0", cpu="4")]
    inputs = inputs_of(nodes, pod("meek", priority=10, preemptionPolicy="Never"), pod("p", priority=10))
    assert scanned(KUBE, *inputs).node_rows.tolist() == [-1, 0]


# -- which path ----------------------------------------------------------------------


def test_the_fastest_path_that_heeds_all_is_taken(monkeypatch) -> None:
    monkeypatch.setattr(dispatch, "SMALL_PODS", -1)
    nodes, plain = [node(f"n{i}") for i in range(3)], pod("p")
    assert KUBE.place(*inputs_of(nodes, plain)).path == "tree"
    assert KUBE.place(*inputs_of(nodes, pod("p", affinity=APART))).path == "scan"
    bound = pod("old", "n0", priority=-1)
    assert KUBE.place(*inputs_of([*nodes, bound], plain)).path == "tree"
    promised = {**pod("q"), "status": {"nominatedNodeName": "n0"}}
    assert KUBE.place(*inputs_of([*nodes, promised], plain)).path == "stepwise"


def nothing_asked() -> dict[str, Any]:
    made = copy.deepcopy(pod("p"))
    made["spec"]["containers"][0]["resources"] = {}
    return made


@pytest.mark.parametrize(
    ("waiting", "reason"),
    [
        (pod("p", affinity=APART), "filter 'InterPodAffinity' depends on other pods"),
        (pod("p", topologySpreadConstraints=EVEN), "filter 'PodTopologySpread' depends on other pods"),
        (nothing_asked(), "a pod is charged or scored with amounts other than its requests"),
    ],
)
def test_why_there_is_no_tree_is_told(waiting: dict[str, Any], reason: str) -> None:
    inputs = inputs_of([node("n0"), pod("old", "n0")], waiting)
    others = "Use path='groups', path='scan' or path='stepwise'"
    with pytest.raises(InputError, match=f"cannot use path 'tree': {reason}. {others}"):
        KUBE.place(*inputs, path="tree")


def test_why_there_is_no_compiled_path_is_told() -> None:
    promised = {**pod("q"), "status": {"nominatedNodeName": "n0"}}
    inputs = inputs_of([node("n0"), promised], pod("p"))
    with pytest.raises(InputError, match="path 'scan': a pending pod has a nominated node. Use path='stepwise'"):
        KUBE.place(*inputs, path="scan")

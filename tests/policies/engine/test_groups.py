"""The groups path matches the scan, the stepwise path and the reference scheduler."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import Phase, given, settings
from hypothesis import seed as begun_at
from hypothesis import strategies as st

from k8slab import Cluster, Workload, label, policies, score_plugin
from k8slab.domain.cluster.columns import Names, NodeColumns, PodColumns
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.kernels.scheduling import group_placement
from k8slab.policies import Policy
from k8slab.policies.engine import dispatch, grouping, groups, scan
from k8slab.policies.profile import policy_from_configuration
from tests.reference.kube.scenario import expectation
from tests.support.scheduling.constrained_pods import APART, APP, EVEN, KUBE, inputs_of, node, placed, pod
from tests.support.scheduling.group_mutants import MUTANTS, Mutant, load_mutant
from tests.support.scheduling.scenarios import (
    HOSTNAME,
    PREFERRED,
    REQUIRED,
    ZONE,
    cluster_of,
    policy_of,
    sequences,
    workload_of,
)
from tests.support.strategies import examples

SEEDS = st.integers(0, 2**63 - 1)
TIES = st.sampled_from(["lowest", "random"])
# No topology key forms groups, the default fraction, or every key forms groups.
PARTS = st.sampled_from([0.0, grouping.MAX_GROUP_FRACTION, 2.0])


def grouped(policy: Policy, nodes: NodeColumns, pods: PodColumns, part: float = 1 / 8, **options: Any) -> list[int]:
    """Place by groups with one forest and with several, assert that the scan agrees, and return the node rows."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(grouping, "MAX_GROUP_FRACTION", part)
        fast = placed(policy, nodes, pods, "groups", **options)
        patch.setattr(groups, "_MIN_SPAN", len(pods) // 3 + 1)
        patch.setattr(groups, "_REBUILD_CLASSES", -2 * len(pods))
        in_spans = placed(policy, nodes, pods, "groups", **options)
    slow = placed(policy, nodes, pods, "scan", **options)
    assert fast.node_rows.tolist() == in_spans.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == in_spans.evictions == slow.evictions
    rows: list[int] = fast.node_rows.tolist()
    return rows


def repeated(scenario: Any, times: int) -> tuple[NodeColumns, PodColumns]:
    """Return a scenario's inputs with the pending pods repeated, so that cells fill, split and empty."""
    workload = workload_of(scenario)
    rows = np.tile(np.arange(len(workload)), times)
    many = replace(workload.take(rows), names=Names(prefix="q", count=len(rows)))
    return build_columns(cluster_of(scenario), many)


# Constraints between pods of one app.
NEAR = {"podAffinity": {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": APP}]}}
PREFER_NEAR = {
    "podAffinity": {PREFERRED: [{"weight": 9, "podAffinityTerm": {"topologyKey": HOSTNAME, "labelSelector": APP}}]}
}
UNMATCHED_TERM = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "nobody"}}}
INDIFFERENT = {"podAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": UNMATCHED_TERM}]}}
BY_HOST = [{**EVEN[0], "topologyKey": HOSTNAME}]
SOFT_BY_HOST = [{**BY_HOST[0], "whenUnsatisfiable": "ScheduleAnyway"}]
POD_SPECS = [
    {},
    {"affinity": APART},
    {"affinity": NEAR},
    {"affinity": PREFER_NEAR},
    {"affinity": INDIFFERENT},
    {"topologySpreadConstraints": EVEN},
    {"topologySpreadConstraints": BY_HOST},
    {"topologySpreadConstraints": SOFT_BY_HOST},
    {"topologySpreadConstraints": [*EVEN, *SOFT_BY_HOST], "affinity": PREFER_NEAR},
    {"topologySpreadConstraints": [*SOFT_BY_HOST, {**EVEN[0], "whenUnsatisfiable": "ScheduleAnyway"}]},
]


@st.composite
def single_app_inputs(draw: st.DrawFn) -> tuple[NodeColumns, PodColumns]:
    """Draw nodes and many pods of one app, with up to three distinct specs.

    Thirty nodes give trees of more than one level.
    """
    count = draw(st.sampled_from([2, 3, 5, 9, 30, 30]))
    sizes = draw(st.lists(st.sampled_from(["300m", "1", "4"]), min_size=count, max_size=count))
    existing = [node(f"n{i}", "abc"[i * 2 % 3], cpu=size) for i, size in enumerate(sizes)]
    specs = draw(st.lists(st.sampled_from(POD_SPECS), min_size=1, max_size=3))
    turns = draw(st.lists(st.integers(0, len(specs) - 1), min_size=4, max_size=24))
    port = draw(st.sampled_from([0, 0, 80]))
    waiting = [pod(f"p{i}", cpu="100m", **specs[turn]) for i, turn in enumerate(turns)]
    for item in waiting[::2] if port else ():
        item["spec"]["containers"][0]["ports"] = [{"containerPort": port, "hostPort": port}]
    return inputs_of(existing, *waiting)


# -- random clusters -----------------------------------------------------------------


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(25))
@given(single_app_inputs(), SEEDS, TIES, PARTS)
def test_groups_match_scan_for_single_app(inputs, seed, ties, part):
    grouped(KUBE, *inputs, part, seed=seed, ties=ties)


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(500), deadline=None)
@given(sequences(), SEEDS, TIES, PARTS, st.integers(1, 6))
def test_groups_match_scan_with_preemption(scenario, seed, ties, part, times):
    grouped(policy_of(scenario), *repeated(scenario, times), part, seed=seed, ties=ties)


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(15))
@given(sequences(), PARTS)
def test_groups_match_reference_scheduler(scenario, part):
    policy = replace(policy_of(scenario), post_filter=None)
    steps = expectation(scenario)["steps"]
    chosen = [int(step["chosen"][1:]) if "chosen" in step else -1 for step in steps]
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    assert grouped(policy, *inputs, part, ties="lowest") == chosen


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(sequences(), SEEDS, TIES, PARTS)
def test_groups_match_stepwise(scenario, seed, ties, part):
    policy, inputs = policy_of(scenario), repeated(scenario, 2)
    stepwise = placed(policy, *inputs, "stepwise", seed=seed, ties=ties)
    assert grouped(policy, *inputs, part, seed=seed, ties=ties) == stepwise.node_rows.tolist()


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(sequences(), PARTS, st.data())
def test_groups_match_scan_with_removed_nodes_and_gated_pods(scenario, part, data):
    for item in scenario["pending"]["items"]:
        if data.draw(st.integers(0, 3)) == 0:
            item["spec"]["schedulingGates"] = [{"name": "quota"}]
    nodes, pods = repeated(scenario, 2)
    alive = np.array(data.draw(st.lists(st.booleans(), min_size=len(nodes), max_size=len(nodes))))
    for index, row in enumerate(grouped(policy_of(scenario), replace(nodes, alive=alive), pods, part)):
        assert row < 0 or (alive[row] and not pods.spec(index).gates)


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(sequences(), PARTS, st.sampled_from(["kube-default", "most-allocated", "best-fit", "balanced"]))
def test_groups_match_scan_for_other_policies(scenario, part, name):
    known = name if name in policies.policy_names() else "kube-default"
    grouped(policies.policy(known), *repeated(scenario, 2), part)


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(sequences(), PARTS, st.integers(-9, 700), st.integers(-9, 9))
def test_groups_match_scan_with_user_score(scenario, part, here, existing):
    @score_plugin(inside=label(ZONE) == "a")
    def taste(inside: Any, score: Any) -> None:
        score[:] = np.where(inside, here, existing)

    grouped(policy_of(scenario).with_score(taste), *repeated(scenario, 2), part)


# -- mutation tests -------------------------------------------------------------------


def run_properties_on(place_by_groups, examples: int) -> None:
    """Run the first two properties above with another implementation of `place_by_groups`."""

    @settings(max_examples=examples, derandomize=True, database=None, deadline=None, phases=[Phase.generate])
    @given(sequences(), SEEDS, TIES, PARTS, st.integers(1, 4))
    def anywhere(scenario, seed, ties, part, times):
        grouped(policy_of(scenario), *repeated(scenario, times), part, seed=seed, ties=ties)

    @settings(max_examples=examples, derandomize=True, database=None, deadline=None, phases=[Phase.generate])
    @given(single_app_inputs(), SEEDS, TIES, PARTS)
    def crowded(inputs, seed, ties, part):
        grouped(KUBE, *inputs, part, seed=seed, ties=ties)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(group_placement, "place_by_groups", place_by_groups)
        # Examples depend on the Hypothesis version, and one seed in fourteen missed a mutant.
        # Seed 1 is first because it catches the mutants soonest. None is the seed that `derandomize` chooses.
        for start in (1, None, 2):
            begun_at(start)(crowded)()
        anywhere()


@pytest.mark.long
@pytest.mark.compiled
def test_unmutated_kernels_pass_in_plain_python() -> None:
    run_properties_on(load_mutant(Mutant("none", "group_forest", "FANOUT = 8", "FANOUT = 8")), 50)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name.replace(" ", "-"))
def test_properties_catch_each_mutant(mutant: Mutant) -> None:
    # Outside of `raises`, so that a mutant that does not match the source fails the test.
    place_by_groups = load_mutant(mutant)
    with pytest.raises((AssertionError, IndexError)):
        run_properties_on(place_by_groups, 400)


# -- examples ------------------------------------------------------------------------


def nodes_of(count: int, **allocatable: str) -> list[dict[str, Any]]:
    return [node(f"n{i}", "abc"[i % 3], **allocatable) for i in range(count)]


def many(count: int, **spec: Any) -> list[dict[str, Any]]:
    return [pod(f"p{i}", cpu="100m", **spec) for i in range(count)]


@pytest.mark.long
@pytest.mark.compiled
def test_host_anti_affinity_allows_one_pod_per_node() -> None:
    # Every node ends up excluded, so the last pods have no candidate.
    assert grouped(KUBE, *inputs_of(nodes_of(9), *many(11, affinity=APART))) == [*range(9), -1, -1]


@pytest.mark.long
@pytest.mark.compiled
def test_host_affinity_places_all_pods_with_the_first() -> None:
    assert grouped(KUBE, *inputs_of(nodes_of(9), *many(5, affinity=NEAR))) == [0] * 5


@pytest.mark.mostly_long
@pytest.mark.compiled
@pytest.mark.parametrize("path", ["stepwise", "scan", "groups"])
def test_preferred_terms_of_existing_pods_can_be_ignored(path: Any) -> None:
    existing = [*nodes_of(3), pod("drawing", on="n2", affinity=PREFER_NEAR)]
    for ignoring, row in ((False, 2), (True, 0)):
        args = {"ignorePreferredTermsOfExistingPods": ignoring}
        config = {"profiles": [{"pluginConfig": [{"name": "InterPodAffinity", "args": args}]}]}
        policy = policy_from_configuration(config).with_ties("lowest")
        # Existing pods' preferences always count for a pod that has preferences of its own.
        for spec, wanted in (({}, row), ({"affinity": INDIFFERENT}, 2)):
            inputs = inputs_of(existing, pod("p", cpu="100m", **spec))
            assert placed(policy, *inputs, path).node_rows.tolist() == [wanted], (ignoring, spec)


@pytest.mark.long
@pytest.mark.compiled
def test_preferred_affinity_fills_one_host_at_a_time() -> None:
    rows = grouped(KUBE, *inputs_of(nodes_of(9, cpu="300m"), *many(7, affinity=PREFER_NEAR)))
    assert sorted(np.bincount(rows).tolist()) == [0, 1, 3, 3] or rows == [0, 0, 0, 1, 1, 1, 2]


@pytest.mark.long
@pytest.mark.compiled
def test_hard_host_spread_fills_hosts_evenly() -> None:
    rows = grouped(KUBE, *inputs_of(nodes_of(9), *many(27, topologySpreadConstraints=BY_HOST)))
    assert [sorted(rows[i : i + 9]) for i in (0, 9, 18)] == [list(range(9))] * 3


@pytest.mark.long
@pytest.mark.compiled
def test_scores_tie_when_every_node_is_marked() -> None:
    # Every node starts with a matching pod, so all nodes are in one cell.
    nodes = nodes_of(9)
    existing = [pod(f"old{i}", f"n{i}", cpu="100m") for i in range(9)]
    rows = grouped(KUBE, *inputs_of([*nodes, *existing], *many(18, topologySpreadConstraints=SOFT_BY_HOST)))
    assert sorted(rows[:9]) == sorted(rows[9:]) == list(range(9))


@pytest.mark.long
@pytest.mark.compiled
def test_spread_avoids_nodes_without_topology_label() -> None:
    nodes = nodes_of(4)
    for item in nodes[:2]:
        item["metadata"]["labels"] = {}
    assert grouped(KUBE, *inputs_of(nodes, *many(4, topologySpreadConstraints=BY_HOST))) == [2, 3, 2, 3]
    assert set(grouped(KUBE, *inputs_of(nodes, *many(4, topologySpreadConstraints=SOFT_BY_HOST)))) == {2, 3}


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("part", [0.0, 2.0])
def test_random_ties_vary_with_seed(part: float) -> None:
    inputs = inputs_of(nodes_of(30), *many(60, topologySpreadConstraints=SOFT_BY_HOST, affinity=PREFER_NEAR))
    rows = {tuple(grouped(KUBE, *inputs, part, ties="random", seed=seed)) for seed in range(5)}
    assert len(rows) == 5


@pytest.mark.long
@pytest.mark.compiled
def test_preempting_anti_affinity_target_makes_node_feasible() -> None:
    nodes = [node("n0"), node("n1", cpu="1")]
    mates = {"app": "mate"}
    away = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": mates}}]}}
    barring = pod("barring", "n0", cpu="4")
    barring["metadata"]["labels"] = mates
    waiting = [pod("early", cpu="500m", affinity=away), pod("first", cpu="3", priority=10)]
    waiting += [pod("late", cpu="800m", affinity=away)]
    assert grouped(KUBE, *inputs_of([*nodes, barring], *waiting)) == [1, 0, 0]


@pytest.mark.long
@pytest.mark.compiled
def test_node_score_includes_preemptor() -> None:
    nodes = [node("n0"), node("n1")]
    existing = [pod("light", "n0", cpu="2"), pod("kept", "n1", cpu="3", priority=100)]
    # n0 has more free capacity than n1 before the preemption, and less after it.
    waiting = [pod("first", cpu="3500m", priority=10), pod("late", cpu="300m")]
    assert grouped(KUBE, *inputs_of([*nodes, *existing], *waiting)) == [0, 1]


@pytest.mark.long  # compiles everything for wider integers
@pytest.mark.compiled
def test_large_weights_do_not_overflow() -> None:
    heavy = KUBE.with_weight("NodeResourcesFit", 1_000_000)
    grouped(heavy, *inputs_of(nodes_of(9), *many(30, topologySpreadConstraints=SOFT_BY_HOST)), ties="random")


# -- path selection ------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.compiled
def test_groups_are_chosen_for_large_clusters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatch, "SMALL_PODS", -1)
    inputs = inputs_of(nodes_of(200), *many(20, affinity=APART))
    assert KUBE.place(*inputs).path == "groups"
    assert KUBE.place(*inputs).node_rows.tolist() == placed(KUBE, *inputs, "scan").node_rows.tolist()
    few = inputs_of(nodes_of(20), *many(20, affinity=APART))
    assert KUBE.place(*few).path == "scan"


def test_unsupported_groups_path_reports_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    promised = {**pod("q"), "status": {"nominatedNodeName": "n0"}}
    with pytest.raises(InputError, match=r"path 'groups': a pending pod has a nominated node\. Use path='stepwise'"):
        KUBE.place(*inputs_of([node("n0"), promised], pod("p")), path="groups")
    selecting = [pod("p"), pod("q", nodeSelector={ZONE: "a"})]
    monkeypatch.setattr(scan, "STATIC_TABLE_BYTES", 1)
    with pytest.raises(InputError, match=r"'groups': its pods have too many distinct node .*\. Use path='scan' or"):
        KUBE.place(*inputs_of([node("n0")], *selecting), path="groups")


def test_groups_accept_empty_workload() -> None:
    cluster = Cluster.from_kubernetes({"kind": "List", "items": [node("n0")]})
    none = Workload.from_kubernetes({"kind": "List", "items": [pod("p")]}).take(np.zeros(0, dtype=np.int64))
    assert len(placed(KUBE, *build_columns(cluster, none), "groups").node_rows) == 0

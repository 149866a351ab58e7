"""Compiled preemption matches the stepwise path, the reference scheduler and kube-scheduler's recordings."""

import gzip
import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab import Cluster, DefaultPreemption, Policy, Workload, policies, schedule
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import Decisions
from k8slab.policies.engine import preemption
from k8slab.policies.engine.stepwise import PlacementRun
from tests.reference.kube.objects import Cluster as ReferenceCluster
from tests.reference.kube.objects import Pod
from tests.reference.kube.scenario import expectation, schedule_with_preemption
from tests.support.scheduling.constrained_pods import SEEDS, TIES, inputs_of
from tests.support.scheduling.constrained_pods import node as node_of
from tests.support.scheduling.constrained_pods import pod as pod_of
from tests.support.scheduling.recorded_scenarios import RECORDED
from tests.support.scheduling.scenarios import (
    BUDGET,
    HOSTNAME,
    KINDS,
    REQUIRED,
    bound_pod,
    cluster_of,
    lists,
    node,
    pod,
    policy_of,
    workload_of,
)
from tests.support.strategies import examples

# A generated profile may ignore a resource.
pytestmark = pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")

KUBE = policies.policy("kube-default").with_ties("lowest")
Object = dict[str, Any]


@st.composite
def full_clusters(draw: st.DrawFn, most_pending: int = 12) -> Object:
    """Draw full nodes with few distinct priorities and start times, some budgets, and pending pods."""
    count = draw(st.integers(1, 6))
    bound = draw(st.integers(count, 5 * count))
    found = {
        "nodes": [draw(node(number)) for number in range(count)],
        "pods": [draw(bound_pod(number, count, constrained=False)) for number in range(bound)],
        "pending": [
            draw(pod(f"p{number:02}", constrained=False)) for number in range(draw(st.integers(1, most_pending)))
        ],
        "services": [],
        "replicaSets": [],
        "namespaces": [],
        "podDisruptionBudgets": draw(lists(BUDGET, 3)),
    }
    for number, item in enumerate(found["podDisruptionBudgets"]):
        item["metadata"] = {"name": f"budget{number}", "namespace": "default"}
        selector = draw(st.sampled_from([{"matchLabels": {"app": "a"}}, {"matchLabels": {"tier": "1"}}, {}]))
        item["spec"] = {"selector": selector}
        disrupted = draw(st.sampled_from([{}, {"b00": "2025-01-01T00:00:00Z"}]))
        item["status"] = {**item["status"], "disruptedPods": disrupted}
    return {"category": "sequence", "pluginConfig": [], **{key: {"items": items} for key, items in found.items()}}


def place_by_both_paths(policy: Policy, nodes: NodeColumns, pods: PodColumns, **options: Any) -> Decisions:
    """Place by scan, assert that the stepwise path agrees, and return the decisions."""
    fast, slow = (policy.place(nodes, pods, path=path, **options) for path in ("scan", "stepwise"))
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions
    return fast


RULES = st.builds(DefaultPreemption, candidate_percent=st.sampled_from([0, 10, 50, 100]), candidates=st.integers(1, 3))


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(250))
@given(full_clusters(), RULES, SEEDS, TIES)
def test_kernel_victims_match_stepwise(scenario, rule, seed, ties):
    assert_kernel_as_numpy(scenario, rule, seed, ties)


def assert_kernel_as_numpy(scenario: Object, rule: DefaultPreemption, seed: int, ties: Any) -> None:
    policy = replace(policy_of(scenario), post_filter=rule)
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    slow = policy.place(*inputs, path="stepwise", seed=seed, ties=ties)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PlacementRun, "place", None)  # the scan must not fall back to NumPy
        fast = policy.place(*inputs, path="scan", seed=seed, ties=ties)
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(full_clusters(most_pending=1))
def test_kernel_matches_reference_scheduler(scenario):
    (waiting,) = scenario["pending"]["items"]
    rest = {key: value for key, value in scenario.items() if key != "pending"}
    expected = expectation({**rest, "category": "preemption", "pod": waiting})
    decisions = policy_of(scenario).place(
        *build_columns(cluster_of(scenario), workload_of(scenario)), path="scan", ties="lowest"
    )
    assert_matches_expected(scenario, expected["preemption"], decisions)


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(full_clusters(most_pending=8), RULES)
def test_successive_preemptions_match_reference_scheduler(scenario, rule):
    waiting = [Pod(item) for item in scenario["pending"]["items"]]
    expected = schedule_with_preemption(ReferenceCluster(scenario), waiting, (rule.candidate_percent, rule.candidates))
    cluster, workload = cluster_of(scenario), workload_of(scenario)
    policy = replace(policy_of(scenario), post_filter=rule)
    decisions = policy.place(*build_columns(cluster, workload), path="scan", ties="lowest")
    assert nodes_and_victims(decisions, cluster, workload) == expected


def nodes_and_victims(decisions: Decisions, cluster: Cluster, workload: Workload) -> list[tuple[str, list[str]]]:
    """Return each pod's node on arrival and its victims, in the reference's format."""
    where = decisions.node_rows.tolist()
    victims: list[list[str]] = [[] for _ in where]
    for eviction in decisions.evictions:
        running = cluster.bound if eviction.bound else workload
        assert running is not None
        victims[eviction.by].append(running.names[eviction.row])
        if not eviction.bound:
            where[eviction.row] = eviction.node_row
    return [("" if row < 0 else cluster.names[row], gone) for row, gone in zip(where, victims, strict=True)]


def assert_matches_expected(scenario: Object, expected: Object, decisions: Decisions) -> None:
    names = [item["metadata"]["name"] for item in scenario["nodes"]["items"]]
    if not expected["ran"]:
        assert not decisions.evictions
        return
    (row,) = decisions.node_rows.tolist()
    assert ("" if row < 0 else names[row]) == min(expected["nominatedTies"], key=names.index, default="")
    if row >= 0:
        running = cluster_of(scenario).bound
        assert running is not None
        gone = [running.names[eviction.row] for eviction in decisions.evictions]
        assert gone == expected["candidates"][names[row]]["victims"]


@pytest.mark.long
@pytest.mark.compiled
def test_compiled_preemption_matches_recordings() -> None:
    preempted = 0
    with gzip.open(RECORDED / "preemption.jsonl.gz", "rt") as lines:
        for scenario in map(json.loads, lines):
            if scenario.get("nominatedPods"):
                continue  # those are stepwise
            whole = {**{key: {"items": []} for key in KINDS}, "pluginConfig": [], **scenario}
            whole["pending"] = {"items": [scenario["pod"]]}
            decisions = place_by_both_paths(
                policy_of(whole), *build_columns(cluster_of(whole), workload_of(whole)), ties="lowest"
            )
            assert_matches_expected(whole, scenario["expect"]["preemption"], decisions)
            preempted += bool(decisions.evictions)
    assert preempted >= 20


# -- examples ---------------------------------------------------------------------------


def test_cpu_unit_divides_victim_requests() -> None:
    """The CPU unit must also divide the requests of potential victims: 1.5 cores stay in use, not 1."""
    existing = [node_of("n0"), pod_of("odd", "n0", cpu="2500m"), pod_of("stays", "n0", cpu="1500m", priority=9)]
    waiting = [pod_of("first", cpu="2", priority=5), pod_of("second", cpu="1")]
    decisions = place_by_both_paths(KUBE, *inputs_of(existing, *waiting))
    assert decisions.node_rows.tolist() == [0, -1]


def test_budget_protected_victims_are_listed_first_among_equals() -> None:
    budget = {
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "keep", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"kept": "yes"}}},
        "status": {"disruptionsAllowed": 0},
    }
    free, kept = pod_of("free", "n0", cpu="2"), pod_of("kept", "n0", cpu="2")
    kept["metadata"]["labels"]["kept"] = "yes"
    decisions = place_by_both_paths(
        KUBE, *inputs_of([node_of("n0"), free, kept, budget], pod_of("p", cpu="4", priority=1))
    )
    assert [eviction.row for eviction in decisions.evictions] == [1, 0]


def budget_of(app: str, allowed: int) -> Object:
    return {
        "kind": "PodDisruptionBudget",
        "metadata": {"name": app, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": app}}},
        "status": {"disruptionsAllowed": allowed},
    }


def of_app(app: str, made: Object) -> Object:
    made["metadata"]["labels"]["app"] = app
    return made


@pytest.mark.mostly_long
@pytest.mark.parametrize("decided_by_numpy", [(), (0,), (1,)])
def test_earlier_victims_consume_budget(decided_by_numpy: tuple[int, ...]) -> None:
    term = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "nobody"}}}
    looks = {"podAntiAffinity": {REQUIRED: [term]}}
    existing = [node_of(name) for name in ("a", "b", "c")]
    existing += [of_app("db", pod_of(f"db-{name}", name, cpu="4")) for name in ("a", "b")]
    existing += [of_app("web", pod_of("web", "c", cpu="4", priority=5)), budget_of("db", 1)]
    affinity = [looks if i in decided_by_numpy else {} for i in range(3)]
    waiting = [pod_of(f"p{i}", cpu="4", priority=100, affinity=affinity[i]) for i in range(3)]
    assert place_by_both_paths(KUBE, *inputs_of(existing, *waiting)).node_rows.tolist() == [0, 2, 1]
    cluster = Cluster.from_kubernetes({"kind": "List", "items": existing})
    placement = schedule(cluster, Workload.from_kubernetes({"items": waiting, "kind": "List"}), KUBE, progress=False)
    assert [placement.explain(row).chosen for row in range(3)] == ["a", "c", "b"]


def test_terminating_victim_does_not_consume_budget() -> None:
    existing = [node_of(name) for name in ("a", "b", "c")]
    existing += [of_app("db", pod_of(f"db-{name}", name, cpu="4")) for name in ("a", "b")]
    existing[3]["metadata"]["deletionTimestamp"] = "2025-01-01T00:00:00Z"
    existing += [of_app("web", pod_of("web", "c", cpu="4", priority=5)), budget_of("db", 1)]
    inputs = inputs_of(existing, *(pod_of(f"p{i}", cpu="4", priority=100) for i in range(3)))
    assert place_by_both_paths(KUBE, *inputs).node_rows.tolist() == [0, 1, 2]


def test_budget_violating_candidates_are_capped_at_candidate_limit() -> None:
    """The search continues only for a node without violations, so b is skipped despite its lower-priority victim."""
    existing = [node_of("a"), node_of("b"), *(of_app("db", pod_of(f"db-{name}", name, cpu="4")) for name in ("a", "b"))]
    existing[2]["spec"]["priority"] = 1
    waiting = pod_of("p", cpu="4", priority=9)
    for enough, chosen in ((1, 0), (2, 1)):
        policy = replace(KUBE, post_filter=DefaultPreemption(0, enough))
        assert place_by_both_paths(policy, *inputs_of([*existing, budget_of("db", 0)], waiting)).node_rows.tolist() == [
            chosen
        ]
    existing += [node_of("c"), pod_of("free", "c", cpu="4", priority=5)]
    policy = replace(KUBE, post_filter=DefaultPreemption(0, 1))
    assert place_by_both_paths(policy, *inputs_of([*existing, budget_of("db", 0)], waiting)).node_rows.tolist() == [2]


@pytest.mark.parametrize("seed", range(4))
def test_preemption_works_with_fit_filter_before_taint_filter(seed: int) -> None:
    """The search then also covers full nodes whose taints the pod does not tolerate, and can start at one."""
    policy = replace(KUBE, filters=KUBE.filters[::-1], post_filter=DefaultPreemption(0, 1))
    existing = [node_of(f"n{i}") for i in range(6)] + [pod_of(f"old{i}", f"n{i}", cpu="4") for i in range(6)]
    for item in existing[1:6:2]:
        item["spec"] = {"taints": [{"key": "own", "effect": "NoSchedule"}]}
    inputs = inputs_of(existing, *(pod_of(f"p{i}", cpu="4", priority=5) for i in range(3)))
    assert sorted(place_by_both_paths(policy, *inputs, ties="random", seed=seed).node_rows.tolist()) == [0, 2, 4]


def test_budget_never_protects_pod_without_labels() -> None:
    existing = [node_of("a"), node_of("b"), pod_of("bare", "a", cpu="4"), pod_of("kept", "b", cpu="4", priority=5)]
    bare, kept = (item["metadata"] for item in existing[2:])
    bare["labels"], bare["annotations"] = {}, {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
    kept["labels"]["free"] = "yes"
    existing[2]["spec"]["volumes"] = [{"name": "tmp", "emptyDir": {}}]
    existing[2]["status"] = {"qosClass": "Guaranteed"}
    budget = budget_of("others", 0)
    budget["spec"]["selector"] = {"matchExpressions": [{"key": "free", "operator": "DoesNotExist"}]}
    assert place_by_both_paths(
        KUBE, *inputs_of([*existing, budget], pod_of("p", cpu="4", priority=9))
    ).node_rows.tolist() == [0]


def test_pods_with_and_without_anti_affinity_preempt_in_one_run() -> None:
    apart = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "x"}}}]}}
    existing = [node_of(f"n{i}") for i in range(3)] + [
        pod_of(f"old{i}", f"n{i}", cpu="4", priority=i) for i in range(3)
    ]
    for item in existing[3:]:
        item["metadata"]["labels"] = {"app": "y"}
    waiting = [pod_of(f"p{i}", cpu="3", priority=10 + i, affinity=apart if i % 2 else {}) for i in range(5)]
    decisions = place_by_both_paths(KUBE, *inputs_of(existing, *waiting))
    assert decisions.node_rows.tolist() == [-1, -1, 2, 0, 1]


def test_host_port_preemption_on_single_node_counts_pods_once() -> None:
    web = [{"containerPort": 8, "hostPort": 80}]
    waiting = [pod_of("p0"), pod_of("p1", priority=10), pod_of("p2")]
    for item in waiting[:2]:
        item["spec"]["containers"][0]["ports"] = web
    assert place_by_both_paths(KUBE, *inputs_of([node_of("n0", pods="2")], *waiting)).node_rows.tolist() == [-1, 0, 0]


@pytest.mark.long
@pytest.mark.parametrize("bytes_kept", [0, 10**9])
def test_result_does_not_depend_on_search_cache_size(monkeypatch: pytest.MonkeyPatch, bytes_kept: int) -> None:
    monkeypatch.setattr(preemption, "CACHE_BYTES", bytes_kept)
    existing = [node_of(f"n{i}") for i in range(4)]
    existing += [pod_of(f"old{i}", f"n{i % 4}", cpu="2", priority=i % 3) for i in range(8)]
    waiting = [pod_of(f"p{i}", cpu=str(1 + i % 3), priority=1 + i % 4) for i in range(12)]
    assert len(place_by_both_paths(KUBE, *inputs_of(existing, *waiting)).evictions) == 9


@pytest.mark.parametrize(
    ("runs", "spec", "node"),
    [
        ({"priority": 9}, {}, "n0"),
        # No pod has a lower priority, so the victim search is skipped.
        ({"priority": 0}, {"priority": 0}, "n0"),
        # The nomination is kept if the pod may not preempt.
        ({"priority": 9}, {"preemptionPolicy": "Never"}, None),
    ],
)
def test_failed_preemption_clears_nomination(runs: Object, spec: Object, node: str | None) -> None:
    promised = {**pod_of("big", cpu="4", **{"priority": 5, **spec}), "status": {"nominatedNodeName": "n0"}}
    items = [node_of("n0"), pod_of("old", "n0", cpu="2", **runs), promised, pod_of("small")]
    dump = {"kind": "List", "items": items}
    placement = schedule(Cluster.from_kubernetes(dump), Workload.from_kubernetes(dump, "pending"), progress=False)
    assert placement.to_frame().set_index("pod")["node"].fillna("").tolist() == ["", node or ""]
    # Explanations and replays see the same nominations.
    assert placement.explain("default/small").chosen == node
    assert [judged.chosen for judged in placement.replay([0, 1])] == [-1, 0 if node else -1]

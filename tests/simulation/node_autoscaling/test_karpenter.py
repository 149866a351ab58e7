"""Karpenter in simulations: provisioning, disruption and invariants."""

from itertools import pairwise

import numpy as np
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

import k8slab
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.runtime.calendar import Calendar
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec, PodTerm, Requirement, SpreadConstraint
from k8slab.domain.instants import SECOND_NS as S
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import (
    DaemonSet,
    Deployment,
    Exponential,
    InstanceType,
    Job,
    Karpenter,
    NodeBudget,
    NodePool,
    PodStream,
    Poisson,
    StatefulSet,
    cluster_of,
)
from k8slab.simulation.health.node_failures import ListedFailures, NodeFailures
from k8slab.simulation.health.specs import DisruptionBudget, Drain, Health
from tests.support.strategies import examples


def kind(cores, price, name="", **options):
    named = name or {2: "two", 4: "four", 8: "eight", 16: "sixteen"}[cores]
    resources = {"cpu": cores, "memory": f"{4 * cores}Gi"}
    return InstanceType(name=named, resources=resources, price_per_hour=price, **{"boot": "30s", **options})


TWO, FOUR, EIGHT = kind(2, 0.1), kind(4, 0.2), kind(8, 0.39)
ONE_CORE = {"cpu": "1", "memory": "1Gi"}
UNLIMITED_BUDGET = (NodeBudget(nodes="100%"),)


def simulate(
    pools, parts, until="30m", health=None, seed=0, faults=(), policy="kube-default", start_ready=True, **options
):
    pools = [pools] if isinstance(pools, dict) else pools
    pools = [
        NodePool(**{"instance_types": [TWO, FOUR, EIGHT], "initial": {"two": 1}, **pool})
        if isinstance(pool, dict)
        else pool
        for pool in pools
    ]
    autoscaler = Karpenter(node_pools=pools, **options)
    cluster = cluster_of(autoscaler.groups)
    run = k8slab.Simulation(
        cluster,
        parts,
        autoscalers=[autoscaler],
        health=health,
        seed=seed,
        faults=faults,
        policy=policy,
        start_ready=start_ready,
    ).run(until)
    check(run, autoscaler)
    return run


def check(run, autoscaler):
    """Check that costs add up, pools stay within limits, and no budget is ever exceeded.

    As upstream, nodes that are being deleted do not count against limits. A pool can therefore exceed its limits
    if a deletion is canceled.
    """
    run._world.state.check()
    nodes = run.frames.node_intervals
    hours = (nodes["ended_s"] - nodes["launched_s"]) / 3600
    np.testing.assert_allclose(nodes["cost"], hours * nodes["price_per_hour"])
    assert run.metrics["cost"][0] == pytest.approx(nodes["cost"].sum())
    recorded = run.frames.disruptions
    going = recorded[recorded["decision"].isin(["delete", "replace"])].groupby("node")["time_ns"].min() / S
    stays = (recorded["detail"] == "its replacement did not register in time").any()
    for pool in autoscaler.node_pools:
        mine = nodes[nodes["group"].str.startswith(f"{pool.name}.")]
        types = {group.instance_type.name: group.instance_type for group in autoscaler.groups}
        for resource, limit in pool.limits.items():
            has = np.array([types[name].amounts()[resource] for name in mine["instance_type"]], dtype=np.int64)
            most = k8slab.units.amount(resource, limit)
            until = np.fmin(mine["ended_s"], going.reindex(mine["node"]).to_numpy())
            assert stays or peak(mine["launched_s"], until, has) <= most, resource
        plain = [one for one in pool.budgets if one.schedule is None and not one.reasons]
        within_budget(run, pool, mine, plain)


def peak(start, end, weight):
    times = np.concatenate([start, end])
    change = np.concatenate([weight, -weight])
    order = np.lexsort((change, times))
    return int(np.cumsum(change[order]).max(initial=0))


def within_budget(run, pool, nodes, budgets):
    """Check that, at each command, ongoing and new disruptions together stay within every budget."""
    recorded = run.frames.disruptions
    recorded = recorded[recorded["decision"].isin(["delete", "replace"]) & (recorded["reason"] != "Expired")]
    recorded = recorded[recorded["node"].isin(nodes["node"])]
    failed = run.frames.disruptions.query("decision == 'failed'")
    ended = dict(zip(nodes["node"], nodes["ended_s"], strict=True))
    undone = dict(zip(failed["node"], failed["time_ns"] / S, strict=True))
    begun = recorded[["node", "time_ns"]].itertuples(index=False)
    spans = [(at / S, min(ended[node], undone.get(node, np.inf)), node) for node, at in begun]
    for at_ns, command in recorded.groupby("time_ns"):
        at, taken = at_ns / S, set(command["node"])
        there = int(((nodes["joined_s"] <= at) & ((nodes["ended_s"] > at) | nodes["node"].isin(taken))).sum())
        going = {node for start, end, node in spans if start < at < end or node in taken}
        for budget in budgets:
            assert len(going) <= max(budget.rule().allowed(there), 0), (pool.name, at)


def steps(run, *columns, actions=None):
    frame = run.frames.node_scaling
    frame = frame if actions is None else frame[frame["action"].isin(actions)]
    return [tuple(row) for row in frame[list(columns)].itertuples(index=False)]


def decisions(run, *columns):
    frame = run.frames.disruptions
    return [tuple(row) for row in frame[frame["decision"] != "keep"][list(columns)].itertuples(index=False)]


# -- provisioning ----------------------------------------------------------------------------------------------


@pytest.mark.long
def test_a_batch_gets_the_cheapest_type_that_holds_all_its_pods():
    run = simulate({"consolidate_after": "Never"}, Deployment("app", ONE_CORE, replicas=8), until="5m")
    # Two pods run. The other six are pending immediately, and their batch closes a second later.
    assert steps(run, "time_ns", "action", "group", "pods") == [
        (1 * S, "scale-up", "default.eight", 6),
        (31 * S, "joined", "default.eight", 0),
    ]
    assert run.frames.pods["pending_s"].tolist() == [0.0] * 2 + [31.0] * 6
    assert run.metrics["cost"][0] == pytest.approx((0.1 * 300 + 0.39 * 299) / 3600)


@pytest.mark.long
def test_batch_stays_open_while_pods_arrive_up_to_ten_seconds():
    pods = k8slab.Workload.from_frame(
        {
            "pod": [f"p{n}" for n in range(60)],
            "cpu": ["500m"] * 60,
            "memory": ["1Gi"] * 60,
            "arrival_ns": [n * S // 2 for n in range(60)],
        }
    )
    run = simulate({"budgets": ()}, pods, until="90s")
    ups = sorted({at for (at,) in steps(run, "time_ns", actions=["scale-up"])})
    # The first unschedulable pod arrives at 2 s, followed by one every 0.5 s until 29.5 s.
    assert ups == [12 * S, 22 * S, 30_500_000_000]


@pytest.mark.long
def test_oversized_pod_is_reported_once_and_launches_nothing():
    huge = Deployment("huge", {"cpu": "64", "memory": "1Gi"}, replicas=2)
    run = simulate({"initial": {"two": 1}, "consolidation_policy": "WhenEmpty", "budgets": [{"nodes": "0"}]}, huge)
    assert steps(run, "action") == []
    recorded = run.frames.events.query("event == 'FailedScheduling' and controller == 'karpenter'")
    assert recorded["detail"].tolist() == ["no instance type fits: 3 Insufficient cpu"] * 2
    assert run.metrics["pods_never_placed"][0] == 2


@pytest.mark.long
def test_pool_at_limits_emits_event():
    run = simulate({"limits": {"cpu": 10}}, Deployment("app", ONE_CORE, replicas=14), until="10m")
    assert run.metrics["nodes_launched"][0] == 1
    recorded = run.frames.events.query("event == 'FailedScheduling' and controller == 'karpenter'")
    assert set(recorded["detail"]) == {"no instance type fits: 3 would exceed the pool's limits"}
    assert len(recorded) == 4


@pytest.mark.long
def test_pools_are_selected_by_weight_and_taints():
    pools = [
        {"name": "plain", "weight": 1},
        {"name": "first", "weight": 50, "taints": "team=a:NoSchedule", "initial": {}},
    ]
    parts = [
        Deployment("anyone", {"cpu": "2", "memory": "1Gi"}, replicas=2),
        Deployment("theirs", {"cpu": "4", "memory": "1Gi"}, replicas=1, tolerations=("team=a",)),
    ]
    run = simulate(pools, parts, until="5m")
    assert sorted(steps(run, "group", "pods", actions=["scale-up"])) == [("first.four", 1), ("plain.two", 1)]


@pytest.mark.long
def test_launch_failure_falls_back_to_next_cheapest_type():
    rare = kind(4, 0.15, "rare", launch_failure=1.0)
    pool = {"instance_types": [TWO, rare, EIGHT], "budgets": ()}
    run = simulate(pool, Deployment("app", {"cpu": "3", "memory": "1Gi"}, replicas=1), until="3m")
    assert steps(run, "time_ns", "action", "group", actions=["scale-up", "scale-up-failed"]) == [
        (S, "scale-up-failed", "default.rare"),
        (S, "scale-up", "default.eight"),
    ]
    alone = simulate({**pool, "instance_types": [TWO, rare]}, Deployment("app", {"cpu": "3", "memory": "1Gi"}), "11m")
    failed = [at // S for (at,) in steps(alone, "time_ns", actions=["scale-up-failed"])]
    # The type is not retried for three minutes, however often the pod is considered.
    assert failed == [1, 181, 361, 541] or all(b - a >= 180 for a, b in pairwise(failed))
    assert 2 <= len(failed) <= 4


@pytest.mark.long
def test_types_at_their_limit_are_skipped():
    few = kind(4, 0.2, limit=1)
    pool = {"instance_types": [TWO, few, EIGHT], "budgets": ()}
    run = simulate(pool, Deployment("app", {"cpu": "3", "memory": "1Gi"}, replicas=3), until="5m")
    launched = [group for (group,) in steps(run, "group", actions=["scale-up"])]
    assert sorted(launched) in (["default.eight", "default.eight"], ["default.eight", "default.four"])


@pytest.mark.long
def test_daemon_sets_count_as_overhead_and_must_fit():
    agent = DaemonSet("agent", {"cpu": "500m", "memory": "100Mi"})
    run = simulate({"initial": {"four": 1}}, [agent, Deployment("app", {"cpu": "4", "memory": "1Gi"})], until="5m")
    assert [group for (group,) in steps(run, "group", actions=["scale-up"])] == ["default.eight"]
    big = DaemonSet("big", {"cpu": "3", "memory": "1Gi"})
    with pytest.raises(InputError, match=r"'default.two': instance type 'two' is too small for DaemonSet 'big'"):
        simulate({}, [big])


@pytest.mark.long
@pytest.mark.parametrize("after", ["Never", "4m"])
def test_preemptor_gets_no_new_node_and_keeps_nominated_node(after):
    web = Deployment("web", {"cpu": 3}, replicas=2)
    high = Job("high", {"cpu": 3}, at="5m", durations="3h", priority=1000)
    pool = {"instance_types": [FOUR], "initial": {"four": 2}, "consolidate_after": after}
    run = simulate(pool, [web, high], until="9m")
    # One node is launched for the victim. The nominated node is not disrupted while it is empty.
    assert run.metrics["nodes_launched"][0] == 1
    pods = run.frames.pods.set_index("pod")
    assert pods.loc["high-0", "pending_s"] == 30.0
    assert pods.loc["high-0", "node"] in ("default.four-0", "default.four-1")


# -- disruption ---------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_empty_node_is_deleted_after_validation():
    job = Job("crunch", ONE_CORE, completions=6, parallelism=6, durations="5m")
    stays = Deployment("stays", ONE_CORE, replicas=2)
    run = simulate({"consolidation_policy": "WhenEmpty"}, [stays, job], until="20m")
    # Its pods run from 31 s to 331 s. The next poll is at 340 s, and validation follows 15 s later.
    assert decisions(run, "time_ns", "method", "reason", "decision", "node") == [
        (355 * S, "emptiness", "Empty", "delete", "default.eight-0"),
    ]
    assert run.frames.node_intervals["ended_s"].tolist() == [1200.0, 355.0]


@pytest.mark.long
def test_consolidate_after_counts_from_the_last_pod():
    job = Job("crunch", ONE_CORE, completions=6, parallelism=6, durations="5m")
    stays = Deployment("stays", ONE_CORE, replicas=2)
    pool = {"consolidation_policy": "WhenEmpty", "consolidate_after": "2m"}
    run = simulate(pool, [stays, job], until="20m")
    assert [at // S for (at,) in decisions(run, "time_ns")] == [460 + 15]
    never = simulate({"consolidate_after": "Never"}, [stays, job], until="20m")
    assert decisions(never, "time_ns") == []


def oversized_pool(**pool):
    """Return a pool of two large nodes, and workloads that need less capacity after five minutes."""
    jobs = Job("crunch", {"cpu": "5", "memory": "1Gi"}, completions=2, parallelism=2, durations="5m")
    web = Deployment("web", ONE_CORE, replicas=4)
    return {"initial": {"eight": 2}, "budgets": UNLIMITED_BUDGET, **pool}, [jobs, web]


@pytest.mark.long
def test_consolidation_replaces_or_removes_underutilized_nodes():
    run = simulate(*oversized_pool(), until="1h")
    methods = {method for (method,) in decisions(run, "method")}
    assert methods & {"multi-node consolidation", "single-node consolidation"}
    left = run.frames.node_intervals.query("end == 'still there'")
    assert left["instance_type"].tolist() == ["four"]
    assert run.frames.pods.query("workload == 'web'")["node"].notna().sum() >= 4
    replaced = run.frames.disruptions.query("decision == 'replace'")
    assert (replaced["savings_per_hour"] > 0).all()
    # A node is removed only after its replacement has joined.
    joined = run.frames.node_intervals.query("end == 'still there'")["joined_s"].iloc[0]
    assert (run.frames.node_intervals.query("end == 'removed'")["ended_s"].max()) > joined


@pytest.mark.long
@pytest.mark.parametrize("limits", [{}, {"cpu": 8}, {"cpu": 7}])
@pytest.mark.parametrize("apart", [False, True])
def test_replacement_is_allowed_at_pool_limits_but_not_above(limits, apart):
    pool = {"initial": {"eight": 1}, "instance_types": [TWO, EIGHT], "limits": limits, "budgets": ()}
    rules = {"anti_affinity": (PodTerm(HOSTNAME, WEB, ("default",)),)} if apart else {}
    autoscaler = Karpenter(node_pools=[NodePool(**pool)])
    cluster, web = cluster_of(autoscaler.groups), web_pods(1, 1000, **rules)
    run = k8slab.Simulation(cluster, web, autoscalers=[autoscaler]).run("3m")
    first = decisions(run, "time_ns", "decision", "detail")[0]
    if limits == {"cpu": 7}:
        assert first == (25 * S, "failed", "the pool has more than its limits allow already")
    else:
        assert first == (25 * S, "replace", "")
        assert run.frames.pods["node"].tolist() == ["default.two-0"]


@pytest.mark.long
def test_expired_node_is_replaced_immediately_at_pool_limits():
    pool = {"expire_after": "10m", "initial": {"four": 1}, "instance_types": [FOUR], "limits": {"cpu": 4}}
    run = simulate(pool, Deployment("web", ONE_CORE, replicas=3), until="12m")
    assert run.frames.node_intervals["launched_s"].tolist() == [0.0, 601.0]


@pytest.mark.long
def test_when_empty_and_balanced_policies_restrict_consolidation():
    pool, parts = oversized_pool(consolidation_policy="WhenEmpty")
    assert decisions(simulate(pool, parts, until="1h"), "method") == []
    pool, parts = oversized_pool(consolidation_policy="Balanced")
    assert len(decisions(simulate(pool, parts, until="1h"), "method"))
    # Four pods run on an 8-core node at 0.39. The smaller type saves too little to justify the disruption.
    pool = {
        "initial": {"eight": 1},
        "budgets": UNLIMITED_BUDGET,
        "consolidation_policy": "Balanced",
        "balanced_k": 0.5,
        "instance_types": [kind(8, 0.39), kind(4, 0.36)],
    }
    kept = simulate(pool, Deployment("web", ONE_CORE, replicas=4), until="20m")
    assert decisions(kept, "method") == []
    assert kept.frames.disruptions["detail"].str.contains("Balanced: score").any()


@pytest.mark.long
def test_node_budgets_block_consolidation_by_schedule_and_reason():
    pool, parts = oversized_pool(budgets=[{"nodes": "0"}])
    none = simulate(pool, parts, until="30m")
    assert decisions(none, "method") == []
    assert "the pool's disruption budget allows none now" in set(none.frames.disruptions["detail"])
    # No disruption in the first half of each hour.
    shut = NodeBudget(nodes="0", schedule="0 * * * *", duration="30m")
    pool, parts = oversized_pool(budgets=[shut, *UNLIMITED_BUDGET])
    later = simulate(pool, parts, until="50m")
    assert min(at for (at,) in decisions(later, "time_ns")) >= 30 * 60 * S
    only_empty = NodeBudget(nodes="0", reasons=["Underutilized"])
    pool, parts = oversized_pool(budgets=[only_empty, *UNLIMITED_BUDGET])
    assert decisions(simulate(pool, parts, until="30m"), "method") == []


@pytest.mark.long
def test_cordoned_node_does_not_consume_budget():
    # The pod cannot be evicted, so the node stays cordoned.
    held = Health(
        budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=0)],
        drains=[Drain(node="default.eight-0", at="1s")],
    )
    pool = {"initial": {"eight": 3}, "budgets": [{"nodes": "1"}]}
    run = simulate(pool, Deployment("web", ONE_CORE, replicas=1), until="10m", health=held, policy="first-fit")
    assert run.frames.node_intervals["end"].tolist() == ["still there", "removed", "removed"]


@pytest.mark.long
def test_cordoned_and_failed_nodes_are_removed():
    pool = {"instance_types": [TWO], "initial": {"two": 3}, "budgets": UNLIMITED_BUDGET}
    web = Deployment("web", ONE_CORE, replicas=4)
    drained = simulate(pool, web, until="5m", health=Health(drains=[Drain(node="default.two-0", at="1s")]))
    assert drained.frames.node_intervals.set_index("node")["ended_s"]["default.two-0"] == 35.0
    broken = [ListedFailures(events=[{"node": "default.two-0", "at": "10m", "duration": "2h"}])]
    run = simulate({**pool, "consolidate_after": "2m"}, Deployment("web", ONE_CORE, replicas=5), "30m", faults=broken)
    # The pods are evicted five minutes after the node becomes unready, and then replaced.
    assert run.frames.node_intervals["end"].tolist() == ["removed", "still there", "still there", "still there"]


@pytest.mark.long
@pytest.mark.parametrize("kind", [Deployment, StatefulSet, None])
def test_capacity_is_reserved_for_pods_recreated_after_termination(kind):
    four = {"pod": list("abcd"), "cpu": [1] * 4, "memory": ["1Gi"] * 4}
    pods = k8slab.Workload.from_frame(four) if kind is None else kind("db", ONE_CORE, replicas=4)
    run = simulate({"instance_types": [TWO, FOUR], "initial": {"four": 4}, "budgets": ()}, pods, until="5m")
    # Three nodes are removed. The last one is not replaced by a smaller one while their pods are moving to it.
    assert [method for (method,) in decisions(run, "method")] == ["multi-node consolidation"] * 3
    assert run.metrics["nodes_launched"][0] == 0


@pytest.mark.long
def test_evictions_respect_disruption_budgets():
    pool, parts = oversized_pool()
    held = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    kept = simulate(pool, parts, until="30m", health=held)
    assert kept.metrics["pods_evicted"][0] == 0
    assert kept.frames.disruptions["detail"].str.contains("pdb web prevents pod evictions").any()
    one = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=1)])
    slow = simulate(pool, parts, until="1h", health=one)
    assert slow.metrics["pods_evicted"][0] >= 2
    ready = slow.frames.availability.query("workload == 'web' and time_s > 1")["ready"]
    assert ready.min() >= 3


@pytest.mark.long
def test_pod_with_two_budgets_is_never_evicted():
    pool, parts = oversized_pool()
    budgets = [DisruptionBudget(name=name, workload="web", max_unavailable=2) for name in ("one", "other")]
    run = simulate(pool, parts, until="30m", health=Health(budgets=budgets))
    recorded = [f"several pdbs prevent pod evictions: {pod}" for pod in ("web-0", "web-1")]
    assert run.frames.disruptions["detail"].tolist() == recorded


@pytest.mark.long
def test_always_allow_policy_permits_evicting_unready_pods():
    def gone(policy):
        budget = DisruptionBudget(name="web", workload="web", max_unavailable=0, unhealthy_pod_eviction_policy=policy)
        web = Deployment("web", ONE_CORE, replicas=2, startup="2h")
        pool = {"initial": {"eight": 2}, "budgets": UNLIMITED_BUDGET}
        run = simulate(pool, web, until="10m", health=Health(budgets=[budget]), start_ready=False)
        return run.frames.node_intervals["end"].tolist().count("removed")

    assert (gone("AlwaysAllow"), gone(None)) == (2, 0)


@pytest.mark.long
def test_nodes_are_reconsidered_when_budgeted_pods_become_ready():
    one = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=1)])
    web = Deployment("web", ONE_CORE, replicas=2, startup="6m")
    run = simulate(
        {"initial": {"eight": 2}, "budgets": UNLIMITED_BUDGET}, web, until="10m", health=one, start_ready=False
    )
    # The only event is that the pods become ready at 360 s. Validation takes another 15 s.
    assert min(at for (at,) in decisions(run, "time_ns")) == 375 * S


@pytest.mark.long
def test_do_not_disrupt_protects_pods_and_nodes():
    pods = k8slab.Workload.from_frame(
        {"pod": ["a", "b"], "cpu": [1, 1], "memory": ["1Gi"] * 2, f"label:{DO_NOT_DISRUPT}": ["true", None]}
    )
    pool = {"initial": {"eight": 2}, "budgets": UNLIMITED_BUDGET}
    run = simulate(pool, pods, policy="first-fit")
    gone = {node for (node,) in decisions(run, "node")}
    home = run.frames.pods.set_index("pod").loc["a", "node"]
    assert home not in gone
    assert run.frames.disruptions.query("node == @home")["detail"].str.contains("do-not-disrupt: a").any()
    kept = simulate({**pool, "labels": {DO_NOT_DISRUPT: "true"}}, pods)
    assert decisions(kept, "node") == []
    bare = simulate(pool, pods, evict_bare_pods=False)
    assert bare.metrics["pods_evicted"][0] == 0
    agent = DaemonSet("agent", {"cpu": "100m", "memory": "1Mi"}, labels={DO_NOT_DISRUPT: "true"})
    assert decisions(simulate(pool, [agent], until="5m"), "node") == []
    # Expiration ignores the label, but the drain waits for the pod until the pool's grace period ends.
    expired = simulate({**pool, "expire_after": "2m", "termination_grace_period": "1m"}, [agent], until="5m")
    assert expired.frames.node_intervals["end"].tolist() == ["removed"] * 2


@pytest.mark.long
def test_expiration_ignores_node_budgets_and_reschedules_pods():
    pool = {"expire_after": "10m", "budgets": [{"nodes": "0"}], "initial": {"four": 1}}
    run = simulate(pool, Deployment("web", ONE_CORE, replicas=3), until="16m")
    expired = decisions(run, "time_ns", "method", "reason")
    assert expired[0] == (600 * S, "expiration", "Expired")
    assert run.frames.node_intervals["end"].value_counts().to_dict() == {"removed": 1, "still there": 1}
    # The new node is requested as soon as the old one expires.
    assert run.frames.node_intervals["launched_s"].tolist()[1] == 601.0
    assert run.frames.pods.query("node == 'default.four-1'")["pod"].size == 3


@pytest.mark.long
def test_blocked_node_is_removed_after_termination_grace_period():
    held = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    pool = {"expire_after": "10m", "initial": {"four": 1}, "budgets": [{"nodes": "0"}]}
    web = Deployment("web", ONE_CORE, replicas=2)
    stuck = simulate(pool, web, until="30m", health=held)
    assert stuck.frames.node_intervals["end"].iloc[0] == "still there"
    forced = simulate({**pool, "termination_grace_period": "5m"}, web, until="16m", health=held)
    ended = forced.frames.node_intervals.query("end == 'removed'")["ended_s"].tolist()
    assert ended
    assert 900 <= ended[0] <= 910


@pytest.mark.long
@pytest.mark.parametrize(
    ("budgets", "launched"),
    # Pods that can never be evicted, or have two budgets, get no new capacity. Others get it once, and it is kept.
    [
        ([{"max_unavailable": 0}], 0),
        ([{"min_available": "100%"}], 0),
        ([{"min_available": 1}] * 2, 0),
        ([{"min_available": 4}], 2),
    ],
)
def test_blocked_drain_launches_no_duplicate_nodes(budgets, launched):
    held = Health(budgets=[DisruptionBudget(name=f"{n}", workload="web", **one) for n, one in enumerate(budgets)])
    pool = {"instance_types": [TWO], "expire_after": "10m", "initial": {"two": 2}, "budgets": ()}
    run = simulate(pool, Deployment("web", ONE_CORE, replicas=4), until="20m", health=held)
    assert run.metrics["nodes_launched"][0] == launched
    assert run.frames.node_intervals["end"].tolist() == ["still there"] * (2 + launched)


@pytest.mark.long
def test_expired_node_is_removed_despite_failed_kubelet():
    pool = {"expire_after": "10m", "initial": {"four": 1}}
    dead = ListedFailures(events=[{"node": "default.four-0", "at": "9m50s", "duration": "6h"}])
    run = simulate(pool, Deployment("web", ONE_CORE, replicas=3), until="15m", faults=[dead])
    # The pods are evicted at 600 s, and abandoned a minute after their 30 s grace period.
    assert run.frames.node_intervals["ended_s"].iloc[0] == 700.0


@pytest.mark.long
def test_node_is_kept_if_replacement_never_registers():
    pool, parts = oversized_pool(instance_types=[kind(4, 0.2, boot="1h"), EIGHT])
    run = simulate(pool, parts, until="40m", registration="5m")
    assert ("failed", "its replacement did not register in time") in decisions(run, "decision", "detail")
    assert run.metrics["pods_evicted"][0] == 0 or "delete" in {d for (d,) in decisions(run, "decision")}
    assert not [t for t in run._world.state.node_taints(0) if t.key == "karpenter.sh/disrupted"] or (
        run.frames.disruptions["decision"].iloc[-1] == "replace"
    )


@pytest.mark.long
def test_launch_is_retried_after_registration_timeout():
    slow = kind(2, 0.1, boot="1h")
    run = simulate({"instance_types": [slow]}, Deployment("web", ONE_CORE, replicas=3), "12m", registration="5m")
    ups = steps(run, "time_ns", "action", actions=["scale-up", "scale-up-failed"])
    assert [(at // S, what) for at, what in ups] == [
        (1, "scale-up"),
        (310, "scale-up-failed"),
        (311, "scale-up"),
        (620, "scale-up-failed"),
        (621, "scale-up"),
    ]


# -- inter-pod constraints ---------------------------------------------------------------------------------------


def web_pods(count, cpu, **rules):
    """Return pods of app web with these inter-pod constraints."""
    app = {"app": Codes.constant("web", count)}
    amounts = [[cpu, 2**30, 1]] * count
    specs = Codes.constant(PodSpec(**rules), count)
    return k8slab.Workload.of([f"web-{n}" for n in range(count)], amounts, labels=app, specs=specs)


WEB = (Requirement("app", "In", ("web",)),)


@pytest.mark.long
def test_hostname_anti_affinity_gets_and_keeps_one_node_per_pod():
    apart = web_pods(4, 500, anti_affinity=(PodTerm(HOSTNAME, WEB, ("default",)),))
    run = simulate({"budgets": UNLIMITED_BUDGET}, apart, until="10m")
    placed = run.frames.pods["node"]
    assert placed.notna().all()
    assert placed.nunique() == 4
    assert set(run.frames.node_intervals["instance_type"]) == {"two"}
    assert decisions(run, "decision") == []


@pytest.mark.long
def test_nodes_are_launched_in_zones_required_by_spread_and_affinity():
    even = web_pods(7, 1500, spread=(SpreadConstraint(ZONE, 1, True, WEB),))
    run = simulate({"zones": ["a", "b", "c"], "consolidate_after": "Never"}, even, until="5m")
    zone = run.frames.pods["node"].str.split(".").str[2].str[0]
    assert sorted(zone.value_counts()) == [2, 2, 3]
    near = web_pods(5, 1500, affinity=(PodTerm(ZONE, WEB, ("default",)),))
    together = simulate({"zones": ["a", "b", "c"], "consolidate_after": "Never"}, near, until="5m")
    assert together.frames.pods["node"].notna().all()
    assert together.frames.pods["node"].str.split(".").str[2].str[0].nunique() == 1


@pytest.mark.long
def test_preferences_launch_nodes_and_keep_them():
    even = web_pods(6, 1500, spread=(SpreadConstraint(ZONE, 1, False, WEB),))
    run = simulate({"zones": ["a", "b", "c"], "consolidate_after": "Never"}, even, until="5m")
    assert sorted(run.frames.pods["node"].str.split(".").str[2].str[0].value_counts()) == [2, 2, 2]
    one_zone = simulate({"zones": ["a"], "consolidate_after": "Never"}, even, until="5m")
    assert one_zone.frames.pods["node"].notna().all()
    # Two nodes half empty: one would do, were it not for the preference.
    pool = {"initial": {"two": 2}, "budgets": UNLIMITED_BUDGET}
    apart = web_pods(2, 500, far_preferred=((1, PodTerm(HOSTNAME, WEB, ("default",))),))
    assert decisions(simulate(pool, apart, until="5m"), "decision") == []
    assert decisions(simulate(pool, web_pods(2, 500), until="5m"), "decision") == [("delete",)]
    assert decisions(simulate(pool, apart, until="5m", preference_policy="Ignore"), "decision") == [("delete",)]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("seed", range(2))
def test_plugin_simulation_matches_kernel_simulation(monkeypatch, seed):
    quick = simulate_stream(seed, until="20m", budgets=UNLIMITED_BUDGET, limits={"cpu": 40})
    monkeypatch.setattr(FeasibilityCache, "any_relational", lambda self, classes: True)
    slow = simulate_stream(seed, until="20m", budgets=UNLIMITED_BUDGET, limits={"cpu": 40})
    assert len(decisions(quick, "method")) > 1
    assert quick.frames.node_scaling.equals(slow.frames.node_scaling)
    assert quick.frames.disruptions.equals(slow.frames.disruptions)


# -- pod streams ---------------------------------------------------------------------------------------------------


def simulate_stream(seed, until="1h", every="30s", extra=(), karpenter=None, **pool):
    shapes = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": ["500m", 3], "memory": ["1Gi", "2Gi"]})
    stream = PodStream("batch", shapes, Poisson(every), Exponential("6m"))
    types = [TWO, kind(4, 0.2, launch_failure=0.2), EIGHT, kind(16, 0.75), *extra]
    pool = {"instance_types": types, "initial": {"two": 1}, **pool}
    return simulate(pool, stream, until=until, seed=seed, **(karpenter or {}))


@pytest.mark.long
def test_pod_stream_scales_up_and_down_deterministically():
    first, again = simulate_stream(3), simulate_stream(3)
    assert first.frames.node_intervals.equals(again.frames.node_intervals)
    assert first.frames.disruptions.equals(again.frames.disruptions)
    assert first.metrics["nodes_removed"][0] > 3
    assert {"emptiness"} <= {method for (method,) in decisions(first, "method")}
    assert first.frames.node_scaling["reason"].str.contains("cheapest that can be had of").any()


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(4), deadline=None, phases=[Phase.generate])
@given(
    st.integers(0, 99),
    st.sampled_from([("1s", "10s"), ("4s", "5s"), ("0s", "0s"), ("20s", "60s")]),
    st.sampled_from(["10s", "7s"]),
    st.sampled_from(["30s", "20m"]),
)
def test_fast_forward_matches_stepped_run(seed, batch, poll, boot):
    slow_to_come = kind(2, 0.09, "slow", boot=boot, launch_failure=0.3)
    frames = []
    for fast_forward in (True, False):
        with pytest.MonkeyPatch.context() as patch:
            steps = count_steps(patch, fast_forward=fast_forward)
            run = simulate_stream(
                seed,
                "30m",
                every="9s",
                extra=[slow_to_come],
                expire_after="22m",
                consolidate_after="1m",
                karpenter={"batch_idle": batch[0], "batch_max": batch[1], "poll": poll},
            )
        tables = ("pods", "node_intervals", "node_scaling", "disruptions", "events", "healing")
        frames.append([len(steps), *(getattr(run.frames, name).to_csv() for name in tables)])
    assert frames[0][0] < 0.8 * frames[1][0]
    assert frames[0][1:] == frames[1][1:]


def count_steps(patch, *, fast_forward):
    """Return a list that grows with each single calendar step, and optionally disable fast-forwarding."""
    steps, step = [], Calendar.step
    patch.setattr(Calendar, "step", lambda self: steps.append(1) or step(self))
    if not fast_forward:
        patch.setattr(Calendar, "_try_fast_forward", lambda *_: False)
    return steps


# Skip shrinking, because each run takes half a second.
@pytest.mark.long
@settings(max_examples=examples(6), deadline=None, phases=[Phase.generate])
@given(
    st.integers(0, 99),
    st.sampled_from(["0", "1", "2", "10%", "50%"]),
    st.sampled_from(["WhenEmpty", "WhenEmptyOrUnderutilized", "Balanced"]),
    st.sampled_from([12, 40, 1000]),
)
def test_limits_budgets_and_costs_hold_in_random_runs(seed, nodes, policy, cores):
    """The assertions are in `check`, which runs after every simulation."""
    simulate_stream(seed, budgets=[NodeBudget(nodes=nodes)], consolidation_policy=policy, limits={"cpu": cores})


@pytest.mark.long
def test_karpenter_works_with_node_failures():
    parts = [Deployment("app", ONE_CORE, replicas=14), DaemonSet("agent", {"cpu": "100m", "memory": "1Mi"})]
    faults = [NodeFailures(name="crash", mtbf="2h", repair="20m")]
    run = simulate({}, parts, until="6h", faults=faults, seed=2)
    assert len(run.frames.faults)
    for name in run.frames:
        assert run.frames[name] is not None


# -- bad input -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("given", "error", "message"),
    [
        (
            {"consolidation_policy": "WhenUnderutilized"},
            UnknownName,
            "unknown consolidation policy 'WhenUnderutilized'; did you mean 'WhenEmptyOrUnderutilized'",
        ),
        ({"consolidate_after": "soon"}, InputError, "node pool 'default': consolidate_after"),
        ({"expire_after": 0}, InputError, "node pool 'default': expire_after"),
        ({"weight": 101}, InputError, "weight=101; expected an integer from 0 to 100"),
        ({"balanced_k": 0, "consolidation_policy": "Balanced"}, InputError, "balanced_k=0; expected a number above 0"),
        ({"balanced_k": 3}, InputError, "balanced_k=3 requires consolidation_policy='Balanced'"),
        ({"limits": {"cpu": -1}}, InputError, "limits, cpu"),
        ({"budgets": [{"nodes": "1O%"}]}, InputError, "node pool 'default': budget of '1O%' nodes"),
        (
            {"budgets": [{"nodes": "1", "schedule": "@dayly", "duration": "1h"}]},
            InputError,
            "schedule '@dayly': found 1 fields; expected five",
        ),
        (
            {"budgets": [{"nodes": "1", "schedule": "0 25 * * *", "duration": "1h"}]},
            InputError,
            "hour: '25' is reversed or out of range",
        ),
        (
            {"budgets": [{"nodes": "1", "schedule": "@daily"}]},
            InputError,
            "expected both schedule and duration, or neither",
        ),
        ({"budgets": [{"reasons": ["Emtpy"]}]}, UnknownName, "unknown reason 'Emtpy'; did you mean 'Empty'"),
        ({"budgets": [{"node": "1"}]}, UnknownName, "unknown key 'node'; did you mean 'nodes'"),
        ({"budgets": ["10%"]}, InputError, "budgets contains '10%'; expected a NodeBudget or a mapping"),
        ({"budgets": {"nodes": "10%"}}, InputError, "budgets: {'nodes': '10%'}; expected a list of NodeBudgets"),
        ({"budgets": [{"nodes": "-1"}]}, InputError, "budget of '-1' nodes: expected 0 or more"),
        ({"budgets": [{"nodes": "110%"}]}, InputError, "budget of '110%' nodes: expected 0 or more"),
        ({"budgets": [{"reasons": "Empty"}]}, InputError, "reasons: 'Empty'; expected a list"),
        ({"instance_types": "general-4"}, InputError, "instance_types: 'general-4'; expected a list"),
        ({"zones": "eu-1"}, InputError, "zones: 'eu-1'; expected a list"),
        ({"zones": [3]}, InputError, "node pool 'default': zones contains 3; expected a list of zone names"),
        ({"initial": 3}, InputError, "'default': initial: 3; expected a mapping such as {'general-4': 2}"),
        ({"initial": {"general-4": "2"}}, InputError, "initial, general-4 is '2'; expected an integer from 0"),
        ({"limits": ["cpu"]}, InputError, r"limits: \['cpu'\]; expected a mapping"),
    ],
)
def test_invalid_node_pool_is_rejected(given, error, message):
    with pytest.raises(error, match=message):
        NodePool(**given)


@pytest.mark.parametrize(
    ("given", "error", "message"),
    [
        ({"node_pools": []}, InputError, "autoscaler 'karpenter': no node pools"),
        ({"node_pools": NodePool()}, InputError, "node_pools: a single NodePool; expected a list of NodePools"),
        ({"node_pools": [NodePool(), NodePool()]}, InputError, "two node pools are named 'default'"),
        ({"node_pools": [{"nam": "a"}]}, UnknownName, "unknown key 'nam'; did you mean 'name'"),
        ({"node_pools": ["default"]}, InputError, "node_pools contains 'default'; expected a NodePool"),
        ({"node_pools": [{"instance_types": ["general-3"]}]}, InputError, "did you mean .general-"),
        (
            {"node_pools": [{"initial": {"general-5": 1}}]},
            InputError,
            "node pool 'default': .*unknown instance type 'general-5'",
        ),
        (
            {"node_pools": [{"taints": 3}]},
            InputError,
            'taints: 3; expected a list of strings such as "key=value:NoSchedule"',
        ),
        ({"evict_bare_pods": "no"}, InputError, "evict_bare_pods: 'no'; expected True or False"),
        ({"batch_idle": "20s"}, InputError, "batch_idle='20s' is above batch_max='10s'"),
        ({"poll": 0}, InputError, "poll"),
        ({"preference_policy": "ignore"}, UnknownName, "preference policy 'ignore'; did you mean 'Ignore'"),
        ({"starts": "monday"}, InputError, "starts='monday'; expected a date such as"),
    ],
)
def test_invalid_karpenter_options_are_rejected(given, error, message):
    with pytest.raises(error, match=message):
        Karpenter(**given)


def test_limit_on_unknown_resource_is_rejected():
    with pytest.raises(UnknownName, match=r"unknown resource 'nvidia.com/gpu'.*node pool 'default', limits"):
        simulate({"limits": {"nvidia.com/gpu": 4}}, Deployment("app", ONE_CORE), until="1m")


@pytest.mark.long
def test_scenario_configures_karpenter():
    pools = [
        {
            "name": "general",
            "instance_types": ["general-4", "general-8"],
            "initial": {"general-4": 1},
            "budgets": [{"nodes": "20%", "schedule": "@daily", "duration": "8h"}],
        }
    ]
    table = {
        "cluster": {"node_pools": pools},
        "deployment": [{"name": "app", "requests": {"cpu": "1", "memory": "1Gi"}, "replicas": 9}],
        "autoscaler": [{"kind": "karpenter", "node_pools": pools, "consolidation": "x"}],
        "until": "10m",
    }
    with pytest.raises(InputError, match="unknown key 'consolidation'"):
        build_scenario(table)
    del table["autoscaler"][0]["consolidation"]
    scenario = build_scenario(table)
    run = scenario.simulation.run(scenario.until)
    assert run.metrics["nodes_launched"][0] == 1
    assert run.metrics["pods_never_placed"][0] == 0


def test_second_node_autoscaler_is_rejected():
    two = [Karpenter(node_pools=[{"initial": {"general-4": 1}}]), Karpenter(name="other")]
    with pytest.raises(InputError, match="2 node autoscalers; expected one"):
        k8slab.Simulation(cluster_of(two[0].groups), Deployment("app", ONE_CORE), autoscalers=two).run("1m")

"""The descheduler: its strategies, and their interaction with the scheduler."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

import k8slab
from k8slab.domain.cluster.columns import Codes, Taint, Toleration
from k8slab.domain.cluster.pod_spec import ZONE, NodeTerm, PodSpec, PodTerm, Requirement, SpreadConstraint
from k8slab.domain.disruption.descheduling import (
    EvictablePod,
    NodeUsage,
    deviation_thresholds,
    eviction_order,
    high_node_utilization,
    low_node_utilization,
    remove_duplicates,
    spread_evictions,
)
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.errors import InputError, UnknownName
from k8slab.simulation import Deployment, Descheduler
from k8slab.simulation.health.node_failures import ListedFailures
from k8slab.simulation.health.specs import DisruptionBudget, Health


def node(number, *pods, has=10, schedulable=True):
    """Return a node with one resource. Each pod is a (pod, request) pair."""
    movable = [EvictablePod(pod, (request,)) for pod, request in pods]
    return NodeUsage(number, (sum(r for _, r in pods),), (has,), movable, schedulable)


def test_overutilized_nodes_evict_down_to_target():
    full = node(0, (1, 3), (2, 3), (3, 3))
    assert low_node_utilization([full, node(1)], [20], [50]) == [(1, 0), (2, 0)]
    # the destination has capacity for only 2
    assert low_node_utilization([full, node(1, has=4)], [20], [50]) == [(1, 0)]
    assert low_node_utilization([full, node(1)], [20], [90]) == []  # exactly at the target is not overutilized
    assert low_node_utilization([full, node(1, (9, 3))], [20], [50]) == []  # no node is underutilized
    assert low_node_utilization([full, node(1, schedulable=False)], [20], [50]) == []
    assert low_node_utilization([full, node(1)], [20], [50], number_of_nodes=1) == []
    assert low_node_utilization([node(0), node(1)], [20], [50]) == []
    with pytest.raises(InputError, match="expected 0 <= threshold <= target <= 100"):
        low_node_utilization([full], [60], [50])


def test_eviction_starts_with_fullest_node_and_least_important_pod():
    pods = [
        EvictablePod(1, (2,), priority=5),
        EvictablePod(2, (2,), qos=2),
        EvictablePod(3, (2,), qos=0),
        EvictablePod(4, (2,), -1),
    ]
    assert [one.pod for one in eviction_order(pods)] == [4, 3, 2, 1]
    nodes = [node(0, (1, 6)), node(1, (2, 4), (3, 5)), node(2)]
    assert low_node_utilization(nodes, [20], [50])[0] == (2, 1)


def test_failed_eviction_moves_on_to_next_pod():
    nodes = [node(0, (1, 3), (2, 3), (3, 3)), node(1)]
    assert low_node_utilization(nodes, [20], [50], evict=lambda pod, _: pod != 1) == [(2, 0), (3, 0)]
    assert high_node_utilization([node(0, (1, 1), (2, 1)), node(1, (3, 5))], [30], evict=lambda pod, _: pod != 1) == [
        (2, 0)
    ]


def test_pod_stays_if_it_tolerates_no_destination():
    taints = (Taint("gpu", "", "NoSchedule"),)
    pods = [EvictablePod(1, (4,)), EvictablePod(2, (4,), tolerations=(Toleration("gpu", "Exists"),))]
    full, tainted = NodeUsage(0, (8,), (10,), pods), NodeUsage(1, (0,), (10,), taints=taints)
    assert low_node_utilization([full, tainted], [20], [50]) == [(2, 0)]
    assert low_node_utilization([full, tainted, node(2)], [20], [50]) == [(1, 0)]


def test_targets_are_rounded_down_to_integers():
    """33% of 15 pods is 4, not 4.95, so a node with 4 pods accepts no more."""
    full = node(0, (1, 3), (2, 3), (3, 3))
    assert low_node_utilization([full, node(1, (9, 4), has=15)], [28], [33]) == []
    assert low_node_utilization([full, node(1, (9, 3), has=15)], [28], [33]) == [(1, 0)]


def test_utilization_is_rounded_as_upstream():
    """7 / 25 * 100 is a little more than 28 in floats."""
    nodes = [node(0, (1, 7), has=25), node(1, (2, 5))]
    assert high_node_utilization(nodes, [28]) == []
    assert high_node_utilization(nodes, [29]) == [(1, 0)]


def test_deviation_thresholds_are_relative_to_mean():
    nodes = [node(0, (1, 2)), node(1, (2, 6))]
    assert deviation_thresholds(nodes, [10], [10]) == ([30.0], [50.0])
    # A node without the resource is excluded from its mean.
    assert deviation_thresholds([*nodes, node(2, has=0)], [10], [10]) == ([30.0], [50.0])
    assert deviation_thresholds([node(0, has=0)], [10], [10]) == ([0.0], [10.0])
    assert deviation_thresholds(nodes, [90], [90]) == ([0.0], [100.0])


def test_underutilized_nodes_are_emptied_if_others_have_capacity():
    nodes = [node(0, (1, 1)), node(1, (2, 2)), node(2, (3, 5), (4, 3))]
    assert high_node_utilization(nodes, [30]) == [(1, 0), (2, 1)]
    assert high_node_utilization([*nodes[:2], node(2, (3, 9))], [30]) == [(1, 0)]
    assert high_node_utilization(nodes[:2], [30]) == []
    assert high_node_utilization(nodes, [30], number_of_nodes=2) == []


def test_duplicates_above_even_share_are_evicted():
    groups = {"web": {0: [1, 2, 3], 1: [4]}, "db": {0: [5]}}
    assert remove_duplicates(groups, 2) == [(3, 0)]
    assert remove_duplicates(groups, 4) == [(2, 0), (3, 0)]
    assert remove_duplicates(groups, 1) == []


def test_spread_evictions_match_worked_examples():
    assert spread_evictions([[1, 2, 3, 4], []], 1) == [3, 4]
    assert spread_evictions([[1, 2], [3]], 1) == []
    assert spread_evictions([], 1) == []
    with pytest.raises(InputError, match="max_skew=0"):
        spread_evictions([[1]], 0)


@pytest.mark.long
@given(st.lists(st.integers(0, 12), max_size=6), st.integers(1, 4))
def test_spread_evicts_from_domains_above_mean_and_never_increases_skew(sizes, max_skew):
    domains = [[(number, k) for k in range(size)] for number, size in enumerate(sizes)]
    gone = spread_evictions(domains, max_skew)
    assert len(set(gone)) == len(gone)
    left = [size - sum(number == pod[0] for pod in gone) for number, size in enumerate(sizes)]
    if not sizes or max(sizes) - min(sizes) <= max_skew:
        assert gone == []
        return
    assert gone
    mean = sum(sizes) / len(sizes)
    assert all(less == size or less >= int(mean) for less, size in zip(left, sizes, strict=True))
    # Evicted pods fill the smallest domains. The skew may still exceed max_skew, because upstream compares each domain
    # with the others only once per round.
    for _ in gone:
        left[int(np.argmin(left))] += 1
    assert max(left) - min(left) <= max(sizes) - min(sizes)


requests_by_node = st.lists(st.lists(st.integers(1, 5), max_size=5), min_size=1, max_size=5)


@given(requests_by_node, st.integers(0, 40), st.integers(40, 100))
def test_low_utilization_evicts_no_more_than_destinations_can_hold(nodes, low, high):
    uses = [node(k, *[((k, n), r) for n, r in enumerate(pods)], has=25) for k, pods in enumerate(nodes)]
    gone = low_node_utilization(uses, [low], [high])
    by_pod = {one.pod: one.request[0] for use in uses for one in use.pods}
    under = [use for use in uses if use.percent(0) <= low]
    room = sum(25 * high / 100 - use.used[0] for use in under)
    last = by_pod[gone[-1][0]] if gone else 0
    assert sum(by_pod[pod] for pod, _ in gone) - last < max(room, 1e-9) or not gone
    assert all(uses[where].percent(0) > high for _, where in gone)


# -- in a simulated cluster --------------------------------------------------------


def simulate(parts, cluster, until="1h", health=None, policy="kube-default", faults=(), **options):
    run = k8slab.Simulation(
        cluster, parts, autoscalers=[Descheduler(**options)], health=health, policy=policy, faults=faults
    ).run(until)
    run._world.state.check()
    return run


@pytest.mark.long
def test_bin_packing_scheduler_undoes_remove_duplicates():
    cluster = k8slab.Cluster.of(["a", "b"], [[8000, 8000], [2**34] * 2, [20, 20]])
    web = Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=4)
    fights = simulate(web, cluster, policy="most-allocated", strategies=["RemoveDuplicates"])
    assert fights.metrics["pods_descheduled"][0] >= 10  # repeats every five minutes
    assert fights.metrics["pods_moved_back"][0] == pytest.approx(fights.metrics["pods_descheduled"][0], abs=2)
    back = fights.frames.descheduled
    assert (back["node"] == "a").all()
    vital = Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=4, priority=2_000_000_000)
    kept = simulate(vital, cluster, policy="most-allocated", strategies=["RemoveDuplicates"])
    assert "pods_descheduled" not in kept.metrics
    agrees = simulate(web, cluster, policy="least-allocated", strategies=["RemoveDuplicates"])
    assert "pods_descheduled" not in agrees.metrics


@pytest.mark.long
def test_low_utilization_moves_pods_to_empty_nodes_once():
    bound = k8slab.Workload.of([f"p{k}" for k in range(6)], [[1000, 2**30, 1]] * 6)
    cluster = k8slab.Cluster.of(["a", "b"], [[8000, 8000], [2**34] * 2, [20, 20]], bound=bound, bound_node=[0] * 6)
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"})
    run = simulate(app, cluster, policy="least-allocated", evict_bare_pods=True)
    assert run.metrics["pods_descheduled"][0] == 2
    assert run.metrics["pods_moved_back"][0] == 0
    assert simulate(app, cluster, policy="least-allocated").metrics.get("pods_descheduled") is None
    limited = simulate(app, cluster, policy="least-allocated", evict_bare_pods=True, max_total=1, until="6m")
    assert limited.metrics["pods_descheduled"][0] == 1


@pytest.mark.long
def test_pods_violating_spread_move_to_other_zone():
    spread = SpreadConstraint(ZONE, 1, True, (Requirement("app", "In", ("web",)),))
    specs = Codes.constant(PodSpec(spread=(spread,)), 4)
    labels = {"app": Codes.constant("web", 4)}
    bound = k8slab.Workload.of([f"p{k}" for k in range(4)], [[1000, 2**30, 1]] * 4, specs=specs, labels=labels)
    cluster = k8slab.Cluster.of(
        ["a", "b"],
        [[8000, 8000], [2**34] * 2, [20, 20]],
        bound=bound,
        bound_node=[0] * 4,
        labels={ZONE: Codes.of(["x", "y"])},
    )
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"})
    run = simulate(app, cluster, strategies=["RemovePodsViolatingTopologySpreadConstraint"], evict_bare_pods=True)
    assert run.frames.descheduled["target"].tolist() == ["b", "b"]
    assert run.metrics["pods_moved_back"][0] == 0


def test_pod_violating_spread_stays_if_only_own_zone_has_capacity():
    spread = PodSpec(spread=(SpreadConstraint(ZONE, 1, True, (Requirement("app", "In", ("web",)),)),))
    bound = k8slab.Workload.of(
        ["p0", "p1", "p2", "full"],
        [[1000, 2**30, 1]] * 3 + [[8000, 1, 1]],
        specs=Codes.of([spread, spread, spread, None]),
        labels={"app": Codes.of(["web", "web", "web", None])},
    )
    cluster = k8slab.Cluster.of(
        ["a", "empty", "b"],
        [[8000] * 3, [2**34] * 3, [20] * 3],
        bound=bound,
        bound_node=[0, 0, 0, 2],
        labels={ZONE: Codes.of(["x", "x", "y"])},
    )
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"})
    run = simulate(app, cluster, strategies=["RemovePodsViolatingTopologySpreadConstraint"], evict_bare_pods=True)
    assert "pods_descheduled" not in run.metrics


def count_spread_evictions(pods, spec, **columns):
    """Place these pod counts on nodes x, y and z, one per zone, and return the number of evictions."""
    web = PodSpec(spread=(SpreadConstraint(ZONE, 1, True, (Requirement("app", "In", ("web",)),)),), **spec)
    count = sum(pods)
    bound = k8slab.Workload.of(
        [f"p{k}" for k in range(count)],
        [[1000, 2**30, 1]] * count,
        specs=Codes.constant(web, count),
        labels={"app": Codes.constant("web", count)},
    )
    cluster = k8slab.Cluster.of(
        ["x", "y", "z"],
        [[8000] * 3, [2**34] * 3, [20] * 3],
        bound=bound,
        bound_node=[node for node, here in enumerate(pods) for _ in range(here)],
        labels={ZONE: Codes.of(["x", "y", "z"]), "pool": Codes.of(["web", "web", "gpu"])},
        **columns,
    )
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"}, replicas=0)
    by_zone = ["RemovePodsViolatingTopologySpreadConstraint"]
    run = simulate(app, cluster, "6m", strategies=by_zone, evict_bare_pods=True)
    return len(run.frames.descheduling)


def test_spread_ignores_zones_excluded_by_node_selector():
    """Otherwise z, which no pod may use, would be the only zone below the mean."""
    assert count_spread_evictions([5, 3, 0], {"node_selector": (("pool", "web"),)}) == 1


def test_spread_counts_cordoned_zone_as_scheduler_does():
    """The scheduler would reject y, which has 3 more pods than z, so an evicted pod would stay pending."""
    cordoned = np.array([0, 0, NODE_STATES.index(NodeState.CORDONED)], dtype=np.int8)
    assert count_spread_evictions([5, 3, 0], {}, states=cordoned) == 0


@pytest.mark.parametrize(
    ("spec", "goes"),
    [
        ({"node_preferred": ((1, NodeTerm()),)}, "first"),
        ({"far_preferred": ((1, PodTerm("rack", None)),)}, "second"),
        ({"anti_affinity": (PodTerm("rack", ()),)}, "second"),
    ],
)
def test_spread_prefers_evicting_pods_without_node_affinity(spec, goes):
    """Inter-pod affinity and anti-affinity do not affect the order."""
    spread = (SpreadConstraint(ZONE, 1, True, (Requirement("app", "In", ("web",)),)),)
    bound = k8slab.Workload.of(
        ["first", "second"],
        [[1000, 2**30, 1]] * 2,
        specs=Codes.of([PodSpec(spread=spread, **given) for given in ({}, spec)]),
        labels={"app": Codes.constant("web", 2)},
    )
    cluster = k8slab.Cluster.of(
        ["a", "b"],
        [[8000] * 2, [2**34] * 2, [20] * 2],
        bound=bound,
        bound_node=[0, 0],
        labels={ZONE: Codes.of(["x", "y"])},
    )
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"}, replicas=0)
    by_zone = ["RemovePodsViolatingTopologySpreadConstraint"]
    run = simulate(app, cluster, "6m", strategies=by_zone, evict_bare_pods=True)
    assert run.frames.descheduling["pod"].tolist() == [goes]


def test_duplicates_stay_on_their_only_feasible_node():
    cluster = k8slab.Cluster.of(
        ["a", "b", "c"], [[8000] * 3, [2**34] * 3, [20] * 3], labels={"pool": Codes.of(["gpu", "web", "web"])}
    )
    web = Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=4, spec={"nodeSelector": {"pool": "gpu"}})
    assert "pods_descheduled" not in simulate(web, cluster, strategies=["RemoveDuplicates"]).metrics


def test_best_effort_pod_is_evicted_first():
    bound = k8slab.Workload.of(["asks", "asks-too", "nothing"], [[4000, 2**30, 1], [4000, 2**30, 1], [0, 0, 1]])
    cluster = k8slab.Cluster.of(["a", "b"], [[8000, 8000], [2**34] * 2, [20, 20]], bound=bound, bound_node=[0] * 3)
    app = Deployment("app", {"cpu": "100m", "memory": "1Mi"})
    run = simulate(app, cluster, evict_bare_pods=True, max_total=1, until="6m")
    assert run.frames.descheduling["pod"].tolist() == ["nothing"]


CPU_ONLY = {"thresholds": {"cpu": 20}, "targets": {"cpu": 50}}


def uniform_cluster(nodes, **columns):
    names = [f"n{k}" for k in range(nodes)]
    return k8slab.Cluster.from_frame({"node": names, "cpu": [10] * nodes, "memory": ["10Gi"] * nodes, **columns})


def prefers(pool):
    term = {"matchExpressions": [{"key": "pool", "operator": "In", "values": [pool]}]}
    rule = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]}
    return {"affinity": {"nodeAffinity": rule}}


def test_untolerated_node_is_not_a_destination():
    cluster = uniform_cluster(3, taints=["", "", "dedicated=gpu:NoSchedule"])
    run = simulate(Deployment("web", {"cpu": 1}, replicas=14), cluster, **CPU_ONLY)
    assert "pods_descheduled" not in run.metrics


@pytest.mark.long
def test_node_without_free_memory_is_not_a_destination():
    cluster = uniform_cluster(2, **{"label:pool": ["x", "y"]})
    big = Deployment("big", {"cpu": "500m", "memory": "10Gi"}, spec={"nodeSelector": {"pool": "y"}})
    web = Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=9)
    assert "pods_descheduled" not in simulate([big, web], cluster, **CPU_ONLY).metrics


def test_next_pod_is_tried_if_budget_blocks_eviction():
    cluster = uniform_cluster(2, **{"label:pool": ["x", "y"]})
    db = Deployment("db", {"cpu": 1}, replicas=4, spec={"nodeSelector": {"pool": "x"}})
    web = Deployment("web", {"cpu": 1}, replicas=4, spec=prefers("x"))
    held = Health(budgets=[DisruptionBudget(name="db", workload="db", min_available="100%")])
    run = simulate([db, web], cluster, "6m", held, **CPU_ONLY)
    # One web pod starts on y, because a Deployment's pods are spread.
    assert run.frames.descheduling["pod"].tolist() == ["web-0", "web-1"]


@pytest.mark.long
def test_no_pod_is_evicted_from_failed_node():
    cluster = uniform_cluster(4, **{"label:pool": ["x", "y", "y", "y"]})
    web = Deployment("web", {"cpu": 1}, replicas=8, spec=prefers("x"))
    dies = [ListedFailures(events=[{"node": "n0", "at": "200s", "duration": "2h"}])]
    assert "pods_descheduled" not in simulate(web, cluster, "6m", faults=dies, **CPU_ONLY).metrics


@pytest.mark.long
def test_spread_ignores_terminating_pods():
    cluster = uniform_cluster(4, **{f"label:{ZONE}": ["x", "x", "y", "y"]})
    rule = {
        "maxSkew": 1,
        "topologyKey": ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    web = Deployment("web", {"cpu": 2}, replicas=6, labels={"app": "web"}, spec={"topologySpreadConstraints": [rule]})
    dies = [ListedFailures(events=[{"node": "n0", "at": "1m", "duration": "2h"}])]
    by_zone = ["RemovePodsViolatingTopologySpreadConstraint"]
    # The first round runs after the failed node's pods have been replaced.
    run = simulate(web, cluster, faults=dies, strategies=by_zone, period="10m")
    assert "pods_descheduled" not in run.metrics


def test_burstable_pods_are_evicted_before_guaranteed():
    size = {"cpu": "10", "memory": "10Gi", "pods": "10"}
    ready = {"allocatable": size, "conditions": [{"type": "Ready", "status": "True"}]}
    nodes = [{"kind": "Node", "metadata": {"name": name}, "status": ready} for name in "ab"]
    asked = {"requests": {"cpu": "3", "memory": "1Gi"}}
    pods = [
        {
            "kind": "Pod",
            "metadata": {"name": qos.lower()},
            "status": {"phase": "Running", "qosClass": qos},
            "spec": {"nodeName": "a", "containers": [{"name": "c", "resources": asked}]},
        }
        for qos in ("Guaranteed", "Burstable")
    ]
    cluster = k8slab.Cluster.from_kubernetes({"kind": "List", "items": [*nodes, *pods]})
    run = simulate(Deployment("web", {}, replicas=0), cluster, "6m", evict_bare_pods=True, **CPU_ONLY)
    assert run.frames.descheduling["pod"].tolist() == ["default/burstable"]


def test_descheduler_respects_disruption_budgets():
    cluster = k8slab.Cluster.of(["a", "b"], [[8000, 8000], [2**34] * 2, [20, 20]])
    web = Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=4)
    held = Health(budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    run = simulate(web, cluster, policy="most-allocated", strategies=["RemoveDuplicates"], health=held)
    assert "pods_descheduled" not in run.metrics


@pytest.mark.parametrize(
    ("given", "error", "message"),
    [
        ({"strategies": ["LowNodeUtilisation"]}, UnknownName, "did you mean 'LowNodeUtilization'"),
        ({"strategies": []}, InputError, "no strategies"),
        ({"thresholds": {"cpu": 120}}, InputError, "thresholds, cpu=120; expected a percentage"),
        ({"thresholds": {"cpu": 60}, "targets": {"cpu": 50}}, InputError, "of cpu, 60, is above its target 50"),
        ({"thresholds": {"cpu": 6}}, InputError, "thresholds name"),
        ({"period": 0}, InputError, "period"),
        ({"thresholds": {"cpu": "20"}, "targets": {"cpu": 50}}, InputError, "cpu='20'; expected a percentage"),
        ({"thresholds": {}, "targets": {}}, InputError, "no thresholds"),
        ({"strategies": "RemoveDuplicates"}, InputError, "strategies: 'RemoveDuplicates'; expected a list"),
        ({"number_of_nodes": -1}, InputError, "number_of_nodes=-1; expected an integer"),
        ({"number_of_nodes": None}, InputError, "number_of_nodes=None; expected an integer"),
        ({"deviation": "no"}, InputError, "deviation: 'no'; expected True or False"),
        ({"targets": None}, InputError, "targets: None; expected a mapping"),
        ({"max_total": -1}, InputError, "max_total=-1; expected an integer"),
    ],
)
def test_invalid_descheduler_options_are_rejected(given, error, message):
    with pytest.raises(error, match=message):
        Descheduler(**given)

"""Scale-down in simulations: agreement with the reference rules, and the rules about pods and taints."""

from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
import pytest

import k8slab
from k8slab.application.node_autoscaling.running_pods import STAYS
from k8slab.application.node_autoscaling.scale_down import ScaleDownPlanner
from k8slab.application.node_autoscaling.soft_taints import DELETION_CANDIDATE
from k8slab.conformance.controllers.cluster_autoscaler import removable_at
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.cluster_autoscaler import scale_down as reference
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import NodePod
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT, SCALE_DOWN_DISABLED
from k8slab.simulation import (
    ClusterAutoscaler,
    DaemonSet,
    Deployment,
    Exponential,
    InstanceType,
    Job,
    Karpenter,
    ListedFailures,
    NodeGroup,
    NodePool,
    PodStream,
    Poisson,
    cluster_of,
)
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec

SMALL = InstanceType(name="small", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2, boot="60s")
GROUP = NodeGroup(name="pool", instance_type=SMALL, max_size=30)
IN_GROUP = {"node-group": "pool"}
WIDE_SPREAD = {
    "topologySpreadConstraints": [
        {
            "maxSkew": 9,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {},
        }
    ]
}


def is_ready(state, row):
    return NODE_STATES[state.node_state[row]] not in (NodeState.NOT_READY, NodeState.UNKNOWN)


def reference_reason(planner, row, reserved, now_ns):
    """Return the verdict of the scalar eligibility rule on a node and its pods."""
    state, rules = planner._state, planner._rules
    rows = np.concatenate([state.pods_on(row), reserved.pods[reserved.nodes == row]])
    pods = [
        NodePod(dict(zip(state.schema.names, state.pod_request[pod].tolist(), strict=True)), daemon_set=bool(daemon))
        for pod, daemon in zip(rows, planner._classifier._is_daemon(rows), strict=True)
    ]
    candidate = reference.ScaleDownCandidate(
        state.node_name(row),
        dict(zip(state.schema.names, state.allocatable[:, row].tolist(), strict=True)),
        pods,
        ready=is_ready(state, row),
        to_be_deleted_ns=now_ns if row in planner._deleting_nodes() else None,
        scale_down_disabled=state.node_labels(row).get(SCALE_DOWN_DISABLED) == "true",
    )
    override = planner._provider.groups[planner._provider.group_of()[row]].utilization_threshold
    threshold = rules.utilization_threshold if override is None else override
    return reference.eligibility(
        candidate, reference.EligibilityConfig(threshold, rules.unready_enabled, rules.ignored), now_ns
    )


def reference_deletions(planner, now_ns, sizes, ongoing):
    """Return the names of the nodes that the scalar rule removes, group by group."""
    state, rules, selected = planner._state, planner._rules, set()
    for number, group in enumerate(planner._provider.groups):
        rows = [row for row in planner.unneeded if planner._provider.group_of()[row] == number]
        nodes = {row: reference.UnneededNode(planner.unneeded[row], is_ready(state, row)) for row in rows}
        on_node = {row: state.pods_on(row) for row in rows}
        busy = {row for row, pods in on_node.items() if (planner._classifier.statuses(pods) != STAYS).any()}
        unneeded_ns = rules.unneeded_ns if group.unneeded_ns is None else group.unneeded_ns
        group_state = reference.GroupState(
            sizes[number], group.min_size, ongoing[number], unneeded_ns, rules.unready_ns
        )
        empty, drain = ([nodes[row] for row in rows if (row in busy) == side] for side in (False, True))
        chosen = {id(item) for part in removable_at(empty, drain, group_state, now_ns) for item in part}
        selected |= {row for row in rows if id(nodes[row]) in chosen}
    return selected


def random_simulation(seed):
    rng = np.random.default_rng(seed)
    groups = [
        replace(GROUP, name="a", min_size=2, initial=6),
        replace(GROUP, name="b", initial=3, utilization_threshold=0.75, unneeded_time=int(rng.choice([0, 30, 200]))),
        replace(GROUP, name="kept", initial=1, max_size=1, labels={SCALE_DOWN_DISABLED: "true"}),
    ]
    autoscaler = ClusterAutoscaler(
        groups=groups,
        evict_bare_pods=True,
        unneeded_time="1m",
        unready_time="2m",
        delay_after_add="1m",
        scale_down_unready_enabled=bool(seed % 3),
        ignore_daemonsets_utilization=bool(seed % 2),
        max_scale_down_parallelism=100,
        max_drain_parallelism=100,
    )
    shapes = k8slab.Workload.from_frame({"pod": list("xyz"), "cpu": [0.5, 1, 1.5], "memory": ["6Gi", "1Gi", "2Gi"]})
    parts = [PodStream("batch", shapes, Poisson("15s"), Exponential("5m")), DaemonSet("agent", {"cpu": "500m"})]
    outage = ListedFailures(events=[{"at": int(rng.integers(60)), "duration": "20m", "node": "a-0"}])
    return k8slab.Simulation(cluster_of(groups), parts, autoscalers=[autoscaler], faults=[outage], seed=seed)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.compiled
@pytest.mark.parametrize("seed", range(3))
def test_every_scan_agrees_with_the_reference_rules(seed, monkeypatch):
    update, split, overdue = (
        getattr(ScaleDownPlanner, name) for name in ("update_unneeded", "select_deletions", "overdue")
    )
    reasons, scan = set(), {}

    def checked_update(planner, now_ns, pending, sizes):
        update(planner, now_ns, pending, sizes)
        reserved = pending.reserved
        groups, candidates = planner._provider.group_of(), set(planner._candidates(reserved, sizes).tolist())
        for row in np.flatnonzero(planner._state.node_alive).tolist():
            reason = reference_reason(planner, row, reserved, now_ns)
            reasons.add(reason.value)
            may_shrink = sizes[groups[row]] > planner._provider.groups[groups[row]].min_size
            expected = reason.value == "NoReason" and may_shrink and row not in planner._recheck_at_ns
            assert (row in candidates) == expected, (now_ns, row, reason)

    def checked_overdue(planner, now_ns):
        scan["now_ns"], rows = now_ns, overdue(planner, now_ns)
        unlimited = np.full(len(planner._provider.groups), NEVER)
        assert set(rows.tolist()) == reference_deletions(planner, now_ns, unlimited, unlimited * 0)
        return rows

    def checked_split(planner, rows, sizes, ongoing, in_progress):
        due = split(planner, rows, sizes, ongoing, in_progress)
        selected = {int(row) for group in (*due.empty, *due.drain) for row in group.nodes}
        assert selected == reference_deletions(planner, scan["now_ns"], sizes, ongoing)
        scan["deleted"] = scan.get("deleted", 0) + len(selected)
        return due

    monkeypatch.setattr(ScaleDownPlanner, "update_unneeded", checked_update)
    monkeypatch.setattr(ScaleDownPlanner, "overdue", checked_overdue)
    monkeypatch.setattr(ScaleDownPlanner, "select_deletions", checked_split)
    random_simulation(seed).run("40m", progress=False)
    assert reasons >= {"NoReason", "NotUnderutilized", "ScaleDownDisabledAnnotation"}
    assert scan["deleted"] >= 3


def removed_nodes(objects, until="30m", **options):
    """Return the time in seconds at which the scale-down of each node began."""
    cluster = k8slab.Cluster.from_kubernetes(objects)
    autoscaler = ClusterAutoscaler(groups=[GROUP], max_drain_parallelism=10, **options)
    frame = k8slab.Simulation(cluster, [], autoscalers=[autoscaler]).run(until, progress=False).frames.node_scaling
    frame = frame[frame["action"].str.startswith("scale-down")]
    return dict(zip(frame["node"], frame["time_ns"] // SECOND_NS, strict=True))


def two_nodes(**pod):
    return [node("spare"), node("managed", labels=IN_GROUP), live_pod("pod", "managed", **pod)]


@pytest.mark.mostly_long
@pytest.mark.parametrize("spec", [{}, WIDE_SPREAD], ids=["kernel", "plugins"])
def test_two_candidates_do_not_count_on_the_same_capacity(spec):
    nodes = [node("spare", cpu="2"), node("x", labels=IN_GROUP), node("y", labels=IN_GROUP)]
    pods = [live_pod(name, name, pod_spec("2", **spec), ("ReplicaSet", "web")) for name in "xy"]
    assert list(removed_nodes([*nodes, *pods])) == ["x"]


def test_pod_of_a_custom_controller_blocks_scale_down():
    objects = two_nodes(owner=("Workflow", "build"))
    assert removed_nodes(objects) == {}
    assert list(removed_nodes(objects, skip_nodes_with_custom_controller_pods=False)) == ["managed"]
    assert k8slab.removable_nodes(k8slab.Cluster.from_kubernetes(objects)).frame["reason"].tolist() == [
        "",
        "NotReplicated",
    ]


@pytest.mark.long
def test_system_pod_blocks_scale_down_for_an_hour():
    objects = two_nodes(owner=("ReplicaSet", "dns"), namespace="kube-system")
    # The node is checked again every 5 minutes, and must then be unneeded for 10.
    assert 4200 < removed_nodes(objects, "2h")["managed"] <= 4520
    assert 1200 < removed_nodes(objects, blocking_system_pod_timeout="10m")["managed"] <= 1520
    assert removed_nodes(two_nodes(namespace="kube-system"), "2h") == {}


def test_removable_nodes_measure_the_age_of_system_pods_against_the_dump_or_a_given_time():
    objects = two_nodes(owner=("ReplicaSet", "dns"), namespace="kube-system")

    def reason(objects, **options):
        return k8slab.removable_nodes(k8slab.Cluster.from_kubernetes(objects), **options).frame["reason"][1]

    assert reason(objects) == reason(objects, now=datetime(2026, 1, 1, 1, tzinfo=UTC)) == "UnmovableKubeSystemPod"
    assert reason(objects, now=datetime(2026, 1, 1, 1, 0, 1, tzinfo=UTC)) == ""
    assert reason([*objects, live_pod("later", "spare", started="2026-01-01T02:00:00Z")]) == ""


def soft_tainted(parts, until, nodes, **options):
    groups = [replace(GROUP, initial=nodes)]
    autoscaler = ClusterAutoscaler(groups=groups, **options)
    state = k8slab.Simulation(cluster_of(groups), parts, autoscalers=[autoscaler]).run(until)._world.state
    return [row for row in range(nodes) if DELETION_CANDIDATE in state.node_taints(row)], state


def test_each_scan_soft_taints_a_limited_number_of_unneeded_nodes():
    assert [len(soft_tainted([], until, 25)[0]) for until in ("9s", "10s", "20s", "30s")] == [0, 10, 20, 25]
    assert soft_tainted([], "1m", 25, max_bulk_soft_taint_count=0)[0] == []


@pytest.mark.long
def test_soft_taint_steers_pods_away_until_the_node_is_needed():
    web, small = Deployment("web", {"cpu": "3"}), Job("small", {"cpu": "500m"}, at="1m")
    tainted, state = soft_tainted([web, small], "2m", 2)
    assert state.pod_node[0] == state.pod_node[1] == 1 - tainted[0]
    assert len(set(soft_tainted([web, small], "2m", 2, max_bulk_soft_taint_count=0)[1].pod_node)) == 2
    assert soft_tainted([web, Job("large", {"cpu": "3"}, at="1m")], "2m", 2)[0] == []


@pytest.mark.long
@pytest.mark.parametrize(("value", "first_s"), [("20m", 1200), ("true", None), ("1d", 0), ("0s", 0)])
def test_karpenter_waits_for_the_do_not_disrupt_duration(value, first_s):
    large = replace(SMALL, name="large", resources={"cpu": 16, "memory": "64Gi"}, price_per_hour=1.0)
    karpenter = Karpenter(node_pools=[NodePool(instance_types=[SMALL, large], initial={"large": 1})])
    web = Deployment("web", {"cpu": "1"}, labels={DO_NOT_DISRUPT: value})
    run = k8slab.Simulation(cluster_of(karpenter.groups), web, autoscalers=[karpenter]).run("1h")
    launched_s = run.frames.node_intervals["launched_s"].tolist()[1:]
    assert launched_s == [] if first_s is None else first_s < launched_s[0] <= first_s + 30

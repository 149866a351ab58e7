"""The start of a run, its drains and outages, and the volumes that its pods wait for."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.experiments.progress import ProgressBar
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.forks import Forks
from k8slab.operations.what_if.outcomes import Comparison, given_up_pods, pods_of
from k8slab.operations.what_if.reasons import Cause
from k8slab.operations.what_if.steady_state import evicting_nodes, force_delete, settle_again, start_run
from k8slab.operations.what_if.tables import node_table
from k8slab.policies.plugins.base import RejectionKind
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.steady_states import baseline_of, settled
from tests.support.kubernetes.volume_claims import bound_claim

SECOND = 10**9
BAR = ProgressBar("", 1, silent=True)


def placement(steady):
    """Return the workload or the name, the node and the status of each pod."""
    pods = pods_of(steady).values()
    return sorted(((pod.workload or pod.name).removeprefix("default/"), pod.node, pod.status) for pod in pods)


def start_of(baseline, **options):
    return start_run(baseline.adoption, baseline.policy, baseline.seed, BAR, **options)


@pytest.fixture(scope="module")
def two_workloads():
    slow = running("Deployment", "slow", "a", minReadySeconds=40)
    return baseline_of(node("a"), *running("Deployment", "quick", "a"), *slow)


@pytest.mark.parametrize(
    ("order", "first", "has_backoff"),
    [(0, "quick", False), (1, "slow", False), (2, "quick", True), (3, "slow", True), (4, "quick", False)],
)
def test_four_orders_combine_both_workload_orders_with_and_without_backoff(two_workloads, order, first, has_backoff):
    world = start_of(two_workloads, order=order).world
    assert world.workloads.names[0] == f"default/{first}"
    assert world.scheduler._backoff_ns.any() == has_backoff


@pytest.mark.parametrize(("at_once", "begin_s"), [(False, 660), (True, 5)])
def test_run_starts_just_before_its_outages_and_waits_for_the_slowest_workload(two_workloads, at_once, begin_s):
    start = start_of(two_workloads, at_once=at_once)
    assert (start.begin_ns, start.world.clock.now()) == (begin_s * SECOND, begin_s * SECOND - 1)
    assert start.quiet_ns == (660 + 40) * SECOND


def test_second_run_of_an_order_is_recorded_and_then_restored(two_workloads):
    forks = Forks()
    starts = []
    for _ in range(4):
        with forks.lend(0, lambda: start_of(two_workloads)) as start:
            assert start.world.state.pod_alive.sum() == 2
            start.world.state.remove_pods(np.array([0]))
            starts.append(start)
    assert [start is starts[1] for start in starts] == [False, True, True, True]


def test_budget_that_allows_one_eviction_at_a_time_slows_a_drain():
    baseline = baseline_of(node("a"), node("b"), *running("Deployment", "web", "aaa"), budget("web", maxUnavailable=1))
    after = settled(baseline, drain="a")
    assert placement(after) == [("web", "b", "running")] * 3
    assert after.start_ns == 2 * 660 * SECOND  # The cluster first rests for one more quiet period.
    assert after.settled_s == 10  # kubectl retries each refused eviction after 5 s.
    # Kubernetes taints one node of a zone every 10 s.
    assert replace(after, lost=np.array([0, 1])).settled_s == 20
    assert replace(after, lost=np.array([0, 1]), start_ns=after.start_ns + 10 * SECOND).settled_s == 0


def test_nodes_of_one_command_are_all_cordoned_and_then_emptied_in_the_given_order():
    apps = [*running("Deployment", "api", "a"), *running("Deployment", "web", "b")]
    after = settled(baseline_of(node("a"), node("b"), node("c", cpu="1"), *apps), drain=["b", "a"])
    assert placement(after) == [("api", "", "pending"), ("web", "c", "running")]
    (reason,) = after.pending_reasons(after.world.state.pending_rows().tolist())
    assert len(reason.rejections) == 2  # The cordon and the CPU.


def test_pod_returns_to_its_node_when_both_nodes_are_drained_and_uncordoned_in_turn():
    baseline = baseline_of(node("a"), node("b"), *running("StatefulSet", "db", "a"))
    after = settled(baseline, drain=["a", "b"], one_by_one=True, uncordon=True)
    (row,) = Comparison(baseline.steady_state(), after).outcomes()
    assert (row.outcome, row.from_node, row.to_node, row.reason.causes) == ("moved", "a", "a", (Cause.NODE_DRAINED,))
    assert node_table(baseline.steady_state(), after)["status"].tolist() == ["ready", "ready"]


def test_drain_that_is_given_up_leaves_its_node_cordoned_and_names_its_blockers():
    twice = [budget("twice", minAvailable=0), budget("twice", minAvailable=0) | {"metadata": {"name": "second"}}]
    objects = [*running("Deployment", "held", "a"), budget("held", maxUnavailable=0), *twice]
    objects += [live_pod("bare", "b", labels={"app": "twice"}), *running("Deployment", "web", "b")]
    baseline = baseline_of(node("a"), node("b"), *objects)
    change = Change(drain=["a", "b"], one_by_one=True)
    after = baseline.settle(change, baseline.dump, baseline.adoption, skip_blocked=True)
    blockers = [(item.workload, item.from_node, item.reason.budget) for item in given_up_pods(after)]
    assert blockers == [("default/held", "a", "default/held"), ("", "b", "")]
    assert placement(after) == [("bare", "b", "running"), ("held", "a", "running"), ("web", "", "pending")]


def test_run_outlasts_the_longest_toleration_and_force_deletion_frees_a_stateful_pod():
    tolerations = [
        {
            "key": "node.kubernetes.io/unreachable",
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": 3000,
        },
        {"key": "gpu", "operator": "Exists"},
    ]
    objects = [*running("Deployment", "slow", "a", pod_spec(tolerations=tolerations)), live_pod("stays", "b")]
    nodes = node("a"), node("b", "b"), node("c", "b", taints=[{"key": "db", "effect": "NoSchedule"}])
    after = settled(baseline_of(*nodes, *objects, *running("StatefulSet", "db", "a")), lose_zone="a")
    assert placement(after) == [("db", "a", "terminating"), ("slow", "b", "running"), ("stays", "b", "running")]
    assert 3000 < after.settled_s < 3060  # The node counts as unreachable within a minute.
    assert evicting_nodes(after.world).tolist() == [0]
    after = force_delete(after, BAR)
    assert placement(after) == [("db", "b", "running"), ("slow", "b", "running"), ("stays", "b", "running")]


def mounting(claim, cpu="0"):
    return pod_spec(cpu, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim}}])


def test_only_an_attached_single_node_volume_holds_back_a_pod_on_another_node():
    objects = [node("a", unschedulable=True), node("b")]
    objects.append({"kind": "CSIDriver", "metadata": {"name": "plain"}, "spec": {"attachRequired": False}})
    kinds = [("once", "ReadWriteOnce", "disk"), ("many", "ReadWriteMany", "disk"), ("plain", "ReadWriteOnce", "plain")]
    for name, mode, driver in kinds:
        volume, claim = bound_claim(name, mode)
        volume["spec"]["csi"]["driver"] = driver
        objects += [volume, claim, *running("Deployment", name, "a", mounting(name), replicas=2)]
    objects += [*bound_claim("near"), *running("Deployment", "near", "b", mounting("near"), replicas=2)]
    objects += [*bound_claim("new"), manifest("Deployment", "new", mounting("new"))]
    steady = baseline_of(*objects).steady_state()
    assert [pod for pod in placement(steady) if pod[2] != "running"] == [("once", "b", "pending")]
    (row,) = steady.unattached
    (reason,) = steady.pending_reasons([row])
    assert "claim default/once is attached to node a" in reason.text
    state = steady.world.state
    assert state.pod_ready_ns[row] > steady.world.clock.now()

    # The waiting pod starts once the first pod has released the volume.
    state.remove_pods(np.array([pods_of(steady)["default/once-5d9-0"].row]))
    steady = settle_again(steady, BAR)
    assert (steady.settled, steady.unattached) == (True, {})
    assert state.pod_ready_ns[row] <= steady.world.clock.now()


def test_pods_of_a_stateful_set_are_pending_for_reasons_of_their_own():
    claims = [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]
    options = {"replicas": 2, "podManagementPolicy": "Parallel", "volumeClaimTemplates": claims}
    volumes = bound_claim("data-db-0", zone="a")  # The claim of the second pod gets no volume.
    lacking = live_pod("lacking", None, mounting("absent"))
    objects = [node("a", cpu="1"), node("b", "b"), *volumes, manifest("StatefulSet", "db", pod_spec("2"), **options)]
    steady = baseline_of(*objects, lacking).steady_state()
    pods = pods_of(steady)
    first, second, third = steady.pending_reasons([pods[f"default/{name}"].row for name in ("db-0", "db-1", "lacking")])
    assert first.text.startswith("0/2 nodes are available: 1 Insufficient cpu")
    assert third.rejections == {RejectionKind.MISSING_VOLUME}
    assert ("node affinity" in first.text, "node affinity" in second.text) == (True, False)

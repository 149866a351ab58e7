"""The outcome of each pod in small changes, and the pairing of pods with their replacements."""

import warnings
from types import SimpleNamespace

import pytest

import k8slab
from k8slab.application.runtime.labels import WORKLOAD
from k8slab.domain.cluster.columns import NEVER
from k8slab.operations.what_if.outcomes import Comparison, Outcome, Pod, _match_replacements, _with_new_workloads
from k8slab.operations.what_if.reasons import Cause, Reason
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.fixture(autouse=True)
def one_order_of_placement(monkeypatch):
    """These outcomes do not depend on the order, and further orders take most of the time."""
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)


def cluster(*objects, nodes="ab"):
    return k8slab.ClusterWhatIf([*(node(name, name) for name in nodes), *objects], progress=False)


def outcomes(answer):
    return [(item.workload.removeprefix("default/"), item.outcome, *item.reason.causes) for item in answer.pod_outcomes]


def pods(*rows, is_stateful=False):
    return {name: Pod(0, name, workload, on, "running", is_stateful, False, False) for name, workload, on in rows}


def pairs(before, after, known=None):
    predecessors, departed = _match_replacements(before, after, known or {})
    left = [pod.name for items in departed.values() for pod in items]
    return {name: pod.name for name, pod in predecessors.items()}, left


def test_replacement_is_the_known_one_or_first_one_on_the_same_node():
    before = pods(("1", "web", "a"), ("2", "web", "b"), ("3", "web", "c"), ("stays", "web", "b"))
    after = pods(("stays", "web", "b"), ("x", "web", "d"), ("y", "web", "b"))
    assert pairs(before, after) == ({"y": "2", "x": "1"}, ["3"])
    assert pairs(before, after, {"3": "y", "1": "gone too"}) == ({"y": "3", "x": "1"}, ["2"])


def test_bare_and_stateful_pods_replace_no_other():
    assert pairs(pods(("1", "", "a")), pods(("2", "", "a"))) == ({}, ["1"])
    assert pairs(pods(("db-0", "db", "a")), pods(("db-1", "db", "a"), is_stateful=True)) == ({}, ["db-0"])


@pytest.mark.long
def test_drain_treats_each_kind_of_pod():
    tolerant = pod_spec("0", nodeSelector={"kubernetes.io/hostname": "a"}, tolerations=[{"operator": "Exists"}])
    scratch = pod_spec("0", volumes=[{"name": "v", "emptyDir": {}}])
    answer = cluster(
        live_pod("bare", "a"),
        *running("DaemonSet", "agent", "ab", scratch),
        *running("Deployment", "cache", "a", scratch),
        *running("Deployment", "held", "a"),
        *running("Deployment", "huge", [None], pod_spec("9")),
        *running("Deployment", "other", "b"),
        *running("StatefulSet", "returns", "a", tolerant),
        budget("held", maxUnavailable=0),
    ).drain("a")
    assert outcomes(answer) == [
        ("held", "blocked", Cause.EVICTION_REFUSED),
        ("", "deleted", Cause.NODE_DRAINED, Cause.NO_CONTROLLER_IN_DRAIN),
        ("cache", "moved", Cause.NODE_DRAINED, Cause.LOSES_LOCAL_DATA),
        ("returns", "moved", Cause.NODE_DRAINED, Cause.TOLERATES_CORDON),
        ("huge", "already pending", Cause.PENDING),
    ]
    assert [item.pod for item in answer.pod_outcomes if item.replacement] == ["default/cache-5d9-0"]
    assert answer.outages == ["default/cache", "default/returns"]


@pytest.mark.long
def test_lost_node_treats_each_kind_of_pod():
    once = pod_spec("0", restartPolicy="Never")
    answer = cluster(
        live_pod("bare", "a"),
        *running("DaemonSet", "agent", "ab", pod_spec("0")),
        *running("StatefulSet", "db", "a"),
        *running("Job", "patient", "a", once, podReplacementPolicy="Failed"),
        *running("Job", "retried", "a", once),
        *running("Job", "strict", "a", once, backoffLimit=0),
        *running("Deployment", "tolerant", "a", pod_spec(tolerations=[{"operator": "Exists"}])),
        *running("Deployment", "web", "ab"),
    ).change(lose_node="a")
    assert outcomes(answer) == [
        ("db", "terminating", Cause.STATEFUL_SET_AWAITS_KUBELET),
        ("patient", "terminating", Cause.JOB_AWAITS_KUBELET),
        ("tolerant", "unreachable", Cause.TOLERATES_UNREACHABLE),
        ("strict", "not created", Cause.JOB_FAILED),
        ("", "deleted", Cause.NODE_LOST, Cause.NO_CONTROLLER),
        ("retried", "moved", Cause.NODE_LOST),
        ("web", "moved", Cause.NODE_LOST),
    ]
    assert answer.outages == ["default/db", "default/tolerant"]
    web = answer.workloads.set_index("workload").loc["default/web"]
    assert web[["ready_before", "min_ready", "ready_after"]].tolist() == [2, 1, 2]


@pytest.mark.long
def test_no_pod_is_evicted_if_all_nodes_are_lost():
    answer = cluster(*running("Deployment", "web", "a"), nodes="a").lose_zone("a")
    assert outcomes(answer) == [("web", "unreachable", Cause.ALL_NODES_UNREACHABLE)]


@pytest.mark.long
def test_controllers_say_why_they_create_no_pod():
    limited = quota({"pods": 0}) | {"metadata": {"name": "none", "namespace": "full"}}
    answer = cluster(limited, *running("Deployment", "web", "aa")).apply(
        [
            manifest("StatefulSet", "db", pod_spec("9"), replicas=3),
            manifest("DaemonSet", "agent", namespace="full"),
            manifest("Deployment", "web", replicas=1),
        ]
    )
    assert outcomes(answer) == [
        ("db", "pending", Cause.PENDING),
        ("db", "not created", Cause.AWAITS_LOWER_ORDINALS),
        ("db", "not created", Cause.AWAITS_LOWER_ORDINALS),
        ("full/agent", "not created", Cause.ADMISSION_REFUSED),
        ("web", "deleted", Cause.WORKLOAD_CHANGED),
    ]


@pytest.mark.long
def test_new_taint_evicts_a_pod_and_a_new_node_takes_a_pending_one():
    tainted = node("a", "a", taints=[{"key": "k", "effect": "NoExecute"}])
    objects = [*running("Deployment", "web", "a"), *running("Deployment", "large", [None], pod_spec("5"))]
    answer = cluster(*objects, nodes="a").apply([tainted, node("b", cpu="8")])
    assert outcomes(answer) == [("web", "moved", Cause.NODE_TAINTED), ("large", "scheduled", Cause.WAS_PENDING)]


@pytest.mark.long
def test_series_names_the_blocker_of_each_later_drain():
    held = [item for name in "abc" for item in (*running("Deployment", name, name), budget(name, maxUnavailable=0))]
    answer = cluster(*held, nodes="abc").drain(["a", "b", "c"], one_by_one=True)
    assert answer.later_blockers[["workload", "from_node"]].to_numpy().tolist() == [
        ["default/b", "b"],
        ["default/c", "c"],
    ]


@pytest.mark.long
def test_change_does_not_repeat_the_warnings_about_the_dump():
    with pytest.warns(k8slab.errors.InputWarning, match="unknown"):
        found = cluster(live_pod("p", "a", pod_spec(nodeSelektor={"a": "b"})) | {"metadata": {"name": "p"}})
    with warnings.catch_warnings(action="error"):
        assert found.apply(node("c")).ok


@pytest.mark.long
def test_replicas_are_counted_beyond_the_first_batch():
    answer = cluster(*running("Deployment", "web", "a", pod_spec("250m"))).more_replicas("web")
    assert answer.nodes.to_numpy().tolist() == [["b", 16], ["a", 15]]


def comparison(**attributes):
    made = Comparison.__new__(Comparison)
    vars(made).update(attributes)
    return made


def test_created_pods_are_the_new_ones_and_those_that_are_placed_again():
    old = pods(*((name, "web", "a") for name in ("moved", "pending", "replacement", "blocked")))
    rows = [
        Outcome("moved", "web", "moved", to_node="b"),
        Outcome("pending", "web", "pending"),
        Outcome("gone", "web", "pending", replacement="replacement"),
        Outcome("blocked", "web", "blocked"),
    ]
    created = comparison(pods_before=old, pods_after=old | pods(("new", "web", "a"))).created_pods(rows)
    assert [pod.name for pod in created] == ["moved", "pending", "replacement", "new"]


def test_daemons_of_launched_and_removed_nodes_are_left_out():
    leases = [(0, ""), (5, ""), (0, "removed"), (NEVER, "")]
    cloud = SimpleNamespace(
        leases=[SimpleNamespace(node_row=row, joined_ns=at, end=end) for row, (at, end) in enumerate(leases)]
    )
    world = SimpleNamespace(parts=SimpleNamespace(cloud=cloud), state=SimpleNamespace(node_names="abcd"))
    daemons = {
        name: pod._replace(is_node_bound=True) for name, pod in pods(*zip("abcd", "wwww", "abcd", strict=True)).items()
    }
    kept = comparison(_after=SimpleNamespace(world=world))._without_daemons_of_autoscaled_nodes(
        daemons | pods(("web", "w", "b"))
    )
    assert list(kept) == ["a", "d", "web"]


def test_workload_is_renamed_after_the_controller_that_takes_over_its_pods():
    bound = SimpleNamespace(names=["1", "2", "bare", "gone"], labels={WORKLOAD: ["new", None, "adopter", "x"]})
    after = SimpleNamespace(world=SimpleNamespace(cluster=SimpleNamespace(bound=bound)))
    before = pods(("1", "old", "a"), ("2", "kept", "a"), ("bare", "", "a"), ("pending", "old", ""))
    assert [pod.workload for pod in _with_new_workloads(before, after).values()] == ["new", "kept", "", "new"]


@pytest.mark.parametrize(("bound", "lost", "expected"), [("", "", False), ("1", "", True), ("", "a", True)])
def test_pod_that_was_pending_in_the_dump_moves_only_for_a_cause(bound, lost, expected):
    (old,), (new,) = (pods(("1", "web", on)).values() for on in "ab")
    world = SimpleNamespace(state=SimpleNamespace(node_row="ab".find))
    unaffected = dict.fromkeys(("_drained", "_preempted", "_descheduled", "_evicted"), ())
    found = comparison(
        _after=SimpleNamespace(world=world),
        _bound_in_dump=bound,
        _lost=lost,
        _loss=Cause.NODE_LOST,
        _tainted="a",
        **unaffected,
    )
    assert found._is_affected(old, new) == expected


@pytest.mark.long
def test_drain_of_an_unreachable_node_waits_for_all_pods_but_daemons():
    dead = node("dead", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}])
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    objects = [*running("Deployment", "web", ["dead"]), *running("DaemonSet", "zagent", ["a", "dead"])]
    answer = cluster(dead, *objects, nodes="a").drain("dead")
    assert [row for row in outcomes(answer) if row[1] == "blocked"] == [("web", "blocked", Cause.DRAIN_AWAITS_KUBELET)]


@pytest.mark.long
def test_replicas_that_are_missing_anyway_are_not_caused_by_the_change():
    answer = cluster(quota({"pods": 1}), *running("Deployment", "web", "a", replicas=3)).apply(node("c"))
    assert outcomes(answer) == []


@pytest.mark.parametrize(("preempted", "causes"), [("1", (Cause.PREEMPTED, Cause.PENDING)), ("", (Cause.PENDING,))])
def test_pending_replacement_of_a_victim_names_the_preemption(preempted, causes):
    old, new = pods(("1", "web", "a"), ("2", "web", "")).values()
    found = comparison(_preempted=preempted, _pending_reasons={0: Reason("no room", (Cause.PENDING,))})
    outcome = found._outcome(old, new._replace(status="pending"))
    assert (outcome.outcome, outcome.replacement, outcome.reason.causes) == ("pending", "2", causes)


def test_pods_of_a_mostly_unhealthy_zone_are_not_evicted():
    objects = [*map(node, "abcd"), *running("Deployment", "web", "a")]
    answer = k8slab.ClusterWhatIf(objects).change(lose_node=["a", "b", "c"])
    assert outcomes(answer) == [("web", "unreachable", Cause.ZONE_UNHEALTHY)]


@pytest.mark.mostly_long
@pytest.mark.parametrize("owner", [None, ("Database", "db")])
def test_drain_of_an_unreachable_node_waits_for_a_pod_without_a_simulated_controller(owner):
    dead = node("dead", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}])
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    pods = [live_pod("stuck", "dead", owner=owner), live_pod("other", "a", owner=owner)]
    answer = cluster(dead, *pods, nodes="ab").drain(["dead", "a"])
    blocked = answer.pods.loc[answer.pods["outcome"] == "blocked", ["pod", "from_node"]]
    assert (answer.verdict, blocked.to_numpy().tolist()) == ("unsafe", [["default/stuck", "dead"]])

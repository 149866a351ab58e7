"""The notices, orders of placement and further simulations that go into an answer."""

import pickle
from dataclasses import replace
from datetime import UTC, datetime

import pytest

import k8slab
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if.baseline import node_autoscaler_name
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from k8slab.operations.what_if.outcomes import Outcome
from k8slab.operations.what_if.questions import _time_of
from k8slab.operations.what_if.reasons import Cause
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.applications import autoscaler, named, stored
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of
from tests.support.kubernetes.plan_text import caveat_notices
from tests.support.kubernetes.steady_states import baseline_of, evaluation_of

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]

POOL = {"kind": "NodePool", "metadata": {"name": "main"}, "spec": {"disruption": {"consolidationPolicy": "WhenEmpty"}}}
KARPENTER = [autoscaled.node("a", {"karpenter.sh/nodepool": "main"}), POOL]
CLUSTER_AUTOSCALER = [autoscaled.node("a", {"eks.amazonaws.com/nodegroup": "g"}), autoscaled.status({"g": (0, 1, 3)})]
CONFIG_MAP = named("ConfigMap")
QUEUED = {"kueue.x-k8s.io/queue-name": "team"}


def codes(notices):
    return [notice.code for notice in notices]


def with_sidecar(name, on):
    controller, pod = running("Deployment", name, on)
    pod["spec"]["containers"] = [*pod["spec"]["containers"], {"name": "proxy", "image": "proxy:1"}]
    return [controller, pod]


@pytest.mark.parametrize(
    ("objects", "change", "lacks_room", "expected"),
    [
        ([node("a")], {"drain": "a"}, False, ["no-budgets"]),
        ([node("a"), budget("web")], {"drain": "a"}, False, []),
        ([node("a")], {"apply": CONFIG_MAP}, False, ["no-validation"]),
        ([node("a")], {"with_autoscalers": True}, False, ["node-autoscaler"]),
        (CLUSTER_AUTOSCALER, {"with_autoscalers": True}, True, []),
        (CLUSTER_AUTOSCALER, {"lose_node": "a"}, True, ["node-autoscaler"]),
        (CLUSTER_AUTOSCALER, {"lose_node": "a"}, False, []),
    ],
)
def test_caveats_follow_the_question_and_the_dump(objects, change, lacks_room, expected):
    found = codes(evaluation_of(baseline_of(*objects), **change)._notices(Report(), lacks_room=lacks_room))
    assert [code for code in found if code in ("no-budgets", "no-validation", "node-autoscaler")] == expected


@pytest.mark.parametrize(("objects", "name"), [(KARPENTER, "Karpenter"), (CLUSTER_AUTOSCALER, "cluster-autoscaler")])
def test_node_autoscaler_acts_only_on_request_and_a_pod_autoscaler_never(objects, name):
    baseline = baseline_of(*objects, *running("Deployment", "web", "aa"), stored(autoscaler()))
    assert baseline.adoption.autoscalers == ()
    assert node_autoscaler_name(evaluation_of(baseline, with_autoscalers=True).as_baseline().adoption) == name


def test_change_warns_only_about_what_it_adds():
    baseline = baseline_of(
        node("a"), live_pod("custom", "a", owner=("Custom", "x")), *running("Deployment", "web", "a")
    )
    with collected_warnings() as messages:
        Evaluation(
            baseline, Change(apply=[named("Cache", api_version="example.com/v1"), manifest("Deployment", "web")])
        )
    assert ["Cache" in message for message in messages] == [True]


def test_orders_share_500_pods_with_the_dump(monkeypatch):
    monkeypatch.undo()  # Allow all twelve orders.
    baseline = baseline_of(node("a"), live_pod("p", "a"))
    assert [baseline.order_count(pods) for pods in (0, 49, 249, 250, 600)] == [12, 10, 2, 1, 1]


def test_prepared_baseline_has_its_run_and_a_job_outlasts_its_deadline():
    job = running("Job", "batch", "a", pod_spec(restartPolicy="Never"), activeDeadlineSeconds=60)
    baseline = baseline_of(node("a"), *job)
    baseline.prepare()
    assert baseline.steady_states[0].world.state.pod_node.tolist() == [0]


def test_safe_drain_in_one_order_says_so_and_keeps_the_notices_of_its_workloads():
    baseline = baseline_of(
        node("a"), node("b"), *with_sidecar("web", "a"), *with_sidecar("api", "a"), *with_sidecar("db", "b")
    )
    answer = evaluation_of(baseline, drain="a").change_answer()
    assert (answer.ok, answer.notices[-1].code, answer.later_blockers) == (True, "one-order", None)
    (remaining,) = answer.unrelated.values()
    assert (remaining.code, remaining.count, "default/db" in remaining.message) == ("injected", 2, False)


def test_edited_workload_is_touched_even_if_no_pod_moves():
    baseline = baseline_of(node("a"), *with_sidecar("web", "a"), *with_sidecar("db", "a"))
    (remaining,) = evaluation_of(baseline, restart="web")._unrelated([]).values()
    assert ("default/web" in remaining.message, "default/db" in remaining.message) == (True, False)


def test_loss_of_each_node_touches_all_workloads_and_names_the_node_as_the_cause():
    evaluation = evaluation_of(baseline_of(node("a"), node("b"), *with_sidecar("web", "a"), *with_sidecar("db", "b")))
    name, answer = next(evaluation._each_loss("node"))
    assert (name, answer.question, answer.unrelated) == ("a", "What if we lose a?", {})
    assert [item.reason.causes for item in answer.pod_outcomes] == [(Cause.NODE_LOST,)]
    assert "one-order" not in codes(answer.notices)  # A single pod has no competitor.


@pytest.mark.long
def test_series_that_stops_is_not_evaluated_if_blocked_drains_are_accepted():
    objects = [*map(node, "abc"), *running("Deployment", "web", "bc"), budget("web", maxUnavailable=0)]
    answer = evaluation_of(baseline_of(*objects), "-blocked", drain=list("abc"), one_by_one=True).change_answer()
    assert (answer.verdict, answer.stopped_at) == ("not evaluated", "b")
    assert answer.later_blockers["from_node"].tolist() == ["c"]
    assert "before node c," in answer.unevaluated[0].message


@pytest.mark.long
def test_acceptance_covers_only_the_workloads_and_pods_that_it_names():
    volcano = pod_spec(schedulerName="volcano")
    manifests = [manifest("Deployment", name, volcano) for name in ("reviewed", "other")]
    manifests.append(named("Pod", "bare", spec=volcano))
    evaluation = evaluation_of(baseline_of(node("a")), apply=manifests, accept=["Deployment/reviewed", "Pod"])
    answer = evaluation.change_answer()
    assert answer.accepted == ("Deployment default/reviewed", "Pod default/bare")
    assert {notice.count for notice in answer.unevaluated} == {1}
    assert all("default/other" in notice.message for notice in answer.unevaluated)
    assert answer.accept_to_pass == ("Deployment/other",)


@pytest.mark.parametrize(
    ("outcome", "is_gated"),
    [
        (Outcome("default/old", "", "moved", from_node="a"), True),
        (Outcome("default/old", "", "scheduled", replacement="default/next"), True),
        (Outcome("default/old", "", "scheduled"), False),
        (Outcome("default/old", "", "already pending", replacement="default/next"), False),
    ],
)
def test_kueue_gates_a_pod_again_only_if_it_is_evicted_or_replaced(outcome, is_gated):
    report = Report()
    pod = live_pod("old", "a", owner=("Custom", "x"), labels=QUEUED)
    evaluation_of(baseline_of(node("a"), pod))._report_gated([outcome], report)
    assert codes(report.notices()) == (["kueue-gated"] if is_gated else [])


@pytest.mark.long
def test_new_pod_with_a_claim_that_the_dump_lacks_is_not_evaluated():
    web = manifest("Deployment", "web", pod_spec(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}]))
    answer = evaluation_of(baseline_of(node("a"), web), restart="web").change_answer()
    assert [(notice.code, notice.count) for notice in answer.unevaluated] == [("volumes", 1)]


def test_run_that_does_not_settle_counts_only_if_the_cluster_settles_without_the_change():
    baseline = baseline_of(node("a"))
    restless = replace(baseline.steady_state(), settled=False)
    assert codes(evaluation_of(baseline)._unevaluated(restless, Report(), Report())) == ["not-settled"]
    baseline.steady_states[0] = restless
    assert evaluation_of(baseline)._unevaluated(restless, Report(), Report()) == ()


def test_maximum_above_5000_replicas_is_not_simulated():
    baseline = baseline_of(node("a"), *running("Deployment", "web", "aa"), stored(autoscaler(80)))
    assert evaluation_of(baseline, apply=autoscaler(50, maximum=5000))._tests_maximum
    large = evaluation_of(baseline, apply=autoscaler(50, maximum=5001))
    assert (large._tests_maximum, "too large" in large._beyond_maximum([])[0].message) == (False, True)
    accepted = evaluation_of(baseline, apply=autoscaler(50), accept="HorizontalPodAutoscaler")
    assert (accepted._tests_maximum, accepted._beyond_maximum([])) == (False, [])


@pytest.mark.long
def test_descheduler_with_a_limit_of_one_eviction_needs_a_cycle_for_each_pod():
    profile = {"name": "main", "plugins": {"deschedule": {"enabled": ["RemovePodsViolatingNodeTaints"]}}}
    profile["pluginConfig"] = [{"name": "RemovePodsViolatingNodeTaints"}]
    policy = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [profile]}
    tainted = node("a", taints=[{"key": "db", "effect": "NoSchedule"}])
    baseline = baseline_of(tainted, node("b"), *running("Deployment", "web", "aa"))
    answer = evaluation_of(baseline, apply=policy | {"maxNoOfPodsToEvictTotal": 1}).change_answer()
    assert [(item.to_node, item.reason.causes) for item in answer.pod_outcomes] == [("b", (Cause.DESCHEDULED,))]
    assert (answer.later_cycles.cycles, answer.later_cycles.evictions, answer.ok) == (2, 1, True)


@pytest.mark.long
def test_stateful_set_grows_past_its_unready_pod_into_the_room_that_a_change_adds():
    controller, pod = running("StatefulSet", "db", "a", pod_spec("250m"))
    pod["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    pod["status"]["containerStatuses"] = [{"name": "main", "restartCount": 9, "ready": False}]
    baseline = baseline_of(node("a", cpu="1", labels={"karpenter.sh/nodepool": "main"}), controller, pod)
    added = [node("b", cpu="5"), manifest("Deployment", "web", pod_spec("1250m"))]
    answer = evaluation_of(baseline, apply=added).replicas_answer("db")
    assert answer.question.endswith("default/db fit if we apply the given objects?")
    # The Deployment fits only on b, and leaves room for 15 pods of 250m there.
    assert (answer.replicas, answer.count, answer.nodes.to_numpy().tolist()) == (1, 18, [["b", 15], ["a", 3]])
    assert "Insufficient cpu" in answer.limit
    assert {"node-autoscaler", "not-ready"} <= set(codes(caveat_notices(answer)))
    assert "Secrets" in answer.scope.partition("Not checked")[2]


def test_more_replicas_of_a_queued_workload_are_not_evaluated():
    controller, pod = running("Deployment", "web", "a", pod_spec("2", schedulerName="volcano"))
    pod["metadata"]["labels"] |= QUEUED
    answer = evaluation_of(baseline_of(node("a"), controller, pod)).replicas_answer("web")
    assert (answer.question, answer.count) == ("How many more replicas of default/web fit?", 1)
    assert {"kueue-gated", "other-queue"} <= set(codes(answer.unevaluated))


def test_questions_refuse_what_they_cannot_combine():
    cluster = k8slab.ClusterWhatIf([node("a"), *running("Deployment", "web", "a")], progress=False)
    with pytest.raises(InputError, match="takes no with_autoscalers"):
        cluster.more_replicas("web", with_autoscalers=True)
    with pytest.raises(UnknownName, match="rack"):
        cluster.lose_any("rack")
    with pytest.raises(InputError, match="cannot be combined"):
        cluster.lose_any("node", lose_zone="a")
    assert pickle.loads(pickle.dumps(cluster))._baseline().inputs() == cluster._baseline().inputs()


def test_time_of_a_dump_is_that_of_its_latest_heartbeat():
    assert _time_of(dump_of(autoscaled.node("a"))) == datetime(2026, 6, 1, 12, tzinfo=UTC)
    assert _time_of(dump_of(node("a"))) is None

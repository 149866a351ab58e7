"""Small changes in which one object meets a rule and a similar one does not."""

import re

import pytest

import k8slab
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT_LABEL
from k8slab.errors import InputError
from k8slab.operations.what_if.applying.argo import convert_running, deployment_fields
from k8slab.operations.what_if.change import _changed_taints
from k8slab.operations.what_if.new_nodes import attached_copy
from k8slab.operations.what_if.pool_limits import full_pools
from k8slab.operations.what_if.relevance import Touched
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.applications import autoscaler, cluster_of, named, stored
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import api_object, dump_of, parsed

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]
POOL = "karpenter.sh/nodepool"


def pool(name, limits, **spec):
    return {"kind": "NodePool", "metadata": {"name": name}, "spec": {"limits": limits, **spec}}


def outcomes(answer):
    return dict(zip(answer.pods["pod"], answer.pods["outcome"], strict=True))


def test_pool_is_full_if_its_own_nodes_reach_one_limit():
    nodes = [node(name, labels={POOL: own}) for name, own in [("a", "full"), ("b", "full"), ("c", "free")]]
    pools = pool("full", {"cpu": "8", "memory": "1Ti"}), pool("free", {"cpu": "8"})
    assert list(full_pools(dump_of(*nodes, *pools))) == ["full"]


@pytest.mark.long
def test_pending_pod_names_only_the_full_pool_that_it_tolerates_and_prices_are_estimates():
    tainted = pool("other", {"cpu": "64"}, template={"spec": {"taints": [{"key": "db", "effect": "NoSchedule"}]}})
    objects = [autoscaled.node("a", {POOL: "main"}), *autoscaled.replicas("web", "a", {"cpu": "3"}), tainted]
    objects.append(pool("main", {"cpu": "4"}, disruption={"consolidationPolicy": "WhenEmpty"}))
    cluster = k8slab.ClusterWhatIf(objects, progress=False)
    answer = cluster.change(apply=manifest("Deployment", "api", pod_spec("3")), with_autoscalers=True)
    assert [item.reason.node_pools for item in answer.pod_outcomes] == [("main",)]
    assert (answer.autoscaling.is_estimated, answer.unevaluated) == (True, ())


@pytest.mark.long
def test_applied_budget_blocks_drains_if_it_needs_all_pods_or_is_the_second():
    apps = [item for name in ("held", "twice", "free", "old") for item in running("Deployment", name, "aa")]
    cluster = cluster_of(*apps, budget("old", maxUnavailable=0), budget("twice", minAvailable=1))
    second = budget("twice", minAvailable=1) | {"metadata": {"name": "second"}}
    answer = cluster.apply([budget("held", minAvailable=2), budget("free", minAvailable=1), second])
    found = {item.workload: (item.pods, "held" in item.cause) for item in answer.untested_findings}
    assert found == {"default/held": (2, True), "default/twice": (2, False)}


def test_unready_pod_matters_to_a_drain_only_through_a_shared_budget():
    apps = {"moved": "web", "also-moved": "api", "sibling": "web", "other": "db"}
    pods = [live_pod(name, "a", labels={"app": app}) for name, app in apps.items()]
    baseline = cluster_of(*pods, budget("web", minAvailable=1), budget("db", minAvailable=1))._baseline()
    touched = Touched(baseline.dump, baseline.adoption, ["default/moved", "default/also-moved"], drains=True)
    assert [touched._is_related("not-ready", f"default/{name}") for name in ("sibling", "other")] == [True, False]


@pytest.mark.long
@pytest.mark.parametrize(("maximum", "accept"), [(4, ()), (5, ("HorizontalPodAutoscaler/web",))])
def test_lower_target_needs_room_for_the_maximum(maximum, accept):
    cluster = cluster_of(*running("Deployment", "web", "aa"), stored(autoscaler(80, maximum=maximum)), cpu="4")
    answer = cluster.apply(autoscaler(50, maximum=maximum))
    assert (answer.ok, answer.accept_to_pass, "maximum" in answer.scope) == (not accept, accept, True)


@pytest.mark.long
def test_added_node_fails_for_the_pending_pod_that_it_does_not_hold():
    pods = live_pod("old", "a"), live_pod("small", None), live_pod("large", None, pod_spec("2"))
    answer = cluster_of(*pods, cpu="1").change(add_nodes=1)
    assert outcomes(answer) == {"default/small": "scheduled", "default/large": "pending"}


def test_limit_range_rejects_only_the_pod_above_its_maximum():
    cluster = cluster_of(named("LimitRange", spec={"limits": [{"type": "Container", "max": {"cpu": "1"}}]}))
    answer = cluster.apply([named("Pod", f"p{cpu}", spec=pod_spec(cpu, {"cpu": cpu})) for cpu in "12"])
    assert outcomes(answer) == {"default/p1": "scheduled", "default/p2": "not created"}


@pytest.mark.long
def test_only_the_loss_of_the_larger_zone_fails():
    cluster = cluster_of(node("b", "small", cpu="1"), *running("Deployment", "web", "ab"))
    answer = cluster.lose_any("zone")
    assert answer.losses.to_numpy().tolist() == [["a", "unsafe", 1, 0, 0], ["small", "safe", 0, 1, 0]]
    assert answer.findings["lost"].tolist() == ["a"]
    with pytest.raises(InputError, match="lose_any"):
        cluster.lose_any("zone", lose_node="a")


@pytest.mark.long
def test_stopped_drain_names_the_later_node_that_is_blocked_too():
    objects = [*map(node, ["empty", "later"]), *running("Deployment", "web", ["a", "later"])]
    answer = cluster_of(*objects, budget("web", maxUnavailable=0)).drain(["a", "later"], one_by_one=True)
    assert answer.later_blockers[["workload", "from_node"]].to_numpy().tolist() == [["default/web", "later"]]
    assert " later." in answer.headline


@pytest.mark.long
def test_safe_drain_names_its_outage_once_and_the_workload_that_loses_data():
    cache = running("Deployment", "cache", "a", pod_spec(volumes=[{"name": "data", "emptyDir": {}}]))
    answer = cluster_of(node("b"), *cache, *running("Deployment", "web", "ab")).drain("a")
    assert (answer.verdict, answer.headline.count("default/cache")) == ("safe", 1)
    assert re.findall(r"default/[\w-]+", " ".join(answer._answer_notes)) == ["default/cache"]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("ask", [lambda cluster: cluster.drain("a"), lambda cluster: cluster.lose_any("node")])
@pytest.mark.parametrize(("nodes", "kind"), [("a", "outage"), ("ab", "safe")])
def test_outage_of_a_safe_change_is_amber_with_a_next_step_and_is_said_once(ask, nodes, kind, tmp_path):
    answer = ask(cluster_of(node("b"), *running("Deployment", "web", nodes)))
    assert answer.verdict == "safe"
    page = answer.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    box, below = re.search(rf'<div class="verdict {kind}">(.*?)</div>(.*?)</header>', page, re.DOTALL).groups()
    for view in box, answer._repr_html_():
        assert ("--fail-on default,outage" in view) is (kind == "outage")
    assert ("#d39a1e" in answer._repr_html_()) is (kind == "outage")
    prose = " ".join(re.findall(r'<p class="answer">(.*?)</p>', below, re.DOTALL))
    assert not [sentence for sentence in answer.headline.split(". ") if sentence in prose]
    assert "outage" not in prose


@pytest.mark.parametrize(("minimum", "numbers"), [(3, ["3", "2"]), (4, ["4", "3"])])
def test_gang_states_its_minimum_and_how_many_pods_fit_or_exist(minimum, numbers):
    pods = [live_pod(name, None, labels={GANG: "train", MIN_COUNT_LABEL: str(minimum)}) for name in "pqr"]
    steady = cluster_of(live_pod("other", "a"), *pods, cpu="3")._baseline().steady_state()
    reasons = steady.pending_reasons(steady.world.state.pending_rows().tolist())
    assert [re.findall(r"\d+", reason.text)[:2] for reason in reasons] == [numbers] * 3


def test_taint_is_replaced_or_removed_by_its_key_and_effect():
    pairs = [("db", "NoSchedule"), ("db", "NoExecute"), ("gpu", "NoSchedule")]
    taints = [{"key": key, "effect": effect} for key, effect in pairs]
    tainted = parsed(node("a", taints=taints))
    assert _changed_taints(tainted, "db=new:NoSchedule") == [*taints[1:], taints[0] | {"value": "new"}]
    assert _changed_taints(tainted, "db-") == taints[2:]
    for text in ("db", "absent-"):
        with pytest.raises(InputError, match="taint"):
            _changed_taints(tainted, text)


def test_copied_node_gets_its_own_csi_node_and_device_pool():
    assert attached_copy(api_object("CSINode", "a"), "b")["metadata"] == {"name": "b"}
    devices = attached_copy(api_object("ResourceSlice", nodeName="a", pool={"name": "gpus"}), "b")
    assert devices["spec"] == {"nodeName": "b", "pool": {"name": "gpus-b"}}


def test_argo_rollout_continues_from_its_latest_replica_set_with_pods():
    owner = {"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "name": "web", "controller": True}
    sets = [manifest("ReplicaSet", f"web-{day}", replicas=count) for day, count in [(1, 2), (2, 1), (3, 0)]]
    for day, item in enumerate(sets, 1):
        item["metadata"] |= {"ownerReferences": [owner], "creationTimestamp": f"2026-01-0{day}T00:00:00Z"}
    dump = dump_of(*sets, manifest("ReplicaSet", "other"))
    spec = dump.get("Deployment", convert_running(dump, api_object("Rollout", "web"))).spec.content
    assert (spec["replicas"], spec["template"]["metadata"]["labels"]["app"]) == (3, "web-2")


@pytest.mark.parametrize(("routing", "surge"), [({}, 1), ({"trafficRouting": {"nginx": {}}}, "100%")])
def test_canary_keeps_its_surge_limit_only_without_traffic_routing(routing, surge):
    rollout = api_object("Rollout", strategy={"canary": {"maxSurge": 1, **routing}})
    fields = deployment_fields(rollout, api_object("Deployment", previous=api_object("Deployment", replicas=5)))
    assert (fields["replicas"], fields["strategy"]["rollingUpdate"]["maxSurge"]) == (5, surge)

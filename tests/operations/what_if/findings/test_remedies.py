"""The remedy that each rule proposes for a finding, and which proposals a trial confirms."""

import pytest

from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.admission.quota import ExceededQuota
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.experiments.progress import progress_bar
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.findings.remedies import Remedy, RemedySearch
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.policies.plugins.base import RejectionKind
from tests.support.kubernetes.cluster_objects import budget, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import api_object, dump_of

TYPE = "node.kubernetes.io/instance-type"
NODES = [node(name, name, labels={TYPE: "m4"}) for name in "abc"]
WEB = running("Deployment", "web", "a")
OS = "kubernetes.io/os"
ARCH = "kubernetes.io/arch"
BUDGET = Reason(budget="default/web")


def finding(kind, pods=1, name="web"):
    return Finding(f"default/{name}", kind, pods, "", "")


def search(objects, findings, reason=None, nodes=NODES, **change):
    dump = dump_of(*nodes, *objects)
    reasons = reason if isinstance(reason, dict) else {item.key: reason or Reason() for item in findings}
    return RemedySearch(findings, reasons, Change(**change), dump, adopt_for_steady_state(dump).workloads)


def proposals(objects, findings, reason=None, **options):
    rules = search(objects, findings, reason, **options).rules
    return [remedy for rule in rules if (remedy := rule(findings[0]))]


def texts(*arguments, **options):
    return [remedy.text for remedy in proposals(*arguments, **options)]


@pytest.mark.parametrize(("change", "counts"), [({}, [2, 5, 10, 20]), ({"lose_zone": "c"}, [3, 8, 15, 30])])
def test_more_nodes_are_multiples_of_those_that_the_pods_fill(change, counts):
    # A node holds four pods. With one of three zones lost, only two of three new nodes are usable.
    assert texts(WEB, [finding("pending", 17)], **change) == [f"{count} more nodes like m4" for count in counts]


def test_more_nodes_do_not_help_every_pending_pod():
    pending = [finding("pending")]
    assert texts(running("DaemonSet", "web", "a"), pending) == []
    assert texts(running("Deployment", "web", [None], pod_spec("5")), pending) == []
    assert texts(WEB, pending, lose_zone=["a", "b", "c"]) == []
    unusual = pod_spec("0", {"example.com/absent": 1})
    assert texts(running("Deployment", "web", [None], unusual), [finding("pending", 32)])[1] == "2 more nodes"


@pytest.mark.parametrize(
    ("selector", "change", "like"),
    [
        ({ZONE: "a"}, {}, f"{ZONE}=a"),
        ({"os": "linux"}, {}, "a"),
        ({"os": "other"}, {}, "a"),
        ({}, {"lose_zone": "a"}, "b"),
    ],
)
def test_new_nodes_are_like_those_that_the_workload_selects_or_uses(selector, change, like):
    nodes = [node(name, name, labels={"os": "linux"}) for name in "abc"]
    web = running("Deployment", "web", "ab", pod_spec(nodeSelector=selector))
    assert texts(web, [finding("pending")], nodes=nodes, **change)[0].endswith(f" like {like}")


@pytest.mark.parametrize(
    ("kinds", "fields"),
    [
        ({RejectionKind.SKEW, RejectionKind.CORDON}, ["nodeTaintsPolicy", "whenUnsatisfiable"]),
        ({RejectionKind.SKEW}, ["whenUnsatisfiable"]),
        ({RejectionKind.CORDON}, []),
    ],
)
def test_spread_settings_need_a_rejection_by_spread(kinds, fields):
    reason = Reason(rejections=frozenset(kinds))
    assert [text.partition(":")[0] for text in texts(WEB, [finding("pending")], reason) if ":" in text] == fields
    assert texts(running("DaemonSet", "web", "a"), [finding("pending")], reason) == []


def test_quota_grows_by_the_pods_of_all_workloads_that_it_rejects():
    hard = {"cpu": "1", "limits.cpu": "2", "limits.memory": "1Gi", "pods": 1}
    spec = pod_spec("250m", {"cpu": "2", "memory": "1Gi"})
    objects = [quota(hard), *(item for name in ("web", "api") for item in running("Deployment", name, "a", spec))]
    findings = [
        finding("not created", 2),
        finding("not created", 3, "api"),
        Finding("other/x", "not created", 9, "", ""),
    ]
    reasons = {item.key: Reason(quota=ExceededQuota("compute", tuple(hard))) for item in findings}
    for name, reason in (("other-quota", Reason(quota=ExceededQuota("other", ("pods",)))), ("no-quota", Reason())):
        findings.append(finding("not created", 9, name))
        reasons[findings[-1].key] = reason
    assert texts(objects, findings, reasons) == [
        "cpu: 2250m, limits.cpu: 12, limits.memory: 6144Mi and pods: 6 in ResourceQuota default/compute"
    ]


@pytest.mark.parametrize(
    ("objects", "more"),
    [
        ([*WEB, budget("web", minAvailable=1)], ["replicas: 2"]),
        ([*WEB, budget("web", minAvailable=0)], []),
        ([*WEB, budget("web", minAvailable="100%")], []),
        ([budget("web", minAvailable=1)], []),
        (
            [
                *WEB,
                budget("web", minAvailable=1),
                *(
                    api_object("HorizontalPodAutoscaler", name, scaleTargetRef={"name": name})
                    for name in ("api", "web")
                ),
            ],
            ["a minimum of 2 replicas in its autoscaler"],
        ),
    ],
)
def test_budget_is_met_by_one_replica_above_its_minimum(objects, more):
    first, *middle, last = proposals(objects, [finding("blocked")], BUDGET)
    assert first.text.startswith("unhealthyPodEvictionPolicy")
    assert [remedy.text for remedy in middle] == more
    dump = dump_of(*objects)
    last.edit(dump)
    assert dump.of("PodDisruptionBudget")[0].spec.content == budget("web", maxUnavailable=1)["spec"]


def test_eviction_of_unhealthy_pods_is_no_remedy_for_pending_ones():
    found = texts([*WEB, budget("web", maxUnavailable=0)], [finding("blocked"), finding("pending")], BUDGET)
    assert not any("unhealthy" in text for text in found)


@pytest.mark.parametrize(
    ("kind", "nodes", "causes", "text"),
    [
        ("Deployment", "a", [Cause.WORKLOAD_CHANGED], "the strategy RollingUpdate"),
        ("StatefulSet", "a", [Cause.WORKLOAD_CHANGED], "replicas: 2 and a PodDisruptionBudget"),
        ("Deployment", "aa", [], "a PodDisruptionBudget"),
    ],
)
def test_outage_is_prevented_by_a_strategy_or_a_budget(kind, nodes, causes, text):
    (found,) = texts(running(kind, "web", nodes), [finding("outage")], Reason(causes=tuple(causes)))
    assert found.startswith(text)


@pytest.mark.parametrize(("loss", "keys"), [("lose_zone", [HOSTNAME, ZONE]), ("lose_node", [ZONE, HOSTNAME])])
@pytest.mark.parametrize(("nodes", "replicas"), [("a", 2), ("aaa", 3)])
def test_outage_by_a_loss_is_prevented_by_spreading(loss, keys, nodes, replicas):
    soft = [{"maxSkew": 5, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway"} for key in (ZONE, HOSTNAME)]
    web = running("Deployment", "web", nodes, pod_spec(topologySpreadConstraints=soft))
    (remedy,) = proposals(web, [finding("outage")], **{loss: "a"})
    remedy.edit(dump := dump_of(*web))
    spec = dump.of("Deployment")[0].spec
    constraints = spec.inside("template", "spec").get("topologySpreadConstraints")
    assert [(item["topologyKey"], item["maxSkew"]) for item in constraints] == [(keys[0], 5), (keys[1], 1)]
    assert spec.get("replicas") == replicas


@pytest.mark.parametrize(
    ("kind", "one_by_one", "remaining", "expected"),
    [
        ("blocked", False, [], {"web": "fix", "api": "fix"}),
        ("blocked", False, [finding("blocked")], {"api": "fix"}),
        ("blocked", False, [finding("outage")], {"web": "fix, at the price of an outage", "api": "fix"}),
        ("blocked", False, [finding("pending", name="db")], {}),
        ("blocked", True, [finding("pending", name="db")], {"web": "fix", "api": "fix"}),
        ("blocked", True, [finding("pending")], {"api": "fix"}),
        ("terminating", True, [finding("pending", name="db")], {}),
    ],
)
def test_trial_confirms_the_remedies_that_do_no_harm(kind, one_by_one, remaining, expected):
    findings = [finding(kind), finding("not created", name="api")]
    found = search([], findings, drain=["a", "b"], one_by_one=one_by_one)
    confirmed = found._test({item.key: Remedy("fix") for item in findings}, lambda _: remaining)
    assert {key[0].removeprefix("default/"): text for key, text in confirmed.items()} == expected


def test_search_tries_each_proposal_once_and_stops_at_the_first_that_works():
    tried = []

    def trial(remedies):
        tried.append([remedy.text for remedy in remedies])
        return [finding("pending")] if len(tried) < 2 else []

    found = search(WEB, [finding("pending")])
    with progress_bar("", len(found.rules), show=False) as bar:
        assert [item.remedy for item in found.run(trial, bar)] == ["2 more nodes like m4"]
    assert tried == [["1 more node like m4"], ["2 more nodes like m4"]]
    assert found._trials_left == 250_000 // 2 - 2
    found._trials_left = 0
    assert found._test({("default/web", "pending"): Remedy("fix")}, trial) == {}


def edited_by(objects, *remedies):
    dump = dump_of(*objects)
    for remedy in remedies:
        remedy.edit(dump)
    return dump


def test_limits_of_the_first_node_pool_are_doubled():
    pool = api_object("NodePool", "main", limits={"cpu": "1200u", "memory": "1Gi"})
    (remedy,) = proposals([pool], [finding("not created")], Reason(node_pools=("main", "other")))
    assert remedy.text.endswith("limits of NodePool main")
    # 2.4 millicores are rounded up.
    assert edited_by([pool], remedy).of("NodePool")[0].spec.get("limits") == {"cpu": "3m", "memory": "2048Mi"}


def test_quota_and_pool_that_the_dump_lacks_have_no_remedy():
    reason = Reason(quota=ExceededQuota("compute", ("pods",)), node_pools=("main",))
    assert texts([], [finding("not created")], reason) == []


def test_pod_of_unknown_size_is_taken_to_fill_a_node():
    without_capacity = [node("a") | {"status": {"allocatable": {"cpu": "4"}}}]
    assert texts([], [finding("pending", 4)], nodes=without_capacity)[1] == "4 more nodes"


def test_only_terminating_pods_are_deleted_by_force():
    (remedy,) = proposals([], [finding("terminating")])
    assert remedy.force_deletes
    assert "node.kubernetes.io/out-of-service" in remedy.text


def test_outage_of_a_rollout_is_prevented_by_one_surge_pod():
    (remedy,) = proposals(WEB, [finding("outage")], Reason(causes=(Cause.WORKLOAD_CHANGED,)))
    strategy = edited_by(WEB, remedy).of("Deployment")[0].spec.get("strategy")
    assert strategy == {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}


@pytest.mark.parametrize("replicas", [None, 0, 1, 2])
def test_outage_of_a_drain_is_prevented_by_two_replicas_and_a_budget(replicas):
    web = running("Deployment", "web", "a", replicas=replicas, selector=None)
    (remedy,) = proposals(web, [finding("outage")])
    dump = edited_by(web, remedy)
    assert dump.of("PodDisruptionBudget")[0].spec.content == budget("web", maxUnavailable=1)["spec"]
    (deployment,) = dump.of("Deployment")
    assert deployment.spec.get("replicas") == 2
    assert (deployment.previous is None) == (replicas == 2)


@pytest.mark.parametrize(
    ("kind", "nodes", "expected"),
    [
        ("other architecture", ["arm"], [f"{ARCH}: arm64 in its nodeSelector"]),
        ("other architecture", [None], [f"{ARCH}: amd64 in its nodeSelector"]),
        ("other architecture", ["arm", "a"], []),
        ("other os", ["arm", "a"], [f"{OS}: linux in its nodeSelector"]),
        ("virtual node", ["a"], []),
    ],
)
def test_selector_asks_for_the_one_platform_on_which_a_workload_runs(kind, nodes, expected):
    objects = [node("arm", labels={ARCH: "arm64"}), *running("Deployment", "web", nodes)]
    assert texts(objects, [finding(kind)]) == expected


def test_selector_is_tested_with_those_that_other_findings_turn_out_to_need():
    objects = [*WEB, *running("Deployment", "api", "a")]
    selectors = []

    def trial(remedies):
        deployments = edited_by(objects, *remedies).of("Deployment")
        selectors.append([template_pod(obj).spec.get("nodeSelector") for obj in deployments])
        return [finding("other os", name="api"), finding("other architecture")] if len(selectors) == 1 else []

    found = search(objects, [finding("other os")])
    with progress_bar("", len(found.rules), show=False) as bar:
        (resolved,) = found.run(trial, bar)
    assert selectors == [[{OS: "linux"}, None], [{OS: "linux", ARCH: "amd64"}, {OS: "linux"}]]
    assert resolved.remedy.split("; ") == [
        f"{OS}: linux in its nodeSelector",
        f"for default/api also {OS}: linux in its nodeSelector",
        f"for default/web also {ARCH}: amd64 in its nodeSelector",
    ]


def test_other_remedy_that_moves_pods_to_another_platform_is_dropped():
    tried = []

    def trial(remedies):
        tried.append([remedy.text for remedy in remedies])
        return [finding("other os")] if len(tried) == 1 else [finding("pending")]

    findings = [finding("pending"), finding("pending", name="api")]
    confirmed = search(WEB, findings)._test({item.key: Remedy(f"fix {item.workload}") for item in findings}, trial)
    assert tried == [["fix default/web", "fix default/api"], ["fix default/api"]]
    assert list(confirmed) == [("default/api", "pending")]

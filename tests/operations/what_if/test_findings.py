"""Verdicts, findings, outages, tested remedies, `fail_on` and `lose_any`."""

import pickle

import pytest

import k8slab
from k8slab.datasets import ZONE
from k8slab.errors import InputError, UnknownName
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node(name, zone=name) for name in "abc"]
SPREAD = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}
SPREAD_OUT = pod_spec(topologySpreadConstraints=[{**SPREAD, "labelSelector": {"matchLabels": {"app": "web"}}}])
BUDGET = "a PodDisruptionBudget with maxUnavailable: 1"


def what_if(*objects):
    return k8slab.ClusterWhatIf([*NODES, *objects])


def web(nodes, template=None, **spec):
    return running("Deployment", "web", list(nodes), template, **spec)


def with_unready_pod(objects):
    objects[1]["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    return objects


@pytest.mark.parametrize(
    ("objects", "change", "min_ready", "outage"),
    [
        (web("aa"), {"drain": "a"}, 0, True),
        (web("aab"), {"drain": "a"}, 1, False),
        ([*web("aa"), budget("web", maxUnavailable=1)], {"drain": "a"}, 1, False),
        (web("ab"), {"drain": ["a", "b"]}, 0, True),
        (web("aa"), {"lose_node": "a"}, 0, True),
        (web("aa"), {"taint": {"a": "broken:NoExecute"}}, 0, True),
        (web("a"), {"restart": "web"}, 1, False),
        (web("ab", strategy={"type": "Recreate"}), {"restart": "web"}, 0, True),
        (with_unready_pod(web("ba")), {"drain": "a"}, 0, True),
        (web("aa")[1:], {"drain": "a"}, 0, True),  # The dump lacks the controller.
        (web("ab"), {"apply": manifest("Deployment", "web", replicas=0)}, 0, False),
        (web("ab"), {"apply": manifest("Deployment", "web", replicas=3)}, 2, False),
        (running("Job", "batch", ["a"]), {"drain": "a"}, 0, False),
    ],
)
@pytest.mark.long
@pytest.mark.usefixtures("three_orders")
def test_lowest_number_of_ready_replicas_is_given_for_every_change(objects, change, min_ready, outage):
    answer = what_if(*objects).change(**change)
    assert answer.workloads[["min_ready", "outage"]].to_numpy().tolist() == [[min_ready, outage]]
    assert answer.rollouts["min_ready"].tolist() in ([], [min_ready])
    assert answer.ok
    assert ("outage" in answer.headline, "outage" in answer.text) == (outage, outage)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("objects", "change", "finding", "remedy"),
    [
        (web("abc", pod_spec("3")), {"drain": "a"}, "pending", "1 more node like a"),
        (web("abc", pod_spec("3")), {"drain": ["a", "b"]}, "pending", "2 more nodes like a"),
        (web("abc", SPREAD_OUT), {"lose_zone": "a"}, "pending", "nodeTaintsPolicy: Honor"),
        ([], {"apply": manifest("Deployment", "web", pod_spec("9"))}, "pending", None),
        ([*web("a"), budget("web", minAvailable=1)], {"drain": "a"}, "blocked", "replicas: 2"),
        ([*web("ab"), budget("web", maxUnavailable=0)], {"drain": "a"}, "blocked", "maxUnavailable: 1 as the limit"),
        ([*with_unready_pod(web("ab")), budget("web", minAvailable=2)], {"drain": "a"}, "blocked", "AlwaysAllow"),
        (running("StatefulSet", "db", ["a", "b"]), {"lose_zone": "a"}, "terminating", "out-of-service"),
        (
            [*web("ab"), quota({"requests.cpu": "2500m"})],
            {"apply": manifest("Deployment", "web", replicas=4)},
            "not created",
            "requests.cpu: 4500m in ResourceQuota default/compute",
        ),
        (web("aa"), {"drain": "a"}, "outage", BUDGET),
        (web("a"), {"drain": "a"}, "outage", f"replicas: 2 and {BUDGET}"),
        (web("aa"), {"lose_zone": "a"}, "outage", f"spread constraint on {ZONE}"),
        (web("ab", strategy={"type": "Recreate"}), {"restart": "web"}, "outage", "RollingUpdate"),
        ([live_pod("bare", "a")], {"drain": "a"}, "deleted", None),
    ],
)
def test_finding_has_a_cause_and_a_tested_remedy(objects, change, finding, remedy):
    (row,) = what_if(*objects).change(**change).findings.to_dict("records")
    assert (row["finding"], row["fails"]) == (finding, finding != "outage")
    assert row["cause"]
    assert remedy in row["remedy"] if remedy else row["remedy"] == ""


@pytest.mark.long
def test_remedy_that_blocks_a_series_of_drains_does_not_confirm_the_others():
    pinned = running("Deployment", "pinned", ["a"], pod_spec(nodeSelector={ZONE: "a"}))
    answer = what_if(*pinned, *web("bb")).drain(["a", "b"], one_by_one=True, uncordon=True)
    assert answer.findings[["workload", "remedy"]].to_numpy().tolist() == [
        ["default/pinned", ""],
        ["default/web", BUDGET],
    ]


@pytest.mark.long
def test_fail_on_selects_the_findings_that_make_a_change_unsafe():
    cluster = what_if(*running("StatefulSet", "db", ["a", "b"]), *web("cc"))
    assert cluster.lose_zone("a").verdict == "unsafe"
    accepted = cluster.change(lose_zone="a", fail_on="-terminating")
    assert (accepted.verdict, accepted.ok, len(accepted.failed)) == ("safe", True, 1)
    assert cluster.change(drain="c", fail_on=["default", "outage"]).headline.startswith("Unsafe.")
    unknown = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}}
    assert cluster.change(apply=unknown, fail_on="outage").verdict == "not evaluated"
    with pytest.raises(UnknownName, match="outage"):
        cluster.change(drain="a", fail_on="outages")


@pytest.mark.long
def test_pickled_answer_keeps_its_remedies():
    answer = pickle.loads(pickle.dumps(what_if(*web("aa")).drain("a")))
    assert answer.findings["remedy"].tolist() == [BUDGET]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("uncordon", [False, True])
def test_drain_one_by_one_reports_the_blockers_of_later_nodes(uncordon):
    objects = [*web("a"), budget("web", minAvailable=1), *running("StatefulSet", "db", ["c"])]
    answer = what_if(*objects, budget("db", maxUnavailable=0)).drain(list("abc"), one_by_one=True, uncordon=uncordon)
    assert answer.stopped_at == "a"
    assert answer.findings[["workload", "finding", "nodes"]].to_numpy().tolist() == [
        ["default/db", "blocked", "c"],
        ["default/web", "blocked", "a"],
    ]


@pytest.mark.long
def test_lose_any_lists_the_nodes_and_zones_that_cannot_be_lost():
    cluster = what_if(node("a2", zone="a"), *web(["a", "b", "c"], pod_spec("3")))
    assert cluster.lose_any("node").headline == "Safe. Any one of 4 nodes can be lost."
    zones = cluster.lose_any("zone")
    assert (zones.ok, zones.unsafe) == (False, ["a"])
    assert zones.findings[["lost", "workload", "finding"]].to_numpy().tolist() == [["a", "default/web", "pending"]]
    assert cluster.lose_any("zone", add_nodes=1, like="b").ok
    assert cluster.lose_any("zone", fail_on="outage").ok
    with pytest.raises(InputError, match="cannot be combined"):
        cluster.lose_any("node", lose_zone="a")


@pytest.mark.long
def test_notebook_view_leads_with_the_verdict_and_folds_the_pods():
    view = what_if(*web("aab")).drain("a")._repr_html_()
    shown, _, folded = view.partition("<details>")
    assert "<b>Safe. The change leaves no pod Pending. 2 pods move.</b>" in shown
    assert ("web-5d9-0" in shown, "web-5d9-0" in folded) == (False, True)


HIGH = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 100}
KATA = {"kind": "RuntimeClass", "metadata": {"name": "kata"}, "overhead": {"podFixed": {"cpu": "250m"}}}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("fields", "verdict"),
    [
        ({"priority": 100}, "unsafe"),
        ({"priority": 0}, "safe"),
        ({"priority": 100, "priorityClassName": "high"}, "safe"),
        ({"priority": 5, "priorityClassName": "high"}, "unsafe"),
        ({"preemptionPolicy": "Never"}, "unsafe"),
        ({"overhead": {"cpu": "250m"}}, "unsafe"),
        ({"overhead": {"cpu": 0.25}, "runtimeClassName": "kata"}, "safe"),
        ({"overhead": {"cpu": "100m"}, "runtimeClassName": "kata"}, "unsafe"),
    ],
)
@pytest.mark.usefixtures("one_order")
def test_template_may_only_repeat_what_admission_computes(fields, verdict):
    answer = what_if(HIGH, KATA).apply(manifest("Deployment", "web", pod_spec(**fields)))
    assert answer.verdict == verdict
    assert [notice.code for notice in answer.unevaluated] == ([] if answer.ok else ["preset-field"])


@pytest.mark.long
@pytest.mark.parametrize(
    "scaler",
    [
        {"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "metadata": {"name": "web", "uid": "1"}},
        {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "keda-hpa-web"}},
    ],
)
def test_scaling_a_workload_of_keda_is_not_evaluated(scaler):
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 9}
    cluster = what_if(*web("a"), {**scaler, "spec": spec})
    scaled = cluster.apply(manifest("Deployment", "web", replicas=2))
    assert (scaled.verdict, "KEDA" in scaled.text) == ("not evaluated", True)
    assert cluster.apply(manifest("Deployment", "web", replicas=1)).ok
    assert cluster.apply(manifest("Deployment", "other")).ok


@pytest.mark.long
def test_running_pod_whose_claim_the_dump_lacks_is_not_evaluated():
    template = pod_spec(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    answer = k8slab.ClusterWhatIf([node("a"), node("b"), *running("Deployment", "db", ["a"], template)]).drain("a")
    assert (answer.verdict, answer.untested_findings) == ("not evaluated", [])
    assert "the dump lacks their volumes" in answer.text


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_workload_without_pods_has_an_outage_unless_it_is_scaled_to_zero():
    cluster = what_if(*web("a"), quota({"pods": "0"}))
    assert cluster.drain("a").workloads["outage"].tolist() == [True]  # The quota refuses the replacement.
    assert cluster.apply(manifest("Deployment", "web", replicas=0)).workloads["outage"].tolist() == [False]

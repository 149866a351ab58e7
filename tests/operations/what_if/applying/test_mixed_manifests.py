"""Manifests that are applied together, of which only some meet a rule."""

import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.what_if.applying.accepted import candidates_to_accept, differing_workloads, select_accepted
from k8slab.operations.what_if.applying.scalers import retuned_scalers
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import autoscaler, named, scaled_object, stored
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of, reported

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
TWO_METRICS = autoscaler()
TWO_METRICS["spec"]["metrics"].append(
    {"type": "Resource", "resource": {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 90}}}
)


@pytest.fixture(scope="module")
def manifests():
    objects = [named("ConfigMap", "web"), manifest("Deployment", "web"), manifest("Deployment", "api")]
    return Change(apply=objects).manifests(dump_of(node("a")))


def test_each_entry_of_accept_selects_its_own_objects(manifests):
    others, acceptance = select_accepted(["Deployment/default/web", "configmap", "Deployment/shop/api"], manifests)
    assert [entry.name for entry in others.entries] == ["api"]
    assert [notice.code for notice in acceptance.notices] == ["accepted", "accepts-nothing"]


@pytest.mark.parametrize(
    ("notice", "first"),
    [
        (Notice("unknown-kind", "Deployment"), ("Deployment/web", "Deployment/api")),
        (Notice("component-settings", "web"), ("ConfigMap/web",)),
        (Notice("other", "Deployment default/api"), ("Deployment/api",)),
    ],
)
def test_objects_that_a_notice_names_are_tried_before_all(notice, first, manifests):
    found = candidates_to_accept(manifests, [notice, Notice("other", "Deployment default/web-2")])
    assert found == [first, ("ConfigMap/web", "Deployment/web", "Deployment/api")]


def test_new_and_edited_workloads_differ():
    same, edited, new = (manifest("Deployment", name) for name in ("same", "edited", "new"))
    without = dump_of(same, manifest("Deployment", "edited", replicas=2))
    assert {obj.name for obj in differing_workloads(dump_of(same, edited, new), without)} == {"edited", "new"}


@pytest.mark.parametrize(
    ("nodes", "old", "new", "maxima"),
    [
        ("aa", autoscaler(), TWO_METRICS, [10]),
        ("aa", autoscaler(), autoscaler(90), []),
        ("", autoscaler(), autoscaler(50), []),
        ("", scaled_object(), scaled_object("50"), [100]),
    ],
)
def test_autoscaler_is_retuned_if_it_may_add_pods(nodes, old, new, maxima):
    before = dump_of(*running("Deployment", "web", nodes), stored(old))
    change = Change(apply=new)
    found = retuned_scalers(change.manifests(before).entries, before, change.edited(before, ()))
    assert [item.maximum for item in found] == maxima


def test_only_an_applied_autoscaler_is_reported_for_its_missing_target():
    before = dump_of(stored(autoscaler() | {"metadata": {"name": "old"}}))
    report = Change(apply=autoscaler()).edited(before, ()).report
    assert [detail.split()[0] for detail in reported(report, "no-target")] == ["default/web"]


def test_only_a_hook_that_has_run_becomes_a_second_job():
    spec = {"template": {"spec": pod_spec(restartPolicy="Never")}}
    hook, plain = (named("Job", name, "batch/v1", spec=spec) for name in ("hook", "plain"))
    hook["metadata"]["annotations"] = {"helm.sh/hook": "pre-upgrade"}
    edited = Change(apply=[hook, plain]).edited(dump_of(stored(hook), stored(plain)), ())
    assert sorted(job.name.startswith("hook") for job in edited.of("Job")) == [False, True, True]


def test_drift_is_unknown_only_for_a_new_pool_that_has_nodes():
    before = dump_of(node("a", labels={"karpenter.sh/nodepool": "used"}), node("b"))
    pools = [{"kind": "NodePool", "metadata": {"name": name}, "spec": {}} for name in ("used", "empty")]
    report = Change(apply=pools, with_autoscalers=True).edited(before, ()).report
    assert [detail.split()[1] for detail in reported(report, "unsimulated-change")] == ["used"]


def test_argo_rollout_gets_the_template_of_the_deployment_that_it_names():
    before = dump_of(*(manifest("Deployment", name, replicas=0) for name in ("other", "source")))
    spec = {"workloadRef": {"kind": "Deployment", "name": "source"}}
    edited = Change(apply=named("Rollout", "web", "argoproj.io/v1alpha1", spec=spec)).edited(before, ())
    assert edited.get("Deployment", "default/web").spec.get("template")["metadata"]["labels"]["app"] == "source"

"""An answer says what was checked, what would pass it, and only the notices that touch the change."""

import pytest

from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.output.report import notebook_view
from k8slab.operations.what_if.scope import describe_scope
from tests.support.kubernetes.applications import cluster_of, named, scaled_object
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of
from tests.support.kubernetes.plan_text import caveat_notices

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


def test_scope_follows_the_question_and_the_dump():
    service = named("Service", spec={"selector": {"app": "web"}})
    checked, unchecked = describe_scope(Change(apply=service), dump_of()).split("Not checked")
    assert ("Secrets" in checked, "Services" in unchecked, "validation" in unchecked) == (True, True, True)
    checked, unchecked = describe_scope(Change(apply=service, server_dry_run=True), dump_of(service)).split(
        "Not checked"
    )
    assert ("Service" in checked, "validation" in checked, "the application" in unchecked) == (True, True, True)
    assert "budgets" in describe_scope(Change(drain="a"), dump_of())


def with_sidecar(name, on):
    controller, pod = running("Deployment", name, [on])
    pod["spec"]["containers"] = [*pod["spec"]["containers"], {"name": "proxy", "image": "proxy:1"}]
    return [controller, pod]


def caveat(answer, code):
    return next((notice.message for notice in caveat_notices(answer) if notice.code == code), "")


@pytest.mark.long
def test_notice_about_another_workload_is_no_caveat():
    answer = cluster_of(*with_sidecar("cart", "a")).apply(manifest("Deployment", "web"))
    assert not caveat(answer, "injected")
    assert "injected" in [notice.code for notice in answer.notices]


@pytest.mark.long
def test_caveat_names_only_the_workloads_that_move():
    message = caveat(
        cluster_of(node("b"), *with_sidecar("cart", "a"), *with_sidecar("web", "b")).drain("b"), "injected"
    )
    assert ("default/web" in message, "default/cart" in message) == (True, False)


@pytest.mark.long
@pytest.mark.parametrize(("app", "is_related"), [("web", True), ("other", False)])
def test_pod_that_is_not_ready_matters_through_a_shared_budget(app, is_related):
    broken = live_pod("broken", "a", labels={"app": app}, ready=False)
    cluster = cluster_of(node("b"), *running("Deployment", "web", ["b"]), broken, budget("web", minAvailable=1))
    assert bool(caveat(cluster.drain("b"), "not-ready")) == is_related


@pytest.mark.long
@pytest.mark.parametrize(
    ("item", "expected"),
    [
        (named("Cache", "main", "example.com/v1"), "Cache/main"),
        (scaled_object(), "ScaledObject/web"),
        (manifest("Deployment", "batch", pod_spec(schedulerName="volcano")), "Deployment/batch"),
        ({"kind": "Namespace", "metadata": {"name": "shop", "labels": {"example.com/tier": "a"}}}, "Namespace/shop"),
        (named("ConfigMap", "linkerd-config"), "ConfigMap/linkerd-config"),
    ],
)
def test_not_evaluated_names_the_accept_that_passes_it(item, expected):
    answer = cluster_of().apply([named("ConfigMap", "harmless"), item])
    assert (answer.verdict, answer.accept_to_pass) == ("not evaluated", (expected,))
    assert f"--accept {expected}" in " ".join(answer._answer_notes)


@pytest.mark.long
def test_other_questions_name_the_accept_too():
    cluster = cluster_of(node("b"), *running("Deployment", "web", ["a"]))
    cache = named("Cache", "main", "example.com/v1")
    for answer in (cluster.more_replicas("web", apply=cache), cluster.lose_any("node", apply=cache)):
        assert (answer.to_dict()["accept_to_pass"], "Not checked" in answer.to_dict()["scope"]) == (
            ["Cache/main"],
            True,
        )


@pytest.mark.long
def test_view_tells_failing_findings_from_harmless_ones():
    cluster = cluster_of(*running("Deployment", "web", ["a"]))
    view = notebook_view(cluster.drain("a"))
    assert (view.count("Fails the check"), view.count("does not fail the check"), "Not checked" in view) == (1, 1, True)

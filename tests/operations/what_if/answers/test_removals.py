"""What could keep the replacement of a pod on a removable node from running where the pod itself fits."""

import pandas as pd
import pytest

from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.removals import _quota_refusal, unevaluated_moves
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import dump_of, parsed

SELECTOR = {"nodeSelector": {"kubernetes.io/hostname": "a"}}
TERM = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
AFFINITY = {
    "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [TERM]}}}
}


def notices_of_moving_all(*objects):
    dump = dump_of(node("a"), live_pod("bare", "a"), *objects)
    moves = pd.DataFrame({"pod": [pod.full_name for pod in dump.of("Pod")]})
    notices = unevaluated_moves(moves, dump, adopt_for_steady_state(dump.copy()), ["default-scheduler"])
    return {notice.code: notice.message for notice in notices}


def with_template(template, spec):
    """Return a Deployment whose pod differs from its template."""
    controller, _ = running("Deployment", "web", "a", template)
    _, pod = running("Deployment", "web", "a", spec)
    return controller, pod


@pytest.mark.parametrize(
    ("template", "words"),
    [
        (pod_spec(**SELECTOR), "another nodeSelector"),
        (pod_spec(**AFFINITY), "another node affinity"),
        (pod_spec(limits={"example.com/gpu": 1}), "more example.com/gpu, from its template"),
    ],
)
def test_template_that_needs_more_than_its_pod_is_reported(template, words):
    assert words in notices_of_moving_all(*with_template(template, pod_spec()))["other-replacement"]


@pytest.mark.parametrize("template", [pod_spec("500m"), pod_spec(**SELECTOR, **AFFINITY)])
def test_template_that_needs_no_more_than_its_pod_passes(template):
    assert notices_of_moving_all(*with_template(template, pod_spec(**SELECTOR, **AFFINITY))) == {}


@pytest.mark.parametrize(
    ("rule", "words"),
    [
        (named("LimitRange", spec={"limits": [{"type": "Container", "max": {"cpu": "500m"}}]}), "LimitRange"),
        (quota({"limits.cpu": "8"}), "requires limits.cpu"),
    ],
)
def test_later_rule_that_rejects_the_replacement_is_reported(rule, words):
    assert words in notices_of_moving_all(*running("Deployment", "web", "a"), rule)["other-replacement"]


def test_queue_or_namespace_that_holds_back_the_replacement_is_reported():
    controller, pod = running("Deployment", "web", "a")
    controller["metadata"]["labels"] = pod["metadata"]["labels"] = pod["metadata"]["labels"] | {
        "kueue.x-k8s.io/queue-name": "team"
    }
    namespace = {"kind": "Namespace", "metadata": {"name": "default"}, "status": {"phase": "Terminating"}}
    notices = notices_of_moving_all(controller, pod, namespace)
    assert "Deployment default/web" in notices["terminating-namespace"]
    assert "default/web" in notices["kueue-gated"]


@pytest.mark.parametrize(
    ("resource", "used", "is_refused"),
    [("pods", 3, True), ("pods", 2, False), ("requests.cpu", 3, True), ("services", 3, False)],
)
def test_exceeded_quota_matters_only_if_it_counts_pods_of_the_namespace(resource, used, is_refused):
    quotas = [parsed(quota({resource: 2}) | {"status": {"used": {resource: used}}})]
    assert (f"exceeded for {resource}" in _quota_refusal(parsed(live_pod("p", "a")), quotas)) == is_refused
    assert _quota_refusal(parsed(live_pod("p", "a", namespace="test")), quotas) == ""


def test_quota_needs_its_amount_in_each_container_or_in_the_pod():
    def refusal(resource, spec):
        return _quota_refusal(parsed(live_pod("p", "a", spec)), [parsed(quota({resource: 8}))])

    with_sidecar = pod_spec(initContainers=[{"name": "setup"}])
    assert refusal("cpu", pod_spec()) == refusal("limits.cpu", pod_spec(limits={"cpu": "1"})) == ""
    assert refusal("cpu", with_sidecar).endswith("requires cpu")
    assert refusal("cpu", with_sidecar | {"resources": {"requests": {"cpu": "1"}}}) == ""

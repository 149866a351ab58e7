"""New targets of HorizontalPodAutoscalers, and new thresholds of KEDA."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.operations.what_if.applying.scalers import changes_only_thresholds
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import autoscaler, cluster_of, scaled_object, stored
from tests.support.kubernetes.cluster_objects import running
from tests.support.kubernetes.parsed import dump_of

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]

WEB = running("Deployment", "web", ["a", "a"])
OF_KEDA = stored(merged(autoscaler(), {"metadata": {"name": "keda-hpa-web"}}))


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "accept"),
    [
        (autoscaler(80, maximum=4), autoscaler(50, maximum=4), None),
        (autoscaler(80, maximum=5), autoscaler(50, maximum=5), "HorizontalPodAutoscaler/web"),
        (autoscaler(80, maximum=5), autoscaler(90, maximum=5), None),
        (autoscaler(80), autoscaler(50, maximum=10**9), "HorizontalPodAutoscaler/web"),
        (scaled_object("100", maxReplicaCount=4), scaled_object("50", maxReplicaCount=4), None),
        (scaled_object("100", maxReplicaCount=5), scaled_object("50", maxReplicaCount=5), "ScaledObject/web"),
    ],
)
def test_new_target_is_safe_if_the_maximum_fits(old, new, accept):
    cluster = cluster_of(*WEB, stored(old), cpu="4")
    answer = cluster.apply(new)
    assert answer.verdict == ("not evaluated" if accept else "safe")
    if accept:
        assert answer.accept_to_pass == (accept,)
        accepted = cluster.apply(new, accept=accept)
        assert accepted.ok
        assert "maximum" not in accepted.scope
    elif new != autoscaler(90, maximum=5):  # A higher target needs no further pods.
        assert "maximum" in answer.scope


@pytest.mark.parametrize(("target", "replicas"), [(30, 5), (70, 2), (10, 10), (90, 2)])
def test_lower_target_scales_for_the_measured_load(target, replicas):
    current = {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 75}}}
    dump = dump_of(*WEB, {**stored(autoscaler(80)), "status": {"currentReplicas": 2, "currentMetrics": [current]}})
    edited = Change(apply=autoscaler(target)).edited(dump, ())
    assert edited.get("Deployment", "default/web").spec.get("replicas") == replicas


@pytest.mark.parametrize(
    ("existing", "new", "expected"),
    [
        (stored(scaled_object()), scaled_object("50"), True),
        (stored(scaled_object()), scaled_object(query="down"), False),
        (stored(scaled_object()), scaled_object(minReplicaCount=0), False),
        (OF_KEDA, scaled_object("50"), True),
        (OF_KEDA, scaled_object(maxReplicaCount=2), True),
        (OF_KEDA, scaled_object(maxReplicaCount=1), False),
        (OF_KEDA, scaled_object(minReplicaCount=0), False),
        (
            OF_KEDA,
            merged(scaled_object(), {"metadata": {"annotations": {"autoscaling.keda.sh/paused": "true"}}}),
            False,
        ),
        (stored(autoscaler()), scaled_object(), False),
    ],
)
def test_only_the_thresholds_of_keda_are_evaluated(existing, new, expected):
    dump = dump_of(*WEB, existing)
    (entry,) = Change(apply=new).manifests(dump).entries
    assert changes_only_thresholds(entry, dump) == expected


def test_metric_that_exceeds_its_target_the_most_decides():
    """CPU is at 3 times its new target and memory at 1.5 times, so 2 replicas become 6."""

    def metrics(field, **percents):
        amounts = [
            {"name": name, field: {"type": "Utilization", "averageUtilization": percent}}
            for name, percent in percents.items()
        ]
        return [{"type": "Resource", "resource": amount} for amount in amounts]

    status = {"currentReplicas": 2, "currentMetrics": metrics("current", cpu=75, memory=75)}
    new = autoscaler()
    new["spec"]["metrics"] = metrics("target", cpu=25, memory=50)
    edited = Change(apply=new).edited(dump_of(*WEB, {**stored(autoscaler()), "status": status}), ())
    assert edited.get("Deployment", "default/web").spec.get("replicas") == 6

"""The requests and limits that one container gets from admission."""

import pytest

from k8slab.simulation.adoption.mutations import only_recommends, with_recommendation, with_running_requests
from tests.support.kubernetes.parsed import api_object


def pod(request=None, limit=None, image="v1", name="c", metadata=None):
    amounts = {"requests": request, "limits": limit}
    resources = {key: {"cpu": value} for key, value in amounts.items() if value is not None}
    return api_object("Pod", metadata=metadata, containers=[{"name": name, "image": image, "resources": resources}])


def cpu(found):
    resources = found.spec.items("containers")[0].inside("resources")
    return resources.quantities("requests").get("cpu"), resources.quantities("limits").get("cpu")


def autoscaler(*policies, **options):
    status = {"recommendation": {"containerRecommendations": [{"containerName": "c", "target": {"cpu": 6}}]}}
    options = {"status": status, "resourcePolicy": {"containerPolicies": list(policies)}, **options}
    return api_object("VerticalPodAutoscaler", **options)


@pytest.mark.parametrize(("mode", "expected"), [("Off", True), (False, True), ("Auto", False), (None, False)])
def test_mode_off_only_recommends(mode, expected):
    assert only_recommends(autoscaler(updatePolicy={"updateMode": mode})) is expected


@pytest.mark.parametrize(
    ("before", "policy", "after"),
    [
        (pod(2, 5), {}, (6, 15)),
        (pod(0, 5), {}, (6, 6)),
        (pod(2), {}, (6, None)),
        (pod(2, name="other"), {}, (2, None)),
        (pod(2, 5), {"controlledValues": "RequestsOnly"}, (5, 5)),
        (pod(2), {"controlledValues": "RequestsOnly"}, (6, None)),
        (pod(2, 5), {"controlledResources": ["memory"]}, (2, 5)),
        (pod(2, 5), {"mode": "Off"}, (2, 5)),
    ],
)
def test_recommendation_follows_the_policy_of_the_container(before, policy, after):
    for name in ("c", "*"):
        assert cpu(with_recommendation(before, autoscaler({"containerName": name, **policy}))) == after


def test_applied_autoscaler_has_the_recommendation_of_the_live_one():
    assert cpu(with_recommendation(pod(2), autoscaler(status={}, previous=autoscaler()))) == (6, None)


@pytest.mark.parametrize(
    ("new", "running", "earlier", "has_defaults", "expected"),
    [
        (pod(2, 4), pod(1), pod(2), False, (1, None)),
        (pod(2, 4), pod(3, 9), pod(2), True, (3, 9)),
        (pod(2), pod(1, image="v0"), pod(2), False, (2, None)),
        (pod(2), pod(3, image="v0"), pod(2), False, (3, None)),
        (pod(1), pod(2), pod(2), False, (1, None)),
        (pod(5), pod(3), pod(2), False, (5, None)),
        (pod(1), pod(3), pod(), False, (1, None)),
        (pod(), pod(3), pod(), False, (3, None)),
        (pod(), pod(3), pod(), True, (None, None)),
        (pod(), pod(3, metadata={"annotations": {"vpaUpdates": "cpu"}}), pod(), True, (3, None)),
        (pod(2), pod(3, name="other"), pod(2), False, (2, None)),
        (pod(2), pod(3), pod(2, name="other"), False, (2, None)),
    ],
)
def test_running_pod_shows_what_admission_changes(new, running, earlier, has_defaults, expected):
    found = with_running_requests(new, running, earlier, has_defaults)
    assert cpu(found) == expected
    assert (found is new) == (cpu(new) == expected)

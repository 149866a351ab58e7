"""A recommendation within LimitRanges and the autoscaler's own bounds."""

from fractions import Fraction

import pytest

import k8slab
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.simulation.adoption.mutations import with_recommendation
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.parsed import api_object


def bounds(kind="Container", **amounts):
    return LimitRangeItem(kind, **{key: {"cpu": value} for key, value in amounts.items()})


def autoscaler(target, resource="cpu", **policy):
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {resource: target}}]}}
    return api_object(
        "VerticalPodAutoscaler",
        status=status,
        targetRef={"kind": "StatefulSet", "name": "web"},
        resourcePolicy={"containerPolicies": [{"containerName": "*", **policy}]},
    )


def container(name, request, limit=None, resource="cpu"):
    return {"name": name, "resources": {"requests": {resource: request}, "limits": {resource: limit} if limit else {}}}


def requests(containers, recommender, ranges, resource="cpu"):
    pod = with_recommendation(api_object("Pod", containers=containers), recommender, ranges)
    return [item.inside("resources").quantities("requests")[resource] for item in pod.spec.items("containers")]


@pytest.mark.parametrize(
    ("limit", "ranges", "policy", "expected"),
    [
        (None, [bounds(min=7)], {}, 7),
        (None, [bounds(min=5)], {}, 6),
        (4, [bounds(min=7), bounds(min=8)], {}, 8),
        (4, [bounds(max=10), bounds(max=20)], {}, 5),
        (3, [bounds(max=7)], {}, Fraction(4666, 1000)),
        (None, [bounds(max=10, default=4)], {}, 5),
        (None, [bounds("Pod", default=4), bounds(max=10)], {}, 6),
        (4, [bounds("PersistentVolumeClaim", min=7)], {}, 6),
        (None, [], {"minAllowed": {"cpu": 7}}, 7),
        (None, [], {"maxAllowed": {"cpu": 5}}, 5),
        (None, [], {"minAllowed": {"memory": 7}}, 6),
        (None, [bounds(min=8)], {"maxAllowed": {"cpu": 7}}, 7),
        (4, [], {"minAllowed": {"cpu": 7}, "controlledValues": "RequestsOnly"}, 4),
    ],
)
def test_target_of_six_is_bounded_for_a_container_that_requests_two(limit, ranges, policy, expected):
    assert requests([container("main", 2, limit)], autoscaler(6, **policy), ranges) == [expected]


@pytest.mark.parametrize(
    ("limit", "amounts", "expected"),
    [
        (4, {"min": 16}, [12, 4]),
        (4, {"min": 8, "max": 14}, [6, 2]),
        (4, {"max": 7}, [3, 1]),
        (None, {"min": 16}, [6, 2]),
    ],
)
def test_range_of_a_pod_scales_all_containers(limit, amounts, expected):
    containers = [container("main", 2, limit), container("log", 2, limit and 2)]
    assert requests(containers, autoscaler(6), [bounds("Pod", **amounts)]) == expected


@pytest.mark.parametrize(("amounts", "expected"), [({"min": {"memory": 9}}, [7, 3]), ({"max": {"memory": 7}}, [5, 1])])
def test_scaled_memory_is_rounded_to_bytes_within_the_range(amounts, expected):
    containers = [container(name, 2, 2, "memory") for name in ("main", "log")]
    assert requests(containers, autoscaler(6, "memory"), [LimitRangeItem("Pod", **amounts)], "memory") == expected


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("minimum", "policy", "outcome"),
    [("500m", {}, "moved"), ("1", {}, "pending"), ("500m", {"maxAllowed": {"cpu": "200m"}}, "not created")],
)
def test_replacement_in_a_drain_gets_the_bounded_request(minimum, policy, outcome):
    objects = [node("a"), node("b"), *running("StatefulSet", "web", "a")]
    objects += running("StatefulSet", "api", "b", pod_spec("3500m"))
    limit_range = api_object("LimitRange", limits=[{"type": "Container", "min": {"cpu": minimum}}])
    cluster = k8slab.ClusterWhatIf(
        [*objects, autoscaler("100m", **policy).content, limit_range.content], progress=False
    )
    assert outcome in cluster.drain("a").pods["outcome"].tolist()

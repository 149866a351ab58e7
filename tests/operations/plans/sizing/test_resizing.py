"""Worked examples of usage tables as requests."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.operations.plans.sizing.resizing import overcommitted, resized
from k8slab.operations.plans.sizing.rule import SizingRule
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.parsed import api_object

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


@pytest.fixture(scope="module")
def baseline():
    containers = [
        {"name": name, "resources": {"requests": {"cpu": cpu}}} for name, cpu in [("main", "3"), ("log", "1")]
    ]
    web = running("StatefulSet", "web", "aa", {"containers": containers})
    twins = [item for namespace in ("shop", "lab") for item in running("StatefulSet", "db", "a", namespace=namespace)]
    return k8slab.ClusterWhatIf([node("a", cpu="16"), *web, *twins], progress=False)._baseline()


@pytest.mark.long
def test_usage_of_a_pod_is_divided_by_the_requests_or_else_equally(baseline):
    table = pd.DataFrame({"pod": ["web-0", "web-1", "gone"], "cpu": ["2", "1", "1"], "memory": ["4Mi", "1Mi", ""]})
    result = resized(baseline, table)
    assert result.frame.to_numpy().tolist() == [
        ["default/web", "main", 2, 3000, 1500, 0, 2**21],
        ["default/web", "log", 2, 1000, 500, 0, 2**21],
    ]
    assert result.notices[1].message == "Skipped 1 row without new requests for a running workload, such as gone."


@pytest.mark.long
def test_row_of_a_container_changes_only_that_container(baseline):
    rows = [("web", "log", "2"), ("web", "other", "2"), ("web", "main", "3")]
    result = resized(baseline, pd.DataFrame(rows, columns=["workload", "name", "cpu"]))
    assert result.frame[["container", "cpu_milli"]].to_numpy().tolist() == [["log", 2000]]
    assert result.notices[1].message.endswith("such as web other.")


@pytest.mark.long
@pytest.mark.parametrize(("name", "namespace"), [("db", "lab"), ("lab/db", "shop"), ("lab/db", "")])
def test_namespace_tells_workloads_of_one_name_apart(name, namespace, baseline):
    result = resized(baseline, pd.DataFrame({"workload": [name], "namespace": [namespace], "cpu": ["2"]}))
    assert (result.frame["workload"].tolist(), len(result.notices)) == (["lab/db"], 2)


def test_ambiguous_name_is_an_error_with_its_row(baseline):
    with pytest.raises(InputError, match="row 1: 'db' could be any of lab/db, shop/db"):
        resized(baseline, pd.DataFrame({"workload": ["web", "db"], "cpu": ["2", "2"]}))


@pytest.mark.long
def test_units_of_headings_apply_and_skipped_columns_and_empty_rows_are_named(baseline):
    table = pd.DataFrame({"workload": ["web", "lab/db"], "CPU (cores)": [2, None], "owner": "shop team"})
    result = resized(baseline, table)
    assert result.frame["cpu_milli"].tolist() == [1500, 500]
    assert "skipped 1 column: owner" in result.notices[1].message
    assert result.notices[2].message.endswith("such as lab/db.")


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "limits", "cpu_milli", "is_rejected"),
    [
        ("100m", {"min": {"cpu": "500m"}}, 500, False),
        ("3", {"max": {"cpu": "4"}}, 3000, False),
        ("vpa", {"max": {"cpu": "4"}}, 1000, False),
        ("100m", {"maxLimitRequestRatio": {"cpu": "4"}}, 100, True),
    ],
)
def test_new_requests_meet_limit_ranges(source, limits, cpu_milli, is_rejected):
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": "3"}}]}}
    autoscaler = api_object("VerticalPodAutoscaler", status=status, targetRef={"kind": "StatefulSet", "name": "db"})
    autoscaler.content["spec"]["updatePolicy"] = {"updateMode": "Auto" if source == "vpa" else "Off"}
    limit_range = api_object("LimitRange", limits=[{"type": "Container", **limits}])
    pod = pod_spec("2", {"cpu": "8"}) if source == "vpa" else pod_spec("1", {"cpu": "4"})
    objects = [node("a"), *running("StatefulSet", "db", "a", pod), autoscaler.content, limit_range.content]
    requests = source if source == "vpa" else pd.DataFrame({"workload": ["db"], "cpu": [source]})
    result = resized(k8slab.ClusterWhatIf(objects, progress=False)._baseline(), requests)
    assert (result.left_alone if is_rejected else result.frame)["cpu_milli"].tolist() == [cpu_milli]
    assert result.left_alone["reason"].tolist() == ["rejected by admission"] * is_rejected


def test_node_is_overcommitted_only_beyond_its_capacity_after_the_plan():
    rows = [("before", "a", 5, 5), ("after", "b", 4, 4), ("after", "c", 5, 4), ("after", "d", 4, 5)]
    usage = pd.DataFrame(rows, columns=["when", "node", "requested_cpu_milli", "requested_memory_bytes"])
    usage = usage.assign(allocatable_cpu_milli=4, allocatable_memory_bytes=4)
    assert overcommitted(usage)[0].message == "The new requests exceed the capacity of 2 nodes, such as c."
    assert overcommitted(usage[:2]) == []


@pytest.mark.long
def test_autoscaler_needs_a_workload_and_a_recommendation_and_replaces_reported_resources():
    controller, pod = running("StatefulSet", "db", "a")
    pod["status"]["containerStatuses"] = [{"name": "main", "ready": True, "allocatedResources": {"cpu": "1"}}]
    recommendation = {"containerRecommendations": [{"containerName": "main", "target": {"cpu": "250m"}}]}
    autoscalers = [
        {
            "apiVersion": "autoscaling.k8s.io/v1",
            "kind": "VerticalPodAutoscaler",
            "metadata": {"name": name},
            "spec": {"targetRef": {"kind": "StatefulSet", "name": target}, "updatePolicy": {"updateMode": "Off"}},
            "status": {"recommendation": found},
        }
        for name, target, found in [
            ("good", "db", recommendation),
            ("new", "db", {}),
            ("stale", "gone", recommendation),
        ]
    ]
    result = resized(k8slab.ClusterWhatIf([node("a"), controller, pod, *autoscalers])._baseline(), "vpa")
    assert (result.frame["cpu_milli"].tolist(), result.notices[0].count) == ([250], 2)
    status = result.baseline.dump.get("Pod", "default/db-0").status
    assert status.content["containerStatuses"] == [{"name": "main", "ready": True}]


@pytest.mark.long
@pytest.mark.parametrize(
    ("interruptions", "compares"), [([False, False], True), ([False, True], False), ([True], False)]
)
def test_interrupted_plan_is_not_compared(interruptions, compares):
    cluster = k8slab.ClusterWhatIf([node("a"), *running("StatefulSet", "db", "a")], progress=False)
    plan = cluster.consolidate()
    plans = [replace(plan, interrupted=interrupted) for interrupted in interruptions]
    found = cluster._with_requests(
        lambda *_: plans.pop(0), cluster._effort(1), pd.DataFrame({"workload": ["db"], "cpu": ["2"]}), SizingRule.of()
    )
    assert (found.with_current_requests is not None, plans) == (compares, [])

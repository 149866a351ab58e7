"""The manifests that the API server refuses, and the pods that name something unknown."""

import pytest

from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.operations.what_if.checks.workloads import check_new_pods, refusal
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported

GPU = "nvidia.com/gpu"
OTHER = {"matchLabels": {"app": "other"}}
CLAIMS = [{"metadata": {"name": "data"}}]


@pytest.mark.parametrize(
    ("kind", "spec", "reason"),
    [
        ("Deployment", {"template": {"containers": []}}, "its template has no containers"),
        ("ReplicationController", {"template": {"containers": []}}, ""),
        ("Service", {"template": {"containers": []}}, ""),
        ("Deployment", {"selector": OTHER}, "its selector does not match the labels of its template"),
        ("Job", {"selector": OTHER}, ""),
        ("Job", {"template": pod_spec(restartPolicy="Always")}, "a Job cannot have the restartPolicy Always"),
        ("Job", {"template": pod_spec(restartPolicy="Never")}, ""),
        ("Deployment", {"template": pod_spec(restartPolicy="Always")}, ""),
    ],
)
def test_new_controller(kind, spec, reason):
    assert refusal(parsed(manifest(kind, "x", **spec))) == reason


@pytest.mark.parametrize(
    ("kind", "source", "is_refused"),
    [("Deployment", "RayJob/x", False), ("Deployment", "Rollout/x", True), ("StatefulSet", "RayJob/x", True)],
)
def test_only_ray_groups_may_never_restart(kind, source, is_refused):
    made = manifest(kind, "x", pod_spec(restartPolicy="Never"))
    made["metadata"]["annotations"] = {EXPANDED_FROM: source}
    assert bool(refusal(parsed(made))) == is_refused


@pytest.mark.parametrize(
    ("requests", "limits", "reason"),
    [
        ({"cpu": 2}, {"cpu": 1}, "the cpu request of container c exceeds its limit"),
        ({"cpu": "500m", "kubernetes.io/x": "500m", GPU: 1}, {GPU: 1}, ""),
        ({}, {GPU: "500m"}, f"the {GPU} of container c must be an integer"),
        ({GPU: 1}, {GPU: 2}, f"the {GPU} request of container c needs an equal limit"),
        ({"hugepages-2Mi": 2}, {}, "the hugepages-2Mi request of container c needs an equal limit"),
    ],
)
def test_resources(requests, limits, reason):
    containers = [{"name": "c", "resources": {"requests": requests, "limits": limits}}]
    assert refusal(parsed(manifest("Job", "x", {"containers": containers}))) == reason


@pytest.mark.parametrize(
    ("kind", "old", "new", "field"),
    [
        ("StatefulSet", {}, {"podManagementPolicy": "OrderedReady"}, ""),
        ("StatefulSet", {"podManagementPolicy": "OrderedReady"}, {}, ""),
        ("StatefulSet", {"serviceName": "a"}, {}, "serviceName"),
        ("StatefulSet", {}, {"serviceName": "a"}, "serviceName"),
        ("StatefulSet", {}, {"volumeClaimTemplates": CLAIMS}, "volumeClaimTemplates"),
        ("Deployment", {}, {"volumeClaimTemplates": CLAIMS, "completions": 2, "template": pod_spec("2")}, ""),
        ("Deployment", {"selector": OTHER}, {}, "selector"),
        ("Job", {"selector": None}, {"completions": 1}, ""),
        ("Job", {"completions": 3}, {}, ""),
        ("Job", {}, {"completions": 2}, "completions"),
        ("Job", {"completionMode": "Indexed"}, {"completionMode": "Indexed", "completions": 2}, ""),
        ("Job", {}, {"template": pod_spec("2")}, "template"),
        ("Job", {"suspend": True}, {"template": pod_spec("2")}, ""),
    ],
)
def test_immutable_fields(kind, old, new, field):
    updated = parsed(manifest(kind, "x", **new), manifest(kind, "x", **old))
    assert refusal(updated) == (field and f"spec.{field} cannot be changed")


def codes(pod, *objects):
    after = dump_of(*objects)
    earlier = after.report.notices()
    check_new_pods([pod], dump_of(*objects), after, ["mine"])
    return [notice.code for notice in after.report.notices() if notice not in earlier]


@pytest.mark.parametrize(
    ("spec", "user_node", "is_absent"),
    [
        ({"schedulerName": "mine"}, None, False),
        ({"priorityClassName": "listed"}, None, False),
        ({"priorityClassName": "high"}, None, True),
        ({"priorityClassName": "high"}, "n", False),
        ({"runtimeClassName": "kata"}, "n", True),
    ],
)
def test_name_exists_if_it_is_built_in_or_listed_or_in_use(spec, user_node, is_absent):
    listed = {"kind": "PriorityClass", "metadata": {"name": "listed"}, "value": 1}
    objects = [listed, live_pod("user", user_node, pod_spec(**spec))]
    assert ("absent-reference" in codes(api_object("Pod", **pod_spec(**spec)), *objects)) == is_absent
    if user_node:
        assert codes(api_object("Pod", previous=api_object("Pod"), **pod_spec(**spec)), *objects) == []


@pytest.mark.parametrize(("user_node", "expected"), [("n", []), (None, ["unsimulated-change"])])
def test_running_pod_shows_that_a_sysctl_is_allowed(user_node, expected):
    spec = pod_spec(securityContext={"sysctls": [{"name": "kernel.msgmax"}]})
    assert codes(api_object("Pod", **spec), live_pod("user", user_node, spec)) == expected


def test_bare_pod():
    assert codes(api_object("Pod", **pod_spec(nodeName="n"))) == ["unmodeled-field"]
    assert codes(api_object("Pod", **pod_spec("2", {"cpu": "1"}))) == ["refused-manifest"]
    for name, expected in (("default", {}), ("other", {"default": 1})):
        dump = dump_of(api_object("Namespace", name))
        check_new_pods([api_object("Pod", **pod_spec())], dump, dump, [])
        assert reported(dump.report, "new-namespace") == expected


@pytest.mark.parametrize(
    ("spec", "code", "detail"),
    [
        ({"priority": 5}, "preset-field", "StatefulSet default/db (priority is 5"),
        ({"tolerations": [{"key": "sla", "operator": "Gt", "value": "9"}]}, "numeric-toleration", "default/db"),
        ({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "home"}}]}, "volumes", "home"),
    ],
)
def test_template_is_reported_for_what_its_pods_need(spec, code, detail):
    dump = dump_of()
    check_new_pods([template_pod(parsed(manifest("StatefulSet", "db", pod_spec(**spec))))], dump, dump, [])
    (notice,) = dump.report.notices()
    assert notice.code == code
    assert detail in notice.message


def test_bare_pod_may_not_set_its_priority():
    assert codes(api_object("Pod", **pod_spec(priority=5))) == ["preset-field"]

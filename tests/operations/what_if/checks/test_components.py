"""The changes that start or instruct a component whose actions are not simulated."""

import pytest

from k8slab.operations.what_if.checks.components import check_components, check_reloads, scales
from tests.support.kubernetes.cluster_objects import manifest
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported

TARGET = {"name": "x"}


def workload(image="app", metadata=None, kind="Deployment", **spec):
    made = manifest(kind, "x", {"containers": [{"name": "c", "image": image}]}, **spec)
    made["metadata"] |= metadata or {}
    return parsed(made)


def marked(kind, *keys):
    return api_object(kind, metadata={"labels": dict.fromkeys(keys, "1")})


def autoscaler(name="keda-hpa-x", target=TARGET, **options):
    return api_object("HorizontalPodAutoscaler", name, scaleTargetRef=target, **{"maxReplicas": 3, **options})


def is_reported(new, *old):
    after = dump_of()
    check_components(new, dump_of(*old), after)
    return bool(reported(after.report, "unsimulated-change"))


@pytest.mark.parametrize(
    ("new", "old", "expected"),
    [
        (workload("r:5000/kueue:v1@sha256:a"), [], True),
        (workload("kueue", replicas=0), [], False),
        (workload("kueue", kind="Job", suspend=True), [], False),
        (workload("kueue", replicas=2), [workload("kueue", replicas=1)], False),
        (workload("kueue", replicas=0), [workload("kueue", replicas=1)], True),
        (workload("kueue:2"), [workload("kueue:1")], True),
        (workload("descheduler"), [], True),
        (api_object("Pod", containers=[{"image": "app"}, {"image": "kured"}]), [], True),
        (api_object("Pod", containers=[{"image": "kured"}]), [api_object("Pod")], False),
        (marked("Node", "nvidia.com/mig.config"), [marked("Node")], True),
        (marked("Node"), [marked("Node", "volcano.sh/x")], True),
        (marked("Node", "nvidia.com/mig.config"), [], False),
        (marked("Node", "nvidia.com/mig.config", "team"), [marked("Node", "nvidia.com/mig.config")], False),
        (workload(metadata={"annotations": {"downscaler/uptime": "x"}}), [workload()], True),
        (marked("Service", "downscaler/uptime"), [], False),
        (workload(replicas=2), [workload(replicas=1), autoscaler()], True),
        (workload(replicas=1), [workload(replicas=1), autoscaler()], False),
        (workload(), [autoscaler()], True),
        (workload(), [autoscaler("plain")], False),
        (workload(), [autoscaler("a", metadata={"labels": {"scaledobject.keda.sh/name": "a"}})], True),
        (workload(), [autoscaler("a", metadata={"ownerReferences": [{"kind": "ScaledObject", "name": "a"}]})], True),
        (autoscaler(maxReplicas=4), [autoscaler()], True),
        (autoscaler(), [autoscaler()], False),
        (autoscaler(), [], False),
        (autoscaler("plain", maxReplicas=4), [autoscaler("plain")], False),
    ],
)
def test_change_is_reported(new, old, expected):
    assert is_reported(new, *old) == expected


def test_target_has_the_same_kind_and_namespace():
    assert scales(autoscaler(), workload())
    assert not scales(autoscaler(), workload(kind="StatefulSet"))
    assert not scales(autoscaler(metadata={"namespace": "other"}), workload())


@pytest.mark.parametrize(
    ("kind", "namespace", "image", "expected"),
    [
        ("Secret", "default", "app", True),
        ("Secret", "default", None, True),
        ("Secret", "default", "app:2", False),
        ("Secret", "other", "app", False),
        ("Service", "default", "app", False),
    ],
)
def test_reloader_restarts_a_workload_that_does_not_roll_out_anyway(kind, namespace, image, expected):
    automatic = {"annotations": {"reloader.stakater.com/auto": "true"}}
    after = dump_of(workload(image, automatic)) if image else dump_of()
    source = api_object(kind, metadata={"namespace": namespace})
    check_reloads([source], dump_of(workload("app", automatic)), after)
    assert bool(reported(after.report, "unsimulated-change")) == expected


@pytest.mark.parametrize(("names", "count"), [("other, x", 1), ("other", 0)])
def test_reloader_restarts_a_workload_for_the_sources_that_it_lists(names, count):
    dump = dump_of(workload(metadata={"annotations": {"configmap.reloader.stakater.com/reload": names}}))
    check_reloads([api_object(kind, metadata={"namespace": "default"}) for kind in ("Secret", "ConfigMap")], dump, dump)
    details = reported(dump.report, "unsimulated-change")
    assert [detail.partition(";")[0] for detail in details] == [
        "ConfigMap x (Reloader may restart Deployment default/x"
    ] * count


@pytest.mark.parametrize(("image", "count"), [("descheduler", 0), ("kured", 1)])
def test_applied_policy_explains_only_the_descheduler(image, count):
    after = dump_of({"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": []})
    check_components(workload(image), dump_of(), after)
    assert len(reported(after.report, "unsimulated-change")) == count

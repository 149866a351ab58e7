"""The autoscaler of a workload, the replicas that it sets at once, and the maximum that it may want later."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.operations.what_if.applying.scalers import changes_only_thresholds, retuned_scalers, scaler_of
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import autoscaler, scaled_object, stored
from tests.support.kubernetes.cluster_objects import manifest
from tests.support.kubernetes.parsed import dump_of, reported

ROLLOUT = manifest("Rollout", "web", replicas=1) | {"apiVersion": "argoproj.io/v1alpha1"}

SCALED_TO_ZERO = {"conditions": [{"type": "ScaledToZero", "status": "True"}]}


def web(replicas=4):
    return manifest("Deployment", "web", replicas=replicas)


def edited(existing, applied):
    return Change(apply=applied).edited(dump_of(*map(stored, existing)), ())


def replicas(dump):
    return {obj.name: obj.spec.get("replicas") for obj in dump.of("Deployment")}


def targeting(kind):
    return merged(autoscaler(minimum=3), {"spec": {"scaleTargetRef": {"kind": kind}}})


@pytest.mark.parametrize(
    ("existing", "applied", "expected", "change"),
    [
        ([web()], autoscaler(minimum=5), 5, "4 to 5"),
        ([web()], autoscaler(minimum=1, maximum=1), 1, "4 to 1"),
        ([web()], autoscaler(minimum=0, maximum=1), 4, ""),  # The API server refuses it.
        ([web(0), autoscaler(minimum=0) | {"status": SCALED_TO_ZERO}], autoscaler(), 2, "0 to 2"),
        ([web(1)], autoscaler(minimum=None), 1, ""),
        ([web(0)], autoscaler(), 0, ""),
        ([web(), autoscaler()], web(11), 10, "11 to 10"),
        ([web(1), autoscaler()], manifest("Job", "unrelated"), 1, ""),
    ],
)
def test_applied_autoscaler_or_target_is_brought_within_the_bounds(existing, applied, expected, change):
    dump = edited(existing, [applied])
    assert replicas(dump) == {"web": expected}
    assert list(reported(dump.report, "autoscaled")) == ([f"Deployment default/web ({change})"] if change else [])


def test_autoscaler_of_a_custom_kind_scales_the_deployment_that_stands_for_it():
    assert replicas(edited([], [ROLLOUT, targeting("Rollout")])) == {"web": 3}
    assert replicas(edited([web(1)], [ROLLOUT, targeting("Rollout")])) == {"web": 1, "web.rollout": 3}


def test_missing_target_is_reported_only_for_an_applied_autoscaler():
    dump = edited([web(1)], [targeting("Rollout")])
    assert (replicas(dump), list(reported(dump.report, "no-target"))) == (
        {"web": 1},
        ["default/web (Rollout default/web)"],
    )
    assert reported(edited([targeting("Rollout")], [web()]).report, "no-target") == {}


@pytest.mark.parametrize(
    ("load", "target", "current", "expected"),
    [
        (55, 50, 4, 4),  # 10 % above the target is still within the tolerance.
        (56, 50, 4, 5),  # 4.48 is rounded up.
        (160, 80, 4, 4),  # The target is unchanged, so the load is no part of the change.
        (500, 50, 0, 4),
        (500, 50, None, 4),
    ],
)
def test_lower_target_scales_the_current_replicas_beyond_the_tolerance(load, target, current, expected):
    metric = {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": load}}}
    old = autoscaler(80) | {"status": {"currentReplicas": current, "currentMetrics": [metric]}}
    assert replicas(edited([web(), old], [autoscaler(target, maximum=9)])) == {"web": expected}


def test_last_scaled_object_overrides_other_autoscalers():
    def scaler(*objects):
        dump = dump_of(web(), *objects)
        found = scaler_of(dump.of("Deployment")[0], dump)
        return found and found.title

    second = merged(scaled_object(), {"metadata": {"name": "second"}})
    other = merged(scaled_object(scaleTargetRef={"name": "api"}), {"metadata": {"name": "other"}})
    assert scaler(autoscaler(), scaled_object(), second, other) == "ScaledObject default/second"
    assert scaler(autoscaler(), other) == "HorizontalPodAutoscaler default/web"
    assert scaler(other) is None


MEMORY = {"type": "Resource", "resource": {"name": "memory", "target": {"averageUtilization": 90}}}
BY_MEMORY = merged(autoscaler(), {"spec": {"metrics": [MEMORY]}})


@pytest.mark.parametrize(
    ("existing", "applied", "maximum"),
    [
        ([web(), autoscaler(80)], autoscaler(79, maximum=7), 7),
        ([web(), autoscaler(80)], autoscaler(80, maximum=7), None),
        ([web(), autoscaler(80)], BY_MEMORY, 10),
        ([web(0), autoscaler(80)], autoscaler(50), None),
        ([autoscaler(80)], autoscaler(50), None),
        ([web()], autoscaler(50), None),
        ([web(0), scaled_object("100")], scaled_object("50"), 100),  # KEDA's default maximum
        ([web(), scaled_object("100")], scaled_object("100"), None),
        ([web(), scaled_object(minReplicaCount=0)], scaled_object("50", minReplicaCount=0, maxReplicaCount=1), 1),
        ([web(), scaled_object(minReplicaCount=0)], scaled_object("50", minReplicaCount=0, maxReplicaCount=0), None),
    ],
)
def test_autoscaler_that_may_want_more_pods_is_tested_at_its_maximum(existing, applied, maximum):
    before = dump_of(*map(stored, existing))
    change = Change(apply=[applied])
    manifests = change.manifests(before)
    after = change.edited(before, (), manifests)
    retuned = list(retuned_scalers(manifests.entries, before, after))
    assert [item.maximum for item in retuned] == ([maximum] if maximum else [])
    for item in retuned:
        item.scale_to_maximum(after)
        assert replicas(after) == {"web": maximum}


@pytest.mark.parametrize(
    ("created", "spec", "expected"),
    [
        (autoscaler(minimum=None), {"minReplicaCount": 1}, True),
        (autoscaler(), {"idleReplicaCount": 0}, False),
        (targeting("StatefulSet"), {"minReplicaCount": 3}, False),
    ],
)
def test_autoscaler_that_keda_has_created_must_show_the_same_target_and_minimum(created, spec, expected):
    dump = dump_of(web(), merged(created, {"metadata": {"name": "keda-hpa-web"}}))
    (entry,) = Change(apply=scaled_object(**spec)).manifests(dump).entries
    assert changes_only_thresholds(entry, dump) == expected


def sized(cpu, sidecar="1"):
    requests = {"main": cpu, "proxy": sidecar}
    containers = [
        {"name": name, "image": name, "resources": {"requests": {"cpu": requests[name]}}} for name in requests
    ]
    return manifest("Deployment", "web", {"containers": containers}, replicas=4)


def measured(kind="Resource", unit="averageUtilization", **source):
    """Return an autoscaler whose four pods are exactly at its target."""
    key = kind[0].lower() + kind[1:]
    target, current = (
        {"type": kind, key: {"name": "cpu", **source, role: {unit: 60}}} for role in ("target", "current")
    )
    status = {"currentReplicas": 4, "currentMetrics": [current]}
    return merged(autoscaler(maximum=30), {"spec": {"metrics": [target]}}) | {"status": status}


@pytest.mark.parametrize(
    ("scaler", "applied", "expected", "is_retuned"),
    [
        (measured(), sized("1"), 8, True),  # The pod's request falls from 4 cores to 2.
        (measured(), sized("2900m"), 4, True),  # within the tolerance
        (measured(), sized("1", "3"), 4, False),
        (measured(), sized("7"), 4, False),
        (measured("ContainerResource", container="main"), sized("1", "3"), 12, True),
        (measured("ContainerResource", container="proxy"), sized("1"), 4, False),
        (measured(unit="averageValue"), sized("1"), 4, False),
    ],
)
def test_lower_request_acts_like_a_lower_target(scaler, applied, expected, is_retuned):
    before = dump_of(stored(sized("3")), stored(scaler))
    change = Change(apply=[applied])
    manifests = change.manifests(before)
    after = change.edited(before, (), manifests)
    assert replicas(after) == {"web": expected}
    assert [item.maximum for item in retuned_scalers(manifests.entries, before, after)] == ([30] if is_retuned else [])

"""What the next pod of a changed template takes over from a running pod."""

import pytest

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.simulation.adoption.pod_templates import next_pod
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, parsed


def affinity(value):
    term = {"matchExpressions": [{"key": "pool", "operator": "In", "values": [value]}]}
    return {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    }


def following(new, running, earlier, kind="Deployment", objects=()):
    template, model_template = (template_pod(parsed(manifest(kind, "x", spec))) for spec in (new, earlier))
    return next_pod(template, parsed(live_pod("p", "n", running)), model_template, Admission(dump_of(*objects))).pod


@pytest.mark.parametrize(
    ("kind", "earlier", "new", "expected"),
    [
        ("Deployment", {}, {}, affinity("added")),
        ("DaemonSet", {}, {}, {}),
        ("Deployment", affinity("added"), {}, {}),
        ("Deployment", {}, affinity("own"), affinity("own")),
    ],
)
def test_affinity_of_a_webhook_is_kept_unless_a_template_has_one(kind, earlier, new, expected):
    pod = following(pod_spec(**new), pod_spec(**affinity("added")), pod_spec(**earlier), kind)
    assert pod.spec.get("affinity") == expected.get("affinity")


def containers(*names, **resources):
    return {"containers": [{"name": name, "image": "a", "resources": resources} for name in names]}


def test_default_limits_pass_only_to_containers_that_the_pod_and_its_template_share():
    running = containers("both", "running", limits={"memory": 5}, requests={"memory": 5})
    pod = following(containers("both", "running", "earlier"), running, containers("both", "earlier"))
    assert [item.inside("resources").quantities("limits") for item in pod.spec.items("containers")] == [
        {"memory": 5},
        {},
        {},
    ]


def test_unchanged_template_gets_the_present_defaults_of_its_namespace():
    limit_range = api_object("LimitRange", limits=[{"type": "Container", "defaultRequest": {"cpu": 2}}])
    template = template_pod(parsed(manifest("Deployment", "x", containers("c"))))
    model = parsed(live_pod("p", "n", containers("c", requests={"cpu": 1}), labels={"app": "x"}))
    for objects, cores in (([], 1), ([limit_range], 2)):
        (container,) = next_pod(template, model, template, Admission(dump_of(*objects))).pod.spec.items("containers")
        assert container.inside("resources").quantities("requests") == {"cpu": cores}


@pytest.mark.parametrize(
    ("owner", "expected"), [(("ReplicaSet", "x-5d9"), ("ReplicaSet", "x-5d9")), (None, ("Deployment", "x"))]
)
def test_next_pod_has_the_owner_of_the_running_pod_or_else_of_its_template(owner, expected):
    template = template_pod(parsed(manifest("Deployment", "x", pod_spec("1"))))
    model = parsed(live_pod("p", "n", pod_spec("3"), owner=owner))
    owners = next_pod(template, model, template, Admission(dump_of())).pod.metadata.items("ownerReferences")
    assert [(item.text("kind"), item.text("name")) for item in owners] == [expected]

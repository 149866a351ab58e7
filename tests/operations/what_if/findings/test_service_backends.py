"""The pods that a Service selects after a change. Each case has a namespace of its own, so cases share a simulation."""

from dataclasses import replace

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.operations.what_if.findings.endpoints import find
from tests.support.kubernetes.applications import named, stored
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import parsed
from tests.support.kubernetes.simulated_changes import simulated

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

FRONT = {"tier": "front"}
BACK = {"tier": "back"}
POD_NAME = "statefulset.kubernetes.io/pod-name"
POD_INDEX = "apps.kubernetes.io/pod-index"
RECREATE = {"type": "Recreate"}


def spec(port="http", container="main", cpu="1", protocol=None):
    ports = [{"name": port, "containerPort": 8080, "protocol": protocol}]
    return {"containers": [{**pod_spec(cpu)["containers"][0], "name": container, "ports": ports}]}


def service(selector=FRONT, targets=("http",), **fields):
    ports = [{"port": 80 + number, "targetPort": target} for number, target in enumerate(targets)]
    return named("Service", spec={"selector": selector, "ports": ports, **fields})


def web(labels=FRONT, template=None, kind="Deployment", **fields):
    content = manifest(kind, "web", template or spec(), **{"replicas": 1, **fields})
    return merged(content, {"spec": {"template": {"metadata": {"labels": labels}}}})


def application(existing=None, added=None, kind="Deployment", replicas=1):
    """Return a controller, its pods and a Service. `added` is what a webhook has added to each pod."""
    _, *pods = running(kind, "web", "a" * replicas, spec())
    pods = [merged(merged(pod, {"metadata": {"labels": FRONT}}), added or {}) for pod in pods]
    controller = web(kind=kind, replicas=replicas)
    existing = existing or service()
    return [stored(controller, controller), *pods, stored(existing, existing)]


def stateful(selector):
    controller, *pods, existing = application(service(selector), kind="StatefulSet", replicas=2)
    labels = [{POD_NAME: f"web-{index}", POD_INDEX: str(index)} for index in range(2)]
    pods = [merged(pod, {"metadata": {"labels": own}}) for pod, own in zip(pods, labels, strict=True)]
    return [controller, *pods, existing]


def in_namespace(name, objects):
    return [merged(item, {"metadata": {"namespace": name}}) for item in objects]


def losses(cases):
    """Return the number of pods and the cause for each case in which the Service loses its endpoints."""
    existing = [item for name, (objects, _) in cases.items() for item in in_namespace(name, objects)]
    applied = [item for name, (_, objects) in cases.items() for item in in_namespace(name, objects)]
    harms = find(simulated([node("a", cpu="64"), *existing], apply=applied))
    return {harm.name.removeprefix("Service ").removesuffix("/web"): (harm.pods, harm.reason.text) for harm in harms}


@pytest.mark.long
def test_changed_service_must_select_and_reach_the_present_pods():
    bare = live_pod("bare", "a", spec("other"), labels=FRONT)
    found = losses(
        {
            "selector": (application(replicas=2), [service(BACK)]),
            "port": (application(), [service(targets=["web"])]),
            "one-pod-serves": ([*application(), bare], [service(targets=["web"])]),
            "moved-port": (application(), [service(targets=["web"], ports=[{"port": 99, "targetPort": "web"}])]),
            "other-pod": ([*application(), bare], [service(targets=["other"])]),
            "number": (application(), [service(targets=["8080", 9090, ""])]),
            "added-port": (application(), [service(targets=["http", "metrics"])]),
            "external": (application(), [service(BACK, type="ExternalName")]),
            "argo": (application(), [service(FRONT | {"rollouts-pod-template-hash": "7f"})]),
            "never-selected": (application(service({"tier": "none"})), [service(BACK)]),
            "never-served": (application(service(targets=["absent"])), [service(BACK, ["absent"])]),
        }
    )
    assert {name: pods for name, (pods, _) in found.items()} == {
        "selector": 2,
        "port": 1,
        "one-pod-serves": 2,
        "moved-port": 1,
    }
    assert found["selector"][1] == "its new selector tier=back matches no pod afterward"
    assert found["port"][1].endswith("named web, the targetPort of its port 80")


@pytest.mark.long
def test_new_pods_must_match_the_service_and_have_its_ports():
    found = losses(
        {
            "labels": (application(), [web(BACK)]),
            "protocol": (application(), [web(template=spec(protocol="UDP"))]),
            "scaled-to-zero": (application(), [web(replicas=0)]),
            "both-at-once": (application(), [web(BACK), service(BACK)]),
            "one-of-two-ports": (application(service(targets=[9090, "http"])), [web(template=spec("web"))]),
            "same-ports": (application(), [web(template=spec(cpu="2"))]),
        }
    )
    assert found.keys() == {"labels", "protocol", "scaled-to-zero", "both-at-once", "one-of-two-ports"}
    assert found["labels"] == found["scaled-to-zero"] == (1, "its selector tier=front matches no pod afterward")
    assert "TCP port named http" in found["protocol"][1]
    assert found["both-at-once"][1].endswith("until a new pod is ready")
    assert found["one-of-two-ports"][1].endswith("port 81")


@pytest.mark.long
def test_new_pods_get_what_admission_has_added_to_the_old_ones():
    primary = {"role": "primary"}
    label = {"metadata": {"labels": primary}}
    sidecar = {"spec": spec("proxy", container="proxy")}
    found = losses(
        {
            "label": (application(service(primary), label), [web(BACK)]),
            "sidecar": (application(service(targets=["proxy", "http"]), sidecar), [web(template=spec(cpu="2"))]),
            "revision": (application(service({"pod-template-hash": "5d9"})), [web(BACK)]),
            "scaled-revision": (application(service({"pod-template-hash": "5d9"})), [web(replicas=2)]),
        }
    )
    assert list(found) == ["revision"]


@pytest.mark.long
def test_old_pods_of_a_held_rollout_and_new_pods_that_cannot_start_count_as_endpoints():
    found = losses(
        {
            "paused": (application(), [web(BACK, paused=True)]),
            "paused-new-selector": (application(), [web(BACK, paused=True), service(BACK)]),
            "pending": (application(), [web(template=spec(cpu="99"), strategy=RECREATE)]),
            "rejected": ([*application(), quota({"cpu": 1})], [web(template=spec(cpu="2"), strategy=RECREATE)]),
        }
    )
    assert list(found) == ["paused-new-selector"]
    assert found["paused-new-selector"][1].endswith("afterward")


@pytest.mark.long
def test_service_of_one_stateful_pod_loses_it_only_in_a_scale_down():
    first = {POD_NAME: "web-0", POD_INDEX: "0"}
    shrunk = web(kind="StatefulSet", replicas=1)
    controller, _, second_pod, existing = stateful(first)
    found = losses(
        {
            "first": (stateful(first), [shrunk]),
            "second": (stateful({POD_NAME: "web-1"}), [shrunk]),
            # The first pod is not in the dump, so it has only the labels that its controller gives it.
            "recreated": ([controller, second_pod, existing], [web(kind="StatefulSet", replicas=0)]),
        }
    )
    assert {name: pods for name, (pods, _) in found.items()} == {"second": 1, "recreated": 1}


def test_drain_takes_the_endpoints_only_with_the_last_bare_pod():
    objects = [node("a"), node("b")]
    for name, nodes in (("last", "a"), ("spare", "ab")):
        pods = [live_pod(f"pod-{on}", on, spec(), labels=FRONT) for on in nodes]
        objects += in_namespace(name, [*pods, service()])
    assert [harm.name for harm in find(simulated(objects, drain="a"))] == ["Service last/web"]


@pytest.mark.long
def test_service_that_a_dry_run_has_found_is_the_earlier_version():
    change = simulated([node("a"), *application()[:-1]], apply=[service(BACK)])
    assert list(find(change)) == []
    (entry,) = change.manifests
    (harm,) = find(replace(change, manifests=[replace(entry, stored=parsed(service()))]))
    assert "new selector tier=back" in harm.reason.text

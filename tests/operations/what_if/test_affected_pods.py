"""What acts on the pods that a change creates: queues, other schedulers, webhooks, Pod Security and gangs."""

import copy

import pytest

import k8slab
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import WORKLOAD_KINDS
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.what_if.checks.pod_security import violations
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node("a"), node("b")]
QUEUE_KEYS = [
    "kai.scheduler/queue",
    "runai/queue",
    "scheduling.volcano.sh/queue-name",
    "volcano.sh/queue-name",
    "scheduling.k8s.io/group-name",
    "yunikorn.apache.org/queue",
    "quota.scheduling.koordinator.sh/name",
    "scheduler.example.com/queue",
]
RESTRICTED = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


@pytest.fixture(autouse=True)
def one_order(monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)


def what_if(*objects):
    return k8slab.ClusterWhatIf([*NODES, *objects])


def reasons(answer):
    return {notice.code: notice.message for notice in answer.unevaluated}


def namespace(**metadata):
    return {"kind": "Namespace", "metadata": {"name": "default", "uid": "1", **metadata}}


def marked(kind, name, place, part, key):
    """Return a controller that has a label or an annotation on itself or on its template."""
    controller = copy.deepcopy(manifest(kind, name, pod_spec("10m")))
    if kind == "ReplicationController":
        controller["spec"]["selector"] = {"app": name}
    metadata = controller["metadata"] if place == "object" else controller["spec"]["template"]["metadata"]
    metadata[part] = {**metadata.get(part, {}), key: "true"}
    return controller


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("place", ["object", "template"])
@pytest.mark.parametrize("part", ["labels", "annotations"])
def test_every_controller_in_a_queue_is_unevaluated(place, part):
    cluster = what_if()
    for key in QUEUE_KEYS:
        answer = cluster.apply([marked(kind, kind.lower(), place, part, key) for kind in CONTROLLER_KINDS])
        assert all(f"{kind} default/{kind.lower()} ({key})" in answer.text for kind in CONTROLLER_KINDS)
        assert not answer.ok
    assert cluster.apply(marked("Deployment", "worker", place, part, "example.com/queue")).ok


@pytest.mark.long
def test_every_custom_workload_in_a_queue_is_unevaluated():
    metadata = {"name": "x", "labels": {"kai.scheduler/queue": "team"}}
    kinds = [name.split(".", 1) for name in [*WORKLOAD_KINDS, "CronJob.batch"]]
    applied = [{"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata, "spec": {}} for kind, group in kinds]
    message = reasons(what_if().apply(applied))["other-queue"]
    assert all(f"{kind} default/x (kai.scheduler/queue)" in message for kind, _ in kinds)


@pytest.mark.long
@pytest.mark.parametrize("scheduler", ["volcano", "kai-scheduler", "own-scheduler"])
@pytest.mark.parametrize("in_template", [True, False])
def test_replacement_of_another_scheduler_is_unevaluated(scheduler, in_template):
    web, pod = running("Deployment", "web", ["a"], pod_spec(schedulerName=scheduler))
    if not in_template:
        web["spec"]["template"]["spec"] = pod_spec()
    cluster = what_if(web, pod)
    questions = [cluster.drain("a"), cluster.restart("web"), cluster.more_replicas("web")]
    assert all(f"scheduler {scheduler}" in reasons(answer)["other-queue"] for answer in questions)
    assert cluster.drain("b").ok
    assert cluster.apply(manifest("Deployment", "api")).ok == in_template


@pytest.mark.long
def test_alias_of_the_default_scheduler_is_evaluated():
    spec = pod_spec(schedulerName="gke.io/optimize-utilization-scheduler")
    assert what_if(*running("Deployment", "web", ["a"], spec)).drain("a").ok


@pytest.mark.long
def test_operator_that_gives_its_pods_to_another_scheduler_is_unevaluated():
    head = live_pod("head", "a", pod_spec(schedulerName="volcano"), ("RayCluster", "old"))
    head["metadata"]["ownerReferences"][0]["apiVersion"] = "ray.io/v1"
    spec = {"rayClusterSpec": {"headGroupSpec": {"template": {"spec": pod_spec()}}}}
    job = {"apiVersion": "ray.io/v1", "kind": "RayJob", "metadata": {"name": "new"}, "spec": spec}
    assert what_if().apply(job).ok
    assert "its operator gives pods to scheduler volcano" in what_if(head).apply(job).text
    assert "scheduler volcano" in what_if(head).drain("a").text


@pytest.mark.long
def test_sidecar_that_no_running_pod_shows_is_unevaluated():
    mesh = namespace(labels={"istio-injection": "enabled"})
    cluster = what_if(mesh, *running("Deployment", "web", ["a"]))
    assert "istio-injection" in reasons(cluster.apply(manifest("Deployment", "api")))["webhook-setting"]
    assert cluster.apply(manifest("Deployment", "web", pod_spec("2"))).ok
    opted_out = manifest("Deployment", "api")
    opted_out["spec"]["template"]["metadata"]["annotations"] = {"sidecar.istio.io/inject": "false"}
    assert cluster.apply(opted_out).ok
    with_agent = marked("Deployment", "web", "template", "annotations", "vault.hashicorp.com/agent-inject")
    assert "agent-inject" in reasons(cluster.apply(with_agent))["webhook-setting"]


@pytest.mark.long
@pytest.mark.parametrize("stored", [dict, redact])
def test_node_selector_of_a_namespace_is_unevaluated(stored):
    pinned = stored(namespace(annotations={"scheduler.alpha.kubernetes.io/node-selector": "pool=small"}))
    assert "node-selector" in reasons(what_if(pinned).apply(manifest("Deployment", "api")))["webhook-setting"]


def secured(context=None, **spec):
    pod = pod_spec(**{"securityContext": {}, **spec})
    pod["containers"][0]["securityContext"] = {**RESTRICTED, **(context or {})}
    return pod


@pytest.mark.parametrize(
    ("spec", "in_baseline", "in_restricted"),
    [
        (secured(), [], []),
        (secured(hostNetwork=True), ["hostNetwork"], ["hostNetwork"]),
        (secured({"privileged": True}), ["privileged"], ["privileged"]),
        (secured(volumes=[{"name": "logs", "hostPath": {"path": "/var/log"}}]), ["hostPath"], ["hostPath"]),
        (secured(volumes=[{"name": "data", "nfs": {"path": "/"}}]), [], ["nfs"]),
        (secured({"capabilities": {"drop": ["ALL"], "add": ["CHOWN"]}}), [], ["capabilities.add"]),
        (secured({"seccompProfile": {"type": "Unconfined"}}), ["seccompProfile"], ["seccompProfile"]),
        (secured(securityContext={"runAsUser": 0}), [], ["runAsUser"]),
        (secured({"runAsNonRoot": None}, securityContext={"runAsNonRoot": True}), [], []),
        (pod_spec(), [], ["runAsNonRoot", "allowPrivilegeEscalation", "capabilities.drop", "seccompProfile"]),
    ],
)
def test_pod_security_levels(spec, in_baseline, in_restricted):
    pod = ApiObject("Pod", {"metadata": {"name": "x"}, "spec": spec})
    found = [violations(pod, level) for level in ("privileged", "baseline", "restricted")]
    assert found == [[], in_baseline, in_restricted]


@pytest.mark.long
@pytest.mark.parametrize("stored", [dict, redact])
@pytest.mark.parametrize(("spec", "ok"), [(secured(), True), (secured({"runAsNonRoot": False}), False)])
def test_pods_that_are_older_than_the_enforced_level_are_not_replaced(stored, spec, ok):
    strict = namespace(labels={"pod-security.kubernetes.io/enforce": "restricted"})
    cluster = what_if(*map(stored, [strict, *running("Deployment", "web", ["a"], spec)]))
    answers = [cluster.drain("a"), cluster.restart("web"), cluster.apply(manifest("Deployment", "api", spec))]
    assert [answer.ok for answer in answers] == [ok] * 3


@pytest.mark.long
def test_snapshot_without_security_contexts_says_so():
    strict = namespace(labels={"pod-security.kubernetes.io/enforce": "restricted"})
    web, _ = running("Deployment", "web", ["a"], secured())
    _, pod = running("Deployment", "web", ["a"])
    answer = what_if(strict, redact(web), pod).drain("a")
    assert (answer.ok, "lacks the security contexts" in answer.text) == (True, True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "minimum", "reason"),
    [
        (
            3,
            3,
            "minimum of 3 pods at once, but there is room for 2. For the next one, 0/2 nodes are available: 2 Insuff",
        ),
        (1, 2, "minimum of 2 pods at once, but has only 1."),
    ],
)
def test_reason_of_a_gang_names_its_minimum(size, minimum, reason):
    group = {
        "kind": "PodGroup",
        "metadata": {"name": "fit"},
        "spec": {"schedulingPolicy": {"gang": {"minCount": minimum}}},
    }
    job = manifest("Job", "fit", pod_spec("3", schedulingGroup={"podGroupName": "fit"}), parallelism=size)
    (found,) = set(what_if().apply([group, job]).pending["reason"])
    assert reason in found
    assert "missing-pod-group" in reasons(what_if().apply(job))


@pytest.mark.long
def test_quota_for_devices_is_unevaluated():
    limit = quota({"gpu.deviceclass.resource.k8s.io/devices": 1})
    claiming = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}])
    assert "deviceclass" in reasons(what_if(limit).apply(manifest("Job", "train", claiming)))["unmodeled-field"]
    assert what_if(limit).apply(manifest("Job", "train")).ok

"""Volumes, preemption and gangs in `k8slab scheduler`, with the documented RBAC.

A function that is marked `same_as_kube_scheduler` runs once for each scheduler, and must return equal results.
"""

import time

import pytest
import yaml
from typer.testing import CliRunner

import k8slab
from k8slab.application.cluster_scheduler import bindings, loop
from k8slab.cli import app
from k8slab.infrastructure.kubernetes.api import KubernetesApi
from tests.support.kubernetes.kubernetes_api import SCHEDULER, node_manifest, pod_manifest, running_scheduler
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.fault_proxy import FaultProxy
from tests.support.servers.processes import wait_until
from tests.support.servers.scheduling import account, documented, placement, wait_for_binding, wait_for_event

pytestmark = pytest.mark.servers

ZONE, SELECTED = "topology.kubernetes.io/zone", "volume.kubernetes.io/selected-node"
PODS, CLAIMS = "/api/v1/namespaces/default/pods/", "/api/v1/namespaces/default/persistentvolumeclaims/"
GROUP = "scheduling.x-k8s.io"
FAILED = "FailedScheduling"


def manifest(api_version, kind, name, **content):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **content}


def pod_group_definition():
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {"group": GROUP, "scope": "Namespaced", "names": {"kind": "PodGroup", "plural": "podgroups"}}
    spec["versions"] = [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}]
    return manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"podgroups.{GROUP}", spec=spec)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    flags = ["--disable-admission-plugins=StorageObjectInUseProtection"]
    controllers = "serviceaccount-controller,persistentvolume-binder-controller"
    with ControlPlane(tmp_path_factory.mktemp("api"), controllers=controllers, api_flags=flags) as started:
        started.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", pod_group_definition())
        for name in ("scheduler-rbac.yaml", "preemption-rbac.yaml"):
            for item in yaml.safe_load_all(documented(name)):
                started.create(item)
        for name, value in (("low", 1), ("middle", 5), ("high", 9)):
            started.create(manifest("scheduling.k8s.io/v1", "PriorityClass", name, value=value))
        for name, provisioner in (("local", "kubernetes.io/no-provisioner"), ("cloud", "disk.example.com")):
            content = {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
            started.create(manifest("storage.k8s.io/v1", "StorageClass", name, **content))
        yield started


def reset(server):
    """Leave the nodes a and b of 4 cores, each in a zone of its name."""
    for kind in ("Pod", "Node", "PersistentVolumeClaim", "PersistentVolume"):
        server.delete_all(kind)
    server.delete_all("PodDisruptionBudget", "policy/v1")
    for kind in ("CSIDriver", "CSIStorageCapacity"):
        server.delete_all(kind, "storage.k8s.io/v1")
    server.delete_all("Event")
    for name in "ab":
        server.create(node_manifest(name, labels={ZONE: name}))
    return server


@pytest.fixture
def cluster(server):
    return reset(server)


def same_as_kube_scheduler(case):
    def test(server):
        def creator(scheduler):
            return lambda *arguments, **spec: server.create(pod_manifest(*arguments, schedulerName=scheduler, **spec))

        theirs = case(reset(server), creator("default-scheduler"))
        reset(server)
        with running_scheduler(account(server), "kube-default", preempt=True):
            assert case(server, creator(SCHEDULER)) == theirs

    return test


def let_watches_catch_up():
    """Objects of different kinds reach a scheduler in any order."""
    time.sleep(0.5)


# -- Volumes -----------------------------------------------------------------------------


def claim(server, name, storage_class, size="1Gi"):
    """Create a claim, and return the volumes of a pod that uses it."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    server.create(manifest("v1", "PersistentVolumeClaim", name, spec={**spec, "storageClassName": storage_class}))
    return [{"name": name, "persistentVolumeClaim": {"claimName": name}}]


def volume(server, name, storage_class, zone, size="1Gi", **spec):
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    spec |= {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "storageClassName": storage_class}
    spec |= {"local": {"path": "/data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    server.create(manifest("v1", "PersistentVolume", name, spec=spec))
    wait_until(lambda: server.request("GET", f"/api/v1/persistentvolumes/{name}")["status"]["phase"] != "Pending")


def selected_node(server, name):
    return wait_until(lambda: server.request("GET", CLAIMS + name)["metadata"].get("annotations", {}).get(SELECTED))


def provision(server, name):
    reference = {"namespace": "default", "name": name, "uid": server.request("GET", CLAIMS + name)["metadata"]["uid"]}
    volume(server, f"for-{name}", "cloud", selected_node(server, name), claimRef=reference)


@same_as_kube_scheduler
def test_claims_get_the_smallest_existing_volumes(server, create):
    for name, size in (("large", "9Gi"), ("small", "2Gi"), ("tiny", "1Mi")):
        volume(server, name, "local", "b", size)
    volumes = {name: claim(server, name, "local") for name in "xyz"}
    let_watches_catch_up()
    for name in "xyz":
        create(name, volumes=volumes[name])
    message, nodes = wait_for_event(server, "z", FAILED), wait_for_binding(server, "x", "y")
    bound = {item["metadata"]["name"]: item["spec"].get("volumeName") for item in server.list("PersistentVolumeClaim")}
    assert (nodes, bound) == ({"x": "b", "y": "b", "z": None}, {"x": "small", "y": "large", "z": None})
    return message, [item["metadata"].get("annotations") for item in server.list("PersistentVolume")]


@same_as_kube_scheduler
def test_pod_keeps_its_node_until_the_volume_is_provisioned(server, create):
    server.create(manifest("storage.k8s.io/v1", "CSIDriver", "disk.example.com", spec={"storageCapacity": True}))
    content = {"storageClassName": "cloud", "capacity": "5Gi", "nodeTopology": {"matchLabels": {ZONE: "b"}}}
    server.create(manifest("storage.k8s.io/v1", "CSIStorageCapacity", "in-b", **content))
    data, huge = claim(server, "data", "cloud"), claim(server, "huge", "cloud", "6Gi")
    let_watches_catch_up()
    create("db", "3", volumes=data)
    assert selected_node(server, "data") == "b"
    create("rival", "3", nodeSelector={ZONE: "b"})
    create("hungry", volumes=huge)
    messages = [wait_for_event(server, name, FAILED) for name in ("rival", "hungry")]
    server.request("DELETE", PODS + "rival")
    server.request("PATCH", CLAIMS + "data", {"metadata": {"annotations": {SELECTED: None}}})
    messages.append(wait_for_event(server, "db", FAILED))
    assert (selected_node(server, "data"), placement(server)["db"]) == ("b", None)
    provision(server, "data")
    return messages, wait_for_binding(server, "db")


def test_pod_is_placed_again_when_its_volume_takes_too_long(cluster, monkeypatch):
    monkeypatch.setattr(bindings, "VOLUME_TIMEOUT_NS", 0)
    cluster.create(pod_manifest("db", volumes=claim(cluster, "data", "cloud")))
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    cluster.create(pod_manifest("job", volumes=[{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]))
    with running_scheduler(account(cluster)):
        assert wait_for_event(cluster, "db", FAILED).endswith("binding volumes: context deadline exceeded")
        assert wait_for_event(cluster, "job", FAILED).endswith('to create the persistentvolumeclaim "job-tmp"')
        provision(cluster, "data")
        assert wait_for_binding(cluster, "db") == {"db": selected_node(cluster, "data"), "job": None}


def test_claim_that_is_given_to_another_node_ends_the_reservation(cluster):
    cluster.create(pod_manifest("db", volumes=claim(cluster, "data", "cloud")))
    with running_scheduler(account(cluster)):
        assert selected_node(cluster, "data") == "a"
        cluster.request("PATCH", CLAIMS + "data", {"metadata": {"annotations": {SELECTED: "b"}}})
        wait_for_event(cluster, "db", FAILED, 'provisioning failed for PVC "data"')
        provision(cluster, "data")
        assert wait_for_binding(cluster, "db") == {"db": "b"}


# -- Objects that k8slab cannot read -----------------------------------------------------


@same_as_kube_scheduler
def test_unreadable_running_pods_are_charged(server, create):
    for node, annotations in ("a", {"alibabacloud.com/gpu-milli": "0.5"}), ("b", {"ALIYUN_COM_GPU_MEM_IDX": "-1"}):
        pod = pod_manifest(f"on-{node}", "3", nodeName=node)
        pod["metadata"]["annotations"] = annotations
        server.create(pod)
    let_watches_catch_up()
    create("large", "3")
    message = wait_for_event(server, "large", FAILED)
    create("small")
    return message, wait_for_binding(server, "small")["large"]


def test_unreadable_claim_stops_only_its_own_pod(cluster):
    with running_scheduler(account(cluster)):
        cluster.create(pod_manifest("typo", volumes=claim(cluster, "typo", "cloud", "10E")))
        wait_for_event(cluster, "typo", FAILED, "PersistentVolumeClaim default/typo")
        volume(cluster, "disk", "local", "b")
        cluster.create(pod_manifest("db", volumes=claim(cluster, "data", "local")))
        assert wait_for_binding(cluster, "db") == {"typo": None, "db": "b"}


# -- Preemption --------------------------------------------------------------------------


def terminating(server):
    pods = (pod for pod in server.list("Pod") if "deletionTimestamp" in pod["metadata"])
    return {pod["metadata"]["name"]: pod for pod in pods}


def nominated(server, name):
    return server.request("GET", PODS + name)["status"].get("nominatedNodeName")


def end(server, *names):
    for name in names:
        server.request("DELETE", PODS + name, {"gracePeriodSeconds": 0})


@same_as_kube_scheduler
def test_preemption_spares_a_budget_and_reserves_the_node(server, create):
    create("guarded", "4", {"app": "guarded"}, nodeName="a", priorityClassName="low")
    create("victim", "2", nodeName="b", priorityClassName="middle")
    create("spared", "1", nodeName="b", priorityClassName="middle")
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}}
    server.create(manifest("policy/v1", "PodDisruptionBudget", "guard", spec=spec))
    let_watches_catch_up()
    uid = create("urgent", "3", priorityClassName="high")["metadata"]["uid"]
    messages = [wait_for_event(server, "urgent", FAILED), wait_for_event(server, "victim", "Preempted")]
    assert wait_until(lambda: nominated(server, "urgent")) == "b"
    create("small", "1")  # It would fit, but for the nomination.
    messages.append(wait_for_event(server, "small", FAILED))
    (victim,) = terminating(server).values()
    (condition,) = (item for item in victim["status"]["conditions"] if item["type"] == "DisruptionTarget")
    end(server, "victim")
    assert wait_for_binding(server, "urgent") == {"guarded": "a", "spared": "b", "urgent": "b", "small": None}
    messages += [condition["reason"], condition["message"].partition(":")[2]]
    return [message.replace(uid, "UID") for message in messages], victim["metadata"]["deletionGracePeriodSeconds"]


@same_as_kube_scheduler
def test_higher_priority_takes_over_a_nomination(server, create):
    create("kept", "4", nodeName="a", priorityClassName="high")
    create("victim", "4", nodeName="b", priorityClassName="low")
    create("first", "4", priorityClassName="middle")
    wait_until(lambda: nominated(server, "first") and terminating(server))
    create("second", "4", priorityClassName="high")
    wait_until(lambda: nominated(server, "second") and not nominated(server, "first"))
    end(server, "victim")
    return wait_for_binding(server, "second"), list(terminating(server))


@same_as_kube_scheduler
def test_events_have_the_wording_of_the_server(server, create):
    server.request("PATCH", "/api/v1/nodes/a", {"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}})
    create("running", "3", nodeName="b", priorityClassName="middle")
    let_watches_catch_up()
    create("no-victims", "2", priorityClassName="low")
    create("too-large", "5", priorityClassName="high")
    create("no-claim", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "absent"}}])
    return [wait_for_event(server, name, FAILED) for name in ("no-victims", "too-large", "no-claim")]


def test_nothing_is_deleted_without_the_option_and_a_failed_preemption_is_repeated(cluster):
    for node in "ab":
        cluster.create(pod_manifest(f"on-{node}", "4", nodeName=node, priorityClassName="low"))
    cluster.create(pod_manifest("urgent", priorityClassName="high"))
    with running_scheduler(account(cluster), "kube-default"):
        wait_for_event(cluster, "urgent", FAILED, "this scheduler does not preempt")
    assert not terminating(cluster)
    with FaultProxy(cluster) as proxy:
        for path, fault in (("urgent/status", 409), ("/pods/on-", 403)):
            proxy.fail(path, fault)
        with running_scheduler(account(cluster, url=proxy.url), "best-fit", preempt=True):
            wait_for_event(cluster, "urgent", FAILED, "preemption failed")
            (victim,) = wait_until(lambda: terminating(cluster))
            end(cluster, victim)
            assert f"on-{wait_for_binding(cluster, 'urgent')['urgent']}" == victim
    assert not terminating(cluster)


# -- Gangs -------------------------------------------------------------------------------


def test_pod_group_is_bound_all_or_nothing(cluster):
    def member(name):
        cluster.create(pod_manifest(name, "3", {f"{GROUP}/pod-group": "train"}))

    with running_scheduler(account(cluster)):
        member("x")
        member("y")
        wait_for_event(cluster, "y", FAILED, "waiting for pod group default/train")
        cluster.create(manifest(f"{GROUP}/v1alpha1", "PodGroup", "train", spec={"minMember": 3}))
        wait_for_event(cluster, "y", FAILED, "needs 3 pods, but fewer are ready")
        member("z")
        wait_for_event(cluster, "x", FAILED, "only 2 can be placed: 0/2 nodes are available: 2 Insufficient cpu.")
        cluster.create(pod_manifest("single", "4"))
        assert wait_for_binding(cluster, "single") == {"single": "a", "x": None, "y": None, "z": None}
        cluster.create(node_manifest("c", "6"))
        assert sorted(wait_for_binding(cluster, *"xyz").values()) == ["a", "b", "c", "c"]
        end(cluster, "x")
        member("replacement")
        wait_for_binding(cluster, "replacement")


def test_gang_waits_for_all_volumes_and_checks_its_bindings_first(cluster, monkeypatch):
    monkeypatch.setattr(loop, "GANG_PAUSE_NS", 0)
    cluster.create(pod_manifest("running", "1", nodeName="a"))
    for name, volumes in (("x", []), ("y", claim(cluster, "data", "cloud"))):
        pod = pod_manifest(name, "2", {"k8slab.io/gang": "train"}, volumes=volumes)
        pod["metadata"]["annotations"] = {"k8slab.io/gang-topology-key": ZONE}
        cluster.create(pod)
    with FaultProxy(cluster) as proxy:
        proxy.fail("/y/binding?dryRun", 403)
        with running_scheduler(account(cluster, url=proxy.url)):
            wait_for_event(cluster, "x", FAILED, "the binding of y would be rejected")
            wait_until(lambda: sum("dryRun" in request for request in proxy.requests) == 4)
            cluster.request("PATCH", PODS + "x/status", {"status": {"message": "a new version"}})
            assert placement(cluster) == {"running": "a", "x": None, "y": None}
            provision(cluster, "data")
            assert wait_for_binding(cluster, "x", "y") == {"running": "a", "x": "b", "y": "b"}
    assert sum("/binding" in request for request in proxy.requests) == 6


@pytest.mark.parametrize("status", [403, 500])
def test_pod_of_a_partly_bound_gang_keeps_its_capacity(cluster, monkeypatch, status):
    monkeypatch.setattr(bindings, "GANG_TIMEOUT_NS", 2**62)
    for name in "xy":
        cluster.create(pod_manifest(name, "3", {"k8slab.io/gang": "train", "k8slab.io/gang-min-count": "2"}))
    with FaultProxy(cluster) as proxy:
        proxy.fail("/y/binding", None)  # The dry run passes.
        proxy.fail("/y/binding", status, times=1000)
        with running_scheduler(account(cluster, url=proxy.url)):
            wait_for_event(cluster, "y", FAILED, "Gang default/train may be partly bound")
            cluster.create(pod_manifest("rival", "3", priorityClassName="high"))
            wait_for_event(cluster, "rival", FAILED, "2 Insufficient cpu")
            proxy.faults = []
            assert wait_for_binding(cluster, "x", "y") == {"x": "a", "y": "b", "rival": None}


def test_gang_pod_that_stays_rejected_is_placed_again(cluster, monkeypatch):
    monkeypatch.setattr(bindings, "GANG_TIMEOUT_NS", -(2**62))
    for name, spec in (("x", {"nodeName": "a"}), ("y", {})):
        cluster.create(pod_manifest(name, "3", {"k8slab.io/gang": "train", "k8slab.io/gang-min-count": "2"}, **spec))
    with FaultProxy(cluster) as proxy:
        proxy.fail("/y/binding", 403, times=1000)
        with running_scheduler(account(cluster, url=proxy.url), preempt=True):
            assert wait_for_event(cluster, "y", FAILED).startswith("Binding rejected")
            cluster.request("DELETE", "/api/v1/nodes/b")
            assert wait_for_event(cluster, "y", FAILED, "partly bound, with 1 pod").endswith("gangs do not preempt.")


def create_member(server, name, gang, count, cpu="1", **spec):
    labels = {"k8slab.io/gang": gang}
    if count is not None:
        labels["k8slab.io/gang-min-count"] = str(count)
    server.create(pod_manifest(name, cpu, labels, **spec))


def test_gang_uses_the_nodes_that_a_single_pod_could_use(cluster):
    cluster.request("PATCH", "/api/v1/nodes/a", {"spec": {"unschedulable": True}})
    trainer = pod_manifest("trainer", nodeName="b")
    trainer["spec"]["containers"][0]["resources"]["limits"] = {"nvidia.com/gpu": "2"}  # The node has lost them.
    cluster.create(trainer)
    for name in "xy":
        create_member(cluster, name, "train", 2, "3", tolerations=[{"operator": "Exists"}])
    with running_scheduler(account(cluster)):
        assert sorted(wait_for_binding(cluster, "x", "y").values()) == ["a", "b", "b"]


def test_retry_runs_after_the_rest_of_its_gang_has_succeeded(cluster):
    for name, phase in zip("xyz", ["Succeeded", "Succeeded", "Failed"], strict=True):
        create_member(cluster, name, "train", 3, nodeName="a")
        cluster.request("PATCH", f"{PODS}{name}/status", {"status": {"phase": phase}})
    create_member(cluster, "retry", "train", 3)
    with running_scheduler(account(cluster)):
        assert wait_for_binding(cluster, "retry")["retry"] == "a"


@pytest.mark.parametrize("count", [2, None])
def test_gang_that_a_crash_has_left_partly_bound_is_finished_first(cluster, count):
    for name in "older", "other":
        create_member(cluster, name, "old", 2, "2", priorityClassName="high")
    create_member(cluster, "x", "train", count, "4", nodeName="a")
    create_member(cluster, "y", "train", count, "4")
    with running_scheduler(account(cluster)):
        wait_for_event(cluster, "older", FAILED)
        assert wait_for_binding(cluster, "y") == {"older": None, "other": None, "x": "a", "y": "b"}


def test_change_to_a_pod_does_not_split_its_gang(cluster):
    for name in "xy":
        create_member(cluster, name, "train", 2, "3")
    with FaultProxy(cluster) as proxy:
        proxy.fail("/y/binding", None)  # The dry run passes.
        proxy.fail("/y/binding", 500, times=1000)
        with running_scheduler(account(cluster, url=proxy.url)):
            wait_for_event(cluster, "y", FAILED, "may be partly bound")
            cluster.request("PATCH", PODS + "y", {"metadata": {"annotations": {"seen": "1"}, "labels": {"seen": "1"}}})
            cluster.create(pod_manifest("rival", "3", priorityClassName="high"))
            wait_for_event(cluster, "rival", FAILED, "2 Insufficient cpu")
            proxy.faults = []
            assert wait_for_binding(cluster, "x", "y") == {"x": "a", "y": "b", "rival": None}


def test_pod_that_has_had_a_conflict_is_bound_at_any_version(cluster, monkeypatch):
    bind = KubernetesApi._bind

    def annotate_and_bind(api, *arguments):
        cluster.request("PATCH", PODS + "busy", {"metadata": {"annotations": {"seen": str(time.time_ns())}}})
        bind(api, *arguments)

    monkeypatch.setattr(KubernetesApi, "_bind", annotate_and_bind)
    cluster.create(pod_manifest("busy"))
    with running_scheduler(account(cluster)) as scheduler:
        assert wait_for_binding(cluster, "busy") == {"busy": "a"}
    assert scheduler.attempts["error"] >= 1


# -- The server's version ----------------------------------------------------------------


def test_default_policy_follows_the_server_and_its_snapshot(cluster, tmp_path):
    version = cluster.request("GET", "/version")["gitVersion"].removeprefix("v")
    login, out = ["--kubeconfig", str(cluster.kubeconfig)], tmp_path / "cluster.json"
    dry_run = CliRunner().invoke(app, ["scheduler", *login, "--scheduler-name", SCHEDULER, "--once"])
    assert f"follows Kubernetes {version}, the version of the server" in dry_run.output
    assert CliRunner().invoke(app, ["snapshot", *login, "-o", str(out)]).exit_code == 0
    answer = k8slab.ClusterWhatIf(out, progress=False).cordon("a")
    assert answer.inputs["policy_follows"] == f"Kubernetes {version}, the server version in the snapshot"


# -- GPUs --------------------------------------------------------------------------------


def test_least_stranded_keeps_the_cores_that_earlier_gpu_pods_needed(cluster):
    cluster.delete_all("Node")
    for name, resources in (("a", {"nvidia.com/gpu": "2"}), ("b", {})):
        cluster.create(node_manifest(name, cpu="8", **resources))
    training = pod_manifest("training", cpu="4")
    training["spec"]["containers"][0]["resources"]["limits"] = {"nvidia.com/gpu": "1"}
    with running_scheduler(account(cluster), "least-stranded"):
        cluster.create(training)
        wait_for_binding(cluster, "training")
        cluster.create(pod_manifest("web", cpu="2"))
        assert wait_for_binding(cluster, "web") == {"training": "a", "web": "b"}

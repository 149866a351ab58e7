"""The adapter, `k8slab snapshot` and `k8slab scheduler` against a real API server, with the documented RBAC."""

import gzip
import json
import logging
import os
import re
import signal
import subprocess
import sys
import threading
from collections import Counter

import pytest
import yaml
from typer.testing import CliRunner

import k8slab
from k8slab.application.cluster_scheduler import feed, scheduler
from k8slab.application.cluster_scheduler.election import LeaseElection
from k8slab.cli import app
from k8slab.domain.ports.object_store import ObjectKey, StoreUnavailable
from k8slab.errors import InputWarning
from k8slab.infrastructure import VirtualClock
from k8slab.infrastructure.kubernetes import api as api_module
from k8slab.infrastructure.kubernetes.api import KubernetesApi
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.kubernetes_api import SCHEDULER, node_manifest, pod_manifest, running_scheduler
from tests.support.orchestrator.object_store_contract import CHECKS
from tests.support.paths import ROOT
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.fault_proxy import FaultProxy
from tests.support.servers.processes import Server, program, wait_until
from tests.support.servers.scheduling import account, documented, placement, wait_for_binding, wait_for_event

pytestmark = pytest.mark.servers

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
POD_WATCH = "/pods?watch"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    flags = ["--disable-admission-plugins=StorageObjectInUseProtection"]  # no controller would remove its finalizers
    with ControlPlane(tmp_path_factory.mktemp("api"), controllers="", scheduler=False, api_flags=flags) as started:
        for name in ("snapshot-rbac.yaml", "scheduler-rbac.yaml"):
            for manifest in yaml.safe_load_all(documented(name)):
                started.create(manifest)
        yield started


@pytest.fixture
def cluster(server):
    """The server with two nodes of 4 cores, and no pods."""
    for kind in ("Pod", "Node", "Event", "PersistentVolumeClaim", "PersistentVolume"):
        server.delete_all(kind)
    server.request("DELETE", LEASES + f"?fieldSelector=metadata.name%3D{SCHEDULER}")
    for name in "ab":
        server.create(node_manifest(name))
    return server


@pytest.fixture
def proxy(cluster):
    with FaultProxy(cluster) as started:
        yield started


def token_of(kubeconfig):
    return json.loads(kubeconfig.read_text())["users"][0]["user"]["token"]


def invoke(command, kubeconfig, *arguments):
    return CliRunner().invoke(app, [command, "--kubeconfig", str(kubeconfig), *map(str, arguments)])


@pytest.mark.parametrize("check", CHECKS)
def test_adapter_satisfies_the_contract(server, check):
    with KubernetesApi(server.kubeconfig, page_size=2) as api:
        check(api, api, "default")


# -- Snapshot ----------------------------------------------------------------------------


def test_snapshot_only_reads_and_keeps_no_secret(cluster, proxy, tmp_path):
    pod = pod_manifest("web", nodeName="a")
    probe = {"exec": {"command": ["hunter2"]}}
    pod["spec"]["containers"][0] |= {"env": [{"name": "KEY", "value": "hunter2"}], "args": ["hunter2"]}
    pod["spec"]["containers"][0] |= {"livenessProbe": probe, "lifecycle": {"preStop": probe}}
    pod["metadata"] |= {"annotations": {"note": "hunter2", "karpenter.sh/do-not-disrupt": "true"}, "labels": {"a": "b"}}
    template = {"metadata": pod["metadata"], "spec": pod["spec"]}
    spec = {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    cluster.create(pod)
    cluster.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
    proxy.fail("/pods?", 429)
    out = tmp_path / "cluster.json.gz"
    result = invoke("snapshot", account(cluster, "k8slab-snapshot", proxy.url), "--context", "lab", "-o", out)
    assert (result.exit_code, "warning" in result.output) == (0, False), result.output
    assert {request.split()[0] for request in proxy.requests} == {"GET"}
    assert b"hunter2" not in gzip.decompress(out.read_bytes())
    loaded = k8slab.Cluster.from_kubernetes(out)
    assert (list(loaded.names), loaded.requested()[0].tolist()) == (["a", "b"], [1000, 0])
    assert loaded.bound.labels["karpenter.sh/do-not-disrupt"][0] == "true"


def test_snapshot_and_its_reader_name_the_forbidden_kinds(cluster, tmp_path):
    result = invoke("snapshot", account(cluster), "-o", tmp_path / "cluster.json")
    assert result.exit_code == 0
    assert re.search("RBAC forbids .* Deployment, .* PodDisruptionBudget", result.output)
    assert "NodePool" not in result.output  # forbidden too, but not installed
    assert re.search("RBAC forbids getting .* kube-system/cluster-autoscaler-status", result.output)
    with pytest.warns(InputWarning) as caught:
        k8slab.Cluster.from_kubernetes(tmp_path / "cluster.json")
    assert "PodDisruptionBudget" in str(caught[0].message)
    assert "kube-system/cluster-autoscaler-status" in str(caught[1].message)


def test_snapshot_retries_a_config_map_but_a_plain_get_is_sent_once(cluster, proxy, tmp_path):
    kubeconfig = account(cluster, "k8slab-snapshot", proxy.url)
    for status in (429, 503):
        proxy.fail("/configmaps/", status)
    result = invoke("snapshot", kubeconfig, "-o", tmp_path / "cluster.json")
    assert (result.exit_code, proxy.faults) == (0, []), result.output
    assert len(k8slab.Cluster.load(tmp_path / "cluster.json")) == 2
    proxy.fail("/leases/", 429)
    with KubernetesApi(kubeconfig) as api, pytest.raises(StoreUnavailable):
        api.get(ObjectKey("Lease", "kube-system", SCHEDULER), 5)


@pytest.mark.parametrize(("in_file", "is_accepted"), [("valid", True), ("expired", False), ("nothing", True)])
def test_token_file_takes_precedence_as_for_kubectl(cluster, tmp_path, in_file, is_accepted):
    config = json.loads(cluster.kubeconfig.read_text())
    config["users"][0]["user"] = {"token": "expired" if in_file == "valid" else cluster.token, "tokenFile": "token"}
    (tmp_path / "config").write_text(json.dumps(config))
    if in_file != "nothing":
        (tmp_path / "token").write_text(f"{cluster.token}\n" if in_file == "valid" else "expired")
    command = [program("kubectl"), "--kubeconfig", tmp_path / "config", "--cache-dir", tmp_path, "get", "--raw", "/api"]
    assert (subprocess.run(command, capture_output=True, check=False).returncode == 0) == is_accepted
    assert (invoke("snapshot", tmp_path / "config", "-o", tmp_path / "cluster.json").exit_code == 0) == is_accepted


def test_snapshot_gets_three_config_maps_by_name_and_configures_the_autoscaler(cluster, proxy, tmp_path):
    policy = "apiVersion: descheduler/v1alpha2\nkind: DeschedulerPolicy"
    descheduler = {
        "image": "registry.k8s.io/descheduler/descheduler:v0.34.0",
        "args": ["--policy-config-file", "/policy-dir/policy.yaml"],
        "volumeMounts": [{"name": "policy", "mountPath": "/policy-dir"}],
    }
    volumes = [{"name": "policy", "configMap": {"name": "descheduler"}}]
    objects = [
        autoscaled.autoscaler("--expander=priority", "--scan-interval=7s", "--cloud-config=hunter2"),
        autoscaled.deployment("descheduler", descheduler, namespace="default", volumes=volumes),
        autoscaled.status({"workers": (1, 2, 5)}),
        autoscaled.config_map("cluster-autoscaler-priority-expander", {"priorities": "10: [workers]", "x": "hunter2"}),
        autoscaled.config_map("descheduler", {"policy.yaml": policy}, "default"),
        autoscaled.config_map("other", {"status": "hunter2"}),
    ]
    for item in objects:
        cluster.create(item)
    out = tmp_path / "cluster.json"
    result = invoke("snapshot", account(cluster, "k8slab-snapshot", proxy.url), "-o", out)
    for item in objects[:2]:
        path = f"/apis/apps/v1/namespaces/{item['metadata']['namespace']}/deployments/{item['metadata']['name']}"
        cluster.request("DELETE", path)
    assert (result.exit_code, "warning" in result.output) == (0, False), result.output
    assert [request.partition("/namespaces/")[2] for request in proxy.requests if "configmaps" in request] == [
        "kube-system/configmaps/cluster-autoscaler-status",
        "kube-system/configmaps/cluster-autoscaler-priority-expander",
        "default/configmaps/descheduler",
    ]
    assert "hunter2" not in out.read_text()
    assert "DeschedulerPolicy" in out.read_text()
    with pytest.warns(InputWarning):
        autoscalers = k8slab.Simulation.from_kubernetes(out).autoscalers
    (scaler,) = (item for item in autoscalers if item.name == "cluster-autoscaler")
    assert (scaler.scan_interval, scaler.expander, scaler.priorities) == ("7s", ("priority",), {10: ["workers"]})
    assert [(group.name, group.initial, group.max_size) for group in scaler.groups] == [("workers", 2, 5)]


def test_expired_paged_list_is_read_again_in_one_request(cluster, proxy):
    proxy.fail("continue=", 410)
    with KubernetesApi(account(cluster, url=proxy.url), page_size=1) as api:
        assert [node.key.name for node in api.list("Node").objects] == ["a", "b"]
    assert ["limit=" in request for request in proxy.requests] == [True, True, False]


def test_wrong_token_and_unverified_certificate_are_clear_errors(server, tmp_path):
    wrong = server.write_kubeconfig("wrong", "not-the-token")
    result = invoke("snapshot", wrong, "-o", tmp_path / "out.json")
    assert (result.exit_code, "rejected the credentials" in result.output) == (2, True)
    assert "not-the-token" not in result.output
    config = json.loads(server.kubeconfig.read_text())
    del config["clusters"][0]["cluster"]["certificate-authority"]
    wrong.write_text(json.dumps(config))
    result = invoke("snapshot", wrong, "-o", tmp_path / "out.json")
    assert (result.exit_code, "cannot verify the TLS certificate" in result.output) == (2, True)
    assert not (tmp_path / "out.json").exists()


# -- Scheduler ---------------------------------------------------------------------------


def test_dry_run_logs_decisions_and_writes_nothing(cluster, proxy):
    for name in "xyz":
        cluster.create(pod_manifest(name, "3"))
    result = invoke("scheduler", account(cluster, url=proxy.url), "--scheduler-name", SCHEDULER, "--once")
    assert result.exit_code == 0, result.output
    assert sorted(re.findall(r"Would bind default/[xy] to (.)", result.output)) == ["a", "b"]
    assert "default/z: 0/2 nodes are available: 2 Insufficient cpu." in result.output
    assert {request.split()[0] for request in proxy.requests} == {"GET"}


def test_command_binds_with_the_documented_policy_and_releases_the_lease(cluster, tmp_path):
    (tmp_path / "mine.py").write_text(documented("mine.py"))
    cluster.create(pod_manifest("running", nodeName="b"))
    cluster.create(pod_manifest("other", schedulerName="default-scheduler"))
    cluster.create(pod_manifest("ours"))
    kubeconfig = account(cluster)
    options = ["--kubeconfig", kubeconfig, "--scheduler-name", SCHEDULER, "--policy", f"{tmp_path}/mine.py:fullest"]
    options += ["--lease-duration", 300]  # A busy machine must not cost it the Lease.
    command = Server([sys.executable, "-m", "k8slab", "scheduler", *options, "--bind"], tmp_path / "log", cwd=ROOT)
    try:
        command.start()
        wait_until(lambda: command.check() or placement(cluster)["ours"], "the binding", timeout=600)
        assert wait_for_event(cluster, "ours", "Scheduled") == "Successfully assigned default/ours to b"
        command.process.send_signal(signal.SIGTERM)
        assert command.process.wait(120) == 0
    finally:
        command.kill()
    assert placement(cluster) == {"running": "b", "other": None, "ours": "b"}
    assert not cluster.request("GET", f"{LEASES}/{SCHEDULER}")["spec"].get("holderIdentity")
    assert token_of(kubeconfig) not in command.log.read_text()
    assert "forbidden" not in command.log.read_text()
    assert re.search("Compiling the kernels.*kernels are ready.*Acquired the Lease", command.log.read_text(), re.DOTALL)


def test_signal_during_the_first_compilation_ends_the_command_without_a_lease(cluster, tmp_path):
    process = {"cwd": ROOT, "env": {**os.environ, "NUMBA_CACHE_DIR": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)}}
    options = ["--kubeconfig", account(cluster), "--scheduler-name", SCHEDULER, "--bind"]
    command = Server([sys.executable, "-m", "k8slab", "scheduler", *options], tmp_path / "log", **process)
    try:
        command.start()
        wait_until(lambda: command.check() or "Compiling the kernels" in command.log.read_text(), "the notice")
        command.process.send_signal(signal.SIGTERM)
        assert command.process.wait(120) == 0
    finally:
        command.kill()
    assert "kernels are ready" not in command.log.read_text()
    assert SCHEDULER not in [lease["metadata"]["name"] for lease in cluster.request("GET", LEASES)["items"]]


def test_stuck_plugin_is_reported_and_does_not_keep_the_lease(cluster, monkeypatch, caplog):
    monkeypatch.setattr(scheduler, "NOTICE_INTERVAL_NS", 0)
    caplog.set_level(logging.INFO)
    entered, resume = threading.Event(), threading.Event()

    @k8slab.score_plugin
    def stuck(request_cpu_milli, score):
        if request_cpu_milli == 1234:
            entered.set()
            resume.wait(300)
        score[:] = 0

    cluster.create(pod_manifest("slow", "1234m"))
    with running_scheduler(account(cluster), k8slab.policy("first-fit").with_score(stuck)):
        wait_until(lambda: entered.is_set() and "One batch of pods has taken" in caplog.text)
    resume.set()
    assert not cluster.request("GET", f"{LEASES}/{SCHEDULER}")["spec"].get("holderIdentity")
    wait_until(lambda: not any(thread.name.startswith("k8slab-worker") for thread in threading.enumerate()))
    assert placement(cluster) == {"slow": None}


def test_scheduler_runs_without_permission_for_optional_kinds(cluster, proxy, monkeypatch):
    monkeypatch.setattr(feed, "_MAX_DENIALS", 2)
    proxy.fail("/csidrivers?", 403, times=10)
    cluster.create(pod_manifest("plain"))
    result = invoke("scheduler", account(cluster, url=proxy.url), "--scheduler-name", SCHEDULER, "--once")
    assert re.search("without the objects of kind CSIDriver.*Would bind default/plain", result.output, re.DOTALL)


def test_missing_permission_ends_the_command(cluster):
    result = invoke("scheduler", account(cluster), "--scheduler-name", "another", "--bind")
    assert (result.exit_code, "cannot use the Lease kube-system/another" in result.output) == (2, True)
    result = invoke("scheduler", account(cluster, "k8slab-snapshot"), "--scheduler-name", SCHEDULER)
    assert result.exit_code == 2
    assert re.search("error: .*cannot watch resource", result.output)
    result = invoke("scheduler", account(cluster), "--scheduler-name", SCHEDULER, "--preempt")
    assert (result.exit_code, 'cannot list resource "poddisruptionbudgets"' in result.output) == (2, True)


def test_pending_pods_say_why_and_are_bound_when_that_changes(cluster):
    cluster.create(pod_manifest("large", "8"))
    cluster.create(pod_manifest("gated", schedulingGates=[{"name": "wait"}]))
    with running_scheduler(account(cluster)):
        assert wait_for_event(cluster, "large", "FailedScheduling") == (
            "0/2 nodes are available: 2 Insufficient cpu. "
            "preemption: this scheduler does not preempt without --preempt."
        )
        path = "/api/v1/namespaces/default/pods/"
        (condition,) = wait_until(lambda: cluster.request("GET", path + "large")["status"].get("conditions"))
        assert (condition["status"], condition["reason"]) == ("False", "Unschedulable")
        assert placement(cluster) == {"large": None, "gated": None}
        cluster.create(node_manifest("c", "8", **{"example.com/new-resource": "1"}))
        cluster.request("PATCH", path + "gated", {"spec": {"schedulingGates": None}})
        assert wait_for_binding(cluster, "large", "gated") == {"large": "c", "gated": "a"}


@pytest.mark.parametrize("change", ["annotated", "bound", "replaced"])
def test_condition_is_set_after_a_conflict_only_if_the_pod_is_still_pending(cluster, proxy, change):
    path = "/api/v1/namespaces/default/pods/large"

    def change_pod():
        if change == "annotated":
            cluster.request("PATCH", path, {"metadata": {"annotations": {"seen": str(len(proxy.requests))}}})
        elif change == "bound":
            cluster.request("POST", f"{path}/binding", {"metadata": {"name": "large"}, "target": {"name": "a"}})
        else:
            cluster.request("DELETE", path)
            cluster.create(pod_manifest("large", schedulingGates=[{"name": "wait"}]))

    cluster.create(pod_manifest("large", "8"))
    proxy.fail(f"PATCH {path}/status", change_pod, times=2 if change == "annotated" else 1)
    result = invoke("scheduler", account(cluster, url=proxy.url), "--scheduler-name", SCHEDULER, "--bind", "--once")
    (condition,) = cluster.request("GET", path)["status"]["conditions"]
    patches = sum(request.startswith(f"PATCH {path}/status") for request in proxy.requests)
    expected = {"annotated": ("Unschedulable", 3), "bound": (None, 1), "replaced": ("SchedulingGated", 1)}
    assert (condition.get("reason"), patches) == expected[change], result.output


def test_pod_waits_for_its_claim_and_then_follows_the_volume(cluster):
    size = {"storage": "1Gi"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}}
    cluster.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    cluster.create(pod_manifest("db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))
    cluster.create(pod_manifest("trainer", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]))
    with running_scheduler(account(cluster)):
        assert "unbound immediate PersistentVolumeClaims." in wait_for_event(cluster, "db", "FailedScheduling")
        assert "unbound claims: default/gpu." in wait_for_event(cluster, "trainer", "FailedScheduling")
        on_b = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["b"]}]}
        spec = {"accessModes": ["ReadWriteOnce"], "capacity": size, "local": {"path": "/data"}}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [on_b]}}
        cluster.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": spec})
        annotations = {"pv.kubernetes.io/bind-completed": "yes"}
        bound = {"metadata": {"annotations": annotations}, "spec": {"volumeName": "disk"}}
        cluster.request("PATCH", "/api/v1/namespaces/default/persistentvolumeclaims/data", bound)
        assert wait_for_binding(cluster, "db") == {"db": "b", "trainer": None}


def test_failed_requests_lose_no_pod_and_overfill_no_node(cluster, proxy, monkeypatch, caplog):
    monkeypatch.setattr(feed, "WATCH_TIMEOUT_S", 1)
    monkeypatch.setattr(api_module, "_WATCH_GRACE_S", 1)
    caplog.set_level(logging.DEBUG)
    for fault in ("stall", "expire", 429, 410):
        proxy.fail(POD_WATCH, fault)
    for fault in (409, 429, 500, 403, "lose-answer"):
        proxy.fail("/binding", fault)
    proxy.fail("/leases", 429)
    proxy.fail("/events", 429)
    kubeconfig, names = account(cluster, url=proxy.url), [f"pod-{number}" for number in range(9)]
    with running_scheduler(kubeconfig):
        wait_until(lambda: any(POD_WATCH in request for request in proxy.requests))
        for name in names[:8]:
            cluster.create(pod_manifest(name))
        wait_for_binding(cluster, *names[:8])
        cluster.create(pod_manifest(names[8]))
        wait_for_event(cluster, names[8], "FailedScheduling")
        wait_until(lambda: not proxy.faults, "all faults")
    assert Counter(placement(cluster).values()) == {"a": 4, "b": 4, None: 1}
    assert "injected" in caplog.text
    assert token_of(kubeconfig) not in caplog.text


def test_standby_takes_over_after_the_lease_has_expired(cluster):
    clock, key = VirtualClock(10**18), ObjectKey("Lease", "kube-system", SCHEDULER)
    with KubernetesApi(account(cluster)) as api:
        first, second = (LeaseElection(api, key, name, 15, clock) for name in ("first", "second"))

        def leaders_after(seconds, *candidates):
            clock.advance(seconds)
            for candidate in candidates:
                candidate.step()
            return first.leads(first.term), second.leads(second.term)

        assert leaders_after(0, first, second) == (True, False)
        assert leaders_after(9, first, second) == (True, False)
        assert leaders_after(11, second) == (False, False)
        cluster.request("PATCH", f"{LEASES}/{SCHEDULER}", {"metadata": {"annotations": {"seen": "yes"}}})
        assert leaders_after(5, second, first) == (False, True)
        second.release()
        assert leaders_after(0, first, second) == (True, False)
    assert (first.term, first.leads(1)) == (2, False)
    assert cluster.request("GET", f"{LEASES}/{SCHEDULER}")["spec"]["leaseTransitions"] == 2


def test_scheduler_survives_an_api_server_restart(cluster, caplog):
    with running_scheduler(account(cluster), lease_duration_s=6):
        cluster.create(pod_manifest("before", "3"))
        wait_for_binding(cluster, "before")
        cluster.stop("kube-apiserver")
        wait_until(lambda: "Lost the Lease" in caplog.text)
        cluster.restart_api_server()
        wait_until(lambda: cluster.list("ServiceAccount"))
        cluster.create(pod_manifest("after", "3"))
        assert wait_for_binding(cluster, "after") == {"before": "a", "after": "b"}

"""The common mistakes that are found without an API server, each at its boundary."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import prune
from k8slab.datasets.kubernetes.report import Report
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.checks.critical_pods import CriticalPods
from k8slab.operations.what_if.checks.object_counts import count_resources
from k8slab.operations.what_if.checks.workloads import refusal
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported
from tests.support.kubernetes.plan_text import caveat_notices

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices that the tests read from the answer

CRITICAL = "system-node-critical"


def report_of(existing, applied):
    return Change(apply=applied).edited(dump_of(*existing), ()).report


def answer_to(existing, applied, **options):
    return k8slab.ClusterWhatIf(existing, progress=False).change(apply=applied, **options)


# -- Resized claims -------------------------------------------------------------------------


def claim(size, storage_class="disk", status=None, **spec):
    spec = {"storageClassName": storage_class, "resources": {"requests": {"storage": size}}, **spec}
    return api_object("PersistentVolumeClaim", "home", status=status, **spec).content


def bound(size, capacity=None, **options):
    return claim(size, status={"phase": "Bound", "capacity": {"storage": capacity or size}}, **options)


def disk(**fields):
    return {"kind": "StorageClass", "metadata": {"name": "disk"}, "provisioner": "disk", **fields}


GROWS = disk(allowVolumeExpansion=True)


@pytest.mark.parametrize(
    ("existing", "applied", "cause"),
    [
        ([disk(), bound(8)], [claim(9)], "lacks allowVolumeExpansion"),
        ([disk(), bound(8)], [claim(8, volumeMode="Filesystem")], ""),
        ([disk()], [claim(9)], ""),
        ([GROWS, bound(8)], [claim(9)], ""),
        ([disk(), bound(8)], [GROWS, claim(9)], ""),
        ([GROWS, bound(8)], [claim(7)], "cannot shrink"),
        ([GROWS, bound(20, capacity=8)], [claim(8)], "cannot shrink"),
        ([disk(), bound(20, capacity=8)], [claim(9)], ""),
        ([GROWS, claim(8, volumeName="v")], [claim(7)], "cannot shrink"),
        ([GROWS, claim(8, volumeName="v")], [claim(9)], ""),
        ([GROWS, claim(8)], [claim(9)], "only a bound claim"),
        ([GROWS, claim(8, volumeName="v", status={"phase": "Pending"})], [claim(9)], "only a bound claim"),
        ([GROWS, bound(8, storage_class="")], [claim(9, "")], "without a storage class"),
    ],
)
def test_claim_is_resized_only_as_the_api_server_allows(existing, applied, cause):
    refused = list(reported(report_of(existing, applied), "refused-manifest"))
    assert [cause in text for text in refused] == ([True] if cause else [])


@pytest.mark.parametrize(("existing", "size", "count"), [([], 30, 1), ([], 9, 0), ([GROWS], 30, 0)])
def test_growth_without_the_storage_class_is_not_evaluated(existing, size, count):
    assert len(reported(report_of([*existing, bound(20, capacity=8)], [claim(size)]), "unsimulated-change")) == count


@pytest.mark.long
def test_refused_resize_is_unsafe():
    assert answer_to([node("a"), disk(), bound("8Gi")], [claim("50Gi")]).verdict == "unsafe"


# -- Containers -----------------------------------------------------------------------------


def mounting(key="volumeMounts", containers="containers", **spec):
    return {**pod_spec(**spec), containers: [{"name": "main", "image": "app:1", key: [{"name": "data"}]}]}


def expanded(kind):
    content = manifest("Deployment", "web", mounting())
    content["metadata"]["annotations"] = {"k8slab.io/expanded-from": f"{kind}/web"}
    return content


@pytest.mark.parametrize(
    ("controller", "is_refused"),
    [
        (manifest("Deployment", "web", mounting()), True),
        (manifest("Deployment", "web", mounting("volumeDevices")), True),
        (manifest("Deployment", "web", mounting(containers="initContainers")), True),
        (manifest("Deployment", "web", mounting(volumes=[{"name": "other"}])), True),
        (manifest("Deployment", "web", mounting(volumes=[{"name": "data"}])), False),
        (manifest("StatefulSet", "db", mounting(), volumeClaimTemplates=[{"metadata": {"name": "data"}}]), False),
        (expanded("Rollout"), True),
        (expanded("RayCluster"), False),
    ],
)
def test_mount_needs_a_volume(controller, is_refused):
    assert refusal(parsed(controller)) == ("container main mounts data, which is not among its volumes" * is_refused)


def test_mount_of_a_bare_pod_needs_a_volume():
    assert reported(report_of([], [api_object("Pod", **mounting()).content]), "refused-manifest")


def sized(**resources):
    return manifest("Deployment", "web", {"containers": [{"name": "main", "resources": resources}]})


@pytest.mark.parametrize("resource", ["memory", "ephemeral-storage"])
@pytest.mark.parametrize(
    ("amount", "count"), [("512m", 1), (512, 1), (2**20 - 1, 1), ("1Mi", 0), ("0", 0), ("1288490188800m", 0)]
)
def test_less_than_a_mebibyte_is_reported(resource, amount, count):
    assert len(reported(report_of([], [sized(limits={resource: amount})]), "tiny-limit")) == count


@pytest.mark.long
def test_tiny_limit_is_unsafe_and_tiny_request_is_a_caveat():
    assert answer_to([node("a")], [sized(limits={"memory": "512m"})]).verdict == "unsafe"
    answer = answer_to([node("a")], [sized(requests={"memory": "512m"})])
    assert answer.ok
    assert any("container main: memory 512m is 0.512 bytes" in notice.message for notice in caveat_notices(answer))


# -- Object counts --------------------------------------------------------------------------


def secrets(names, **metadata):
    return [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, **metadata}} for name in names]


def counted(hard, used, resource="secrets", **spec):
    return quota({resource: hard}, **spec) | {"status": {"used": {resource: used}}}


CRON_JOB = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}}
CRON_JOB["spec"] = {"jobTemplate": {"spec": {"template": {"spec": pod_spec()}}}}


@pytest.mark.parametrize(
    ("existing", "applied", "code"),
    [
        ([counted(2, 0)], secrets("ab"), None),
        ([counted(2, 0)], secrets("abc"), "refused-manifest"),
        ([counted(2, 0, "count/secrets")], secrets("abc"), "refused-manifest"),
        ([counted(2, 0, "configmaps")], secrets("abc"), None),
        ([counted(2, 0, scopes=["BestEffort"])], secrets("abc"), None),
        ([counted(2, 0)], secrets("abc", namespace="other"), None),
        ([counted(2, 2), *secrets("ab")], secrets("ab"), None),
        ([counted(2, 0), *secrets("ab")], secrets("c"), "refused-manifest"),
        ([counted(1, 2), *secrets("ab")], secrets("a"), None),
        ([counted(2, 1)], secrets("a"), None),
        ([counted(2, 2)], secrets("a"), "unknown-quota"),
        ([counted(1, 3)], secrets("abc"), "unknown-quota"),
        ([counted(0, 0, "count/cronjobs.batch")], [CRON_JOB], "refused-manifest"),
    ],
)
def test_objects_that_the_dump_may_lack_count_against_quotas(existing, applied, code):
    report = report_of(existing, applied)
    assert [name for name in ("refused-manifest", "unknown-quota") if reported(report, name)] == [code] * bool(code)


@pytest.mark.parametrize(
    ("kind", "plural"),
    [("NetworkPolicy", "networkpolicies"), ("Gateway", "gateways"), ("Endpoints", "endpoints"), ("Mesh", "meshes")],
)
def test_resource_is_the_plural_of_the_kind(kind, plural):
    assert count_resources(kind, "") == (f"count/{plural}",)


def test_snapshot_keeps_what_quotas_count_of_a_service():
    service = api_object("Service", type="NodePort", clusterIP="10.0.0.1", ports=[{"port": 80, "nodePort": 30080}])
    assert prune(service.content)["spec"] == {"type": "NodePort", "ports": [{"nodePort": 30080, "port": 80}]}


# -- Critical pods and elastic quotas ---------------------------------------------------------


def scoped(name="critical", namespace="default", operator="In", values=(CRITICAL,), scope="PriorityClass"):
    selector = {"matchExpressions": [{"scopeName": scope, "operator": operator, "values": list(values)}]}
    metadata = {"namespace": namespace}
    return api_object("ResourceQuota", name, metadata=metadata, hard={"pods": "1G"}, scopeSelector=selector).content


GKE = scoped("gcp-critical-pods", "kube-system")
GKE_NODE = node("a", labels={"cloud.google.com/gke-nodepool": "main"})


@pytest.mark.parametrize(
    ("objects", "namespace", "priority_class", "code"),
    [
        ([GKE], "default", CRITICAL, "critical-priority"),
        ([GKE], "default", "high", None),
        ([GKE, scoped()], "default", CRITICAL, None),
        ([GKE, scoped()], "default", "system-cluster-critical", "critical-priority"),
        ([GKE, scoped()], "tracing", CRITICAL, "critical-priority"),
        ([GKE, scoped(operator="Exists", values=())], "default", CRITICAL, None),
        ([GKE, scoped(operator="Exists", values=(), scope="NotBestEffort")], "default", CRITICAL, "critical-priority"),
        ([GKE, quota({"pods": 9}, scopes=["PriorityClass"])], "default", CRITICAL, None),
        ([GKE, quota({"pods": 9}, scopes=["NotBestEffort"])], "default", CRITICAL, "critical-priority"),
        ([node("a")], "default", CRITICAL, None),
        ([GKE_NODE], "default", CRITICAL, "unknown-quota"),
        ([GKE_NODE], "kube-system", CRITICAL, None),
        ([GKE_NODE, live_pod("old", "a", pod_spec(priorityClassName=CRITICAL))], "default", CRITICAL, None),
    ],
)
def test_gke_requires_a_quota_for_system_classes(objects, namespace, priority_class, code):
    report = Report()
    pod = api_object("Pod", metadata={"namespace": namespace}, priorityClassName=priority_class)
    CriticalPods(dump_of(*objects)).check(pod, report)
    assert [notice.code for notice in report.notices()] == [code] * bool(code)


@pytest.mark.long
def test_critical_pods_on_gke_are_safe_only_with_their_quota():
    agent = manifest("DaemonSet", "agent", pod_spec(priorityClassName=CRITICAL))
    assert answer_to([GKE_NODE, GKE], [agent]).verdict == "unsafe"
    assert answer_to([GKE_NODE, GKE], [agent, scoped()]).ok


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("namespace", "verdict"), [("lab", "not evaluated"), ("shop", "safe")])
def test_elastic_quota_decides_on_the_new_pods_of_its_namespace(namespace, verdict):
    elastic = api_object("ElasticQuota", "team", metadata={"namespace": "lab"}, max={"cpu": 3}).content
    existing = [node("a", cpu="8"), {"apiVersion": "scheduling.x-k8s.io/v1alpha1", **elastic}]
    assert answer_to(existing, [manifest("Deployment", "solver", namespace=namespace, replicas=4)]).verdict == verdict


# -- Budgets --------------------------------------------------------------------------------

SECOND_BUDGET = budget("web", maxUnavailable=1) | {"metadata": {"name": "second"}}


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "existing", "applied", "blocks"),
    [
        ("Deployment", [], budget("web", minAvailable=2), True),
        ("Deployment", [], budget("web", minAvailable=1), False),
        ("Deployment", [], budget("web", minAvailable="51%"), True),
        ("Deployment", [], budget("web", maxUnavailable=0), True),
        ("Deployment", [budget("web", minAvailable=1)], manifest("Deployment", "web", replicas=1), True),
        ("Deployment", [budget("web", minAvailable=1)], SECOND_BUDGET, True),
        ("Deployment", [budget("web", minAvailable=2)], budget("web", minAvailable=3), False),
        ("DaemonSet", [], budget("web", minAvailable=2), False),
    ],
)
@pytest.mark.usefixtures("one_order")
def test_budget_that_newly_blocks_every_drain_is_a_finding_that_a_drain_confirms(kind, existing, applied, blocks):
    cluster = k8slab.ClusterWhatIf([node("a"), node("b"), *running(kind, "web", "ab"), *existing], progress=False)
    answer = cluster.apply([applied])
    assert answer.ok
    assert [item.key for item in answer.untested_findings] == [("default/web", "undrainable")] * blocks
    assert ("blocks every drain" in answer.headline, "blocks every drain" in answer.text) == (blocks, blocks)
    if blocks:
        drain = cluster.change(apply=[applied], drain=answer.untested_findings[0].nodes.split(", ")[0])
        assert drain.summary["blocked"] == 1


@pytest.mark.long
def test_blocking_budget_fails_on_request_and_has_a_tested_remedy():
    existing = [node("a"), node("b"), *running("Deployment", "web", "a")]
    answer = answer_to(existing, [budget("web", minAvailable=1)], fail_on="undrainable")
    assert answer.verdict == "unsafe"
    assert "2" in answer.findings["remedy"].item()

"""Applied manifests: namespaces, merging, autoscalers, custom kinds, and what cannot be evaluated."""

import io
import json

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputError, InputWarning
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node(name) for name in "abc"]
WEB = running("Deployment", "web", ["a", "b", "c"], pod_spec("3"), namespace="shop")


def what_if(*objects):
    return k8slab.ClusterWhatIf([*NODES, *objects])


def without_namespace(obj):
    return {**obj, "metadata": {"name": obj["metadata"]["name"]}}


def custom(api_version, kind, **spec):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "app"}, "spec": spec}


def autoscaler(kind="Deployment", name="web", namespace="shop", **spec):
    spec = {"scaleTargetRef": {"kind": kind, "name": name}, "maxReplicas": 20, **spec}
    return {"kind": "HorizontalPodAutoscaler", "metadata": {"name": name, "namespace": namespace}, "spec": spec}


@pytest.mark.long
def test_manifest_without_a_namespace_goes_to_its_workload_unless_one_is_given():
    same = without_namespace(manifest("Deployment", "web", pod_spec("3"), replicas=3))
    with pytest.warns(InputWarning, match="without a namespace to shop"):
        assert not len(what_if(*WEB).apply(same).pods)
    assert not len(what_if(*WEB[1:]).apply(same).pending)
    assert what_if(*WEB).apply(same, namespace="test").pending["workload"].tolist() == ["test/web"] * 3
    twice = what_if(*WEB, *running("Deployment", "web", ["a"], namespace="test"))
    with pytest.raises(InputError, match=r"exist in shop and test\. Choose a namespace with --namespace"):
        twice.apply(same)
    assert twice.apply(same, namespace="shop").ok


@pytest.mark.mostly_long
@pytest.mark.parametrize("stored", [dict, redact])
@pytest.mark.parametrize(("last_replicas", "running_after"), [({"replicas": 3}, 1), ({}, 3)])
def test_omitted_replicas_are_reset_only_if_the_last_manifest_set_them(stored, last_replicas, running_after):
    last = json.dumps(manifest("Deployment", "web", pod_spec("3"), "shop", **last_replicas))
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": last}
    live = stored({**WEB[0], "metadata": {**WEB[0]["metadata"], "annotations": annotations}})
    answer = what_if(live, *WEB[1:]).apply(manifest("Deployment", "web", pod_spec("3"), "shop"))
    assert 3 - answer.summary["deleted"] == running_after


@pytest.mark.long
def test_edited_output_of_kubectl_get_is_applied():
    edited = {**WEB[0], "spec": {**WEB[0]["spec"], "replicas": 2}, "status": {"replicas": 3}}
    assert what_if(*WEB).apply(edited).summary["deleted"] == 1


@pytest.mark.long
def test_copy_of_a_finished_pod_is_a_new_pod():
    copied = {**live_pod("copy", None, pod_spec("9")), "status": {"phase": "Succeeded"}}
    assert what_if().apply(copied).summary["pending"] == 1


@pytest.mark.long
def test_reapplied_claim_stays_bound():
    dump = k8slab.datasets.example_snapshot()
    spec = {"accessModes": ["ReadWriteOnce"]}
    claims = [
        {"kind": item["kind"], "metadata": {"name": item["metadata"]["name"]}, "spec": spec}
        for item in dump["items"]
        if item["kind"] == "PersistentVolumeClaim"
    ]
    cluster, zone = k8slab.ClusterWhatIf(dump), "topology.kubernetes.io/zone"
    drained = next(f"{zone}={item['metadata']['labels'][zone]}" for item in dump["items"] if item["kind"] == "Node")
    plain, applied = cluster.drain(drained), cluster.change(drain=drained, apply=claims)
    assert claims
    assert applied.pods.equals(plain.pods)


@pytest.mark.long
@pytest.mark.parametrize(
    ("bounds", "summary"), [({"minReplicas": 5}, {"pending": 2}), ({"maxReplicas": 2}, {"deleted": 1}), ({}, {})]
)
def test_applied_autoscaler_brings_its_target_within_its_bounds(bounds, summary):
    answer = what_if(*WEB).apply(without_namespace(autoscaler(**bounds)))
    assert answer.pods["outcome"].value_counts().to_dict() == summary


@pytest.mark.long
def test_autoscaler_scales_an_applied_rollout():
    rollout = custom("argoproj.io/v1alpha1", "Rollout", template={"spec": pod_spec()})
    answer = what_if().apply([autoscaler("Rollout", "app", "default", minReplicas=15), rollout])
    assert (answer.summary["scheduled"], answer.summary["pending"], answer.unevaluated) == (12, 3, ())


def running_rollout():
    """Return the ReplicaSet and pods of an Argo Rollout with one large pod on each node."""
    replica_set, *pods = running("ReplicaSet", "app-7f", ["a", "b", "c"], pod_spec("3"), replicas=3)
    replica_set["metadata"]["ownerReferences"] = [
        {"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "name": "app", "controller": True}
    ]
    for metadata in (replica_set["spec"]["template"]["metadata"], *(pod["metadata"] for pod in pods)):
        metadata["labels"] = {"app": "app", "rollouts-pod-template-hash": "7f"}
    return [replica_set, *pods]


@pytest.mark.long
@pytest.mark.parametrize(
    ("cpu", "spec", "outcomes", "stuck"),
    [
        ("3", {"strategy": {"canary": {}}}, {}, 0),
        ("3", {"strategy": {"canary": {}}, "replicas": 4}, {"pending": 1}, 0),
        ("2", {"strategy": {"canary": {}}}, {"pending": 1}, 1),
        ("2", {"strategy": {"canary": {"maxUnavailable": 1}}}, {"moved": 3}, 0),
        ("2", {"strategy": {"blueGreen": {"activeService": "app"}}}, {"pending": 3}, 1),
    ],
)
@pytest.mark.usefixtures("one_order")
def test_running_argo_rollout_is_updated_within_the_limits_of_its_strategy(cpu, spec, outcomes, stuck):
    template = {"metadata": {"labels": {"app": "app"}}, "spec": pod_spec(cpu)}
    answer = what_if(*running_rollout()).apply(custom("argoproj.io/v1alpha1", "Rollout", template=template, **spec))
    assert (answer.pods["outcome"].value_counts().to_dict(), len(answer.stuck)) == (outcomes, stuck)
    assert (answer.unevaluated, set(answer.pods["workload"]) - {"default/app"}) == ((), set())


@pytest.mark.long
@pytest.mark.compiled
def test_argo_rollout_takes_the_template_of_its_referenced_deployment():
    rollout = custom("argoproj.io/v1alpha1", "Rollout", replicas=4, workloadRef={"kind": "Deployment", "name": "app"})
    answer = what_if().apply([rollout, manifest("Deployment", "app", pod_spec("3"), replicas=0)])
    assert (answer.summary["scheduled"], answer.summary["pending"]) == (3, 1)


@pytest.mark.long
@pytest.mark.parametrize(("replicas", "ok"), [(2, True), (3, False)])
def test_claims_of_a_stateful_set_count_against_a_storage_quota(replicas, ok):
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "ssd", "resources": {"requests": {"storage": "5Gi"}}}
    storage = {"kind": "StorageClass", "metadata": {"name": "ssd"}, "provisioner": "example.com/disk"}
    limit = {**quota({"requests.storage": "20Gi"}), "status": {"used": {"requests.storage": "10Gi"}}}
    templates = [{"metadata": {"name": "data"}, "spec": claim}]
    db = manifest("StatefulSet", "db", replicas=replicas, volumeClaimTemplates=templates)
    assert what_if(storage, limit).apply(db).ok == ok


@pytest.mark.long
def test_hook_runs_again_although_its_job_exists():
    hook = manifest("Job", "migrate", pod_spec("2"))
    hook["metadata"]["annotations"] = {"helm.sh/hook": "pre-upgrade"}
    answer = what_if(*running("Job", "migrate", ["a"])).apply(hook)
    assert (answer.ok, answer.pods["workload"].tolist()) == (True, ["default/migrate-next"])


@pytest.mark.long
def test_suspended_job_in_a_queue_is_not_evaluated():
    job = manifest("Job", "train", suspend=True)
    assert what_if().apply(job).ok
    job["metadata"]["labels"] = {"kueue.x-k8s.io/queue-name": "team"}
    assert not what_if().apply(job).ok


@pytest.mark.long
def test_cron_job_is_evaluated_as_one_run():
    job = {"spec": {"parallelism": 4, "template": {"spec": pod_spec("3")}}}
    assert what_if().apply(custom("batch/v1", "CronJob", jobTemplate=job)).summary["pending"] == 1
    assert what_if().apply(custom("batch/v1", "CronJob", jobTemplate=job, suspend=True)).ok


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("spec", "ok"),
    [
        ({}, True),
        ({"enableInTreeAutoscaling": True}, False),
        ({"enableInTreeAutoscaling": True, "autoscalerOptions": {"resources": {"requests": {"cpu": "100m"}}}}, True),
    ],
)
def test_ray_autoscaler_counts_toward_the_head_pod(spec, ok):
    head = {"template": {"spec": pod_spec("3800m")}}
    assert what_if().apply(custom("ray.io/v1", "RayCluster", headGroupSpec=head, **spec)).ok == ok


@pytest.mark.long
def test_ray_job_has_a_submitter_by_default():
    job = custom("ray.io/v1", "RayJob", rayClusterSpec={"headGroupSpec": {"template": {"spec": pod_spec("3800m")}}})
    assert not k8slab.ClusterWhatIf(NODES[:1]).apply(job).ok


@pytest.mark.long
@pytest.mark.parametrize("queue", ["default", "team", None])
def test_volcano_job_is_not_evaluated_in_any_queue(queue):
    tasks = [{"name": "worker", "replicas": 1, "template": {"spec": pod_spec()}}]
    assert not what_if().apply(custom("batch.volcano.sh/v1alpha1", "Job", queue=queue, tasks=tasks)).ok


SMALL = pod_spec("100m")
MISSING_CLAIM = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
CLASS = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 10}


@pytest.mark.long
@pytest.mark.ci_cases(9)
@pytest.mark.parametrize(
    ("change", "code"),
    [
        (custom("example.com/v1", "Database", replicas=3), "unknown-kind"),
        (custom("policy/v1beta1", "PodDisruptionBudget", minAvailable=1), "unknown-kind"),
        (custom("argoproj.io/v1alpha1", "Rollout", replicas=3), "unexpanded"),
        (manifest("Deployment", "api", {**SMALL, "nodeselector": {"a": "b"}}), "unknown-field"),
        (manifest("Deployment", "api", {**SMALL, "readinessGates": [{"conditionType": "lb"}]}), "unmodeled-field"),
        (manifest("Deployment", "api", {**SMALL, "runtimeClassName": "typo"}), "absent-reference"),
        (manifest("Deployment", "api", {**SMALL, "priorityClassName": "hihg"}), "absent-reference"),
        (manifest("Deployment", "api", {**SMALL, "volumes": [MISSING_CLAIM]}), "volumes"),
        ({"kind": "Pod", "metadata": {"name": "p"}, "spec": pod_spec("9", nodeName="a")}, "unmodeled-field"),
        (manifest("Deployment", "api", pod_spec("200m", limits={"cpu": "100m"})), "refused-manifest"),
        (manifest("Deployment", "api", SMALL, selector={"matchLabels": {"app": "other"}}), "refused-manifest"),
        (manifest("Deployment", "web", SMALL, "shop", selector={"matchExpressions": []}), "refused-manifest"),
        (manifest("StatefulSet", "db", SMALL, podManagementPolicy="Parallel"), "refused-manifest"),
        (manifest("Job", "once", pod_spec("200m")), "refused-manifest"),
        (manifest("Job", "once", SMALL, completions=5), "refused-manifest"),
        (autoscaler(name="wbe", minReplicas=30), "no-target"),
    ],
)
def test_change_that_cannot_be_evaluated_is_not_ok(change, code):
    others = [*running("StatefulSet", "db", ["a"], SMALL), *running("Job", "once", ["a"], SMALL), CLASS]
    cluster = what_if(*WEB, *others)
    with pytest.warns(InputWarning) as shown:
        answer = cluster.apply(change)
    (notice,) = answer.unevaluated
    assert (answer.ok, notice.code, answer.to_dict()["unevaluated"]) == (False, code, [notice.message])
    assert notice.message in answer.text
    assert notice.message in [str(warning.message) for warning in shown]
    assert not cluster.more_replicas("web", apply=change).ok


@pytest.mark.long
def test_unknown_kinds_in_the_dump_and_known_companions_of_workloads_are_ok():
    database = custom("example.com/v1", "Database")
    change = [custom("monitoring.coreos.com/v1", "ServiceMonitor"), custom("v1", "ConfigMap")]
    assert what_if(database).apply(change).ok
    assert not what_if(database).apply(database | {"spec": {"size": 2}}).ok


@pytest.mark.long
def test_namespace_that_the_dump_lacks_is_named():
    cluster = what_if({"kind": "Namespace", "metadata": {"name": "shop"}})
    with pytest.warns(InputWarning, match="namespace of 1 workload is created, without quotas or defaults: shpo"):
        assert cluster.apply(without_namespace(manifest("Deployment", "web")), namespace="shpo").ok


def test_empty_input_is_an_error():
    with pytest.raises(InputError, match="no Kubernetes object to apply"):
        what_if().apply(io.StringIO("---\n# nothing was rendered\n"))

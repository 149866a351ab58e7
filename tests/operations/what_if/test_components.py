"""Changes whose effect comes from a controller, a webhook or the kubelet, and the caveats of removable nodes."""

import copy

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node("a"), node("b")]
WEB = running("Deployment", "web", ["a"])


@pytest.fixture(autouse=True)
def one_order(monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)


def what_if(*objects):
    return k8slab.ClusterWhatIf([*NODES, *objects])


def codes(answer):
    return [notice.code for notice in answer.unevaluated]


def with_container(**fields):
    return {"containers": [{**pod_spec()["containers"][0], **fields}]}


def annotated(controller, annotations, *, template=False):
    controller = copy.deepcopy(controller)
    holder = controller["spec"]["template"] if template else controller
    holder["metadata"]["annotations"] = annotations
    return controller


def namespace(labels=None, **status):
    return {"kind": "Namespace", "metadata": {"name": "default", "uid": "1", "labels": labels}, "status": status}


def recommendation(cpu):
    target = {"kind": "Deployment", "name": "web"}
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": cpu}}]}}
    header = {"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler", "metadata": {"name": "web"}}
    return {**header, "spec": {"targetRef": target}, "status": status}


@pytest.mark.long
@pytest.mark.parametrize(
    ("image", "is_component"),
    [
        ("registry.k8s.io/autoscaling/cluster-autoscaler:v1.34.0", True),
        ("mirror.example.com:5000/descheduler@sha256:00", True),
        ("registry.k8s.io/scheduler-plugins/kube-scheduler", True),
        ("public.ecr.aws/karpenter/controller:1.8.0", True),
        ("nvcr.io/nvidia/k8s-device-plugin:v0.17.0", True),
        ("example.com/descheduler/dashboard:descheduler", False),
        ("example.com/airflow-scheduler:1", False),
    ],
)
def test_a_component_that_acts_on_pods_is_unevaluated(image, is_component):
    answer = what_if().apply(manifest("Deployment", "x", with_container(image=image)))
    assert codes(answer) == (["unsimulated-change"] if is_component else [])


@pytest.mark.long
def test_a_descheduler_is_evaluated_with_its_policy():
    profile = {"name": "default", "plugins": {"balance": {"enabled": ["RemoveDuplicates"]}}}
    profile["pluginConfig"] = [{"name": "RemoveDuplicates"}]
    policy = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [profile]}
    descheduler = manifest("Deployment", "x", with_container(image="descheduler:1"))
    assert codes(what_if(*WEB).apply([descheduler, policy])) == []


@pytest.mark.long
def test_a_running_component_is_unevaluated_only_if_it_changes_or_stops():
    spec = with_container(image="cluster-autoscaler:1")
    cluster = what_if(*running("Deployment", "x", ["a"], spec))
    assert cluster.apply(manifest("Deployment", "x", spec, replicas=2)).ok
    assert cluster.drain("a").ok
    assert not cluster.apply(manifest("Deployment", "x", spec, replicas=0)).ok
    assert not cluster.apply(manifest("Deployment", "x", with_container(image="cluster-autoscaler:2"))).ok


@pytest.mark.long
@pytest.mark.parametrize(
    "key", ["kai.scheduler/node-pool", "nos.nebuly.com/gpu-partitioning", "nvidia.com/gpu.deploy.driver", "a.io/team"]
)
def test_a_node_label_that_instructs_a_controller_is_unevaluated(key):
    assert what_if().apply(node("a", labels={key: "x"})).ok == (key == "a.io/team")


@pytest.mark.long
def test_a_workload_annotation_that_instructs_a_controller_is_unevaluated_when_it_changes():
    settings = {"downscaler/uptime": "Mon-Fri 08:00-18:00 UTC"}
    web = annotated(manifest("Deployment", "web"), settings)
    assert codes(what_if(*WEB).apply(web)) == ["unsimulated-change"]
    assert what_if(redact(annotated(WEB[0], settings)), *WEB[1:]).apply(web).ok


@pytest.mark.long
def test_a_config_map_that_a_component_finds_by_name_is_unevaluated():
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "istio-sidecar-injector-1-27"}}
    assert codes(what_if().apply(settings)) == ["component-settings"]


@pytest.mark.long
def test_a_config_map_for_which_reloader_restarts_a_workload_is_unevaluated():
    watching = annotated(WEB[0], {"configmap.reloader.stakater.com/reload": "first, second"})
    cluster = what_if(redact(watching), *WEB[1:])
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "second"}}
    assert "Reloader may restart Deployment default/web" in cluster.apply(settings).text
    assert cluster.apply({**settings, "metadata": {"name": "third"}}).ok
    assert cluster.apply([settings, manifest("Deployment", "web", with_container(image="app:2"))]).ok


@pytest.mark.long
@pytest.mark.parametrize("key", ["sidecar.istio.io/proxyCPU", "k8s.v1.cni.cncf.io/networks", "dapr.io/enabled"])
def test_a_webhook_annotation_is_unevaluated_only_when_it_changes(key):
    update = manifest("Deployment", "web", with_container(image="app:2"))
    snapshot = what_if(redact(annotated(WEB[0], {key: "1"}, template=True)), *WEB[1:])
    assert snapshot.apply(annotated(update, {key: "1"}, template=True)).ok
    assert codes(snapshot.apply(annotated(update, {key: "8"}, template=True))) == ["webhook-setting"]


@pytest.mark.long
@pytest.mark.parametrize(
    "resources",
    [
        {"requests": {"nvidia.com/gpu": 1}},
        {"requests": {"nvidia.com/gpu": 1}, "limits": {"nvidia.com/gpu": 2}},
        {"limits": {"nvidia.com/gpu": "0.5"}},
        {"requests": {"cpu": 1, "hugepages-2Mi": "2Mi"}},
    ],
)
def test_the_api_server_refuses_to_overcommit_or_split_a_device(resources):
    spec = with_container(resources=resources)
    assert "refused-manifest" in codes(what_if().apply(manifest("Deployment", "x", spec)))
    assert "refused-manifest" in codes(what_if().apply({"kind": "Pod", "metadata": {"name": "x"}, "spec": spec}))


@pytest.mark.long
def test_an_unsafe_sysctl_needs_a_running_pod_that_has_it():
    spec = pod_spec(securityContext={"sysctls": [{"name": "net.core.somaxconn", "value": "1024"}]})
    assert "forbid the unsafe sysctl net.core.somaxconn" in what_if().apply(manifest("Deployment", "x", spec)).text
    assert what_if(*running("Deployment", "web", ["a"], spec)).apply(manifest("Deployment", "x", spec)).ok


@pytest.mark.long
def test_a_terminating_namespace_gets_no_pods():
    answer = what_if(namespace(phase="Terminating")).apply(manifest("Deployment", "x"))
    assert codes(answer) == ["terminating-namespace"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"schedulingGates": [{"name": "example.com/quota"}]}, "other-queue"),
        ({"schedulingGroup": {"podGroupName": "gang"}}, "absent-group"),
        ({"workloadRef": {"name": "gang", "podGroup": "workers"}}, "absent-group"),
        ({"fieldOfALaterVersion": True}, "unknown-field"),
    ],
)
def test_a_template_in_the_dump_can_hold_back_replacements(fields, code):
    controller, pod = running("Deployment", "web", ["a"], pod_spec(**fields))
    pod["spec"].pop("schedulingGates", None)
    cluster = what_if(controller, pod)
    assert codes(cluster.drain("a")) == [code]
    assert codes(cluster.removable_nodes()) == [code]
    assert cluster.drain("b").ok


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("objects", "code"),
    [
        (running("Deployment", "web", ["a"], pod_spec(schedulerName="volcano")), "other-queue"),
        ([annotated(WEB[0], {"kueue.x-k8s.io/queue-name": "team"}), *WEB[1:]], "kueue-gated"),
        ([*WEB, recommendation("6")], "other-replacement"),
        ([*WEB, quota({"limits.cpu": "8"})], "other-replacement"),
        ([*WEB, {**quota({"cpu": "500m"}), "status": {"used": {"cpu": "1"}}}], "other-replacement"),
        ([running("Deployment", "web", ["a"], pod_spec(nodeSelector={"a": "b"}))[0], *WEB[1:]], "other-replacement"),
        ([*WEB, namespace({"pod-security.kubernetes.io/enforce": "restricted"})], "pod-security"),
    ],
)
def test_removable_nodes_name_the_replacements_that_are_not_evaluated(objects, code):
    answer = what_if(*objects).removable_nodes()
    assert "a" in answer.removable
    assert codes(answer) == [code]
    assert "Deployment default/web" in answer.text


def test_smaller_replacements_do_not_limit_a_removal():
    assert what_if(*WEB, recommendation("500m"), quota({"cpu": "1"})).removable_nodes().ok


@pytest.mark.long
def test_a_deleted_priority_class_rejects_replacements():
    web = running("Deployment", "web", ["a"], pod_spec(priorityClassName="deleted"))
    names = ("system-node-critical", "system-cluster-critical")
    classes = [{"kind": "PriorityClass", "metadata": {"name": name}, "value": 2_000_000_000} for name in names]
    assert codes(what_if(*web, *classes).drain("a")) == ["absent-reference"]
    assert what_if(*web).drain("a").ok


@pytest.mark.long
@pytest.mark.parametrize(("kind", "policy"), [("Deployment", "Never"), ("Job", "Always")])
def test_the_api_server_refuses_a_restart_policy_of_another_kind(kind, policy):
    assert codes(what_if().apply(manifest(kind, "x", pod_spec(restartPolicy=policy)))) == ["refused-manifest"]


@pytest.mark.long
def test_a_snapshot_keeps_the_annotation_for_which_kueue_gates_a_replacement():
    pod = annotated(WEB[1], {"kueue.x-k8s.io/podset-required-topology": "rack"})
    assert codes(what_if(redact(WEB[0]), redact(pod)).drain("a")) == ["kueue-gated"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "kind", "policy", "expected"),
    [
        ("jobset.x-k8s.io/v1alpha2", "JobSet", "Always", ["refused-manifest"]),
        ("argoproj.io/v1alpha1", "Rollout", "Never", ["refused-manifest"]),
        ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", "Never", ["refused-manifest"]),
        ("ray.io/v1", "RayCluster", "Never", []),
    ],
)
def test_restart_policy_of_a_custom_kind_must_suit_the_controller_that_it_creates(version, kind, policy, expected):
    template = {"metadata": {"labels": {"app": "x"}}, "spec": pod_spec(restartPolicy=policy)}
    specs = {
        "JobSet": {"replicatedJobs": [{"name": "main", "template": {"spec": {"template": template}}}]},
        "Rollout": {"selector": {"matchLabels": {"app": "x"}}, "template": template, "strategy": {"canary": {}}},
        "LeaderWorkerSet": {"leaderWorkerTemplate": {"size": 2, "workerTemplate": template}},
        "RayCluster": {"headGroupSpec": {"template": template}},
    }
    applied = {"apiVersion": version, "kind": kind, "metadata": {"name": "x"}, "spec": specs[kind]}
    assert codes(what_if().apply(applied)) == expected

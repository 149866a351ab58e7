"""An answer is ok only for what was evaluated. These tests cover the whole tables of notices, kinds and fields."""

import copy

import pytest

import k8slab
from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.kinds.custom import WORKLOAD_KINDS
from k8slab.datasets.kubernetes.kinds.field_table import SCHEMAS, Use
from k8slab.datasets.kubernetes.kinds.kind_table import ADMISSION_GROUP, ADMISSION_KINDS, NO_EFFECT_KINDS
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Item
from k8slab.domain.notices import Notice
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.checks import verdict
from k8slab.operations.what_if.checks.applied_objects import (
    REMOVED_VERSIONS,
    SIMULATED_UPDATES,
    check_update,
)
from tests.support.documentation import read
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

OBJECTS = [node("a"), node("b"), *running("Deployment", "web", ["a"])]
DUMP = Dump.read(OBJECTS)


def obj(api_version, kind, name="x", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def unevaluated(applied, dump=DUMP):
    """Return the messages by code that applying objects causes, without a simulation."""
    edited = Change(apply=applied).edited(dump, ["default-scheduler"])
    return {notice.code: notice.message for notice in verdict.unevaluated(edited.report.since(dump.report).notices())}


def test_notice_counts_against_the_answer_unless_it_is_listed():
    assert verdict.unevaluated([Notice("added-later", "")])


@pytest.mark.long
def test_listed_kinds_have_no_effect_only_in_their_own_group():
    listed = [obj(f"{group}/v1".lstrip("/"), kind) for group, kind in NO_EFFECT_KINDS]
    assert unevaluated(listed) == {}
    custom = [name.partition(".")[0] for name in WORKLOAD_KINDS]
    for kind in {*API_VERSIONS, *ADMISSION_KINDS, *custom, *(kind for _, kind in NO_EFFECT_KINDS), "CronJob"}:
        assert "unknown-kind" in unevaluated(obj("example.com/v1", kind)), kind


@pytest.mark.parametrize(
    ("api_version", "kind"),
    [
        ("keda.sh/v1alpha1", "ScaledObject"),
        ("keda.sh/v1alpha1", "ScaledJob"),
        ("karpenter.k8s.aws/v1", "EC2NodeClass"),
        ("kyverno.io/v1", "ClusterPolicy"),
        ("gateway.networking.k8s.io/v1", "Gateway"),
        ("monitoring.coreos.com/v1", "Prometheus"),
        ("scheduling.run.ai/v2", "Queue"),
        ("scheduling.volcano.sh/v1beta1", "Queue"),
        ("kueue.x-k8s.io/v1beta2", "AdmissionCheck"),
        ("kueue.x-k8s.io/v1beta2", "MultiKueueConfig"),
        ("kueue.x-k8s.io/v1beta2", "ProvisioningRequestConfig"),
        ("policy/v1", "Eviction"),
        ("v1", "Binding"),
        ("karpenter.sh/v1", "NodePool"),
        ("autoscaling.k8s.io/v1", "VerticalPodAutoscaler"),
        *((f"{ADMISSION_GROUP}/v1", kind) for kind in ADMISSION_KINDS),
    ],
)
def test_kind_that_acts_on_pods_is_unevaluated(api_version, kind):
    assert kind in str(unevaluated(obj(api_version, kind)))


@pytest.mark.parametrize("kind", [kind for kind in ADMISSION_KINDS if not kind.endswith("Binding")])
@pytest.mark.parametrize(
    ("group", "resource", "ok"),
    [
        ("", "pods", False),
        ("", "pods/eviction", False),
        ("", "*", False),
        ("*", "*", False),
        ("apps", "deployments", False),
        ("ray.io", "rayclusters", False),
        ("", "secrets", True),
        ("networking.k8s.io", "ingresses", True),
        ("cert-manager.io", "*/*", True),
    ],
)
def test_admission_is_ok_only_for_resources_that_are_not_modeled(kind, group, resource, ok):
    rules = [{"apiGroups": [group], "resources": [resource]}]
    fields = {"webhooks": [{"rules": rules}], "spec": {"matchConstraints": {"resourceRules": rules}}}
    assert (unevaluated(obj(f"{ADMISSION_GROUP}/v1", kind, **fields)) == {}) == ok


@pytest.mark.parametrize(
    ("groups", "ok"),
    [(["cert-manager.io", "apps"], False), (["", "cert-manager.io"], False), (["cert-manager.io", "acme.io"], True)],
)
def test_one_modeled_group_among_others_makes_a_webhook_unevaluated(groups, ok):
    webhooks = [{"rules": [{"apiGroups": groups, "resources": ["*"]}]}]
    assert (unevaluated(obj(f"{ADMISSION_GROUP}/v1", "MutatingWebhookConfiguration", webhooks=webhooks)) == {}) == ok


@pytest.mark.parametrize(
    ("data", "ok"),
    [
        ({"nginx.conf": "worker_processes 4;"}, True),
        ({"config.yaml": "kind: KubeSchedulerConfiguration"}, False),
        ({"policy.yaml": 'kind: "DeschedulerPolicy"'}, False),
        ({"volcano-scheduler.conf": "actions: enqueue"}, False),
    ],
)
def test_config_map_is_ok_unless_it_configures_a_scheduler(data, ok):
    assert (unevaluated(obj("v1", "ConfigMap", data=data)) == {}) == ok


@pytest.mark.parametrize("version", REMOVED_VERSIONS)
def test_removed_api_version_is_refused(version):
    assert (
        "no longer served" in unevaluated({**manifest("Deployment", "api"), "apiVersion": version})["refused-manifest"]
    )


def paths(schema, path=()):
    """Yield the path of each field that is not modeled, and of an unknown field in each object."""
    yield (*path, "addedLater")
    for name, field in schema.items():
        if field.use is Use.NOT_MODELED:
            yield (*path, name)
        elif field.fields:
            yield from paths(field.fields, (*path, name))


def nested(path, value):
    for key in reversed(path):
        value = {key: value}
    return value


def unevaluated_fields(kind, api_version, content):
    dump = Dump()
    dump.add_items("test", [Item(kind, api_version, content)])
    return str(verdict.unevaluated(dump.report.notices()))


@pytest.mark.parametrize("kind", API_VERSIONS)
def test_every_unknown_or_unmodeled_field_is_unevaluated(kind):
    for path in paths(SCHEMAS[kind]):
        content = nested(path, "other")
        content["metadata"] = {"name": "x", **content.get("metadata", {})}
        assert ".".join(path) in unevaluated_fields(kind, API_VERSIONS[kind], content)


@pytest.mark.parametrize("name", [*WORKLOAD_KINDS, "CronJob.batch"])
def test_unknown_field_of_an_expanded_kind_is_unevaluated(name):
    kind, _, group = name.partition(".")
    assert "spec.addedLater" in unevaluated(obj(f"{group}/v1", kind, spec={"addedLater": 1}))["unknown-field"]


def updated_fields(kind):
    schema = SCHEMAS[kind]
    fields = schema["spec"].fields if "spec" in schema else schema
    return {name: field for name, field in fields.items() if name not in ("apiVersion", "kind", "metadata")}


# These kinds have their own rules, which other tests cover.
@pytest.mark.parametrize(
    "kind", sorted(API_VERSIONS.keys() - {*CONTROLLER_KINDS, "Pod", "Namespace", "HorizontalPodAutoscaler"})
)
def test_every_updated_field_is_simulated_or_irrelevant_or_unevaluated(kind):
    assert updated_fields(kind).keys() >= set(SIMULATED_UPDATES.get(kind, ()))
    for name, field in updated_fields(kind).items():
        dumps = []
        for value in ("old", "new"):
            fields = {name: {"updateMode": value}}
            dumps.append(
                Dump.read(obj(API_VERSIONS[kind], kind, **({"spec": fields} if "spec" in SCHEMAS[kind] else fields)))
            )
        before, after = dumps
        found = Report()
        check_update(before.of(kind)[0], before, found)
        assert not found.notices(), name
        check_update(after.of(kind)[0], before, found)
        is_ok = field.use is Use.IRRELEVANT or name in SIMULATED_UPDATES.get(kind, ())
        assert (not found.notices()) == is_ok, name


def autoscaler(target, **fields):
    metric = {
        "type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": target}},
    }
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 3, "metrics": [metric], **fields}
    return obj("autoscaling/v2", "HorizontalPodAutoscaler", spec=spec)


def stored(content):
    return {**content, "metadata": {**content["metadata"], "uid": "1"}}


def test_changed_metric_of_an_autoscaler_is_left_to_the_simulation():
    dump = Dump.read([*OBJECTS, stored(autoscaler(80))])
    assert unevaluated(autoscaler(40), dump) == {}
    assert unevaluated(autoscaler(80, maxReplicas=5), dump) == {}
    assert unevaluated(autoscaler(80, metrics=None), dump) == {}
    as_version_1 = {**autoscaler(0, metrics=None, targetCPUUtilizationPercentage=80), "apiVersion": "autoscaling/v1"}
    assert unevaluated(as_version_1, dump) == {}


def test_unchanged_node_pool_is_ok_although_the_stored_one_has_defaults():
    template = {"spec": {"requirements": [{"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64"]}]}}
    pool = obj("karpenter.sh/v1", "NodePool", spec={"template": template})
    live = stored(copy.deepcopy(pool))
    live["spec"]["template"]["spec"]["expireAfter"] = "720h"
    live["spec"]["disruption"] = {"budgets": [{"nodes": "10%"}], "consolidationPolicy": "WhenEmptyOrUnderutilized"}
    dump = Dump.read([*OBJECTS, live])
    assert unevaluated(pool, dump) == {}
    pool["spec"]["template"]["spec"]["nodeClassRef"] = {"name": "other"}
    assert "drifted" in unevaluated(pool, dump)["unsimulated-change"]


def test_change_to_an_existing_pod_is_unevaluated():
    dump = Dump.read([*OBJECTS, live_pod("x", "a")])
    assert unevaluated(obj("v1", "Pod", spec=pod_spec()), dump) == {}
    assert "unsimulated-change" in unevaluated(obj("v1", "Pod", spec=pod_spec("2")), dump)


@pytest.mark.parametrize(
    ("labels", "ok"),
    [
        ({"team": "shop", "app.kubernetes.io/name": "shop"}, True),
        ({"pod-security.kubernetes.io/warn": "restricted"}, True),
        ({"pod-security.kubernetes.io/enforce": "privileged"}, True),
        ({"pod-security.kubernetes.io/enforce": "baseline"}, False),
        ({"istio-injection": "enabled"}, False),
        ({"policy.example.com/tier": "strict"}, False),
    ],
)
def test_namespace_label_of_a_tool_is_unevaluated(labels, ok):
    namespace = {"kind": "Namespace", "metadata": {"name": "default", "labels": labels}}
    assert (unevaluated(namespace) == {}) == ok
    assert unevaluated(namespace, Dump.read([*OBJECTS, stored(namespace)])) == {}


@pytest.mark.long
@pytest.mark.parametrize("prune", [dict, redact])
def test_reapplied_objects_of_a_real_cluster_are_ok(prune):
    items = k8slab.datasets.example_snapshot()["items"]
    dump = Dump.read([prune(item) for item in items])
    assert "unsimulated-change" not in unevaluated([item for item in items if item["kind"] != "Pod"], dump)


@pytest.mark.long
def test_ordinary_chart_is_ok():
    webhook = {"rules": [{"apiGroups": ["networking.k8s.io"], "resources": ["ingresses"]}]}
    recommender = {"targetRef": {"kind": "Deployment", "name": "api"}, "updatePolicy": {"updateMode": "Off"}}
    chart = [
        manifest("Deployment", "api"),
        autoscaler(70),
        obj("v1", "Service", spec={"selector": {"app": "api"}, "ports": [{"port": 80}]}),
        obj("v1", "ConfigMap", data={"queue": "orders"}),
        obj("rbac.authorization.k8s.io/v1", "Role"),
        obj("networking.k8s.io/v1", "Ingress"),
        obj("monitoring.coreos.com/v1", "ServiceMonitor"),
        obj("autoscaling.k8s.io/v1", "VerticalPodAutoscaler", spec=recommender),
        obj(f"{ADMISSION_GROUP}/v1", "ValidatingWebhookConfiguration", webhooks=[webhook]),
    ]
    answer = k8slab.ClusterWhatIf(OBJECTS).apply(chart)
    assert (answer.ok, answer.summary["scheduled"]) == (True, 1)
    assert "only the replica bounds are evaluated" in answer.text


def test_quota_for_replica_sets_refuses_a_rollout():
    full = {**quota({"count/replicasets.apps": 5}), "status": {"used": {"count/replicasets.apps": 5}}}
    dump = Dump.read([*OBJECTS, full])
    assert (
        "count/replicasets.apps" in unevaluated(manifest("Deployment", "web", pod_spec("2")), dump)["refused-manifest"]
    )
    assert unevaluated(manifest("Deployment", "web", replicas=2), dump) == {}


@pytest.mark.parametrize(("size", "ok"), [("500Mi", False), ("5Gi", True), ("50Gi", False)])
def test_limit_range_refuses_claims_of_other_sizes(size, ok):
    item = {"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}, "max": {"storage": "10Gi"}}
    dump = Dump.read([*OBJECTS, obj("v1", "LimitRange", spec={"limits": [item]})])
    claim = obj("v1", "PersistentVolumeClaim", spec={"resources": {"requests": {"storage": size}}})
    assert (unevaluated(claim, dump) == {}) == ok


def test_reference_lists_the_simulated_updates():
    page = read("docs/reference/what-if.md")
    for kind, names in SIMULATED_UPDATES.items():
        assert f"| {kind} | {', '.join(f'`{name}`' for name in names)} |" in page

"""Applied objects that equal the existing ones change nothing, whatever their kind."""

import json
from copy import deepcopy

import pytest

import k8slab
from k8slab.datasets.kubernetes.kinds.merging import LAST_APPLIED, merged
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.datasets.kubernetes.sources import SNAPSHOT_TIME
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def named(api_version, kind, namespace="default", **fields):
    metadata = {"name": "web", **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def stored(item, changes=None, last=None):
    """Return an object as the API server lists it. `last` is the manifest that kubectl has recorded."""
    item = merged(merged(item, {"metadata": {"uid": "1"}}), changes or {})
    return merged(item, {"metadata": {"annotations": {LAST_APPLIED: json.dumps(last)}}}) if last else item


def left_out(dump, *applied, namespace=None):
    manifests = Change(apply=list(applied), namespace=namespace).manifests(dump_of(*dump))
    return [entry.is_left_out for entry in manifests.entries]


def with_spec(item, **fields):
    return merged(item, {"spec": fields})


SCALER = named("keda.sh/v1alpha1", "ScaledObject", spec={"scaleTargetRef": {"name": "web"}, "maxReplicaCount": 6})
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
HOOK = {"name": "inject", "clientConfig": {"service": {"name": "hook", "namespace": "default"}}, "rules": [RULE]}
WEBHOOK = named("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", None, webhooks=[HOOK])
STORED_HOOK = merged(HOOK, {"clientConfig": {"caBundle": "Y2E=", "service": {"port": 443}}, "timeoutSeconds": 10})
STORED_HOOK |= {"failurePolicy": "Fail", "namespaceSelector": {}, "rules": [RULE | {"scope": "*"}]}
SECRET = named("v1", "Secret", stringData={"key": "a"})
STORED_SECRET = stored(SECRET, {"stringData": None, "data": {"key": "YQ=="}, "type": "Opaque"})
STORED_SERVICE = named("v1", "Service", spec={"ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"}]})
HELM = {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": {"meta.helm.sh/release-name": "web"}}
WEB = manifest("Deployment", "web", pod_spec(schedulerName="other"))
STRATEGY = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}
STORED_WEB = stored(WEB, {"spec": {"replicas": 3, "strategy": STRATEGY, "revisionHistoryLimit": 10}})
JOB = manifest("Job", "web")
HELM_HOOK = merged(JOB, {"metadata": {"annotations": {"helm.sh/hook": "pre-upgrade"}}})
CRON_JOB = named("batch/v1", "CronJob", spec={"schedule": "@daily", "jobTemplate": {"spec": JOB["spec"]}})
CLAIM = {"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": "1Gi"}}}}
DB = manifest("StatefulSet", "db", volumeClaimTemplates=[CLAIM])
STORED_CLAIM = merged(
    CLAIM, {"kind": "PersistentVolumeClaim", "spec": {"volumeMode": "Filesystem"}, "status": {"a": 1}}
)


def managed(**fields_by_manager):
    entries = [{"manager": name, "fieldsV1": {"f:spec": fields}} for name, fields in fields_by_manager.items()]
    return {"metadata": {"managedFields": entries}}


def with_bundle(bundle):
    return WEBHOOK | {"webhooks": [merged(HOOK, {"clientConfig": {"caBundle": bundle}})]}


VERSION = {"metadata": {"labels": {"helm.sh/chart": "web-2"}}}
GATEWAY = named("gateway.networking.k8s.io/v1", "Gateway", spec={})
BY_HELM = {"f:scaleTargetRef": {".": {}, "f:name": {}}, "f:maxReplicaCount": {}}
COOLING = with_spec(SCALER, cooldownPeriod=300)
CASES = {
    "equal": (stored(SCALER, {"status": {"ready": True}}), SCALER, True),
    "written by hand": (SCALER, SCALER, True),
    "other value": (stored(SCALER), with_spec(SCALER, maxReplicaCount=7), False),
    "added field": (stored(SCALER), COOLING, False),
    "added empty object": (stored(SCALER), with_spec(SCALER, advanced={}), False),
    "added empty list": (stored(SCALER), with_spec(SCALER, triggers=[]), False),
    "removed field without a record": (stored(COOLING), SCALER, False),
    "removed field": (stored(COOLING, last=COOLING), SCALER, False),
    "default of the CRD": (stored(COOLING, last=SCALER), SCALER, True),
    "field of another manager": (stored(COOLING, managed(keda={"f:cooldownPeriod": {}}, helm=BY_HELM)), SCALER, True),
    "field of the same manager": (stored(COOLING, managed(helm=BY_HELM | {"f:cooldownPeriod": {}})), SCALER, False),
    "records of Helm": (stored(SCALER, {"metadata": HELM}), SCALER, True),
    "added annotation": (stored(SCALER), merged(SCALER, {"metadata": {"annotations": {"paused": "1"}}}), False),
    "removed label": (stored(SCALER, {"metadata": {"labels": {"a": "b"}}}), SCALER, False),
    "other version": (stored(SCALER), SCALER | {"apiVersion": "keda.sh/v1"}, False),
    "other namespace": (stored(SCALER), merged(SCALER, {"metadata": {"namespace": "shop"}}), False),
    "webhook with defaults": (stored(WEBHOOK, {"webhooks": [STORED_HOOK]}), WEBHOOK, True),
    "webhook with a namespace": (stored(WEBHOOK), merged(WEBHOOK, {"metadata": {"namespace": "shop"}}), True),
    "webhook that failed open": (stored(WEBHOOK, {"webhooks": [HOOK | {"failurePolicy": "Ignore"}]}), WEBHOOK, False),
    "empty bundle": (stored(WEBHOOK, {"webhooks": [STORED_HOOK]}, with_bundle("")), with_bundle(""), True),
    "other bundle": (stored(with_bundle("YQ==")), with_bundle("Yg=="), False),
    "version label": (stored(SCALER), merged(SCALER, VERSION), True),
    "version label that pods may get": (stored(GATEWAY), merged(GATEWAY, VERSION), False),
    "secret as text": (STORED_SECRET, SECRET, True),
    "key named like a default": (stored(SECRET), SECRET | {"data": {"type": "Opaque"}}, False),
    "service with defaults": (STORED_SERVICE, named("v1", "Service", spec={"ports": [{"port": 80}]}), True),
    "other secret": (STORED_SECRET, SECRET | {"stringData": {"key": "b"}}, False),
    "deployment with defaults": (STORED_WEB, with_spec(WEB, template={"spec": {"dnsPolicy": "ClusterFirst"}}), True),
    "other replicas": (STORED_WEB, with_spec(WEB, replicas=4), False),
    "other strategy": (STORED_WEB, with_spec(WEB, strategy={"rollingUpdate": {"maxSurge": 0}}), False),
    "other pod label": (STORED_WEB, with_spec(WEB, template={"metadata": {"labels": {"a": "b"}}}), False),
    "removed version": (stored(WEB), WEB | {"apiVersion": "apps/v1beta2"}, False),
    "claim template": (stored(DB, {"spec": {"volumeClaimTemplates": [STORED_CLAIM]}}), DB, True),
    "job": (stored(JOB), JOB, True),
    "hook": (stored(HELM_HOOK), HELM_HOOK, False),
    "cron job": (stored(CRON_JOB, {"spec": {"suspend": False}}), CRON_JOB, True),
    "node": (node("a"), node("a"), True),
    "larger node": (node("a"), node("a", cpu="8"), False),
}


@pytest.mark.parametrize(("live", "applied", "expected"), CASES.values(), ids=CASES)
def test_only_an_equal_object_is_left_out(live, applied, expected):
    assert left_out([live], applied) == [expected]


def test_item_that_a_manager_no_longer_lists_is_a_change():
    containers = [{"name": "main"}, {"name": "proxy"}]
    both = named("example.com/v1", "App", spec={"containers": containers})
    one = named("example.com/v1", "App", spec={"containers": containers[:1]})
    main, proxy = ({f'k:{{"name":"{name}"}}': {".": {}, "f:name": {}}} for name in ("main", "proxy"))
    assert left_out([stored(both, managed(helm={"f:containers": main}))], one) == [True]
    assert left_out([stored(both, managed(helm={"f:containers": main | proxy}))], one) == [False]
    assert left_out([stored(both, managed(helm={"f:containers": {}}))], one) == [False]


def test_snapshot_shows_a_change_to_a_dropped_field():
    web = merged(deepcopy(WEB), {"metadata": {"annotations": {"team": "shop"}}})
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "MODE", "value": "a"}]
    snapshot = {"kind": "List", "metadata": {"annotations": {SNAPSHOT_TIME: "2026-01-01T00:00:00Z"}}}
    snapshot["items"] = [redact(stored(web))]
    assert left_out([snapshot], web) == [True]
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "MODE", "value": "b"}]
    assert left_out([snapshot], web) == [False]


def test_manifest_that_reverts_an_earlier_one_is_applied():
    assert left_out([STORED_WEB], with_spec(WEB, replicas=9), with_spec(WEB, replicas=3)) == [False, False]


def test_manifests_in_a_dump_match_those_without_a_namespace():
    bare = named("keda.sh/v1alpha1", "ScaledObject", None, spec=SCALER["spec"])
    assert left_out([bare], bare, namespace="shop") == [True]
    assert left_out([bare], merged(bare, {"metadata": {"namespace": "shop"}})) == [False]


def test_object_stays_if_a_changed_workload_acts_through_it():
    rollout = named("argoproj.io/v1alpha1", "Rollout", spec={"workloadRef": {"kind": "Deployment", "name": "web"}})
    assert left_out([stored(rollout)], rollout, WEB) == [False, False]
    assert left_out([stored(rollout)], rollout, DB) == [True, False]
    assert left_out([stored(rollout)], rollout, WEB, DB) == [False, False, False]
    assert left_out([stored(rollout), stored(WEB)], rollout, WEB) == [True, True]
    policy = named("v1", "ConfigMap", data={"policy": "apiVersion: descheduler/v1alpha2\nkind: DeschedulerPolicy"})
    descheduler = manifest("Deployment", "evictor", {"containers": [{"name": "main", "image": "descheduler:2"}]})
    assert left_out([stored(policy)], policy, descheduler) == [False, False]
    assert left_out([stored(policy)], policy, WEB) == [True, False]


@pytest.mark.long
def test_new_image_is_safe_beside_an_unchanged_scaled_object():
    cluster = k8slab.ClusterWhatIf([node("a"), stored(SCALER), *running("Deployment", "web", ["a", "a"])])
    template = pod_spec()
    template["containers"][0]["image"] = "app:2"
    web = manifest("Deployment", "web", template, replicas=2)
    answer = cluster.apply([web, SCALER])
    assert (answer.verdict, len(answer.moved)) == ("safe", 2)
    assert "Found no change in 1 applied object: ScaledObject." in answer._answer_notes
    assert cluster.apply([web, with_spec(SCALER, maxReplicaCount=7)]).verdict == "not evaluated"


@pytest.mark.parametrize(
    ("field", "account"), [("serviceAccountName", "old"), ("serviceAccountName", "new"), ("serviceAccount", "old")]
)
def test_deprecated_alias_of_the_service_account_hides_no_change(field, account):
    live = stored(manifest("Deployment", "web", pod_spec(serviceAccountName="old", serviceAccount="old")))
    applied = manifest("Deployment", "web", pod_spec(**{field: account}))
    assert left_out([live], applied) == [account == "old"]

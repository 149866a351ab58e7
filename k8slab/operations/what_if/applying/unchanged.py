"""Find the manifests that equal an existing object. They change nothing, so their kind need not be modeled.

The comparison ignores the status, known defaults, and the bookkeeping of Helm, Argo CD, Flux and kubectl. A hook always
counts as a change, because it runs again. So does a certificate that a chart generates on each rendering.
"""

from base64 import b64encode
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, is_object
from k8slab.datasets.kubernetes.kinds.descheduler import as_descheduler_policy
from k8slab.datasets.kubernetes.kinds.kind_table import ADMISSION_KINDS
from k8slab.datasets.kubernetes.kinds.merging import merge_manifest
from k8slab.datasets.kubernetes.kinds.nested import list_items
from k8slab.datasets.kubernetes.kinds.reapplying import reapplied, without_bookkeeping
from k8slab.datasets.kubernetes.kinds.template_form import canonical
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pruning import redact, template_identity
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.ports.object_store import Body
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.checks.applied_objects import REMOVED_VERSIONS

_WORKLOAD_KINDS: Final = (*CONTROLLER_KINDS, "CronJob")
# By field name, the values that the API server fills in or leaves out.
_WORKLOAD_DEFAULTS: Final[Mapping[str, object]] = {
    "backoffLimit": 6,
    "concurrencyPolicy": "Allow",
    "failedJobsHistoryLimit": 1,
    "metadata": {},
    "minReadySeconds": 0,
    "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
    "podManagementPolicy": "OrderedReady",
    "progressDeadlineSeconds": 600,
    "revisionHistoryLimit": 10,
    "rollingUpdate": {},
    "strategy": {},
    "successfulJobsHistoryLimit": 3,
    "suspend": False,
    "type": "RollingUpdate",
    "updateStrategy": {},
}
_ADMISSION_DEFAULTS: Final[Mapping[str, object]] = {
    "failurePolicy": "Fail",
    "matchPolicy": "Equivalent",
    "namespaceSelector": {},
    "objectSelector": {},
    "port": 443,
    "reinvocationPolicy": "Never",
    "scope": "*",
    "timeoutSeconds": 10,
}
_DEFAULTS: Final[Mapping[str, Mapping[str, object]]] = {
    **dict.fromkeys(_WORKLOAD_KINDS, _WORKLOAD_DEFAULTS),
    "Deployment": {**_WORKLOAD_DEFAULTS, "maxSurge": "25%", "maxUnavailable": "25%"},
    "DaemonSet": {**_WORKLOAD_DEFAULTS, "maxSurge": 0, "maxUnavailable": 1},
    "StatefulSet": {**_WORKLOAD_DEFAULTS, "partition": 0, "maxUnavailable": 1},
    **dict.fromkeys(ADMISSION_KINDS, _ADMISSION_DEFAULTS),
    "ConfigMap": {"data": {}},
    "Secret": {"data": {}, "type": "Opaque"},
    "Service": {"protocol": "TCP", "sessionAffinity": "None", "type": "ClusterIP"},
}
# Each release of a chart changes these labels. An operator may copy them to pods, but not for these kinds.
_VERSION_LABELS: Final = ("app.kubernetes.io/version", "chart", "helm.sh/chart")
_KINDS_WITH_INERT_LABELS: Final = (*ADMISSION_KINDS, "ScaledObject")
_BUILT_IN_GROUPS: Final = ("", "apps", "batch", "admissionregistration.k8s.io")


def mark_unchanged(entries: Sequence[Manifest], dump: Dump) -> tuple[Manifest, ...]:
    """Return the manifests, of which those that equal their object in the dump are left out."""
    return leave_out(entries, {entry for entry in entries if _equals_dump(entry, dump)})


def leave_out(entries: Sequence[Manifest], equal: set[Manifest]) -> tuple[Manifest, ...]:
    """Leave out the manifests that equal their object, except those through which another manifest acts."""
    numbers = Counter(map(_identity, entries))
    changed = [entry for entry in entries if entry not in equal]
    unchanged = {entry for entry in equal if numbers[_identity(entry)] == 1 and not _is_needed(entry, changed)}
    return tuple(entry.unchanged() if entry in unchanged else entry for entry in entries)


def is_same(entry: Manifest, live: Body, result: Body) -> bool:
    """Return whether two versions of a manifest's object differ at most in status, defaults and bookkeeping."""
    kind = entry.kind if entry.group in _BUILT_IN_GROUPS else ""
    ignored = _VERSION_LABELS if entry.kind in _KINDS_WITH_INERT_LABELS else ()
    return _form(kind, live, ignored) == _form(kind, result, ignored)


def _identity(entry: Manifest) -> tuple[str, ...]:
    return entry.group, entry.kind, entry.namespace, entry.name


def _is_needed(entry: Manifest, changed: Sequence[Manifest]) -> bool:
    """Return whether an unchanged object is needed to evaluate a changed workload.

    This holds for a Rollout that refers to a changed Deployment, and for the policy of a changed descheduler.
    """
    if entry.kind == "Rollout":
        name = entry.obj.spec.inside("workloadRef").text("name")
        return any(other.kind == "Deployment" and other.name == name for other in changed)
    if as_descheduler_policy(entry.obj) is not None:
        containers = [item for other in changed for item in list_items(other.item.content, "containers")]
        return any(is_object(item) and "descheduler" in str(item.get("image")) for item in containers)
    return False


def _equals_dump(entry: Manifest, dump: Dump) -> bool:
    """Return whether applying a manifest would leave its object in the dump as it is."""
    live = dump.find(entry.item, entry.namespace)
    if live is None or entry.runs_again or entry.item.api_version in REMOVED_VERSIONS:
        return False
    if live.content.get("apiVersion") not in (None, entry.item.content.get("apiVersion")):
        return False  # A field can have another meaning in another version.
    manifest = entry.obj
    # An object that `get` does not return is of a kind that the dump keeps but does not model.
    if dump.get(entry.kind, live.full_name) is not live:
        return is_same(entry, live.content, reapplied(live, manifest) if live.is_live else manifest.content)
    # A Node's status has its resources, and a finished Pod is created again.
    if entry.kind == "Pod" or (manifest.is_live and manifest.status.content != live.status.content):
        return False
    result = merge_manifest(live, manifest, Report()) if live.is_live else manifest.content
    # A snapshot has redacted controllers, so redact the result too before comparing.
    if dump.snapshot_ns is not None and entry.kind in CONTROLLER_KINDS:
        result = redact({**result, "kind": entry.kind})
    return is_same(entry, live.content, result)


def _form(kind: str, content: Body, ignored_labels: Collection[str]) -> dict[str, Any]:
    """Return an object in a form that can be compared. `kind` is "" if its defaults are unknown."""
    obj = ApiObject(kind, content)
    body = {key: value for key, value in content.items() if key not in ("apiVersion", "kind", "metadata", "status")}
    if kind == "Secret":
        texts = obj.root.inside("stringData").content
        encoded = {key: b64encode(str(text).encode()).decode() for key, text in texts.items()}
        body |= {"data": {**obj.root.inside("data").content, **encoded}, "stringData": None}
    form: dict[str, Any] = _without_defaults(kind, body)
    labels = {key: value for key, value in obj.metadata.inside("labels").content.items() if key not in ignored_labels}
    form["metadata"] = [without_bookkeeping(labels), without_bookkeeping(obj.metadata.inside("annotations").content)]
    return form


def _without_defaults(kind: str, value: Any) -> Any:
    """Return a value of an object of this kind without the fields that are null or have their default."""
    if isinstance(value, list):
        return [_without_defaults(kind, item) for item in value]
    if not is_object(value):
        return value
    defaults = _DEFAULTS.get(kind, {})
    if kind == "Service" and "port" in value:
        defaults = {**defaults, "targetPort": value["port"]}
    fields = {}
    for key, child in value.items():
        if kind in _WORKLOAD_KINDS and key == "template" and is_object(child):
            form = [ApiObject("Pod", child).labels, template_identity(child)]
        elif kind == "StatefulSet" and key == "volumeClaimTemplates" and isinstance(child, list):
            form = [_claim_form(claim) for claim in child]
        elif key in ("data", "labels", "annotations", "matchLabels"):  # Their keys are not field names.
            form = child
        else:
            form = _without_defaults(kind, child)
        is_default = form is None or form == defaults.get(key)
        # For a kind whose defaults are known, an empty list equals an absent field.
        is_empty_list = bool(defaults) and form == []
        if not (is_default or is_empty_list):
            fields[key] = form
    return fields


def _claim_form(claim: Any) -> Any:
    return canonical({**claim, "kind": None, "status": None}) if is_object(claim) else claim

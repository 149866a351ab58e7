"""Merge a manifest into a live object, as client-side `kubectl apply` does.

The manifest's fields win. A field that only the live object has is removed if the last applied manifest had the
field. Otherwise the field is kept, because another client has set it.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, is_object
from k8slab.datasets.kubernetes.kinds.template_form import TEMPLATE_DIGESTS
from k8slab.datasets.kubernetes.report import Report

LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
# Replaces LAST_APPLIED in a pruned object. It has the field names without their values, which may be secret.
APPLIED_FIELDS: Final = "k8slab.io/applied-fields"
RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"

# The lists that are merged item by item, with the field that identifies an item. Others are replaced as a whole.
_MERGE_KEYS: Final = {
    **dict.fromkeys(
        ("containers", "initContainers", "env", "volumes", "imagePullSecrets", "resourceClaims", "schedulingGates"),
        "name",
    ),
    "webhooks": "name",
    "ports": "containerPort",
    "volumeMounts": "mountPath",
    "volumeDevices": "devicePath",
    "hostAliases": "ip",
    "topologySpreadConstraints": "topologyKey",
}
# Unions, which keep only the members that the manifest names (the patch strategy retainKeys).
_UNIONS: Final = ("strategy", "volumes", "resourceClaims")
# Kinds of which the control plane writes a large part.
_SHARED_KINDS: Final = ("Node", "Namespace", "PersistentVolume", "PersistentVolumeClaim", "ResourceClaim")
# The fields of a pod spec whose removal is reported if the last applied manifest is unknown.
_CONSTRAINTS: Final = (
    "nodeSelector", "affinity", "tolerations", "topologySpreadConstraints", "priorityClassName", "runtimeClassName",
)  # fmt: skip
# The metadata that marks an object as stored by an API server.
_IDENTITY: Final = ("uid", "resourceVersion", "creationTimestamp")


def merge_manifest(live: ApiObject, manifest: ApiObject, report: Report) -> Mapping[str, Any]:
    """Return the content of an object after a manifest is applied to it.

    Without a record of the last applied manifest, as with Helm, that manifest is assumed to have set every field
    except the replica count.
    """
    last = last_applied(live)
    if live.kind in _SHARED_KINDS:
        return {**merged(live.content, manifest.content, last), "status": live.status.content}
    if live.kind == "Pod" or not live.spec.content:
        return manifest.content
    spec = _replaced_spec(live, manifest, report) if last is None else _merged_spec(live, manifest, last, report)
    return {**manifest.content, "spec": spec}


def _merged_spec(live: ApiObject, manifest: ApiObject, last: Mapping[str, Any], report: Report) -> Mapping[str, Any]:
    """Return the three-way merge of the specs, given the last applied manifest."""
    spec: dict[str, Any] = merged(live.spec.content, manifest.spec.content, last.get("spec"))
    if manifest.spec.get("template") and live.spec.inside("template", "metadata", "annotations").content:
        # The digests of a pruned live template do not describe the new template.
        digests = manifest.spec.inside("template", "metadata", "annotations").get(TEMPLATE_DIGESTS)
        spec = merged(spec, {"template": {"metadata": {"annotations": {TEMPLATE_DIGESTS: digests}}}})
    if live.kind == "PodDisruptionBudget" and manifest.spec.get("selector") is not None:
        spec["selector"] = manifest.spec.get("selector")  # The patch strategy of this field is "replace".
    if live.spec.get("replicas") is not None and spec.get("replicas") is None and "template" in spec:
        spec["replicas"] = 1  # kubectl removes the field, and the API server fills in its default.
        report.add("reset-replicas", f"{manifest.title} (now {live.spec.get('replicas')})")
    return spec


def merged(live: Any, manifest: Any, last: Any = None, field: str = "") -> Any:
    """Return the three-way merge of a value. `field` is the name under which it is stored.

    >>> merged({"a": 1, "b": 2, "c": 3}, {"a": 4}, last={"a": 1, "b": 2})
    {'a': 4, 'c': 3}
    """
    if is_object(live) and is_object(manifest):
        return _merged_object(live, manifest, last if is_object(last) else {}, field)

    # A list with a merge key is merged item by item. For any other value, the manifest wins.
    old = _by_merge_key(live, field)
    new = _by_merge_key(manifest, field)
    if old is None or new is None:
        return manifest
    earlier = _by_merge_key(last, field) or {}
    # Keep the items that another client has added.
    kept = [item for key, item in old.items() if key not in new and key not in earlier]
    return [*(merged(old.get(key), item, earlier.get(key), field) for key, item in new.items()), *kept]


def _merged_object(
    live: Mapping[str, Any], manifest: Mapping[str, Any], last: Mapping[str, Any], field: str
) -> dict[str, Any]:
    # If a manifest switches a union to another member, only the manifest's keys remain.
    names_other_member = field in _UNIONS and bool(manifest.keys() - live.keys())
    # The API server refuses the strategy Recreate together with the limits of a rolling update.
    is_recreate = field == "strategy" and manifest.get("type") == "Recreate"
    keys = manifest if names_other_member or is_recreate else {**live, **manifest}
    values = {}
    for key in keys:
        if key in manifest:
            values[key] = merged(live.get(key), manifest[key], last.get(key), key)
        elif key not in last:
            values[key] = live[key]
    return {key: value for key, value in values.items() if value is not None}  # null removes a field.


def as_manifest(content: Mapping[str, Any]) -> dict[str, Any]:
    """Return an object without the fields that mark it as stored by an API server."""
    manifest = {key: value for key, value in content.items() if key != "status"}
    if isinstance(metadata := content.get("metadata"), Mapping):
        manifest["metadata"] = {key: value for key, value in metadata.items() if key not in _IDENTITY}
    return manifest


def field_names(value: Any, field: str = "") -> Any:
    """Return the parts that `merged` reads from a last applied manifest: the keys, with 0 in place of each value.

    An item of a merged list keeps the value that identifies the item.
    """
    if is_object(value):
        return {key: field_names(child, key) for key, child in value.items()}
    items = _by_merge_key(value, field)
    if items is None:
        return 0
    return [{**field_names(item), _MERGE_KEYS[field]: key} for key, item in items.items()]


def _by_merge_key(items: Any, field: str) -> dict[Any, Any] | None:
    """Index a list that is merged item by item. Return None for any other value, or if the keys are not unique."""
    if field not in _MERGE_KEYS or not isinstance(items, list):
        return None
    keys = [item.get(_MERGE_KEYS[field]) if is_object(item) else None for item in items]
    if not all(isinstance(key, str | int) for key in keys) or len(set(keys)) < len(keys):
        return None
    return dict(zip(keys, items, strict=True))


def last_applied(live: ApiObject) -> Mapping[str, Any] | None:
    """Return the manifest that `kubectl apply` has recorded in an object, or None."""
    annotations = live.metadata.inside("annotations")
    try:
        last = json.loads(annotations.text(LAST_APPLIED) or annotations.text(APPLIED_FIELDS))
    except ValueError, RecursionError:
        return None
    return last if isinstance(last, dict) else None


def _replaced_spec(live: ApiObject, manifest: ApiObject, report: Report) -> Mapping[str, Any]:
    """Return the manifest's spec, with the live fields that manifests usually leave to other clients."""
    if "template" not in live.spec.content and "replicas" not in live.spec.content:
        return manifest.spec.content
    kept = [key for key in ("replicas", "selector", "template") if manifest.spec.get(key) is None]
    spec = {**manifest.spec.content, **{key: live.spec.get(key) for key in kept if key in live.spec.content}}
    if "template" in kept:
        return spec
    old = live.spec.inside("template", "spec")
    new = manifest.spec.inside("template", "spec")
    for key in _CONSTRAINTS:
        if old.get(key) and key not in new.content:
            report.add("removed-field", f"{key} of {manifest.title}")
    # `kubectl rollout restart` sets this annotation. Without it, the template would count as changed.
    if restarted := live.spec.inside("template", "metadata", "annotations").get(RESTARTED_AT):
        annotations = {RESTARTED_AT: restarted, **manifest.spec.inside("template", "metadata", "annotations").content}
        spec["template"] = merged(spec["template"], {"metadata": {"annotations": annotations}})
    return spec

"""Apply a manifest to a live object of any kind, with the best available record of the previous manifest.

That record tells a field that the manifest no longer sets, and which is removed, from one that a controller has set.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, is_object
from k8slab.datasets.kubernetes.kinds.merging import RESTARTED_AT, last_applied, merged
from k8slab.domain.ports.object_store import Body

# The labels and annotations in which deployment tools and controllers keep their own records.
BOOKKEEPING_KEYS: Final = (
    "app.kubernetes.io/managed-by",
    "argocd.argoproj.io/tracking-id",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "helm.toolkit.fluxcd.io/name",
    "k8slab.io/applied-fields",
    "k8slab.io/required-keys",
    "kubectl.kubernetes.io/last-applied-configuration",
    "kubernetes.io/metadata.name",
    "kustomize.toolkit.fluxcd.io/name",
    "meta.helm.sh/",
    "scaledobject.keda.sh/name",
)
# The fields that manifests usually leave to an autoscaler and to kubectl.
_LEFT_TO_OTHERS: Final = ("replicas", RESTARTED_AT)
# A manifest that omits this field, or leaves it empty, relies on a controller to keep it filled in.
_INJECTED: Final = "caBundle"


def reapplied(live: ApiObject, manifest: ApiObject) -> dict[str, Any]:
    """Return the content of a live object after a manifest is applied to it, before the API server sets defaults.

    The record is the annotation of `kubectl apply`, or else the managed fields. Without either, the previous manifest
    is assumed to have set every field that is not usually left to others.
    """
    last = last_applied(live) or _managed_part(live, manifest) or _without(live.content, _is_left_to_others)
    # An injected field survives: it is in neither the previous manifest nor, if it is empty, the new one.
    last = _without(last, lambda key, value: key == _INJECTED)
    given = _without(_body(manifest.content), lambda key, value: key == _INJECTED and not value)

    # Merge the metadata separately. The records of tools are never removed, and finalizers and owners are only added.
    last_metadata = ApiObject(live.kind, last).metadata
    metadata = dict(live.metadata.content)
    for key in ("labels", "annotations"):
        removable = without_bookkeeping(last_metadata.inside(key).content)
        metadata[key] = merged(live.metadata.inside(key).content, manifest.metadata.inside(key).content, removable)
    for key in ("finalizers", "ownerReferences"):
        added = [item for item in manifest.metadata.get(key) or () if item not in (metadata.get(key) or ())]
        if added:
            metadata[key] = [*(metadata.get(key) or ()), *added]
    return {**merged(_body(live.content), given, last), "metadata": metadata}


def without_bookkeeping(entries: Mapping[str, Any]) -> dict[str, Any]:
    """Return labels or annotations without the records of deployment tools."""
    return {key: value for key, value in entries.items() if not str(key).startswith(BOOKKEEPING_KEYS)}


def _body(content: Body) -> dict[str, Any]:
    return {key: value for key, value in content.items() if key not in ("metadata", "status")}


def _is_left_to_others(key: str, value: Any) -> bool:
    return key in _LEFT_TO_OTHERS


def _without(value: Any, is_dropped: Callable[[str, Any], bool]) -> Any:
    """Return a value without some of its fields, at any depth."""
    if isinstance(value, list):
        return [_without(item, is_dropped) for item in value]
    if is_object(value):
        return {key: _without(child, is_dropped) for key, child in value.items() if not is_dropped(key, child)}
    return value


def _managed_part(live: ApiObject, manifest: ApiObject) -> Body | None:
    """Return the fields of the manager that has deployed an object: the one that owns most of the manifest's fields."""
    entries = [entry for entry in live.metadata.items("managedFields") if not entry.get("subresource")]
    parts = [_owned(live.content, entry.get("fieldsV1")) for entry in entries if entry.get("fieldsV1")]
    given = set(_paths(manifest.content))
    return max(parts, key=lambda part: len(given.intersection(_paths(part))), default=None)


def _owned(value: Any, fields: Body) -> Any:
    """Return the part of a value that a set of managed fields covers. An empty set covers all of it.

    In the format FieldsV1, the key "f:NAME" selects a field, and "k:JSON" the list items that have these values.
    """
    if not fields:
        return value
    if is_object(value):
        return {key: _owned(child, fields[f"f:{key}"]) for key, child in value.items() if f"f:{key}" in fields}
    if not isinstance(value, list):
        return value
    items = []
    for name, of_item in fields.items():
        if name.startswith("k:"):
            identity = json.loads(name.removeprefix("k:"))
            matching = [item for item in value if is_object(item) and identity.items() <= item.items()]
            items += [{**_owned(item, of_item), **identity} for item in matching]
    return items


def _paths(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """Yield the keys that lead to each scalar in a value. List positions are left out."""
    if isinstance(value, list):
        for item in value:
            yield from _paths(item, path)
    elif is_object(value):
        for key, child in value.items():
            yield from _paths(child, (*path, key))
    else:
        yield path

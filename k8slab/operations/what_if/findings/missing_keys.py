"""Find the pods that require a key which an applied Secret or ConfigMap, or a ConfigMap of the dump, lacks.

The kubelet starts no container of such a pod. A pod that already runs fails when it is next restarted or replaced.

The check covers environment variables, volume `items` and projected volumes that are not `optional`. If the existing
version of an applied object is unknown, the object has only the keys of its manifest.

A snapshot keeps the required keys only for controllers, and so does the reader of JSON files of 8 MiB or more. With
such a dump, a pod without a controller is not checked.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.key_references import REQUIRED_KEYS, KeyReference, required_keys, source_hash
from k8slab.datasets.kubernetes.kinds.merging import last_applied
from k8slab.datasets.kubernetes.kinds.reapplying import reapplied
from k8slab.domain.ports.object_store import Body
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.checks.applied_objects import is_tool_key
from k8slab.operations.what_if.checks.components import changed_metadata_keys
from k8slab.operations.what_if.findings.pod_templates import pod_spec_of, pod_templates
from k8slab.operations.what_if.findings.simulated_change import Harm, SimulatedChange
from k8slab.operations.what_if.reasons import Reason
from k8slab.units import joined

_KEY_FIELDS: Final = {"Secret": ("data", "stringData"), "ConfigMap": ("data", "binaryData")}
# The control plane fills in the keys of such a Secret.
_TOKEN_TYPE: Final = "kubernetes.io/service-account-token"
_UNNAMED: Final = "a key that the snapshot records only as a hash"


class _Source(NamedTuple):
    """A Secret or a ConfigMap. Its keys are hashed references, since a snapshot has only those.

    before         : the key of each reference that the existing object serves; None if that object is unknown
    after          : the same after the change
    is_placeholder : the manifest has no keys, and leaves those that a controller has written in place
    """

    title: str
    before: Mapping[str, str] | None
    after: Mapping[str, str]
    is_placeholder: bool

    def breaks(self, reference: str, *, is_new: bool) -> bool:
        """Return whether the change leaves a reference without its key. `is_new` says that the change adds it."""
        if reference in self.after:
            return False
        if is_new:
            return True
        # If the existing object is unknown, it is assumed to have served the reference, unless it stays in place.
        return not self.is_placeholder if self.before is None else reference in self.before


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each workload, and each pod without one, that requires a missing key."""
    # By namespace, and then by the hash of the kind and the name.
    sources: defaultdict[str, dict[str, _Source]] = defaultdict(dict)
    namespaces = {entry.namespace for entry in change.manifests}
    for obj in change.before.dump.config_maps():
        # Without keys, it may be pruned, or wait for a controller.
        if obj.namespace in namespaces and (keys := _served(obj, obj.content)):
            sources[obj.namespace][source_hash(obj.kind, obj.name)] = _Source(obj.title, keys, keys, False)
    for entry in change.manifests:
        if entry.kind in _KEY_FIELDS and not entry.group and entry.obj.content.get("type") != _TOKEN_TYPE:
            source = _source(entry, entry.existing(change.before.dump))
            # A label or an annotation may ask a controller to fill an empty object. Its keys are then unknown.
            is_empty = not (source.before or source.after)
            if is_empty and source.is_placeholder and any(map(is_tool_key, changed_metadata_keys(None, entry.obj))):
                continue
            sources[entry.namespace][source_hash(entry.kind, entry.name)] = source
    if not sources:
        return
    for name, pods, reader, old, manifest in pod_templates(change, sources):
        # The dump's version of an unchanged workload may be pruned.
        is_unchanged = manifest is not None and manifest.is_unchanged and manifest.kind == reader.kind
        references = _references(manifest.obj if manifest and is_unchanged else reader)
        if causes := _causes(references, {} if old is None else _references(old), sources[reader.namespace]):
            yield Harm(name, pods, Reason("; ".join(causes)))


def _source(entry: Manifest, live: ApiObject | None) -> _Source:
    title = f"{entry.kind} {entry.namespace}/{entry.name}"
    # An apply of `data: {}` keeps the existing keys, whereas `data: null` deletes them.
    is_placeholder = all(entry.obj.content.get(field, {}) == {} for field in _KEY_FIELDS[entry.kind])
    after = _served(entry, entry.obj.content)
    if live is None:
        return _Source(title, None, after, is_placeholder)
    before = _served(entry, live.content)
    if is_placeholder and last_applied(live) is None:
        after = before
    elif live.is_live:  # An apply keeps the keys that the previous manifest did not set.
        after |= _served(entry, reapplied(live, entry.obj))
    return _Source(title, before, after, is_placeholder)


def _served(entry: Manifest | ApiObject, content: Body) -> dict[str, str]:
    """Return the key of each hashed reference that a version of an object satisfies."""
    served: dict[str, str] = {}
    for field in _KEY_FIELDS[entry.kind]:
        keys = content.get(field)
        # The kubelet looks up environment variables only in the data of a ConfigMap.
        # `uses` has the values of `is_env` for which a key of this field counts.
        uses = (False,) if field == "binaryData" else (False, True)
        for key in map(str, keys if isinstance(keys, Mapping) else ()):
            served |= {KeyReference(entry.kind, entry.name, key, is_env).hashed: key for is_env in uses}
    return served


def _references(reader: ApiObject) -> dict[str, str]:
    """Return the key of each hashed reference of a controller or a pod. The key is "" if a snapshot has dropped it."""
    named = {reference.hashed: reference.key for reference in required_keys(pod_spec_of(reader).content)}
    return named or dict.fromkeys(reader.metadata.inside("annotations").text(REQUIRED_KEYS).split(), "")


def _causes(references: Mapping[str, str], earlier: Mapping[str, str], sources: Mapping[str, _Source]) -> list[str]:
    """Return a sentence for each source that lacks keys. `earlier` has the references from before the change."""
    # By the title of a source, the descriptions of its missing keys, as an ordered set.
    missing: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for reference, key in references.items():
        # A hashed reference begins with the hash of its source.
        source = sources.get(reference.partition(":")[0])
        if source is not None and source.breaks(reference, is_new=reference not in earlier):
            name = key or (source.before or {}).get(reference)
            # The key exists but does not serve the reference, so it is in binaryData and an environment variable needs
            # it.
            if name in source.after.values():
                name = f"{name} outside binaryData"
            missing[source.title][f"the key {name}" if name else _UNNAMED] = None
    return [f"{title} lacks {joined(keys)}" for title, keys in missing.items()]

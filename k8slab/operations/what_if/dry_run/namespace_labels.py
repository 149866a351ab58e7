"""Ask the API server which webhooks and policies read the labels that a change gives to a Namespace.

Without a dry run, a changed label or annotation is not evaluated if its key has a domain or the word "inject", except
for the keys of deployment tools. A dry run clears a label that nothing reads: no webhook, admission policy, network
policy, Gateway, policy of Kyverno or Gatekeeper, or pod affinity. It never clears the labels of Kubernetes, OpenShift,
service meshes and queue schedulers, which read them in their own code. Without the right to list those kinds, the
search is skipped.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.kind_table import ADMISSION_GROUP, ADMISSION_KINDS
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.checks.applied_objects import is_open_label

# By API version, the kinds that can select namespaces. None stands for all kinds. A server need not serve them.
_READERS: Final[Mapping[str, tuple[str, ...] | None]] = {
    f"{ADMISSION_GROUP}/v1": ADMISSION_KINDS,
    f"{ADMISSION_GROUP}/v1beta1": ADMISSION_KINDS,
    f"{ADMISSION_GROUP}/v1alpha1": ADMISSION_KINDS,
    "networking.k8s.io/v1": ("NetworkPolicy",),
    "policy.networking.k8s.io/v1alpha1": None,
    "cilium.io/v2": ("CiliumNetworkPolicy", "CiliumClusterwideNetworkPolicy"),
    "crd.projectcalico.org/v1": ("NetworkPolicy", "GlobalNetworkPolicy"),
    "gateway.networking.k8s.io/v1": ("Gateway",),
    "kyverno.io/v1": ("ClusterPolicy", "Policy"),
    "policies.kyverno.io/v1alpha1": None,
    "constraints.gatekeeper.sh/v1beta1": None,
    "mutations.gatekeeper.sh/v1": None,
}
# How CEL, Kyverno and Cilium refer to the labels of a namespace in a text.
_NAMESPACE_IN_TEXT: Final = ("namespaceObject", "namespaceLabels", "io.cilium.k8s.namespace.labels")


def judge_namespace_labels(api: DryRunApi, entries: Sequence[Manifest], dump: Dump) -> tuple[Manifest, ...]:
    """Return the manifests, with a remark on each Namespace that changes a label which something reads.

    If the server does not list all possible readers, nothing changes, and the rule without a dry run applies.
    """
    changed = {entry: _changed_labels(entry, dump) for entry in entries if entry.kind == "Namespace"}
    if not any(changed.values()):
        return tuple(entries)
    readers = _stored_readers(api)
    if readers is None:
        return tuple(entries)
    readers += [entry.obj for entry in entries if entry.kind != "Namespace" and not entry.is_left_out]
    return tuple(_judged(entry, changed[entry], readers, dump) if entry in changed else entry for entry in entries)


def _changed_labels(entry: Manifest, dump: Dump) -> list[str]:
    if entry.is_left_out:
        return []
    new = entry.obj.labels
    keys: set[str] = set()
    for old in (entry.stored, dump.get("Namespace", entry.name)):
        earlier = {} if old is None else old.labels
        keys |= {key for key in earlier | new if earlier.get(key) != new.get(key)}
    return sorted(filter(is_open_label, keys))


def _stored_readers(api: DryRunApi) -> list[ApiObject] | None:
    readers: list[ApiObject] = []
    for api_version, kinds in _READERS.items():
        reply = api.list_all(api_version, kinds)
        if reply.problem is not None:
            return None
        readers += [ApiObject(item["kind"], item) for item in reply.body["items"]]
    return readers


def _judged(entry: Manifest, keys: Sequence[str], readers: Sequence[ApiObject], dump: Dump) -> Manifest:
    selecting = [obj for kind in CONTROLLER_KINDS for obj in dump.of(kind)] + dump.kueue_objects("ClusterQueue")
    for key in keys:
        if "/" in key:
            found = [obj for obj in readers if _reads(obj, key)]
            found += [obj for obj in selecting if key in _selected_keys(obj.spec.content)]
        else:  # Such a label passes without a dry run, so only what can affect existing pods is reported.
            found = [obj for obj in readers if entry.is_stored and _reads(obj, key)]
        if found:
            reader = f"{found[0].kind} {found[0].metadata.get('name')}"
            entry = entry.remarked("unsimulated-change", f"changes the label {key}, which {reader} reads")
    return replace(entry, judged_labels=frozenset(keys))


def _reads(obj: ApiObject, key: str) -> bool:
    """Return whether an object selects namespaces by a label, or names the label in an expression."""
    rules = {name: value for name, value in obj.content.items() if name not in ("metadata", "status")}
    if key in _selected_keys(rules):
        return True
    if obj.kind in CONTROLLER_KINDS:  # Its pods may have the same label.
        return False
    text = json.dumps(rules, default=str)
    # A key without a domain can be any word, so it counts only where the labels of namespaces are read.
    return key in text and ("/" in key or any(name in text for name in _NAMESPACE_IN_TEXT))


def _selected_keys(value: Any, field: str = "") -> Iterator[str]:
    """Yield the keys of all namespace selectors in a value, which is stored under the name `field`."""
    if isinstance(value, list):
        for item in value:
            yield from _selected_keys(item, field)
    elif field == "namespaceSelector" and isinstance(value, Mapping):
        selector = ApiObject(field, value).root
        yield from selector.inside("matchLabels").content
        yield from (expression.text("key") for expression in selector.items("matchExpressions"))
    elif isinstance(value, Mapping):
        for name, child in value.items():
            yield from _selected_keys(child, name)

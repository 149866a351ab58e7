"""Decide whether a refusal counts, or is due to an object that the same change creates or updates."""

from collections.abc import Iterable
from enum import Enum
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.domain.ports.object_store import Body, ObjectKey
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi, Problem, Reply
from k8slab.operations.what_if.applying.manifest_files import Manifest

# Validates the objects of a namespace that does not exist yet.
_OTHER_NAMESPACE: Final = "default"
# The fields of a pod that name another object, which admission looks up.
_REFERENCES: Final = {
    "serviceAccountName": "ServiceAccount",
    "serviceAccount": "ServiceAccount",
    "priorityClassName": "PriorityClass",
    "runtimeClassName": "RuntimeClass",
}
# What admission takes from those objects.
DERIVED_FIELDS: Final = (*_REFERENCES, "priority", "preemptionPolicy", "overhead")
_CLUSTER_SCOPED: Final = ("Namespace", "PriorityClass", "RuntimeClass", "StorageClass", "ClusterRole")
# The kinds in a namespace from which a problem follows. The simulation applies their changed versions.
_RULE_KINDS: Final = {
    Problem.QUOTA_EXCEEDED: ("ResourceQuota",),
    Problem.QUOTA_NEEDS_FIELDS: ("ResourceQuota", "LimitRange"),
    Problem.LIMIT_RANGE: ("LimitRange",),
    Problem.POD_SECURITY: ("Namespace",),
}


class Decision(Enum):
    """What a reply means for the change. The values are notice codes.

    DEFERRED means that the server objects only to something that the change itself provides or alters. UNCHECKED means
    that the reply does not show whether the object is valid.
    """

    ACCEPTED = "server-validated"
    REFUSED = "refused-manifest"
    DEFERRED = "server-deferred"
    UNCHECKED = "server-unchecked"


class Dependencies:
    """The objects that a change creates or updates, which the server does not have in that form."""

    def __init__(self, changed: Iterable[Manifest]) -> None:
        self._changed = list(changed)

    def create(self, api: DryRunApi, api_version: str, key: ObjectKey, body: Body) -> tuple[Decision, Reply]:
        """Try to create an object. If it needs something that the change creates, try it without that."""
        obj = ApiObject(key.kind, body)
        absent = self.absent_references(obj, key.namespace) if (api_version, key.kind) == ("v1", "Pod") else []
        if absent:
            spec = {name: value for name, value in obj.spec.content.items() if name not in absent}
            body = {**body, "spec": spec}
        reply = api.create(api_version, key, body)
        if reply.problem is Problem.NOT_FOUND and self._creates("Namespace", key.namespace):
            return self._in_other_namespace(api, api_version, key, body)
        if absent and reply.problem is Problem.DENIED:  # A policy may require those fields.
            return Decision.UNCHECKED, _explained(reply, f"without its {absent[0]}, which the change creates")
        return self.decide(api_version, key, body, reply), reply

    def decide(self, api_version: str, key: ObjectKey, body: Body, reply: Reply) -> Decision:
        """Return what the reply to a dry run of an object means."""
        if reply.problem is None:
            return Decision.ACCEPTED
        if reply.problem in (Problem.NO_RIGHTS, Problem.UNAVAILABLE, Problem.EXISTS):
            return Decision.UNCHECKED
        if reply.problem is Problem.INVALID:  # A new schema may or may not allow the value.
            return Decision.UNCHECKED if self._defines(api_version, key.kind) else Decision.REFUSED
        is_explained = self._explains(reply.problem, api_version, key, ApiObject(key.kind, body))
        return Decision.DEFERRED if is_explained else Decision.REFUSED

    def absent_references(self, pod: ApiObject, namespace: str) -> list[str]:
        """Return the fields of a pod that name objects which the change creates, and those derived from them."""
        absent = [name for name, kind in _REFERENCES.items() if self._creates(kind, pod.spec.text(name), namespace)]
        if "priorityClassName" in absent:
            absent += ["priority", "preemptionPolicy"]
        if "runtimeClassName" in absent:
            absent.append("overhead")
        return absent

    def changes_admission(self, pod: ApiObject, namespace: str) -> str:
        """Return an object with which admission will treat a pod differently after the change, or ""."""
        found = [*self._find("Namespace", namespace), *self._find("LimitRange", None, namespace)]
        found += self._find("RuntimeClass", pod.spec.text("runtimeClassName"))
        return next((entry.title for entry in found if entry.is_stored), "")

    def _in_other_namespace(
        self, api: DryRunApi, api_version: str, key: ObjectKey, body: Body
    ) -> tuple[Decision, Reply]:
        """Validate an object in a namespace that exists. The quotas and limits of that one do not count."""
        reply = api.create(api_version, key._replace(namespace=_OTHER_NAMESPACE), body)
        if reply.problem in (Problem.INVALID, Problem.UNKNOWN_FIELD):
            return self.decide(api_version, key, body, reply), reply
        if reply.problem is Problem.DENIED:  # The policy may apply to every namespace.
            return Decision.UNCHECKED, _explained(reply, f"in namespace {_OTHER_NAMESPACE} instead of its new one")
        return Decision.DEFERRED, Reply(problem=Problem.NOT_FOUND, message=f"Namespace {key.namespace} is new")

    def _explains(self, problem: Problem, api_version: str, key: ObjectKey, obj: ApiObject) -> bool:
        """Return whether another object of the change accounts for a problem that the server reports."""
        if problem in _RULE_KINDS:
            name = key.namespace if problem is Problem.POD_SECURITY else None
            return any(self._find(kind, name, key.namespace) for kind in _RULE_KINDS[problem])
        if problem in (Problem.NO_KIND, Problem.UNKNOWN_FIELD):
            return self._defines(api_version, key.kind)
        if problem is Problem.NOT_FOUND:  # RBAC looks up the role of a binding.
            role = obj.root.inside("roleRef")
            return self._creates(role.text("kind"), role.text("name"), key.namespace)
        is_claim = key.kind == "PersistentVolumeClaim"  # Its class decides whether it can grow.
        return is_claim and bool(self._find("StorageClass", obj.spec.text("storageClassName")))

    def _defines(self, api_version: str, kind: str) -> bool:
        """Return whether the change has a CustomResourceDefinition that serves a kind in a version."""
        for entry in self._find("CustomResourceDefinition", None):
            spec = entry.obj.spec
            versions = [item.text("name") for item in spec.items("versions") if item.flag("served")]
            is_of_kind = (spec.text("group"), spec.inside("names").text("kind")) == (api_group(api_version), kind)
            if is_of_kind and api_version.rpartition("/")[2] in versions:
                return True
        return False

    def _creates(self, kind: str, name: str, namespace: str | None = None) -> bool:
        return any(not entry.is_stored for entry in self._find(kind, name, namespace))

    def _find(self, kind: str, name: str | None, namespace: str | None = None) -> list[Manifest]:
        """Return the changed objects of a kind. None stands for any name or namespace."""
        if kind in _CLUSTER_SCOPED:
            namespace = None
        of_kind = [entry for entry in self._changed if entry.kind == kind]
        return [entry for entry in of_kind if name in (None, entry.name) and namespace in (None, entry.namespace)]


def _explained(reply: Reply, circumstance: str) -> Reply:
    return reply._replace(message=f"{circumstance}: {reply.message}")

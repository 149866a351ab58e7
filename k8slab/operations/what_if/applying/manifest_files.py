"""The manifests of a change, which are read once and then filtered, validated and applied."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.sources import Item, Source, name_of, read_source, split_sources
from k8slab.errors import InputError
from k8slab.simulation.adoption.server_admission import ServerAdmission
from k8slab.units import joined

HOOKS: Final = ("helm.sh/hook", "argocd.argoproj.io/hook")
NEXT_RUN: Final = "-next"


class Remark(NamedTuple):
    """An entry for the report of the changed dump."""

    code: str
    detail: str


@dataclass(frozen=True, eq=False)
class Manifest:
    """One applied object.

    item          : the object as it was read, or as a dry run has returned it
    origin        : where the object comes from, for messages
    file          : the number of its file
    namespace     : its own, or else the default one of the change. Its kind may have no namespaces
    is_left_out   : it changes nothing, or the API server refuses it
    remarks       : what to report about it when it is applied
    is_unchanged  : it is left out because it changes nothing
    stored        : the object that a dry run has found on the API server
    written       : the manifest, if a dry run has replaced `item` with the object that the server returns
    judged_labels : the labels of a Namespace whose readers a dry run has looked for
    """

    item: Item
    origin: str
    file: int
    namespace: str
    is_left_out: bool = False
    remarks: tuple[Remark, ...] = ()
    is_unchanged: bool = False
    stored: ApiObject | None = None
    written: ApiObject | None = None
    judged_labels: frozenset[str] = frozenset()

    @cached_property
    def obj(self) -> ApiObject:
        """The object as it is given."""
        return ApiObject(self.item.kind, self.item.content, origin=self.origin)

    @property
    def as_written(self) -> ApiObject:
        """The object without the defaults that a dry run adds."""
        return self.written or self.obj

    @property
    def is_stored(self) -> bool:
        """Whether a dry run has found the object on the API server."""
        return self.stored is not None

    @property
    def kind(self) -> str:
        return self.item.kind

    @property
    def group(self) -> str:
        return api_group(self.item.api_version)

    @property
    def name(self) -> str:
        """The name, or else the prefix of a generated one, or ""."""
        return str(self.obj.metadata.get("name") or self.obj.metadata.get("generateName") or "")

    @property
    def title(self) -> str:
        """The kind and the name, with the namespace if the manifest states one."""
        namespace = self.obj.metadata.get("namespace")
        return f"{self.kind} {namespace}/{self.name}" if namespace else f"{self.kind} {self.name}".strip()

    @property
    def runs_again(self) -> bool:
        """Whether it is a hook with pods, which Helm or Argo CD creates anew on each release."""
        is_built_in = (self.kind, self.group) in (("Job", "batch"), ("Job", ""), ("Pod", ""))
        return is_built_in and any(map(self.obj.metadata.inside("annotations").get, HOOKS))

    def existing(self, dump: Dump) -> ApiObject | None:
        """Return the object that it is applied to: from the API server after a dry run, or else from the dump."""
        return self.stored or dump.find(self.item, self.namespace)

    def remarked(self, code: str, reason: str = "", *, is_left_out: bool = False) -> Manifest:
        """Return the manifest with a further remark about it."""
        remark = Remark(code, f"{self.title} ({reason})" if reason else self.title)
        return replace(self, remarks=(*self.remarks, remark), is_left_out=self.is_left_out or is_left_out)

    def unchanged(self) -> Manifest:
        """Return the manifest as one that changes nothing."""
        remarks = (*self.remarks, Remark("unchanged-object", self.kind))
        return replace(self, remarks=remarks, is_left_out=True, is_unchanged=True)


class PodResult(NamedTuple):
    """What the API server does to a pod of a controller. `admission` is None if the dry run does not show it."""

    admission: ServerAdmission | None
    remarks: tuple[Remark, ...] = ()


@dataclass(frozen=True)
class Manifests:
    """All applied objects.

    dump      : a copy of the unchanged cluster, whose report also has the notices about the files
    namespace : for the manifests without one
    pods      : by the title of a controller, the result of a dry run of its pod
    """

    dump: Dump
    namespace: str
    entries: tuple[Manifest, ...]
    pods: Mapping[str, PodResult] = field(default_factory=dict)

    @property
    def not_refused(self) -> list[Manifest]:
        """The entries that are applied or change nothing."""
        return [entry for entry in self.entries if entry.is_unchanged or not entry.is_left_out]


def read_manifests(cluster: Dump, source: Source, namespace: str | None) -> Manifests:
    """Read manifests. By default, their namespace is that of the existing workloads of their names, or "default"."""
    dump = cluster.copy()
    parts = split_sources(source)
    files = [(origin, list(items)) for part in parts for origin, items in read_source(part, dump.report, API_VERSIONS)]
    entries = [Manifest(item, origin, number, "") for number, (origin, items) in enumerate(files) for item in items]
    if not entries:
        raise InputError(f"{joined([name_of(part) for part in parts])}: no Kubernetes object to apply")
    namespace = namespace or _likely_namespace(dump, [entry.obj for entry in entries])
    entries = [replace(entry, namespace=str(entry.obj.metadata.get("namespace") or namespace)) for entry in entries]
    return Manifests(dump, namespace, tuple(entries))


def _likely_namespace(dump: Dump, objects: list[ApiObject]) -> str:
    """Return the namespace that the manifests without one are meant for. kubectl takes it from its context."""
    found = _namespaces_of_workloads(dump, [obj for obj in objects if not obj.metadata.get("namespace")])
    if not found or "default" in found:
        return "default"
    if len(found) > 1:
        raise InputError(
            f"the manifests have no namespace, and workloads of their names exist in {joined(sorted(found))}. "
            "Choose a namespace with --namespace"
        )
    (namespace,) = found
    dump.report.add("assumed-namespace", namespace)
    return namespace


def _namespaces_of_workloads(dump: Dump, manifests: list[ApiObject]) -> set[str]:
    """Return the namespaces in which the dump has the workloads that manifests define or scale."""
    if not manifests:
        return set()
    defined = {(obj.kind, str(obj.metadata.get("name"))) for obj in manifests}
    targets = [obj.spec.inside("scaleTargetRef") for obj in manifests if obj.kind == "HorizontalPodAutoscaler"]
    named = defined | {(target.text("kind"), target.text("name")) for target in targets}
    existing = [obj for kind in (*CONTROLLER_KINDS, "HorizontalPodAutoscaler") for obj in dump.of(kind)]
    found = {obj.namespace for obj in existing if (obj.kind, obj.name) in named}
    for obj in (*existing, *dump.of("Pod")):  # The dump may have only the pods or the ReplicaSets of a workload.
        if owner := owner_of(obj):
            # A ReplicaSet is named after its Deployment, followed by a hash.
            deployment = ("Deployment", owner.name.rpartition("-")[0]) if owner.kind == "ReplicaSet" else None
            if (owner.kind, owner.name) in defined or deployment in defined:
                found.add(obj.namespace)
    return found

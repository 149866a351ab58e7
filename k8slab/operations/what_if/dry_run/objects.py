"""Compare the applied objects with those on the API server, and send the changed ones as dry runs."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import WORKLOAD_KIND
from k8slab.datasets.kubernetes.kinds.descheduler import POLICY_KIND
from k8slab.datasets.kubernetes.kinds.merging import as_manifest
from k8slab.datasets.kubernetes.kinds.nested import metadata_keys
from k8slab.datasets.kubernetes.kinds.reapplying import reapplied
from k8slab.datasets.kubernetes.kinds.template_form import TEMPLATE_DIGESTS
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.sources import SNAPSHOT_FORMAT
from k8slab.datasets.kubernetes.templates import same_template, template_pod
from k8slab.domain.ports.object_store import Body, ObjectKey
from k8slab.errors import InputError
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi, Problem, Reply
from k8slab.operations.what_if.applying.manifest_files import Manifest, Remark
from k8slab.operations.what_if.applying.unchanged import is_same, leave_out
from k8slab.operations.what_if.dry_run.dependencies import Decision, Dependencies

# The kinds, as (kind, API group), that configure k8slab or a component and that no API server has.
_SETTINGS: Final = (
    (SNAPSHOT_FORMAT, ""),
    (WORKLOAD_KIND, ""),
    (WORKLOAD_KIND, "k8slab.io"),
    (POLICY_KIND, "descheduler"),
    ("Configuration", "config.kueue.x-k8s.io"),
)


class _Trial(NamedTuple):
    """A manifest, the server's reply with its stored object, and the reply to the update, if one was tried."""

    entry: Manifest
    stored: Reply
    update: Reply | None = None

    @property
    def changes_nothing(self) -> bool:
        if self.update is None or self.update.problem is not None:
            return False
        return is_same(self.entry, self.stored.body, self.update.body)


def validate_objects(
    api: DryRunApi, entries: Sequence[Manifest], dump: Dump, advance: Callable[[], None]
) -> tuple[tuple[Manifest, ...], Dependencies]:
    """Return the manifests as the server would store them, and the `Dependencies` of the changed ones.

    A manifest is left out if it changes nothing or is refused. `advance` is called twice for each.
    """
    trials = []
    for entry in entries:
        trials.append(_try_update(api, entry))
        advance()
    marked = leave_out([trial.entry for trial in trials], {trial.entry for trial in trials if trial.changes_nothing})
    dependencies = Dependencies(entry for entry in marked if not entry.is_left_out)
    results = []
    for trial, entry in zip(trials, marked, strict=True):
        if not entry.is_left_out and (entry.kind, entry.group) not in _SETTINGS:
            entry = _validated(api, trial, dependencies)
        results.append(_compared_with_dump(entry, trial, dump))
        advance()
    return tuple(results), dependencies


def _key(entry: Manifest) -> ObjectKey:
    return ObjectKey(entry.kind, entry.namespace, entry.name)


def _api_version(entry: Manifest) -> str:
    return entry.item.api_version or API_VERSIONS.get(entry.kind, "v1")


def _body(entry: Manifest) -> dict[str, Any]:
    """Return what is sent for a manifest. A hook gets another name, since its last run may still exist."""
    body = {**as_manifest(entry.item.content), "apiVersion": _api_version(entry), "kind": entry.kind}
    metadata = {key: value for key, value in (body.get("metadata") or {}).items() if key != "managedFields"}
    if entry.runs_again and metadata.get("name"):
        metadata["generateName"] = metadata.pop("name")
    return {**body, "metadata": metadata}


def _try_update(api: DryRunApi, entry: Manifest) -> _Trial:
    """Fetch the stored object of a manifest, and if the manifest changes it, send the update as a dry run."""
    if TEMPLATE_DIGESTS in metadata_keys(entry.item.content):
        raise InputError(
            f"{entry.origin}: {entry.title} lacks fields, because it is from a snapshot or a JSON file of 8 MiB or "
            "more. A dry run needs the whole manifest; give it as YAML"
        )
    if entry.runs_again or not entry.obj.metadata.get("name") or (entry.kind, entry.group) in _SETTINGS:
        return _Trial(entry, Reply(problem=Problem.NOT_FOUND))
    stored = api.get(_api_version(entry), _key(entry))
    if stored.problem is not None:
        return _Trial(entry, stored)
    entry = replace(entry, stored=ApiObject(entry.kind, stored.body))
    result = reapplied(ApiObject(entry.kind, stored.body), ApiObject(entry.kind, _body(entry), origin=entry.origin))
    if is_same(entry, stored.body, result):  # kubectl sends no empty patch either.
        return _Trial(entry, stored, update=stored)
    without_status = {key: value for key, value in stored.body.items() if key != "status"}
    return _Trial(entry, stored, api.update(_api_version(entry), _key(entry), without_status, result))


def _validated(api: DryRunApi, trial: _Trial, dependencies: Dependencies) -> Manifest:
    """Return a changed manifest with a remark on its dry run, and if accepted, with the server's object."""
    entry = trial.entry
    request = (_api_version(entry), _key(entry), _body(entry))
    if trial.stored.problem is Problem.NOT_FOUND:
        decision, reply = dependencies.create(api, *request)
    else:
        reply = trial.update or trial.stored
        decision = dependencies.decide(*request, reply)
    if decision is not Decision.ACCEPTED:
        return entry.remarked(decision.value, reply.message, is_left_out=decision is Decision.REFUSED)
    if entry.kind == "Pod" and not entry.is_stored:
        reason = dependencies.changes_admission(entry.obj, entry.namespace)
        if reason or dependencies.absent_references(entry.obj, entry.namespace):
            return entry.remarked(Decision.DEFERRED.value, reason or "it names an object that the change creates")
    item = entry.item._replace(content=_as_returned(entry, trial.stored.body, reply.body))
    return replace(entry, item=item, written=entry.obj, remarks=(Remark(decision.value, entry.kind),))


def _as_returned(entry: Manifest, stored: Body, returned: Body) -> dict[str, Any]:
    """Return the manifest with the defaults and the changes of admission, but with its own identity and status."""
    given = entry.obj.metadata
    earlier = ApiObject(entry.kind, stored).metadata.inside("annotations").content
    metadata = ApiObject(entry.kind, returned).metadata
    # A snapshot lacks most annotations, so those that merely stay would look new.
    annotations = {
        key: value
        for key, value in metadata.inside("annotations").content.items()
        if key in given.inside("annotations").content or earlier.get(key) != value
    }
    content = as_manifest(returned)
    content["metadata"] = {**given.content, "labels": metadata.get("labels"), "annotations": annotations}
    if entry.obj.status.content:
        content["status"] = entry.obj.status.content
    return content


def _compared_with_dump(entry: Manifest, trial: _Trial, dump: Dump) -> Manifest:
    """Remark on a workload whose template on the server is not that in the dump, from which a rollout is simulated."""
    if entry.kind not in CONTROLLER_KINDS or not entry.is_stored:
        return entry
    in_dump = dump.find(entry.item, entry.namespace)
    on_server = ApiObject(entry.kind, trial.stored.body)
    if in_dump is None or same_template(template_pod(in_dump), template_pod(on_server)):
        return entry
    return entry.remarked("stale-dump" if trial.changes_nothing else "stale-template")

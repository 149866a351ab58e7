"""Apply manifests to a dump and restart its workloads, as kubectl does."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import WORKLOAD_KINDS, kueue_integration, resumed
from k8slab.datasets.kubernetes.kinds.merging import RESTARTED_AT, as_manifest, merged
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kubernetes.sources import Item
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.errors import InputError, UnknownName
from k8slab.operations.kueue.applied_jobs import source_title
from k8slab.operations.kueue.gating import report_gated_manifests
from k8slab.operations.what_if.applying import argo
from k8slab.operations.what_if.applying.manifest_files import HOOKS, NEXT_RUN, Manifest, Manifests, PodResult
from k8slab.operations.what_if.applying.scalers import (
    changes_only_thresholds,
    check_scaled_objects,
    enforce_autoscalers,
)
from k8slab.operations.what_if.checks.applied_objects import check_manifest, check_update
from k8slab.operations.what_if.checks.components import check_components, check_reloads
from k8slab.operations.what_if.checks.object_counts import check_object_counts
from k8slab.operations.what_if.checks.resized_claims import check_resized_claims
from k8slab.operations.what_if.checks.workloads import check_new_pods, refusal
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL

_RESTARTABLE: Final = ("Deployment", "StatefulSet", "DaemonSet")
# The prefixes of kubectl's KIND/NAME form.
_KIND_NAMES: Final = {
    name: kind
    for kind, short in zip(_RESTARTABLE, ("deploy", "sts", "ds"), strict=True)
    for name in (short, kind.lower(), f"{kind.lower()}s", f"{kind.lower()}.apps", f"{kind.lower()}s.apps")
}


class _File(NamedTuple):
    origin: str
    items: list[Item]


def apply_manifests(dump: Dump, manifests: Manifests, schedulers: Collection[str], *, node_pools: bool = False) -> None:
    """Apply manifests, and record in the dump's report what cannot be evaluated.

    schedulers : the scheduler names that the policy serves
    node_pools : whether Karpenter is simulated, so that a NodePool is evaluated
    """
    namespace = manifests.namespace
    for entry in manifests.entries:
        for remark in entry.remarks:
            dump.report.add(remark.code, remark.detail)
    given_files = _as_files(_to_merge(manifests, dump))
    as_given = [item for file in given_files for item in file.items]
    files = [
        _File(file.origin, [_prepared(item, file.origin, namespace, dump) for item in file.items])
        for file in given_files
    ]
    # The ReplicaSets of a running Argo Rollout get a Deployment first, so that the manifest updates it.
    rollouts = {obj: argo.convert_running(dump, obj) for obj in _objects(files) if obj.kind == "Rollout"}
    before = dump.copy()
    _add_files(dump, files, rollouts)

    # Check the objects that the merge has changed.
    edited = dump.edited_since(before)
    kinds = {obj.kind for obj in edited}
    applied = [obj for kind in API_VERSIONS if kind in kinds for obj in dump.of(kind) if obj in edited]
    judged_labels = {f"{entry.kind} {entry.name}": entry.judged_labels for entry in manifests.entries}
    for obj in applied:
        if node_pools and obj.kind == "NodePool":
            _link_node_pool(obj, before, dump)
        else:
            check_update(obj, before, dump.report, judged_labels.get(obj.title, ()))
        check_components(obj, before, dump)
    check_reloads(_objects(files), before, dump)
    check_resized_claims(before, dump)
    maybe_new = [entry.item for entry in manifests.entries if not (entry.is_left_out or entry.is_stored)]
    check_object_counts(maybe_new, namespace, before, dump)
    check_new_pods(_accepted_pods(applied, before, dump), before, dump, schedulers)
    enforce_autoscalers(dump, before, [*applied, *check_scaled_objects(before, dump)])
    report_gated_manifests(as_given, namespace, dump)
    _record_dry_runs(manifests.pods, before, dump)


def _to_merge(manifests: Manifests, dump: Dump) -> list[Manifest]:
    """Return the manifests that edit the dump. New thresholds of KEDA do not, since the load is unknown."""
    return [entry for entry in manifests.entries if not (entry.is_left_out or changes_only_thresholds(entry, dump))]


def _record_dry_runs(pods: Mapping[str, PodResult], before: Dump, dump: Dump) -> None:
    """Give the changed controllers what the API server has done to their pods."""
    if not pods:
        return
    for controller in (obj for kind in CONTROLLER_KINDS for obj in dump.of(kind) if obj.title in pods):
        if controller is before.get(controller.kind, controller.full_name):
            continue
        result = pods[controller.title]
        for remark in result.remarks:
            dump.report.add(remark.code, remark.detail)
        if result.admission is not None:
            dump.put(result.admission.recorded_in(controller))


def _link_node_pool(pool: ApiObject, before: Dump, dump: Dump) -> None:
    """Give an applied NodePool its earlier version, from which drift follows, or report that the dump lacks it."""
    old = before.get(pool.kind, pool.full_name)
    if old is not None:
        dump.put(replace(pool, previous=old))  # A dump that was written by hand has no uids.
    elif any(node.labels.get(POOL_LABEL) == pool.name for node in before.of("Node")):
        dump.report.add("unsimulated-change", f"{pool.title} (the dump lacks its present version, so drift is unknown)")


def _as_files(entries: Iterable[Manifest]) -> list[_File]:
    files: dict[int, _File] = {}
    for entry in entries:
        files.setdefault(entry.file, _File(entry.origin, [])).items.append(entry.item)
    return list(files.values())


def _objects(files: list[_File]) -> list[ApiObject]:
    return [ApiObject(item.kind, item.content, origin=file.origin) for file in files for item in file.items]


def _add_files(dump: Dump, files: list[_File], rollouts: Mapping[ApiObject, str]) -> None:
    """Merge manifests into the dump. `rollouts` has the Deployment of each Argo Rollout that already runs."""
    deployments = [obj for obj in _objects(files) if obj.kind == "Deployment"] + dump.of("Deployment")
    for file in files:
        dump.add_items(file.origin, [argo.with_referenced_template(item, deployments) for item in file.items])
    for rollout, name in rollouts.items():
        if (deployment := dump.get("Deployment", name)) is not None:
            dump.patch(deployment, argo.deployment_fields(rollout, deployment))


def _accepted_pods(applied: list[ApiObject], before: Dump, dump: Dump) -> list[ApiObject]:
    """Undo the manifests that the API server refuses. Return the new pods and the template pods of the others."""
    pods = []
    refused = set()
    minor = minor_version(before)
    autoscalers = before.of("HorizontalPodAutoscaler")
    for obj in applied:
        old = before.get(obj.kind, obj.full_name)
        if obj.kind in _RESTARTABLE and obj.previous is None and old is not None:
            obj = replace(obj, previous=old)  # A dump that was written by hand has no uids.
            dump.put(obj)
        if reason := refusal(obj, minor, autoscalers):
            dump.report.add("refused-manifest", f"{obj.title} ({reason})")
            dump.restore(obj, before)
            refused.add(source_title(obj))
        elif obj.kind in CONTROLLER_KINDS:
            pods.append(template_pod(obj))
        elif obj.kind == "Pod" and (obj.previous is None or is_finished(obj.previous)):
            pods.append(obj)
    # Kueue admits a job as a whole, so its other pods must not be evaluated as if they were all.
    for obj in applied:
        if QUEUE_LABEL in obj.labels and source_title(obj) in refused and dump.get(obj.kind, obj.full_name) is obj:
            dump.restore(obj, before)
    return pods


def restart(dump: Dump, name: str, namespace: str | None) -> None:
    """Change an annotation of a workload's template, as `kubectl rollout restart` does."""
    workload = find_controller(dump, name, namespace, _RESTARTABLE)
    if workload.spec.flag("paused"):
        raise InputError(f"{workload.title} is paused, so kubectl cannot restart it. Apply it with paused: false")
    workload = replace(workload, previous=workload.previous or workload)  # Even one without a uid has run before.
    dump.patch(workload, {"template": {"metadata": {"annotations": {RESTARTED_AT: "now"}}}})


def find_controller(dump: Dump, name: str, namespace: str | None, kinds: Sequence[str]) -> ApiObject:
    """Return the controller [KIND/][NAMESPACE/]NAME. Raises InputError unless exactly one of `kinds` matches."""
    candidates = [obj for kind in kinds for obj in dump.of(kind)]
    expected = f"{', '.join(kinds[:-1])} or {kinds[-1]}"
    if not candidates:
        raise InputError(f"the dump has no {expected}. Include them in the dump, or apply a manifest of the workload.")
    prefix, _, rest = name.partition("/")
    matches = [obj for obj in candidates if _is_named(obj, name, namespace)]
    if not matches:  # A namespace takes precedence over a kind of the same name.
        kind = _KIND_NAMES.get(prefix.lower())
        matches = [obj for obj in candidates if obj.kind == kind and _is_named(obj, rest, namespace)]
    if not matches:
        raise UnknownName("workload", name, [obj.full_name for obj in candidates], f"Expected a {expected}.")
    if len(matches) > 1:
        names = [obj.full_name for obj in matches]
        if len(set(names)) < len(names):
            names = [f"{obj.kind.lower()}/{obj.full_name}" for obj in matches]
        raise InputError(f"several workloads are named {name!r}; use one of {', '.join(names)}")
    return matches[0]


def _is_named(obj: ApiObject, name: str, namespace: str | None) -> bool:
    return name == obj.full_name or (name == obj.name and namespace in (None, obj.namespace))


def _prepared(item: Item, origin: str, namespace: str, dump: Dump) -> Item:
    """Return an object as a manifest with a namespace. A CronJob becomes the Job of one run."""
    obj = ApiObject(item.kind, item.content, origin=origin)
    namespace = obj.metadata.get("namespace") or namespace
    # The edited output of `kubectl get` is a manifest too, so a workload loses its status. For other kinds, such as
    # Node, the status describes the object and is kept.
    is_new_pod = item.kind == "Pod" and not dump.get("Pod", f"{namespace}/{obj.metadata.get('name')}")
    is_workload = item.kind in CONTROLLER_KINDS or item.kind not in API_VERSIONS or is_new_pod
    content = as_manifest(item.content) if is_workload else dict(item.content)
    content["metadata"] = {**(content.get("metadata") or {}), "namespace": namespace}
    check_manifest(item, replace(obj, content=content), dump.report)
    is_batch = item.api_version.partition("/")[0] in ("", "batch")
    if kueue_integration(obj):  # Kueue decides when it starts.
        content = resumed(content, WORKLOAD_KINDS[f"{item.kind}.{item.api_version.partition('/')[0]}"])
    is_cron_job = is_batch and item.kind == "CronJob"
    is_hook = is_batch and item.kind == "Job" and any(map(obj.metadata.inside("annotations").get, HOOKS))
    if (is_cron_job or is_hook) and dump.get("Job", f"{namespace}/{obj.metadata.get('name')}"):
        content["metadata"]["name"] = obj.name + NEXT_RUN  # It runs again, as a new Job.
    return _one_run(obj, content["metadata"], dump) if is_cron_job else item._replace(content=content)


def _one_run(cron_job: ApiObject, metadata: Mapping[str, Any], dump: Dump) -> Item:
    """Return the Job that a CronJob creates. That of a suspended CronJob is suspended."""
    template = cron_job.spec.inside("jobTemplate")
    is_suspended = cron_job.spec.flag("suspend")
    if not is_suspended:
        dump.report.add("cron-job", cron_job.name)
    job = {
        "metadata": {**metadata, "labels": template.inside("metadata").get("labels")},
        "spec": merged(template.inside("spec").content, {"suspend": is_suspended}),
    }
    return Item("Job", API_VERSIONS["Job"], job)

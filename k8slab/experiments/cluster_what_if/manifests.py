"""Apply manifests to a dump and restart its workloads, as kubectl does."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import RESTARTED_AT, as_manifest, merged
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.sources import Item, Source, name_of, read_source, split_sources
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.cluster_what_if import argo
from k8slab.experiments.cluster_what_if.checks.applied_objects import check_manifest, check_update
from k8slab.experiments.cluster_what_if.checks.workloads import check_new_pods, refusal
from k8slab.units import joined

_INT32: Final = 2**31 - 1
_HOOKS: Final = ("helm.sh/hook", "argocd.argoproj.io/hook")
_RESTARTABLE: Final = ("Deployment", "StatefulSet", "DaemonSet")
# The prefixes of kubectl's KIND/NAME form.
_KIND_NAMES: Final = {
    name: kind
    for kind, short in zip(_RESTARTABLE, ("deploy", "sts", "ds"), strict=True)
    for name in (short, kind.lower(), f"{kind.lower()}s", f"{kind.lower()}.apps", f"{kind.lower()}s.apps")
}


def apply_manifests(dump: Dump, source: Source, namespace: str | None, schedulers: Collection[str]) -> None:
    """Apply manifests, and record in the dump's report what cannot be evaluated.

    namespace : for manifests without one; by default, that of the existing workloads of their names, or "default"
    schedulers : the scheduler names that the policy serves
    """
    parts = split_sources(source)
    files = [(name, list(items)) for part in parts for name, items in read_source(part, dump.report, API_VERSIONS)]
    objects = [ApiObject(item.kind, item.content, origin=origin) for origin, items in files for item in items]
    if not objects:
        raise InputError(f"{joined([name_of(part) for part in parts])}: no Kubernetes object to apply")
    namespace = namespace or _likely_namespace(dump, objects)
    files = [(origin, [_prepared(item, origin, namespace, dump) for item in items]) for origin, items in files]
    objects = [ApiObject(item.kind, item.content, origin=origin) for origin, items in files for item in items]
    rollouts = {obj: argo.convert_running(dump, obj) for obj in objects if obj.kind == "Rollout"}
    referenced = [obj for obj in (*objects, *dump.of("Deployment")) if obj.kind == "Deployment"]
    before = dump.copy()
    for origin, items in files:
        dump.add_items(origin, [argo.with_referenced_template(item, referenced) for item in items])
    for rollout, name in rollouts.items():
        if (deployment := dump.get("Deployment", name)) is not None:
            dump.patch(deployment, argo.deployment_fields(rollout, deployment))
    applied = [obj for kind in API_VERSIONS for obj in dump.of(kind) if obj is not before.get(kind, obj.full_name)]
    pods = []
    for obj in applied:
        check_update(obj, before, dump.report)
        if obj.kind in _RESTARTABLE and obj.previous is None and (old := before.get(obj.kind, obj.full_name)):
            dump.put(obj := replace(obj, previous=old))  # A dump that was written by hand has no uids.
        if reason := refusal(obj):
            dump.report.add("refused-manifest", f"{obj.title} ({reason})")
            dump.restore(obj, before)
        elif obj.kind in CONTROLLER_KINDS or (obj.kind == "Pod" and obj.previous is None):
            pods.append(obj if obj.kind == "Pod" else template_pod(obj))
    check_new_pods(pods, before, dump, schedulers)
    _enforce_autoscaler_bounds(dump, {obj.title for obj in applied})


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
    matches = [obj for obj in candidates if _is_named(obj, name, namespace)] or [
        obj for obj in candidates if obj.kind == _KIND_NAMES.get(prefix.lower()) and _is_named(obj, rest, namespace)
    ]
    if not matches:
        raise UnknownName("workload", name, [obj.full_name for obj in candidates], f"Expected a {expected}.")
    if len(matches) > 1:
        names = [obj.full_name for obj in matches]
        names = names if len(set(names)) == len(names) else [f"{obj.kind.lower()}/{obj.full_name}" for obj in matches]
        raise InputError(f"several workloads are named {name!r}; use one of {', '.join(names)}")
    return matches[0]


def _is_named(obj: ApiObject, name: str, namespace: str | None) -> bool:
    return name == obj.full_name or (name == obj.name and namespace in (None, obj.namespace))


def _likely_namespace(dump: Dump, objects: list[ApiObject]) -> str:
    """Return the namespace that the manifests without one are meant for. kubectl takes it from its context."""
    unset = [obj for obj in objects if not obj.metadata.get("namespace")]
    names = {(obj.kind, str(obj.metadata.get("name"))) for obj in unset}
    existing = [obj for kind in (*CONTROLLER_KINDS, "HorizontalPodAutoscaler") for obj in dump.of(kind)]
    found = {obj.namespace for obj in existing if (obj.kind, obj.name) in names}
    for obj in (*existing, *dump.of("Pod")):  # The dump may have only the pods or the ReplicaSets of a workload.
        if owner := owner_of(obj):
            deployment = ("Deployment", owner.name.rpartition("-")[0]) if owner.kind == "ReplicaSet" else None
            if (owner.kind, owner.name) in names or deployment in names:
                found.add(obj.namespace)
    targets = [obj.spec.inside("scaleTargetRef") for obj in unset if obj.kind == "HorizontalPodAutoscaler"]
    scaled = {(target.text("kind"), target.text("name")) for target in targets} - names
    found |= {obj.namespace for obj in existing if (obj.kind, obj.name) in scaled}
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


def _prepared(item: Item, origin: str, namespace: str, dump: Dump) -> Item:
    """Return an object as a manifest with a namespace. A CronJob becomes the Job of one run."""
    obj = ApiObject(item.kind, item.content, origin=origin)
    namespace = obj.metadata.get("namespace") or namespace
    # The edited output of `kubectl get` is a manifest too. For other kinds, the status describes the object.
    is_workload = item.kind in CONTROLLER_KINDS or item.kind not in API_VERSIONS
    content = as_manifest(item.content) if is_workload else dict(item.content)
    content["metadata"] = {**(content.get("metadata") or {}), "namespace": namespace}
    check_manifest(item, replace(obj, content=content), dump.report)
    is_batch = item.api_version.partition("/")[0] in ("", "batch")
    if QUEUE_LABEL in obj.labels and item.kind == "JobSet" and item.api_version.startswith("jobset.x-k8s.io/"):
        content["spec"] = {**obj.spec.content, "suspend": False}  # Kueue decides.
    elif QUEUE_LABEL in obj.labels and not (is_batch and item.kind in ("Job", "CronJob")):
        dump.report.add("unmodeled-field", f"the label {QUEUE_LABEL} in {item.kind} {obj.metadata.get('name') or ''}")
    is_cron_job = is_batch and item.kind == "CronJob"
    is_hook = is_batch and item.kind == "Job" and any(map(obj.metadata.inside("annotations").get, _HOOKS))
    if (is_cron_job or is_hook) and dump.get("Job", f"{namespace}/{obj.metadata.get('name')}"):
        content["metadata"]["name"] = f"{obj.name}-next"  # It runs again, as a new Job.
    if not is_cron_job:
        return item._replace(content=content)
    spec = obj.spec.inside("jobTemplate", "spec").content
    dump.report.add("cron-job", obj.name, not obj.spec.flag("suspend"))
    metadata = {**content["metadata"], "labels": obj.spec.inside("jobTemplate", "metadata").get("labels")}
    job = {"metadata": metadata, "spec": merged(spec, {"suspend": obj.spec.flag("suspend")})}
    return Item("Job", API_VERSIONS["Job"], job)


def _expansion_of(dump: Dump, kind: str, full_name: str) -> ApiObject | None:
    """Return the Deployment that stands for all pods of a custom object."""
    found = dump.get("Deployment", f"{full_name}.{kind.lower()}") or dump.get("Deployment", full_name)
    is_expansion = found and found.metadata.inside("annotations").text(EXPANDED_FROM).startswith(f"{kind}/")
    return found if is_expansion else None


def _enforce_autoscaler_bounds(dump: Dump, applied: Collection[str]) -> None:
    """Bring the target of each applied HorizontalPodAutoscaler within its bounds, which hold whatever the load."""
    for autoscaler in dump.of("HorizontalPodAutoscaler"):
        reference = autoscaler.spec.inside("scaleTargetRef")
        kind, name = reference.text("kind"), f"{autoscaler.namespace}/{reference.text('name')}"
        target = dump.get(kind, name) or _expansion_of(dump, kind, name)
        if target is None:
            dump.report.add("no-target", f"{autoscaler.full_name} ({kind} {name})", autoscaler.title in applied)
        elif autoscaler.title in applied or target.title in applied:
            replicas = target.spec.integer("replicas", 0, _INT32, 1)
            minimum = autoscaler.spec.integer("minReplicas", 0, _INT32, 1)
            bounded = min(max(replicas, minimum), autoscaler.spec.integer("maxReplicas", 1, _INT32, _INT32))
            if replicas and bounded != replicas:  # An autoscaler leaves a target with 0 replicas alone.
                dump.patch(target, {"replicas": bounded})
                dump.report.add("autoscaled", f"{target.title} ({replicas:,} to {bounded:,})")

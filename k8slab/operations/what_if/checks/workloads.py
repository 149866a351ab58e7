"""Find the applied manifests that the API server refuses, or whose pods need something that the dump lacks."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.claims.checks import report_missing_objects
from k8slab.datasets.kubernetes.claims.objects import claim_objects
from k8slab.datasets.kubernetes.claims.pods import pod_claims
from k8slab.datasets.kubernetes.columns import node_table
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, node_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.selection import report_unmodeled
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kubernetes.templates import template_pod, with_metadata
from k8slab.datasets.kubernetes.tiny_amounts import report_tiny_limits, report_tiny_requests
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.cluster.pod_spec import Selector
from k8slab.domain.cluster.selectors import selects
from k8slab.operations.what_if.checks.containers import missing_volume
from k8slab.operations.what_if.checks.job_templates import is_allowed_update
from k8slab.operations.what_if.checks.pod_security import unsafe_sysctls
from k8slab.operations.what_if.checks.resources import invalid_resources
from k8slab.simulation.adoption.horizontal import metric_entries
from k8slab.simulation.adoption.hpa_versions import as_version_2
from k8slab.units import joined

# The fields of a spec that the API server does not allow to change, besides the selector, with their defaults.
_IMMUTABLE: Final = {
    "StatefulSet": {"serviceName": "", "podManagementPolicy": "OrderedReady"},
    "Job": {"completionMode": "NonIndexed"},
}
# From this minor version on, the feature gate HPAScaleToZero is on by default.
_SCALE_TO_ZERO_SINCE: Final = 37


class _Reference(NamedTuple):
    """A field by which a pod names something of the cluster, and the names that always exist."""

    field: str
    kind: str
    built_in: Collection[str]


def check_new_pods(pods: list[ApiObject], before: Dump, after: Dump, schedulers: Collection[str]) -> None:
    """Report what rules out an evaluation of applied pods and templates. `schedulers` are those of the policy."""
    report = after.report
    for reference in (
        _Reference("priorityClassName", "PriorityClass", SYSTEM_CLASSES),
        _Reference("runtimeClassName", "RuntimeClass", ()),
        _Reference("schedulerName", "scheduler", (DEFAULT_SCHEDULER, *schedulers)),
    ):
        _check_reference(reference, pods, before, after)
    _check_sysctls(pods, before, report)
    admission = Admission(after)
    minor = minor_version(before) if pods else 0
    for pod in pods:
        if conflict := admission.preset_conflict(pod):
            report.add("preset-field", f"{(pod.controller or pod).title} ({conflict})")
        report_tiny_limits(pod, report)
        report_tiny_requests(pod, report)
        if pod.controller is None and (reason := invalid_resources(pod.spec, minor) or missing_volume(pod.spec)):
            report.add("refused-manifest", f"{pod.title} ({reason})")
        if pod.controller is None and node_of(pod):  # The kubelet may reject it.
            report.add("unmodeled-field", f"spec.nodeName in {pod.title}")
        if after.of("Namespace") and not after.get("Namespace", pod.namespace):
            report.add("new-namespace", pod.namespace)
    report_unmodeled([pod for pod in pods if pod.controller is not None], node_table([]), report)
    # The claims of a StatefulSet's pod have its ordinal in their names.
    if claiming := [with_metadata(pod, {}, name=f"{pod.name}-0") for pod in pods if pod_claims(pod)]:
        report_missing_objects(claiming, claim_objects(after), report)


def _check_sysctls(pods: list[ApiObject], before: Dump, report: Report) -> None:
    """Report the unsafe sysctls that no running pod shows to be allowed. A kubelet rejects a pod that has one."""
    for pod in pods:
        names = unsafe_sysctls(pod.spec.inside("securityContext"))
        if not names:
            continue
        for other in before.of("Pod"):
            if other.status.text("phase") == "Running":
                names -= unsafe_sysctls(other.spec.inside("securityContext"))
        for name in sorted(names):
            report.add("unsimulated-change", f"{pod.title} (the kubelet may forbid the unsafe sysctl {name})")


def _check_reference(reference: _Reference, pods: list[ApiObject], before: Dump, after: Dump) -> None:
    """Report each pod that names an object, or a scheduler, which neither the dump nor a running pod shows to exist."""
    in_use = None
    for pod in pods:
        name = pod.spec.text(reference.field)
        if not name or name in reference.built_in or after.get(reference.kind, name):
            continue
        if in_use is None:  # A name that a running pod uses exists, even if the dump lacks its object.
            in_use = {other.spec.text(reference.field) for other in before.of("Pod") if node_of(other)}
        # Only a workload's own pods show the overhead and the node selector of a RuntimeClass.
        is_new = (pod.controller or pod).previous is None
        if name not in in_use or (reference.kind == "RuntimeClass" and is_new):
            after.report.add("absent-reference", f"{pod.title} ({reference.kind} {name})")


def _is_ray_group(obj: ApiObject) -> bool:
    """Return whether a Deployment stands for pods that KubeRay creates directly, with any restart policy."""
    return obj.kind == "Deployment" and _source_kind(obj) in ("RayCluster", "RayService", "RayJob")


def _source_kind(obj: ApiObject) -> str:
    """Return the custom kind for which a controller stands, or ""."""
    return obj.metadata.inside("annotations").text(EXPANDED_FROM).partition("/")[0]


def _missing_volume(obj: ApiObject) -> str:
    if _source_kind(obj) not in ("", "Rollout"):  # Its operator may add volumes.
        return ""
    claims = [claim.inside("metadata").text("name") for claim in obj.spec.items("volumeClaimTemplates")]
    return missing_volume(obj.spec.inside("template", "spec"), claims)


def refusal(obj: ApiObject, minor: int = 0, autoscalers: Iterable[ApiObject] = ()) -> str:
    """Return why the API server would not store an applied controller or autoscaler, or "".

    minor       : its minor version, or 0 if that is unknown. Only what every recent version refuses then counts
    autoscalers : the HorizontalPodAutoscalers that it has stored
    """
    if obj.kind == "HorizontalPodAutoscaler":
        return _invalid_minimum(as_version_2(obj), minor, autoscalers)
    if obj.kind not in CONTROLLER_KINDS or obj.kind == "ReplicationController":
        return ""
    if not obj.spec.inside("template", "spec").items("containers"):
        return "its template has no containers"
    if obj.kind != "Job" and not selects(_selector(obj), template_pod(obj).labels):
        return "its selector does not match the labels of its template"
    restart_policy = obj.spec.inside("template", "spec").text("restartPolicy")
    is_policy_allowed = restart_policy != "Always" if obj.kind == "Job" else restart_policy == "Always"
    if restart_policy and not is_policy_allowed and not _is_ray_group(obj):
        return f"a {obj.kind} cannot have the restartPolicy {restart_policy}"
    if reason := invalid_resources(obj.spec.inside("template", "spec"), minor) or _missing_volume(obj):
        return reason
    changed = [] if obj.previous is None else list(_changed_immutable_fields(obj.previous, obj, minor))
    return f"{joined(changed)} cannot be changed" if changed else ""


def _invalid_minimum(hpa: ApiObject, minor: int, stored: Iterable[ApiObject]) -> str:
    """Return why an autoscaler cannot have the minimum 0, or ""."""
    if hpa.spec.get("minReplicas") != 0:
        return ""
    if not any(entry.text("type") in ("Object", "External") for entry in metric_entries(hpa)):
        return "minReplicas 0 needs an Object or External metric"
    # A stored autoscaler with that minimum shows that the feature gate is on.
    is_in_use = any(other.spec.get("minReplicas") == 0 for other in stored)
    if 0 < minor < _SCALE_TO_ZERO_SINCE and not is_in_use:
        return f"minReplicas 0 needs Kubernetes 1.{_SCALE_TO_ZERO_SINCE} or the feature gate HPAScaleToZero"
    return ""


def _selector(obj: ApiObject) -> Selector:
    return parse_selector(obj.spec.get("selector"), obj.spec.where("selector")) or ()


def _changed_immutable_fields(old: ApiObject, new: ApiObject, minor: int) -> Iterator[str]:
    for key, default in _IMMUTABLE.get(new.kind, {}).items():
        if (old.spec.get(key) or default) != (new.spec.get(key) or default):
            yield f"spec.{key}"
    if _selector(old) and set(_selector(old)) != set(_selector(new)):
        yield "spec.selector"
    if new.kind == "StatefulSet" and _claim_sizes(old) != _claim_sizes(new):
        yield "spec.volumeClaimTemplates"
    is_fixed_job = new.kind == "Job" and new.spec.text("completionMode") != "Indexed"  # An indexed Job is elastic.
    if is_fixed_job and new.spec.get("completions") not in (None, old.spec.get("completions") or 1):
        yield "spec.completions"
    if new.kind == "Job" and not is_allowed_update(old, new, minor):
        yield "spec.template"


def _claim_sizes(stateful_set: ApiObject) -> list[object]:
    return [
        (claim.inside("metadata").text("name"), claim.inside("spec", "resources").quantities("requests"))
        for claim in stateful_set.spec.items("volumeClaimTemplates")
    ]

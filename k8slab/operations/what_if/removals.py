"""Check the replacements of the pods on removable nodes. cluster-autoscaler assumes that they equal those pods."""

from collections.abc import Collection
from typing import Final

import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.template_form import canonical
from k8slab.datasets.kubernetes.requests import (
    all_containers,
    effective_requests,
    pod_request,
)
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.admission.resource_lists import exceeded
from k8slab.domain.notices import Notice
from k8slab.operations.kueue.gating import report_gated_pods
from k8slab.operations.what_if.checks import verdict
from k8slab.operations.what_if.checks.affected_pods import AffectedPodChecks
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.units import amount, parse_quantity

# With a quota for one of these, each container of a new pod must state it.
_COMPUTE_QUOTAS: Final = ("cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory")


def unevaluated_moves(
    moves: pd.DataFrame, dump: Dump, adoption: Adoption, schedulers: Collection[str]
) -> tuple[Notice, ...]:
    """Return what could hold back, reject or enlarge the replacements of the pods in `RemovalAnswer.moves`."""
    workloads = {pod.full_name: item for item in adoption.workloads for pod in item.pods}
    checks = AffectedPodChecks(dump, adoption, schedulers)
    quotas = dump.of("ResourceQuota")
    minor = minor_version(dump)
    moved = []
    differences = {}
    for name in moves["pod"]:
        item = workloads.get(name)
        workload = "" if item is None else item.part.name
        moved.append((name, workload))
        checks.check(workload, name)
        pod = dump.get("Pod", name)
        if item is None or pod is None:
            continue
        if difference := _difference(pod, item, minor) or _quota_refusal(pod, quotas):
            differences[item.controller.title] = difference
    report_gated_pods(moved, dump, checks.report)
    for title, difference in differences.items():
        checks.report.add("other-replacement", f"{title} ({difference})")
    return tuple(verdict.unevaluated(checks.report.notices()))


def _difference(pod: ApiObject, item: AdoptedWorkload, minor: int) -> str:
    """Return why the replacement of a pod may not run where the pod itself fits, or ""."""
    if item.part.rejection:
        return item.part.rejection
    template = template_pod(item.controller).spec
    if not set(template.pairs("nodeSelector") or ()) <= set(pod.spec.pairs("nodeSelector") or ()):
        return "its template has another nodeSelector"
    affinity = canonical(template.inside("affinity", "nodeAffinity").content)
    if affinity and affinity != canonical(pod.spec.inside("affinity", "nodeAffinity").content):
        return "its template has another node affinity"
    held = pod_request(pod, bound=True, minor=minor)
    wanted = {resource: amount(resource, parse_quantity(value)) for resource, value in item.part.requests.items()}
    larger = [resource for resource in wanted if wanted[resource] > held.get(resource, 0)]
    if not larger:
        return ""
    return f"more {larger[0]}, from {item.resized or 'its template'}"


def _quota_refusal(pod: ApiObject, quotas: list[ApiObject]) -> str:
    """Return why a quota that was added or lowered after a pod started may reject its replacement, or ""."""
    for quota in quotas:
        if quota.namespace != pod.namespace:
            continue
        hard = quota.spec.quantities("hard")
        for resource in exceeded(quota.status.quantities("used"), hard):
            if resource in ("cpu", "memory", "pods", "count/pods") or resource.startswith(("requests.", "limits.")):
                return f"ResourceQuota {quota.name} is exceeded for {resource}"
        for resource in _COMPUTE_QUOTAS:
            if resource in hard and not _is_stated(pod, resource):
                return f"ResourceQuota {quota.name} requires {resource}"
    return ""


def _is_stated(pod: ApiObject, quota_resource: str) -> bool:
    """Return whether a pod, or each of its containers, has the request or the limit that a quota counts."""
    part, _, resource = quota_resource.rpartition(".")

    def has_amount(holder: Fields) -> bool:
        resources = holder.inside("resources")
        return resource in (resources.quantities("limits") if part == "limits" else effective_requests(resources))

    return has_amount(pod.spec) or all(map(has_amount, all_containers(pod.spec)))

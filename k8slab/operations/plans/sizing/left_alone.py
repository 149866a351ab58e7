"""Decide which requests stay as they are: a plan changes only what was measured, and what its patches reach.

A patch does not reach the workloads of operators, Jobs, injected containers, workloads with an active
VerticalPodAutoscaler, or pods that differ from their template. Samples must cover 20 % of the queried period or of the
file's time span, and each pod of a StatefulSet needs that much on its own. A request also stays if a smaller one would
hold an HPA at its maximum: for 5 % of the time with CPU, or at any time with memory.
"""

from collections.abc import Collection, Sequence
from fnmatch import fnmatchcase
from typing import Final

import numpy as np

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.replicas import is_not_ready
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.errors import UnknownName
from k8slab.operations.plans.sizing.history import measured_share
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series
from k8slab.operations.plans.sizing.patches import container_requests, resources_by_container
from k8slab.operations.plans.sizing.windows import total_usage
from k8slab.operations.what_if.change import Names, as_names
from k8slab.simulation.adoption.horizontal import metric_entries
from k8slab.simulation.adoption.hpa_versions import SOURCES
from k8slab.simulation.adoption.revisions import ROLLING_KINDS
from k8slab.simulation.adoption.workloads import AdoptedWorkload

# In a week, this share is more than a day, and less than office hours.
_LEAST_SHARE: Final = 0.2
# An HPA may touch its maximum in a short peak of CPU.
_LASTING_PERCENTILE: Final = 95


def excluded(exclude: Names, workloads: Collection[str]) -> set[str]:
    """Return the workloads that the argument `exclude` names. Raises UnknownName for an entry that names none."""
    found = set()
    for entry in (entry.strip() for text in as_names(exclude, "exclude") for entry in text.split(",")):
        matching = {name for name in workloads if fnmatchcase(name, entry if "/" in entry else f"*/{entry}")}
        if not matching:
            raise UnknownName("workload", entry, workloads, "In exclude.")
        found |= matching
    return found


def why_unreachable(workload: AdoptedWorkload, container: str, resource: str) -> str:
    """Return why a patch does not give all pods of a workload a new request, or ""."""
    controller = workload.controller
    has_owner = any(owner.flag("controller") for owner in controller.metadata.items("ownerReferences"))
    if has_owner or controller.metadata.inside("annotations").text(EXPANDED_FROM):
        return "owned by a controller"
    strategy = controller.spec.inside("updateStrategy")
    is_held = controller.spec.flag("paused") or strategy.inside("rollingUpdate").get("partition")
    if controller.kind not in (*ROLLING_KINDS, "ReplicaSet") or strategy.text("type") == "OnDelete" or is_held:
        return "no automatic rollout"
    template = resources_by_container(template_pod(controller))
    if container not in template:
        return "injected container"
    if resource in workload.pods[0].spec.inside("resources").quantities("requests"):
        return "pod-level request"
    # A webhook, a resize or an unfinished rollout makes the difference, so the result of a patch is unknown.
    running = container_requests(workload.pods[0])
    for name in template.keys() & running.keys():
        if not effective_requests(template[name]).items() <= running[name].items():
            return "pods differ from the template"
    return ""


def why_unknown(workload: AdoptedWorkload, container: str, resource: str, measured: Measurements) -> str:
    """Return why the usage does not show what a container needs, or ""."""
    for pod in workload.pods:
        for status in (*pod.status.items("containerStatuses"), *pod.status.items("initContainerStatuses")):
            reasons = [status.inside(key, "terminated").text("reason") for key in ("state", "lastState")]
            if resource == MEMORY and status.text("name") == container and "OOMKilled" in reasons:
                return "OOM-killed"
    pods = [pod for pod in workload.pods if not pod.metadata.get("deletionTimestamp")]
    # Such a pod does not do its work, and the rollout would wait for its replacement in vain.
    if unready := next(filter(is_not_ready, pods), None):
        return f"{unready.name} is not ready"
    series = measured.by_workload.get(workload.part.name, [])
    series = [item for item in series if item.resource == resource]
    own = [item for item in series if item.container == container]
    own = own or [item for item in series if item.container == WHOLE_POD]
    if own and measured_share(own, measured) < _LEAST_SHARE:
        return "short history"
    controller = workload.controller
    if own and controller.kind == "StatefulSet":  # Its members have different roles, so none stands for another.
        for pod in pods:
            names = (pod.name, pod.full_name, controller.name, controller.full_name)
            samples = [item for item in own if item.pod in names]
            if not samples or measured_share(samples, measured) < _LEAST_SHARE:
                return f"too few samples of {pod.name}"
    return ""


def holds_at_maximum(hpa: ApiObject, resized_pod: ApiObject, resource: str, series: Sequence[Series]) -> bool:
    """Return whether an HPA of version 2 stays at maxReplicas under the usage of its workload."""
    most = hpa.spec.get("maxReplicas")
    for entry in metric_entries(hpa):
        metric = entry.inside(SOURCES[entry.text("type")])
        percent = metric.inside("target").get("averageUtilization")
        read = [item for item in series if item.resource == resource == metric.text("name")]
        if container := metric.text("container"):
            read = [item for item in read if item.container in (container, WHOLE_POD)]
        if not (percent and read) or most == (hpa.spec.get("minReplicas") or 1):
            continue
        names = {item.container for item in read}
        requests = [own for name, own in container_requests(resized_pod).items() if names & {name, WHOLE_POD}]
        target = float(sum(own.get(resource, 0) for own in requests)) * percent / 100
        total, per_pod = total_usage(read)
        if resource == CPU and np.percentile(total, _LASTING_PERCENTILE) > target * (most - 1):
            return True
        # More replicas do not lower the memory of each, so any excess drives the HPA to its maximum.
        if resource == MEMORY and per_pod.max() > target:
            return True
    return False

"""What a plan must say about its new requests besides their values."""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.requests import effective_requests, pod_total
from k8slab.domain.cluster.plausible_amounts import IMPLAUSIBLE_SHARE
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.operations.plans.sizing.measurements import Measurements
from k8slab.operations.plans.sizing.patches import container_requests, resources_by_container
from k8slab.operations.plans.sizing.rule import RESOURCES
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.units import counted

# One sleeping container can use less, but not all containers of a cluster.
_LEAST_PEAK_BYTES: Final = 2**20


def notice_about(code: str, text: str, noun: str, names: Sequence[str]) -> list[Notice]:
    """Return a notice that counts the names and gives the first, or none without names."""
    if not names:
        return []
    return [Notice(code, f"{text.format(counted(len(names), noun))}, such as {names[0]}.", len(names))]


def side_effects(workloads: Mapping[str, AdoptedWorkload], resized: Mapping[str, ApiObject]) -> list[Notice]:
    """Return what else changes for the workloads, given a resized pod of each."""
    old = {name: workloads[name].pods[0] for name in resized}
    lowered = [name for name, pod in resized.items() if _lowers_limits(old[name], pod)]
    burstable = [name for name, pod in resized.items() if _is_guaranteed(old[name]) and not _is_guaranteed(pod)]
    return [
        *notice_about("lower-limits", "The patches also lower the limits of {}", "workload", lowered),
        *notice_about("qos-class", "Pods stop being Guaranteed in {}", "workload", burstable),
    ]


def _lowers_limits(pod: ApiObject, resized_pod: ApiObject) -> bool:
    before = resources_by_container(pod)
    for name, resources in resources_by_container(resized_pod).items():
        old_limits = before[name].quantities("limits")
        if any(limit < old_limits.get(key, 0) for key, limit in resources.quantities("limits").items()):
            return True
    return False


def _is_guaranteed(pod: ApiObject) -> bool:
    for resources in resources_by_container(pod).values():
        requests = effective_requests(resources)
        limits = resources.quantities("limits")
        if not all(limits.get(key) and limits[key] == requests.get(key) for key in RESOURCES):
            return False
    return True


def partly_measured(measured: Measurements, workloads: Mapping[str, AdoptedWorkload]) -> list[Notice]:
    """Return a notice about the workloads that have more running pods than pods with samples."""
    names = []
    for name, series in measured.by_workload.items():
        # A name in the source has several series, and may stand for several pods.
        pods_by_name = {item.pod: item.pods for item in series}
        sampled_pods = sum(pods_by_name.values())
        if sampled_pods < sum(bool(pod.spec.text("nodeName")) for pod in workloads[name].pods):
            names.append(name)
    return notice_about("partial-usage", "The usage covers only some pods of {}", "workload", names)


def single_sample(measured: Measurements) -> list[Notice]:
    """Return a notice if no container was measured twice."""
    distinct = {(item.pod, item.container, item.resource) for item in measured.series}
    is_assumed = any(notice.code == "assumed-usage" for notice in measured.notices)
    if is_assumed or sum(len(item.values) for item in measured.series) > len(distinct):
        return []
    return [Notice("single-sample", "The usage is a single sample, which shows no peak.")]


def implausible_memory(measured: Measurements) -> list[Notice]:
    """Return a notice if the samples of memory cannot be working sets."""
    peaks = [np.fmax.reduce(item.values, initial=0) for item in measured.series if item.resource == MEMORY]
    if not peaks or max(peaks) >= _LEAST_PEAK_BYTES:
        return []
    message = "No container uses even 1Mi of memory. Query container_memory_working_set_bytes, without rate()."
    return [Notice("doubtful-usage", message)]


def implausible_cpu(measured: Measurements, workloads: Mapping[str, AdoptedWorkload]) -> list[Notice]:
    """Return a notice if plain numbers of CPU are far above the requests."""
    if measured.cpu_unit != "missing":
        return []
    names = []
    for name, series in measured.by_workload.items():
        peak = max((np.fmax.reduce(item.values, initial=0) for item in series if item.resource == CPU), default=0)
        if 0 < IMPLAUSIBLE_SHARE * pod_total(workloads[name].pods[0]).get(CPU, 0) <= peak:
            names.append(name)
    problem = "The CPU usage of {} exceeds the request tenfold, so it may be in millicores"
    return notice_about("doubtful-usage", problem, "workload", names)


def container_metrics(hpas: Mapping[str, ApiObject], resized: Mapping[str, ApiObject]) -> list[Notice]:
    """Return a notice about the HPAs that read one of several containers, since a replay reads the whole pod."""
    names = []
    for name, hpa in hpas.items():
        reads_container = any(metric.text("type") == "ContainerResource" for metric in hpa.spec.items("metrics"))
        if name in resized and reads_container and len(container_requests(resized[name])) > 1:
            names.append(hpa.full_name)
    text = "The replicas were not predicted for {} with a ContainerResource metric"
    return notice_about("container-metric", text, "HPA", names)

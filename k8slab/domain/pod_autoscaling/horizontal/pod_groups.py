"""Classify a target's pods for a metric, and compute their requests. Pure functions.

Follows upstream's groupPods and calculateRequests (pkg/controller/podautoscaler/replica_calculator.go).

Simulations run the compiled version, `kernels/pod_autoscaling/horizontal.py`, so change both. They are compared by
`test_compiled_sync_matches_scalar_rule`.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from k8slab.domain.admission.pods import AdmittedPod, ContainerResources, pod_requests
from k8slab.domain.pod_autoscaling.horizontal.values import (
    MetricSample,
    MetricUnavailable,
    Readiness,
    Samples,
    ScaledPod,
)


@dataclass(frozen=True)
class PodGroups:
    """A partition of the pods. Ready pods are counted; the others are listed by name, in input order."""

    ready_count: int
    unready: tuple[str, ...]
    missing: tuple[str, ...]
    ignored: tuple[str, ...]


def group_pods(
    pods: Iterable[ScaledPod], samples: Samples, resource: str, readiness: Readiness, now_ns: int
) -> PodGroups:
    """Classify pods as ready, unready, missing or ignored.

    `resource` is "" for a non-resource metric. Only CPU samples are discarded during pod startup.
    """
    groups: dict[str, list[str]] = {"ready": [], "unready": [], "missing": [], "ignored": []}
    for pod in pods:
        groups[_group(pod, samples.get(pod.name), resource, readiness, now_ns)].append(pod.name)
    return PodGroups(len(groups["ready"]), tuple(groups["unready"]), tuple(groups["missing"]), tuple(groups["ignored"]))


def _group(pod: ScaledPod, sample: MetricSample | None, resource: str, readiness: Readiness, now_ns: int) -> str:
    if pod.deleting or pod.phase == "Failed":
        return "ignored"
    if pod.phase == "Pending":
        return "unready"
    if sample is None:
        return "missing"
    return "unready" if resource == "cpu" and _is_initializing(pod, sample, readiness, now_ns) else "ready"


def _is_initializing(pod: ScaledPod, sample: MetricSample, readiness: Readiness, now_ns: int) -> bool:
    """Return whether a CPU sample may include the pod's startup.

    After the initialization period, only a pod that has never been ready is excluded. A pod that fails its probe later
    still counts.
    """
    if pod.ready is None or pod.start_ns is None or pod.ready_since_ns is None:
        return True
    if pod.start_ns + readiness.cpu_initialization_ns > now_ns:
        return pod.ready == "False" or sample.timestamp_ns < pod.ready_since_ns + sample.window_ns
    return pod.ready == "False" and pod.start_ns + readiness.initial_readiness_delay_ns > pod.ready_since_ns


def requests_of(
    pods: Sequence[ScaledPod], resource: str, container: str | None, *, pod_level_resources: bool = True
) -> dict[str, int]:
    """Return the request of every pod, even ignored pods. Raises MetricUnavailable as `request_of` does."""
    return {pod.name: request_of(pod, resource, container, pod_level_resources=pod_level_resources) for pod in pods}


def request_of(pod: ScaledPod, resource: str, container: str | None = None, *, pod_level_resources: bool = True) -> int:
    """Return the request of a pod, or of one of its containers, for a resource.

    A pod-level request takes precedence over the sum across containers and sidecars. Raises MetricUnavailable with code
    "container_not_found", or "missing_request" if a container has no request. If the pod has any pod-level request, it
    is enough that the pod or one of its containers requests the resource.
    """
    if container is None and pod_level_resources and pod.pod_requests:
        return _pod_level_request(pod, resource)
    counted = [*pod.containers, *(init for init in pod.init_containers if init.restart_always)]
    if container is not None:
        counted = [candidate for candidate in counted if candidate.name == container]
        if not counted:
            raise MetricUnavailable("container_not_found", f"pod {pod.name!r} has no container {container!r}")
    return sum(_container_request(pod.name, candidate.name, candidate.requests, resource) for candidate in counted)


def _pod_level_request(pod: ScaledPod, resource: str) -> int:
    containers, init = (
        tuple(
            ContainerResources(container.name, container.requests, restart_always=container.restart_always)
            for container in group
        )
        for group in (pod.containers, pod.init_containers)
    )
    totals = pod_requests(AdmittedPod(containers, init, requests=pod.pod_requests))
    if resource not in totals:
        raise MetricUnavailable("missing_request", f"pod {pod.name!r} has no {resource} request")
    return int(totals[resource])


def _container_request(pod: str, container: str, requests: Mapping[str, int], resource: str) -> int:
    if resource not in requests:
        raise MetricUnavailable("missing_request", f"container {container!r} of pod {pod!r} has no {resource} request")
    return requests[resource]

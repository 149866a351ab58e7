"""The number of pods that a controller keeps active, and how many pods it replaces at once."""

from typing import Any, Final

from k8slab import limits
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields, once_per_object
from k8slab.datasets.kubernetes.keda import is_never_idle
from k8slab.datasets.kubernetes.pods import node_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.instants import SECOND_NS
from k8slab.limits import MAX_INT32

REPLICA_FAILURE = "its status reports ReplicaFailure"
SUSPENDED = "suspended"
_PAUSED: Final = "paused"
_JOB_ENDED: Final = ("Complete", "Failed", "SuccessCriteriaMet", "FailureTarget")
# The assumed time from a dump to the change that is made to it.
_DELAY_NS: Final = 5 * SECOND_NS


def inactive_reason(controller: ApiObject, pods: list[ApiObject]) -> str:
    """Return why a controller with these existing pods creates no more pods, or "" if it may create pods."""
    reason = _reason_without_pods(controller)
    # A pause makes a Deployment inactive only if the Deployment has no pods yet.
    if reason == _PAUSED and pods:
        return _refusal_or_end(controller)
    return reason


@once_per_object
def _reason_without_pods(controller: ApiObject) -> str:
    if controller.metadata.get("deletionTimestamp"):
        return "being deleted"
    if not controller.spec.inside("template", "spec").content:
        return "no pod template"
    live = controller.previous or controller
    if controller.kind == "Deployment" and controller.spec.flag("paused") and not live.status.get("replicas"):
        return _PAUSED
    return _refusal_or_end(controller)


def _refusal_or_end(controller: ApiObject) -> str:
    """Return why a controller is inactive because its pods are refused or its Job is over or suspended, or ""."""
    if controller.previous is None and reports_replica_failure(controller):
        return REPLICA_FAILURE
    if controller.kind != "Job":
        return ""
    if _has_condition(controller.previous or controller, *_JOB_ENDED):
        return "finished"
    return SUSPENDED if controller.spec.flag("suspend") else ""


def reports_replica_failure(controller: ApiObject) -> bool:
    """Return whether the API server has refused the latest pod of a live controller."""
    return _has_condition(controller, "ReplicaFailure")


def has_limits(dump: Dump, controller: ApiObject) -> bool:
    """Return whether a controller's namespace has a ResourceQuota or a LimitRange, which may refuse its pods."""
    return any(item.namespace == controller.namespace for item in (*dump.of("ResourceQuota"), *dump.of("LimitRange")))


@once_per_object
def is_not_ready(pod: ApiObject) -> bool:
    """Return whether a pod has a node and a Ready condition that is not true."""
    if not node_of(pod):
        return False
    ready = pod.status.first_of_type("conditions", "Ready")
    return ready is not None and ready.get("status") not in ("True", True)


def desired_replicas(controller: ApiObject, autoscaler: ApiObject | None, report: Report) -> int:
    """Return spec.replicas. The count of a manifest is brought within the bounds of its autoscaler."""
    replicas = _replica_count(controller.spec, "replicas")
    if autoscaler is None or (replicas and controller.is_live):
        return replicas
    # An autoscaler leaves a target with 0 replicas alone, but KEDA restores its minimum.
    if not replicas and not is_never_idle(autoscaler):
        return replicas
    maximum = autoscaler.spec.integer("maxReplicas", 1, MAX_INT32, MAX_INT32)
    bounded = min(max(replicas, _replica_count(autoscaler.spec, "minReplicas")), maximum)
    if bounded != replicas:
        report.add("autoscaled", f"{controller.title} ({replicas:,} to {bounded:,})")
    return bounded


def desired_job_pods(job: ApiObject, pods: list[ApiObject]) -> int:
    """Return the number of pods that a Job runs at once, given the pods that have succeeded."""
    parallelism = _replica_count(job.spec, "parallelism")
    recorded = (job.previous or job).status.integer("succeeded", 0, MAX_INT32, 0)
    succeeded = max(recorded, sum(pod.status.get("phase") == "Succeeded" for pod in pods))
    if job.spec.get("completions") is None:
        # Without `completions`, a Job creates no more pods after the first success.
        return 0 if succeeded else parallelism
    return max(0, min(parallelism, job.spec.integer("completions", 0, MAX_INT32) - succeeded))


def youngest_first(pods: list[ApiObject], now_ns: int | None) -> list[ApiObject]:
    """Order pods by how long they have been ready, as a ReplicaSet does shortly after `now_ns` when all else is equal.

    A ReplicaSet compares ages by their powers of two, and pods with the same power by their UIDs.
    """
    since_ns = {}
    for pod in pods:
        ready = pod.status.first_of_type("conditions", "Ready")
        ready_ns = ready.timestamp_ns("lastTransitionTime") if ready and not is_not_ready(pod) else None
        since_ns[pod] = ready_ns or pod.metadata.timestamp_ns("creationTimestamp") or 0
    end_ns = max(now_ns or 0, *since_ns.values(), 0) + _DELAY_NS

    def key(pod: ApiObject) -> tuple[int, str, int]:
        age_ns = end_ns - since_ns[pod]
        uid = str(pod.metadata.get("uid") or "")
        return age_ns.bit_length(), uid, age_ns

    last_first = pods[::-1]  # Without timestamps, the last pod counts as the youngest.
    return sorted(last_first, key=key)


def strategy_fields(controller: ApiObject) -> dict[str, Any]:
    """Return the arguments of the `Strategy` of a Deployment, StatefulSet or DaemonSet."""
    spec = controller.spec
    kind = controller.kind
    given = spec.inside("strategy" if kind == "Deployment" else "updateStrategy")
    rolling = given.inside("rollingUpdate")
    # If a StatefulSet omits the type, the API server fills in rollingUpdate with the partition 0. If it states the
    # type, it has a partition only if the manifest or the live object has the field rollingUpdate.
    has_partition = not given.text("type") or any(
        obj.spec.inside("updateStrategy").get("rollingUpdate") is not None
        for obj in (controller, controller.previous or controller)
    )
    return {
        "type": given.text("type") or "RollingUpdate",
        "max_surge": None if kind == "StatefulSet" else rolling.get("maxSurge"),
        "max_unavailable": rolling.get("maxUnavailable"),
        "partition": rolling.integer("partition", 0, MAX_INT32, 0) if has_partition or kind != "StatefulSet" else None,
        "paused": spec.flag("paused"),
        "min_ready_ns": spec.integer("minReadySeconds", 0, MAX_INT32, 0) * SECOND_NS,
        "deadline_ns": spec.integer("progressDeadlineSeconds", 0, MAX_INT32, 600) * SECOND_NS,
    }


def _has_condition(controller: ApiObject, *types: str) -> bool:
    return any(controller.status.true_condition(name) is not None for name in types)


def _replica_count(spec: Fields, key: str) -> int:
    limits.REPLICAS.check(spec.get(key), spec.where(key))
    return spec.integer(key, 0, limits.REPLICAS.maximum, 1)

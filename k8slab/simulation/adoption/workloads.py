"""Convert the workload controllers of a dump into simulated workloads, and find the pods that each one owns."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import pods_by_controller
from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.datasets.kubernetes.replicas import desired_job_pods, desired_replicas, inactive_reason
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.workload import Workload
from k8slab.domain.resources import PODS, unit_of
from k8slab.domain.taints import toleration_text
from k8slab.simulation.adoption.pod_templates import as_workload, constraints_of, next_pod
from k8slab.simulation.distributions import Distribution, Duration
from k8slab.simulation.workloads.imported import (
    ImportedDaemonSet,
    ImportedDeployment,
    ImportedJob,
    ImportedStatefulSet,
    ImportedWorkload,
)
from k8slab.simulation.workloads.specs import MOST_AT_ONCE

_INT32: Final = 2**31 - 1
_DEFAULT_BACKOFF_LIMIT: Final = 6


class AdoptedWorkload(NamedTuple):
    """A controller object, the simulated workload for it, and its unfinished pods in the input."""

    controller: ApiObject
    part: ImportedWorkload
    pods: list[ApiObject]


def adopt_workloads(dump: Dump, pods: list[ApiObject], job_duration: Distribution | Duration) -> list[AdoptedWorkload]:
    """Return a workload for each controller that creates pods. `pods` is the result of `resolve_pods`.

    A workload is named NAMESPACE/NAME, or NAMESPACE/NAME.KIND if a controller of another kind has taken that name.
    """
    created: defaultdict[ApiObject, list[ApiObject]] = defaultdict(list)
    for pod in pods:
        if pod.controller is not None:
            created[pod.controller].append(pod)
    converter = _Converter(dump, job_duration)
    adopted: dict[str, AdoptedWorkload] = {}
    for controller, owned in pods_by_controller(dump, [pod for pod in pods if pod.controller is None]).items():
        if inactive_reason(controller, owned) or _is_done(controller, owned):
            continue
        name = controller.full_name
        name = f"{name}.{controller.kind.lower()}" if name in adopted else name
        unfinished = [pod for pod in owned if not is_finished(pod)]
        part = converter.convert(name, controller, owned, [*unfinished, *created[controller]])
        adopted[name] = AdoptedWorkload(controller, part, unfinished)
    return list(adopted.values())


def _is_done(controller: ApiObject, pods: list[ApiObject]) -> bool:
    return controller.kind == "Job" and not desired_job_pods(controller, pods)


class _Converter:
    def __init__(self, dump: Dump, job_duration: Distribution | Duration) -> None:
        # The expansion of controllers has already reported what admission does.
        self._admission = Admission(dump.copy())
        self._job_duration = job_duration
        self._autoscalers = {}
        for item in dump.of("HorizontalPodAutoscaler"):
            target = item.spec.inside("scaleTargetRef")
            self._autoscalers[target.text("kind"), item.namespace, target.text("name")] = item

    def convert(
        self, name: str, controller: ApiObject, owned: list[ApiObject], models: list[ApiObject]
    ) -> ImportedWorkload:
        """Build a workload. `owned` holds all its pods in the input, and `models` those that new pods may resemble."""
        pod, rejection = next_pod(controller, models, self._admission)
        columns = as_workload(pod)
        common = {"constraints": constraints_of(pod, columns), "rejection": rejection, **_template_fields(columns)}
        if controller.kind == "DaemonSet":
            return ImportedDaemonSet(name, **common)
        if controller.kind == "Job":
            return ImportedJob(name, **common, **_job_counts(controller, owned), durations=self._job_duration)
        replicas = self._replicas(controller, owned)
        if controller.kind != "StatefulSet":
            return ImportedDeployment(name, **common, replicas=replicas)
        parallel = controller.spec.text("podManagementPolicy") == "Parallel"
        return ImportedStatefulSet(
            name,
            **common,
            replicas=replicas,
            parallel=parallel,
            startup="1s" if replicas > MOST_AT_ONCE and not parallel else 0,
            first_ordinal=controller.spec.inside("ordinals").integer("start", 0, _INT32, 0),
        )

    def _replicas(self, controller: ApiObject, pods: list[ApiObject]) -> int:
        autoscaler = self._autoscalers.get((controller.kind, controller.namespace, controller.name))
        replicas = desired_replicas(controller, autoscaler, Report())
        if controller.spec.get("replicas") is not None:
            return replicas
        return max(replicas, sum(not is_finished(pod) and not pod.metadata.get("deletionTimestamp") for pod in pods))


def _template_fields(pod: Workload) -> dict[str, Any]:
    amounts = dict(zip(pod.schema.names, pod.requests[0].tolist(), strict=True))
    return {
        "requests": {
            resource: f"{value}m" if unit_of(resource) == "milli" else value
            for resource, value in amounts.items()
            if value and resource != PODS
        },
        "namespace": pod.namespaces[0],
        "labels": {key: column[0] for key, column in pod.labels.items()},
        "tolerations": tuple(map(toleration_text, pod.tolerations[0] or ())),
        "priority": int(pod.priority[0]),
    }


def _job_counts(job: ApiObject, pods: list[ApiObject]) -> dict[str, Any]:
    """Return what remains of a Job. One without spec.completions ends with the pods that it runs at once."""
    parallelism, status = desired_job_pods(job, pods), (job.previous or job).status
    succeeded = sum(pod.status.get("phase") == "Succeeded" for pod in pods)
    succeeded = max(succeeded, status.integer("succeeded", 0, _INT32, 0))
    completions = job.spec.integer("completions", 0, _INT32, parallelism + succeeded)
    failures_allowed = job.spec.integer("backoffLimit", 0, _INT32, _DEFAULT_BACKOFF_LIMIT)
    if _ignores_disruptions(job):
        failures_allowed = _INT32
    return {
        "parallelism": parallelism,
        "completions": completions - succeeded,
        "backoff_limit": max(0, failures_allowed - status.integer("failed", 0, _INT32, 0)),
    }


def _ignores_disruptions(job: ApiObject) -> bool:
    """Return whether a Job's podFailurePolicy keeps evictions from counting toward its backoffLimit."""
    rules = [rule for rule in job.spec.inside("podFailurePolicy").items("rules") if rule.text("action") == "Ignore"]
    return any(entry.text("type") == "DisruptionTarget" for rule in rules for entry in rule.items("onPodConditions"))

"""Find the applied jobs that are in a queue, and the pod sets that Kueue makes of them. Source: pkg/controller/jobs.

An applied job is one that the manifests of a what-if question add or change. By now, the reader has expanded each job
of a custom kind, such as a RayJob, into Jobs and Deployments, which this module calls its controllers. A title names an
object as "KIND NAMESPACE/NAME". A pod set is Kueue's group of identical pods within a workload.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.replicas import desired_job_pods
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.limits import MAX_INT32
from k8slab.operations.kueue.gating import DEFAULT_QUEUE, Scope

# The order of the pod sets of Kubeflow's kinds, whose manifests have them in a mapping.
_KUBEFLOW_ROLES: Final = ("launcher", "chief", "master", "ps", "worker", "evaluator")


class Part(NamedTuple):
    """Some pods of a Job, or of a Deployment that stands for the pods of another kind."""

    controller: ApiObject
    size: int


class AppliedJob(NamedTuple):
    """One workload.

    title    : the name of the job in messages
    pod_sets : by name, the parts that make up each pod set. The parts of one pod set have equal pod templates
    refusal  : why Kueue's webhook refuses the manifest, or ""
    """

    title: str
    pod_sets: dict[str, list[Part]]
    refusal: str = ""

    @property
    def controllers(self) -> list[ApiObject]:
        """The controllers of the job's pods. Each controller has the labels of the job."""
        return [part.controller for parts in self.pod_sets.values() for part in parts]


def queued_controllers(before: Dump, dump: Dump) -> dict[str, list[ApiObject]]:
    """Return by job the applied controllers that are in a queue. Add the label of a default queue, as Kueue does."""
    scope = Scope(dump)
    jobs: dict[str, list[ApiObject]] = {}
    for obj in (*dump.of("Deployment"), *dump.of("Job")):
        old = before.get(obj.kind, obj.full_name)
        # An object that was not applied is the same Python object in both dumps.
        if obj is old:
            continue
        title = source_title(obj)
        if obj.kind == "Deployment" and title == obj.title:
            continue  # A Deployment is a job only if it stands for an object of another kind.
        is_plain_new_job = old is None and title == obj.title
        if not obj.labels.get(QUEUE_LABEL) and is_plain_new_job and scope.has_default_queue(obj.namespace):
            labeled = replace(obj, content=merged(obj.content, {"metadata": {"labels": {QUEUE_LABEL: DEFAULT_QUEUE}}}))
            dump.put(labeled)
            jobs[title] = [labeled]
        elif obj.labels.get(QUEUE_LABEL) or (old is not None and old.labels.get(QUEUE_LABEL)):
            jobs.setdefault(title, []).append(obj)
    # Order the jobs by the position of their first controller in the input.
    return dict(sorted(jobs.items(), key=lambda item: item[1][0].number))


def source_of(controller: ApiObject) -> tuple[str, str]:
    """Return the kind and the full name of the object that a controller stands for, or else of the controller."""
    kind, _, name = controller.metadata.inside("annotations").text(EXPANDED_FROM).partition("/")
    return (kind, f"{controller.namespace}/{name}") if name else (controller.kind, controller.full_name)


def source_title(controller: ApiObject) -> str:
    """Return the title of `source_of`."""
    return " ".join(source_of(controller))


def workloads_of(title: str, controllers: list[ApiObject], dump: Dump) -> Iterator[AppliedJob]:
    """Yield the workload of a job, or one for each group of a LeaderWorkerSet."""
    source = dump.expanded.get(title)
    if source is not None and source.kind == "LeaderWorkerSet":
        yield from _groups(title, source, controllers)
        return
    if source is not None and source.root.text("apiVersion").startswith("kubeflow.org/"):
        controllers = sorted(controllers, key=_kubeflow_rank)
    refusal = ""
    if source is not None and source.kind == "RayJob" and not source.spec.flag("shutdownAfterJobFinishes"):
        refusal = "spec.shutdownAfterJobFinishes must be true"
    yield AppliedJob(title, {obj.name: [Part(obj, _size(obj))] for obj in controllers}, refusal)


def _size(controller: ApiObject) -> int:
    if controller.kind == "Job":
        return desired_job_pods(controller, [])
    return controller.spec.integer("replicas", 0, MAX_INT32)


def _kubeflow_rank(controller: ApiObject) -> int:
    """Return the position of a controller's role in _KUBEFLOW_ROLES. Unknown roles come last."""
    # An expanded controller is named JOB-ROLE.
    role = controller.name.partition(".")[0].rpartition("-")[2]
    return _KUBEFLOW_ROLES.index(role) if role in _KUBEFLOW_ROLES else len(_KUBEFLOW_ROLES)


def _groups(title: str, source: ApiObject, controllers: list[ApiObject]) -> Iterator[AppliedJob]:
    """Yield one workload for each group of a LeaderWorkerSet, with that group's share of each controller's pods.

    The leader and the workers form one pod set, unless the leader has a template of its own.
    """
    group_count = source.spec.integer("replicas", 1, MAX_INT32, 1)
    parts = [Part(obj, _size(obj) // group_count) for obj in controllers]
    pod_sets = {"main": parts}
    if source.spec.inside("leaderWorkerTemplate").get("leaderTemplate"):
        pod_sets = {part.controller.name: [part] for part in parts}
    for number in range(group_count):
        yield AppliedJob(f"{title} (group {number})" if group_count > 1 else title, pod_sets)

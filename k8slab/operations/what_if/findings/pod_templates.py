"""The walk over everything that can start a pod after a change, whether or not it has a pod now."""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import product
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.replicas import SUSPENDED, inactive_reason
from k8slab.operations.kueue.applied_jobs import source_of
from k8slab.operations.what_if.applying.manifest_files import NEXT_RUN, Manifest
from k8slab.operations.what_if.findings.simulated_change import SimulatedChange
from k8slab.operations.what_if.outcomes import pods_of

_SPEC_PATHS: Final = {"Pod": (), "CronJob": ("jobTemplate", "spec", "template", "spec")}


class PodTemplate(NamedTuple):
    """A workload, a CronJob, or a pod without a controller.

    pods     : the number of its pods, or 1 for the next pod if it has none
    obj      : the object after the change, which may be pruned
    earlier  : the object before the change
    manifest : the manifest that is applied to it
    """

    name: str
    pods: int
    obj: ApiObject
    earlier: ApiObject | None
    manifest: Manifest | None


def pod_spec_of(obj: ApiObject) -> Fields:
    """Return the spec of a pod, or of the pods of a controller or a CronJob."""
    return obj.spec.inside(*_SPEC_PATHS.get(obj.kind, ("template", "spec")))


def pod_templates(change: SimulatedChange, namespaces: Collection[str]) -> Iterator[PodTemplate]:
    """Yield the templates of some namespaces."""
    before = change.before.dump
    manifests = {(item.kind, f"{item.namespace}/{item.name}"): item for item in change.manifests}
    cron_jobs = {(obj.kind, obj.full_name): obj for obj in before.cron_jobs() if obj.namespace in namespaces}
    for name, obj, pods in _owners(change, namespaces):
        key = source_of(obj)
        earlier = before.get(obj.kind, obj.full_name)
        if obj.kind == "Job" and earlier is None and key not in manifests:
            # An applied CronJob or hook is simulated as a Job, which gets a suffix if its name is taken.
            sources = product(("CronJob", "Job"), (obj.full_name, obj.full_name.removesuffix(NEXT_RUN)))
            key = next((source for source in sources if source in manifests), key)
            earlier = cron_jobs.pop(key, None)
        yield PodTemplate(name, pods, obj, earlier, manifests.get(key))
    for key, obj in cron_jobs.items():
        yield PodTemplate(obj.full_name, 1, obj, obj, manifests.get(key))


def _owners(change: SimulatedChange, namespaces: Collection[str]) -> Iterator[tuple[str, ApiObject, int]]:
    """Yield the name, the object and the number of pods of each controller, and of each pod without one."""
    after = change.after
    workloads = after.adoption.workloads_by_name
    pods = pods_of(after.steady, after.rows_in(namespaces)).values()
    examples = {pod.workload or pod.name: pod.name for pod in pods}
    with_pods = set()
    for name, count in Counter(pod.workload or pod.name for pod in pods).items():
        obj = workloads[name].controller if name in workloads else after.dump.get("Pod", examples[name])
        if obj is not None:
            with_pods.add((obj.kind, obj.full_name))
            yield name, obj, count
    for kind in CONTROLLER_KINDS:
        for obj in after.dump.of(kind):
            if obj.namespace in namespaces and (kind, obj.full_name) not in with_pods and _can_start(obj):
                yield obj.full_name, obj, 1


def _can_start(controller: ApiObject) -> bool:
    """Return whether a controller without pods may get some. A finished Job and an earlier revision do not."""
    if controller.kind == "Job":
        return inactive_reason(controller, []) == SUSPENDED
    return controller.kind not in ("ReplicaSet", "ReplicationController") or owner_of(controller) is None

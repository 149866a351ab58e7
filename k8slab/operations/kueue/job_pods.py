"""Stop and start the pods of jobs in a dump, as Kueue's job controllers do."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.templates import ASSIGNED_NODES
from k8slab.domain.kueue.nodes import NodeSelector
from k8slab.operations.kueue.workloads import job_title, owned_objects, pod_counts


class Admitted(NamedTuple):
    """The pods of a controller that have quota with the same flavors.

    size    : the number of pods
    flavors : the names of their ResourceFlavors
    leaves  : the node labels of each pod in a topology, or empty without a topology assignment
    """

    size: int
    flavors: Collection[str]
    leaves: Sequence[NodeSelector]


def stop_pods(workload: ApiObject, dump: Dump, *, keep_job: bool) -> None:
    """Remove the objects that run a Workload. Report the Workload if the dump does not show which pods belong to it.

    keep_job : whether to keep the Workload's Jobs, because the Workload is admitted again
    """
    owned = owned_objects([workload], dump)
    for obj in owned:
        if not (keep_job and obj.kind == "Job"):
            dump.restore(obj, Dump())  # Restoring an object from an empty dump removes it.
    has_job = any(obj.title == job_title(workload) for obj in owned)
    # The pods of a RayJob, for example, belong to a RayCluster, which is not in the dump.
    if not has_job and sum(obj.kind == "Pod" for obj in owned) < sum(pod_counts(workload).values()):
        dump.report.add("kueue-victim", job_title(workload))


def suspend(controller: ApiObject, dump: Dump) -> None:
    """Keep a Job or a Deployment from creating pods."""
    dump.patch(controller, {"suspend": True} if controller.kind == "Job" else {"replicas": 0})


def resume(controller: ApiObject, admitted: Sequence[Admitted], dump: Dump) -> None:
    """Let a controller create the admitted pods, with the tolerations and node labels that Kueue gives them."""
    spec = controller.spec.inside("template", "spec")
    tolerations = spec.items("tolerations")
    # By entry of `admitted`: the template's node selector, with the node labels of the entry's flavors added.
    selectors = [spec.pairs("nodeSelector") or {} for _ in admitted]
    for flavor in dump.kueue_objects("ResourceFlavor"):
        users = [number for number, pods in enumerate(admitted) if flavor.name in pods.flavors]
        for number in users:
            selectors[number].update(flavor.spec.pairs("nodeLabels") or {})
        if users:
            tolerations += flavor.spec.items("tolerations")
    # The template holds the labels that all pods share. If the pods differ, each also gets a selector of its own.
    shared_labels = {
        key: value for key, value in selectors[0].items() if all(other.get(key) == value for other in selectors)
    }
    pods_differ = any(pods.leaves for pods in admitted) or any(selector != shared_labels for selector in selectors)
    assigned = []
    if pods_differ:
        for selector, pods in zip(selectors, admitted, strict=True):
            # Without a topology assignment, each pod has an empty leaf, which adds no labels.
            leaves = pods.leaves or [()] * pods.size
            assigned += [{"nodeSelector": selector | dict(leaf)} for leaf in leaves]
    template = {"spec": {"nodeSelector": shared_labels, "tolerations": [item.content for item in tolerations]}}
    start = {"suspend": False} if controller.kind == "Job" else {"replicas": sum(pods.size for pods in admitted)}
    dump.patch(controller, {**start, "template": template, ASSIGNED_NODES: assigned})

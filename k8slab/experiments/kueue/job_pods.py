"""Stop and start the pods of jobs in a dump, as Kueue's job controllers do."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.experiments.kueue.queues import job_title, owners_of, pod_counts

# Each kind can own the later ones.
_OWNED_KINDS: Final = ("Deployment", "ReplicaSet", "Job", "StatefulSet", "Pod")


def stop_pods(workload: ApiObject, dump: Dump, *, keep_job: bool) -> None:
    """Remove the objects that run a Workload. Report it if the dump does not show which pods are its own.

    keep_job : whether to keep its Jobs, because it is admitted again
    """
    owners = set(owners_of(workload))
    has_job = False
    pods = 0
    for kind in _OWNED_KINDS:
        for obj in dump.of(kind):
            if obj.title not in owners and owners.isdisjoint(owners_of(obj)):
                continue
            owners.add(obj.title)
            has_job = has_job or obj.title == job_title(workload)
            if kind == "Pod":
                pods += 1
            if not (keep_job and kind == "Job"):
                dump.restore(obj, Dump())
    # The pods of a RayJob, for example, belong to a RayCluster, which is not in the dump.
    if not has_job and pods < sum(pod_counts(workload).values()):
        dump.report.add("kueue-victim", job_title(workload))


def resume_job(job: ApiObject, flavors: Collection[str], dump: Dump) -> None:
    """Unsuspend a Job, and give its pods the node labels and tolerations of its flavors."""
    spec = job.spec.inside("template", "spec")
    selector = spec.pairs("nodeSelector") or {}
    tolerations = spec.items("tolerations")
    for flavor in dump.kueue_objects("ResourceFlavor"):
        if flavor.name in flavors:
            selector |= flavor.spec.pairs("nodeLabels") or {}
            tolerations += flavor.spec.items("tolerations")
    edited = {"nodeSelector": selector, "tolerations": [toleration.content for toleration in tolerations]}
    dump.patch(job, {"suspend": False, "template": {"spec": edited}})

"""Read the state of Kueue's Workloads in a dump, and find the objects that run them."""

from collections.abc import Iterable
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.limits import MAX_INT32

# Each kind can own the later ones.
_OWNED_KINDS: Final = ("Deployment", "ReplicaSet", "Job", "StatefulSet", "Pod")


def owners_of(obj: ApiObject) -> list[str]:
    """Return the titles of an object's owners."""
    references = obj.metadata.items("ownerReferences")
    return [f"{owner.text('kind')} {obj.namespace}/{owner.text('name')}" for owner in references]


def job_title(workload: ApiObject) -> str:
    """Return the title of the job for which a Workload stands, or its own if it has no owner."""
    return next(iter(owners_of(workload)), workload.title)


def is_active(workload: ApiObject) -> bool:
    """Return whether a Workload is neither deactivated nor finished."""
    is_deactivated = workload.spec.get("active") is not None and not workload.spec.flag("active")
    return not is_deactivated and not workload.status.true_condition("Finished")


def holds_quota(workload: ApiObject) -> bool:
    """Return whether a Workload has an admission that Kueue has not revoked."""
    return (
        is_active(workload) and bool(workload.status.get("admission")) and not workload.status.true_condition("Evicted")
    )


def pod_counts(workload: ApiObject) -> dict[str, int]:
    """Return the number of pods in each pod set of a Workload, without those that are no longer needed."""
    done = {one.text("name"): one.integer("count", 0, MAX_INT32) for one in workload.status.items("reclaimablePods")}
    counts = {}
    for pod_set in workload.spec.items("podSets"):
        name = pod_set.text("name") or "main"
        counts[name] = pod_set.integer("count", 0, MAX_INT32, 1) - done.get(name, 0)
    return counts


def local_queue_of(workload: ApiObject) -> str:
    """Return NAMESPACE/NAME of the LocalQueue that a Workload names."""
    return f"{workload.namespace}/{workload.spec.text('queueName')}"


def owned_objects(workloads: Iterable[ApiObject], dump: Dump) -> list[ApiObject]:
    """Return the jobs of some Workloads, and the controllers and pods that those own."""
    owners = {owner for workload in workloads for owner in owners_of(workload)}
    owned = []
    for kind in _OWNED_KINDS:
        for obj in dump.of(kind):
            if obj.title in owners or not owners.isdisjoint(owners_of(obj)):
                owners.add(obj.title)
                owned.append(obj)
    return owned

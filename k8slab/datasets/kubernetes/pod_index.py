"""Group the existing pods of a dump once, so that an edit of other objects does not read them all again."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import is_finished, node_of, owner_of


class OwnerName(NamedTuple):
    """The controller that a pod names."""

    namespace: str
    kind: str
    name: str


class PodIndex:
    """Pods by their state and their owner. Get an index from `Dump.reused`. All lists are in the order of the input.

    position  : the index of each pod in the input
    finished  : the pods that have succeeded or failed
    ended     : the pods that are finished or terminating
    node      : the node of each unfinished pod, or ""
    by_owner  : the pods of each controller
    ownerless : the pods that name no controller
    names     : the names of the pods in each namespace
    """

    def __init__(self, pods: list[ApiObject]) -> None:
        self.position = {pod: position for position, pod in enumerate(pods)}
        self.finished = set(filter(is_finished, pods))
        self.ended = self.finished | {pod for pod in pods if pod.metadata.get("deletionTimestamp")}
        self.node = {pod: node_of(pod) for pod in pods if pod not in self.finished}
        self.ownerless: list[ApiObject] = []
        by_owner: defaultdict[tuple[str, str, str], list[ApiObject]] = defaultdict(list)
        names: defaultdict[str, set[str]] = defaultdict(set)
        for pod in pods:
            names[pod.namespace].add(pod.name)
            if owner := owner_of(pod):
                by_owner[pod.namespace, owner.kind, owner.name].append(pod)
            else:
                self.ownerless.append(pod)
        self.by_owner = {OwnerName(*key): owned for key, owned in by_owner.items()}
        self.names = dict(names)


def held_by_finalizers(dump: Dump) -> Iterator[ApiObject]:
    """Yield the deleted pods that only a finalizer keeps on their node, and for which `kubectl drain` waits."""
    for pod in dump.summary("Pod", _deleted_with_finalizers):
        owner = owner_of(pod)
        # The deletion timestamp is the end of the grace period.
        is_overdue = dump.taken_ns is None or dump.taken_ns > (pod.metadata.timestamp_ns("deletionTimestamp") or 0)
        if is_finished(pod) or (is_overdue and (owner is None or owner.kind not in ("DaemonSet", "Node"))):
            yield pod


def _deleted_with_finalizers(pods: list[ApiObject]) -> list[ApiObject]:
    return [pod for pod in pods if pod.metadata.get("deletionTimestamp") and pod.metadata.get("finalizers")]

"""The gang of a pod in a running cluster, from its labels or its PodGroup."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pod_groups import group_reference, with_gang_labels
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT_LABEL, TOPOLOGY_KEY
from k8slab.domain.ports.object_store import ObjectKey, StoredObject
from k8slab.errors import InputError


class Gang(NamedTuple):
    """Pods that start together.

    members : the pods that are neither finished, terminating nor gated
    min_count : the number of members that it needs, or 0 for all of them
    topology_key : a node label whose value all members share, or ""
    problem : why none of its pods can be scheduled, or ""
    warning : the fields of its PodGroup that are ignored, or ""
    succeeded : the number of pods that have succeeded and count toward `min_count`
    """

    name: str
    members: Sequence[ObjectKey]
    min_count: int = 0
    topology_key: str = ""
    problem: str = ""
    warning: str = ""
    succeeded: int = 0

    @property
    def needed(self) -> int:
        """The number of members that must have nodes."""
        return self.min_count - self.succeeded if self.min_count else len(self.members)


class SucceededPods:
    """The succeeded pods of each pod group. As in Volcano, they count toward its minimum, so that a retry can run."""

    def __init__(self) -> None:
        self._group_of: dict[ObjectKey, tuple[str, ...]] = {}
        self._pods: defaultdict[tuple[str, ...], dict[ObjectKey, StoredObject]] = defaultdict(dict)

    def update(self, key: ObjectKey, pod: StoredObject | None) -> None:
        """Record a new version of a pod, or with None its deletion."""
        if group := self._group_of.pop(key, ()):
            del self._pods[group][key]
            if not self._pods[group]:
                del self._pods[group]
        if pod is None or (pod.body.get("status") or {}).get("phase") != "Succeeded":
            return
        if reference := group_reference(ApiObject("Pod", pod.body)):
            group = self._group_of[key] = key.namespace, *reference
            self._pods[group][key] = pod

    def of(self, group: tuple[str, ...]) -> list[StoredObject]:
        """Return the succeeded pods of a group."""
        return list(self._pods.get(group, {}).values())


def read_gang(
    name: str, pods: Sequence[StoredObject], groups: Sequence[StoredObject], succeeded: Sequence[StoredObject]
) -> Gang | None:
    """Return the gang of pods that refer to one of `groups` or to none. None if the group's policy is not "gang"."""
    dump = Dump()
    for group in groups:
        dump.put(ApiObject(group.key.kind.partition(".")[0], group.body))
    pods = [pod for pod in pods if not pod.body["metadata"].get("deletionTimestamp")]
    gang = Gang(name, [pod.key for pod in pods if not pod.body["spec"].get("schedulingGates")])
    try:
        labels = [with_gang_labels(ApiObject("Pod", pod.body), dump).labels for pod in pods]
    except InputError as error:
        return gang._replace(problem=str(error))
    notices = {notice.code: notice.message for notice in dump.report.notices()}
    if "missing-pod-group" in notices:
        return gang._replace(problem=f"waiting for pod group {name} to be created, or for permission to list it.")
    if not any(GANG in item for item in labels):
        return None
    counts = [item[MIN_COUNT_LABEL] for item in labels if MIN_COUNT_LABEL in item]
    if invalid := [text for text in counts if not (text.isdecimal() and int(text))]:
        problem = f"the label {MIN_COUNT_LABEL} in gang {name} is {invalid[0]!r}; expected a whole number of 1 or more."
        return gang._replace(problem=problem)
    # A gated pod is part of "all", so the others wait for it.
    min_count = max(map(int, counts), default=len(pods) if len(gang.members) < len(pods) else 0)
    topology_key = max(item.get(TOPOLOGY_KEY, "") for item in labels)
    if not counts:
        succeeded = ()
    elif not groups and len(succeeded) >= min_count:
        # A label can be used again. These pods may be a whole earlier run, which must not let a new one start in part.
        controllers = set(map(_controller_uid, pods))
        succeeded = [pod for pod in succeeded if _controller_uid(pod) in controllers]
    warning = notices.get("pod-group-field", "")
    return gang._replace(min_count=min_count, topology_key=topology_key, warning=warning, succeeded=len(succeeded))


def _controller_uid(pod: StoredObject) -> str:
    owners = pod.body["metadata"].get("ownerReferences") or ()
    return next((str(owner.get("uid")) for owner in owners if owner.get("controller")), "")

"""The gang of a pod in a running cluster, from its labels or its PodGroup."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pod_groups import with_gang_labels
from k8slab.domain.job_columns import GANG, MIN_COUNT_LABEL, TOPOLOGY_KEY
from k8slab.domain.object_store import ObjectKey, StoredObject
from k8slab.errors import InputError


class Gang(NamedTuple):
    """Pods that start together.

    members : the pods that are neither finished, terminating nor gated
    min_count : the number of members that it needs, or 0 for all of them
    topology_key : a node label whose value all members share, or ""
    problem : why none of its pods can be scheduled, or ""
    warning : the fields of its PodGroup that are ignored, or ""
    """

    name: str
    members: Sequence[ObjectKey]
    min_count: int = 0
    topology_key: str = ""
    problem: str = ""
    warning: str = ""


def read_gang(name: str, pods: Sequence[StoredObject], groups: Iterable[StoredObject]) -> Gang | None:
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
    return gang._replace(min_count=min_count, topology_key=topology_key, warning=notices.get("pod-group-field", ""))

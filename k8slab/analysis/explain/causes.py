"""The causes for which a pod or job can wait."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple


class Cause(StrEnum):
    """Why a pod or job waits at one time. Of several that hold, the first in this list counts."""

    DEPENDENCY = "dependency"
    QUOTA = "quota"
    GANG = "incomplete gang"
    GATE = "scheduling gate"
    PREEMPTION = "preemption"
    BOOTING = "node booting"
    UNAVAILABLE = "nodes unavailable"
    NO_MATCHING_NODE = "no matching node"
    TOO_LARGE = "too large"
    FULL = "full"
    FRAGMENTED = "fragmented"
    CONSTRAINTS = "constraints"
    RESERVATION = "reservation"
    QUEUE_ORDER = "queue order"
    STORE = "store"
    UNKNOWN = "unknown"


# Each completes the sentence "It waited because ...".
MEANINGS: Final = {
    Cause.DEPENDENCY: "a job that it depends on had not completed",
    Cause.QUOTA: "Kueue had not given it quota",
    Cause.GANG: "its gang had fewer pods than the minimum count",
    Cause.GATE: "it had a scheduling gate",
    Cause.PREEMPTION: "the pods on its nominated node were still terminating",
    Cause.BOOTING: "the node that it then got was still booting",
    Cause.UNAVAILABLE: "nodes that it needed were down, cordoned or being removed",
    Cause.NO_MATCHING_NODE: "the cluster had no node that matched its node selector, node affinity and tolerations",
    Cause.TOO_LARGE: "the matching nodes were too small for it, even with only their DaemonSet pods",
    Cause.FULL: "the cluster was full: the matching nodes together had less free than it requests",
    Cause.FRAGMENTED: "the cluster was fragmented: enough was free in total, but in pieces that were too small",
    Cause.CONSTRAINTS: "the nodes with room failed another filter, such as pod affinity, spread, volumes or devices",
    Cause.RESERVATION: "the free capacity was reserved for an earlier job, or for a pod that had preempted others",
    Cause.QUEUE_ORDER: "the queue held it back, although it fit",
    Cause.STORE: "the scheduler's write to the store was not yet committed",
    Cause.UNKNOWN: "of a cause that is unknown",
}


class Finding(NamedTuple):
    """A cause, and the facts that show it, in full sentences."""

    cause: Cause
    detail: str

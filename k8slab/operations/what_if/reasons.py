"""Why a pod has its outcome, as values. Verdicts and remedies depend only on these values, never on the text."""

import re
from enum import Enum, auto
from typing import Final, NamedTuple

from k8slab.domain.admission.quota import ExceededQuota
from k8slab.policies.plugins.base import RejectionKind


class Cause(Enum):
    """One part of a reason."""

    # What makes a pod leave its node.
    NODE_LOST = auto()
    ZONE_LOST = auto()
    NODE_DRAINED = auto()
    NODE_REMOVED = auto()
    NODE_TAINTED = auto()
    PREEMPTED = auto()
    DESCHEDULED = auto()
    WORKLOAD_CHANGED = auto()
    # What else happens to such a pod.
    LOSES_LOCAL_DATA = auto()
    TOLERATES_CORDON = auto()
    NO_CONTROLLER = auto()
    NO_CONTROLLER_IN_DRAIN = auto()
    # Why a pod gets its first node.
    WAS_PENDING = auto()
    NEW_POD = auto()
    # Why a pod stays on an unreachable node.
    STATEFUL_SET_AWAITS_KUBELET = auto()
    JOB_AWAITS_KUBELET = auto()
    DRAIN_AWAITS_KUBELET = auto()
    ALL_NODES_UNREACHABLE = auto()
    TOLERATES_UNREACHABLE = auto()
    # Why a controller creates no pod.
    AWAITS_ROLLOUT = auto()
    AWAITS_LOWER_ORDINALS = auto()
    # The component that decides words these itself.
    PENDING = auto()
    EVICTION_REFUSED = auto()
    ADMISSION_REFUSED = auto()
    JOB_FAILED = auto()
    # Pickles hold the numbers, so later causes go last.
    ZONE_UNHEALTHY = auto()


WORDING: Final = {
    Cause.NODE_LOST: "node lost",
    Cause.ZONE_LOST: "zone lost",
    Cause.NODE_DRAINED: "node drained",
    Cause.NODE_REMOVED: "node removed by the autoscaler",
    Cause.NODE_TAINTED: "node tainted",
    Cause.PREEMPTED: "preempted",
    Cause.DESCHEDULED: "descheduled",
    Cause.WORKLOAD_CHANGED: "workload changed",
    Cause.LOSES_LOCAL_DATA: "loses its local data",
    Cause.TOLERATES_CORDON: "it tolerates the cordon, so it runs on a drained node again",
    Cause.NO_CONTROLLER: "no controller recreates it",
    Cause.NO_CONTROLLER_IN_DRAIN: "no controller recreates it (kubectl drain needs --force)",
    Cause.WAS_PENDING: "was pending",
    Cause.NEW_POD: "new pod",
    Cause.STATEFUL_SET_AWAITS_KUBELET: (
        "its node is unreachable, and a StatefulSet replaces a pod only after the kubelet has confirmed its deletion"
    ),
    Cause.JOB_AWAITS_KUBELET: (
        "its node is unreachable, and its Job waits until it has ended (podReplacementPolicy Failed)"
    ),
    Cause.DRAIN_AWAITS_KUBELET: (
        "its node is unreachable, and kubectl drain waits until the kubelet has confirmed its deletion"
    ),
    Cause.ALL_NODES_UNREACHABLE: "Kubernetes evicts no pods when all nodes are unreachable",
    Cause.ZONE_UNHEALTHY: "Kubernetes holds back evictions in a zone in which at least 55% of the nodes are unhealthy",
    Cause.TOLERATES_UNREACHABLE: "it tolerates the unreachable taint, so it is not evicted",
    Cause.AWAITS_ROLLOUT: "the Deployment waits for its rollout",
    Cause.AWAITS_LOWER_ORDINALS: "the StatefulSet waits until its pods with lower ordinals are ready",
}


class Reason(NamedTuple):
    """A text for the user, and what it says as values.

    causes     : for a pod that moves, the first is what made it leave
    rejections : why the scheduler rejects the nodes for a pending pod
    budget     : the name of the one budget that refuses an eviction
    quota      : the quota that refuses a new pod
    node_pools : the NodePools whose limits allow no node for a pending pod
    """

    text: str = ""
    causes: tuple[Cause, ...] = ()
    rejections: frozenset[RejectionKind] = frozenset()
    budget: str = ""
    quota: ExceededQuota | None = None
    node_pools: tuple[str, ...] = ()

    @classmethod
    def of(cls, *causes: Cause) -> Reason:
        """Return the reason that consists of these causes."""
        return cls("; ".join(WORDING[cause] for cause in causes), causes)

    def after(self, cause: Cause) -> Reason:
        """Return this reason with an earlier cause in front."""
        return self._replace(text=f"{WORDING[cause]}; {self.text}", causes=(cause, *self.causes))


# Pickled answers of releases up to 0.3.0 have only texts. This is their wording, so it does not follow WORDING.
_RELEASED_CAUSES: Final = {
    "node lost": Cause.NODE_LOST,
    "zone lost": Cause.ZONE_LOST,
    "node drained": Cause.NODE_DRAINED,
    "node removed by the autoscaler": Cause.NODE_REMOVED,
    "node tainted": Cause.NODE_TAINTED,
    "preempted": Cause.PREEMPTED,
    "descheduled": Cause.DESCHEDULED,
    "workload changed": Cause.WORKLOAD_CHANGED,
    "loses its local data": Cause.LOSES_LOCAL_DATA,
    "it tolerates the cordon, so it runs on a drained node again": Cause.TOLERATES_CORDON,
}
_RELEASED_MISSING_VOLUME: Final = re.compile(r'persistentvolume(?:claim)? "[^"]*" not found')


def released_reason(text: str) -> Reason:
    """Return the reason of a pod in an answer that has only texts, with the values that its findings and notes read.

    >>> [cause.name for cause in released_reason("node drained; loses its local data").causes]
    ['NODE_DRAINED', 'LOSES_LOCAL_DATA']
    """
    causes = tuple(_RELEASED_CAUSES[part] for part in text.split("; ") if part in _RELEASED_CAUSES)
    rejections = [RejectionKind.MISSING_VOLUME] if _RELEASED_MISSING_VOLUME.search(text) else []
    return Reason(text, causes, frozenset(rejections))

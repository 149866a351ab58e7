"""Scale-down eligibility, and the time for which a node must be unneeded before it is removed.

Follows core/scaledown/eligibility and core/scaledown/unneeded, and uses upstream's reason names. The functions are
reference implementations for conformance tests. Simulations apply the same rules to arrays.

Simulations run the compiled version of `eligibility`, `kernels/node_autoscaling/scale_down.py`. They are compared by
`test_eligibility_matches_reference`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import IgnoredPods, NodePod, node_utilization
from k8slab.errors import InputError

BEING_DELETED_NS: Final = 300 * SECOND_NS
UTILIZATION_THRESHOLD: Final = 0.5
UNNEEDED_NS: Final = 600 * SECOND_NS
UNREADY_NS: Final = 1200 * SECOND_NS


class UnremovableReason(Enum):
    """The reason why a node cannot be removed. Values are upstream's names."""

    NO_REASON = "NoReason"
    BEING_DELETED = "CurrentlyBeingDeleted"
    DISABLED = "ScaleDownDisabledAnnotation"
    UNREADY_DISABLED = "ScaleDownUnreadyDisabled"
    NOT_UNDERUTILIZED = "NotUnderutilized"
    NOT_AUTOSCALED = "NotAutoscaled"
    NOT_UNNEEDED_LONG_ENOUGH = "NotUnneededLongEnough"
    NOT_UNREADY_LONG_ENOUGH = "NotUnreadyLongEnough"
    MIN_SIZE_REACHED = "NodeGroupMinSizeReached"
    MINIMAL_LIMIT = "MinimalResourceLimitExceeded"
    UNEXPECTED_ERROR = "UnexpectedError"


@dataclass(frozen=True)
class ScaleDownCandidate:
    """A node that scale-down considers.

    to_be_deleted_ns    : when the autoscaler added the deletion taint, or None
    scale_down_disabled : whether the node has the scale-down-disabled annotation
    """

    name: str
    allocatable: Mapping[str, int]
    pods: Sequence[NodePod] = ()
    ready: bool = True
    to_be_deleted_ns: int | None = None
    scale_down_disabled: bool = False
    has_gpu: bool = False


@dataclass(frozen=True)
class EligibilityConfig:
    """The flags that determine scale-down eligibility."""

    utilization_threshold: float = UTILIZATION_THRESHOLD
    scale_down_unready_enabled: bool = True
    skipped: IgnoredPods = field(default_factory=IgnoredPods)


def eligibility(node: ScaleDownCandidate, config: EligibilityConfig, now_ns: int) -> UnremovableReason:
    """Return why the node is not eligible for scale-down, or NO_REASON if it is.

    A deletion taint older than five minutes belongs to a failed deletion and is ignored. A ready node is eligible up
    to and including the utilization threshold, and an unready node at any utilization. For both, it is an error if
    the utilization cannot be computed.
    """
    tainted_ns = node.to_be_deleted_ns
    if tainted_ns is not None and now_ns - tainted_ns < BEING_DELETED_NS:
        return UnremovableReason.BEING_DELETED
    if node.scale_down_disabled:
        return UnremovableReason.DISABLED
    try:
        usage = node_utilization(node.allocatable, node.pods, config.skipped, now_ns, has_gpu=node.has_gpu)
    except InputError:
        return UnremovableReason.UNEXPECTED_ERROR
    if not node.ready:
        return UnremovableReason.NO_REASON if config.scale_down_unready_enabled else UnremovableReason.UNREADY_DISABLED
    underutilized = usage.utilization <= config.utilization_threshold
    return UnremovableReason.NO_REASON if underutilized else UnremovableReason.NOT_UNDERUTILIZED


@dataclass(frozen=True)
class GroupState:
    """A node group's size and minimum unneeded times. None means that the setting cannot be read."""

    target_size: int
    min_size: int = 0
    ongoing_deletions: int = 0
    unneeded_ns: int | None = UNNEEDED_NS
    unready_ns: int | None = UNREADY_NS


@dataclass(frozen=True)
class UnneededNode:
    """An unneeded node, and the time since which it has been continuously unneeded."""

    since_ns: int
    ready: bool = True
    scale_down_disabled: bool = False


def removable(
    node: UnneededNode, group: GroupState | None, removed: int, now_ns: int, nodes_left: int | None = None
) -> UnremovableReason:
    """Return why an unneeded node cannot be removed yet, or NO_REASON if it can.

    group      : None if the node belongs to no group
    removed    : nodes of the group already selected in this pass
    nodes_left : further removals that the cluster-wide minimum allows, or None if there is no minimum

    The node must be unneeded for strictly longer than the group's time. A time of 0 allows immediate removal.
    """
    required_ns = 0 if group is None else group.unneeded_ns if node.ready else group.unready_ns
    if required_ns is None:
        return UnremovableReason.UNEXPECTED_ERROR
    if node.scale_down_disabled:
        return UnremovableReason.DISABLED
    if group is None:
        return UnremovableReason.NOT_AUTOSCALED
    if required_ns and node.since_ns + required_ns >= now_ns:
        return UnremovableReason.NOT_UNNEEDED_LONG_ENOUGH if node.ready else UnremovableReason.NOT_UNREADY_LONG_ENOUGH
    if group.target_size - removed - group.ongoing_deletions <= group.min_size:
        return UnremovableReason.MIN_SIZE_REACHED
    return UnremovableReason.MINIMAL_LIMIT if nodes_left is not None and nodes_left < 1 else UnremovableReason.NO_REASON

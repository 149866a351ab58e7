"""The decisions of cluster-autoscaler that its event tables lack. Explanations of a run read them."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from k8slab.domain.arrays import Ints, Mask


class Backoff(NamedTuple):
    """An interval in which no node is launched in a group, given by its index, as after a failed launch."""

    group: int
    start_ns: int
    end_ns: int


class Trigger(Enum):
    """What starts a pause of scale-downs."""

    SCALE_UP = auto()
    DELETION = auto()
    FAILED_DELETION = auto()


class Cooldown(NamedTuple):
    """A pause of scale-downs."""

    trigger: Trigger
    start_ns: int
    end_ns: int


class Unremovable(NamedTuple):
    """A node whose simulated drain failed.

    is_blocked : whether it had a pod that may not be evicted
    budget     : the disruption budget that allowed no further eviction, or "". Without either, a pod had no place
    """

    at_ns: int
    is_blocked: bool
    budget: str


class FailedDrains(NamedTuple):
    """The `Unremovable` nodes of one scan, as int64[K] and bool[K], and the exhausted budgets by node."""

    at_ns: int
    nodes: Ints
    is_blocked: Mask
    budgets: dict[int, str]


class Unneeded(NamedTuple):
    """All nodes that are unneeded from a time on, and since when each has been. Both are int64[K]."""

    at_ns: int
    nodes: Ints
    since_ns: Ints


@dataclass
class DecisionLog:
    """All entries are in order of time."""

    backoffs: list[Backoff] = field(default_factory=list)
    cooldowns: list[Cooldown] = field(default_factory=list)
    failed_drains: list[FailedDrains] = field(default_factory=list)
    unneeded: list[Unneeded] = field(default_factory=list)

    def unneeded_since_ns(self, node: int, at_ns: int) -> int | None:
        """Return since when a node had been unneeded at a time, or None if it was needed."""
        latest = next((entry for entry in reversed(self.unneeded) if entry.at_ns <= at_ns), None)
        if latest is None or node not in latest.nodes:
            return None
        return int(latest.since_ns[latest.nodes == node].item())

    def latest_unremovable(self, node: int, at_ns: int) -> Unremovable | None:
        """Return the latest failure of a node's simulated drain up to a time."""
        for entry in reversed(self.failed_drains):
            if entry.at_ns <= at_ns and node in entry.nodes:
                return Unremovable(
                    entry.at_ns, entry.is_blocked[entry.nodes == node].item(), entry.budgets.get(node, "")
                )
        return None

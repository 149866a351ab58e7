"""The cloud provider port, and node groups as autoscalers see them."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes32
from k8slab.domain.node_autoscaling.node_template import NodeTemplate


@dataclass(frozen=True, eq=False)
class ManagedGroup:
    """A node group: between `min_size` and `max_size` nodes of one template.

    price_per_hour : price of one node
    kind           : name of the instance type
    limit          : maximum number of nodes of this instance type over all groups, or None
    utilization_threshold, unneeded_ns, unready_ns : overrides for this group; None uses the autoscaler's setting
    """

    name: str
    template: NodeTemplate
    min_size: int
    max_size: int
    price_per_hour: float
    kind: str
    limit: int | None = None
    all_or_nothing: bool = False
    gpu: bool = False
    utilization_threshold: float | None = None
    unneeded_ns: int | None = None
    unready_ns: int | None = None


@dataclass(frozen=True)
class LaunchFailure:
    """Requested nodes that the cloud did not provide.

    group     : index of the node group
    timed_out : True if the nodes did not join in time, and False if the launch was rejected
    """

    group: int
    count: int
    reason: str
    timed_out: bool = False


class LaunchedPort(Protocol):
    """A node whose launch was accepted.

    Attributes
    ----------
    node_row : int
        The node's row in the cluster state, or -1 until it joins.
    ended_ns : int
        When the node was terminated or its launch timed out, or NEVER.
    """

    @property
    def node_row(self) -> int: ...
    @property
    def ended_ns(self) -> int: ...


class NodeProviderPort(Protocol):
    """A cloud provider that launches and terminates the nodes of node groups.

    Launches are asynchronous: an accepted node is upcoming until it joins the cluster. A failed launch does not
    raise, and is reported by `take_failures`.
    """

    @property
    def groups(self) -> tuple[ManagedGroup, ...]:
        """The node groups. Other methods identify a group by its index in this tuple.

        The tuple is the same object until a price or the DaemonSet overhead of a template changes.
        """

    def group_of(self) -> Codes32:
        """Return the group of each node row, int32[N], or -1 for a node in no group."""

    def upcoming(self) -> Ints:
        """Return the number of requested nodes that have not joined yet, int64[G]."""

    def launch(self, group: int, count: int, now_ns: int) -> Sequence[LaunchedPort]:
        """Request `count` nodes of a group, and return the accepted launches. Each node joins after it boots."""

    def take_failures(self, late_ns: int, now_ns: int) -> list[LaunchFailure]:
        """Return the launches that failed since the previous call.

        Upcoming nodes that were requested before `late_ns` are canceled and reported as timed out.
        """

    def next_failure_ns(self, after_ns: int) -> int:
        """Return the time until which `take_failures` returns nothing, if launches time out after `after_ns`.

        Returns 0 if a failure is already waiting, and NEVER if no node is upcoming.
        """

    def terminate(self, node_row: int, now_ns: int) -> None:
        """Remove a node, with the DaemonSet pods that remain on it."""

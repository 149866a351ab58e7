"""The port through which the orchestrator's services avoid building an object for each pod and node."""

from collections.abc import Callable, Sequence
from typing import Protocol

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.models import Node, Pod
from k8slab.domain.ports.state import ClusterStatePort


class ColumnReadsPort(Protocol):
    """Gives the answers of a pair of repositories from their shared state. The caller holds the state's lock.

    Results for nodes have one entry for each of the N existing nodes, in row order. Amounts are pairs of cores and MiB.
    """

    @property
    def state(self) -> ClusterStatePort:
        """The shared state."""

    def pods(self, rows: Ints) -> list[Pod]:
        """Return copies of the pods in these rows."""

    def lazy_pods(self, find_rows: Callable[[], Ints]) -> Sequence[Pod]:
        """Return the pods in some rows. The rows are found, and each pod is built, only on access."""

    def nodes(self) -> Sequence[Node]:
        """Return the nodes, which are built on access."""

    def node_ids(self) -> list[str]:
        """Return the ID of each node."""

    def heartbeats_ns(self) -> Ints:
        """Return each node's `last_heartbeat`."""

    def store_heartbeats(self, rows: Ints, at_ns: int) -> None:
        """Set the `last_heartbeat` of the nodes in these ascending rows."""

    def node_amounts(self) -> tuple[Floats, Floats]:
        """Return the usage and the capacity of the nodes, float64[N, 2] each."""

    def pod_amounts(self, rows: Ints) -> tuple[Floats, Floats]:
        """Return the requests and the limits of the pods in these ascending rows, float64[n, 2] each."""

    def replica_rows(self, namespace: str, prefix: str) -> Ints:
        """Return the rows of a namespace's bare pods whose names start with `prefix`, except succeeded pods."""

"""Ports of a durable orchestrator: a cache of a stored cluster, and the election of the one process that writes it."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, Protocol

from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.models import ConsensusRole
from k8slab.domain.ports.clocks import TimePort
from k8slab.domain.ports.repositories import NodeRepositoryPort, PodRepositoryPort
from k8slab.domain.ports.services import ConsensusPort

# The kind of the objects whose names are the extended resources of a stored cluster.
RESOURCE_KIND: Final = "Resource"


class StoredPartPort(Protocol):
    """Controller state as objects of one kind, which a database or a Raft snapshot stores with the pods and nodes.

    Attributes
    ----------
    kind : str
        The kind of the objects, such as "Deployment".
    value_type : type
        A dataclass. Its field names are part of the stored format.
    """

    @property
    def kind(self) -> str: ...
    @property
    def value_type(self) -> type: ...

    def export(self) -> Mapping[str, Any]:
        """Return the objects by name. The result must not change later; return the same one to report no change."""

    def restore(self, values: Mapping[str, Any], /) -> object:
        """Replace all objects. The pods and nodes, and the parts that were attached earlier, are already loaded.

        Parameters
        ----------
        values : mapping of str to object
            The objects by name, in order of creation.
        """


class FencePort(Protocol):
    """The highest leader term that a store has seen. The store rejects writes from leaders of other terms."""

    def term(self) -> int:
        """Return the term, or 0 if there has been no leader."""

    def advance(self, term: int) -> bool:
        """Raise the term, and return False if it is already as high.

        Parameters
        ----------
        term : int
            The term of a new leader.
        """


class ElectionPort(ConsensusPort, Protocol):
    """A member of a group that elects the one writer of a store."""

    @property
    def member_id(self) -> str:
        """The name of this member."""

    @property
    def leader(self) -> str:
        """The name of the leader that this member last saw, or "" if there was none."""

    @property
    def standing(self) -> tuple[ConsensusRole, int]:
        """The role and term of this member. Reading it does not block."""

    def guard(self, fence: FencePort, member_id: str) -> None:
        """Advance a fence in each election, before reporting leadership.

        Parameters
        ----------
        fence : FencePort
            The fence of the store.
        member_id : str
            The name of this member, unless it has one.
        """

    def resign(self) -> None:
        """Give up leadership, and remain a candidate."""

    def stop(self) -> None:
        """Give up leadership, and stop participating."""


class ClusterCachePort(Protocol):
    """A `ClusterState` that caches a stored cluster.

    The outermost block that holds the state's lock is a transaction. Entering it loads the changes of other processes.
    Leaving it stores the block's changes, all or none, and returns once they are durable. If the block or the commit
    raises, the changes are undone before anything else is read. Both steps can raise `StoreError`.

    Each lock has a method `after_commit`, which takes a function to call if the current transaction commits.
    """

    @property
    def pods(self) -> PodRepositoryPort:
        """The pods. The repository exposes the cached state as `state`."""

    @property
    def nodes(self) -> NodeRepositoryPort:
        """The nodes, in the same state."""

    @property
    def write_lock(self) -> AbstractContextManager[Any]:
        """The state's lock, for a transaction that may write: other writers wait, so its commit does not conflict."""

    @property
    def optimistic_lock(self) -> AbstractContextManager[Any] | None:
        """The state's lock, for placing one pod without loading changes first. None while other processes write.

        Leaving it raises `VersionConflict` if the block must be repeated under `write_lock`. The first attempt may
        then have been committed, if the connection was lost.
        """

    def attach(self, parts: list[StoredPartPort], on_loaded: Callable[[int, bool], None]) -> None:
        """Store controller state too, and load what is stored.

        Parameters
        ----------
        parts : list of StoredPartPort
            The parts, each after those that it depends on. When one is loaded, so are the later ones.
        on_loaded : callable
            Called after each load, with the state's earlier version and whether to rebuild all derived state, as after
            a failed transaction.
        """

    def follow(self, election: ElectionPort, member_id: str) -> None:
        """Commit only while this member is the leader, and raise `NotLeader` otherwise.

        Parameters
        ----------
        election : ElectionPort
            This member.
        member_id : str
            Its name, unless it has one.
        """

    def leader_term(self) -> int:
        """Return the term in which this process may write, or 0 without an election. Raises `NotLeader`."""

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the rest of the journal, before the state drops it.

        Parameters
        ----------
        rows : RowMap
            The new pod rows.
        """

    def close(self) -> None:
        """Close the connections. The next transaction opens them again."""


class StoragePort(Protocol):
    """Durable storage for one cluster, which several processes may share."""

    def open_cache(self, clock: TimePort, resources: Sequence[str] = ()) -> ClusterCachePort:
        """Return a new, empty cache, which its first transaction fills.

        Parameters
        ----------
        clock : TimePort
            The clock of the cached state.
        resources : sequence of str, optional
            Extended resources of the state, besides those that are stored.
        """

"""Ports of control loops, and of the events and workloads that they write."""

from typing import Any, Protocol

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes32


class ControllerPort(Protocol):
    """A control loop that reads the state, decides by pure rules, and acts through state mutations.

    The same object runs live and in simulations: it receives the time as an argument and reads no clock.
    `k8slab.application.Calendar` calls it with the state's lock held.

    Attributes
    ----------
    name : str
        Unique within a calendar. It names the controller's random stream and its rows in the result frames.
    rank : int
        The order among controllers that are due at the same time; see `k8slab.application.runtime.calendar.Rank`.

    Notes
    -----
    A controller may set the following optional attributes to declare which events it watches. A simulation can
    fast-forward through events that no controller watches.

    watches_pods : bool, default True
        If False, pods that merely arrive, are bound and succeed do not wake the controller, although the state's
        version changes.
    watches_pending : bool, default False
        If True while `watches_pods` is False, unschedulable pods still wake the controller and end a fast-forward.
    watches_pods_on : iterable of int
        Node rows. Pods that are bound to or finish on these nodes wake the controller.
    watches_nodes : bool, default True
        If False, nodes that join do not wake the controller, except those that `watches_node` selects.
    watches_node : callable
        Takes the labels and taints of a joining node, and returns whether it wakes the controller.
    """

    @property
    def name(self) -> str: ...
    @property
    def rank(self) -> int: ...

    def next_ns(self, now_ns: int) -> int | None:
        """Return when the controller is next due.

        This is called after every time step, so it must take no more than about a microsecond.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int or None
            The due time; `now_ns` or earlier means immediately. None if nothing is due until the state changes.
        """

    def run_once(self, now_ns: int) -> None:
        """Do the work that is due.

        Afterward, `next_ns(now_ns)` must be None or in the future until another actor changes the state.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.
        """


class EventSinkPort(Protocol):
    """Receives the actions of controllers as rows of tidy tables."""

    def emit(self, table: str, **columns: Any) -> None:
        """Append rows to a table. This must not affect the simulation.

        Parameters
        ----------
        table : str
            A table of `k8slab.domain.metrics.run_tables`.
        **columns : scalar or array
            A value for every column of the table. Arrays must have the same length.
        """


class ScalePort(Protocol):
    """The scale subresource of replicated workloads, which are identified by index."""

    def owner(self, name: str) -> int:
        """Look up a workload.

        Parameters
        ----------
        name : str
            The name of the workload.

        Returns
        -------
        int
            The workload's index.

        Raises
        ------
        UnknownName
            If the workload does not exist.
        """

    def replicas(self, owner: int) -> int:
        """Return a workload's desired replica count.

        Parameters
        ----------
        owner : int
            The workload's index.

        Returns
        -------
        int
            The value of spec.replicas.
        """

    def all_replicas(self) -> Ints:
        """Return the desired replica count of every workload.

        Returns
        -------
        int64[workloads]
            The values of spec.replicas.
        """

    def pods(self, owner: int) -> Ints:
        """Return the current pods of a workload.

        Parameters
        ----------
        owner : int
            The workload's index.

        Returns
        -------
        int64[n]
            The pod rows, in the order in which the pods were added.
        """

    def members(self) -> tuple[Ints, Codes32]:
        """Return the current pods of all workloads. The same arrays are returned until a pod is added or removed.

        Returns
        -------
        pod_rows : int64[n]
            The pods.
        owners : int32[n]
            The workload index of each pod.
        """

    def scale(self, owner: int, replicas: int) -> None:
        """Set a workload's desired replica count. Pods are created or deleted when its controller next runs.

        Parameters
        ----------
        owner : int
            The workload's index.
        replicas : int
            The new value of spec.replicas.
        """

"""Ports: the small interfaces through which services reach storage, time, metrics and each other.

Each docstring is the contract for adapters. `k8slab.infrastructure.contract` checks repository adapters against it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, runtime_checkable

import numpy as np
import numpy.typing as npt

from k8slab.domain.api_objects import ApiObjects
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NOT_STARTED, Codes, Codes32, Names, NodeColumns, PodColumns, Taints, Tolerations
from k8slab.domain.models import (
    AutoScalingConfig,
    Node,
    Pod,
    PodPhase,
    RaftState,
    ScalingDirection,
    SelfHealingEvent,
)
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.resources import ResourceSchema

if TYPE_CHECKING:
    from k8slab.domain.scheduling.queueing import Event, Hints, PodInfo

# -- repositories --------------------------------------------------------------


@runtime_checkable
class PodRepositoryPort(Protocol):
    """Stores pods by ID. A pod that is read back equals the saved pod in every field.

    Pods are copied on save and on read: modifying one has no effect until it is saved again. Implementations must be
    thread-safe.
    """

    def save_pod(self, pod: Pod) -> None:
        """Insert a pod, or replace the pod with the same ID without changing its position in the order.

        Parameters
        ----------
        pod : Pod
            The pod to store.
        """

    def get_pod(self, pod_id: str) -> Pod | None:
        """Look up a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Returns
        -------
        Pod or None
            A copy of the pod, or None if it does not exist.
        """

    def list_pods(self, namespace: str | None = None) -> list[Pod]:
        """List pods in the order in which they were first saved.

        Parameters
        ----------
        namespace : str, optional
            List only the pods of this namespace. By default all pods.

        Returns
        -------
        list of Pod
            Copies of the pods.
        """

    def delete_pod(self, pod_id: str) -> bool:
        """Delete a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Returns
        -------
        bool
            False if the pod does not exist.
        """

    def update_pod_phase(self, pod_id: str, phase: PodPhase) -> None:
        """Set a pod's phase and no other field. Do nothing if the pod does not exist.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.
        phase : PodPhase
            The new phase.
        """


@runtime_checkable
class NodeRepositoryPort(Protocol):
    """Stores nodes by ID, under the same rules as `PodRepositoryPort`.

    A node's usage may exceed both the requests of its pods and its allocatable resources.
    """

    def save_node(self, node: Node) -> None:
        """Insert a node, or replace the node with the same ID without changing its position in the order.

        Parameters
        ----------
        node : Node
            The node to store.
        """

    def get_node(self, node_id: str) -> Node | None:
        """Look up a node.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Returns
        -------
        Node or None
            A copy of the node, or None if it does not exist.
        """

    def list_nodes(self) -> list[Node]:
        """List all nodes in the order in which they were first saved. Schedulers break ties by this order.

        Returns
        -------
        list of Node
            Copies of the nodes.
        """

    def update_node_resources(self, node_id: str, cpu_used: float, memory_used: float) -> None:
        """Set a node's usage and no other field. Do nothing if the node does not exist.

        Parameters
        ----------
        node_id : str
            The ID of the node.
        cpu_used : float
            CPU in use, in cores.
        memory_used : float
            Memory in use, in MiB.
        """


# -- services ------------------------------------------------------------------


@runtime_checkable
class SchedulerPort(Protocol):
    """Assigns pods to nodes."""

    def schedule_pod(self, pod: Pod) -> bool:
        """Bind a pod to a node.

        Parameters
        ----------
        pod : Pod
            The pod to place. It is updated in place with the result.

        Returns
        -------
        bool
            False if no node fits, in which case nothing has changed.
        """

    def find_best_node(self, pod: Pod) -> Node | None:
        """Select a node for a pod without binding it.

        Parameters
        ----------
        pod : Pod
            The pod to evaluate.

        Returns
        -------
        Node or None
            The node that the pod would be bound to, or None if no node fits.
        """


@runtime_checkable
class AutoScalerPort(Protocol):
    """Adjusts the replica count of deployments to their utilization."""

    def configure_autoscaling(self, config: AutoScalingConfig) -> None:
        """Start autoscaling a deployment.

        Parameters
        ----------
        config : AutoScalingConfig
            The deployment and its scaling rule. It replaces any configuration with the same ID.
        """

    def check_autoscaling(self) -> None:
        """Evaluate every configured deployment, and scale it by one replica if its rule requires that."""

    def scale_deployment(self, config: AutoScalingConfig, direction: ScalingDirection) -> None:
        """Scale a deployment by one replica, regardless of its rule.

        Parameters
        ----------
        config : AutoScalingConfig
            The deployment to scale.
        direction : ScalingDirection
            UP adds a pending pod, and DOWN removes a pod.
        """


@runtime_checkable
class SelfHealingPort(Protocol):
    """Recovers from pod and node failures, and records its actions."""

    def heal_failed_pod(self, pod: Pod) -> None:
        """Restart a pod on its node, or make it pending so that it is rescheduled.

        Parameters
        ----------
        pod : Pod
            The failed pod.
        """

    def evacuate_node(self, node: Node) -> None:
        """Cordon a node and make its pods pending.

        Parameters
        ----------
        node : Node
            The node to evacuate.
        """

    def record_healing_event(self, event: SelfHealingEvent) -> None:
        """Append an event to the history.

        Parameters
        ----------
        event : SelfHealingEvent
            The event to record.
        """

    def get_healing_events(self, limit: int = 100) -> list[SelfHealingEvent]:
        """Return the most recent events.

        Parameters
        ----------
        limit : int, default 100
            The maximum number of events.

        Returns
        -------
        list of SelfHealingEvent
            The events, oldest first.
        """


@runtime_checkable
class HealthMonitorPort(Protocol):
    """Detects failed pods and nodes."""

    def check_pod_health(self) -> None:
        """Check all pods once."""

    def check_node_health(self) -> None:
        """Check all nodes once."""

    def start_monitoring(self) -> None:
        """Start periodic checks in the background."""


@runtime_checkable
class ConsensusPort(Protocol):
    """A member of a Raft cluster."""

    def get_raft_state(self) -> RaftState:
        """Return the member's state.

        Returns
        -------
        RaftState
            A copy of the role, term, log and commit index.
        """

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        """Append an entry to the replicated log.

        Parameters
        ----------
        entry : dict
            The content of the entry.

        Returns
        -------
        bool
            False if this member is not the leader. True does not imply that the entry is committed.
        """

    def send_heartbeats(self) -> None:
        """Send heartbeats to the followers, if this member is the leader."""

    def conduct_election(self) -> None:
        """Start an election immediately."""

    def start_consensus_protocol(self) -> None:
        """Start participating in the cluster."""


@runtime_checkable
class SchedulingQueuePort(Protocol):
    """Holds pending pods and decides which one is attempted next. It has its own clock.

    A popped pod is in flight until exactly one of `done`, `requeue_unschedulable` or `requeue_error` is called for it.
    Calling one of these for a pod that is not in flight, or adding a pod twice, raises StateConflict. The scheduler
    forwards cluster events with `handle_event`, because they may make pending pods schedulable.
    """

    def heed(self, hints: Hints) -> None:
        """Register the queueing hints of the scheduler's plugins. Call this before adding pods.

        Parameters
        ----------
        hints : Hints
            The events that each plugin depends on. Ignored if the queue was created with hints.
        """

    def add(self, pod: PodInfo) -> None:
        """Add a pending pod.

        Parameters
        ----------
        pod : PodInfo
            The new pod. It cannot be popped while it has scheduling gates.
        """

    def pop(self) -> PodInfo | None:
        """Take the next pod to attempt: highest priority first, then longest pending.

        Returns
        -------
        PodInfo or None
            The pod, which is in flight from then on, or None if no pod is ready.
        """

    def done(self, pod: PodInfo) -> None:
        """Finish a pod that was bound or will not be retried.

        Parameters
        ----------
        pod : PodInfo
            A pod in flight.
        """

    def requeue_unschedulable(self, pod: PodInfo, rejected_by: Iterable[str], pending: Iterable[str] = ()) -> str:
        """Requeue an unschedulable pod until an event may make it schedulable.

        Parameters
        ----------
        pod : PodInfo
            A pod in flight.
        rejected_by : iterable of str
            The plugins that rejected the pod.
        pending : iterable of str, default ()
            The plugins that returned kube-scheduler's Pending status.

        Returns
        -------
        str
            The sub-queue that holds the pod, such as "unschedulable" or "backoff".
        """

    def requeue_error(self, pod: PodInfo) -> str:
        """Requeue a pod with backoff after an error.

        Parameters
        ----------
        pod : PodInfo
            A pod in flight.

        Returns
        -------
        str
            The sub-queue that holds the pod.
        """

    def update(self, pod: PodInfo) -> str:
        """Update a pending pod, which may make it schedulable. An unknown pod is added.

        Parameters
        ----------
        pod : PodInfo
            The changed pod.

        Returns
        -------
        str
            The sub-queue that holds the pod.
        """

    def delete(self, pod: PodInfo) -> bool:
        """Remove a pod. A pod in flight will not be requeued.

        Parameters
        ----------
        pod : PodInfo
            The pod to remove.

        Returns
        -------
        bool
            False if the pod is unknown.
        """

    def activate(self, pod: PodInfo) -> bool:
        """Make a pod ready to be popped immediately.

        Parameters
        ----------
        pod : PodInfo
            The pod to activate.

        Returns
        -------
        bool
            False if the pod is not delayed, is gated or is unknown.
        """

    def move_on(self, event: Event) -> int:
        """Report a cluster event, and requeue the pods that it may make schedulable.

        Parameters
        ----------
        event : Event
            The change in the cluster.

        Returns
        -------
        int
            The number of pods that will be retried.
        """

    def next_flush_ns(self) -> int | None:
        """Return the next time at which a pod is retried without any event.

        Returns
        -------
        int or None
            The time in nanoseconds, or None if no retry is scheduled.
        """


# -- time, health, state ---------------------------------------------------------


class TimePort(Protocol):
    """A source of time that never goes backward."""

    def now(self) -> int:
        """Return the current time in nanoseconds since the Unix epoch."""


class ClockPort(TimePort, Protocol):
    """A source of time that also supports waiting.

    VirtualClock jumps ahead and WallClock sleeps. Callers must not depend on which one they have.
    """

    def sleep_until(self, at_ns: int) -> None:
        """Return once the clock has reached a time.

        Parameters
        ----------
        at_ns : int
            The time in nanoseconds since the Unix epoch. If it is in the past, return immediately.
        """


class HealthSourcePort(Protocol):
    """A source of pod failures and node heartbeats: real reports or a fault model."""

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        """Report new pod failures. Each failure is reported once.

        Parameters
        ----------
        running : sequence of Pod
            The pods to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the pods that have failed.
        """

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        """Report the nodes that sent a heartbeat since the previous call.

        Parameters
        ----------
        nodes : sequence of Node
            The nodes to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the nodes that sent a heartbeat.
        """


# The event types of the state journal, one per kind of mutation. A type's code is its index.
EVENT_TYPES: Final = (
    "NODE_ADDED", "NODE_REMOVED", "NODE_STATE", "NODE_UPDATED", "POD_ADDED", "BOUND", "UNBOUND", "PHASE", "FINISHED",
    "POD_REMOVED", "POD_UPDATED", "NOMINATED", "LEAVING", "READY", "RESTARTED",
)  # fmt: skip
VERBS: Final = EVENT_TYPES  # released name
# These events change neither the node of a pod nor the resources that it holds.
OF_CONTAINERS: Final = frozenset(("READY", "RESTARTED"))


class Change(NamedTuple):
    """One mutation of a cluster state, on one or more rows.

    Attributes
    ----------
    time_ns : int
        The time of the mutation, in nanoseconds.
    verb : str
        The event type, one of `EVENT_TYPES`.
    pod_rows : int64[n]
        The affected pods; -1 if the event has no pod.
    node_rows : int64[n]
        The affected nodes; -1 if the event has no node.
    value : int
        The value that the mutation set, as stored in the journal.
    devices : int64[n], optional
        For "BOUND", a bitmask of the devices that each pod received. None if no node has devices.
    """

    time_ns: int
    verb: str
    pod_rows: Ints
    node_rows: Ints
    value: int
    devices: Ints | None = None


class Record(NamedTuple):
    """Journal events in columnar form, one row per event, for readers that process thousands at once.

    Attributes
    ----------
    verb : int8[K]
        The event types, as indices into `EVENT_TYPES`.
    pod : int64[K]
        The pod rows; -1 if the event has no pod.
    node : int64[K]
        The node rows; -1 if the event has no node.
    at_ns : int64[K]
        The times in nanoseconds, in ascending order.
    """

    verb: npt.NDArray[np.int8]
    pod: Ints
    node: Ints
    at_ns: Ints

    def part(self, first: int, stop: int) -> Record:
        """Return a range of rows.

        Parameters
        ----------
        first, stop : int
            The first row, and the row after the last.

        Returns
        -------
        Record
            Views of the rows.
        """
        return Record(self.verb[first:stop], self.pod[first:stop], self.node[first:stop], self.at_ns[first:stop])

    def places(self, pod_node: Codes32) -> Ints:
        """Return the node of each event, using the pod's current node if the event has none.

        Parameters
        ----------
        pod_node : int32[P]
            The current node row of each pod.

        Returns
        -------
        int64[K]
            The node rows; -1 if the event has no node and its pod is not bound.
        """
        nodes = self.node.copy()
        (unnamed,) = (nodes < 0).nonzero()
        nodes[unnamed] = pod_node[self.pod[unnamed]]
        return nodes


@runtime_checkable
class ClusterStatePort(Protocol):
    """The cluster as columns, with the mutations that write them, for decisions on whole batches.

    A repository that is a view of a state exposes it as `state`. Pods and nodes are identified by their rows. Callers
    hold `lock` from reading the columns until they have acted on them, and never write to the arrays. A mutation that
    raises leaves the state unchanged. In shapes, N is the number of node rows, P of pod rows and R of resources.

    `k8slab.state.ClusterState` documents the parameters and errors of each member.
    """

    @property
    def schema(self) -> ResourceSchema:
        """The resources, in row order."""

    @property
    def lock(self) -> AbstractContextManager[Any]:
        """The lock that guards the state."""

    @property
    def version(self) -> int:
        """The number of mutations so far."""

    @property
    def objects(self) -> ApiObjects:
        """The namespaces, services, controllers and disruption budgets."""

    # nodes
    @property
    def node_count(self) -> int:
        """The number of node rows, including removed nodes."""

    @property
    def node_names(self) -> Names:
        """The name of each node row."""

    @property
    def node_alive(self) -> npt.NDArray[np.bool_]:
        """bool[N]: False for removed nodes."""

    @property
    def node_state(self) -> npt.NDArray[np.int8]:
        """int8[N]: index into `NODE_STATES`."""

    @property
    def allocatable(self) -> Ints:
        """int64[R, N]: the resources available to pods."""

    @property
    def requested(self) -> Ints:
        """int64[R, N]: the requests of bound pods, plus `foreign`."""

    @property
    def foreign(self) -> Ints:
        """int64[R, N]: usage that is not attributed to a pod."""

    # pods
    @property
    def pod_count(self) -> int:
        """The number of pod rows, including removed pods."""

    @property
    def lowest_priority(self) -> int:
        """A lower bound on the priority of every pod so far."""

    @property
    def pod_alive(self) -> npt.NDArray[np.bool_]:
        """bool[P]: False for removed pods."""

    @property
    def pod_phase(self) -> npt.NDArray[np.int8]:
        """int8[P]: index into `POD_PHASES`."""

    @property
    def pod_node(self) -> Codes32:
        """int32[P]: the node on which each pod holds resources; -1 for none."""

    @property
    def pod_last_node(self) -> Codes32:
        """int32[P]: the node to which each pod was last bound; -1 if it never was."""

    @property
    def pod_nominated(self) -> Codes32:
        """int32[P]: the nominated node of each pending pod; -1 for none."""

    @property
    def pod_priority(self) -> Codes32:
        """int32[P]: the priority of each pod."""

    @property
    def pod_request(self) -> Ints:
        """int64[P, R]: the requests of each pod."""

    @property
    def pod_leaving(self) -> npt.NDArray[np.int8]:
        """int8[P]: whether each pod is terminating, as an index into `LEAVING`."""

    @property
    def pod_owner(self) -> Codes32:
        """int32[P]: the index of each pod's workload; -1 for none."""

    @property
    def pod_started(self) -> Ints:
        """int64[P]: the time of each pod's latest binding; `NOT_STARTED` if it has no node."""

    @property
    def pod_runs_ns(self) -> Ints:
        """int64[P]: the time, possibly in the future, from which each pod's containers run; or `NEVER`."""

    @property
    def pod_ready_ns(self) -> Ints:
        """int64[P]: the time, possibly in the future, from which each pod is ready; or `NEVER`."""

    @property
    def pod_unready_ns(self) -> Ints:
        """int64[P]: when each pod was last ready, or else was bound; `NEVER` if it has no node."""

    @property
    def pod_restarts(self) -> Codes32:
        """int32[P]: the container restart count of each pod."""

    # queries
    def node_name(self, node_row: int) -> str:
        """Return the name of a node."""

    def pod_name(self, pod_row: int) -> str:
        """Return the name of a pod."""

    def node_row(self, name: str) -> int:
        """Return the row of a node, or -1 if it does not exist or was removed."""

    def pod_row(self, name: str) -> int:
        """Return the row of a pod, or -1 if it does not exist or was removed."""

    def node_columns(self) -> NodeColumns:
        """Return all node rows and their pods in the form that policies read."""

    def node_taints(self, node_row: int) -> Taints:
        """Return the taints of a node."""

    def pod_columns(self, pod_rows: npt.NDArray[Any] | None = None) -> PodColumns:
        """Return pods, by default the pending ones, in the form that policies read."""

    def plain(self, pod_rows: Ints) -> npt.NDArray[np.bool_]:
        """Return bool[n]: which pods depend only on nodes and free capacity, not on other pods."""

    def pending_rows(self) -> Ints:
        """Return the rows of the pending pods, in the order in which they were added."""

    def pods_on(self, node_row: int | Ints) -> Ints:
        """Return the rows of the pods bound to one or more nodes, in the order in which they were added."""

    def node_labels(self, node_row: int) -> dict[str, str]:
        """Return the labels of a node."""

    def node_label(self, key: str) -> Codes[str] | None:
        """Return the column of one label, or None if no node ever had it."""

    def changes(self, since: int) -> Sequence[Change]:
        """Return the mutations after version `since`, in order."""

    def touched(self, since: int) -> Ints:
        """Return the pod rows of the mutations after version `since`, in order; -1 if one has no pod."""

    def came_since(self, from_ns: int) -> Ints:
        """Return the rows of the pods that arrived at or after a time."""

    def record(self, since: int) -> Record:
        """Return the mutations after version `since` in columnar form."""

    # node mutations
    def set_node_state(self, node_row: int, code: int) -> None:
        """Set a node's state to an index into `NODE_STATES`."""

    def update_node(
        self,
        node_row: int,
        *,
        allocatable: npt.ArrayLike | None = None,
        taints: Taints | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> None:
        """Replace a node's allocatable resources, taints or labels. None keeps the current value."""

    def remove_node(self, node_row: int) -> None:
        """Remove a node. Raises StateConflict if pods are bound to it."""

    def set_objects(self, objects: ApiObjects) -> None:
        """Replace the namespaces, services, controllers and disruption budgets."""

    # pod mutations
    def add_pods(
        self,
        names: Names | Iterable[str],
        requests: npt.ArrayLike,
        *,
        namespaces: Codes[str] | None = None,
        tolerations: Codes[Tolerations] | None = None,
        priority: npt.ArrayLike | None = None,
        labels: Mapping[str, Codes[str]] | None = None,
        specs: Codes[PodSpec] | None = None,
        leaving: npt.ArrayLike = 0,
        started_ns: npt.ArrayLike = NOT_STARTED,
        owner: npt.ArrayLike = -1,
        startup_ns: npt.ArrayLike = 0,
        arrived: bool = True,
    ) -> Ints:
        """Add pending pods and return their rows. With `arrived=False`, only reserve the rows."""

    def update_pod(self, pod_row: int, *, request: npt.ArrayLike | None = None, force: bool = False) -> None:
        """Replace a pod's request. Raises NotEnoughCapacity if its node cannot hold it, unless `force` is set."""

    def arrive(self, pod_rows: int | Ints) -> None:
        """Make pods that were added with `arrived=False` pending."""

    def bind(
        self, pod_rows: int | Ints, node_rows: int | Ints, *, devices: npt.ArrayLike | None = None, force: bool = False
    ) -> None:
        """Bind pending pods. Raises NotEnoughCapacity if a node cannot hold them, unless `force` is set."""

    def unbind(self, pod_rows: int | Ints) -> None:
        """Make bound pods pending again and release their resources."""

    def nominate(self, pod_rows: int | Ints, node_rows: int | Ints) -> None:
        """Set the nominated node of pending pods; -1 clears it."""

    def set_leaving(self, pod_rows: int | Ints, code: int) -> None:
        """Mark pods as terminating, with an index into `LEAVING`. They keep their resources."""

    def set_ready(self, pod_rows: int | Ints, at_ns: int) -> None:
        """Set the time from which bound pods are ready; `NEVER` marks them as not ready."""

    def restart(self, pod_rows: int | Ints, at_ns: int) -> None:
        """Stop the containers of bound pods, and run them again from `at_ns`."""

    def finish(self, pod_rows: int | Ints, code: int = ...) -> None:
        """End pods in the phase succeeded or failed, and release their resources."""

    def remove_pods(self, pod_rows: int | Ints) -> None:
        """Remove pods and release their resources."""


class IntentPort(TimePort, Protocol):
    """Replicates commands that change the cluster: the leader orders them, and every member applies them.

    While a command is applied, `now()` returns its timestamp, so that all members record the same time.
    """

    def register(self, verb: str, act: Callable[..., Any]) -> None:
        """Register the handler of a command.

        Parameters
        ----------
        verb : str
            The name of the command.
        act : callable
            Applies the command. It must behave identically on every member.
        """

    def keep(self, part: str, take: Callable[[], Any], put: Callable[[Any], object]) -> None:
        """Include a piece of replicated state in snapshots.

        Pieces are restored in the order in which they were registered.

        Parameters
        ----------
        part : str
            The name of the piece.
        take : callable
            Returns a copy of the state.
        put : callable
            Replaces the state with a copy that `take` returned.
        """

    def decide(self, verb: str, *arguments: Any, **named: Any) -> Any:
        """Commit a command and apply it on this member.

        A call from within a handler runs as part of the command that is being applied. Exceptions from the handler
        propagate.

        Parameters
        ----------
        verb : str
            The name of a registered command.
        *arguments, **named
            The arguments of its handler.

        Returns
        -------
        object
            The return value of the handler.

        Raises
        ------
        NotLeader
            If this member is not the leader.
        NotCommitted
            If the commit was not confirmed in time. The command may still be committed.
        """


# -- controllers and their dependencies --------------------------------------------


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


class HeartbeatPort(Protocol):
    """Reports when a failure detector starts or stops suspecting a node.

    A simulation computes these transitions analytically; a live system derives them from heartbeats.
    """

    def next_ns(self, now_ns: int) -> int | None:
        """Return the time of the next transition, assuming no new input.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int or None
            The time in nanoseconds, or None if no transition is expected.
        """

    def take(self, now_ns: int) -> tuple[Ints, npt.NDArray[np.bool_]]:
        """Consume the transitions up to a time, in order.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        node_rows : int64[C]
            The node of each transition.
        suspected : bool[C]
            Whether the node is suspected after the transition.
        """


class EventSinkPort(Protocol):
    """Receives the actions of controllers as rows of tidy tables."""

    def emit(self, table: str, **columns: Any) -> None:
        """Append rows to a table. This must not affect the simulation.

        Parameters
        ----------
        table : str
            A table of `k8slab.domain.run_tables`.
        **columns : scalar or array
            A value for every column of the table. Arrays must have the same length.
        """


class UsagePort(Protocol):
    """The resource usage of pods, as a metrics server reports it: computed in a simulation, measured live."""

    def usage(self, pod_rows: Ints, now_ns: int) -> Ints:
        """Return the current usage of pods.

        Parameters
        ----------
        pod_rows : int64[n]
            The pods.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int64[n, R]
            The usage in each resource's unit; 0 for pods that are not running.
        """


class MetricsPort(Protocol):
    """The Kubernetes metrics APIs: resource, container, pod, object and external metrics.

    Methods raise MetricUnavailable if a metric cannot be retrieved. A sample time of `NEVER` means that the pod has no
    sample.
    """

    @property
    def window_ns(self) -> int:
        """The averaging window of a sample, in nanoseconds."""

    def resources(self, pod_rows: Ints, resources: Sequence[int], now_ns: int) -> tuple[Ints, Ints]:
        """Return the latest resource usage of pods.

        Parameters
        ----------
        pod_rows : int64[n]
            The pods.
        resources : sequence of int
            The indices of C resources in the schema.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        usage : int64[C, n]
            The usage in each resource's unit.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def containers(self, container: str, pod_rows: Ints, resource: int, now_ns: int) -> tuple[Ints, Ints, Ints]:
        """Return the latest resource usage of one container of each pod.

        Parameters
        ----------
        container : str
            The name of the container.
        pod_rows : int64[n]
            The pods.
        resource : int
            The index of the resource in the schema.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        usage, requests : int64[n]
            The container's usage and request, in the resource's unit.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def pods(self, name: str, pod_rows: Ints, now_ns: int) -> tuple[Ints, Ints]:
        """Return a custom metric of pods.

        Parameters
        ----------
        name : str
            The name of the metric.
        pod_rows : int64[n]
            The pods.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        values : int64[n]
            The values in milli-units.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def values(self, name: str, now_ns: int) -> tuple[int, ...]:
        """Return an object metric or an external metric.

        Parameters
        ----------
        name : str
            The name of the metric.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        tuple of int
            The value of each series, in milli-units.
        """

    def steady_until_ns(self, now_ns: int) -> int:
        """Return the time until which all metrics stay constant, provided that no pod changes.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int
            The time in nanoseconds; `now_ns` if the metrics vary on their own.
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

"""Ports of the orchestrator's services."""

from typing import Any, Protocol, runtime_checkable

from k8slab.domain.models import (
    AutoScalingConfig,
    Node,
    Pod,
    RaftState,
    ScalingDirection,
    SelfHealingEvent,
)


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

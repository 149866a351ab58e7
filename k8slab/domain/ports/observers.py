"""The port through which an orchestrator reports its work, for metrics."""

from typing import Literal, Protocol

from k8slab.domain.models import SelfHealingEvent


class OrchestratorObserver(Protocol):
    """Receives measurements from any thread, with the state locked. Its methods must return quickly and not raise."""

    def attempted(self, result: Literal["scheduled", "unschedulable", "error"], duration_s: float) -> None:
        """Record one attempt to schedule a pod.

        Parameters
        ----------
        result : {"scheduled", "unschedulable", "error"}
            The outcome.
        duration_s : float
            The time for placement and binding, in seconds.
        """

    def retried_pending(self, unschedulable: int) -> None:
        """Record that all pending pods were tried.

        Parameters
        ----------
        unschedulable : int
            The number of pods that remain pending.
        """

    def attempted_preemption(self) -> None:
        """Record that an unschedulable pod was passed to preemption."""

    def preempted(self, victims: int) -> None:
        """Record one preemption.

        Parameters
        ----------
        victims : int
            The number of pods that it evicts.
        """

    def scaled(self, autoscaler: Literal["horizontal", "threshold"], change: int) -> None:
        """Record that an autoscaler changed a replica count.

        Parameters
        ----------
        autoscaler : {"horizontal", "threshold"}
            The kind of autoscaler.
        change : int
            The number of replicas added, or the negated number removed. Never 0.
        """

    def healed(self, event: SelfHealingEvent) -> None:
        """Record a healing event.

        Parameters
        ----------
        event : SelfHealingEvent
            The event.
        """

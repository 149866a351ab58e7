"""The interface through which a scheduler of a real cluster reports its work, for logs and metrics."""

from typing import Literal, Protocol

AttemptResult = Literal["scheduled", "unschedulable", "error"]


class SchedulerObserver(Protocol):
    """Receives measurements from the scheduling thread. Its methods must return quickly."""

    def attempted(self, result: AttemptResult, duration_s: float) -> None:
        """Record one attempt to schedule a pod, with the time for placement and binding."""

    def attempted_preemption(self) -> None:
        """Record one search for victims."""

    def preempted(self, victims: int) -> None:
        """Record the number of victims of one preemption."""

    def queue_changed(self, active: int, backoff: int, unschedulable: int, gated: int) -> None:
        """Record the number of pending pods in each of kube-scheduler's queues."""

    def leadership_changed(self, leading: bool) -> None:
        """Record that this process gained or lost the Lease."""

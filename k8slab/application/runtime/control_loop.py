"""The control loop of a live cluster, which runs all controllers on one event calendar."""

import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, Final

from k8slab.application.runtime.calendar import Calendar, Rank, Ticks
from k8slab.application.scheduling.pod_scheduler import PodScheduler
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import AutoScalerPort, ClockPort, ConsensusPort, ControllerPort, HealthMonitorPort
from k8slab.domain.raft.errors import NotLeader

_LOG: Final = logging.getLogger("k8slab")
# Names of the health monitor's periodic checks.
HEALTH_CHECKS: Final = ("pod-check", "node-check")


class PeriodicController:
    """A controller that calls `act` without arguments, periodically and on request."""

    def __init__(self, name: str, rank: int, act: Callable[[], object], period_ns: int, start_ns: int) -> None:
        self.name = name
        self.rank = rank
        self._act = act
        self._ticks = Ticks(period_ns, start_ns)

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        # Advance first, so that a failing check is retried after one period instead of in a tight loop.
        self._ticks.take(now_ns)
        self._act()

    def trigger(self, now_ns: int) -> None:
        """Make the controller due now. The following run is one period later."""
        self._ticks.next_ns = now_ns


class _IsolatedController:
    """Wraps a controller so that an exception suspends it temporarily without stopping the others.

    retry_ns   : by controller name, the time until which it is suspended
    on_failure : called with the name, exception and time. It suspends the controller and returns the retry time
    """

    def __init__(
        self, controller: ControllerPort, retry_ns: Mapping[str, int], on_failure: Callable[[str, Exception, int], int]
    ) -> None:
        self.name = controller.name
        self.rank = controller.rank
        self._controller = controller
        self._retry_ns = retry_ns
        self._on_failure = on_failure

    def next_ns(self, now_ns: int) -> int | None:
        retry_at_ns = self._retry_ns.get(self.name, 0)
        if now_ns < retry_at_ns:
            return retry_at_ns
        try:
            return self._controller.next_ns(now_ns)
        except Exception as failure:
            return self._on_failure(self.name, failure, now_ns)

    def run_once(self, now_ns: int) -> None:
        try:
            self._controller.run_once(now_ns)
        except NotLeader:
            raise  # without leadership, no other controller may act either
        except Exception as failure:
            self._on_failure(self.name, failure, now_ns)


class ControlLoop:
    """Runs the services' periodic checks, and any other controllers, on the calendar that simulations use.

    Each round detects and heals failures, scales deployments and then places pending pods, so a pod that becomes
    pending is placed in the same round. As in Kubernetes, a failing controller does not block the others. Its exception
    is logged, and it is retried after `interval_s`.

    Parameters
    ----------
    monitor : HealthMonitorPort
        Checks the health of pods and nodes.
    autoscaler : AutoScalerPort
        Scales deployments.
    scheduler : PodScheduler
        Places pending pods.
    consensus : ConsensusPort
        Sends Raft heartbeats.
    clock : ClockPort
        The time source.
    interval_s : float
        The time between checks, in seconds.
    lock : context manager, optional
        A reentrant lock that is held during each time step. The default is a new lock.
    on_failure : callable, optional
        Called with the name and the exception of each controller that fails.

    Attributes
    ----------
    calendar : Calendar
        The event calendar that runs the controllers.
    """

    def __init__(
        self,
        monitor: HealthMonitorPort,
        autoscaler: AutoScalerPort,
        scheduler: PodScheduler,
        consensus: ConsensusPort,
        *,
        clock: ClockPort,
        interval_s: float,
        lock: AbstractContextManager[Any] | None = None,
        on_failure: Callable[[str, Exception], object] | None = None,
    ) -> None:
        self._clock = clock
        self._report_failure = on_failure
        # Adding a controller blocks until the current time step ends.
        self._lock = lock if lock is not None else threading.RLock()
        period_ns = max(round(interval_s * SECOND_NS), 1)
        checks = (
            ("consensus-check", Rank.ARRIVALS, consensus.send_heartbeats),
            ("pod-check", Rank.KUBELET, monitor.check_pod_health),
            ("node-check", Rank.HEALTH, monitor.check_node_health),
            ("autoscaling-check", Rank.AUTOSCALING, autoscaler.check_autoscaling),
            ("pending-check", Rank.SCHEDULING, scheduler.schedule_pending),
        )
        start_ns = clock.now() + period_ns
        self._services = [PeriodicController(name, rank, act, period_ns, start_ns) for name, rank, act in checks]
        self._replaced_checks: list[PeriodicController] = []
        self._period_ns = period_ns
        self._retry_ns: dict[str, int] = {}
        self._failures: list[Exception] = []
        self.calendar = Calendar(clock, lock=self._lock)
        for service in self._services:
            self.add(service)

    def add(self, controller: ControllerPort) -> None:
        """Add a controller. Raises StateConflict if its name is taken."""
        with self._lock:
            self.calendar.add(_IsolatedController(controller, self._retry_ns, self._on_failure))

    def _on_failure(self, name: str, failure: Exception, now_ns: int) -> int:
        self._retry_ns[name] = until_ns = now_ns + self._period_ns
        self._failures.append(failure)
        if self._report_failure is not None:
            self._report_failure(name, failure)
        _LOG.error("controller %r failed; retrying in %g s", name, self._period_ns / SECOND_NS, exc_info=failure)
        return until_ns

    def remove(self, name: str) -> None:
        """Remove a controller by name. Raises UnknownName if there is none."""
        with self._lock:
            self.calendar.remove(name)

    def replace_health_checks(self, controllers: Iterable[ControllerPort]) -> None:
        """Replace the monitor's pod and node checks with other controllers."""
        with self._lock:
            for name in HEALTH_CHECKS:
                self.calendar.remove(name)
            self._replaced_checks = [service for service in self._services if service.name in HEALTH_CHECKS]
            self._services = [service for service in self._services if service.name not in HEALTH_CHECKS]
            for controller in controllers:
                self.add(controller)

    def restore_health_checks(self, names: Iterable[str]) -> None:
        """Undo `replace_health_checks`, given the names of its controllers."""
        with self._lock:
            for name in names:
                self.calendar.remove(name)
            for service in self._replaced_checks:
                self._services.append(service)
                self.add(service)

    def step(self) -> None:
        """Run all checks now, along with every other controller that is due.

        Raises
        ------
        Exception
            The first exception that a controller raised, after all controllers have run.
        """
        with self._lock:
            now_ns = self._clock.now()
            for service in self._services:
                service.trigger(now_ns)
            self._retry_ns.clear()
            self._step_calendar()
            if self._failures:
                raise self._failures[0]

    def _step_calendar(self) -> None:
        """Run the controllers that are due."""
        # Lock before clearing, because another thread may be about to raise the failures of its own step.
        with self._lock:
            self._failures = []
            self.calendar.step()

    def run_due(self) -> float | None:
        """Run the controllers that are due. Return the seconds until the next is due, or None."""
        self._step_calendar()
        at_ns = self.calendar.next_ns()
        return None if at_ns == NEVER else max(at_ns - self._clock.now(), 0) / SECOND_NS

"""The control loop: everything that runs by itself, on one calendar by the wall clock."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, Final

from k8slab.application.raft.consensus_manager import ConsensusManager
from k8slab.application.runtime.calendar import Calendar, Rank, Ticks
from k8slab.application.scheduling.pod_scheduler import PodScheduler
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import AutoScalerPort, ClockPort, ControllerPort, HealthMonitorPort
from k8slab.domain.raft.errors import NotLeader

_LOG: Final = logging.getLogger("k8slab")
# The services' checks of pods and nodes.
HEALTH_CHECKS: Final = ("pod-check", "node-check")


class PeriodicController:
    """A service's check as a control loop: every so often, and when it is asked for.

    act : called without arguments
    """

    def __init__(self, name: str, rank: int, act: Callable[[], object], period_ns: int, start_ns: int) -> None:
        self.name = name
        self.rank = rank
        self._act = act
        self._ticks = Ticks(period_ns, start_ns)

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        # Taken first: what fails is tried again a period later, and not at once for ever.
        self._ticks.take(now_ns)
        self._act()

    def ask(self, now_ns: int) -> None:
        """Be due now; the next time is a period later."""
        self._ticks.next_ns = now_ns


class _Sheltered:
    """A controller that fails alone: the others go on, and it rests for a while.

    resting : until when whoever failed does, by name
    failed  : told of each failure and its time; makes it rest, and says until when
    """

    def __init__(
        self, controller: ControllerPort, resting: Mapping[str, int], failed: Callable[[str, Exception, int], int]
    ) -> None:
        self.name = controller.name
        self.rank = controller.rank
        self._controller = controller
        self._resting = resting
        self._failed = failed

    def next_ns(self, now_ns: int) -> int | None:
        rests_until_ns = self._resting.get(self.name, 0)
        if now_ns < rests_until_ns:
            return rests_until_ns
        try:
            return self._controller.next_ns(now_ns)
        except Exception as failure:
            return self._failed(self.name, failure, now_ns)

    def run_once(self, now_ns: int) -> None:
        try:
            self._controller.run_once(now_ns)
        except NotLeader:
            raise  # nor may any other decide
        except Exception as failure:
            self._failed(self.name, failure, now_ns)


class ControlLoop:
    """The services' checks and any further controllers on one calendar: the one that simulations run on, too.

    interval_s : how often the services check
    lock       : held while an instant's controllers run

    What failed is noticed and healed, deployments are scaled, what waits is placed: in this
    order, so that what one made pending needn't wait for the next round. As in Kubernetes, where each runs by itself,
    one that raises keeps no other from its work: that is logged, and it is tried again `interval_s` later.
    """

    def __init__(
        self,
        monitor: HealthMonitorPort,
        autoscaler: AutoScalerPort,
        scheduler: PodScheduler,
        consensus: ConsensusManager,
        *,
        clock: ClockPort,
        interval_s: float,
        lock: AbstractContextManager[Any] | None = None,
    ) -> None:
        self._clock = clock
        # Whoever adds a controller waits until the instant is over.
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
        self._period_ns = period_ns
        self._resting: dict[str, int] = {}
        self._failures: list[Exception] = []
        self.calendar = Calendar(clock, lock=self._lock)
        for service in self._services:
            self.add(service)

    def add(self, controller: ControllerPort) -> None:
        """One more controller. Raises StateConflict if one has its name."""
        with self._lock:
            self.calendar.add(_Sheltered(controller, self._resting, self._failed))

    def _failed(self, name: str, failure: Exception, now_ns: int) -> int:
        self._resting[name] = until_ns = now_ns + self._period_ns
        self._failures.append(failure)
        _LOG.error("controller %r failed; tried again in %g s", name, self._period_ns / SECOND_NS, exc_info=failure)
        return until_ns

    def remove(self, name: str) -> None:
        """Call this controller no more. Raises UnknownName if there is none of this name."""
        with self._lock:
            self.calendar.remove(name)

    def replace_health_checks(self, controllers: Iterable[ControllerPort]) -> None:
        """Let these look after nodes and pods, and the services' checks of them no more."""
        with self._lock:
            for name in HEALTH_CHECKS:
                self.calendar.remove(name)
            self._services = [one for one in self._services if one.name not in HEALTH_CHECKS]
            for controller in controllers:
                self.add(controller)

    def step(self) -> None:
        """Check everything now, and let every controller that is due have its turn.

        Raises what the first of them raised that failed, once all have had theirs.
        """
        with self._lock:
            now_ns = self._clock.now()
            for service in self._services:
                service.ask(now_ns)
            self._resting.clear()
            self._turn()
            for failure in self._failures:
                raise failure

    def _turn(self) -> None:
        """Let those have their turn who are due."""
        # Another thread may be about to say what failed in its turn.
        with self._lock:
            self._failures = []
            self.calendar.step()

    def run_due(self) -> float | None:
        """Let those have their turn who are due; gives in how many seconds the next is, None for never."""
        self._turn()
        at_ns = self.calendar.next_ns()
        return None if at_ns == NEVER else max(at_ns - self._clock.now(), 0) / SECOND_NS

"""What all coordinators share. Each mode overrides what differs for it."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from itertools import chain
from typing import Any, Final

from k8slab.application.disruption.budgets import Budget
from k8slab.application.raft.consensus_manager import ELECTION_TICKS, ELECTION_TIMEOUT_S, ConsensusManager
from k8slab.application.runtime.background import BackgroundLoop
from k8slab.application.runtime.ledger import after_commit
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.raft.errors import IncompatibleLog, NotLeader
from k8slab.errors import InputError, Interrupted, StateConflict
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.orchestrator.history import History
from k8slab.orchestrator.services import Services
from k8slab.units import format_duration
lazy from k8slab.domain.health.detectors import FailureDetector
lazy from k8slab.domain.health.probe_times import Probes

# How often the background thread of a follower checks whether it leads.
FOLLOWER_POLL_S: Final = ELECTION_TIMEOUT_S / ELECTION_TICKS


class Coordinator:
    """Decides when an orchestrator may read, write and run its controllers."""

    has_peers = False

    def __init__(self, services: Services) -> None:
        self.services = services
        self.history = History(services)
        if isinstance(services.consensus, ConsensusManager):
            services.consensus._observe_role = self.history.roles.observe
        self.loop = BackgroundLoop(self.run_due, services.options.interval_s, "k8slab-control")

    def acting(self) -> AbstractContextManager[None]:
        """Return the context of a call that may write. It raises NotLeader unless this orchestrator leads."""
        return nullcontext()

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Run a call that may write, and then wake the controllers."""
        with self.acting():
            yield
        self.loop.wake()

    def optimistic_lock(self) -> AbstractContextManager[Any] | None:
        """Return a cheaper context than `acting`, which may raise VersionConflict; None if there is none."""
        return None

    def reading(self) -> AbstractContextManager[None]:
        """Return the context of a call that only reads. It raises NotLeader if a leader's state may be stale."""
        return nullcontext()

    def unconfirmed(self) -> AbstractContextManager[None]:
        """Return a context in which reads ask no other member, for calls that concern only this process."""
        return nullcontext()

    @contextmanager
    def _stepping(self) -> Iterator[None]:
        """Run all of a control step. If any part fails, the step does not count toward the timeouts of nodes.

        A leader that no majority confirms fails here too. It may be cut off from its nodes as well.
        """
        services = self.services
        try:
            with self.acting():
                if services.has_failed_step:
                    services.resume_listening()
                services.compact_if_due()
                yield
                after_commit(services.read_lock(), self.history.sample)
        except BaseException:
            services.has_failed_step = True
            raise
        if not services.has_failed_step:
            services.reports.confirm()
            services.listening.confirm()

    def tracks_quotas(self) -> bool:
        """Return whether this process has charged the quotas for every change of the pods."""
        return True

    def heal(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        """Start the health controllers of Kubernetes."""
        self.services.enable_healing(detector, probes, move_after)
        self.services.hand_over_failures()

    def protect(self, budget: Budget) -> None:
        """Add a disruption budget."""
        self.services.live.protect(budget)

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        """Append a caller's entry to the log."""
        return self.services.consensus.append_log_entry(entry)

    def step(self) -> None:
        """Run one control step, if this orchestrator leads."""
        failure: Exception | None = None
        try:
            with self._stepping():
                try:
                    self.services.control.step()
                except NotLeader:
                    raise
                except Exception as error:
                    failure = error  # one controller's failure must not undo the work of the others
        except NotLeader:  # The next leader does the work.
            self._follow()
        if failure is not None:
            raise failure

    def watch_for_pauses(self) -> None:
        """Expect a step in each interval. A virtual clock moves only when the program wants time to pass."""
        self.services.pauses.restart(expects_checks=not isinstance(self.services.options.clock, VirtualClock))

    def run_due(self) -> float | None:
        """Run one step of the background thread, and return the seconds until the next."""
        try:
            with self._stepping():
                return self.services.control.run_due()
        except NotLeader:
            return self._follow()
        except IncompatibleLog:
            self.loop.request_stop()
            raise

    def _follow(self) -> float:
        self.history.sample()
        return FOLLOWER_POLL_S

    def close(self) -> None:
        """Stop the threads, and release the lease and the connections."""
        self.loop.stop()
        self.services.pauses.expects_checks = False
        self.services.monitor.stop_monitoring()
        self.services.consensus.stop()


def run_together(members: Sequence[Coordinator], duration_ns: int, report: Callable[[int], None]) -> None:
    """Step members that share a clock: now, at each interval, and at the end. `report` gets the elapsed time."""
    options = members[0].services.options
    if any(member.loop.running for member in members):
        raise StateConflict(
            "a background thread already runs the steps. Pass clock=VirtualClock(), or background=False"
        )
    if any(member.services.options.clock is not options.clock for member in members):
        raise InputError("the peers have different clocks; pass one clock to all members")
    # Raft's timers advance by at most one tick per step.
    interval_ns = round((FOLLOWER_POLL_S if members[0].has_peers else options.interval_s) * SECOND_NS)
    start_ns = options.clock.now()
    end_ns = start_ns + duration_ns
    try:
        for member in members:
            member.watch_for_pauses()
        for at_ns in chain(range(start_ns, end_ns, interval_ns), [end_ns]):
            options.clock.sleep_until(at_ns)
            for member in members:
                member.step()
            report(at_ns - start_ns)
    except KeyboardInterrupt:
        passed = format_duration(options.clock.now() - start_ns)
        raise Interrupted(f"interrupted at {passed} of {format_duration(duration_ns)}") from None
    finally:
        for member in members:
            member.services.pauses.expects_checks = False

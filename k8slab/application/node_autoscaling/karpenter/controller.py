"""The Karpenter controller, which provisions nodes for batches of pending pods and disrupts nodes to lower cost."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.karpenter.candidates import CandidateFinder
from k8slab.application.node_autoscaling.karpenter.disruption import METHODS, Command, Disruption
from k8slab.application.node_autoscaling.karpenter.launching import REGISTRATION_NS, Launcher
from k8slab.application.node_autoscaling.karpenter.nodes import Fleet
from k8slab.application.node_autoscaling.karpenter.pods import DisruptedPods
from k8slab.application.node_autoscaling.karpenter.pools import Offerings, Pool
from k8slab.application.node_autoscaling.karpenter.provisioning import Provisioner
from k8slab.application.node_autoscaling.karpenter.reasons import Reasons
from k8slab.application.node_autoscaling.karpenter.reporting import Teller
from k8slab.application.node_autoscaling.karpenter.simulation import TrialScheduler
from k8slab.application.node_autoscaling.karpenter.termination import Termination
from k8slab.application.node_autoscaling.node_provider import LaunchedPort, NodeProviderPort
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.karpenter.batching import IDLE_NS, MOST_NS, BatchWindow
from k8slab.domain.node_autoscaling.karpenter.preferences import Relaxing
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.kernels.runtime.fast_forward_columns import NO_BATCHES, NO_ROUNDS, Batches, Rounds
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import filters_only
from k8slab.units import counted

STARTS: Final = datetime(2024, 1, 1, tzinfo=UTC)  # a Monday


@dataclass(frozen=True)
class KarpenterConfig:
    """Controller settings.

    idle_ns, max_ns     : idle and maximum duration of a batch window
    retry_ns            : delay after which a pod that is still pending opens another batch
    poll_ns             : interval between disruption scans
    validation_ns       : delay before a disruption command is validated and executed
    registration_ns     : a launched node that has not joined after this time is abandoned
    respect_preferences : False for the preference policy Ignore
    starts              : the UTC date at time 0
    """

    idle_ns: int = IDLE_NS
    most_ns: int = MOST_NS
    retry_ns: int = 10 * SECOND_NS
    poll_ns: int = 10 * SECOND_NS
    validation_ns: int = 15 * SECOND_NS
    registration_ns: int = REGISTRATION_NS
    spot_to_spot: bool = False
    heeds_preferences: bool = True
    starts: datetime = STARTS


@dataclass(frozen=True, eq=False)
class _Replacing:
    """A disruption command that waits for its replacement node."""

    number: int
    command: Command
    launched: LaunchedPort


@dataclass
class _Looking:
    """The state of the disruption loop: its next scan, or a command that awaits validation."""

    next_ns: int
    command: Command | None = None
    method: int = 0
    # The state version and upcoming node count of the last scan that found no command. While both are unchanged, that
    # result holds until `until_ns`.
    fruitless: tuple[int, int] = (-1, 0)
    until_ns: int = 0
    numbers: int = 0
    replacing: list[_Replacing] = field(default_factory=list)


class Karpenter:
    """Keeps node pools as small as the pods allow.

    unschedulable : returns the unschedulable pods, int64[n]
    pools         : in order of precedence
    pool_of       : index into `pools` for each of the provider's groups

    The controller runs on timers, when a pod becomes unschedulable, and when a replacement node joins. Upstream's
    computation timeouts are not modeled, because computation takes no simulated time. Drift is not modeled, because
    pools do not change during a run.
    """

    rank: int = Rank.AUTOSCALING
    heeds_pods = False
    heeds_waiting = True

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        sink: EventSinkPort,
        policy: Policy,
        *,
        waiting: Callable[[], Ints],
        pools: Sequence[Pool],
        pool_of: Sequence[int],
        pods: DisruptedPods,
        evictor: Evictor,
        budgets: DisruptionBudgets,
        config: KarpenterConfig | None = None,
        name: str = "karpenter",
    ) -> None:
        self.name = name
        self._config = config = config if config is not None else KarpenterConfig()
        self._state = state
        self._provider = provider
        self._waiting = waiting
        self._pools = tuple(pools)
        self._pods = pods
        self._budgets = budgets
        tries = filters_only(policy, scoring=False)
        offerings = Offerings.of(provider, pool_of)
        templates = [group.template for group in provider.groups]
        relaxing = Relaxing.of([template.taints for template in templates], wishes=config.heeds_preferences)
        self._fits = Fits(tries, state, templates, provider.group_of, relaxing=relaxing)
        self._termination = Termination(state, provider, evictor, pods)
        marked = self._termination.marked
        self._fleet = fleet = Fleet(state, provider, self._fits)
        self._trials = trials = TrialScheduler(state, provider, fleet, self._fits, pools, offerings, marked, tries)
        self._finder = CandidateFinder(state, provider, pods, budgets, pools, offerings, marked, config.starts)
        reasons = Reasons()
        self._disruption = Disruption(
            trials, self._finder, pods, provider, pools, offerings, self._unplaced, reasons,
            spot_to_spot=config.spot_to_spot,
        )
        self._launcher = Launcher(fleet, provider, offerings, config.registration_ns)
        self._teller = Teller(name, state, sink, provider, offerings, reasons)
        self._provisioner = Provisioner(
            state, provider, trials, self._launcher, self._finder, self._teller, offerings, config.most_ns
        )
        self._window = BatchWindow(config.idle_ns, config.most_ns)
        self._batches = NO_BATCHES
        self._known: Ints = np.zeros(0, dtype=np.int64)
        self._new = False
        # Whether nodes marked for deletion had pods to reschedule at the last batch.
        self._holding = False
        self._looking = _Looking(config.poll_ns)
        self._seen = state.version

    # -- controller interface -----------------------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        self._look_who_waits()
        if self._new or any(self._is_settled(one) for one in self._looking.replacing):
            return now_ns
        times = [self._looking.next_ns, self._again_ns(), self._window.closes_ns, self._termination.next_ns()]
        return min(at_ns for at_ns in times if at_ns is not None)

    def _again_ns(self) -> int:
        """Return when to open a batch even if no new pod arrives.

        The batch retries pods that are pending or on draining nodes, and extends the nomination of their nodes.
        """
        return self._window.last_ns + self._config.retry_ns if len(self._known) or self._holding else NEVER

    @property
    def heeds_nodes(self) -> bool:
        """Whether to watch nodes. A replaced node is drained as soon as its replacement joins."""
        return bool(self._looking.replacing)

    def rounds(self, now_ns: int) -> Rounds | None:
        """Return the batch timing for a fast-forward interval, or None if work is due now.

        Until the interval ends, only pending pods affect this controller.
        """
        due_ns = self.next_ns(now_ns)
        if due_ns is not None and due_ns <= now_ns:
            return None
        config, window = self._config, self._window
        opened_ns = -1 if window.opened_ns is None else window.opened_ns
        times = np.array([opened_ns, window.last_ns], dtype=np.int64)
        self._batches = Batches(config.idle_ns, config.most_ns, config.retry_ns, times)
        ends = (
            self._looking.next_ns, self._termination.next_ns() or NEVER,
            self._provider.gives_up_ns(config.registration_ns), self._again_ns() if self._holding else NEVER,
        )  # fmt: skip
        next_ns = NEVER if due_ns is None else due_ns
        return Rounds(next_ns, 0, min(ends), NO_ROUNDS.most, NO_ROUNDS.shared, self._batches)

    def skip_rounds(self, before_ns: int) -> None:
        """Update the batch window as if each pod that became unschedulable had triggered the controller."""
        opened_ns, last_ns = self._batches.times.tolist()
        if last_ns > self._window.last_ns:
            self._window.trigger(opened_ns)
            self._window.trigger(last_ns)
        self._known = self._waiting()

    def run_once(self, now_ns: int) -> None:
        done = self._state.record(self._seen)
        self._seen = self._state.version
        self._fits.heed(done)
        self._fleet.heeded = self._seen
        self._finder.heed(done)
        self._look_who_waits()
        if self._new or self._again_ns() <= now_ns:
            self._trigger(now_ns)
        self._proceed(now_ns)
        closes_ns = self._window.closes_ns
        if closes_ns is not None and closes_ns <= now_ns:
            self._window.close()
            waiting, leaving = self._unplaced(now_ns)
            self._holding = bool(len(leaving))
            self._provisioner.provision(waiting, leaving, now_ns)
        if self._looking.next_ns <= now_ns:
            self._disrupt(now_ns)

    def _look_who_waits(self) -> None:
        rows = self._waiting()
        if rows is not self._known:
            self._new = self._new or not {*self._known.tolist()}.issuperset(rows.tolist())
            self._known = rows

    def _trigger(self, now_ns: int) -> None:
        self._window.trigger(now_ns)
        self._new = False

    def _unplaced(self, now_ns: int) -> tuple[Ints, Ints]:
        """Return the pending pods, and the pods on marked nodes that no disruption budget blocks forever."""
        rows, _ = self._pods.movers(self._termination.marked().nonzero()[0])
        return self._waiting(), rows[~self._budgets.holds_for_good(rows, now_ns)]

    # -- node replacement and termination ------------------------------------------------------

    def _is_settled(self, one: _Replacing) -> bool:
        return one.launched.node_row >= 0 or one.launched.ended_ns != NEVER

    def _proceed(self, now_ns: int) -> None:
        for group in self._launcher.give_up_late(now_ns).tolist():
            self._teller.late(group, now_ns)
        settled = [one for one in self._looking.replacing if self._is_settled(one)]
        self._looking.replacing = [one for one in self._looking.replacing if not self._is_settled(one)]
        for one in settled:
            if one.launched.node_row >= 0:
                self._begin(one.command, now_ns)
            else:
                self._undo(one.number, one.command, "its replacement hasn't come in time", now_ns)
        for node, reason in self._termination.proceed(now_ns):
            self._teller.removed(node, reason, now_ns)

    def _begin(self, command: Command, now_ns: int) -> None:
        for node, pool in zip(command.nodes.rows.tolist(), command.nodes.pool.tolist(), strict=True):
            self._termination.begin(node, command.reason, now_ns, self._pools[pool].grace_ns)
        self._trigger(now_ns)

    def _undo(self, number: int, command: Command, why: str, now_ns: int) -> None:
        for node in command.nodes.rows.tolist():
            self._termination.unmark(node)
        self._teller.command(number, command, "failed", why, now_ns)

    # -- disruption ----------------------------------------------------------------------------

    def _disrupt(self, now_ns: int) -> None:
        self._expire(now_ns)
        looking = self._looking
        if looking.command is not None:
            command, looking.command = looking.command, None
            held = self._disruption.still_holds(command, self._launcher.usable(now_ns), now_ns)
            if held is None:
                self._teller.command(-1, command, "invalid", "not so any more when looked at again", now_ns)
            # As upstream: restart from the first method after executing a command, else try the next method.
            looking.method = 0 if held is not None and self._execute(held, now_ns) else looking.method + 1
        looking.command = self._next_command(now_ns)
        wait_ns = self._config.poll_ns if looking.command is None else self._config.validation_ns
        looking.next_ns = now_ns + wait_ns

    def _next_command(self, now_ns: int) -> Command | None:
        """Return the first command that a disruption method proposes, starting at the current method."""
        looking = self._looking
        key = (self._state.version, int(self._provider.upcoming().sum()))
        if key == looking.fruitless and now_ns < looking.until_ns:
            return None
        usable = self._launcher.usable(now_ns)
        found = self._disruption.look(now_ns)
        first, looking.method = looking.method, 0
        for number in range(first, len(METHODS)):
            command = self._disruption.propose(METHODS[number], found, usable, now_ns)
            if command is not None:
                looking.method = number
                return command
        self._teller.kept(found, now_ns)
        if not first:
            looking.fruitless = key
            looking.until_ns = min(self._finder.changes_ns, self._launcher.changes_ns(now_ns))
        return None

    def _execute(self, command: Command, now_ns: int) -> bool:
        """Mark the nodes, and drain them once any replacement has joined. Return False if its launch fails."""
        self._looking.numbers += 1
        number = self._looking.numbers
        if command.options is not None and self._trials.is_over_limits(command.options):
            self._teller.command(number, command, "failed", "the pool has more than its limits allow already", now_ns)
            return False
        for node in command.nodes.rows.tolist():
            self._termination.mark(node)
        if command.options is None:
            self._teller.command(number, command, "delete", "", now_ns)
            self._begin(command, now_ns)
            return True
        option, launched, refused = self._launcher.launch(command.options, now_ns)
        self._teller.refused(refused, now_ns)
        if launched is None:
            self._undo(number, command, "none of its replacements can be had now", now_ns)
            return False
        self._teller.command(number, command, "replace", "", now_ns)
        replaced = counted(len(command.nodes.rows), "node")
        self._teller.launched(option, int(command.nodes.movers.sum()), f"replaces {replaced}", now_ns)
        self._looking.replacing.append(_Replacing(number, command, launched))
        self._trigger(now_ns)
        return True

    def _expire(self, now_ns: int) -> None:
        """Drain expired nodes immediately, regardless of the node pools' disruption budgets."""
        spans = [pool.expire_after_ns for pool in self._pools]
        if min(spans) == NEVER:
            return
        old = self._finder.older_than(np.array(spans, dtype=np.int64), now_ns)
        if not len(old.rows):
            return
        self._looking.numbers += 1
        for node, pool in zip(old.rows.tolist(), old.pool.tolist(), strict=True):
            self._termination.begin(node, "Expired", now_ns, self._pools[pool].grace_ns)
        self._teller.expired(self._looking.numbers, old, now_ns)
        self._trigger(now_ns)

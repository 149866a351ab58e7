"""The Karpenter controller, which provisions nodes for batches of pending pods and disrupts nodes to lower cost.

The controller runs two loops. The provisioning loop collects pods in a batch window, and launches nodes for them when
the window closes. The disruption loop scans the nodes at a fixed interval for a command that deletes or replaces some
of them. It validates the command after a delay, marks the nodes for deletion, launches the replacements, and drains the
marked nodes once the replacements have joined.

An option is one way to launch a node: an instance type in a zone, with a capacity type. Each option is a node group of
the provider. A static pool keeps a fixed number of nodes, whatever the pods need.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.decision_log import Backoff
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.karpenter.candidates import CandidateFinder, Candidates
from k8slab.application.node_autoscaling.karpenter.disruption import (
    METHODS,
    DisruptionCommand,
    DisruptionPlanner,
    Method,
)
from k8slab.application.node_autoscaling.karpenter.launching import REGISTRATION_NS, UNAVAILABLE_NS, Launcher
from k8slab.application.node_autoscaling.karpenter.nodes import SortedNodeIndex
from k8slab.application.node_autoscaling.karpenter.pods import DisruptionClassifier
from k8slab.application.node_autoscaling.karpenter.pools import DEFAULT_START, Offerings, PoolConfig
from k8slab.application.node_autoscaling.karpenter.provisioning import Provisioner
from k8slab.application.node_autoscaling.karpenter.reasons import KeepReasons
from k8slab.application.node_autoscaling.karpenter.reporting import DecisionRecorder
from k8slab.application.node_autoscaling.karpenter.simulation import SchedulingSimulator
from k8slab.application.node_autoscaling.karpenter.termination import NodeTerminator
from k8slab.application.node_autoscaling.node_provider import LaunchedPort, NodeProviderPort
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.karpenter.batching import BATCH_IDLE_NS, BATCH_MAX_NS, BatchWindow
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy
from k8slab.domain.node_autoscaling.karpenter.versions import Version
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.runtime.fast_paths import SCANS
from k8slab.kernels.runtime.fast_forward_columns import NO_BATCH_WINDOW, NO_SCANS, BatchingWindow, ScanSchedule
from k8slab.policies.engine.compiled import is_uncached_filter, with_cached_plugins
from k8slab.policies.policy import Policy
from k8slab.policies.trials.inputs import filters_only
from k8slab.units import counted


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
    node_ages_ns        : the age at time 0 of initial nodes, by name
    pod_event_ages_ns   : how long before time 0 the last pod event of initial nodes was, by name
    version             : the version of Karpenter whose rules apply
    """

    idle_ns: int = BATCH_IDLE_NS
    max_ns: int = BATCH_MAX_NS
    retry_ns: int = 10 * SECOND_NS
    poll_ns: int = 10 * SECOND_NS
    validation_ns: int = 15 * SECOND_NS
    registration_ns: int = REGISTRATION_NS
    spot_to_spot: bool = False
    respect_preferences: bool = True
    starts: datetime = DEFAULT_START
    node_ages_ns: Mapping[str, int] = field(default_factory=dict)
    pod_event_ages_ns: Mapping[str, int] = field(default_factory=dict)
    version: Version = field(default=Version())


@dataclass(frozen=True, eq=False)
class _PendingReplacement:
    """A disruption command that waits for its replacement nodes.

    number   : the command's number in the decision log
    command  : the command
    launched : the replacement nodes
    """

    number: int
    command: DisruptionCommand
    launched: tuple[LaunchedPort, ...]

    @property
    def has_joined(self) -> bool:
        """Whether all replacements are in the cluster."""
        return all(node.node_row >= 0 for node in self.launched)

    @property
    def is_settled(self) -> bool:
        """Whether all replacements have joined, or a replacement has ended before joining."""
        return self.has_joined or any(node.node_row < 0 and node.ended_ns != NEVER for node in self.launched)


@dataclass
class _DisruptionState:
    """The state of the disruption loop.

    next_ns       : the time of the next scan or validation
    command       : the command that awaits validation, if any
    method        : the index in `METHODS` of the current disruption method
    command_count : the number of commands that have been given a number
    replacing     : the commands that wait for their replacement nodes
    """

    next_ns: int
    command: DisruptionCommand | None = None
    method: int = 0
    # The state version and upcoming node count of the last scan that found no command. While both are unchanged, that
    # result holds until `until_ns`.
    no_op_key: tuple[int, int] = (-1, 0)
    until_ns: int = 0
    command_count: int = 0
    replacing: list[_PendingReplacement] = field(default_factory=list)


class Karpenter:
    """Keeps node pools as small as the pods allow.

    unschedulable : returns the unschedulable pods, int64[n]
    pools         : in order of precedence
    pool_of       : index into `pools` for each of the provider's groups
    capacity      : int64[G, R]  what a node of each group counts against its pool's limits; by default its allocatable
    random        : draws the zones that pods leave open

    The controller runs on timers, when a pod becomes unschedulable, and when a replacement node joins. Upstream's
    computation timeouts are not modeled, because computation takes no simulated time. Pools do not change during a
    run, so only initial nodes can have drifted.
    """

    rank: int = Rank.AUTOSCALING
    watches_pods = False
    watches_pending = True
    can_skip_scans = False

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        sink: EventSinkPort,
        policy: Policy,
        *,
        unschedulable: Callable[[], Ints],
        pools: Sequence[PoolConfig],
        pool_of: Sequence[int],
        pods: DisruptionClassifier,
        evictor: Evictor,
        budgets: DisruptionBudgets,
        capacity: Ints | None = None,
        config: KarpenterConfig | None = None,
        name: str = "karpenter",
        random: np.random.Generator | None = None,
    ) -> None:
        self.name = name
        self._config = config = config if config is not None else KarpenterConfig()
        self._state = state
        self._provider = provider
        self._unschedulable = unschedulable
        self._pools = tuple(pools)
        self._max_ages_ns = [pool.expire_after_ns for pool in pools]
        # Whether a setting is in use that fast-forwarding does not support.
        self._unsupported = SCANS.unsupported([config, *pools, *provider.groups])
        self._pods = pods
        self._budgets = budgets
        # Only static filters are checked for each launch option, so a trial takes an uncached filter as one of them.
        uncached = [item for profile in policy.profiles for item in profile.filters if is_uncached_filter(item)]
        trial_policy = with_cached_plugins(filters_only(policy, scoring=False))
        self._offerings = offerings = Offerings.from_provider(provider, pool_of, capacity, pools)
        templates = [group.template for group in provider.groups]
        relaxation = RelaxationPolicy.from_taints(
            [template.taints for template in templates], preferences=config.respect_preferences
        )
        self._feasibility = FeasibilityCache(
            trial_policy, state, templates, provider.group_of, relaxation=relaxation, uncached=uncached
        )
        self._termination = NodeTerminator(state, provider, evictor, pods)
        marked = self._termination.marked
        self._node_index = node_index = SortedNodeIndex(state, provider, self._feasibility)
        self._simulator = simulator = SchedulingSimulator(
            state, provider, node_index, self._feasibility, pools, offerings, marked, trial_policy
        )
        self._finder = CandidateFinder(state, provider, pods, budgets, pools, offerings, marked, config.starts)
        self._finder.set_history(config.node_ages_ns, config.pod_event_ages_ns)
        reasons = KeepReasons()
        self._disruption = DisruptionPlanner(
            simulator,
            self._finder,
            pods,
            provider,
            pools,
            offerings,
            self._unplaced,
            reasons,
            version=config.version,
            spot_to_spot=config.spot_to_spot,
        )
        static = np.array([pool.replicas is not None for pool in pools], dtype=np.bool_)[offerings.pool]
        random = np.random.default_rng(0) if random is None else random
        self._launcher = Launcher(node_index, provider, offerings, static, random, config.registration_ns)
        self._recorder = DecisionRecorder(name, state, sink, provider, offerings, reasons)
        self._provisioner = Provisioner(
            state, provider, simulator, self._launcher, self._finder, self._recorder, offerings, config.max_ns
        )
        self._window = BatchWindow(config.idle_ns, config.max_ns)
        # The copy of the batch window that a fast-forward interval updates. `scan_schedule` makes it, and `skip_scans`
        # reads it back.
        self._batches = NO_BATCH_WINDOW
        # The last result of `unschedulable`. Callers of `_read_pending` first compare by identity, which is cheap.
        self._known_pending: Ints = np.zeros(0, dtype=np.int64)
        # Whether a pod has become unschedulable since the batch window was last triggered.
        self._has_new_pods = False
        # Whether nodes marked for deletion had pods to reschedule at the last batch.
        self._has_draining_pods = False
        self._loop = _DisruptionState(config.poll_ns)
        self._set_timer()
        # The state version and the provider's groups as `run_once` last read them.
        self._version = state.version
        self._groups = provider.groups
        # The spot nodes whose interruption warnings the next `run_once` has to handle.
        self._interrupted: list[int] = []
        # When each option was avoided because of an interruption.
        self.avoided: list[Backoff] = []

    def interrupt(self, node: int, options: Sequence[int], now_ns: int) -> None:
        """Take the warning that a spot node will be reclaimed: drain it, and avoid the options of its type and zone."""
        self._launcher.avoid(options, now_ns)
        self.avoided += [Backoff(option, now_ns, now_ns + UNAVAILABLE_NS) for option in options]
        self._interrupted.append(node)

    # -- controller interface -----------------------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        rows = self._unschedulable()
        if rows is not self._known_pending:
            self._read_pending(rows)
        replacing = self._loop.replacing
        if self._has_new_pods or self._interrupted or (replacing and any(entry.is_settled for entry in replacing)):
            return now_ns
        return min(self._timer_ns, self._termination.next_ns(now_ns))

    def _set_timer(self) -> None:
        """Cache the time of the next scan, retry or end of a batch, which is read far more often than it changes."""
        closes_ns = self._window.closes_ns
        self._timer_ns = min(self._loop.next_ns, self._next_retry_ns(), NEVER if closes_ns is None else closes_ns)

    def _next_retry_ns(self) -> int:
        """Return when to open a batch even if no new pod arrives.

        The batch retries pods that are pending or on draining nodes, and extends the nomination of their nodes.
        """
        if len(self._known_pending) or self._has_draining_pods:
            return self._window.last_ns + self._config.retry_ns
        return NEVER

    @property
    def watches_nodes(self) -> bool:
        """Whether to watch nodes. A replaced node is drained as soon as its replacement joins."""
        return bool(self._loop.replacing)

    @property
    def watches_pods_on(self) -> list[int]:
        """The draining nodes that are removed when their last pod ends."""
        return self._termination.watched_nodes

    def scan_schedule(self, now_ns: int) -> ScanSchedule | None:
        """Return the batch timing for a fast-forward interval, or None if work is due now.

        Until the interval ends, only pending pods affect this controller.
        """
        due_ns = self.next_ns(now_ns)
        if self._unsupported or (due_ns is not None and due_ns <= now_ns):
            return None
        config = self._config
        window = self._window
        # The compiled loop takes -1 for a window that is not open.
        opened_ns = -1 if window.opened_ns is None else window.opened_ns
        times = np.array([opened_ns, window.last_ns], dtype=np.int64)
        self._batches = BatchingWindow(config.idle_ns, config.max_ns, config.retry_ns, times)
        # The interval ends at the next scan, poll of a drain, launch timeout, or retry for the pods of draining nodes.
        ends = (
            self._loop.next_ns,
            self._termination.next_ns(now_ns),
            self._provider.next_failure_ns(config.registration_ns),
            self._next_retry_ns() if self._has_draining_pods else NEVER,
        )
        next_ns = NEVER if due_ns is None else due_ns
        # None of Karpenter's scans can be skipped, so the schedule has the period 0 and no utilization thresholds.
        return ScanSchedule(next_ns, 0, min(ends), NO_SCANS.threshold, NO_SCANS.resources, self._batches)

    def skip_scans(self, before_ns: int) -> None:
        """Update the batch window as if each pod that became unschedulable had triggered the controller."""
        opened_ns, last_ns = self._batches.times.tolist()
        if opened_ns >= 0:
            self._window.trigger(opened_ns)
            self._window.trigger(last_ns)
        self._known_pending = self._unschedulable()
        self._set_timer()

    def run_once(self, now_ns: int) -> None:
        version = self._state.version
        if version != self._version:
            self._feasibility.apply_events(self._state.record(self._version), self._termination.nodes)
            self._version = version
        self._read_prices()
        self._pods.end_protections(now_ns)
        if self._interrupted:
            interrupted = self._interrupted
            self._interrupted = []
            # A node that is already being drained keeps its reason and its deadline.
            nodes = [node for node in interrupted if not self._termination.is_terminating(node)]
            self._recorder.interrupted(self._pods.reschedulable_pods(np.array(nodes, dtype=np.int64))[0])
            self._force_removal(self._finder.among(nodes), "interruption", "SpotInterrupted", now_ns)
        rows = self._unschedulable()
        if rows is not self._known_pending:
            self._read_pending(rows)
        if self._has_new_pods or self._next_retry_ns() <= now_ns:
            self._trigger(now_ns)
        self._proceed(now_ns)

        # Provision nodes if the batch window has closed, and then run the disruption loop if it is due.
        closes_ns = self._window.closes_ns
        if closes_ns is not None and closes_ns <= now_ns:
            self._window.close()
            self._keep_replicas(now_ns)
            unschedulable, draining = self._unplaced(now_ns)
            self._has_draining_pods = bool(len(draining))
            self._provisioner.provision(unschedulable, draining, now_ns)
        if self._loop.next_ns <= now_ns:
            self._disrupt(now_ns)
        self._set_timer()

    def _read_prices(self) -> None:
        if self._groups is not self._provider.groups:
            self._groups = self._provider.groups
            self._offerings.price[:] = [group.price_per_hour for group in self._groups]
            # New prices can make a consolidation pay, so the last scan's result no longer holds.
            self._loop.until_ns = 0

    def _read_pending(self, rows: Ints) -> None:
        """Store the unschedulable pods, and note whether any of them is new."""
        known = self._known_pending
        self._known_pending = rows
        if rows.tobytes() != known.tobytes():
            self._has_new_pods = self._has_new_pods or not {*known.tolist()}.issuperset(rows.tolist())
            self._set_timer()

    def _trigger(self, now_ns: int) -> None:
        """Open a batch window, or extend the open window."""
        self._window.trigger(now_ns)
        self._has_new_pods = False

    def _unplaced(self, now_ns: int) -> tuple[Ints, Ints]:
        """Return the pending pods, and the pods on marked nodes that no disruption budget blocks forever."""
        (marked,) = self._termination.marked().nonzero()
        if not len(marked):
            return self._unschedulable(), marked
        rows, _ = self._pods.reschedulable_pods(marked)
        if self._budgets.budgets:
            # A pod that tolerates the taint ends with its node, whatever its budget allows.
            rows = rows[~self._budgets.never_evictable(rows, now_ns) | self._pods.is_exempt_from_drains(rows)]
        return self._unschedulable(), rows

    # -- node replacement and termination ------------------------------------------------------

    def _proceed(self, now_ns: int) -> None:
        """Abandon late launches, continue or roll back the commands that await replacements, and advance drains."""
        for group in self._launcher.abandon_timed_out(now_ns):
            self._recorder.timed_out(group, now_ns)
        for replacement in self._loop.replacing.copy():
            if not replacement.is_settled:
                continue
            self._loop.replacing.remove(replacement)
            if replacement.has_joined:
                self._start_draining(replacement.command, now_ns)
            else:
                self._roll_back(
                    replacement.number, replacement.command, "its replacement did not register in time", now_ns
                )
        for node, reason in self._termination.proceed(now_ns):
            self._recorder.removed(node, reason, now_ns)

    def _start_draining(self, command: DisruptionCommand, now_ns: int) -> None:
        if command.method in (Method.MULTI_NODE, Method.SINGLE_NODE):
            pods, _ = self._pods.reschedulable_pods(command.nodes.rows)
            self._recorder.consolidating(pods, command.savings, now_ns)
        for node, pool in zip(command.nodes.rows.tolist(), command.nodes.pool.tolist(), strict=True):
            self._termination.begin(node, command.reason, now_ns, self._pools[pool].grace_ns)
        self._trigger(now_ns)

    def _roll_back(self, number: int, command: DisruptionCommand, detail: str, now_ns: int) -> None:
        for node in command.nodes.rows.tolist():
            self._termination.unmark(node)
        self._recorder.command(number, command, "failed", detail, now_ns)

    # -- disruption ----------------------------------------------------------------------------

    def _disrupt(self, now_ns: int) -> None:
        """Run one step of the disruption loop: validate and execute the waiting command, and search for the next."""
        self._expire(now_ns)
        self._keep_replicas(now_ns)
        loop = self._loop
        if loop.command is not None:
            command = loop.command
            loop.command = None
            validated = self._disruption.validate(command, self._launcher.usable(now_ns), now_ns)
            if validated is None:
                # Only a command that is executed gets a number.
                self._recorder.command(-1, command, "invalid", "not so any more when looked at again", now_ns)
                loop.method += 1
            else:
                self._execute_and_choose_method(validated, now_ns)
        loop.command = self._next_command(now_ns)
        # Upstream validates only consolidation, and scans again at once after a command.
        while loop.command is not None and loop.command.method == Method.DRIFT:
            self._execute_and_choose_method(loop.command, now_ns)
            loop.command = self._next_command(now_ns)
        wait_ns = self._config.poll_ns if loop.command is None else self._config.validation_ns
        loop.next_ns = now_ns + wait_ns

    def _execute_and_choose_method(self, command: DisruptionCommand, now_ns: int) -> None:
        """Execute a command. As upstream, the search then restarts, or after a failure goes on with the next method."""
        has_succeeded = self._execute(command, now_ns)
        self._loop.method = 0 if has_succeeded else self._loop.method + 1

    def _next_command(self, now_ns: int) -> DisruptionCommand | None:
        """Return the first command that a disruption method proposes, starting at the current method."""
        loop = self._loop
        key = (self._state.version, sum(self._provider.upcoming().tolist()))
        if key == loop.no_op_key and now_ns < loop.until_ns:
            return None
        # `fruitless` remembers the consolidation methods that found nothing, until a change or a timeout.
        fruitless = self._disruption.fruitless
        fruitless.update(key, now_ns)
        usable = self._launcher.usable(now_ns)
        candidates = self._disruption.find_candidates(now_ns)
        first_method = loop.method
        loop.method = 0
        command = self._disruption.propose(METHODS[first_method:], candidates, usable, now_ns)
        if command is not None:
            loop.method = METHODS.index(command.method)
            return command
        self._recorder.kept(candidates, now_ns)
        # Only a scan that tried every method shows that nothing can be done.
        if not first_method:
            loop.no_op_key = key
            loop.until_ns = min(self._finder.next_change_ns, self._launcher.next_change_ns(now_ns), fruitless.repeat_ns)
        return None

    def _execute(self, command: DisruptionCommand, now_ns: int) -> bool:
        """Mark the nodes, and drain them once all replacements have joined. Return False if a launch fails."""
        self._loop.command_count += 1
        number = self._loop.command_count
        if any(map(self._simulator.is_over_limits, command.replacements)):
            self._recorder.command(number, command, "failed", "the pool has more than its limits allow already", now_ns)
            return False
        for node in command.nodes.rows.tolist():
            self._termination.mark(node)
        if command.replacements:
            if not self._launch_replacements(number, command, now_ns):
                return False
        else:
            self._recorder.command(number, command, "delete", "", now_ns)
            self._start_draining(command, now_ns)
        # Otherwise, the next command could remove a node that this command's pods are about to take.
        self._provisioner.nominate(command.destinations, now_ns)
        return True

    def _launch_replacements(self, number: int, command: DisruptionCommand, now_ns: int) -> bool:
        nodes: list[LaunchedPort] = []
        options: list[int] = []
        for allowed in command.replacements:
            option, launched, rejected = self._launcher.launch(allowed, now_ns)
            self._recorder.rejected(rejected, now_ns)
            if launched is None:
                break
            nodes.append(launched)
            options.append(option)
        is_complete = len(nodes) == len(command.replacements)
        if is_complete:
            self._recorder.command(number, command, "replace", "", now_ns)
            self._loop.replacing.append(_PendingReplacement(number, command, tuple(nodes)))
            self._trigger(now_ns)
        else:
            self._roll_back(number, command, "no replacement is available", now_ns)
        replaced = counted(len(command.nodes.rows), "node")
        for option in options:
            self._recorder.launched(option, int(command.nodes.pod_counts.sum()), f"replaces {replaced}", now_ns)
        return is_complete

    def _expire(self, now_ns: int) -> None:
        """Drain expired nodes immediately, regardless of the node pools' disruption budgets."""
        if min(self._max_ages_ns) == NEVER:
            return
        expired = self._finder.older_than(np.array(self._max_ages_ns, dtype=np.int64), now_ns)
        self._force_removal(expired, "expiration", "Expired", now_ns)

    def _keep_replicas(self, now_ns: int) -> None:
        """Give each static pool its number of nodes. Nodes that are being deleted count only against its limit."""
        for number, pool in enumerate(self._pools):
            if pool.replicas is None:
                continue
            in_pool = self._offerings.pool == number
            groups = self._provider.group_of()
            # `total` includes the upcoming nodes, and `running` leaves out the nodes that are marked for deletion.
            total = int(self._node_index.sizes()[in_pool].sum())
            is_marked = self._termination.marked() & self._state.node_alive
            groups_of_marked = groups[is_marked]
            running = total - int(in_pool[groups_of_marked].sum())
            if running > pool.replicas:
                surplus = self._finder.least_costly(number, running - pool.replicas)
                self._force_removal(surplus, "static deprovisioning", "Deprovisioned", now_ns)
            else:
                # A pool's limit on nodes is stored in place of its limit on pods.
                below_limit = int(pool.limits[self._state.schema.index(PODS)]) - total
                self._provisioner.add_static_nodes(number, min(pool.replicas - running, below_limit), now_ns)

    def _force_removal(self, nodes: Candidates, method: str, reason: str, now_ns: int) -> None:
        """Start to drain nodes at once, without a simulation, a validation or a replacement."""
        if not len(nodes.rows):
            return
        self._loop.command_count += 1
        for node, pool in zip(nodes.rows.tolist(), nodes.pool.tolist(), strict=True):
            self._termination.begin(node, reason, now_ns, self._pools[pool].grace_ns)
        self._recorder.forced(self._loop.command_count, method, reason, nodes, now_ns)
        # No replacement was launched in advance, so the next batch must find nodes for the pods.
        self._trigger(now_ns)

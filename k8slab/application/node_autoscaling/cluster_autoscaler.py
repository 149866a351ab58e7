"""The cluster-autoscaler controller, which adds nodes for pending pods and removes unneeded nodes.

It scans the cluster at a fixed interval. A scan (`_scan`) asks `ScaleUpPlanner` which node group to grow for the
unschedulable pods, and `ScaleDownPlanner` which nodes are unneeded. It deletes the nodes that have been unneeded for
long enough, unless a recent scale-up or deletion has started a cooldown.

Most scans do nothing, so a simulation skips them in two ways, with the same results as a step-by-step run:

- `scan_schedule` lets a compiled loop run past scans while no pod is pending and no node becomes underutilized.
- `skip_repeated_scans` does not repeat a scan that had no effect until one of its inputs changes or a timer expires.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot, PendingPlacement
from k8slab.application.node_autoscaling.decision_log import Backoff, Cooldown, DecisionLog, Trigger
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.node_deletion import DeletionTimes, NodeDeletion
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.pod_ages import NewPodDelay
from k8slab.application.node_autoscaling.resource_totals import ResourceTotals
from k8slab.application.node_autoscaling.running_pods import DrainClassifier
from k8slab.application.node_autoscaling.scale_down import ScaleDownPlanner, ScaleDownRules
from k8slab.application.node_autoscaling.scale_up import ScaleUpLimits, ScaleUpPlan, ScaleUpPlanner
from k8slab.application.node_autoscaling.soft_taints import SoftTainter
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_event, emit_node_scaling
from k8slab.domain.node_autoscaling.cluster_autoscaler.backoff import GroupBackoff
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import ExpansionOption
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.runtime.fast_paths import SCANS
from k8slab.kernels.runtime.fast_forward_columns import ScanSchedule
from k8slab.policies.policy import Policy
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.placement import TrialPlacement
from k8slab.units import counted

# The maximum number of scans in one fast-forward interval. Pod completions are prepared for the whole interval, so a
# longer interval wastes more work when an early scan ends it.
_MAX_SCANS_AHEAD: Final = 48
# An idle cluster needs fewer scans and fast-forward intervals than this, however short the scan interval is.
_MANY_STEPS: Final = 500


@dataclass(frozen=True)
class AutoscalerConfig:
    """Controller flags. `ScaleUpLimits` and `ScaleDownRules` hold the other flags.

    scan_ns                : interval between scans
    new_pod_delay_ns       : pods younger than this do not trigger a scale-up
    scoring                : simulate scheduling with the policy's scores instead of first fit
    scale_down             : whether unneeded nodes are removed
    delay_after_add_ns     : scale-down cooldown after a scale-up
    delay_after_failure_ns : scale-down cooldown after a failed scale-down
    delay_after_delete_ns  : scale-down cooldown from the start of a deletion
    provision_ns           : a requested node that has not joined after this time has failed
    limits                 : the flags of scale-up
    rules                  : the flags of scale-down
    times                  : the timing of a node's deletion
    soft_taint_count       : the most nodes that a scan taints or untaints as deletion candidates; 0 for none
    max_unready_percent, ok_unready : the autoscaler halts while the cluster's unready nodes exceed both limits, and
                             does not scale up a group whose unready nodes exceed both
    """

    scan_ns: int = 10 * SECOND_NS
    new_pod_delay_ns: int = 0
    scoring: bool = False
    scale_down: bool = True
    delay_after_add_ns: int = 600 * SECOND_NS
    delay_after_failure_ns: int = 180 * SECOND_NS
    delay_after_delete_ns: int = 0
    provision_ns: int = 900 * SECOND_NS
    max_unready_percent: float = 45.0
    ok_unready: int = 3
    limits: ScaleUpLimits = field(default_factory=ScaleUpLimits)
    rules: ScaleDownRules = field(default_factory=ScaleDownRules)
    times: DeletionTimes = field(default_factory=DeletionTimes)
    soft_taint_count: int = 0


class _ScanStart(NamedTuple):
    """When a scan began, and what it read: the cluster state at a version, and the result of `_scan_inputs`."""

    at_ns: int
    state_version: int
    inputs: tuple[object, ...]


class ClusterAutoscaler:
    """Resizes node groups to fit the pods.

    unschedulable : returns the unschedulable pods, int64[n]
    expander      : returns the chosen expansion option, or None

    Scans are periodic: pod and node events do not trigger them. A pod that no group can run does not cause a scale-up,
    and gets one NotTriggerScaleUp event per distinct reason.
    """

    rank: int = Rank.AUTOSCALING
    watches_pods = False
    watches_nodes = False
    # Called once, when the run has turned out to be busy: after `_MANY_STEPS` scans and fast-forward intervals, which
    # `_steps` counts. A simulation then checks that the scan interval is not absurdly short.
    on_busy: Callable[[], None] | None = None
    _steps = 0

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        sink: EventSinkPort,
        policy: Policy,
        *,
        unschedulable: Callable[[], Ints],
        expander: Callable[[Sequence[ExpansionOption]], ExpansionOption | None],
        classifier: DrainClassifier,
        evictor: Evictor,
        budgets: DisruptionBudgets,
        config: AutoscalerConfig | None = None,
        name: str = "cluster-autoscaler",
    ) -> None:
        self.name = name
        self._config = config = config if config is not None else AutoscalerConfig()
        self._state = state
        self._provider = provider
        self._sink = sink
        self._unschedulable = unschedulable
        self._classifier = classifier
        self._backoff = GroupBackoff()
        self.decisions = DecisionLog()
        trial_policy = filters_only(policy, scoring=config.scoring)
        self._feasibility = FeasibilityCache(
            trial_policy, state, [group.template for group in provider.groups], provider.group_of
        )
        self._snapshot = ClusterSnapshot(
            state, provider, self._feasibility, classifier, TrialPlacement(trial_policy, state)
        )
        totals = ResourceTotals(state, provider, self._snapshot, config.limits.resources)
        self._scale_up_planner = ScaleUpPlanner(
            state,
            provider,
            self._feasibility,
            self._snapshot,
            trial_policy,
            self._backoff,
            expander,
            config.limits,
            totals,
            NewPodDelay(state, config.new_pod_delay_ns),
        )
        self._deletion = NodeDeletion(state, provider, evictor, self._snapshot, classifier, config.times)
        self._scale_down_planner = ScaleDownPlanner(
            state,
            provider,
            self._feasibility,
            self._snapshot,
            trial_policy,
            classifier,
            budgets,
            config.rules,
            totals,
            self._deletion.deleting_nodes,
            self.decisions,
        )
        managed = np.flatnonzero(provider.group_of() >= 0).tolist()  # the nodes that belong to a group
        self._tainter = SoftTainter(state, config.soft_taint_count if config.scale_down else 0, managed)
        self._ticks = Ticks(config.scan_ns, config.scan_ns)
        settings = [config, config.limits, config.rules, config.times, *provider.groups]
        # Whether a setting is in use that the skipping of scans does not support.
        self._must_run_every_scan = bool(SCANS.unsupported(settings))
        # By pod row: the reason in the pod's latest NotTriggerScaleUp event.
        self._reported_reasons: dict[int, str] = {}
        # No node is deleted before this time.
        self._cooldown_until_ns = 0
        # Whether the last scan found too many unready nodes to do anything.
        self._halted = False
        # Whether the state is unchanged since unneeded nodes were last computed.
        self._is_unneeded_current = False
        # For `skip_repeated_scans`. It is None if the next scan may have another result even with the same inputs.
        self._last_scan: _ScanStart | None = None

    @property
    def unneeded(self) -> dict[str, int]:
        """The unneeded nodes by name, with the time since which each has been unneeded."""
        return {self._state.node_name(row): since_ns for row, since_ns in self._scale_down_planner.unneeded.items()}

    @property
    def nodes(self) -> int:
        """The number of nodes at the time of the current scan."""
        return self._snapshot.counts().total

    @property
    def watches_pods_on(self) -> list[int]:
        """The nodes being deleted. Their pods are watched so that each node is removed once it is empty."""
        return self._deletion.deleting_nodes()

    def next_ns(self, now_ns: int) -> int | None:
        deletion_ns = self._deletion.next_ns()
        tick_ns = self._ticks.next_ns
        return tick_ns if deletion_ns is None else min(tick_ns, deletion_ns)

    def scan_schedule(self, now_ns: int) -> ScanSchedule | None:
        """Return the schedule of the next scans if they can be skipped, and None otherwise.

        A scan can be skipped while no pod is pending and no node is eligible for scale-down.
        """
        self._catch_up()
        counts = self._snapshot.counts()
        if self._must_run_every_scan or self._halted or self._too_many_unready(counts.unready, counts.total):
            return None
        next_ns = self._ticks.next_ns
        every_ns = self._ticks.period_ns
        # The interval ends before a deletion or a launch timeout needs the controller.
        before_ns = min(
            self._deletion.next_action_ns(),
            self._provider.next_failure_ns(self._config.provision_ns),
            next_ns + _MAX_SCANS_AHEAD * every_ns,
        )
        if not self._is_idle():
            return None
        # The utilization below which each node becomes eligible, and the resources that count. None if these cannot
        # express the conditions.
        eligibility = self._scale_down_planner.eligibility_thresholds(self._scale_up_planner.sizes())
        if eligibility is None:
            return None
        thresholds, resources = eligibility
        # A node that could not be removed is checked again after some time, and that scan must run.
        before_ns = min(before_ns, self._scale_down_planner.next_recheck_ns())
        return ScanSchedule(next_ns, every_ns, before_ns, thresholds, resources)

    def _is_idle(self) -> bool:
        """Return whether only a node that becomes eligible, or a new pending pod, can give a scan an effect."""
        if len(self._unschedulable()):
            return False
        _, drain_count = self._deletion.in_progress()  # The pods of a draining node may trigger a scale-up.
        return self._is_unneeded_current and not drain_count and not self._tainter.any_tainted

    def skip_scans(self, before_ns: int) -> None:
        """Skip the scans before `before_ns`."""
        self._deletion.skip_polls(before_ns)
        skipped = range(self._ticks.next_ns, before_ns, self._ticks.period_ns)
        if not len(skipped):
            return
        self._ticks.take(before_ns - 1)
        self._last_scan = None
        self._count_step()

    def skip_repeated_scans(self, before_ns: int) -> bool:
        """Skip the scans before `before_ns` that would repeat the last scan. Return whether there were any."""
        last_scan = self._last_scan
        planner = self._scale_down_planner
        if last_scan is None or self._must_run_every_scan or planner.next_recheck_ns() <= self._ticks.next_ns:
            return False
        if last_scan.state_version != self._state.version or last_scan.inputs != self._scan_inputs():
            return False
        # A node can next be deleted when the cooldown ends, or else when it has been unneeded for long enough.
        was_in_cooldown = last_scan.at_ns < self._cooldown_until_ns
        next_deletion_ns = self._cooldown_until_ns if was_in_cooldown else planner.next_overdue_ns(last_scan.at_ns)
        # Scans repeat until the first timer expires.
        before_ns = min(
            before_ns,
            self._deletion.next_ns() or NEVER,
            self._provider.next_failure_ns(self._config.provision_ns),
            planner.next_recheck_ns(),
            next_deletion_ns,
        )
        if before_ns <= self._ticks.next_ns:
            return False
        self._ticks.take(before_ns - 1)
        return True

    def _scan_inputs(self) -> tuple[object, ...]:
        """Return all that a scan reads, apart from the state and timers."""
        provider = self._provider
        pending = self._unschedulable().tobytes()
        upcoming = provider.upcoming().tobytes()
        return pending, upcoming, provider.groups, self._deletion.deleting_nodes()

    def run_once(self, now_ns: int) -> None:
        self._catch_up()
        self._finish_deletions(now_ns)
        if self._ticks.next_ns <= now_ns:
            self._ticks.take(now_ns)
            # Nodes that were just deleted must not be candidates.
            self._catch_up()
            self._scan(now_ns)
            self._count_step()

    def _count_step(self) -> None:
        self._steps += 1
        if self._steps == _MANY_STEPS and self.on_busy is not None:
            self.on_busy()

    def _catch_up(self) -> None:
        """Apply new journal events to the snapshot."""
        changed = self._snapshot.sync()
        if changed is not None:
            self._scale_down_planner.update_nodes(changed)
            self._is_unneeded_current = False

    def _scan(self, now_ns: int) -> None:
        """Run one iteration of the autoscaler's main loop."""
        self._last_scan = _ScanStart(now_ns, self._state.version, self._scan_inputs())
        plan = self._evaluate(self._unschedulable(), now_ns)
        if plan is None or not self._config.scale_down:
            return
        # `too_early` means that all pending pods are so new that more are probably coming.
        if now_ns >= self._cooldown_until_ns and not plan.too_early:
            self._scale_down(now_ns)
        self._tainter.update(self._scale_down_planner.unneeded_rows, self._deletion.deleting_nodes())

    def _evaluate(self, unschedulable: Ints, now_ns: int) -> ScaleUpPlan | None:
        """Scale up, and then update the unneeded nodes. Return the plan, or None if the autoscaler is halted."""
        self._handle_launch_failures(now_ns)
        counts = self._snapshot.counts()
        if self._is_halted(counts.unready, counts.total, now_ns):
            return None
        is_group_unready = [*map(self._too_many_unready, counts.unready_by_group, counts.by_group, strict=False)]
        plan = self._scale_up_planner.plan(self._pods_to_schedule(unschedulable), now_ns, is_group_unready)
        if not plan.is_final:  # The same inputs may give another plan later, so the next scan must run.
            self._last_scan = None
        self._scale_up(plan, now_ns)
        if self._config.scale_down:
            self._update_unneeded(now_ns, plan.pending)
        if plan.increases:
            self._is_unneeded_current = False  # The next scan sees the new nodes.
        return plan

    def _update_unneeded(self, now_ns: int, pending: PendingPlacement) -> None:
        # The result is unchanged unless the state changed or an unremovable node is due for a recheck.
        if not self._is_unneeded_current or self._scale_down_planner.next_recheck_ns() <= now_ns:
            self._scale_down_planner.update_unneeded(now_ns, pending, self._scale_up_planner.sizes())
            self._is_unneeded_current = True

    # -- scale-up -----------------------------------------------------------------------

    def _handle_launch_failures(self, now_ns: int) -> None:
        """Put the groups with a failed launch in backoff."""
        for failure in self._provider.take_failures(now_ns - self._config.provision_ns, now_ns):
            self._is_unneeded_current = False  # The group may be at its minimum again.
            self._last_scan = None
            group = self._provider.groups[failure.group].name
            until_ns = self._backoff.record_failure(group, now_ns)
            self.decisions.backoffs.append(Backoff(failure.group, now_ns, until_ns))
            backoff_note = f"; backing off for {(until_ns - now_ns) / SECOND_NS:g} s"
            self._record("scale-up-failed", failure.reason + backoff_note, now_ns, group=group, nodes=failure.count)

    def _is_halted(self, unready: int, alive: int, now_ns: int) -> bool:
        """Return whether too many nodes are unready, and record the start or the end of a halt."""
        halted = self._too_many_unready(unready, alive)
        if halted != self._halted:
            self._halted = halted
            self._scale_down_planner.reset()  # Unneeded nodes are not tracked during a halt.
            self._is_unneeded_current = False
            reason = f"{unready} of {alive} nodes are unready"
            self._record("halt" if halted else "resume", reason, now_ns, nodes=alive)
        return halted

    def _too_many_unready(self, unready: int, total: int) -> bool:
        """Return whether `unready` of `total` nodes exceeds both limits on unready nodes."""
        config = self._config
        return unready > config.ok_unready and unready > total * config.max_unready_percent / 100

    def _pods_to_schedule(self, rows: Ints) -> Ints:
        """Return the pods that may trigger a scale-up: these pending pods, and the pods of draining nodes."""
        displaced = self._deletion.displaced()
        if len(displaced):
            rows = np.concatenate([rows, displaced])
        return rows[~self._classifier.expendable(rows)] if self._classifier.has_expendable else rows

    def _scale_up(self, plan: ScaleUpPlan, now_ns: int) -> None:
        """Launch the nodes of a plan, and report the pods that it does not help."""
        self._report_no_scale_up(plan, now_ns)
        if not plan.increases:
            return
        self._is_unneeded_current = False  # A group may now be above its minimum.
        self._start_cooldown(Trigger.SCALE_UP, self._config.delay_after_add_ns, now_ns)
        pods = len(plan.helped)
        reason = f"{counted(pods, 'waiting pod')}; the best of {counted(plan.options, 'group')}"
        if len(plan.increases) > 1:
            reason += f", balanced over {len(plan.increases)} similar groups"
        for number, count in plan.increases.items():
            self._provider.launch(number, count, now_ns)
            self._record("scale-up", reason, now_ns, group=self._provider.groups[number].name, nodes=count, pods=pods)
            pods = 0  # The row of the first group counts the pods of all groups.

    def _report_no_scale_up(self, plan: ScaleUpPlan, now_ns: int) -> None:
        reason = plan.format_reasons() if len(plan.unhelped) else ""
        new = [row for row in plan.unhelped.tolist() if self._reported_reasons.get(row) != reason]
        if not new:
            return
        # Report each new reason once: a group that is full or in backoff may become usable later.
        self._reported_reasons.update(dict.fromkeys(new, reason))
        detail = f"pod didn't trigger scale-up: {reason}"
        emit_event(self._sink, now_ns, self.name, "NotTriggerScaleUp", detail, pod=np.array(new, dtype=np.int64))

    # -- scale-down ---------------------------------------------------------------------

    def _scale_down(self, now_ns: int) -> None:
        """Start to delete the nodes that have been unneeded for long enough, as many as may be deleted at once."""
        overdue = self._scale_down_planner.overdue(now_ns)
        if not len(overdue):
            return
        due = self._scale_down_planner.select_deletions(
            overdue, self._scale_up_planner.sizes(), self._deletion.by_group(), self._deletion.in_progress()
        )
        for groups, drained in ((due.empty, False), (due.drain, True)):
            for group in groups:
                # The deletion budget takes node names, so the planner has passed the rows as text.
                nodes = [*map(int, group.nodes)]
                for node, since_ns in zip(nodes, self._scale_down_planner.take(nodes), strict=True):
                    span_ns = now_ns - since_ns
                    utilization = self._scale_down_planner.utilization(node)
                    reason = f"unneeded for {span_ns / SECOND_NS:g} s, utilization {utilization:.2f}"
                    self._deletion.begin(node, reason, now_ns, drained=drained)
                    action = "scale-down" if drained else "scale-down-empty"
                    self._record(action, reason, now_ns, group=group.group, node=node)
                    self._start_cooldown(Trigger.DELETION, self._config.delay_after_delete_ns, now_ns)

    def _finish_deletions(self, now_ns: int) -> None:
        """Continue the deletions in progress, and record those that have ended."""
        for ended in self._deletion.proceed(now_ns):
            group = self._provider.groups[int(self._provider.group_of()[ended.node])].name
            if ended.removed:
                self._record("removed", ended.reason, now_ns, group=group, node=ended.node)
            else:
                self._record("scale-down-failed", "pods remain on the node", now_ns, group=group, node=ended.node)
                self._start_cooldown(Trigger.FAILED_DELETION, self._config.delay_after_failure_ns, now_ns)

    def _start_cooldown(self, trigger: Trigger, span_ns: int, now_ns: int) -> None:
        """Block scale-down for `span_ns`."""
        if span_ns:
            self.decisions.cooldowns.append(Cooldown(trigger, now_ns, now_ns + span_ns))
        self._cooldown_until_ns = max(self._cooldown_until_ns, now_ns + span_ns)

    def _record(
        self, action: str, reason: str, now_ns: int, *, group: str = "", nodes: int = 1, pods: int = 0, node: int = -1
    ) -> None:
        """Add a row to the run's table of node scaling. `nodes` and `pods` are counts, and `node` is a row, if any."""
        emit_node_scaling(self._sink, now_ns, self.name, action, group, reason, nodes=nodes, pods=pods, node=node)

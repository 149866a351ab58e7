"""A simulated cluster on which the steps of a plan act, and the harm that they do to it."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.ports.state import is_terminating
from k8slab.experiments.progress import ProgressBar
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.commands.disruptions import simulated_disruptions
from k8slab.operations.plans.commands.steps import LEAST_MINUTES, timeout_minutes
from k8slab.operations.what_if.answers import PREDICATES
from k8slab.operations.what_if.baseline import Baseline
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.checks.platforms import findings_of_change
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.outcomes import FAILURES, PENDING, Comparison, Outcome
from k8slab.operations.what_if.reasons import Cause
from k8slab.operations.what_if.replacements import LONG_SERIES, prepare_for_replacements
from k8slab.operations.what_if.steady_state import SteadyState, run_until_drained, settle_again
from k8slab.simulation.adoption.timers import replacement_delay_ns
from k8slab.simulation.disruption.evictor import ensure_evictor, node_bound_pods, pods_of_kind

_OWNER: Final = "maintenance"


class Harm(NamedTuple):
    """What goes wrong, the node whose pods cause it, if known, and whether a pod finds no node.

    cron_job : the CronJob whose next run finds no room, if that is the harm
    """

    text: str
    node: str = ""
    lacks_room: bool = False
    cron_job: str = ""


class Finished(NamedTuple):
    """The cluster at rest after all steps, their harm, and if there is none, what they do to the workloads."""

    end: SteadyState
    harms: list[Harm]
    disruptions: Disruptions


def harms_of(outcomes: Iterable[Outcome]) -> Iterator[Harm]:
    """Yield the outcomes that rule out a plan."""
    for item in outcomes:
        pod = item.pod or f"a pod of {item.workload}"
        if Cause.JOB_FAILED in item.reason.causes:
            yield Harm(f"the Job {item.workload} fails", item.from_node)
        elif item.outcome in FAILURES:
            yield Harm(f"{pod} {PREDICATES[item.outcome][0]}", item.from_node, lacks_room=item.outcome == PENDING)
        elif Cause.PREEMPTED in item.reason.causes:
            yield Harm(f"{pod} is preempted", item.from_node)
        elif Cause.TOLERATES_CORDON in item.reason.causes:
            yield Harm(f"{pod} returns to a drained node", item.from_node)


def _misplaced(finding: Finding, outcomes: Iterable[Outcome]) -> Iterator[Harm]:
    """Yield the pods that land on another platform."""
    nodes = finding.nodes.split(", ")
    for item in outcomes:
        if (item.workload or item.pod) == finding.workload and item.to_node in nodes:
            yield Harm(f"{item.pod} lands on {item.to_node}, but {finding.cause}", item.from_node)


class SimulatedCluster:
    """A simulation of the dumped cluster, in one of the orders of placement that Kubernetes leaves to chance.

    It starts in a steady state, in which no more pods are placed or evicted. The steps of a plan call `cordon`,
    `drain`, `set_taint`, `evict` and `recreate`. Then one call of `finish` compares the end with the start.

    order    : as in `start_run`
    shuffles : whether a node's pods leave one at a time in a random order. kubectl sends their evictions at once, so
               any replacement can be the first to reach the scheduler, whatever its priority
    """

    def __init__(self, baseline: Baseline, order: int, bar: ProgressBar, *, shuffles: bool) -> None:
        self._steady = baseline.settle(Change(), baseline.dump, baseline.adoption, order)
        self._world = self._steady.world
        self._state = self._world.state
        self._evictor, _ = ensure_evictor(self._world)
        self._bar = bar
        self._baseline = baseline
        self.timeout_minutes = LEAST_MINUTES  # enough for each drain and move so far
        self._random = np.random.default_rng([baseline.seed, order]) if shuffles else None
        # A pod may stop at any time within its grace period, so half of the shuffled orders do not wait for that.
        self._stops_at_once = shuffles and order % 2 == 1
        # The state with which `finish` compares the end. Computing one takes a simulation, so the state of the first
        # order is reused for every order in which the same pods have no node.
        self._before = baseline.steady_state()
        if _unscheduled(self._steady) != _unscheduled(self._before):
            self._before = baseline.steady_state(order)
        # The steps fill these four, and `finish` reads them.
        self._drained: list[int] = []  # the rows of the drained nodes, in order
        self._evicted: set[str] = set()  # the names of the pods that the steps remove
        self._finished_jobs: set[str] = set()  # the Jobs of `recreate`, whose outcomes count as no harm
        self._harms: list[Harm] = []
        # Set by `_stop` when a step cannot complete. Later drains and evictions then do nothing.
        self._is_stuck = False
        # The version of the state up to which `_note_preemptions` has read its changes.
        self._seen_version = self._state.version

    def cordon(self, nodes: Sequence[str]) -> None:
        """Close nodes to new pods."""
        for node in nodes:
            self._evictor.cordon(self._state.node_row(node), self._now(), owner=_OWNER)
        if len(nodes) >= LONG_SERIES or self._random is not None:
            prepare_for_replacements(self._world)

    def drain(self, node: str) -> None:
        """Evict the pods of a node, and wait until they are gone."""
        if self._is_stuck:
            return
        row = self._state.node_row(node)
        self._drained.append(row)
        pods = self._state.pods_on(row)
        pods = pods[~node_bound_pods(self._world, pods)]
        self._evicted.update(map(self._state.pod_name, pods.tolist()))
        start_ns = self._now()
        if self._random is not None:
            self._evict_in_turn(self._random.permutation(pods))
        self._evictor.drain(row, _OWNER, self._now(), owner=_OWNER)
        if not run_until_drained(self._world, self._evictor, [row]):
            self._stop(Harm(f"the drain of {node} does not finish", node))
        self._allow_time(pods, self._now() - start_ns)
        self._note_preemptions(node)
        self._bar.tick()

    def set_taint(self, node: str | None, taint: Taint, *, is_present: bool) -> None:
        """Add a taint to one node, or to all for None, or remove it."""
        state = self._state
        rows = np.flatnonzero(state.node_alive).tolist() if node is None else [state.node_row(node)]
        for row in rows:
            others = tuple(item for item in state.node_taints(row) if item != taint)
            state.update_node(row, taints=(*others, taint) if is_present else others)
        self._world.calendar.run_until(self._now())

    def evict(self, pod: str) -> None:
        """Evict a pod, and wait until its replacement has a node."""
        if self._is_stuck:
            return
        row = self._state.pod_row(pod)
        # Pods get ascending rows, so the replacement will have this row or a later one.
        first_new = self._state.pod_count
        self._evicted.add(pod)
        if row < 0 or not self._evictor.evict(np.array([row]), _OWNER, self._now())[0]:
            self._stop(Harm(f"the eviction of {pod} is refused"))
            return
        self._steady = settle_again(self._steady, self._bar)
        self._allow_time(np.array([row]))
        pending = self._state.pending_rows()
        if (pending >= first_new).any():
            self._stop(Harm(f"the replacement of {pod} stays Pending"))

    def recreate(self, pods: Sequence[str]) -> None:
        """Give pods other nodes without regard to budgets. The Jobs among their workloads may end instead."""
        state = self._state
        rows = np.array([row for pod in pods if (row := state.pod_row(pod)) >= 0], dtype=np.int64)
        self._evicted.update(pods)
        self._allow_time(rows)
        owners = state.pod_owner[rows]
        names = self._world.workloads.names
        self._finished_jobs |= {names[owner] for owner in owners[pods_of_kind(self._world, "Job", rows)].tolist()}
        # A pod without an owner (-1) is scheduled again itself. The others are deleted, and their owners replace them.
        state.unbind(rows[owners < 0])
        self._evictor.delete(rows[owners >= 0], _OWNER, self._now())
        self._steady = settle_again(self._steady, self._bar)

    def finish(self, fail_on: Collection[str]) -> Finished:
        """Let the cluster come to rest, and return it with all harm. For `fail_on`, see `Settled`."""
        drained = np.array(self._drained, dtype=np.int64)
        end = replace(settle_again(self._steady, self._bar), drained=drained)
        self._note_preemptions(self._state.node_name(self._drained[-1]) if self._drained else "")
        comparison = Comparison(self._before, end)
        outcomes = comparison.outcomes()
        harms = [*self._harms, *harms_of(item for item in outcomes if item.workload not in self._finished_jobs)]
        for finding in findings_of_change(self._world.cluster, self._state, outcomes, comparison.pods_after):
            if finding.finding in fail_on:
                harms += _misplaced(finding, outcomes)
        if self._before.settled and not end.settled:
            harms.append(Harm("pods keep being evicted or replaced"))
        if harms:
            return Finished(end, harms, Disruptions())
        return Finished(end, [], simulated_disruptions(self._before, end, comparison, outcomes, self._evicted))

    def _now(self) -> int:
        return self._world.clock.now()

    def _allow_time(self, rows: Ints, simulated_ns: int = 0) -> None:
        """Raise the timeout for a step that moves these pods. A pod of the dump stands for each of its workload."""
        workloads = self._baseline.adoption.workloads_by_name
        names = self._world.workloads.names
        owners = [workloads[names[owner]] for owner in self._state.pod_owner[rows].tolist() if owner >= 0]
        pods = [item.pods[0] for item in owners if item.pods]
        self.timeout_minutes = max(self.timeout_minutes, timeout_minutes(simulated_ns + replacement_delay_ns(pods)))

    def _stop(self, harm: Harm) -> None:
        self._harms.append(harm)
        self._is_stuck = True

    def _evict_in_turn(self, pods: Ints) -> None:
        """Evict each pod that its budget lets go, and schedule its replacement before the next."""
        # Each `pod` is an array of one row, as the evictor expects.
        for pod in pods.reshape(-1, 1):
            is_evicted = self._evictor.evict(pod, _OWNER, self._now())[0]
            self._world.calendar.run_until(self._now())
            if is_evicted and self._stops_at_once and self._state.pod_owner[pod[0]] >= 0:
                # Skip the grace period: remove the pod now if it is still terminating.
                self._state.remove_pods(pod[self._state.pod_alive[pod] & is_terminating(self._state, pod)])
                self._world.calendar.run_until(self._now())

    def _note_preemptions(self, node: str) -> None:
        """Blame a node for the preemptions since the last call, also those of replacements."""
        state = self._state
        for change in state.changes(self._seen_version):
            # The scheduler nominates a node for a pod when it preempts other pods there. A node of -1 clears that.
            if change.event_type == "NOMINATED":
                for row in change.pod_rows[change.node_rows >= 0].tolist():
                    owner = int(state.pod_owner[row])
                    workload = self._world.workloads.names[owner] if owner >= 0 else state.pod_name(row)
                    self._harms.append(Harm(f"a pod of {workload} preempts other pods", node, lacks_room=True))
        self._seen_version = state.version


def _unscheduled(steady: SteadyState) -> set[str]:
    state = steady.world.state
    return {state.pod_name(row) for row in state.pending_rows().tolist()}

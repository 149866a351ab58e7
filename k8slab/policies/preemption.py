"""DefaultPreemption: select a node and victims so that a higher-priority pod can run.

Follows kube-scheduler 1.34. On each node where preemption may help, a dry run removes all lower-priority pods and then
reprieves as many as possible, starting with those whose eviction would violate a disruption budget. The candidate node
with the lowest cost is nominated.

Large runs use the compiled version, `kernels/scheduling/preemption.py`. They are compared by
`test_kernel_victims_match_stepwise`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.domain.cluster.api_objects import DisruptionBudget
from k8slab.domain.cluster.columns import PREEMPTED
from k8slab.domain.cluster.selectors import selects
from k8slab.domain.node_autoscaling.disruption_labels import POD_ANNOTATION_LABELS
from k8slab.errors import InputError
from k8slab.policies.filtering import filter_node, fit_message
from k8slab.policies.plugins.base import STATUS, SUCCESS, UNRESOLVABLE, UNSCHEDULABLE, Decision, Filter
from k8slab.policies.snapshot import ResidentPod, SchedulingSnapshot
from k8slab.validation import check_integer
lazy from k8slab.policies.results import Evaluation

# Added to each victim's priority before summing, so that every additional victim increases the sum.
_PRIORITY_OFFSET: Final = 2**31


class Costs(NamedTuple):
    """The criteria that rank candidates, in order of precedence. Lower is better.

    minus_started_ns : of the earliest started victim with the highest priority, so that younger victims are preferred
    """

    violations: int
    highest_priority: int
    priority_sum: int
    victims: int
    minus_started_ns: int


@dataclass(frozen=True, eq=False)
class Candidate:
    """A node on which the pod fits after preemption.

    victims    : the pods to evict, most important first
    violations : the number of victims whose eviction violates a disruption budget
    """

    victims: tuple[ResidentPod, ...]
    violations: int

    def costs(self) -> Costs:
        """Return the criteria that rank candidates."""
        highest_priority = self.victims[0].priority
        started_ns = min(victim.started_ns for victim in self.victims if victim.priority == highest_priority)
        priority_sum = sum(victim.priority + _PRIORITY_OFFSET for victim in self.victims)
        return Costs(self.violations, highest_priority, priority_sum, len(self.victims), -started_ns)


@dataclass(frozen=True, eq=False)
class NoCandidate:
    """The reason why the dry run failed on a node."""

    code: str
    plugin: str
    reasons: tuple[str, ...]


@dataclass(frozen=True, eq=False)
class Preemption:
    """The result of preemption for an unschedulable pod.

    Parameters
    ----------
    code : str
        "Success" if a node is nominated; otherwise "Unschedulable" or "Error".
    message : str, default ""
        Why no node is nominated.
    candidates : dict of int to Candidate, optional
        The candidates by node row, in the order in which they were tried.
    refused : dict of int to NoCandidate, optional
        The nodes on which the dry run failed, by row.
    ties : tuple of int, default ()
        The rows of the candidates with the lowest cost.
    node_row : int, default -1
        The nominated node, or -1.
    eligible : bool, default True
        False if the pod may not preempt, or victims on its nominated node are still terminating. An ineligible pod
        keeps its nomination, whereas a failed attempt should clear it.
    """

    code: str
    message: str = ""
    candidates: dict[int, Candidate] | None = None
    refused: dict[int, NoCandidate] | None = None
    ties: tuple[int, ...] = ()
    node_row: int = -1
    eligible: bool = True

    @property
    def victims(self) -> tuple[ResidentPod, ...]:
        """The pods to evict from the nominated node, most important first."""
        return self.candidates[self.node_row].victims if self.candidates and self.node_row >= 0 else ()


@dataclass(frozen=True)
class DefaultPreemption:
    """kube-scheduler's preemption plugin (PostFilter), usable with any policy.

    The search may stop once it has enough candidates and at least one of them violates no disruption budget. The
    required number is the larger of the two limits below.

    Parameters
    ----------
    candidate_percent : int, default 10
        minCandidateNodesPercentage: a percentage of the nodes on which preemption may help.
    candidates : int, default 100
        minCandidateNodesAbsolute: a number of nodes.

    Raises
    ------
    InputError
        If a limit is out of range, or both are 0.
    """

    candidate_percent: int = 10
    candidates: int = 100

    name = "DefaultPreemption"

    def __post_init__(self) -> None:
        for name, value in (("candidate_percent", self.candidate_percent), ("candidates", self.candidates)):
            check_integer(value, f"{self.name}: {name}")
        if not 0 <= self.candidate_percent <= 100:
            raise InputError(f"{self.name}: candidate_percent is {self.candidate_percent!r}; expected 0 to 100")
        if self.candidates < 0 or self.candidates == self.candidate_percent == 0:
            raise InputError(f"{self.name}: candidates is {self.candidates!r}; expected 1 or more")

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        settings = {"candidate_percent": int(self.candidate_percent), "candidates": int(self.candidates)}
        defaults = {"candidate_percent": 10, "candidates": 100}
        return {key: value for key, value in settings.items() if value != defaults[key]}

    def preempt(
        self,
        filters: Sequence[Filter],
        snapshot: SchedulingSnapshot,
        pod: int,
        evaluation: Evaluation,
        draw: Callable[[int], int] = lambda count: 0,
    ) -> Preemption:
        """Find the node whose victims have the lowest cost, without changing anything.

        Parameters
        ----------
        filters : sequence of Filter
            The policy's filters.
        snapshot : SchedulingSnapshot
            The snapshot on which the pod was evaluated.
        pod : int
            The pod's index in `snapshot.pods`.
        evaluation : Evaluation
            The evaluation that found no feasible node.
        draw : callable, optional
            Maps a count to an index below it. It picks the start of the search and breaks ties. By default always 0.

        Returns
        -------
        Preemption
        """
        problem = _ineligibility_reason(snapshot, pod, evaluation)
        if problem:
            return Preemption(STATUS[UNSCHEDULABLE], f"preemption: {problem}", eligible=False)
        # Preemption cannot help on the nodes with the status UNRESOLVABLE, such as those with an untolerated taint.
        nodes_to_try = [int(row) for row in np.flatnonzero(evaluation.code == UNSCHEDULABLE)]
        candidates: dict[int, Candidate] = {}
        failures: dict[int, NoCandidate] = {}
        required_count = max(len(nodes_to_try) * self.candidate_percent // 100, self.candidates)
        required_count = min(required_count, len(nodes_to_try))
        start = draw(len(nodes_to_try)) if len(nodes_to_try) > required_count else 0
        for row in (*nodes_to_try[start:], *nodes_to_try[:start]):
            outcome = _DryRun(filters, snapshot, pod, evaluation, row).run()
            if isinstance(outcome, NoCandidate):
                failures[row] = outcome
                continue
            if outcome.violations and len(candidates) >= required_count:
                continue  # as in kube-scheduler, whose list of violating candidates is full
            candidates[row] = outcome
            if len(candidates) >= required_count and any(not candidate.violations for candidate in candidates.values()):
                break
        if not candidates:
            return Preemption(
                STATUS[UNSCHEDULABLE],
                f"preemption: {_no_candidates_message(evaluation, failures)}",
                refused=failures or None,
            )
        min_cost = min(candidate.costs() for candidate in candidates.values())
        ties = tuple(sorted(row for row, candidate in candidates.items() if candidate.costs() == min_cost))
        chosen = ties[draw(len(ties))]
        return Preemption(STATUS[SUCCESS], candidates=candidates, refused=failures or None, ties=ties, node_row=chosen)


def _ineligibility_reason(snapshot: SchedulingSnapshot, pod: int, evaluation: Evaluation) -> str:
    """Return kube-scheduler's message on why a pod may not preempt now, or "" if it may."""
    spec = snapshot.pods.spec(pod)
    priority = int(snapshot.pods.priority[pod])
    if not spec.may_preempt:
        return "not eligible due to preemptionPolicy=Never."
    nominated = snapshot.nodes.names.row(spec.nominated_to) if spec.nominated_to else -1
    if nominated >= 0 and evaluation.code[nominated] != UNRESOLVABLE:
        residents = snapshot.residents(nominated)
        if any(resident.priority < priority and resident.terminating == PREEMPTED for resident in residents):
            return "not eligible due to a terminating pod on the nominated node."
    return ""


def _no_candidates_message(evaluation: Evaluation, failures: dict[int, NoCandidate]) -> str:
    nodes = int(evaluation.alive.sum())
    counts = Counter(reason for outcome in failures.values() for reason in outcome.reasons)
    counts["Preemption is not helpful for scheduling"] += nodes - len(failures)
    reasons = sorted(f"{count} {reason}" for reason, count in counts.items() if count)
    return fit_message(0, nodes, reasons)  # "0/N nodes are available: ..."


class _DryRun:
    """Victim selection on one node."""

    def __init__(
        self, filters: Sequence[Filter], snapshot: SchedulingSnapshot, pod: int, evaluation: Evaluation, node_row: int
    ) -> None:
        self._filters = filters
        self._snapshot = snapshot
        self._active_filters = evaluation.active  # the indices of the filters that did not skip the pod
        self._node_row = node_row
        self._decision = Decision.on(snapshot, pod).only(node_row)
        if evaluation.draws is not None:
            self._decision = replace(self._decision, draws=evaluation.draws)
        self._priority = int(snapshot.pods.priority[pod])

    def run(self) -> Candidate | NoCandidate:
        """Remove all lower-priority pods, then reprieve those that can stay."""
        residents = self._snapshot.residents(self._node_row)
        evictable = [resident for resident in residents if resident.priority < self._priority]
        if not evictable:
            return NoCandidate(STATUS[UNRESOLVABLE], "", ("No preemption victims found for incoming pod",))
        evictable.sort(key=_importance)
        with self._snapshot.trial(self._node_row) as trial:  # The changes to the node are undone at the end.
            for resident in evictable:
                trial.remove(resident.pod_set, resident.row)
            failure = self._filter_failure()
            if failure is not None:
                return failure
            # `snapshot.allowed` has the disruptions that each budget still allows.
            violating = _violating_pods(self._snapshot.allowed, evictable)
            reprieve_order = [resident for resident in evictable if resident in violating]
            reprieve_order += [resident for resident in evictable if resident not in violating]
            victims: list[ResidentPod] = []
            for resident in reprieve_order:
                trial.add(resident.pod_set, resident.row)
                if self._filter_failure() is not None:
                    trial.remove(resident.pod_set, resident.row)
                    victims.append(resident)
        if not victims:
            name = self._snapshot.nodes.names[self._node_row]
            return NoCandidate("Error", "", (f'expected at least one victim pod on node "{name}"',))
        # The sort is stable, so among equally important victims the budget-violating ones stay first.
        return Candidate(tuple(sorted(victims, key=_importance)), len(violating.intersection(victims)))

    def _filter_failure(self) -> NoCandidate | None:
        """Run the filters on the node as it is now in the trial. Return why the pod does not fit, or None."""
        rejections = filter_node(self._filters, self._active_filters, self._decision, self._node_row)
        if not rejections:
            return None
        # A final rejection is one that no eviction can resolve.
        is_final = any(np.asarray(rejection.final).any() for _, rejection in rejections)
        first_filter, _ = rejections[0]
        reasons = tuple(rejection.reason for _, rejection in rejections)
        status = UNRESOLVABLE if is_final else UNSCHEDULABLE
        return NoCandidate(STATUS[status], self._filters[first_filter].name, reasons)


def _importance(resident: ResidentPod) -> tuple[int, int]:
    """Return a sort key: highest priority first, then earliest start."""
    return -resident.priority, resident.started_ns


def charge_budgets(snapshot: SchedulingSnapshot, resident: ResidentPod) -> None:
    """Deduct one allowed disruption from every budget that matches a victim."""
    # Budgets do not count terminating pods, so evicting one changes nothing.
    if snapshot.allowed and not resident.terminating:
        for budget in _matching_budgets(snapshot.allowed, resident):
            snapshot.allowed[budget] -= 1


def _violating_pods(allowed: Mapping[DisruptionBudget, int], residents: Iterable[ResidentPod]) -> set[ResidentPod]:
    """Charge each pod, in order, to all matching budgets, and return the pods that exceed a budget."""
    remaining = dict(allowed)
    violating = set()
    for resident in residents:
        for budget in _matching_budgets(remaining, resident):
            remaining[budget] -= 1
            if remaining[budget] < 0:
                violating.add(resident)
    return violating


def _matching_budgets(budgets: Iterable[DisruptionBudget], resident: ResidentPod) -> Iterator[DisruptionBudget]:
    """Yield the disruption budgets that evicting a pod counts against."""
    labels = resident.labels
    # kube-scheduler matches no budget with a pod without labels. k8slab stores some annotations among the labels.
    if labels.keys() <= POD_ANNOTATION_LABELS:
        return
    for budget in budgets:
        # A budget lists the pods that it has already been charged for, by their names without the namespace.
        in_scope = budget.namespace == resident.namespace and resident.bare_name not in budget.disrupted
        # Unlike elsewhere, an empty selector matches no pods here.
        if in_scope and budget.selector and selects(budget.selector, labels):
            yield budget

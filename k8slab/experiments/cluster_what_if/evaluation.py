"""Simulate a dump with and without a change, and build the answer from the two steady states."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.application.workloads.spec import Strategy
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.claims.checks import report_claims
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.experiments import manifest
from k8slab.experiments.cluster_what_if import caveats, descheduling
from k8slab.experiments.cluster_what_if.answers import ChangeAnswer, ReplicasAnswer
from k8slab.experiments.cluster_what_if.change import Change, select_nodes
from k8slab.experiments.cluster_what_if.checks import verdict
from k8slab.experiments.cluster_what_if.checks.affected_pods import AffectedPodChecks
from k8slab.experiments.cluster_what_if.headroom import add_replicas, find_workload
from k8slab.experiments.cluster_what_if.kueue import Decision, admit_applied, decisions_table
from k8slab.experiments.cluster_what_if.new_nodes import add_nodes
from k8slab.experiments.cluster_what_if.outcomes import (
    ALREADY_PENDING,
    MOVED,
    NOT_CREATED,
    PENDING,
    SCHEDULED,
    Comparison,
    Outcome,
    Pod,
)
from k8slab.experiments.cluster_what_if.rollouts import rollout_table
from k8slab.experiments.cluster_what_if.steady_state import FOREVER, SteadyState, run_to_steady_state
from k8slab.experiments.cluster_what_if.tables import node_table, workload_table
from k8slab.experiments.kueue.gating import report_gated_pods
from k8slab.experiments.progress import progress_bar
from k8slab.policies import Policy
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.routing import scheduler_names
from k8slab.policies.versions import version_notices, version_reason
from k8slab.simulation.adoption.inputs import Adoption, adopt
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.simulation.workloads.specs import Part, StatefulSet

_NOT_SETTLED: Final = Notice("not-settled", "Pods are still being evicted or replaced when the simulation ends.")
_DEPENDS_ON_ORDER: Final = Notice(
    "depends-on-order", "It succeeds or fails depending on the order in which pods are placed, which is left to chance."
)
_MAX_ORDERS: Final = 12
# Limits the time for further orders to that of one question about a cluster of this many pods.
_PODS_IN_ALL_ORDERS: Final = 500


def adopt_without_autoscalers(
    dump: Dump,
    earlier: Adoption | None = None,
    progress: Callable[[float], None] = lambda share: None,
    *,
    descheduler: bool = False,
) -> Adoption:
    """Convert a dump for a simulation in which no autoscaler acts and no Job ends.

    descheduler : whether one cycle of the dump's descheduler policy runs at the start
    """
    return adopt(
        dump,
        job_duration=FOREVER,
        pod_autoscalers=False,
        node_pools=False,
        job_deadlines=False,
        descheduler=descheduler,
        earlier=earlier,
        progress=progress,
    )


@dataclass(frozen=True)
class Baseline:
    """The cluster without a change, and the settings of its simulations.

    report        : the notices about the dump itself, which do not count against a change
    steady_states : by order of placement, the runs so far. All questions share them
    """

    dump: Dump
    adoption: Adoption
    report: Report
    policy: Policy
    seed: int
    progress: bool
    steady_states: dict[int, SteadyState]

    def steady_state(self, order: int = 0) -> SteadyState:
        """Return the state in which the cluster comes to rest."""
        if order not in self.steady_states:
            self.steady_states[order] = self.settle(Change(), self.dump, self.adoption, order)
        return self.steady_states[order]

    def settle(self, change: Change, dump: Dump, adoption: Adoption, order: int = 0) -> SteadyState:
        """Simulate a dump that has the edits of a change, with the drains and outages of that change."""
        nodes = select_nodes(change.drain, self.dump, dump)
        drains = [[node] for node in nodes] if change.one_by_one or not nodes else [nodes]
        unattached = {driver.name for driver in dump.of("CSIDriver") if driver.spec.get("attachRequired") is False}
        label = "simulating the cluster as it is" if change.is_empty else "simulating the change"
        with progress_bar(label, 2 + len(drains), show=self.progress, announce=False) as bar:
            return run_to_steady_state(
                adoption,
                self.policy,
                self.seed,
                bar,
                drains=() if change.is_empty else drains,
                lost=change.lost_nodes(dump),
                uncordon=change.uncordon,
                order=order,
                unattached_drivers=unattached,
            )

    def inputs(self) -> dict[str, Any]:
        """Return the `inputs` of an answer."""
        cluster = self.adoption.cluster
        inputs = {
            "cluster": {"source": cluster.source, "sha256": cluster.content_hash()},
            "policy": self.policy.name,
            "seed": self.seed,
            "versions": manifest.versions(),
        }
        if reason := version_reason(self.policy, cluster.objects):
            inputs["policy_follows"] = reason
        return inputs


class Evaluation:
    """One change to a baseline. Creating it edits a copy of the objects, and warns about what that skips."""

    def __init__(self, baseline: Baseline, change: Change) -> None:
        self._baseline = baseline
        self._change = change
        self._schedulers = scheduler_names([baseline.policy])
        self._dump = baseline.dump
        self._adoption = baseline.adoption
        self._decisions: list[Decision] = []
        self._applies_policy = False
        if change.edits_objects:
            self._dump = change.edited(baseline.dump, self._schedulers)
            self._decisions = admit_applied(baseline.dump, self._dump)
            self._applies_policy = self._dump.descheduler_policy is not baseline.dump.descheduler_policy
            self._adoption = adopt_without_autoscalers(self._dump, baseline.adoption, descheduler=self._applies_policy)
            emit_warnings(filter(self._is_news, self._adoption.cluster.notices))

    def change_answer(self) -> ChangeAnswer:
        """Return what the change does. If it fails in some order of placement, the answer shows that order."""
        answer = self._answer_in_order(0)
        placed = answer.pods["outcome"].isin((MOVED, SCHEDULED, ALREADY_PENDING)).sum()
        competitors = placed + len(answer.rollouts)  # A surge pod competes with the pod that it replaces.
        if not answer.ok or competitors < 2:
            return answer
        size = len(answer.pods) + len(self._baseline.dump.of("Pod"))
        orders = min(_MAX_ORDERS, _PODS_IN_ALL_ORDERS // size)
        if orders <= 1:
            return replace(answer, notices=(*answer.notices, caveats.ONE_ORDER))
        for order in range(1, orders):
            other = self._answer_in_order(order)
            if not other.ok:
                return replace(other, unevaluated=(*other.unevaluated, _DEPENDS_ON_ORDER))
        return answer

    def replicas_answer(self, workload: str) -> ReplicasAnswer:
        """Return how many more replicas of a workload fit after the change."""
        adoption = self._adoption
        target = find_workload(self._dump, adoption.parts, workload, self._change.namespace)
        if isinstance(target, StatefulSet):  # An existing pod that is not ready would hold back all new ones.
            parallel = replace(target, parallel=True, startup=0)
            adoption = replace(adoption, parts=tuple(parallel if part is target else part for part in adoption.parts))
        after = self._baseline.settle(self._change, self._dump, adoption)
        checks = self._pod_checks()
        checks.check(target.name)
        running = (pod for item in adoption.workloads if item.part.name == target.name for pod in item.pods)
        example = next((pod.full_name for pod in running), "")
        report_gated_pods([(example, target.name)], self._dump, checks.report)
        if not self._change.is_empty:  # The pods that the change creates take up room too.
            comparison = Comparison(self._baseline.steady_state(), after)
            outcomes = comparison.outcomes()
            checks.check_pods(comparison.created_pods(outcomes))
            self._report_gated(outcomes, checks.report)
        per_node, limit = add_replicas(after, target.name)
        nodes = pd.DataFrame(per_node.most_common(), columns=["node", "new_pods"]).astype({"new_pods": np.int64})
        condition = "" if self._change.is_empty else f" if we {self._change}"
        return ReplicasAnswer(
            question=f"How many more replicas of {target.name} fit{condition}?",
            inputs=self._baseline.inputs(),
            notices=self._notices(checks.report, lacks_room=True),
            workload=target.name,
            replicas=target.replicas,
            count=per_node.total(),
            limit=limit,
            nodes=nodes,
            unevaluated=self._unevaluated(after, checks.report),
        )

    def _answer_in_order(self, order: int) -> ChangeAnswer:
        before = self._baseline.steady_state(order)
        after = self._baseline.settle(self._change, self._dump, self._adoption, order)
        comparison = Comparison(before, after)
        outcomes = [*self._rejected_manifests(), *comparison.outcomes()]
        pods = pd.DataFrame(outcomes, columns=Outcome._fields, dtype=object)
        if self._change.only_adds_nodes:  # The purpose of this change is to schedule these pods.
            pods.loc[pods["outcome"] == ALREADY_PENDING, "outcome"] = PENDING
        rollouts = rollout_table(before, after, partial(self._settle_again, order))
        created = comparison.created_pods(outcomes)
        checks = self._pod_checks()
        checks.check_pods(created)
        self._report_gated(outcomes, checks.report)
        _report_claims(after, created, checks.report)
        answer = ChangeAnswer(
            question=f"What if we {self._change}?",
            inputs=self._baseline.inputs(),
            notices=self._notices(checks.report, lacks_room=bool((pods["outcome"] == PENDING).any())),
            pods=pods,
            workloads=workload_table(outcomes, comparison.pods_before, comparison.pods_after, rollouts),
            nodes=node_table(before, after),
            settled_s=after.settled_s,
            stopped_at=after.stopped_at,
            rollouts=rollouts,
            admissions=decisions_table(self._decisions),
            unevaluated=self._unevaluated(after, checks.report),
        )
        return answer if after.descheduler is None else self._with_evictions(answer, after, order)

    def _with_evictions(self, answer: ChangeAnswer, after: SteadyState, order: int) -> ChangeAnswer:
        """Add the cycles of the descheduler. This continues the run, so it must be the last use of `after`."""
        evictions = descheduling.first_evictions(after.world)
        # Further orders of placement test only the first cycle. If that has not settled, the answer says so, and each
        # later cycle would simulate another day.
        if order > 0 or not after.settled:
            return replace(answer, evictions=evictions, later_cycles=descheduling.LaterCycles(cycles=0))
        show = self._baseline.progress
        with progress_bar("simulating later cycles", descheduling.MAX_CYCLES, show=show, announce=False) as bar:
            later = descheduling.run_later_cycles(after, bar)
        evictions["repeats"] = evictions["workload"].isin(later.repeating)
        return replace(answer, evictions=evictions, later_cycles=later)

    def _pod_checks(self) -> AffectedPodChecks:
        return AffectedPodChecks(self._dump, self._adoption, self._schedulers)

    def _report_gated(self, outcomes: Iterable[Outcome], report: Report) -> None:
        """Report the new and the evicted pods that Kueue gates. A pod that was Pending before has passed its gate."""
        changed = []
        for outcome in outcomes:
            is_new = outcome.replacement or not self._baseline.dump.get("Pod", outcome.pod)
            if outcome.outcome != ALREADY_PENDING and (is_new or outcome.from_node):
                changed.append((outcome.pod, outcome.workload))
        report_gated_pods(changed, self._dump, report)

    def _is_news(self, notice: Notice) -> bool:
        """Return whether a notice about the changed objects says more than the answer and the first notices."""
        return notice.code not in verdict.IN_ANSWER and notice not in self._baseline.adoption.cluster.notices

    def _notices(self, about_pods: Report, *, lacks_room: bool) -> tuple[Notice, ...]:
        """Return the notices about the objects, followed by the caveats of this answer."""
        found = [*self._adoption.cluster.notices, *caveats.among(about_pods.notices())]
        found += version_notices(self._baseline.policy, self._adoption.cluster.objects)
        if self._change.drain and not self._dump.of("PodDisruptionBudget"):
            found.append(caveats.NO_BUDGETS)
        if lacks_room:
            found += caveats.node_autoscaler(self._dump)
        found += caveats.applied_autoscalers(self._baseline.dump, self._dump)
        return tuple(found)

    def _unevaluated(self, after: SteadyState, about_pods: Report) -> tuple[Notice, ...]:
        """Return the notices about the change, and about the pods that it creates, that rule out an ok answer."""
        about_objects = self._dump.report.since(self._baseline.report)
        by_code = {notice.code: notice for notice in (*about_pods.notices(), *about_objects.notices())}
        found = verdict.unevaluated(by_code.values())
        if not after.settled and self._baseline.steady_state().settled:
            found.append(_NOT_SETTLED)
        return tuple(found)

    def _settle_again(self, order: int, strategies: Mapping[str, Strategy], more_nodes: int) -> SteadyState:
        """Make the change again, with other update strategies for some workloads, and with more nodes."""
        dump = self._dump
        adoption = self._adoption
        if more_nodes:
            dump = dump.copy()
            add_nodes(dump, more_nodes, self._change.like)
            adoption = adopt_without_autoscalers(dump, adoption, descheduler=self._applies_policy)
        adoption = replace(adoption, parts=_with_strategies(adoption.parts, strategies))
        return self._baseline.settle(self._change, dump, adoption, order)

    def _rejected_manifests(self) -> list[Outcome]:
        """Return the Pod manifests that admission rejects before the simulation starts."""
        admission = Admission(self._dump)
        rejected = []
        for pod in self._dump.of("Pod"):
            is_new = not pod.is_live and not self._baseline.dump.get("Pod", pod.full_name)
            if is_new and (reason := admission.rejection(pod)):
                rejected.append(Outcome(pod.full_name, "", NOT_CREATED, reason=reason))
        return rejected


def _with_strategies(parts: Iterable[Part], strategies: Mapping[str, Strategy]) -> tuple[Part, ...]:
    changed: list[Part] = []
    for part in parts:
        if isinstance(part, ImportedWorkload) and part.name in strategies:
            changed.append(replace(part, strategy=strategies[part.name]))
        else:
            changed.append(part)
    return tuple(changed)


def _report_claims(after: SteadyState, pods: Sequence[Pod], report: Report) -> None:
    """Report the volume and device objects that the pods with a node need and the dump lacks."""
    state = after.world.state
    rows = np.array([pod.row for pod in pods if pod.node], dtype=np.int64)
    if claiming := claiming_pods(state.pod_columns(rows)):
        report_claims(((pod, 1) for pod in claiming.values()), claim_ledger(state.node_columns()), report)

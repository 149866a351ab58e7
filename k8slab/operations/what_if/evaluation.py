"""Simulate a dump with and without a change, and build the answer from the two steady states.

An `Evaluation` is one change to a `Baseline`. The module `baseline` defines adoptions, settling and orders.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pandas as pd

from k8slab._collector import gc_paused
from k8slab.application.workloads.spec import Strategy
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.claims.checks import report_claims
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.experiments.progress import hidden_progress, progress_bar
from k8slab.operations.kueue.gating import admitted_controllers, report_gated_pods
from k8slab.operations.what_if import caveats
from k8slab.operations.what_if.answers import NOT_EVALUATED, Answer, ChangeAnswer, ReplicasAnswer
from k8slab.operations.what_if.applying import descheduling
from k8slab.operations.what_if.applying.accepted import (
    Acceptance,
    candidates_to_accept,
    differing_workloads,
    remaining_notices,
    select_accepted,
)
from k8slab.operations.what_if.applying.kueue import Decision, admit_applied, decisions_table
from k8slab.operations.what_if.applying.manifest_files import Manifests
from k8slab.operations.what_if.applying.scalers import Retuned, retuned_scalers
from k8slab.operations.what_if.autoscaling import autoscaling_of
from k8slab.operations.what_if.baseline import (
    Baseline,
    adopt_for_steady_state,
    node_autoscaler_name,
)
from k8slab.operations.what_if.change import Change, select_nodes, zones_by_node
from k8slab.operations.what_if.checks import platforms, verdict
from k8slab.operations.what_if.checks.affected_pods import AffectedPodChecks
from k8slab.operations.what_if.findings.kinds import DEFAULT_FAILURES
from k8slab.operations.what_if.findings.remedies import Remedy, RemedySearch
from k8slab.operations.what_if.findings.simulated_change import Side, SimulatedChange
from k8slab.operations.what_if.findings.table import Finding, find_harms, findings_of, lacking_volumes
from k8slab.operations.what_if.forks import Forks
from k8slab.operations.what_if.headroom import add_replicas, find_workload
from k8slab.operations.what_if.losses import LossAnswer, loss_answer
from k8slab.operations.what_if.new_nodes import add_nodes
from k8slab.operations.what_if.outcomes import (
    ALREADY_PENDING,
    BLOCKED,
    MOVED,
    NOT_CREATED,
    PENDING,
    SCHEDULED,
    Comparison,
    Outcome,
    Pod,
    finalizer_outcomes,
    given_up_pods,
    outcome_table,
)
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.operations.what_if.relevance import Touched
from k8slab.operations.what_if.rollouts import Rerun, rollout_table, waits_for_pending_pod
from k8slab.operations.what_if.scope import describe_scope
from k8slab.operations.what_if.steady_state import SteadyState, force_delete
from k8slab.operations.what_if.tables import node_table, with_lowest_ready, workload_table
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.routing import scheduler_names
from k8slab.policies.versions import version_notices
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.node_autoscaling.instance_catalogue import as_catalogue
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.simulation.workloads.specs import Part, StatefulSet
from k8slab.units import counted

_NOT_SETTLED: Final = Notice("not-settled", "Pods are still being evicted or replaced when the simulation ends.")
_DEPENDS_ON_ORDER: Final = Notice(
    "depends-on-order",
    "The change succeeds or fails depending on the order in which pods are placed, which is left to chance.",
)
_ESTIMATED_PRICES: Final = ("estimated-price", "group-price")
# The maximum of an autoscaler is often a mere placeholder, which would take long to simulate.
_MAX_TESTED_REPLICAS: Final = 5000


class Evaluation:
    """One change to a baseline. Creating it edits a copy of the objects, and warns about what that skips.

    forks : the runs of the baseline's adoption, from earlier questions
    """

    def __init__(
        self,
        baseline: Baseline,
        change: Change,
        fail_on: tuple[str, ...] = DEFAULT_FAILURES,
        forks: Forks | None = None,
    ) -> None:
        self._forks = forks or Forks()
        self._fail_on = fail_on
        self._catalogue = (
            None if change.catalogue is None else as_catalogue(change.catalogue, "catalogue", baseline.dump)
        )
        self._baseline = baseline
        self._change = change
        self._schedulers = scheduler_names([baseline.policy])
        # The cluster with the change's edits. Without edits, these are the baseline's own objects.
        self._dump = baseline.dump
        self._adoption = baseline.adoption
        # Kueue's decisions on the applied objects, and whether the change applies a descheduler policy.
        self._decisions: list[Decision] = []
        self._applies_policy = False
        # The cached result of `_unchanged_with_autoscaler`, in a list so that the copies of this evaluation share it.
        self._unchanged: list[SteadyState] = []
        self._acceptance = Acceptance()
        self._manifests: Manifests | None = None
        # The applied pod autoscalers that may want more pods than before for the same load.
        self._retuned: list[Retuned] = []
        # `_each_loss` sets this on the copy that it makes for each node or zone.
        self._is_one_of_all_losses = False
        if change.edits_objects or change.with_autoscalers:
            manifests = change.manifests(baseline.dump, self._schedulers, progress=baseline.progress)
            self._manifests = manifests
            self._dump = change.edited(baseline.dump, self._schedulers, manifests)
            self._decisions = admit_applied(baseline.dump, self._dump)
            self._applies_policy = self._dump.descheduler_policy is not baseline.dump.descheduler_policy
            self._adoption = self._adopt(self._dump)
            self._forks = Forks()  # The runs of earlier questions do not have the edits.
            emit_warnings(filter(self._is_news, self._adoption.cluster.notices))
            if manifests is not None:
                self._retuned = list(retuned_scalers(manifests.entries, baseline.dump, self._dump))
                if change.accept:
                    self._acceptance = self._accept(manifests)

    def as_baseline(self) -> Baseline:
        """Return the cluster with the edited objects, as the start of further questions."""
        return replace(self._baseline, dump=self._dump, adoption=self._adoption, steady_states={})

    @gc_paused()
    def change_answer(self) -> ChangeAnswer:
        """Return what the change does. If it fails in some order of placement, the answer shows that order."""
        return self._with_accept_to_pass(Evaluation._worst_answer)

    def _with_accept_to_pass[A: Answer](self, ask: Callable[[Evaluation], A]) -> A:
        """Return an answer. If it is not evaluated, ask again with objects accepted, to name those that pass it."""
        answer = ask(self)
        if answer.verdict != NOT_EVALUATED or self._manifests is None:
            return answer
        for entries in candidates_to_accept(self._manifests, answer.unevaluated):
            trial = copy(self)
            trial._change = replace(self._change, accept=(*self._change.accept, *entries))
            trial._acceptance = trial._accept(self._manifests)
            with hidden_progress():
                if ask(trial).verdict != NOT_EVALUATED:
                    further = tuple(entry for entry in entries if entry not in self._change.accept)
                    return replace(answer, accept_to_pass=further)
        return answer

    def _worst_answer(self) -> ChangeAnswer:
        """Return the answer of the first order of placement that is not ok, or else the answer of order 0."""
        answer = self._answer_in_order(0)
        if self._retuned:
            beyond = self._beyond_maximum(answer.untested_findings)
            answer = replace(answer, unevaluated=(*answer.unevaluated, *beyond))
        # Further orders can differ only if at least two pods compete for nodes.
        placed = answer.built_pods["outcome"].isin((MOVED, SCHEDULED, ALREADY_PENDING)).sum()
        competitors = placed + len(answer.built_rollouts)  # A surge pod competes with the pod that it replaces.
        if not answer.ok or competitors < 2:
            return answer
        orders = self._baseline.order_count(len(answer.built_pods))
        if orders == 1:
            return replace(answer, notices=(*answer.notices, caveats.ONE_ORDER))
        interrupted: set[str] = set()
        for order in range(1, orders):
            other = self._answer_in_order(order)
            if not other.ok:
                return replace(other, unevaluated=(*other.unevaluated, _DEPENDS_ON_ORDER))
            interrupted.update(other.outages)
        if by_chance := sorted(interrupted - set(answer.outages)):
            return replace(answer, notices=(*answer.notices, caveats.outage_by_chance(by_chance)))
        return answer

    def loss_answer(self, unit: str) -> LossAnswer:
        """Return what the change does together with the loss of each "node" or "zone"."""
        condition = "" if self._change.is_empty else f" if we {self._change}"
        return loss_answer(f"Can any one {unit} be lost{condition}?", unit, self._each_loss(unit))

    def _each_loss(self, unit: str) -> Iterator[tuple[str, ChangeAnswer]]:
        if unit == "zone":
            zones = sorted(set(zones_by_node(self._dump).values()))
            changes = {zone: replace(self._change, lose_zone=zone) for zone in zones}
        else:
            changes = {node.name: replace(self._change, lose_node=node.name) for node in self._dump.of("Node")}
        with progress_bar(f"losing each {unit}", len(changes), show=self._baseline.progress, announce=False) as bar:
            for name, change in changes.items():
                evaluation = copy(self)  # It shares the edited objects, so manifests are read once.
                evaluation._change = change
                evaluation._is_one_of_all_losses = True
                with hidden_progress():
                    answer = evaluation.change_answer()
                yield name, answer
                bar.advance()

    def replicas_answer(self, workload: str) -> ReplicasAnswer:
        """Return how many more replicas of a workload fit after the change."""
        if self._change.with_autoscalers:
            raise InputError("more_replicas counts the room on the present nodes, so it takes no with_autoscalers")
        return self._with_accept_to_pass(lambda evaluation: evaluation._count_replicas(workload))

    def _count_replicas(self, workload: str) -> ReplicasAnswer:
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
        touched = {target.name}
        if not self._change.is_empty:  # The pods that the change creates take up room too.
            comparison = Comparison(self._baseline.steady_state(), after)
            outcomes = comparison.outcomes()
            checks.check_pods(comparison.created_pods(outcomes))
            self._report_gated(outcomes, checks.report)
            touched |= _affected_names(outcomes)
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
            other_findings=platforms.findings_of_replicas(
                self._baseline.adoption.cluster, after.world.state, target.name, target.pod_spec(), per_node.elements()
            ),
            fail_on=self._fail_on,
            unevaluated=(*self._unevaluated(after, checks.report, Report()), *self._beyond_maximum([])),
            scope=describe_scope(self._change, self._dump, tests_maximum=self._tests_maximum, has_findings=False),
            unrelated=self._unrelated(touched),
            accepted=self._acceptance.titles,
        )

    @property
    def _tests_maximum(self) -> bool:
        """Whether `_beyond_maximum` simulates every retuned autoscaler at its maximum."""
        return bool(self._retuned) and all(
            item.maximum <= _MAX_TESTED_REPLICAS and item.entry.title not in self._acceptance.titles
            for item in self._retuned
        )

    def _beyond_maximum(self, known: Sequence[Finding]) -> list[Notice]:
        """Return a notice unless the retuned autoscalers can reach their maximum without a new finding."""
        scalers = [item for item in self._retuned if item.entry.title not in self._acceptance.titles]
        if not scalers:
            return []
        titles = [item.entry.title for item in scalers]
        if any(item.maximum > _MAX_TESTED_REPLICAS for item in scalers):
            return [caveats.beyond_maximum(titles, [])]
        # `_try_remedies` simulates any further edit, so the scale-ups are passed as remedies without a text.
        edits = [Remedy("", edit=item.scale_to_maximum) for item in scalers]
        keys = {item.key for item in known}
        new = [item for item in self._try_remedies(0, edits) if item.key not in keys]
        workloads = sorted({item.workload for item in new if item.finding in DEFAULT_FAILURES})
        return [caveats.beyond_maximum(titles, workloads)] if workloads else []

    def _unrelated(self, names: Iterable[str]) -> dict[Notice, Notice | None]:
        """Return the `unrelated` of an answer that affects these workloads and pods."""
        if self._is_one_of_all_losses:  # Together, the losses touch every workload.
            return {}
        is_edited = self._dump is not self._baseline.dump
        edited = (obj.full_name for obj in self._dump.edited_since(self._baseline.dump) if obj.kind in CONTROLLER_KINDS)
        touched = Touched(self._dump, self._adoption, (*names, *edited), drains=bool(self._change.drain))
        return touched.unrelated(self._dump.report if is_edited else self._baseline.report, self._baseline.report)

    def _accept(self, manifests: Manifests) -> Acceptance:
        """Find what the accepted objects cause, by making the change without them."""
        others, acceptance = select_accepted(self._change.accept, manifests)
        without = self._change.edited(self._baseline.dump, self._schedulers, others)
        admit_applied(self._baseline.dump, without)
        self._adopt(without)
        defined = {obj.title for obj in differing_workloads(self._dump, without)}
        names = {item.part.name for item in self._adoption.workloads if item.controller.title in defined}
        names |= {pod.full_name for pod in self._dump.of("Pod") if pod.title in defined}
        return replace(acceptance, caused=self._dump.report.since(without.report), workloads=frozenset(names))

    def _answer_in_order(self, order: int) -> ChangeAnswer:
        with self._baseline.settled(self._change, self._dump, self._adoption, self._forks, order) as after:
            answer = self._compare(after, order, partial(self._settle_again, order))
            if name := node_autoscaler_name(self._adoption):
                answer = self._with_autoscaling(answer, name, after)
            if after.descheduler is not None:
                answer = self._with_evictions(answer, after, order)
        return replace(answer, find_remedies=partial(self._find_remedies, order, answer))

    def _compare(self, after: SteadyState, order: int, rerun: Rerun | None) -> ChangeAnswer:
        """Return the differences of a run from the baseline. Without `rerun`, stuck rollouts get no remedy."""
        before = self._baseline.steady_state(order)
        comparison = Comparison(before, after, Cause.NODE_LOST if self._change.lose_node else Cause.ZONE_LOST)
        outcomes = [*self._rejected_manifests(), *comparison.outcomes()]
        reported = outcomes
        if self._change.only_adds_nodes:  # The purpose of this change is to schedule these pods.
            reported = [
                item._replace(outcome=PENDING) if item.outcome == ALREADY_PENDING else item for item in outcomes
            ]
        reported = [*finalizer_outcomes(self._dump, after), *reported]
        rollouts = rollout_table(before, after, rerun)

        # Collect what cannot be evaluated. `of_accepted` is the part of `about_pods` that the user has accepted.
        created = comparison.created_pods(outcomes)
        about_pods = self._check_pods(after, created, outcomes)
        of_accepted = self._of_accepted_pods(after, created, outcomes, about_pods)
        lacks_room = any(item.outcome == PENDING for item in reported) or waits_for_pending_pod(after, rollouts)
        unevaluated = [*self._unevaluated(after, about_pods, of_accepted)]
        unevaluated += caveats.absent_volumes(lacking_volumes(reported))
        if BLOCKED not in self._fail_on:  # Otherwise, a series that stops is unsafe.
            unevaluated += caveats.undrained_nodes(self._undrained_nodes(after))

        # Collect the findings that have a module of their own, and build the tables.
        later = self._later_blockers(after, order)
        simulated = SimulatedChange(
            before=Side(self._baseline.dump, self._baseline.adoption, before),
            after=Side(self._dump, self._adoption, after),
            manifests=() if self._manifests is None else self._manifests.not_refused,
            comparison=comparison,
            outcomes=outcomes,
            rollouts=rollouts,
        )
        harms = find_harms(simulated)
        workloads = with_lowest_ready(workload_table(outcomes, comparison, before, after, rollouts), harms.values())
        touched = {*_affected_names([*reported, *later]), *(harm.name for harm in harms.values())}
        return ChangeAnswer(
            question=f"What if we {self._change}?",
            inputs=self._baseline.inputs(),
            notices=self._notices(about_pods, lacks_room=lacks_room),
            pods=outcome_table(reported),
            workloads=workloads,
            nodes=node_table(before, after),
            settled_s=after.settled_s,
            stopped_at=after.stopped_at,
            rollouts=rollouts,
            admissions=decisions_table(self._decisions),
            unevaluated=tuple(unevaluated),
            accepted=self._acceptance.titles,
            scope=describe_scope(self._change, self._dump, tests_maximum=self._tests_maximum),
            unrelated=self._unrelated(touched),
            fail_on=self._fail_on,
            later_blockers=outcome_table(later) if after.stopped_at else None,
            pod_outcomes=(*reported, *later),
            other_findings={
                **platforms.findings_of_change(
                    self._baseline.adoption.cluster, after.world.state, outcomes, comparison.pods_after
                ),
                **{finding: harm.reason for finding, harm in harms.items()},
            },
        )

    def _undrained_nodes(self, after: SteadyState) -> list[str]:
        """Return the nodes after the one at which a series of drains stops."""
        if not after.stopped_at:
            return []
        nodes = select_nodes(self._change.drain, self._baseline.dump, self._dump)
        return nodes[nodes.index(after.stopped_at) + 1 :]

    def _later_blockers(self, after: SteadyState, order: int) -> list[Outcome]:
        """Return the pods that block the drains after the one at which a series stops."""
        if not self._undrained_nodes(after):
            return []
        continued = self._baseline.settle(self._change, self._dump, self._adoption, order, skip_blocked=True)
        return [outcome for outcome in given_up_pods(continued) if outcome.from_node != after.stopped_at]

    def _with_autoscaling(self, answer: ChangeAnswer, name: str, after: SteadyState) -> ChangeAnswer:
        since_ns = after.start_ns if self._change.takes_nodes_away else 0
        zones = dict(zip(answer.built_nodes["node"], answer.built_nodes["zone"], strict=True))
        is_estimated = any(notice.code in _ESTIMATED_PRICES for notice in answer.notices)
        autoscaling = autoscaling_of(name, after, self._unchanged_with_autoscaler(), since_ns, zones)
        autoscaling = replace(autoscaling, is_estimated=is_estimated)
        unevaluated = (*answer.unevaluated, *autoscaling.own_outage(answer.built_pods, answer.outages))
        edits_pools = self._dump.of("NodePool") != self._baseline.dump.of("NodePool")
        if edits_pools and autoscaling.still_drifted:
            message = (
                f"Karpenter does not replace {counted(len(autoscaling.still_drifted), 'drifted node')}, such as "
                f"{autoscaling.still_drifted[0]}, in the simulated time. A budget or a pod that cannot move holds it."
            )
            unevaluated = (*unevaluated, Notice("still-drifted", message, len(autoscaling.still_drifted)))
        return replace(answer, autoscaling=autoscaling, unevaluated=unevaluated)

    def _unchanged_with_autoscaler(self) -> SteadyState:
        """Return the state in which the node autoscaler leaves the cluster without the change."""
        if not self._unchanged:
            dump = self._baseline.dump.copy()
            adoption = adopt_for_steady_state(
                dump, self._baseline.adoption, node_autoscaler=True, catalogue=self._catalogue
            )
            self._unchanged.append(self._baseline.settle(Change(), dump, adoption))
        return self._unchanged[0]

    def _find_remedies(self, order: int, answer: ChangeAnswer, findings: list[Finding]) -> list[Finding]:
        reasons = {item.key: reason for item, reason in findings_of(answer).items()}
        search = RemedySearch(findings, reasons, self._change, self._dump, self._adoption.workloads)
        with progress_bar("testing remedies", len(search.rules), show=self._baseline.progress, announce=False) as bar:
            return search.run(partial(self._try_remedies, order), bar)

    @gc_paused()
    def _try_remedies(self, order: int, remedies: Collection[Remedy]) -> list[Finding]:
        """Simulate the change together with some remedies, and return the findings that remain or arise."""
        trial = copy(self)
        trial._dump = self._dump.copy()
        for remedy in remedies:
            remedy.edit(trial._dump)
        trial._adoption = self._adopt(trial._dump)
        with hidden_progress(), progress_bar("", 1) as bar:
            after = self._baseline.settle(self._change, trial._dump, trial._adoption, order)
            if any(remedy.force_deletes for remedy in remedies):
                after = force_delete(after, bar)
            return trial._compare(after, order, None).untested_findings

    def _adopt(self, dump: Dump) -> Adoption:
        return adopt_for_steady_state(
            dump,
            self._adoption,
            descheduler=self._applies_policy,
            node_autoscaler=self._change.with_autoscalers,
            catalogue=self._catalogue,
        )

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

    def _check_pods(self, after: SteadyState, created: Sequence[Pod], outcomes: Sequence[Outcome]) -> Report:
        """Return the notices about the pods that the change creates."""
        checks = self._pod_checks()
        checks.check_pods(created)
        self._report_gated(outcomes, checks.report)
        _report_claims(after, created, checks.report)
        return checks.report

    def _of_accepted_pods(
        self, after: SteadyState, created: Sequence[Pod], outcomes: Sequence[Outcome], about_pods: Report
    ) -> Report:
        """Return the part of the result of `_check_pods` that is only about the pods of accepted objects."""
        accepted = self._acceptance.workloads
        if not accepted:
            return Report()
        other_pods = [pod for pod in created if (pod.workload or pod.name) not in accepted]
        other_outcomes = [item for item in outcomes if (item.workload or item.pod) not in accepted]
        return about_pods.since(self._check_pods(after, other_pods, other_outcomes))

    def _report_gated(self, outcomes: Iterable[Outcome], report: Report) -> None:
        """Report the new and the evicted pods that Kueue gates. A pod that was Pending before has passed its gate."""
        changed = []
        for outcome in outcomes:
            is_new = outcome.replacement or not self._baseline.dump.get("Pod", outcome.pod)
            if outcome.outcome != ALREADY_PENDING and (is_new or outcome.from_node):
                changed.append((outcome.pod, outcome.workload))
        admitted = admitted_controllers(self._baseline.dump, self._dump, loses_nodes=self._change.takes_nodes_away)
        report_gated_pods(changed, self._dump, report, admitted)

    def _is_news(self, notice: Notice) -> bool:
        """Return whether a notice about the changed objects says more than the answer and the first notices."""
        return not verdict.is_in_answer(notice) and notice not in self._baseline.adoption.cluster.notices

    def _notices(self, about_pods: Report, *, lacks_room: bool) -> tuple[Notice, ...]:
        """Return the notices about the objects, followed by the caveats of this answer."""
        found = [*self._adoption.cluster.notices, *caveats.among(about_pods.notices())]
        found += version_notices(self._baseline.policy, self._adoption.cluster.objects)
        if self._change.drain and not self._dump.of("PodDisruptionBudget"):
            found.append(caveats.NO_BUDGETS)
        if self._change.with_autoscalers:
            if not node_autoscaler_name(self._adoption):
                found.append(caveats.NO_AUTOSCALER)
        elif lacks_room:
            found += caveats.node_autoscaler(self._dump)
        found += caveats.applied_autoscalers(self._baseline.dump, self._dump)
        found += caveats.unready_nodes(self._baseline.dump)
        found += self._acceptance.notices
        if self._change.apply is not None and not self._change.server_dry_run:
            found.append(caveats.NO_VALIDATION)
        return tuple(found)

    def _unevaluated(self, after: SteadyState, about_pods: Report, of_accepted_pods: Report) -> tuple[Notice, ...]:
        """Return the notices about the change, and about the pods that it creates, that rule out an ok answer."""
        about_objects = self._dump.report.since(self._baseline.report)
        notices = remaining_notices(about_pods, of_accepted_pods)
        notices += remaining_notices(about_objects, self._acceptance.caused)
        by_code = {notice.code: notice for notice in notices}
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
            adoption = self._adopt(dump)
        adoption = replace(adoption, parts=_with_strategies(adoption.parts, strategies))
        return self._baseline.settle(self._change, dump, adoption, order)

    def _rejected_manifests(self) -> list[Outcome]:
        """Return the Pod manifests that admission rejects before the simulation starts."""
        if self._dump is self._baseline.dump:
            return []
        admission = Admission(self._dump)
        rejected = []
        edited = self._dump.edited_since(self._baseline.dump)
        for pod in filter(edited.__contains__, self._dump.of("Pod")):
            is_new = not self._baseline.dump.get("Pod", pod.full_name) and not pod.is_live
            if is_new and (text := admission.rejection(pod)):
                reason = Reason(text, (Cause.ADMISSION_REFUSED,))
                rejected.append(Outcome(pod.full_name, "", NOT_CREATED, reason=reason))
        return rejected


def _affected_names(outcomes: Iterable[Outcome]) -> set[str]:
    """Return the pods that a change affects, and their workloads."""
    return {name for item in outcomes if item.outcome != ALREADY_PENDING for name in (item.workload, item.pod)}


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

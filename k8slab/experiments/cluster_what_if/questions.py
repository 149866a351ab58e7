"""`ClusterWhatIf`: the questions that can be asked about a cluster dump."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.application.workloads.spec import Strategy
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.claims.checks import report_claims
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pipeline import gc_paused
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Source
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.streams import Streams
from k8slab.errors import InputError
from k8slab.experiments import manifest
from k8slab.experiments.cluster_what_if.answers import (
    NO_BUDGETS,
    ONE_ORDER,
    ChangeAnswer,
    RemovalAnswer,
    ReplicasAnswer,
)
from k8slab.experiments.cluster_what_if.change import Change, Names, as_names, select_nodes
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
)
from k8slab.experiments.cluster_what_if.rollouts import rollout_table
from k8slab.experiments.cluster_what_if.steady_state import FOREVER, SteadyState, run_to_steady_state
from k8slab.experiments.cluster_what_if.tables import node_table, workload_table
from k8slab.experiments.node_autoscaling.removable_nodes import removable_nodes
from k8slab.experiments.progress import progress_bar
from k8slab.policies import Policy, as_policy
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.routing import scheduler_names
from k8slab.simulation.adoption.inputs import Adoption, adopt
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.simulation.workloads.specs import StatefulSet

# Notices that only repeat the question or the rows of the answer.
_IN_ANSWER: Final = ("scaled-down", "unchanged", "rejected", "replaced", "kueue-object")
# Notices that, if the change causes them, mean that a part of it is refused or was not evaluated.
_UNEVALUATED: Final = (
    "unknown-kind", "unknown-field", "unmodeled-field", "unexpanded", "refused-manifest", "absent-reference",
    "no-target", "numeric-toleration", "kustomization", "volumes", "resource-claims", "device-eviction",
    "partition-constraint", "kueue-incomplete", "kueue-cycle", "assumed-selected",
)  # fmt: skip
_NOT_SETTLED: Final = Notice("not-settled", "Pods are still being evicted or replaced when the simulation ends.")
_DEPENDS_ON_ORDER: Final = Notice(
    "depends-on-order", "It succeeds or fails depending on the order in which pods are placed, which is left to chance."
)
_MAX_ORDERS: Final = 12
# Limits the time for further orders to that of one question about a cluster of this many pods.
_PODS_IN_ALL_ORDERS: Final = 500


class ClusterWhatIf:
    """Answers questions about a cluster dump, as `k8slab what-if` does.

    A change is simulated with the scheduler, the workload controllers, disruption budgets and quotas, until nothing
    moves. Autoscalers do not act, and Jobs do not finish. Questions are independent of each other.

    Parameters
    ----------
    source : path, open file, parsed objects, or a list of these
        The dump, as written by `k8slab snapshot` or `kubectl get -o json`.
    policy : str or Policy, default "kube-default"
        A name from `policy_names()`, a KubeSchedulerConfiguration file, or a custom policy.
    seed : int, default 0
        The seed for random ties and the timing of heartbeats.
    progress : bool, default True
        Whether to show a progress bar for steps that take more than a few seconds.

    Attributes
    ----------
    cluster : Cluster
        The nodes and running pods of the dump.

    Raises
    ------
    InputError
        If an object is invalid, or there are no nodes.

    Warns
    -----
    InputWarning
        For input that is skipped or not modeled. The `notices` of each answer hold the same messages.

    See Also
    --------
    what_if : Compares the placement of a workload under other scheduler settings.

    Examples
    --------
    >>> status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}}
    >>> nodes = [{"kind": "Node", "metadata": {"name": name}, "status": status} for name in "ab"]
    >>> template = {"spec": {"containers": [{"resources": {"requests": {"cpu": "1"}}}]}}
    >>> web = {"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 6, "template": template}}
    >>> what_if = ClusterWhatIf([*nodes, web])
    >>> what_if.drain("a").pods["outcome"].tolist(), what_if.more_replicas("web").count
    (['pending', 'pending', 'moved'], 2)
    """

    _progress = True

    def __init__(
        self, source: Source, *, policy: str | Policy = "kube-default", seed: int = 0, progress: bool = True
    ) -> None:
        self._policy, self._seed, self._progress = as_policy(policy), Streams(seed).seed, progress
        self._baselines: dict[int, SteadyState] = {}
        with gc_paused(), progress_bar("reading the dump (%)", 100, show=progress, announce=False) as bar:
            self._dump = Dump.read(source)
            bar.set_completed(10)
            adopted = self._dump.copy()
            self._adoption = _adopt(adopted, progress=lambda share: bar.set_completed(10 + int(90 * share)))
        self._report = adopted.report
        self.cluster = self._adoption.cluster
        emit_warnings(self.cluster.notices)

    def drain(self, nodes: Names, *, one_by_one: bool = False, uncordon: bool = False) -> ChangeAnswer:
        """Drain nodes as `kubectl drain --ignore-daemonsets --delete-emptydir-data --force` does.

        Parameters
        ----------
        nodes : str or sequence of str
            Node names, or labels as KEY=VALUE.
        one_by_one : bool, default False
            Whether to cordon and drain each node only after the previous one is empty, as in a pool upgrade, and stop
            at the first drain that does not finish. By default, all nodes are cordoned before the first eviction.
        uncordon : bool, default False
            With `one_by_one`, whether each node returns to service after its drain, as in an in-place upgrade.

        Returns
        -------
        ChangeAnswer
            What moves, what stays Pending, and what a disruption budget blocks.
        """
        return self.change(drain=nodes, one_by_one=one_by_one, uncordon=uncordon)

    def cordon(self, nodes: Names) -> ChangeAnswer:
        """Mark nodes unschedulable, as `kubectl cordon` does. Their pods keep running.

        Parameters
        ----------
        nodes : str or sequence of str
            Node names, or labels as KEY=VALUE.

        Returns
        -------
        ChangeAnswer
            Which pods can no longer be scheduled.
        """
        return self.change(cordon=nodes)

    def taint(self, nodes: Names, taints: Names) -> ChangeAnswer:
        """Add or remove taints, as `kubectl taint --overwrite` does.

        Parameters
        ----------
        nodes : str or sequence of str
            Node names, or labels as KEY=VALUE.
        taints : str or sequence of str
            Taints as ``KEY[=VALUE]:EFFECT``. A trailing "-" removes a taint.

        Returns
        -------
        ChangeAnswer
            Which pods a NoExecute taint evicts, where they move, and what stays Pending.
        """
        return self.change(taint=dict.fromkeys(as_names(nodes, "nodes"), as_names(taints, "taints")))

    def restart(self, workloads: Names, *, namespace: str | None = None) -> ChangeAnswer:
        """Replace the pods of workloads, as `kubectl rollout restart` does.

        Parameters
        ----------
        workloads : str or sequence of str
            Deployments, StatefulSets or DaemonSets, as ``[KIND/][NAMESPACE/]NAME``.
        namespace : str, optional
            The namespace of the names without one. By default, any.

        Returns
        -------
        ChangeAnswer
            Whether each rollout finishes, and where the new pods run.
        """
        return self.change(restart=workloads, namespace=namespace)

    def lose_zone(self, zone: Names) -> ChangeAnswer:
        """Make all nodes of a zone unreachable for good.

        Parameters
        ----------
        zone : str or sequence of str
            One or more values of the label topology.kubernetes.io/zone.

        Returns
        -------
        ChangeAnswer
            What moves, what stays Pending, and which StatefulSet pods stay Terminating.
        """
        return self.change(lose_zone=zone)

    def add_nodes(self, count: int, like: str | None = None) -> ChangeAnswer:
        """Add empty copies of existing nodes, in turn to each zone that has such a node.

        Parameters
        ----------
        count : int
            The number of nodes.
        like : str, optional
            A node name, an instance type, or a label as KEY=VALUE. By default, the most common kind of worker node.

        Returns
        -------
        ChangeAnswer
            Which pending pods are scheduled, and which stay Pending.
        """
        return self.change(add_nodes=count, like=like)

    def apply(self, manifests: Source, *, namespace: str | None = None) -> ChangeAnswer:
        """Apply manifests as `kubectl apply` does, and look at the cluster after any rollouts.

        Parameters
        ----------
        manifests : path, open file, parsed objects, or a list of these
            Workloads, pods, nodes or other objects. An object is merged into the one with its name in the dump.
        namespace : str, optional
            The namespace of the manifests without one. By default, the one that has workloads of their names, or
            else "default".

        Returns
        -------
        ChangeAnswer
            Where the new pods run, which pods they preempt, and what stays Pending or is rejected. For a Job in a
            Kueue queue, also whether it is admitted, with which flavor, and which workloads it preempts.
        """
        return self.change(apply=manifests, namespace=namespace)

    def change(
        self,
        *,
        drain: Names = (),
        lose_zone: Names = (),
        add_nodes: int = 0,
        like: str | None = None,
        apply: Source | None = None,
        namespace: str | None = None,
        restart: Names = (),
        cordon: Names = (),
        taint: Mapping[str, Names] | None = None,
        one_by_one: bool = False,
        uncordon: bool = False,
    ) -> ChangeAnswer:
        """Make several changes: first change the nodes and the workloads, then drain and lose nodes.

        A label selects only nodes of the dump, not those that the change adds.

        Parameters
        ----------
        drain : str or sequence of str, default ()
            The nodes to drain; see `drain`.
        lose_zone : str or sequence of str, default ()
            The zones to lose; see `lose_zone`.
        add_nodes : int, default 0
            The number of nodes to add; see `add_nodes`.
        like : str, optional
            The kind of node to add; see `add_nodes`.
        apply : path, open file, parsed objects, or a list of these, optional
            The manifests to apply; see `apply`.
        namespace : str, optional
            The namespace of manifests and workload names without one; see `apply`.
        restart : str or sequence of str, default ()
            The workloads to restart; see `restart`.
        cordon : str or sequence of str, default ()
            The nodes to cordon; see `cordon`.
        taint : mapping, optional
            One or more taints by node name or KEY=VALUE label; see `taint`.
        one_by_one, uncordon : bool, default False
            How the nodes are drained; see `drain`.

        Returns
        -------
        ChangeAnswer
            The differences from the cluster without the changes.

        Raises
        ------
        InputError
            If no change is given, a node or zone is unknown, or a manifest is invalid.
        """
        change = Change(
            drain, lose_zone, add_nodes, like, apply, namespace, restart, cordon, taint, one_by_one, uncordon
        )
        if not str(change):
            raise InputError("no change is given; expected nodes to change, a zone to lose, manifests or a restart")
        dump, adoption, decisions = self._edited(change)
        answer = replace(self._answer(change, dump, adoption, 0), admissions=decisions_table(decisions))
        placed = answer.pods["outcome"].isin((MOVED, SCHEDULED, ALREADY_PENDING)).sum()
        if not answer.ok or placed + len(answer.rollouts) < 2:  # A surge pod competes with the pod that it replaces.
            return answer
        # Pods compete for nodes, so the change may succeed in one order and fail in another.
        orders = min(_MAX_ORDERS, _PODS_IN_ALL_ORDERS // (len(answer.pods) + len(self._dump.of("Pod"))))
        for order in range(1, orders):
            if not (other := self._answer(change, dump, adoption, order)).ok:
                return replace(other, admissions=answer.admissions, unevaluated=(*other.unevaluated, _DEPENDS_ON_ORDER))
        return answer if orders > 1 else replace(answer, notices=(*answer.notices, ONE_ORDER))

    def _answer(self, change: Change, dump: Dump, adoption: Adoption, order: int) -> ChangeAnswer:
        before, after = self._baseline(order), self._settle(change, dump, adoption, order)
        comparison = Comparison(before, after)
        outcomes = [*self._rejected_manifests(dump), *comparison.outcomes()]
        pods = pd.DataFrame(outcomes, columns=Outcome._fields, dtype=object)
        rollouts = rollout_table(before, after, partial(self._settle_again, change, dump, adoption, order))
        if change.only_adds_nodes:  # The purpose of this change is to schedule these pods.
            pods.loc[pods["outcome"] == ALREADY_PENDING, "outcome"] = PENDING
        return ChangeAnswer(
            f"What if we {change}?",
            self._inputs(),
            self._notices(change, dump, adoption),
            pods,
            workload_table(outcomes, comparison.pods_before, comparison.pods_after, rollouts),
            node_table(before, after),
            after.settled_s,
            after.stopped_at,
            rollouts,
            unevaluated=self._unevaluated(dump, after, comparison.placed_rows(outcomes)),
        )

    def more_replicas(self, workload: str, **changes: Any) -> ReplicasAnswer:
        """Count how many more replicas of a workload the scheduler places without preemption and quotas admit.

        Parameters
        ----------
        workload : str
            A Deployment or StatefulSet, as NAMESPACE/NAME, or as NAME if that is unique.
        **changes
            Changes to make first; see `change`.

        Returns
        -------
        ReplicasAnswer
            The count, the nodes of the new replicas, and why the next one does not fit.

        Raises
        ------
        InputError
            If the workload is unknown or ambiguous.
        """
        change = Change(**changes)
        dump, adoption, _ = self._edited(change)
        target = find_workload(dump, adoption.parts, workload, change.namespace)
        if isinstance(target, StatefulSet):  # An existing pod that is not ready would hold back all new ones.
            parallel = replace(target, parallel=True, startup=0)
            adoption = replace(adoption, parts=tuple(parallel if part is target else part for part in adoption.parts))
        after = self._settle(change, dump, adoption)
        per_node, limit = add_replicas(after, target.name)
        nodes = pd.DataFrame(per_node.most_common(), columns=["node", "new_pods"]).astype({"new_pods": np.int64})
        question = f"How many more replicas of {target.name} fit{f' if we {change}' if str(change) else ''}?"
        return ReplicasAnswer(
            question,
            self._inputs(),
            self._notices(change, dump, adoption),
            target.name,
            target.replicas,
            per_node.total(),
            limit,
            nodes,
            unevaluated=self._unevaluated(dump, after),
        )

    def removable_nodes(self) -> RemovalAnswer:
        """Check for each node whether cluster-autoscaler could remove it, as `k8slab.removable_nodes` does.

        Returns
        -------
        RemovalAnswer
            The removable nodes and where their pods would move, and what blocks each other node.
        """
        source = self.cluster if self.cluster.bound is not None else self.cluster.new_state()
        result = removable_nodes(source, self._policy, progress=self._progress, now=_time_of(self._dump))
        nodes = result.frame.sort_values("removable", ascending=False, kind="stable", ignore_index=True)
        return RemovalAnswer("Which nodes can be removed?", self._inputs(), self.cluster.notices, nodes, result.moves)

    def __repr__(self) -> str:
        return f"<ClusterWhatIf {self._policy.name}: {self.cluster!r}>"

    def _baseline(self, order: int = 0) -> SteadyState:
        if order not in self._baselines:
            self._baselines[order] = self._settle(Change(), self._dump, self._adoption, order)
        return self._baselines[order]

    def _edited(self, change: Change) -> tuple[Dump, Adoption, list[Decision]]:
        if not change.edits_objects:
            return self._dump, self._adoption, []
        dump = change.edited(self._dump, scheduler_names([self._policy]))
        decisions = admit_applied(self._dump, dump)
        adoption = _adopt(dump, self._adoption)
        emit_warnings(notice for notice in adoption.cluster.notices if self._is_news(notice))
        return dump, adoption, decisions

    def _is_news(self, notice: Notice) -> bool:
        """Return whether a notice about the changed objects says more than the answer and the first notices."""
        return notice.code not in _IN_ANSWER and notice not in self.cluster.notices

    def _notices(self, change: Change, dump: Dump, adoption: Adoption) -> tuple[Notice, ...]:
        lacks_budgets = change.drain and not dump.of("PodDisruptionBudget")
        return (*adoption.cluster.notices, *([NO_BUDGETS] if lacks_budgets else []))

    def _unevaluated(self, dump: Dump, after: SteadyState, placed: Sequence[int] = ()) -> tuple[Notice, ...]:
        """Return the notices about the change, and about the pods that it places, that rule out a positive answer."""
        state, report = after.world.state, Report()
        if pods := claiming_pods(state.pod_columns(np.array(placed, dtype=np.int64))):
            report_claims(((pod, 1) for pod in pods.values()), claim_ledger(state.node_columns()), report)
        by_code = {notice.code: notice for notice in (*report.notices(), *dump.report.since(self._report).notices())}
        notices = [notice for code, notice in by_code.items() if code in _UNEVALUATED]
        return (*notices, *([] if after.settled or not self._baseline().settled else [_NOT_SETTLED]))

    def _settle(self, change: Change, dump: Dump, adoption: Adoption, order: int = 0) -> SteadyState:
        nodes, lost = select_nodes(change.drain, self._dump, dump), change.lost_nodes(dump)
        drains = [[node] for node in nodes] if change.one_by_one or not nodes else [nodes]
        unattached = {driver.name for driver in dump.of("CSIDriver") if driver.spec.get("attachRequired") is False}
        label = "simulating the change" if str(change) else "simulating the cluster as it is"
        with progress_bar(label, 2 + len(drains), show=self._progress, announce=False) as bar:
            return run_to_steady_state(
                adoption,
                self._policy,
                self._seed,
                bar,
                drains if str(change) else (),
                lost,
                uncordon=change.uncordon,
                order=order,
                unattached_drivers=unattached,
            )

    def _settle_again(
        self,
        change: Change,
        dump: Dump,
        adoption: Adoption,
        order: int,
        strategies: Mapping[str, Strategy],
        more_nodes: int,
    ) -> SteadyState:
        """Make a change again, with other update strategies for some workloads, and with more nodes."""
        if more_nodes:
            add_nodes(dump := dump.copy(), more_nodes, change.like)
            adoption = _adopt(dump, adoption)
        parts = [
            replace(part, strategy=strategies[part.name])
            if isinstance(part, ImportedWorkload) and part.name in strategies
            else part
            for part in adoption.parts
        ]
        return self._settle(change, dump, replace(adoption, parts=tuple(parts)), order)

    def _rejected_manifests(self, dump: Dump) -> list[Outcome]:
        """Return the Pod manifests that admission rejects before the simulation starts."""
        admission = Admission(dump)
        new_pods = [pod for pod in dump.of("Pod") if not pod.is_live and not self._dump.get("Pod", pod.full_name)]
        reasons = {pod.full_name: admission.rejection(pod) for pod in new_pods}
        return [Outcome(name, "", NOT_CREATED, reason=reason) for name, reason in reasons.items() if reason]

    def _inputs(self) -> dict[str, Any]:
        cluster = {"source": self.cluster.source, "sha256": self.cluster.content_hash()}
        return {"cluster": cluster, "policy": self._policy.name, "seed": self._seed, "versions": manifest.versions()}


def _adopt(
    dump: Dump, earlier: Adoption | None = None, progress: Callable[[float], None] = lambda share: None
) -> Adoption:
    return adopt(
        dump,
        job_duration=FOREVER,
        pod_autoscalers=False,
        node_pools=False,
        job_deadlines=False,
        earlier=earlier,
        progress=progress,
    )


def _time_of(dump: Dump) -> datetime | None:
    taken_ns = dump.taken_ns
    return None if taken_ns is None else datetime.fromtimestamp(taken_ns / SECOND_NS, UTC)

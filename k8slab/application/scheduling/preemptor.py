"""Preemption as the scheduler's loop does it: for a pod that fits nowhere, others of lower priority are told to go."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.domain.api_objects import DisruptionBudget
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes, Codes32, PodColumns, Taints
from k8slab.domain.pod_spec import Requirement
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.row_map import RowMap
from k8slab.policies import Policy
from k8slab.policies.engine.compiled import allowed_nodes
from k8slab.policies.engine.preemption import knows_rules
from k8slab.policies.incremental.victims import Found, Victims, without_pods
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.snapshot import Snapshot, alike, numbered

# The label by which budgets of a workload know its pods here.
WORKLOAD: Final = "k8slab.io/workload"


class _Wait(NamedTuple):
    """Who is on the way out for a pod, and the state and taints of their node when it was promised."""

    victims: Ints
    node_was: tuple[int, Taints]


class Preemptor:
    """Asks a policy's post_filter who has to go, nominates the node, and tells the victims.

    evictor : ends them with their grace, asking no budget: the choice has preferred victims that no budget protects
    budgets : what they allow now is told to the policy
    seed    : draws where a search begins, for policies that draw
    compiled : search by compiled code where that decides the same; it takes a while to load

    The victims hold their node until their grace is over; the pod waits for that, and its nomination
    keeps its room from those of lower priority. A pod whose victims are on their way out isn't helped twice,
    unless their node was closed to it since. A promise ends where a more important pod gets the node, and where
    the pod fits nowhere though nobody is on the way out for it, and can't be helped.
    """

    def __init__(
        self,
        state: ClusterStatePort,
        policy: Policy,
        evictor: Evictor,
        budgets: DisruptionBudgets,
        sink: EventSinkPort,
        *,
        seed: int = 0,
        namespace_of: Callable[[str], str] = lambda workload: "default",
        compiled: bool = False,
    ) -> None:
        self._state = state
        self._policy = policy
        self._evictor = evictor
        self._budgets = budgets
        self._sink = sink
        self._seed = seed
        self._namespace_of = namespace_of
        self._known_rules = all(knows_rules(one) for one in policy.profiles if one.post_filter is not None)
        self._quick = {one: Victims(one, state, seed=seed) for one in policy.profiles} if compiled else {}
        # By pod; it waits as long as it has its promise.
        self._waits: dict[int, _Wait] = {}

    def preempt(self, pod_rows: Ints, now_ns: int) -> None:
        """Help these pods, which fit nowhere, in this order."""
        state = self._state
        if self._policy.post_filter is None:
            return
        priority, promised = state.pod_priority[pod_rows], state.pod_nominated[pod_rows] >= 0
        if priority.max(initial=state.lowest_priority) <= state.lowest_priority and not promised.any():
            # Nobody has a lower one, whether he has a node or not; looking for the lowest that has takes all pods.
            return
        worth = priority > self._lowest()
        if worth.any():
            worth[worth] = self._may_help(pod_rows[worth])
        rows = pod_rows[worth | promised]
        # When a search for a pod like this one, that was promised nothing, was in vain.
        in_vain: dict[int, int] = {}
        for pod, kind in zip(rows.tolist(), self._kinds(rows).tolist(), strict=True):
            node = int(state.pod_nominated[pod])
            if (node < 0 and in_vain.get(kind) == state.version) or self._waits_for_victims(pod):
                continue
            found = self._search(state.pod_columns(np.array([pod])), now_ns, node)
            if found is not None and found.node_row >= 0:
                self.act(pod, found, now_ns)
            elif node < 0:
                in_vain[kind] = state.version
            elif found is not None:
                state.nominate(pod, -1)

    def find(self, pod: PodColumns, now_ns: int) -> Found | None:
        """Who has to go for one pod that fits nowhere, None if nobody may or it wouldn't help. Changes nothing.

        pod : it need have no row in the state
        """
        row = self._state.pod_row(pod.names[0])
        if self._policy.post_filter is None or pod.priority[0] <= self._lowest():
            return None
        if row >= 0 and self._waits_for_victims(row):
            return None
        found = self._search(pod, now_ns, int(self._state.pod_nominated[row]) if row >= 0 else -1)
        return found if found is not None and found.node_row >= 0 else None

    def act(self, pod: int, found: Found, now_ns: int) -> None:
        """Promise this pod the node, which less important ones had been promised in vain, and tell the victims."""
        state = self._state
        lose = less_important(state, found.node_row, int(state.pod_priority[pod]))
        if state.pod_nominated[pod] not in (-1, found.node_row):
            lose = np.append(lose, pod)
        if len(lose):
            state.nominate(lose, -1)
        state.nominate(pod, found.node_row)
        self._waits[pod] = _Wait(found.victims, self._node_is(found.node_row))
        self._sink.emit(
            "events", time_ns=now_ns, controller="scheduler", event="Nominated", pod_row=pod, node_row=found.node_row,
            detail=f"{len(found.victims)} have to go",
        )  # fmt: skip
        self._evictor.preempt(found.victims, f"preempted by {state.pod_name(pod)}", now_ns)

    def adopt(self) -> None:
        """Go on for another preemptor: who waits for whom is read off promises and pods on their way out."""
        state, promises = self._state, self._state.node_columns().nominated
        self._waits.clear()
        if promises is not None:
            for pod, node in zip(promises.pods.rows.tolist(), promises.node_rows.tolist(), strict=True):
                there = state.pods_on(node)
                self._waits[pod] = _Wait(there[state.pod_leaving[there] != 0], self._node_is(node))

    def prepare_compaction(self, rows: RowMap) -> None:
        """Renumber the nominated pods and their victims."""
        waits = rows.rekey(self._waits)
        self._waits = {pod: wait._replace(victims=rows.renumber(wait.victims)) for pod, wait in waits.items()}

    def _kinds(self, pod_rows: Ints) -> Codes32:
        """int32[n]: equal numbers for pods of which no filter tells one from another."""
        if not self._known_rules:
            return np.arange(len(pod_rows), dtype=np.int32)
        return alike(self._state.pod_columns(pod_rows))

    def _lowest(self) -> int:
        """The lowest priority of a pod that has a node; nobody's is higher where none has."""
        state = self._state
        return int(state.pod_priority.min(where=state.pod_node >= 0, initial=np.iinfo(np.int32).max))

    def may_ever_help(self, pod_rows: Ints) -> Mask:
        """bool[n]: for which of these others might have to go once these are there, too; False holds until others come.

        That is as long as nodes are described as they are, and whoever else ends.
        """
        priority = self._state.pod_priority[pod_rows]
        may: Mask = priority > priority.min(initial=2**31 - 1)
        may[~may] = self._may_help(pod_rows[~may], emptied=True)
        return may

    def _may_help(self, pod_rows: Ints, *, emptied: bool = False) -> Mask:
        """bool[n]: for which of these pods some node would do if all that matter less went; some too many.

        Those who wait for ever are asked for whenever a pod ends, and a search takes a look at the whole cluster.
        emptied : if all others went from there as well
        """
        state, columns, may = self._state, self._state.node_columns(), np.zeros(len(pod_rows), dtype=np.bool_)
        resources, count = state.requested.shape
        if self._policy.may_overfill or any(item.held < 0 for spec in columns.bound_specs for item in spec.adjustments):
            return ~may
        there, pods = np.flatnonzero(state.pod_node >= 0), state.pod_columns(pod_rows)
        profiles = self._policy.profile_indices(pods)
        kind, first = numbered([pods.priority, pods.tolerations.codes, pods.specs.codes, profiles, model_codes(pods)])
        for number, pod in enumerate(first.tolist()):
            same = np.flatnonzero(kind == number)
            go = there[state.pod_priority[there] < pods.priority[pod]]
            nodes, room = state.pod_node[go], state.allocatable
            if not emptied:
                room = room - state.requested
                for resource in range(resources):
                    np.add.at(room[resource], nodes, state.pod_request[go, resource])
            request = pods.requests[same][:, :, None]
            fits = ((request <= room) | (request == 0)).all(axis=1) & (np.bincount(nodes, minlength=count) > 0)
            if fits.any():
                snapshot = Snapshot(without_pods(columns), state.pod_columns(pod_rows[[pod]]))
                may[same] = (fits & allowed_nodes(self._policy, snapshot, 0)).any(axis=1)
        return may

    def _waits_for_victims(self, pod: int) -> bool:
        """Whether those who go for a pod are still there, and nothing was said of their node since."""
        state, wait = self._state, self._waits.get(pod)
        node = int(state.pod_nominated[pod])
        if wait is None or node < 0:
            return False
        there = (state.pod_alive[wait.victims] & (state.pod_node[wait.victims] == node)).any()
        return bool(there) and wait.node_was == self._node_is(node)

    def _node_is(self, node: int) -> tuple[int, Taints]:
        return int(self._state.node_state[node]), self._state.node_taints(node)

    def _search(self, pod: PodColumns, now_ns: int, promised: int) -> Found | None:
        """Who has to go; None where the pod may not ask, still waits for others to go, or fits by now.

        promised : the node that it was promised, -1 for none
        """
        profile = self._policy.for_pod(pod, 0)
        if profile.post_filter is None:
            return None
        budgets, quick = self._allowed(now_ns), self._quick.get(profile)
        if quick is not None and quick.can(pod):
            return quick.find(pod, promised, budgets)
        spec, node = pod.spec(0), self._state.node_name(promised) if promised >= 0 else ""
        if spec.nominated_to != node:
            pod = replace(pod, specs=Codes.of([replace(spec, nominated_to=node)]))
        columns = self._state.node_columns()
        nodes = replace(columns, objects=replace(columns.objects, budgets=budgets))
        snapshot = profile.snapshot(nodes, pod)
        judged = profile.judge(snapshot, 0, seed=self._seed)
        if judged.chosen >= 0:
            return None
        chances = None if quick is None else quick.chances(snapshot, judged)
        if quick is not None and chances is not None:
            return quick.find(pod, promised, budgets, chances)
        found = profile.preempt(snapshot, 0, judged, seed=self._seed)
        if not found.eligible:
            return None
        placed = snapshot.placed.pods.rows
        return Found(
            found.node_row, np.array(sorted(int(placed[victim.row]) for victim in found.victims), dtype=np.int64)
        )

    def _allowed(self, now_ns: int) -> tuple[DisruptionBudget, ...]:
        """The budgets as the policy knows them."""
        found = []
        for number, budget in enumerate(self._budgets.budgets):
            selector, namespace = budget.selector, budget.namespace
            if budget.workload:
                selector = (Requirement(WORKLOAD, "In", (budget.workload,)),)
                namespace = self._namespace_of(budget.workload)
            allowed = self._budgets.status(number, now_ns).disruptions_allowed
            found.append(DisruptionBudget(namespace, budget.name, selector, allowed))
        return tuple(found)


def less_important(state: ClusterStatePort, node_row: int, priority: int) -> Ints:
    """int64[]: the pods that were promised a node, and matter less than this."""
    return np.flatnonzero((state.pod_nominated == node_row) & (state.pod_priority < priority))

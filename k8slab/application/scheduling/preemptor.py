"""Preemption for the scheduling controller: evict lower-priority pods so that an unschedulable pod fits."""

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

# The label by which a workload's disruption budget selects its pods.
WORKLOAD: Final = "k8slab.io/workload"


class _Wait(NamedTuple):
    """A preemptor's victims, and the state and taints of the node when it was nominated."""

    victims: Ints
    node_was: tuple[int, Taints]


class Preemptor:
    """Selects victims with a policy's `post_filter`, nominates their node, and evicts them.

    Victims keep their resources during their grace period. Meanwhile the nomination reserves the capacity against
    lower-priority pods. A pod does not preempt again while its victims are terminating, unless the node's state or
    taints have changed. A nomination is cleared when a higher-priority pod is nominated to the node, or when the pod is
    still unschedulable, has no terminating victims, and finds no new ones.

    Parameters
    ----------
    state : ClusterStatePort
        The cluster.
    policy : Policy
        The policy whose `post_filter` selects victims.
    evictor : Evictor
        Terminates the victims. It does not check budgets, which victim selection respects on a best-effort basis.
    budgets : DisruptionBudgets
        The source of the currently allowed disruptions.
    sink : EventSinkPort
        Receives the Nominated events.
    seed : int, default 0
        The seed for the policy's random choices, such as the start of the search.
    namespace_of : callable, optional
        Maps a workload's name to its namespace. By default always "default".
    compiled : bool, default False
        Use the compiled search where it gives the same result. It takes some time to load.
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
        # By pod row. An entry is valid only while the pod has a nominated node.
        self._waits: dict[int, _Wait] = {}

    def preempt(self, pod_rows: Ints, now_ns: int) -> None:
        """Try preemption for these unschedulable pods, in order."""
        state = self._state
        if self._policy.post_filter is None:
            return
        priority, promised = state.pod_priority[pod_rows], state.pod_nominated[pod_rows] >= 0
        if priority.max(initial=state.lowest_priority) <= state.lowest_priority and not promised.any():
            # No pod, bound or not, has a lower priority. This check avoids the scan for the lowest bound priority.
            return
        worth = priority > self._lowest()
        if worth.any():
            worth[worth] = self._may_help(pod_rows[worth])
        rows = pod_rows[worth | promised]
        # By filter class, the state version at which a search for a pod without a nomination last failed.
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
        """Return the node and victims for one unschedulable pod, or None if there are none. Changes nothing.

        The pod does not need a row in the state.
        """
        row = self._state.pod_row(pod.names[0])
        if self._policy.post_filter is None or pod.priority[0] <= self._lowest():
            return None
        if row >= 0 and self._waits_for_victims(row):
            return None
        found = self._search(pod, now_ns, int(self._state.pod_nominated[row]) if row >= 0 else -1)
        return found if found is not None and found.node_row >= 0 else None

    def act(self, pod: int, found: Found, now_ns: int) -> None:
        """Nominate the selected node for a pod, clear lower-priority nominations to it, and evict the victims."""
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
        """Resume after another preemptor, recovering the victims from nominations and terminating pods."""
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
        """Return class numbers, int32[n], that are equal for pods that no filter can distinguish."""
        if not self._known_rules:
            return np.arange(len(pod_rows), dtype=np.int32)
        return alike(self._state.pod_columns(pod_rows))

    def _lowest(self) -> int:
        """Return the lowest priority of a bound pod, or the int32 maximum if no pod is bound."""
        state = self._state
        return int(state.pod_priority.min(where=state.pod_node >= 0, initial=np.iinfo(np.int32).max))

    def may_ever_help(self, pod_rows: Ints) -> Mask:
        """Return which pods, bool[n], could preempt another pod, including another one of these.

        False remains valid, whichever pods finish, until other pods arrive or a node changes.
        """
        priority = self._state.pod_priority[pod_rows]
        may: Mask = priority > priority.min(initial=2**31 - 1)
        may[~may] = self._may_help(pod_rows[~may], emptied=True)
        return may

    def _may_help(self, pod_rows: Ints, *, emptied: bool = False) -> Mask:
        """Return which pods, bool[n], might fit on some node without its lower-priority pods.

        False positives are possible. This check is a cheap guard: permanently unschedulable pods are retried whenever a
        pod ends, and a full search scans the whole cluster. With `emptied`, the node's other pods are assumed to have
        left too.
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
        """Return whether a pod's victims are still on its node, whose state and taints are unchanged."""
        state, wait = self._state, self._waits.get(pod)
        node = int(state.pod_nominated[pod])
        if wait is None or node < 0:
            return False
        there = (state.pod_alive[wait.victims] & (state.pod_node[wait.victims] == node)).any()
        return bool(there) and wait.node_was == self._node_is(node)

    def _node_is(self, node: int) -> tuple[int, Taints]:
        return int(self._state.node_state[node]), self._state.node_taints(node)

    def _search(self, pod: PodColumns, now_ns: int, promised: int) -> Found | None:
        """Select victims. Return None if the pod may not preempt, is waiting for victims, or already fits.

        `nominated` is the pod's nominated node, or -1.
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
        """Return the budgets with their currently allowed disruptions, in the form that policies read."""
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
    """Return the rows of the pods that are nominated to a node and have a lower priority."""
    return np.flatnonzero((state.pod_nominated == node_row) & (state.pod_priority < priority))

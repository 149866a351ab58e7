"""Descheduler controller, which periodically evicts pods so that they can be placed better."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import numpy as np

from k8slab.application.disruption.evictor import CORDONED, READY, Evictor
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.running_pods import MOVES, RunningPods
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import PodColumns, Tolerations
from k8slab.domain.disruption.descheduling import (
    Evict,
    Movable,
    NodeUse,
    deviating,
    high_node_utilization,
    low_node_utilization,
    remove_duplicates,
    spread_evictions,
)
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.disruption_labels import GUARANTEED, QOS
from k8slab.domain.pod_spec import PLAIN, PodSpec, SpreadConstraint
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.resources import CPU, MEMORY, PODS
from k8slab.domain.selectors import selector_mask
from k8slab.policies.plugins.node_affinity import wanted_nodes
from k8slab.policies.plugins.taint_toleration import tainted
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import filters_only

STRATEGIES: Final = (
    "LowNodeUtilization", "HighNodeUtilization", "RemoveDuplicates", "RemovePodsViolatingTopologySpreadConstraint",
)  # fmt: skip


# Pods at or above this priority (system-cluster-critical, system-node-critical) are never evicted.
SYSTEM_CRITICAL: Final = 2_000_000_000


@dataclass(frozen=True)
class Strategy:
    """The settings of one of STRATEGIES.

    thresholds, targets : percentage for each resource row in `resources`; cpu, memory and pods default to 100
    deviation           : thresholds and targets are offsets from the mean over all nodes
    """

    name: str
    resources: tuple[int, ...] = ()
    thresholds: tuple[float, ...] = ()
    targets: tuple[float, ...] = ()
    number_of_nodes: int = 0
    deviation: bool = False


@dataclass(frozen=True)
class EvictionLimits:
    """Maximum evictions in one round: per node, per namespace and in total. None means no limit."""

    per_node: int | None = None
    per_namespace: int | None = None
    total: int | None = None


@dataclass
class _Spent:
    nodes: Counter[int] = field(default_factory=Counter)
    namespaces: Counter[str] = field(default_factory=Counter)
    total: int = 0


class Descheduler:
    """Runs its strategies every period. Evictions go through the eviction API and respect budgets."""

    name = "descheduler"
    rank: int = Rank.HEALING
    heeds_pods = False
    heeds_nodes = False

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        policy: Policy,
        evictor: Evictor,
        running: RunningPods,
        strategies: Sequence[Strategy],
        *,
        period_ns: int = 300 * SECOND_NS,
        limits: EvictionLimits | None = None,
    ) -> None:
        self._state = state
        self._sink = sink
        self._evictor = evictor
        self._running = running
        self._strategies = tuple(strategies)
        self._limits = limits if limits is not None else EvictionLimits()
        tries = filters_only(policy, scoring=False)
        self._fits = Fits(tries, state, [], lambda: np.full(state.node_count, -1, dtype=np.int32))
        self._ticks = Ticks(period_ns, period_ns)
        self._seen = state.version

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        done = self._state.record(self._seen)
        self._running.heed(done)
        self._fits.heed(done)
        self._seen = self._state.version
        spent = _Spent()
        for strategy in self._strategies:
            self._balance(strategy, partial(self._evict, strategy.name, spent, now_ns))

    # -- Victim selection ---------------------------------------------------------------

    def _balance(self, strategy: Strategy, evict: Evict) -> None:
        if strategy.name == "RemoveDuplicates":
            alike = self._alike().items()
            chosen = [
                one for key, by_node in alike for one in remove_duplicates({key: by_node}, self._feasible(by_node))
            ]
        elif strategy.name == "RemovePodsViolatingTopologySpreadConstraint":
            chosen = self._unspread()
        else:
            return self._even_out(strategy, evict)
        for pod, node in chosen:
            evict(pod, node)

    def _even_out(self, strategy: Strategy, evict: Evict) -> None:
        """Run a utilization strategy, in which each choice depends on the evictions before it."""
        basic = [row for row in map(self._state.schema.index, (CPU, MEMORY, PODS)) if row not in strategy.resources]
        nodes = self._uses([*strategy.resources, *basic])
        low, high = strategy.thresholds, strategy.targets
        if strategy.deviation:
            lows, highs = deviating(nodes, low, high)
            low, high = tuple(lows), tuple(highs)
        whole = (100.0,) * len(basic)
        if strategy.name == "LowNodeUtilization":
            low_node_utilization(nodes, low + whole, high + whole, strategy.number_of_nodes, evict)
        else:
            high_node_utilization(nodes, low + whole, strategy.number_of_nodes, evict)

    def _ready(self) -> np.ndarray:
        """Return bool[N]: nodes that exist and are ready, including cordoned ones."""
        return self._state.node_alive & np.isin(self._state.node_state, (READY, CORDONED))

    def _rows(self) -> Ints:
        """Return the pods on ready nodes, excluding terminating pods."""
        state, rows = self._state, self._running.rows()
        return np.asarray(rows[self._ready()[state.pod_node[rows]] & (state.pod_leaving[rows] == 0)])

    def _movable(self) -> Ints:
        rows = self._rows()
        critical = self._state.pod_priority[rows] >= SYSTEM_CRITICAL
        return np.asarray(rows[(self._running.kinds(rows) == MOVES) & ~critical])

    def _uses(self, picked: list[int]) -> list[NodeUse]:
        state = self._state
        asks = [state.schema.index(name) for name in (CPU, MEMORY)]
        rows = self._movable()
        columns = state.pod_columns(rows)
        guaranteed = columns.labels[QOS].equals(GUARANTEED) if QOS in columns.labels else np.zeros(len(rows), np.bool_)
        pods: dict[int, list[Movable]] = defaultdict(list)
        for place, (row, node, priority) in enumerate(
            zip(rows.tolist(), state.pod_node[rows].tolist(), state.pod_priority[rows].tolist(), strict=True)
        ):
            request = state.pod_request[row]
            qos = 2 if guaranteed[place] else int(request[asks].any())
            tolerations = columns.tolerations[place] or ()
            pods[node].append(Movable(row, tuple(request[picked].tolist()), priority, qos, tolerations))
        is_open = self._fits.is_open()
        return [
            NodeUse(
                node, tuple(state.requested[picked, node].tolist()), tuple(state.allocatable[picked, node].tolist()),
                pods[node], bool(is_open[node]), state.node_taints(node),
            )
            for node in np.flatnonzero(self._ready()).tolist()
        ]  # fmt: skip

    def _alike(self) -> dict[object, dict[int, list[int]]]:
        """Group pods by namespace and owner, then by node. All pods of a workload have the same images."""
        state, rows = self._state, self._movable()
        columns = state.pod_columns(rows)
        groups: dict[object, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
        for place, (row, node, owner) in enumerate(
            zip(rows.tolist(), state.pod_node[rows].tolist(), state.pod_owner[rows].tolist(), strict=True)
        ):
            named = columns.spec(place).owner
            if owner >= 0 or named is not None:
                groups[(columns.namespaces[place], owner, named)][node].append(row)
        return groups

    def _feasible(self, by_node: Mapping[int, Sequence[int]]) -> int:
        """Return the number of nodes whose taints and labels allow the pods of this group."""
        first = next(iter(by_node.values()))[:1]
        (pod_class,) = self._fits.class_of(np.array(first, dtype=np.int64)).tolist()
        return int((self._fits.is_open() & self._fits.on_node()[pod_class]).sum())

    def _unspread(self) -> list[tuple[int, int]]:
        """Return the (pod, node) pairs to evict to satisfy the pods' hard topology spread constraints."""
        state, rows = self._state, self._rows()
        columns, nodes = state.pod_columns(rows), state.node_columns()
        wanted = {
            (columns.namespaces[place] or "", one, *_heeded(one, columns.spec(place), columns.tolerations[place] or ()))
            for place in np.flatnonzero(columns.specs.codes >= 0).tolist()
            for one in columns.spec(place).spread
            if one.hard
        }
        movable = np.isin(rows, self._movable())
        found: dict[int, int] = {}
        for namespace, one, spec, tolerations in sorted(wanted, key=repr):
            domains = nodes.labels.get(one.topology_key)
            if domains is None:
                continue
            mine = selector_mask(one.selector, columns.labels, len(rows)) & columns.namespaces.equals(namespace)
            # As in the scheduler, a domain counts even if its nodes are currently unschedulable.
            included = self._ready() & wanted_nodes(spec, nodes)
            if one.honor_taints:
                included &= ~tainted(nodes, tolerations)
            by_domain: dict[int, list[int]] = {
                int(code): [] for code in np.unique(domains.codes[included]) if code >= 0
            }
            for place in self._last_goes_first(np.flatnonzero(mine), movable, columns):
                code = int(domains.codes[state.pod_node[rows[place]]])
                if code >= 0:
                    by_domain.setdefault(code, []).append(place)
            mean = sum(map(len, by_domain.values())) / max(len(by_domain), 1)
            fewer = [code for code, places in by_domain.items() if len(places) < mean]
            below = included & np.isin(domains.codes, fewer)
            for place in spread_evictions(list(by_domain.values()), one.max_skew):
                if movable[place] and self._fits_elsewhere(int(rows[place]), below):
                    found[int(rows[place])] = int(state.pod_node[rows[place]])
        return list(found.items())

    @staticmethod
    def _last_goes_first(places: Ints, movable: np.ndarray, columns: PodColumns) -> list[int]:
        """Sort victims last: unevictable pods, node-constrained pods, then by falling priority."""

        def rank(place: int) -> tuple[bool, bool, int]:
            spec = columns.spec(place)
            ruled = bool(spec.node_selector or spec.node_required is not None or spec.node_preferred)
            return bool(movable[place]), not ruled, -int(columns.priority[place])

        return sorted(places.tolist(), key=rank)

    def _fits_elsewhere(self, row: int, nodes: np.ndarray) -> bool:
        """Return whether the pod fits on any of `nodes` (bool[N]) other than its own."""
        state, fits = self._state, self._fits
        pod_class = int(fits.class_of(np.array([row]))[0])
        others = nodes & fits.is_open() & fits.on_node()[pod_class] & fits.has_devices(row)
        others[state.pod_node[row]] = False
        request = fits.request[pod_class][:, None]
        room = (request <= state.allocatable - state.requested) | (request == 0)
        return bool((others & room.all(axis=0)).any())

    # -- Eviction -------------------------------------------------------------------------

    def _evict(self, strategy: str, spent: _Spent, now_ns: int, pod: int, node: int) -> bool:
        """Evict a pod unless a limit of this round or a budget prevents it. Return whether it was."""
        limits, state = self._limits, self._state
        if _is_spent(spent.total, limits.total) or _is_spent(spent.nodes[node], limits.per_node):
            return False
        namespace = state.pod_columns(np.array([pod])).namespaces[0] or ""
        if _is_spent(spent.namespaces[namespace], limits.per_namespace):
            return False
        if state.pod_leaving[pod] or not self._evictor.evict(np.array([pod]), strategy, now_ns)[0]:
            return False
        spent.nodes[node] += 1
        spent.namespaces[namespace] += 1
        spent.total += 1
        self._sink.emit("descheduling", time_ns=now_ns, strategy=strategy, pod_row=pod, node_row=node)
        return True


def _heeded(constraint: SpreadConstraint, spec: PodSpec, tolerations: Tolerations) -> tuple[PodSpec, Tolerations]:
    """Return the parts of a pod's spec and tolerations that determine which nodes its constraint includes."""
    picky = replace(PLAIN, node_selector=spec.node_selector, node_required=spec.node_required)
    return picky if constraint.honor_affinity else PLAIN, tolerations if constraint.honor_taints else ()


def _is_spent(count: int, limit: int | None) -> bool:
    return limit is not None and count >= limit

"""Descheduler controller, which periodically evicts pods so that they can be placed better."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import numpy as np

from k8slab.application.disruption.evictor import CORDONED, READY, Evictor
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.running_pods import MOVES, RunningPods
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import PodColumns, Tolerations
from k8slab.domain.disruption.descheduling import (
    Evict,
    EvictablePod,
    NodeUsage,
    deviation_thresholds,
    high_node_utilization,
    low_node_utilization,
    remove_duplicates,
    spread_evictions,
)
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.disruption_labels import GUARANTEED, QOS
from k8slab.domain.pod_spec import PLAIN, PodSpec, SpreadConstraint
from k8slab.domain.ports import ClusterStatePort, EventSinkPort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.resources import CPU, MEMORY, PODS
from k8slab.domain.selectors import selector_mask
from k8slab.policies.plugins.node_affinity import matching_nodes
from k8slab.policies.plugins.taint_toleration import tainted
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import filters_only

STRATEGIES: Final = (
    "LowNodeUtilization",
    "HighNodeUtilization",
    "RemoveDuplicates",
    "RemovePodsViolatingTopologySpreadConstraint",
)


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
class _EvictionCounts:
    nodes: Counter[int] = field(default_factory=Counter)
    namespaces: Counter[str] = field(default_factory=Counter)
    total: int = 0


class Descheduler:
    """Runs its strategies every period. Evictions go through the eviction API and respect budgets."""

    name = "descheduler"
    rank: int = Rank.HEALING
    watches_pods = False
    watches_nodes = False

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
        filters = filters_only(policy, scoring=False)
        self._fits = FeasibilityCache(filters, state, [], lambda: np.full(state.node_count, -1, dtype=np.int32))
        self._ticks = Ticks(period_ns, period_ns)
        self._seen = state.version

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        record = self._state.record(self._seen)
        self._running.apply_events(record)
        self._fits.apply_events(record)
        self._seen = self._state.version
        evicted = _EvictionCounts()
        for strategy in self._strategies:
            self._balance(strategy, partial(self._evict, strategy.name, evicted, now_ns))

    # -- Victim selection ---------------------------------------------------------------

    def _balance(self, strategy: Strategy, evict: Evict) -> None:
        if strategy.name == "RemoveDuplicates":
            groups = self._duplicate_groups().items()
            chosen = [
                victim
                for key, by_node in groups
                for victim in remove_duplicates({key: by_node}, self._count_feasible_nodes(by_node))
            ]
        elif strategy.name == "RemovePodsViolatingTopologySpreadConstraint":
            chosen = self._spread_victims()
        else:
            return self._balance_utilization(strategy, evict)
        for pod, node in chosen:
            evict(pod, node)

    def _balance_utilization(self, strategy: Strategy, evict: Evict) -> None:
        """Run a utilization strategy, in which each choice depends on the evictions before it."""
        basic = [row for row in map(self._state.schema.index, (CPU, MEMORY, PODS)) if row not in strategy.resources]
        nodes = self._node_usages([*strategy.resources, *basic])
        low, high = strategy.thresholds, strategy.targets
        if strategy.deviation:
            lows, highs = deviation_thresholds(nodes, low, high)
            low, high = tuple(lows), tuple(highs)
        unlimited = (100.0,) * len(basic)
        if strategy.name == "LowNodeUtilization":
            low_node_utilization(nodes, low + unlimited, high + unlimited, strategy.number_of_nodes, evict)
        else:
            high_node_utilization(nodes, low + unlimited, strategy.number_of_nodes, evict)

    def _ready(self) -> np.ndarray:
        """Return bool[N]: nodes that exist and are ready, including cordoned ones."""
        return self._state.node_alive & np.isin(self._state.node_state, (READY, CORDONED))

    def _rows(self) -> Ints:
        """Return the pods on ready nodes, excluding terminating pods."""
        state, rows = self._state, self._running.rows()
        return np.asarray(rows[self._ready()[state.pod_node[rows]] & ~is_terminating(state, rows)])

    def _evictable(self) -> Ints:
        rows = self._rows()
        critical = self._state.pod_priority[rows] >= SYSTEM_CRITICAL
        return np.asarray(rows[(self._running.statuses(rows) == MOVES) & ~critical])

    def _node_usages(self, resources: list[int]) -> list[NodeUsage]:
        state = self._state
        cpu_and_memory = [state.schema.index(name) for name in (CPU, MEMORY)]
        rows = self._evictable()
        columns = state.pod_columns(rows)
        guaranteed = columns.labels[QOS].equals(GUARANTEED) if QOS in columns.labels else np.zeros(len(rows), np.bool_)
        pods: dict[int, list[EvictablePod]] = defaultdict(list)
        for index, (row, node, priority) in enumerate(
            zip(rows.tolist(), state.pod_node[rows].tolist(), state.pod_priority[rows].tolist(), strict=True)
        ):
            request = state.pod_request[row]
            qos = 2 if guaranteed[index] else int(request[cpu_and_memory].any())
            tolerations = columns.tolerations[index] or ()
            pods[node].append(EvictablePod(row, tuple(request[resources].tolist()), priority, qos, tolerations))
        is_open = self._fits.is_open()
        return [
            NodeUsage(
                node,
                tuple(state.requested[resources, node].tolist()),
                tuple(state.allocatable[resources, node].tolist()),
                pods[node],
                bool(is_open[node]),
                state.node_taints(node),
            )
            for node in np.flatnonzero(self._ready()).tolist()
        ]

    def _duplicate_groups(self) -> dict[object, dict[int, list[int]]]:
        """Group pods by namespace and owner, then by node. All pods of a workload have the same images."""
        state, rows = self._state, self._evictable()
        columns = state.pod_columns(rows)
        groups: dict[object, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
        for index, (row, node, owner) in enumerate(
            zip(rows.tolist(), state.pod_node[rows].tolist(), state.pod_owner[rows].tolist(), strict=True)
        ):
            spec_owner = columns.spec(index).owner
            if owner >= 0 or spec_owner is not None:
                groups[(columns.namespaces[index], owner, spec_owner)][node].append(row)
        return groups

    def _count_feasible_nodes(self, by_node: Mapping[int, Sequence[int]]) -> int:
        """Return the number of nodes whose taints and labels allow the pods of this group."""
        first = next(iter(by_node.values()))[:1]
        (pod_class,) = self._fits.class_of(np.array(first, dtype=np.int64)).tolist()
        return int((self._fits.is_open() & self._fits.on_node()[pod_class]).sum())

    def _spread_victims(self) -> list[tuple[int, int]]:
        """Return the (pod, node) pairs to evict to satisfy the pods' hard topology spread constraints."""
        state, rows = self._state, self._rows()
        columns, nodes = state.pod_columns(rows), state.node_columns()
        constraints = {
            (
                columns.namespaces[index] or "",
                spread,
                *_node_inclusion_inputs(spread, columns.spec(index), columns.tolerations[index] or ()),
            )
            for index in np.flatnonzero(columns.specs.codes >= 0).tolist()
            for spread in columns.spec(index).spread
            if spread.hard
        }
        evictable = np.isin(rows, self._evictable())
        victims: dict[int, int] = {}
        for namespace, spread, spec, tolerations in sorted(constraints, key=repr):
            domains = nodes.labels.get(spread.topology_key)
            if domains is None:
                continue
            matching = selector_mask(spread.selector, columns.labels, len(rows)) & columns.namespaces.equals(namespace)
            # As in the scheduler, a domain counts even if its nodes are currently unschedulable.
            included = self._ready() & matching_nodes(spec, nodes)
            if spread.honor_taints:
                included &= ~tainted(nodes, tolerations)
            by_domain: dict[int, list[int]] = {
                int(code): [] for code in np.unique(domains.codes[included]) if code >= 0
            }
            for index in self._sort_victims_last(np.flatnonzero(matching), evictable, columns):
                code = int(domains.codes[state.pod_node[rows[index]]])
                if code >= 0:
                    by_domain.setdefault(code, []).append(index)
            mean = sum(map(len, by_domain.values())) / max(len(by_domain), 1)
            small_domains = [code for code, indices in by_domain.items() if len(indices) < mean]
            below = included & np.isin(domains.codes, small_domains)
            for index in spread_evictions(list(by_domain.values()), spread.max_skew):
                if evictable[index] and self._fits_elsewhere(int(rows[index]), below):
                    victims[int(rows[index])] = int(state.pod_node[rows[index]])
        return list(victims.items())

    @staticmethod
    def _sort_victims_last(indices: Ints, evictable: np.ndarray, columns: PodColumns) -> list[int]:
        """Sort victims last: unevictable pods, node-constrained pods, then by falling priority."""

        def rank(index: int) -> tuple[bool, bool, int]:
            spec = columns.spec(index)
            constrained = bool(spec.node_selector or spec.node_required is not None or spec.node_preferred)
            return bool(evictable[index]), not constrained, -int(columns.priority[index])

        return sorted(indices.tolist(), key=rank)

    def _fits_elsewhere(self, row: int, nodes: np.ndarray) -> bool:
        """Return whether the pod fits on any of `nodes` (bool[N]) other than its own."""
        state, fits = self._state, self._fits
        pod_class = int(fits.class_of(np.array([row]))[0])
        others = nodes & fits.is_open() & fits.on_node()[pod_class] & fits.has_devices(row)
        others[state.pod_node[row]] = False
        request = fits.request[pod_class][:, None]
        has_capacity = (request <= state.allocatable - state.requested) | (request == 0)
        return bool((others & has_capacity.all(axis=0)).any())

    # -- Eviction -------------------------------------------------------------------------

    def _evict(self, strategy: str, evicted: _EvictionCounts, now_ns: int, pod: int, node: int) -> bool:
        """Evict a pod unless a limit of this round or a budget prevents it. Return whether it was."""
        limits, state = self._limits, self._state
        if _at_limit(evicted.total, limits.total) or _at_limit(evicted.nodes[node], limits.per_node):
            return False
        namespace = state.pod_columns(np.array([pod])).namespaces[0] or ""
        if _at_limit(evicted.namespaces[namespace], limits.per_namespace):
            return False
        if is_terminating(state, pod) or not self._evictor.evict(np.array([pod]), strategy, now_ns)[0]:
            return False
        evicted.nodes[node] += 1
        evicted.namespaces[namespace] += 1
        evicted.total += 1
        self._sink.emit("descheduling", time_ns=now_ns, strategy=strategy, pod_row=pod, node_row=node)
        return True


def _node_inclusion_inputs(
    constraint: SpreadConstraint, spec: PodSpec, tolerations: Tolerations
) -> tuple[PodSpec, Tolerations]:
    """Return the parts of a pod's spec and tolerations that determine which nodes its constraint includes."""
    node_constraints = replace(PLAIN, node_selector=spec.node_selector, node_required=spec.node_required)
    return node_constraints if constraint.honor_affinity else PLAIN, tolerations if constraint.honor_taints else ()


def _at_limit(count: int, limit: int | None) -> bool:
    return limit is not None and count >= limit

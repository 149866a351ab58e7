"""The state that a scheduling cycle needs in addition to the node columns: pods by node, host ports and counters.

Pods with the same namespace, spec, tolerations, termination state and values of the labels that some selector uses form
a selector equivalence class. Each selector is evaluated once per class. The number of matching pods in each topology
domain is updated as pods are added and removed, so a scheduling decision never compares labels.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.subjects import has_claims
from k8slab.domain.columns import Codes, NodeColumns, PlacedPods, PodColumns, Tolerations
from k8slab.domain.pod_spec import PLAIN, HostPort, PodSpec, Selector
from k8slab.domain.resources import CPU, MEMORY, ResourceSchema
from k8slab.domain.selectors import selector_mask
from k8slab.policies.claims.view import SnapshotClaims
from k8slab.policies.sampling import node_order


@dataclass(frozen=True, eq=False)
class SelectorClasses:
    """The G selector equivalence classes of a snapshot's pods, one row per class.

    terminating : bool[G]  topology spread does not count terminating pods
    labels      : key -> Codes[str], for the keys that some selector uses
    """

    namespaces: Codes[str]
    specs: Codes[PodSpec]
    tolerations: Codes[Tolerations]
    terminating: Mask
    labels: Mapping[str, Codes[str]]
    # Cached, because hundreds of classes evaluate the same selectors.
    _selected: dict[Selector | None, Mask] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.terminating)

    def spec(self, class_id: int) -> PodSpec:
        """Return the spec shared by the pods of a class."""
        return self.specs[class_id] or PLAIN

    def selected(self, selector: Selector | None) -> Mask:
        """Return which classes, bool[G], match a selector."""
        if selector not in self._selected:
            self._selected[selector] = selector_mask(selector, self.labels, len(self))
        return self._selected[selector]

    def in_namespaces(self, predicate: Callable[[str], bool]) -> Mask:
        """Return which classes, bool[G], are in a namespace that satisfies the predicate."""
        return np.array([*map(predicate, self.namespaces.values), False], dtype=np.bool_)[self.namespaces.codes]

    @classmethod
    def from_pods(cls, parts: list[PodColumns], keys: set[str]) -> tuple[SelectorClasses, npt.NDArray[np.int32]]:
        """Return the classes of the concatenated pod sets, and the class of each pod, int32[P]."""
        namespaces, specs = _concatenate(p.namespaces for p in parts), _concatenate(p.specs for p in parts)
        tolerations = _concatenate(p.tolerations for p in parts)
        terminating = np.concatenate([part.leaving for part in parts]) > 0
        labels = {key: _concatenate(p.labels.get(key) or Codes.none(len(p)) for p in parts) for key in sorted(keys)}
        codes = [column.codes for column in (namespaces, specs, tolerations, *labels.values())]
        number, first = number_distinct_rows([*codes, terminating])
        distinct = {key: column.take(first) for key, column in labels.items()}
        classes = cls(namespaces.take(first), specs.take(first), tolerations.take(first), terminating[first], distinct)
        return classes, number


def _concatenate(columns: Iterable[Codes[Any]]) -> Codes[Any]:
    first, *rest = columns
    for other in rest:
        first = first.joined(other)
    return first


def number_distinct_rows(columns: list[npt.NDArray[Any]]) -> tuple[npt.NDArray[np.int32], Ints]:
    """Number the distinct rows. Return each row's number, int32[P], and each number's first row, int64[G]."""
    count = len(columns[0])
    number = np.zeros(count, dtype=np.int64)
    for column in columns:
        if count and (column != column[0]).any():
            values, codes = np.unique(column, return_inverse=True)
            number = np.unique(number * len(values) + codes, return_inverse=True)[1]
    first = np.unique(number, return_index=True)[1]
    return number.astype(np.int32), first


def filter_classes(pods: PodColumns) -> npt.NDArray[np.int32]:
    """Return class numbers, int32[P], that are equal for pods that no built-in filter can distinguish."""
    codes = [pods.tolerations.codes, pods.specs.codes, pods.namespaces.codes]
    labels = [column.codes for column in pods.labels.values()]
    return number_distinct_rows([pods.priority, *pods.requests.T, *codes, *labels])[0]


@dataclass(eq=False)
class DomainCounter:
    """The number of matching pods in each topology domain.

    amounts    : int64[D]  the count per domain
    domain     : int32[N]  each node's domain; -1 if it has none or is excluded
    gain       : int64[G]  the contribution of one pod of each selector class
    trial_gain : int64[G]  the contribution of a pod that is added or removed within a cycle, as for nominated
                 pods and preemption dry runs, where kube-scheduler checks fewer conditions
    """

    amounts: Ints
    domain: npt.NDArray[np.int32]
    gain: Ints
    trial_gain: Ints


@dataclass(frozen=True, eq=False)
class ResidentPod:
    """A pod on a node, either bound from the start or assumed since: a potential preemption victim."""

    pod_set: PodSet
    row: int

    @property
    def name(self) -> str:
        """The name as stored in the columns, which may have a namespace prefix."""
        return self.pod_set.pods.names[self.row]

    @property
    def namespace(self) -> str:
        return self.pod_set.pods.namespaces[self.row] or ""

    @property
    def bare_name(self) -> str:
        """The name without the namespace prefix that is added when a cluster dump is read."""
        return self.name.removeprefix(f"{self.namespace}/")

    @property
    def labels(self) -> dict[str, str]:
        return self.pod_set.pods.labels_of(self.row)

    @property
    def priority(self) -> int:
        return int(self.pod_set.pods.priority[self.row])

    @property
    def started_ns(self) -> int:
        """The start time. `NOT_STARTED` sorts last."""
        return int(self.pod_set.pods.started_ns[self.row])

    @property
    def terminating(self) -> int:
        """The termination state, as an index into `LEAVING`."""
        return int(self.pod_set.pods.leaving[self.row])


class PodSet:
    """The pending, bound or nominated pods of a snapshot, with the amounts that they are charged.

    selector_class : int32[P]  see SelectorClasses; empty if no plugin needs the classes
    """

    def __init__(self, pods: PodColumns, schema: ResourceSchema) -> None:
        self.pods = pods
        self.selector_class: npt.NDArray[np.int32] = np.zeros(0, dtype=np.int32)
        tables = np.zeros((3, len(pods.specs.values) + 1, len(schema)), dtype=np.int64)
        for code, spec in enumerate(pods.specs.values):
            for item in spec.adjustments:
                if item.resource in schema.names:
                    # Only cpu and memory have a separate NonZeroRequested. Other resources use Requested.
                    nonzero = item.nonzero if item.resource in (CPU, MEMORY) else item.held
                    tables[:, code, schema.index(item.resource)] = item.held, nonzero, item.scored
        self._tables = tables
        # Whether any pod is charged an amount other than its request.
        self.adjusted = bool(tables.any())

    def held(self, pod: int) -> Ints:
        """Return the pod's contribution, int64[R], to a node's Requested."""
        return self._amount(0, pod)

    def nonzero(self, pod: int) -> Ints:
        """Return the pod's contribution, int64[R], to a node's NonZeroRequested."""
        return self._amount(1, pod)

    def scored(self, pod: int) -> Ints:
        """Return the pod's request, int64[R], as NodeResourcesFit's score counts it."""
        return self._amount(2, pod)

    def _amount(self, table: int, pod: int) -> Ints:
        return np.asarray(self.pods.requests[pod] + self._tables[table, self.pods.specs.codes[pod]])

    def amounts(self, pods: Ints) -> tuple[Ints, Ints, Ints]:
        """Return `held`, `nonzero` and `scored` for these pods, int64[P, R] each."""
        requests, codes = self.pods.requests[pods], self.pods.specs.codes[pods]
        held, nonzero, scored = (np.asarray(requests + table[codes]) for table in self._tables)
        return held, nonzero, scored

    def extras(self, pods: Ints | slice = slice(None)) -> tuple[Ints, Ints]:
        """Return `held` and `nonzero` minus the requests for these pods, int64[P, R] each."""
        codes = self.pods.specs.codes[pods]
        return np.asarray(self._tables[0][codes]), np.asarray(self._tables[1][codes])


class SchedulingSnapshot:
    """The cluster as a scheduling cycle sees it, like kube-scheduler's snapshot.

    `assume`, `forget` and `evict` update the snapshot. The constructor's arguments are never modified.

    Parameters
    ----------
    nodes : NodeColumns
        The nodes, with their bound and nominated pods.
    pods : PodColumns
        The pods to schedule.
    plugins : iterable, default ()
        The policy's plugins. The snapshot maintains the counters that their `prepare` methods register.

    Attributes
    ----------
    nodes : NodeColumns
        The nodes. `requested` is a copy that includes assumed pods.
    nonzero : int64[R, N]
        NonZeroRequested: `requested` with default cpu and memory amounts for pods that specify none.
    ports : bool[Q, N]
        The host ports in use. As in kube-scheduler this is a set, so if two pods share a port, the first to leave frees
        it.
    incoming : PodSet
        The pods to schedule.
    devices : GpuAllocation or None
        The nodes' GPU devices, if a plugin tracks them.
    claims : SnapshotClaims or None
        The volumes and resource claims, if a pod to schedule has any.
    allowed : dict of DisruptionBudget to int
        The remaining disruptions of each budget; see `preemption.charge_budgets`.
    seed : int
        The run's seed, for the random choice of devices.
    """

    def __init__(self, nodes: NodeColumns, pods: PodColumns, plugins: Iterable[Any] = ()) -> None:
        self.nodes = nodes
        self.incoming = PodSet(pods, nodes.schema)
        self._counters: dict[Hashable, DomainCounter] = {}
        self._counters_by_class: dict[int, list[DomainCounter]] = {}
        self._prepared: dict[Any, Any] = {}
        self._cached: dict[Hashable, Any] = {}
        self.devices: Any = None
        claiming = has_claims(pods.specs) if pods.specs.values else None
        self.claims = SnapshotClaims(nodes, claiming) if claiming is not None and claiming.any() else None
        self.allowed = {budget: budget.allowed for budget in nodes.objects.budgets}
        # The position in `search_order` at which a sampling policy starts; see sampling.Sampling.
        self.search_start = 0
        self.seed = 0
        nominated = PlacedPods.none(nodes.schema) if nodes.nominated is None else nodes.nominated
        self.nominated = PodSet(nominated.pods, nodes.schema)
        self._nominees_by_node: dict[int, list[int]] = {}
        for row, node in enumerate(nominated.node_rows.tolist()):
            self._nominees_by_node.setdefault(node, []).append(row)
        self._port_rows = {port: row for row, port in enumerate(self._all_ports())}
        self.ports = self._used_ports()
        requested, self.nonzero = self._charged(nodes.requested)
        self.nodes = replace(nodes, requested=requested)
        self._assumed_batches: list[tuple[Ints, Ints]] = []
        self._assumed_by_node: dict[int, list[int]] = {}
        self._evicted: set[int] = set()
        stateful = dict.fromkeys(item for item in plugins if hasattr(item, "prepare"))
        active = [item for item in stateful if not item.idle(self)]
        if active:
            self.selector_classes = self._build_classes({key for item in active for key in item.label_keys(self)})
        for item in active:
            self._prepared[item] = item.prepare(self)

    # -- pod sets -------------------------------------------------------------

    @property
    def pods(self) -> PodColumns:
        """The pods to schedule."""
        return self.incoming.pods

    @cached_property
    def specs(self) -> tuple[PodSpec, ...]:
        """The distinct specs of all bound, nominated and pending pods."""
        others = (*self.nodes.bound_specs, *self.nominated.pods.specs.values)
        return tuple(dict.fromkeys((*others, *self.pods.specs.values)))

    @cached_property
    def placed(self) -> PlacedPods:
        """The bound pods with their nodes, loaded on first access. Empty if the node columns provide none."""
        return PlacedPods.none(self.nodes.schema) if self.nodes.bound is None else self.nodes.bound()

    @cached_property
    def bound(self) -> PodSet:
        """The bound pods, with the amounts that they are charged."""
        return PodSet(self.placed.pods, self.nodes.schema)

    @cached_property
    def search_order(self) -> Ints:
        """int64[M]: the order in which a sampling policy visits the nodes."""
        return node_order(self.nodes)

    def _build_classes(self, keys: set[str]) -> SelectorClasses:
        pod_sets = (self.bound, self.nominated, self.incoming)
        classes, number = SelectorClasses.from_pods([pod_set.pods for pod_set in pod_sets], keys)
        start = 0
        for pod_set in pod_sets:
            pod_set.selector_class = number[start : start + len(pod_set.pods)]
            start += len(pod_set.pods)
        return classes

    @property
    def incoming_classes(self) -> list[int]:
        """The selector classes that contain pods to schedule."""
        return [int(class_id) for class_id in np.unique(self.incoming.selector_class)]

    def prepared(self, plugin: object) -> Any:
        """Return the result of a plugin's `prepare`, or None if the plugin is idle."""
        return self._prepared.get(plugin)

    def cached(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Return the result of `compute`, which is called once per key. It must not depend on assumed pods."""
        if key not in self._cached:
            self._cached[key] = compute()
        return self._cached[key]

    # -- counts by topology domain ----------------------------------------------

    def counter(
        self,
        identity: Hashable,
        domains: tuple[npt.NDArray[np.int32], int],
        gain: npt.NDArray[Any],
        *,
        node_filter: Callable[[], Mask] | None = None,
        trial_gain: npt.NDArray[Any] | None = None,
    ) -> DomainCounter:
        """Return the counter with this identity, creating it if necessary.

        domains          : each node's domain, int32[N] with -1 for none, and the number of domains
        gain, trial_gain : int64[G] or bool[G]; see DomainCounter
        node_filter      : returns bool[N], the nodes to include
        """
        if identity not in self._counters:
            included = self.nodes.alive if node_filter is None else self.nodes.alive & node_filter()
            domain = np.where(included, domains[0], -1).astype(np.int32)
            gains = np.asarray(gain, dtype=np.int64)
            trial_gains = gains if trial_gain is None else np.asarray(trial_gain, dtype=np.int64)
            counter = DomainCounter(np.zeros(domains[1], dtype=np.int64), domain, gains, trial_gains)
            self._fill(counter)
            self._counters[identity] = counter
        return self._counters[identity]

    def _fill(self, counter: DomainCounter) -> None:
        if len(self.placed.pods) and counter.gain.any():
            self._tally(counter, self.bound.selector_class, self.placed.node_rows)

    @staticmethod
    def _tally(counter: DomainCounter, class_ids: npt.NDArray[np.int32], node_rows: Ints) -> None:
        domains, gains = counter.domain[node_rows], counter.gain[class_ids]
        counted = (domains >= 0) & (gains != 0)
        np.add.at(counter.amounts, domains[counted], gains[counted])

    def domains(self, key: str) -> Codes[str]:
        """Return each node's value of a label."""
        return self.nodes.labels.get(key) or Codes.none(len(self.nodes))

    @property
    def counters(self) -> tuple[DomainCounter, ...]:
        """All registered counters."""
        return tuple(self._counters.values())

    # -- initial amounts and ports --------------------------------------------------

    def _charged(self, requested: Ints) -> tuple[Ints, Ints]:
        """Return Requested and NonZeroRequested, including the adjustments of bound pods."""
        held, nonzero = requested.copy(), requested.copy()
        if any(spec.adjustments for spec in self.nodes.bound_specs):
            for amounts, extra in zip((held, nonzero), self.bound.extras(), strict=True):
                for row in range(len(amounts)):
                    np.add.at(amounts[row], self.placed.node_rows, extra[:, row])
        return held, nonzero

    def _all_ports(self) -> list[HostPort]:
        return list(dict.fromkeys(port for spec in self.specs for port in spec.ports))

    def _used_ports(self) -> Mask:
        used = np.zeros((len(self._port_rows), len(self.nodes)), dtype=np.bool_)
        if any(spec.ports for spec in self.nodes.bound_specs):
            specs = self.placed.pods.specs
            for code, spec in enumerate(specs.values):
                if spec.ports:
                    rows = self.placed.node_rows[specs.codes == code]
                    for port in spec.ports:
                        used[self._port_rows[port], rows] = True
        return used

    def conflicting(self, spec: PodSpec) -> Ints:
        """Return the rows of `ports` that conflict with the host ports of a spec."""
        rows = [
            row for port, row in self._port_rows.items() if any(port.conflicts(requested) for requested in spec.ports)
        ]
        return np.array(rows, dtype=np.int64)

    def port_rows(self, spec: PodSpec) -> Ints:
        """Return the rows of `ports` that a pod with this spec occupies."""
        return np.array([self._port_rows[port] for port in spec.ports], dtype=np.int64)

    # -- adding and removing pods -----------------------------------------------------

    def assume(self, pod: int, node_row: int) -> None:
        """Charge a pending pod to a node, as if it were bound."""
        self._move(self.incoming, pod, node_row, 1)
        pod_rows = np.array([pod])
        self._assumed_batches.append((pod_rows, np.array([node_row])))
        self.clear_nominations(pod_rows)

    def assume_all(self, pods: Ints, node_rows: Ints) -> None:
        """Assume many pods at once, with the same result as calling `assume` in order."""
        if self.devices is not None and self.devices.depends_on_other_resources:
            # The choice of device depends on all free resources, including CPU, when the pod is added.
            for pod, node_row in zip(pods.tolist(), node_rows.tolist(), strict=True):
                self.assume(pod, node_row)
            return
        pod_set = self.incoming
        if self.devices is not None:
            self.devices.add_all(pod_set, pods, node_rows)
        if self.claims is not None:
            claiming = self.claims.incoming[pods]
            for pod, node_row in zip(pods[claiming].tolist(), node_rows[claiming].tolist(), strict=True):
                self.claims.move(pod_set.pods, pod, node_row, 1)
        requests = np.ascontiguousarray(pod_set.pods.requests[pods].T)
        extras = pod_set.extras(pods) if pod_set.adjusted else ()
        for table, amounts in enumerate((self.nodes.requested, self.nonzero)):
            charge = requests + extras[table].T if extras else requests
            for row in range(len(amounts)):
                np.add.at(amounts[row], node_rows, charge[row])
        for code, spec in enumerate(pod_set.pods.specs.values):
            if spec.ports:
                port_nodes = node_rows[pod_set.pods.specs.codes[pods] == code]
                for port in spec.ports:
                    self.ports[self._port_rows[port], port_nodes] = True
        for counter in self._counters.values():
            self._tally(counter, pod_set.selector_class[pods], node_rows)
        self._assumed_batches.append((pods, node_rows))
        self.clear_nominations(pods)

    def forget(self, pod: int, node_row: int) -> None:
        """Remove an assumed pod from its node."""
        self._move(self.incoming, pod, node_row, -1)
        self._assumed()[node_row].remove(pod)

    def evict(self, bound_row: int) -> None:
        """Remove a bound pod from its node."""
        self._move(self.bound, bound_row, int(self.placed.node_rows[bound_row]), -1)
        self._evicted.add(bound_row)

    def residents(self, node_row: int) -> list[ResidentPod]:
        """Return the pods on a node: the bound pods, then the assumed pods in order."""
        order, start = self._by_node
        bound = order[start[node_row] : start[node_row + 1]].tolist()
        bound_pods = [ResidentPod(self.bound, row) for row in bound if row not in self._evicted]
        return bound_pods + [ResidentPod(self.incoming, pod) for pod in self._assumed().get(node_row, ())]

    def _assumed(self) -> dict[int, list[int]]:
        """Return the assumed pods by node. The lists are built lazily, because few runs need them."""
        for pods, node_rows in self._assumed_batches:
            for pod, node_row in zip(pods.tolist(), node_rows.tolist(), strict=True):
                self._assumed_by_node.setdefault(node_row, []).append(pod)
        self._assumed_batches.clear()
        return self._assumed_by_node

    @cached_property
    def _by_node(self) -> tuple[Ints, Ints]:
        """The bound pods sorted by node, int64[B], and each node's offset into them, int64[N + 1]."""
        rows = self.placed.node_rows
        order = np.argsort(rows, kind="stable")
        return order, np.searchsorted(rows[order], np.arange(len(self.nodes) + 1))

    @contextmanager
    def trial(self, node_row: int) -> Iterator[NodeTrial]:
        """Add and remove pods on one node temporarily. The snapshot is restored on exit."""
        trial = NodeTrial(self, node_row)
        ports = self.ports[:, node_row].copy()
        try:
            yield trial
        finally:
            trial.undo()
            self.ports[:, node_row] = ports

    def nominated_to(self, node_row: int, pod: int) -> list[int]:
        """Return the rows of the other pods nominated to a node whose priority is at least this pod's."""
        others, name = self.nominated.pods, self.pods.names[pod]
        min_priority, rows = self.pods.priority[pod], self._nominees_by_node.get(node_row, [])
        return [row for row in rows if others.priority[row] >= min_priority and others.names[row] != name]

    def nominating_nodes(self, pod: int) -> list[int]:
        """Return the nodes with nominated pods for which this pod must leave capacity."""
        return [node for node in self._nominees_by_node if self.nominated_to(node, pod)]

    def nominated_node(self, pod: int) -> int:
        """Return the nominated node of a pending pod, or -1."""
        if not self._nominees_by_node:
            return -1
        row = self.nominated.pods.names.row(self.pods.names[pod])
        return next((node for node, rows in self._nominees_by_node.items() if row in rows), -1)

    def clear_nominations(self, pods: Ints) -> None:
        """Clear the nominations of pods that were placed or cannot use their nominated node."""
        for pod in pods.tolist() if self._nominees_by_node else ():
            row = self.nominated.pods.names.row(self.pods.names[pod])
            for rows in self._nominees_by_node.values():
                rows[:] = [other for other in rows if other != row]

    def clear_lower_nominations(self, node_row: int, below: int) -> None:
        """Clear the nominations to a node of all pods whose priority is less than `below`."""
        rows = self._nominees_by_node.get(node_row, [])
        rows[:] = [row for row in rows if self.nominated.pods.priority[row] >= below]

    def _move(self, pod_set: PodSet, pod: int, node_row: int, sign: int, *, permanent: bool = True) -> None:
        self.nodes.requested[:, node_row] += sign * pod_set.held(pod)
        self.nonzero[:, node_row] += sign * pod_set.nonzero(pod)
        for port in pod_set.pods.spec(pod).ports:
            self.ports[self._port_rows[port], node_row] = sign > 0
        if self.devices is not None:
            self.devices.move(pod_set, pod, node_row, sign)
        if self.claims is not None:
            self.claims.move(pod_set.pods, pod, node_row, sign, permanent=permanent)
        if not self._counters:
            return
        class_id = int(pod_set.selector_class[pod])
        if class_id not in self._counters_by_class:
            self._counters_by_class[class_id] = [
                c for c in self._counters.values() if c.gain[class_id] or c.trial_gain[class_id]
            ]
        for counter in self._counters_by_class[class_id]:
            domain = counter.domain[node_row]
            if domain >= 0:
                counter.amounts[domain] += sign * (
                    counter.gain[class_id] if permanent else counter.trial_gain[class_id]
                )


class NodeTrial:
    """Temporary additions and removals of pods on one node; see SchedulingSnapshot.trial."""

    def __init__(self, snapshot: SchedulingSnapshot, node_row: int) -> None:
        self._snapshot = snapshot
        self._node_row = node_row
        self._moves: list[tuple[PodSet, int, int]] = []

    def remove(self, pod_set: PodSet, pod: int) -> None:
        self._apply(pod_set, pod, -1)

    def add(self, pod_set: PodSet, pod: int) -> None:
        self._apply(pod_set, pod, 1)

    def undo(self) -> None:
        """Revert all additions and removals."""
        for pod_set, pod, sign in reversed(self._moves):
            self._snapshot._move(pod_set, pod, self._node_row, -sign, permanent=False)
        self._moves.clear()

    def _apply(self, pod_set: PodSet, pod: int, sign: int) -> None:
        self._snapshot._move(pod_set, pod, self._node_row, sign, permanent=False)
        self._moves.append((pod_set, pod, sign))

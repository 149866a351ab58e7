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
from k8slab.domain.columns import Codes, NodeColumns, PlacedPods, PodColumns, Tolerations
from k8slab.domain.pod_spec import PLAIN, HostPort, PodSpec, Selector
from k8slab.domain.resources import CPU, MEMORY, ResourceSchema
from k8slab.domain.selectors import selector_mask
from k8slab.policies.sampling import node_order


@dataclass(frozen=True, eq=False)
class Kin:
    """The G selector equivalence classes of a snapshot's pods, one row per class.

    terminating : bool[G]  topology spread does not count terminating pods
    labels      : key -> Codes[str], for the keys that some selector uses
    """

    namespaces: Codes[str]
    specs: Codes[PodSpec]
    tolerations: Codes[Tolerations]
    leaving: Mask
    labels: Mapping[str, Codes[str]]
    # Cached, because hundreds of classes evaluate the same selectors.
    _selected: dict[Selector | None, Mask] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.leaving)

    def spec(self, kin: int) -> PodSpec:
        """Return the spec shared by the pods of a class."""
        return self.specs[kin] or PLAIN

    def selected(self, selector: Selector | None) -> Mask:
        """Return which classes, bool[G], match a selector."""
        if selector not in self._selected:
            self._selected[selector] = selector_mask(selector, self.labels, len(self))
        return self._selected[selector]

    def in_namespaces(self, wanted: Callable[[str], bool]) -> Mask:
        """Return which classes, bool[G], are in a namespace that satisfies the predicate."""
        return np.array([*map(wanted, self.namespaces.values), False], dtype=np.bool_)[self.namespaces.codes]

    @classmethod
    def of(cls, parts: list[PodColumns], keys: set[str]) -> tuple[Kin, npt.NDArray[np.int32]]:
        """Return the classes of the concatenated pod sets, and the class of each pod, int32[P]."""
        namespaces, specs = _joined(p.namespaces for p in parts), _joined(p.specs for p in parts)
        tolerations = _joined(p.tolerations for p in parts)
        leaving = np.concatenate([part.leaving for part in parts]) > 0
        labels = {key: _joined(p.labels.get(key) or Codes.none(len(p)) for p in parts) for key in sorted(keys)}
        codes = [column.codes for column in (namespaces, specs, tolerations, *labels.values())]
        number, first = numbered([*codes, leaving])
        distinct = {key: column.take(first) for key, column in labels.items()}
        kin = cls(namespaces.take(first), specs.take(first), tolerations.take(first), leaving[first], distinct)
        return kin, number


def _joined(columns: Iterable[Codes[Any]]) -> Codes[Any]:
    first, *rest = columns
    for other in rest:
        first = first.joined(other)
    return first


def numbered(columns: list[npt.NDArray[Any]]) -> tuple[npt.NDArray[np.int32], Ints]:
    """Number the distinct rows. Return each row's number, int32[P], and each number's first row, int64[G]."""
    count = len(columns[0])
    number = np.zeros(count, dtype=np.int64)
    for column in columns:
        if count and (column != column[0]).any():
            values, codes = np.unique(column, return_inverse=True)
            number = np.unique(number * len(values) + codes, return_inverse=True)[1]
    first = np.unique(number, return_index=True)[1]
    return number.astype(np.int32), first


def alike(pods: PodColumns) -> npt.NDArray[np.int32]:
    """Return class numbers, int32[P], that are equal for pods that no built-in filter can distinguish."""
    codes = [pods.tolerations.codes, pods.specs.codes, pods.namespaces.codes]
    labels = [column.codes for column in pods.labels.values()]
    return numbered([pods.priority, *pods.requests.T, *codes, *labels])[0]


@dataclass(eq=False)
class Counter:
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
    told: Ints


@dataclass(frozen=True, eq=False)
class Guest:
    """A pod on a node, either bound from the start or assumed since: a potential preemption victim."""

    crowd: Crowd
    row: int

    @property
    def name(self) -> str:
        """The name as stored in the columns, which may have a namespace prefix."""
        return self.crowd.pods.names[self.row]

    @property
    def namespace(self) -> str:
        return self.crowd.pods.namespaces[self.row] or ""

    @property
    def bare_name(self) -> str:
        """The name without the namespace prefix that is added when a cluster dump is read."""
        return self.name.removeprefix(f"{self.namespace}/")

    @property
    def labels(self) -> dict[str, str]:
        return self.crowd.pods.labels_of(self.row)

    @property
    def priority(self) -> int:
        return int(self.crowd.pods.priority[self.row])

    @property
    def started_ns(self) -> int:
        """The start time. `NOT_STARTED` sorts last."""
        return int(self.crowd.pods.started_ns[self.row])

    @property
    def leaving(self) -> int:
        """The termination state, as an index into `LEAVING`."""
        return int(self.crowd.pods.leaving[self.row])


class Crowd:
    """The pending, bound or nominated pods of a snapshot, with the amounts that they are charged.

    selector_class : int32[P]  see SelectorClasses; empty if no plugin needs the classes
    """

    def __init__(self, pods: PodColumns, schema: ResourceSchema) -> None:
        self.pods = pods
        self.kin: npt.NDArray[np.int32] = np.zeros(0, dtype=np.int32)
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

    def _amount(self, which: int, pod: int) -> Ints:
        return np.asarray(self.pods.requests[pod] + self._tables[which, self.pods.specs.codes[pod]])

    def amounts(self, pods: Ints) -> tuple[Ints, Ints, Ints]:
        """Return `held`, `nonzero` and `scored` for these pods, int64[P, R] each."""
        requests, codes = self.pods.requests[pods], self.pods.specs.codes[pods]
        held, nonzero, scored = (np.asarray(requests + table[codes]) for table in self._tables)
        return held, nonzero, scored

    def extras(self, pods: Ints | slice = slice(None)) -> tuple[Ints, Ints]:
        """Return `held` and `nonzero` minus the requests for these pods, int64[P, R] each."""
        codes = self.pods.specs.codes[pods]
        return np.asarray(self._tables[0][codes]), np.asarray(self._tables[1][codes])


class Snapshot:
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
    allowed : dict of DisruptionBudget to int
        The remaining disruptions of each budget; see `preemption.charge_budgets`.
    seed : int
        The run's seed, for the random choice of devices.
    """

    def __init__(self, nodes: NodeColumns, pods: PodColumns, plugins: Iterable[Any] = ()) -> None:
        self.nodes = nodes
        self.incoming = Crowd(pods, nodes.schema)
        self._counters: dict[Hashable, Counter] = {}
        self._counters_of: dict[int, list[Counter]] = {}
        self._prepared: dict[Any, Any] = {}
        self.devices: Any = None
        self.allowed = {budget: budget.allowed for budget in nodes.objects.budgets}
        # The position in `search_order` at which a sampling policy starts; see sampling.Sampling.
        self.search_start = 0
        self.seed = 0
        nominated = PlacedPods.none(nodes.schema) if nodes.nominated is None else nodes.nominated
        self.nominated = Crowd(nominated.pods, nodes.schema)
        self._promised: dict[int, list[int]] = {}
        for row, node in enumerate(nominated.node_rows.tolist()):
            self._promised.setdefault(node, []).append(row)
        self._port_rows = {port: row for row, port in enumerate(self._all_ports())}
        self.ports = self._used_ports()
        requested, self.nonzero = self._charged(nodes.requested)
        self.nodes = replace(nodes, requested=requested)
        self._arrived: list[tuple[Ints, Ints]] = []
        self._listed: dict[int, list[int]] = {}
        self._evicted: set[int] = set()
        relational = dict.fromkeys(item for item in plugins if hasattr(item, "prepare"))
        concerned = [item for item in relational if not item.idle(self)]
        if concerned:
            self.kin = self._number_kins({key for item in concerned for key in item.label_keys(self)})
        for item in concerned:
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
    def bound(self) -> Crowd:
        """The bound pods, with the amounts that they are charged."""
        return Crowd(self.placed.pods, self.nodes.schema)

    @cached_property
    def search_order(self) -> Ints:
        """int64[M]: the order in which a sampling policy visits the nodes."""
        return node_order(self.nodes)

    def _number_kins(self, keys: set[str]) -> Kin:
        crowds = (self.bound, self.nominated, self.incoming)
        kin, number = Kin.of([crowd.pods for crowd in crowds], keys)
        start = 0
        for crowd in crowds:
            crowd.kin = number[start : start + len(crowd.pods)]
            start += len(crowd.pods)
        return kin

    @property
    def incoming_kin(self) -> list[int]:
        """The selector classes that contain pods to schedule."""
        return [int(kin) for kin in np.unique(self.incoming.kin)]

    def prepared(self, plugin: object) -> Any:
        """Return the result of a plugin's `prepare`, or None if the plugin is idle."""
        return self._prepared.get(plugin)

    # -- counts by topology domain ----------------------------------------------

    def counter(
        self,
        identity: Hashable,
        domains: tuple[npt.NDArray[np.int32], int],
        gain: npt.NDArray[Any],
        *,
        counting: Callable[[], Mask] | None = None,
        told: npt.NDArray[Any] | None = None,
    ) -> Counter:
        """Return the counter with this identity, creating it if necessary.

        domains          : each node's domain, int32[N] with -1 for none, and the number of domains
        gain, trial_gain : int64[G] or bool[G]; see DomainCounter
        node_filter      : returns bool[N], the nodes to include
        """
        if identity not in self._counters:
            counts = self.nodes.alive if counting is None else self.nodes.alive & counting()
            domain = np.where(counts, domains[0], -1).astype(np.int32)
            each = np.asarray(gain, dtype=np.int64)
            again = each if told is None else np.asarray(told, dtype=np.int64)
            counter = Counter(np.zeros(domains[1], dtype=np.int64), domain, each, again)
            self._fill(counter)
            self._counters[identity] = counter
        return self._counters[identity]

    def _fill(self, counter: Counter) -> None:
        if len(self.placed.pods) and counter.gain.any():
            self._tally(counter, self.bound.kin, self.placed.node_rows)

    @staticmethod
    def _tally(counter: Counter, kins: npt.NDArray[np.int32], node_rows: Ints) -> None:
        here, each = counter.domain[node_rows], counter.gain[kins]
        counted = (here >= 0) & (each != 0)
        np.add.at(counter.amounts, here[counted], each[counted])

    def domains(self, key: str) -> Codes[str]:
        """Return each node's value of a label."""
        return self.nodes.labels.get(key) or Codes.none(len(self.nodes))

    @property
    def counters(self) -> tuple[Counter, ...]:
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
        rows = [row for port, row in self._port_rows.items() if any(port.conflicts(own) for own in spec.ports)]
        return np.array(rows, dtype=np.int64)

    def port_rows(self, spec: PodSpec) -> Ints:
        """Return the rows of `ports` that a pod with this spec occupies."""
        return np.array([self._port_rows[port] for port in spec.ports], dtype=np.int64)

    # -- adding and removing pods -----------------------------------------------------

    def assume(self, pod: int, node_row: int) -> None:
        """Charge a pending pod to a node, as if it were bound."""
        self._move(self.incoming, pod, node_row, 1)
        came = np.array([pod])
        self._arrived.append((came, np.array([node_row])))
        self.end_promises(came)

    def assume_all(self, pods: Ints, node_rows: Ints) -> None:
        """Assume many pods at once, with the same result as calling `assume` in order."""
        if self.devices is not None and self.devices.depends_on_other_resources:
            # The choice of device depends on all free resources, including CPU, when the pod is added.
            for pod, node_row in zip(pods.tolist(), node_rows.tolist(), strict=True):
                self.assume(pod, node_row)
            return
        crowd = self.incoming
        if self.devices is not None:
            self.devices.add_all(crowd, pods, node_rows)
        requests = np.ascontiguousarray(crowd.pods.requests[pods].T)
        extras = crowd.extras(pods) if crowd.adjusted else ()
        for which, amounts in enumerate((self.nodes.requested, self.nonzero)):
            charge = requests + extras[which].T if extras else requests
            for row in range(len(amounts)):
                np.add.at(amounts[row], node_rows, charge[row])
        for code, spec in enumerate(crowd.pods.specs.values):
            if spec.ports:
                there = node_rows[crowd.pods.specs.codes[pods] == code]
                for port in spec.ports:
                    self.ports[self._port_rows[port], there] = True
        for counter in self._counters.values():
            self._tally(counter, crowd.kin[pods], node_rows)
        self._arrived.append((pods, node_rows))
        self.end_promises(pods)

    def forget(self, pod: int, node_row: int) -> None:
        """Remove an assumed pod from its node."""
        self._move(self.incoming, pod, node_row, -1)
        self._assumed()[node_row].remove(pod)

    def evict(self, bound_row: int) -> None:
        """Remove a bound pod from its node."""
        self._move(self.bound, bound_row, int(self.placed.node_rows[bound_row]), -1)
        self._evicted.add(bound_row)

    def guests(self, node_row: int) -> list[Guest]:
        """Return the pods on a node: the bound pods, then the assumed pods in order."""
        order, start = self._by_node
        bound = order[start[node_row] : start[node_row + 1]].tolist()
        there = [Guest(self.bound, row) for row in bound if row not in self._evicted]
        return there + [Guest(self.incoming, pod) for pod in self._assumed().get(node_row, ())]

    def _assumed(self) -> dict[int, list[int]]:
        """Return the assumed pods by node. The lists are built lazily, because few runs need them."""
        for pods, node_rows in self._arrived:
            for pod, node_row in zip(pods.tolist(), node_rows.tolist(), strict=True):
                self._listed.setdefault(node_row, []).append(pod)
        self._arrived.clear()
        return self._listed

    @cached_property
    def _by_node(self) -> tuple[Ints, Ints]:
        """The bound pods sorted by node, int64[B], and each node's offset into them, int64[N + 1]."""
        rows = self.placed.node_rows
        order = np.argsort(rows, kind="stable")
        return order, np.searchsorted(rows[order], np.arange(len(self.nodes) + 1))

    @contextmanager
    def trial(self, node_row: int) -> Iterator[Trial]:
        """Add and remove pods on one node temporarily. The snapshot is restored on exit."""
        trial = Trial(self, node_row)
        ports = self.ports[:, node_row].copy()
        try:
            yield trial
        finally:
            trial.undo()
            self.ports[:, node_row] = ports

    def nominated_to(self, node_row: int, pod: int) -> list[int]:
        """Return the rows of the other pods nominated to a node whose priority is at least this pod's."""
        others, name = self.nominated.pods, self.pods.names[pod]
        least, rows = self.pods.priority[pod], self._promised.get(node_row, [])
        return [row for row in rows if others.priority[row] >= least and others.names[row] != name]

    def nominating_nodes(self, pod: int) -> list[int]:
        """Return the nodes with nominated pods for which this pod must leave capacity."""
        return [node for node in self._promised if self.nominated_to(node, pod)]

    def promised_to(self, pod: int) -> int:
        """Return the nominated node of a pending pod, or -1."""
        if not self._promised:
            return -1
        row = self.nominated.pods.names.row(self.pods.names[pod])
        return next((node for node, rows in self._promised.items() if row in rows), -1)

    def end_promises(self, pods: Ints) -> None:
        """Clear the nominations of pods that were placed or cannot use their nominated node."""
        for pod in pods.tolist() if self._promised else ():
            row = self.nominated.pods.names.row(self.pods.names[pod])
            for rows in self._promised.values():
                rows[:] = [other for other in rows if other != row]

    def withdraw(self, node_row: int, below: int) -> None:
        """Clear the nominations to a node of all pods whose priority is less than `below`."""
        rows = self._promised.get(node_row, [])
        rows[:] = [row for row in rows if self.nominated.pods.priority[row] >= below]

    def _move(self, crowd: Crowd, pod: int, node_row: int, by: int, *, settled: bool = True) -> None:
        self.nodes.requested[:, node_row] += by * crowd.held(pod)
        self.nonzero[:, node_row] += by * crowd.nonzero(pod)
        for port in crowd.pods.spec(pod).ports:
            self.ports[self._port_rows[port], node_row] = by > 0
        if self.devices is not None:
            self.devices.move(crowd, pod, node_row, by)
        if not self._counters:
            return
        kin = int(crowd.kin[pod])
        if kin not in self._counters_of:
            self._counters_of[kin] = [c for c in self._counters.values() if c.gain[kin] or c.told[kin]]
        for counter in self._counters_of[kin]:
            domain = counter.domain[node_row]
            if domain >= 0:
                counter.amounts[domain] += by * (counter.gain[kin] if settled else counter.told[kin])


class Trial:
    """Temporary additions and removals of pods on one node; see SchedulingSnapshot.trial."""

    def __init__(self, snapshot: Snapshot, node_row: int) -> None:
        self._snapshot = snapshot
        self._node_row = node_row
        self._done: list[tuple[Crowd, int, int]] = []

    def remove(self, crowd: Crowd, pod: int) -> None:
        self._tell(crowd, pod, -1)

    def add(self, crowd: Crowd, pod: int) -> None:
        self._tell(crowd, pod, 1)

    def undo(self) -> None:
        """Revert all additions and removals."""
        for crowd, pod, by in reversed(self._done):
            self._snapshot._move(crowd, pod, self._node_row, -by, settled=False)
        self._done.clear()

    def _tell(self, crowd: Crowd, pod: int, by: int) -> None:
        self._snapshot._move(crowd, pod, self._node_row, by, settled=False)
        self._done.append((crowd, pod, by))

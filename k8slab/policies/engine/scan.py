"""The scan path: builds the arrays for `kernels.scheduling.scan`, and runs it.

The kernel evaluates all plugins on every node, so a pod costs O(N). A pod class is a set of pods that all plugins treat
alike, and a constraint class is a set of pods with equal static plugin results. These results are computed once per
constraint class. If their tables would exceed the memory limit, pods are processed in segments.

For inter-pod constraints, a layout gives each node the slot of its topology domain, and a counter counts the matching
pods in each slot. Selectors cannot tell the pods of one selector class apart. See `policies.selection`.
"""

import math
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, cached_property, partial
from itertools import accumulate
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec
from k8slab.policies import plugins
from k8slab.policies.engine.claim_masks import ClaimMasks
from k8slab.policies.engine.compiled import (
    EncodedProblem,
    constraint_classes,
    group_by_spec,
    in_batches,
    in_units,
    tie_break_args,
)
from k8slab.policies.engine.preemption import BatchPreemptor, may_preempt
from k8slab.policies.engine.static_tables import DistinctRows, static_tables
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.plugins.inter_pod_affinity import TermCount
from k8slab.policies.plugins.pod_topology_spread import SpreadCount
from k8slab.policies.results import Decisions
from k8slab.policies.selection.counters import Layout
from k8slab.policies.snapshot import PodSet, SchedulingSnapshot
lazy from k8slab.kernels.scheduling import sampling
lazy from k8slab.kernels.scheduling import scan as kernels
lazy from k8slab.kernels.scheduling.inter_pod import (
    AFFINITY,
    ANTI_AFFINITY,
    CONFLICTING_PORTS,
    HARD_SPREAD,
    InterPodTables,
)
lazy from k8slab.kernels.scheduling.node_plugins import NodePlugins
lazy from k8slab.kernels.scheduling.sampling import Sample
lazy from k8slab.kernels.scheduling.scan import KEYS, PORTS_KEY, SELECTOR_KEY, NodeUsage, PodClasses
lazy from k8slab.policies.policy import Policy

STATIC_TABLE_BYTES: Final = int(os.environ.get("K8SLAB_SITE_BYTES", 2**28))
Row = tuple[int, ...]
# The first two columns of `InterPodTables.counter`.
_LAYOUT: Final = 0
_FIRST_SLOT: Final = 1


class Scan:
    """The arrays of the scan kernel for one run. Call `place_all`, or else `load_segment` before `place`."""

    def __init__(self, problem: EncodedProblem, run: PlacementRun, node_plugins: NodePlugins | None = None) -> None:
        self._node_plugins = node_plugins
        self._problem = problem
        self._run = run
        self._snapshot = run.snapshot
        # The constraint class of each pod class, and one pod of each constraint class.
        self._constraint_class, self._samples = constraint_classes(run.snapshot.pods, problem.first)
        encoder = InterPodEncoder(run.policy, run.snapshot, problem.first)
        self._inter_pod = encoder.tables()
        self._classes = encoder.classes(problem)
        self._encoder = encoder
        if problem.gpu_request is not None:
            run.gpus = run.snapshot.devices.compiled(problem.gpu_request)
        self._usage = self._read_usage()
        self._tie_break = tie_break_args(run.snapshot.pods, run.seed, run.ties)
        # By pod: whether the kernel stops if the pod does not fit, so that Python can attempt preemption.
        self._stops = may_preempt(run)
        # The search of a policy that samples nodes, or None. This is unrelated to `_samples`.
        self._sample = _sample(run)
        # The kernel's position in the schedule of departures, which it keeps from one call to the next.
        self._departed = np.zeros(1, dtype=np.int64)
        # Created at the first preemption.
        self._preemptions: BatchPreemptor | None = None

    # -- Static tables -------------------------------------------------------------

    def segments(self, max_bytes: int | None = None) -> Sequence[tuple[int, int]]:
        """Return the (start, stop) ranges of pods whose static tables fit in `max_bytes`, or in the default limit."""
        # A class takes 25 bytes per node: one bool table and three float64 tables.
        max_classes = max(1, (max_bytes or STATIC_TABLE_BYTES) // (25 * max(self._problem.nodes, 1)))
        pod_count = len(self._problem.pod_class)
        if len(self._samples) <= max_classes:
            return [(0, pod_count)]
        starts = [0]
        in_segment = set[int]()
        for pod, constraint_class in enumerate(self._constraint_class[self._problem.pod_class].tolist()):
            if constraint_class not in in_segment and len(in_segment) == max_classes:
                starts.append(pod)
                in_segment.clear()
            in_segment.add(constraint_class)
        return list(zip(starts, [*starts[1:], pod_count], strict=True))

    def load_segment(self, start: int, stop: int) -> None:
        """Compute the static tables for the pods of one segment."""
        self._load_static(self._snapshot, start, stop)

    def _load_static(self, snapshot: SchedulingSnapshot, start: int, stop: int) -> None:
        """Set `_static` for the pods from `start` to `stop`, and point their classes at its rows."""
        present = np.flatnonzero(np.bincount(self._constraint_class[self._problem.pod_class[start:stop]]))
        samples = self._samples[present].tolist()
        rows, self._static = static_tables(self._run.policy, snapshot, self._problem.bonus, samples)
        # By static table and constraint class: the row. Classes outside the segment keep row 0, which is not read.
        class_rows = np.zeros((len(rows), len(self._samples)), dtype=np.int64)
        class_rows[:, present] = rows
        # The first four keys of a pod class are its rows in the static tables.
        self._classes.key[:4] = class_rows.take(self._constraint_class, axis=1)

    # -- Placement -----------------------------------------------------------------

    def place_all(self, report: Callable[[int], None]) -> Decisions:
        """Place all pods by scanning all nodes or the policy's sample, preempting where the policy allows it."""
        place = self._batch_placer()
        for start, stop in self.segments():
            self.load_segment(start, stop)
            in_batches(start, stop, place, report)
        return self._run.decisions("scan")

    def _batch_placer(self) -> Callable[[tuple[int, int]], None]:
        return self.place if self._snapshot.claims is None else partial(self._place_claiming, ClaimMasks(self._run))

    def _place_claiming(self, claims: ClaimMasks, span: tuple[int, int]) -> None:
        """Place the pods in the range (start, stop), of which some have claims."""
        start, stop = span
        while (pod := claims.next_pod(start, stop)) < stop:
            self.place((start, pod))
            self._place_among(pod, claims.allowed(pod))
            claims.record(pod)
            start = pod + 1
        self.place((start, stop))

    def _place_among(self, pod: int, nodes: Mask) -> None:
        """Place one pod, on these nodes only."""
        allowed = self._allowed_nodes(pod)
        # `allowed` is a view of the kernel's table, so narrow it for this pod and restore it afterwards.
        original = allowed.copy()
        allowed &= nodes
        self.place((pod, pod + 1))
        allowed[:] = original

    def _allowed_nodes(self, pod: int) -> Mask:
        """Return the row of the static table, bool[N], from which the kernel reads a pod's feasible nodes."""
        pod_class = self._problem.pod_class[pod]
        allowed_row = self._classes.key[0, pod_class]  # A class's first key is its row in `allowed`.
        row: Mask = self._static.allowed[allowed_row]
        return row

    def profile_tables(self) -> tuple[Any, ...]:
        """Return the tables that differ between the profiles of a policy, for `RoutedScan`."""
        return self._problem, self._classes, self._static, self._encoder, self._inter_pod, self._sample

    def place(self, span: tuple[int, int]) -> None:
        """Place the pods in the range (start, stop)."""
        start, stop = span
        while start < stop:
            start = self._advance(start, stop)
            if start < stop:
                self._run.check_plugins(start)
                self._preempt(start)
                start += 1

    def _advance(self, start: int, stop: int) -> int:
        """Run the kernel up to `stop`, or to a pod that needs preemption. Return the index of the next pod."""
        run, args = self._run, self._arguments(start, stop)
        if self._sample is None:
            return int(kernels.place_by_scan(*args, run.chosen, self._node_plugins, None))
        reached = int(sampling.place_by_sample(*args, self._sample, run.chosen))
        run.snapshot.search_start = int(self._sample.next[0])
        return reached

    def _arguments(self, start: int, stop: int) -> tuple[Any, ...]:
        """Return the kernels' arguments up to `stops`."""
        problem = self._problem
        has_scores = problem.scoring.plugin_weight.any() or problem.scoring.normalized.any()
        return (
            (start, stop),
            self._departed,
            problem.pod_class,
            problem.allocatable,
            self._usage,
            self._classes,
            self._static,
            self._inter_pod,
            problem.scoring if has_scores or self._sample is not None else None,
            self._run.departure_schedule,
            self._tie_break,
            self._stops,
        )

    def _preempt(self, pod: int) -> None:
        """Attempt preemption for a pod, and apply the result to the kernel's arrays."""
        if self._preemptions is None:
            self._preemptions = BatchPreemptor(self._run, self._problem, self._is_resource_only)
        change = self._preemptions.place(pod)
        if change is None:
            return
        node = change.node_row
        self._usage.requested[:, node] = self._preemptions.requested[node] // self._problem.units[:, 0]
        slots: list[tuple[int, int]] = []
        if self._classes.adjusted or len(self._usage.ports) or len(self._usage.totals):
            for victim in change.victims:
                pod_set = self._snapshot.bound if victim.bound else self._snapshot.incoming
                slots += self._count_pod(pod_set, victim.row, node, -1)
            slots += self._count_pod(self._snapshot.incoming, pod, node, 1)
        self._on_preemption(node, slots)

    def _on_preemption(self, node: int, slots: list[tuple[int, int]]) -> None:
        """Hook for subclasses: preemption changed a node's usage and the counts in these (counter, slot) pairs."""

    def _is_resource_only(self, pod: int) -> bool:
        """Return whether only resources, and no inter-pod constraint or claim, currently restrict the pod."""
        if self._snapshot.pods.spec(pod).claims is not None:
            return False
        if not (len(self._usage.ports) or len(self._usage.totals)):
            return True
        # start[table, key] and start[table, key + 1] delimit a class's constraints of one kind in `rows`. Any hard
        # spread, affinity or port constraint counts. Anti-affinity counts only if some pod matches it.
        start = self._inter_pod.start
        key = self._classes.key[:, self._problem.pod_class[pod]]
        selector_class = key[SELECTOR_KEY]
        port = key[PORTS_KEY]
        lists = ((HARD_SPREAD, selector_class), (AFFINITY, selector_class), (CONFLICTING_PORTS, port))
        if any(start[table, index] < start[table, index + 1] for table, index in lists):
            return False
        first_row = start[ANTI_AFFINITY, selector_class]
        stop_row = start[ANTI_AFFINITY, selector_class + 1]
        anti_affinity = self._inter_pod.rows[first_row:stop_row, 0]  # column 0 holds the counter
        return not self._usage.totals[anti_affinity].any()

    def _count_pod(self, pod_set: PodSet, row: int, node: int, sign: int) -> list[tuple[int, int]]:
        """Update NonZeroRequested, ports and counters for an added or removed pod. Return the changed slots."""
        usage = self._usage
        slots = []
        usage.nonzero[:, node] += sign * (pod_set.nonzero(row) // self._problem.units[:, 0])
        usage.ports[self._snapshot.port_rows(pod_set.pods.spec(row)), node] = sign > 0
        for number, slot, increment in self._counts_of(pod_set, row, node):
            first_slot = self._inter_pod.counter[number, _FIRST_SLOT]
            usage.counts[first_slot + slot] += sign * increment
            usage.totals[number] += sign * increment
            slots.append((number, slot))
        return slots

    def _counts_of(self, pod_set: PodSet, row: int, node: int) -> Iterator[tuple[int, int, int]]:
        """Yield the counter, the slot and the increment of each count to which a pod on a node contributes."""
        increments = self._encoder.increments(int(pod_set.selector_class[row])) if len(self._usage.totals) else ()
        for number, increment in increments:
            layout = self._inter_pod.counter[number, _LAYOUT]
            slot = int(self._inter_pod.layout[layout, node])
            if slot > 0:  # slot 0 means that the node has no domain
                yield number, slot, increment

    def _read_usage(self) -> NodeUsage:
        snapshot = self._snapshot
        units = self._problem.units
        counts, totals = self._encoder.counts()
        return NodeUsage(
            requested=in_units(snapshot.nodes.requested, units),
            nonzero=in_units(snapshot.nonzero, units),
            ports=snapshot.ports.copy(),
            counts=counts,
            totals=totals,
            gpus=self._run.gpus,
        )


def _logs(count: int) -> Floats:
    """Return log(size + 2) for each size below `count`, with the rounding of `math.log`."""
    return _log_table(count.bit_length())[:count].copy()


@cache
def _log_table(bits: int) -> Floats:
    return np.array([math.log(size + 2) for size in range(2**bits)])


def _sample(run: PlacementRun) -> Sample | None:
    if run.starts is None or run.policy.sampling is None:
        return None
    order = run.snapshot.search_order
    start = np.array([run.snapshot.search_start], dtype=np.int64)
    return Sample(order, run.policy.sampling.nodes_to_find(len(order)), start, run.starts)


# -- Inter-pod tables ----------------------------------------------------------------------


class InterPodEncoder:
    """Encodes host ports, and the inter-pod constraints that plugins prepared in a snapshot, as kernel tables.

    first : int64[C]  one pod of each class
    """

    def __init__(self, policy: Policy, snapshot: SchedulingSnapshot, first: Ints) -> None:
        self._policy = policy
        self._snapshot = snapshot
        self._first = first
        self._selector_classes = snapshot.incoming_classes or [0]
        # The port set of each class as a number, and one spec for each port set.
        self._ports, self._port_specs = group_by_spec(snapshot.pods, first, lambda spec: spec.ports)
        # The distinct layouts so far, and the row of each. `_layout` adds to both while `tables` runs.
        self._layouts = DistinctRows()
        self._layout_rows: dict[Layout, int] = {}
        # The number of each counter in the kernel's tables.
        self._numbers = {counter: number for number, counter in enumerate(snapshot.counters)}
        # The first slot of each counter, and the total number of slots.
        self._first_slot = [0, *accumulate(1 + counter.layout.size for counter in snapshot.counters)]

    def classes(self, problem: EncodedProblem) -> PodClasses:
        """Return the pod classes. The caller fills in their rows in the static tables."""
        fit = next(item for item in self._policy.filters if isinstance(item, plugins.NodeResourcesFit))
        key = np.zeros((KEYS, problem.classes), dtype=np.int64)
        key[SELECTOR_KEY], key[PORTS_KEY] = self.keys()
        return PodClasses(
            amount=np.array([problem.request, problem.held, problem.scored, problem.nonzero_request]),
            adjusted=problem.adjusted,
            checked=np.array([not fit.ignores(name) for name in self._snapshot.nodes.schema.names], dtype=np.bool_),
            key=key,
        )

    def keys(self) -> Ints:
        """Return int64[2, C]: each class's keys into the tables, by selector class and by port set."""
        selector_class = self._snapshot.incoming.selector_class
        index = (
            np.searchsorted(self._selector_classes, selector_class[self._first])
            if len(selector_class)
            else np.zeros_like(self._first)  # no plugin needs selector classes
        )
        return np.array([index, self._ports])

    def tables(self) -> InterPodTables:
        """Build all inter-pod tables."""
        scores = [score for score, _ in self._policy.scores]
        filters = self._policy.filters
        spread = plugins.PodTopologySpread
        affinity = plugins.InterPodAffinity
        hard = self._states(filters, spread)
        soft = self._states(scores, spread)
        required = self._states(filters, affinity)
        preferred = self._states(scores, affinity)
        # Each table has a list of rows for each selector class.
        hard_spread = [[self._hard(item) for item in state.hard] for state in hard]
        soft_spread = [[self._soft(item, state.scored) for item in state.soft] for state in soft]
        anti_affinity = [
            [self._counter_and_layout(item) for item in (*state.existing, *state.anti_affinity)] for state in required
        ]
        required_affinity: list[list[Row]] = [
            [(*self._counter_and_layout(item), int(state.matches_self)) for item in state.affinity]
            for state in required
        ]
        preferred_terms: list[list[Row]] = [
            [(*self._counter_and_layout(item), item.weight) for item in state.scored] for state in preferred
        ]
        increments = [self.increments(selector_class) for selector_class in self._selector_classes]
        # These two tables have a list for each port set instead.
        conflicting_ports = [self._conflicting(spec) for spec in self._port_specs]
        used_ports = [_column(self._snapshot.port_rows(spec)) for spec in self._port_specs]
        # The order is that of the constants in kernels.scheduling.inter_pod.
        tables: list[list[list[Row]]] = [
            hard_spread,
            soft_spread,
            anti_affinity,
            required_affinity,
            preferred_terms,
            increments,
            conflicting_ports,
            used_ports,
        ]
        counter, seen = self._counter()
        start, rows = _flatten(tables)
        return InterPodTables(
            layout=self._layouts.table(len(self._snapshot.nodes), np.int32),
            counter=counter,
            seen=seen,
            logs=_logs(self._max_domains() + 1),
            start=start,
            rows=rows,
        )

    # -- Constraints by selector class ------------------------------------------------

    def _states(self, items: Iterable[Any], kind: Any) -> list[Any]:
        """Return a plugin's state for each selector class with pods to schedule; [] if no plugin is of this kind."""
        for plugin in items:
            if type(plugin) is kind and (states := self._snapshot.prepared(plugin)) is not None:
                return [states[class_id] for class_id in self._snapshot.incoming_classes]  # `counters` has built them
        return []

    def _hard(self, spread: SpreadCount) -> Row:
        """Return the row of a hard constraint: counter, layout, allowed skew, minDomains and eligible domains."""
        limit = spread.constraint.max_skew - spread.self_match
        eligible = int(np.count_nonzero(spread.counter.layout.has_nodes))
        return (*self._counter_and_layout(spread), limit, spread.constraint.min_domains, eligible)

    def _soft(self, spread: SpreadCount, scored: Layout) -> Row:
        """Return the row of a soft constraint: counter, keyed layout, domain layout, maxSkew - 1 and scored layout."""
        # For hostnames, -1 says that the number of domains is the number of nodes.
        domain_layout = -1 if spread.constraint.topology_key == HOSTNAME else self._layout(spread.layout)
        skew = spread.constraint.max_skew - 1
        return self._numbers[spread.counter], self._layout(spread.keyed), domain_layout, skew, self._layout(scored)

    def _counter_and_layout(self, item: SpreadCount | TermCount) -> Row:
        return self._numbers[item.counter], self._layout(item.layout)

    def _conflicting(self, spec: PodSpec) -> list[Row]:
        checked = any(type(item) is plugins.NodePorts for item in self._policy.filters)
        return _column(self._snapshot.conflicting(spec)) if checked else []

    def _layout(self, layout: Layout) -> int:
        if layout not in self._layout_rows:
            self._layout_rows[layout] = self._layouts.add(layout.slot)
        return self._layout_rows[layout]

    # -- Counters ---------------------------------------------------------------------

    def increments(self, selector_class: int) -> list[Row]:
        """Return the (counter, increment) pairs for a pod of a selector class."""
        return self._increments.get(selector_class, [])

    @cached_property
    def _increments(self) -> dict[int, list[Row]]:
        increments: dict[int, list[Row]] = {}
        for counter, number in self._numbers.items():
            for selector_class, gain in counter.gain.items():
                increments.setdefault(selector_class, []).append((number, gain))
        return increments

    def counts(self) -> tuple[Ints, Ints]:
        """Return the current counts in the slots of all counters, int64[A], and the sum of each counter, int64[T]."""
        first = self._first_slot
        placements = self._snapshot.placements
        counts = np.zeros(first[-1], dtype=np.int64)
        if placements is None or not self._numbers:
            return counts, np.zeros(0, dtype=np.int64)
        if placements:
            for counter, number in self._numbers.items():
                placements.tally(counter, counter.layout.slot, counts[first[number] : first[number + 1]])
        return counts, np.add.reduceat(counts, first[:-1])

    def _counter(self) -> tuple[Ints, Mask]:
        """Return each counter's layout, first slot and domain count, int64[T, 3], and which slots contain a node."""
        layouts = [counter.layout for counter in self._numbers]
        rows = [(self._layout(layout), self._first_slot[k], layout.size) for k, layout in enumerate(layouts)]
        seen = np.concatenate([np.zeros(0, dtype=np.bool_), *(layout.has_nodes for layout in layouts)])
        return np.array(rows, dtype=np.int64).reshape(-1, 3), seen

    def _max_domains(self) -> int:
        return max(len(self._snapshot.nodes), *(counter.layout.size + 1 for counter in self._numbers), 0)


def _column(numbers: Ints) -> list[Row]:
    return [(number,) for number in numbers.tolist()]


def _flatten(tables: list[list[list[Row]]]) -> tuple[Ints, Ints]:
    """Concatenate the lists of all tables. Return `start` and `rows` of the kernel's `InterPodTables`."""
    longest = max(map(len, tables))
    # sizes[table, k] is the length of list k. The spare last column makes start[table, k + 1] the end of every list.
    sizes = np.zeros((len(tables), longest + 1), dtype=np.int64)
    for number, table in enumerate(tables):
        sizes[number, : len(table)] = [*map(len, table)]
    rows = np.zeros((sizes.sum(), 5), dtype=np.int64)  # the rows of spread constraints are the widest, with 5 columns
    start = np.cumsum(sizes).reshape(sizes.shape) - sizes
    for first, table in zip(start[:, 0].tolist(), tables, strict=True):
        if listed := [row for class_rows in table for row in class_rows]:
            rows[first : first + len(listed), : len(listed[0])] = listed
    return start, rows

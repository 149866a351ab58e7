"""The inter-pod tables of the kernels, in a form that grows.

A selector class is a set of pods that the inter-pod plugins cannot tell apart. A counter counts one group of pods in
each topology domain of one layout (see `pod_groups` and `layouts`). The constraints of a class are encoded when one of
its pods is first placed, and only then do they get counters.
"""

import math
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, with_room
from k8slab.domain.growing_table import GrowingTable
from k8slab.kernels.scheduling.inter_pod import INCREMENTS, TABLES, InterPodTables
from k8slab.kernels.trials.tables import DOMAINS, MAX_COUNT
from k8slab.policies.policy import Policy
from k8slab.policies.resident.constraints import ClassConstraints, Row
from k8slab.policies.resident.layouts import LayoutRule, Layouts, with_spare
from k8slab.policies.resident.pod_groups import PodGroup, PodGroups, SelectorClass

# The limit on the topology counts. A selector can have one for each node.
MAX_COUNTS: Final = 2**25


def list_key(selector_class: int) -> int:
    """Return the column of `_Lists.start` at which a class's list starts. The next column has the list's stop.

    A list does not share its stop with the start of the next list, so it can be replaced without moving the others.
    """
    return 2 * selector_class


class _Lists:
    """`start` and `rows` of `InterPodTables`. A list is replaced by appending its new rows."""

    def __init__(self) -> None:
        self.start: Ints = np.zeros((TABLES, 2), dtype=np.int64)
        self.rows: Ints = np.zeros((0, MAX_COUNT + 1), dtype=np.int64)
        # The number of rows in use, including the rows of lists that have been replaced.
        self._size = 0

    def make_room(self, classes: int) -> None:
        if (missing := list_key(classes) - self.start.shape[1]) > 0:
            self.start = np.pad(self.start, ((0, 0), (0, max(missing, self.start.shape[1]))))

    def put(self, table: int, selector_class: int, rows: Sequence[Row]) -> None:
        if self._size + len(rows) > len(self.rows):
            self._drop_replaced_rows(len(rows))
        key = list_key(selector_class)
        self.start[table, key] = self._size
        for row in rows:
            self.rows[self._size, : len(row)] = row
            self._size += 1
        self.start[table, key + 1] = self._size

    def _drop_replaced_rows(self, spare: int) -> None:
        """Move the current lists together at the front of a new `rows`, which has room for `spare` more rows."""
        # The even columns of `start` hold the starts of the lists, and the odd columns their stops.
        old_starts = self.start[:, ::2].flatten()
        old_stops = self.start[:, 1::2].flatten()
        sizes = old_stops - old_starts
        new_stops = np.cumsum(sizes)
        new_starts = new_stops - sizes
        self._size = int(new_stops[-1])

        # All rows of a list shift by the same distance. For example, lists of 2 and 1 rows that start at 5 and
        # 9 get the starts 0 and 2, so the distances by row are [5, 5, 7], and the old positions are [5, 6, 9].
        distance_by_row = np.repeat(old_starts - new_starts, sizes)
        old_positions = np.arange(self._size) + distance_by_row
        free_rows = self._size + spare + self.start.shape[1]  # Generous, so that this is rarely repeated.
        self.rows = np.pad(self.rows[old_positions], ((0, free_rows), (0, 0)))
        self.start[:, ::2] = new_starts.reshape(TABLES, -1)
        self.start[:, 1::2] = new_stops.reshape(TABLES, -1)


class Topology:
    """The selector classes, their constraints, and the T counters that these read. The kernels update the counts.

    counts : int64[>= A]  as in `kernels.scheduling.scan.NodeUsage`
    totals : int64[>= T]
    """

    # For checkpoints: these containers only grow, so their length is enough to restore them.
    _append_only = ("_class_numbers", "_counter_layouts")

    def __init__(self, policy: Policy, width: int) -> None:
        self._policy = policy
        self._groups = PodGroups()
        self._class_numbers: dict[SelectorClass, int] = {}
        self._logs: Floats = np.zeros(0)
        self.clear_counters(width)

    def clear_counters(self, width: int) -> None:
        """Drop all counters and layouts, and keep the classes."""
        self.layouts = Layouts(width)
        self.counts: Ints = np.zeros(0, dtype=np.int64)
        self.totals: Ints = np.zeros(0, dtype=np.int64)
        self._seen: Mask = np.zeros(0, dtype=np.bool_)
        self._lists = _Lists()
        self._lists.make_room(len(self._class_numbers))
        # The classes whose constraints in `_lists` are current.
        self._encoded: set[int] = set()
        # By group, then by layout: the number of the counter.
        self._counters: GrowingTable[PodGroup, dict[int, int]] = GrowingTable(dict)
        # The layout of each counter.
        self._counter_layouts: list[int] = []
        # The layout, first slot and capacity of the counters that have memory.
        self._allocated: Ints = np.zeros((0, 3), dtype=np.int64)
        # `layouts.total_capacity` at the last `allocate`.
        self._total_capacity = 0
        # By class: the (counter, increment) pairs of one of its pods.
        self._increments: GrowingTable[int, list[Row]] = GrowingTable(list)
        # The classes for which `_counter` has added pairs, which `encode` has yet to copy to `_lists`.
        self._changed_increments: set[int] = set()

    def tables(self) -> InterPodTables:
        """Return the current tables."""
        layouts = self.layouts
        # The spread score weights a count by ln(size + 2), where size is a number of nodes or of domains. `_logs` has
        # this weight for every possible size.
        sizes = max(layouts.slots.shape[1], layouts.members.shape[1]) + 1
        if len(self._logs) < sizes:
            self._logs = np.array([math.log(size + 2) for size in range(sizes)])
        lists = self._lists
        return InterPodTables(layouts.slots, self._allocated, self._seen, self._logs, lists.start, lists.rows)

    # -- classes -----------------------------------------------------------------------------

    def class_number(self, selector_class: SelectorClass) -> int:
        """Return the number of a selector class, and add it if it is new."""
        if (number := self._class_numbers.get(selector_class)) is not None:
            return number
        number = self._class_numbers[selector_class] = len(self._class_numbers)
        known_terms_and_ports = self._groups.carried
        # Each pod of the class adds `increment` to the size of a group, and so to every counter of that group.
        for group, increment in self._groups.add_class(selector_class).items():
            counters = self._counters.get(group, {}).values()
            self._increments[number] += [(counter, increment) for counter in counters]
        self._lists.make_room(number + 1)
        self._lists.put(INCREMENTS, number, self._increments[number])
        # The class has brought a new term or host port, which can constrain the other classes.
        if self._groups.carried > known_terms_and_ports:
            self.forget_constraints()
        return number

    def forget_constraints(self) -> None:
        """Encode each class again when it is next needed, because the terms, ports or API objects have changed."""
        self._encoded.clear()

    def encode(self, selector_classes: Iterable[int], nodes: NodeColumns) -> bool:
        """Encode the constraints of these classes, and return whether there was work. Call `allocate` if so."""
        missing = set(selector_classes) - self._encoded
        counter = partial(self._counter, nodes)
        layout = partial(self.layouts.number, nodes=nodes)
        for number in sorted(missing):
            lists = ClassConstraints(self._groups, number, nodes.objects, counter, layout).encode(self._policy)
            for table, rows in enumerate(lists):
                self._lists.put(table, number, rows)
        self._encoded |= missing
        while self._changed_increments:
            number = self._changed_increments.pop()
            self._lists.put(INCREMENTS, number, self._increments[number])
        return bool(missing)

    # -- counters ----------------------------------------------------------------------------

    def _counter(self, nodes: NodeColumns, group: PodGroup, rule: LayoutRule) -> int:
        """Return the number of the counter for a group of pods in a layout, and add the counter if it is new."""
        layout = self.layouts.number(rule, nodes)
        if layout not in self._counters[group]:
            number = self._counters[group][layout] = len(self._counter_layouts)
            self._counter_layouts.append(layout)
            # From now on, the pods of every class in the group increment this counter.
            for selector_class, increment in self._groups.members(group).items():
                self._increments[selector_class].append((number, increment))
                self._changed_increments.add(selector_class)
        return self._counters[group][layout]

    def _capacities(self) -> Ints:
        by_layout = [self.layouts.capacity(layout) for layout in range(len(self.layouts.rules))]
        return np.array(by_layout, dtype=np.int64)[self._counter_layouts]

    def exceeds_limit(self) -> bool:
        """Return whether the counters need too much memory."""
        return int(self._capacities().sum()) > MAX_COUNTS

    def allocate(self) -> int | None:
        """Give memory to new counters and domains. Return the first new counter, which is empty, or None.

        The counters lie one after another in `counts`. Each has a slot for every domain that its layout has capacity
        for, preceded by slot 0 for the nodes without a domain.
        """
        known = len(self._allocated)
        if known == len(self._counter_layouts) and self._total_capacity == self.layouts.total_capacity:
            return None
        self._total_capacity = self.layouts.total_capacity
        capacities = self._capacities()
        stops = np.cumsum(capacities + 1)
        firsts = stops - capacities - 1
        size = int(stops.max(initial=0))
        # New counters can use the spare zeros at the end of `counts`. A new array is needed if these are too few, or if
        # an existing counter has another capacity, which moves the counters after it.
        if size > len(self.counts) or (capacities[:known] != self._allocated[:, DOMAINS]).any():
            counts = np.zeros(with_spare(size), dtype=np.int64)
            # Only the existing counters have counts to copy, so the zip ends before the new ones.
            for (_, old_first, capacity), first in zip(self._allocated.tolist(), firsts.tolist(), strict=False):
                counts[first : first + capacity + 1] = self.counts[old_first : old_first + capacity + 1]
            self.counts = counts
            self._seen = np.zeros(len(counts), dtype=np.bool_)
        self._allocated = np.column_stack([np.array(self._counter_layouts, dtype=np.int64), firsts, capacities])
        self.totals = with_room(self.totals, len(capacities))
        return known if known < len(capacities) else None

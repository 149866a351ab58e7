"""Mappings from nodes to topology domains, which follow the nodes that join, change and leave.

A layout gives each node a slot, which is the number of its domain, or 0 if it has none. A domain has a slot only while
it has a node, so the counts per host do not grow with the nodes that have left.
"""

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, Tolerations
from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, PodSpec
from k8slab.policies.plugins.node_affinity import matching_nodes
from k8slab.policies.plugins.taint_toleration import tainted

# The topology key under which each node is its own domain. It is not a valid label key.
EACH_NODE: Final = "(node)"


def with_spare(count: int) -> int:
    """Return a capacity for `count` items that leaves room to grow."""
    return count + count // 4 + 4


class LayoutRule(NamedTuple):
    """A topology key, and the nodes that have a domain. A node without the key is in the domain of the empty value.

    key         : the topology key
    required    : the label keys that a node must have
    node_rules  : a spec whose node selector and required node affinity a node must match
    tolerations : these must cover a node's taints; None to ignore taints
    """

    key: str
    required: tuple[str, ...] = ()
    node_rules: PodSpec = PLAIN
    tolerations: Tolerations | None = None

    def includes(self, nodes: NodeColumns) -> Mask:
        """Return the nodes, bool[N], that have a domain."""
        included = nodes.alive.copy()
        if self.node_rules is not PLAIN:
            included &= matching_nodes(self.node_rules, nodes)
        for key in self.required:
            if key in nodes.labels:
                included &= nodes.labels[key].codes >= 0
            else:
                included[:] = False  # No node has the label.
        if self.tolerations is not None:
            included &= ~tainted(nodes, self.tolerations)
        return included


class _Domains:
    """The slots of one topology key's domains, from 1 to `capacity`."""

    def __init__(self) -> None:
        self.capacity = 0
        # A domain is identified by its label value.
        self._slots: dict[Hashable, int] = {}  # By domain, its slot.
        self._values: dict[int, Hashable] = {}  # By node, its domain.
        self._sizes: Counter[Hashable] = Counter()  # By domain, its number of nodes.
        self._free: list[int] = []  # The slots of the domains that have lost their last node.

    def join(self, node: int, value: Hashable) -> int:
        """Put a node into a domain, and return the slot."""
        self._values[node] = value
        self._sizes[value] += 1
        if value not in self._slots:
            slot = self._free.pop() if self._free else len(self._slots) + 1
            self._slots[value] = slot
            if slot > self.capacity:
                self.capacity = with_spare(slot)
        return self._slots[value]

    def slot_of(self, node: int) -> int:
        """Return the slot of a node's domain, or 0 if it has none."""
        return self._slots[self._values[node]] if node in self._values else 0

    def leave(self, node: int) -> None:
        """Take a node out of its domain, if it has one."""
        if node in self._values:
            value = self._values.pop(node)
            self._sizes[value] -= 1
            if not self._sizes[value]:
                del self._sizes[value]
                self._free.append(self._slots.pop(value))


class Layouts:
    """The L layouts of W node rows.

    slots   : int32[L, W]  the slot of each node's domain, or 0
    members : int64[L, .]  the number of present nodes in each slot; the kernels keep it current
    """

    def __init__(self, width: int) -> None:
        self.rules: list[LayoutRule] = []
        self.slots = np.zeros((0, width), dtype=np.int32)
        self.members: Ints = np.zeros((0, 1), dtype=np.int64)
        self._numbers: dict[LayoutRule, int] = {}
        # By topology key. All layouts with one key share its slots.
        self._domains: dict[str, _Domains] = {}

    def capacity(self, layout: int) -> int:
        """Return the highest slot that a layout can use now."""
        return self._domains[self.rules[layout].key].capacity

    @property
    def total_capacity(self) -> int:
        """The sum of the capacities of all topology keys, which changes whenever a capacity does."""
        return sum(domains.capacity for domains in self._domains.values())

    def number(self, rule: LayoutRule, nodes: NodeColumns) -> int:
        """Return the number of a layout, and compute it if it is new. `nodes` are the present nodes of the state."""
        if rule not in self._numbers:
            self._numbers[rule] = len(self.rules)
            self.rules.append(rule)
            slots = np.zeros(self.slots.shape[1], dtype=np.int32)
            domains = self._domains.setdefault(rule.key, _Domains())
            rows = np.flatnonzero(nodes.alive).tolist()
            for row, value in zip(rows, _values(rule.key, nodes, indices=rows, rows=rows), strict=True):
                slots[row] = domains.slot_of(row) or domains.join(row, value)
            # Multiplying by the mask gives slot 0 to the nodes that the rule leaves out.
            slots[: len(nodes)] *= rule.includes(nodes)
            self._grow_members()
            self.slots = np.vstack([self.slots, slots])
            self.members = np.vstack([self.members, np.bincount(slots[rows], minlength=self.members.shape[1])])
        return self._numbers[rule]

    def included(self, nodes: NodeColumns) -> Mask:
        """Return which layouts give each of these nodes a domain, bool[L, n]."""
        return np.array([rule.includes(nodes) for rule in self.rules], dtype=np.bool_).reshape(-1, len(nodes))

    def set_node(self, row: int, nodes: NodeColumns, index: int, included: Mask, *, own_host: bool = False) -> None:
        """Give a node that is not counted now the labels of `nodes[index]`.

        included : bool[L]  see `included`
        own_host : whether the node has a hostname of its own instead of the hostname in `nodes`
        """
        self.clear_node(row)
        slots = {}
        for key, domains in self._domains.items():
            is_own_domain = own_host and key == HOSTNAME
            (value,) = _values(EACH_NODE if is_own_domain else key, nodes, indices=[index], rows=[row])
            slots[key] = domains.join(row, value)
        self.slots[:, row] = included * [slots[rule.key] for rule in self.rules]
        self._grow_members()

    def set_hosts(self, rows: range, labels: Sequence[Mapping[str, str]], included: Mask) -> None:
        """Give rows without domains these labels, and hostnames of their own. `included` is bool[L, n]."""
        slots = {}
        for key, domains in self._domains.items():
            values = rows if key in (EACH_NODE, HOSTNAME) else [host_labels.get(key, "") for host_labels in labels]
            slots[key] = list(map(domains.join, rows, values, strict=False))
        if self.rules:
            self.slots[:, rows.start : rows.stop] = included * [slots[rule.key] for rule in self.rules]
        self._grow_members()

    def clear_node(self, row: int) -> None:
        """Take a node that is not counted now out of all domains."""
        self.slots[:, row] = 0
        for domains in self._domains.values():
            domains.leave(row)

    def _grow_members(self) -> None:
        missing = 1 + max((domains.capacity for domains in self._domains.values()), default=0) - self.members.shape[1]
        if missing > 0:
            self.members = np.pad(self.members, ((0, 0), (0, missing)))


def _values(key: str, nodes: NodeColumns, indices: list[int], rows: list[int]) -> Sequence[Hashable]:
    """Return the domains of some of `nodes`, which have these rows in the tables."""
    if key == EACH_NODE:
        return rows
    column = nodes.labels.get(key)
    if column is None:
        return [""] * len(indices)
    return [column[index] or "" for index in indices]

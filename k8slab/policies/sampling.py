"""kube-scheduler's node sampling: a search stops at enough feasible nodes, and the next one resumes there."""

from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.errors import InputError
from k8slab.limits import MAX_INT32
from k8slab.validation import is_integer

# If a node has both labels of a pair, the first takes precedence.
_REGION: Final = ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region")
_ZONE: Final = ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone")


@dataclass(frozen=True)
class Sampling:
    """The number of feasible nodes at which a search stops: kube-scheduler's percentageOfNodesToScore.

    Nodes are visited round-robin across zones, as by a scheduler with one worker. With several workers, the order in
    kube-scheduler is not deterministic.

    Parameters
    ----------
    percentage : int, default 0
        A percentage of all nodes, from 1 to 100. 0 selects kube-scheduler's formula, max(5, 50 - nodes // 125).
    at_least : int, default 100
        The minimum number of feasible nodes to find. Smaller clusters are searched completely.

    Examples
    --------
    >>> [Sampling().nodes_to_find(nodes) for nodes in (99, 150, 1_000, 5_000, 10_000)]
    [99, 100, 420, 500, 500]
    """

    percentage: int = 0
    at_least: int = 100

    def __post_init__(self) -> None:
        for name, value, minimum, maximum in (
            ("percentage", self.percentage, 0, 100),
            ("at_least", self.at_least, 1, MAX_INT32),
        ):
            integral = is_integer(value)
            if not integral or not minimum <= value <= maximum:
                limits = "0 to 100" if maximum == 100 else "1 or more"
                raise InputError(f"sampled: {name} is {value!r}; expected an integer, {limits}")

    def arguments(self) -> dict[str, Any]:
        """Return the settings, for manifests."""
        return {"percentage": int(self.percentage), "at_least": int(self.at_least)}

    def nodes_to_find(self, nodes: int) -> int:
        """Return the number of feasible nodes that ends a search over `nodes` nodes."""
        if nodes < self.at_least:
            return nodes
        return max(nodes * (self.percentage or max(5, 50 - nodes // 125)) // 100, int(self.at_least))

    def search(self, order: Ints, feasible: Mask, start: int, eligible: Mask | None = None) -> tuple[Mask, int]:
        """Return the visited nodes, bool[N], and the start of the next search.

        order    : int64[M]  see `node_order`
        feasible : bool[N]
        start    : the position in `order` of the first node to visit
        eligible : bool[N]   the nodes that PreFilter left; None for all
        """
        candidates = order if eligible is None else order[eligible[order]]
        rotated = np.roll(candidates, -(start % max(len(candidates), 1)))
        # The search ends just before the first feasible node that it does not need. For example, to find 2 nodes among
        # [yes, yes, no, yes], it visits the first 3.
        found_so_far = np.cumsum(feasible[rotated])
        count = int(np.searchsorted(found_so_far, self.nodes_to_find(len(candidates)), side="right"))
        visited = np.zeros(len(feasible), dtype=np.bool_)
        visited[rotated[:count]] = True
        return visited, (start + count) % max(len(order), 1)


def node_order(nodes: NodeColumns) -> Ints:
    """Return the rows of the live nodes, int64[M], round-robin across zones in order of first appearance.

    A zone is identified by its region and zone labels. Nodes with neither label form one zone.
    """
    rows = np.flatnonzero(nodes.alive)
    regions, zones = (_label_numbers(nodes, keys)[rows] for keys in (_REGION, _ZONE))
    # Give each pair of region and zone one number.
    pair = regions * (zones.max(initial=0) + 1) + zones
    _, first_node_of_zone, zone_of_node = np.unique(pair, return_index=True, return_inverse=True)

    # The position of each node within its zone: the zones [a, b, a, a] give [0, 0, 1, 2].
    by_zone = np.argsort(zone_of_node, kind="stable")
    sorted_zones = zone_of_node[by_zone]
    start_of_own_zone = np.searchsorted(sorted_zones, sorted_zones)
    position = np.empty(len(rows), dtype=np.int64)
    position[by_zone] = np.arange(len(rows)) - start_of_own_zone

    # Sort by that position, and then by the zone's first appearance.
    order = np.lexsort((first_node_of_zone[zone_of_node], position))
    return np.asarray(rows[order], dtype=np.int64)


def _label_numbers(nodes: NodeColumns, keys: tuple[str, str]) -> Ints:
    """Return int64[N]: a number for each node's value of the first of these labels that it has, or else for ""."""
    numbers = {"": 0}
    result = np.zeros(len(nodes), dtype=np.int64)
    for key in reversed(keys):
        if (column := nodes.labels.get(key)) is not None:
            by_code = np.array([*(numbers.setdefault(value, len(numbers)) for value in column.values), 0])
            result = np.where(column.codes < 0, result, by_code[column.codes])
    return result

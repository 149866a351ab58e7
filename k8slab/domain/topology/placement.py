"""Choose the domains for the pods of a job, as Kueue does. Source: pkg/cache/scheduler/tas_flavor_snapshot.go.

A domain is a path of label values from the highest level down, and a leaf is a domain of the lowest level. The search
counts the pods that fit in each domain, chooses domains on one level, and then goes down to the leaves.

A request with a level takes the fewest domains (best fit). An unconstrained one takes the fullest domains first (least
free), which keeps the large gaps for the others.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.topology.request import TopologyRequest
from k8slab.units import counted

# More pods than any job has, and few enough to add up over all nodes.
UNLIMITED: Final = 2**31
# The number of slices that each chosen domain takes.
_Shares = dict[int, int]


class DomainTree:
    """The domains of the nodes that have a label for every level. Those of one level are numbered in order of path.

    nodes  : int64[n]  the rows of these nodes, in order of path
    bounds : by level, int64[D + 1]. The children of domain d are `bounds[d]` to `bounds[d + 1]` on the next level, or
             for a leaf, those positions of `nodes`
    """

    def __init__(self, levels: Sequence[str], labels: Mapping[str, Codes[str]], node_count: int) -> None:
        self.levels = tuple(levels)
        columns = [labels.get(level, Codes.none(node_count)).to_array().tolist() for level in levels]
        paths = sorted((path, row) for row, path in enumerate(zip(*columns, strict=True)) if None not in path)
        self.nodes: Ints = np.array([row for _, row in paths], dtype=np.int64)
        self.bounds: list[Ints] = []
        children = [path for path, _ in paths]
        for depth in range(len(levels), 0, -1):
            first_child: dict[tuple[str, ...], int] = {}
            for position, path in enumerate(children):
                first_child.setdefault(path[:depth], position)
            self.bounds.insert(0, np.array([*first_child.values(), len(children)], dtype=np.int64))
            children = list(first_child)

    def reduce(self, level: int, of_children: Ints, operation: np.ufunc = np.add) -> Ints:
        """Combine the values of the children of each domain of a level."""
        return np.asarray(operation.reduceat(of_children, self.bounds[level][:-1]))

    def by_leaf(self, of_nodes: Ints) -> Ints:
        """Sum the values of all nodes, [N, ...], over each leaf."""
        return self.reduce(-1, of_nodes[self.nodes])

    def children(self, level: int, domains: Sequence[int]) -> Ints:
        """Return the children of some domains of a level."""
        bounds = self.bounds[level]
        return np.concatenate([np.arange(bounds[domain], bounds[domain + 1]) for domain in domains])

    def domains_of_nodes(self, level: int) -> Ints:
        """Return the domain on a level of each of `nodes`."""
        domains: Ints = np.arange(len(self.bounds[level]) - 1)
        for bounds in self.bounds[level:]:
            domains = domains.repeat(np.diff(bounds))
        return domains

    def first_nodes(self, leaves: Ints) -> Ints:
        """Return the row of the first node of each leaf."""
        return self.nodes[self.bounds[-1][leaves]]


class Leaves(NamedTuple):
    """The leaf of each pod in ascending order, int64[count], and that of the leader if there is one."""

    pods: Ints
    leader: int


def fitting_pods(free: Ints, request: Ints) -> Ints:
    """Return int64[n]: how many pods with a request, int64[R], fit in each row of `free`, int64[n, R]."""
    requested = request > 0
    counts = (free[:, requested] // request[requested]).min(axis=1, initial=UNLIMITED)
    return np.asarray(np.maximum(counts, 0))


def place(
    tree: DomainTree, request: TopologyRequest, count: int, pods: Ints, beside_leader: Ints | None = None
) -> Leaves | str:
    """Return the leaves for `count` equal pods, or else what the topology has room for, as in "room for 2 of 4 pods".

    request       : must be valid for the count, and suit the levels
    pods          : int64[L]  the number of the pods that fit in each leaf
    beside_leader : int64[L]  for a job with one further pod of another size, the number that fit beside that pod, or
                    -1 if it does not fit. Such a job has no slices
    """
    return _Search(tree, request, pods, beside_leader).run(count)


class _Search:
    """One placement. The lists are indexed by level, and their arrays by domain.

    _sizes  : the pods in a slice. That is 1 without slices, and below the level of the smallest
    _slices : the number of slices that fit
    _beside : the number that fit beside the leader, or -1. Without a leader, this is `_slices`
    """

    def __init__(self, tree: DomainTree, request: TopologyRequest, pods: Ints, beside_leader: Ints | None) -> None:
        self._tree = tree
        self._request = request
        self._is_best_fit = bool(request.level)
        self._has_leader = beside_leader is not None
        self._lowest = len(tree.levels) - 1
        layers = [(tree.levels.index(layer.level), layer.size) for layer in request.slices]
        self._slice_level = layers[0][0] if layers else self._lowest
        self._sizes = [next((size for at, size in layers if level <= at), 1) for level in range(len(tree.levels))]
        self._pods = [pods]
        self._slices = [pods // self._sizes[-1]]
        self._beside = [self._slices[0] if beside_leader is None else beside_leader]
        for level in reversed(range(self._lowest)):
            self._count_level(level)

    def _count_level(self, level: int) -> None:
        """Put the counts of a level before those of its children."""
        tree = self._tree
        if level < self._slice_level:
            pods = tree.reduce(level, self._pods[0])
            slices = tree.reduce(level, self._slices[0])
        else:
            pods = tree.reduce(level, self._slices[0]) * self._sizes[level + 1]
            slices = pods // self._sizes[level]
        beside = slices
        if self._has_leader:  # It goes to the child in which it displaces the fewest pods.
            displaced = np.where(self._beside[0] < 0, UNLIMITED, self._slices[0] - self._beside[0])
            fewest = tree.reduce(level, displaced, np.minimum)
            beside = np.where(fewest < UNLIMITED, slices - fewest, -1)
        self._pods.insert(0, pods)
        self._slices.insert(0, slices)
        self._beside.insert(0, beside)

    def run(self, count: int) -> Leaves | str:
        need = count // self._sizes[0]
        level = self._first_level()
        while self._request.preferred and level > 0 and self._beside[level].max(initial=-1) < need:
            level -= 1
        shares = self._choose(level, need)
        if not shares:
            return self._room(level, need)
        # Down to the slice level, Kueue keeps only the choice of domains, and forgets what each was to take.
        while level < self._slice_level:
            children = self._tree.children(level, list(shares))
            level += 1
            shares = self._fill_with_leader(level, self._ordered(level, children), need)
        while level < self._lowest:
            shares = self._split(level, shares)
            level += 1
        leaves = np.repeat(list(shares), list(shares.values())).repeat(self._sizes[-1])
        return Leaves(np.sort(leaves), leader=next(iter(shares)))

    def _first_level(self) -> int:
        if self._request.level:
            return self._tree.levels.index(self._request.level)
        return 0 if self._request.slices else self._lowest

    def _choose(self, level: int, need: int) -> _Shares:
        """Return the smallest domain that holds the job, or else several if it may spread. Empty if it does not fit."""
        beside = self._beside[level]
        pods = beside if self._has_leader else self._pods[level]
        holding = np.flatnonzero(beside >= need)
        if len(holding):
            return {holding[np.lexsort((pods[holding], beside[holding]))].item(0): need}
        if self._request.required:
            return {}
        by_room = np.lexsort((pods, -beside if self._is_best_fit else beside))
        return self._fill_with_leader(level, by_room, need)

    def _ordered(self, level: int, domains: Ints) -> Ints:
        """Sort domains by their slices, then by ascending pods, and then by path."""
        keys = [domains, self._pods[level][domains]]
        # Kueue counts no slices below the slice level, so there even best fit begins with the fullest domain.
        if level <= self._slice_level:
            slices = self._slices[level][domains]
            keys.append(-slices if self._is_best_fit else slices)
        return domains[np.lexsort(keys)]

    def _fill_with_leader(self, level: int, ordered: Ints, need: int) -> _Shares:
        """Like `_fill`. A leader takes the first domain that leaves room for the rest. That comes first."""
        if not self._has_leader:
            return self._fill(level, ordered, need)
        slices = self._slices[level][ordered]
        beside = self._beside[level][ordered]
        possible = np.flatnonzero((beside >= 0) & (slices.sum() - slices + beside >= need))
        if not len(possible):
            return {}
        first = possible.item(0)
        if beside[first] >= need:
            return {ordered.item(self._last_domain(beside, first, need)): need}
        others = self._ordered(level, np.delete(ordered, first))
        return {ordered.item(first): beside.item(first), **self._fill(level, others, need - beside.item(first))}

    def _fill(self, level: int, ordered: Ints, need: int) -> _Shares:
        """Take each domain whole, until one can hold all that remains. Empty if they are too small together."""
        ordered = ordered[self._slices[level][ordered] > 0]
        slices = self._slices[level][ordered]
        whole = int(slices.cumsum().searchsorted(need))
        if whole == len(ordered):
            return {}
        shares = dict(zip(ordered[:whole].tolist(), slices[:whole].tolist(), strict=True))
        rest = need - sum(shares.values())
        shares[ordered.item(self._last_domain(slices, whole, rest))] = rest
        return shares

    def _last_domain(self, slices: Ints, first: int, rest: int) -> int:
        """Return the position that takes the rest: `first`, or in best fit the smallest from there on that holds it."""
        if not self._is_best_fit:
            return first
        holding = first + np.flatnonzero(slices[first:] >= rest)
        return holding.item(slices[holding].argmin())

    def _split(self, level: int, shares: _Shares) -> _Shares:
        """Let each domain fill its own children with its own share."""
        parts = self._sizes[level] // self._sizes[level + 1]
        below: _Shares = {}
        for domain, share in shares.items():
            children = self._ordered(level + 1, self._tree.children(level, [domain]))
            below |= self._fill(level + 1, children, share * parts)
        return below

    def _room(self, level: int, need: int) -> str:
        slices = self._slices[level]
        required = self._request.required
        room = min(need, slices.max(initial=0) if required else slices.sum())
        text = f"room for {room:,} of {counted(need, 'slice' if self._request.slices else 'pod')}"
        if required:
            text += f" in one {required}"
        return f"{text}, but not for the leader too" if room == need else text

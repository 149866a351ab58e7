"""Combinatorial lower bounds on the number of bins. A bound for some of the items also holds for all of them."""

from typing import Final

import numpy as np
lazy from scipy.sparse import csr_matrix
lazy from scipy.sparse.csgraph import connected_components, maximum_bipartite_matching

from k8slab.domain.arrays import Ints, Mask
from k8slab.kernels.bin_packing.bounds import select_without_triples
from k8slab.kernels.bin_packing.words import to_words
from k8slab.policies.bin_packing.instance import Instance

# The bounds that compare pairs consider this many of the largest classes or items.
_MAX_COMPARED: Final = 1000


def quick_bounds(instance: Instance) -> dict[str, int]:
    """Return the bounds that take milliseconds, by name."""
    return {
        "volume": volume_bound(instance),
        "incompatible": incompatible_bound(instance),
        "matching": matching_bound(instance),
    }


def volume_bound(instance: Instance) -> int:
    """The total size divided by the capacity, in the dimension where that is largest."""
    may_overflow = len(instance) * int(instance.capacity.max()) >= 2**63
    totals = instance.counts @ (instance.sizes.astype(object) if may_overflow else instance.sizes)
    return max(1, *(-(-int(total) // int(room)) for total, room in zip(totals, instance.capacity, strict=True)))


def incompatible_bound(instance: Instance) -> int:
    """The size of a set of items of which no two fit together, chosen greedily by fewest compatible items."""
    largest = _largest_classes(instance)
    compatible = _compatible(instance, largest)
    copies = np.where(compatible.diagonal(), 1, instance.counts[largest])
    np.fill_diagonal(compatible, True)
    excluded = (compatible @ copies).astype(np.int64)  # the items that choosing a class rules out
    remaining, total = np.ones(len(largest), dtype=np.bool_), 0
    while remaining.any():
        chosen = int(np.argmin(np.where(remaining, excluded / copies, np.inf)))
        total += int(copies[chosen])
        removed = np.flatnonzero(remaining & compatible[chosen])
        remaining[removed] = False
        excluded -= copies[removed] @ compatible[removed]
    return max(total, int((instance.counts @ (instance.sizes > instance.capacity // 2)).max()))


def matching_bound(instance: Instance) -> int:
    """If no three of some items fit together, they need one bin each, less one for each pair of a maximum matching."""
    largest = _largest_classes(instance)
    items = np.repeat(largest, np.minimum(instance.counts[largest], _MAX_COMPARED))[:_MAX_COMPARED]
    sizes = instance.sizes[items]
    chosen = np.zeros(len(items), dtype=np.bool_)
    select_without_triples(*to_words(np.vstack([sizes, sizes.min(axis=0)]), instance.capacity), chosen)
    compatible = _compatible(instance, items[chosen])
    np.fill_diagonal(compatible, False)
    graph = csr_matrix(compatible)
    # A matching of k pairs gives one of 2k pairs between two copies of the items, in each connected component.
    matched = maximum_bipartite_matching(graph) >= 0
    components = connected_components(graph, directed=False)[1]
    pairs = int((np.bincount(components[matched]) // 2).sum())
    over_a_third = int((instance.counts @ (instance.sizes > instance.capacity // 3)).max())
    return max(len(compatible) - pairs, -(-over_a_third // 2))


def _largest_classes(instance: Instance) -> Ints:
    return np.argsort(-(instance.shares**2).sum(axis=1), kind="stable")[:_MAX_COMPARED]


def _compatible(instance: Instance, classes: Ints) -> Mask:
    """Return bool[N, N]: which pairs fit into one bin."""
    sizes, empty, guards = instance.words
    compatible = np.ones((len(classes), len(classes)), dtype=np.bool_)
    for column, room, guard in zip(sizes[classes].T, empty, guards, strict=True):
        compatible &= ((room - column[:, None] - column) & guard) == guard
    return compatible

"""Quick lower bounds on the number of bins that some items need. They show how far a packing can be from the optimum.

An `Instance` groups its items into classes of equal size. `sizes` is int64[classes, dimensions], `counts` has the
number of items in each class, and `capacity` is the size of a bin in each dimension. A bound for some of the items also
holds for all of them, so the slower bounds look only at the largest items.
"""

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
    """Return the total size divided by the capacity, rounded up, in the dimension where that is largest."""
    may_overflow = len(instance) * int(instance.capacity.max()) >= 2**63
    sizes = instance.sizes.astype(object) if may_overflow else instance.sizes  # Python's integers do not overflow.
    totals = instance.counts @ sizes
    bounds = [_divide_up(int(total), int(capacity)) for total, capacity in zip(totals, instance.capacity, strict=True)]
    return max(1, *bounds)


def incompatible_bound(instance: Instance) -> int:
    """Return the size of a set of items of which no two fit into one bin, so that each needs its own.

    One such set is built greedily, a class at a time. Another consists of the items that exceed half a bin in one
    dimension. The larger set counts.
    """
    classes = _largest_classes(instance)
    compatible = _compatible(instance, classes)
    # The items that a class can contribute: one if two of its items fit together, and otherwise all.
    contribution = np.where(compatible.diagonal(), 1, instance.counts[classes])
    # Choosing a class rules out the classes that are compatible with it, and the class itself.
    np.fill_diagonal(compatible, True)
    items_ruled_out = (compatible @ contribution).astype(np.int64)
    is_available = np.ones(len(classes), dtype=np.bool_)
    set_size = 0
    while is_available.any():
        # Take the class that rules out the fewest items for each one that it contributes.
        chosen = int(np.argmin(np.where(is_available, items_ruled_out / contribution, np.inf)))
        set_size += int(contribution[chosen])
        dropped = np.flatnonzero(is_available & compatible[chosen])
        is_available[dropped] = False
        items_ruled_out -= contribution[dropped] @ compatible[dropped]
    return max(set_size, _count_larger_than(instance, instance.capacity // 2))


def matching_bound(instance: Instance) -> int:
    """Return the bins that a set of items needs if no three of them fit into one bin.

    A bin then holds one item or a pair, so the set needs a bin for each item, less one for each pair that can be
    formed. One such set is built greedily from the largest items. Another consists of the items that exceed a third of
    a bin in one dimension. The larger bound counts.
    """
    classes = _largest_classes(instance)
    # The class of each of the largest items.
    items = np.repeat(classes, np.minimum(instance.counts[classes], _MAX_COMPARED))[:_MAX_COMPARED]
    selected_items = items[_without_triples(instance.sizes[items], instance.capacity)]
    greedy_bound = len(selected_items) - _most_pairs(_compatible(instance, selected_items))
    over_a_third = _count_larger_than(instance, instance.capacity // 3)
    return max(greedy_bound, _divide_up(over_a_third, 2))


def _without_triples(sizes: Ints, capacity: Ints) -> Mask:
    """Select items, in order, such that no three of the selected ones fit into one bin. Return which are selected."""
    # The kernel takes the smallest size in each dimension as a last row. If not even that fits beside a pair of
    # items, then no third item does, and the kernel need not remember the pair.
    smallest_size = sizes.min(axis=0)
    # Sizes are packed into 64-bit words, with a guard bit for each dimension that shows an overflow.
    packed_sizes, empty_bin, guard_bits = to_words(np.vstack([sizes, smallest_size]), capacity)
    is_selected = np.zeros(len(sizes), dtype=np.bool_)
    select_without_triples(packed_sizes, empty_bin, guard_bits, is_selected)  # It fills `is_selected`.
    return is_selected


def _most_pairs(compatible: Mask) -> int:
    """Return an upper bound on the number of disjoint pairs of compatible items. Clears the diagonal of the argument.

    The exact number is the size of a maximum matching, which SciPy finds only in bipartite graphs. So this matches the
    items with a second copy of themselves. Any k real pairs give 2k pairs between the copies, so half of that matching
    is at least the exact number. Too many pairs only make the bound on the bins lower, so it stays valid.
    """
    np.fill_diagonal(compatible, False)  # An item cannot pair with itself.
    graph = csr_matrix(compatible)
    is_matched = maximum_bipartite_matching(graph) >= 0
    # No pair spans two connected components, so each component's half can be rounded down separately.
    _, component_of_item = connected_components(graph, directed=False)
    return int((np.bincount(component_of_item[is_matched]) // 2).sum())


def _count_larger_than(instance: Instance, threshold: Ints) -> int:
    """Return the number of items that exceed a threshold, in the dimension where most do."""
    return int((instance.counts @ (instance.sizes > threshold)).max())


def _largest_classes(instance: Instance) -> Ints:
    """Return the largest classes in descending order, by the sum of their squared shares of a bin's dimensions."""
    squared_length = (instance.shares**2).sum(axis=1)
    return np.argsort(-squared_length, kind="stable")[:_MAX_COMPARED]


def _compatible(instance: Instance, classes: Ints) -> Mask:
    """Return bool[n, n]: for each two of these n classes, whether an item of each fits into one bin.

    To compare several dimensions at once, the sizes are packed into 64-bit words; see `kernels.bin_packing.words`. Each
    dimension has a bit field with a guard bit above it, which is set in an empty bin.
    """
    packed_sizes, empty_bin, guard_bits = instance.words
    compatible = np.ones((len(classes), len(classes)), dtype=np.bool_)
    for sizes, empty_word, guards in zip(packed_sizes[classes].T, empty_bin, guard_bits, strict=True):
        # Subtracting both sizes from an empty bin clears the guard bit of each dimension that overflows.
        free_after_both = empty_word - sizes[:, None] - sizes
        compatible &= (free_after_both & guards) == guards
    return compatible


def _divide_up(dividend: int, divisor: int) -> int:
    return -(-dividend // divisor)

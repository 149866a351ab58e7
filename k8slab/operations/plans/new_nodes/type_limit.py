"""Limit the instance types of each node group, since each type is a further group to create."""

from collections.abc import Sequence

import numpy as np
from scipy import sparse
from scipy.optimize import Bounds, LinearConstraint

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.operations.plans.bounds import MAX_WHOLE_NODES, solve
from k8slab.operations.plans.new_nodes.node_kinds import Offer


class GroupTypes:
    """The pairs of a node group and an instance type among K kinds. Without a group, `Offer.role` stands for it.

    pair_of  : int64[K]  the pair of each kind
    group_of : the group of each pair
    """

    def __init__(self, kinds: Sequence[Offer]) -> None:
        groups = np.unique([kind.group or kind.role for kind in kinds], return_inverse=True)[1]
        types = np.unique([kind.instance_type.name for kind in kinds], return_inverse=True)[1]
        _, first, self.pair_of = np.unique(groups * len(kinds) + types, return_index=True, return_inverse=True)
        self.group_of: Ints = groups[first]

    def like(self, kinds: Ints) -> Mask:
        """Return bool[K]: the kinds with the group and the type of one of these, in any zone."""
        return np.isin(self.pair_of, self.pair_of[kinds])

    def most_types(self, kinds: Ints) -> int:
        """Return the most types that a group has among some kinds."""
        return int(np.bincount(self.group_of[np.unique(self.pair_of[kinds])]).max(initial=0))

    def cheapest(self, price: Floats, supply: Floats, most: Floats, allowed: Mask, max_types: int) -> Mask:
        """Return bool[K]: the kinds of the pairs with which the demands cost the least.

        A group exceeds `max_types` only if its pods need that, as with two architectures.

        supply  : float64[K, Q]  each kind's share of each demand
        most    : float64[K]     the most nodes of each kind
        allowed : bool[M, K]     sets of kinds, of each of which some pod needs one
        """
        kinds = np.flatnonzero(most)
        pairs, pair_of = np.unique(self.pair_of[kinds], return_inverse=True)
        # `in_pair` is [kind, pair] and `in_group` is [group, pair], with 1 for a member. `sets` is `allowed` by pair.
        in_pair = sparse.csr_array(np.eye(len(pairs))[pair_of])
        groups = np.arange(self.group_of.max() + 1)
        in_group = sparse.csr_array((groups[:, None] == self.group_of[pairs]) * 1.0)
        sets = np.unique((allowed[:, kinds] @ in_pair) > 0, axis=0)
        # The variables are the nodes of each kind, whether each pair is used, and the excess types of each group.
        # Each row of blocks is one kind of constraint, with its upper limit in `highest`:
        # 1. The nodes meet each demand.
        # 2. A kind has nodes only if its pair is used.
        # 3. Each set has a used pair.
        # 4. The used pairs of a group, less its excess, are at most `max_types`.
        blocks = [
            [sparse.csr_array(-supply[kinds].T), None, None],
            [sparse.identity(len(kinds)), -(sparse.diags(most[kinds]) @ in_pair), None],
            [None, sparse.csr_array(sets * -1.0), None],
            [None, in_group, -sparse.identity(len(groups))],
        ]
        highest = np.repeat([-1 + 1e-9, 0, -1, max_types], [supply.shape[1], len(kinds), len(sets), len(groups)])
        sizes = [len(kinds), len(pairs), len(groups)]
        # One excess type costs more than all nodes together, so it is the last resort.
        cost = np.concatenate([price[kinds], np.zeros(len(pairs)), np.full(len(groups), price @ most + 1)])
        # Whole nodes matter for the kinds of which a plan has few.
        is_whole = np.ones(sum(sizes))
        is_whole[: len(kinds)] = most[kinds] <= MAX_WHOLE_NODES
        bounds = Bounds(0, np.concatenate([most[kinds], np.repeat([1, np.inf], sizes[1:])]))
        result = solve(cost, [LinearConstraint(sparse.bmat(blocks).tocsr(), ub=highest)], bounds, is_whole)
        if result.x is None:
            return most > 0
        is_used = result.x[len(kinds) : len(kinds) + len(pairs)] > 1 / 2
        return np.isin(self.pair_of, pairs[is_used])

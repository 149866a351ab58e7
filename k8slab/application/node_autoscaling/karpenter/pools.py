"""Node pools and their launch options, in the form that the Karpenter controller uses.

A launch option is an instance type in one zone, with one capacity type, in one pool. In the array shapes, G counts
launch options, K pools and R resources.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.index import INSTANCE_TYPE
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.node_autoscaling.karpenter.budgets import NodeBudget
from k8slab.domain.node_autoscaling.karpenter.consolidation import SPOT
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import BALANCED_K

WHEN_EMPTY: Final = "WhenEmpty"
UNDERUTILIZED: Final = "WhenEmptyOrUnderutilized"
BALANCED: Final = "Balanced"
CONSOLIDATION_POLICIES: Final = (WHEN_EMPTY, UNDERUTILIZED, BALANCED)
DEFAULT_START: Final = datetime(2024, 1, 1, tzinfo=UTC)  # a Monday
CAPACITY_TYPE: Final = "karpenter.sh/capacity-type"
# Marks the groups of existing nodes that no longer meet their pool. No node is launched in them.
DRIFTED_LABEL: Final = "k8slab.io/drifted"
# The key of a pool's limits that counts nodes instead of a resource.
NODE_LIMIT: Final = "nodes"
# An unreachable limit, small enough that adding real amounts to it does not overflow int64.
UNLIMITED: Final = 2**61


@dataclass(frozen=True, eq=False)
class PoolConfig:
    """The settings of a node pool. A duration of NEVER disables its feature.

    limits     : int64[R]  UNLIMITED for a resource without a limit. A limit on nodes replaces the limit on pods
    k          : parameter of the Balanced policy
    replicas   : the number of nodes of a static pool, or None for a pool that follows the pods
    min_values : by label, how many of its values the options of a NodeClaim must keep
    """

    name: str
    limits: Ints
    budgets: tuple[NodeBudget, ...]
    consolidation: str = UNDERUTILIZED
    consolidate_after_ns: int = 0
    expire_after_ns: int = NEVER
    grace_ns: int = NEVER
    k: float = BALANCED_K
    replicas: int | None = None
    min_values: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, eq=False)
class Offerings:
    """The launch options. Option g corresponds to the provider's node group g.

    pool       : int64[G]     node pool; pools are numbered in order of precedence
    kind       : int64[G]     instance type, as an index into `kinds`
    spot       : bool[G]
    available  : int64[G, R]  free capacity of an empty node
    capacity   : int64[G, R]  amount that counts against the pool's limits
    price      : float64[G]   per hour
    drifted    : bool[G]      the groups of drifted nodes, which only give these nodes a pool and a price
    machine    : int64[G]     the code of the instance type label, which the spot and the on-demand type share
    label      : int64[V, G]  the codes of the V labels that have `minValues`, or -1
    min_values : int64[K, V]  how many values of each label a claim of each pool must keep
    """

    pool: Ints
    kind: Ints
    spot: npt.NDArray[np.bool_]
    available: Ints
    capacity: Ints
    price: npt.NDArray[np.float64]
    kinds: tuple[str, ...]
    drifted: npt.NDArray[np.bool_]
    machine: Ints
    label: Ints
    min_values: Ints

    @classmethod
    def from_provider(
        cls,
        provider: NodeProviderPort,
        pool_of: Sequence[int],
        capacity: Ints | None = None,
        pools: Sequence[PoolConfig] = (),
    ) -> Offerings:
        """Build the options from a provider's groups, given each group's pool index and optionally its capacity."""
        groups: tuple[ManagedGroup, ...] = provider.groups
        kinds = tuple(dict.fromkeys(group.kind for group in groups))
        keys = list(dict.fromkeys(key for pool in pools for key in pool.min_values))
        labels = [Codes.of(group.template.labels.get(key) for group in groups).codes for key in keys]
        min_values = [[pool.min_values.get(key, 0) for key in keys] for pool in pools]
        machines = Codes.of(group.template.labels.get(INSTANCE_TYPE, group.kind) for group in groups)
        return cls(
            pool=np.array(pool_of, dtype=np.int64),
            kind=np.array([kinds.index(group.kind) for group in groups], dtype=np.int64),
            spot=np.array([group.template.labels.get(CAPACITY_TYPE) == SPOT for group in groups], dtype=np.bool_),
            available=np.ascontiguousarray(np.stack([group.template.available for group in groups])),
            capacity=np.stack([group.template.allocatable for group in groups]) if capacity is None else capacity,
            price=np.array([group.price_per_hour for group in groups], dtype=np.float64),
            kinds=kinds,
            drifted=np.array([DRIFTED_LABEL in group.template.labels for group in groups], dtype=np.bool_),
            machine=machines.codes.astype(np.int64),
            label=np.array(labels, dtype=np.int64).reshape(len(keys), len(groups)),
            min_values=np.array(min_values, dtype=np.int64).reshape(len(pools), len(keys)),
        )

    def are_enough(self, options: Mask) -> bool:
        """Return whether these options of one pool suffice for a claim: there is one, and they meet `minValues`."""
        if not options.any():
            return False
        # The first option tells the pool. Each label must keep enough distinct values among the options.
        pool = self.pool[options.argmax()]
        return all(
            len(np.unique(codes[options & (codes >= 0)])) >= self.min_values[pool, number]
            for number, codes in enumerate(self.label)
        )

    def format_types(self, options: npt.NDArray[np.bool_]) -> str:
        """Format the instance types of these options, as in "general-4, general-8 and 3 more"."""
        names = list(dict.fromkeys(self.kinds[kind] for kind in self.kind[self.ranked(options)].tolist()))
        shown = ", ".join(names[:3])
        return f"{shown} and {len(names) - 3} more" if len(names) > 3 else shown

    def ranked(self, options: npt.NDArray[np.bool_]) -> Ints:
        """Return the indices of these options, cheapest first."""
        (rows,) = options.nonzero()
        return rows[self.price[rows].argsort(kind="stable")]

"""Node pools and their launch options, in the form that the Karpenter controller uses."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.node_autoscaling.karpenter.budgets import NodeBudget
from k8slab.domain.node_autoscaling.karpenter.consolidation import SPOT
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import BALANCED_K

WHEN_EMPTY: Final = "WhenEmpty"
UNDERUTILIZED: Final = "WhenEmptyOrUnderutilized"
BALANCED: Final = "Balanced"
CONSOLIDATION_POLICIES: Final = (WHEN_EMPTY, UNDERUTILIZED, BALANCED)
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

    limits   : int64[R]  UNLIMITED for a resource without a limit. A limit on nodes takes the place of that on pods
    k        : parameter of the Balanced policy
    replicas : the number of nodes of a static pool, or None for a pool that follows the pods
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


@dataclass(frozen=True, eq=False)
class Offerings:
    """The launch options. Option g corresponds to the provider's node group g.

    pool      : int64[G]     node pool; pools are numbered in order of precedence
    kind      : int64[G]     instance type, as an index into `kinds`
    spot      : bool[G]
    available : int64[G, R]  free capacity of an empty node
    capacity  : int64[G, R]  amount that counts against the pool's limits
    price     : float64[G]   per hour
    drifted   : bool[G]      the groups of drifted nodes, which only give these nodes a pool and a price
    """

    pool: Ints
    kind: Ints
    spot: npt.NDArray[np.bool_]
    available: Ints
    capacity: Ints
    price: npt.NDArray[np.float64]
    kinds: tuple[str, ...]
    drifted: npt.NDArray[np.bool_]

    @classmethod
    def from_provider(
        cls, provider: NodeProviderPort, pool_of: Sequence[int], capacity: Ints | None = None
    ) -> Offerings:
        """Build the options from a provider's groups, given the pool index of each and optionally its capacity."""
        groups: tuple[ManagedGroup, ...] = provider.groups
        kinds = tuple(dict.fromkeys(group.kind for group in groups))
        return cls(
            np.array(pool_of, dtype=np.int64),
            np.array([kinds.index(group.kind) for group in groups], dtype=np.int64),
            np.array([group.template.labels.get(CAPACITY_TYPE) == SPOT for group in groups], dtype=np.bool_),
            np.ascontiguousarray(np.stack([group.template.available for group in groups])),
            np.stack([group.template.allocatable for group in groups]) if capacity is None else capacity,
            np.array([group.price_per_hour for group in groups], dtype=np.float64),
            kinds,
            np.array([DRIFTED_LABEL in group.template.labels for group in groups], dtype=np.bool_),
        )

    def format_types(self, options: npt.NDArray[np.bool_]) -> str:
        """Format the instance types of these options, as in "general-4, general-8 and 3 more"."""
        names = list(dict.fromkeys(self.kinds[kind] for kind in self.kind[self.ranked(options)].tolist()))
        shown = ", ".join(names[:3])
        return f"{shown} and {len(names) - 3} more" if len(names) > 3 else shown

    def ranked(self, options: npt.NDArray[np.bool_]) -> Ints:
        """Return the indices of these options, cheapest first."""
        rows = np.flatnonzero(options)
        return rows[np.argsort(self.price[rows], kind="stable")]

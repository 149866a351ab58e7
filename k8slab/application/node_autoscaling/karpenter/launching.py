"""Launch the cheapest available option of a NodeClaim, and fall back to the next if the cloud rejects it."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.nodes import SortedNodeIndex
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.node_provider import LaunchedPort, NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.instants import SECOND_NS

# How long a rejected option stays unavailable, and how long a launched node may take to join.
UNAVAILABLE_NS: Final = 180 * SECOND_NS
REGISTRATION_NS: Final = 900 * SECOND_NS


class Launcher:
    """Launches nodes one at a time, and tracks the options that the provider rejected.

    static : bool[G]  the options of static pools, which are never launched for pods
    random : draws the zone of a node, among those in which its type has the same price
    """

    def __init__(
        self,
        node_index: SortedNodeIndex,
        provider: NodeProviderPort,
        offerings: Offerings,
        static: Mask,
        random: np.random.Generator,
        registration_ns: int = REGISTRATION_NS,
    ) -> None:
        self._node_index = node_index
        self._provider = provider
        self._offerings = offerings
        self.static = static
        self._random = random
        self._zones = Codes.of(group.template.labels.get(ZONE, "") for group in provider.groups)
        self._registration_ns = registration_ns
        # By option. The groups of drifted nodes are never available.
        self._unavailable_until_ns = np.where(offerings.drifted, NEVER, 0).astype(np.int64)
        limits = [NEVER] * len(offerings.kinds)
        for kind, group in zip(offerings.kind.tolist(), provider.groups, strict=True):
            limits[kind] = NEVER if group.limit is None else group.limit
        # The most nodes of each instance type, with NEVER for no limit, and the most nodes of each option.
        self._limit = np.array(limits, dtype=np.int64)
        self._max_size = np.array([group.max_size for group in provider.groups], dtype=np.int64)
        self._min_limit = int(min(self._limit.min(), self._max_size.min()))

    def usable(self, now_ns: int) -> Mask:
        """Return the options, bool[G], that can be launched for pods."""
        return self._available(now_ns) & ~self.static

    def _available(self, now_ns: int) -> Mask:
        """Return the options, bool[G], that were not recently rejected and are below their type and group limits."""
        # While the whole cluster is smaller than every limit, the nodes need not be counted.
        if self._node_index.max_group_size() < self._min_limit:
            return self._unavailable_until_ns <= now_ns
        sizes = self._node_index.sizes()
        by_kind = np.bincount(self._offerings.kind, weights=sizes, minlength=len(self._limit))
        full = (sizes >= self._max_size) | (by_kind >= self._limit)[self._offerings.kind]
        return np.asarray((self._unavailable_until_ns <= now_ns) & ~full)

    def next_change_ns(self, now_ns: int) -> int:
        """Return when the next rejected option becomes available again, or NEVER."""
        later = self._unavailable_until_ns[self._unavailable_until_ns > now_ns]
        return int(later.min()) if len(later) else NEVER

    def launch(self, options: Mask, now_ns: int) -> tuple[int, LaunchedPort | None, list[int]]:
        """Return the launched option, its node and the rejected options. The first two are -1 and None on failure."""
        rejected: list[int] = []
        for option in self._launch_order(options & self._available(now_ns)).tolist():
            launched = self._provider.launch(option, 1, now_ns)
            if launched:
                return option, launched[0], rejected
            self.avoid([option], now_ns)
            rejected.append(option)
        return -1, None, rejected

    def _launch_order(self, options: Mask) -> Ints:
        """Return these options by price, then by type, and then with the zones in a random order."""
        (rows,) = options.nonzero()
        zone_rank = self._random.permutation(len(self._zones.values))[self._zones.codes[rows]]
        return rows[np.lexsort((zone_rank, self._offerings.kind[rows], self._offerings.price[rows]))]

    def avoid(self, options: Sequence[int], now_ns: int) -> None:
        """Treat options as unavailable for a while."""
        for option in options:
            self._unavailable_until_ns[option] = max(self._unavailable_until_ns[option], now_ns + UNAVAILABLE_NS)

    def abandon_timed_out(self, now_ns: int) -> list[int]:
        """Abandon the nodes that did not join in time, and return the option of each."""
        failures = self._provider.take_failures(now_ns - self._registration_ns, now_ns)
        return [failure.group for failure in failures if failure.timed_out for _ in range(failure.count)]

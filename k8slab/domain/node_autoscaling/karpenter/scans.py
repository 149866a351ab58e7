"""When Karpenter repeats a search for consolidation. Follows ConsolidationState in its cluster state."""

from collections.abc import Hashable
from typing import Final

from k8slab.domain.instants import SECOND_NS

REPEAT_NS: Final = 300 * SECOND_NS


class FruitlessSearches:
    """The consolidation methods that found nothing. They search again when the cluster changes, or every five minutes.

    The end of a nomination or of `consolidateAfter` is no such change.
    """

    def __init__(self) -> None:
        self.methods: set[str] = set()
        self.repeat_ns = 0
        self._cluster: Hashable = None

    def update(self, cluster: Hashable, now_ns: int) -> None:
        """Start a scan. `cluster` is a value that changes whenever a node or a pod does."""
        if cluster != self._cluster or now_ns >= self.repeat_ns:
            self.methods.clear()
            self.repeat_ns = now_ns + REPEAT_NS
            self._cluster = cluster

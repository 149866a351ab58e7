"""The score of the policy `least-used`, which is the orchestrator's default."""

from dataclasses import dataclass
from typing import Any

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.policies.plugins.base import Decision


@dataclass(frozen=True)
class LeastUsed:
    """Prefers the node with the lowest mean of CPU and memory utilization, before the pod is added."""

    name: str = "LeastUsed"
    highest: float = 0.0

    def raw(self, decision: Decision) -> Floats:
        """Return the negated mean utilization, float64[N], so that the least used node scores highest."""
        rows = [decision.schema.index(CPU), decision.schema.index(MEMORY)]
        allocatable = decision.nodes.allocatable[rows].astype(np.float64)
        requested = decision.nodes.requested[rows].astype(np.float64)
        # A node with no capacity for a resource counts as full.
        fraction = np.divide(requested, allocatable, out=np.ones_like(requested), where=allocatable > 0)
        return np.asarray(-fraction.sum(axis=0) / 2)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Return the raw score, because rounding to a scale could create ties."""
        return raw

    def arguments(self) -> dict[str, Any]:
        """Return no settings."""
        return {}

"""What the commands of a plan do to workloads, although all pods run again."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Disruptions:
    """Workloads by what happens to them. A pod without a controller counts as a workload.

    outages    : they have no ready pod at some time
    unguarded  : a drain evicts all their ready pods, and no budget makes it wait for a replacement to become ready
    jobs       : the Jobs of which a pod starts again
    local_data : a pod loses its emptyDir or hostPath data
    """

    outages: frozenset[str] = frozenset()
    unguarded: frozenset[str] = frozenset()
    jobs: frozenset[str] = frozenset()
    local_data: frozenset[str] = frozenset()

    def __or__(self, other: Disruptions) -> Disruptions:
        return Disruptions(
            outages=self.outages | other.outages,
            unguarded=self.unguarded | other.unguarded,
            jobs=self.jobs | other.jobs,
            local_data=self.local_data | other.local_data,
        )

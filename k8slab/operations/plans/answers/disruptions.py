"""What the commands of a plan do to workloads, although all pods run again."""

from dataclasses import dataclass, fields


@dataclass(frozen=True)
class Disruptions:
    """Workloads by what happens to them. A pod without a controller counts as a workload.

    outages    : they have no ready pod at some time
    unguarded  : a drain evicts all their ready pods, and no budget makes it wait for a replacement to become ready
    jobs       : the Jobs of which a pod starts again
    local_data : a pod loses its emptyDir or hostPath data
    one_node   : their pods run on several nodes now, and on one afterward
    unsized    : a pod requests no CPU or no memory, and it moves or its node gets further pods
    """

    outages: frozenset[str] = frozenset()
    unguarded: frozenset[str] = frozenset()
    jobs: frozenset[str] = frozenset()
    local_data: frozenset[str] = frozenset()
    one_node: frozenset[str] = frozenset()
    unsized: frozenset[str] = frozenset()

    def __or__(self, other: Disruptions) -> Disruptions:
        names = [item.name for item in fields(self)]
        return Disruptions(**{name: getattr(self, name) | getattr(other, name) for name in names})

"""Estimate how many nodes of one template pending pods need, by first-fit decreasing bin packing.

Follows estimator/binpacking_estimator.go and decreasing_pod_orderer.go, with two differences that make the result
deterministic: groups of equal size keep their order, and the search goes round the new nodes in the order of their
addition (upstream uses the order of a hash map).

`estimate` is the reference implementation for conformance tests. Simulations run the compiled version, `pack_new` in
`kernels/node_autoscaling/repacking.py`. They are compared by `test_pack_new_matches_estimator`.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import EstimationLimiter
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import HOSTNAME, EstimatorSnapshot, NodeShape, PodShape


@dataclass(frozen=True)
class PodGroup:
    """Equivalent pods of one workload."""

    pod: PodShape
    count: int


@dataclass(frozen=True)
class Estimate:
    """The result of an estimate.

    nodes     : number of nodes that received at least one pod
    scheduled : (group, pods placed) in packing order, without groups that placed no pod
    """

    nodes: int
    scheduled: tuple[tuple[int, int], ...]

    @property
    def pods(self) -> int:
        """The number of pods placed."""
        return sum(count for _, count in self.scheduled)


def decreasing_order(pods: Sequence[PodShape], node: NodeShape) -> list[int]:
    """Return pod indices by decreasing size, defined as cpu / allocatable + memory / allocatable."""

    def share(pod: PodShape) -> float:
        cpu = pod.cpu_milli / node.cpu_milli if node.cpu_milli else 0.0
        return cpu + (pod.memory_bytes / node.memory_bytes if node.memory_bytes else 0.0)

    return sorted(range(len(pods)), key=lambda number: -share(pods[number]))


def estimate(
    groups: Sequence[PodGroup],
    template: NodeShape,
    existing: Mapping[str, NodeShape],
    limiter: EstimationLimiter,
    now_ns: int = 0,
) -> Estimate:
    """Pack the pod groups onto new nodes of the template.

    existing : the cluster's nodes; they receive a pod only if a hostname spread constraint sends it there
    limiter  : restarted, and then consulted before each new node
    """
    limiter.start(now_ns)
    packing = _Packing(template, existing, limiter, now_ns)
    scheduled = []
    for number in decreasing_order([group.pod for group in groups], template):
        placed = packing.pack(groups[number], number)
        if placed:
            scheduled.append((number, placed))
    return Estimate(len(packing.used), tuple(scheduled))


@dataclass
class _Packing:
    """The state of an estimate in progress.

    added : the new nodes, in order
    used  : the nodes that received a pod; as upstream, this includes existing nodes
    full  : whether the limiter denied a node; later pods are tried only on the nodes already added
    start : the index in `added` after the last match, where the next search begins
    """

    template: NodeShape
    existing: Mapping[str, NodeShape]
    limiter: EstimationLimiter
    now_ns: int
    added: list[str] = field(default_factory=list)
    used: set[str] = field(default_factory=set)
    full: bool = False
    start: int = 0

    def __post_init__(self) -> None:
        self.snapshot = EstimatorSnapshot()
        for name, shape in self.existing.items():
            self.snapshot.add(name, shape)

    def pack(self, group: PodGroup, workload: int) -> int:
        """Place as many pods of a group as possible, and return their number."""
        placed = 0
        while placed < group.count and self._try_added_nodes(group.pod, workload):
            placed += 1
        while placed < group.count and not self.full and self._try_new_node(group.pod, workload):
            placed += 1
        return placed

    def _try_added_nodes(self, pod: PodShape, workload: int) -> bool:
        for step in range(len(self.added)):
            index = (self.start + step) % len(self.added)
            if self._try_nodes(pod, workload, [self.added[index]]):
                self.start = index + 1
                return True
        return False

    def _try_new_node(self, pod: PodShape, workload: int) -> bool:
        """Try the last added node, then any node that hostname spreading allows, then a new node."""
        if self.added:
            failed_filter = self.snapshot.failed_filter(pod, workload, self.added[-1])
            if not failed_filter:
                return self._place(pod, workload, self.added[-1])
            if failed_filter == "PodTopologySpread" and pod.spreads_over(HOSTNAME):
                others = [name for name in self.snapshot.nodes if name != self.added[-1]]
                if self._try_nodes(pod, workload, others):
                    return True
            if self.added[-1] not in self.used:
                return False  # Another empty node would reject the pod too.
        if not self.limiter.permits(self.now_ns):
            self.full = True
            return False
        self._add_node()
        # If the new node rejects the pod, it stays empty and is available to the next group.
        return self._try_nodes(pod, workload, self.added[-1:])

    def _try_nodes(self, pod: PodShape, workload: int, nodes: Iterable[str]) -> bool:
        for name in nodes:
            if not self.snapshot.failed_filter(pod, workload, name):
                return self._place(pod, workload, name)
        return False

    def _place(self, pod: PodShape, workload: int, node: str) -> bool:
        self.snapshot.place(pod, workload, node)
        self.used.add(node)
        return True

    def _add_node(self) -> None:
        name = f"template-{len(self.added)}"
        while name in self.existing:
            name += "-new"
        self.snapshot.add(name, self.template)
        self.added.append(name)

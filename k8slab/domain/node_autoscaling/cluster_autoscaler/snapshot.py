"""Scalar cluster snapshot for the reference estimator.

Filters run in the order of kube-scheduler's default profile: host ports, then CPU, memory and pod count, then topology
spread. There is no scoring: a pod goes to the first node that fits.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from k8slab.errors import InputError

HOSTNAME: Final = "kubernetes.io/hostname"


@dataclass(frozen=True)
class TopologySpread:
    """One entry of topologySpreadConstraints; its selector matches the pod's own workload."""

    topology_key: str
    max_skew: int
    min_domains: int = 1
    when_unsatisfiable: str = "DoNotSchedule"

    def __post_init__(self) -> None:
        if self.max_skew < 1 or self.min_domains < 1:
            raise InputError(f"{self}: expected max_skew and min_domains of 1 or more")


@dataclass(frozen=True)
class PodShape:
    """The properties of a pod that an estimate depends on."""

    cpu_milli: int = 0
    memory_bytes: int = 0
    host_ports: tuple[int, ...] = ()
    spread: tuple[TopologySpread, ...] = ()

    def spreads_over(self, topology_key: str) -> bool:
        """Return whether any spread constraint uses this key. As upstream, soft constraints count too."""
        return any(constraint.topology_key == topology_key for constraint in self.spread)

    @property
    def required_spread(self) -> tuple[TopologySpread, ...]:
        return tuple(constraint for constraint in self.spread if constraint.when_unsatisfiable == "DoNotSchedule")


@dataclass(frozen=True)
class NodeShape:
    """The allocatable resources and labels of a node or node template."""

    cpu_milli: int
    memory_bytes: int
    max_pods: int = 110
    labels: Mapping[str, str] = field(default_factory=dict)


@dataclass
class _NodeUsage:
    """The resources and host ports that the pods on a node use."""

    pods: int = 0
    cpu_milli: int = 0
    memory_bytes: int = 0
    ports: set[int] = field(default_factory=set)


class EstimatorSnapshot:
    """Nodes in insertion order, and the pods placed on them.

    A workload is identified by its index. Its pods are equivalent, and their spread constraints select each other.
    """

    def __init__(self) -> None:
        self._shapes: dict[str, NodeShape] = {}
        self._usage: dict[str, _NodeUsage] = {}
        self._counts: dict[tuple[int, str], Counter[str]] = {}  # (workload, topology key) -> domain -> pods
        self._domains: dict[str, Counter[str]] = {}  # topology key -> domain -> nodes

    @property
    def nodes(self) -> list[str]:
        """The node names."""
        return list(self._shapes)

    def add(self, name: str, shape: NodeShape) -> None:
        """Add an empty node whose hostname is `name`. Raises InputError if the name is taken."""
        if name in self._shapes:
            raise InputError(f"the snapshot already has a node named {name!r}")
        self._shapes[name] = NodeShape(
            shape.cpu_milli, shape.memory_bytes, shape.max_pods, {**shape.labels, HOSTNAME: name}
        )
        self._usage[name] = _NodeUsage()
        for key, value in self._shapes[name].labels.items():
            self._domains.setdefault(key, Counter())[value] += 1

    def failed_filter(self, pod: PodShape, workload: int, node: str) -> str:
        """Return the first filter that rejects the pod: NodePorts, NodeResourcesFit, PodTopologySpread or ""."""
        shape, usage = self._shapes[node], self._usage[node]
        if not usage.ports.isdisjoint(pod.host_ports):
            return "NodePorts"
        if (
            usage.pods + 1 > shape.max_pods
            or (pod.cpu_milli and usage.cpu_milli + pod.cpu_milli > shape.cpu_milli)
            or (pod.memory_bytes and usage.memory_bytes + pod.memory_bytes > shape.memory_bytes)
        ):
            return "NodeResourcesFit"
        spread = all(self._satisfies_spread(constraint, workload, node) for constraint in pod.required_spread)
        return "" if spread else "PodTopologySpread"

    def place(self, pod: PodShape, workload: int, node: str) -> None:
        """Place the pod on the node without running the filters."""
        usage = self._usage[node]
        usage.pods += 1
        usage.cpu_milli += pod.cpu_milli
        usage.memory_bytes += pod.memory_bytes
        usage.ports |= set(pod.host_ports)
        for key, value in self._shapes[node].labels.items():
            self._counts.setdefault((workload, key), Counter())[value] += 1

    def _satisfies_spread(self, constraint: TopologySpread, workload: int, node: str) -> bool:
        """Check domain count + 1 - minimum count <= max_skew. The minimum is 0 below min_domains."""
        domain = self._shapes[node].labels.get(constraint.topology_key)
        if domain is None:
            return False
        counts, domains = (
            self._counts.get((workload, constraint.topology_key), Counter()),
            self._domains[constraint.topology_key],
        )
        min_count = min(counts[value] for value in domains) if len(domains) >= constraint.min_domains else 0
        return counts[domain] + 1 - min_count <= constraint.max_skew

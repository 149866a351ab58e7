"""The labels of nodes: their platform, the labels that an autoscaler can launch, and whether pods select them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.kubernetes.missing_labels import unmet_requirements
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec, Requirement
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.domain.notices import warn_of_input
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS
from k8slab.simulation.workloads.specs import Part, PodStream
lazy from k8slab.datasets.cluster import Cluster

OS: Final = "kubernetes.io/os"
ARCH: Final = "kubernetes.io/arch"
REGION: Final = "topology.kubernetes.io/region"
LINUX: Final = PLATFORM_LABELS[OS]
# Each of these labels marks a node that is not a machine: a Fargate node, or a virtual kubelet as on AKS.
VIRTUAL_LABELS: Final = {"eks.amazonaws.com/compute-type": "fargate", "type": "virtual-kubelet"}
# The taints of a node's condition, its startup or its removal, which a new node does not keep.
TRANSIENT_TAINTS: Final = (
    "node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "cloud.google.com/impending-node-termination",
    "ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler", "NodeWithImpairedVolumes",
    "ignore-taint.cluster-autoscaler.kubernetes.io/", "startup-taint.cluster-autoscaler.kubernetes.io/",
    "status-taint.cluster-autoscaler.kubernetes.io/", "karpenter.sh/disrupt", "karpenter.sh/unregistered",
)  # fmt: skip


class Platform(NamedTuple):
    """The operating system and architecture of a node, and whether it is virtual. A pod must suit all three."""

    os: str
    architecture: str
    is_virtual: bool


def node_labels(nodes: Cluster | NodeColumns, row: int) -> dict[str, str]:
    """Return the labels of one node."""
    return {key: value for key, column in nodes.labels.items() if (value := column[row]) is not None}


def platforms_of(nodes: Cluster | NodeColumns) -> list[Platform]:
    """Return the platform of each node. Without labels, it is linux/amd64."""

    def values(key: str) -> list[str]:
        found = nodes.labels[key].to_array().tolist() if key in nodes.labels else [None] * len(nodes)
        return [value or PLATFORM_LABELS[key] for value in found]

    fields = list(zip(values(OS), values(ARCH), virtual_nodes(nodes).tolist(), strict=True))
    distinct = {item: Platform(*item) for item in set(fields)}
    return [distinct[item] for item in fields]


def with_platform(nodes: Cluster | NodeColumns, key: str, value: str) -> Mask:
    """Return bool[N]: the nodes with this operating system or architecture."""
    is_default = value == PLATFORM_LABELS[key]
    if key not in nodes.labels:
        return np.full(len(nodes), is_default)
    column = nodes.labels[key]
    return np.where(column.codes < 0, is_default, column.equals(value))


def virtual_nodes(nodes: Cluster | NodeColumns) -> Mask:
    """Return bool[N]: the virtual nodes."""
    found = np.zeros(len(nodes), dtype=np.bool_)
    for key in VIRTUAL_LABELS.keys() & nodes.labels.keys():
        found |= nodes.labels[key].equals(VIRTUAL_LABELS[key])
    return found


def required_rules(spec: PodSpec) -> Iterator[Requirement]:
    """Yield each rule of a pod's node selector and of its required node affinity."""
    yield from (Requirement(key, "In", (value,)) for key, value in spec.node_selector)
    for term in spec.node_required or ():
        yield from term.expressions


def selects_node(spec: PodSpec, labels: Mapping[str, str]) -> bool:
    """Return whether a pod's selector and required affinity accept a node with these labels, whatever its name."""
    if any(labels.get(key) != value for key, value in spec.node_selector):
        return False
    return spec.node_required is None or any(
        all(node_value_matches(rule, labels.get(rule.key)) for rule in term.expressions) for term in spec.node_required
    )


def launch_labels(autoscalers: Iterable[object]) -> dict[str, set[str]]:
    """Return the values of each label over all node groups of the autoscalers."""
    labels: dict[str, set[str]] = {}
    for autoscaler in autoscalers:
        for group in getattr(autoscaler, "groups", ()):
            for key, value in group.node_labels().items():
                labels.setdefault(key, set()).add(value)
    return labels


def pod_specs(part: Part) -> Sequence[PodSpec]:
    """Return the distinct specs of a workload's pods."""
    if isinstance(part, Workload):
        return part.specs.values
    return part.pods.specs.values if isinstance(part, PodStream) else (part.pod_spec(),)


def warn_of_missing_labels(parts: Iterable[Part], cluster: Cluster, launched: Mapping[str, Set[str]]) -> None:
    """Warn about each workload that requires a label that no existing or launchable node has."""
    labels = {key: set(values) for key, values in launched.items()}
    for key, column in cluster.labels.items():
        labels.setdefault(key, set()).update(column.values)
    for part in parts:
        if isinstance(part, PodStream):
            name = f"PodStream {part.name!r}"
        else:
            name = "The workload" if isinstance(part, Workload) else str(part)
        missing = sorted({label for spec in pod_specs(part) for label in _missing_labels(spec, labels)})
        if missing:
            warn_of_input(
                f"{name} has pods that will stay pending: no node or node group has the label {', '.join(missing)}. "
                "Add it to the labels of a node group, node pool or instance type."
            )


def _missing_labels(spec: PodSpec, labels: Mapping[str, Set[str]]) -> list[str]:
    """Return the labels that a pod needs and no node can have. `labels` has the possible values of each key."""
    missing = [f"{key}={value}" for key, value in spec.node_selector if _no_node_has(labels, key, (value,))]
    for constraint in spec.spread:
        if constraint.hard and _no_node_has(labels, constraint.topology_key, ()):
            missing.append(constraint.topology_key)
    for rule in unmet_requirements(spec.node_required, lambda rule: _no_node_has(labels, rule.key, _accepted(rule))):
        missing.append(f"{rule.key}={'|'.join(rule.values)}" if _accepted(rule) else rule.key)
    return missing


def _accepted(rule: Requirement) -> tuple[str, ...]:
    return rule.values if rule.operator == "In" else ()


def _no_node_has(labels: Mapping[str, Set[str]], key: str, accepted: tuple[str, ...]) -> bool:
    """Return whether no node can have a label with one of the accepted values. () accepts any value."""
    if key == HOSTNAME:  # Host names are not known before the launch.
        return False
    if key not in labels:
        return True
    return bool(accepted) and labels[key].isdisjoint(accepted)

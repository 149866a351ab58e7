"""The filter with which a plan keeps each pod on its operating system and architecture, and off virtual nodes.

On new nodes, a pod also keeps its capacity type.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.spot import SPOT_LABELS
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.what_if.checks.platforms import Origins
from k8slab.operations.what_if.outcomes import Pod
from k8slab.policies import Policy
from k8slab.policies.plugins import Decision, Rejection
from k8slab.simulation.node_autoscaling.node_labels import (
    ARCH,
    LINUX,
    OS,
    node_labels,
    selects_node,
    virtual_nodes,
    with_platform,
)


class Needs(NamedTuple):
    """What a pod needs of its node. "" and None stand for any value."""

    os: str = ""
    architecture: str = ""
    is_machine: bool = False
    is_spot: bool | None = None


@dataclass(frozen=True, eq=False)
class SamePlatform:
    """Rejects the nodes that do not meet the `needs` of a pod, which are by its name."""

    name: ClassVar[str] = "SamePlatform"
    needs: Mapping[str, Needs]

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Return the nodes of other platforms."""
        needs = self.needs[decision.pods.names[decision.pod]]
        nodes = decision.nodes
        found = []
        if needs.os:
            reason = "node(s) had another operating system (see --allow other-os)"
            found.append(Rejection(reason, ~with_platform(nodes, OS, needs.os), final=True))
        if needs.architecture:
            reason = "node(s) had another architecture (see --allow other-architecture)"
            found.append(Rejection(reason, ~with_platform(nodes, ARCH, needs.architecture), final=True))
        if needs.is_machine:
            found.append(Rejection("node(s) were virtual (see --allow virtual-node)", virtual_nodes(nodes), final=True))
        if needs.is_spot is not None:
            found.append(Rejection("node(s) had another capacity type", spot_nodes(nodes) != needs.is_spot, final=True))
        return found


def spot_nodes(nodes: NodeColumns) -> Mask:
    """Return bool[N]: the spot nodes."""
    found = np.zeros(len(nodes), dtype=np.bool_)
    for key in SPOT_LABELS.keys() & nodes.labels.keys():
        column = nodes.labels[key]
        # The last entry is for the nodes without the label.
        found |= np.array([*(value.lower() == SPOT_LABELS[key] for value in column.values), False])[column.codes]
    return found


def with_same_platform(
    policy: Policy, origins: Origins, pods: Iterable[Pod], columns: PodColumns, allow: Collection[Allow]
) -> Policy:
    """Return the policy with the filter for these pods, if the nodes differ in their platforms."""
    if len(set(origins.platforms)) < 2:
        return policy
    needs = {}
    for index, pod in enumerate(pods):
        own = _needs(origins, pod, columns.spec(index))
        needs[pod.name] = Needs(
            os="" if Allow.OTHER_OS in allow else own.os,
            architecture="" if Allow.OTHER_ARCHITECTURE in allow else own.architecture,
            is_machine=own.is_machine and Allow.VIRTUAL_NODE not in allow,
        )
    return with_needs(policy, needs)


def with_needs(policy: Policy, needs: Mapping[str, Needs]) -> Policy:
    """Return the policy with one more filter, for the needs of each pod."""
    added = SamePlatform(needs)
    return policy.map_profiles(lambda profile: replace(profile, filters=(*profile.filters, added)))


def platform_classes(policy: Policy, pods: PodColumns) -> Ints:
    """Return numbers, int64[P], that are equal for the pods which the filter treats alike."""
    filters = [item for item in policy.filters if isinstance(item, SamePlatform)]
    if not filters:
        return np.zeros(len(pods), dtype=np.int64)
    return Codes.of(tuple(item.needs[name] for item in filters) for name in pods.names).codes.astype(np.int64)


def _needs(origins: Origins, pod: Pod, spec: PodSpec) -> Needs:
    """Return the platform of a pod's node. For a new pod, it is that of its workload, or else Linux."""
    for row in origins.of(pod.name, pod.workload):
        if pod.name in origins.of_pods or selects_node(spec, node_labels(origins.cluster, row)):
            platform = origins.platforms[row]
            return Needs(platform.os, platform.architecture, not platform.is_virtual)
    return Needs(LINUX, is_machine=True) if origins.selects_linux(spec) else Needs()

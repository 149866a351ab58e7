"""Find the node groups among which cluster-autoscaler balances a scale-up."""

from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.node_autoscaling.cluster_autoscaler.balancing import GroupNode, are_similar, share_labels
from k8slab.domain.ports import ClusterStatePort

# Every kubelet sets this label, so nodes without it lack all deprecated labels.
_DEPRECATED_LABEL: Final = "beta.kubernetes.io/os"


@dataclass(frozen=True)
class BalancingRules:
    """What makes two groups similar.

    ignored_labels : labels that may differ, in addition to the zone and the host name
    only_labels    : if there are any, groups are similar if they agree in these labels, whatever their resources
    """

    ignored_labels: tuple[str, ...] = ()
    only_labels: tuple[str, ...] = ()


class SimilarGroups:
    """Compares the templates of node groups. With `rules` of None, no two groups are similar."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        snapshot: ClusterSnapshot,
        rules: BalancingRules | None,
    ) -> None:
        self._names = state.schema.names
        self._provider = provider
        self._snapshot = snapshot
        self._rules = rules
        self._nodes_lack_deprecated_labels = state.node_count > 0 and state.node_label(_DEPRECATED_LABEL) is None
        self._compared = provider.groups
        self._similar: dict[int, list[int]] = {}

    def of(self, number: int) -> list[int]:
        """Return the other groups that are similar to a group now."""
        groups, rules = self._provider.groups, self._rules
        if rules is None or groups[number].all_or_nothing:
            return []
        if groups is not self._compared:
            self._compared = groups
            self._similar.clear()
        if number not in self._similar:
            others = (k for k, other in enumerate(groups) if k != number and not other.all_or_nothing)
            self._similar[number] = [k for k in others if self._match(groups[number], groups[k], rules)]
        if rules.only_labels or not self._nodes_lack_deprecated_labels:
            return self._similar[number]
        # Upstream describes a group by a ready node, or else by the provider's template, to which it adds the
        # deprecated labels. If real nodes lack those, the two kinds never match.
        counts = self._snapshot.counts()
        has_ready_node = np.greater(counts.by_group, counts.unready_by_group)
        return [k for k in self._similar[number] if has_ready_node[k] == has_ready_node[number]]

    def _match(self, first: ManagedGroup, second: ManagedGroup, rules: BalancingRules) -> bool:
        if rules.only_labels:
            return share_labels(self._node_of(first), self._node_of(second), rules.only_labels)
        return are_similar(self._node_of(first), self._node_of(second), rules.ignored_labels)

    def _node_of(self, group: ManagedGroup) -> GroupNode:
        template = group.template
        return GroupNode(
            template.labels,
            self._by_name(template.capacity),
            self._by_name(template.allocatable),
            self._by_name(template.available),
        )

    def _by_name(self, amounts: Ints) -> dict[str, int]:
        return dict(zip(self._names, amounts.tolist(), strict=True))

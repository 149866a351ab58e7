"""Predicates on the taints of generated nodes."""

from k8slab.domain.cluster.columns import NodeColumns


def has_prefer_no_schedule(nodes: NodeColumns) -> bool:
    return any(taint.effect == "PreferNoSchedule" for taints in nodes.taints.values for taint in taints)

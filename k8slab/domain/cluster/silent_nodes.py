"""The label that tells a node without heartbeats from a cordoned one, although both have the state CORDONED.

Its value is the state to which the node returns. Every node repository stores labels, so it survives a restart.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.state_codes import CORDONED
from k8slab.domain.models import Node, NodeState
from k8slab.domain.ports import ClusterStatePort

RETURNS_AS: Final = "k8slab.io/state-after-failure"


def is_silent(nodes: NodeColumns) -> Mask:
    """Return which nodes, bool[N], have the label."""
    column = nodes.labels.get(RETURNS_AS)
    return np.zeros(len(nodes), dtype=np.bool_) if column is None else column.codes >= 0


def has_failed(nodes: NodeColumns) -> Mask:
    """Return which nodes, bool[N], are closed for more than a cordon."""
    return np.asarray(nodes.alive & ~nodes.schedulable & ((nodes.state != CORDONED) | is_silent(nodes)))


def returns_as(state: ClusterStatePort, row: int) -> NodeState | None:
    """Return the label of a node, or None."""
    column = state.node_label(RETURNS_AS)
    return None if column is None or column[row] is None else NodeState(column[row])


def set_returns_as(state: ClusterStatePort, row: int, value: NodeState | None) -> None:
    """Set the label of a node. None removes it."""
    if returns_as(state, row) is not value:
        labels = {key: text for key, text in state.node_labels(row).items() if key != RETURNS_AS}
        state.update_node(row, labels=labels if value is None else {**labels, RETURNS_AS: value.value})


def keep_failure_label(node: Node, earlier: Mapping[str, str]) -> Node:
    """Return a closed node with the label that it had among its `earlier` labels, if a caller has replaced them.

    Removing that label alone is deliberate: the node is then an ordinary cordoned node.
    """
    if RETURNS_AS not in earlier or RETURNS_AS in node.labels or node.state is NodeState.READY:
        return node
    labels = {**node.labels, RETURNS_AS: earlier[RETURNS_AS]}
    return node if labels == earlier else replace(node, labels=labels)

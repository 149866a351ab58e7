"""Drain simulation for scale-down with a policy's plugins, for pods whose constraints involve more than one node.

The rules match `simulate_drains` in kernels.node_autoscaling.cluster_snapshot.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from k8slab.application.node_autoscaling.cluster_snapshot import PendingPlacement
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns
from k8slab.domain.node_autoscaling.node_template import with_templates
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import drain_by_policy


class PluginDrains:
    """Drains nodes one after another. Moves accumulate, so two nodes never count on the same capacity.

    excluded : the nodes that accept no pods
    pending  : pods on upcoming nodes count for spread and anti-affinity, but no pod moves to such a node
    """

    def __init__(
        self,
        state: ClusterStatePort,
        nodes: NodeColumns,
        policy: Policy,
        excluded: list[int],
        pending: PendingPlacement,
    ) -> None:
        self._state = state
        full = [replace(template, overhead=template.allocatable) for template in pending.upcoming]
        self._nodes = with_templates(nodes, full) if full else nodes
        self._policy = policy
        self._removed: Mask = np.zeros(len(self._nodes), dtype=np.bool_)
        self._removed[excluded] = True
        placed = pending.all()
        self._targets = dict(zip(placed.pods.tolist(), placed.nodes.tolist(), strict=True))

    def pods_to_move(self, node: int, own: Ints) -> list[int]:
        """Return a node's own pods, followed by those that earlier drains have moved to it."""
        return list(dict.fromkeys([*own.tolist(), *(pod for pod, target in self._targets.items() if target == node)]))

    def drain(self, node: int, pods: list[int]) -> bool:
        """Move the pods and remove the node. If a pod does not fit, change nothing and return False."""
        self._removed[node] = True
        staying = {pod: target for pod, target in self._targets.items() if target != node}
        targets = self._place(pods, staying) if pods else []
        if targets is None:
            self._removed[node] = False
            return False
        self._targets = staying | dict(zip(pods, targets, strict=True))
        return True

    def _place(self, pods: list[int], placed: dict[int, int]) -> list[int] | None:
        columns = self._state.pod_columns(np.array([*placed, *pods], dtype=np.int64))
        targets, failure = drain_by_policy(self._policy, self._nodes, self._removed.copy(), columns, [*placed.values()])
        return targets if failure is None else None

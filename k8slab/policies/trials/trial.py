"""The interface of a trial placement."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import ClassVar, Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.node_autoscaling.node_template import NodeTemplate

# The outcomes of a drain other than a pod that does not fit.
DRAINED: Final = -1
OVER_BUDGET: Final = -2


class Drains(NamedTuple):
    """K nodes to drain, the n pods that must move off them, and the B disruption budgets of these pods.

    nodes     : int64[K]
    offsets   : int64[K + 1]  where the pods of each node start
    pods      : int64[n]
    protected : bool[B, n]    the pods that each budget covers
    exempt    : bool[n]       the pods that use up their budgets, but move even if those are exhausted
    allowed   : int64[B]      the allowed disruptions
    ghosts    : by node, the argument `ghost` of `Trial.drain`
    """

    nodes: Ints
    offsets: Ints
    pods: Ints
    protected: Mask
    exempt: Mask
    allowed: Ints
    ghosts: Mapping[int, NodeTemplate] = {}


class Trial(ABC):
    """Changes to a cluster that do not reach its state. Pods and nodes are rows of the state.

    A pod takes the feasible node with the best score, or the first one if the policy has no scores. Nominated pods are
    ignored. A pod that is placed while it is still bound counts twice.
    """

    is_compiled: ClassVar[bool]

    @abstractmethod
    def checkpoint(self) -> int:
        """Return a mark for `undo`."""

    @abstractmethod
    def undo(self, mark: int) -> None:
        """Revert the changes since a checkpoint."""

    @property
    @abstractmethod
    def node_count(self) -> int:
        """The number of node rows: those of the state, then the added ones."""

    @abstractmethod
    def add_node(self, template: NodeTemplate) -> int:
        """Add an empty node, and return its row. It has a hostname of its own, unless the template sets one."""

    @abstractmethod
    def remove_node(self, node: int) -> None:
        """Remove a node with all pods on it."""

    @abstractmethod
    def remove_pods(self, pods: Ints) -> None:
        """Remove pods that are bound in the state, and that this trial has not removed yet."""

    @abstractmethod
    def assume(self, pods: Ints, nodes: Ints) -> None:
        """Add pods to these nodes without a check."""

    @abstractmethod
    def feasible(self, pod: int) -> Mask:
        """Return the nodes, bool[node_count], that pass all filters for a pod."""

    @abstractmethod
    def is_skewed(self, pod: int, node: int) -> bool:
        """Return whether the first filter that rejects a node for a pod is topology spread, because of the skew."""

    def place(self, pods: Ints, among: Ints | None = None) -> Ints:
        """Place pods in order. Return their nodes, int64[n], or -1 where none fits.

        among : the nodes that may be chosen, in the order in which they are tried; by default all
        """
        return self._place(pods, among, stops=False)

    def place_all(self, pods: Ints, among: Ints | None = None) -> Ints:
        """Like `place`, but the pods after one that does not fit get -1 too. The earlier ones stay placed."""
        return self._place(pods, among, stops=True)

    @abstractmethod
    def _place(self, pods: Ints, among: Ints | None, *, stops: bool) -> Ints: ...

    def drain(self, node: int, pods: Ints, ghost: NodeTemplate | None) -> Ints:
        """Remove a node, and `place_all` its pods. Meanwhile, a `ghost` stands in for it as a topology domain."""
        self.remove_node(node)
        if ghost is None:
            return self.place_all(pods)
        row = self.add_node(ghost)
        targets = self.place_all(pods, among=np.arange(row))
        self.remove_node(row)
        return targets

    def drain_in_order(self, drains: Drains) -> Ints:
        """Remove each node whose pods fit elsewhere within their budgets. Return the outcomes, int64[K].

        An outcome is DRAINED, OVER_BUDGET, or the index of the first pod that does not fit. Moves accumulate, so a
        pod that has moved to a later node must move again.
        """
        outcomes = np.full(len(drains.nodes), DRAINED, dtype=np.int64)
        allowed = drains.allowed.copy()
        arrived: dict[int, list[int]] = {}
        for number, node in enumerate(drains.nodes.tolist()):
            moving = [*range(drains.offsets[number], drains.offsets[number + 1]), *arrived.get(node, ())]
            if (drains.protected[allowed < 1][:, moving] & ~drains.exempt[moving]).any():
                outcomes[number] = OVER_BUDGET
                continue
            mark = self.checkpoint()
            targets = self.drain(node, drains.pods[moving], drains.ghosts.get(node)).tolist()
            if -1 in targets:
                outcomes[number] = moving[targets.index(-1)]
                self.undo(mark)
                continue
            allowed -= drains.protected[:, moving].sum(axis=1)
            for pod, target in zip(moving, targets, strict=True):
                arrived.setdefault(target, []).append(pod)
        return outcomes

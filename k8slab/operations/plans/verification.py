"""Verify the moves of a plan with the filter plugins that `schedule` uses."""

from collections.abc import Iterable
from functools import cache

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.policies import Policy
from k8slab.policies.current_pods import with_current_pods
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Decision


class Verifier:
    """Places pods on nodes, but only where every filter of the policy passes.

    The `nodes` that it is given must not yet include the `pods`, so every pod starts without a node.

    node_of  : int64[P]  the node of each pod, or -1
    sequence : the pods in an order in which each passes the filters
    """

    def __init__(self, policy: Policy, nodes: NodeColumns, pods: PodColumns) -> None:
        self._policy = policy
        self._snapshot = policy.snapshot(nodes, pods)
        self._one_node = cache(with_current_pods(self._snapshot).only)
        self.node_of = np.full(len(pods), -1)
        self.sequence: list[int] = []

    def admits(self, pod: int, node: int) -> bool:
        """Return whether a pod without a node passes all filters on a node."""
        feasible = np.ones(1, dtype=np.bool_)
        decision = Decision(self._snapshot, pod, self._one_node(node), slice(node, node + 1), feasible)
        return bool(passing_nodes(self._profile(pod).filters, decision)[0])

    def assume(self, pod: int, node: int) -> None:
        """Put a pod on a node, or on none for -1, without a check."""
        if self.node_of[pod] >= 0:
            self._snapshot.forget(pod, int(self.node_of[pod]))
        if node >= 0:
            self._snapshot.assume(pod, node)
        self.node_of[pod] = node

    def place(self, pods: Iterable[int], wanted: Ints, is_open: Mask) -> list[int]:
        """Place pods on their entries of `wanted`, or else on any open node. Return those for which there is none.

        Spread and affinity depend on the order, so rejected pods are tried again for as long as any other is placed.
        They are shuffled, because a round over pods that are sorted by zone places only about one in each zone.
        """
        waiting = list(pods)
        random = np.random.default_rng(0)
        # -1 stands for a wanted node that is not open.
        wanted = np.where(is_open[wanted], wanted, -1) if is_open.any() else np.full(len(wanted), -1)
        while True:
            rejected = self._place_each(waiting, wanted)
            if len(rejected) == len(waiting):
                break
            waiting = random.permutation(np.array(rejected, dtype=np.int64)).tolist()
        unplaced = []
        for pod in sorted(waiting):
            is_placed = self._try(pod, self._first_feasible(pod, is_open))
            if not is_placed:
                unplaced.append(pod)
        return unplaced

    def relocate(self, pod: int, node: int) -> bool:
        """Move a placed pod to a node if it passes the filters there, and return whether it does."""
        old = int(self.node_of[pod])
        self.assume(pod, -1)
        passes = self.admits(pod, node)
        self.assume(pod, node if passes else old)
        return passes

    def rehearse(self, pods: list[int], wanted: Ints, others: Ints) -> list[int]:
        """Try to move placed pods to the nodes `others`, undo the moves, and return the pods that found no node."""
        nodes = self.node_of[pods].tolist()
        placed = len(self.sequence)
        for pod in pods:
            self.assume(pod, -1)
        rejected = self.place(pods, wanted, np.isin(np.arange(len(self._snapshot.nodes)), others))
        for pod, node in zip(pods, nodes, strict=True):
            self.assume(pod, node)
        del self.sequence[placed:]
        return rejected

    def count_fitting(self, pods: Iterable[int], is_open: Mask) -> int:
        """Return how many of some equal pods without a node fit on the open nodes together. None is placed."""
        placed = []
        for pod in pods:
            node = self._first_feasible(pod, is_open)
            if node < 0:
                break
            self.assume(pod, node)
            placed.append(pod)
        for pod in placed:
            self.assume(pod, -1)
        return len(placed)

    def scheduler_choice(self, pod: int) -> int:
        """Return the node that the policy chooses for a pod that has none, or -1."""
        return self._policy.evaluate_snapshot(self._snapshot, pod).chosen

    def why_not(self, pod: int) -> str:
        """Return the scheduler's message about a pod that has no node."""
        return self._policy.evaluate_snapshot(self._snapshot, pod).message()

    def obstacle(self, pod: int, is_open: Mask) -> str:
        """Return which filter rejects the last of the open nodes for a pod that has no node."""
        for item in self._profile(pod).filters:
            is_open = is_open & passing_nodes([item], Decision.on(self._snapshot, pod))
            if not is_open.any():
                return f"the filter {item.name} rejects the nodes that stay"
        return "the filters reject the nodes that stay"

    def _place_each(self, pods: list[int], wanted: Ints) -> list[int]:
        """Place each pod on its entry of `wanted`, and return those that the filters reject there."""
        rejected = []
        for pod in pods:
            is_placed = self._try(pod, int(wanted[pod]))
            if not is_placed:
                rejected.append(pod)
        return rejected

    def _try(self, pod: int, node: int) -> bool:
        if node < 0 or not self.admits(pod, node):
            return False
        self.assume(pod, node)
        self.sequence.append(pod)
        return True

    def _first_feasible(self, pod: int, is_open: Mask) -> int:
        feasible = is_open & passing_nodes(self._profile(pod).filters, Decision.on(self._snapshot, pod))
        return int(feasible.argmax()) if feasible.any() else -1

    def _profile(self, pod: int) -> Policy:
        return self._policy.for_pod(self._snapshot.pods, pod)

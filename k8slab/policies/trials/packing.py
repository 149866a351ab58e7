"""The estimate of how many new nodes some pods need, in a trial.

The rules match `pack_new` in kernels.node_autoscaling.repacking, which handles pods without inter-pod constraints.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.policies.trials.trial import Trial


class EquivalentPods(NamedTuple):
    """Pods that share a spec."""

    pods: Ints
    spec: PodSpec


def fit_new_node(trial: Trial, template: NodeTemplate, pods: Sequence[int]) -> list[bool]:
    """Return whether each of these pods, alone, passes the filters on a new node. The trial is left unchanged."""
    mark = trial.checkpoint()
    node = trial.add_node(template)
    fits = [bool(trial.feasible(pod)[node]) for pod in pods]
    trial.undo(mark)
    return fits


def pack_on_new_nodes(
    trial: Trial, template: NodeTemplate, groups: Sequence[EquivalentPods], max_nodes: int
) -> tuple[int, list[int]]:
    """Return the number of new nodes used, and of pods placed from each group. The trial is left unchanged."""
    mark = trial.checkpoint()
    packing = _Packing(trial, template, max_nodes)
    placed = [packing.pack(group) for group in groups]
    trial.undo(mark)
    return len(packing.used), placed


class _Packing:
    """Adds nodes one at a time."""

    def __init__(self, trial: Trial, template: NodeTemplate, max_nodes: int) -> None:
        self._trial = trial
        self._template = template
        self._max_nodes = max_nodes
        self._first_new = trial.node_count
        self._full = False
        self._added = 0
        # Among the new nodes, where the next search begins.
        self._start = 0
        self.used: set[int] = set()

    def pack(self, group: EquivalentPods) -> int:
        pods = group.pods.tolist()
        spreads_over_hosts = any(item.topology_key == HOSTNAME for item in group.spec.spread)
        placed = 0
        while placed < len(pods) and self._added and self._place_on_added(pods[placed]):
            placed += 1
        while placed < len(pods) and not self._full and self._place_on_new(pods[placed], spreads_over_hosts):
            placed += 1
        return placed

    def _place_on_added(self, pod: int) -> bool:
        node = self._place(pod, self._first_new + (self._start + np.arange(self._added)) % self._added)
        if node >= 0:
            self._start = node - self._first_new + 1
        return node >= 0

    def _place_on_new(self, pod: int, spreads_over_hosts: bool) -> bool:
        """Place a pod on the newest node, or else on one more. False means that the rest of its group is skipped."""
        if self._added:
            last = self._first_new + self._added - 1
            if self._place(pod, np.array([last])) >= 0:
                return True  # The newest node has room.
            if spreads_over_hosts and self._trial.is_skewed(pod, last) and self._place(pod, np.arange(last)) >= 0:
                return True  # The spread counts the earlier nodes too, and one of them has fewer of these pods.
            if last not in self.used:
                return False  # An empty node has rejected the pod, so an equal node would too.
        if self._added == self._max_nodes:
            self._full = True
            return False  # The limit allows no further node, for any group.
        self._added += 1
        # If the empty node rejects the pod, it stays for the next group.
        return self._place(pod, np.array([self._trial.add_node(self._template)])) >= 0

    def _place(self, pod: int, among: Ints) -> int:
        node = int(self._trial.place(np.array([pod]), among)[0])
        if node >= 0:
            self.used.add(node)
        return node

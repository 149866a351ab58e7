"""Pods too young for cluster-autoscaler to buy nodes for: others of their kind may be about to come."""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import is_gpu

# The oldest of the pods, and the oldest of those that want GPUs, must have been there for so long.
_BUFFER_NS: Final = 2 * SECOND_NS
_GPU_BUFFER_NS: Final = 30 * SECOND_NS


class YoungPods:
    """By when pods came, whenever they began to wait. delay_ns : each must have been there for longer than this"""

    def __init__(self, state: ClusterStatePort, delay_ns: int) -> None:
        self._state = state
        self._delay_ns = delay_ns
        self._gpus = [row for row, name in enumerate(state.schema.names) if is_gpu(name)]

    def old_enough(self, pods: Ints, now_ns: int) -> Ints:
        """int64[]: those of these that may ask for nodes."""
        return pods[~np.isin(pods, self._state.came_since(now_ns - self._delay_ns))] if self._delay_ns else pods

    def are_all_new(self, pods: Ints, now_ns: int) -> bool:
        """Whether to wait for more of them: static_autoscaler.go, allPodsAreNew."""
        if self._came_within(_BUFFER_NS, pods, now_ns):
            return True
        if not self._gpus:
            return False
        with_gpu = pods[(self._state.pod_request[pods][:, self._gpus] > 0).any(axis=1)]
        return len(with_gpu) > 0 and self._came_within(_GPU_BUFFER_NS, with_gpu, now_ns)

    def _came_within(self, span_ns: int, pods: Ints, now_ns: int) -> bool:
        came = self._state.came_since(now_ns - span_ns + 1)
        return len(came) >= len(pods) and set(came.tolist()).issuperset(pods.tolist())

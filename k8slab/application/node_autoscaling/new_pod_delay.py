"""Delay scale-up for new pods, because more pods of the same workload may be about to arrive."""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import is_gpu

# The minimum age of the oldest pod, and of the oldest pod that requests GPUs.
_BUFFER_NS: Final = 2 * SECOND_NS
_GPU_BUFFER_NS: Final = 30 * SECOND_NS


class NewPodDelay:
    """Filters pods by the time since their creation. A pod must be older than `delay_ns`."""

    def __init__(self, state: ClusterStatePort, delay_ns: int) -> None:
        self._state = state
        self._delay_ns = delay_ns
        self._gpus = [row for row, name in enumerate(state.schema.names) if is_gpu(name)]

    def old_enough(self, pods: Ints, now_ns: int) -> Ints:
        """Return the pods that are old enough to trigger a scale-up."""
        return pods[~np.isin(pods, self._state.came_since(now_ns - self._delay_ns))] if self._delay_ns else pods

    def are_all_new(self, pods: Ints, now_ns: int) -> bool:
        """Return whether to wait for more pods, as allPodsAreNew in static_autoscaler.go does."""
        if self._all_created_within(_BUFFER_NS, pods, now_ns):
            return True
        if not self._gpus:
            return False
        with_gpu = pods[(self._state.pod_request[pods][:, self._gpus] > 0).any(axis=1)]
        return len(with_gpu) > 0 and self._all_created_within(_GPU_BUFFER_NS, with_gpu, now_ns)

    def _all_created_within(self, span_ns: int, pods: Ints, now_ns: int) -> bool:
        recent = self._state.came_since(now_ns - span_ns + 1)
        return len(recent) >= len(pods) and set(recent.tolist()).issuperset(pods.tolist())

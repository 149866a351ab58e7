"""Preemption under the orchestration API: the simulations' Preemptor, asked by pods that a caller or a round brings."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from k8slab.application.scheduling.preemptor import Preemptor
from k8slab.domain.columns import PodColumns
from k8slab.domain.models import Pod
from k8slab.domain.ports import ClusterStatePort, TimePort
from k8slab.domain.row_map import RowMap


class LivePreemption:
    """Finds out who has to go for pods that fit nowhere, and has them go.

    The victims have their grace; the pod waits for them, stored as pending, and the node is promised to it.
    """

    def __init__(self, state: ClusterStatePort, preemptor: Preemptor, clock: TimePort) -> None:
        self._state = state
        self._preemptor = preemptor
        self._clock = clock

    def help(self, pod: Pod) -> None:
        """Help this stored pod, that found no node."""
        row = self._state.pod_row(pod.pod_id)
        if row >= 0:
            self._preemptor.preempt(np.array([row], dtype=np.int64), self._clock.now())

    def admit(self, pod: PodColumns, store: Callable[[], object]) -> bool:
        """Whether others have to go for this one pod, and go: `store` is called before, so that it is there to wait."""
        now_ns = self._clock.now()
        found = self._preemptor.find(pod, now_ns)
        if found is None:
            return False
        store()
        self._preemptor.act(self._state.pod_row(pod.names[0]), found, now_ns)
        return True

    def prepare_compaction(self, rows: RowMap) -> None:
        """Pass the renumbering to the preemptor."""
        self._preemptor.prepare_compaction(rows)

    def take_over(self) -> None:
        """Go on for another, whose promises and victims the state tells."""
        self._preemptor.adopt()

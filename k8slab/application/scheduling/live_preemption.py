"""Preemption in the orchestration API, using the same Preemptor as simulations."""

from collections.abc import Callable

import numpy as np

from k8slab.application.scheduling.preemptor import Preemptor
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.models import Pod
from k8slab.domain.ports import ClusterStatePort, TimePort


class LivePreemption:
    """Selects and evicts victims for unschedulable pods.

    Victims get their grace period. Meanwhile the preemptor is stored as pending, with a nominated node.
    """

    def __init__(self, state: ClusterStatePort, preemptor: Preemptor, clock: TimePort) -> None:
        self._state = state
        self._preemptor = preemptor
        self._clock = clock

    def preempt_for(self, pod: Pod) -> None:
        """Preempt for a stored pod that is unschedulable."""
        row = self._state.pod_row(pod.pod_id)
        if row >= 0:
            self._preemptor.preempt(np.array([row], dtype=np.int64), self._clock.now())

    def admit(self, pod: PodColumns, store: Callable[[], object]) -> bool:
        """Preempt for a pod that may not be stored yet, and return whether victims were found.

        If so, `store` is called before they are evicted, so that the pod exists and can be nominated.
        """
        now_ns = self._clock.now()
        selection = self._preemptor.find(pod, now_ns)
        if selection is None:
            return False
        store()
        self._preemptor.nominate_and_evict(self._state.pod_row(pod.names[0]), selection, now_ns)
        return True

    def prepare_compaction(self, rows: RowMap) -> None:
        """Pass the renumbering to the preemptor."""
        self._preemptor.prepare_compaction(rows)

    def take_over(self) -> None:
        """Resume after another instance, recovering nominations and victims from the state."""
        self._preemptor.adopt()

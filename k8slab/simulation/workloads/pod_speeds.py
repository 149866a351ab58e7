"""The speeds of the pods that the kubelets finish, in seconds of work per second."""

from itertools import pairwise

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER


class PodSpeeds:
    """The present and past speeds of pods. A pod runs at speed 1 unless it is given another, and after each start.

    current : by pod row, each speed that is not 1
    """

    def __init__(self) -> None:
        self.current: dict[int, float] = {}
        # By pod row, each speed with the time from which it holds.
        self._steps: dict[int, list[tuple[int, float]]] = {}

    def change(self, row: int, speed: float, at_ns: int) -> None:
        """Give a pod a speed from a time on."""
        self._steps.setdefault(row, []).append((at_ns, speed))
        self.current[row] = speed
        if speed == 1:
            del self.current[row]

    def reset(self, pod_rows: Ints, start_ns: Ints) -> None:
        """Return the pods to speed 1 whose containers start again."""
        if self.current:
            for row, at_ns in zip(pod_rows.tolist(), start_ns.tolist(), strict=True):
                if row in self.current:
                    self.change(row, 1.0, at_ns)

    def work_ns(self, pod_rows: Ints, start_ns: Ints, end_ns: Ints) -> Ints:
        """Return int64[n]: the work that pods did between two times, as run time at speed 1."""
        work_ns = end_ns - start_ns
        for index in np.flatnonzero(np.isin(pod_rows, list(self._steps))).tolist():
            for (from_ns, speed), (until_ns, _) in pairwise([*self._steps[pod_rows.item(index)], (NEVER, 1.0)]):
                overlap_ns = min(until_ns, end_ns.item(index)) - max(from_ns, start_ns.item(index))
                work_ns[index] -= round(max(overlap_ns, 0) * (1 - speed))
        return work_ns

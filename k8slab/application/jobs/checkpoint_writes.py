"""The pauses in which a job writes its periodic checkpoints."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints


class CheckpointWrites(NamedTuple):
    """A job works for `interval_ns`, writes for `cost_ns`, and so on. Times count from when it last began to work.

    >>> writes = CheckpointWrites(interval_ns=10, cost_ns=2)
    >>> writes.time_for(0, 30), int(writes.writing_ns(11, 12))
    (34, 2)
    """

    interval_ns: int
    cost_ns: int

    @property
    def period_ns(self) -> int:
        """The time from the end of one checkpoint to the end of the next."""
        return self.interval_ns + self.cost_ns

    def writing_ns(self, start_ns: Ints | int, span_ns: Ints | int) -> Ints:
        """Return how much of the span that begins at `start_ns` goes to writing."""
        return np.asarray(self._written_by(start_ns + span_ns) - self._written_by(start_ns))

    def time_for(self, start_ns: int, work_ns: int) -> int:
        """Return the time from `start_ns` until the job has worked for `work_ns`. No checkpoint follows its end."""
        if not work_ns:
            return 0
        total_work_ns = start_ns - int(self._written_by(start_ns)) + work_ns
        checkpoints = (total_work_ns - 1) // self.interval_ns
        return total_work_ns + checkpoints * self.cost_ns - start_ns

    def _written_by(self, at_ns: Ints | int) -> Ints:
        periods, rest_ns = divmod(at_ns, self.period_ns)
        return np.asarray(periods * self.cost_ns + np.maximum(rest_ns - self.interval_ns, 0))

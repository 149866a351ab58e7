"""The free capacity at present, and the waiting jobs that fit it."""

from operator import le

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.capacity import CapacityModel
from k8slab.application.jobs.tracker import JobTracker
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import with_room
from k8slab.domain.cluster.state_codes import BOUND_EVENT, POD_ADDED_EVENT
from k8slab.domain.ports import ClusterStatePort
lazy from k8slab.kernels.jobs.capacity import FreeCapacity


class FreeNow:
    """Caches the free capacity and the results of capacity tests, until the state's journal shows a relevant change.

    Waiting jobs with the same needs have the same shape (`CapacityModel.shape`), and share one result.

    An arrival changes nothing. A binding only takes capacity away, so a shape that did not fit still does not.
    """

    def __init__(self, state: ClusterStatePort, tracker: JobTracker, model: CapacityModel) -> None:
        self._state = state
        self._tracker = tracker
        self._model = model
        # The state version up to which the journal has been read, and the free capacity then, or None until needed.
        self._version = state.version
        self._free: FreeCapacity | None = None
        # The shapes that are known to fail `may_fit`, as a mask, and those known to pass. `_read_journal` resets both.
        self._lacks_room = np.zeros(0, dtype=np.bool_)
        self._fitting: set[int] = set()

    @property
    def capacity(self) -> FreeCapacity:
        """The free capacity. The caller must not change it."""
        if self._version != self._state.version:
            self._read_journal()
        if self._free is None:
            self._free = self._model.free()
        return self._free

    def may_fit(self, job: int) -> bool:
        """Return False only if the capacity surely does not suffice. The placement policy has the last word."""
        model = self._model
        free = self.capacity
        shape = model.shape(job)
        if shape in self._fitting:
            return True
        self._lacks_room = with_room(self._lacks_room, shape + 1)
        if self._lacks_room[shape]:
            return False
        waiting = self._tracker.waiting[job]
        # Compare the totals first. A failure of first fit counts only for a job for which that test is exact.
        is_covered = all(map(le, self._tracker.least[job].tolist(), free.total.tolist(), strict=False))
        if is_covered and (not model.is_exact(waiting) or model.fits(free, job, waiting)):
            self._fitting.add(shape)
            return True
        self._lacks_room[shape] = True
        return False

    def fits(self, job: int) -> bool:
        """Return whether first fit places enough of a waiting job's pods."""
        waiting = self._tracker.waiting[job]
        return self.may_fit(job) and (self._model.is_exact(waiting) or self._model.fits(self.capacity, job, waiting))

    def with_room(self, jobs: Ints) -> Ints:
        """Return the jobs that may fit, in order. The test is quick, so a gang in the result can fail `may_fit`."""
        model = self._model
        free = self.capacity
        waiting = model.waiting_jobs(jobs)
        self._lacks_room = with_room(self._lacks_room, model.shape_count)
        has_room = np.zeros(model.shape_count, dtype=np.bool_)
        kept = jobs.copy()
        # The kernel moves the jobs that may fit to the front of `kept`, and returns their number.
        return kept[: kernels.turns.keep_with_room(free, model.needs, waiting, kept, self._lacks_room, has_room)]

    def _read_journal(self) -> None:
        event_types = set(self._state.record(self._version).event_type.tolist())
        event_types.discard(POD_ADDED_EVENT)
        self._version = self._state.version
        if event_types:
            self._free = None
            self._fitting.clear()
        if event_types - {BOUND_EVENT}:
            self._lacks_room.fill(False)

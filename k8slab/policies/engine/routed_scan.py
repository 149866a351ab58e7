"""The compiled scan for pods of several scheduler profiles.

Node usage, topology counts and preemption state are shared. The tables that depend on the
profile are exchanged between kernel calls; each call places consecutive pods of one profile.
"""

from bisect import bisect_right
from collections.abc import Sequence
from copy import copy
from dataclasses import replace

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.policies.engine.compiled import EncodedProblem
from k8slab.policies.engine.scan import Scan
from k8slab.policies.engine.stepwise import PlacementRun


class RoutedScan(Scan):
    """A scan that uses, for each pod, the tables of the scan of its profile."""

    def __init__(self, scans: Sequence[Scan], run: PlacementRun) -> None:
        super().__init__(scans[0]._problem, run)
        self._scans = scans
        self._profile = run.policy.profile_indices(run.snapshot.pods)
        self._segment_ends = [*(np.flatnonzero(np.diff(self._profile)) + 1).tolist(), len(self._profile)]
        self._stops &= np.array([profile.post_filter is not None for profile in run.policy.profiles])[self._profile]

    @classmethod
    def from_run(cls, run: PlacementRun) -> RoutedScan | None:
        """Return the scan of a run, or None if a profile's scores are not exact in float64."""
        scans = []
        for profile in run.policy.profiles:
            view = copy(run)
            # The resource units depend on whether pods can be evicted, and must agree between profiles.
            view.policy = replace(profile, post_filter=run.policy.post_filter)
            problem = EncodedProblem.from_snapshot(view.policy, run.snapshot)
            if problem is None:
                return None
            scans.append(Scan(problem, view))
        return cls(scans, run)

    def load_segment(self, start: int, stop: int) -> None:
        for scan in self._scans:
            scan.load_segment(start, stop)

    def _allowed_nodes(self, pod: int) -> Mask:
        return self._scans[int(self._profile[pod])]._allowed_nodes(pod)

    def _advance(self, start: int, stop: int) -> int:
        while start < stop:
            end = min(stop, self._segment_ends[bisect_right(self._segment_ends, start)])
            self._select_profile(start, end)
            start = super()._advance(start, end)
            if start < end:
                break
        return start

    def _select_profile(self, start: int, end: int) -> None:
        scan = self._scans[self._profile[start]]
        tables = scan.profile_tables()
        self._problem, self._classes, self._static, self._encoder, self._inter_pod, self._sample = tables
        # All profiles continue from the same position in the node list.
        if self._sample is not None:
            self._sample.next[0] = self._snapshot.search_start
        elif self._run.starts is not None:
            self._run.starts[start:end] = self._snapshot.search_start

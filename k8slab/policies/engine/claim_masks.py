"""The nodes that a pod's claims allow, for the compiled scan and groups paths.

The kernel knows nothing of claims. The scan stops before each pod that has some, and places that pod with these nodes
in place of its static filter results. All other pods run in the kernel without interruption.
"""

from bisect import bisect_left

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.policies.claims.filters import ClaimFilter
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.filtering import FilterResult
from k8slab.policies.plugins import Decision
from k8slab.policies.snapshot import SchedulingSnapshot


class ClaimMasks:
    """Follows the claims of a run on a snapshot of its own, because the run's snapshot lags behind the kernel."""

    def __init__(self, run: PlacementRun) -> None:
        self._run = run
        self._snapshot = SchedulingSnapshot(run.snapshot.nodes, run.snapshot.pods)
        assert self._snapshot.claims is not None, "no pod of the run has claims"
        self._claims = self._snapshot.claims
        self._pods: list[int] = np.flatnonzero(self._claims.incoming).tolist()
        self._evictions = self._departures = 0

    def next_pod(self, start: int, stop: int) -> int:
        """Return the first pod with claims from `start` on, or `stop` if there is none before it."""
        index = bisect_left(self._pods, start)
        return min(self._pods[index], stop) if index < len(self._pods) else stop

    def allowed(self, pod: int) -> Mask:
        """Return bool[N]: the nodes that pass the claim filters for the next pod."""
        self._release_before(pod)
        profile = self._run.policy.for_pod(self._snapshot.pods, pod)
        filters = [item for item in profile.filters if isinstance(item, ClaimFilter)]
        return FilterResult.compute(filters, Decision.on(self._snapshot, pod)).feasible

    def record(self, pod: int) -> None:
        """Bind the claims of a pod that was just attempted, if it got a node."""
        self._release_before(pod)
        if self._run.chosen[pod] >= 0:
            self._claims.move(self._snapshot.pods, pod, int(self._run.chosen[pod]), 1)

    def _release_before(self, pod: int) -> None:
        run, pods = self._run, self._snapshot.pods
        for victim in run.evictions[self._evictions :]:
            self._claims.move(run.snapshot.placed.pods if victim.bound else pods, victim.row, victim.node_row, -1)
        self._evictions = len(run.evictions)
        count, order = run.departure_schedule
        if len(count):
            departed = order[self._departures : count[pod]]
            for row in departed[self._claims.incoming[departed]].tolist():
                self._claims.move(pods, row, int(run.chosen[row]), -1)
            self._departures = int(count[pod])

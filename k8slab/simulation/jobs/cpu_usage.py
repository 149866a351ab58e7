"""The CPU usage that the speeds of jobs read, which follows limits and loads."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np

from k8slab.application.jobs.progress import JobProgress
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.resources import CPU
from k8slab.simulation.runtime.world import World

_PERIOD_NS: Final = 60 * SECOND_NS
# A smaller relative change of a pod's demand does not update the speeds of its neighbors.
_TOLERANCE: Final = 0.01


class CpuUsage:
    """Gives the CPU of pods, and is the controller that updates speeds when a neighbor's share of a load changes."""

    name = "job-neighbors"
    rank: int = Rank.KUBELET
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, progress: JobProgress, limits: Callable[[Ints], Floats]) -> None:
        self._world = world
        self._progress = progress
        self._limits = limits
        self._cpu = world.state.schema.index(CPU)
        # By pod with a load, the oldest demand on which a current speed may rest.
        self._read: dict[int, int] = {}
        self._check_ns = 0

    def demand(self, pod_rows: Ints) -> Ints:
        """Return int64[n]: the mCPU that pods want while they run. With a load, that is their current share."""
        world = self._world
        demand = world.usage.full(pod_rows, self._cpu)
        if not world.usage.loads_by_owner:
            return demand
        has_load = np.isin(world.state.pod_owner[pod_rows], list(world.usage.loads_by_owner))
        if has_load.any():
            demand[has_load] = world.usage.by_resource(pod_rows[has_load], [self._cpu], world.clock.now())[0]
            if not self._read:
                self._check_ns = world.clock.now() + _PERIOD_NS
            for row, amount in zip(pod_rows[has_load].tolist(), demand[has_load].tolist(), strict=True):
                self._read.setdefault(row, amount)
        return demand

    def within_limits(self, pod_rows: Ints) -> Ints:
        """Return int64[n]: the part of their demand that the pods' limits allow."""
        return np.asarray(np.minimum(self.demand(pod_rows), self._limits(pod_rows)), dtype=np.int64)

    def next_ns(self, now_ns: int) -> int | None:
        return self._check_ns if self._read and self._progress.running else None

    def run_once(self, now_ns: int) -> None:
        self._check_ns = now_ns + _PERIOD_NS
        rows, before = np.array([list(self._read), list(self._read.values())], dtype=np.int64)
        changed = rows[~np.isclose(self.demand(rows), before, rtol=_TOLERANCE)]
        for row in changed.tolist():
            del self._read[row]
        self._progress.update_speeds_on(set(self._world.state.pod_node[changed].tolist()), now_ns)

"""When pods served: they were ready, their node was up, and their application had started and did not hang.

All outcomes read this. Controllers must not, because they can observe only a pod's readiness and usage.
"""

from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.runtime.container_runs import container_lives
from k8slab.simulation.workloads.availability import (
    HANG,
    Excerpt,
    PodIntervals,
    outside_gaps,
    replica_pods,
    while_nodes_up,
)
from k8slab.simulation.workloads.ready_start import ReadyStart
lazy from k8slab.simulation.runtime.world import World

# A sample is read this long after it was taken, at the latest.
_MAX_SAMPLE_AGE_NS: Final = 60 * SECOND_NS


def serving_intervals(world: World, ready: PodIntervals, excerpt: Excerpt | None = None) -> PodIntervals:
    """Return the parts of `ready_intervals` in which pods served, in no fixed order."""
    serving = while_nodes_up(world, ready, excerpt)
    hangs = hang_intervals(world, excerpt)
    serving = outside_gaps(serving, serving.pod_rows, hangs.pod_rows, hangs.start_ns, hangs.end_ns)
    # Only these pods can be ready without a started application: by their probes, or by an outdated endpoint.
    pods = serving.pod_rows
    may_be_early = application_startup_ns(world, pods) > world.state.pod_startup_ns[pods]
    if world.parts.store is not None and world.parts.store.run.leaderless:
        may_be_early |= replica_pods(world, pods)
    if not may_be_early.any():
        return serving
    return outside_gaps(serving, pods, *_not_started(world, pods[may_be_early], excerpt))


def application_startup_ns(world: World, rows: Ints | slice = slice(None)) -> Ints:
    """Return, for some pods or all, the time from the start of their containers until their application responds."""
    probed = world.probed_startup_ns or {}
    # The last entry is for the owner -1, a pod without a workload.
    own_ns = np.full(len(world.workloads.names) + 1, -1)
    own_ns[list(probed)] = list(probed.values())
    startup_ns = own_ns[world.state.pod_owner[rows]]
    return np.where(startup_ns < 0, world.state.pod_startup_ns[rows], startup_ns)


def started_before_run(world: World, rows: Ints, start_ns: Ints) -> Mask:
    """Return bool[n]: whether the container of each pod that started at this time needed no startup."""
    is_running: Mask = (rows < len(world.cluster.bound or ())) & (start_ns == 0)
    ready_start = world.find_controller(ReadyStart)
    return is_running if ready_start is None else is_running | ready_start.has_skipped(rows, start_ns)


def injected_hangs(world: World, first: int = 0) -> PodIntervals:
    """Return the hangs in the table `faults`, from the row `first` on."""
    faults = world.sink.since("faults", first)
    rows = np.flatnonzero(faults["pod_row"] >= 0)
    rows = rows[faults["fault"][rows] == HANG]
    return PodIntervals(*(faults[name][rows] for name in ("pod_row", "node_row", "start_ns", "end_ns")))


def hang_intervals(world: World, excerpt: Excerpt | None = None) -> PodIntervals:
    """Return when applications hung. A hang ends with its container at the latest."""
    hangs = injected_hangs(world) if excerpt is None else excerpt.hangs
    if not len(hangs.pod_rows):
        return hangs
    attempts = container_lives(world, hangs.pod_rows, excerpt)
    # Faults come first in a time step, so a hang belongs to its pod's first attempt that has not ended earlier.
    ends = np.rec.fromarrays([attempts.pod, attempts.end_ns], formats="i8,i8")
    attempt = ends.searchsorted(np.rec.fromarrays([hangs.pod_rows, hangs.start_ns], formats="i8,i8"))
    hangs = hangs._replace(end_ns=np.minimum(hangs.end_ns, attempts.end_ns[attempt]))
    return PodIntervals(*(column[hangs.start_ns < hangs.end_ns] for column in hangs))


class IdlePods:
    """Finds, during a run, the ready pods whose application hangs or has not started, so that they use no CPU.

    is_ready_early : whether the probes of a workload call its pods ready before their application has started
    """

    def __init__(self, world: World, *, is_ready_early: bool) -> None:
        self._world = world
        self._is_ready_early = is_ready_early
        # int64[4, K]: the pod, the start of its container, and the start and the end of each recent hang.
        self._hangs: Ints = np.zeros((4, 0), dtype=np.int64)

    def add_hang(self, rows: Ints, now_ns: int, end_ns: int) -> None:
        """Record that pods hang from now on, until a time or until their containers restart."""
        state = self._world.state
        rows = rows[np.isin(state.pod_owner[rows], list(self._world.usage.loads_by_owner))]
        self._hangs = np.hstack([self._hangs, np.broadcast_arrays(rows, state.pod_runs_ns[rows], now_ns, end_ns)])

    def may_affect_samples(self) -> bool:
        """Return whether a pod can be idle in the latest sample, or in a later one before the next hang."""
        if self._hangs.size:
            state = self._world.state
            pod, container_ns, _, end_ns = self._hangs
            is_running = (state.pod_runs_ns[pod] == container_ns) & (state.pod_node[pod] >= 0)
            self._hangs = self._hangs[:, is_running & (end_ns > self._world.clock.now() - _MAX_SAMPLE_AGE_NS)]
        return self._is_ready_early or bool(self._hangs.size)

    def at(self, rows: Ints, at_ns: int) -> Mask:
        """Return bool[n]: the pods that are idle at a recent time."""
        world = self._world
        runs_ns = world.state.pod_runs_ns
        pod, container_ns, start_ns, end_ns = self._hangs
        hangs = np.isin(rows, pod[(runs_ns[pod] == container_ns) & (start_ns <= at_ns) & (at_ns < end_ns)])
        if not self._is_ready_early:
            return hangs
        is_starting = at_ns - runs_ns[rows] < application_startup_ns(world, rows)
        if len(starting := rows[is_starting]):
            is_starting[is_starting] = ~started_before_run(world, starting, runs_ns[starting])
        return np.asarray(hangs | is_starting)


def _not_started(world: World, pods: Ints, excerpt: Excerpt | None) -> tuple[Ints, Ints, Ints]:
    """Return the pod, the start and the end of each interval in which one of these pods had no started application."""
    attempts = container_lives(world, pods, excerpt)
    is_first = np.diff(attempts.pod, prepend=-1) != 0
    is_last = np.roll(is_first, -1)
    startup_ns = application_startup_ns(world, attempts.pod)
    startup_ns[started_before_run(world, attempts.pod, attempts.start_ns) & is_first] = 0
    # One interval leads up to the start of each attempt's application, and one follows the pod's last attempt.
    from_ns = np.where(is_first, 0, np.roll(attempts.end_ns, 1))
    until_ns = np.minimum(attempts.start_ns + startup_ns, attempts.end_ns)
    return (
        np.append(attempts.pod, attempts.pod[is_last]),
        np.append(from_ns, attempts.end_ns[is_last]),
        np.append(until_ns, np.full(is_last.sum(), NEVER)),
    )

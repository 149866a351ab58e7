"""When pods served: they were ready, their node was up, and their application had started and did not hang.

All outcomes read this. Controllers must not, because they can observe only whether a pod is ready.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.simulation.runtime.container_runs import container_attempts
from k8slab.simulation.workloads.availability import HANG, PodIntervals, outside_gaps, replica_pods, while_nodes_up
from k8slab.simulation.workloads.ready_start import ReadyStart, owners_starting_empty

if TYPE_CHECKING:
    from k8slab.simulation.runtime.world import World


def serving_intervals(world: World, ready: PodIntervals) -> PodIntervals:
    """Return the parts of `ready_intervals` in which pods served, in no fixed order."""
    serving = while_nodes_up(world, ready)
    hangs = hang_intervals(world)
    serving = outside_gaps(serving, serving.pod_rows, hangs.pod_rows, hangs.start_ns, hangs.end_ns)
    # Only these pods can be ready without a started application: by their probes, or by an outdated endpoint.
    pods = application_startup_ns(world) > world.state.pod_startup_ns
    if world.parts.store is not None and world.parts.store.run.leaderless:
        pods |= replica_pods(world)
    return outside_gaps(serving, serving.pod_rows, *_not_started(world, pods)) if pods.any() else serving


def application_startup_ns(world: World) -> Ints:
    """Return int64[P]: the time from the start of each pod's containers until its application responds."""
    startup_ns = world.state.pod_startup_ns.copy()
    for owner, own_ns in (world.probed_startup_ns or {}).items():
        startup_ns[world.state.pod_owner == owner] = own_ns
    return startup_ns


def hang_intervals(world: World) -> PodIntervals:
    """Return when applications hung. A hang ends with its container at the latest."""
    faults = world.sink.columns("faults")
    rows = np.flatnonzero(faults["pod_row"] >= 0)
    rows = rows[faults["fault"][rows] == HANG]
    hangs = PodIntervals(*(faults[name][rows] for name in ("pod_row", "node_row", "start_ns", "end_ns")))
    if not len(rows):
        return hangs
    attempts = container_attempts(world, np.isin(np.arange(world.state.pod_count), hangs.pod_rows))
    # Faults come first in a time step, so a hang belongs to its pod's first attempt that has not ended earlier.
    ends = np.rec.fromarrays([attempts.pod, attempts.end_ns], formats="i8,i8")
    attempt = ends.searchsorted(np.rec.fromarrays([hangs.pod_rows, hangs.start_ns], formats="i8,i8"))
    hangs = hangs._replace(end_ns=np.minimum(hangs.end_ns, attempts.end_ns[attempt]))
    return PodIntervals(*(column[hangs.start_ns < hangs.end_ns] for column in hangs))


def _not_started(world: World, pods: Mask) -> tuple[Ints, Ints, Ints]:
    """Return the pod, the start and the end of each interval in which one of these pods had no started application."""
    attempts = container_attempts(world, pods)
    is_first = np.diff(attempts.pod, prepend=-1) != 0
    is_last = np.roll(is_first, -1)
    ran_before = attempts.pod < len(world.cluster.bound or ())
    if world.find_controller(ReadyStart) is not None:
        ran_before |= np.isin(world.state.pod_owner[attempts.pod], owners_starting_empty(world.state, world.workloads))
    startup_ns = application_startup_ns(world)[attempts.pod]
    startup_ns[ran_before & is_first & (attempts.start_ns == 0)] = 0
    # One interval leads up to the start of each attempt's application, and one follows the pod's last attempt.
    from_ns = np.where(is_first, 0, np.roll(attempts.end_ns, 1))
    until_ns = np.minimum(attempts.start_ns + startup_ns, attempts.end_ns)
    return (
        np.append(attempts.pod, attempts.pod[is_last]),
        np.append(from_ns, attempts.end_ns[is_last]),
        np.append(until_ns, np.full(is_last.sum(), NEVER)),
    )

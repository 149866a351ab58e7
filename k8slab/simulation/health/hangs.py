"""What a hang does during a run: it stops the work of a job, and only probes can detect it."""

from collections import Counter
from collections.abc import Callable

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.simulation.health.pod_faults import ContainerFaults, CrashTimes
from k8slab.simulation.workloads.availability import HANG
lazy from k8slab.simulation.runtime.world import World


class Hangs(ContainerFaults):
    """Controller that lets applications hang, and hang again after they have recovered by themselves.

    Otherwise only restarted containers could hang twice, and a liveness probe would cause the hangs that it cures.

    on_hang : called with the pod rows, and the start and the end of their hang
    """

    def __init__(
        self, name: str, world: World, delays: CrashTimes, duration_ns: int, on_hang: Callable[[Ints, int, int], None]
    ) -> None:
        super().__init__(
            name, world.state, delays, self._hang, fixed=True, reason=HANG, exit_code=0, down=world.kubelets.down
        )
        self._world = world
        self._duration_ns = duration_ns
        self._on_hang = on_hang
        self._counts: Counter[int] = Counter()

    def _hang(self, rows: Ints, reason: str, exit_code: int, now_ns: int) -> None:
        end_ns = now_ns + self._duration_ns
        self._on_hang(rows, now_ns, end_ns)
        pause_work(self._world, rows, now_ns, end_ns)
        self._counts.update(rows.tolist())
        # The draws from -1 on belong to the pod's share and to the starts of its containers.
        draws = np.array([-1 - self._counts[row] for row in rows.tolist()], dtype=np.int64)
        for row, after_ns in zip(rows.tolist(), self._after(rows, draws).tolist(), strict=True):
            if end_ns + after_ns <= self._world.until_ns:
                self._schedule((end_ns + after_ns, row, self._state.pod_runs_ns.item(row)))


def pause_work(world: World, rows: Ints, now_ns: int, end_ns: int) -> None:
    """Stop the work of hung or migrating pods, and of the other pods of their gangs, which wait for them."""
    if world.parts.progress is not None:
        world.parts.progress.pause(rows, now_ns, end_ns)
    prolonged = world.kubelets.pause(rows, now_ns, end_ns)
    if len(prolonged.pod_rows):
        for controller in world.calendar.controllers:
            if isinstance(controller, ContainerFaults):
                controller.prolong(prolonged)

"""The controller that simulates the requests of a run, one step behind the cluster."""

from collections.abc import Callable
from copy import deepcopy
from functools import partial
from typing import Final

import numpy as np

from k8slab.application.custom_controllers.context import END_TO_END
from k8slab.application.custom_controllers.snapshots import ResponseTimeStatus
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.call_graph.engine import RequestEngine
from k8slab.simulation.call_graph.replay import Replay, Replays
from k8slab.simulation.call_graph.results import CpuStep, Results
from k8slab.simulation.pod_autoscaling.metrics import RESOLUTION_NS
lazy from k8slab.simulation.runtime.world import World

STEP_NS: Final = RESOLUTION_NS


class RequestDriver:
    """At each scrape of the metrics server, before all other controllers, simulates the step that has just passed.

    owners    : int64[S]  the workload of each service
    cpu_steps : the usage of the services' pods in each step that has ended
    """

    name = "call graph"
    rank = 0
    watches_pods = False
    watches_nodes = False

    def __init__(
        self, world: World, owners: Ints, engine: RequestEngine, replays: Replays, results: Results, warmup_ns: int
    ) -> None:
        self.owners = owners
        self.cpu_steps: list[CpuStep] = []
        self._world = world
        self._engine = engine
        self._replays = replays
        self._results = results
        self._warmup_ns = warmup_ns
        # The last result of `until_now`.
        self._cached: tuple[Results, list[CpuStep]] | None = None

    def next_ns(self, now_ns: int) -> int:
        return self._results.edges_ns[-1] + STEP_NS

    def run_once(self, now_ns: int) -> None:
        self.cpu_steps.append(self._simulate_step(self._engine, self._results, self.next_ns(now_ns)))

    def readers(self) -> dict[str, Callable[[], ResponseTimeStatus | None]]:
        """Return the function that reads the last step, for each service by its workload and for `END_TO_END`."""
        names = self._world.workloads.names
        services = {names[owner]: service for service, owner in enumerate(self.owners.tolist())}
        return {name: partial(self._results.status, row) for name, row in (services | {END_TO_END: None}).items()}

    def until_now(self) -> tuple[Results, list[CpuStep]]:
        """Return the results and the usage, with a last step that ends now. The run can still go on afterward."""
        now_ns = self._world.clock.now()
        if self._cached is None or self._cached[0].edges_ns[-1] != now_ns:
            engine = self._engine
            results = self._results.copy()
            cpu_steps = list(self.cpu_steps)
            if now_ns > results.edges_ns[-1]:
                engine = deepcopy(engine)
                cpu_steps.append(self._simulate_step(engine, results, now_ns))
            results.overdue_count = engine.overdue_count()
            self._cached = results, cpu_steps
        return self._cached

    def _simulate_step(self, engine: RequestEngine, results: Results, end_ns: int) -> CpuStep:
        """Advance an engine from the end of the last step, and add the new step to its results."""
        start_ns = results.edges_ns[-1]
        replay = self._replays.covering(start_ns, end_ns, engine.active_pods)
        if start_ns < self._warmup_ns < end_ns:
            # Taking the counts changes the rounding of later times, and a warm-up must not change the run.
            until_warm = deepcopy(engine)
            replay.run(until_warm, start_ns, self._warmup_ns)
            results.leave_out(until_warm.take_counts())
        replay.run(engine, start_ns, end_ns)
        counts = engine.take_counts()
        results.add_step(counts, end_ns)
        return _cpu_step(replay, start_ns, end_ns, engine.pods, counts.used_s)


def _cpu_step(replay: Replay, start_ns: int, end_ns: int, replica_pods: Ints, used_s: Floats) -> CpuStep:
    runs = replay.runs.within(start_ns, end_ns)
    pods, position_of_run = np.unique(runs.pod_rows, return_inverse=True)
    running_s = np.bincount(position_of_run, runs.end_ns - runs.start_ns) / SECOND_NS
    has_used = used_s > 0
    cpu_s = np.bincount(pods.searchsorted(replica_pods[has_used]), used_s[has_used], len(pods))
    return CpuStep(start_ns, pods.astype(np.int64), cpu_s / running_s)

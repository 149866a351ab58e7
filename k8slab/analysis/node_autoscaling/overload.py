"""Measure how much of the workloads' CPU demand exceeded the requests of their serving pods."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import numpy as np
import pandas as pd

from k8slab.analysis.node_autoscaling.backtest_metrics import OVERLOAD
from k8slab.analysis.runtime.reporter import Frames, Metrics, Reporter
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.resources import CPU
from k8slab.simulation.pod_autoscaling.scaling_record import SAMPLES
from k8slab.simulation.runtime.history import Resizes
from k8slab.simulation.workloads.availability import PodIntervals, ready_intervals, serving_intervals
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.simulation.workloads.usage import Load

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.simulation.runtime.world import World

_STEP_NS: Final = 5 * SECOND_NS
_LOADS: Final = "loads"


class OverloadReporter(Reporter):
    """Reports the loads and the overload of runs in which a workload has a load."""

    def frames(self, run: RunRecord) -> Frames:
        return {_LOADS: partial(loads_frame, run.world)} if run.world.usage.loads_by_owner else {}

    def metrics(self, run: RunRecord) -> Metrics:
        overload = overload_percent(run.world)
        return {} if overload is None else {OVERLOAD: (overload, "percent")}


def overload_percent(world: World, intervals: PodIntervals | None = None) -> float | None:
    """Return the percentage of CPU demand that exceeded the requests of the serving pods.

    Covers the workloads that have a load, unless their pods request no CPU. Returns None if there are none.
    `intervals` replaces the times at which the pods served.
    """
    state = world.state
    loads = world.usage.loads_by_owner
    if not loads:
        return None
    cpu = state.schema.index(CPU)
    owners = state.pod_owner
    # The workloads that have pods, none of which requests CPU.
    best_effort = set(owners.tolist()) - set(owners[state.pod_request[:, cpu] > 0].tolist())
    loads = {owner: load for owner, load in loads.items() if owner not in best_effort}
    if not loads:
        return None
    serving = _serving_requests(world, cpu, intervals or serving_intervals(world, ready_intervals(world)))
    total = excess = 0.0
    for owner, load in loads.items():
        own = serving[owners[serving["pod_row"].to_numpy()] == owner]
        at_ns, weights_s = _integration_points(load, own, world.clock.now())
        demand = load.at(at_ns)
        total += float((demand * weights_s).sum())
        excess += float((np.maximum(demand - _sum_at(own, at_ns), 0) * weights_s).sum())
    return 100.0 * excess / total if total else 0.0


def _integration_points(load: Load | RecordedLoad, serving: pd.DataFrame, until_ns: int) -> tuple[Ints, Floats]:
    """Return the times at which to evaluate a workload, and the seconds for which each time stands.

    A load that is constant or changes in steps is integrated exactly. A cosine is sampled every 5 s.
    """
    if isinstance(load, Load) and load.varies:
        at_ns = np.arange(0, until_ns, _STEP_NS)
        return at_ns, np.full(len(at_ns), _STEP_NS / SECOND_NS)
    steps_ns = load.times_ns if isinstance(load, RecordedLoad) else np.zeros(1, dtype=np.int64)
    changes_ns = np.concatenate([steps_ns, serving["start_ns"], serving["end_ns"]])
    edges_ns = np.unique(np.append(changes_ns.clip(0, until_ns), [0, until_ns]))
    return edges_ns[:-1], np.diff(edges_ns) / SECOND_NS


def loads_frame(world: World) -> pd.DataFrame:
    """Return the load of each workload that has one, at the sample times at which it differs from the one before."""
    intervals = serving_intervals(world, ready_intervals(world))
    serving = _serving_requests(world, world.state.schema.index(CPU), intervals)
    pods = pd.DataFrame({"pod_row": intervals.pod_rows, "start_ns": intervals.start_ns, "end_ns": intervals.end_ns})
    owners = world.state.pod_owner
    until_ns = max(world.clock.now(), 1)
    at_ns = np.arange(0, until_ns, max(until_ns // SAMPLES, SECOND_NS))
    parts = []
    for owner, load in world.usage.loads_by_owner.items():
        requested = _sum_at(serving[owners[serving["pod_row"].to_numpy()] == owner], at_ns)
        replicas = _sum_at(pods[owners[pods["pod_row"].to_numpy()] == owner].assign(cpu_milli=1), at_ns)
        # While no replica serves, the last known request applies, or else the first.
        request = (pd.Series(requested).where(requested > 0) / replicas).ffill().bfill()
        demand = load.at(at_ns).astype(np.int64)
        rows = pd.DataFrame({"time_ns": at_ns, "workload": world.workloads.names[owner], "load_cpu_milli": demand})
        rows["load_replicas"] = demand / request
        parts.append(rows[(rows["load_cpu_milli"].diff() != 0) | (request.diff().abs() > 0)])
    return pd.concat(parts, ignore_index=True)


def loads_of(run: RunRecord, workload: str) -> pd.DataFrame:
    """Return a workload's rows of the frame `loads` that have a value in replicas, for a new or a loaded run."""
    frame = run.frames._built_in(_LOADS) if _LOADS in run.frames else pd.DataFrame()
    # In a run without the built-in frame, the name may belong to a custom frame.
    if not {"time_ns", "workload", "load_replicas"} <= set(frame):
        return pd.DataFrame()
    return frame[frame["workload"] == workload].dropna()


def _serving_requests(world: World, cpu: int, intervals: PodIntervals) -> pd.DataFrame:
    """Return intervals whose amounts add up to the CPU request of each pod while it served."""
    spans = pd.DataFrame({"pod_row": intervals.pod_rows, "start_ns": intervals.start_ns, "end_ns": intervals.end_ns})
    final = spans.assign(cpu_milli=world.state.pod_request[intervals.pod_rows, cpu])
    # The state has only a pod's last request, so each resize is subtracted from the time before it.
    resizes = Resizes.from_events(world.sink, world.state.schema)
    changes = pd.DataFrame({"pod_row": resizes.pod_rows, "at_ns": resizes.at_ns, "cpu_milli": -resizes.growth[cpu]})
    earlier = spans.merge(changes, on="pod_row")
    earlier["end_ns"] = np.clip(earlier["at_ns"], earlier["start_ns"], earlier["end_ns"])
    return pd.concat([final, earlier[final.columns]])


def _sum_at(intervals: pd.DataFrame, at_ns: Ints) -> Ints:
    """Return, for each time, the sum of the amounts of the intervals that contain it."""
    # Add each amount at the first time in its interval, and subtract it at the first time after the interval.
    changes = np.zeros(len(at_ns) + 1, dtype=np.int64)
    amounts = intervals["cpu_milli"].to_numpy()
    np.add.at(changes, np.searchsorted(at_ns, intervals["start_ns"].to_numpy()), amounts)
    np.subtract.at(changes, np.searchsorted(at_ns, intervals["end_ns"].to_numpy()), amounts)
    return np.cumsum(changes[:-1])

"""Choose the periods of a history in which a replay runs the HPAs.

They are the busiest 24 hours, and the time around each workload's peak.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import DAY_NS, SECOND_NS
from k8slab.operations.plans.sizing.measurements import Series
from k8slab.operations.plans.sizing.replay import Window

_GRID_NS: Final = 300 * SECOND_NS
_MAX_GRID_POINTS: Final = 10_000
# An HPA gets this long before a peak of its load to add replicas.
_RAMP_NS: Final = 900 * SECOND_NS
# The last sample is held at least this long, so that an HPA can react to it.
_LAST_SAMPLE_NS: Final = 300 * SECOND_NS


class Schedule(NamedTuple):
    """When the HPAs of a replay sync.

    windows : the busiest 24 hours, each workload's memory peak, and each autoscaled workload's CPU peak
    busiest : the time around the highest CPU usage of the autoscaled workloads together
    step_ns : the usual time between two samples
    """

    windows: list[Window]
    busiest: Window
    step_ns: int
    end_ns: int


def schedule_of(series: Collection[Series], autoscaled: Collection[str], crowded_ns: Sequence[Ints] = ()) -> Schedule:
    """Return the schedule. `crowded_ns` has, for each workload that outgrows the dump, the times of its most pods."""
    step_ns, end_ns, grid_ns = _grid(series, max((int(times_ns[-1]) for times_ns in crowded_ns), default=0))
    # By resource and workload, the usage of all its pods at each time of the grid.
    totals: defaultdict[tuple[str, str], Floats] = defaultdict(lambda: np.zeros(len(grid_ns)))
    for item in series:
        totals[item.resource, item.workload] += item.pods * _on_grid(item, grid_ns, step_ns)
    cpu = {workload: total for (resource, workload), total in totals.items() if resource == CPU}
    # The load of the cluster is its CPU usage, or its memory usage if there are no CPU samples.
    load = np.sum(list((cpu or totals).values()), axis=0)
    scaled = [cpu[workload] for workload in autoscaled if workload in cpu]
    scaled_load = np.sum(scaled or [load], axis=0)
    busiest = around(int(grid_ns[scaled_load.argmax()]))
    windows = [_busiest_day(load, grid_ns), busiest, *_memory_peaks(series)]
    windows += [around(int(grid_ns[total.argmax()])) for total in (load, *scaled)]
    windows += [around(int(at_ns[np.interp(at_ns, grid_ns, scaled_load).argmax()])) for at_ns in crowded_ns]
    return Schedule(merged(windows, end_ns), busiest, step_ns, end_ns)


def _grid(series: Collection[Series], until_ns: int = 0) -> tuple[int, int, Ints]:
    """Return the usual time between two samples, their end, and regular times up to that end."""
    longest = max(series, key=lambda item: len(item.at_ns))
    step_ns = int(np.median(np.diff(longest.at_ns))) if len(longest.at_ns) > 1 else _GRID_NS
    end_ns = max(0, until_ns, *(int(item.at_ns[-1]) for item in series)) + max(step_ns, _LAST_SAMPLE_NS)
    return step_ns, end_ns, np.arange(0, end_ns, max(min(step_ns, _GRID_NS), end_ns // _MAX_GRID_POINTS))


def total_usage(series: Collection[Series]) -> tuple[Floats, Floats]:
    """Return the usage of one resource by a workload over time, in total and by its average pod."""
    step_ns, _, grid_ns = _grid(series)
    by_pod: defaultdict[tuple[str, int], dict[str, Floats]] = defaultdict(dict)
    for item in series:  # A table without times may have several rows for a container.
        own = by_pod[item.pod, item.pods]
        own[item.container] = np.maximum(own.get(item.container, 0), _on_grid(item, grid_ns, step_ns))
    usage = np.array([sum(own.values()) for own in by_pod.values()])
    pods = np.array([count for _, count in by_pod])
    return pods @ usage, pods @ usage / np.maximum(pods @ (usage > 0), 1)


def around(at_ns: int) -> Window:
    """Return the window in which the HPAs react to the usage at one time."""
    return Window(max(at_ns - _RAMP_NS, 0), at_ns + _GRID_NS)


def merged(windows: Iterable[Window], end_ns: int) -> list[Window]:
    """Return the windows in order, without overlaps and without the time after `end_ns`."""
    result: list[Window] = []
    for window in sorted(windows):
        if result and window.start_ns <= result[-1].end_ns:
            result[-1] = Window(result[-1].start_ns, max(window.end_ns, result[-1].end_ns))
        else:
            result.append(window)
    return [Window(window.start_ns, min(window.end_ns, end_ns)) for window in result if window.start_ns < end_ns]


def _on_grid(series: Series, grid_ns: Ints, step_ns: int) -> Floats:
    """Return the usage at each time of the grid.

    The history of a single pod is 0 before its first sample, and again one step after its last. Any other series
    keeps its first and its last value.
    """
    # The index of the latest sample at each time, or -1 before the first sample.
    samples = np.searchsorted(series.at_ns, grid_ns, side="right") - 1
    values = np.nan_to_num(series.values[np.maximum(samples, 0)])
    if series.pods == 1 and (len(series.at_ns) > 1 or series.at_ns[0] > 0):
        values[(samples < 0) | (grid_ns >= series.at_ns[-1] + step_ns)] = 0
    return values


def _busiest_day(load: Floats, grid_ns: Ints) -> Window:
    """Return the 24 hours with the highest total load."""
    # The load from grid point i up to grid point j is sums[j] - sums[i]. ends[i] is the point one day after point i.
    sums = np.append(0, np.cumsum(load))
    ends = np.searchsorted(grid_ns, grid_ns + DAY_NS)
    start_ns = int(grid_ns[(sums[ends] - sums[:-1]).argmax()])
    return Window(start_ns, start_ns + DAY_NS)


def _memory_peaks(series: Iterable[Series]) -> list[Window]:
    """Return the time of each workload's highest sample."""
    peaks: dict[str, tuple[float, int]] = {}
    for item in series:
        if item.resource == MEMORY:
            values = np.nan_to_num(item.values)
            peak = float(values.max()), max(int(item.at_ns[values.argmax()]), 0)
            peaks[item.workload] = max(peak, peaks.get(item.workload, peak))
    return [Window(at_ns, at_ns + _GRID_NS) for _, at_ns in peaks.values()]

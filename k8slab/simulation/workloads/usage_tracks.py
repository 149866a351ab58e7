"""Sort measured samples into step functions, and combine series that begin and end at different times.

A series is often a sum: a pod is the sum of its containers, and a workload is the sum of its pods. The sum is called
the "whole", and the summed series its "parts". The whole has a sample whenever one of its parts has one. A part counts
from its first sample until one step after its last, but not in its gaps. A "step" is the usual time between two
samples. If no part has a sample, as when scrapes fail, the last sum holds.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.simulation.workloads.usage_series import Containers, Track
lazy from k8slab.datasets.tables.usage_samples import UsageSamples

# Samples that are further apart than this many steps have a gap between them. Scrapes jitter by less.
GAP_STEPS: Final = 1.5
# With fewer samples, the intervals of a series may all be gaps, so it gets the step of the source.
SAMPLES_FOR_OWN_STEP: Final = 5
# A series with at least this many regular samples counts as measured, and not as written by hand.
_SAMPLES_OF_A_MEASUREMENT: Final = 3
# Prometheus repeats the last sample of a container for this long.
_LOOKBACK_NS: Final = 300 * SECOND_NS
# A counter rises in at least this share of its changes, and falls only when it restarts. A few rises prove nothing.
_COUNTER_SHARE_OF_CHANGES: Final = 0.85
_COUNTER_LEAST_CHANGES: Final = 7
# cAdvisor reports the total of a pod with the container name "", and its pause container as "" or "POD".
_NOT_CONTAINERS: Final = ("", "POD")


class Samples(NamedTuple):
    """One series: ascending times, and a value for each."""

    at_ns: Ints
    value: Floats


class SampleTimes(NamedTuple):
    """How a source was sampled.

    step_ns  : the usual time between two samples of a series, or 0 if all samples have the same time
    is_dated : whether the times are dates, which means that they were measured
    """

    step_ns: int
    is_dated: bool

    @classmethod
    def of(cls, first: Ints, at_ns: Ints, is_dated: bool) -> SampleTimes:
        """Find the step of series that are laid out as in a `Track`."""
        intervals = np.diff(at_ns, prepend=0)
        intervals[first[first < len(at_ns)]] = 0  # the first sample of a series has no predecessor
        intervals = intervals[intervals > 0]
        if not len(intervals):
            intervals = np.diff(np.unique(at_ns))
        return cls(_lower_median(intervals) if len(intervals) else 0, is_dated)

    def expiry_ns(self, at_ns: Ints, is_replaced: bool) -> Ints:
        """Return int64[n]: until when each sample of a series counts.

        is_replaced : whether the series ends before the start of the series that ends last, as an init container does

        A sample normally counts until the next one, and the last sample forever. In a measured series, which has dates
        or a regular step, the last sample and each sample before a gap count for only one step. The last sample of a
        replaced series also counts for only one step.
        """
        intervals = np.diff(at_ns)
        expiry_ns = np.append(at_ns[1:], NEVER)
        is_regular = len(at_ns) >= _SAMPLES_OF_A_MEASUREMENT and _lower_median(intervals) == self.step_ns
        is_measured = self.is_dated or is_regular
        # A table that was written by hand has a row only where a value changes.
        if not self.step_ns or not (is_measured or is_replaced):
            return expiry_ns
        step_ns = _lower_median(intervals) if len(at_ns) >= SAMPLES_FOR_OWN_STEP else self.step_ns
        precedes_gap = (intervals > GAP_STEPS * step_ns) & is_measured
        lasts_one_step = np.append(precedes_gap, True)  # The appended entry is for the last sample.
        expiry_ns[lasts_one_step] = at_ns[lasts_one_step] + step_ns
        return expiry_ns

    def expiries_ns(self, parts: Sequence[Samples]) -> list[Ints]:
        """Return `expiry_ns` for each part of a whole."""
        latest = max(parts, key=lambda part: part.at_ns[-1])
        # The parts that end before `latest` begins were replaced by it. If `latest` has only a single row, that
        # row is a change of value, and replaces no part.
        replaced_ns = latest.at_ns[0] if len(latest.at_ns) > 1 else -NEVER
        return [self.expiry_ns(part.at_ns, bool(part.at_ns[-1] < replaced_ns)) for part in parts]


def _lower_median(values: Ints) -> int:
    middle = (len(values) - 1) // 2
    return int(np.partition(values, middle)[middle])


def almost_only_rises(values: Floats, first: Ints) -> bool:
    """Return whether most of the series that change often rise as counters do. `first` is as in a `Track`."""
    signs = np.sign(np.diff(values, prepend=0.0))
    starts = first[:-1]
    signs[starts] = 0  # The first sample of a series has no predecessor.
    changes = np.add.reduceat(np.abs(signs), starts)
    rises = np.add.reduceat(np.maximum(signs, 0), starts)
    is_rising = (rises >= _COUNTER_SHARE_OF_CHANGES * changes)[changes >= _COUNTER_LEAST_CHANGES]
    return bool(is_rising.sum() > len(is_rising) / 2)


def common_times(parts: Sequence[Samples]) -> Ints:
    """Return the ascending times at which any part has a sample."""
    if all(np.array_equal(part.at_ns, parts[0].at_ns) for part in parts[1:]):
        return parts[0].at_ns
    return np.unique(np.concatenate([part.at_ns for part in parts]))


def current_samples(at_ns: Ints, expiry_ns: Ints, times_ns: Ints) -> tuple[Ints, Ints]:
    """Return the positions in `times_ns` at which a series counts, and its sample at each."""
    # Take the times within the life of the series, find the latest sample at each, and drop the expired samples.
    start, stop = np.searchsorted(times_ns, [at_ns[0], expiry_ns[-1]])
    positions = np.arange(start, stop)
    samples = np.searchsorted(at_ns, times_ns[positions], side="right") - 1
    is_current = times_ns[positions] < expiry_ns[samples]
    return positions[is_current], samples[is_current]


def samples_of(track: Track, series: int) -> Samples:
    """Return a view of one series."""
    rows = slice(track.first[series], track.first[series + 1])
    return Samples(track.at_ns[rows], track.value[rows])


def as_track(series: Sequence[Samples], is_fraction: bool) -> Track:
    """Return the series in one set of arrays."""
    first = np.cumsum([0, *(len(item.at_ns) for item in series)])
    at_ns = np.concatenate([item.at_ns for item in series])
    return Track(first, at_ns, np.concatenate([item.value for item in series]), is_fraction)


class ContainerRows(NamedTuple):
    """The containers of one series.

    names  : the names of the containers
    values : as in `Containers`, or None if the series has only one container
    """

    names: tuple[str, ...]
    values: Floats | None

    def beside(self, total: Samples) -> Containers:
        """Return the containers with the times of their sum."""
        return Containers(self.names, total.at_ns, total.value[None, :] if self.values is None else self.values)


class SortedUsage(NamedTuple):
    """The usage of one resource.

    track      : one series for each name
    containers : the containers of each series that has any
    notices    : the notices about skipped and doubtful series
    """

    track: Track
    containers: dict[int, ContainerRows]
    notices: list[Notice]


def sort_usage(samples: UsageSamples, resource: str, start_s: float) -> SortedUsage:
    """Sort the samples of a resource by name and time, and add up the containers of each name."""
    keys, track = _sorted_series(samples, resource, start_s)
    notices = []
    if resource == CPU and samples.cpu_unit != "stated" and len(keys) and almost_only_rises(track.value, track.first):
        remedy = "If it is a counter of CPU seconds, give its increase per second instead."
        notices.append(Notice("doubtful-unit", f"{samples.origin}: cpu keeps rising, and was read as it is. {remedy}"))
    has_containers = len(samples.containers) != 1 or bool(samples.containers[0])
    if not has_containers:
        # Each key is then the number of a name. A name without samples starts where the next one does, so it is empty.
        series_of_name = np.searchsorted(keys, np.arange(len(samples.names) + 1))
        return SortedUsage(track._replace(first=track.first[series_of_name]), {}, notices)

    # Add up the real containers of each name. A name without any keeps the total of its pod or its pause container.
    sampling = SampleTimes.of(track.first, track.at_ns, samples.clock == "date")
    totals = []
    containers = {}
    skipped = 0
    for number, parts in enumerate(_parts_by_name(samples, keys, track)):
        named = {name: parts[name] for name in sorted(parts) if name not in _NOT_CONTAINERS}
        if named:
            total, containers[number] = _add_up(named, sampling, lingers=resource == MEMORY and sampling.is_dated)
            skipped += len(parts) - len(named)
        else:
            total = parts.get("") or parts.get("POD") or Samples(track.at_ns[:0], track.value[:0])
            skipped += max(len(parts) - 1, 0)
        totals.append(total)
    if skipped:
        message = (
            f"{samples.origin}: skipped {skipped:,} series of {resource} for pause containers and "
            "whole pods, and added up the other containers"
        )
        notices.append(Notice("skipped-usage", message, skipped))
    return SortedUsage(as_track(totals, track.is_fraction), containers, notices)


def _parts_by_name(samples: UsageSamples, keys: Ints, track: Track) -> list[dict[str, Samples]]:
    """Group the result of `_sorted_series`: for each name, return the series of each of its containers."""
    parts_by_name: list[dict[str, Samples]] = [{} for _ in samples.names]
    for series, key in enumerate(keys.tolist()):
        name_number, container_number = divmod(key, len(samples.containers))
        container = samples.containers[container_number]
        parts_by_name[name_number][container] = samples_of(track, series)
    return parts_by_name


def _add_up(parts: dict[str, Samples], sampling: SampleTimes, lingers: bool) -> tuple[Samples, ContainerRows]:
    """Add up the containers of a pod. With `lingers`, a container's last value may be repeated after it has ended."""
    series = list(parts.values())
    if len(series) == 1:
        return series[0], ContainerRows(tuple(parts), None)
    times_ns = common_times(series)
    values = np.full((len(series), len(times_ns)), np.nan)
    # The main container is the one that ends last.
    main_times_ns = max(series, key=lambda part: (part.at_ns[-1], part.at_ns[0])).at_ns
    for row, part, expiry_ns in zip(values, series, sampling.expiries_ns(series), strict=True):
        positions, samples = current_samples(part.at_ns, expiry_ns, times_ns)
        row[positions] = part.value[samples]
        # An init container has freed its memory before the main container starts, but seems to overlap with it,
        # because Prometheus repeats its last sample. So it does not count while the main container has samples.
        if lingers and _is_init_container(part.at_ns, main_times_ns):
            row[np.isin(times_ns, main_times_ns)] = np.nan
    return Samples(times_ns, np.nansum(values, axis=0)), ContainerRows(tuple(parts), values)


def _is_init_container(times_ns: Ints, main_times_ns: Ints) -> bool:
    """Return whether a container's samples start first, and end soon after the main container's samples start."""
    starts_first = times_ns[0] <= main_times_ns[0]
    ends_early = times_ns[-1] < min(main_times_ns[0] + _LOOKBACK_NS, main_times_ns[-1])
    return bool(starts_first and ends_early)


def _sorted_series(samples: UsageSamples, resource: str, start_s: float) -> tuple[Ints, Track]:
    """Sort the samples of a resource into one series for each pair of a name and a container.

    Each pair has the key: number of the name * number of containers + number of the container. Returns the ascending
    keys of the pairs that have samples, and a track with the series of each.
    """
    container_count = len(samples.containers)
    keys = samples.codes if samples.parts is None else samples.codes.astype(np.int64) * container_count + samples.parts
    seconds = samples.seconds
    values = samples.amounts[resource]
    known = ~np.isnan(values)
    if not known.all():
        keys = keys[known]
        seconds = seconds[known]
        values = values[known]
    # Dates in float64 are exact to the microsecond.
    at_ns = np.rint((seconds - start_s) * 1e6).astype(np.int64) * 1000
    order = _order(keys, at_ns)
    keys = keys[order]
    at_ns = at_ns[order]
    values = values[order]

    # Samples with the same key and time must agree, and only one of them is kept.
    repeats = np.flatnonzero((keys[1:] == keys[:-1]) & (at_ns[1:] == at_ns[:-1]))
    conflicts = repeats[values[repeats] != values[repeats + 1]]
    if len(conflicts):
        name = samples.names[keys[conflicts[0]] // container_count]
        row = np.flatnonzero(known)[order][conflicts[0] + 1]
        subject = f"{samples.subject} {name!r}" if name else "without a column of names, the table"
        problem = (
            f"{subject} has different values of {resource} at the same time. "
            "Add the column time, namespace or container, select rows with where=, or aggregate them."
        )
        if samples.cells is None:
            raise InputError(f"{samples.origin}: {problem}")
        raise InputError(samples.cells.advised(f"{samples.cells.describe(row)}: {problem}"))
    if len(repeats):
        keys = np.delete(keys, repeats)
        at_ns = np.delete(at_ns, repeats)
        values = np.delete(values, repeats)

    # A series starts wherever the key changes.
    starts = np.flatnonzero(np.diff(keys, prepend=-1))
    return keys[starts], Track(np.append(starts, len(keys)), at_ns, values, resource in samples.fractions)


def _order(keys: Ints, at_ns: Ints) -> Ints:
    """Return the order by key and time. Most sources list the samples of each key in order, which saves one sort."""
    # NumPy sorts small integer types much faster.
    small_keys = keys.astype(np.min_scalar_type(keys.max(initial=0)))
    order = np.argsort(small_keys, kind="stable")
    goes_back = (np.diff(small_keys[order]) == 0) & (np.diff(at_ns[order]) < 0)
    return np.lexsort((at_ns, keys)) if goes_back.any() else order

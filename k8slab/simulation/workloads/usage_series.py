"""Step functions of usage, and the function that each pod of a run follows.

A "series" is one step function: each sample holds until the next one. A `Track` stores all series of one resource one
after another. Series k has the samples from `first[k]` up to `first[k + 1]` of `at_ns` and `value`. For example,
first = [0, 2, 2, 3] describes series with two samples, no samples and one sample. In `PodSeries`, a `resource` is an
index into the state's schema.
"""

from collections.abc import Collection, Mapping
from functools import cached_property
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU, GPU, is_gpu
from k8slab.kernels.runtime.usage_samples import add_integrals, current_samples, list_steps
from k8slab.state.migrations import Migrations
from k8slab.state.tables import Column
lazy from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.workloads.scrape_ties import scraped_track_times_ns


class Track(NamedTuple):
    """K step functions of one resource. See `kernels.runtime.usage_samples` for the arrays.

    is_fraction : whether the values are fractions of the request, and not cores, bytes or GPUs
    """

    first: Ints
    at_ns: Ints
    value: Floats
    is_fraction: bool

    def means(self) -> Floats:
        """Return float64[K]: the mean of each series over time. The last sample lasts for the average interval."""
        counts = np.diff(self.first)
        series_of_sample = np.repeat(np.arange(len(counts)), counts)

        # Each sample lasts until the next. The last sample of a series has no next one, so its entry is replaced.
        length_ns = np.diff(self.at_ns, append=0).astype(np.float64)
        has_samples = counts > 0
        first_sample = self.first[:-1][has_samples]
        last_sample = self.first[1:][has_samples] - 1
        span_ns = self.at_ns[last_sample] - self.at_ns[first_sample]
        interval_count = np.maximum(last_sample - first_sample, 1)
        length_ns[last_sample] = np.maximum(span_ns / interval_count, 1)

        # Weight the values by these lengths, and sum by series.
        totals = np.bincount(series_of_sample, weights=length_ns * self.value, minlength=len(counts))
        total_ns = np.bincount(series_of_sample, weights=length_ns, minlength=len(counts))
        return np.asarray(totals / np.maximum(total_ns, 1))

    def peaks(self) -> Floats:
        """Return float64[K]: the highest value of each series, or 0 for an empty one."""
        peaks = np.zeros(len(self.first) - 1)
        has_samples = np.diff(self.first) > 0
        # reduceat takes the maximum from each start up to the next start, so empty series must be left out.
        peaks[has_samples] = np.maximum.reduceat(self.value, self.first[:-1][has_samples])
        return peaks


class Containers(NamedTuple):
    """The usage of one resource by the C containers of a pod. It adds up to the pod's series, which has the same times.

    names  : in alphabetical order. Empty if the source does not name containers
    at_ns  : int64[T]       ascending. A sample holds until the next one, and the first also before its time
    values : float64[C, T]  NaN while a container is not running. Do not modify it
    """

    names: tuple[str, ...]
    at_ns: Ints
    values: Floats


NO_CONTAINERS: Final = Containers((), np.zeros(0, dtype=np.int64), np.zeros((0, 0)))


class Assignment(NamedTuple):
    """The series of n pods.

    series   : int64[n]  -1 for a pod without a series
    shift_ns : int64[n]  the time in the series at which the pod begins
    weights  : float64[n] by resource row: the factor on the values. The default is 1
    """

    series: Ints
    shift_ns: Ints
    weights: Mapping[int, Floats]


class SeriesSource(Protocol):
    """Samples, and the rule that gives them to pods."""

    @property
    def tracks(self) -> Mapping[str, Track]:
        """The series of "cpu", "memory" and "gpu", as far as there are any."""

    @property
    def follows_age(self) -> bool:
        """Whether times count from the start of a pod's containers, and not from the start of the run."""

    @property
    def period_ns(self) -> int:
        """The period with which the series repeat, or 0."""

    def assign(self, world: World, pod_rows: Ints) -> Assignment:
        """Return the series of new pods. The first call has all pods that no workload owns."""


class Current(NamedTuple):
    """The usage of n pods, and the time until which it holds."""

    amount: Floats
    until_ns: Ints


class PodSeries:
    """The samples of the pods of one run. Apart from `covers`, the methods take only pods that have samples.

    resources : the tracks, by the row of their resource in the state
    """

    def __init__(self, world: World, source: SeriesSource) -> None:
        self._world = world
        self.source = source
        kinds = [GPU if is_gpu(name) else name for name in world.state.schema.names]
        self.resources = {row: source.tracks[kind] for row, kind in enumerate(kinds) if kind in source.tracks}
        # The `Assignment` of each pod, by pod row. `_assign_new_pods` extends these columns when they are read.
        self._series = Column(np.int64)
        self._shift_ns = Column(np.int64)
        self._weights = {row: Column(np.float64) for row in self.resources}
        self._assign_new_pods()

    def _assign_new_pods(self) -> None:
        known_count = len(self._series.view)
        count = self._world.state.pod_count
        if known_count == count:
            return
        assignment = self.source.assign(self._world, np.arange(known_count, count))
        self._series.extend(count - known_count, assignment.series)
        self._shift_ns.extend(count - known_count, assignment.shift_ns)
        for row, column in self._weights.items():
            column.extend(count - known_count, assignment.weights.get(row, 1.0))

    @property
    def sampled_resources(self) -> Collection[int]:
        """The resources of which any pod can have samples."""
        return self.resources

    @property
    def of_pods(self) -> Ints:
        """int64[P]: the series of each pod, or -1."""
        self._assign_new_pods()
        return self._series.view

    def covers(self, pod_rows: Ints, resource: int) -> Mask:
        """Return bool[n]: which pods follow samples of a resource. A shared load replaces the samples of CPU."""
        if resource not in self.resources:
            return np.zeros(len(pod_rows), dtype=np.bool_)
        series = self.of_pods[pod_rows]
        first = self.resources[resource].first
        state = self._world.state
        has_samples = first[series + 1] > first[series]
        covered: Mask = (series >= 0) & has_samples
        name = state.schema.names[resource]
        if name == CPU and self._world.usage.loads_by_owner:
            covered &= ~np.isin(state.pod_owner[pod_rows], list(self._world.usage.loads_by_owner))
        if is_gpu(name):
            covered &= state.pod_request[pod_rows, resource] > 0
        return covered

    def containers(self, pod_row: int, resource: int) -> Containers:
        """Return the samples of each container of any pod, in the unit of the state, or `NO_CONTAINERS`.

        The times count from the start of the run, or from the start of the pod's containers if `source.follows_age`.
        Pods with the same entry in `of_pods` have the same containers and times. If a pod shares a load, its CPU
        samples give only the proportions of its containers.
        """
        series = int(self.of_pods[pod_row])
        # Generated usage has no containers.
        containers_of = getattr(self.source, "containers", None)
        if containers_of is None or series < 0 or resource not in self.resources:
            return NO_CONTAINERS
        name = self._world.state.schema.names[resource]
        found: Containers = containers_of(series, GPU if is_gpu(name) else name)
        return found._replace(values=found.values * self._scale(np.array([pod_row]), resource)[0])

    def current(self, pod_rows: Ints, resource: int, now_ns: int, *, is_scraped: bool = False) -> Current:
        """Return the usage of pods, or what a scrape shows of it. Those that do not run yet count as starting now."""
        track = (self._scraped if is_scraped else self.resources)[resource]
        sample, until_ns = np.empty((2, len(pod_rows)), dtype=np.int64)
        origin_ns = self._origin_ns(pod_rows, np.minimum(self._world.state.pod_runs_ns[pod_rows], now_ns))
        series = self.of_pods[pod_rows]
        current_samples(track.first, track.at_ns, self.source.period_ns, series, origin_ns, now_ns, sample, until_ns)
        return Current(track.value[sample] * self._scale(pod_rows, resource), until_ns)

    @cached_property
    def _scraped(self) -> dict[int, Track]:
        """The tracks, with the times from which a scrape shows each value."""
        return {
            row: track._replace(at_ns=scraped_track_times_ns(track.first, track.at_ns, track.value))
            for row, track in self.resources.items()
        }

    def means(self, pod_rows: Ints, resource: int) -> Floats:
        """Return float64[n]: the mean of each pod's samples."""
        return np.asarray(self._means[resource][self.of_pods[pod_rows]] * self._scale(pod_rows, resource))

    @cached_property
    def _means(self) -> dict[int, Floats]:
        return {row: track.means() for row, track in self.resources.items()}

    def peaks(self, pod_rows: Ints, resource: int) -> Floats:
        """Return float64[n]: the highest of each pod's samples."""
        return np.asarray(self._peaks[resource][self.of_pods[pod_rows]] * self._scale(pod_rows, resource))

    @cached_property
    def _peaks(self) -> dict[int, Floats]:
        return {row: track.peaks() for row, track in self.resources.items()}

    def steps(
        self, pod_rows: Ints, started_ns: Ints, start_ns: Ints, end_ns: Ints, resource: int, *, is_scraped: bool = False
    ) -> tuple[Ints, Ints, Floats]:
        """Return the steps from `start_ns` to `end_ns` of pods whose containers have run since `started_ns`.

        The first array has the number of steps of each pod. The other two have the time and the amount of each step,
        pod after pod. With `is_scraped`, the times are those from which a scrape shows the steps.
        """
        track = (self._scraped if is_scraped else self.resources)[resource]
        series = self.of_pods[pod_rows]
        origin_ns = self._origin_ns(pod_rows, self.container_starts_ns(pod_rows, started_ns))
        stop_ns = np.minimum(end_ns, self._world.until_ns)
        inputs = track.first, track.at_ns, self.source.period_ns, series, origin_ns, start_ns, stop_ns

        # With empty output arrays, the kernel only counts the steps. The second call then fills arrays of that size.
        counts = np.empty(len(pod_rows), dtype=np.int64)
        no_output = np.empty(0, dtype=np.int64)
        list_steps(*inputs, counts, no_output, no_output)
        step_ns, sample_of_step = np.empty((2, counts.sum()), dtype=np.int64)
        list_steps(*inputs, counts, step_ns, sample_of_step)

        scale_of_step = np.repeat(self._scale(pod_rows, resource), counts)
        return counts, step_ns, track.value[sample_of_step] * scale_of_step

    def integrals(self, spans: Spans, resource: int, edges: Ints, groups: int) -> Floats:
        """Return float64[groups, B]: the usage in the spans of each group, in amount * ns, in the bins of `edges`."""
        track = self.resources[resource]
        rows = spans.pod_rows
        integrals = np.zeros((groups, len(edges) - 1))
        add_integrals(
            track.first,
            track.at_ns,
            track.value,
            self.source.period_ns,
            self.of_pods[rows],
            self._origin_ns(rows, self.container_starts_ns(rows, spans.started_ns)),
            self._scale(rows, resource),
            spans.from_ns,
            spans.until_ns,
            spans.group,
            edges,
            integrals,
        )
        return integrals

    def container_starts_ns(self, pod_rows: Ints, from_ns: Ints) -> Ints:
        """Return when the containers started that ran on a node from these times on, if their usage depends on that."""
        if not self.source.follows_age:
            return from_ns
        return Migrations.of(self._world.state).container_starts_ns(pod_rows, from_ns)

    def _origin_ns(self, pod_rows: Ints, started_ns: Ints) -> Ints:
        """Return the time of the run that corresponds to time 0 of each pod's series."""
        return np.asarray((started_ns if self.source.follows_age else 0) - self._shift_ns.view[pod_rows])

    def _scale(self, pod_rows: Ints, resource: int) -> Floats:
        """Return float64[n]: the factor from the values of a series to the unit of the state."""
        weights = self._weights[resource].view[pod_rows]
        if self.resources[resource].is_fraction:
            return np.asarray(weights * self._world.usage.declared_requests(pod_rows, resource))
        # The state counts cpu and gpu in thousandths, and the GPUs of vendors in whole devices.
        name = self._world.state.schema.names[resource]
        return np.asarray(weights * (1000 if name in (CPU, GPU) else 1))


class Spans(NamedTuple):
    """Parts of the run times of containers. All fields are int64[n].

    pod_rows          : the pod of each span
    group             : the group in whose sum the span counts
    started_ns        : the start of the whole run time
    from_ns, until_ns : the start and the end of the span
    """

    pod_rows: Ints
    group: Ints
    started_ns: Ints
    from_ns: Ints
    until_ns: Ints

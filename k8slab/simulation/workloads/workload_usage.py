"""The usage of a workload, derived from the usage of the pods that it had over time.

A pod that exists at the start of a run follows its own samples. Before and after its samples, it follows the pods that
it replaced or that replaced it, so that their peaks are kept. At other times it follows the mean of the pods that were
running, as do all pods that the run creates.

Terms. A "series" is the usage of one recorded pod, identified by its number. The "life" of a recorded pod is the time
span of its samples. A "chain" lists the lives that one pod of the run follows, in order of time. A "segment" says which
series the pod follows from a certain time on. A "step" is the usual time between two samples.

For example, pod A has samples from 0 to 5 h and no longer exists, and pod B has samples from 6 h on. The chain of B is
[A, B], and its segments are A from 0, the mean from 5 h, and B from 6 h.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.simulation.workloads.usage_series import NO_CONTAINERS, Containers, Track
from k8slab.simulation.workloads.usage_tracks import Samples, SampleTimes, common_times, current_samples, samples_of

# In place of the number of a pod's series: the mean of the workload's pods.
MEAN: Final = -1


class Segment(NamedTuple):
    """A series, or `MEAN`, that a pod follows from a time until its next segment."""

    source: int
    from_ns: int


ONLY_MEAN: Final = (Segment(MEAN, -NEVER),)


class _Life(NamedTuple):
    """The time span in which one recorded pod has samples. `series` is the number of the pod's series."""

    series: int
    from_ns: int
    until_ns: int


class MeasuredLoad(RecordedLoad):
    """The CPU that the pods of a workload used together."""

    def __init__(self, cores: Samples) -> None:
        # A run may start before the samples, or among them.
        # The load begins with the last sample at or before time 0, or else with the first sample.
        first = max(int(np.searchsorted(cores.at_ns, 0, side="right")) - 1, 0)
        self.times_ns = np.append(0, cores.at_ns[first + 1 :])
        self.cpu_milli = np.rint(cores.value[first:] * 1000).astype(np.int64)
        # The last sample lasts as long as the one before it.
        last_interval_ns = self.times_ns[-1] - self.times_ns[-2] if len(self.times_ns) > 1 else 0
        self.duration_ns = int(self.times_ns[-1] + last_interval_ns)


class WorkloadUsage:
    """The usage of one resource by the recorded pods of a workload, of which at least one has samples.

    total, mean : the sum and the mean over the running pods, at each time at which a pod runs
    """

    def __init__(self, track: Track, members: Sequence[int], sampling: SampleTimes) -> None:
        self._sampling = sampling
        # The samples of each recorded pod that has any, by the number of its series.
        by_number = {number: samples_of(track, number) for number in members}
        self._pods = {number: pod for number, pod in by_number.items() if len(pod.at_ns)}
        pods = list(self._pods.values())
        times_ns = _thinned(common_times(pods), sampling.step_ns, max(len(pod.at_ns) for pod in pods))

        # At each of these times, add up the usage and count the running pods.
        total, running = np.zeros((2, len(times_ns)))
        self._lives = {}
        for (number, pod), expiry_ns in zip(self._pods.items(), sampling.expiries_ns(pods), strict=True):
            positions, samples = current_samples(pod.at_ns, expiry_ns, times_ns)
            total[positions] += pod.value[samples]
            running[positions] += 1
            self._lives[number] = _Life(number, int(pod.at_ns[0]), int(expiry_ns[-1]))
        self._running = running
        self.total = Samples(times_ns, total)
        self.mean = Samples(times_ns, total / running)

    def histories(self, present: Sequence[int]) -> list[tuple[Segment, ...]]:
        """Return the segments of each pod of the run. `present` has the series of each pod, or -1.

        A recorded pod that no longer exists extends the history of at most one pod. The chain of a pod is the list
        of the lives that it follows, in order of time.
        """
        # Each chain starts with the pod's own life. The lives of the pods that are gone then extend the chains.
        chains = [[self._lives[number]] if number in self._lives else [] for number in present]
        taken = set(present)
        gone = [life for number, life in self._lives.items() if number not in taken]
        if self._sampling.step_ns and gone and chains:
            unused = _prepend(chains, gone, self._sampling.step_ns)
            # The pods of a dump that is older than the samples also have successors.
            chains = _with_appended(chains, unused, self._sampling.step_ns)
        return [self._segments(chain) for chain in chains]

    def _segments(self, chain: list[_Life]) -> tuple[Segment, ...]:
        """Return a segment for each life of a chain. The mean fills each gap of a step or more, and the time after."""
        if not chain:
            return ONLY_MEAN
        step_ns = max(self._sampling.step_ns, 1)
        segments = []
        # The time up to which the segments so far have samples. It starts at the workload's first sample.
        covered_ns = int(self.mean.at_ns[0])
        # A life without an end comes from a table that was written by hand. Its first row also holds before its time,
        # so no mean precedes it.
        if chain[0].until_ns == NEVER:
            covered_ns = chain[0].from_ns
        for life in chain:
            if life.from_ns - covered_ns >= step_ns:
                segments.append(Segment(MEAN, covered_ns))
            segments.append(Segment(life.series, life.from_ns))
            covered_ns = life.until_ns
        # Other pods still have samples when the last life ends.
        if int(self.mean.at_ns[-1]) >= covered_ns:
            segments.append(Segment(MEAN, covered_ns))
        return tuple(segments)

    def samples(self, segments: Sequence[Segment]) -> Samples:
        """Return the series of a pod with these segments."""
        sources = [self.mean if item.source == MEAN else self._pods[item.source] for item in segments]
        at_ns, rows = _splice([source.at_ns for source in sources], segments)
        values = [source.value[source_rows] for source, source_rows in zip(sources, rows, strict=True)]
        return Samples(at_ns, np.concatenate(values))

    def containers(self, segments: Sequence[Segment], containers_of: Callable[[int], Containers]) -> Containers:
        """Return the containers that add up to `samples(segments)`, unless a pod's samples name none."""
        numbers = {item.source for item in segments}
        found = {number: containers_of(number) for number in numbers - {MEAN}}
        if MEAN in numbers:
            found[MEAN] = self._mean_containers(containers_of)
        sources = [found[item.source] for item in segments]
        if not all(source.names for source in sources):
            return NO_CONTAINERS
        names = sorted({name for source in sources for name in source.names})
        at_ns, rows = _splice([source.at_ns for source in sources], segments)
        parts = [_by_names(source, source_rows, names) for source, source_rows in zip(sources, rows, strict=True)]
        return Containers(tuple(names), at_ns, np.concatenate(parts, axis=1))

    def _mean_containers(self, containers_of: Callable[[int], Containers]) -> Containers:
        """Return the mean usage of each container over the running pods, at the times of `mean`."""
        found = [containers_of(number) for number in self._pods]
        if not all(pod.names for pod in found):
            return NO_CONTAINERS
        names = sorted({name for pod in found for name in pod.names})
        times_ns = self.mean.at_ns
        totals = np.full((len(names), len(times_ns)), np.nan)
        for pod, expiry_ns in zip(found, self._sampling.expiries_ns(list(self._pods.values())), strict=True):
            positions, samples = current_samples(pod.at_ns, expiry_ns, times_ns)
            before = totals[:, positions]
            added = _by_names(pod, samples, names)
            # A total stays NaN until some pod runs the container at that time.
            totals[:, positions] = np.where(np.isnan(before), added, before + np.nan_to_num(added))
        return Containers(tuple(names), times_ns, totals / self._running)


def _thinned(times_ns: Ints, step_ns: int, longest: int) -> Ints:
    """Keep only the last time of each step if the pods were scraped at different moments.

    Such scrapes give a distinct time for every sample. They are assumed if there are more than twice as many times as
    `longest`, the largest number of samples of one pod.
    """
    if not step_ns or len(times_ns) <= 2 * longest:
        return times_ns
    step_numbers = (times_ns - times_ns[0]) // step_ns
    # No step has the number -1, so the very last time is kept too.
    is_last_of_step = np.diff(step_numbers, append=-1) != 0
    return np.asarray(times_ns[is_last_of_step])


def _prepend(chains: list[list[_Life]], gone: list[_Life], step_ns: int) -> list[_Life]:
    """Prepend each life in `gone`, latest first, to the chain that it extends the most. Return the unused lives.

    The chains are changed in place. A life stays unused if it adds less than half a step to every chain.
    """
    starts_ns = np.array([chain[0].from_ns if chain else NEVER for chain in chains], dtype=np.float64)
    unused = []
    for life in sorted(gone, key=lambda life: (-life.until_ns, life.from_ns)):
        # By chain: how much of the life lies before the start of the chain. An empty chain gains the whole life.
        gains_ns = np.minimum(starts_ns, life.until_ns) - life.from_ns
        gains_most = gains_ns == gains_ns.max()
        # Of the chains that gain the most, the one that starts first leaves the smallest gap after the life.
        best = int(np.argmin(np.where(gains_most, starts_ns, np.inf)))
        if gains_ns[best] < step_ns / 2:
            unused.append(life)
            continue
        # Where the life overlaps the chain, the chain keeps its own samples.
        until_ns = min(life.until_ns, chains[best][0].from_ns) if chains[best] else life.until_ns
        chains[best].insert(0, life._replace(until_ns=until_ns))
        starts_ns[best] = life.from_ns
    return unused


def _with_appended(chains: list[list[_Life]], gone: list[_Life], step_ns: int) -> list[list[_Life]]:
    """Return the chains with the lives in `gone` added at their ends. This is `_prepend` in reversed time."""
    mirrored = [_reversed(chain) for chain in chains]
    _prepend(mirrored, _reversed(gone), step_ns)
    return [_reversed(chain) for chain in mirrored]


def _reversed(lives: list[_Life]) -> list[_Life]:
    """Mirror lives in time, so that their ends become their starts. Applying this twice restores them."""
    return [_Life(life.series, -life.until_ns, -life.from_ns) for life in reversed(lives)]


def _splice(times: Sequence[Ints], segments: Sequence[Segment]) -> tuple[Ints, list[Ints]]:
    """Return the times of a series that is made of segments, and the rows that it takes from the source of each.

    times : the sample times of each segment's source
    """
    ends_ns = [*(item.from_ns for item in segments[1:]), NEVER]
    spliced, rows = [], []
    for at_ns, segment, until_ns in zip(times, segments, ends_ns, strict=True):
        # A segment takes the sample that holds at its start, moved to that start, and all samples until its end.
        first = max(int(np.searchsorted(at_ns, segment.from_ns, side="right")) - 1, 0)
        stop = np.searchsorted(at_ns, until_ns)
        source_rows = np.arange(first, stop)
        rows.append(source_rows)
        spliced.append(np.maximum(at_ns[source_rows], segment.from_ns))
    return np.concatenate(spliced), rows


def _by_names(containers: Containers, samples: Ints, names: list[str]) -> Floats:
    """Return float64[len(names), len(samples)], with NaN for the containers that a pod lacks."""
    values = np.full((len(names), len(samples)), np.nan)
    values[[names.index(name) for name in containers.names]] = containers.values[:, samples]
    return values

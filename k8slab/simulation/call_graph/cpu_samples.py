"""The CPU time of the calls as the usage of their pods, joined with the samples of the argument `usage`.

During a run, the usage at a time is that of the last step that had ended by then, as a metrics server would show it.
Results over time show each step in its own place.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.call_graph.driver import STEP_NS, RequestDriver
from k8slab.simulation.call_graph.results import CpuStep
from k8slab.simulation.workloads.usage_series import Assignment, Current, PodSeries, SeriesSource, Spans, Track
lazy from k8slab.simulation.runtime.world import World


class _SeriesByPod(NamedTuple):
    """A `SeriesSource` in which each of the first `pod_count` pods has the series of its own row."""

    tracks: Mapping[str, Track]
    pod_count: int
    follows_age: bool = False
    period_ns: int = 0

    def assign(self, world: World, pod_rows: Ints) -> Assignment:
        return Assignment(np.where(pod_rows < self.pod_count, pod_rows, -1), np.zeros_like(pod_rows), {})


class SeriesWithCalls(PodSeries):
    """Gives the pods of the services the CPU that their calls used, and all else the samples of `source`, if any.

    Each method splits its pods into those of the services, marked `is_own`, and the others, which it passes on to the
    same method of `PodSeries`. That class documents the results.
    """

    def __init__(self, world: World, source: SeriesSource | None, driver: RequestDriver) -> None:
        super().__init__(world, source or _SeriesByPod({}, 0))
        self._driver = driver
        self._cpu = world.state.schema.index(CPU)
        # The steps from which `_as_series` has built its result, and that result.
        self._built: tuple[list[CpuStep], PodSeries] | None = None

    @property
    def sampled_resources(self) -> set[int]:
        return {*self.resources, self._cpu}

    def covers(self, pod_rows: Ints, resource: int) -> Mask:
        return super().covers(pod_rows, resource) | self._follows_calls(pod_rows, resource)

    def current(self, pod_rows: Ints, resource: int, now_ns: int, *, is_scraped: bool = False) -> Current:
        is_own = self._follows_calls(pod_rows, resource)
        found = Current(np.zeros(len(pod_rows)), np.full(len(pod_rows), (now_ns // STEP_NS + 1) * STEP_NS))
        if not is_own.all():
            others = super().current(pod_rows[~is_own], resource, now_ns, is_scraped=is_scraped)
            found.amount[~is_own], found.until_ns[~is_own] = others
        ended_count = min(now_ns // STEP_NS, len(self._driver.cpu_steps))
        if ended_count and len((step := self._driver.cpu_steps[ended_count - 1]).pods):
            positions = step.pods.searchsorted(pod_rows).clip(max=len(step.pods) - 1)
            has_run = is_own & (step.pods[positions] == pod_rows)
            found.amount[has_run] = 1000 * step.cores[positions[has_run]]
        return found

    def means(self, pod_rows: Ints, resource: int) -> Floats:
        """For the pods of the services, whose future is unknown, return the current usage."""
        is_own = self._follows_calls(pod_rows, resource)
        means = np.zeros(len(pod_rows))
        means[is_own] = self.current(pod_rows[is_own], resource, self._world.clock.now()).amount
        if not is_own.all():
            means[~is_own] = super().means(pod_rows[~is_own], resource)
        return means

    def peaks(self, pod_rows: Ints, resource: int) -> Floats:
        """For the pods of the services, whose future is unknown, return all the CPU of the largest node."""
        is_own = self._follows_calls(pod_rows, resource)
        peaks = np.full(len(pod_rows), float(self._world.state.allocatable[self._cpu].max(initial=0)))
        if not is_own.all():
            peaks[~is_own] = super().peaks(pod_rows[~is_own], resource)
        return peaks

    def steps(
        self, pod_rows: Ints, started_ns: Ints, start_ns: Ints, end_ns: Ints, resource: int, *, is_scraped: bool = False
    ) -> tuple[Ints, Ints, Floats]:
        is_own = self._follows_calls(pod_rows, resource)
        runs = pod_rows, started_ns, start_ns, end_ns
        if not is_own.any():
            return super().steps(*runs, resource, is_scraped=is_scraped)
        own = self._as_series().steps(pod_rows[is_own], started_ns[is_own], start_ns[is_own], end_ns[is_own], resource)
        if is_own.all():
            return own
        rest = ~is_own
        others = super().steps(
            pod_rows[rest], started_ns[rest], start_ns[rest], end_ns[rest], resource, is_scraped=is_scraped
        )
        # Put the steps of both groups back into the order of the pods.
        own_counts, own_at_ns, own_amount = own
        other_counts, other_at_ns, other_amount = others
        counts = np.zeros(len(pod_rows), dtype=np.int64)
        counts[is_own] = own_counts
        counts[rest] = other_counts
        is_own_step = np.repeat(is_own, counts)
        at_ns = np.zeros(len(is_own_step), dtype=np.int64)
        at_ns[is_own_step] = own_at_ns
        at_ns[~is_own_step] = other_at_ns
        amount = np.zeros(len(is_own_step))
        amount[is_own_step] = own_amount
        amount[~is_own_step] = other_amount
        return counts, at_ns, amount

    def integrals(self, spans: Spans, resource: int, edges: Ints, groups: int) -> Floats:
        is_own = self._follows_calls(spans.pod_rows, resource)
        total = np.zeros((groups, len(edges) - 1))
        if is_own.any():
            total += self._as_series().integrals(Spans._make(part[is_own] for part in spans), resource, edges, groups)
        if not is_own.all():
            total += super().integrals(Spans._make(part[~is_own] for part in spans), resource, edges, groups)
        return total

    def _follows_calls(self, pod_rows: Ints, resource: int) -> Mask:
        if resource != self._cpu:
            return np.zeros(len(pod_rows), dtype=np.bool_)
        return self._world.usage.follows_calls(pod_rows)

    def _as_series(self) -> PodSeries:
        """Return all steps so far as ordinary samples."""
        _, steps = self._driver.until_now()
        pod_count = self._world.state.pod_count
        if self._built is None or self._built[0] is not steps or len(self._built[1].of_pods) != pod_count:
            # Each pod of a service also gets a sample of 0 before the run, so that no series is empty.
            own = np.flatnonzero(self._follows_calls(np.arange(pod_count), self._cpu))
            all_steps = [CpuStep(-STEP_NS, own, np.zeros(len(own))), *steps]
            pods = np.concatenate([step.pods for step in all_steps])
            at_ns = np.repeat([step.start_ns for step in all_steps], [len(step.pods) for step in all_steps])
            cores = np.concatenate([step.cores for step in all_steps])
            order = pods.argsort(kind="stable")
            first = pods[order].searchsorted(np.arange(pod_count + 1))
            track = Track(first, at_ns[order], cores[order], is_fraction=False)
            self._built = steps, PodSeries(self._world, _SeriesByPod({CPU: track}, pod_count))
        return self._built[1]

"""Faults of the heartbeats of healthy nodes: they flap, are slow, are lost or arrive late."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from k8slab.errors import InputError
from k8slab.simulation.distributions import Duration
from k8slab.simulation.health.fault_base import Fault, check_factor, check_probability_below_one
from k8slab.simulation.health.fault_times import (
    LATE,
    SILENT,
    SLOW,
    FaultTargets,
    FaultTimes,
    Weibull,
    combine_faults,
    draw_poisson_times,
    draw_renewals,
    fault_times,
)

type Range = Duration | Sequence[Duration]


@dataclass(frozen=True, kw_only=True)
class FlappingHeartbeats(Fault):
    """Episodes in which the heartbeats of an otherwise healthy node stop and resume repeatedly.

    All durations are means of exponential distributions, given as strings such as "10m" or in seconds.

    Parameters
    ----------
    mtbf : str or float
        Mean time between episodes on one node.
    duration : str, float or None, default "10m"
        Mean length of an episode. With None or "forever", it never ends.
    lost : str or float, default "60s"
        Mean length of each interval within an episode in which heartbeats are lost.
    heard : str or float, default "30s"
        Mean length of each interval within an episode in which heartbeats arrive.
    nodes : sequence of str or mapping of str to str, default ()
        The names of the affected nodes, or their labels, which also select nodes that join later. Empty means all.
    name : str, default "flapping"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "flapping"
    mtbf: Duration
    duration: Duration | None = "10m"
    lost: Duration = "60s"
    heard: Duration = "30s"
    nodes: Sequence[str] | Mapping[str, str] = ()

    def check(self) -> None:
        for key in ("mtbf", "duration", "lost", "heard"):
            self.ns(key)

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        rows = targets.rows(self.nodes)
        index, start, length = draw_renewals(
            len(rows), Weibull(self.ns("mtbf")), self.weibull("duration"), until_ns, rng
        )
        # Each round draws one silent interval and the following pause for every episode that is still going on. `now`,
        # `end` and `index` have one entry per such episode.
        parts = []
        now = start.copy()
        end = start + length
        while len(now):
            lost = np.minimum(Weibull(self.ns("lost")).draw(len(now), rng), end - now)
            parts.append(fault_times(now, SILENT, rows[index], lost))
            now = now + lost + Weibull(self.ns("heard")).draw(len(now), rng)
            ongoing = now < np.minimum(end, until_ns)
            now = now[ongoing]
            end = end[ongoing]
            index = index[ongoing]
        return combine_faults(parts)


@dataclass(frozen=True, kw_only=True)
class SlowNodes(Fault):
    """Episodes in which a node's heartbeats and probe responses are slow. Its pods' work is not delayed.

    Parameters
    ----------
    mtbf : str or float
        Mean time between episodes on one node (exponential), as a duration such as "30d" or in seconds.
    duration : str, float or None, default "30m"
        Mean length of an episode (exponential). With None or "forever", it never ends.
    factor : float or (float, float), default (2.0, 10.0)
        Slowdown factor of at least 1, or the range from which it is drawn uniformly.
    nodes : sequence of str or mapping of str to str, default ()
        The names of the affected nodes, or their labels, which also select nodes that join later. Empty means all.
    name : str, default "slow"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "slow"
    mtbf: Duration
    duration: Duration | None = "30m"
    factor: float | Sequence[float] = (2.0, 10.0)
    nodes: Sequence[str] | Mapping[str, str] = ()

    def check(self) -> None:
        self.ns("mtbf")
        self.ns("duration")
        self._factors()

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        rows = targets.rows(self.nodes)
        index, start, duration = draw_renewals(
            len(rows), Weibull(self.ns("mtbf")), self.weibull("duration"), until_ns, rng
        )
        return fault_times(start, SLOW, rows[index], duration, rng.uniform(*self._factors(), len(start)))

    def _factors(self) -> tuple[float, float]:
        factor = self.factor
        ends = tuple(factor) if isinstance(factor, Sequence) else (factor, factor)
        if len(ends) != 2:
            raise InputError(f"{self.where('factor')}: {factor!r}; expected a factor or a (min, max) pair")
        low, high = (check_factor(end, self.where("factor")) for end in ends)
        if low > high:
            raise InputError(f"{self.where('factor')}: minimum {low:g} is above maximum {high:g}")
        return low, high


@dataclass(frozen=True, kw_only=True)
class LostHeartbeats(Fault):
    """Independent random loss of single heartbeats.

    Parameters
    ----------
    probability : float
        Probability that a heartbeat is lost; at least 0 and less than 1.
    every : str or float, default "10s"
        The heartbeat interval, as a duration or in seconds. It should equal `Health.heartbeat`.
    nodes : sequence of str or mapping of str to str, default ()
        The names of the affected nodes, or their labels, which also select nodes that join later. Empty means all.
    name : str, default "lost-heartbeats"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.

    Notes
    -----
    A window of length `every` contains one heartbeat. Loss windows start at the times of a Poisson process with
    rate ``-ln(1 - probability) / every``, so each heartbeat is lost with the given probability.
    """

    kind: ClassVar[str] = "lost-heartbeats"
    probability: float
    every: Duration = "10s"
    nodes: Sequence[str] | Mapping[str, str] = ()

    def check(self) -> None:
        check_probability_below_one(self.probability, self.where("probability"))
        self.ns("every")

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        rows = targets.rows(self.nodes)
        every = self.ns("every")
        start = draw_poisson_times(_rate(self.probability, every) * len(rows), until_ns, rng)
        # Without nodes, `start` is empty too.
        node = rows[rng.integers(0, len(rows), len(start))] if len(rows) else start
        return fault_times(start, SILENT, node, np.full(len(start), every, dtype=np.int64))


@dataclass(frozen=True, kw_only=True)
class LateHeartbeats(LostHeartbeats):
    """Independent random delay of single heartbeats.

    Parameters
    ----------
    probability : float
        Probability that a heartbeat is delayed; at least 0 and less than 1.
    every : str or float, default "10s"
        The heartbeat interval, as a duration or in seconds. It should equal `Health.heartbeat`.
    nodes : sequence of str or mapping of str to str, default ()
        The names of the affected nodes, or their labels, which also select nodes that join later. Empty means all.
    delay : duration or pair of durations, default ("5s", "60s")
        The delay, or the range from which it is drawn uniformly.
    name : str, default "late-heartbeats"
        Name of the fault in frames and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "late-heartbeats"
    delay: Range = ("5s", "60s")

    def check(self) -> None:
        super().check()
        self.ns_range("delay")

    def draw(self, targets: FaultTargets, until_ns: int, rng: np.random.Generator) -> FaultTimes:
        lost = super().draw(targets, until_ns, rng)
        low, high = self.ns_range("delay")
        delay = np.floor(rng.uniform(low, high, len(lost.start_ns)))
        late = lost._replace(effect=np.full(len(delay), LATE, dtype=np.int8), value=delay)
        if low == high:
            return late
        # A heartbeat in several windows would get the largest of their delays. So a window ends when the next begins.
        order = np.lexsort((late.start_ns, late.node_row))
        has_next = np.diff(late.node_row[order]) == 0
        rows = order[:-1][has_next]
        late.duration_ns[rows] = np.minimum(late.duration_ns[rows], np.diff(late.start_ns[order])[has_next])
        return late.take(late.duration_ns > 0)


def _rate(probability: float, every_ns: int) -> float:
    """Return the Poisson rate, per ns, at which an interval of `every_ns` has an event with this probability."""
    return -math.log1p(-probability) / every_ns

"""Closed-form times at which probe results change.

The results equal those of calling `probes.step` once per period. A container's history consists of at most four
intervals: starting, healthy, unhealthy and recovered. Every probe within an interval has the same result, so the
time at which a threshold is reached follows from a division. The cost does not depend on the number of periods.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from k8slab.domain.columns import NEVER
from k8slab.domain.health.probes import INITIAL_RESULT, Probe, ProbeKind, ProbeResult
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

_GOOD: Final = ProbeResult.SUCCESS
_BAD: Final = ProbeResult.FAILURE


@dataclass(frozen=True)
class Probes:
    """The probes of a container; None for a probe that is not configured.

    timeout_seconds : a probe that takes longer fails
    latency_seconds : the application's response time, which a slow node multiplies
    """

    startup: Probe | None = None
    liveness: Probe | None = None
    readiness: Probe | None = None
    timeout_seconds: float = 1.0
    latency_seconds: float = 0.1

    def __post_init__(self) -> None:
        for kind in ProbeKind:
            probe: Probe | None = getattr(self, kind.value)
            if probe is not None and probe.kind is not kind:
                raise InputError(f"probes, {kind.value}: got a {probe.kind.value} probe; expected a {kind.value} probe")
        if not 0 <= self.latency_seconds <= self.timeout_seconds:
            raise InputError(
                f"probes: latency_seconds={self.latency_seconds:g}, timeout_seconds={self.timeout_seconds:g}; "
                "expected 0 <= latency <= timeout, or every probe would fail"
            )

    def fail_at(self, factor: float) -> bool:
        """Return whether the probes time out if the latency is multiplied by `factor`."""
        return self.latency_seconds * factor > self.timeout_seconds


class Life(NamedTuple):
    """Health history of one container.

    worker_ns    : when its pod was bound; probe periods are counted from this time
    started_ns   : when the container started
    up_ns        : when its application begins to respond
    unhealthy_ns : when it stops responding, or NEVER
    recovered_ns : when it responds again, or NEVER
    """

    worker_ns: int
    started_ns: int
    up_ns: int
    ill_ns: int = NEVER
    well_ns: int = NEVER


class Verdicts(NamedTuple):
    """The kubelet's actions on a container.

    ready     : (time, is ready) transitions in order; the container starts not ready
    kills_ns  : when it is killed, or NEVER; later transitions are omitted
    killed_by : the probe that causes the kill
    """

    ready: tuple[tuple[int, bool], ...]
    kills_ns: int
    killer: ProbeKind | None


def verdicts(probes: Probes, life: Life) -> Verdicts:
    """Return when a container's readiness changes and when it is killed.

    Without a readiness probe, a container is ready once it has started, as determined by the startup probe if it has
    one. The other probes begin in the period after the startup probe succeeds.
    """
    started_ns, kills_ns, killer = life.started_ns, NEVER, None
    if probes.startup is not None:
        at_ns, result = next(_verdicts(probes.startup, life, life.started_ns), (NEVER, _BAD))
        if result is _BAD:
            return Verdicts((), at_ns, ProbeKind.STARTUP if at_ns < NEVER else None)
        started_ns = at_ns + 1
    if probes.liveness is not None:
        failures = (at for at, result in _verdicts(probes.liveness, life, started_ns) if result is _BAD)
        kills_ns = next(failures, NEVER)
        killer = ProbeKind.LIVENESS if kills_ns < NEVER else None
    if probes.readiness is None:
        since_ns = life.started_ns if probes.startup is None else started_ns - 1
        return Verdicts(((since_ns, True),) if since_ns < kills_ns else (), kills_ns, killer)
    changes = _verdicts(probes.readiness, life, started_ns)
    ready = tuple((at, result is _GOOD) for at, result in changes if at < kills_ns)
    return Verdicts(ready, kills_ns, killer)


def _verdicts(probe: Probe, life: Life, from_ns: int) -> Iterator[tuple[int, ProbeResult]]:
    """Yield (time, result) for each change in the state of a probe that begins at `from_ns`."""
    period_ns = probe.period_seconds * SECOND_NS
    from_ns = max(from_ns, life.started_ns + probe.initial_delay_seconds * SECOND_NS, life.worker_ns)
    needed = {_GOOD: probe.success_threshold, _BAD: probe.failure_threshold}
    held, run, length = INITIAL_RESULT[probe.kind], None, 0
    for begin_ns, end_ns, result in _spells(life):
        first_ns = life.worker_ns + -(-(max(begin_ns, from_ns) - life.worker_ns) // period_ns) * period_ns
        if first_ns >= end_ns:
            continue
        length = length if result is run else 0
        run = result
        at_ns = first_ns + max(needed[result] - length - 1, 0) * period_ns
        if at_ns < end_ns and result is not held:
            held = result
            yield at_ns, result
        length += -(-(end_ns - first_ns) // period_ns)


def _spells(life: Life) -> Iterator[tuple[int, int, ProbeResult]]:
    """Yield (start, end, result) for each interval in which the probe result is constant."""
    up_ns = max(life.up_ns, life.started_ns)
    yield life.started_ns, up_ns, _BAD
    ill_ns = max(life.ill_ns, up_ns)
    yield up_ns, ill_ns, _GOOD
    if ill_ns < NEVER:
        well_ns = max(life.well_ns, ill_ns)
        yield ill_ns, well_ns, _BAD
        yield well_ns, NEVER, _GOOD

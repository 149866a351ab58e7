"""Closed-form times at which probe results change.

The results equal those of calling `probes.step` once per period. A container's history consists of at most four
intervals: starting, healthy, unhealthy and recovered. Every probe within an interval has the same result, so the
time at which a threshold is reached follows from a division. The cost does not depend on the number of periods.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from numbers import Real
from typing import Final, NamedTuple

from k8slab.domain.api_parsing import as_instance
from k8slab.domain.columns import NEVER
from k8slab.domain.health.probes import INITIAL_RESULT, Probe, ProbeKind, ProbeResult
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.units import duration_ns

_SUCCESS: Final = ProbeResult.SUCCESS
_FAILURE: Final = ProbeResult.FAILURE


@dataclass(frozen=True)
class Probes:
    """The probes of a workload's containers, for `Health`. Times are seconds, or text such as "500ms".

    Parameters
    ----------
    startup, liveness, readiness : Probe or mapping, optional
        A `Probe`, or its arguments without `kind`, such as ``{"period_seconds": 5}``. ``{}`` has the defaults.
    timeout_seconds : float or str, default 1.0
        A probe that takes longer fails.
    latency_seconds : float or str, default 0.1
        The application's response time, which a slow node multiplies.

    Raises
    ------
    InputError
        If a value is invalid.

    Examples
    --------
    >>> Probes(liveness={"period_seconds": "1m"}).liveness.period_seconds
    60
    """

    startup: Probe | None = None
    liveness: Probe | None = None
    readiness: Probe | None = None
    timeout_seconds: float = 1.0
    latency_seconds: float = 0.1

    def __post_init__(self) -> None:
        for kind in ProbeKind:
            if getattr(self, kind.value) is None:
                continue
            probe = as_instance(Probe, getattr(self, kind.value), f"probes, {kind.value}", kind=kind)
            if probe.kind is not kind:
                raise InputError(f"probes, {kind.value}: got a {probe.kind.value} probe; expected a {kind.value} probe")
            object.__setattr__(self, kind.value, probe)
        for name in ("timeout_seconds", "latency_seconds"):
            if not isinstance(value := getattr(self, name), Real):
                object.__setattr__(self, name, duration_ns(value, f"probes, {name}") / SECOND_NS)
        if not 0 <= self.latency_seconds <= self.timeout_seconds:
            raise InputError(
                f"probes: latency_seconds={self.latency_seconds:g}, timeout_seconds={self.timeout_seconds:g}; "
                "expected 0 <= latency <= timeout, or every probe would fail"
            )

    def time_out_at(self, factor: float) -> bool:
        """Return whether the probes time out on a slow node.

        Parameters
        ----------
        factor : float
            The factor by which the node multiplies the latency.

        Returns
        -------
        bool
        """
        return self.latency_seconds * factor > self.timeout_seconds


class ContainerHistory(NamedTuple):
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
    unhealthy_ns: int = NEVER
    recovered_ns: int = NEVER


class ProbeOutcome(NamedTuple):
    """The kubelet's actions on a container.

    ready     : (time, is ready) transitions in order; the container starts not ready
    kills_ns  : when it is killed, or NEVER; later transitions are omitted
    killed_by : the probe that causes the kill
    """

    ready: tuple[tuple[int, bool], ...]
    kills_ns: int
    killed_by: ProbeKind | None


def predict_probe_outcome(probes: Probes, history: ContainerHistory) -> ProbeOutcome:
    """Return when a container's readiness changes and when it is killed.

    Without a readiness probe, a container is ready once it has started, as determined by the startup probe if it has
    one. The other probes begin in the period after the startup probe succeeds.
    """
    started_ns, kills_ns, killed_by = history.started_ns, NEVER, None
    if probes.startup is not None:
        at_ns, result = next(_transitions(probes.startup, history, history.started_ns), (NEVER, _FAILURE))
        if result is _FAILURE:
            return ProbeOutcome((), at_ns, ProbeKind.STARTUP if at_ns < NEVER else None)
        started_ns = at_ns + 1
    if probes.liveness is not None:
        failures = (at for at, result in _transitions(probes.liveness, history, started_ns) if result is _FAILURE)
        kills_ns = next(failures, NEVER)
        killed_by = ProbeKind.LIVENESS if kills_ns < NEVER else None
    if probes.readiness is None:
        since_ns = history.started_ns if probes.startup is None else started_ns - 1
        return ProbeOutcome(((since_ns, True),) if since_ns < kills_ns else (), kills_ns, killed_by)
    changes = _transitions(probes.readiness, history, started_ns)
    ready = tuple((at, result is _SUCCESS) for at, result in changes if at < kills_ns)
    return ProbeOutcome(ready, kills_ns, killed_by)


def _transitions(probe: Probe, history: ContainerHistory, from_ns: int) -> Iterator[tuple[int, ProbeResult]]:
    """Yield (time, result) for each change in the state of a probe that begins at `from_ns`."""
    period_ns = probe.period_seconds * SECOND_NS
    from_ns = max(from_ns, history.started_ns + probe.initial_delay_seconds * SECOND_NS, history.worker_ns)
    thresholds = {_SUCCESS: probe.success_threshold, _FAILURE: probe.failure_threshold}
    state, run_result, run_length = INITIAL_RESULT[probe.kind], None, 0
    for begin_ns, end_ns, result in _intervals(history):
        first_ns = history.worker_ns + -(-(max(begin_ns, from_ns) - history.worker_ns) // period_ns) * period_ns
        if first_ns >= end_ns:
            continue
        run_length = run_length if result is run_result else 0
        run_result = result
        at_ns = first_ns + max(thresholds[result] - run_length - 1, 0) * period_ns
        if at_ns < end_ns and result is not state:
            state = result
            yield at_ns, result
        run_length += -(-(end_ns - first_ns) // period_ns)


def _intervals(history: ContainerHistory) -> Iterator[tuple[int, int, ProbeResult]]:
    """Yield (start, end, result) for each interval in which the probe result is constant."""
    up_ns = max(history.up_ns, history.started_ns)
    yield history.started_ns, up_ns, _FAILURE
    unhealthy_ns = max(history.unhealthy_ns, up_ns)
    yield up_ns, unhealthy_ns, _SUCCESS
    if unhealthy_ns < NEVER:
        recovered_ns = max(history.recovered_ns, unhealthy_ns)
        yield unhealthy_ns, recovered_ns, _FAILURE
        yield recovered_ns, NEVER, _SUCCESS

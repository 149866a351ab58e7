"""Closed-form times at which probe results change.

The results equal those of calling `probes.step` once per period. A container's history consists of at most four
intervals: starting, healthy, unhealthy and recovered. Every probe within an interval has the same result, so the
time at which a threshold is reached follows from a division. The cost does not depend on the number of periods.

A probe of a hung container fails only after its timeout. As in the worker's loop in pkg/kubelet/prober/worker.go, the
next probe begins at once if a period has ended meanwhile, and otherwise at the end of the period.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from numbers import Real
from typing import Final, NamedTuple

from k8slab.domain.cluster.api_parsing import as_instance
from k8slab.domain.cluster.columns import NEVER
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
        A probe of a hung or slow container fails after this time, and the next probe waits for it.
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


@dataclass(frozen=True)
class ProbesWithOwnTimeouts(Probes):
    """The probes of a manifest whose timeouts differ. `timeouts_s` has that of each kind."""

    timeouts_s: Mapping[ProbeKind, int] = field(default_factory=frozendict)


class ContainerHistory(NamedTuple):
    """Health history of one container.

    worker_ns    : when its pod was bound; probe periods are counted from this time
    started_ns   : when the container started
    up_ns        : when its application begins to respond
    unhealthy_ns : when it stops responding, or NEVER
    recovered_ns : when it responds again, or NEVER
    hangs        : whether it leaves probes unanswered while it is unhealthy. Otherwise they fail at once
    """

    worker_ns: int
    started_ns: int
    up_ns: int
    unhealthy_ns: int = NEVER
    recovered_ns: int = NEVER
    hangs: bool = False


class _Results(NamedTuple):
    """Equal results of consecutive probes, which come every `step_ns` from `first_ns` until before `end_ns`."""

    result: ProbeResult
    first_ns: int
    step_ns: int
    end_ns: int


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
        at_ns, result = next(_transitions(probes, probes.startup, history, history.started_ns), (NEVER, _FAILURE))
        if result is _FAILURE:
            return ProbeOutcome((), at_ns, ProbeKind.STARTUP if at_ns < NEVER else None)
        started_ns = at_ns + 1
    if probes.liveness is not None:
        changes = _transitions(probes, probes.liveness, history, started_ns)
        kills_ns = next((at for at, result in changes if result is _FAILURE), NEVER)
        killed_by = ProbeKind.LIVENESS if kills_ns < NEVER else None
    if probes.readiness is None:
        since_ns = history.started_ns if probes.startup is None else started_ns - 1
        return ProbeOutcome(((since_ns, True),) if since_ns < kills_ns else (), kills_ns, killed_by)
    changes = _transitions(probes, probes.readiness, history, started_ns)
    ready = tuple((at, result is _SUCCESS) for at, result in changes if at < kills_ns)
    return ProbeOutcome(ready, kills_ns, killed_by)


def _transitions(
    probes: Probes, probe: Probe, history: ContainerHistory, from_ns: int
) -> Iterator[tuple[int, ProbeResult]]:
    """Yield (time, result) for each change in the state of one of the probes, which begins at `from_ns`."""
    from_ns = max(from_ns, history.started_ns + probe.initial_delay_seconds * SECOND_NS, history.worker_ns)
    timeout_ns = timeout_ns_of(probes, probe.kind) if history.hangs else 0
    thresholds = {_SUCCESS: probe.success_threshold, _FAILURE: probe.failure_threshold}
    state, run_result, run_length = INITIAL_RESULT[probe.kind], None, 0
    for result, first_ns, step_ns, end_ns in _results(history, from_ns, probe.period_seconds * SECOND_NS, timeout_ns):
        if first_ns >= end_ns:
            continue
        run_length = run_length if result is run_result else 0
        run_result = result
        at_ns = first_ns + max(thresholds[result] - run_length - 1, 0) * step_ns
        if at_ns < end_ns and result is not state:
            state = result
            yield at_ns, result
        run_length += -(-(end_ns - first_ns) // step_ns)


def timeout_ns_of(probes: Probes, kind: ProbeKind) -> int:
    """Return the timeout of one of the probes."""
    seconds = probes.timeouts_s[kind] if isinstance(probes, ProbesWithOwnTimeouts) else probes.timeout_seconds
    return round(min(seconds * SECOND_NS, NEVER))


def _results(history: ContainerHistory, from_ns: int, period_ns: int, timeout_ns: int) -> Iterator[_Results]:
    """Yield the results of a probe in order. While the container is unhealthy, each takes `timeout_ns`."""

    def next_tick_ns(at_ns: int) -> int:
        """Return the first end of a period at or after a time, once the probe has begun."""
        return history.worker_ns + -(-(max(at_ns, from_ns) - history.worker_ns) // period_ns) * period_ns

    # An application that has not started refuses connections, so these probes fail at once.
    up_ns = max(history.up_ns, history.started_ns)
    yield _Results(_FAILURE, next_tick_ns(history.started_ns), period_ns, up_ns)
    unhealthy_ns = max(history.unhealthy_ns, up_ns)
    yield _Results(_SUCCESS, next_tick_ns(up_ns), period_ns, unhealthy_ns)
    if unhealthy_ns >= NEVER:
        return

    recovered_ns = max(history.recovered_ns, unhealthy_ns)
    begin_ns = next_tick_ns(unhealthy_ns)
    step_ns = max(period_ns, timeout_ns)
    yield _Results(_FAILURE, begin_ns + timeout_ns, step_ns, recovered_ns)
    if recovered_ns >= NEVER:
        return

    # The application answers the probe that is waiting when it recovers.
    failures = max(-(-(recovered_ns - begin_ns - timeout_ns) // step_ns), 0)
    waiting_since_ns = begin_ns + failures * step_ns
    if waiting_since_ns < recovered_ns:
        answer = _Results(_SUCCESS, recovered_ns, period_ns, recovered_ns + 1)
        yield answer
        if next_tick_ns(waiting_since_ns + 1) < recovered_ns:  # The next probe is overdue.
            yield answer
    yield _Results(_SUCCESS, next_tick_ns(recovered_ns), period_ns, NEVER)

"""Startup, liveness and readiness probes: one step of the kubelet's probe worker.

Based on doProbe in pkg/kubelet/prober/worker.go. The caller supplies the probe result and stores the worker's
state. It may skip periods that change nothing. `step` is the reference implementation for `probe_times`, and
the conformance tests check it against upstream.
"""

from dataclasses import dataclass, replace
from enum import Enum
from numbers import Real
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.units import duration_ns


class ProbeKind(Enum):
    """The type of a container probe."""

    STARTUP = "startup"
    LIVENESS = "liveness"
    READINESS = "readiness"


class ProbeResult(Enum):
    """The result of one probe, or the state that a worker reports."""

    SUCCESS = "Success"
    FAILURE = "Failure"
    UNKNOWN = "Unknown"


class ProbedContainer(Enum):
    """The status of the probed container, as the kubelet sees it."""

    NO_POD_STATUS = "no_pod_status"
    NO_STATUS = "no_status"
    WAITING = "waiting"
    RUNNING = "running"
    TERMINATED = "terminated"


INITIAL_RESULT: Final = {
    ProbeKind.STARTUP: ProbeResult.UNKNOWN,
    ProbeKind.LIVENESS: ProbeResult.SUCCESS,
    ProbeKind.READINESS: ProbeResult.FAILURE,
}


@dataclass(frozen=True)
class Probe:
    """A container's probe, with the field names of the Kubernetes API. Times are whole seconds, or text such as "5s".

    Parameters
    ----------
    kind : {"startup", "liveness", "readiness"}
        The type of the probe.
    initial_delay_seconds : int or str, default 0
        Time from the start of the container to the first probe.
    success_threshold : int, default 1
        Consecutive successes after which the probe passes. Only a readiness probe can require more than one.
    failure_threshold : int, default 3
        Consecutive failures after which the probe fails.
    period_seconds : int or str, default 10
        Time between probes.

    Raises
    ------
    InputError
        If a value is invalid.
    """

    kind: ProbeKind
    initial_delay_seconds: int = 0
    success_threshold: int = 1
    failure_threshold: int = 3
    period_seconds: int = 10

    def __post_init__(self) -> None:
        kinds = [kind.value for kind in ProbeKind]
        if self.kind not in (*ProbeKind, *kinds):
            raise UnknownName("probe kind", str(self.kind), kinds)
        object.__setattr__(self, "kind", ProbeKind(self.kind))
        where = f"{self.kind.value} probe"
        for name in ("initial_delay_seconds", "period_seconds"):
            if not isinstance(value := getattr(self, name), Real):
                seconds, rest = divmod(duration_ns(value, f"{where}, {name}"), SECOND_NS)
                if rest:
                    raise InputError(f"{where}, {name}={value!r}; expected whole seconds, as in Kubernetes")
                object.__setattr__(self, name, seconds)
        for name in ("success_threshold", "failure_threshold"):
            if not isinstance(value := getattr(self, name), Real):
                raise InputError(f"{where}, {name}={value!r}; expected an integer, 1 or more")
        if self.period_seconds < 1:
            raise InputError(f"{self}: expected a period of 1 s or more")
        if self.success_threshold < 1 or self.failure_threshold < 1 or self.initial_delay_seconds < 0:
            raise InputError(f"{self}: expected thresholds of 1 or more and a delay of 0 s or more")
        if self.kind is not ProbeKind.READINESS and self.success_threshold != 1:
            raise InputError(
                f"{self.kind.value} probe: success threshold is {self.success_threshold}; Kubernetes requires 1"
            )


@dataclass(frozen=True)
class ProbeObservation:
    """The input to one step of a probe worker.

    result                : the result if the probe runs; None if the prober itself has an error
    new_container         : the container ID differs from the previous step, or this is the first container
    container_age_seconds : whole seconds since the container started
    started               : the startup probe has succeeded, or there is none
    """

    result: ProbeResult | None
    container: ProbedContainer = ProbedContainer.RUNNING
    new_container: bool = False
    container_age_seconds: int = 0
    started: bool = True
    pod_phase: str = "Running"
    deleting: bool = False
    restart_policy: str = "Always"


@dataclass(frozen=True)
class ProbeWorker:
    """The state of a probe worker.

    state      : the reported result; None before the first container
    run_result : the latest result, which occurred `run_length` times in a row
    on_hold    : probing is paused until there is a new container
    ended      : the worker has stopped
    """

    state: ProbeResult | None = None
    run_result: ProbeResult | None = None
    run_length: int = 0
    on_hold: bool = False
    ended: bool = False


def step(probe: Probe, worker: ProbeWorker, observation: ProbeObservation) -> ProbeWorker:
    """Return the worker's state after one period.

    A result takes effect once it has occurred as many times in a row as its threshold. A failed liveness or startup
    probe puts the worker on hold, because the container is killed. So does a successful startup probe, which is
    not needed again. The other two probes do not run until the startup probe has succeeded, and none runs during
    its initial delay.
    """
    if observation.container is ProbedContainer.NO_POD_STATUS:
        return worker
    if observation.pod_phase in ("Failed", "Succeeded"):
        return replace(worker, ended=True)
    if observation.container is ProbedContainer.NO_STATUS:
        return worker
    if observation.new_container:
        worker = replace(worker, state=INITIAL_RESULT[probe.kind], on_hold=False)
    if worker.on_hold:
        return worker
    if observation.container is not ProbedContainer.RUNNING:
        ended = observation.container is ProbedContainer.TERMINATED and observation.restart_policy == "Never"
        return replace(worker, state=ProbeResult.FAILURE, ended=ended)
    if observation.deleting and probe.kind is not ProbeKind.READINESS:
        return replace(worker, state=ProbeResult.SUCCESS, ended=True)
    if observation.container_age_seconds < probe.initial_delay_seconds or observation.started == (
        probe.kind is ProbeKind.STARTUP
    ):
        return worker
    if observation.result is None:
        return worker
    # An Unknown result counts as a failure, so that the container is not mistaken for healthy.
    return _record_result(
        probe, worker, ProbeResult.SUCCESS if observation.result is ProbeResult.SUCCESS else ProbeResult.FAILURE
    )


def _record_result(probe: Probe, worker: ProbeWorker, result: ProbeResult) -> ProbeWorker:
    length = worker.run_length + 1 if result is worker.run_result else 1
    threshold = {ProbeResult.SUCCESS: probe.success_threshold, ProbeResult.FAILURE: probe.failure_threshold}
    counted = replace(worker, run_result=result, run_length=length)
    if length < threshold[result]:
        return counted
    failed_liveness = probe.kind is ProbeKind.LIVENESS and result is ProbeResult.FAILURE
    if failed_liveness or probe.kind is ProbeKind.STARTUP:
        return replace(counted, state=result, on_hold=True, run_length=0)
    return replace(counted, state=result)

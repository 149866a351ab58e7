"""Adapters for backoff_cases: backoff, restart policies and probes.

Each adapter turns a recorded case into calls of the domain code, and returns the result in the recorded form.
"""

from dataclasses import replace
from typing import Any

from k8slab.conformance.controllers.times import ns, seconds
from k8slab.domain.health.probes import (
    Probe,
    ProbedContainer,
    ProbeKind,
    ProbeObservation,
    ProbeResult,
    ProbeWorker,
    step,
)
from k8slab.domain.health.restart_backoff import Backoff, BackoffEntry, ContainerState, should_restart
from k8slab.errors import UnknownName

Json = dict[str, Any]


def _backoff(case: Json) -> Json:
    backoff = Backoff(ns(case["initial_s"]), ns(case["max_s"]))
    entry: BackoffEntry | None = None
    results = []
    for operation in case["operations"]:
        entry, answer = _apply_operation(backoff, entry, operation)
        if answer is not None:
            results.append(answer)
    return {"results": results}


def _apply_operation(
    backoff: Backoff, entry: BackoffEntry | None, operation: Json
) -> tuple[BackoffEntry | None, float | bool | None]:
    """Return the entry after an operation, and the operation's answer. Only a query has an answer."""
    op = operation["op"]
    now_ns = ns(operation["t"])
    event_ns = ns(operation["event"]) if "event" in operation else now_ns
    if op == "get":
        return entry, seconds(entry.wait_ns) if entry is not None else 0
    if op == "exists":
        return entry, entry is not None
    if op == "in_backoff_since":
        return entry, backoff.in_backoff(entry, event_ns, now_ns)
    if op == "next":
        return backoff.next(entry, now_ns, event_ns), None
    if op == "gc":
        kept = None if entry is None or backoff.can_discard(entry, now_ns) else entry
        return kept, None
    if op == "reset":
        return None, None
    raise UnknownName("backoff operation", op, ("get", "exists", "in_backoff_since", "next", "gc", "reset"))


def _backoff_ticks(case: Json) -> Json:
    backoff = Backoff(ns(case["initial_s"]), ns(case["max_s"]))
    entry: BackoffEntry | None = None
    in_backoff = []
    values = []
    for tick in case["ticks"]:
        waiting = backoff.in_backoff_since_update(entry, ns(tick))
        in_backoff.append(waiting)
        values.append(seconds(entry.wait_ns) if entry is not None and waiting else None)
        if not waiting:
            entry = backoff.next(entry, ns(tick))
    return {"in_backoff": in_backoff, "value_s": values}


def _restart(case: Json) -> Json:
    # An exited container is written with its exit code, as in "exited_0".
    state, _, exit_code = case["container"].partition("_")
    if state == "exited":
        return {"restart": should_restart(case["restart_policy"], ContainerState.EXITED, int(exit_code != "0"))}
    return {"restart": should_restart(case["restart_policy"], ContainerState(case["container"]))}


def _probe_of(case: Json) -> Probe:
    return Probe(
        ProbeKind(case["probe"]), case.get("initial_delay_s", 0), case["success_threshold"], case["failure_threshold"]
    )


def _result(text: str | None) -> ProbeResult | None:
    if text == "Warning":  # the kubelet only emits an event for a warning
        return ProbeResult.SUCCESS
    return ProbeResult(text) if text in {result.value for result in ProbeResult} else None


def _observation(probe: Probe, record: Json, **fields: Any) -> ProbeObservation:
    return ProbeObservation(
        result=_result(record["probe_returns"]),
        container_age_seconds=int(record.get("container_age_s", probe.initial_delay_seconds)),
        started=record.get("startup_done", probe.kind is not ProbeKind.STARTUP),
        **fields,
    )


def _probe(case: Json) -> Json:
    probe = _probe_of(case)
    worker = ProbeWorker()
    # With an initial state, the worker already knows the container. Otherwise it is new at the first step.
    starts_known = "initial_state" in case
    result: Json = {"states": [], "on_hold": [], "run_length": []}
    for position, record in enumerate(case["steps"]):
        if position == 0 and starts_known:
            worker = replace(worker, state=ProbeResult(case["initial_state"]))
        is_new = (position == 0 and not starts_known) or record.get("new_container", False)
        worker = step(probe, worker, _observation(probe, record, new_container=is_new))
        result["states"].append(worker.state.value if worker.state is not None else None)
        result["on_hold"].append(worker.on_hold)
        result["run_length"].append(worker.run_length)
    return result


def _probe_step(case: Json) -> Json:
    probe = _probe_of(case)
    observation = _observation(
        probe,
        case,
        container=ProbedContainer(case["container"]),
        new_container=True,
        pod_phase=case.get("pod_phase", "Running"),
        deleting=case.get("deleting", False),
        restart_policy=case["restart_policy"],
    )
    worker = step(probe, ProbeWorker(), observation)
    return {"worker_continues": not worker.ended, "state": worker.state.value if worker.state is not None else None}


KINDS = {
    "backoff": _backoff,
    "backoff_ticks": _backoff_ticks,
    "restart": _restart,
    "probe": _probe,
    "probe_step": _probe_step,
}

"""Schedule a caller's pod or workload on an orchestrator."""

from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.application.runtime.ledger import lock_of, unchanged_on_error, update
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NOT_STARTED, Codes, PodColumns
from k8slab.domain.cluster.default_spread import without_default_selectors
from k8slab.domain.cluster.entity_columns import pod_arguments, request_of, tolerations_of, tracked_vector
from k8slab.domain.cluster.resources import PODS, ResourceSchema
from k8slab.domain.models import Pod, PodPhase
from k8slab.domain.notices import warn_of_input
from k8slab.domain.ports.object_store import VersionConflict
from k8slab.errors import AdmissionRefused, InputError
from k8slab.infrastructure.entity_view import EntityView
from k8slab.orchestrator.requirements import OWN_REPOSITORIES, check_pods, warn_of_ignored, warn_of_missing_labels
from k8slab.state import ClusterState
from k8slab.units import counted
lazy from k8slab.datasets import Workload
lazy from k8slab.orchestrator.base import Coordinator
lazy from k8slab.orchestrator.services import Services

# The most pods that are decided together. It bounds the size of a Raft entry.
_BATCH: Final = 4096


def schedule_pod(coordinator: Coordinator, pod: Pod) -> bool:
    """Do the work of `KubernetesOrchestrator.schedule_pod`."""
    # Try with a single request to the store first. If the cache was out of date, repeat under the full lock.
    if (lock := coordinator.optimistic_lock()) is not None:
        with suppress(VersionConflict):
            return _schedule_pod(coordinator.services, pod, lock)
    return _schedule_pod(coordinator.services, pod, coordinator.acting())


def _schedule_pod(services: Services, pod: Pod, lock: AbstractContextManager[Any]) -> bool:
    with unchanged_on_error(pod), lock:
        services.compact_if_due()
        draining = services.healer.draining
        if draining is not None and draining.is_terminating(pod.pod_id):
            draining.run_once(services.event_clock.now())  # A new run must not inherit the termination of the last one.
        if services.admitted_pods is None:
            return services.scheduler.schedule_pod(pod)
        defaulted = services.admitted_pods.admit(pod)
        placed = services.scheduler.schedule_pod(defaulted)
        # The caller's pod gets the defaults of a limit range only if it was stored, either bound or pending.
        if defaulted is not pod and (placed or services.pods.get_pod(pod.pod_id) is not None):
            update(pod, defaulted)
        return placed


def schedule_workload(coordinator: Coordinator, workload: Workload) -> Mask:
    """Do the work of `KubernetesOrchestrator.schedule_workload`."""
    pods = _workload_columns(workload, coordinator.services)
    with coordinator.changing():
        is_bound = _schedule_in_turn(pods, coordinator.services)
    warn_of_missing_labels(pods.specs.take(np.flatnonzero(~is_bound)), coordinator.services)
    return is_bound


def _workload_columns(workload: object, services: Services) -> PodColumns:
    """Return a workload as new pods with the orchestrator's resources, or raise InputError."""
    if not isinstance(workload, Workload):
        raise InputError(
            f"workload has type {type(workload).__name__}; expected a Workload. "
            "For a Pod, use schedule_pod. For a frame, use Workload.from_frame"
        )
    schema = ResourceSchema() if services.columns is None else services.columns.state.schema
    largest = dict(zip(workload.schema.names, workload.requests.max(axis=0, initial=0).tolist(), strict=True))
    if services.columns is None and (others := [name for name in workload.schema.names[3:] if largest[name]]):
        raise InputError(f"the workload requests {', '.join(others)}, {OWN_REPOSITORIES}")
    tracked_vector(schema, largest, "the workload")
    ignored = check_pods(workload, services)
    if workload.arrival_ns is not None or workload.duration_ns is not None:
        ignored.append("arrival times and durations (see Simulation)")
    warn_of_ignored(ignored, "workload")
    pods = workload.columns(schema.union(workload.schema))
    requests = pods.requests[:, schema.rows_in(pods.schema)]
    requests[:, schema.index(PODS)] = 1
    count = len(pods)
    fresh: dict[str, Any] = {"terminating": np.zeros(count, dtype=np.int8), "started_ns": np.full(count, NOT_STARTED)}
    specs = without_default_selectors(pods.specs)
    return replace(pods, schema=schema, requests=requests, specs=specs, duration_ns=None, **fresh)


def _schedule_in_turn(pods: PodColumns, services: Services) -> Mask:
    """Schedule pods in order, and return which are bound. Pods that are already stored go to `schedule_pod`."""
    is_bound = np.zeros(len(pods), dtype=np.bool_)
    rejections = []
    taken = []
    with lock_of(services.nodes):
        services.compact_if_due()
        is_new = np.zeros(len(pods) + 1, dtype=np.bool_)  # The extra entry ends the last run of new pods.
        if services.columns is not None:
            is_new[:-1] = [services.columns.state.pod_row(name) < 0 for name in pods.names]
        start = 0
        size = _BATCH
        while start < len(pods):
            try:
                if not is_new[start]:
                    entity = _entity(pods, start, services)
                    is_taken = _is_taken(entity, services) or _has_other_columns(pods, start, services)
                    if is_taken:
                        taken.append(entity.pod_id)
                    outcomes = np.array([not is_taken and _schedule_pod(services, entity, nullcontext())])
                elif services.admitted_pods is not None:
                    outcomes = _schedule_admitted(pods, start, services)
                else:
                    count = int(np.append(is_new[start : start + size], False).argmin())
                    outcomes = services.scheduler._schedule_new(_select(pods, np.arange(start, start + count)))
            except AdmissionRefused as error:
                rejections.append(str(error))
                outcomes = np.array([False])
            is_bound[start : start + len(outcomes)] = outcomes
            start += len(outcomes)
            # The scheduler may discard the decisions after an unschedulable pod, so offer fewer pods next time.
            size = min(2 * len(outcomes), _BATCH)
    if rejections:
        warn_of_input(f"Admission rejected {counted(len(rejections), 'pod')}. The first: {rejections[0]}")
    if taken:
        warn_of_input(
            f"Did not schedule {counted(len(taken), 'pod')}, such as {taken[0]!r}, because different pods have their "
            "names. Use other names, or delete the stored pods first."
        )
    return is_bound


def _is_taken(pod: Pod, services: Services) -> bool:
    """Return whether a different pod that has not succeeded has this pod's ID."""
    stored = services.pods.get_pod(pod.pod_id)
    if stored is None or stored.phase is PodPhase.SUCCEEDED:
        return False
    # A limit range may have filled in the requests that were 0.
    given = {name: amount for name, amount in request_of(pod).items() if amount or services.admitted_pods is None}
    new, old = ((one.namespace, one.priority, one.labels, tolerations_of(one)) for one in (pod, stored))
    has_same_image = pod.container_image in ("", stored.container_image)
    return not (new == old and has_same_image and given.items() <= request_of(stored).items())


def _has_other_columns(pods: PodColumns, index: int, services: Services) -> bool:
    """Return whether the stored pod of this name has a Deployment, or differs in what `Pod` cannot express."""
    state = services.state
    if state is None or (row := state.pod_row(pods.names[index])) < 0:
        return False
    stored = state.pod_columns(np.array([row]))
    new, old = (replace(spec, images=(), limits=()) for spec in (pods.spec(index), stored.spec(0)))
    differs = new != old or not np.array_equal(pods.requests[index, 3:], stored.requests[0, 3:])
    return bool(state.pod_owner[row] >= 0) or (differs and services.columns is not None)


def _schedule_admitted(pods: PodColumns, index: int, services: Services) -> Mask:
    """Schedule one new pod under the quotas and limit ranges. Raises AdmissionRefused."""
    repository = services.admitted_pods
    assert repository is not None
    assert repository.admission is not None
    pod = _select(pods, np.array([index]))
    pod = replace(pod, specs=Codes.constant(repository.admission.with_limits(pod.namespaces[0] or "", pod.spec(0)), 1))
    entity = _entity(pod, 0, services)
    request = repository.admit_request(entity, pod.requests[0])
    outcomes = services.scheduler._schedule_new(replace(pod, requests=request[None]))
    if (row := repository.state.pod_row(entity.pod_id)) >= 0:
        repository.admission.charge_pods(np.array([row], dtype=np.int64))
    return outcomes


def _select(pods: PodColumns, rows: Ints) -> PodColumns:
    """Select pods, without the label values and specs of most other pods."""
    taken = pods.take(rows)
    labels: dict[str, Codes[str]] = {key: column.compact() for key, column in taken.labels.items()}
    return replace(taken, labels=labels, specs=taken.specs.compact(), namespaces=taken.namespaces.compact())


def _entity(pods: PodColumns, index: int, services: Services) -> Pod:
    state = ClusterState(pods.schema, clock=services.options.clock)
    rows = state.add_pods(**pod_arguments(_select(pods, np.array([index]))))
    return EntityView(state).pods_at(rows)[0]

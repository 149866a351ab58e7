"""Pod repository wrapper that applies admission control before saving."""

from dataclasses import replace

import numpy as np

from k8slab.application.admission.controller import AdmissionController, Limits
from k8slab.application.runtime.ledger import lock_of
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.entity_columns import check_pod, request_of, spec_of
from k8slab.domain.cluster.pod_spec import PLAIN
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.state_codes import SUCCEEDED
from k8slab.domain.models import Pod, PodPhase
from k8slab.domain.ports import ClockPort, ClusterStatePort, PodRepositoryPort
from k8slab.errors import AdmissionRefused
from k8slab.units import bytes_to_mib, milli_to_cores


class AdmittingPodRepository:
    """A `PodRepositoryPort` that enforces namespace quotas and limit ranges on another repository.

    pods  : the wrapped repository, which stores pods in `state`
    clock : timestamps rejection events

    Admission runs when a pod is first saved, when it runs again after it has succeeded, and when its requests, limits,
    priority or namespace change. If a quota or limit range rejects the pod, `save_pod` raises AdmissionRefused and
    stores nothing. Limit range defaults replace requests and limits of 0.
    """

    def __init__(self, pods: PodRepositoryPort, state: ClusterStatePort, clock: ClockPort) -> None:
        self._pods = pods
        self.state = state
        self.write_lock = lock_of(pods)
        self._clock = clock
        self.admission: AdmissionController | None = None

    def admit(self, pod: Pod) -> Pod:
        """Return the pod as it would be admitted, with defaults; the same object if none apply.

        Raises AdmissionRefused if the pod is rejected, and InputError if a request is not a valid amount.
        """
        if self.admission is None:
            return pod
        check_pod(pod)
        with self.state.lock:
            request, row = self._vector(pod), self.state.pod_row(pod.pod_id)
            pod = self._with_limits(pod, row)
            if self._is_unchanged(row, pod, request):
                return pod
            return self._with_request(pod, request, self.admit_request(pod, request))

    def admit_request(self, pod: Pod, request: Ints) -> Ints:
        """Return a pod's request for all resources, int64[R], with defaults. Raises AdmissionRefused."""
        assert self.admission is not None
        row = self.state.pod_row(pod.pod_id)
        limits = self._limits(row, pod)
        if self._is_rerun(row, pod.phase):
            result = self.admission.check_create(pod.namespace, request, pod.priority, 1, limits, rerun_row=row)
        else:
            result = self.admission.check_update(row, pod.namespace, request, pod.priority, limits)
        if not result.admitted:
            message = f"pod {pod.pod_id!r} was rejected by namespace {pod.namespace!r}: {result.message}"
            self.admission.emit_rejection(result.message, self._clock.now(), subject=pod.pod_id)
            raise AdmissionRefused(message + (f" ({result.detail})" if result.detail else ""))
        return result.request

    def save_pod(self, pod: Pod) -> None:
        """Store the pod if its namespace admits it."""
        with self.write_lock:
            if self.admission is None:
                self._pods.save_pod(pod)
                return
            before = self.state.pod_row(pod.pod_id)
            admitted = self.admit(pod)
            unchanged = self._is_unchanged(before, admitted, self._vector(admitted))
            self._pods.save_pod(admitted)
            row = self.state.pod_row(pod.pod_id)
            if before < 0:
                self.admission.charge_pods(np.array([row], dtype=np.int64))
            elif not unchanged:
                self.admission.recharge_pod(row)

    def get_pod(self, pod_id: str) -> Pod | None:
        """Return a copy of the pod, or None if it does not exist."""
        return self._pods.get_pod(pod_id)

    def list_pods(self, namespace: str | None = None) -> list[Pod]:
        """Return copies of all pods, or of those in a namespace, in the order first saved."""
        return self._pods.list_pods(namespace)

    def delete_pod(self, pod_id: str) -> bool:
        """Delete the pod. Return False if it does not exist."""
        return self._pods.delete_pod(pod_id)

    def update_pod_phase(self, pod_id: str, phase: PodPhase) -> None:
        """Set only the pod's phase. Does nothing if the pod does not exist."""
        with self.write_lock:
            if self._is_rerun(self.state.pod_row(pod_id), phase) and (pod := self.get_pod(pod_id)) is not None:
                self.save_pod(replace(pod, phase=phase))
            else:
                self._pods.update_pod_phase(pod_id, phase)

    def _is_rerun(self, row: int, phase: PodPhase) -> bool:
        return row >= 0 and self.state.pod_phase[row] == SUCCEEDED and phase is not PodPhase.SUCCEEDED

    def _is_unchanged(self, row: int, pod: Pod, request: Ints) -> bool:
        """Return whether the pod exists and no field relevant to admission has changed."""
        if row < 0 or self._is_rerun(row, pod.phase):
            return False
        if (self.state.pod_request[row] != request).any() or self.limits_of(row) != self._limits(row, pod):
            return False
        columns = self.state.pod_columns(np.array([row], dtype=np.int64))
        return (columns.namespaces[0] or "", int(columns.priority[0])) == (pod.namespace, pod.priority)

    def limits_of(self, row: int) -> Limits:
        """Return the resource limits of an existing pod."""
        pod = self._pods.get_pod(self.state.pod_name(row))
        return () if pod is None else self._limits(row, pod)

    def _limits(self, row: int, pod: Pod) -> Limits:
        """Return a pod's limits. For a limit of 0, use that of its template, or the request of a bare pod."""
        limits = spec_of(pod).limits
        if all(amount for _, amount in limits):
            return limits
        defaults = request_of(pod)
        if row >= 0 and self.state.pod_owner[row] >= 0:
            defaults = dict(self.state.pod_columns(np.array([row], dtype=np.int64)).spec(0).limits)
        return tuple((name, amount or defaults[name]) for name, amount in limits if amount or name in defaults)

    def _vector(self, pod: Pod) -> Ints:
        request, row = self.state.schema.vector(request_of(pod)), self.state.pod_row(pod.pod_id)
        if row >= 0:  # The entity has no field for other resources.
            request[3:] = self.state.pod_request[row, 3:]
        return request

    def _with_limits(self, pod: Pod, row: int) -> Pod:
        """Replace limits of 0 with the namespace's defaults. A pod that is stored without a limit keeps none."""
        assert self.admission is not None
        defaults = dict(self.admission.with_limits(pod.namespace, PLAIN).limits)
        stored = self.get_pod(pod.pod_id) if defaults and row >= 0 else None
        if CPU in defaults and not pod.cpu_limit and (stored is None or stored.cpu_limit):
            pod = replace(pod, cpu_limit=milli_to_cores(defaults[CPU]))
        if MEMORY in defaults and not pod.memory_limit and (stored is None or stored.memory_limit):
            pod = replace(pod, memory_limit=bytes_to_mib(defaults[MEMORY]))
        return pod

    def _with_request(self, pod: Pod, request: Ints, defaulted: Ints) -> Pod:
        schema = self.state.schema
        cpu, memory = schema.index(CPU), schema.index(MEMORY)
        if defaulted[cpu] == request[cpu] and defaulted[memory] == request[memory]:
            return pod
        return replace(
            pod,
            cpu_request=pod.cpu_request if defaulted[cpu] == request[cpu] else milli_to_cores(int(defaulted[cpu])),
            memory_request=pod.memory_request
            if defaulted[memory] == request[memory]
            else bytes_to_mib(int(defaulted[memory])),
        )

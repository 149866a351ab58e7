"""Pod repository wrapper that applies admission control before saving."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from k8slab.application.admission.controller import Admission, Limits
from k8slab.domain.arrays import Ints
from k8slab.domain.entity_columns import check_pod, request_of, spec_of
from k8slab.domain.models import Pod, PodPhase
from k8slab.domain.ports import ClockPort, ClusterStatePort, PodRepositoryPort
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import AdmissionRefused
from k8slab.units import bytes_to_mib, milli_to_cores


class AdmittedPods:
    """A `PodRepositoryPort` that enforces namespace quotas and limit ranges on another repository.

    pods  : the wrapped repository, which stores pods in `state`
    clock : timestamps rejection events

    Admission runs when a pod is first saved, and when its requests, limits, priority or namespace change. If a quota
    or limit range rejects the pod, `save_pod` raises AdmissionRefused and stores nothing. Limit range defaults replace
    requests of 0.
    """

    def __init__(self, pods: PodRepositoryPort, state: ClusterStatePort, clock: ClockPort) -> None:
        self._pods = pods
        self.state = state
        self._clock = clock
        self.admission: Admission | None = None

    def filled(self, pod: Pod) -> Pod:
        """Return the pod as it would be admitted, with defaults; the same object if none apply.

        Raises AdmissionRefused if the pod is rejected, and InputError if a request is not a valid amount.
        """
        if self.admission is None:
            return pod
        check_pod(pod)
        with self.state.lock:
            request, row = self._vector(pod), self.state.pod_row(pod.pod_id)
            if self._is_as_before(row, pod, request):
                return pod
            verdict = self.admission.ask_again(row, pod.namespace, request, pod.priority, spec_of(pod).limits)
            if not verdict.admitted:
                why = f"pod {pod.pod_id!r} was rejected by namespace {pod.namespace!r}: {verdict.message}"
                self.admission.refused(verdict.message, self._clock.now(), who=pod.pod_id)
                raise AdmissionRefused(why + (f" ({verdict.detail})" if verdict.detail else ""))
            return self._with(pod, request, verdict.request)

    def save_pod(self, pod: Pod) -> None:
        """Store the pod if its namespace admits it."""
        with self.state.lock:
            if self.admission is None:
                self._pods.save_pod(pod)
                return
            before = self.state.pod_row(pod.pod_id)
            entering = self.filled(pod)
            same = self._is_as_before(before, entering, self._vector(entering))
            self._pods.save_pod(entering)
            row = self.state.pod_row(pod.pod_id)
            if before < 0:
                self.admission.entered(np.array([row], dtype=np.int64))
            elif not same:
                self.admission.changed(row)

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
        self._pods.update_pod_phase(pod_id, phase)

    def _is_as_before(self, row: int, pod: Pod, request: Ints) -> bool:
        """Return whether the pod exists and no field relevant to admission has changed."""
        if row < 0 or (self.state.pod_request[row] != request).any() or self.limits_of(row) != spec_of(pod).limits:
            return False
        columns = self.state.pod_columns(np.array([row], dtype=np.int64))
        return (columns.namespaces[0] or "", int(columns.priority[0])) == (pod.namespace, pod.priority)

    def limits_of(self, row: int) -> Limits:
        """Return the resource limits of an existing pod."""
        pod = self._pods.get_pod(self.state.pod_name(row))
        return () if pod is None else spec_of(pod).limits

    def _vector(self, pod: Pod) -> Ints:
        return self.state.schema.vector(request_of(pod))

    def _with(self, pod: Pod, request: Ints, wanted: Ints) -> Pod:
        schema = self.state.schema
        cpu, memory = schema.index(CPU), schema.index(MEMORY)
        if wanted[cpu] == request[cpu] and wanted[memory] == request[memory]:
            return pod
        return replace(
            pod,
            cpu_request=pod.cpu_request if wanted[cpu] == request[cpu] else milli_to_cores(int(wanted[cpu])),
            memory_request=pod.memory_request
            if wanted[memory] == request[memory]
            else bytes_to_mib(int(wanted[memory])),
        )

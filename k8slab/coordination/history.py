"""What one orchestrator has observed over time. It is neither stored nor replicated, and its length is bounded."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import numpy as np

from k8slab.application.health.monitor import HEARTBEAT_TIMEOUT_NS
from k8slab.application.runtime.ledger import lock_of
from k8slab.coordination.services import Services
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.entity_columns import node_columns_of
from k8slab.domain.instants import to_ns
from k8slab.domain.models import PodPhase
from k8slab.domain.pod_autoscaling.threshold import replicas_of
from k8slab.domain.state_codes import CORDONED, FAILED, NOT_READY, PENDING, READY, RUNNING, SUCCEEDED, UNKNOWN

CHANGES_KEPT: Final = 10_000


class History:
    """Records a row whenever a value differs from that of the previous observation.

    cluster  : (time, running pods, pending pods, ready nodes, failed nodes, requested CPU and memory in percent)
    replicas : (time, workload, pods, running pods)
    roles    : (time, role, term, leader)
    until_ns : the time of the last sample
    """

    def __init__(self, services: Services) -> None:
        self._services = services
        self._clock = services.options.clock
        self.cluster: deque[tuple[Any, ...]] = deque(maxlen=CHANGES_KEPT)
        self.replicas: deque[tuple[int, str, int, int]] = deque(maxlen=CHANGES_KEPT)
        self.roles = RoleHistory(services)
        self.until_ns = self._clock.now()
        self._replicas: dict[str, tuple[int, int]] = {}

    def sample(self) -> None:
        """Observe the cluster now."""
        services = self._services
        self.roles.observe()
        with lock_of(services.nodes) if services.state is None else services.state.lock:
            self.until_ns = now_ns = self._clock.now()
            pods, replicas = self._count_entities() if services.columns is None else self._count_columns()
            values = (*pods, *self._count_nodes(now_ns))
            if not self.cluster or self.cluster[-1][1:] != values:
                self.cluster.append((now_ns, *values))
            replicas = self._count_deployments() | replicas
            gone: dict[str, tuple[int, int]] = dict.fromkeys(self._replicas, (0, 0))
            for name, counts in (gone | replicas).items():
                if counts != self._replicas.get(name):
                    self.replicas.append((now_ns, name, *counts))
            self._replicas = replicas

    def _count_columns(self) -> tuple[tuple[int, int], dict[str, tuple[int, int]]]:
        """Return the numbers of running and pending pods, and those of each threshold autoscaler's deployment."""
        columns = self._services.columns
        assert columns is not None
        state = columns.state
        replicas = {}
        for config in self._services.autoscaler.configs:
            rows = columns.replica_rows(config.namespace, config.deployment_name)
            replicas[config.deployment_name] = len(rows), _count(state.pod_phase[rows] == RUNNING)
        running, pending = (_count(state.pod_alive & (state.pod_phase == code)) for code in (RUNNING, PENDING))
        return (running, pending), replicas

    def _count_entities(self) -> tuple[tuple[int, int], dict[str, tuple[int, int]]]:
        """Like `_count_columns`, for any repository."""
        pods = self._services.pods.list_pods()
        replicas = {}
        for config in self._services.autoscaler.configs:
            phases = [pod.phase for pod in replicas_of(config, pods)]
            replicas[config.deployment_name] = len(phases), phases.count(PodPhase.RUNNING)
        phases = [pod.phase for pod in pods]
        return (phases.count(PodPhase.RUNNING), phases.count(PodPhase.PENDING)), replicas

    def _count_deployments(self) -> dict[str, tuple[int, int]]:
        state, names = self._services.state, self._services.deployment_names()
        if state is None or not names:
            return {}
        is_owned = state.pod_alive & (state.pod_owner >= 0)
        phases, owners = state.pod_phase[is_owned], state.pod_owner[is_owned]
        pods = np.bincount(owners[(phases != SUCCEEDED) & (phases != FAILED)], minlength=len(names)).tolist()
        running = np.bincount(owners[phases == RUNNING], minlength=len(names)).tolist()
        return {name: (pods[owner], running[owner]) for owner, name in enumerate(names)}

    def _count_nodes(self, now_ns: int) -> tuple[int, int, float | None, float | None]:
        services = self._services
        if services.columns is None:
            entities = services.nodes.list_nodes()
            nodes = node_columns_of(entities)
            heartbeats_ns = np.array([to_ns(node.last_heartbeat) for node in entities], dtype=np.int64)
        else:
            nodes = services.columns.state.node_columns()
            heartbeats_ns = services.columns.heartbeats_ns()
        states = nodes.state[nodes.alive]
        has_failed = (states == NOT_READY) | (states == UNKNOWN)
        if services.heartbeats is None:
            # The basic healer cordons a failed node. Unlike a drained node, it has missed heartbeats.
            has_failed |= (states == CORDONED) & _is_silent(heartbeats_ns, states == READY, now_ns)
        is_ready = nodes.schedulable
        requested, allocatable = (
            amounts[:2] @ is_ready.astype(float) for amounts in (nodes.requested, nodes.allocatable)
        )
        cpu, memory = (
            float(100 * part / total) if total else None for part, total in zip(requested, allocatable, strict=True)
        )
        return _count(is_ready), _count(has_failed), cpu, memory


class RoleHistory:
    """The changes of a member's role, its term and the leader that it knows."""

    def __init__(self, services: Services) -> None:
        self._consensus = services.consensus
        self._clock = services.options.clock
        self.rows: deque[tuple[int, str, int, str]] = deque(maxlen=CHANGES_KEPT)

    def observe(self) -> None:
        """Record the current values if they have changed."""
        role, term = self._consensus.standing
        values = role.value, term, self._consensus.leader
        if not self.rows or self.rows[-1][1:] != values:
            self.rows.append((self._clock.now(), *values))


def _is_silent(heartbeats_ns: Ints, is_ready: Mask, now_ns: int) -> Mask:
    """Return the nodes whose heartbeat has expired. If it is as recent as any, then only the checks have not run."""
    is_expired = now_ns - heartbeats_ns > HEARTBEAT_TIMEOUT_NS
    return is_expired & (heartbeats_ns < heartbeats_ns.max()) if is_ready.any() else is_expired


def _count(mask: Mask) -> int:
    return int(np.count_nonzero(mask))

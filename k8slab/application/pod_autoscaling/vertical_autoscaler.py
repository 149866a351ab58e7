"""The VerticalPodAutoscaler controller, which adjusts pod requests to match observed usage."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.application.admission.controller import AdmissionController
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.pod_autoscaling.vertical_recommender import Recommendations, VerticalRecommender
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.application.workloads.controller import WorkloadSpec
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort, EventSinkPort, UsagePort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import NotEnoughCapacity

MODES: Final = ("off", "initial", "recreate", "in-place")
# The updater evicts a pod older than OLD_NS if its relative CPU and memory differences add up to this much.
MIN_CHANGE: Final = 0.1
MIN_POD_AGE_NS: Final = 12 * 3600 * SECOND_NS
# Any difference justifies an eviction if a container was OOM-killed this soon: --evict-after-oom-threshold.
QUICK_OOM_NS: Final = 600 * SECOND_NS
MIN_REPLICAS: Final = 2
# Fraction of a workload's replicas that may be disrupted at once: --eviction-tolerance.
EVICTION_TOLERANCE: Final = 0.5


class SizedWorkloads(Protocol):
    """Workloads whose pod requests can be changed. Implemented by `WorkloadController`."""

    gate: AdmissionController | None

    def spec(self, owner: int) -> WorkloadSpec: ...
    def pods(self, owner: int) -> Ints: ...
    def replicas(self, owner: int) -> int: ...
    def request(self, owner: int) -> Ints: ...
    def set_request(self, owner: int, request: Ints) -> None: ...
    def retry_rejected(self) -> None: ...


@dataclass(frozen=True)
class SizedWorkload:
    """A workload to right-size. `min_allowed` and `max_allowed` are (mCPU, bytes)."""

    name: str
    owner: int
    mode: str = "recreate"
    min_allowed: tuple[int, int] = (0, 0)
    max_allowed: tuple[int, int] = (2**62, 2**62)


def needs_update(requested: Ints, target: Ints, lower: Ints, upper: Ints, age_ns: Ints) -> Mask:
    """Return bool[n]: the pods whose requests, int64[n, 2], need an update.

    A pod needs one if a request is outside the recommended range, or if the pod is old and differs significantly from
    the target. As in upstream's updater, the relative CPU and memory differences are added.
    """
    outside = ((requested < lower) | (requested > upper)).any(axis=1)
    return np.asarray(outside | ((_relative_difference(requested, target) >= MIN_CHANGE) & (age_ns >= MIN_POD_AGE_NS)))


def update_order(requested: Ints, target: Ints) -> Ints:
    """Return the update order, int64[n]: pods that scale up first, then larger differences, then input order."""
    grows = (target > requested).any(axis=1)
    return np.asarray(np.lexsort((-_relative_difference(requested, target), ~grows)))


def _relative_difference(requested: Ints, target: Ints) -> npt.NDArray[np.float64]:
    return np.asarray((np.abs(requested - target) / np.maximum(requested, 1)).sum(axis=1))


class VerticalAutoscaler:
    """Samples usage every minute and applies recommendations to new pods, by eviction or in place.

    `kills` returns the pod rows and times of the OOM kills since its previous call.

    Evictions respect disruption budgets. In both eviction and in-place modes, at most half of a workload's replicas are
    updated at once, and none if fewer than two are bound. Pending pods are not updated. A resize that exceeds the
    node's capacity or a quota is retried later.
    """

    name = "vertical-autoscaler"
    rank: int = Rank.AUTOSCALING
    watches_pods = False
    watches_nodes = False

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        usage: UsagePort,
        workloads: SizedWorkloads,
        sized: Sequence[SizedWorkload],
        evictor: Evictor,
        *,
        kills: Callable[[], tuple[Ints, Ints]],
        period_ns: int = 60 * SECOND_NS,
    ) -> None:
        self._state = state
        self._sink = sink
        self._usage = usage
        self._workloads = workloads
        self._sized = tuple(sized)
        self._evictor = evictor
        self._kills = kills
        self._ticks = Ticks(period_ns, period_ns)
        self._recommender = VerticalRecommender(len(self._sized), state.pod_count)
        self._resources = [state.schema.index(name) for name in (CPU, MEMORY)]
        self._index_by_owner = {workload.owner: number for number, workload in enumerate(self._sized)}
        # Per pod: the container start time at the last sample, and whether it was OOM-killed soon after starting.
        self._started_ns = np.zeros(0, dtype=np.int64)
        self._quick_oom = np.zeros(0, dtype=np.bool_)

    def recommendations(self) -> Recommendations:
        """Return the current recommendations, before limit ranges, minAllowed and maxAllowed are applied."""
        return self._recommender.recommend()

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        self._sample(now_ns)
        recommendations, sampled = self._recommender.recommend(), self._recommender.sampled()
        for number, workload in enumerate(self._sized):
            if workload.mode != "off" and sampled[number]:
                self._apply(workload, *self._bounds(workload, recommendations, number), now_ns)

    # -- sampling ------------------------------------------------------------------------

    def _sample(self, now_ns: int) -> None:
        state = self._state
        self._recommender.grow(state.pod_count)
        missing = state.pod_count - len(self._quick_oom)
        if missing > 0:
            self._started_ns = np.concatenate([self._started_ns, np.full(missing, NEVER)])
            self._quick_oom = np.concatenate([self._quick_oom, np.zeros(missing, dtype=np.bool_)])
        pods, indices = self._pods()
        rows = pods
        running = (state.pod_node[rows] >= 0) & (state.pod_runs_ns[rows] <= now_ns)
        rows, indices = rows[running], indices[running]
        if len(rows):
            used = self._usage.usage(rows, now_ns)[:, self._resources]
            at = np.full(len(rows), now_ns)
            self._recommender.add_cpu(indices, used[:, 0] / 1000.0, at)
            self._recommender.add_memory(rows, indices, used[:, 1].astype(np.float64), at)
        killed, at = self._kills()
        tracked = np.isin(state.pod_owner[killed], list(self._index_by_owner))
        killed, at = killed[tracked], at[tracked]
        if len(killed):
            numbers = np.array(
                [self._index_by_owner[owner] for owner in state.pod_owner[killed].tolist()], dtype=np.int64
            )
            self._recommender.add_oom(killed, numbers, state.pod_request[killed, self._resources[1]], at)
            for row, at_ns in zip(killed.tolist(), at.tolist(), strict=True):
                # A container that started after the last sample ran for even less time.
                self._quick_oom[row] = at_ns - self._started_ns[row] < QUICK_OOM_NS
                self._started_ns[row] = at_ns
        self._started_ns[pods] = state.pod_runs_ns[pods]

    def _pods(self) -> tuple[Ints, Ints]:
        parts = [self._workloads.pods(workload.owner) for workload in self._sized]
        indices = np.repeat(np.arange(len(parts)), [len(part) for part in parts])
        return (np.concatenate(parts) if parts else np.zeros(0, dtype=np.int64)), indices

    def _bounds(
        self, workload: SizedWorkload, recommendations: Recommendations, number: int
    ) -> tuple[Ints, Ints, Ints]:
        """Return the target, lower bound and upper bound, clamped to limit ranges, minAllowed and maxAllowed.

        Each is int64[2]: CPU and memory.
        """
        min_allowed, max_allowed = np.array(workload.min_allowed), np.array(workload.max_allowed)
        spec, gate = self._workloads.spec(workload.owner), self._workloads.gate
        target = np.array([recommendations.target_cpu_milli[number], recommendations.target_memory_bytes[number]])
        lower = np.array([recommendations.lower_cpu_milli[number], recommendations.lower_memory_bytes[number]])
        upper = np.array([recommendations.upper_cpu_milli[number], recommendations.upper_memory_bytes[number]])
        if gate is not None:
            low, high = (
                bound[self._resources] for bound in gate.request_range(spec.namespace, spec.request, spec.priority)
            )
            target, lower, upper = (np.clip(values, low, high) for values in (target, lower, upper))
        first, second, third = (np.clip(values, min_allowed, max_allowed) for values in (target, lower, upper))
        return first, second, third

    # -- updating ------------------------------------------------------------------------

    def _apply(self, workload: SizedWorkload, target: Ints, lower: Ints, upper: Ints, now_ns: int) -> None:
        state = self._state
        rows = self._workloads.pods(workload.owner)
        request = self._workloads.request(workload.owner).copy()
        if (request[self._resources] != target).any():
            request[self._resources] = target
            self._workloads.set_request(workload.owner, request)
        if workload.mode == "initial" or not len(rows):
            return
        # Upstream's updater ignores pending pods.
        rows = rows[~is_terminating(state, rows) & (state.pod_node[rows] >= 0)]
        requested = state.pod_request[rows][:, self._resources]
        outdated = needs_update(requested, target, lower, upper, now_ns - state.pod_started[rows])
        outdated |= self._quick_oom[rows] & (requested != target).any(axis=1)
        candidates = rows[outdated]
        if not len(candidates):
            return
        candidates = candidates[update_order(requested[outdated], target)]
        if len(rows) < MIN_REPLICAS:
            return
        replicas = self._workloads.replicas(workload.owner)
        max_updates = len(rows) - (replicas - int(replicas * EVICTION_TOLERANCE))
        change, action = (self._resize, "resize") if workload.mode == "in-place" else (self._evict, "evict")
        before = state.pod_request[candidates]
        done: list[int] = []
        for position, row in enumerate(candidates.tolist()):
            # A failed update does not count toward the limit.
            if len(done) >= max_updates:
                break
            if change(workload, row, target, now_ns):
                done.append(position)
        if done and workload.mode == "in-place":
            # The resizes may have freed quota that other workloads need.
            self._workloads.retry_rejected()
        self._emit(workload, action, candidates[done], target, before[done], now_ns)

    def _evict(self, workload: SizedWorkload, row: int, target: Ints, now_ns: int) -> bool:
        return bool(self._evictor.evict(np.array([row]), "right-sizing", now_ns)[0])

    def _resize(self, workload: SizedWorkload, row: int, target: Ints, now_ns: int) -> bool:
        spec, gate = self._workloads.spec(workload.owner), self._workloads.gate
        request = self._state.pod_request[row].copy()
        request[self._resources] = target
        if gate is not None and not gate.check_update(row, spec.namespace, request, spec.priority).admitted:
            return False
        try:
            self._state.update_pod(row, request=request)
        except NotEnoughCapacity:
            return False
        if gate is not None:
            gate.recharge_pod(row)
        return True

    def _emit(self, workload: SizedWorkload, action: str, rows: Ints, target: Ints, before: Ints, now_ns: int) -> None:
        """Emit a row per updated pod. `before` is int64[n, R], the pods' previous requests."""
        if len(rows):
            cpu, memory = before[:, self._resources].T
            self._sink.emit(
                "right_sizing",
                time_ns=now_ns,
                autoscaler=self.name,
                workload=workload.name,
                action=action,
                pod_row=rows,
                cpu_milli=int(target[0]),
                memory_bytes=int(target[1]),
                cpu_milli_before=cpu,
                memory_bytes_before=memory,
            )

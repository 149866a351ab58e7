"""What a run measures for its plugins."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.kernels.runtime.fast_forward_columns import UsageOffsets
from k8slab.simulation.overcommit.delivered import DeliveredUsage
from k8slab.simulation.workloads.kubelets import Kubelets
from k8slab.simulation.workloads.usage import PodUsage
from k8slab.state.cluster_state import ClusterState


@dataclass(frozen=True)
class RunMeasurements:
    """The durations and usage that plugins read. Implements `state.plugin_inputs.Measurements`.

    unmeasured_ns : for how long after its binding a pod counts with at least its request
    """

    state: ClusterState
    clock: VirtualClock
    kubelets: Kubelets
    usage: PodUsage | DeliveredUsage
    unmeasured_ns: int = 0

    def duration_ns(self, pod_rows: Ints) -> Ints:
        return self.kubelets.lifetime(pod_rows)

    @property
    def time_left_s(self) -> Callable[[Ints, Floats], Floats] | None:
        return self.kubelets.time_left_s

    def usage_offset(self) -> Ints:
        """Return int64[R, N]: usage minus requests, summed by node over the pods that ran before now."""
        return self._offset_at(self.clock.now())

    def usage_offset_at(self, at_ns: int) -> tuple[Ints, int]:
        """See `UsageAhead`."""
        starts_ns = self.state.pod_runs_ns[self.state.pod_node >= 0]
        steady_until_ns = int(starts_ns[starts_ns >= at_ns].min(initial=NEVER))
        return self._offset_at(at_ns), at_ns if self._demand.loads_by_owner else steady_until_ns

    def pod_offsets(self, rows: Ints) -> Ints:
        """See `UsageAhead`."""
        used = [self._demand.full(rows, resource) for resource in range(len(self.state.schema))]
        return np.stack(used, axis=1) - self.state.pod_request[rows]

    def steady_until_ns(self, pod_rows: Ints, at_ns: int) -> int:
        """Return the time before which these pods keep the usage that they have at `at_ns`, or would start with."""
        if self._demand.loads_by_owner:
            return at_ns
        starts_ns = self.state.pod_runs_ns[pod_rows]
        until_ns = int(starts_ns[starts_ns >= at_ns].min(initial=NEVER))
        if (series := self._demand.series) is not None:
            for resource in series.sampled_resources:
                until_ns = int(self._demand.next_change_ns(pod_rows, resource, at_ns).min(initial=until_ns))
        return until_ns

    def for_loop(self, ending: Ints, starting: Ints, at_ns: int) -> UsageOffsets:
        """Return the offsets at a time, which hold up to `steady_until_ns` while no node is tight."""
        rows = np.concatenate([ending, starting])
        offsets = self.pod_offsets(rows)
        if (series := self._demand.series) is not None:
            for resource in series.sampled_resources:
                covered = series.covers(rows, resource)
                used = np.rint(series.current(rows[covered], resource, at_ns).amount)
                offsets[covered, resource] = used - self.state.pod_request[rows[covered], resource]
        return UsageOffsets(nodes=self._offset_at(at_ns), pods=offsets)

    @property
    def _demand(self) -> PodUsage:
        return self.usage.demand if isinstance(self.usage, DeliveredUsage) else self.usage

    def _offset_at(self, now_ns: int) -> Ints:
        state = self.state
        rows = np.flatnonzero((state.pod_node >= 0) & (state.pod_runs_ns < now_ns))
        differences = (self.usage.usage(rows, now_ns) - state.pod_request[rows]).T
        if self.unmeasured_ns:
            is_new = state.pod_started[rows] > now_ns - self.unmeasured_ns
            differences[:, is_new] = np.maximum(differences[:, is_new], 0)
        offset = np.zeros_like(state.requested)
        nodes = state.pod_node[rows]
        for total, difference in zip(offset, differences, strict=True):
            np.add.at(total, nodes, difference)
        return offset

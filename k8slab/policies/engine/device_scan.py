"""The compiled scan for the FGD policies, with any other constraints.

The scan kernel knows only whether a pod fits on a node's devices. It therefore runs pod by pod, with the GPU scores
added to the static scores, and the policy's rule then chooses the devices.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import GPU_MEMORY, MAX_DEVICES, MILLI_PER_GPU, SLICING_LABEL, milli_units
from k8slab.domain.cluster.resources import CPU
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import EncodedProblem
from k8slab.policies.engine.scan import Scan
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.snapshot import SchedulingSnapshot
lazy from k8slab.kernels.scheduling.gpu_fit import Gpus
lazy from k8slab.kernels.scheduling.node_plugins import NodePlugins
lazy from k8slab.policies.engine.device_scores import ScoredDevices
lazy from k8slab.policies.policy import Policy

DeviceScores = Sequence[tuple[plugins.GpuScore, float]]
# The limit on requests for a node whose devices are not tracked, which a negative device size marks.
_UNLIMITED: Final = np.iinfo(np.int64).max


class DeviceScan(Scan):
    """A scan that adds GPU scores if it has `devices`. With devices, it supports neither preemption nor departures."""

    # Whether the default target workload is the current pod, instead of all pods.
    targets_each_pod = False

    def __init__(
        self,
        problem: EncodedProblem,
        run: PlacementRun,
        devices: ScoredDevices | None,
        node_plugins: NodePlugins | None = None,
    ) -> None:
        super().__init__(problem, run, node_plugins)
        self._devices = devices

    def place(self, span: tuple[int, int]) -> None:
        """Place the pods in the range (start, stop)."""
        if self._devices is None:
            return super().place(span)
        rows = self._snapshot.pods.rows
        for pod in range(*span):
            if self.targets_each_pod:
                self._devices.start_batch(np.array([pod]))
            if self._place_scored(pod, pod, int(rows[pod]), self._devices.cached_scores(pod)):
                self._charge_devices(pod, pod)

    @property
    def _gpus(self) -> Gpus:
        assert self._usage.gpus is not None, "the policy does not track devices"
        return self._usage.gpus

    def _place_scored(self, pod: int, sample: int, pod_row: int, scores: Floats) -> bool:
        """Choose a pod's node and devices, and return whether it fits.

        pod     : the index of the pod in the run
        sample  : the index of an equal pod in the snapshot
        pod_row : the pod's row, which keys a random choice of the device
        scores  : float64[N]  the GPU scores, which are added to the static scores for this pod only
        """
        assert self._devices is not None
        static = self._static
        self._static = static._replace(bonus=static.bonus + scores)
        try:
            self._advance(pod, pod + 1)
        finally:
            self._static = static
        node = self._run.chosen.item(pod)
        if node >= 0:
            self._gpus.held[pod] = self._devices.allocation(sample, node, self._run.seed, pod_row)
        return bool(node >= 0)

    def _charge_devices(self, pod: int, sample: int) -> None:
        """Take the devices that `_place_scored` chose, instead of the devices that the kernel took."""
        assert self._devices is not None
        node = self._run.chosen.item(pod)
        self._set_devices(node, (self._devices.nodes.milli[node] - self._gpus.held[pod]).tolist())
        self._devices.count_request(self._snapshot.incoming, sample, node, 1)

    def _set_devices(self, node: int, free: list[int]) -> None:
        """Set the free units of each device of a node whose requested amounts are current."""
        if self._devices is not None:
            free = [max(units, 0) for units in free]
            cpu = self._snapshot.nodes.schema.index(CPU)
            free_cpu = self._problem.allocatable.item(cpu, node) - self._usage.requested.item(cpu, node)
            self._devices.set_free(node, free, int(free_cpu) * self._problem.units.item(cpu, 0))
        gpus = self._gpus
        gpus.free[node] = free
        gpus.limit[node] = _request_limit(free, gpus.size.item(node))


def _request_limit(free: list[int], size: int) -> int:
    """Return `domain.devices.request_limits` of one node, without the overhead of NumPy."""
    return _UNLIMITED if size < 0 else max(free.count(size) * size, *free, 0)


def scan_inputs(
    policy: Policy, nodes: NodeColumns, pods: PodColumns
) -> tuple[Policy, SchedulingSnapshot, ScoredDevices | None]:
    """Return the policy without its GPU scores, its snapshot, and the device table that computes these scores."""
    policy, device_filter, device_scores = split_device_plugins(policy, nodes)
    if device_filter is None:
        return policy, policy.snapshot(nodes, pods), None
    # The last filter is GpuDeviceFit, whose own device table would only be replaced.
    snapshot = replace(policy, filters=policy.filters[:-1]).snapshot(nodes, pods)
    snapshot.devices = devices = ScoredDevices(snapshot, device_filter, device_scores)
    return policy, snapshot, devices


def cannot_score_devices(nodes: NodeColumns, scores: DeviceScores) -> str:
    """Return the reason why `ScoredDevices` does not support these nodes and scores, or ""."""
    if SLICING_LABEL in nodes.labels or GPU_MEMORY in nodes.schema.names:
        return "it scores GPU devices that are sliced or shared by memory"
    if count_whole_gpus(nodes) is None:
        return "it scores GPU devices, and a node has a partial one"
    return lacks_gpu_kernel(scores)


def count_whole_gpus(nodes: NodeColumns) -> Ints | None:
    """Return each node's number of GPUs, int64[N], or None if a node has a partial one or too many to track."""
    devices, remainder = np.divmod(milli_units(nodes.schema.names) @ nodes.allocatable, MILLI_PER_GPU)
    return None if np.count_nonzero(remainder) or np.count_nonzero(devices > MAX_DEVICES) else devices


def lacks_gpu_kernel(scores: DeviceScores) -> str:
    """Return the reason why the kernels do not implement these GPU scores, or ""."""
    for score, weight in scores:
        if type(score) not in plugins.GPU_SCORES or weight != int(weight):
            return f"score {score.name!r} has no kernel for weight {weight}"
    return ""


def split_device_plugins(policy: Policy, nodes: NodeColumns) -> tuple[Policy, plugins.GpuDevices | None, DeviceScores]:
    """Return `without_device_plugins`, or the policy as it is if these nodes can have no GPUs."""
    return without_device_plugins(policy) if milli_units(nodes.schema.names).any() else (policy, None, ())


def without_device_plugins(policy: Policy) -> tuple[Policy, plugins.GpuDevices | None, DeviceScores]:
    """Separate GpuDevices and the GPU scores from a policy, which gets the plain GPU filters instead."""
    tracking = [plugin for plugin in policy.filters if isinstance(plugin, plugins.GpuDeviceFit)]
    device_filter = tracking[0] if len(tracking) == 1 else None
    if type(device_filter) is not plugins.GpuDevices:
        return policy, None, ()
    others = [plugin for plugin in policy.filters if plugin is not device_filter]
    device_scores = [(plugin, weight) for plugin, weight in policy.scores if isinstance(plugin, plugins.GpuScore)]
    scores = tuple(pair for pair in policy.scores if not isinstance(pair[0], plugins.GpuScore))
    filters = (*others, plugins.GpuModelFit(), plugins.GpuDeviceFit())
    return replace(policy, filters=filters, scores=scores), device_filter, device_scores

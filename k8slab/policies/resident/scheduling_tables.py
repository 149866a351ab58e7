"""The resident tables for a scheduler whose policy has per-node plugins or the GPU scores of the FGD study."""

from __future__ import annotations

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.domain.devices import MILLI_PER_GPU, device_requests, has_device_resources
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.scheduling import gpu
from k8slab.kernels.scheduling.node_plugins import FAILED, NodePlugins
from k8slab.kernels.trials.tables import move_share
from k8slab.policies.engine.device_scan import without_device_plugins
from k8slab.policies.engine.node_plugins import PluginFailed, node_plugins_of, without_node_plugins
from k8slab.policies.node_plugins.inputs import counts_pods
from k8slab.policies.node_plugins.plugin import NodeFilter
from k8slab.policies.policy import Policy
from k8slab.policies.resident.gpu_scores import GpuScores
from k8slab.policies.resident.plugin_arrays import PluginArrays
from k8slab.policies.resident.tables import ResidentTables, TieBreak


class SchedulingTables(ResidentTables):
    """Adds these plugins to `decide` and `place_part`. The trials of the base class would ignore them."""

    def __init__(self, policy: Policy, state: ClusterStatePort, label_keys: tuple[str, ...]) -> None:
        policy, device_filter, device_scores = without_device_plugins(policy)
        plugins = node_plugins_of(policy)
        self._plugins = PluginArrays(policy) if plugins else None
        self._has_plugin_filters = any(isinstance(item, NodeFilter) for item in plugins)
        self._counts_pods = any(counts_pods(item.source) for item in plugins)
        self._encoded: NodePlugins | None = None
        self._gpu_scores = None
        if device_filter is not None and has_device_resources(state.schema.names):
            self._gpu_scores = GpuScores(device_filter, device_scores)
        super().__init__(without_node_plugins(policy), state, label_keys)

    def _read_nodes(self, rows: Ints) -> None:
        super()._read_nodes(rows)
        if self._plugins is not None:
            self._plugins.nodes_changed()
        if self._gpu_scores is not None:
            self._gpu_scores.nodes_changed()

    def prepare(self, classes: Ints, pods: PodColumns) -> bool:
        """Also return False if the plugins do not support these nodes, or the nominated pods."""
        nodes = self.nodes
        if not super().prepare(classes, pods) or (nodes.nominated is not None and not self._allows_nominees(nodes)):
            return False
        if self._gpu_scores is not None and not self._gpu_scores.prepare(nodes, self._gpus, classes, pods):
            return False
        if self._plugins is not None:
            self._encoded = self._plugins.for_pods(nodes, self._gpus, pods)
        return True

    def _allows_nominees(self, nodes: NodeColumns) -> bool:
        """Return whether the kernel for nominated pods applies. It calls no plugin, and chooses the fullest device."""
        if self._has_plugin_filters:
            return False
        if self._gpu_scores is None or self._gpu_scores.rule == gpu.BEST_FIT or nodes.nominated is None:
            return True
        return not np.count_nonzero(device_requests(nodes.schema.names, nodes.nominated.pods.requests) % MILLI_PER_GPU)

    def judges_nodes_alone(self, classes: Ints, pods: PodColumns) -> bool:
        """Also return False if a plugin counts the pods or the GPUs of other nodes."""
        reads_other_nodes = self._counts_pods or (self._plugins is not None and self._plugins.reads_capacity)
        return not reads_other_nodes and super().judges_nodes_alone(classes, pods)

    def place_part(self, classes: Ints, tie_break: TieBreak, part: range, among: Mask | None) -> Ints:
        """Raise PluginFailed, after which the tables cannot be used, if a per-node plugin fails."""
        if self._gpu_scores is None:
            return self._scan(classes, tie_break, slice(part.start, part.stop), among)
        chosen = np.empty(len(part), dtype=np.int64)
        _, seed, pod_rows = tie_break
        for index, pod in enumerate(part):
            pod_class = classes.item(pod)
            bonus = self._gpu_scores.weighted_scores(self.arrays(), pod_class)
            node = chosen[index] = self._scan(classes, tie_break, slice(pod, pod + 1), among, bonus).item()
            if node >= 0 and (device := self._gpu_scores.device_for(pod_class, node, seed, pod_rows.item(pod))) >= 0:
                move_share(self._gpus, self.log_size - 1, node, device)
        return chosen

    def _scan(
        self, classes: Ints, tie_break: TieBreak, part: slice, among: Mask | None, bonus: Floats | None = None
    ) -> Ints:
        random_ties, seed, pod_rows = tie_break
        plugins = self._encoded
        if plugins is not None and part.start:
            plugins = plugins._replace(pods=plugins.pods[:, part].copy())
        own_tie_break = random_ties, seed, pod_rows[part]
        chosen = self.place_by_scores(classes[part], own_tie_break, among=among, bonus=bonus, node_plugins=plugins)
        if plugins is not None and FAILED in chosen.tolist():
            raise PluginFailed
        return chosen

"""Keeps the inputs of per-node plugins current in the score index of an `IndexedPlacer`."""

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.engine.compiled import EncodedProblem
from k8slab.policies.engine.node_plugins import PluginEncoder, node_plugins_of
from k8slab.policies.node_plugins.inputs import PRIORITY, TIME, physical_inputs, reads_usage
from k8slab.policies.node_plugins.plugin import NodeFilter
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot
lazy from k8slab.kernels.scheduling.node_plugins import NodePlugins
lazy from k8slab.kernels.scheduling.score_index import ScoreIndex


class PluginInputs:
    """The per-node plugins of a policy on a changing state.

    has_filters, reads_priority, reads_usage : whether that holds for any plugin
    reads_attributes : whether a plugin reads a node input that the index cannot derive from its amounts
    scan_reason      : the input that keeps the plugins out of the tree, or "". Set by `encode`
    """

    def __init__(self, policy: Policy, state: ClusterStatePort) -> None:
        self._policy = policy
        self._state = state
        items = node_plugins_of(policy)
        self.has_filters = any(isinstance(item, NodeFilter) for item in items)
        self.reads_priority = any(PRIORITY in item.source.pod.names for item in items)
        self.reads_usage = any(reads_usage(item.source) for item in items)
        self.reads_attributes = any(
            item.source.declared or item.reads_gpus or physical_inputs(item.source) for item in items
        )
        self.scan_reason = ""

    def encode(
        self, snapshot: SchedulingSnapshot, problem: EncodedProblem, pods: Ints, nodes: Ints, capacity: int
    ) -> NodePlugins:
        """Return the arrays of an index for `capacity` nodes, of which `nodes` come first, with a column per pod."""
        encoder = PluginEncoder(self._policy, snapshot)
        self._layout = layout = encoder.layout
        varying = [f"pod.{getattr(name, '__name__', name)}" for name in layout.pod_attributes if name != PRIORITY]
        varying += [f"node.{TIME}" for fields in layout.node_fields if TIME in fields]
        varying += ["random numbers" for item in node_plugins_of(self._policy) if item.source.draws_random_numbers]
        self.scan_reason = "measured usage" if self.reads_usage else next(iter(varying), "")
        plugins = encoder.encode(problem, pods)
        values = np.zeros((len(plugins.nodes), capacity))
        values[:, : len(nodes)] = plugins.nodes[:, nodes]
        part, total = np.empty((2, max(capacity, len(pods))))
        gpus = np.zeros((capacity, plugins.gpus.shape[1]))
        return plugins._replace(nodes=values, gpus=gpus, scanned=bool(self.scan_reason), part=part, total=total)

    def read_nodes(self, index: ScoreIndex, positions: Ints, rows: Ints) -> None:
        """Read the attributes of changed nodes from the state. The caller must rescore them."""
        if self.reads_attributes and index.plugins is not None:
            index.plugins.nodes[:, positions] = self._layout.node_values(self._state.node_columns().take(rows))

    def for_pods(self, index: ScoreIndex, node_rows: Ints, pod_rows: Ints, usage: Ints | None = None) -> ScoreIndex:
        """Return the index with the inputs that a scan needs to place these pods at the current time.

        usage : int64[R, N]  replaces the current usage offsets of the nodes
        """
        plugins = index.plugins
        if plugins is None or not plugins.scanned:
            return index
        nodes, resources = self._state.node_columns(), len(plugins.units)
        plugins.parameters[:, 0] = nodes.time_s
        if self.reads_usage and nodes.usage_offset is not None:
            offsets = nodes.usage_offset() if usage is None else usage
            plugins.nodes[2 * resources : 3 * resources, : len(node_rows)] = offsets[:, node_rows]
        return index._replace(plugins=plugins._replace(pods=self._layout.pod_values(self._state.pod_columns(pod_rows))))

"""Trial placement on the resident tables. Each change, and undoing it, costs time only for what it touches."""

from itertools import takewhile
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.trials import placement
from k8slab.kernels.trials import tables as changes
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import is_static
from k8slab.policies.policy import Policy
from k8slab.policies.resident.tables import ResidentTables, TemplateResults
from k8slab.policies.trials.trial import Drains, Trial

REJECTION_BITS: Final[dict[type, int]] = {
    plugins.NodeResourcesFit: placement.BY_RESOURCES,
    plugins.GpuDeviceFit: placement.BY_DEVICES,
    plugins.NodePorts: placement.BY_PORTS,
    plugins.PodTopologySpread: placement.BY_SKEW | placement.BY_MISSING_KEY,
    plugins.InterPodAffinity: placement.BY_AFFINITY | placement.BY_ANTI_AFFINITY,
}
# More than any sum of scores, and small enough to leave float64 the digits for a node's rank.
_PREFERRED: Final = 2.0**31


class CompiledTrial(Trial):
    """A trial on tables that have been prepared for `samples`, one pod of each of `classes`."""

    is_compiled = True

    def __init__(
        self, policy: Policy, state: ClusterStatePort, tables: ResidentTables, classes: Ints, samples: PodColumns
    ) -> None:
        self._policy = policy
        self._state = state
        self._tables = tables
        self._classes = classes
        self._samples = samples
        # The kernels keep their search positions by shape (see `ResidentClasses`), and need this many entries for them.
        self._shapes = 1 + int(tables.arrays().shape[classes].max(initial=0))
        self._templates: dict[NodeTemplate, TemplateResults] = {}

    def checkpoint(self) -> int:
        return self._tables.log_size

    def undo(self, mark: int) -> None:
        self._tables.undo(mark)

    @property
    def node_count(self) -> int:
        return self._tables.node_count

    def add_node(self, template: NodeTemplate) -> int:
        if template not in self._templates:
            self._templates[template] = self._tables.evaluate_template(template, self._classes, self._samples)
        return self._tables.add_node(self._templates[template])

    def remove_node(self, node: int) -> None:
        self._tables.remove_node(int(node))

    def remove_pods(self, pods: Ints) -> None:
        if not len(pods):
            return
        arrays = self._arrays(len(pods))
        if self._tables.has_devices:
            amounts = self._state.pod_devices.amounts[pods]
            # The kernel expects the GPUs of these pods in the log entries that it is about to write.
            held = arrays.gpus.held[self.checkpoint() :][: len(pods)]
            held[:] = 0
            held[:, : amounts.shape[1]] = amounts
        changes.remove_pods(arrays, _contiguous(pods))

    def assume(self, pods: Ints, nodes: Ints) -> None:
        if len(pods):
            classes = self._tables.classes_of(pods)
            changes.add_pods(self._arrays(len(pods)), classes, _contiguous(nodes))

    def feasible(self, pod: int) -> Mask:
        feasible = np.empty(self.node_count, dtype=np.bool_)
        placement.find_feasible(self._tables.arrays(), self._class_of(pod), feasible)
        return feasible

    def is_skewed(self, pod: int, node: int) -> bool:
        # The bits of the filters before PodTopologySpread. A node is skewed only if none of them rejects it first.
        earlier = 0
        for item in takewhile(lambda item: type(item) is not plugins.PodTopologySpread, self._policy.filters):
            earlier |= placement.BY_STATIC_FILTER if is_static(item) else REJECTION_BITS.get(type(item), 0)
        rejections = placement.rejections(self._tables.arrays(), self._class_of(pod), int(node))
        return bool(rejections & placement.BY_SKEW and not rejections & earlier)

    def _place(self, pods: Ints, among: Ints | None, *, stops: bool) -> Ints:
        classes = self._tables.classes_of(pods)
        if self._policy.scores:
            return self._place_by_scores(classes, among, stops=stops)
        arrays = self._arrays(len(pods))
        nodes = np.arange(self.node_count) if among is None else _contiguous(among)
        targets = np.full(len(pods), -1, dtype=np.int64)
        start = np.empty((self._shapes, placement.STARTS), dtype=np.int64)
        placement.place_first_fit(arrays, classes, nodes, stops, start, targets)
        return targets

    def _place_by_scores(self, classes: Ints, among: Ints | None, *, stops: bool) -> Ints:
        # The tie-break: not random, so its seed and its pod rows are only placeholders.
        lowest_row = False, np.uint64(0), classes
        if among is None:
            return self._tables.place_by_scores(classes, lowest_row, stops=stops)
        # Scores are normalized over all feasible nodes, so the others stay feasible and lose by a bonus. Scores are
        # integers, so a fraction breaks ties in the order of `among`.
        bonus = np.zeros(len(self._tables.arrays().present))
        bonus[among] = _PREFERRED - np.arange(len(among)) / (len(among) + 1)
        targets = np.full(len(classes), -1, dtype=np.int64)
        for pod in range(len(classes)):
            mark = self.checkpoint()
            node = self._tables.place_by_scores(classes[pod : pod + 1], lowest_row, bonus=bonus).item(0)
            # A node without a bonus is outside `among`, so the pod fits none of the nodes in `among`.
            if node >= 0 and bonus[node]:
                targets[pod] = node
                continue
            self.undo(mark)
            if stops:
                break
        return targets

    def drain_in_order(self, drains: Drains) -> Ints:
        if self._policy.scores:
            return super().drain_in_order(drains)
        ghosts = {node: self.add_node(template) for node, template in drains.ghosts.items()}
        for row in ghosts.values():
            self.remove_node(row)
        arrays = placement.DrainArrays(
            nodes=_contiguous(drains.nodes),
            offsets=_contiguous(drains.offsets),
            classes=self._tables.classes_of(drains.pods),
            protected=np.ascontiguousarray(drains.protected),
            exempt=np.ascontiguousarray(drains.exempt),
            allowed=drains.allowed.copy(),
            ghosts=np.array([ghosts.get(node, -1) for node in drains.nodes.tolist()], dtype=np.int64),
            first_entry=self.checkpoint(),
            queue=np.empty(len(drains.pods), dtype=np.int64),
            start=np.zeros((2, self._shapes, placement.STARTS), dtype=np.int64),
            outcomes=np.empty(len(drains.nodes), dtype=np.int64),
        )
        done = 0
        nodes = np.flatnonzero(self._tables.arrays().present)
        # The kernel returns early when the log needs more room, and continues from `done`.
        while done < len(drains.nodes):
            done = placement.drain_in_order(self._arrays(len(drains.pods) + 3 * len(drains.nodes)), arrays, done, nodes)
        return arrays.outcomes

    def _arrays(self, entries: int) -> changes.Tables:
        """Return the arrays, with room for so many more changes."""
        self._tables.make_room_in_log(entries)
        return self._tables.arrays()

    def _class_of(self, pod: int) -> int:
        return int(self._tables.classes_of(np.array([pod]))[0])


def _contiguous(rows: Ints) -> Ints:
    return np.array(rows, dtype=np.int64)

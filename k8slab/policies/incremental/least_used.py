"""The scan of the policy `least-used` on a cluster state, which needs no snapshot.

The scan serves the pods whose fit depends only on a node's attributes and totals. The policy's own plugins evaluate the
attributes, once for each class of pods.
"""

from collections.abc import Hashable
from contextlib import nullcontext
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import GPU_MEMORY, MILLI_PER_GPU, SLICING_LABEL, SPEC_LABEL, device_requests
from k8slab.domain.cluster.pod_spec import PodSpec, Selector
from k8slab.domain.cluster.selectors import selector_mask
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort
from k8slab.kernels._numba.background import KernelNotReady, without_compiling
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Decision, NodeAffinity, NodeName, NodeUnschedulable, TaintToleration
from k8slab.policies.results import Decisions
from k8slab.policies.snapshot import SchedulingSnapshot
lazy from k8slab.kernels.scheduling.least_used import place_least_used

_NODE_FILTERS: Final = (NodeUnschedulable(), NodeName(), TaintToleration(), NodeAffinity())
_NODE_EVENTS: Final = frozenset(code for code, name in enumerate(EVENT_TYPES) if name.startswith("NODE_"))
# On fewer nodes, NumPy is nearly as fast as the kernel, so a small service never imports Numba.
_KERNEL_NODES: Final = 100
_CLASSES_KEPT: Final = 256

_COMPILED: Final = "The policy least-used has a compiled scan of its own."
_SMALL: Final = "The cluster is so small, or has had so few decisions, that loading the kernel would take longer."
_COMPILING: Final = "The compiled scan is being compiled in the background."


class LeastUsedScan:
    """Places pods as `least-used` does.

    numpy_decisions : the number of initial decisions that load no kernel. With 0, a call waits for the compiler
    """

    def __init__(self, state: ClusterStatePort, numpy_decisions: int) -> None:
        self._state = state
        self._numpy_decisions = numpy_decisions
        self._decided = 0
        # By class of pods, the nodes that pass `_NODE_FILTERS`, as of `_version` of `_journal`.
        self._allowed: dict[Hashable, Mask] = {}
        self._journal = state.journal
        self._version = state.version
        # The state's distinct specs, with the selectors of their anti-affinity, and whether any has a held adjustment.
        self._specs: tuple[PodSpec, ...] = ()
        self._repelling: set[Selector | None] = set()
        self._is_adjusted = False

    def place(self, nodes: NodeColumns, pods: PodColumns) -> Decisions | None:
        """Decide where pods would go in turn, on the state's columns. Return None if the scan cannot serve them all."""
        if not len(nodes) or not self._supports(nodes, pods):
            return None
        allowed, pod_class = self._classes(nodes, pods)
        chosen = np.empty(len(pods), dtype=np.int64)
        # Copies have one memory layout, so the kernel is compiled once.
        arrays = (nodes.allocatable.copy(), nodes.requested.copy(), allowed, pod_class, pods.requests.copy(), chosen)
        self._decided += len(pods)
        reason = _SMALL
        if not self._numpy_decisions or (self._decided > self._numpy_decisions and len(nodes) >= _KERNEL_NODES):
            try:
                with without_compiling() if self._numpy_decisions else nullcontext():
                    place_least_used(*arrays)
                return Decisions(chosen, "scan", path_reason=_COMPILED)
            except KernelNotReady:
                reason = _COMPILING
        place_in_numpy(*arrays)
        return Decisions(chosen, "stepwise", path_reason=reason)

    def _supports(self, nodes: NodeColumns, pods: PodColumns) -> bool:
        if nodes.bound_specs is not self._specs:
            self._specs = nodes.bound_specs
            self._repelling = {term.selector for spec in self._specs for term in spec.anti_affinity}
            self._is_adjusted = any(item.held for spec in self._specs for item in spec.adjustments)
        if nodes.nominated is not None or self._is_adjusted:
            return False
        specs = (pods.specs.values[code] for code in set(pods.specs.codes.tolist()) if code >= 0)
        if any(map(_needs_snapshot, specs)):
            return False
        if any(selector_mask(selector, pods.labels, len(pods)).any() for selector in self._repelling):
            return False
        return len(nodes.schema) == 3 or _totals_decide_gpus(nodes, pods)

    def _classes(self, nodes: NodeColumns, pods: PodColumns) -> tuple[Mask, Ints]:
        """Return the allowed nodes of each class, bool[C, N], and the class of each pod, int64[P]."""
        state = self._state
        journal = state.journal
        if journal is not self._journal or not _NODE_EVENTS.isdisjoint(state.record(self._version).event_type.tolist()):
            self._allowed.clear()
        self._journal = journal
        self._version = state.version
        masks: list[Mask] = []
        numbers: dict[tuple[int, int], int] = {}
        pod_class = np.empty(len(pods), dtype=np.int64)
        for pod, codes in enumerate(zip(pods.tolerations.codes.tolist(), pods.specs.codes.tolist(), strict=True)):
            if codes not in numbers:
                numbers[codes] = len(masks)
                masks.append(self._allowed_nodes(nodes, pods, pod))
            pod_class[pod] = numbers[codes]
        return np.array(masks), pod_class

    def _allowed_nodes(self, nodes: NodeColumns, pods: PodColumns, pod: int) -> Mask:
        spec = pods.spec(pod)
        key = pods.tolerations[pod], spec.node_name, spec.node_selector, spec.node_required
        if key not in self._allowed:
            if len(self._allowed) >= _CLASSES_KEPT:
                self._allowed.clear()
            snapshot = SchedulingSnapshot(replace(nodes, bound=None, bound_specs=()), pods.take(np.array([pod])))
            self._allowed[key] = passing_nodes(_NODE_FILTERS, Decision.on(snapshot, 0))
        return self._allowed[key]


def _needs_snapshot(spec: PodSpec) -> bool:
    """Return whether a pod's filters read other pods, or the pod is charged another amount than it requests."""
    reads_pods = spec.affinity or spec.anti_affinity or spec.ports or any(item.hard for item in spec.spread)
    return bool(reads_pods or spec.claims or spec.nominated_to or any(item.held for item in spec.adjustments))


def _totals_decide_gpus(nodes: NodeColumns, pods: PodColumns) -> bool:
    """Return whether the pods need no GPU, or only whole GPUs of any model in a cluster that shares none."""
    requests = device_requests(nodes.schema.names, pods.requests)
    if not requests.any():
        return True
    if GPU_MEMORY in nodes.schema.names or SLICING_LABEL in nodes.labels or SPEC_LABEL in pods.labels:
        return False
    assert nodes.devices is not None, "the columns are not those of a state"
    return not (requests % MILLI_PER_GPU).any() and not (nodes.devices.used % MILLI_PER_GPU).any()


def place_in_numpy(
    allocatable: Ints, requested: Ints, allowed: Mask, pod_class: Ints, requests: Ints, chosen: Ints
) -> None:
    """Do the work of the kernel `place_least_used`."""
    utilization = _utilization(allocatable, requested)
    free = allocatable - requested
    for pod, request in enumerate(requests):
        fits = allowed[pod_class[pod]].copy()
        for resource in request.nonzero()[0]:
            fits &= free[resource] >= request[resource]
        node = int(np.where(fits, utilization, np.inf).argmin())
        chosen[pod] = node if fits[node] else -1
        if fits[node] and pod + 1 < len(requests):
            requested[:, node] += request
            free[:, node] -= request
            utilization[node] = _utilization(allocatable[:, node], requested[:, node])


def _utilization(allocatable: Ints, requested: Ints) -> Floats:
    fractions = np.divide(requested[:2], allocatable[:2], out=np.ones(requested[:2].shape), where=allocatable[:2] > 0)
    return np.asarray(fractions[0] + fractions[1])

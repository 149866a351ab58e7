"""The GPU allocation of the FGD policies: adds fragmentation, scores and other rules for choosing a device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes
from k8slab.domain.devices import GPU_MEMORY, MODEL_LABELS, MOST_DEVICES, WHOLE, milli_units
from k8slab.domain.resources import CPU
from k8slab.errors import InputError
from k8slab.kernels.scheduling import gpu as kernels
from k8slab.kernels.scheduling.gpu import Largest, Nodes, Scratch
from k8slab.policies.gpu_allocation import GpuAllocation
from k8slab.policies.gpu_shapes import Shape, counted, distinct_shapes, most_frequent, shapes_of, typical_of

if TYPE_CHECKING:
    from k8slab.policies.plugins.gpu import GpuDevices
    from k8slab.policies.snapshot import Crowd, Snapshot

_RULES: Final = {"fullest": kernels.BEST_FIT, "fragmented": kernels.FGD, "random": kernels.RANDOM}
# A salt that makes the random choice of a device independent of the choice of a node for the same seed and pod.
_DEVICE_DRAWS: Final = 0x6465766963650000


class DeviceTable(GpuAllocation):
    """The GPU devices of a snapshot's nodes, with the tables that the FGD kernels need.

    nodes   : free GPU and free CPU, on which fragmentation also depends. The snapshot tracks memory.
    shapes, shape_names : the distinct requests of all pending, bound and nominated pods
    typical : the most frequent shapes, covering 95 % of the pods to schedule or of the policy's target workload
    largest : the node size that normalizes scores: the cluster's largest node, or the policy's setting
    """

    def __init__(self, snapshot: Snapshot, plugin: GpuDevices) -> None:
        self._snapshot = snapshot
        columns = snapshot.nodes
        self._units = milli_units(columns.schema.names)
        assert self._units.any(), f"no GPUs among {columns.schema.names}"
        self._cpu = columns.schema.index(CPU)
        crowds = (snapshot.incoming, snapshot.bound, snapshot.nominated)
        index: dict[Shape, int] = {}
        self._shape_of: dict[Crowd, Ints] = {}
        for crowd in crowds:
            shapes, rows = distinct_shapes(crowd.pods)
            self._shape_of[crowd] = np.array([index.setdefault(shape, len(index)) for shape in shapes], np.int64)[rows]
        models = self._models()
        known = (*models.values, "")  # nodes without a model label get the empty model name
        self.shape_names = tuple(index)
        self.shapes = shapes_of(self.shape_names, known)
        given = plugin.typical and [((cpu, milli, gpus, spec), pods) for cpu, milli, gpus, spec, pods in plugin.typical]
        counts = given or counted(self.shape_names, self.incoming_shapes)
        self.typical = typical_of(most_frequent(counts), sum(pods for _, pods in counts), known)
        self._rule = _RULES[plugin.choice]
        if self._rule == kernels.FGD and not self.typical.total:
            self._rule = kernels.BEST_FIT  # fragmentation is undefined without a target workload
        self.nodes = self._idle_nodes(models)
        self.largest = self._largest(plugin)
        self.nodes.cpu[:] = columns.allocatable[self._cpu] - columns.requested[self._cpu]
        self._scratch = kernels.scratch_for(self.nodes, self.shapes, 0)
        self._stale = set(range(len(columns)))
        super().__init__(snapshot)

    def _resource_names(self) -> tuple[str, ...]:
        # Fragmentation is defined for milli-GPU only.
        return tuple("" if name == GPU_MEMORY else name for name in super()._resource_names())

    def _models(self) -> Codes[str]:
        """Return each node's GPU model, from the first model label that it has."""
        columns = (self._snapshot.domains(label).to_array() for label in MODEL_LABELS)
        return Codes.of(next((name for name in names if name), None) for names in zip(*columns, strict=True))

    def _idle_nodes(self, models: Codes[str]) -> Nodes:
        columns = self._snapshot.nodes
        devices = self._units @ columns.allocatable // WHOLE
        most = int(devices.max(initial=1))
        if most > MOST_DEVICES:
            name = columns.names[int(np.argmax(devices))]
            raise InputError(f"node {name!r} has {most:,} GPUs; expected at most {MOST_DEVICES}")
        model = np.where(models.codes < 0, len(models.values), models.codes).astype(np.int64)
        cpu, memory = (np.zeros(len(columns), dtype=np.int64) for _ in range(2))
        return kernels.idle_nodes(cpu, memory, devices, model, max(most, 1))

    def _largest(self, plugin: GpuDevices) -> Largest:
        columns = self._snapshot.nodes
        found = []
        for amounts, given, what in (
            (columns.allocatable[self._cpu], plugin.largest_cpu_milli, "mCPU"),
            (self.nodes.devices * WHOLE, plugin.largest_gpus and plugin.largest_gpus * WHOLE, "milli-GPU"),
        ):
            most = int(amounts.max(initial=1))
            if given is not None and given < most:
                name = columns.names[int(np.argmax(amounts))]
                raise InputError(f"node {name!r} has {most:,} {what}; the policy's largest node has only {given:,}")
            found.append(max(most, 1) if given is None else given)
        return Largest(*found)

    def _load_bound(self) -> None:
        # The kernels read the same array. They know only whole devices, so no node is left untracked.
        self.free, self.size = self.nodes.milli, np.maximum(self.size, 0)
        placed, bound = self._snapshot.placed, self._snapshot.bound
        pods = self.pods[bound] if placed.devices is None else self._read_bound(placed.devices)
        for row in np.flatnonzero(pods.want).tolist():
            node = int(placed.node_rows[row])
            # The kernels index tables by free units, which must not be negative on an overcommitted device.
            pods.amounts[row] = np.minimum(pods.amounts[row], self.free[node])
            self.move(bound, row, node, 1)

    @property
    def depends_on_other_resources(self) -> bool:
        """True: fragmentation depends on the free CPU."""
        return True

    @property
    def scratch(self) -> Scratch:
        """The kernels' buffers, with the current fragmentation of every node."""
        while self._stale:
            node = self._stale.pop()
            self._scratch.before[node] = kernels.fragment_exactly(self.nodes, node, self.typical)
        return self._scratch

    @property
    def incoming_shapes(self) -> Ints:
        """int64[P]: the shape index of each pod to schedule."""
        return self._shape_of[self._snapshot.incoming]

    @property
    def asked_milli(self) -> Ints:
        """int64[P]: the milli-GPU request of each pod to schedule."""
        return self.incoming.want

    def scores(self, pod: int, policy: int) -> Ints:
        """Return each node's score, int64[N] from 0 to 100, for a pending pod."""
        count, shape = len(self.nodes.cpu), int(self.incoming_shapes[pod])
        free, score = np.zeros(count, dtype=np.bool_), np.zeros(count, dtype=np.int64)
        kernels.judge_nodes(
            policy, self.nodes, self.shapes, shape, self.typical, self.largest, self.scratch, free, score
        )
        return score

    def move(self, crowd: Crowd, pod: int, node_row: int, by: int) -> None:
        """Add a pod to a node (sign=1) or remove it (sign=-1), after the snapshot has updated its amounts."""
        super().move(crowd, pod, node_row, by)
        nodes, columns, s = self.nodes, self._snapshot.nodes, int(self._shape_of[crowd][pod])
        if self.shapes.devices[s]:
            nodes.idle[node_row] = nodes.milli[node_row].sum()
            nodes.whole[node_row] = (nodes.milli[node_row] == WHOLE).sum()
            tag = int(self.shapes.devices[s]) if self.shapes.milli[s] == WHOLE else 0
            nodes.tags[node_row, min(tag, nodes.tags.shape[1] - 1)] += by
            nodes.kinds[node_row] = (nodes.tags[node_row] > 0).sum()
        nodes.cpu[node_row] = columns.allocatable[self._cpu, node_row] - columns.requested[self._cpu, node_row]
        self._stale.add(node_row)

    def _can_return(self, crowd: Crowd, pod: int, node: int) -> bool:
        pods = self.pods[crowd]
        is_free = (self.free[node] >= pods.amounts[pod]).all() and not (self.slots[node] & pods.slots[pod]).any()
        return super()._can_return(crowd, pod, node) and bool(is_free)

    def _choose(self, crowd: Crowd, pod: int, node: int) -> tuple[Ints, Ints]:
        from k8slab.policies.ties import draw01

        free, want = self.free[node], int(self.pods[crowd].want[pod])
        enough = np.flatnonzero(free >= want)
        if self._rule == kernels.BEST_FIT or node in self.slicing or not 0 < want < WHOLE or not len(enough):
            return super()._choose(crowd, pod, node)
        if self._rule == kernels.RANDOM:
            device = enough[int(draw01(self._snapshot.seed ^ _DEVICE_DRAWS, int(crowd.pods.rows[pod])) * len(enough))]
        else:
            scratch, shape = self.scratch, int(self._shape_of[crowd][pod])
            _, device = kernels.fgd(self.nodes, node, scratch.before[node], self.shapes, shape, self.typical, scratch)
        return np.where(np.arange(len(free)) == device, want, 0), np.zeros_like(free)

"""One run of the FGD study for a trace, policy and seed, and the binning of its samples as in the published tables."""

from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.experiments.fgd.trace import Arrivals, Trace
from k8slab.experiments.scheduling.orders import permute_nodes
from k8slab.experiments.scheduling.schedule import schedule
from k8slab.kernels.scheduling import gpu as kernels
from k8slab.policies import Policy

# published name -> k8slab name
POLICIES: Final = {
    "01-Random": "fgd-random",
    "02-DotProd": "fgd-dot-product",
    "03-GpuClustering": "fgd-gpu-clustering",
    "04-GpuPacking": "fgd-gpu-packing",
    "05-BestFit": "fgd-best-fit",
    "06-FGD": "fgd",
}
_CODES: Final = dict(
    zip(
        POLICIES,
        (kernels.RANDOM, kernels.DOT_PRODUCT, kernels.CLUSTERING, kernels.PACKING, kernels.BEST_FIT, kernels.FGD),
        strict=True,
    )
)
# The authors' simulator fixes the largest node at 128 cores and 8 GPUs, regardless of the cluster.
LARGEST: Final = kernels.LargestNode(128_000, 8_000)
LOADS: Final = 131  # columns of the published tables: arrived load 0 .. 130 %


@dataclass(frozen=True, eq=False)
class FgdRun:
    """The placement of each of A arriving pods, and the cluster totals after each arrival.

    pods       : int64[A]    pod row in the trace
    node       : int64[A]    node row in the trace; -1 if the pod is unschedulable
    devices    : int64[A]    bit mask of the assigned GPUs
    arrived    : int64[A]    cumulative milli-GPU requested, including unschedulable pods
    used       : int64[A]    cumulative milli-GPU allocated
    fragmented : float64[A]  expected milli-GPU that typical pods cannot use
    nodes      : the final free capacity, in the node order of the trace
    """

    trace: Trace
    policy: str
    seed: int
    pods: Ints
    node: Ints
    devices: Ints
    arrived: Ints
    used: Ints
    fragmented: Floats
    nodes: kernels.GpuNodes

    @property
    def failed(self) -> npt.NDArray[np.bool_]:
        """bool[A]: whether each pod was unschedulable."""
        return self.node < 0

    def failed_by_shape(self) -> list[tuple[tuple[int, int, int, str], int]]:
        """Return ((cpu, milli, devices, models), unschedulable pods), most frequent first."""
        shapes, counts = np.unique(self.trace.pod_shape[self.pods[self.failed]], return_counts=True)
        order = np.argsort(-counts, kind="stable")
        return [(self.trace.shape_names[int(shapes[row])], int(counts[row])) for row in order]

    def classes(self) -> dict[str, float]:
        """Return the final idle milli-GPU per fragmentation class; see `kernels.scheduling.gpu.CLASSES`."""
        nodes, sums, node_sums = self.nodes, np.zeros(len(kernels.CLASSES)), np.zeros(len(kernels.CLASSES))
        for i in range(len(nodes.cpu)):
            kernels.fragment(
                nodes.cpu[i], nodes.milli[i], nodes.devices[i], nodes.model[i], self.trace.typical, node_sums
            )
            sums += node_sums
        return dict(zip(kernels.CLASSES, sums.tolist(), strict=True))


def run_fgd(trace: Trace, policy: str | Policy, seed: int, arrivals: Arrivals | None = None) -> FgdRun:
    """Place a trace's pods with a name from `POLICIES`, or with any policy. The result is deterministic.

    `arrivals` may pass in `trace.arrivals(seed)` to avoid computing it again.
    """
    order = arrivals or trace.arrivals(seed)
    nodes = _take_nodes(trace.nodes, order.node_rows)
    pods = len(order.pod_rows)
    placed = kernels.GpuPlacement(*(np.zeros(pods, dtype=np.int64) for _ in kernels.GpuPlacement._fields))
    if isinstance(policy, str):
        kernels.place(
            _CODES[policy],
            nodes,
            trace.shapes,
            trace.pod_shape[order.pod_rows],
            trace.pod_memory[order.pod_rows],
            trace.typical,
            LARGEST,
            kernels.scratch_for(nodes, trace.shapes, pods),
            order.words.copy(),
            order.cursors.copy(),
            placed,
        )
    else:
        _place(trace, policy, seed, order, nodes, placed)
    requested = trace.pod_milli[order.pod_rows]
    return FgdRun(
        trace,
        policy if isinstance(policy, str) else policy.name,
        seed,
        order.pod_rows,
        np.append(order.node_rows, -1)[placed.node],
        placed.devices,
        np.cumsum(requested),
        np.cumsum(np.where(placed.node >= 0, requested, 0)),
        placed.fragmented / trace.typical.total,
        _take_nodes(nodes, np.argsort(order.node_rows)),
    )


def _place(
    trace: Trace, policy: Policy, seed: int, order: Arrivals, nodes: kernels.GpuNodes, placed: kernels.GpuPlacement
) -> None:
    """Like `kernels.place`, with the decisions of `schedule`."""
    assert trace.inputs is not None
    cluster, workload = trace.inputs
    node_rows, pod_rows = (np.argsort(np.array(item.names, dtype=object), kind="stable") for item in trace.inputs)
    cluster, workload = permute_nodes(cluster, node_rows[order.node_rows]), workload.take(pod_rows[order.pod_rows])
    result = schedule(cluster, workload, policy, seed=seed, progress=False)
    placed.node[:] = result.node_rows
    if result.devices is not None:
        placed.devices[:] = (result.devices > 0) @ (1 << np.arange(result.devices.shape[1]))
    fragments = [kernels.fragment_exactly(nodes, node, trace.typical) for node in range(len(cluster))]
    placed.fragmented[0] = sum(fragments)
    for pod in np.flatnonzero(placed.node >= 0).tolist():
        node, row = placed.node[pod], order.pod_rows[pod]
        if result.devices is None and trace.pod_milli[row]:  # No pod shares a GPU.
            placed.devices[pod] = kernels.first_whole_devices(nodes, node, trace.pod_milli[row] // kernels.WHOLE)
        shape, memory = trace.pod_shape[row], trace.pod_memory[row]
        kernels.allocate_pod(nodes, node, trace.shapes, shape, memory, placed.devices[pod])
        before, fragments[node] = fragments[node], kernels.fragment_exactly(nodes, node, trace.typical)
        placed.fragmented[pod] += fragments[node] - before
    np.cumsum(placed.fragmented, out=placed.fragmented)


def _take_nodes(nodes: kernels.GpuNodes, rows: Ints) -> kernels.GpuNodes:
    """Return a copy with these rows, in this order."""
    return kernels.GpuNodes(*(np.ascontiguousarray(column[rows]) for column in nodes))


# -- Binning as in the published tables -------------------------------------------


@dataclass(frozen=True, eq=False)
class Curves:
    """A run as a function of load, as in the published tables: float64[131] each, NaN if no pod arrived.

    allocation  : allocated share of all GPUs, in percent with 2 decimals
    frag_amount : fragmented share of all GPUs, in percent with 2 decimals
    frag_ratio  : fragmented share of idle GPUs, in percent
    """

    allocation: Floats
    frag_amount: Floats
    frag_ratio: Floats


def curves(run: FgdRun) -> Curves:
    """Average the per-pod samples by load, in whole percent of GPU capacity.

    The rounding follows the authors' scripts step by step: the simulator prints 2 decimals, a script rounds load and
    allocation, pandas averages, and the averages are rounded again.
    """
    gpus = run.trace.gpus
    load = np.rint(run.arrived / gpus / 10.0)
    allocation = np.round(run.used / gpus / 10.0, 2)
    idle = gpus * kernels.WHOLE - run.used
    amount = round_like_printf(run.fragmented)
    ratio = round_like_printf(100.0 * run.fragmented / np.maximum(idle, 1))
    means = [np.full(LOADS, np.nan) for _ in range(3)]
    for column in range(LOADS):
        samples = _samples(load, column)
        if samples.stop > samples.start:
            for mean, values in zip(means, (allocation, amount, ratio), strict=True):
                mean[column] = values[samples].mean()
    return Curves(np.round(means[0], 2), np.round(100.0 * means[1] / 1000.0 / gpus, 2), means[2])


def _samples(load: Floats, column: int) -> slice:
    """Return the samples at a column's load, or within one percent if there are none. `load` is ascending."""
    for slack in (0, 1):
        start = int(np.searchsorted(load, column - slack, side="left"))
        stop = int(np.searchsorted(load, column + slack, side="right"))
        if stop > start:
            break
    return slice(start, stop)


def round_like_printf(values: Floats) -> Floats:
    """Round to 2 decimals like printf, by the exact binary value. Multiplying by 100 can hide it near a tie."""
    hundredths = values * 100.0
    rounded: Floats = np.rint(hundredths) / 100.0
    near = np.abs(np.abs(hundredths - np.floor(hundredths)) - 0.5) < 1e-4
    for row in np.flatnonzero(near).tolist():
        rounded[row] = round(float(values[row]), 2)
    return rounded


def summary(run: FgdRun, table: Curves) -> dict[str, Any]:
    """Return the run's row of results.csv."""
    by_100 = run.arrived <= run.trace.gpus * kernels.WHOLE
    row: dict[str, Any] = {"trace": run.trace.name, "policy": run.policy, "seed": run.seed}
    row |= {f"alloc_{load}": float(table.allocation[load]) for load in (100, 130)}
    row |= {f"frag_amount_{load}": float(table.frag_amount[load]) for load in (50, 100, 130)}
    # NumPy rounds halves to even, whereas Python's round() uses the exact binary value.
    row |= {f"frag_ratio_{load}": float(np.round(table.frag_ratio[load], 4)) for load in (50, 100, 130)}
    row["failed_pods"] = int(run.failed.sum())
    row["failed_pods_by_100"] = int((run.failed & by_100).sum())
    row["pods_submitted"] = len(run.pods)
    return row

"""The compiled path for policies with a single GPU score, on pods and nodes without other constraints."""

from collections.abc import Callable
from typing import Any, Final

import numpy as np

from k8slab.domain.cluster.resources import CPU, GPU, MEMORY, PODS
from k8slab.policies import plugins
from k8slab.policies.claims.filters import CLAIM_FILTERS
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.results import Decisions
lazy from k8slab.kernels.scheduling import gpu

_SUPPORTED_FILTERS: Final = (
    plugins.NodeUnschedulable,
    plugins.NodeName,
    plugins.TaintToleration,
    plugins.NodeAffinity,
    plugins.NodePorts,
    plugins.NodeResourcesFit,
    plugins.PodTopologySpread,
    plugins.InterPodAffinity,
    plugins.GpuModelFit,
    *CLAIM_FILTERS,
)
_SUPPORTED_RESOURCES: Final = {CPU, MEMORY, PODS, GPU}


def place_by_devices(run: PlacementRun, report: Callable[[int], None]) -> Decisions | None:
    """Place all pods as `place_stepwise` would. Return None, and change nothing, if this path does not apply."""
    if not _is_supported(run):
        return None
    snapshot, table = run.snapshot, run.snapshot.devices
    columns, pods = snapshot.nodes, snapshot.pods
    free = columns.allocatable - columns.requested
    if (free < 0).any():
        return None
    nodes = gpu.GpuNodes(*(column.copy() for column in table.nodes))
    nodes.memory[:] = free[columns.schema.index(MEMORY)]
    placed = gpu.GpuPlacement(*(np.zeros(len(pods), dtype=np.int64) for _ in gpu.GpuPlacement._fields))
    score: Any = run.policy.scores[0][0]
    gpu.place(
        getattr(gpu, score.kernel),
        nodes,
        table.shapes,
        table.incoming_shapes,
        pods.requests[:, columns.schema.index(MEMORY)].copy(),
        table.typical,
        table.largest,
        gpu.scratch_for(nodes, table.shapes, len(pods)),
        np.zeros(607, dtype=np.uint64),
        np.zeros(2, dtype=np.int64),
        placed,
    )
    pods_per_node = np.bincount(placed.node[placed.node >= 0], minlength=len(columns))
    if (pods_per_node > free[columns.schema.index(PODS)]).any():
        return None  # The kernel ignores the pod limit, which many small pods can exceed.
    run.chosen[:] = placed.node
    report(len(pods))
    bits = placed.devices[:, None] >> np.arange(nodes.milli.shape[1]) & 1
    devices = bits * table.shapes.milli[table.incoming_shapes][:, None]
    return Decisions(run.chosen, "scan", devices=devices)


def _is_supported(run: PlacementRun) -> bool:
    policy, snapshot = run.policy, run.snapshot
    devices = [item for item in policy.filters if type(item) is plugins.GpuDevices]
    others = {type(item) for item in policy.filters if type(item) is not plugins.GpuDevices}
    if len(devices) != 1 or not others <= set(_SUPPORTED_FILTERS) or plugins.NodeResourcesFit not in others:
        return False
    if len(policy.scores) != 1 or type(policy.scores[0][0]) not in plugins.GPU_SCORES or run.ties != "lowest":
        return False
    score, weight = policy.scores[0]
    if weight <= 0 or devices[0].choice != plugins.GpuDevices.for_score(score).choice or snapshot.devices is None:
        return False
    return policy.post_filter is None and not snapshot.devices.slicing and _is_unconstrained(run)


def _is_unconstrained(run: PlacementRun) -> bool:
    """Return whether nodes and pods have no constraints other than resources, GPU models and labels."""
    nodes, pods = run.snapshot.nodes, run.snapshot.pods
    plain_nodes = nodes.alive.all() and not nodes.state.any() and not any(nodes.taints.values)
    plain_pods = (pods.specs.codes < 0).all() and not nodes.bound_specs and not len(run.snapshot.nominated.pods)
    single_slot = (pods.requests[:, nodes.schema.index(PODS)] == 1).all()
    return bool(plain_nodes and plain_pods and single_slot and set(nodes.schema.names) <= _SUPPORTED_RESOURCES)

"""The score of "least-stranded" in release 0.2.0, which is now the policy "least-stranded-0.2".

Do not edit the functions or constants. Manifests of that release identify the score by a hash of their code.
"""

from __future__ import annotations

import math
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.cluster.devices import GPU_MEMORY, MAX_DEVICES
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.policies.node_plugins.plugin import node_score

# The last of the steps into which CPU and memory are divided. They grow quadratically up to the largest request.
_TOP: Final = 31
# With more distinct GPU requests than this, shares are rounded up to as many sizes.
_SIZES: Final = 50


def demand_tables(workload: Any, exponent: float = 0.125, scarcity: float = 1.0) -> dict[str, Any]:
    """Tabulate what free GPU capacity is worth to the workload's GPU pods.

    exponent : applies to the fraction of GPU-sharing pods that fit a partly used GPU. It is below 1 because many pods
               will arrive, of which only one must fit
    scarcity : how much more a GPU is worth if pods that name their models need all GPUs of its model
    """
    if "aliyun_com_gpu_mem" in workload and workload.aliyun_com_gpu_mem.any():
        message = f"least-stranded scores pods that request {GPU_MEMORY} as if they needed no GPU. They still must fit."
        emit_warnings([Notice("unscored-gpu-memory", message)])
    has_gpu = workload.gpu_request > 0
    gpus, accepts = workload.gpu_request[has_gpu], workload.accepts_model[has_gpu]
    amounts = workload.cpu_milli[has_gpu], workload.memory_bytes[has_gpu]
    scales = [_TOP**2 / amount.max(initial=1.0) for amount in amounts]
    steps = [np.rint(np.sqrt(amount * scale)).astype(int) for amount, scale in zip(amounts, scales, strict=True)]
    rounded = gpus if len(np.unique(gpus)) <= _SIZES else np.ceil(gpus * _SIZES) / _SIZES
    sizes, size, counts = np.unique(np.where(gpus > 1, np.ceil(gpus), rounded), return_inverse=True, return_counts=True)
    # By GPU model, CPU step, memory step and size: the weight of the pods that need no more. No pod has size 0.
    shape, weights = (_TOP + 1, _TOP + 1, len(sizes) + 1), np.sqrt(np.maximum(gpus, 1.0))
    cells = np.ravel_multi_index((*steps, size + 1), shape)
    by_model = [np.bincount(cells, accepted * weights, math.prod(shape)) for accepted in accepts.T]
    fitting = np.reshape(by_model, (-1, *shape)).cumsum(1).cumsum(2).cumsum(3)
    up_to, sharing = counts.cumsum(), max(counts[sizes < 1].sum(), 1)
    per_idle = 1 / max(weights[gpus <= 1].sum(), weights[gpus > 1].sum(), 1.0)
    by_size = np.append(0.0, np.where(sizes < 1, (up_to / sharing) ** exponent / up_to, per_idle))
    prices = 1.0 + scarcity * _model_load(gpus, accepts, workload.model_capacity)
    return {
        "usable": (prices[:, None, None, None] * fitting * by_size).reshape(-1, len(by_size)),
        "share_size": np.searchsorted(sizes[sizes < 1], np.arange(1001) / 1000, side="right"),
        "idle_size": np.searchsorted(sizes, np.arange(MAX_DEVICES + 1), side="right"),
        "scales": scales,
        "gpus_per": [gpus.sum() / amount.sum() if amount.any() else 1e9 for amount in amounts],
    }


def _model_load(gpus: Floats, accepts: Mask, capacity: Floats) -> Floats:
    """Return the share of each model's GPUs, up to 2, that pods which name models would need in a full cluster."""
    per_accepted_gpu = gpus / np.maximum(accepts @ capacity, 1.0) * ~accepts.all(axis=1)
    return np.asarray(np.minimum(per_accepted_gpu @ accepts * capacity.sum() / max(gpus.sum(), 1e-3), 2.0))


@node_score(name="LeastStranded", prepare=demand_tables, chooses_gpu=True)
def least_stranded(
    node: Any, pod: Any, usable: Any, share_size: Any, idle_size: Any, scales: Any, gpus_per: Any
) -> tuple[float, int]:
    """Minus the increase in the node's stranded GPUs, and the GPU with which it is smallest."""
    cpu, memory, request = node.free_cpu_milli, node.free_memory_bytes, pod.gpu_request
    cpu_left, memory_left = cpu - pod.cpu_milli, memory - pod.memory_bytes
    if cpu_left < 0.0 or memory_left < 0.0 or request > len(node.gpu_free):
        return 0.0, -1

    def row_for(cpu: float, memory: float) -> int:
        cpu_step, memory_step = min(math.sqrt(cpu * scales[0]), _TOP), min(math.sqrt(memory * scales[1]), _TOP)
        return (int(node.gpu_model) * (_TOP + 1) + int(cpu_step)) * (_TOP + 1) + int(memory_step)

    # Unsigned indices spare the test for negative ones.
    def partial(row: int, share: float) -> Any:
        return share * usable[np.uint32(row), np.uint32(share_size[np.uint32(share * 1000 + 0.5)])]

    def whole(row: int, count: int) -> Any:
        return count * usable[np.uint32(row), np.uint32(idle_size[np.uint32(count)])]

    def unsupplied(gpus: float, cpu: float, memory: float) -> Any:
        supplied = min(cpu * gpus_per[0], memory * gpus_per[1])
        return 0.5 * max(gpus - supplied * (1 / 0.6), 0.0) + 0.3 * max(gpus - supplied * (1 / 1.2), 0.0)

    # The change in usable GPUs has two parts: `gain` from the pod's CPU and memory, and `best` from its GPUs.
    before, after = row_for(cpu, memory), row_for(cpu_left, memory_left)
    free, idle, first_idle, gain, best, chosen = 0.0, 0, -1, 0.0, -math.inf, -1
    for gpu in range(len(node.gpu_free)):
        share = node.gpu_free[gpu]
        free += share
        if share == 1.0:
            idle, first_idle = idle + 1, first_idle if idle else gpu
        elif share > 0.0:
            kept = partial(after, share)
            gain += kept - partial(before, share)
            if 0.0 < request <= share:
                change = partial(after, share - request) - kept
                if change > best:
                    best, chosen = change, gpu
    kept, taken = whole(after, idle), math.ceil(request)
    gain += kept - whole(before, idle)
    if taken <= idle:
        change = whole(after, idle - taken) + partial(after, taken - request) - kept
        if change > best:
            best, chosen = change, first_idle
    if best == -math.inf:
        return 0.0, -1
    score = request + gain + best + unsupplied(free, cpu, memory) - unsupplied(free - request, cpu_left, memory_left)
    # Rounding keeps floating-point noise from breaking ties.
    return math.floor(score * 1e9 + 0.5) * 1e-9, chosen

"""The score of the policy "least-stranded", written with `node_score`."""

from __future__ import annotations

import math
from typing import Any, Final

import numpy as np

from k8slab.policies.node_plugins.plugin import node_score

_STEPS: Final = 32


def demand_tables(workload: Any, power: float = 0.0, multi: float = 1.0, rounding: float = 0.5) -> dict[str, Any]:
    wanted = workload.gpu_request > 0
    gpus, cpu, memory = workload.gpu_request[wanted], workload.cpu_milli[wanted], workload.memory_bytes[wanted]
    weights = gpus**power * np.where(gpus > 1, multi, 1.0)
    weights = weights / max(weights.sum(), 1e-9)
    scales = [(_STEPS - 1) ** 2 / max(amount.max(initial=0.0), 1.0) for amount in (cpu, memory)]
    steps = [
        np.minimum(np.sqrt(a * scale) + rounding, _STEPS - 1).astype(np.int64)
        for a, scale in zip((cpu, memory), scales, strict=True)
    ]
    sizes, size = np.unique(np.where(gpus > 1, np.ceil(gpus), gpus), return_inverse=True)
    shape = (_STEPS, _STEPS, len(sizes) + 1)
    cell = np.ravel_multi_index((*steps, size + 1), shape)
    counts = [np.bincount(cell, weights * accepts, math.prod(shape)) for accepts in workload.accepts_model[wanted].T]
    fits = np.reshape(counts, (-1, *shape)).cumsum(1).cumsum(2).cumsum(3)
    total = max(gpus.sum(), 1e-9)
    return {
        "fits": fits,
        "share_column": np.searchsorted(sizes, np.arange(1001) / 1000, side="right"),
        "idle_column": np.searchsorted(sizes, np.arange(64), side="right"),
        "cpu_scale": scales[0],
        "memory_scale": scales[1],
        "gpus_per_cpu": total / max(cpu.sum(), 1e-9),
        "gpus_per_byte": total / max(memory.sum(), 1e-9),
    }


@node_score(name="LeastStranded", prepare=demand_tables, chooses_gpu=True)
def least_stranded(
    node: Any,
    pod: Any,
    fits: Any,
    share_column: Any,
    idle_column: Any,
    cpu_scale: float,
    memory_scale: float,
    gpus_per_cpu: float,
    gpus_per_byte: float,
    w0: float = 0.27,
    w1: float = 0.27,
    w2: float = 0.27,
    m0: float = 0.6,
    m1: float = 1.0,
    m2: float = 1.4,
    pack: float = 0.0,
    mem: float = 1.0,
) -> tuple[float, int]:
    cpu, memory, request = node.free_cpu_milli, node.free_memory_bytes, pod.gpu_request
    if pod.cpu_milli > cpu or pod.memory_bytes > memory:
        return 0.0, -1
    model = int(node.gpu_model)
    c0, r0 = min(int(math.sqrt(cpu * cpu_scale)), _STEPS - 1), min(int(math.sqrt(memory * memory_scale)), _STEPS - 1)
    s0 = min(cpu * gpus_per_cpu, mem * memory * gpus_per_byte)
    cpu, memory = cpu - pod.cpu_milli, memory - pod.memory_bytes
    c1, r1 = min(int(math.sqrt(cpu * cpu_scale)), _STEPS - 1), min(int(math.sqrt(memory * memory_scale)), _STEPS - 1)
    s1 = min(cpu * gpus_per_cpu, mem * memory * gpus_per_byte)
    before, after = fits[model, c0, r0], fits[model, c1, r1]
    idle, free, gain, best, device = 0, 0.0, 0.0, -math.inf, -1
    for gpu in range(len(node.gpu_free)):
        share = node.gpu_free[gpu]
        if share >= 1.0:
            idle += 1
        elif share > 0.0:
            column = int(share_column[int(share * 1000 + 0.5)])
            free += share
            gain += share * (after[column] - before[column])
            if 0.0 < request <= share:
                rest = share - request
                change = rest * after[int(share_column[int(rest * 1000 + 0.5)])] - share * after[column]
                if change > best:
                    best, device = change, gpu
    free += idle
    kept = idle * after[int(idle_column[idle])]
    gain += kept - idle * before[int(idle_column[idle])]
    taken = math.ceil(request)
    if taken <= idle:
        rest = taken - request
        change = (idle - taken) * after[int(idle_column[idle - taken])] - kept
        change += rest * after[int(share_column[int(rest * 1000 + 0.5)])]
        if change > best:
            best, device = change, -1
            for gpu in range(len(node.gpu_free) if request < 1.0 else 0):
                if node.gpu_free[gpu] >= 1.0 and device < 0:
                    device = gpu
    if best == -math.inf:
        return 0.0, -1
    left = free - request
    gain += w0 * (max(free - s0 / m0, 0.0) - max(left - s1 / m0, 0.0))
    gain += w1 * (max(free - s0 / m1, 0.0) - max(left - s1 / m1, 0.0))
    gain += w2 * (max(free - s0 / m2, 0.0) - max(left - s1 / m2, 0.0))
    return math.floor((gain + best - pack * free) * 1e9 + 0.5) / 1e9, device

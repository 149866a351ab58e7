"""Run consecutive syncs of the HorizontalPodAutoscalers in one call, for as long as they are quiet.

A quiet sync rescales no workload and emits no event. It only adds to the history of recommendations. The reference is
`HorizontalScaler`, when it runs one sync at a time.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.pod_autoscaling.horizontal import sync_sampled
from k8slab.kernels.pod_autoscaling.horizontal_columns import (
    ACTIVE,
    LIMITED,
    Bytes,
    HpaCounts,
    HpaHistory,
    HpaRules,
    HpaVerdict,
    SyncLog,
)

# A NamedTuple that is passed as a plain tuple, whose type Numba resolves faster.
type Fields = tuple[Any, ...]


@kernel
def sync_while_quiet(
    times_ns: Ints,
    emitted_reasons: Bytes,
    log_fields: Fields,
    rows: Ints,
    owners: npt.NDArray[np.int32],
    rules: Fields,
    metrics: Fields,
    pods: Fields,
    sources: Fields,
    counts: Fields,
    memory: Fields,
    verdict: Fields,
) -> int:
    """Call `sync_sampled` at each time, up to the first sync that is not quiet. Return the number of quiet syncs.

    emitted_reasons : int8[3, H]  the reasons of the autoscalers' conditions at their last events
    log_fields      : a `SyncLog` with a row for each time. With it, the caller undoes a sync that is not quiet
    """
    log = SyncLog(*log_fields)
    history = HpaHistory(*memory)
    result = HpaVerdict(*verdict)
    replicas = HpaRules(*rules).spec
    ready = HpaCounts(*counts).ready
    for sync in range(len(times_ns)):
        _log_history(history, log, sync)
        sync_sampled(times_ns[sync], rows, owners, rules, metrics, pods, sources, counts, memory, verdict)
        if not _is_quiet(result, replicas, emitted_reasons):
            return sync
        for h in range(len(ready)):
            log.ready[sync, h] = ready[h]
        for m in range(len(result.proposal)):
            log.proposal[sync, m] = result.proposal[m]
            log.usage[sync, m] = result.usage[m]
            log.utilization[sync, m] = result.utilization[m]
    return len(times_ns)


@no_refcount_kernel
def _is_quiet(verdict: HpaVerdict, replicas: Ints, emitted_reasons: Bytes) -> bool:
    for h in range(len(replicas)):
        if verdict.desired[h] != replicas[h]:
            return False
        for condition in (ACTIVE, LIMITED):
            if verdict.reasons[condition, h] != emitted_reasons[condition, h]:
                return False
    return True


@no_refcount_kernel
def _log_history(history: HpaHistory, log: SyncLog, sync: int) -> None:
    for h in range(len(history.seen)):
        log.seen[sync, h] = history.seen[h]
        log.at[sync, h] = history.at[h]
        for slot in range(history.proposed.shape[1]):
            log.proposed[sync, h, slot] = history.proposed[h, slot]
            log.proposed_ns[sync, h, slot] = history.proposed_ns[h, slot]

"""The inputs of many syncs of the threshold rule at once, for a period in which the targets' pods do not change.

T syncs, H autoscalers, and the two resources CPU and memory. See `pod_usage` for the other dimensions.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.pod_autoscaling.horizontal_columns import UsageSources
from k8slab.kernels.pod_autoscaling.pod_usage import pod_usage, sample_times, share_loads


@kernel
def sum_usage(
    times_ns: Ints,
    members: tuple[Ints, npt.NDArray[np.int32]],
    running: tuple[Ints, npt.NDArray[np.int32], Ints],
    request: Ints,
    ready_ns: Ints,
    sources_tuple: tuple[Any, ...],
) -> tuple[Ints, Floats, Floats]:
    """Return the ready pods, int64[T, H], and the usage and the requests of the sampled pods, float64[T, 2, H].

    members       : the rows and the owners of the pods of all workloads
    running       : the rows, the owners and the autoscalers of the targets' running pods
    sources_tuple : `UsageSources` as a plain tuple, which is faster to pass from Python
    """
    sources = UsageSources(*sources_tuple)
    rows, owners, scaler = running
    ready = np.zeros((times_ns.shape[0], sources.owner.shape[0]), np.int64)
    amount = np.zeros((times_ns.shape[0], 2, sources.owner.shape[0]))
    requested = np.zeros_like(amount)
    used = np.empty(rows.shape[0], np.int64)
    taken_ns = np.empty(rows.shape[0], np.int64)
    for t in range(times_ns.shape[0]):
        at_ns = times_ns[t] - times_ns[t] % sources.interval_ns
        share_loads(
            sources.curve, sources.spans, sources.samples, sources.load_of,
            members[0], members[1], ready_ns, sources.terminating_ns, at_ns, sources.pod_load,
        )  # fmt: skip
        sample_times(rows, sources.node, sources.runs_ns, sources.down, at_ns, sources.interval_ns, taken_ns)
        for i in range(rows.shape[0]):
            if ready_ns[rows[i]] <= times_ns[t]:
                ready[t, scaler[i]] += 1
        for c in range(2):
            resource = sources.resource[c]
            pod_load = sources.pod_load if c == sources.cpu else sources.pod_load[:0]
            pod_usage(
                rows, resource, request, sources.declared, sources.share, owners, pod_load,
                sources.runs_ns, ready_ns, sources.terminating_ns, at_ns, used,
            )  # fmt: skip
            for i in range(rows.shape[0]):
                if taken_ns[i] == at_ns:
                    amount[t, c, scaler[i]] += used[i]
                    requested[t, c, scaler[i]] += request[rows[i], resource]
    return ready, amount, requested

"""Pure functions over arrays, compiled by Numba. The caller provides the input and output arrays.

Numba is imported only when a kernel is first needed. Most callers import a kernel inside the calling function. Code
that runs at every simulation step uses the lazy attributes below instead, as in `kernels.timers.put(...)`, because an
import statement takes longer than such a kernel.
"""

from typing import TYPE_CHECKING

from k8slab._lazy import exported_names, lazy_dir, lazy_getattr

if TYPE_CHECKING:
    from k8slab.kernels.jobs import capacity as capacity
    from k8slab.kernels.jobs import reservations as reservations
    from k8slab.kernels.jobs import turns as turns
    from k8slab.kernels.jobs import victims as victims
    from k8slab.kernels.node_autoscaling import cluster_snapshot as cluster_snapshot
    from k8slab.kernels.node_autoscaling import disruption as disruption
    from k8slab.kernels.node_autoscaling import node_claims as node_claims
    from k8slab.kernels.node_autoscaling import node_claims_inputs as node_claims_inputs
    from k8slab.kernels.node_autoscaling import repacking as repacking
    from k8slab.kernels.node_autoscaling import scale_down as scale_down
    from k8slab.kernels.runtime import fast_forward as fast_forward
    from k8slab.kernels.runtime import keyed_random as keyed_random
    from k8slab.kernels.runtime import pod_events as pod_events
    from k8slab.kernels.runtime import preemptors as preemptors
    from k8slab.kernels.runtime import timers as timers
    from k8slab.kernels.scheduling import preemption as preemption
    from k8slab.kernels.scheduling import score_index as score_index

_EXPORTS = {
    "k8slab.kernels.jobs": ["capacity", "reservations", "turns", "victims"],
    "k8slab.kernels.node_autoscaling": [
        "cluster_snapshot",
        "disruption",
        "node_claims",
        "node_claims_inputs",
        "repacking",
        "scale_down",
    ],
    "k8slab.kernels.runtime": ["fast_forward", "keyed_random", "pod_events", "preemptors", "timers"],
    "k8slab.kernels.scheduling": ["preemption", "score_index"],
}

__all__ = exported_names(_EXPORTS)
__getattr__ = lazy_getattr(__name__, _EXPORTS)
__dir__ = lazy_dir(__name__)

"""GPU scores for a target workload that can change between pods, so that no fragmentation can be cached."""

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats
from k8slab.kernels.scheduling.gpu import (
    FGD,
    GpuNodes,
    GpuScratch,
    LargestNode,
    PodShapes,
    TypicalPods,
    fits,
    fragment_exactly,
    score_node,
)


@no_refcount_kernel
def add_scores(
    policy: int,
    weight: float,
    nodes: GpuNodes,
    shapes: PodShapes,
    s: int,
    typical: TypicalPods,
    largest: LargestNode,
    scratch: GpuScratch,
    total: Floats,
) -> None:
    """Add `weight` times each node's score for a pod of shape s to `total`, float64[N].

    The scores are those of `gpu.evaluate_nodes`. Nodes that the pod does not fit score 0.
    """
    for i in range(total.shape[0]):
        if fits(nodes, i, shapes, s):
            before = fragment_exactly(nodes, i, typical) if policy == FGD else 0
            total[i] += weight * max(score_node(policy, nodes, i, before, shapes, s, typical, largest, scratch), 0)

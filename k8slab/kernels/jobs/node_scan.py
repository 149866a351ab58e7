"""Choose a node from the inputs of a score index, without its tree.

Keeping the tree current costs O(C) per binding and completion. A trace with thousands of distinct requests on a few
hundred nodes is placed faster by scoring the feasible nodes for each pod, in O(N). The choices are the same.
"""

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.score_index import ScoreIndex, _score, is_feasible

Scratch = tuple[Floats, Floats, Floats, npt.NDArray[np.int32]]


@no_refcount_kernel
def scan_best_node(
    index: ScoreIndex, single: ScoreIndex, scratch: Scratch, tied: Ints, position: Ints, rows: Ints, c: int, draw: float
) -> int:
    """Return what `score_index.best_node` would return if the tree were current and had only some nodes.

    single   : `index` with an `amount` of one class, which is overwritten
    scratch  : from `scratch_for(single)`
    tied     : int64[N]  scratch
    position : int64[N]  the index node of each row of the state, or -1
    rows     : int64[n]  the rows of the nodes, ascending
    """
    for kind in range(index.amount.shape[0]):
        for r in range(index.amount.shape[1]):
            single.amount[kind, r, 0] = index.amount[kind, r, c]
    best = count = 0
    for row in rows:
        node = position[row]
        if node < 0 or not is_feasible(index, node, c):
            continue
        _score(single, node, single.scoring, single.fused, scratch)
        score = scratch[3][0, 0] + (index.class_bonus[node, c] if index.class_bonus.shape[0] else 0)
        if score > best:
            best = score
            count = 0
        if score == best:
            tied[count] = node
            count += 1
    return int(tied[int(max(draw, 0.0) * count)]) if best > 0 else -1

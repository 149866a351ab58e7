"""The state of schedulers that take time, as the fast-forward loop keeps it. See `decisions`."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.python_calls import PythonCall

# What became of a pod in a decision. It stays OPEN if the run ends first, or if the pod is deleted.
OPEN, BOUND, CONFLICT, NO_NODE = range(4)
# The columns of `TimedDecisions.log`:
#   JOURNAL_ROW    the length of the state's journal when the decision began
#   POD, NODE      the index into the interval's pods, and the node's row or -1
#   FREEINGS_SEEN  the count FREEINGS when the decision began
START_NS, END_NS, JOURNAL_ROW, POD, NODE, OUTCOME, FREEINGS_SEEN, LOG_COLUMNS = range(8)
# Indices into `TimedDecisions.counts`:
#   ACTIVE, IN_BACKOFF, RUNNING  the entries of these heaps
#   LOGGED     the entries of the log
#   FREEINGS   the steps so far in which a pod has completed
#   LENGTH_NS  the length of the next decision
ACTIVE, IN_BACKOFF, RUNNING, LOGGED, FREEINGS, LENGTH_NS, COUNTERS = range(7)
# `queue_key` needs sequence numbers below this.
SEQUENCE_LIMIT: Final = 2**31


class TimedDecisions(NamedTuple):
    """The schedulers of an interval with n pods.

    schedulers   : their number
    seed         : for random ties
    journal_rows : the length of the state's journal before the interval
    length       : the call that writes `counts[LENGTH_NS]`, unless that is constant
    counts       : int64[COUNTERS]
    waiting      : int64[., 2]  of each pod that waits for a scheduler at first: its backoff window or -1, and its index
    active       : int64[2, n]  a heap of `queue_key` and pod index
    in_backoff   : int64[3, n]  a heap of backoff window, `queue_key` and pod index
    running      : int64[2, n]  a heap of the end and the position in `log` of each open decision
    log          : int64[., LOG_COLUMNS]  the decisions in the order of their start, beginning with the open ones
    conflicts    : int64[n]     the conflicts that each pod has had
    position     : int64[N]     the index node of each node row, or -1; filled by the placer
    """

    schedulers: int
    seed: np.uint64
    journal_rows: int
    length: PythonCall
    counts: Ints
    waiting: Ints
    active: Ints
    in_backoff: Ints
    running: Ints
    log: Ints
    conflicts: Ints
    position: Ints


@inlined_kernel
def queue_key(priority: int, sequence: int) -> int:
    """Return one number that orders pods by descending priority, an int32, and then by sequence number."""
    return -priority * SEQUENCE_LIMIT + sequence

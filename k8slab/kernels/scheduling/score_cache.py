"""The totals of per-node scores that a scan keeps between pods.

Pods with equal inputs share one row of totals. A row is brought up to date when a pod next uses it, by scoring the
nodes that have changed since. If these are many, nodes with equal inputs share one evaluation. This is valid only for
scores that depend on nothing but the inputs of the node and the pod.

S distinct pod inputs, N nodes, D GPUs per node.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints

# The constants of the hash of a node's inputs. A collision costs only an evaluation.
_HASH_FACTOR = 1.37
_HASH_PRIME = 1_000_003


class ScoreCache(NamedTuple):
    """The totals, and the changes of the nodes, which are numbered. Each node must be recorded before the first pod.

    totals      : float64[S, N]  S is 0 if nothing is cached
    seen        : int64[S]       the number of changes that each row of totals reflects
    changes     : int64[1]       the number of all changes
    changed     : int64[.]       a ring buffer with the node of each recent change
    last_change : int64[N]       the number of each node's last change
    kind        : int64[N]       a number that only nodes with equal inputs share
    by_inputs   : int64[H]       a hash table of nodes by their inputs. H > N is a power of two. Entries may be stale
    by_kind     : int64[H]       the same by `kind`
    """

    totals: Floats
    seen: Ints
    changes: Ints
    changed: Ints
    last_change: Ints
    kind: Ints
    by_inputs: Ints
    by_kind: Ints


def allocate_cache(rows: int, nodes: int) -> ScoreCache:
    """Return a cache for `rows` distinct pod inputs, without any recorded change."""
    slots = 1 << nodes.bit_length()
    return ScoreCache(
        totals=np.zeros((rows, nodes)),
        seen=np.zeros(rows, dtype=np.int64),
        changes=np.zeros(1, dtype=np.int64),
        changed=np.zeros(nodes // 2 + 1, dtype=np.int64),
        last_change=np.full(nodes, -1, dtype=np.int64),
        kind=np.full(nodes, -1, dtype=np.int64),
        by_inputs=np.full(slots, -1, dtype=np.int64),
        by_kind=np.full(slots, -1, dtype=np.int64),
    )


@no_refcount_kernel
def record_change(cache: ScoreCache, inputs: Floats, gpus: Floats, node: int) -> None:
    """Record that a node's inputs have changed. Call this before the inputs of another node change.

    inputs : float64[., N]
    gpus   : float64[N, D]
    """
    change = cache.changes[0]
    cache.changed[change % cache.changed.shape[0]] = node
    cache.changes[0] += 1
    digest = 0.0
    for row in range(inputs.shape[0]):
        digest = _HASH_FACTOR * digest + inputs[row, node]
    slot = (_bits(digest) % _HASH_PRIME) & (cache.by_inputs.shape[0] - 1)
    other = cache.by_inputs[slot]
    is_equal = other >= 0 and other != node
    for row in range(inputs.shape[0]):
        is_equal = is_equal and _bits(inputs[row, other]) == _bits(inputs[row, node])
    for device in range(gpus.shape[1]):
        is_equal = is_equal and _bits(gpus[other, device]) == _bits(gpus[node, device])
    cache.kind[node] = cache.kind[other] if is_equal else change
    cache.last_change[node] = change
    cache.by_inputs[slot] = node


@inlined_kernel
def _bits(value: float) -> np.int64:
    """Return the bits of a float, by which NaN equals itself, and -0.0 differs from 0.0."""
    return np.float64(value).view(np.int64)


@inlined_kernel
def earlier_equal_node(cache: ScoreCache, node: int) -> int:
    """Return a lower node with the same inputs, or -1 if none is known. Call this for the nodes in ascending order."""
    slot = cache.kind[node] & (cache.by_kind.shape[0] - 1)
    other = cache.by_kind[slot]
    cache.by_kind[slot] = node
    return int(other) if 0 <= other < node and cache.kind[other] == cache.kind[node] else -1

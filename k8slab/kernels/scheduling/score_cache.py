"""The totals of per-node scores that a scan keeps between pods.

Pods with equal inputs share one row of totals. A row is brought up to date when a pod next uses it, by scoring the
nodes that have changed since. If these are many, nodes with equal inputs share one evaluation. This is valid only for
scores that depend on nothing but the inputs of the node and the pod.

S distinct pod inputs, N nodes, D GPUs per node.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints

# Rows of ScoreCache.nodes.
LAST_CHANGE, _KIND, _BY_INPUTS, _BY_KIND = range(4)
# The constants of the hash of a node's inputs. A collision costs only an evaluation.
_HASH_FACTOR = 1.37
_HASH_PRIME = 1_000_003


class ScoreCache(NamedTuple):
    """The totals, and the changes of the nodes, which are numbered. Each node must be recorded before the first pod.

    totals  : float64[S, N]  S is 0 if nothing is cached
    changed : int64[.]       a ring buffer with the node of each recent change
    seen    : int64[S + 1]   the number of changes that each row reflects, followed by the number of all changes
    nodes   : int64[4, H]    H > N is a power of two. LAST_CHANGE has each node's last change, and _KIND a number that
                             only equal nodes share. _BY_INPUTS and _BY_KIND are hash tables of nodes, and may be stale
    """

    totals: Floats
    changed: Ints
    seen: Ints
    nodes: Ints


def allocate_cache(rows: int, nodes: int) -> ScoreCache:
    """Return a cache for `rows` distinct pod inputs, without any recorded change."""
    return ScoreCache(
        totals=np.zeros((rows, nodes)),
        changed=np.zeros(nodes // 2 + 1, dtype=np.int64),
        seen=np.zeros(rows + 1, dtype=np.int64),
        nodes=np.full((4, 1 << nodes.bit_length()), -1, dtype=np.int64),
    )


@no_refcount_kernel
def record_change(cache: ScoreCache, inputs: Floats, gpus: Floats, node: int) -> None:
    """Record that a node's inputs have changed. Call this before the inputs of another node change.

    inputs : float64[., N]
    gpus   : float64[N, D]
    """
    table = cache.nodes
    change = cache.seen[-1]
    cache.changed[change % cache.changed.shape[0]] = node
    cache.seen[-1] += 1
    digest = 0.0
    for row in range(inputs.shape[0]):
        digest = _HASH_FACTOR * digest + inputs[row, node]
    slot = (_bits(digest) % _HASH_PRIME) & (table.shape[1] - 1)
    other = table[_BY_INPUTS, slot]
    is_equal = other >= 0 and other != node
    for row in range(inputs.shape[0]):
        is_equal = is_equal and _bits(inputs[row, other]) == _bits(inputs[row, node])
    for device in range(gpus.shape[1]):
        is_equal = is_equal and _bits(gpus[other, device]) == _bits(gpus[node, device])
    table[_KIND, node] = table[_KIND, other] if is_equal else change
    table[LAST_CHANGE, node] = change
    table[_BY_INPUTS, slot] = node


@inlined_kernel
def _bits(value: float) -> np.int64:
    """Return the bits of a float, by which NaN equals itself, and -0.0 differs from 0.0."""
    return np.float64(value).view(np.int64)


@inlined_kernel
def earlier_equal_node(cache: ScoreCache, node: int) -> int:
    """Return a lower node with the same inputs, or -1 if none is known. Call this for the nodes in ascending order."""
    table = cache.nodes
    slot = table[_KIND, node] & (table.shape[1] - 1)
    other = table[_BY_KIND, slot]
    table[_BY_KIND, slot] = node
    return int(other) if 0 <= other < node and table[_KIND, other] == table[_KIND, node] else -1

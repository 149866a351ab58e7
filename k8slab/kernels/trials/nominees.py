"""The filters of `placement` on a cluster with nominated pods, as in `policies.filtering`.

A node must pass the filters both with the pods that are nominated to it and without them. Only the nominated pods
whose priority is at least that of the incoming pod count. They are added to the tables and then
removed again, so the caller must leave space for all of them in the tables' undo log.

A node's "rejections" are the BY_ bits of the filters that reject the node. They are 0 if the node is feasible.
"""

from typing import NamedTuple

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.scheduling.inter_pod import ANTI_AFFINITY
from k8slab.kernels.scheduling.scan import SELECTOR_KEY
from k8slab.kernels.trials.placement import BY_ANTI_AFFINITY, IS_PORT, node_rejections
from k8slab.kernels.trials.tables import COUNTER, Tables, add_pod, count_domains, undo


class Nominees(NamedTuple):
    """Q nominated pods, ordered by their nodes, and n incoming pods.

    first      : int64[N + 1]  the pods first[node] to first[node + 1], exclusive, are nominated to a node
    pod_class  : int64[Q]
    priority   : int64[Q]
    is_pending : bool[Q]       False once the pod has been placed

    incoming_class, incoming_priority : int64[n]
    own        : int64[n]      the index of an incoming pod among the nominated ones, or -1
    has_terms  : bool[n]       whether it has required affinity or anti-affinity terms
    """

    first: Ints
    pod_class: Ints
    priority: Ints
    is_pending: Mask
    incoming_class: Ints
    incoming_priority: Ints
    own: Ints
    has_terms: Mask


@no_refcount_kernel
def skipped_rejections(tables: Tables, nominees: Nominees, pod: int) -> int:
    """Return BY_ANTI_AFFINITY if InterPodAffinity skips an incoming pod, and otherwise 0.

    As in kube-scheduler, the anti-affinity of a nominated pod does not reactivate the filter.
    """
    if nominees.has_terms[pod]:
        return 0
    rows = tables.inter_pod.rows
    key = tables.classes.key[SELECTOR_KEY, nominees.incoming_class[pod]]
    for j in range(tables.inter_pod.start[ANTI_AFFINITY, key], tables.inter_pod.start[ANTI_AFFINITY, key + 1]):
        if not rows[j, IS_PORT] and tables.totals[rows[j, COUNTER]] > 0:
            return 0
    return BY_ANTI_AFFINITY


@no_refcount_kernel
def rejections_with_nominees(tables: Tables, nominees: Nominees, pod: int, node: int, ignored: int) -> int:
    """Return a node's `node_rejections` with its nominated pods, or else without them. Call `count_domains` first.

    ignored : the bits to leave out
    """
    c = nominees.incoming_class[pod]
    alone: int = node_rejections(tables, c, node) & ~ignored
    mark = tables.log.size[0]
    for other in range(nominees.first[node], nominees.first[node + 1]):
        counts = nominees.is_pending[other] and nominees.priority[other] >= nominees.incoming_priority[pod]
        if counts and other != nominees.own[pod]:
            add_pod(tables, nominees.pod_class[other], node)
    if tables.log.size[0] == mark:
        return alone
    count_domains(tables, c)
    together: int = node_rejections(tables, c, node) & ~ignored
    undo(tables, mark)
    count_domains(tables, c)
    return together if together else alone


@no_refcount_kernel
def next_feasible(tables: Tables, nominees: Nominees, begin: int, rejections: Ints) -> int:
    """Return the first incoming pod from `begin` on that has a feasible node, or else their number.

    rejections : int64[N]  output: the result of `rejections_with_nominees` for the last pod that was tried
    """
    for pod in range(begin, nominees.incoming_class.shape[0]):
        skipped = skipped_rejections(tables, nominees, pod)
        count_domains(tables, nominees.incoming_class[pod])
        is_feasible = False
        for node in range(rejections.shape[0]):
            rejections[node] = rejections_with_nominees(tables, nominees, pod, node, skipped)
            is_feasible |= rejections[node] == 0
        if is_feasible:
            return pod
    return int(nominees.incoming_class.shape[0])

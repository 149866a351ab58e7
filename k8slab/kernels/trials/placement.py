"""First-fit placement on the arrays of `tables.Tables`. The reference is `policies.trials.reference`.

A node "has room" for a pod of class `c` if it passes the static filters and has enough free resources and GPUs. Classes
have the same shape if they agree in their requests, static filter results and first hard spread key.

A search stops at the first feasible node. While pods are only added, a node without room never gains any. So each
search resumes at its shape's "search start", after the nodes that had no room for the last pod of that shape.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.scheduling.inter_pod import AFFINITY, ANTI_AFFINITY, HARD_SPREAD
from k8slab.kernels.scheduling.scan import ALLOWED_ROW, SELECTOR_KEY
from k8slab.kernels.scheduling.scores import REQUEST
from k8slab.kernels.trials.tables import (
    COUNTER,
    DOMAINS,
    FIRST_SLOT,
    LAYOUT,
    MAX_COUNT,
    MAY_BE_FIRST,
    POD,
    PREVIOUS,
    Tables,
    add_pod,
    change_node,
    count_domains,
    undo,
)

# The results of `check_spread`.
SPREAD_MET, SKEWED, MISSING_KEY = range(3)
# The count of a node that lacks the topology key.
NO_DOMAIN = -1
# The column of an ANTI_AFFINITY row that is 1 if the row stands for a host port.
IS_PORT = 2
# The bits of `rejections`.
BY_STATIC_FILTER, BY_RESOURCES, BY_DEVICES, BY_PORTS = 1, 2, 4, 8
BY_SKEW, BY_MISSING_KEY, BY_AFFINITY, BY_ANTI_AFFINITY = 16, 32, 64, 128
# The outcomes of a drain other than a pod that does not fit, as in `policies.trials.trial`.
DRAINED, OVER_BUDGET = -1, -2
# The number of search starts of a shape: one for all nodes, and one for each slot of a topology key with few domains.
STARTS = 16
# The two copies of the search starts in `DrainArrays.start`.
_CURRENT, _BACKUP = 0, 1


# -- filters -----------------------------------------------------------------------------


@inlined_kernel
def _has_resources(tables: Tables, c: int, node: int) -> bool:
    for r in range(tables.requested.shape[0]):
        request = tables.classes.amount[REQUEST, r, c]
        is_short = tables.requested[r, node] + request > tables.allocatable[r, node]
        if is_short and request > 0 and tables.classes.checked[r]:
            return False
    return True


@inlined_kernel
def _has_devices(tables: Tables, c: int, node: int) -> bool:
    return bool(tables.gpus.request[c] <= 0 or tables.gpus.request[c] <= tables.gpus.limit[node])


@inlined_kernel
def _is_allowed(tables: Tables, c: int, node: int) -> bool:
    return bool(tables.present[node] and tables.allowed[tables.classes.key[ALLOWED_ROW, c], node])


@inlined_kernel
def has_room(tables: Tables, c: int, node: int) -> bool:
    """Return whether a node passes the filters that do not involve other pods."""
    return bool(_is_allowed(tables, c, node) and _has_resources(tables, c, node) and _has_devices(tables, c, node))


@inlined_kernel
def _count_at(tables: Tables, row: int, node: int) -> int:
    """Return the count that a row of the inter-pod tables reads on a node, or -1 if the node has no domain."""
    inter_pod = tables.inter_pod
    counter = inter_pod.rows[row, COUNTER]
    layout = inter_pod.rows[row, LAYOUT]
    slot = inter_pod.layout[layout, node]
    return tables.counts[inter_pod.counter[counter, FIRST_SLOT] + slot] if slot > 0 else NO_DOMAIN


@inlined_kernel
def check_spread(tables: Tables, c: int, node: int) -> int:
    """Return the verdict of the first hard spread constraint that rejects a node. Call `count_domains` first."""
    start = tables.inter_pod.start
    key = tables.classes.key[SELECTOR_KEY, c]
    for j in range(start[HARD_SPREAD, key], start[HARD_SPREAD, key + 1]):
        count = _count_at(tables, j, node)
        if count < 0:
            return MISSING_KEY
        if count > tables.inter_pod.rows[j, MAX_COUNT]:
            return SKEWED
    return SPREAD_MET


@inlined_kernel
def _meets_affinity(tables: Tables, c: int, node: int) -> bool:
    start = tables.inter_pod.start
    rows = tables.inter_pod.rows
    key = tables.classes.key[SELECTOR_KEY, c]
    # The first pod of a self-affine group may use any node that has the topology keys.
    is_first = True
    has_matches = True
    for j in range(start[AFFINITY, key], start[AFFINITY, key + 1]):
        count = _count_at(tables, j, node)
        if count < 0:
            return False
        is_first = is_first and rows[j, MAY_BE_FIRST] == 1 and tables.totals[rows[j, COUNTER]] == 0
        has_matches = has_matches and count > 0
    return is_first or has_matches


@inlined_kernel
def _conflicts(tables: Tables, c: int, node: int) -> int:
    """Return BY_PORTS if a host port is taken, plus BY_ANTI_AFFINITY if an anti-affinity term is violated."""
    start = tables.inter_pod.start
    key = tables.classes.key[SELECTOR_KEY, c]
    found = 0
    for j in range(start[ANTI_AFFINITY, key], start[ANTI_AFFINITY, key + 1]):
        if _count_at(tables, j, node) > 0:
            found |= BY_PORTS if tables.inter_pod.rows[j, IS_PORT] else BY_ANTI_AFFINITY
    return found


@inlined_kernel
def passes_inter_pod(tables: Tables, c: int, node: int) -> bool:
    """Return whether a node passes host ports, spread and pod affinity. Call `count_domains` first."""
    if check_spread(tables, c, node) != SPREAD_MET:
        return False
    return bool(_conflicts(tables, c, node) == 0 and _meets_affinity(tables, c, node))


@no_refcount_kernel
def find_feasible(tables: Tables, c: int, feasible: Mask) -> None:
    """Fill `feasible`, bool[N], with the nodes that pass all filters for a class."""
    count_domains(tables, c)
    for node in range(feasible.shape[0]):
        feasible[node] = has_room(tables, c, node) and passes_inter_pod(tables, c, node)


@no_refcount_kernel
def node_rejections(tables: Tables, c: int, node: int) -> int:
    """Return the BY_ bits of the filters that reject a node for a class. Call `count_domains` first."""
    found: int = _conflicts(tables, c, node)
    found |= 0 if _is_allowed(tables, c, node) else BY_STATIC_FILTER
    found |= 0 if _has_resources(tables, c, node) else BY_RESOURCES
    found |= 0 if _has_devices(tables, c, node) else BY_DEVICES
    found |= 0 if _meets_affinity(tables, c, node) else BY_AFFINITY
    spread = check_spread(tables, c, node)
    found |= BY_SKEW if spread == SKEWED else 0
    found |= BY_MISSING_KEY if spread == MISSING_KEY else 0
    return found


@no_refcount_kernel
def rejections(tables: Tables, c: int, node: int) -> int:
    """Call `count_domains`, and return the result of `node_rejections`."""
    count_domains(tables, c)
    return int(node_rejections(tables, c, node))


# -- placement ---------------------------------------------------------------------------


@inlined_kernel
def _skip_full_nodes(tables: Tables, c: int, nodes: Ints, shape_start: Ints) -> int:
    """Advance the search starts of a class's shape, and return a position in `nodes` before which none is feasible.

    shape_start : int64[STARTS]  positions in `nodes`. No node before shape_start[0] has room. The other entries are by
                  slot, which numbers the topology domains from 1. No node of a domain before its entry has room
    """
    while shape_start[0] < nodes.shape[0] and not has_room(tables, c, nodes[shape_start[0]]):
        shape_start[0] += 1

    # Without the starts of the domains, each pod would pass all nodes of the zones that it may not use. These starts
    # exist only if the class has a hard spread constraint, and the first such constraint has few domains.
    inter_pod = tables.inter_pod
    key = tables.classes.key[SELECTOR_KEY, c]
    row = inter_pod.start[HARD_SPREAD, key]
    has_spread = row != inter_pod.start[HARD_SPREAD, key + 1]
    if not has_spread:
        return int(shape_start[0])
    counter = inter_pod.rows[row, COUNTER]
    domains = inter_pod.counter[counter, DOMAINS]
    if domains >= STARTS:
        return int(shape_start[0])

    # Among the domains whose count allows another pod, find the earliest node with room.
    first_slot = inter_pod.counter[counter, FIRST_SLOT]
    slot_of_node = inter_pod.layout[inter_pod.rows[row, LAYOUT]]
    earliest = nodes.shape[0]
    for slot in range(1, 1 + domains):
        if tables.counts[first_slot + slot] <= inter_pod.rows[row, MAX_COUNT]:
            i = max(shape_start[slot], shape_start[0])
            while i < earliest and not (slot_of_node[nodes[i]] == slot and has_room(tables, c, nodes[i])):
                i += 1
            shape_start[slot] = i
            earliest = min(earliest, i)
    return int(earliest)


@no_refcount_kernel
def _first_fit(tables: Tables, c: int, nodes: Ints, start: Ints) -> int:
    """Return the first feasible one of `nodes`, or -1. `start`, int64[shapes, STARTS], has the search starts."""
    count_domains(tables, c)
    shape_start = start[tables.shape[c]]
    begin = _skip_full_nodes(tables, c, nodes, shape_start)
    for i in range(begin, nodes.shape[0]):
        if passes_inter_pod(tables, c, nodes[i]) and has_room(tables, c, nodes[i]):
            return int(nodes[i])
    return -1


@no_refcount_kernel
def place_first_fit(tables: Tables, classes: Ints, nodes: Ints, stops: bool, start: Ints, targets: Ints) -> None:
    """Add each pod to the first feasible one of `nodes`.

    stops   : whether to stop at the first pod that does not fit
    start   : int64[shapes, STARTS]  scratch
    targets : int64[n]  output, -1 on entry
    """
    for c in classes:
        for slot in range(STARTS):
            start[tables.shape[c], slot] = 0
    for i in range(classes.shape[0]):
        targets[i] = _first_fit(tables, classes[i], nodes, start)
        if targets[i] >= 0:
            add_pod(tables, classes[i], targets[i])
        elif stops:
            return


class DrainArrays(NamedTuple):
    """The K nodes to drain, their n pods and B disruption budgets. See `policies.trials.trial.Drains`.

    ghosts      : int64[K]          the absent row that stands in for each node during its drain, or -1
    first_entry : the size of the log before the first drain
    queue       : int64[n]          scratch: the pods of one drain
    start       : int64[2, shapes, STARTS]  the current search starts, and their backup; 0 at first
    outcomes    : int64[K]          output: DRAINED, OVER_BUDGET, or the index of the pod that does not fit
    """

    nodes: Ints
    offsets: Ints
    classes: Ints
    protected: Mask
    exempt: Mask
    allowed: Ints
    ghosts: Ints
    first_entry: int
    queue: Ints
    start: Ints
    outcomes: Ints


@no_refcount_kernel
def _queue_pods(tables: Tables, drains: DrainArrays, k: int) -> int:
    """Queue the pods of a node, followed by those that earlier drains moved to it. Return their number."""
    # The first `own` entries are the pods that the node had from the start.
    own = 0
    for pod in range(drains.offsets[k], drains.offsets[k + 1]):
        drains.queue[own] = pod
        own += 1
    count: int = own
    entry = tables.log.last[drains.nodes[k]]
    while entry >= drains.first_entry:
        drains.queue[count] = tables.log.entries[entry, POD]
        count += 1
        entry = tables.log.entries[entry, PREVIOUS]
    # The log links a node's pods from the last to the first.
    for i in range((count - own) // 2):
        last = drains.queue[count - 1 - i]
        drains.queue[count - 1 - i] = drains.queue[own + i]
        drains.queue[own + i] = last
    return count


@no_refcount_kernel
def _drain(tables: Tables, drains: DrainArrays, k: int, count: int, nodes: Ints) -> int:
    """Remove a node and place the queued pods, and return the outcome. The caller undoes a failure."""
    for i in range(count):
        pod = drains.queue[i]
        for budget in range(drains.allowed.shape[0]):
            if drains.allowed[budget] < 1 and drains.protected[budget, pod] and not drains.exempt[pod]:
                return OVER_BUDGET
    change_node(tables, drains.nodes[k], np.int64(-1))
    if drains.ghosts[k] >= 0:
        change_node(tables, drains.ghosts[k], np.int64(1))
    for i in range(count):
        pod = drains.queue[i]
        target = _first_fit(tables, drains.classes[pod], nodes, drains.start[_CURRENT])
        if target < 0:
            return int(pod)
        entry = add_pod(tables, drains.classes[pod], target)
        tables.log.entries[entry, POD] = pod
    if drains.ghosts[k] >= 0:
        change_node(tables, drains.ghosts[k], np.int64(-1))
    return DRAINED


@no_refcount_kernel
def drain_in_order(tables: Tables, drains: DrainArrays, first: int, nodes: Ints) -> int:
    """Try to drain each of `drains.nodes` from index `first` on, onto `nodes`. A drain that fails is undone.

    Returns the number of nodes in `drains` when all have been tried. If the undo log is too short for a drain, returns
    the index of that drain, so that the caller can enlarge the log and call again.
    """
    for k in range(first, drains.nodes.shape[0]):
        count = _queue_pods(tables, drains, k)
        size = tables.log.size[0]
        if size + 3 + count > tables.log.entries.shape[0]:
            return k
        drains.outcomes[k] = _drain(tables, drains, k, count, nodes)
        is_drained = drains.outcomes[k] == DRAINED
        if not is_drained:
            undo(tables, size)
        # After a success, back up the search starts. Undoing a failure has freed capacity on nodes that the starts may
        # have passed, so then restore the backup.
        source = _CURRENT if is_drained else _BACKUP
        destination = _BACKUP if is_drained else _CURRENT
        for i in range(count):
            pod = drains.queue[i]
            shape = tables.shape[drains.classes[pod]]
            for slot in range(STARTS):
                drains.start[destination, shape, slot] = drains.start[source, shape, slot]
            if is_drained:
                # The moved pod uses up one eviction of each budget that protects it.
                for budget in range(drains.allowed.shape[0]):
                    drains.allowed[budget] -= drains.protected[budget, pod]
    return int(drains.nodes.shape[0])

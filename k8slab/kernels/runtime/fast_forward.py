"""Fast-forwarding: a compiled event loop over pod arrivals, scheduling attempts, completions and node joins.

The loop merges the sorted inputs with a heap of the completions of pods that it binds, and places pods with a score
index. It records events in a buffer and does not change the cluster state. Each binding, completion or join costs one
index update. A pending pod is retried only after a completion or a join, and is first tested on the affected nodes.

The events equal those of the normal event loop. The loop stops before any time step in which another controller would
act. If it detects that during a step, it rolls the step back.

N nodes and C classes, as in `kernels.scheduling.score_index`. `fast_forward_columns` defines the inputs and results.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.node_autoscaling.cluster_snapshot import has_room
from k8slab.kernels.runtime.fast_forward_columns import (
    ADDED,
    BOUND,
    ENDED,
    JOINED,
    Arrears,
    Batches,
    Course,
    Ends,
    Joins,
    Pods,
    Rounds,
    Rules,
    Told,
    Upcoming,
)
from k8slab.kernels.runtime.timers import pop, rise
from k8slab.kernels.scheduling.score_index import (
    Board,
    best_node,
    charge,
    draw_for,
    points_of,
    rescore_one,
    scratch_for,
)

MAX = np.int64(2**63 - 1)
# Indices into LoopBuffers.counts: events emitted, input completions and arrivals consumed, heap size, nodes freed and
# pods attempted in this step, pending pods, the next sequence number, total attempts, first failures, nodes joined,
# underutilized nodes, and the next scan time. For deferred scans: the maximum number of nodes requested, the pods
# recorded, and the earliest time at which a requested node can join.
TOLD, PAST_ENDS, CAME, TIMERS, FREED, BATCH, WAITS, SEQUENCE, TRIES, REFUSED, NODES = 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10
IDLE, LOOK_NS, ASKED, NOTED, JOIN_NS, COUNTERS = 11, 12, 13, 14, 15, 16
# With more pending pods, leave the scan to the autoscaler, which tests nodes once per class instead of once per pod.
FEW = 256


class Desk(NamedTuple):
    """The scratch buffers of the loop. "Pod index" means an index into the input's `pods`.

    counts    : int64[COUNTERS]
    timers    : int64[3, n + W]  a heap of completion time, pod row and pod index
    bound_to  : int64[n + W]     the index node to which the loop bound each pod, or -1
    window    : int64[n + W]     the window in which each pod's backoff ends
    batch     : int64[n + W]     the indices of the pods attempted in this step
    failed    : int64[n + W]     the indices of the pods that failed in this step
    freed     : int64[D + n + W + J]  the nodes that joined, or on which a pod completed, in this step
    node, pod_class : int64[K]   the index node and index column of each event
    free      : int64[R]         the free resources of the upcoming node that is being filled
    """

    counts: np.ndarray
    timers: np.ndarray
    where: np.ndarray
    window: np.ndarray
    batch: np.ndarray
    refused: np.ndarray
    freed: np.ndarray
    node: np.ndarray
    kind: np.ndarray
    free: np.ndarray


# -- Scheduling queue ----------------------------------------------------------------


@borrowing_kernel
def _late_ns(since_ns, rules):
    """Return the time at which a pod pending since `since_ns` is retried regardless of events."""
    return ((since_ns + rules.late_ns) // rules.every_ns + 1) * rules.every_ns


@borrowing_kernel
def _first_late_ns(course):
    first = MAX
    for i in range(course.line.shape[0]):
        first = min(first, course.pods.since_ns[course.line[i]])
    return MAX if first == MAX else _late_ns(first, course.rules)


@borrowing_kernel
def _window(place, now_ns, pods, rules):
    """Return the window in which a pod's backoff ends, or -1 if it has expired."""
    span_ns = rules.spans_ns[min(pods.refusals[place], rules.spans_ns.shape[0] - 1)]
    window = (pods.since_ns[place] + span_ns) // rules.window_ns
    return np.int64(-1) if window < now_ns // rules.window_ns or not rules.backs_off else window


@borrowing_kernel
def _in_turn(batch, count, window, pods):
    """Sort by backoff window, then priority, then sequence number. Insertion sort suits the nearly sorted input."""
    for i in range(1, count):
        place, at = batch[i], i
        while at > 0:
            other = batch[at - 1]
            if window[other] != window[place]:
                before = window[other] < window[place]
            elif pods.priority[other] != pods.priority[place]:
                before = pods.priority[other] > pods.priority[place]
            else:
                before = pods.sequence[other] < pods.sequence[place]
            if before:
                break
            batch[at] = other
            at -= 1
        batch[at] = place


@borrowing_kernel
def _may_fit(kind, freed, free, board):
    """Return whether a class fits a freed node. A pending pod cannot fit any other node."""
    fits = False
    for i in range(free):
        fits = fits or points_of(board, freed[i], kind) > 0
    return fits


# -- Autoscaler scans ----------------------------------------------------------------


@borrowing_kernel
def _is_idle(board, node, row, rounds):
    """Return 1 if a node is at or below the autoscaler's utilization threshold, else 0."""
    if row >= rounds.most.shape[0] or rounds.most[row] < 0.0:
        return 0
    idle = 1
    for i in range(rounds.shared.shape[0]):
        r = rounds.shared[i]
        has = board.allocatable[node, r]
        if has > 0.0 and board.requested[node, r] / has > rounds.most[row]:
            idle = 0
    return idle


@borrowing_kernel
def _fill_upcoming(group, upcoming, rows, batch, count, free):
    """Pack the first `count` pods of `batch` onto an empty node. Move the rest to the front; return their number."""
    for r in range(free.shape[0]):
        free[r] = upcoming.room[group, r]
    left = 0
    for i in range(count):
        kind = upcoming.kind[rows[batch[i]]]
        if upcoming.allowed[kind, group] and has_room(upcoming.request[kind], free):
            for r in range(free.shape[0]):
                free[r] -= upcoming.request[kind, r]
        else:
            batch[left] = batch[i]
            left += 1
    return left


@borrowing_kernel
def _some_need_nodes(course, desk, line):
    """Return whether some pending pod might not fit the upcoming nodes.

    Filling node by node gives the same result as first fit pod by pod.
    """
    upcoming, left = course.rounds.upcoming, desk.counts[WAITS]
    if left == 0 or left > FEW:
        return left > 0
    for i in range(left):
        desk.batch[i], desk.window[line[i]] = line[i], -1
    _in_turn(desk.batch, left, desk.window, course.pods)
    for group in range(upcoming.nodes.shape[0]):
        nodes = upcoming.nodes[group]
        for k in range(desk.counts[NODES]):
            nodes -= course.joins.group[k] == group
        for _ in range(min(nodes, left)):
            left = _fill_upcoming(group, upcoming, course.pods.row, desk.batch, left, desk.free)
    return left > 0


@borrowing_kernel
def _put_off(arrears, rows, line, count):
    """Record the pending pods for the next scan. Return False if the scan cannot be deferred."""
    count[ASKED] += count[WAITS] + arrears.others
    if count[ASKED] > arrears.boot_ns.shape[0]:
        return False
    count[JOIN_NS] = min(count[JOIN_NS], count[LOOK_NS] + arrears.boot_ns[count[ASKED] - 1])
    for i in range(count[WAITS]):
        arrears.waited[0, count[NOTED]], arrears.waited[1, count[NOTED]] = count[LOOK_NS], rows[line[i]]
        count[NOTED] += 1
    return True


@borrowing_kernel
def _looked_until(limit_ns, course, desk, line):
    """Skip or defer the scans up to `limit_ns`, and return the time at which the interval must end, or MAX.

    That is the first scan that must run, or the earliest time at which a node from a deferred scan can join.
    """
    rounds, count = course.rounds, desk.counts
    while rounds.every_ns > 0 and count[LOOK_NS] <= min(limit_ns, count[JOIN_NS]):
        # A scan that coincides with another event needs the normal event loop.
        if count[IDLE] > 0 or count[LOOK_NS] == limit_ns:
            return count[LOOK_NS]
        # After a deferred scan, the set of upcoming nodes is unknown.
        may_ask = count[ASKED] > 0 or rounds.arrears.others > 0 or _some_need_nodes(course, desk, line)
        if may_ask and not _put_off(rounds.arrears, course.pods.row, line, count):
            return count[LOOK_NS]
        count[LOOK_NS] += rounds.every_ns
    return count[JOIN_NS]


@borrowing_kernel
def _batch_ns(batches, waits):
    """Return the time at which a batch closes or the controller opens one itself, or MAX."""
    if batches.times.shape[0] == 0:
        return MAX
    opened_ns, last_ns = batches.times
    at_ns = MAX if waits == 0 else last_ns + batches.retry_ns
    if opened_ns >= 0:
        at_ns = min(at_ns, min(last_ns + batches.idle_ns, opened_ns + batches.most_ns))
    return at_ns


@borrowing_kernel
def _join_batch(batches, now_ns):
    if batches.times.shape[0] > 0:
        if batches.times[0] < 0:
            batches.times[0] = now_ns
        batches.times[1] = now_ns


# -- One time step -------------------------------------------------------------------


@borrowing_kernel
def _due_ns(course, desk):
    """Return the time of the next arrival, completion or node join."""
    count, due_ns = desk.counts, MAX
    if count[CAME] < course.at_ns.shape[0]:
        due_ns = min(due_ns, course.at_ns[count[CAME]])
    if count[PAST_ENDS] < course.ends.at_ns.shape[0]:
        due_ns = min(due_ns, course.ends.at_ns[count[PAST_ENDS]])
    if count[TIMERS] > 0:
        due_ns = min(due_ns, desk.timers[0, 0])
    if count[NODES] < course.joins.at_ns.shape[0]:
        due_ns = min(due_ns, course.joins.at_ns[count[NODES]])
    return due_ns


@borrowing_kernel
def _tell(at_ns, verb, pod, node, kind, rows, desk, told):
    k = desk.counts[TOLD]
    desk.counts[TOLD] = k + 1
    desk.node[k], desk.kind[k] = node, kind
    told.at_ns[k], told.verb[k], told.pod[k] = at_ns, verb, pod
    told.node[k] = rows[node] if node >= 0 else -1


@borrowing_kernel
def _allow(board, node, allowed):
    """allowed : bool[C]"""
    for c in range(board.allowed.shape[1]):
        board.allowed[node, c] = allowed[c]


@borrowing_kernel
def _shut(board, node):
    for c in range(board.allowed.shape[1]):
        board.allowed[node, c] = False


@borrowing_kernel
def _join_due(now_ns, course, board, rows, scratch, desk, told):
    """Add the nodes that join at `now_ns`."""
    joins, count = course.joins, desk.counts
    count[FREED] = 0
    while count[NODES] < joins.at_ns.shape[0] and joins.at_ns[count[NODES]] == now_ns:
        node = joins.node[count[NODES]]
        _allow(board, node, joins.allowed[count[NODES]])
        rescore_one(board, node, scratch)
        desk.freed[count[FREED]] = node
        count[FREED] += 1
        count[NODES] += 1
        count[IDLE] += course.rounds.most.shape[0] > 0
        _tell(now_ns, JOINED, -1, node, -1, rows, desk, told)


@borrowing_kernel
def _end_due(now_ns, course, board, rows, scratch, desk, told):
    """Complete the pods that end at `now_ns`, in row order."""
    ends, pods, count, timers = course.ends, course.pods, desk.counts, desk.timers
    while True:
        k = count[PAST_ENDS]
        known = k < ends.at_ns.shape[0] and ends.at_ns[k] == now_ns
        new = count[TIMERS] > 0 and timers[0, 0] == now_ns
        if not known and not new:
            return
        if known and not (new and timers[1, 0] < ends.row[k]):
            row, node, kind = ends.row[k], ends.node[k], ends.kind[k]
            count[PAST_ENDS] += 1
        else:
            place = timers[2, 0]
            row, node, kind = pods.row[place], desk.where[place], pods.kind[place]
            count[TIMERS] -= 1
            pop(timers, count[TIMERS])
        charge(board, node, kind, -1.0)
        rescore_one(board, node, scratch)
        count[IDLE] += _is_idle(board, node, rows[node], course.rounds)
        desk.freed[count[FREED]] = node
        count[FREED] += 1
        _tell(now_ns, ENDED, row, node, kind, rows, desk, told)


@borrowing_kernel
def _gather(now_ns, course, rows, desk, told, line):
    """Build the batch: the arriving pods, plus the pending pods if a pod completed or a node joined."""
    pods, count, batch = course.pods, desk.counts, desk.batch
    count[BATCH] = 0
    while count[CAME] < course.at_ns.shape[0] and course.at_ns[count[CAME]] == now_ns:
        place = count[CAME]
        _tell(now_ns, ADDED, pods.row[place], -1, -1, rows, desk, told)
        pods.sequence[place], desk.window[place] = count[SEQUENCE] + count[BATCH], -1
        batch[count[BATCH]] = place
        count[BATCH] += 1
        count[CAME] += 1
    count[SEQUENCE] += count[BATCH]
    if count[FREED] > 0:
        for i in range(count[WAITS]):
            desk.window[line[i]] = _window(line[i], now_ns, pods, course.rules)
            batch[count[BATCH]] = line[i]
            count[BATCH] += 1
    _in_turn(batch, count[BATCH], desk.window, pods)


@borrowing_kernel
def _try(now_ns, first_told, course, board, rows, draws, scratch, desk, told):
    """Place the batch and return the number of failures. If an outcome has further effects, roll back and return -1."""
    pods, down, refusals = course.pods, course.rules.down, 0
    for i in range(desk.counts[BATCH]):
        place, node = desk.batch[i], -1
        kind = pods.kind[place]
        if pods.refusals[place] == 0 or _may_fit(kind, desk.freed, desk.counts[FREED], board):
            node = best_node(board, kind, draw_for(pods.row[place], draws))
        if node < 0:
            desk.refused[refusals] = place
            refusals += 1
            as_foreseen = pods.may_wait[place]
        else:
            charge(board, node, kind, 1.0)
            rescore_one(board, node, scratch)
            desk.where[place] = node
            _tell(now_ns, BOUND, pods.row[place], node, kind, rows, desk, told)
            row = rows[node]
            as_foreseen = pods.may_go[place] and not (row < down.shape[0] and down[row])
        if not as_foreseen:
            _take_back(first_told, board, scratch, desk, told)
            return -1
    return refusals


@borrowing_kernel
def _take_back(first_told, board, scratch, desk, told):
    """Undo the time step whose events start at `first_event`."""
    for k in range(first_told, desk.counts[TOLD]):
        if told.verb[k] == JOINED:
            _shut(board, desk.node[k])
        elif told.verb[k] != ADDED:
            charge(board, desk.node[k], desk.kind[k], -1.0 if told.verb[k] == BOUND else 1.0)
        if told.verb[k] != ADDED:
            rescore_one(board, desk.node[k], scratch)
    desk.counts[TOLD] = first_told


@borrowing_kernel
def _start(now_ns, course, desk):
    """Set completion timers for the pods of the batch that were bound and end within the interval."""
    timers = desk.timers
    for i in range(desk.counts[BATCH]):
        place, size = desk.batch[i], desk.counts[TIMERS]
        lasting = course.pods.lifetime_ns[place]
        if desk.where[place] >= 0 and lasting < course.before_ns - now_ns:
            timers[0, size], timers[1, size], timers[2, size] = now_ns + lasting, course.pods.row[place], place
            rise(timers, size)
            desk.counts[TIMERS] += 1


@borrowing_kernel
def _wait(now_ns, first, refusals, course, desk, line, refused_ns, refused):
    """Queue the pods of the batch that failed, starting at position `first`."""
    pods, count = course.pods, desk.counts
    for i in range(refusals):
        place = desk.refused[i]
        pods.refusals[place] += 1
        pods.since_ns[place], pods.sequence[place] = now_ns, count[SEQUENCE] + i
        line[first + i] = place
        if pods.refusals[place] == 1:
            refused_ns[count[REFUSED]], refused[count[REFUSED]] = now_ns, place
            count[REFUSED] += 1
            _join_batch(course.rounds.batches, now_ns)
    count[SEQUENCE] += refusals
    count[WAITS] = first + refusals


@kernel
def _desk_for(course, told):
    everybody = course.pods.row.shape[0]
    counts = np.zeros(COUNTERS, dtype=np.int64)
    counts[WAITS], counts[SEQUENCE] = course.line.shape[0], course.sequence
    counts[LOOK_NS], counts[JOIN_NS] = course.rounds.next_ns, MAX
    return Desk(
        counts,
        np.empty((3, everybody), dtype=np.int64),
        np.full(everybody, -1, dtype=np.int64),
        np.empty(everybody, dtype=np.int64),
        np.empty(everybody, dtype=np.int64),
        np.empty(everybody, dtype=np.int64),
        np.empty(course.ends.row.shape[0] + everybody + course.joins.row.shape[0], dtype=np.int64),
        np.empty(told.pod.shape[0], dtype=np.int64),
        np.empty(told.pod.shape[0], dtype=np.int64),
        np.empty(course.rounds.upcoming.room.shape[1], dtype=np.int64),
    )


@borrowing_kernel
def _outcome(stop_ns, count):
    return stop_ns, count[TOLD], count[WAITS], count[SEQUENCE], count[TRIES], count[REFUSED], count[NODES]


@kernel
def live(plain, table, rows, draws, to_tell, line, refused_ns, refused):
    """Fast-forward through an interval.

    Within a time step, nodes join, pods complete in row order, new pods arrive, and then the scheduler attempts the new
    pods. It also attempts the pending pods if a pod completed or a node joined.

    input_tuples : the input, from its `as_tuples` method
    index_tuple  : a score index as a plain tuple. It already contains the joining nodes, with no class allowed
    rows         : int64[N]      the state's row of each index node, ascending. The input refers to index nodes
    tie_break    : see `score_index.draw_for`
    event_tuple  : output: an event buffer as a plain tuple
    queue        : int64[n + W]  the pending pods; updated in place
    failed_ns, failed : int64[n]  output: the time and pod index of each first failure

    Returns the first time that was not simulated, followed by the counts EVENTS, PENDING, SEQUENCE, ATTEMPTS,
    FIRST_FAILURES and NODES. These give the filled lengths of the outputs.
    """
    before_ns, at_ns, pods, ends, waiting, first, rules, joins, (looks, batches, upcoming, arrears) = plain
    rounds = Rounds(*looks, Batches(*batches), Upcoming(*upcoming), Arrears(*arrears))
    course = Course(before_ns, at_ns, Pods(*pods), Ends(*ends), waiting, first, Rules(*rules), Joins(*joins), rounds)
    return _live(course, Board(*table), rows, draws, Told(*to_tell), line, refused_ns, refused)


@kernel
def _live(course, board, rows, draws, told, line, refused_ns, refused):
    """Run the loop.

    This is a separate kernel because a tuple argument is forwarded by reference, whereas a locally built tuple is
    copied for every call.
    """
    scratch, desk = scratch_for(board), _desk_for(course, told)
    count = desk.counts
    late_ns = _first_late_ns(course)
    while True:
        now_ns = _due_ns(course, desk)
        stop_ns = min(min(course.before_ns, late_ns), _batch_ns(course.rounds.batches, count[WAITS]))
        stop_ns = min(stop_ns, _looked_until(min(now_ns, stop_ns), course, desk, line))
        if now_ns >= stop_ns:
            return _outcome(stop_ns, count)
        first_told, nodes = count[TOLD], count[NODES]
        _join_due(now_ns, course, board, rows, scratch, desk, told)
        _end_due(now_ns, course, board, rows, scratch, desk, told)
        sequence = count[SEQUENCE]
        _gather(now_ns, course, rows, desk, told, line)
        refusals = _try(now_ns, first_told, course, board, rows, draws, scratch, desk, told)
        if refusals < 0:
            count[SEQUENCE], count[NODES] = sequence, nodes
            return _outcome(now_ns, count)
        count[TRIES] += count[BATCH]
        _start(now_ns, course, desk)
        kept = count[WAITS] if count[FREED] == 0 else 0
        _wait(now_ns, kept, refusals, course, desk, line, refused_ns, refused)
        if kept == 0:
            late_ns = _late_ns(now_ns, course.rules) if refusals > 0 else MAX

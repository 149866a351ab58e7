"""Pods tried on nodes that are there and on new ones whose type is still open: a simulated scheduling by Karpenter.

Columns as in kernels.node_autoscaling.node_claims_columns. Amounts are exact int64.
"""

from __future__ import annotations

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel, inlined_kernel, kernel

# What becomes of a pod that finds no room: it goes on waiting, or all has failed. One that would move mustn't count on
# nodes that aren't there yet either.
PENDING, LEAVING, MOVING = range(3)
# How a simulated scheduling fails; 0 or more is the number of new nodes.
STUCK, MANY, UPCOMING = -1, -2, -3
# What comes of taking one node away.
UNTRIED, DELETE, REPLACE, NO_ROOM, TOO_MANY, NOT_YET, TOO_DEAR = range(7)
# Where a pod would go that wasn't tried.
NEVER_TRIED = -2


# -- nodes that are there, or come -----------------------------------------------------


@inlined_kernel
def has_room(c, node, pods, nodes):
    """Whether a node takes a pod of class c; of what it doesn't ask for a node may be over-full."""
    row, room = nodes.row[node], nodes.is_open[node]
    for r in range(pods.request.shape[1]):
        room = room and (pods.request[c, r] <= 0 or pods.request[c, r] <= nodes.free[row, r])
    if not room:
        return False
    return nodes.on_node[c, row] if node < nodes.ready else nodes.on_new[c, nodes.coming[node - nodes.ready]]


@inlined_kernel
def charge(c, node, pods, nodes, sign):
    for r in range(pods.request.shape[1]):
        nodes.free[nodes.row[node], r] -= sign * pods.request[c, r]


@borrowing_kernel
def _put_back(queue, length, pods, nodes, target):
    """The nodes have their room again."""
    for i in range(length):
        if 0 <= target[queue[i]] < nodes.row.shape[0]:
            charge(pods.pod_class[queue[i]], target[queue[i]], pods, nodes, -1)


@borrowing_kernel
def lower_starts(rows, place, request, free, start):
    """These nodes may have room that they hadn't: classes that fit there begin there at the latest.

    rows : int64[K]; place : int64[N], where each stands; request, free, start : as Pods and Nodes have them
    """
    for k in range(rows.shape[0]):
        for c in range(request.shape[0]):
            room = place[rows[k]] < start[c]
            for r in range(request.shape[1]):
                room = room and (request[c, r] <= 0 or request[c, r] <= free[rows[k], r])
            if room:
                start[c] = place[rows[k]]


@kernel
def first_rooms(pods, nodes):
    """Raise nodes.start to the first place with room for each of the pods' classes, or to `ready`."""
    known = np.zeros(pods.request.shape[0], dtype=np.bool_)
    for i in range(pods.pod_class.shape[0]):
        c = pods.pod_class[i]
        while not known[c] and nodes.start[c] < nodes.ready and not has_room(c, nodes.start[c], pods, nodes):
            nodes.start[c] += 1
        known[c] = True


# -- new nodes -------------------------------------------------------------------------


@borrowing_kernel
def _narrow(c, pods, options, left, used, claim, commit):
    """Whether a claim has an option that could hold the pod too; if so and told to, drop all others and count it in."""
    found = False
    for g in range(options.room.shape[0]):
        if not left[claim, g]:
            continue
        holds = options.on_option[c, g]
        for r in range(options.room.shape[1]):
            want = pods.request[c, r]
            holds = holds and (want <= 0 or used[claim, r] + want <= options.room[g, r])
        found = found or holds
        if commit:
            left[claim, g] = holds
    if commit:
        for r in range(options.room.shape[1]):
            used[claim, r] += pods.request[c, r]
    return found


@borrowing_kernel
def _open(c, pods, options, remaining, left, used, claim):
    """Fill a new claim's options from the first pool that has one within its limits; gives the pool, -1 for none."""
    for k in range(remaining.shape[0]):
        found = False
        for g in range(options.room.shape[0]):
            left[claim, g] = options.pool[g] == k and options.on_option[c, g]
            for r in range(options.room.shape[1]):
                holds = pods.request[c, r] <= 0 or pods.request[c, r] <= options.room[g, r]
                left[claim, g] = left[claim, g] and holds and options.capacity[g, r] <= remaining[k, r]
            found = found or left[claim, g]
        if found:
            for r in range(options.room.shape[1]):
                used[claim, r] = pods.request[c, r]
                largest = 0
                for g in range(options.room.shape[0]):
                    if left[claim, g]:
                        largest = max(largest, options.capacity[g, r])
                remaining[k, r] -= largest
            return k
    return -1


@borrowing_kernel
def _to_claim(c, pods, options, remaining, left, used, count, order, claims, most):
    """The claim that takes the pod, fewest pods first, or a new one; -1 for none, `most` if one more would be needed.

    order : int64[most]  claims by how many pods they have; those of equal numbers as they came to have them
    """
    for place in range(claims):
        claim = order[place]
        if _narrow(c, pods, options, left, used, claim, False):
            _narrow(c, pods, options, left, used, claim, True)
            count[claim] += 1
            while place + 1 < claims and count[order[place + 1]] < count[claim]:
                order[place] = order[place + 1]
                place += 1
            order[place] = claim
            return claim
    # The one after the last is scratch: whether it could be opened is found out by opening it.
    opened = _open(c, pods, options, remaining, left, used, claims)
    if opened < 0:
        return -1
    if claims == most:
        return most
    count[claims] = 1
    # One pod is as few as any has.
    place = claims
    while place > 0 and count[order[place - 1]] > 1:
        order[place] = order[place - 1]
        place -= 1
    order[place] = claims
    return claims


# -- a simulated scheduling --------------------------------------------------------------


@borrowing_kernel
def _run(queue, length, strict, pods, nodes, options, start, remaining, most, target, left, used, count, order):
    """A simulated scheduling of the queue's first `length` pods; see `schedule`. Gives claims, or how it failed."""
    claims = 0
    for i in range(length):
        pod = queue[i]
        c, target[pod] = pods.pod_class[pod], -1
        node = start[c]
        while node < nodes.row.shape[0] and not has_room(c, node, pods, nodes):
            node += 1
        start[c] = node
        if node < nodes.row.shape[0]:
            if strict and pods.duty[pod] == MOVING and node >= nodes.ready:
                return UPCOMING
            target[pod] = node
            charge(c, node, pods, nodes, 1)
            continue
        claim = _to_claim(c, pods, options, remaining, left, used, count, order, claims, most)
        if claim == most:
            return MANY
        if claim >= 0:
            target[pod] = nodes.row.shape[0] + claim
            claims = max(claims, claim + 1)
        elif strict and pods.duty[pod] != PENDING:
            return STUCK
    return claims


@kernel
def schedule(queue, strict, pods, nodes, options, most, target, left, used, count):
    """Each pod to the first node with room, else to the new node with fewest pods that can still be of a type that
    holds them all, else to one more. Gives the number of new nodes, or STUCK, MANY, UPCOMING.

    queue     : int64[n]     pods by their turns
    strict    : a pod without a place, or with one that it mustn't count on, ends it; else it is left out
    most      : so many new nodes at the most
    target    : int64[P]     -1 before; filled: a node, M + new node, or -1
    left      : bool[most + 1, G]  filled: the options of each new node      used : int64[most + 1, R]  its requests
    count     : int64[most + 1]    its pods
    """
    order = np.zeros(most + 1, dtype=np.int64)
    start, remaining = nodes.start.copy(), options.remaining.copy()
    claims = _run(
        queue, queue.shape[0], strict, pods, nodes, options, start, remaining, most, target, left, used, count, order
    )  # fmt: skip
    _put_back(queue, queue.shape[0], pods, nodes, target)
    return claims


# -- taking one node away ------------------------------------------------------------------


@borrowing_kernel
def _in_turn(which, low, high, turn):
    """Sort a few of them."""
    for i in range(low + 1, high):
        pod, at = which[i], i
        while at > low and turn[which[at - 1]] > turn[pod]:
            which[at] = which[at - 1]
            at -= 1
        which[at] = pod


@borrowing_kernel
def _merge(first, second, low, high, turn, out):
    """Both sorted lists as one; second[low:high] alone is taken of the second. Gives its length."""
    i, j, length = 0, low, 0
    while i < first.shape[0] or j < high:
        if j == high or (i < first.shape[0] and turn[first[i]] < turn[second[j]]):
            out[length] = first[i]
            i += 1
        else:
            out[length] = second[j]
            j += 1
        length += 1
    return length


@borrowing_kernel
def _foresee(base, pods, nodes, target, until, taken):
    """What pods that must be placed in any case leave to others, from where `_run` put them; their room is given back.

    until : int64[C]  -1 before; filled: so many of them may be placed, and a node that comes still has room for a class
    taken : bool[M]   filled: nodes where one of them is

    Gives how many were placed before it failed, or all.
    """
    done = base.shape[0]
    while done > 0 and target[base[done - 1]] == NEVER_TRIED:
        done -= 1
    for c in range(until.shape[0]):
        for node in range(nodes.ready, nodes.row.shape[0]):
            if until[c] < 0 and has_room(c, node, pods, nodes):
                until[c] = done
    for i in range(done - 1, -1, -1):
        node = target[base[i]]
        if 0 <= node < nodes.row.shape[0]:
            taken[node] = True
            charge(pods.pod_class[base[i]], node, pods, nodes, -1)
            for c in range(until.shape[0]):
                if node >= nodes.ready and until[c] < 0 and has_room(c, node, pods, nodes):
                    until[c] = i
    return done


@borrowing_kernel
def _at_a_glance(movers, low, high, base, done, failed, pods, nodes, start, until, taken, target):
    """What comes of a closed node, if that can be told without placing `base` again; else UNTRIED.

    Pods that move take room on nodes that are there alone. As long as nobody of `base` is on these, it is placed as it
    is without them, and they find of nodes that come what it leaves.
    """
    answer, placed = failed, low
    for i in range(low, high):
        c = pods.pod_class[movers[i]]
        while start[c] < nodes.ready and not has_room(c, start[c], pods, nodes):
            start[c] += 1
        if start[c] == nodes.ready:
            before = 0
            while before < base.shape[0] and pods.turn[base[before]] < pods.turn[movers[i]]:
                before += 1
            # If it failed, then at the last that was tried.
            if failed == UNTRIED or before < done:
                answer = NOT_YET if before <= until[c] else UNTRIED
            break
        if taken[start[c]]:
            answer = UNTRIED
            break
        target[movers[i]] = start[c]
        charge(c, start[c], pods, nodes, 1)
        placed += 1
    for i in range(low, placed):
        charge(pods.pod_class[movers[i]], target[movers[i]], pods, nodes, -1)
    return answer


@inlined_kernel
def _why(failure):
    return NO_ROOM if failure == STUCK else TOO_MANY if failure == MANY else NOT_YET


@borrowing_kernel
def _find_tight(options, tight):
    """tight : bool[K]  False before; filled: pools whose limits say more of one new node, or two, if an old one goes"""
    for g in range(options.pool.shape[0]):
        for r in range(options.capacity.shape[1]):
            if options.remaining[options.pool[g], r] < 2 * options.capacity[g, r]:
                tight[options.pool[g]] = True


@borrowing_kernel
def _copy_rows(of, to):
    """One by one: for a slice numba also compiles the message that it would not fit, which takes 5 seconds."""
    for i in range(of.shape[0]):
        for k in range(of.shape[1]):
            to[i, k] = of[i, k]


@kernel
def first_move(begin, candidates, price, option, head, movers, base, pods, nodes, options, outcome, target, left):
    """The first node, from candidate `begin` on, that could go: its pods elsewhere, on one new cheaper node if need be.

    Gives its number among the candidates, or their number if none could; see `schedule` for what isn't told here.

    candidates : int64[N]      nodes that are there      price : float64[N]  of each
    option     : int64[N]      what each is: without it its pool's limits leave so much more
    head       : int64[N + 1]  movers[head[n] : head[n + 1]] are candidate n's pods; sorted here
    base       : int64[B]      pods that must be placed in any case, by their turns
    outcome    : int8[N]       filled from `begin` on: DELETE, REPLACE, or why not
    target     : int64[P]      filled for the pods of the one that could go
    left       : bool[2, G]    filled: the options of its new node, dearer ones as well
    """
    queue = np.empty(base.shape[0] + movers.shape[0], dtype=np.int64)
    used = np.zeros((2, options.room.shape[1]), dtype=np.int64)
    count, order = np.zeros(2, dtype=np.int64), np.zeros(2, dtype=np.int64)
    begins, remaining = nodes.start.copy(), options.remaining.copy()
    until, taken = np.full(nodes.start.shape[0], -1), np.zeros(nodes.row.shape[0], dtype=np.bool_)
    tight = np.zeros(remaining.shape[0], dtype=np.bool_)
    _find_tight(options, tight)
    for i in range(base.shape[0]):
        target[base[i]] = NEVER_TRIED
    claims = _run(
        base, base.shape[0], True, pods, nodes, options, begins, remaining, 1, target, left, used, count, order
    )  # fmt: skip
    failed = UNTRIED if claims >= 0 else _why(claims)
    done = _foresee(base, pods, nodes, target, until, taken)
    for c in range(begins.shape[0]):
        begins[c] = nodes.start[c]
    for n in range(begin, candidates.shape[0]):
        node, low, high, pool = candidates[n], head[n], head[n + 1], options.pool[option[n]]
        _in_turn(movers, low, high, pods.turn)
        was_open = nodes.is_open[node]
        nodes.is_open[node] = False
        if not taken[node] and not tight[pool]:
            outcome[n] = _at_a_glance(
                movers, low, high, base, done, failed, pods, nodes, begins, until, taken, target
            )  # fmt: skip
            for i in range(low, high):
                begins[pods.pod_class[movers[i]]] = nodes.start[pods.pod_class[movers[i]]]
            if outcome[n] != UNTRIED:
                nodes.is_open[node] = was_open
                continue
        length = _merge(base, movers, low, high, pods.turn, queue)
        for i in range(length):
            target[queue[i]] = -1
        _copy_rows(options.remaining, remaining)
        for r in range(remaining.shape[1]):
            remaining[pool, r] += options.capacity[option[n], r]
        claims = _run(
            queue, length, True, pods, nodes, options, begins, remaining, 1, target, left, used, count, order
        )  # fmt: skip
        nodes.is_open[node] = was_open
        _put_back(queue, length, pods, nodes, target)
        for i in range(length):
            begins[pods.pod_class[queue[i]]] = nodes.start[pods.pod_class[queue[i]]]
        cheaper = False
        for g in range(options.room.shape[0]):
            cheaper = cheaper or (left[0, g] and options.price[g] < price[n])
        if claims == 0:
            outcome[n] = DELETE
        elif claims == 1:
            outcome[n] = REPLACE if cheaper else TOO_DEAR
        else:
            outcome[n] = _why(claims)
        if outcome[n] == DELETE or outcome[n] == REPLACE:
            return n
    return candidates.shape[0]

"""Sync all HorizontalPodAutoscalers in one compiled pass over arrays.

The results equal those of domain.pod_autoscaling.horizontal. One pass over the pods accumulates sums per metric. Each
autoscaler is then decided from those sums and from its ring buffers of history. See horizontal_columns for the arrays.
"""

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.pod_autoscaling.horizontal_columns import (
    ABLE,
    ACTIVE,
    AMBIGUOUS,
    AMBIGUOUS_SELECTOR,
    ASSUMED_MISSING,
    AVERAGE,
    BOUND,
    COUNTED,
    DISABLED,
    DISABLED_POLICY,
    DOWN,
    DOWN_LIMIT,
    DOWN_STABILIZED,
    GOT_SCALE,
    LIMIT_REASON,
    LIMITED,
    MAX,
    MAX_INT32,
    MAX_INT64,
    MISSING,
    NO_CONDITION,
    NO_METRICS,
    READY,
    REQUESTED,
    REQUESTED_MISSING,
    REQUESTED_UNREADY,
    RESCALED,
    SCALED_BY_METRICS,
    SCALING_DISABLED,
    SHARED_VALUE,
    TOO_FEW,
    TOO_MANY,
    UNKNOWN_REASON,
    UNREADY,
    UP,
    UP_LIMIT,
    UP_STABILIZED,
    USED,
    UTILIZATION,
    VALID,
    WITHIN,
    HpaCounts,
    HpaHistory,
    HpaMetrics,
    HpaPods,
    HpaRules,
    HpaVerdict,
    UsageSources,
)
from k8slab.kernels.pod_autoscaling.pod_usage import pod_usage, sample_times, share_loads


@no_refcount_kernel
def sync(now_ns, rules, metrics, pods, counts, memory, verdict):
    """Run `count_pods` and `decide_all` in one call. With few autoscalers, passing arguments is half of the cost."""
    counts.cached[:] = False  # An earlier `sync_sampled` may have set it.
    count_pods(now_ns, pods.row.shape[0], rules, metrics, pods, counts)
    decide_all(now_ns, rules, metrics, counts, memory, verdict)


@no_refcount_kernel
def sync_sampled(now_ns, rows, owners, rules, metrics, pods, sources, counts, memory, verdict):
    """Like `sync`, but also compute usage, and read only the pods of targets without cached counts.

    rows, owners : int64[n], int32[n]  the pods of all workloads
    pods         : row, owner, used and taken_ns are output buffers with capacity n

    The NamedTuples are passed as plain tuples, whose type Numba resolves five times faster.
    """
    rules, metrics, pods, sources = HpaRules(*rules), HpaMetrics(*metrics), HpaPods(*pods), UsageSources(*sources)
    counts, memory, verdict = HpaCounts(*counts), HpaHistory(*memory), HpaVerdict(*verdict)
    at_ns = now_ns - now_ns % sources.interval_ns
    share_loads(
        sources.curve,
        sources.spans,
        sources.samples,
        sources.load_of,
        rows,
        owners,
        pods.ready_ns,
        sources.terminating_ns,
        at_ns,
        sources.pod_load,
    )
    reuse_counts(now_ns, metrics, sources, counts)
    count = 0
    for i in range(rows.shape[0]):
        h = pods.target[owners[i]]
        if h >= 0 and not counts.cached[h]:
            pods.row[count], pods.owner[count] = rows[i], owners[i]
            count += 1
    uncached = pods.row[:count]
    for c in range(sources.resource.shape[0]):
        r = sources.resource[c]
        pod_load = sources.pod_load if c == sources.cpu else sources.pod_load[:0]
        pod_usage(
            uncached,
            r,
            pods.request,
            sources.declared,
            sources.share,
            pods.owner[:count],
            pod_load,
            sources.runs_ns,
            pods.ready_ns,
            sources.terminating_ns,
            at_ns,
            pods.used[c],
        )
    sample_times(uncached, sources.node, sources.runs_ns, sources.down, at_ns, sources.interval_ns, pods.taken_ns)
    count_pods(now_ns, count, rules, metrics, pods, counts)
    decide_all(now_ns, rules, metrics, counts, memory, verdict)


@no_refcount_kernel
def reuse_counts(now_ns, metrics, sources, counts):
    """Set `counts.cached` for targets whose previous counts are still valid, and update their usage sums."""
    for h in range(counts.cached.shape[0]):
        owner = sources.owner[h]
        pod_load = sources.pod_load[owner] if owner < sources.pod_load.shape[0] else -1
        cached = counts.settled_ns[h] <= now_ns and pod_load >= 0
        for m in range(metrics.first[h], metrics.first[h + 1]):
            cached = cached and metrics.column[m] == sources.cpu and counts.sums[m, COUNTED] >= 0
        counts.cached[h] = cached
        if cached:
            for m in range(metrics.first[h], metrics.first[h + 1]):
                counts.sums[m, USED] = counts.sums[m, COUNTED] * pod_load * metrics.factor[m]


@inlined_kernel
def decide_all(now_ns, rules, metrics, counts, memory, verdict):
    """Decide every autoscaler as `reconcile.decide` does. Fills `verdict` and updates `memory`.

    The arguments are NamedTuples from horizontal_columns. `counts` is the output of `count_pods`.
    """
    for h in range(rules.min_replicas.shape[0]):
        spec = rules.spec[h]
        verdict.failing[h] = -1
        verdict.proposed[h] = verdict.stabilized[h] = verdict.desired[h] = spec
        verdict.limit[h] = WITHIN
        verdict.steady[h] = True
        for m in range(metrics.first[h], metrics.first[h + 1]):
            verdict.proposal[m], verdict.usage[m], verdict.utilization[m] = -1, 0, -1
        if not memory.seen[h]:
            memory.seen[h] = True
            _record_recommendation(h, spec, now_ns, memory)
        if spec == 0 and not _leaves_zero(h, rules):
            verdict.outcome[h] = DISABLED
        elif 0 < spec < rules.min_replicas[h] or spec > rules.max_replicas[h]:
            verdict.outcome[h] = BOUND
            verdict.desired[h] = min(max(spec, rules.min_replicas[h]), rules.max_replicas[h])
            verdict.steady[h] = False
        elif rules.ambiguous[h]:
            verdict.outcome[h] = AMBIGUOUS
        else:
            _decide_from_metrics(h, now_ns, rules, metrics, counts, memory, verdict)
        _set_reasons(h, rules, metrics, verdict)


@inlined_kernel
def _leaves_zero(h, rules):
    """Return whether an autoscaler acts on a target without replicas."""
    if h < rules.scaled_to_zero.shape[0] and rules.scaled_to_zero[h] != NO_CONDITION:
        return rules.scaled_to_zero[h] == 1
    return rules.min_replicas[h] == 0


@inlined_kernel
def _set_reasons(h, rules, metrics, verdict):
    """Set the reasons of the status conditions, assuming that the scale write succeeds."""
    outcome, proposed, stabilized = verdict.outcome[h], verdict.proposed[h], verdict.stabilized[h]
    able, active, limited = GOT_SCALE, UNKNOWN_REASON, UNKNOWN_REASON
    if outcome == DISABLED:
        active = SCALING_DISABLED
    elif outcome == AMBIGUOUS:
        active = AMBIGUOUS_SELECTOR
    elif outcome == NO_METRICS:
        active = metrics.failure[verdict.failing[h]] if verdict.failing[h] >= 0 else UNKNOWN_REASON
    elif outcome == SCALED_BY_METRICS:
        active, limited = VALID, LIMIT_REASON + verdict.limit[h]
        able = READY
        if stabilized != proposed:
            able = UP_STABILIZED if rules.has_behavior[h] and proposed >= rules.spec[h] else DOWN_STABILIZED
    if verdict.desired[h] != rules.spec[h]:
        able = RESCALED
    verdict.reasons[ABLE, h], verdict.reasons[ACTIVE, h], verdict.reasons[LIMITED, h] = able, active, limited


@inlined_kernel
def _decide_from_metrics(h, now_ns, rules, metrics, counts, memory, verdict):
    """Use the largest proposal, but do not scale down while any metric is unavailable."""
    proposed = -1
    for m in range(metrics.first[h], metrics.first[h + 1]):
        if not metrics.failed[m]:
            if metrics.kind[m] <= AVERAGE:
                _propose_from_pods(h, m, rules, metrics, counts, verdict)
            else:
                _propose_from_value(h, m, rules, metrics, counts, verdict)
        if verdict.proposal[m] < 0 and verdict.failing[h] < 0:
            verdict.failing[h] = m
        proposed = max(proposed, verdict.proposal[m])
    if proposed < 0 or (verdict.failing[h] >= 0 and proposed < rules.spec[h]):
        verdict.outcome[h] = NO_METRICS
        return
    verdict.outcome[h] = SCALED_BY_METRICS
    verdict.proposed[h] = proposed
    _stabilize(h, now_ns, rules, memory, verdict)
    _limit(h, now_ns, rules, memory, verdict)


# -- pods -----------------------------------------------------------------------------


@inlined_kernel
def count_pods(now_ns, count, rules, metrics, pods, counts):
    """Classify the first `count` pods as pod_groups does, and sum usage and requests into `counts`."""
    counts.time_dependent[0] = False
    for h in range(counts.cached.shape[0]):
        if not counts.cached[h]:
            counts.sums[metrics.first[h] : metrics.first[h + 1]] = 0
            counts.status[h] = counts.serving[h] = counts.ready[h] = counts.matched[h] = 0
            counts.settled_ns[h] = now_ns
    for i in range(count):
        h = pods.target[pods.owner[i]]
        if h < 0:
            continue
        p = pods.row[i]
        phase, ready_ns, start_ns = pods.phase[p], pods.ready_ns[p], pods.started_ns[p]
        if phase == pods.running and now_ns < pods.runs_ns[p] < MAX_INT64 and pods.restarts[p] == 0:
            phase = pods.pending  # The pod is in its start delay.
        ignored = not pods.alive[p] or pods.terminating[p] != 0 or phase == pods.failed
        ready = ready_ns <= now_ns
        counts.matched[h] += 1
        counts.serving[h] += pods.alive[p] and phase == pods.running and ready
        if h < rules.stateful.shape[0] and rules.stateful[h]:
            counts.status[h] += pods.alive[p]  # Upstream's computeReplicaStatus counts every pod that exists.
        elif not ignored:
            counts.status[h] += phase == pods.pending or phase == pods.running
        if not ignored:
            counts.ready[h] += ready
        if (now_ns < ready_ns < MAX_INT64) or now_ns - start_ns < rules.periods_ns[0]:
            counts.time_dependent[0] = True
        initializing = now_ns - start_ns < rules.periods_ns[0]
        sampled = pods.taken_ns.shape[0] > 0 and ready_ns <= pods.taken_ns[i] < MAX_INT64
        if ignored or initializing or not sampled or phase != pods.running:
            counts.settled_ns[h] = MAX_INT64
        changed_ns = ready_ns if ready else pods.unready_ns[p]
        for m in range(metrics.first[h], metrics.first[h + 1]):
            if metrics.kind[m] <= AVERAGE and not metrics.failed[m]:
                _count_pod(
                    i,
                    p,
                    m,
                    ignored,
                    phase == pods.pending,
                    ready,
                    changed_ns,
                    start_ns,
                    now_ns,
                    rules,
                    metrics,
                    pods,
                    counts,
                )


@inlined_kernel
def _count_pod(i, p, m, ignored, pending, ready, changed_ns, start_ns, now_ns, rules, metrics, pods, counts):
    """Add one pod to the sums of one metric."""
    sums, column, resource, factor = counts.sums[m], metrics.column[m], metrics.resource[m], metrics.factor[m]
    if column >= 0:
        request, taken_ns = pods.request[p, resource] * factor, pods.taken_ns[i]
    else:
        request, taken_ns = pods.custom_request[resource, i], pods.custom_taken_ns[resource, i]
    relative = metrics.kind[m] == UTILIZATION
    if relative and request == 0:
        sums[COUNTED] = -1
    if ignored or sums[COUNTED] < 0:
        return
    if pending:
        initializing = True
    elif taken_ns == MAX_INT64:
        sums[MISSING] += 1
        sums[REQUESTED_MISSING] += request
        target = metrics.target[m]
        sums[ASSUMED_MISSING] += request * max(100, target) // 100 if relative else target
        return
    else:
        initializing = metrics.is_cpu[m] and _is_initializing(
            taken_ns, ready, changed_ns, start_ns, now_ns, rules.periods_ns
        )
    if initializing:
        sums[UNREADY] += 1
        sums[REQUESTED_UNREADY] += request
    else:
        sums[COUNTED] += 1
        sums[USED] += pods.used[column, i] * factor if column >= 0 else pods.custom[resource, i]
        sums[REQUESTED] += request


@inlined_kernel
def _is_initializing(taken_ns, ready, changed_ns, start_ns, now_ns, periods_ns):
    """Return whether a CPU sample may include the pod's startup, as pod_groups._is_initializing does."""
    if start_ns == MAX_INT64 or changed_ns == MAX_INT64:
        return True
    if start_ns + periods_ns[0] > now_ns:
        return not ready or taken_ns < changed_ns + periods_ns[2]
    return not ready and start_ns + periods_ns[1] > changed_ns


# -- one metric ---------------------------------------------------------------------


@inlined_kernel
def _propose_from_pods(h, m, rules, metrics, counts, verdict):
    """Compute the proposal for a per-pod metric, as `utilization_proposal` and `average_proposal` do."""
    sums, target, relative = counts.sums[m], metrics.target[m], metrics.kind[m] == UTILIZATION
    counted, used, requested = sums[COUNTED], sums[USED], sums[REQUESTED]
    unready, missing = sums[UNREADY], sums[MISSING]
    if counted <= 0:
        return
    verdict.usage[m] = used // counted
    if relative:
        verdict.utilization[m] = used * 100 // requested
    first = _ratio(used, requested, counted, target, relative)
    spec = rules.spec[h]
    rebalance = unready > 0 and first > 1.0
    if not rebalance and missing == 0:
        verdict.proposal[m] = spec if _within_tolerance(first, h, rules.tolerance) else _replicas(first * counted)
        return
    if first < 1.0:
        used, requested, counted = used + sums[ASSUMED_MISSING], requested + sums[REQUESTED_MISSING], counted + missing
    elif first > 1.0:
        requested, counted = requested + sums[REQUESTED_MISSING], counted + missing
    if rebalance:
        requested, counted = requested + sums[REQUESTED_UNREADY], counted + unready
    second = _ratio(used, requested, counted, target, relative)
    replicas = _replicas(second * counted)
    flipped = (first < 1.0 and second > 1.0) or (second < 1.0 and first > 1.0)
    wrong_direction = (second < 1.0 and replicas > spec) or (second > 1.0 and replicas < spec)
    verdict.proposal[m] = (
        spec if flipped or wrong_direction or _within_tolerance(second, h, rules.tolerance) else replicas
    )


@no_refcount_kernel
def _propose_from_value(h, m, rules, metrics, counts, verdict):
    """Compute the proposal for an Object or External metric, as `value_proposal` and `per_pod_proposal` do."""
    usage, target, spec, status = metrics.value[m], metrics.target[m], rules.spec[h], counts.status[h]
    ratio = usage / target
    # Without matching pods the metric fails, unless the ratio is within tolerance.
    podless = metrics.kind[m] != SHARED_VALUE and spec > 0 and counts.matched[h] == 0
    if podless and not _within_tolerance(ratio, h, rules.tolerance):
        return
    verdict.usage[m] = usage
    if metrics.kind[m] == SHARED_VALUE:
        if status > 0:
            # A saturated sum has no meaningful per-pod average.
            saturated = float(usage) >= float(MAX_INT64)
            verdict.usage[m] = MAX_INT64 if saturated else np.int64(np.ceil(usage / status))
            ratio = usage / (float(target) * status)
        tolerated = status > 0 and _within_tolerance(ratio, h, rules.tolerance)
        verdict.proposal[m] = status if tolerated else _replicas(usage / target)
    elif spec == 0:
        verdict.proposal[m] = _replicas(ratio)
    else:
        tolerated = _within_tolerance(ratio, h, rules.tolerance)
        verdict.proposal[m] = spec if tolerated else _replicas(ratio * counts.serving[h])


@inlined_kernel
def _ratio(used, requested, counted, target, relative):
    return (used * 100 // requested) / target if relative else (used // counted) / target


@inlined_kernel
def _within_tolerance(ratio, h, tolerance):
    return 1.0 - tolerance[DOWN, h] <= ratio <= 1.0 + tolerance[UP, h]


@inlined_kernel
def _replicas(replicas):
    return np.int64(max(0.0, min(np.ceil(replicas), float(MAX_INT32))))


# -- windows and limits ---------------------------------------------------------------


@inlined_kernel
def _stabilize(h, now_ns, rules, memory, verdict):
    """Apply the stabilization windows, as `stabilize` and `stabilize_with_behavior` do."""
    proposed, spec = verdict.proposed[h], rules.spec[h]
    up, down = rules.window_ns[UP, h], rules.window_ns[DOWN, h]
    # Without spec.behavior, the window includes its boundary.
    edge = 0 if rules.has_behavior[h] else 1
    lowest = highest = proposed
    k = memory.at[h]
    for _ in range(memory.proposed.shape[1]):
        past, age = memory.proposed[h, k], now_ns - memory.proposed_ns[h, k]
        # Scan from newest to oldest. Equal recommendations are merged, so the windows typically hold two or three.
        if age > max(up, down):
            break
        k = k - 1 if k > 0 else memory.proposed.shape[1] - 1
        if age < up:
            lowest = min(lowest, past)
        if age < down + edge:
            highest = max(highest, past)
        # A different recommendation can change a later decision when it leaves a window.
        if past != proposed:
            verdict.steady[h] = False
    if rules.has_behavior[h]:
        verdict.stabilized[h] = min(max(spec, lowest), highest)
    else:
        verdict.stabilized[h] = highest
    _record_recommendation(h, proposed, now_ns, memory)


@inlined_kernel
def _record_recommendation(h, proposed, now_ns, memory):
    """Record a recommendation. Consecutive equal values share a slot, because only the latest time matters."""
    k = memory.at[h]
    if memory.proposed[h, k] != proposed or memory.proposed_ns[h, k] < 0:
        k = (k + 1) % memory.proposed.shape[1]
    memory.proposed[h, k], memory.proposed_ns[h, k], memory.at[h] = proposed, now_ns, k


@inlined_kernel
def _limit(h, now_ns, rules, memory, verdict):
    """Apply bounds and rate limits, as `clamp` and `limit_rate` do. Clear `steady` if scaling is due."""
    replicas, spec = verdict.stabilized[h], rules.spec[h]
    min_replicas, max_replicas = rules.min_replicas[h], rules.max_replicas[h]
    if not rules.has_behavior[h]:
        step_limit = np.int64(max(rules.factor * spec, rules.minimum))
        ceiling, reason = (step_limit, UP_LIMIT) if max_replicas > step_limit else (max_replicas, TOO_MANY)
        if replicas < min_replicas:
            replicas, verdict.limit[h] = min_replicas, TOO_FEW
        elif replicas > ceiling:
            replicas, verdict.limit[h] = ceiling, reason
    elif replicas > spec:
        allowed = max(spec, _policy_limit(UP, h, spec, now_ns, rules, memory))
        ceiling, reason = (allowed, UP_LIMIT) if max_replicas > allowed else (max_replicas, TOO_MANY)
        if replicas > ceiling:
            replicas, verdict.limit[h] = ceiling, reason
    elif replicas < spec:
        allowed = min(spec, _policy_limit(DOWN, h, spec, now_ns, rules, memory))
        floor, reason = (allowed, DOWN_LIMIT) if min_replicas < allowed else (min_replicas, TOO_FEW)
        if replicas < floor:
            replicas, verdict.limit[h] = floor, reason
    if spec == 0:  # The minimum may have been raised since the autoscaler scaled to zero.
        replicas = max(replicas, min_replicas)
    verdict.desired[h] = replicas
    if replicas != spec or verdict.limit[h] == UP_LIMIT or verdict.limit[h] == DOWN_LIMIT:
        verdict.steady[h] = False


@no_refcount_kernel
def _policy_limit(direction, h, spec, now_ns, rules, memory):
    """Return the policy limit in one direction, as `scale_up_limit` and `scale_down_limit` do."""
    begin, end = rules.first[direction, h], rules.first[direction, h + 1]
    if rules.select[direction, h] == DISABLED_POLICY or begin == end:
        return spec
    smallest, largest = np.int64(2**62), np.int64(-(2**62))
    for i in range(begin, end):
        percent, value, period_ns = rules.policies[i]
        start = spec - _change_within(UP, h, period_ns, now_ns, memory)
        start += _change_within(DOWN, h, period_ns, now_ns, memory)
        if direction == UP:
            limit = np.int64(np.ceil(start * (1 + value / 100))) if percent else start + value
        else:
            limit = np.int64(start * (1 - value / 100)) if percent else start - value
        smallest, largest = min(smallest, limit), max(largest, limit)
    # The largest change is the highest count on scale-up and the lowest count on scale-down.
    return largest if (rules.select[direction, h] == MAX) == (direction == UP) else smallest


@no_refcount_kernel
def _change_within(direction, h, period_ns, now_ns, memory):
    change = np.int64(0)
    for e in range(memory.steps.shape[2]):
        if now_ns - memory.steps_ns[direction, h, e] < period_ns:
            change += memory.steps[direction, h, e]
    return change

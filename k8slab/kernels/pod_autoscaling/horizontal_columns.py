"""Array inputs and outputs of one sync of all HorizontalPodAutoscalers. Importing this compiles nothing.

Shapes: H autoscalers, M metrics, P pod rows in the state, R resources, C resources that metrics read.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Floats, Ints, Mask

Bytes = npt.NDArray[np.int8]

# Values of HpaMetrics.kind.
UTILIZATION, AVERAGE, VALUE, SHARED_VALUE = 0, 1, 2, 3
# Values of HpaVerdict.outcome.
SCALED_BY_METRICS, BOUND, DISABLED, AMBIGUOUS, NO_METRICS = 0, 1, 2, 3, 4
# Values of HpaVerdict.limit.
WITHIN, TOO_FEW, TOO_MANY, UP_LIMIT, DOWN_LIMIT = 0, 1, 2, 3, 4
# Values of HpaRules.select.
MAX, MIN, DISABLED_POLICY = 0, 1, 2
# Rows of HpaVerdict.reasons (AbleToScale, ScalingActive, ScalingLimited), then the reason codes of each row.
ABLE, ACTIVE, LIMITED = 0, 1, 2
GOT_SCALE, READY, DOWN_STABILIZED, UP_STABILIZED, RESCALED, WRITE_FAILED = 0, 1, 2, 3, 4, 5
UNKNOWN_REASON, VALID, SCALING_DISABLED, AMBIGUOUS_SELECTOR, FIRST_FAILURE = 0, 1, 2, 3, 4
LIMIT_REASON = 1
UP, DOWN = 0, 1
# In HpaRules.scaled_to_zero: the controller does not keep this condition.
NO_CONDITION = -1
# Columns of HpaCounts.sums.
COUNTED, UNREADY, MISSING, USED, REQUESTED, REQUESTED_UNREADY, REQUESTED_MISSING, ASSUMED_MISSING = range(8)
MAX_INT32 = 2**31 - 1
MAX_INT64 = 2**63 - 1


class HpaPods(NamedTuple):
    """The n pods that belong to workloads. Only the pods of scale targets are evaluated.

    row, owner : int64[n], int32[n]  state row and workload, in any order
    target     : int64[owners]  autoscaler of each workload, -1 for none
    pending, running, failed : codes used in `phase`
    phase, terminating : int8[P]  phase, and nonzero if the pod is terminating
    alive      : bool[P]
    ready_ns, unready_ns, started_ns, runs_ns : int64[P]  as in k8slab.state
    restarts   : int32[P]
    request    : int64[P, R]  in each resource's unit; 0 means no request
    used       : int64[C, n]  usage, in each resource's unit
    taken_ns   : int64[n]     sample time, NEVER if there is no sample
    custom, custom_request, custom_taken_ns : int64[Q, n]  the same for container and Pods metrics, in milli-units
    """

    row: Ints
    owner: npt.NDArray[np.int32]
    target: Ints
    pending: int
    running: int
    failed: int
    phase: Bytes
    terminating: Bytes
    alive: Mask
    ready_ns: Ints
    unready_ns: Ints
    started_ns: Ints
    runs_ns: Ints
    restarts: npt.NDArray[np.int32]
    request: Ints
    used: Ints
    taken_ns: Ints
    custom: Ints
    custom_request: Ints
    custom_taken_ns: Ints


class HpaCounts(NamedTuple):
    """Pod counts and sums per metric and per scale target.

    sums       : int64[M, 8]  numbers of COUNTED, UNREADY and MISSING pods; usage and requests of the counted pods;
                 requests of the unready pods and of the missing pods; assumed usage of the missing pods on
                 scale-down. COUNTED is -1 if a pod has no request
    status     : int64[H]  status.replicas of the target
    serving    : int64[H]  pods that are running and ready, including terminating pods
    ready      : int64[H]  pods that are ready
    matched    : int64[H]  pods that the selector matches, including terminating and failed pods
    time_dependent : bool[1]  whether the passage of time alone will reclassify a pod
    settled_ns : int64[H]  time from which all pods count equally until one changes: they are ready, sampled since
                 then and past CPU initialization. MAX_INT64 if that does not hold
    cached     : bool[H]   the previous counts are still valid except for usage, so the pods are not read
    """

    sums: Ints
    status: Ints
    serving: Ints
    ready: Ints
    matched: Ints
    time_dependent: Mask
    settled_ns: Ints
    cached: Mask


class UsageSources(NamedTuple):
    """Inputs from which pod usage is computed. See kernels.pod_autoscaling.pod_usage.

    owner     : int64[H]  workload of each autoscaler
    resource  : int64[C]  resources to read, as columns of Pods.request
    cpu       : int       index of CPU in `resource`, -1 if absent
    curve, spans, samples, load_of : see `share_loads`
    pod_load  : int64[owners]     output: load per ready pod of each workload
    declared  : int64[owners, R]  requests in each workload's pod template
    share     : int64[S, R]       usage in millionths of the declared request, or of the pod's own request
    node      : int32[P]
    runs_ns   : int64[P]
    down      : bool[d]  unreachable nodes
    interval_ns : int    scrape interval
    terminating_ns : see `pod_usage`
    """

    owner: Ints
    resource: Ints
    cpu: int
    curve: Floats
    spans: Ints
    samples: Ints
    load_of: Ints
    pod_load: Ints
    declared: Ints
    share: Ints
    node: npt.NDArray[np.int32]
    runs_ns: Ints
    down: Mask
    interval_ns: int
    terminating_ns: Ints


class HpaMetrics(NamedTuple):
    """The M metrics of all autoscalers, grouped by autoscaler.

    first    : int64[H + 1]  offset of each autoscaler's metrics
    kind     : int8[M]   UTILIZATION, AVERAGE, VALUE or SHARED_VALUE
    target   : int64[M]  percent or milli-units
    column   : int64[M]  row of Pods.used, or -1 if the metric is in Pods.custom
    resource : int64[M]  column of Pods.request, or row of Pods.custom
    factor   : int64[M]  converts the resource's unit to milli-units
    is_cpu   : bool[M]   whether samples from pod startup are discarded
    value    : int64[M]  reading of a VALUE or SHARED_VALUE metric, in milli-units
    failed   : bool[M]   the metric could not be read
    failure  : int8[M]   ScalingActive reason code if the metric cannot be evaluated
    """

    first: Ints
    kind: Bytes
    target: Ints
    column: Ints
    resource: Ints
    factor: Ints
    is_cpu: Mask
    value: Ints
    failed: Mask
    failure: Bytes


class HpaRules(NamedTuple):
    """The configuration of the H autoscalers. An axis of length 2 is indexed by UP and DOWN.

    min_replicas, max_replicas : int64[H]
    spec       : int64[H]  spec.replicas of the target
    ambiguous  : bool[H]   another autoscaler has the same target
    has_behavior : bool[H]  spec.behavior is set
    tolerance  : float64[2, H]
    window_ns  : int64[2, H]      stabilization windows; without spec.behavior, DOWN comes from the controller flag
    select     : int8[2, H]       selectPolicy
    first      : int64[2, H + 1]  the policies of direction d are rows first[d, h] : first[d, h + 1]
    policies   : int64[., 3]      type (1 for Percent, 0 for Pods), value, period in ns
    factor, minimum : without spec.behavior, one step scales up to at most max(factor * spec, minimum)
    periods_ns : int64[3]  CPU initialization period, initial readiness delay, sample window
    stateful   : bool[H]   the target is a StatefulSet, whose status.replicas includes terminating pods. Empty in older
                 pickles
    scaled_to_zero : int8[H]  the condition ScaledToZero: 1 if true, 0 if not, or NO_CONDITION. Empty in older pickles
    """

    min_replicas: Ints
    max_replicas: Ints
    spec: Ints
    ambiguous: Mask
    has_behavior: Mask
    tolerance: Floats
    window_ns: Ints
    select: Bytes
    first: Ints
    policies: Ints
    factor: float
    minimum: float
    periods_ns: Ints
    stateful: Mask = np.zeros(0, dtype=np.bool_)
    scaled_to_zero: Bytes = np.zeros(0, dtype=np.int8)


class HpaHistory(NamedTuple):
    """Recommendation and scale event history. Consecutive equal recommendations share one slot.

    seen        : bool[H]      whether the autoscaler has been synced
    proposed    : int64[H, K]  ring buffer; K exceeds the number of syncs in the longest window
    proposed_ns : int64[H, K]  last time of each recommendation; far in the past for a free slot
    at          : int64[H]     slot written last
    steps       : int64[2, H, E]  ring buffers of replica changes, always positive, for UP and DOWN
    steps_ns    : int64[2, H, E]  time of each change
    steps_at    : int64[2, H]     slot written last
    """

    seen: Mask
    proposed: Ints
    proposed_ns: Ints
    at: Ints
    steps: Ints
    steps_ns: Ints
    steps_at: Ints


class SyncLog(NamedTuple):
    """A row for each of several consecutive syncs.

    seen, proposed, proposed_ns, at : the columns of `HpaHistory` before the sync
    ready                           : int64[n, H]  the ready replicas
    proposal, usage, utilization    : int64[n, M]  the columns of the sync's `HpaVerdict`
    """

    seen: Mask
    proposed: Ints
    proposed_ns: Ints
    at: Ints
    ready: Ints
    proposal: Ints
    usage: Ints
    utilization: Ints

    def history_before(self, sync: int) -> tuple[Mask, Ints, Ints, Ints]:
        """Return the checkpoint that undoes a sync and all later ones."""
        return self.seen[sync], self.proposed[sync], self.proposed_ns[sync], self.at[sync]


class HpaVerdict(NamedTuple):
    """The result of one sync.

    proposal    : int64[M]  replicas proposed for each metric, -1 if it could not be evaluated
    usage       : int64[M]  observed value in milli-units, 0 if the metric could not be evaluated
    utilization : int64[M]  percent, -1 if unavailable or not relative to requests
    proposed, stabilized, desired : int64[H]  largest proposal, then after stabilization, then after limiting
    outcome     : int8[H]
    limit       : int8[H]
    failing     : int64[H]    first metric that could not be evaluated, -1 for none
    reasons     : int8[3, H]  reason codes for ABLE, ACTIVE and LIMITED; LIMITED is LIMIT_REASON + limit, or 0 if unset
    steady      : bool[H]     later syncs give the same result if pods and samples do not change
    """

    proposal: Ints
    usage: Ints
    utilization: Ints
    proposed: Ints
    stabilized: Ints
    desired: Ints
    outcome: Bytes
    limit: Bytes
    failing: Ints
    reasons: Bytes
    steady: Mask

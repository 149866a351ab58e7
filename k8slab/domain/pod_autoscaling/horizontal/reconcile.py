"""One reconciliation of a HorizontalPodAutoscaler: its decision and status conditions. Pure functions.

Follows upstream's reconcileAutoscaler, in two phases. `decide` computes the desired scale, the caller writes it, and
`record_write` updates the decision with the result of the write.

Simulations run the compiled version, `kernels/pod_autoscaling/horizontal.py`, so change both. They are compared by
`test_compiled_sync_matches_scalar_rule`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.pod_autoscaling.horizontal.proposals import (
    Proposal,
    average_proposal,
    per_pod_proposal,
    utilization_proposal,
    value_proposal,
)
from k8slab.domain.pod_autoscaling.horizontal.rates import Limited, ScaleEvents, clamp, limit_rate, store_event
from k8slab.domain.pod_autoscaling.horizontal.recommendations import (
    Recommendation,
    RecommendationLog,
    Stabilized,
    stabilize,
    stabilize_with_behavior,
)
from k8slab.domain.pod_autoscaling.horizontal.values import (
    HorizontalPodAutoscaler,
    HpaConfig,
    MetricSpec,
    MetricUnavailable,
    Samples,
    ScaledPod,
    Tolerance,
)

# The result of reading a metric: samples by pod, the values of its series, or an error.
Reading = Samples | tuple[int, ...] | MetricUnavailable

# For each known type of metric, the reason in the condition ScalingActive if such a metric cannot be read.
_FAILURE_REASON_BY_TYPE = {
    "Resource": "FailedGetResourceMetric",
    "ContainerResource": "FailedGetContainerResourceMetric",
    "Pods": "FailedGetPodsMetric",
    "Object": "FailedGetObjectMetric",
    "External": "FailedGetExternalMetric",
}


@dataclass(frozen=True)
class Condition:
    """The status ("True" or "False") and reason of a status condition."""

    status: str
    reason: str


@dataclass(frozen=True)
class HpaMemory:
    """The controller's history for one autoscaler. `recommendations` is None before the first sync."""

    recommendations: RecommendationLog | None = None
    up_events: ScaleEvents = ()
    down_events: ScaleEvents = ()


@dataclass(frozen=True)
class ScaleTarget:
    """The scale subresource and the pods that its selector matches.

    `selector_fault` is InvalidSelector or AmbiguousSelector if the selector prevents reading metrics, and otherwise
    empty. `scaled_to_zero` is the autoscaler's condition ScaledToZero, or None before Kubernetes 1.36, which lacks it.
    """

    spec_replicas: int
    status_replicas: int
    pods: Sequence[ScaledPod] = ()
    selector_fault: str = ""
    scaled_to_zero: bool | None = None


@dataclass(frozen=True)
class HpaDecision:
    """The result of one reconciliation.

    desired_replicas : the new spec.replicas of the target, or the current value if no write is needed
    proposals        : one per metric, None if the metric could not be evaluated
    """

    desired_replicas: int
    rescale: bool
    conditions: Mapping[str, Condition]
    memory: HpaMemory
    proposals: Sequence[Proposal | None] = field(default=())


def decide(
    hpa: HorizontalPodAutoscaler,
    target: ScaleTarget | None,
    readings: Sequence[Reading],
    memory: HpaMemory,
    config: HpaConfig,
    now_ns: int,
) -> HpaDecision:
    """Reconcile one autoscaler.

    target   : None if the scale subresource could not be read
    readings : one per metric; ignored if spec.replicas is outside the replica bounds
    """
    if target is None:
        conditions = {"AbleToScale": Condition("False", "FailedGetScale")}
        return HpaDecision(desired_replicas=0, rescale=False, conditions=conditions, memory=memory)
    current_replicas = target.spec_replicas
    if memory.recommendations is None:
        # This initial recommendation prevents a restarted controller from scaling down immediately.
        memory = replace(memory, recommendations=(Recommendation(current_replicas, now_ns),))
    conditions = {"AbleToScale": Condition("True", "SucceededGetScale")}
    decision = HpaDecision(desired_replicas=current_replicas, rescale=False, conditions=conditions, memory=memory)
    # Scaling a target to zero by hand turns its autoscaler off. It stays on if the autoscaler itself scaled to zero.
    may_scale_from_zero = hpa.min_replicas == 0 if target.scaled_to_zero is None else target.scaled_to_zero
    if current_replicas == 0 and not may_scale_from_zero:
        return _inactive(decision, "ScalingDisabled")
    if current_replicas != 0 and not hpa.min_replicas <= current_replicas <= hpa.max_replicas:
        bound = min(max(current_replicas, hpa.min_replicas), hpa.max_replicas)
        return replace(decision, desired_replicas=bound, rescale=True)
    if target.selector_fault:
        return _inactive(decision, target.selector_fault)
    return _decide_from_metrics(hpa, target, readings, decision, config, now_ns)


def record_write(
    hpa: HorizontalPodAutoscaler, decision: HpaDecision, spec_replicas: int, now_ns: int, *, written: bool
) -> HpaDecision:
    """Update a decision after the scale write succeeded or failed. Return it unchanged if it needs no write.

    `spec_replicas` is the target's spec.replicas before the write.
    """
    if not decision.rescale:
        return decision
    able = Condition("True", "SucceededRescale") if written else Condition("False", "FailedUpdateScale")
    conditions = {**decision.conditions, "AbleToScale": able}
    if not written:
        return replace(decision, desired_replicas=spec_replicas, rescale=False, conditions=conditions)
    change = decision.desired_replicas - spec_replicas
    memory, behavior = decision.memory, hpa.behavior
    if change > 0:
        rules = behavior.scale_up if behavior is not None else None
        memory = replace(memory, up_events=store_event(memory.up_events, change, rules, now_ns))
    else:
        rules = behavior.scale_down if behavior is not None else None
        memory = replace(memory, down_events=store_event(memory.down_events, -change, rules, now_ns))
    return replace(decision, conditions=conditions, memory=memory)


def tolerance_of(hpa: HorizontalPodAutoscaler, config: HpaConfig) -> Tolerance:
    """Return the cluster-wide tolerance, overridden per direction by spec.behavior."""
    if hpa.behavior is None:
        return config.tolerance
    down, up = hpa.behavior.scale_down.tolerance, hpa.behavior.scale_up.tolerance
    return Tolerance(
        config.tolerance.down if down is None else down,
        config.tolerance.up if up is None else up,
    )


def _decide_from_metrics(
    hpa: HorizontalPodAutoscaler,
    target: ScaleTarget,
    readings: Sequence[Reading],
    decision: HpaDecision,
    config: HpaConfig,
    now_ns: int,
) -> HpaDecision:
    """Use the largest proposal, but do not scale down while any metric is unavailable."""
    tolerance = tolerance_of(hpa, config)
    proposals: list[Proposal | None] = []
    failure_reason = ""  # of the first metric that fails
    for metric, reading in zip(hpa.metrics, readings, strict=True):
        try:
            proposal = _proposal(metric, reading, target, config, tolerance, now_ns)
            # An Object or External metric can be negative.
            proposals.append(proposal if proposal.replicas >= 0 else replace(proposal, replicas=0))
        except MetricUnavailable:
            proposals.append(None)
            failure_reason = failure_reason or _FAILURE_REASON_BY_TYPE.get(metric.type, "InvalidMetricSourceType")
    proposed = max((proposal.replicas for proposal in proposals if proposal is not None), default=None)
    decision = replace(decision, proposals=proposals)
    if proposed is None or (failure_reason and proposed < target.spec_replicas):
        return _inactive(decision, failure_reason)
    return _normalize(hpa, target.spec_replicas, proposed, decision, config, now_ns)


def _proposal(
    metric: MetricSpec, reading: Reading, target: ScaleTarget, config: HpaConfig, tolerance: Tolerance, now_ns: int
) -> Proposal:
    """Return the replicas that one metric asks for. Raises MetricUnavailable if it cannot be evaluated."""
    if isinstance(reading, MetricUnavailable):
        raise reading
    if metric.type not in _FAILURE_REASON_BY_TYPE:
        raise MetricUnavailable("unknown_source", f"{metric.type!r} is not a known metric type")
    if not metric.has_target:
        raise MetricUnavailable("no_target", f"{metric.type} metrics do not support target type {metric.target_type}")
    if isinstance(reading, tuple):  # An Object or External metric, which has values instead of samples by pod.
        if metric.target_type == "AverageValue":
            return per_pod_proposal(reading, target.status_replicas, metric.target, tolerance)
        return value_proposal(target.pods, reading, target.spec_replicas, metric.target, tolerance)
    resource = "" if metric.type == "Pods" else metric.resource
    if metric.target_type == "Utilization" and metric.type != "Pods":
        return utilization_proposal(
            target.pods,
            reading,
            target.spec_replicas,
            resource,
            metric.target,
            config,
            now_ns,
            container=metric.container,
            tolerance=tolerance,
        )
    return average_proposal(
        target.pods,
        reading,
        target.spec_replicas,
        metric.target,
        config,
        now_ns,
        resource=resource,
        tolerance=tolerance,
    )


def _normalize(
    hpa: HorizontalPodAutoscaler,
    current_replicas: int,
    proposed: int,
    decision: HpaDecision,
    config: HpaConfig,
    now_ns: int,
) -> HpaDecision:
    """Turn the proposed replicas into a decision, with conditions that say whether a window or a limit changed them."""
    stabilized, limited = _stabilize_and_limit(hpa, current_replicas, proposed, decision.memory, config, now_ns)
    conditions = {
        "AbleToScale": Condition("True", "ReadyForNewScale" if stabilized.replicas == proposed else stabilized.reason),
        "ScalingActive": Condition("True", "ValidMetricFound"),
        "ScalingLimited": Condition(str(limited.replicas != stabilized.replicas), limited.reason),
    }
    # The minimum may have been raised since the autoscaler scaled to zero.
    replicas = max(limited.replicas, hpa.min_replicas) if current_replicas == 0 else limited.replicas
    return replace(
        decision,
        desired_replicas=replicas,
        rescale=replicas != current_replicas,
        conditions=conditions,
        memory=replace(decision.memory, recommendations=stabilized.log),
    )


def _stabilize_and_limit(
    hpa: HorizontalPodAutoscaler,
    current_replicas: int,
    proposed: int,
    memory: HpaMemory,
    config: HpaConfig,
    now_ns: int,
) -> tuple[Stabilized, Limited]:
    """Apply the stabilization windows, and then the limits on the replicas and on their rate of change."""
    log = memory.recommendations or ()
    behavior = hpa.behavior
    if behavior is None:  # Without spec.behavior, the controller's flags apply.
        stabilized = stabilize(log, proposed, config.downscale_stabilization_ns, now_ns)
        return stabilized, clamp(
            current_replicas,
            stabilized.replicas,
            hpa.min_replicas,
            hpa.max_replicas,
            config.scale_up_limit_factor,
            config.scale_up_limit_minimum,
        )
    stabilized = stabilize_with_behavior(
        log,
        current_replicas,
        proposed,
        (behavior.scale_up.stabilization_window_seconds or 0) * SECOND_NS,
        (behavior.scale_down.stabilization_window_seconds or 0) * SECOND_NS,
        now_ns,
    )
    return stabilized, limit_rate(
        current_replicas,
        stabilized.replicas,
        hpa.min_replicas,
        hpa.max_replicas,
        behavior,
        memory.up_events,
        memory.down_events,
        now_ns,
    )


def _inactive(decision: HpaDecision, reason: str) -> HpaDecision:
    """Return the decision with the condition that the autoscaler cannot scale, for this reason."""
    return replace(decision, conditions={**decision.conditions, "ScalingActive": Condition("False", reason)})

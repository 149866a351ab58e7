"""Compute the replica count proposed for one metric. Pure scalar functions.

Follows upstream's ReplicaCalculator and metrics.GetResourceUtilizationRatio. As upstream, integer division truncates
toward zero and ratios are float64.

Simulations run the compiled version, `kernels/pod_autoscaling/horizontal.py`, so change both. They are compared by
`test_compiled_sync_matches_scalar_rule`.
"""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from k8slab.domain.pod_autoscaling.horizontal.pod_groups import PodGroups, group_pods, requests_of
from k8slab.domain.pod_autoscaling.horizontal.values import (
    MAX_INT32,
    MAX_INT64,
    HpaConfig,
    MetricUnavailable,
    Samples,
    ScaledPod,
    Tolerance,
)


@dataclass(frozen=True)
class Proposal:
    """The replica count proposed for a metric, and the observed value.

    replicas    : negative if the metric value is negative; the autoscaler treats that as 0
    usage       : raw average or value, in milli-units
    utilization : percent of requests, None if the metric is not relative to requests
    """

    replicas: int
    usage: int
    utilization: int | None = None


@dataclass(frozen=True)
class Ratio:
    """Usage divided by target. A ratio above 1 means too few replicas."""

    ratio: float
    usage: int
    utilization: int | None = None


def utilization_ratio(usage: Mapping[str, int], requests: Mapping[str, int], target_percent: int) -> Ratio:
    """Return utilization divided by the target, over the pods that have both a sample and a request.

    Utilization is 100 * total usage / total requests, truncated before the division by the target. The raw average
    covers the same pods. Raises MetricUnavailable with code "no_metrics_match_pods".

    >>> utilization_ratio({"a": 56, "b": 55, "c": 55}, {"a": 100, "b": 100, "c": 100}, 50)
    Ratio(ratio=1.1, usage=55, utilization=55)
    """
    both = [pod for pod in usage if pod in requests]
    requested = sum(requests[pod] for pod in both)
    if requested == 0:
        raise MetricUnavailable("no_metrics_match_pods", "no pod has both a sample and a request")
    used = sum(usage[pod] for pod in both)
    utilization = _divide_truncating(used * 100, requested)
    return Ratio(utilization / target_percent, _divide_truncating(used, len(both)), utilization)


def usage_ratio(usage: Mapping[str, int], target: int) -> Ratio:
    """Return the truncated average usage divided by the target."""
    average = _divide_truncating(sum(usage.values()), len(usage))
    return Ratio(average / target, average)


def utilization_proposal(
    pods: Sequence[ScaledPod],
    samples: Samples,
    current: int,
    resource: str,
    target_percent: int,
    config: HpaConfig,
    now_ns: int,
    container: str | None = None,
    tolerance: Tolerance | None = None,
) -> Proposal:
    """Return the proposal for a Resource or ContainerResource metric with a Utilization target.

    Raises MetricUnavailable with code "no_metrics_returned", "no_metrics_match_pods" or "missing_request".
    """
    groups, usage = _usable_samples(pods, samples, resource, config, now_ns)
    requests = requests_of(pods, resource, container, pod_level_resources=config.pod_level_resources)
    # Assume that pods without a sample use 100% of their request, or the target if that is higher.
    fallback = {pod: requests[pod] * max(100, target_percent) // 100 for pod in groups.missing}
    return _dampened_proposal(
        groups,
        usage,
        fallback,
        current,
        lambda known: utilization_ratio(known, requests, target_percent),
        tolerance or config.tolerance,
    )


def average_proposal(
    pods: Sequence[ScaledPod],
    samples: Samples,
    current: int,
    target: int,
    config: HpaConfig,
    now_ns: int,
    resource: str = "",
    tolerance: Tolerance | None = None,
) -> Proposal:
    """Return the proposal for a Pods metric or for a resource with an AverageValue target.

    Raises MetricUnavailable if no ready pod has a sample.
    """
    groups, usage = _usable_samples(pods, samples, resource, config, now_ns)
    fallback = dict.fromkeys(groups.missing, target)
    return _dampened_proposal(
        groups, usage, fallback, current, lambda known: usage_ratio(known, target), tolerance or config.tolerance
    )


def value_proposal(
    pods: Collection[ScaledPod], values: Collection[int], spec_replicas: int, target: int, tolerance: Tolerance
) -> Proposal:
    """Return the proposal for an Object or External metric with a Value target.

    The usage ratio is multiplied by the number of running, ready pods. At 0 replicas, the ratio itself is proposed and
    no tolerance applies.

    Raises MetricUnavailable with code "no_metrics_returned" if there is no value, or "no_pods" if the selector matches
    no pod. Multiplying by zero would scale a workload to its minimum only because its pods do not exist yet.
    """
    usage = _saturating_sum(values)
    ratio = usage / target
    if spec_replicas == 0:
        return Proposal(_replicas(ratio), usage)
    if tolerance.contains(ratio):
        return Proposal(spec_replicas, usage)
    if not pods:
        raise MetricUnavailable("no_pods", "the selector matches no pod")
    ready = sum(pod.phase == "Running" and pod.ready == "True" for pod in pods)
    return Proposal(_replicas(ratio * ready), usage)


def per_pod_proposal(values: Collection[int], status_replicas: int, target: int, tolerance: Tolerance) -> Proposal:
    """Return the proposal for an Object or External metric with an AverageValue target.

    The average is over status.replicas. Raises MetricUnavailable with code "no_metrics_returned" if there is no value.
    """
    usage = _saturating_sum(values)
    if status_replicas == 0:
        # Upstream divides by zero here, so the ratio is always outside the tolerance.
        return Proposal(_replicas(usage / target), usage)
    # A saturated sum has no meaningful per-pod average.
    per_pod = MAX_INT64 if float(usage) >= MAX_INT64 else math.ceil(usage / status_replicas)
    ratio = usage / (float(target) * status_replicas)
    return Proposal(status_replicas if tolerance.contains(ratio) else _replicas(usage / target), per_pod)


def _usable_samples(
    pods: Sequence[ScaledPod], samples: Samples, resource: str, config: HpaConfig, now_ns: int
) -> tuple[PodGroups, dict[str, int]]:
    groups = group_pods(pods, samples, resource, config.readiness, now_ns)
    dropped = {*groups.ignored, *groups.unready}
    usage = {pod: sample.value for pod, sample in samples.items() if pod not in dropped}
    if not pods or not usage:
        raise MetricUnavailable("no_metrics_returned", "no ready pod has a sample; the pods might be unready")
    return groups, usage


def _dampened_proposal(
    groups: PodGroups,
    usage: dict[str, int],
    fallback: Mapping[str, int],
    current: int,
    ratio_of: Callable[[Mapping[str, int]], Ratio],
    tolerance: Tolerance,
) -> Proposal:
    """Compute the proposal from known usage, then dampen it with conservative values for unknown usage.

    On scale-up, missing and unready pods count as using nothing. On scale-down, missing pods count as using `fallback`.
    The replica count is unchanged if the new ratio is within tolerance or reverses the direction.
    """
    first = ratio_of(usage)
    rebalance = bool(groups.unready) and first.ratio > 1.0

    def proposal(replicas: int) -> Proposal:
        return Proposal(replicas, first.usage, first.utilization)

    if not rebalance and not groups.missing:
        return proposal(current if tolerance.contains(first.ratio) else _replicas(first.ratio * groups.ready_count))
    filled = dict(usage)
    if first.ratio < 1.0:
        filled |= fallback
    elif first.ratio > 1.0:
        filled |= dict.fromkeys(groups.missing, 0)
    if rebalance:
        filled |= dict.fromkeys(groups.unready, 0)
    second = ratio_of(filled).ratio
    flipped = (first.ratio < 1.0 < second) or (second < 1.0 < first.ratio)
    if flipped or tolerance.contains(second):
        return proposal(current)
    replicas = _replicas(second * len(filled))
    if (second < 1.0 and replicas > current) or (second > 1.0 and replicas < current):
        return proposal(current)
    return proposal(replicas)


def _replicas(proposed: float) -> int:
    return max(-MAX_INT32 - 1, min(math.ceil(proposed), MAX_INT32))


def _saturating_sum(values: Collection[int]) -> int:
    if not values:
        raise MetricUnavailable("no_metrics_returned", "the metric has no series")
    total = 0
    for value in values:
        total += value
        if total > MAX_INT64:
            return MAX_INT64  # saturate and ignore the remaining values
    return total


def _divide_truncating(dividend: int, divisor: int) -> int:
    """Divide, truncating toward zero as Go does."""
    quotient = abs(dividend) // abs(divisor)
    return quotient if (dividend < 0) == (divisor < 0) else -quotient

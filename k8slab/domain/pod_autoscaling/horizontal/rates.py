"""Scaling rate limits, and the scale event history that they depend on. Pure functions.

Follows upstream's convertDesiredReplicasWithRules, convertDesiredReplicasWithBehaviorRate and storeScaleEvent.

Simulations run the compiled version, `kernels/pod_autoscaling/horizontal.py`, so change both. They are compared by
`test_compiled_sync_matches_scalar_rule`.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.pod_autoscaling.horizontal.values import Behavior, ScalingPolicy, ScalingRules

WITHIN_RANGE = "DesiredWithinRange"


@dataclass(frozen=True)
class ScaleEvent:
    """A past scaling step. `change` is always positive. An outdated event may be overwritten."""

    change: int
    at_ns: int
    outdated: bool = False


ScaleEvents = tuple[ScaleEvent, ...]


@dataclass(frozen=True)
class Limited:
    """The replica count after limiting, and the limit that applied (DesiredWithinRange if none did)."""

    replicas: int
    reason: str


def clamp(
    current: int, desired: int, min_replicas: int, max_replicas: int, factor: float = 2.0, minimum: float = 4.0
) -> Limited:
    """Limit an HPA without spec.behavior to its replica bounds and to max(factor * current, minimum).

    >>> clamp(3, 50, 1, 100), clamp(3, 0, 1, 100)
    (Limited(replicas=6, reason='ScaleUpLimit'), Limited(replicas=1, reason='TooFewReplicas'))
    """
    up_limit = int(max(factor * current, minimum))
    ceiling = Limited(up_limit, "ScaleUpLimit") if max_replicas > up_limit else Limited(max_replicas, "TooManyReplicas")
    if desired < min_replicas:
        return Limited(min_replicas, "TooFewReplicas")
    return ceiling if desired > ceiling.replicas else Limited(desired, WITHIN_RANGE)


def limit_rate(
    current: int,
    desired: int,
    min_replicas: int,
    max_replicas: int,
    behavior: Behavior,
    up_events: ScaleEvents,
    down_events: ScaleEvents,
    now_ns: int,
) -> Limited:
    """Limit an HPA with spec.behavior to its replica bounds and to the policies of the scaling direction."""
    if desired > current:
        limit = max(current, scale_up_limit(current, behavior.scale_up, up_events, down_events, now_ns))
        ceiling = Limited(limit, "ScaleUpLimit") if max_replicas > limit else Limited(max_replicas, "TooManyReplicas")
        return ceiling if desired > ceiling.replicas else Limited(desired, WITHIN_RANGE)
    if desired < current:
        limit = min(current, scale_down_limit(current, behavior.scale_down, up_events, down_events, now_ns))
        floor = Limited(limit, "ScaleDownLimit") if min_replicas < limit else Limited(min_replicas, "TooFewReplicas")
        return floor if desired < floor.replicas else Limited(desired, WITHIN_RANGE)
    return Limited(desired, WITHIN_RANGE)


def scale_up_limit(
    current: int, rules: ScalingRules, up_events: ScaleEvents, down_events: ScaleEvents, now_ns: int
) -> int:
    """Return the highest replica count that the scale-up policies allow.

    Each policy starts from the replica count at the start of its period. Percentages are rounded up, because a
    percentage that adds less than one pod would otherwise never scale up.
    """
    if rules.select_policy == "Disabled" or not rules.policies:
        return current
    select = min if rules.select_policy == "Min" else max
    return select(
        start + policy.value if policy.type == "Pods" else math.ceil(start * (1 + policy.value / 100))
        for policy in rules.policies
        for start in [_at_period_start(current, policy, up_events, down_events, now_ns)]
    )


def scale_down_limit(
    current: int, rules: ScalingRules, up_events: ScaleEvents, down_events: ScaleEvents, now_ns: int
) -> int:
    """Return the lowest replica count that the scale-down policies allow.

    selectPolicy Max selects the largest change, which is the lowest count.
    """
    if rules.select_policy == "Disabled" or not rules.policies:
        return current
    select = max if rules.select_policy == "Min" else min
    return select(
        start - policy.value if policy.type == "Pods" else int(start * (1 - policy.value / 100))
        for policy in rules.policies
        for start in [_at_period_start(current, policy, up_events, down_events, now_ns)]
    )


def change_within(events: Iterable[ScaleEvent], period_seconds: int, now_ns: int) -> int:
    """Return the total replica change of the events that are strictly younger than the period."""
    return sum(event.change for event in events if now_ns - event.at_ns < period_seconds * SECOND_NS)


def store_event(events: ScaleEvents, change: int, rules: ScalingRules | None, now_ns: int) -> ScaleEvents:
    """Return the history with one more event. No history is kept without spec.behavior.

    Events older than the longest policy period are marked outdated, and the new event overwrites the last of them.
    """
    if rules is None:
        return events
    longest_ns = max((policy.period_seconds for policy in rules.policies or ()), default=0) * SECOND_NS
    marked = [replace(event, outdated=event.outdated or now_ns - event.at_ns > longest_ns) for event in events]
    old = [slot for slot, event in enumerate(marked) if event.outdated]
    new = ScaleEvent(change, now_ns)
    if old:
        marked[old[-1]] = new
        return tuple(marked)
    return (*marked, new)


def _at_period_start(
    current: int, policy: ScalingPolicy, up_events: ScaleEvents, down_events: ScaleEvents, now_ns: int
) -> int:
    added = change_within(up_events, policy.period_seconds, now_ns)
    return current - added + change_within(down_events, policy.period_seconds, now_ns)

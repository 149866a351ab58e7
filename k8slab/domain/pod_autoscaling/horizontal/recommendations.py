"""Recommendation history and stabilization windows. Pure functions.

Follows upstream's stabilizeRecommendation and stabilizeRecommendationWithBehaviors. As upstream, a new recommendation
overwrites an expired one, so the log stays short.

Simulations run the compiled version, `kernels/pod_autoscaling/horizontal.py`, so change both. They are compared by
`test_compiled_sync_matches_scalar_rule`.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Recommendation:
    """A proposed replica count, before any limit, and its time."""

    replicas: int
    at_ns: int


RecommendationLog = tuple[Recommendation, ...]


@dataclass(frozen=True)
class Stabilized:
    """The replica count after stabilization, and the log including the new recommendation."""

    replicas: int
    log: RecommendationLog
    reason: str


def stabilize(log: RecommendationLog, desired: int, window_ns: int, now_ns: int) -> Stabilized:
    """Without spec.behavior, use the highest recommendation in the window, including its boundary."""
    old = [slot for slot, past in enumerate(log) if now_ns - past.at_ns > window_ns]
    recent = [past.replicas for past in log if now_ns - past.at_ns <= window_ns]
    replicas = max([desired, *recent])
    return Stabilized(replicas, _store(log, old, Recommendation(desired, now_ns)), "ScaleDownStabilized")


def stabilize_with_behavior(
    log: RecommendationLog, current: int, desired: int, up_window_ns: int, down_window_ns: int, now_ns: int
) -> Stabilized:
    """Clamp `current` between the up window's minimum and the down window's maximum.

    A recommendation exactly as old as a window is outside that window, but its slot is reused only when it is older
    than both windows.
    """
    up = min([desired, *(past.replicas for past in log if now_ns - past.at_ns < up_window_ns)])
    down = max([desired, *(past.replicas for past in log if now_ns - past.at_ns < down_window_ns)])
    old = [slot for slot, past in enumerate(log) if now_ns - past.at_ns > max(up_window_ns, down_window_ns)]
    replicas = min(max(current, up), down)
    reason = "ScaleUpStabilized" if desired >= current else "ScaleDownStabilized"
    return Stabilized(replicas, _store(log, old, Recommendation(desired, now_ns)), reason)


def _store(log: RecommendationLog, old: list[int], new: Recommendation) -> RecommendationLog:
    """Return the log with `new` in the last expired slot, or appended if no slot has expired."""
    if not old:
        return (*log, new)
    return (*log[: old[-1]], new, *log[old[-1] + 1 :])

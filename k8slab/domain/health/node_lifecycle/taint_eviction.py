"""Rules for when NoExecute taints evict a pod.

Based on pkg/controller/tainteviction.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from k8slab.domain.cluster.columns import Taint, Toleration, Tolerations
from k8slab.domain.health.node_lifecycle.node_taints import NOT_READY, UNREACHABLE
from k8slab.domain.instants import SECOND_NS

DEFAULT_TOLERATION_SECONDS: Final = 300


@dataclass(frozen=True)
class TimedToleration:
    """A toleration and its tolerationSeconds; None means forever."""

    toleration: Toleration
    toleration_seconds: int | None = None


@dataclass(frozen=True)
class EvictionTimer:
    """A scheduled eviction: when it was scheduled, and when it is due."""

    created_ns: int
    fires_ns: int


def default_tolerations() -> list[TimedToleration]:
    """Return the default not-ready and unreachable tolerations, which last 300 s."""
    defaults = [Toleration(key, "Exists", "", "NoExecute") for key in (NOT_READY, UNREACHABLE)]
    return [TimedToleration(toleration, DEFAULT_TOLERATION_SECONDS) for toleration in defaults]


def admitted_tolerations(tolerations: Tolerations, *, daemon_set: bool = False) -> list[TimedToleration]:
    """Return a pod's tolerations after admission, which adds any missing default tolerations.

    >>> [timed.toleration_seconds for timed in admitted_tolerations((Toleration(NOT_READY, "Exists", seconds=5),))]
    [5, 300]
    """
    if daemon_set:
        # The controller replaces a toleration that differs from its own only in the seconds, and appends the others.
        unlimited = [default.toleration for default in default_tolerations()]
        updated = (replace(t, seconds=None) if replace(t, seconds=None) in unlimited else t for t in tolerations)
        tolerations = (*updated, *unlimited)
    declared = [TimedToleration(toleration, toleration.seconds) for toleration in tolerations]
    missing = [
        default
        for default in default_tolerations()
        if not any(t.key in ("", default.toleration.key) and t.effect in ("", "NoExecute") for t in tolerations)
    ]
    return [*declared, *missing]


def min_toleration_seconds(seconds: Iterable[int | None]) -> int | None:
    """Return the shortest toleration time: None if all are unlimited, 0 if empty or negative.

    >>> min_toleration_seconds([None, 30, 60]), min_toleration_seconds([None]), min_toleration_seconds([])
    (30, None, 0)
    """
    values = list(seconds)
    finite = [value for value in values if value is not None]
    if not values:
        return 0
    return max(0, min(finite)) if finite else None


def used_tolerations(taints: Iterable[Taint], tolerations: Sequence[TimedToleration]) -> list[TimedToleration] | None:
    """Return the first matching toleration for each taint, or None if a taint is not tolerated."""
    used = []
    for taint in taints:
        match = next((timed for timed in tolerations if timed.toleration.tolerates(taint)), None)
        if match is None:
            return None
        used.append(match)
    return used


def eviction_timer(
    taints: Sequence[Taint], tolerations: Sequence[TimedToleration], running: EvictionTimer | None, now_ns: int
) -> EvictionTimer | None:
    """Return a pod's timer after its tolerations or its node's NoExecute taints have changed.

    `running` is the pod's current timer, or None.

    There is no timer if there are no taints or all are tolerated forever. If a taint is not tolerated, the timer
    fires now. Otherwise a running timer is kept, even if the toleration times have changed since it was created,
    and a new timer lasts for the shortest tolerationSeconds among the matching tolerations.
    """
    if not taints:
        return None
    used = used_tolerations(taints, tolerations)
    if used is None:
        return EvictionTimer(now_ns, now_ns)
    seconds = min_toleration_seconds(timed.toleration_seconds for timed in used)
    if seconds is None:
        return None
    if running is not None:
        return running
    return EvictionTimer(now_ns, now_ns + seconds * SECOND_NS)

"""PodDisruptionBudget rules: the budget's status, and whether an eviction is admitted.

Based on the disruption controller and the eviction subresource (policy/v1).
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

IntOrPercent = int | str

# How long an admitted eviction counts against the budget if the pod's deletion is not observed.
DISRUPTED_POD_TIMEOUT_NS: Final = 120 * SECOND_NS
_PERCENT: Final = re.compile(r"([+-]?[0-9]+)%")


def scaled_value(value: IntOrPercent, total: int, *, round_up: bool) -> int:
    """Return an integer unchanged, or a rounded percentage of `total`. Raises InputError otherwise.

    >>> scaled_value("34%", 3, round_up=True), scaled_value("34%", 3, round_up=False), scaled_value(7, 3, round_up=True)
    (2, 1, 7)
    """
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    match = _PERCENT.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        raise InputError(f'{value!r} is neither an integer nor a percentage; expected a value such as 2 or "34%"')
    share = int(match[1]) * total
    return -(-share // 100) if round_up else share // 100


@dataclass(frozen=True)
class BudgetPod:
    """A pod that a budget's selector matches. `controller` names its owner, or is None for a bare pod."""

    name: str
    controller: str | None = None
    ready: bool = False
    deleting: bool = False


@dataclass(frozen=True)
class BudgetSpec:
    """The spec of a budget. As in the API, `min_available` and `max_unavailable` are mutually exclusive."""

    min_available: IntOrPercent | None = None
    max_unavailable: IntOrPercent | None = None
    unhealthy_pod_eviction_policy: str | None = None

    def __post_init__(self) -> None:
        if self.min_available is not None and self.max_unavailable is not None:
            raise InputError("a disruption budget has both minAvailable and maxUnavailable; expected only one of them")
        for value in (self.min_available, self.max_unavailable):
            if value is not None and scaled_value(value, 100, round_up=True) < 0:
                raise InputError(f"disruption budget: {value!r} is negative; expected 0 or more")
        if self.unhealthy_pod_eviction_policy not in (None, "IfHealthyBudget", "AlwaysAllow"):
            raise InputError(
                f"unhealthy pod eviction policy {self.unhealthy_pod_eviction_policy!r}; "
                "expected IfHealthyBudget or AlwaysAllow"
            )

    @property
    def blocks_all_evictions(self) -> bool:
        """Whether the spec alone rules out all evictions, as Karpenter determines it."""
        return self.max_unavailable in (0, "0%") or self.min_available == "100%"


def parse_budget_spec(
    min_available: IntOrPercent | None, max_unavailable: IntOrPercent | None, policy: str | None = None
) -> BudgetSpec:
    """Build a spec from user input. Like the API server, reject percentages above 100%."""
    spec = BudgetSpec(min_available, max_unavailable, policy)
    for value in (min_available, max_unavailable):
        if isinstance(value, str) and scaled_value(value, 100, round_up=True) > 100:
            raise InputError(f"disruption budget: {value!r} is more than 100%; expected at most 100%")
    return spec


@dataclass(frozen=True)
class BudgetStatus:
    """The status of a budget, with the field names of the Kubernetes API.

    disrupted_pods : pod -> when its eviction was admitted, until its deletion is observed
    reason         : reason of the DisruptionAllowed condition; "" if not yet set
    """

    disruptions_allowed: int = 0
    current_healthy: int = 0
    desired_healthy: int = 0
    expected_pods: int = 0
    disrupted_pods: Mapping[str, int] = field(default_factory=dict)
    reason: str = ""


NO_STATUS: Final = BudgetStatus()


def budget_status(
    spec: BudgetSpec,
    pods: Sequence[BudgetPod],
    scales: Mapping[str, int],
    disrupted_pods: Mapping[str, int],
    now_ns: int,
) -> BudgetStatus:
    """Compute the current status of a budget.

    pods   : all pods that its selector matches; if the selector cannot be parsed, use NO_STATUS instead
    scales : controller -> desired replicas

    allowed = max(0, healthy - desired), or 0 if no pods are expected.
    """
    disrupted = _still_disrupted(pods, disrupted_pods, now_ns)
    expected, desired = expected_and_desired(spec, pods, scales)
    healthy = sum(
        pod.ready
        and not pod.deleting
        # At exactly the timeout the pod counts as healthy again, but stays recorded for one more sync.
        and not (pod.name in disrupted and disrupted[pod.name] + DISRUPTED_POD_TIMEOUT_NS > now_ns)
        for pod in pods
    )
    allowed = max(0, healthy - desired) if expected > 0 else 0
    return BudgetStatus(
        allowed, healthy, desired, expected, disrupted, "SufficientPods" if allowed else "InsufficientPods"
    )


def expected_and_desired(spec: BudgetSpec, pods: Sequence[BudgetPod], scales: Mapping[str, int]) -> tuple[int, int]:
    """Return (expected pods, desired healthy pods).

    An integer minAvailable is used as it is, and the existing pods are the expected ones. For a percentage, or any
    maxUnavailable, the expected count is the total scale of the pods' distinct controllers, and percentages are
    rounded up. Pods without a controller add nothing. Raises InputError if a controller's scale is missing.
    """
    if isinstance(spec.min_available, int):
        return len(pods), spec.min_available
    if spec.max_unavailable is not None:
        expected = _expected_scale(pods, scales)
        return expected, max(0, expected - scaled_value(spec.max_unavailable, expected, round_up=True))
    if spec.min_available is not None:
        expected = _expected_scale(pods, scales)
        return expected, scaled_value(spec.min_available, expected, round_up=True)
    return 0, 0


class Eviction(Enum):
    """The API server's response to an eviction request."""

    ADMITTED = "deleted"
    TOO_MANY_REQUESTS = "TooManyRequests"
    MANY_BUDGETS = "InternalError"


@dataclass(frozen=True)
class EvictedPod:
    """The pod named in an eviction request."""

    name: str
    phase: str = "Running"
    ready: bool = False
    deleting: bool = False


@dataclass(frozen=True)
class EvictionResult:
    """The outcome of an eviction request, and the budget's status afterward."""

    outcome: Eviction
    status: BudgetStatus | None


def admit_eviction(
    pod: EvictedPod, budgets: Sequence[tuple[BudgetSpec, BudgetStatus]], now_ns: int, *, dry_run: bool = False
) -> EvictionResult:
    """Decide whether a pod may be evicted, given the budgets that match it.

    A pod that is not running, or is already terminating, is deleted without a budget check. A pod that is not ready
    does not consume the budget if the policy is AlwaysAllow, or if current healthy >= desired healthy > 0. Any other
    eviction consumes one allowed disruption, and the budget records the pod.
    """
    status = budgets[0][1] if budgets else None
    if pod.deleting or pod.phase in ("Pending", "Succeeded", "Failed") or status is None:
        return EvictionResult(Eviction.ADMITTED, status)
    if len(budgets) > 1:
        return EvictionResult(Eviction.MANY_BUDGETS, status)
    if not pod.ready and _can_evict_unhealthy(budgets[0][0], status):
        return EvictionResult(Eviction.ADMITTED, status)
    if status.disruptions_allowed <= 0:
        return EvictionResult(Eviction.TOO_MANY_REQUESTS, status)
    return EvictionResult(Eviction.ADMITTED, status if dry_run else _consume_disruption(status, pod.name, now_ns))


def _still_disrupted(pods: Iterable[BudgetPod], disrupted: Mapping[str, int], now_ns: int) -> dict[str, int]:
    """Return the admitted evictions that have not timed out or been followed by a deletion."""
    undeleted = [pod.name for pod in pods if not pod.deleting and pod.name in disrupted]
    return {name: disrupted[name] for name in undeleted if disrupted[name] + DISRUPTED_POD_TIMEOUT_NS >= now_ns}


def _expected_scale(pods: Iterable[BudgetPod], scales: Mapping[str, int]) -> int:
    controllers = {pod.controller for pod in pods if pod.controller is not None}
    missing = sorted(controllers - scales.keys())
    if missing:
        raise InputError(f"disruption budget: no scale for controller {missing[0]!r}, which owns matching pods")
    return sum(scales[controller] for controller in controllers)


def _can_evict_unhealthy(spec: BudgetSpec, status: BudgetStatus) -> bool:
    if spec.unhealthy_pod_eviction_policy == "AlwaysAllow":
        return True
    return status.desired_healthy > 0 and status.current_healthy >= status.desired_healthy


def _consume_disruption(status: BudgetStatus, pod: str, now_ns: int) -> BudgetStatus:
    remaining = status.disruptions_allowed - 1
    return replace(
        status,
        disruptions_allowed=remaining,
        disrupted_pods={**status.disrupted_pods, pod: now_ns},
        reason=status.reason if remaining else "InsufficientPods",
    )

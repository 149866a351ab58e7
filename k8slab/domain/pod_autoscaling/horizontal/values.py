"""Value types for the fields of a HorizontalPodAutoscaler and for its view of pods and metrics.

Amounts are in milli-units (mCPU, thousandths of a byte), like upstream's int64 MilliValue. Times are in nanoseconds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, K8slabError, UnknownName
from k8slab.limits import MAX_INT32 as MAX_INT32
from k8slab.limits import MAX_INT64 as MAX_INT64

TARGET_TYPES: Final = ("Utilization", "AverageValue", "Value")
SELECT_POLICIES: Final = ("Max", "Min", "Disabled")
POLICY_TYPES: Final = ("Pods", "Percent")


class MetricUnavailable(K8slabError):
    """A metric cannot be evaluated at this time. `code` identifies the cause."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True)
class ScaledContainer:
    """A container and its requests. An init container with restart policy Always is a sidecar."""

    name: str
    requests: Mapping[str, int] = field(default_factory=dict)
    restart_always: bool = False


@dataclass(frozen=True)
class ScaledPod:
    """A pod that the target's selector matches.

    ready          : status of the Ready condition, None if the condition is absent
    ready_since_ns : last transition time of the Ready condition
    start_ns       : status.startTime
    """

    name: str
    phase: str = "Running"
    ready: str | None = "True"
    ready_since_ns: int | None = None
    start_ns: int | None = None
    deleting: bool = False
    containers: tuple[ScaledContainer, ...] = ()
    init_containers: tuple[ScaledContainer, ...] = ()
    pod_requests: Mapping[str, int] | None = None


@dataclass(frozen=True)
class MetricSample:
    """The usage of one pod, averaged over a window that ends at `timestamp_ns`."""

    value: int
    timestamp_ns: int = 0
    window_ns: int = 60 * SECOND_NS


Samples = Mapping[str, MetricSample]


@dataclass(frozen=True)
class Tolerance:
    """The range of usage ratios that causes no scaling: [1 - down, 1 + up], inclusive."""

    down: float = 0.1
    up: float = 0.1

    def contains(self, ratio: float) -> bool:
        return 1.0 - self.down <= ratio <= 1.0 + self.up


@dataclass(frozen=True)
class Readiness:
    """The two startup periods during which a pod's CPU samples may be discarded."""

    cpu_initialization_ns: int = 300 * SECOND_NS
    initial_readiness_delay_ns: int = 30 * SECOND_NS


@dataclass(frozen=True)
class MetricSpec:
    """One entry of spec.metrics.

    type   : Resource, ContainerResource, Pods, Object or External; any other type fails on evaluation
    target : percent for a Utilization target, otherwise milli-units
    name   : name of a Pods, Object or External metric in its source
    """

    type: str
    target_type: str = "Utilization"
    target: int = 0
    resource: str = ""
    container: str | None = None
    name: str = ""

    def __post_init__(self) -> None:
        if self.type in ("Resource", "ContainerResource", "Pods", "Object", "External"):
            if self.target_type not in TARGET_TYPES:
                raise UnknownName("target type", self.target_type, TARGET_TYPES)
            if self.target <= 0:
                raise InputError(f"{self.type} metric: target is {self.target:,}; expected a value above 0")

    @property
    def has_target(self) -> bool:
        """Whether the metric type supports the target type. Pods treats any target as AverageValue."""
        allowed = {"Object": ("Value", "AverageValue"), "External": ("Value", "AverageValue")}
        resource = ("Utilization", "AverageValue")
        return self.type == "Pods" or self.target_type in allowed.get(self.type, resource)


@dataclass(frozen=True)
class ScalingPolicy:
    """The maximum change per period, in pods or in percent."""

    type: str
    value: int
    period_seconds: int

    def __post_init__(self) -> None:
        if self.type not in POLICY_TYPES:
            raise UnknownName("scaling policy type", self.type, POLICY_TYPES)
        if self.value <= 0 or self.period_seconds <= 0:
            raise InputError(f"{self}: expected a value and a period above 0")


@dataclass(frozen=True)
class ScalingRules:
    """behavior.scaleUp or behavior.scaleDown. None selects the default for the direction."""

    stabilization_window_seconds: int | None = None
    select_policy: str | None = None
    policies: tuple[ScalingPolicy, ...] | None = None
    tolerance: float | None = None

    def __post_init__(self) -> None:
        if self.select_policy is not None and self.select_policy not in SELECT_POLICIES:
            raise UnknownName("select policy", self.select_policy, SELECT_POLICIES)


@dataclass(frozen=True)
class Behavior:
    """spec.behavior with defaults applied."""

    scale_up: ScalingRules
    scale_down: ScalingRules


DEFAULT_UP_POLICIES: Final = (ScalingPolicy("Pods", 4, 15), ScalingPolicy("Percent", 100, 15))
DEFAULT_DOWN_POLICIES: Final = (ScalingPolicy("Percent", 100, 15),)


def with_defaults(
    scale_up: ScalingRules | None, scale_down: ScalingRules | None, downscale_stabilization_seconds: int = 300
) -> Behavior:
    """Return spec.behavior with Kubernetes defaults for all omitted fields."""
    return Behavior(
        _rules_with_defaults(scale_up, 0, DEFAULT_UP_POLICIES),
        _rules_with_defaults(scale_down, downscale_stabilization_seconds, DEFAULT_DOWN_POLICIES),
    )


def _rules_with_defaults(
    rules: ScalingRules | None, window_seconds: int, policies: tuple[ScalingPolicy, ...]
) -> ScalingRules:
    specified = rules if rules is not None else ScalingRules()
    window = specified.stabilization_window_seconds
    return ScalingRules(
        window_seconds if window is None else window,
        specified.select_policy or "Max",
        policies if specified.policies is None else specified.policies,
        specified.tolerance,
    )


DEFAULT_METRICS: Final = (MetricSpec("Resource", "Utilization", 80, "cpu"),)


@dataclass(frozen=True)
class HorizontalPodAutoscaler:
    """The spec of one autoscaler, with the field names of the Kubernetes API.

    As in Kubernetes, empty `metrics` default to 80% CPU utilization.
    """

    max_replicas: int
    min_replicas: int = 1
    metrics: tuple[MetricSpec, ...] = DEFAULT_METRICS
    behavior: Behavior | None = None

    def __post_init__(self) -> None:
        if not self.metrics:
            object.__setattr__(self, "metrics", DEFAULT_METRICS)
        if not 0 <= self.min_replicas <= self.max_replicas or self.max_replicas < 1:
            raise InputError(
                f"minReplicas {self.min_replicas} and maxReplicas {self.max_replicas}; "
                "expected 0 <= minReplicas <= maxReplicas, and maxReplicas >= 1"
            )


@dataclass(frozen=True)
class HpaConfig:
    """The kube-controller-manager flags that apply to all autoscalers.

    Without spec.behavior, one step scales up to at most max(scale_up_limit_factor * spec.replicas,
    scale_up_limit_minimum).
    """

    tolerance: Tolerance = Tolerance()
    readiness: Readiness = Readiness()
    downscale_stabilization_ns: int = 300 * SECOND_NS
    scale_up_limit_factor: float = 2.0
    scale_up_limit_minimum: float = 4.0
    pod_level_resources: bool = True

"""The threshold rule: add or remove one replica based on average utilization, within bounds. Pure functions."""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS, to_ns
from k8slab.domain.models import AutoScalingConfig, Pod, PodPhase, ScalingDirection
from k8slab.validation import is_number

CHANGES: Final = {ScalingDirection.UP: 1, ScalingDirection.DOWN: -1, ScalingDirection.NONE: 0}


class Reading(NamedTuple):
    """A deployment's number of pods, and the utilization of its running pods in percent."""

    replicas: int
    cpu: float
    memory: float

    @classmethod
    def of(cls, replicas: Sequence[Pod]) -> Reading:
        """Measure the pods of a deployment."""
        running = [pod for pod in replicas if pod.phase is PodPhase.RUNNING]
        cpu = utilization_percent([pod.cpu_request for pod in running], [pod.cpu_limit for pod in running])
        memory = utilization_percent([pod.memory_request for pod in running], [pod.memory_limit for pod in running])
        return cls(len(replicas), cpu, memory)


def last_step_ns(config: AutoScalingConfig) -> int | None:
    """Return the start of a rule's cooldowns, or None."""
    return None if config.last_scale_time is None else to_ns(config.last_scale_time)


def replicas_of(config: AutoScalingConfig, pods: Iterable[Pod]) -> list[Pod]:
    """Return the pods of a deployment, matched by namespace and name prefix, except succeeded pods."""
    return [
        pod
        for pod in pods
        if pod.namespace == config.namespace
        and pod.name.startswith(config.deployment_name)
        and pod.phase is not PodPhase.SUCCEEDED
    ]


def utilization_percent(requests: Sequence[float], limits: Sequence[float]) -> float:
    """Return 100 * sum(requests) / sum(limits), or NaN if there are no limits.

    NaN is neither above nor below any target, so it never triggers scaling.

    >>> utilization_percent([0.5, 0.5], [1.0, 1.0])
    50.0
    """
    limit = math.fsum(limits)
    # Round so that three pods at 0.35 of their limits give 35 instead of 34.999999999999993.
    return round(100 * math.fsum(requests) / limit, 9) if limit > 0 else math.nan


def proposed_change(percent: Any, target: Any) -> Any:
    """Return 1 for a utilization above its target, -1 below half of it, and else 0. Takes numbers or arrays."""
    return 1 * (percent > target) - 1 * (percent < target / 2)


def desired_replicas(config: AutoScalingConfig, reading: Reading, last_ns: int | None, now_ns: int) -> int:
    """Return the replicas of a Deployment: the nearest bound at once, or else the result of `threshold_step`.

    Unlike for bare pods, a resource whose utilization is unknown is left out.
    """
    replicas, cpu, memory = reading
    nearest = bounded(config, replicas)
    if nearest != replicas or (math.isnan(cpu) and math.isnan(memory)):
        return nearest
    known = Reading(replicas, *(0.0 if math.isnan(percent) else percent for percent in (cpu, memory)))
    return bounded(config, replicas + CHANGES[threshold_step(config, known, last_ns, now_ns)])


def threshold_step(config: AutoScalingConfig, reading: Reading, last_ns: int | None, now_ns: int) -> ScalingDirection:
    """Return the scaling direction under the rule of the orchestration API, which is not an HPA.

    Scale up if the CPU *or* memory utilization is above its target, and down if *both* are below half of their targets.
    The replicas stay between min_replicas and max_replicas. The direction's cooldown must have passed since `last_ns`,
    the time of the last step in either direction, if there was one.
    """

    def cooldown_passed(cooldown_s: float) -> bool:
        return last_ns is None or now_ns - last_ns >= cooldown_s * SECOND_NS

    replicas, cpu, memory = reading
    change = max(
        proposed_change(cpu, config.target_cpu_utilization), proposed_change(memory, config.target_memory_utilization)
    )
    if change > 0:
        allowed = replicas < config.max_replicas and cooldown_passed(config.scale_up_cooldown)
        return ScalingDirection.UP if allowed else ScalingDirection.NONE
    if change < 0:
        allowed = replicas > config.min_replicas and cooldown_passed(config.scale_down_cooldown)
        return ScalingDirection.DOWN if allowed else ScalingDirection.NONE
    return ScalingDirection.NONE


def next_to_remove(replicas: Sequence[Pod]) -> Pod | None:
    """Return the replica to remove on scale-down: pods that are not running first, then the youngest.

    Among pods of equal age, the last one in the sequence is chosen.
    """
    ranked = [
        (pod.phase is not PodPhase.RUNNING, to_ns(pod.created_at), position) for position, pod in enumerate(replicas)
    ]
    return replicas[max(ranked)[2]] if ranked else None


def as_bound(value: Any) -> Any:
    """Return a whole number of any type as an int, such as 3.0 from JSON or pandas, and anything else as it is."""
    return int(value) if is_number(value) and float(value).is_integer() else value


def bounded(config: AutoScalingConfig, replicas: int) -> int:
    """Return the nearest replica count within the bounds."""
    return math.floor(min(math.ceil(max(replicas, config.min_replicas)), config.max_replicas))


def scaling_row(config: AutoScalingConfig, before: Reading, desired: int) -> dict[str, Any]:
    """Return a step as a row of the table "scaling", without its time."""
    is_cpu_high = before.cpu > config.target_cpu_utilization
    has_only_memory = math.isnan(before.cpu) and not math.isnan(before.memory)
    by_memory = has_only_memory or (not is_cpu_high and before.memory > config.target_memory_utilization)
    limited = "DesiredWithinRange"
    if desired == bounded(config, before.replicas):
        limited = "TooFewReplicas" if desired > before.replicas else "TooManyReplicas"
    return {
        "autoscaler": config.config_id,
        "workload": config.deployment_name,
        "replicas": before.replicas,
        "desired": desired,
        "proposed": desired,
        "metric": MEMORY if by_memory else CPU,
        "utilization_percent": before.memory if by_memory else before.cpu,
        "able": "SucceededRescale",
        "active": "ValidMetricFound",
        "limited": limited,
    }

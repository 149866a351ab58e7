"""Prepare the autoscaled workloads of a dump for a replay."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import collected_warnings
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series
from k8slab.operations.plans.sizing.patches import Targets, container_requests
from k8slab.simulation.adoption.horizontal import Scalable
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.pod_autoscaling.horizontal import AutoscalerFlags, HorizontalAutoscaler, Policy, ScalingBehavior
from k8slab.simulation.workloads.imported import running_quantity
from k8slab.simulation.workloads.usage import Load, is_default_share
from k8slab.units import duration_ns, parse_quantity

# The HPAs sync so often for each sample, within these bounds. The shortest period is that of Kubernetes.
_SYNCS_PER_SAMPLE: Final = 5
_SHORTEST_PERIOD_S: Final = 15
_LONGEST_PERIOD_S: Final = 60
_DOUBLING_PERCENT: Final = 100


def with_sync_period(adoption: Adoption, step_ns: int) -> Adoption:
    """Let the HPAs sync less often if the samples are `step_ns` apart, since most syncs would read the same usage."""
    period_s = step_ns // SECOND_NS // _SYNCS_PER_SAMPLE
    period_s = min(period_s - period_s % _SHORTEST_PERIOD_S, _LONGEST_PERIOD_S)
    if period_s <= _SHORTEST_PERIOD_S or any(map(_scales_up_slowly, adoption.autoscalers)):
        return adoption
    flags = AutoscalerFlags(period=period_s)
    return replace(adoption, autoscalers=tuple(replace(item, flags=flags) for item in adoption.autoscalers))


def _scales_up_slowly(autoscaler: HorizontalAutoscaler) -> bool:
    """Return whether an HPA has a rate limit that would allow fewer replicas with fewer syncs."""
    rules = autoscaler.scale_up
    if not isinstance(rules, ScalingBehavior):
        return False
    policies = [policy for policy in rules.policies or () if isinstance(policy, Policy)]
    doubles = any(policy.type == "Percent" and policy.value >= _DOUBLING_PERCENT for policy in policies)
    is_frequent = any(duration_ns(policy.period) < _LONGEST_PERIOD_S * SECOND_NS for policy in policies)
    return is_frequent and not (doubles and rules.select == "Max")


def with_absolute_usage(adoption: Adoption, current: Adoption, measured: Measurements) -> Adoption:
    """Give the autoscaled workloads their constant measured usage, or else the usage that they have in `current`.

    The status of an HPA states a share of the current requests, so its usage would otherwise shrink with the requests.
    """
    scaled = {item.deployment for item in current.autoscalers}
    originals = {part.name: part for part in current.parts if isinstance(part, Scalable) and part.name in scaled}
    series = measured.by_workload if measured.history is None else {}
    parts = list(adoption.parts)
    for index, part in enumerate(parts):
        if isinstance(part, Scalable) and part.name in originals:
            pods = current.workloads_by_name[part.name].pods
            requests = container_requests(pods[0]) if pods else {}
            parts[index] = _with_usage(part, originals[part.name], series.get(part.name, []), requests)
    return replace(adoption, parts=tuple(parts))


def _with_usage(part: Scalable, original: Scalable, series: Sequence[Series], requests: Targets) -> Scalable:
    """Return `part` with the measured usage. Containers without samples keep their share of the original usage."""
    # The CPU load is the total of all replicas, in cores.
    load = original.load
    cpu = _constant_usage(series, CPU, requests)
    if cpu is not None:
        original_cores = float(parse_quantity(load.cpu)) if isinstance(load, Load) else 0.0
        cores = cpu.per_pod * original.replicas + cpu.unmeasured * original_cores
        load = Load(f"{round(1000 * cores)}m")

    # The memory usage is a share of one pod's request. Convert it to bytes, and then to a share of the new request.
    used_bytes = original.usage.memory * float(running_quantity(original, MEMORY))
    memory = _constant_usage(series, MEMORY, requests)
    if memory is None and is_default_share(original.usage, MEMORY):
        return replace(part, load=load)  # An assumed share of the old request must not cause evictions.
    if memory is not None:
        used_bytes = memory.per_pod + memory.unmeasured * used_bytes
    new_request = float(running_quantity(part, MEMORY))
    memory_share = used_bytes / new_request if new_request else 0.0
    with collected_warnings():  # A measured fraction is no percentage, however large it is.
        return replace(part, load=load, usage=replace(part.usage, memory=memory_share))


class _ConstantUsage(NamedTuple):
    """The mean usage of a pod in cores or bytes, and the share of its requests in containers without samples."""

    per_pod: float
    unmeasured: float


def _constant_usage(
    series: Sequence[Series], resource: str, requests: Mapping[str, Mapping[str, Any]]
) -> _ConstantUsage | None:
    """Return the usage of a workload whose pods each use their highest sample, or None if it has no samples."""
    highest: defaultdict[str, dict[str, float]] = defaultdict(dict)
    for item in series:
        if item.resource == resource:
            by_pod = highest[item.container]
            by_pod[item.pod] = max(by_pod.get(item.pod, 0.0), float(np.nanmax(item.values)))
    means = {container: float(np.mean(list(by_pod.values()))) for container, by_pod in highest.items()}
    if not means:
        return None
    if WHOLE_POD in means:
        return _ConstantUsage(means[WHOLE_POD], 0.0)
    amounts = {container: float(own.get(resource, 0)) for container, own in requests.items()}
    unmeasured = sum(value for container, value in amounts.items() if container not in means)
    return _ConstantUsage(sum(means.values()), unmeasured / (sum(amounts.values()) or 1))

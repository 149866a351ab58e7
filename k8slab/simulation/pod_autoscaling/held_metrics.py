"""Refuse a run in which a custom metric keeps the value of a Kubernetes object, although the load changes."""

import math
from typing import Final

import numpy as np

from k8slab.domain.cluster.resources import CPU
from k8slab.errors import InputError
from k8slab.simulation.pod_autoscaling.recorded_metric import HeldValue
from k8slab.simulation.runtime.settings import RunInputs, built_in_autoscalers
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.simulation.workloads.specs import Deployment, StatefulSet
from k8slab.units import amount
lazy from k8slab.simulation.runtime.world import World

# The default tolerance of an HPA, within which a change of its metric has no effect.
_TOLERANCE: Final = 0.1


def check_held_metrics(world: World, inputs: RunInputs) -> None:
    """Raise InputError if an HPA would have to scale on a metric that cannot follow the load of its workload."""
    for scaler in built_in_autoscalers(inputs):
        held = [metric for metric in getattr(scaler, "metrics", ()) if isinstance(metric.source, HeldValue)]
        if not held or scaler.min_replicas == scaler.max_replicas:
            continue
        if load_changes(world, scaler.deployment) or _has_other_level(inputs, scaler.deployment):
            metric = held[0]
            target = f"value={metric.value!r}" if metric.average is None else f"average={metric.average!r}"
            raise InputError(
                f"the load of {scaler.deployment} changes, but its autoscaler's metric {metric.name} would stay at "
                f"{metric.source:g}, because a Kubernetes object has only one value. Give the total over time, or a "
                f"constant, with autoscalers=[HorizontalAutoscaler({scaler.deployment!r}, {scaler.min_replicas}, "
                f"{scaler.max_replicas}, metrics=[Metric(kind={metric.kind!r}, name={metric.name!r}, {target}, "
                "source=...)])]"
            )


def load_changes(world: World, workload: str) -> bool:
    """Return whether the CPU demand of a workload changes during the run, as a load or as its pods' samples."""
    owner = world.workloads.owner(workload)
    if world.requests is not None and owner in world.requests.owners:
        return True
    load = world.usage.loads_by_owner.get(owner)
    if isinstance(load, RecordedLoad):
        return bool((load.cpu_milli[load.times_ns < world.until_ns] != load.cpu_milli[0]).any())
    if load is not None:
        return load.varies
    if (series := world.usage.series) is None:
        return False
    cpu = world.state.schema.names.index(CPU)
    rows = np.flatnonzero(world.state.pod_owner == owner)
    rows = rows[series.covers(rows, cpu)]
    return len(rows) > 0 and not np.allclose(series.peaks(rows, cpu), series.means(rows, cpu))


def _has_other_level(inputs: RunInputs, workload: str) -> bool:
    """Return whether the argument `loads` gives a workload another demand than it had when its metric was measured.

    If that demand is unknown, it is taken to be within the requests of the replicas.
    """
    if workload not in inputs.loads:
        return False
    part = next(part for part in inputs.parts if isinstance(part, Deployment | StatefulSet) and part.name == workload)
    start_ns = np.zeros(1, dtype=np.int64)
    given_milli = inputs.loads[workload].at(start_ns).item()
    if part.load is not None:
        return not math.isclose(given_milli, part.load.at(start_ns).item(), rel_tol=_TOLERANCE)
    return bool(given_milli > part.replicas * amount(CPU, part.requests.get(CPU, 0)) > 0)

"""Changes to the requests of the pods of a simulation."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from k8slab.datasets import Workload
from k8slab.domain.cluster.resources import MEMORY
from k8slab.domain.dates import with_attributes
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError
from k8slab.simulation.workloads.random_usage import RandomUsage
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.specs import Part, PodStream
from k8slab.simulation.workloads.usage import Usage
from k8slab.units import Quantity, amount, scaled_up
from k8slab.validation import check_number
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.workloads.usage_input import GivenUsage


def higher_memory_requests(simulation: RunInputs, factor: float) -> dict[str, Any]:
    """Multiply the memory requests of all pods, but keep what the pods use.

    Usage that is a fraction of the requests is divided by the factor. A limit below the new request rises to the
    request. A pod of a trace for which a `RecordedUsage` has no samples still uses its whole request.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    factor : float
        At least 1.

    Returns
    -------
    dict
        The arguments `workload`, `usage` and `updates`.

    Raises
    ------
    InputError
        If pods run at the start, because their nodes may not hold the new requests.
    """
    check_number(factor, "factor", 1)
    if has_initial_pods(simulation):
        raise InputError("cannot raise the requests of the pods that run at the start. Change those in the dump")
    usage = simulation.usage
    # Without such a usage, the pods of a trace use exactly their requests, so their requests must not change.
    covers_traces = isinstance(usage, Usage | RandomUsage | RecordedUsage)
    with collected_warnings():  # The new amounts are plain numbers of bytes on purpose.
        parts = [
            part if isinstance(part, Workload) and not covers_traces else _raised_part(part, factor)
            for part in simulation.parts
        ]
        updates = [
            update if update.requests is None else replace(update, requests=_raised(update.requests, factor))
            for update in simulation.updates
        ]
        return {"workload": parts, "usage": _lowered(usage, factor), "updates": updates}


def has_initial_pods(simulation: RunInputs) -> bool:
    """Return whether a simulation starts with pods on its nodes, or continues a dump."""
    return simulation.continues_dump or bool(len(simulation.cluster.bound or ()))


def _raised_part(part: Part, factor: float) -> Part:
    if isinstance(part, Workload):
        requests = part.requests.copy()
        column = part.schema.index(MEMORY)
        requests[:, column] = [scaled_up(request, factor) for request in requests[:, column].tolist()]
        return replace(part, requests=requests)
    usage = replace(part.usage, memory=part.usage.memory / factor)
    if isinstance(part, PodStream):
        pods: Any = _raised_part(part.pods, factor)
        return replace(part, pods=pods, usage=usage)
    raised = _raised(part.requests, factor)
    limits = part.limits
    if limits is not None and MEMORY in limits:
        limits = {**limits, MEMORY: max(amount(MEMORY, limits[MEMORY]), amount(MEMORY, raised[MEMORY]))}
    return replace(part, requests=raised, limits=limits, usage=usage)


def _raised(requests: Mapping[str, Quantity], factor: float) -> Mapping[str, Quantity]:
    if MEMORY not in requests:
        return requests
    return {**requests, MEMORY: scaled_up(amount(MEMORY, requests[MEMORY]), factor)}


def _lowered(usage: GivenUsage | None, factor: float) -> GivenUsage | None:
    """Return the usage with its fractions of memory divided by the factor."""
    if isinstance(usage, Usage | RandomUsage):
        return replace(usage, memory=usage.memory / factor)
    if isinstance(usage, dict):
        return {
            name: replace(workload_usage, memory=workload_usage.memory / factor)
            for name, workload_usage in usage.items()
        }
    if isinstance(usage, RecordedUsage) and "memory_fraction" in (frame := usage.frame):
        changed = RecordedUsage(frame.assign(memory_fraction=frame["memory_fraction"] / factor))
        return with_attributes(changed, __k8slab_dates__=usage.__k8slab_dates__)
    return usage

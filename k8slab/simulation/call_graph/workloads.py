"""The workloads that are the services of a graph, and the inputs of a simulation that do not combine with one."""

from collections.abc import Sequence
from typing import Any

from k8slab.domain.dates import with_attributes
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.call_graph.settings import CallGraph
from k8slab.simulation.call_graph.topology import matching_names, topology_of
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, Part, StatefulSet
lazy from k8slab.simulation.runtime.settings import RunInputs


def checked_call_graph(graph: Any, inputs: RunInputs) -> CallGraph:
    """Return the argument `call_graph` of a simulation. Raises InputError unless it fits the other inputs."""
    if not isinstance(graph, CallGraph):
        raise InputError(
            f"call_graph is a {type(graph).__name__}; expected k8slab.simulation.CallGraph(calls, cpu_time=..., "
            "rate=..., goal=...)"
        )
    _check_services(graph, inputs)
    return graph


def service_workloads(graph: CallGraph, parts: Sequence[Part]) -> list[Deployment | StatefulSet]:
    """Return the workload of each service. A name can leave out the namespace if only one workload has it."""
    named = [part for part in parts if isinstance(part, Deployment | StatefulSet | DaemonSet | Job)]
    by_name = {f"{part.namespace}/{part.name}": part for part in named if "/" not in part.name}
    by_name |= {part.name: part for part in named}
    found: dict[str, Deployment | StatefulSet] = {}
    for service in topology_of(graph).services:
        matches = [service.name] if service.name in by_name else matching_names(service.name, list(by_name))
        if not matches:
            hint = "Each service of the call graph must be a Deployment or a StatefulSet."
            raise UnknownName("workload", service.name, [part.name for part in named], hint)
        if len(matches) > 1:
            raise InputError(f"CallGraph: {service.name!r} can mean {' or '.join(matches)}. Add its namespace")
        part = by_name[matches[0]]
        if not isinstance(part, Deployment | StatefulSet):
            raise InputError(f"CallGraph: {part.name!r} is not a Deployment or a StatefulSet, so it is no service")
        if part.name in found:
            raise InputError(f"CallGraph: the workload {part.name!r} has two names, such as {service.name!r}. Use one")
        found[part.name] = part
    return list(found.values())


def _check_services(graph: CallGraph, inputs: RunInputs) -> None:
    """Raise InputError unless each service is a workload whose CPU usage and response times have no other source."""
    measured = {getattr(item, "workload", None) for item in inputs.reporters if hasattr(item, "__k8slab_meter__")}
    for part in service_workloads(graph, inputs.parts):
        if not measured.isdisjoint((part.name, f"{part.namespace}/{part.name}")):
            raise InputError(
                f"{part.name!r} is a service of the call graph, which gives its response times in "
                "frames.service_calls. Remove its ResponseTime"
            )
        if part.name in inputs.loads or (part.load is not None and not isinstance(part, Imported)):
            raise InputError(
                f"{part.name!r} is a service of the call graph, whose calls decide its CPU usage. Remove its load, "
                "and pass its requests per second to CallGraph as rate"
            )


def with_estimated_load(graph: CallGraph, parts: Sequence[Part]) -> list[str]:
    """Return the services whose load was estimated from the HPA of a dump. Their calls replace that load."""
    return [part.name for part in service_workloads(graph, parts) if part.load is not None]


def without_estimated_loads(graph: CallGraph, parts: Sequence[Part]) -> list[Part]:
    """Return the parts without the loads of `with_estimated_load`."""
    names = with_estimated_load(graph, parts)
    return [with_attributes(part, load=None) if getattr(part, "name", None) in names else part for part in parts]

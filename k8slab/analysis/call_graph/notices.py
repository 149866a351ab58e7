"""What limits the conclusions about the requests of a run."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from k8slab.analysis.call_graph.summary import service_names
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.simulation.call_graph.results import Results
from k8slab.simulation.call_graph.service_limits import main_container
from k8slab.simulation.call_graph.workloads import service_workloads, with_estimated_load
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.units import counted, format_duration, listed
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation.call_graph.settings import CallGraph

# This share of the requests is enough to set the p99.
_MANY_OVERDUE: Final = 0.01


def request_notices(run: RunRecord, graph: CallGraph, results: Results) -> list[Notice]:
    """Return the notices of a run with a call graph."""
    return [*_unfinished(results), *_late_retries(results, service_names(run)), *_of_dump(run, graph)]


def _unfinished(results: Results) -> Iterator[Notice]:
    if results.overdue_count > _MANY_OVERDUE * results.totals()["finished"][-1]:
        message = (
            f"The run ended with {counted(results.overdue_count, 'overdue request')} in flight. They count as missed, "
            "but the response times and the failures leave them out. Run for longer, until the backlog has drained."
        )
        yield Notice("unfinished-requests", message, results.overdue_count)


def _late_retries(results: Results, names: list[str]) -> Iterator[Notice]:
    """Yield a notice if a caller times out no later than a callee whose failed calls it should retry."""
    services = results.topology.services
    has_failed = np.asarray(results.totals()["failed"] > 0)
    for route in results.topology.routes:
        callee = services[route.destination]
        if route.source < 0 or not callee.retries or not has_failed[route.destination]:
            continue
        if callee.timeout_s >= services[route.source].timeout_s:
            source, destination = names[route.source], names[route.destination]
            timeout = format_duration(round(services[route.source].timeout_s * SECOND_NS))
            message = (
                f"A call of {destination} that times out is retried too late, because the caller of {source} has given "
                f"up after {timeout}. Give {destination} a shorter timeout than {source}."
            )
            yield Notice("late-retries", message)
            return


def _of_dump(run: RunRecord, graph: CallGraph) -> Iterator[Notice]:
    parts = run.simulation.parts
    if names := with_estimated_load(graph, parts):
        message = f"The calls of the call graph replace the load that was estimated from the HPA of {listed(names)}."
        yield Notice("read-as", message, len(names))
    containers = [
        f"{main_container(part.declared)} of {part.name}"
        for part in service_workloads(graph, parts)
        if isinstance(part, ImportedWorkload) and part.declared and len(part.declared.running) > 1 and not part.limits
    ]
    if containers:
        message = (
            "In a pod with several containers, calls are assumed to run under the CPU limit of the one with the "
            f"largest request: {listed(containers)}."
        )
        yield Notice("assumed-usage", message, len(containers))

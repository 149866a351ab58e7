"""Add a call graph to a run."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.datasets.tables.measures import CheckedTable
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.limits import CALLS, SERVICE_STEPS
from k8slab.simulation.call_graph.cpu_samples import SeriesWithCalls
from k8slab.simulation.call_graph.driver import STEP_NS, RequestDriver
from k8slab.simulation.call_graph.engine import RequestEngine
from k8slab.simulation.call_graph.rates import expected_requests, rate_steps, warn_if_too_short
from k8slab.simulation.call_graph.replay import Replays
from k8slab.simulation.call_graph.results import Results
from k8slab.simulation.call_graph.settings import CallGraph
from k8slab.simulation.call_graph.topology import topology_of
from k8slab.simulation.call_graph.workloads import service_workloads
from k8slab.simulation.call_graph.zones import Zones
from k8slab.simulation.jobs.completion import expected_end_ns
from k8slab.simulation.workloads.recorded_series import RecordedSeries
from k8slab.simulation.workloads.specs import Deployment, StatefulSet
from k8slab.units import format_duration
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.runtime.world import World

LONG_RUN: Final = "long-run"
# A run of this many calls takes minutes.
_MANY_CALLS: Final = 500_000_000


def build_call_graph(world: World, inputs: RunInputs, graph: CallGraph) -> None:
    """Add the driver, and make its calls the CPU usage of the services."""
    length_ns = world.calendar.duration_ns or expected_end_ns(world.workload_parts)
    topology = topology_of(graph)
    workloads = service_workloads(graph, inputs.parts)
    _refuse_recorded_cpu(world, workloads)
    owners = np.array([world.workloads.owner(part.name) for part in workloads])
    SERVICE_STEPS.check(length_ns // STEP_NS * (len(owners) + len(topology.kinds)), "CallGraph")
    rates = [rate_steps(kind.rate) for kind in topology.kinds]
    call_count = 0.0
    for kind, steps in zip(topology.kinds, rates, strict=True):
        call_count += expected_requests(steps, length_ns) * kind.call_count
        warn_if_too_short(kind.rate, length_ns)
    CALLS.check(call_count, f"CallGraph, in a run of {format_duration(length_ns)}")
    if call_count > _MANY_CALLS:
        message = (
            f"This run simulates about {call_count / 1e9:.1f} billion calls, and each billion takes several minutes. "
            "ResponseTime is much faster, if the services can be studied one by one."
        )
        emit_warnings([Notice(LONG_RUN, message)])

    labels = world.cluster.labels.get(ZONE)
    zone_names = {*(() if labels is None else labels.compact().values), *world.launch_labels.get(ZONE, ())}
    zones = Zones(graph.round_trips if isinstance(graph.round_trips, CheckedTable) else None, zone_names)
    seeds = world.streams.generator("requests").integers(2**63, size=len(topology.kinds) + 1)
    driver = world.requests = RequestDriver(
        world,
        owners,
        engine=RequestEngine(topology, rates, seeds),
        replays=Replays(world, inputs, owners, zones),
        results=Results(topology, inputs._warmup_ns),
        warmup_ns=inputs._warmup_ns,
    )
    world.calendar.add(driver)
    world.usage.set_services(owners)
    given = None if world.usage.series is None else world.usage.series.source
    world.usage.series = SeriesWithCalls(world, given, driver)


def _refuse_recorded_cpu(world: World, workloads: Sequence[Deployment | StatefulSet]) -> None:
    """Raise InputError if the argument `usage` has measured the CPU of a service."""
    if world.usage.series is None or not isinstance(recorded := world.usage.series.source, RecordedSeries):
        return
    for part in workloads:
        if recorded.has_cpu(world.workloads.owner(part.name), part):
            raise InputError(
                f"usage has the CPU of {part.name!r}, but the calls of the call graph decide that. Leave its CPU out "
                "of the table. Its CPU usage divided by its calls per second is its cpu_time"
            )

"""Say where topology-aware placement did not apply."""

from collections.abc import Iterator

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.topology import TopologyPlacer
from k8slab.datasets.workload import Workload
from k8slab.domain.cluster.job_columns import PREFERRED_TOPOLOGY, SLICE_TOPOLOGY
from k8slab.domain.notices import Notice
from k8slab.simulation.runtime.world import World
from k8slab.units import counted, joined


def topology_notices(world: World) -> list[Notice]:
    """Return notices on the requests that no topology has served, and on the jobs that a topology could not place."""
    scheduler = world.scheduler
    if isinstance(scheduler, JobScheduler) and scheduler.parts.topology is not None:
        return list(_queue_notices(scheduler.parts.topology, scheduler))
    if world.parts.kueue is not None and world.parts.kueue.kueue.nodes is not None:
        return []
    traces = [part for part in world.workload_parts if isinstance(part, Workload)]
    columns = [key for key in (PREFERRED_TOPOLOGY, SLICE_TOPOLOGY) if any(key in trace.labels for trace in traces)]
    if not columns:
        return []
    message = f"Ignored {joined(columns)}, which needs a Topology in the queue policy or in Kueue's configuration."
    return [Notice("topology-unused", message)]


def _queue_notices(placer: TopologyPlacer, scheduler: JobScheduler) -> Iterator[Notice]:
    if declined := placer.declined:
        example = scheduler.parts.table.name_of(min(declined))
        message = (
            f"The placement policy, not the topology, placed {counted(len(declined), 'job')} with unequal pods or "
            f"inter-pod constraints, such as {example}. The policy has kept only a required level."
        )
        yield Notice("topology-declined", message, len(declined))
    if scheduler.has_autoscaler and any(request.required or request.slices for request in placer.requests):
        message = (
            "Node autoscalers see pods one by one, so they add no node that only a required level or a slice needs."
        )
        yield Notice("topology-no-scale-up", message)

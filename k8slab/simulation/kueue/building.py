"""Add Kueue to a run: find the queue and the priority of each job, and the quota that its pods count against."""

from collections.abc import Iterable, Sequence
from functools import cache
from typing import Final

import numpy as np

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.kueue.controller import KueueController, ManagedJobs
from k8slab.application.kueue.node_watcher import NodeWatcher
from k8slab.application.kueue.pod_sets import QuotaResource, Template
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, PodColumns, Tolerations
from k8slab.domain.cluster.devices import MILLI_PER_GPU, MODEL_LABELS, SPEC_LABEL
from k8slab.domain.cluster.job_columns import SLICE_SIZE
from k8slab.domain.cluster.pod_spec import NodeTerm, PodSpec, Requirement
from k8slab.domain.cluster.resources import GPU, PODS, is_gpu
from k8slab.domain.kueue.config import POD_SET_LABEL, PRIORITY_LABEL, QUEUE_LABEL, KueueConfig
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.domain.notices import Notice
from k8slab.domain.topology.columns import REQUEST_LABELS, request_of
from k8slab.errors import InputError, UnknownName
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation.jobs.sources import BarePods
from k8slab.simulation.kueue.settings import Kueue
from k8slab.simulation.runtime.world import World
from k8slab.simulation.workloads.specs import Job
from k8slab.units import joined

_QUEUE_COLUMNS: Final = (QUEUE_LABEL, "queue")
_PRIORITY_COLUMNS: Final = (PRIORITY_LABEL, "priority_class")


def build_kueue(world: World, settings: Kueue) -> None:
    """Let Kueue manage the jobs of traces and streams. Raises InputError if one has no LocalQueue."""
    assert isinstance(world.scheduler, JobScheduler)
    _check_workloads(world)
    pods = world.state.pod_columns(np.arange(world.state.pod_count))
    queues, used_keys = _queues_of_jobs(world, world.scheduler, pods, settings)
    template, templates = _templates(pods, world.jobs.bare, settings.config)
    watcher = None
    if settings.config.topologies:
        if isinstance(world.scheduler.placer, PlacementService):
            world.scheduler.placer.expect_assigned_nodes()
        watcher = NodeWatcher(world.state, world.scheduler.parts.table, settings.config)
    kueue = KueueScheduler(settings.config, settings.eviction_delay_ns, watcher.usage if watcher else None)
    controller = KueueController(kueue, world.scheduler, ManagedJobs(queues, template, templates), watcher)
    controller.notices = tuple(_unused_notices(world, settings, used_keys))
    world.parts.kueue = controller
    world.calendar.add(controller)


def _check_workloads(world: World) -> None:
    for owner, name in enumerate(world.workloads.names):
        if QUEUE_LABEL in world.workloads.spec(owner).labels:
            raise InputError(
                f"{name} has the label {QUEUE_LABEL}, but only the jobs of a trace or stream can be queued"
            )


def _queues_of_jobs(
    world: World, scheduler: JobScheduler, pods: PodColumns, settings: Kueue
) -> tuple[dict[int, tuple[str, int]], set[str]]:
    """Return `ManagedJobs.queues`, and the queues and tenants that the jobs name."""
    config = settings.config
    table = scheduler.parts.table
    jobs = np.flatnonzero(~table.per_job(np.logical_or, world.state.pod_alive))
    first_pods = table.members[table.first[jobs]]
    tenants = list(table.tenants)
    short_names = (name.partition("/")[2] for name in config.local_queues)
    known = {*settings.local_queues, *config.priority_classes, *short_names}
    queue_names = _texts(pods, first_pods, _QUEUE_COLUMNS, known)
    class_names = _texts(pods, first_pods, _PRIORITY_COLUMNS, known)
    local_queue_of = cache(settings.local_queue_of)
    queues = {}
    used_keys = set()
    for job, queue, priority_class in zip(jobs.tolist(), queue_names, class_names, strict=True):
        tenant = tenants[table.tenant[job]]
        used_keys.add(queue or tenant)
        if priority_class and priority_class not in config.priority_classes:
            hint = f"Pod {world.state.pod_name(table.pods_of(job).item(0))} names it."
            raise UnknownName("WorkloadPriorityClass", priority_class, config.priority_classes, hint)
        if local_queue := local_queue_of(tenant, queue):
            priority = config.priority_classes[priority_class] if priority_class else table.priority.item(job)
            queues[job] = local_queue, priority
    return queues, used_keys


def _unused_notices(world: World, settings: Kueue, used_keys: set[str]) -> Iterable[Notice]:
    if unused := sorted(set(settings.local_queues) - used_keys - {"*"}):
        text = f"Ignored the LocalQueue given for {joined(unused)}, which is not the queue or tenant of any job."
        yield Notice("kueue-unused", text, len(unused))
    if bypassing := [part.name for part in world.workload_parts if isinstance(part, Job)]:
        text = (
            f"No quota limits the Job workload {joined(bypassing)}. Kueue manages only the jobs of traces and streams."
        )
        yield Notice("kueue-unused", text, len(bypassing))


def quota_resources(names: Sequence[str], config: KueueConfig) -> list[QuotaResource]:
    """Return `Template.resources`. The milli-GPUs of traces count as whole units of the quotas' GPU resource."""
    covered = dict.fromkeys(quota.resource for quota in config.quotas)
    gpus = sorted(filter(is_gpu, covered), key=lambda name: name != "nvidia.com/gpu")
    resources = []
    for column, name in enumerate(names):
        if name == GPU and gpus and GPU not in covered:
            resources.append(QuotaResource(column, gpus[0], MILLI_PER_GPU))
        elif name != PODS:
            resources.append(QuotaResource(column, name, 1))
    return [resource for resource in resources if not resource.name.startswith(config.excluded_prefixes)]


def _texts(pods: PodColumns, rows: Ints, keys: Sequence[str], known: set[str]) -> list[str | None]:
    """Return for each row the first value that it has among these labels and numeric columns.

    A numeric column counts only if one of its values is a known name, because some traces call the wait time "queue".
    """
    found: list[str | None] = [None] * len(rows)
    for key in keys:
        if key in pods.labels:
            found = [old or new for old, new in zip(found, pods.labels[key].take(rows).to_array(), strict=True)]
        elif key in pods.arrays:
            numbers = [None if np.isnan(number) else f"{number:.15g}" for number in pods.arrays[key][rows].tolist()]
            if not known.isdisjoint(numbers):
                found = [old or new for old, new in zip(found, numbers, strict=True)]
    return found


def _templates(pods: PodColumns, sources: Sequence[BarePods], config: KueueConfig) -> tuple[Ints, list[Template]]:
    """Return the template of each pod, and the distinct templates."""
    names = pods.labels.get(POD_SET_LABEL, Codes.none(len(pods)))
    models = pods.labels.get(SPEC_LABEL, Codes.none(len(pods)))
    resources = quota_resources(pods.schema.names, config)
    source = np.full(len(pods), -1)
    for number, bare in enumerate(sources):
        source[bare.rows] = number
    keys = np.column_stack([source, names.codes, models.codes, pods.tolerations.codes, pods.specs.codes])
    if config.topologies:
        sizes = np.unique(pods.arrays.get(SLICE_SIZE, np.zeros(len(pods))), return_inverse=True)[1]
        keys = np.column_stack([keys, sizes, *(pods.labels[key].codes for key in REQUEST_LABELS if key in pods.labels)])
    _, first, inverse = np.unique(keys, axis=0, return_index=True, return_inverse=True)
    templates = []
    for row in first.tolist():
        tolerations = pods.tolerations[row] or ()
        spec = pods.specs[row] or PodSpec()
        imputed = sources[source[row]].imputed_resources if source[row] >= 0 else ()
        template = Template(
            name=names[row] or "",
            tolerations=tolerations,
            spec=spec,
            unsuitable=_unsuitable_flavors(config, tolerations, spec, models[row]),
            resources=[resource for resource in resources if resource.name not in imputed],
            gpu_models=tuple(filter(None, (models[row] or "").split("|"))),
            topology=request_of(pods, row) if config.topologies else None,
        )
        templates.append(template)
    return inverse.reshape(-1), templates


def _unsuitable_flavors(
    config: KueueConfig, tolerations: Tolerations, spec: PodSpec, gpu_models: str | None
) -> frozenset[str]:
    """Return the flavors that exclude a pod. Its GPU models, joined by "|", count as a node affinity."""
    unsuitable = config.unsuitable_flavors(tolerations, spec)
    if gpu_models:
        rules = tuple(Requirement(key, "In", tuple(gpu_models.split("|"))) for key in MODEL_LABELS)
        unsuitable |= config.unsuitable_flavors(tolerations, PodSpec(node_required=(NodeTerm(rules),)))
    return unsuitable

"""Add Kueue to a run: find the queue and the priority of each job, and the quota that its pods count against."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Final

import numpy as np

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.kueue.controller import KueueController, ManagedJobs, Template
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, PodColumns
from k8slab.domain.devices import MILLI_PER_GPU, MODEL_LABELS, SPEC_LABEL
from k8slab.domain.kueue.config import POD_SET_LABEL, PRIORITY_LABEL, QUEUE_LABEL, KueueConfig
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.domain.notices import Notice
from k8slab.domain.pod_spec import NodeTerm, PodSpec, Requirement
from k8slab.domain.resources import GPU, PODS, is_gpu
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.jobs.elastic import has_size_ranges
from k8slab.simulation.jobs.sources import BarePods
from k8slab.simulation.kueue.settings import Kueue
from k8slab.simulation.runtime.world import World
from k8slab.simulation.workloads.specs import Job
from k8slab.units import joined

_QUEUE_COLUMNS: Final = (QUEUE_LABEL, "queue")
_PRIORITY_COLUMNS: Final = (PRIORITY_LABEL, "priority_class")


def build_kueue(world: World, settings: Kueue) -> None:
    """Let Kueue manage the jobs of traces and streams. Raises InputError if one has no LocalQueue."""
    scheduler, state, config = world.scheduler, world.state, settings.config
    assert isinstance(scheduler, JobScheduler)
    for owner, name in enumerate(world.workloads.names):
        if QUEUE_LABEL in world.workloads.spec(owner).labels:
            raise InputError(
                f"{name} has the label {QUEUE_LABEL}, but only the jobs of a trace or stream can be queued"
            )
    if any(map(has_size_ranges, world.workload_parts)):
        raise InputError("elastic jobs are not modeled under Kueue. Remove their size ranges")
    table, pods = scheduler.parts.table, state.pod_columns(np.arange(state.pod_count))
    jobs = np.flatnonzero(~table.per_job(np.logical_or, state.pod_alive))
    leaders, tenants = table.members[table.first[jobs]], list(table.tenants)
    local_queue_of, queues = cache(settings.local_queue_of), {}
    known = {
        *settings.local_queues,
        *config.priority_classes,
        *(name.partition("/")[2] for name in config.local_queues),
    }
    named = zip(*(_texts(pods, leaders, keys, known) for keys in (_QUEUE_COLUMNS, _PRIORITY_COLUMNS)), strict=True)
    unused = set(settings.local_queues) - {"*"}
    for job, (queue, priority_class) in zip(jobs.tolist(), named, strict=True):
        unused.discard(queue or tenants[table.tenant[job]])
        if priority_class and priority_class not in config.priority_classes:
            hint = f"Pod {state.pod_name(table.pods_of(job).item(0))} names it."
            raise UnknownName("WorkloadPriorityClass", priority_class, config.priority_classes, hint)
        if local_queue := local_queue_of(tenants[table.tenant[job]], queue):
            queues[job] = local_queue, config.priority_classes.get(priority_class or "", table.priority.item(job))
    managed = ManagedJobs(queues, *_templates(pods, world.jobs.bare, config))
    world.parts.kueue = KueueController(KueueScheduler(config, settings.eviction_delay_ns), scheduler, managed)
    world.calendar.add(world.parts.kueue)
    bypassing = [part.name for part in world.workload_parts if isinstance(part, Job)]
    for names, text in (
        (sorted(unused), "Ignored the LocalQueue given for {}, which is not the queue or tenant of any job."),
        (bypassing, "No quota limits the Job workload {}. Kueue manages only the jobs of traces and streams."),
    ):
        if names:
            world.parts.kueue.notices += (Notice("kueue-unused", text.format(joined(names)), len(names)),)


def quota_resources(names: Sequence[str], config: KueueConfig) -> list[tuple[int, str, int]]:
    """Return `Template.resources`. The milli-GPUs of traces count as whole units of the quotas' GPU resource."""
    covered = dict.fromkeys(quota.resource for quota in config.quotas)
    gpus = sorted(filter(is_gpu, covered), key=lambda name: name != "nvidia.com/gpu")
    renamed = {GPU: (gpus[0], MILLI_PER_GPU)} if gpus and GPU not in covered else {}
    resources = [(column, *renamed.get(name, (name, 1))) for column, name in enumerate(names) if name != PODS]
    return [entry for entry in resources if not entry[1].startswith(config.excluded_prefixes)]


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
    names, models = (pods.labels.get(key, Codes.none(len(pods))) for key in (POD_SET_LABEL, SPEC_LABEL))
    resources, source = quota_resources(pods.schema.names, config), np.full(len(pods), -1)
    for number, bare in enumerate(sources):
        source[bare.rows] = number
    keys = np.column_stack([source, *(column.codes for column in (names, models, pods.tolerations, pods.specs))])
    _, first, inverse = np.unique(keys, axis=0, return_index=True, return_inverse=True)
    templates = []
    for row in first.tolist():
        tolerations, spec, accepted = pods.tolerations[row] or (), pods.specs[row] or PodSpec(), models[row]
        rules = [Requirement(key, "In", tuple(accepted.split("|"))) for key in MODEL_LABELS] if accepted else []
        specs = spec, PodSpec(node_required=(NodeTerm(tuple(rules)),))
        unsuitable = [
            name for name, flavor in config.flavors.items() if not all(flavor.suits(tolerations, one) for one in specs)
        ]
        imputed = sources[source[row]].imputed_resources if source[row] >= 0 else ()
        stated = [entry for entry in resources if entry[1] not in imputed]
        templates.append(Template(names[row] or "", tolerations, spec, frozenset(unsuitable), stated))
    return inverse.reshape(-1), templates

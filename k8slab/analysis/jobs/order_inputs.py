"""Find the queues whose order depends on a value that the jobs lack."""

from contextlib import suppress
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.application.jobs.queue_policy import KUBERNETES
from k8slab.application.jobs.queued_job import QueuedJob
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.table import JobTable
from k8slab.domain.cluster.devices import MILLI_PER_UNIT
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS, is_scalar
from k8slab.domain.notices import Notice
from k8slab.errors import UnknownName
from k8slab.policies.absent_resources import ABSENT_RESOURCE, nonzero_resources
from k8slab.units import joined
lazy from k8slab.simulation.runtime.world import World

# The attributes that a trace may lack, and the column of the job table behind each.
_OPTIONAL: Final = {"priority": "priority", "tenant": "tenant", "tenant_share": "tenant"}
# The attributes for requests, and the words for their resources.
_REQUESTS: Final = {"gpus": "GPUs", "attained_gpu_s": "GPUs", "cpu": "CPU", "memory_bytes": "memory"}
# An order can take another branch for each job, so it is tried on several.
_WATCHED_JOBS: Final = 16


class _WatchedJob:
    """Stands in for a `QueuedJob`, and records what is read."""

    def __init__(self, job: QueuedJob, attributes: set[str], columns: set[str]) -> None:
        self._job = job
        self._attributes = attributes
        self._columns = columns

    def __getattr__(self, name: str) -> Any:
        self._attributes.add(name)
        return getattr(self._job, name)

    def __getitem__(self, name: str) -> Any:
        self._columns.add(name)
        return self._job[name]


def order_notices(world: World) -> list[Notice]:
    """Return a notice for each value that the queue's order reads, but that is absent or never varies."""
    scheduler = world.scheduler
    if not isinstance(scheduler, JobScheduler) or scheduler.parts.queue.order is KUBERNETES.order:
        return []
    queue = scheduler.parts.queue
    table = scheduler.parts.table
    if table.count < 2:
        return []
    inputs = scheduler.order_inputs(world.clock.now())
    attributes = set[str]()
    columns = set[str]()
    custom_attributes = set[str]()  # the attributes that the user's own orders read
    for order in filter(None, (queue.order, queue.backfill_order)):
        order_attributes = set[str]()
        for job in np.unique(np.linspace(0, table.count - 1, _WATCHED_JOBS).astype(np.int64)).tolist():
            with suppress(Exception), np.errstate(all="ignore"):  # the run reports the errors of real passes
                order(_WatchedJob(QueuedJob(inputs, job), order_attributes, columns))  # type: ignore[arg-type]
        attributes |= order_attributes
        # The built-in orders that read GPUs use cores for jobs without GPUs, so they need no notice.
        if not str(getattr(order, "__module__", "")).startswith("k8slab."):
            custom_attributes |= order_attributes
    values = {}
    with suppress(UnknownName):
        values = {f"value in the column {name!r}": table.column(name) for name in sorted(columns)}
    values |= {name: getattr(table, name) for attribute, name in _OPTIONAL.items() if attribute in attributes}
    texts = [
        f"All {table.count:,} jobs have the same {name}, so the queue {queue.name} cannot order them by it."
        for name, column in values.items()
        if len(pd.unique(column[: table.count])) == 1
    ]
    absent = [Notice(ABSENT_RESOURCE, text) for text in _absent_request_texts(queue.name, custom_attributes, table)]
    return [*(Notice("order-input", text, table.count) for text in texts), *absent]


def _absent_request_texts(queue: str, attributes: set[str], table: JobTable) -> list[str]:
    """Describe the requests that an order reads although no job has them, and name the jobs' actual requests."""
    requested = [name for name in nonzero_resources(table.resources, table.total[: table.count].T) if name != PODS]
    by_attribute = {
        "gpus": table.total_gpus[: table.count].any(),
        "cpu": CPU in requested,
        "memory_bytes": MEMORY in requested,
    }
    # Both dicts map the word for a resource to the job attribute that reads it, such as "GPUs" to "gpus".
    present = {_REQUESTS[attribute]: attribute for attribute, is_requested in by_attribute.items() if is_requested}
    absent = {}
    for attribute in sorted(attributes & _REQUESTS.keys()):
        word = _REQUESTS[attribute]
        if word not in present:
            absent[word] = attribute
    others = [f"{word} (job.{attribute})" for word, attribute in present.items()]
    others += [name for name in requested if is_scalar(name) and name not in MILLI_PER_UNIT]
    hint = f" The jobs request {joined(others)}." if others else ""
    return [
        f"No job requests {word}, so job.{attribute} is always 0 in the order of the queue {queue}.{hint}"
        for word, attribute in absent.items()
    ]

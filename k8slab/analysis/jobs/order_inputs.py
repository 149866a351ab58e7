"""Find the queues whose order depends on a value that the jobs lack."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import pandas as pd

from k8slab.application.jobs.queue_policy import KUBERNETES
from k8slab.application.jobs.queued_job import QueuedJob
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.domain.notices import Notice

if TYPE_CHECKING:
    from k8slab.simulation.runtime.world import World

# The attributes that a trace may lack, and the column of the job table behind each.
_OPTIONAL: Final = {"priority": "priority", "tenant": "tenant", "tenant_share": "tenant"}


class _WatchedJob:
    """Stands in for a `QueuedJob`, and records what is read."""

    def __init__(self, job: QueuedJob) -> None:
        self._job, self.attributes, self.columns = job, set[str](), set[str]()

    def __getattr__(self, name: str) -> Any:
        self.attributes.add(name)
        return getattr(self._job, name)

    def __getitem__(self, name: str) -> Any:
        self.columns.add(name)
        return self._job[name]


def order_notices(world: World) -> list[Notice]:
    """Return a notice for each optional value that the queue's order reads, but that is equal for all jobs."""
    scheduler = world.scheduler
    if not isinstance(scheduler, JobScheduler) or scheduler.parts.queue.order is KUBERNETES.order:
        return []
    queue, table = scheduler.parts.queue, scheduler.parts.table
    if table.count < 2:
        return []
    job = _WatchedJob(QueuedJob(scheduler.order_inputs(world.clock.now()), 0))
    values = {}
    with suppress(Exception), np.errstate(all="ignore"):  # the run reports the errors of real passes
        for order in filter(None, (queue.order, queue.backfill_order)):
            order(job)  # type: ignore[arg-type]
        values = {f"value in the column {name!r}": table.column(name) for name in sorted(job.columns)}
    values |= {name: getattr(table, name) for attribute, name in _OPTIONAL.items() if attribute in job.attributes}
    texts = [
        f"All {table.count:,} jobs have the same {name}, so the queue {queue.name} cannot order them by it."
        for name, column in values.items()
        if len(pd.unique(column[: table.count])) == 1
    ]
    return [Notice("order-input", text, table.count) for text in texts]

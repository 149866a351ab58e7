"""What each job asks for, kept from one call of an allocation function to the next."""

from __future__ import annotations

from operator import is_
from typing import TYPE_CHECKING, NamedTuple

from k8slab.application.jobs.baselines.amounts import GPUS, dominant_share, request, total, usual_size
from k8slab.application.jobs.reservations import Demand

if TYPE_CHECKING:
    from k8slab.application.jobs.active_job import ActiveJob
    from k8slab.application.jobs.allocation_capacity import Capacity


class Bid(NamedTuple):
    """What a job asks for at its size in the trace.

    sources   : objects of which one is replaced whenever the job's pods or the nodes change
    share     : the dominant share of the cluster
    least     : a smaller size with which an elastic job also starts, or else `size`
    could_run : whether the job runs, or would fit if no other did
    """

    sources: tuple[object, ...]
    size: int
    demand: Demand
    milli_gpus: float
    share: float
    least: int
    could_run: bool


def current_bid(job: ActiveJob, capacity: Capacity, last: Bid | None) -> Bid:
    """Return a job's last bid if that still holds, and otherwise a new one."""
    running = job._inputs.progress.running.get(job.number)
    sources = capacity._parts.tracker.waiting.get(job.number), running, capacity._supply
    if last is not None and all(map(is_, sources, last.sources)):
        return last
    size = usual_size(job)
    amounts = request(job, size)
    return Bid(
        sources,
        size,
        demand=Demand.of(job, size, capacity),
        milli_gpus=amounts.item(GPUS),
        share=dominant_share(amounts, total(capacity)),
        least=min(job.min_size, size) if job._is_elastic else size,
        could_run=running is not None or capacity.could_run(job),
    )

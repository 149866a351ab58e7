"""Changes to the placement policy, the job queue and Kueue."""

from __future__ import annotations

import math
from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, TypeVar

from k8slab import policies
from k8slab.application.jobs.queue_policy import as_queue
from k8slab.domain.api_parsing import expect_list
from k8slab.domain.kueue.config import Cohort, Quota
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.changes.nodes import larger_nodes
from k8slab.validation import check_number

if TYPE_CHECKING:
    from k8slab.simulation.kueue.settings import Kueue
    from k8slab.simulation.runtime.settings import RunInputs

Owner = TypeVar("Owner", bound=Cohort)

PACKING_POLICIES: Final = ("most-allocated", "best-fit")


def packing(simulation: RunInputs, like: str = "most-allocated", resources: Sequence[str] = ()) -> dict[str, Any]:
    """Give the policy the score of a packing policy in place of its own. Its filters and its preemption remain.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    like : {"most-allocated", "best-fit"}, default "most-allocated"
        The policy whose score and rule for ties to take.
    resources : sequence of str, optional
        The resources to pack, with equal weights. By default, CPU and memory.

    Returns
    -------
    dict
        The argument `policy`.
    """
    if like not in PACKING_POLICIES:
        raise UnknownName("packing policy", like, PACKING_POLICIES)
    weights = dict.fromkeys(expect_list(resources, "resources", "resource names", str), 1)
    model = policies.policy(like, resources=weights or None)
    name = f"{simulation.policy.name}+{like}"

    def change(profile: policies.Policy) -> policies.Policy:
        return replace(profile, name=name, summary=model.summary, scores=model.scores, ties=model.ties)

    # A policy that follows its cluster would get the scores of that release back.
    return {"policy": replace(simulation.policy.map_profiles(change), follows_cluster=False)}


def queue_order(simulation: RunInputs, queue: str) -> dict[str, Any]:
    """Use another queue policy with the topology of the present one.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    queue : str
        The name of a queue policy, such as "easy".

    Returns
    -------
    dict
        The argument `queue`.
    """
    return {"queue": replace(as_queue(queue), topology=simulation.queue.topology)}


def more_quota(
    simulation: RunInputs, factor: float, queues: Sequence[str] = (), *, with_nodes: bool = False
) -> dict[str, Any]:
    """Multiply Kueue's nominal quotas, and their borrowing and lending limits.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    factor : float
        At least 1. The new quotas are rounded up.
    queues : sequence of str, optional
        The ClusterQueues to change. By default, all ClusterQueues and cohorts.
    with_nodes : bool, default False
        Whether the nodes grow by the same factor, as the pool of a replay without a cluster must.

    Returns
    -------
    dict
        The argument `kueue`, and with `with_nodes`, `cluster`.
    """
    check_number(factor, "factor", 1)
    kueue = _copy_of_kueue(simulation)
    config = kueue.config
    names = expect_list(queues, "queues", "names of ClusterQueues", str)
    for name in names:
        if name not in config.cluster_queues:
            raise UnknownName("ClusterQueue", name, config.cluster_queues)
    changed = {name: _with_more_quota(config.cluster_queues[name], factor) for name in names or config.cluster_queues}
    kueue.config = replace(config, cluster_queues={**config.cluster_queues, **changed})
    if not names:
        cohorts = {name: _with_more_quota(cohort, factor) for name, cohort in config.cohorts.items()}
        kueue.config = replace(kueue.config, cohorts=cohorts)
    return {"kueue": kueue, **(larger_nodes(simulation, factor) if with_nodes else {})}


def best_effort_fifo(simulation: RunInputs) -> dict[str, Any]:
    """Give every ClusterQueue the queueing strategy BestEffortFIFO, so that a job that fits can overtake.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `kueue`.
    """
    kueue = _copy_of_kueue(simulation)
    queues = {name: replace(queue, is_strict=False) for name, queue in kueue.config.cluster_queues.items()}
    kueue.config = replace(kueue.config, cluster_queues=queues)
    return {"kueue": kueue}


def _copy_of_kueue(simulation: RunInputs) -> Kueue:
    if simulation.kueue is None:
        raise InputError("the simulation has no Kueue configuration to change")
    return copy(simulation.kueue)


def _with_more_quota(owner: Owner, factor: float) -> Owner:
    def scaled(limit: int | None) -> int | None:
        return None if limit is None else math.ceil(limit * factor)

    def change(quota: Quota) -> Quota:
        return quota._replace(
            nominal=math.ceil(quota.nominal * factor),
            borrowing_limit=scaled(quota.borrowing_limit),
            lending_limit=scaled(quota.lending_limit),
        )

    return replace(owner, quotas=tuple(map(change, owner.quotas)))

"""Changes to the placement policy, the job queue and Kueue."""

from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from typing import Any, Final

from k8slab import policies
from k8slab.application.jobs.queue_policy import as_queue
from k8slab.datasets import Cluster
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.kueue.config import Cohort, KueueConfig, Quota
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.changes.autoscalers import higher_maximum
from k8slab.simulation.changes.nodes import larger_nodes, more_nodes
from k8slab.units import scaled_up
from k8slab.validation import check_number
lazy from k8slab.simulation.kueue.building import quota_resources
lazy from k8slab.simulation.kueue.settings import Kueue
lazy from k8slab.simulation.runtime.settings import RunInputs

PACKING_POLICIES: Final = ("most-allocated", "best-fit")


def packing(simulation: RunInputs, like: str = "most-allocated", resources: Sequence[str] = ()) -> dict[str, Any]:
    """Replace the policy's scores with the score of a packing policy. The filters and the preemption remain.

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
    """Use another queue policy, with the topology of the current queue policy.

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
    simulation: RunInputs,
    factor: float,
    queues: Sequence[str] = (),
    *,
    with_nodes: bool = False,
    with_maximum: bool = False,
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
    with_maximum : bool, default False
        Whether the limits of the node autoscaler grow by the same factor, as in `higher_maximum`.

    Returns
    -------
    dict
        The argument `kueue`, and `cluster` or `autoscalers` if they grow too.
    """
    check_number(factor, "factor", 1)
    kueue = _copy_of_kueue(simulation)
    config = kueue.config
    if with_nodes and with_maximum:
        raise InputError("with_nodes and with_maximum are both set; expected at most one of them")
    names = _queue_names(config, queues)
    changed = {name: _with_more_quota(config.cluster_queues[name], factor) for name in names or config.cluster_queues}
    kueue.config = replace(config, cluster_queues={**config.cluster_queues, **changed})
    if not names:
        cohorts = {name: _with_more_quota(cohort, factor) for name, cohort in config.cohorts.items()}
        kueue.config = replace(kueue.config, cohorts=cohorts)
    if with_maximum:
        return {"kueue": kueue, **higher_maximum(simulation, factor)}
    return {"kueue": kueue, **(larger_nodes(simulation, factor) if with_nodes else {})}


def more_nodes_with_quota(
    simulation: RunInputs, count: int, like: Sequence[str], queues: Sequence[str] = ()
) -> dict[str, Any]:
    """Add nodes as `more_nodes` does, and add their allocatable resources to Kueue's nominal quotas.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    count : int
        The number of new nodes.
    like : sequence of str
        The nodes whose size, labels and taints the new ones take, in turn.
    queues : sequence of str, optional
        The ClusterQueues that share the new quota equally. By default, all. In each ClusterQueue, a node counts toward
        the first flavor that matches the node's labels.

    Returns
    -------
    dict
        The arguments `cluster` and `kueue`.
    """
    kueue = _copy_of_kueue(simulation)
    config = kueue.config
    names = _queue_names(config, queues) or list(config.cluster_queues)
    cluster = more_nodes(simulation, count, like)["cluster"]
    quotas = {name: list(config.cluster_queues[name].quotas) for name in names}
    for row in range(len(simulation.cluster), len(cluster)):
        flavors = flavors_of_node(config, cluster, row)
        if not any(quota.flavor in flavors for queue_quotas in quotas.values() for quota in queue_quotas):
            raise InputError(f"like={like!r} has a node that matches no flavor of {', '.join(names)}")
        for resource, amount in _quota_amounts(config, cluster, row).items():
            _share_out(list(quotas.values()), flavors, resource, amount)
    changed = {
        name: replace(config.cluster_queues[name], quotas=tuple(queue_quotas)) for name, queue_quotas in quotas.items()
    }
    kueue.config = replace(config, cluster_queues={**config.cluster_queues, **changed})
    return {"cluster": cluster, "kueue": kueue}


def flavors_of_node(config: KueueConfig, cluster: Cluster, row: int) -> set[str]:
    """Return the flavors whose node labels a node has."""
    labels = {key: column[row] for key, column in cluster.labels.items()}
    return {name for name, flavor in config.flavors.items() if flavor.labels.items() <= labels.items()}


def _quota_amounts(config: KueueConfig, cluster: Cluster, row: int) -> dict[str, int]:
    """Return the allocatable resources of a node, with the names and units of the quotas."""
    names = cluster.schema.names
    allocatable = cluster.allocatable[:, row].tolist()
    amounts = {name: allocatable[column] // unit for column, name, unit in quota_resources(names, config)}
    return amounts | {PODS: allocatable[names.index(PODS)]}


def _share_out(queues: list[list[Quota]], flavors: set[str], resource: str, amount: int) -> None:
    """Add an equal part of an amount to the first quota of each queue that has the resource in one of the flavors."""
    # By the index of each queue that gets a part, the position of the quota to raise.
    positions = {}
    for number, quotas in enumerate(queues):
        matching = [
            position for position, quota in enumerate(quotas) if quota.resource == resource and quota.flavor in flavors
        ]
        if matching:
            positions[number] = matching[0]
    for number, position in positions.items():
        quota = queues[number][position]
        queues[number][position] = quota._replace(nominal=quota.nominal + amount // len(positions))


def one_cohort(simulation: RunInputs) -> dict[str, Any]:
    """Put all ClusterQueues under one new cohort, so that each can borrow the unused quota of the others.

    Existing cohorts become children of the new one. Borrowing limits, lending limits and preemption policies remain.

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
    config = kueue.config
    present = all_cohorts(config)
    root = "shared"
    while root in present or root in config.cluster_queues:
        root += "-root"
    queues = {name: replace(queue, parent=queue.parent or root) for name, queue in config.cluster_queues.items()}
    cohorts = {name: replace(cohort, parent=cohort.parent or root) for name, cohort in present.items()}
    kueue.config = replace(config, cluster_queues=queues, cohorts={**cohorts, root: Cohort(root)})
    return {"kueue": kueue}


def all_cohorts(config: KueueConfig) -> dict[str, Cohort]:
    """Return the cohorts by name, including cohorts that have no object and exist only as the name of a parent."""
    owners = (*config.cluster_queues.values(), *config.cohorts.values())
    return {owner.parent: Cohort(owner.parent) for owner in owners if owner.parent} | dict(config.cohorts)


def no_borrowing_limits(simulation: RunInputs) -> dict[str, Any]:
    """Remove the borrowing and lending limits of all ClusterQueues and cohorts.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `kueue`.
    """

    def unlimited[Owner: Cohort](owner: Owner) -> Owner:
        quotas = tuple(quota._replace(borrowing_limit=None, lending_limit=None) for quota in owner.quotas)
        return replace(owner, quotas=quotas)

    kueue = _copy_of_kueue(simulation)
    queues = {name: unlimited(queue) for name, queue in kueue.config.cluster_queues.items()}
    cohorts = {name: unlimited(cohort) for name, cohort in kueue.config.cohorts.items()}
    kueue.config = replace(kueue.config, cluster_queues=queues, cohorts=cohorts)
    return {"kueue": kueue}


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
    return _with_strategy(simulation, is_strict=False)


def strict_fifo(simulation: RunInputs) -> dict[str, Any]:
    """Give every ClusterQueue the queueing strategy StrictFIFO, so that small jobs cannot starve a large one.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `kueue`.
    """
    return _with_strategy(simulation, is_strict=True)


def _with_strategy(simulation: RunInputs, *, is_strict: bool) -> dict[str, Any]:
    kueue = _copy_of_kueue(simulation)
    queues = {name: replace(queue, is_strict=is_strict) for name, queue in kueue.config.cluster_queues.items()}
    kueue.config = replace(kueue.config, cluster_queues=queues)
    return {"kueue": kueue}


def _queue_names(config: KueueConfig, queues: Sequence[str]) -> list[str]:
    names = list(expect_list(queues, "queues", "names of ClusterQueues", str))
    for name in names:
        if name not in config.cluster_queues:
            raise UnknownName("ClusterQueue", name, config.cluster_queues)
    return names


def _copy_of_kueue(simulation: RunInputs) -> Kueue:
    if simulation.kueue is None:
        raise InputError("the simulation has no Kueue configuration to change")
    return copy(simulation.kueue)


def _with_more_quota[Owner: Cohort](owner: Owner, factor: float) -> Owner:
    def scaled(limit: int | None) -> int | None:
        return None if limit is None else scaled_up(limit, factor)

    def change(quota: Quota) -> Quota:
        return quota._replace(
            nominal=scaled_up(quota.nominal, factor),
            borrowing_limit=scaled(quota.borrowing_limit),
            lending_limit=scaled(quota.lending_limit),
        )

    return replace(owner, quotas=tuple(map(change, owner.quotas)))

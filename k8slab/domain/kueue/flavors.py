"""Assign a flavor to each resource group of a workload. Source: pkg/scheduler/flavorassigner.

All resources that a pod set requests from one resource group get the same flavor. There are three levels:

1. `_fit_resource` finds how one resource fits one flavor: at once, after a preemption, or not at all.
2. `_choose_flavor` scans a group's flavors in the ClusterQueue's order. A flavor fits as its worst resource does. The
   scan takes the first flavor that flavorFungibility accepts, or else the best of all.
3. `assign` does that for each group of each pod set, and then searches victims for the whole workload.

Topologies do not affect the choice of flavors. `_with_placement` tries them afterwards, and if the pods do not fit, the
next attempt resumes at the next flavor.

A slot is one resource in one flavor, and an option is a flavor whose taints and node labels suit a pod set (`quota`).
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from k8slab.domain.cluster.resources import PODS
from k8slab.domain.kueue.config import ClusterQueue, FairStrategy, PreemptionPolicy
from k8slab.domain.kueue.nodes import Misfit, Placement
from k8slab.domain.kueue.preemption import Victims, find_victims, remove_usage, restore_usage
from k8slab.domain.kueue.quota import Demand, Flavors, Option, PodSet, Queue, Usage, Workload
from k8slab.domain.kueue.topology import as_one, groups_to_place, pod_set_groups, why_topology_excludes, with_leaders


class FitMode(IntEnum):
    """How a request fits, from worst to best."""

    # The queue may not use that much, or may not preempt for it.
    NO_FIT = 0
    # It would fit if other workloads left, but those that the queue may preempt do not free enough.
    NO_CANDIDATES = 1
    # It fits after a preemption. For one resource, this means that a victim is in the workload's own queue.
    PREEMPT = 2
    # One resource fits after a preemption in other queues only.
    RECLAIM = 3
    FIT = 4


class Fit(NamedTuple):
    """How one resource fits one flavor. `borrowing_level` is the height of the cohort that it borrows from, or 0."""

    mode: FitMode
    borrowing_level: int


class FlavorFit(NamedTuple):
    """How the resources of one group fit one flavor.

    worst           : the fit of the worst resource, by which flavors are compared
    borrowing_level : the highest of all resources
    lacking         : the slots that do not fit without preemption
    """

    option: Option
    worst: Fit
    borrowing_level: int
    lacking: list[int]


class Assignment(NamedTuple):
    """The result of one attempt to admit a workload.

    mode   : any but RECLAIM
    usage  : for NO_FIT, that of the pod sets before the one that does not fit; likewise the other fields
    resume : for each resource group, the position of the flavor at which the next attempt starts; () for the first
    placement : the nodes in the flavors' topologies, after any preemption. For NO_CANDIDATES, those in an empty cluster
    misfit    : why the pods have no placement at present
    """

    workload: Workload
    mode: FitMode
    borrowing_level: int
    usage: Usage
    flavors: Flavors
    victims: Victims
    resume: tuple[int, ...]
    placement: Placement | None = None
    misfit: Misfit | None = None


_NO_FIT: Final = Fit(FitMode.NO_FIT, 0)
_FIT_WITHOUT_BORROWING: Final = Fit(FitMode.FIT, 0)


def assign(workload: Workload, strategies: tuple[FairStrategy, ...], keep: Flavors | None = None) -> Assignment:
    """Choose flavors, starting at the workload's resume positions, and victims if it does not fit.

    strategies : those of fair sharing; () if it is off
    keep       : the flavors of an earlier attempt, to use again
    """
    mode = FitMode.FIT
    level = 0
    usage: Usage = {}
    flavors: dict[str, Mapping[str, str]] = {}
    lacking: list[int] = []
    resume: tuple[int, ...] = ()
    for name, groups in workload.demand.pod_sets:
        choices = []
        positions = resume
        for options in groups:
            group_number = len(positions)  # counted over all pod sets
            start = workload.resume[group_number] if group_number < len(workload.resume) else 0
            allowed = options
            if keep is not None:
                start = 0
                allowed = [option for option in options if option.flavors.items() <= keep[name].items()]
            choice, next_position = _choose_flavor(workload, allowed, start, usage, strategies)
            if choice is None:
                # Kueue keeps the results of the earlier pod sets, and they affect the order of its cycle.
                return Assignment(workload, FitMode.NO_FIT, level, usage, flavors, {}, resume if any(resume) else ())
            choices.append(choice)
            positions += (next_position,)
        resume = positions
        assigned: dict[str, str] = {}
        for choice in choices:
            # Only the worst resource counts, as in Kueue. Under PreemptionOverBorrowing that can be one that fits by
            # borrowing, so the workload counts as fitting and searches no victims although another resource needs them.
            if choice.worst.mode is not FitMode.FIT:
                mode = FitMode.PREEMPT
            level = max(level, choice.borrowing_level)
            lacking += choice.lacking
            assigned.update(choice.option.flavors)
            usage = _total(usage, choice.option.usage)
        flavors[name] = assigned
    resume = resume if any(resume) else ()
    if workload.queue.nodes is not None:
        return _with_placement(Assignment(workload, mode, level, usage, flavors, {}, resume), lacking, strategies)
    victims: Victims = {}
    if mode is FitMode.PREEMPT:
        if workload.queue.preempts:
            victims = find_victims(workload, _without_pods(workload.queue, usage), set(lacking), strategies)
        if not victims:
            mode = FitMode.NO_CANDIDATES
    return Assignment(workload, mode, level, usage, flavors, victims, resume)


def _with_placement(entry: Assignment, lacking: list[int], strategies: tuple[FairStrategy, ...]) -> Assignment:
    """Complete an assignment of flavors with nodes, and with the victims that it needs for quota or for room."""
    workload = entry.workload
    queue = workload.queue
    nodes = queue.nodes
    assert nodes is not None
    entry = entry._replace(flavors=with_leaders(workload.pod_sets, entry.flavors))
    groups = groups_to_place(queue, workload.pod_sets, entry.flavors)
    if isinstance(groups, Misfit):
        return entry._replace(mode=FitMode.NO_FIT, misfit=groups)
    if entry.mode is FitMode.FIT:
        placement = nodes.place(groups)
        if not isinstance(placement, Misfit):
            return entry._replace(placement=placement)
        entry = entry._replace(misfit=placement)
    on_empty = nodes.place_on_empty(groups)
    if isinstance(on_empty, Misfit):
        text = on_empty.text.removesuffix(".") + ", even if no other workload is admitted."
        return entry._replace(mode=FitMode.NO_FIT, misfit=on_empty._replace(text=text))
    # The free quota may be scattered over the domains, so even if it suffices, all its users are candidates.
    placed_flavors = [entry.flavors[group.workers.name] for group in groups]
    slots = {queue.slots[flavor, resource] for chosen in placed_flavors for resource, flavor in chosen.items()}
    victims: Victims = {}
    if queue.preempts:
        wanted = _without_pods(queue, entry.usage)
        victims = find_victims(
            workload, wanted, {*lacking, *slots}, strategies, lambda: not isinstance(nodes.place(groups), Misfit)
        )
    if not victims:
        return entry._replace(mode=FitMode.NO_CANDIDATES, placement=on_empty)
    remove_usage(victims)
    placement = nodes.place(groups)
    restore_usage(victims)
    assert not isinstance(placement, Misfit)
    return entry._replace(mode=FitMode.PREEMPT, victims=victims, placement=placement)


def _total(usage: Usage, more: Usage) -> Usage:
    if not usage:
        return more
    return {**usage, **{slot: amount + usage.get(slot, 0) for slot, amount in more.items()}}


def _without_pods(queue: Queue, usage: Usage) -> Usage:
    """Return the usage for which victims are searched.

    Kueue derives it from the containers' requests, which lack the resource `pods`. The victims may therefore free too
    few pods, and the cycle then skips the workload.
    """
    return {slot: amount for slot, amount in usage.items() if slot not in queue.pod_slots}


def _choose_flavor(
    workload: Workload, options: list[Option], start: int, earlier: Usage, strategies: tuple[FairStrategy, ...]
) -> tuple[FlavorFit | None, int]:
    """Return the flavor for one resource group, or None, and the position at which the next attempt starts.

    If the scan stops early and the workload is then not admitted, the next attempt goes on with the later flavors.

    start   : the position of the first flavor to try. The scan does not wrap around
    earlier : the usage of the workload's earlier pod sets
    """
    config = workload.queue.config
    best = None
    for option in options:
        if option.position < start:
            continue
        candidate = _fit_flavor(workload, option, earlier, strategies)
        if candidate is None:
            continue
        if _stops_search(candidate.worst, config):
            return candidate, option.next_position  # Kueue takes it even if an earlier flavor was better.
        if best is None or is_better(candidate.worst, best.worst, config):
            best = candidate
    return best, 0


def _stops_search(fit: Fit, config: ClusterQueue) -> bool:
    """Return whether flavorFungibility accepts a flavor without trying the next."""
    if fit.borrowing_level and not config.stops_at_borrowing:
        return False
    return fit.mode is FitMode.FIT or (fit.mode >= FitMode.PREEMPT and config.stops_at_preemption)


def is_better(fit: Fit, other: Fit, config: ClusterQueue) -> bool:
    """Compare by mode and then by borrowing, or the other way round if the queue would rather preempt than borrow."""
    borrowing_first = config.prefers_preemption and min(fit.mode, other.mode) >= FitMode.PREEMPT
    if fit.mode is other.mode or (borrowing_first and fit.borrowing_level != other.borrowing_level):
        return fit.borrowing_level < other.borrowing_level
    return fit.mode > other.mode


def _fit_flavor(
    workload: Workload, option: Option, earlier: Usage, strategies: tuple[FairStrategy, ...]
) -> FlavorFit | None:
    """Return how the resources of a group fit a flavor, or None if one is NO_FIT."""
    worst = None
    level = 0
    lacking = []
    for slot, amount in option.usage.items():
        fit = _fit_resource(workload, slot, amount + earlier.get(slot, 0), strategies)
        if fit is _NO_FIT:
            return None
        if worst is None or (fit != worst and is_better(worst, fit, workload.queue.config)):
            worst = fit
        if fit.borrowing_level > level:
            level = fit.borrowing_level
        if fit.mode is not FitMode.FIT:
            lacking.append(slot)
    assert worst is not None
    return FlavorFit(option, worst, level, lacking)


def _fit_resource(workload: Workload, slot: int, amount: int, strategies: tuple[FairStrategy, ...]) -> Fit:
    """Return how an amount of one resource fits one flavor."""
    queue = workload.queue
    if amount > queue.potential[slot]:
        return _NO_FIT
    level, fits_below_root = queue.borrowing_level(slot, amount)
    if amount <= queue.available(slot):
        return Fit(FitMode.FIT, level) if level else _FIT_WITHOUT_BORROWING
    # A queue has a claim to its nominal quota, and to what is unused in a subtree around it, because others must have
    # borrowed that. Beyond those, it preempts only if its policies let it do so while it borrows.
    has_claim = amount <= queue.quota[slot] or fits_below_root
    if not has_claim and not _may_preempt_to_borrow(queue.config, strategies):
        return _NO_FIT
    # This search only ranks the flavor, so it ignores the other resources. `assign` searches again for all of them.
    victims = find_victims(workload, {slot: amount}, (slot,), strategies) if queue.preempts else {}
    if not victims:
        # Not NO_FIT, even for a queue that never preempts: such a workload reserves quota in the cycle.
        return Fit(FitMode.NO_CANDIDATES, level)
    # Without the victims, the workload may need to borrow less.
    remove_usage(victims)
    level, _ = queue.borrowing_level(slot, amount)
    restore_usage(victims)
    has_own_victim = any(victim.queue is queue for victim in victims)
    return Fit(FitMode.PREEMPT if has_own_victim else FitMode.RECLAIM, level)


def _may_preempt_to_borrow(config: ClusterQueue, strategies: tuple[FairStrategy, ...]) -> bool:
    return config.borrow_threshold is not None or (bool(strategies) and config.reclaim != PreemptionPolicy.NEVER)


# -- The options of a workload, which do not depend on the usage -------------------------------------------------------


def grouped_requests(queue: Queue, pod_set: PodSet) -> list[tuple[tuple[str, ...], dict[str, int]]]:
    """Return the flavors and the requests of each group that a pod set uses.

    If the queue does not cover all requested resources, return only those that it lacks, without flavors.
    """
    uncovered = {**dict(pod_set.requests), PODS: pod_set.size}
    groups = []
    for resources, flavors in queue.config.groups:
        covered = {name: uncovered.pop(name) for name in resources if name in uncovered}
        if covered:
            groups.append((flavors, covered))
    uncovered.pop(PODS, None)  # Pods are counted only if the queue has a quota for them.
    return [((), uncovered)] if uncovered else groups


def demand_of(queue: Queue, pod_sets: tuple[PodSet, ...]) -> Demand:
    """Return the options of pod sets in a queue."""
    by_pod_set = []
    flavor_counts = []
    for pod_set in map(as_one, pod_set_groups(pod_sets)):
        excluded = {flavor for flavor in queue.levels if why_topology_excludes(queue, pod_set, flavor)}
        groups = []
        for flavors, requests in grouped_requests(queue, pod_set):
            flavor_counts.append(len(flavors))
            groups.append(_options(queue, flavors, requests, pod_set.unsuitable | excluded))
        by_pod_set.append((pod_set.name, groups))
    if len(flavor_counts) > 1 and max(flavor_counts) > 1:  # One scan can stop early while another fails.
        return Demand(by_pod_set)
    all_groups = [options for _, groups in by_pod_set for options in groups]
    return Demand(by_pod_set, usages=[[list(option.usage.items()) for option in options] for options in all_groups])


def _options(
    queue: Queue, flavors: tuple[str, ...], requests: dict[str, int], unsuitable: frozenset[str]
) -> list[Option]:
    return [
        Option(
            position=position,
            next_position=(position + 1) % len(flavors),
            usage={queue.slots[flavor, name]: amount for name, amount in requests.items()},
            flavors=dict.fromkeys(requests, flavor),
        )
        for position, flavor in enumerate(flavors)
        if flavor not in unsuitable
    ]


def may_ever_fit(queue: Queue, pod_sets: tuple[PodSet, ...]) -> bool:
    """Return False if a pod set needs more than the queue could use even if no other workload ran."""

    def is_within_reach(option: Option) -> bool:
        return all(amount <= queue.potential[slot] for slot, amount in option.usage.items())

    demand = demand_of(queue, pod_sets)
    return all(any(map(is_within_reach, options)) for _, groups in demand.pod_sets for options in groups)

"""Assign a flavor to each resource group of a workload. Source: pkg/scheduler/flavorassigner."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import NEVER
from k8slab.domain.kueue.preemption import Victims, find_victims, may_have_victims, shift
from k8slab.domain.kueue.quota import Flavors, PodSet, Queue, Usage, Workload
from k8slab.domain.resources import PODS

# How a request fits, from worst to best. Only the last three can end a scan.
NO_FIT, NO_CANDIDATES, PREEMPT, RECLAIM, FIT = range(5)


class Assignment(NamedTuple):
    """The result of one attempt to admit a workload.

    mode   : NO_FIT, NO_CANDIDATES, PREEMPT or FIT
    level  : the height of the cohort that it borrows from, or 0
    usage  : for NO_FIT, that of the pod sets before the one that does not fit
    resume : see `Workload`
    """

    workload: Workload
    mode: int
    level: int
    usage: Usage
    flavors: Flavors
    victims: Victims
    resume: tuple[int, ...]


class _Fit(NamedTuple):
    """How one resource fits one flavor. The better fit has the higher rank."""

    rank: tuple[int, int, int]
    mode: int
    level: int


_NO_FIT: Final = _Fit((NO_FIT, 0, 0), NO_FIT, 0)


def grouped_requests(queue: Queue, pod_set: PodSet) -> list[tuple[tuple[str, ...], dict[str, int]]]:
    """Return the flavors and the requests of each group that a pod set uses. Uncovered resources have no flavors."""
    requests, groups = {**dict(pod_set.requests), PODS: pod_set.size}, []
    for resources, flavors in queue.config.groups:
        if covered := {name: requests.pop(name) for name in resources if name in requests}:
            groups.append((flavors, covered))
    requests.pop(PODS, None)
    return [((), requests)] if requests else groups


def leading_failures(queue: Queue, workloads: Iterable[Workload]) -> int:
    """Count the first workloads of a queue for which `assign` surely finds no room, victims or resume position.

    This is much faster than `assign`, and may stop early.
    """
    count, available, may_preempt = 0, {}, {}
    for workload in workloads:
        if workload.demands is None:
            workload.demands = _demands(workload)
        for flavors in workload.demands:
            for usage in flavors:
                for slot, amount in usage.items():
                    if slot not in available:
                        available[slot] = max(0, queue.available(slot))
                    if amount > available[slot]:
                        break
                else:
                    break  # The group fits this flavor.
            else:
                break  # The group fits no flavor.
        else:
            return count
        if workload.priority not in may_preempt:
            may_preempt[workload.priority] = may_have_victims(workload)
        if may_preempt[workload.priority]:
            return count
        count += 1
    return count


def _demands(workload: Workload) -> list[list[Usage]]:
    """Return the usage of each group in each flavor, or nothing if a failed attempt can leave a resume position."""
    scans = [scan for pod_set in workload.pod_sets for scan in grouped_requests(workload.queue, pod_set)]
    if len(scans) > 1 and any(len(flavors) > 1 for flavors, _ in scans):
        return []
    return [
        [{workload.queue.slots[flavor, name]: amount for name, amount in requests.items()} for flavor in flavors]
        for flavors, requests in scans
    ]


def assign(workload: Workload, strategies: tuple[str, ...]) -> Assignment:
    """Choose flavors, starting at the workload's resume positions, and victims if it does not fit."""
    queue, mode, level = workload.queue, FIT, 0
    usage: dict[int, int] = {}
    flavors: dict[str, dict[str, str]] = {}
    need: set[int] = set()
    resume: list[int] = []
    for pod_set in workload.pod_sets:
        chosen: list[tuple[str, dict[str, int], list[_Fit], int]] = []
        for names, requests in grouped_requests(queue, pod_set):
            start = workload.resume[scan] if (scan := len(resume) + len(chosen)) < len(workload.resume) else 0
            flavor, fits, position = _scan(workload, pod_set, names, start, requests, usage, strategies)
            if not flavor:
                return Assignment(workload, NO_FIT, level, usage, flavors, {}, tuple(resume) if any(resume) else ())
            chosen.append((flavor, requests, fits, position))
        assigned = flavors[pod_set.name] = {}
        for flavor, requests, fits, position in chosen:
            resume.append(position)
            mode = mode if min(fits).mode == FIT else PREEMPT
            for (resource, amount), fit in zip(requests.items(), fits, strict=True):
                slot, assigned[resource], level = queue.slots[flavor, resource], flavor, max(level, fit.level)
                usage[slot] = usage.get(slot, 0) + amount
                if fit.mode != FIT:
                    need.add(slot)
    victims: Victims = {}
    if mode == PREEMPT:
        pods = {queue.slots[assigned[PODS], PODS] for assigned in flavors.values() if PODS in assigned}
        victims = find_victims(workload, {slot: usage[slot] for slot in usage.keys() - pods}, need, strategies)
        mode = PREEMPT if victims else NO_CANDIDATES
    return Assignment(workload, mode, level, usage, flavors, victims, tuple(resume) if any(resume) else ())


def _scan(
    workload: Workload, pod_set: PodSet, flavors: tuple[str, ...], start: int, requests: dict[str, int], earlier: Usage,
    strategies: tuple[str, ...],
) -> tuple[str, list[_Fit], int]:  # fmt: skip
    """Return the flavor for one group, or "", the fit of each resource in it, and the next resume position."""
    queue, config = workload.queue, workload.queue.config
    best, best_fits, best_rank = "", [], _NO_FIT.rank
    for index in range(start, len(flavors)):
        if (flavor := flavors[index]) in pod_set.unsuitable:
            continue
        fits = []
        for resource, amount in requests.items():
            slot = queue.slots[flavor, resource]
            fits.append(fit := _fit(workload, slot, amount + earlier.get(slot, 0), strategies))
            if fit is _NO_FIT:
                break
        rank, mode, level = min(fits)
        may_stop = mode == FIT or (mode >= PREEMPT and config.stops_at_preemption)
        if may_stop and (config.stops_at_borrowing or not level):
            return flavor, fits, (index + 1) % len(flavors)
        if rank > best_rank:
            best, best_fits, best_rank = flavor, fits, rank
    return best, best_fits, 0


def _fit(workload: Workload, slot: int, amount: int, strategies: tuple[str, ...]) -> _Fit:
    queue, config, mode = workload.queue, workload.queue.config, FIT
    if amount > queue.potential[slot]:
        return _NO_FIT
    level, may_reclaim = queue.borrow_level(slot, amount)
    if amount > queue.available(slot):
        preempts_to_borrow = config.borrow_threshold is not None or (strategies and config.reclaim != NEVER)
        if not (amount <= queue.quota[slot] or may_reclaim or preempts_to_borrow):
            return _NO_FIT
        if not (victims := find_victims(workload, {slot: amount}, (slot,), strategies)):
            return _Fit((NO_CANDIDATES, 0, -level), NO_CANDIDATES, level)
        mode = PREEMPT if any(victim.queue is queue for victim in victims) else RECLAIM
        shift(victims, -1)
        level = queue.borrow_level(slot, amount)[0]
        shift(victims, 1)
    return _Fit((PREEMPT, -level, mode) if config.prefers_preemption else (PREEMPT, mode, -level), mode, level)

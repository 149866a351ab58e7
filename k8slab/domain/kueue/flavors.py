"""Assign a flavor to each resource group of a workload. Source: pkg/scheduler/flavorassigner."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import NEVER
from k8slab.domain.kueue.pending import Shape
from k8slab.domain.kueue.preemption import Victims, find_victims, may_have_victims, shift
from k8slab.domain.kueue.quota import Demand, Flavors, Option, PodSet, Queue, Usage, Workload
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


# How one resource fits one flavor: three numbers that rank the better fit higher, and then its mode and level.
_Fit = tuple[int, int, int, int, int]
_NO_FIT: Final = (NO_FIT, 0, 0, NO_FIT, 0)


def grouped_requests(queue: Queue, pod_set: PodSet) -> list[tuple[tuple[str, ...], dict[str, int]]]:
    """Return the flavors and the requests of each group that a pod set uses. Uncovered resources have no flavors."""
    requests, groups = {**dict(pod_set.requests), PODS: pod_set.size}, []
    for resources, flavors in queue.config.groups:
        if covered := {name: requests.pop(name) for name in resources if name in requests}:
            groups.append((flavors, covered))
    requests.pop(PODS, None)
    return [((), requests)] if requests else groups


def demand_of(queue: Queue, pod_sets: tuple[PodSet, ...]) -> Demand:
    """Return the options of pod sets in a queue."""
    scans, counts = [], []
    for pod_set in pod_sets:
        groups = []
        for flavors, requests in grouped_requests(queue, pod_set):
            counts.append(len(flavors))
            groups.append(
                [
                    Option(
                        position,
                        (position + 1) % len(flavors),
                        {queue.slots[flavor, name]: amount for name, amount in requests.items()},
                        dict.fromkeys(requests, flavor),
                    )
                    for position, flavor in enumerate(flavors)
                    if flavor not in pod_set.unsuitable
                ]
            )
        scans.append((pod_set.name, groups))
    if len(counts) > 1 and max(counts) > 1:
        return Demand(scans)
    return Demand(scans, [[[*one.usage.items()] for one in options] for _, groups in scans for options in groups])


def leading_failures(queue: Queue, shapes: list[Shape]) -> int:
    """Count the first shapes of a queue for whose heads `assign` surely finds no room, victims or resume position.

    This is much faster than `assign`, and may stop early.
    """
    count, available, without_victims = 0, {}, None
    for shape in shapes:
        workload = shape[0][3]
        for options in workload.demand.usages:
            for usage in options:
                for slot, amount in usage:
                    if slot not in available:
                        available[slot] = queue.available(slot)
                    if amount > available[slot] and amount:
                        break
                else:
                    break  # The group fits this flavor.
            else:
                break  # The group fits no flavor.
        else:
            return count
        if queue.preempts and workload.priority != without_victims:
            if may_have_victims(workload):
                return count
            without_victims = workload.priority
        count += 1
    return count


def assign(workload: Workload, strategies: tuple[str, ...]) -> Assignment:
    """Choose flavors, starting at the workload's resume positions, and victims if it does not fit."""
    queue, mode, level = workload.queue, FIT, 0
    usage: Usage = {}
    flavors: dict[str, Mapping[str, str]] = {}
    need: list[int] = []
    resume: tuple[int, ...] = ()
    for name, groups in workload.demand.scans:
        earlier, earlier_level, earlier_resume = usage, level, resume
        assigned: Mapping[str, str] = {}
        for options in groups:
            start = workload.resume[len(resume)] if len(resume) < len(workload.resume) else 0
            option, worst, highest, short, position = _scan(workload, options, start, earlier, strategies)
            if option is None:
                resume = earlier_resume if any(earlier_resume) else ()
                return Assignment(workload, NO_FIT, earlier_level, earlier, flavors, {}, resume)
            mode, level = mode if worst == FIT else PREEMPT, highest if highest > level else level
            resume += (position,)
            need += short
            assigned = {**assigned, **option.flavors} if assigned else option.flavors
            usage = {**usage, **_on_top(option.usage, usage)} if usage else option.usage
        flavors[name] = assigned
    victims: Victims = {}
    if mode == PREEMPT and queue.preempts:
        pods = {queue.slots[assigned[PODS], PODS] for assigned in flavors.values() if PODS in assigned}
        victims = find_victims(workload, {slot: usage[slot] for slot in usage.keys() - pods}, set(need), strategies)
    mode = mode if mode == FIT or victims else NO_CANDIDATES
    return Assignment(workload, mode, level, usage, flavors, victims, resume if any(resume) else ())


def _on_top(usage: Usage, earlier: Usage) -> Usage:
    return {slot: amount + earlier.get(slot, 0) for slot, amount in usage.items()}


def _scan(
    workload: Workload, options: list[Option], start: int, earlier: Usage, strategies: tuple[str, ...]
) -> tuple[Option | None, int, int, list[int], int]:
    """Choose the option for one group.

    Return it or None, the mode of its worst resource, its highest level, the slots that do not fit, and the next resume
    position.
    """
    config, best_fit = workload.queue.config, _NO_FIT
    best: tuple[Option | None, int, int, list[int], int] = None, NO_FIT, 0, [], 0
    for option in options:
        if option.position < start:
            continue
        worst, highest, short = None, 0, []
        for slot, amount in (_on_top(option.usage, earlier) if earlier else option.usage).items():
            if (fit := _fit(workload, slot, amount, strategies)) is _NO_FIT:
                break
            if worst is None or fit < worst:
                worst = fit
            if fit[4] > highest:
                highest = fit[4]
            if fit[3] != FIT:
                short.append(slot)
        else:
            assert worst is not None
            mode = worst[3]
            may_stop = mode == FIT or (mode >= PREEMPT and config.stops_at_preemption)
            if may_stop and (config.stops_at_borrowing or not worst[4]):
                return option, mode, highest, short, option.resume
            if worst > best_fit:
                best, best_fit = (option, mode, highest, short, 0), worst
    return best


def _fit(workload: Workload, slot: int, amount: int, strategies: tuple[str, ...]) -> _Fit:
    queue, config, mode = workload.queue, workload.queue.config, FIT
    if amount > queue.potential[slot]:
        return _NO_FIT
    level, may_reclaim = queue.borrow_level(slot, amount)
    if amount > queue.available(slot):
        preempts_to_borrow = config.borrow_threshold is not None or (strategies and config.reclaim != NEVER)
        if not (amount <= queue.quota[slot] or may_reclaim or preempts_to_borrow):
            return _NO_FIT
        if not (queue.preempts and (victims := find_victims(workload, {slot: amount}, (slot,), strategies))):
            return NO_CANDIDATES, 0, -level, NO_CANDIDATES, level
        mode = PREEMPT if any(victim.queue is queue for victim in victims) else RECLAIM
        shift(victims, -1)
        level = queue.borrow_level(slot, amount)[0]
        shift(victims, 1)
    return (PREEMPT, -level, mode, mode, level) if config.prefers_preemption else (PREEMPT, mode, -level, mode, level)

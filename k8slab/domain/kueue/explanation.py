"""Say why a workload is not admitted, and rebuild the state of the queues at an earlier time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from k8slab.domain.kueue.flavors import FIT, NO_CANDIDATES, PREEMPT, assign, grouped_requests
from k8slab.domain.kueue.quota import Flavors, PodSet, Queue, Workload
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.units import counted, format_amount, joined


def state_at(scheduler: KueueScheduler, time_ns: int) -> tuple[KueueScheduler, dict[int, Workload]]:
    """Return a scheduler with the usage after all events up to a time, and its unfinished workloads by number."""
    past, workloads = KueueScheduler(scheduler.config), {}
    for event in scheduler.log:
        if event.time_ns > time_ns:
            break
        number = event.workload.number
        if event.kind == "submit":
            queue = past.queues[event.workload.queue.name]
            workloads[number] = replace(event.workload, queue=queue, usage=None, is_evicting=False, resume=())
            past.submit(workloads[number], event.time_ns)
        elif event.kind == "admit":
            past.admit(workloads[number], event.usage or {}, event.flavors or {}, event.time_ns)
        elif event.kind == "preempt":
            workloads[number].is_evicting = True
        elif event.kind == "evict":
            past.evict(workloads[number], event.time_ns)
        elif event.kind == "finish":
            past.finish(workloads.pop(number), event.time_ns)
    return past, workloads


def flavor_text(flavors: Flavors | None) -> str:
    """Return the distinct flavors of an admission."""
    return ", ".join(dict.fromkeys(name for chosen in (flavors or {}).values() for name in chosen.values()))


def why_pending(scheduler: KueueScheduler, workload: Workload, names: Sequence[str] | Mapping[int, str]) -> str:
    """Return the reasons why a pending workload has no quota, in full sentences. `names` is indexed by number."""
    queue = workload.queue
    entry, sentences = assign(replace(workload, resume=()), scheduler.config.fair_strategies), []
    head = scheduler.pending[queue].head() if queue.config.is_strict else workload
    if head is not workload:
        sentences.append(f"It is behind job {names[head.number]} in ClusterQueue {queue.name}, which is StrictFIFO.")
    earlier: dict[int, int] = {}
    for pod_set in workload.pod_sets if entry.mode != FIT else ():
        sentences += _shortfalls(queue, pod_set, earlier)
        for resource, flavor in entry.flavors.get(pod_set.name, {}).items():
            slot = queue.slots[flavor, resource]
            earlier[slot] = earlier.get(slot, 0) + dict(pod_set.requests).get(resource, pod_set.size)
    if entry.mode == NO_CANDIDATES:
        policies = f"withinClusterQueue is {queue.config.within_queue}, reclaimWithinCohort is {queue.config.reclaim}"
        sentences.append(f"Preemption cannot free enough ({policies}).")
    elif entry.mode == PREEMPT and all(victim.is_evicting for victim in entry.victims):
        sentences.append(f"It waits for the eviction of {counted(len(entry.victims), 'job')}.")
    elif entry.mode >= PREEMPT and head is workload:
        how = "fits" if entry.mode == FIT else "fits after preemption"
        sentences.append(f"It {how}, but other jobs of its queue or cohort take precedence or preempt in a cycle.")
    return " ".join(dict.fromkeys(sentences))


def _shortfalls(queue: Queue, pod_set: PodSet, earlier: dict[int, int]) -> Iterator[str]:
    for flavors, requests in grouped_requests(queue, pod_set):
        if not flavors:
            yield f"ClusterQueue {queue.name} has no quota for {joined(requests)}."
        for flavor in flavors:
            if flavor in pod_set.unsuitable:
                yield f"The taints or node labels of flavor {flavor} exclude its pods."
                continue
            for resource, request in requests.items():
                slot = queue.slots[flavor, resource]
                amount, free = request + earlier.get(slot, 0), max(0, queue.available(slot))
                needed, most, left, used, nominal = (
                    format_amount(resource, value)
                    for value in (amount, queue.potential[slot], free, queue.usage[slot], queue.quota[slot])
                )
                start = f"It needs {needed} of {resource} in flavor {flavor}, but ClusterQueue {queue.name}"
                if amount > queue.potential[slot]:
                    yield f"{start} can never use more than {most}."
                elif amount > free:
                    yield f"{start} has {left} available (it uses {used}, and its nominal quota is {nominal})."

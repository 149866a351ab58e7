"""The metrics, notices and sentences about kills, evictions and throttling."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import product
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.analysis.overcommit.limit_notices import unchecked_limit_notices
from k8slab.analysis.overcommit.usage_doubts import contention_advice
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.domain.columns import NEVER
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY
from k8slab.domain.run_metrics import OVERLOADED
from k8slab.domain.state_codes import FAILED
from k8slab.policies.engine.node_plugins import node_plugins_of
from k8slab.policies.node_plugins.inputs import PHYSICAL, reads_usage
from k8slab.simulation.health.fault_times import merge_intervals
from k8slab.simulation.health.faults import OomKills
from k8slab.simulation.overcommit.building import may_exceed_requests, ratios_in
from k8slab.simulation.overcommit.memory import LOW_ON_MEMORY, OOM_KILLED, RETRIES
from k8slab.simulation.runtime.history import Outages
from k8slab.units import counted, format_amount, listed

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.simulation.runtime.world import World

METHODS: Final = (
    "The CPU of a node was shared in proportion to requests and capped by limits. A container above its memory limit "
    "was killed. A node whose pods used more than its allocatable memory evicted them in the kubelet's order within "
    "10 s, and was tainted for 5 min."
)
SHARES: Final = (
    "On overcommitted nodes, throttling, evictions and used shares follow the physical size, and requested shares "
    "refer to what the nodes offer."
)
METRICS: Final = ("oom_kills", "memory_evictions", "cpu_throttled_percent")
_ENFORCE: Final = 'To enforce it, pass usage="workloads" (--usage workloads).'


class OvercommitReporter(Reporter):
    """Reports the consequences of overcommit, or that a run without the argument `usage` has none."""

    def metrics(self, run: RunRecord) -> Metrics:
        if run.world.delivered is None:
            return {}
        healing = run.world.sink.columns("healing")
        return {
            "oom_kills": (int((healing["reason"] == OOM_KILLED).sum()), "count"),
            "memory_evictions": (int((healing["reason"] == LOW_ON_MEMORY).sum()), "count"),
            "cpu_throttled_percent": (run.deliveries[CPU].withheld_percent(), "percent"),
            **({OVERLOADED: (_overloaded_percent(run), "percent")} if ratios_in(run.world) else {}),
        }

    def notices(self, run: RunRecord) -> list[Notice]:
        if run.world.delivered is None:
            return _unenforced_memory_notices(run)
        unchecked = unchecked_limit_notices(run, run.world.delivered.containers)
        harm = [*_failure_notices(run), *_unrelieved_notices(run), *_full_speed_notices(run)]
        return [*harm, *unchecked, *_offered_size_notices(run)]


def methods_sentences(world: World) -> list[str]:
    """Return what a run with `usage` enforces."""
    if world.delivered is None:
        return []
    return [METHODS, SHARES] if ratios_in(world) else [METHODS]


def _overloaded_percent(run: RunRecord) -> float:
    """Return the overloaded share of the time in which nodes ran pods. Empty nodes do not lower it."""
    overloads = [*run.deliveries[CPU].overloads(), *run.deliveries[MEMORY].overloads()]
    overloaded_ns = _covered_ns(overloads) if overloads else 0.0
    return 100 * overloaded_ns / _covered_ns([run.deliveries[CPU].occupied()]) if overloaded_ns else 0.0


def _covered_ns(parts: list[Outages]) -> float:
    """Return the time that some interval of a node covers, summed over the nodes."""
    _, start_ns, end_ns = merge_intervals(*map(np.concatenate, zip(*parts, strict=True)))
    return float((end_ns - start_ns).sum(dtype=np.float64))


def _offered_size_notices(run: RunRecord) -> Iterator[Notice]:
    """Yield a notice for each of the user's per-node plugins that can compare usage only with the offered size."""
    ratios = ratios_in(run.world)
    for plugin, (physical, resource) in product(node_plugins_of(run.world.policy), PHYSICAL.items()):
        offered, source = physical.replace("physical", "allocatable"), plugin.source
        reads_only_offer = source.node.names & {offered, physical} == {offered}
        if ratios.get(resource, 1) > 1 and reads_only_offer and reads_usage(source) and not source.is_shipped:
            cause = f"The plugin {plugin.name} reads usage and node.{offered}, which includes the overcommit."
            yield Notice("offered-size", f"{cause} Compare usage with node.{physical}.")


def summary(values: Mapping[Any, float], bound: str = "") -> str:
    """Return sentences about the `METRICS`, each after a space; empty if overcommit had no consequences.

    bound : a word and a space to put before each number
    """
    if not all(name in values for name in METRICS):
        return ""
    text = ""
    if throttled := values["cpu_throttled_percent"]:
        share = bound + format_metric(throttled, "percent") if throttled >= 0.05 else "less than 0.1 %"
        text += f" Throttling withheld {share} of the CPU that pods wanted."
    if kills := int(values["oom_kills"]):
        text += f" Containers were OOM-killed {bound}{counted(kills, 'time')}."
    if evictions := int(values["memory_evictions"]):
        text += f" Nodes that were short of memory evicted pods {bound}{counted(evictions, 'time')}."
    return text


def _failure_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if pods failed for good, so that their work is missing from the results."""
    memory = run.world.memory
    state = run.world.state
    if memory is None:
        return []
    stopped = np.array(sorted({*memory.kills, *memory.evictions}), dtype=np.int64)
    failures = Counter(state.pod_owner[state.pod_phase == FAILED].tolist())
    specs = {owner: run.world.workloads.spec(owner) for owner in state.pod_owner[stopped].tolist() if owner >= 0}
    failed_jobs = [spec.name for owner, spec in specs.items() if failures[owner] > spec.backoff_limit]
    remedy = "Their requests and limits of memory must cover their peak usage."
    notices = []
    if pods := memory.given_up:
        message = (
            f"{counted(len(pods), 'pod')} failed after being killed or evicted for memory {RETRIES + 1} times: "
            f"{listed(list(map(state.pod_name, pods)))}. {remedy}"
        )
        notices.append(Notice("out-of-memory", message, len(pods)))
    if failed_jobs:
        message = (
            f"{counted(len(failed_jobs), 'Job')} exceeded the backoff limit after pods were killed or evicted for "
            f"memory: {listed(failed_jobs)}. {remedy}"
        )
        notices.append(Notice("out-of-memory", message, len(failed_jobs)))
    return notices


def _unrelieved_notices(run: RunRecord) -> list[Notice]:
    if run.world.memory is None or not (nodes := sorted(run.world.memory.unrelieved)):
        return []
    message = (
        f"Critical pods, which the kubelet does not evict, used more memory than {counted(len(nodes), 'node')} had: "
        f"{listed(list(map(run.world.state.node_name, nodes)))}. The kernel would kill some, which is not modeled."
    )
    return [Notice("memory-overcommit", message, len(nodes))]


def _full_speed_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if pods with a run time may have been throttled, which does not lengthen that time."""
    world = run.world
    has_run_time = world.kubelets.lifetime(np.arange(world.state.pod_count)) < NEVER
    if run.simulation.speed or not has_run_time.any() or not _may_be_overcommitted(run, CPU):
        return []
    if not has_run_time[run.deliveries[CPU].pods_on_throttled_nodes()].any():
        return []
    message = f"Pods were throttled on nodes that ran jobs, but each job kept its run time. {contention_advice(run)}"
    return [Notice("cpu-contention", message)]


def _unenforced_memory_notices(run: RunRecord) -> list[Notice]:
    world = run.world
    # With that fault, the run has its own model of what happens above the requests.
    has_oom_fault = any(isinstance(fault, OomKills) and fault.enabled for fault in run.simulation.faults)
    if has_oom_fault or not _may_be_overcommitted(run, MEMORY):
        return []
    delivery = run.deliveries[MEMORY]
    notices = []
    if pod := delivery.pod_excess():
        demand, limit = (format_amount(MEMORY, round(amount)) for amount in (pod.demand, pod.bound))
        message = (
            f"Pods used more memory than their limits, such as {world.state.pod_name(pod.row)} with {demand} of "
            f"{limit}, but none was killed. {_ENFORCE}"
        )
        notices.append(Notice("memory-overcommit", message))
    if node := delivery.node_excess():
        demand, capacity = (format_amount(MEMORY, round(amount)) for amount in (node.demand, node.bound))
        message = (
            f"Pods used more memory than their node had, such as {demand} of {capacity} on "
            f"{world.state.node_name(node.row)}, but none was evicted. {_ENFORCE}"
        )
        notices.append(Notice("memory-overcommit", message))
    return notices


def unenforced_cpu_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if a run without `usage` let pods use more CPU than their node had.

    It is not issued as a warning. Most loads exceed a node at times, and finding that out would slow down each run.
    """
    if run.world.delivered is not None or not _may_be_overcommitted(run, CPU):
        return []
    if (node := run.deliveries[CPU].node_excess()) is None:
        return []
    message = (
        f"Pods used more CPU than their node had, such as {node.demand / 1000:.3g} cores of {node.bound / 1000:g} on "
        f"{run.world.state.node_name(node.row)}, but none was throttled. {_ENFORCE}"
    )
    return [Notice("cpu-overcommit", message)]


def _may_be_overcommitted(run: RunRecord, resource: str) -> bool:
    # The state has only the last requests of resized pods.
    return bool(run.world.sink.count("right_sizing")) or may_exceed_requests(run.world, resource)

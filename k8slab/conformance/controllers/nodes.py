"""Adapters for nodelifecycle_cases: zones, heartbeats, taints, taint-based eviction and the rate-limited queue.

Each adapter turns a recorded case into calls of the domain code, and returns the result in the recorded form. `KINDS`
has the adapter for each kind of case.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

from k8slab.conformance.controllers.times import ns, seconds
from k8slab.domain.cluster.columns import Taint, Toleration
from k8slab.domain.health.node_lifecycle.eviction_queue import EvictionQueue
from k8slab.domain.health.node_lifecycle.heartbeats import HealthChange, NodeHealth, NodeMonitor, NodeObservation
from k8slab.domain.health.node_lifecycle.node_taints import (
    NOT_READY,
    UNREACHABLE,
    excluded_from_disruption,
    no_execute_taints,
    no_schedule_taints,
)
from k8slab.domain.health.node_lifecycle.taint_eviction import (
    EvictionTimer,
    TimedToleration,
    eviction_timer,
    min_toleration_seconds,
)
from k8slab.domain.health.node_lifecycle.zones import (
    DisruptionStep,
    EvictionRates,
    ZoneDisruption,
    ZoneState,
    evaluate_zones,
    zone_state,
)
from k8slab.errors import UnknownName

Json = dict[str, Any]
# The keys of the readiness taints by their short names in the cases, and the reverse.
_SHORT = {"not-ready": NOT_READY, "unreachable": UNREACHABLE}
_LONG = {key: short for short, key in _SHORT.items()}


def _zone_disruption(case: Json) -> Json:
    # The recorded controller evicts from a partially disrupted zone of any size.
    rates = EvictionRates(secondary=0.1, large_cluster_size=0)
    threshold = case["unhealthy_zone_threshold"]
    before = evaluate_zones(_counts(case["nodes_before"]), {}, rates, threshold)
    after = evaluate_zones(_counts(case["nodes_after"]), before.states, rates, threshold)
    return {
        "zone_states_before": {zone: state.value for zone, state in before.states.items()},
        "zone_states_after": {zone: state.value for zone, state in after.states.items()},
        "evicts": _evicts(case, {**before.rates, **after.rates}, after),
    }


def _counts(nodes: list[Json]) -> dict[str, tuple[int, int]]:
    """Return zone -> (ready, not ready). Excluded nodes do not count."""
    # The number of nodes by zone and readiness.
    counted: Counter[tuple[str, bool]] = Counter()
    for node in nodes:
        counted[node["zone"], node["ready"] == "True"] += not node.get("excluded", False)
    return {zone: (counted[zone, True], counted[zone, False]) for zone in {node["zone"] for node in nodes}}


def _evicts(case: Json, rates: dict[str, float], after: ZoneDisruption) -> bool:
    """Return whether a node that was down in both passes is in a queue with a nonzero rate."""
    if after.step is DisruptionStep.ENTERED:  # All zones are now down, which stops all evictions.
        return False
    down = {node["name"] for node in case["nodes_before"] if node["ready"] != "True"}
    still_down = [node for node in case["nodes_after"] if node["name"] in down and node["ready"] != "True"]
    # A zone whose nodes are all excluded has no state, and keeps its initial rate.
    return any(rates.get(node["zone"], EvictionRates().normal) > 0 for node in still_down)


def _zone_state(case: Json) -> Json:
    return {"state": zone_state(case["ready"], case["not_ready"], case["unhealthy_zone_threshold"]).value}


def _zone_rate(case: Json) -> Json:
    rates = EvictionRates(case["eviction_rate"], case["secondary_rate"], case["large_cluster_size"])
    state = ZoneState(case["state"])
    return {"rate_per_s": rates.for_zone(state, case["zone_size"], all_zones_full=case["all_zones_full"])}


def _node_status(case: Json) -> Json:
    """Observe a node at time 0, and again after `then_advance_s` if the case has it. Return the change."""
    monitor = NodeMonitor(ns(case["grace_s"]), ns(case["startup_grace_s"]))
    health, change = _observe(monitor, case, case["heartbeat"], case["lease_renewed"], None, 0)
    if case["then_advance_s"]:
        now_ns = ns(case["then_advance_s"])
        _, later = _observe(monitor, case, case["heartbeat_after"], case["lease_renewed_after"], health, now_ns)
        # A status that was posted in the meantime overrides the first change, even if it causes no change itself.
        has_new_status = case["heartbeat_after"] is not None
        if later or has_new_status:
            change = later
    if change is None:
        return {"changed": False}
    return {
        "changed": True,
        "ready": change.ready,
        "reason": change.reason,
        "pods_marked_not_ready": change.pods_not_ready,
    }


def _observe(
    monitor: NodeMonitor,
    case: Json,
    heartbeat: float | None,
    lease: float | None,
    health: NodeHealth | None,
    now_ns: int,
) -> tuple[NodeHealth, HealthChange | None]:
    observation = NodeObservation(ns(case["created"]), None if heartbeat is None else "True", ns(heartbeat), ns(lease))
    return monitor.observe(observation, health, now_ns)


def _taints(case: Json) -> Json:
    before = [Taint(taint["key"], taint.get("value", ""), taint["effect"]) for taint in case["taints_before"]]
    after = no_schedule_taints(case["conditions"], before, unschedulable=case.get("unschedulable", False))
    return {"taints": [{"key": taint.key, "effect": taint.effect} for taint in after]}


def _no_execute_taint(case: Json) -> Json:
    before = [Taint(_SHORT.get(name, name), "", "NoExecute") for name in case["no_execute_before"]]
    after = no_execute_taints(case["ready"], before)
    return {"no_execute": [_LONG.get(taint.key, taint.key) for taint in after]}


def _disruption_exclusion(case: Json) -> Json:
    return {"excluded": excluded_from_disruption(case["labels"] or {})}


def _min_toleration(case: Json) -> Json:
    shortest = min_toleration_seconds(case["toleration_seconds"])
    return {"seconds": -1 if shortest is None else shortest}


def _taint_eviction(case: Json) -> Json:
    cluster = _TaintedCluster()
    for event in sorted(case["events"], key=lambda event: event["t"]):
        cluster.fire(ns(event["t"]))
        cluster.apply(event)
    cluster.fire(ns(case["horizon_s"]))
    return {"deleted_at": cluster.deleted_at}


class _TaintedCluster:
    """Minimal model of nodes, pods and timers that applies the eviction rule to a series of events."""

    def __init__(self) -> None:
        self.deleted_at: dict[str, float | None] = {}
        # The taints by node, the node and the tolerations by pod, and the eviction timer by pod.
        self._taints: dict[str, list[Taint]] = {}
        self._pods: dict[str, tuple[str | None, list[TimedToleration]]] = {}
        self._timers: dict[str, EvictionTimer | None] = {}

    def apply(self, event: Json) -> None:
        """Apply an event that sets the taints of a node, or that adds or changes a pod."""
        now_ns = ns(event["t"])
        if event["event"] == "node_taints":
            self._taints[event["node"]] = [_numbered_taint(number) for number in event["no_execute"]]
            changed = [pod for pod, (node, _) in self._pods.items() if node == event["node"]]
        else:
            tolerations = [_toleration(record) for record in event.get("tolerations", ())]
            self._pods[event["pod"]] = event.get("node"), tolerations
            self.deleted_at.setdefault(event["pod"], None)
            changed = [event["pod"]]
        for pod in changed:
            node, tolerations = self._pods[pod]
            taints = self._taints.get(node or "", [])
            self._timers[pod] = eviction_timer(taints, tolerations, self._timers.get(pod), now_ns)
        self.fire(now_ns)

    def fire(self, now_ns: int) -> None:
        """Record the deletion of each pod whose timer has expired."""
        for pod, timer in self._timers.items():
            if timer is not None and timer.fires_ns <= now_ns and self.deleted_at[pod] is None:
                self.deleted_at[pod] = seconds(timer.fires_ns)


def _numbered_taint(number: Any) -> Taint:
    return Taint(f"taint-{number}", "", "NoExecute")


def _toleration(record: Json) -> TimedToleration:
    return TimedToleration(
        Toleration(_numbered_taint(record["taint"]).key, "Exists", "", "NoExecute"), record.get("seconds")
    )


def _queue(case: Json) -> Json:
    queue = EvictionQueue(float("inf"))
    results: list[list[str]] = []
    # Advance the clock with each operation, so that requeued names are due at the next try.
    for now_ns, operation in enumerate(case["operations"]):
        op = operation["op"]
        if op == "add":
            queue.add(operation["value"], now_ns)
        elif op == "remove":
            queue.remove(operation["value"])
        elif op == "clear":
            queue.clear()
        elif op == "order":
            results.append(list(queue))
        elif op == "try":
            rejected = {name for name, answer in operation.get("answers", {}).items() if answer != "success"}
            results.append(queue.process_due(_accept_all_except(rejected), now_ns))
        else:
            raise UnknownName("queue operation", op, ("add", "remove", "clear", "order", "try"))
    return {"results": results}


def _accept_all_except(rejected: set[str]) -> Callable[[str], bool]:
    return lambda name: name not in rejected


def _queue_rate(case: Json) -> Json:
    queue = EvictionQueue(1.0)
    queue.swap_rate(case["new_rate_per_s"], 0)
    return {"rate_per_s": queue.rate_per_s}


KINDS = {
    "zone_disruption": _zone_disruption,
    "zone_state": _zone_state,
    "zone_rate": _zone_rate,
    "node_status": _node_status,
    "taints": _taints,
    "no_execute_taint": _no_execute_taint,
    "disruption_exclusion": _disruption_exclusion,
    "min_toleration": _min_toleration,
    "taint_eviction": _taint_eviction,
    "queue": _queue,
    "queue_rate": _queue_rate,
}

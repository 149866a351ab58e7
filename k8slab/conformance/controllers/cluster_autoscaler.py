"""Adapters for clusterautoscaler_cases: estimator, limits, expanders and scale-down.

Each adapter turns a recorded case into a call of the domain code, and returns the result in the recorded form. `KINDS`
has the adapter for each kind of case. Fields that a case omits get Kubernetes' defaults, such as 110 pods per node and
a grace period of 30 s.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from k8slab.conformance.controllers.times import ns
from k8slab.domain.node_autoscaling.cluster_autoscaler import expanders
from k8slab.domain.node_autoscaling.cluster_autoscaler.deletion_budget import (
    AtomicGroup,
    DeletionBudget,
    GroupNodes,
    crop_to_budget,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.estimator import (
    PodGroup,
    decreasing_order,
    estimate,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import Chain, ExpansionOption, Pricing
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import (
    NONE_ALLOWED,
    EstimationLimiter,
    GroupSize,
    Threshold,
    cluster_capacity_limit,
    min_limit,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.scale_down import (
    EligibilityConfig,
    GroupState,
    ScaleDownCandidate,
    UnneededNode,
    UnremovableReason,
    eligibility,
    removable,
)
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape, TopologySpread
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import (
    IgnoredPods,
    InitContainer,
    NodePod,
    node_utilization,
)
from k8slab.errors import InputError

Json = dict[str, Any]
_ZONE = "topology.kubernetes.io/zone"


# -- Rules that no simulation uses -------------------------------------------------


def fastpath_group(groups: Iterable[PodGroup], node: NodeShape) -> int:
    """Select the group whose node count is extrapolated from one packed node; -1 if none qualifies.

    The group that saves the most attempts, pods - pods // nodes, wins; the later one on a tie.
    Groups with a topology spread constraint, hard or soft, do not qualify.
    """
    best, most_saved = -1, -1
    for number, group in enumerate(groups):
        if group.pod.spread or not group.count:
            continue
        nodes = _nodes_for_total_request(group, node)
        saved = group.count - group.count // nodes
        if saved >= most_saved:
            best, most_saved = number, saved
    return best


def _nodes_for_total_request(group: PodGroup, node: NodeShape) -> int:
    """Divide total CPU and memory by capacity. As in cluster-autoscaler, pod limits and host ports are ignored."""
    amounts = (group.pod.cpu_milli, node.cpu_milli), (group.pod.memory_bytes, node.memory_bytes)
    return max([1, *(-(-group.count * request // capacity) for request, capacity in amounts if capacity)])


def similar_groups_limit(group: GroupSize, similar: Iterable[GroupSize]) -> int:
    """Return the total headroom of a group and its similar groups. Oversized groups count as 0."""
    headroom = sum(max(0, size.max - size.current) for size in (group, *similar))
    return headroom if headroom > 0 else NONE_ALLOWED


def removable_at(
    empty: Sequence[UnneededNode], drain: Sequence[UnneededNode], group: GroupState, now_ns: int
) -> tuple[list[UnneededNode], list[UnneededNode]]:
    """Return the removable empty nodes and nodes to drain of one group. Empty nodes take precedence."""
    selected: list[UnneededNode] = []
    counts = []
    for nodes in (empty, drain):
        for node in nodes:
            if removable(node, group, len(selected), now_ns) is UnremovableReason.NO_REASON:
                selected.append(node)
        counts.append(len(selected))
    return selected[: counts[0]], selected[counts[0] :]


# -- Estimator ---------------------------------------------------------------------


def _node(record: Json) -> NodeShape:
    labels = {_ZONE: record["zone"]} if record.get("zone") else {}
    max_pods = record.get("max_pods")
    return NodeShape(
        record.get("cpu_milli") or 0, record.get("memory_bytes") or 0, 110 if max_pods is None else max_pods, labels
    )


def _pod(record: Json) -> PodShape:
    port = record.get("host_port")
    spread = record.get("spread")
    return PodShape(
        record.get("cpu_milli") or 0,
        record.get("memory_bytes") or 0,
        (port,) if port else (),
        (_spread(spread),) if spread else (),
    )


def _spread(record: Json) -> TopologySpread:
    return TopologySpread(
        record["topology_key"], record["max_skew"], record.get("min_domains") or 1, record["when_unsatisfiable"]
    )


def _groups(case: Json) -> list[PodGroup]:
    return [PodGroup(_pod(record["pod"]), record["count"]) for record in case["groups"]]


def _binpacking(case: Json) -> Json:
    existing = {record["name"]: _node(record) for record in case["existing_nodes"]}
    limiter = EstimationLimiter([Threshold(case["max_nodes"], 0)])
    result = estimate(_groups(case), _node(case["template"]), existing, limiter)
    return {"nodes": result.nodes, "pods": result.pods, "scheduled_groups": [number for number, _ in result.scheduled]}


def _fastpath_group(case: Json) -> Json:
    return {"group_index": fastpath_group(_groups(case), _node(case["node"]))}


def _pod_order(case: Json) -> Json:
    order = decreasing_order([_pod(record) for record in case["pods"]], _node(case["node"]))
    return {"order": [case["pods"][number]["name"] for number in order]}


def _limiter(case: Json) -> Json:
    thresholds = [
        Threshold(record.get("max_nodes") or 0, ns(record.get("max_duration_s") or 0)) for record in case["thresholds"]
    ]
    limiter = EstimationLimiter(thresholds)
    now_ns = ns(case["elapsed_at_start_s"])
    # Each operation is a reset, or the answer that the limiter must give to a request for one more node.
    for number, operation in enumerate(case["operations"]):
        if operation == "reset":
            limiter.start(now_ns)
        elif limiter.permits(now_ns) != (operation == "allow"):
            return {"node_count": limiter.nodes, "error": f"operation {number} did not return {operation!r}"}
    return {"node_count": limiter.nodes}


def _min_limit(case: Json) -> Json:
    return {"limit": min_limit(case["base"], case["target"])}


def _cluster_capacity(case: Json) -> Json:
    return {"limit": cluster_capacity_limit(case["max_nodes_total"], case["current_nodes"])}


def _similar_groups(case: Json) -> Json:
    def size(record: Json) -> GroupSize:
        return GroupSize(record["current"], record["max"])

    return {"limit": similar_groups_limit(size(case["group"]), [size(record) for record in case["similar_groups"]])}


# -- Expanders ---------------------------------------------------------------------


def _option(record: Json) -> ExpansionOption:
    pods = record.get("pods") or []
    # A case gives only what its expander needs: the number of pods, their names or their requests.
    listed = pods if isinstance(pods, list) else [{}] * pods
    shapes = tuple(_pod(pod) for pod in listed if isinstance(pod, dict))
    names = tuple(pod if isinstance(pod, str) else f"pod-{number}" for number, pod in enumerate(listed))
    node = record.get("node")
    if "node_cpu_milli" in record:
        node = {"cpu_milli": record["node_cpu_milli"], "memory_bytes": 0}
    return ExpansionOption(
        record["group"],
        record.get("node_count", 1),
        names,
        shapes,
        _node(node) if node else None,
        record.get("exists", True),
        record.get("gpu", False),
    )


def _expander(case: Json) -> Json:
    options = [_option(record) for record in case["options"]]
    name = case["expander"]
    if name == "priority":
        best = _by_priority(options, case.get("priorities") or {})
    elif name == "price":
        best = expanders.price(options, _pricing(case))
    else:
        best = _SIMPLE[name](options)
    return {"best": [option.group for option in best]}


def _by_priority(options: list[ExpansionOption], record: Json) -> list[ExpansionOption]:
    try:
        return expanders.priority(options, {int(rank): patterns for rank, patterns in record.items()})
    except InputError, ValueError:
        return options  # an invalid ConfigMap prefers no option


_SIMPLE: dict[str, Callable[[Sequence[ExpansionOption]], list[ExpansionOption]]] = {
    "least-waste": expanders.least_waste,
    "most-pods": expanders.most_pods,
    "least-nodes": expanders.least_nodes,
    "random": list,
}


def _pricing(case: Json) -> Pricing:
    nodes = {name: price for name, price in case["node_price"].items() if price is not None}
    pods = {name: price for name, price in case["pod_price"].items() if price is not None}
    return Pricing(nodes, pods, case["stabilization_pod_price"], case["preferred_node_cpu_milli"])


def _expander_chain(case: Json) -> Json:
    def keeping(part: str) -> Callable[[Sequence[str]], list[str]]:
        return lambda names: [name for name in names if part in name]

    def first(names: Sequence[str]) -> str | None:
        return next((name for name in names if case["fallback_first_name_containing"] in name), None)

    chain = Chain([keeping(part) for part in case["filters_keep_names_containing"]], first)
    return {"best": chain.best(case["options"])}


# -- Scale-down --------------------------------------------------------------------


def _requests(record: Json) -> dict[str, int]:
    amounts = {"cpu": record.get("cpu_milli"), "memory": record.get("memory_bytes"), "gpu": record.get("gpu")}
    return {name: amount for name, amount in amounts.items() if amount is not None}


def _node_pod(record: Json) -> NodePod:
    deleted_s_ago = record.get("deleted_s_ago")
    return NodePod(
        _requests(record),
        tuple(InitContainer(_requests(init), init.get("restart_always", False)) for init in record.get("init") or ()),
        record.get("daemonset", False) or record.get("daemonset_annotation", False),
        record.get("mirror", False),
        None if deleted_s_ago is None else -ns(deleted_s_ago),  # The current time of a case is 0.
        record.get("grace_s", 30),
    )


def _utilization(case: Json) -> Json:
    skipped = IgnoredPods(case["skip_daemonsets"], case["skip_mirror"])
    pods = [_node_pod(record) for record in case["pods"]]
    try:
        result = node_utilization(
            _requests(case["node"]), pods, skipped, 0, has_gpu=case["node"].get("gpu_label", False)
        )
    except InputError:
        return {"error": "missing_allocatable"}
    return {"utilization": result.utilization, **result.by_resource}


def _eligibility(case: Json) -> Json:
    config = EligibilityConfig(
        case["utilization_threshold"],
        case["scale_down_unready_enabled"],
        IgnoredPods(daemon_sets=case["ignore_daemonsets"]),
    )
    # The pods of a case all run on the first node whose name starts with "regular".
    node_with_pods = next((record["name"] for record in case["nodes"] if record["name"].startswith("regular")), "")
    result = {}
    for record in case["nodes"]:
        pods = case["pods_on_first_regular_node"] if record["name"] == node_with_pods else []
        result[record["name"]] = eligibility(_candidate(record, pods), config, 0)
    unremovable = {name: reason.value for name, reason in result.items() if reason is not UnremovableReason.NO_REASON}
    return {"unneeded": [name for name in result if name not in unremovable], "unremovable": unremovable}


def _candidate(record: Json, pods: list[Json]) -> ScaleDownCandidate:
    tainted_s_ago = record.get("to_be_deleted_taint_s_ago")
    return ScaleDownCandidate(
        record["name"],
        _requests(record),
        [_node_pod(pod) for pod in pods],
        record.get("ready", True),
        None if tainted_s_ago is None else -ns(tainted_s_ago),
        record.get("scale_down_disabled", False),
    )


def _removable_count(case: Json) -> Json:
    group = GroupState(case["target_size"], case["min_size"], case["ongoing_deletions"])
    # Every node has been unneeded for long enough.
    node = UnneededNode(-ns(10**6))
    empty, drain = removable_at([node] * case["empty"], [node] * case["drain"], group, 0)
    return {"empty_removable": len(empty), "drain_removable": len(drain)}


def _unremovable_reason(case: Json) -> Json:
    broken = case["config_error"]
    quota = case["min_nodes_quota"]
    group = GroupState(
        case["target_size"],
        case["min_size"],
        unneeded_ns=None if broken else ns(case["unneeded_time_s"]),
        unready_ns=None if broken else ns(case["unready_time_s"]),
    )
    node = UnneededNode(-ns(case["since_s_ago"]), case["ready"], case["scale_down_disabled"])
    headroom = None if quota is None else case["target_size"] - quota
    return {"reason": removable(node, group if case["in_node_group"] else None, 0, 0, headroom).value}


def _deletion_budget(case: Json) -> Json:
    targets = case["atomic_target_sizes"]
    # A range is (group, first node number, end). The ranges of a group add up to its registered nodes.
    all_ranges = [*case["empty"], *case["drain"], *case["other_nodes"]]
    atomic = {
        name: AtomicGroup(size, sum(end - first for group, first, end in all_ranges if group == name))
        for name, size in targets.items()
    }
    result = crop_to_budget(
        DeletionBudget(case["max_scale_down_parallelism"], case["max_drain_parallelism"]),
        _by_group(case["empty"]),
        _by_group(case["drain"]),
        atomic,
        case["empty_deletions_in_progress"],
        case["drain_deletions_in_progress"],
    )
    return {"empty": _ranges(result.empty), "drain": _ranges(result.drain)}


def _by_group(ranges: Iterable[tuple[str, int, int]]) -> list[GroupNodes]:
    """Expand (group, first, end) ranges into node names, merging the ranges of each group."""
    nodes: dict[str, list[str]] = {}
    for group, first, end in ranges:
        if first < end:
            nodes.setdefault(group, []).extend(map(str, range(first, end)))
    return [GroupNodes(group, tuple(names)) for group, names in nodes.items()]


def _ranges(groups: Iterable[GroupNodes]) -> list[list[Any]]:
    """Convert node names back to [group, first, end] ranges. A node that follows the last range extends it."""
    result: list[list[Any]] = []
    for group in groups:
        for number in map(int, group.nodes):
            if result and result[-1][0] == group.group and result[-1][2] == number:
                result[-1][2] = number + 1
            else:
                result.append([group.group, number, number + 1])
    return result


KINDS = {
    "binpacking": _binpacking,
    "fastpath_group": _fastpath_group,
    "pod_order": _pod_order,
    "limiter": _limiter,
    "min_limit": _min_limit,
    "cluster_capacity_threshold": _cluster_capacity,
    "similar_groups_threshold": _similar_groups,
    "expander": _expander,
    "expander_chain": _expander_chain,
    "utilization": _utilization,
    "eligibility": _eligibility,
    "removable_count": _removable_count,
    "unremovable_reason": _unremovable_reason,
    "deletion_budget": _deletion_budget,
}

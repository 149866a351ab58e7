"""The remedies. Each function returns the remedies of one kind that apply to a run. The list can be empty.

`candidates` maps each cause of waiting to some of these functions. Their `Evidence` describes the pods that waited for
that cause. A `Change` has a label, a function of `k8slab.simulation.changes`, and that function's positional and
keyword arguments. A *pool* is the single node that stands for a whole machine in a replay.
"""

import math
from collections import Counter
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.datasets import Cluster
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.kueue.config import KueueConfig
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.evidence import Evidence
from k8slab.experiments.kueue.replay_inputs import QUOTA_POOL_SOURCE
from k8slab.simulation import changes
from k8slab.simulation.changes.autoscalers import groups_of, node_autoscalers, pools_of
from k8slab.simulation.changes.constraints import Constraint
from k8slab.simulation.changes.nodes import has_unready_nodes
from k8slab.simulation.changes.requests import has_initial_pods
from k8slab.simulation.changes.reserves import ON_DEMAND_PRICE_FACTOR, spot_only_groups
from k8slab.simulation.changes.schedulers import PACKING_POLICIES, all_cohorts, flavors_of_node
from k8slab.simulation.distributions import table_of
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.karpenter import Karpenter
from k8slab.simulation.runtime.settings import has_jobs
from k8slab.simulation.schedulers import constant_ns
from k8slab.units import counted, duration_ns, format_duration, joined, listed

# A change, followed by the stronger forms that are tested if it removes too little.
Steps = tuple[Change, ...]

# The successive steps of a remedy: factors on the nodes, on a limit or quota, and on the observed overuse of memory.
_CAPACITY_FACTORS: Final = (1.25, 2, 4)
_LIMIT_FACTORS: Final = (2, 4, 16)
_REQUEST_MARGINS: Final = (1, 1.25)
# A faster boot takes the median boot time divided by this.
_BOOT_DIVISOR: Final = 5
# New nodes are copies of at most this many existing nodes.
_MAX_MODELS: Final = 12
# At most this many taints get a remedy that tolerates them.
_MAX_TAINTS: Final = 2
_LOWEST_PRIORITY: Final = -(2**31)
# For each setting that can delay a scale-up, the autoscaler's arguments that shorten the delay.
_SHORT_DELAYS: Final[dict[str, dict[str, Any]]] = {
    "new_pod_delay": {"new_pod_delay": 0},
    "scan_interval": {"scan_interval": "1s"},
    "batch_max": {"batch_idle": "100ms", "batch_max": "1s"},
}
# The settings after which an autoscaler gives up on a node that has not joined, and the factor that extends them.
_TIMEOUTS: Final = ("max_node_provision_time", "registration")
_TIMEOUT_FACTOR: Final = 4
# The longer times for which Karpenter and cluster-autoscaler keep a node that is not needed.
_CONSOLIDATION_DELAYS: Final = ("15m", "1h", "4h")
_UNNEEDED_TIME: Final = "1h"
# The nodes that are kept running, as a multiple of the most that the run had.
_PEAK_FACTORS: Final = (0.5, 1, 1.5)
# A label names at most this many kinds of nodes or groups, and otherwise counts them. The code names all of them.
_MAX_NAMED: Final = 3

# -- Capacity ---------------------------------------------------------------------------


def more_capacity(evidence: Evidence) -> list[Steps]:
    """Add nodes of the kind that the waiting pods can use, or enlarge the pool of a replay."""
    cluster = evidence.simulation.cluster
    if _is_pool(cluster):
        return [
            tuple(
                Change(f"a pool that is {100 * (factor - 1):g} % larger", changes.larger_nodes, (factor,))
                for factor in _CAPACITY_FACTORS
            )
        ]
    if not evidence.scarce_nodes:
        return higher_maximum(evidence) if any(example.is_at_limit for example in evidence.examples) else []
    return [_more_nodes(cluster, rows) for rows in evidence.scarce_nodes]


def _is_pool(cluster: Cluster) -> bool:
    return len(cluster) == 1 and cluster.names[0] == "pool"


def _more_nodes(cluster: Cluster, rows: Ints) -> Steps:
    """Return steps that add more and more copies of the nodes in `rows`."""
    steps = []
    for count in sorted({math.ceil(len(rows) * (factor - 1)) for factor in _CAPACITY_FACTORS}):
        like = [str(cluster.names[row]) for row in _models(cluster, rows, count)]
        steps.append(Change(_nodes_label(cluster, count, like), changes.more_nodes, (count,), {"like": like}))
    return tuple(steps)


def _nodes_label(cluster: Cluster, count: int, like: list[str]) -> str:
    """Name the nodes that `more_nodes` adds."""
    label = counted(count, "more node")
    features = _features(cluster)
    if (features == features[:, :1]).all():  # All nodes are alike.
        return label
    copies = Counter(like[number % len(like)] for number in range(count))
    if len(copies) == 1:
        return f"{label} like {like[0]}"
    if len(copies) > _MAX_NAMED:
        return f"{label}, a mix of {len(copies)} present kinds"
    return f"{label}: " + joined(f"{number:,} like {name}" for name, number in copies.items())


def _features(cluster: Cluster) -> Ints:
    """Return int64[F, N]: the sizes, taints and labels in which nodes can differ."""
    labels = [column.codes for key, column in cluster.labels.items() if key != HOSTNAME]
    return np.vstack([cluster.allocatable, cluster.taints.codes, *labels])


def _models(cluster: Cluster, rows: Ints, count: int) -> list[int]:
    """Choose a few of the nodes in `rows`, with about the same mix of sizes, taints and labels as all of `rows`."""
    # Nodes with equal features are of one kind, and the first node of each kind represents it.
    features = _features(cluster)[:, rows]
    _, first_of_kind, kind_of_node = np.unique(features, axis=1, return_index=True, return_inverse=True)
    row_of_kind = rows[first_of_kind]
    # Sort the nodes by kind, cut them into equal parts, and take the kind in the middle of each part.
    # For 8 nodes in 2 parts, these are the positions 2 and 6.
    parts = min(count, _MAX_MODELS)
    middles = (2 * np.arange(parts) + 1) * len(rows) // (2 * parts)
    chosen_kinds = np.sort(kind_of_node.ravel())[middles]
    models: list[int] = row_of_kind[chosen_kinds].tolist()
    return models[:1] if len(set(models)) == 1 else models


def larger_nodes(evidence: Evidence) -> list[Steps]:
    """Enlarge the nodes, if a waiting pod is too large for each of them."""
    fits_a_node = all((example.matching & example.large_enough).any() for example in evidence.examples)
    if fits_a_node or _is_pool(evidence.simulation.cluster) or evidence.needs_missing_resource:
        return []
    return [tuple(Change(f"nodes {n} times as large", changes.larger_nodes, (n,)) for n in _LIMIT_FACTORS)]


def higher_memory_requests(evidence: Evidence) -> list[Steps]:
    """Raise the memory requests until they cover the usage of each node that ran short, and then further."""
    memory = evidence.run.world.memory
    if memory is None or memory.highest_overuse <= 1 or has_initial_pods(evidence.simulation):
        return []
    # Round up to a tenth, but ignore floating-point error.
    factors = [math.ceil(round(10 * memory.highest_overuse * margin, 6)) / 10 for margin in _REQUEST_MARGINS]
    return [
        tuple(
            Change(f"memory requests {factor:g} times as high", changes.higher_memory_requests, (factor,))
            for factor in factors
        )
    ]


def more_nodes_for_memory(evidence: Evidence) -> list[Steps]:
    """Add nodes like the nodes that ran short of memory, or let the autoscaler add more."""
    memory = evidence.run.world.memory
    cluster = evidence.simulation.cluster
    # The initial nodes that had memory pressure.
    rows = np.unique([pressure.node for pressure in memory.pressures if pressure.node < len(cluster)] if memory else [])
    if evidence.run.world.parts.cloud is not None:
        return higher_maximum(evidence) if any(example.is_at_limit for example in evidence.examples) else []
    return [_more_nodes(cluster, rows)] if len(rows) else []


def packing(evidence: Evidence) -> list[Steps]:
    """Score nodes like a packing policy, by GPUs if the waiting pods request any."""
    simulation = evidence.simulation
    gpus = evidence.gpu_resources
    if evidence.run.world.state.node_count < 2:
        return []
    keywords = {"resources": gpus} if gpus else {}
    steps = [
        Change(f"pack {'GPUs' if gpus else 'pods'} like {name}", changes.packing, (name,), keywords)
        for name in PACKING_POLICIES
        if gpus or name != simulation.policy.name
    ]
    return [tuple(steps)]


# -- Constraints ------------------------------------------------------------------------


def more_eligible_nodes(evidence: Evidence) -> list[Steps]:
    """Tolerate a taint, or drop a node selector or node affinity."""
    keys = list(dict.fromkeys([*evidence.frequent("setting"), *evidence.untolerated_taints]))[:_MAX_TAINTS]
    tolerations = [(_for_workloads(evidence, f"tolerate the taint {key}", changes.tolerate, key),) for key in keys]
    return [*tolerations, *_without(evidence, Constraint.NODE_SELECTOR, Constraint.NODE_AFFINITY)]


def fewer_constraints(evidence: Evidence) -> list[Steps]:
    """Drop one of the constraints between pods."""
    kinds = Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY, Constraint.SPREAD, Constraint.HOST_PORTS
    for_waiting_pods = _without(evidence, *kinds)
    # The anti-affinity of a running pod also rejects pods that have none.
    specs = evidence.run.world.state.pod_columns(np.arange(evidence.run.world.state.pod_count)).specs.values
    if evidence.has(Constraint.POD_ANTI_AFFINITY) or not any(spec.anti_affinity for spec in specs):
        return for_waiting_pods
    kind = Constraint.POD_ANTI_AFFINITY.value
    return [*for_waiting_pods, (Change(f"no {kind}", changes.without_constraint, (kind,)),)]


def no_topology(evidence: Evidence) -> list[Steps]:
    """Let gangs span several domains."""
    return _without(evidence, Constraint.GANG_TOPOLOGY)


def no_gates(evidence: Evidence) -> list[Steps]:
    """Remove scheduling gates."""
    return _without(evidence, Constraint.GATES)


def _without(evidence: Evidence, *kinds: Constraint) -> list[Steps]:
    """Return one remedy for each of these constraints that a waiting pod has, which drops the constraint."""
    present = filter(evidence.has, kinds)
    return [(_for_workloads(evidence, f"no {kind}", changes.without_constraint, kind.value),) for kind in present]


def _for_workloads(evidence: Evidence, label: str, function: Any, argument: str) -> Change:
    """Return a change for the workloads of the waiting pods, or for all pods if `Evidence.workloads` is empty."""
    if names := evidence.workloads:
        return Change(f"{label} for {listed(names)}", function, (argument,), {"workloads": names})
    return Change(label, function, (argument,))


# -- Availability -----------------------------------------------------------------------


def no_outages(evidence: Evidence) -> list[Steps]:
    """Leave out the faults, the drains, or the cordons and failures with which the run starts."""
    simulation = evidence.simulation
    found = []
    if any(fault.enabled for fault in simulation.faults):
        found.append(Change("no faults", keywords={"faults": []}, applicable=False))
    if simulation.health is not None and simulation.health.drains:
        found.append(Change("no drains", changes.no_drains, applicable=False))
    if has_unready_nodes(simulation.cluster):
        found.append(Change("all nodes ready at the start", changes.ready_nodes, applicable=False))
    return [(change,) for change in found]


def no_grace_period(evidence: Evidence) -> list[Steps]:
    """Stop the victims of preemption at once."""
    return [(Change("no default grace period", changes.no_grace_period),)]


def other_schedulers(evidence: Evidence) -> list[Steps]:
    """Add schedulers. Decisions without any time show how much of the wait is theirs."""
    schedulers = evidence.simulation.schedulers
    assert schedulers is not None
    instant = Change("decisions that take no time", keywords={"schedulers": None}, applicable=False)
    # A change holds only literals, and so no code of the user's.
    time = table_of(schedulers.decision_time) if constant_ns(schedulers) is None else schedulers.decision_time
    if time is None:
        return [(instant,)]
    settings = [{"count": factor * schedulers.count, "decision_time": time} for factor in _LIMIT_FACTORS]
    return [
        tuple(Change(f"{item['count']} schedulers", keywords={"schedulers": item}) for item in settings),
        (instant,),
    ]


# -- Node autoscalers -------------------------------------------------------------------


def higher_maximum(evidence: Evidence) -> list[Steps]:
    """Raise the limits of the node autoscaler."""
    if not node_autoscalers(evidence.simulation):
        return []
    return [
        tuple(Change(f"an autoscaler maximum {n} times as high", changes.higher_maximum, (n,)) for n in _LIMIT_FACTORS)
    ]


def faster_boot(evidence: Evidence) -> list[Steps]:
    """Boot nodes in a fraction of their median time, and then at once."""
    cloud = evidence.run.world.parts.cloud
    if cloud is None or not node_autoscalers(evidence.simulation):
        return []
    # The boot of a node that never joined counts until the end of its lease or of the run.
    launched = [lease for lease in cloud.leases if lease.joined_ns > 0]
    boots_ns = [min(lease.joined_ns, lease.ended_ns, evidence.run.until_ns) - lease.launched_ns for lease in launched]
    seconds = max(int(np.median(boots_ns or [0]) / SECOND_NS / _BOOT_DIVISOR), 1)
    return [
        tuple(
            _instance_evidence(f"a boot time of {format_duration(n * SECOND_NS)}", boot=f"{n}s")
            for n in dict.fromkeys([seconds, 1])
        )
    ]


def _instance_evidence(label: str, **settings: Any) -> Change:
    """Return a change to the instance types, which only the cloud provider could make."""
    return Change(label, changes.instance_settings, (), settings, applicable=False)


def shorter_delay(evidence: Evidence) -> list[Steps]:
    """Shorten the delay that holds back the scale-up."""
    settings = [_SHORT_DELAYS[name] for name in evidence.frequent("setting") if name in _SHORT_DELAYS]
    return [(_autoscaler_change(values),) for values in settings]


def reliable_launches(evidence: Evidence) -> list[Steps]:
    """Let no launch fail, or give slow nodes more time."""
    autoscalers = node_autoscalers(evidence.simulation)
    found: list[Steps] = []
    if any(group.instance_type.launch_failure for autoscaler in autoscalers for group in groups_of(autoscaler)):
        found.append((_instance_evidence("no failed launches", launch_failure=0),))
    for name in evidence.frequent("setting"):
        if name in _TIMEOUTS:
            seconds = _TIMEOUT_FACTOR * duration_ns(getattr(autoscalers[0], name)) // SECOND_NS
            found += [*faster_boot(evidence), (_autoscaler_change({name: f"{seconds}s"}),)]
    return found


def no_cutoff(evidence: Evidence) -> list[Steps]:
    """Let pods of any priority cause a scale-up."""
    settings = {"expendable_pods_priority_cutoff": _LOWEST_PRIORITY}
    return [(Change("no priority cutoff", changes.autoscaler_settings, (), settings),)]


def later_scale_down(evidence: Evidence) -> list[Steps]:
    """Keep the nodes that the autoscaler removed, so that they need not be launched again."""
    autoscalers = node_autoscalers(evidence.simulation)
    if not autoscalers or not evidence.run.metrics["nodes_removed"][0]:
        return []
    autoscaler = autoscalers[0]
    if isinstance(autoscaler, Karpenter):
        steps = _later_consolidation(autoscaler)
        return [steps] if steps else []
    never = Change("no scale-down", changes.autoscaler_settings, (), {"scale_down": False})
    if duration_ns(autoscaler.unneeded_time) >= duration_ns(_UNNEEDED_TIME):
        return [(never,)]
    return [(_autoscaler_change({"unneeded_time": _UNNEEDED_TIME}), never)]


def _later_consolidation(karpenter: Karpenter) -> Steps:
    """Return one step for each longer delay, which applies to the NodePools that consolidate sooner."""
    pools = [pool for pool in pools_of(karpenter) if pool.replicas is None and pool.consolidate_after != "Never"]
    steps = []
    for delay in _CONSOLIDATION_DELAYS:
        names = [pool.name for pool in pools if duration_ns(pool.consolidate_after) < duration_ns(delay)]
        change = Change(f"consolidate_after={delay}", changes.pool_settings, (), {"consolidate_after": delay})
        if len(names) == len(karpenter.node_pools):
            steps.append(change)
        elif names:
            steps.append(replace(change, label=f"{change.label} for {listed(names)}", positional=(names,)))
    return tuple(steps)


def spare_nodes(evidence: Evidence) -> list[Steps]:
    """Keep autoscaled nodes running from the start: half as many as at the peak, and then more."""
    autoscalers = node_autoscalers(evidence.simulation)
    if not autoscalers:
        return []
    groups = {group.name: group for group in groups_of(autoscalers[0])}
    peak = {name: size for name, size in evidence.peak_nodes.items() if not groups[name].all_or_nothing}
    steps = {}
    for factor in _PEAK_FACTORS:
        counts = {}
        for name, size in peak.items():
            group = groups[name]
            count = min(math.ceil(factor * size), group.max_size, group.instance_type.limit or group.max_size)
            if count > group.min_size:
                counts[name] = count
        if counts:
            label = _minimum_label(counts, is_min_size=isinstance(autoscalers[0], ClusterAutoscaler))
            steps[label] = Change(label, changes.minimum_nodes, (counts,))
    return [tuple(steps.values())] if steps else []


def _minimum_label(counts: dict[str, int], *, is_min_size: bool) -> str:
    if len(counts) > _MAX_NAMED:
        means = "min_size" if is_min_size else "static NodePools"
        return f"{sum(counts.values()):,} nodes of {len(counts):,} groups kept by {means}"
    if is_min_size:
        return joined(f"min_size={count} for {name}" for name, count in counts.items())
    return joined(f"{counted(count, 'static node')} of {name}" for name, count in counts.items())


def on_demand_fallback(evidence: Evidence) -> list[Steps]:
    """Allow on-demand nodes where the autoscaler has only spot nodes."""
    if not any(map(spot_only_groups, node_autoscalers(evidence.simulation))):
        return []
    label = f"a fallback to on-demand nodes at {ON_DEMAND_PRICE_FACTOR} times the spot price"
    return [(Change(label, changes.on_demand_fallback, (), {"price_factor": ON_DEMAND_PRICE_FACTOR}),)]


def _autoscaler_change(settings: dict[str, Any]) -> Change:
    label = ", ".join(f"{name}={value}" for name, value in settings.items())
    return Change(label, changes.autoscaler_settings, (), settings)


# -- Queues -----------------------------------------------------------------------------


def more_quota(evidence: Evidence) -> list[Steps]:
    """Raise the quota of the ClusterQueues that lack it. The pool of a replay has the size of all quotas."""
    if evidence.simulation.cluster.source == QUOTA_POOL_SOURCE:
        return [_higher_quota(evidence, "the pool", with_nodes=True)]
    return [_higher_quota(evidence, "")]


def _kueue_config(evidence: Evidence) -> KueueConfig:
    assert evidence.simulation.kueue is not None
    return evidence.simulation.kueue.config


def _higher_quota(evidence: Evidence, along_with: str, **keywords: Any) -> Steps:
    """Return steps that multiply the quota. `along_with` names what `keywords` enlarge as well, or is ""."""
    # A queue without a quota of its own borrows all that it uses.
    owners = _kueue_config(evidence).cluster_queues
    queues = [name for name in evidence.frequent("subject") if any(quota.nominal for quota in owners[name].quotas)]
    scope = ""
    if queues:
        keywords = {"queues": queues, **keywords}
        scope = f" for {listed(queues)}"
    steps = []
    for factor in _LIMIT_FACTORS:
        label = f"{factor} times the quota{scope}"
        if along_with:
            label += f", and {factor} times {along_with}"
        steps.append(Change(label, changes.more_quota, (factor,), keywords))
    return tuple(steps)


def capacity_with_quota(evidence: Evidence) -> list[Steps]:
    """Raise the quota and the capacity together. If the quota equals the capacity, neither helps alone."""
    cluster = evidence.simulation.cluster
    config = _kueue_config(evidence)
    if cluster.source == QUOTA_POOL_SOURCE:
        return []
    if _is_pool(cluster):
        return [_higher_quota(evidence, "the pool", with_nodes=True)]
    if node_autoscalers(evidence.simulation):
        return [_higher_quota(evidence, "the autoscaler maximum", with_maximum=True)]
    queues = evidence.frequent("subject") or list(config.cluster_queues)
    flavors = {quota.flavor for name in queues for quota in config.cluster_queues[name].quotas}
    found = []
    for usable in evidence.scarce_nodes:
        # A pod gets the node labels of its flavor only when it is admitted.
        rows = np.array([row for row in usable.tolist() if flavors & flavors_of_node(config, cluster, row)])
        if len(rows):
            found.append(tuple(_with_quota(change, queues) for change in _more_nodes(cluster, rows)))
    return found


def _with_quota(more_nodes: Change, queues: list[str]) -> Change:
    label = f"{more_nodes.label}, added to the quota of {listed(queues)}"
    keywords = {**more_nodes.keywords, "queues": queues}
    return Change(label, changes.more_nodes_with_quota, more_nodes.positional, keywords)


def borrowing(evidence: Evidence) -> list[Steps]:
    """Let ClusterQueues borrow the quota that others do not use."""
    config = _kueue_config(evidence)
    roots = [owner for owner in (*config.cluster_queues.values(), *all_cohorts(config).values()) if not owner.parent]
    found: list[Steps] = []
    if len(roots) > 1:
        found.append((Change("one cohort for all ClusterQueues", changes.one_cohort),))
    if any(quota.borrowing_limit is not None or quota.lending_limit is not None for quota in config.quotas):
        found.append((Change("no borrowing or lending limits", changes.no_borrowing_limits),))
    return found


def strict_fifo(evidence: Evidence) -> list[Steps]:
    """Keep later jobs from taking the quota that a large job waits for."""
    queues = _kueue_config(evidence).cluster_queues
    is_strict = all(queues[name].is_strict for name in evidence.frequent("subject") or queues)
    if is_strict or not any(example.is_overtaken for example in evidence.examples):
        return []
    return [(Change("StrictFIFO", changes.strict_fifo),)]


def backfilling(evidence: Evidence) -> list[Steps]:
    """Reserve nodes for the first waiting job, if the queue lets later jobs take whatever becomes free."""
    queue = evidence.simulation.queue
    starts_any_job = queue.when_blocked == "skip" and queue.allocate is None
    if (
        not starts_any_job
        or not evidence.is_about_jobs
        or not any(example.is_overtaken for example in evidence.examples)
    ):
        return []
    return _queues(evidence, "easy")


def overtaking(evidence: Evidence) -> list[Steps]:
    """Let a job that fits overtake one that does not."""
    settings = evidence.frequent("setting")
    found: list[Steps] = []
    if "queueingStrategy" in settings:
        found.append((Change("BestEffortFIFO", changes.best_effort_fifo),))
    if settings != ["queueingStrategy"]:
        found += _queues(evidence, "easy", "kubernetes")
    return found


def no_reservations(evidence: Evidence) -> list[Steps]:
    """Start every job that fits."""
    return _queues(evidence, "kubernetes", "easy-sjbf") if evidence.run.waiting_kind == "job" else []


def shortest_first(evidence: Evidence) -> list[Steps]:
    """Start short jobs first, if the run has a queue policy. That shortens the mean wait in a full cluster."""
    queue = evidence.simulation.queue
    if queue.name == "kubernetes":
        return []
    return _queues(evidence, "easy-sjbf" if queue.when_blocked == "backfill" else "sjf")


def arrival_order(evidence: Evidence) -> list[Steps]:
    """Start jobs in the order of their arrival."""
    found = _queues(evidence, "fcfs")
    if "priority" in evidence.frequent("setting"):
        found.insert(0, (Change("equal priorities", changes.equal_priorities),))
    return found


def _queues(evidence: Evidence, *names: str) -> list[Steps]:
    """Return one remedy for each of these queue policies, except the run's own, which switches to that policy."""
    if not evidence.run.world.accepts_job_queue or not has_jobs(evidence.simulation):
        return []
    queue = evidence.simulation.queue
    others = [name for name in names if name != queue.name]
    # A queue that has a topology keeps it, and only its order changes.
    if queue.topology is None:
        return [(Change(f"the queue {name}", keywords={"queue": name}),) for name in others]
    return [(Change(f"the queue {name}", changes.queue_order, (name,)),) for name in others]

"""The strategies of the descheduler. Each goes through the pods of a cycle, and asks for evictions one at a time.

A pod is an index into `Cycle.rows`. "Upstream" is the Kubernetes descheduler, whose behavior the strategies follow.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.disruption.descheduler_cycle import Cycle
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Taint, Tolerations
from k8slab.domain.cluster.overcommit import physical_size_in
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec, PodTerm, SpreadConstraint
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.cluster.selectors import node_term_mask
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.domain.disruption import descheduler_policy as names
from k8slab.domain.disruption.descheduler_policy import Strategy
from k8slab.domain.disruption.descheduling import (
    EvictablePod,
    NodeUsage,
    deviation_thresholds,
    eviction_order,
    high_node_utilization,
    low_node_utilization,
    remove_duplicates,
    spread_evictions,
)
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.disruption_labels import GUARANTEED, PREFER_NO_EVICTION, QOS
from k8slab.policies.plugins.node_affinity import matching_nodes

# Requests the eviction of a pod of the cycle, and returns whether it is evicted.
Evict = Callable[[int], bool]


def _indices(pods: Mask) -> list[int]:
    return [*np.flatnonzero(pods).tolist()]


def _pods_by_node(cycle: Cycle, pods: Mask, amounts: Ints) -> dict[int, list[EvictablePod]]:
    """Return the selected pods by node, each with its row of `amounts` and the fields that order evictions."""
    state = cycle.state
    requests = state.pod_request[cycle.rows]
    is_burstable = requests[:, [state.schema.index(CPU), state.schema.index(MEMORY)]].any(axis=1)
    # The QoS class is 0 for BestEffort, 1 for Burstable and 2 for Guaranteed.
    qos: Ints = np.where(is_burstable, 1, 0)
    if QOS in cycle.pods.labels:
        qos[cycle.pods.labels[QOS].equals(GUARANTEED)] = 2
    prefers_to_stay = cycle.has_label(PREFER_NO_EVICTION)
    # A pod without tolerations has the code -1, which selects the final ().
    tolerations = [*(value or () for value in cycle.pods.tolerations.values), ()]
    entries = map(
        EvictablePod,
        _indices(pods),
        map(tuple, amounts[pods].tolist()),
        cycle.pods.priority[pods].tolist(),
        qos[pods].tolist(),
        [tolerations[code] for code in cycle.pods.tolerations.codes[pods].tolist()],
        prefers_to_stay[pods].tolist(),
        strict=False,
    )
    by_node = defaultdict(list)
    for node, entry in zip(cycle.node[pods].tolist(), entries, strict=True):
        by_node[node].append(entry)
    return by_node


# -- balance --------------------------------------------------------------------------------------


def balance_utilization(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Run LowNodeUtilization or HighNodeUtilization, in which each choice depends on the evictions before it."""
    state = cycle.state
    listed = [state.schema.index(name) for name in strategy.thresholds]
    # Even without a threshold, CPU, memory and the pod count limit the free capacity of the destinations.
    unlisted = [row for row in map(state.schema.index, (CPU, MEMORY, PODS)) if row not in listed]
    resources = [*listed, *unlisted]
    evictable = cycle.evictable(strategy)
    if strategy.only_thresholded_resources:
        evictable &= state.pod_request[cycle.rows][:, listed].any(axis=1)
    pod_amounts, node_amounts = cycle.amounts(by_usage=strategy.by_usage)
    pods = _pods_by_node(cycle, evictable, pod_amounts[:, resources])
    sizes = physical_size_in(state) if strategy.by_usage else state.allocatable
    nodes = [
        NodeUsage(
            node=node,
            used=tuple(node_amounts[resources, node].tolist()),
            allocatable=tuple(sizes[resources, node].tolist()),
            pods=pods[node],
            schedulable=not cycle.cordoned[node],
            taints=cycle.taints(node),
        )
        for node in _indices(cycle.considered)
    ]
    # The thresholds are percentages, in the order of `resources`.
    low = [float(value) for value in strategy.thresholds.values()]
    high = [float(strategy.targets.get(name, 100)) for name in strategy.thresholds]
    if strategy.deviation:
        low, high = deviation_thresholds(nodes, low, high)
    unlimited = [100.0] * len(unlisted)

    def evict_from(pod: int, node: int) -> bool:
        return evict(pod)

    if strategy.name == names.LOW_UTILIZATION:
        minimum = strategy.number_of_nodes
        low_node_utilization(nodes, low + unlimited, high + unlimited, minimum, evict_from, strategy.max_per_node)
    else:
        high_node_utilization(nodes, low + unlimited, strategy.number_of_nodes, evict_from)


def balance_duplicates(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods of a controller beyond an even share per node. Upstream does not check for free capacity."""
    # (controller, images) -> node -> pods. The pods of one group on one node are duplicates.
    groups: dict[object, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
    for pod in _indices(cycle.evictable(strategy)):
        owner = cycle.owner(pod)
        if owner is not None and cycle.passes_last_check(pod, strategy.protections):
            groups[owner, cycle.pods.spec(pod).images][int(cycle.node[pod])].append(pod)
    for key, by_node in groups.items():
        # Any one duplicate stands for the group when its usable nodes are counted.
        duplicate = next((pods[-1] for pods in by_node.values() if len(pods) > 1), None)
        if duplicate is not None:
            usable_nodes = int(np.count_nonzero(cycle.allowed_nodes(duplicate) & cycle.considered))
            for pod, _ in remove_duplicates({key: by_node}, usable_nodes):
                evict(pod)


class _Spread(NamedTuple):
    """A spread constraint, with the parts of a pod that decide which nodes the constraint includes.

    namespace   : the namespace of the pod
    constraint  : the topology spread constraint
    node_rules  : the pod's node selector and required node affinity, or PLAIN if the constraint ignores them
    tolerations : the pod's tolerations, or () if the constraint ignores taints
    """

    namespace: str
    constraint: SpreadConstraint
    node_rules: PodSpec
    tolerations: Tolerations


def balance_spread(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict pods from domains that exceed a constraint's skew. As upstream, protected pods do not count at all."""
    evictable = cycle.evictable(strategy) & ~cycle.terminating()
    # The distinct constraints of the evictable pods. The dict is an ordered set.
    spreads: dict[_Spread, None] = {}
    for pod in _indices(evictable & cycle.with_spec(lambda spec: spec.spread)):
        spec = cycle.pods.spec(pod)
        node_rules = replace(PLAIN, node_selector=spec.node_selector, node_required=spec.node_required)
        for constraint in spec.spread:
            is_enabled = strategy.hard_constraints if constraint.hard else strategy.soft_constraints
            if is_enabled:
                spread = _Spread(
                    namespace=cycle.namespace(pod),
                    constraint=constraint,
                    node_rules=node_rules if constraint.honor_affinity else PLAIN,
                    tolerations=cycle.tolerations(pod) if constraint.honor_taints else (),
                )
                spreads[spread] = None
    victims = [pod for spread in spreads for pod in _spread_victims(cycle, spread, evictable, strategy.needs_room)]
    for pod in dict.fromkeys(victims):
        evict(pod)


def _spread_victims(cycle: Cycle, spread: _Spread, evictable: Mask, needs_room: bool) -> list[int]:
    """Return the pods to evict for one constraint. With `needs_room`, only pods that fit a domain below the mean."""
    constraint = spread.constraint
    if constraint.topology_key not in cycle.nodes.labels:
        return []
    # By node, the code of its topology domain, or -1 if the node lacks the label.
    domain_of = cycle.nodes.labels[constraint.topology_key].codes
    # As in the scheduler, a domain counts even if its nodes are unschedulable now.
    eligible = cycle.considered & (domain_of >= 0) & matching_nodes(spread.node_rules, cycle.nodes)
    if constraint.honor_taints:
        eligible &= cycle.tolerated_nodes(spread.tolerations)

    # Domain code -> the pods in the domain that the constraint selects.
    domains: dict[int, list[int]] = {code: [] for code in np.unique(domain_of[eligible]).tolist()}
    counted = evictable & cycle.selected(constraint.selector, (spread.namespace,)) & (domain_of[cycle.node] >= 0)
    for pod in _indices(counted):
        domains.setdefault(int(domain_of[cycle.node[pod]]), []).append(pod)
    sizes = [len(pods) for pods in domains.values()]
    if not sizes or max(sizes) - min(sizes) <= constraint.max_skew:
        return []

    mean = sum(sizes) / len(sizes)
    destinations = eligible & np.isin(domain_of, [code for code, pods in domains.items() if len(pods) < mean])
    fits = {pod: cycle.fits_elsewhere(pod, destinations) for pod in _indices(counted)}

    def victims_last(pod: int) -> tuple[bool, bool, int]:
        """Return a sort key. `spread_evictions` takes the pods at the end of each domain's list first."""
        spec = cycle.pods.spec(pod)
        has_node_rules = bool(spec.node_selector or spec.node_required is not None or spec.node_preferred)
        # Upstream's comparison puts the higher priority last.
        return fits[pod], not has_node_rules, int(cycle.pods.priority[pod])

    moved = spread_evictions([sorted(pods, key=victims_last) for pods in domains.values()], constraint.max_skew)
    return [pod for pod in moved if fits[pod] or not needs_room]


# -- deschedule -----------------------------------------------------------------------------------


def remove_for_taints(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods that do not tolerate a NoSchedule taint of their node."""
    effects = ("NoSchedule", "PreferNoSchedule") if strategy.soft_taints else ("NoSchedule",)

    def counts(taint: Taint) -> bool:
        forms = {taint.key, f"{taint.key}={taint.value}"}
        is_included = not strategy.included_taints or not forms.isdisjoint(strategy.included_taints)
        return taint.effect in effects and is_included and forms.isdisjoint(strategy.excluded_taints)

    taints = {node: [*filter(counts, cycle.taints(node))] for node in _indices(cycle.considered)}
    for pod in _indices(cycle.evictable(strategy)):
        if any_untolerated(taints[int(cycle.node[pod])], cycle.tolerations(pod)):
            evict(pod)


def remove_for_node_affinity(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods whose node fails their required affinity, or is not the best by their preferred affinity."""
    has_affinity = cycle.with_spec(lambda spec: spec.node_required is not None or spec.node_preferred)
    for kind in strategy.affinity_types:
        is_misplaced = _fails_required if kind == names.REQUIRED_AFFINITY else _misses_preferred
        for pod in _indices(cycle.evictable(strategy) & has_affinity):
            # Upstream accepts any node that fits, even the pod's current node.
            if is_misplaced(cycle, pod) and (cycle.fitting_nodes(pod) & cycle.considered).any():
                evict(pod)


def _fails_required(cycle: Cycle, pod: int) -> bool:
    spec = cycle.pods.spec(pod)
    return spec.node_required is not None and not matching_nodes(spec, cycle.nodes)[cycle.node[pod]]


def _misses_preferred(cycle: Cycle, pod: int) -> bool:
    weights: Ints = np.zeros(len(cycle.nodes), dtype=np.int64)
    for weight, term in cycle.pods.spec(pod).node_preferred:
        weights[node_term_mask(term, cycle.nodes.labels, cycle.nodes.names)] += weight
    return bool(weights[cycle.considered].max() > weights[cycle.node[pod]])


def remove_for_anti_affinity(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods whose required anti-affinity selects another pod in their domain."""
    present = cycle.considered[cycle.node]

    def is_violated(pod: int, term: PodTerm) -> bool:
        if term.topology_key not in cycle.nodes.labels:
            return False
        domain_of = cycle.nodes.labels[term.topology_key].codes
        domain = domain_of[cycle.node[pod]]  # -1 if the node lacks the label
        if domain < 0:
            return False
        rival_nodes = cycle.node[cycle.rivals(pod, term) & present]
        return bool((domain_of[rival_nodes] == domain).any())

    candidates = cycle.evictable(strategy) & cycle.with_spec(lambda spec: spec.anti_affinity)
    no_amounts = np.zeros((len(cycle.rows), 0), dtype=np.int64)  # The order of evictions does not depend on amounts.
    for pods in _pods_by_node(cycle, candidates, no_amounts).values():
        for pod in (entry.pod for entry in eviction_order(pods)):
            if not any(is_violated(pod, term) for term in cycle.pods.spec(pod).anti_affinity):
                continue
            is_evicted = evict(pod)
            if is_evicted:
                present[pod] = False  # An evicted pod no longer violates the anti-affinity of other pods.


def remove_for_restarts(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods with too many restarts. On each node, the pods with the most restarts go first."""
    restarts = cycle.state.pod_restarts[cycle.rows] + cycle.number_in_label(names.EARLIER_RESTARTS)
    if strategy.counts_init_restarts:
        restarts += cycle.number_in_label(names.EARLIER_INIT_RESTARTS)
    pods = _indices(cycle.evictable(strategy) & (restarts >= strategy.restart_threshold))
    for pod in sorted(pods, key=lambda pod: (cycle.node[pod], -restarts[pod])):
        evict(pod)


def remove_for_age(cycle: Cycle, strategy: Strategy, evict: Evict) -> None:
    """Evict the pods that are older than the limit, the oldest first."""
    pods = _indices(cycle.evictable(strategy) & (cycle.age_ns // SECOND_NS > strategy.max_lifetime_s))
    for pod in sorted(pods, key=lambda pod: -cycle.age_ns[pod]):
        evict(pod)


STRATEGIES: Final[Mapping[str, Callable[[Cycle, Strategy, Evict], None]]] = {
    names.LOW_UTILIZATION: balance_utilization,
    names.HIGH_UTILIZATION: balance_utilization,
    names.DUPLICATES: balance_duplicates,
    names.SPREAD: balance_spread,
    names.TAINTS: remove_for_taints,
    names.NODE_AFFINITY: remove_for_node_affinity,
    names.ANTI_AFFINITY: remove_for_anti_affinity,
    names.RESTARTS: remove_for_restarts,
    names.LIFETIME: remove_for_age,
}

"""The tree of cohorts and ClusterQueues, and the workloads that use its quota.

A slot is the index of a (flavor, resource) pair. Source: pkg/cache/scheduler in Kueue.
"""

import math
from bisect import bisect_left, insort
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Final, NamedTuple

from k8slab.domain.cluster.resources import PODS
from k8slab.domain.kueue.config import ClusterQueue, Cohort, KueueConfig, PreemptionPolicy
from k8slab.domain.kueue.nodes import NodeUsage, Placement, PodNeeds
from k8slab.domain.topology.request import TopologyRequest

# Amounts by slot.
Usage = Mapping[int, int]
# By pod set, the flavor of each resource.
Flavors = Mapping[str, Mapping[str, str]]
# Whether a node borrows with a weight of 0, which ranks above all others, and its dominant resource share.
Share = tuple[bool, float]
_VICTIM_ORDER: Final = attrgetter("victim_order")


class PodSet(NamedTuple):
    """Identical pods of a workload: their total request by resource, and the flavors that do not suit them.

    needs    : what each pod needs of a node, for flavors with a topology
    topology : None if the pods state no topology request
    group    : two pod sets with the same group, of which one has a single pod, are placed together
    """

    name: str
    size: int
    requests: tuple[tuple[str, int], ...]
    unsuitable: frozenset[str] = frozenset()
    needs: PodNeeds = PodNeeds()
    topology: TopologyRequest | None = None
    group: str = ""


class Option(NamedTuple):
    """A flavor that suits the requests of a pod set in one resource group.

    position, next_position : those of this flavor and the next in the group; the next is 0 after the last
    flavors                 : the flavor's name for each requested resource
    """

    position: int
    next_position: int
    usage: Usage
    flavors: Mapping[str, str]


class Demand(NamedTuple):
    """The options of a workload in its queue.

    pod_sets : the name of each pod set, and the options of each of its resource groups. The leader of a group counts
               with its workers
    usages   : the usage of each option of each group, for `leading_failures`; empty if a failed attempt can leave a
               resume position
    """

    pod_sets: Sequence[tuple[str, list[list[Option]]]] = ()
    usages: Sequence[list[Iterable[tuple[int, int]]]] = ()


class VictimOrder(NamedTuple):
    """The order in which admitted workloads are preempted: lowest priority first, then the latest admitted."""

    priority: int = 0
    minus_admitted_ns: int = 0
    number: int = 0


@dataclass(eq=False, slots=True)
class Workload:
    """A job as Kueue sees it. `number` is unique, and breaks ties as the UID does.

    usage        : the quota that it holds; None unless it is admitted
    placement    : the nodes that it holds in the topologies of its flavors, if any
    victim_order : valid while it is admitted
    is_evicting  : whether it has been preempted, but still holds its quota
    resume       : for each resource group of each pod set, the position of the flavor at which the next attempt starts;
                   () for the first flavors
    resume_cycle, resume_generation : the cycle and the generation of its queue when `resume` was recorded
    demand       : set when it is submitted
    queued_ns    : the time that orders it among equal priorities. That is `created_ns`, except between an eviction by
                   waitForPodsReady and the next admission
    """

    number: int
    queue: Queue
    priority: int
    created_ns: int
    pod_sets: tuple[PodSet, ...]
    usage: Usage | None = None
    victim_order: VictimOrder = VictimOrder()  # noqa: RUF009  # immutable
    is_evicting: bool = False
    resume: tuple[int, ...] = ()
    resume_cycle: int = 0
    resume_generation: int = 0
    demand: Demand = Demand()  # noqa: RUF009  # immutable
    placement: Placement | None = None
    queued_ns: int = field(init=False)

    def __post_init__(self) -> None:
        self.queued_ns = self.created_ns


class Node:
    """A cohort or a ClusterQueue. The lists are indexed by slot.

    quota     : its own nominal quota, and what its children lend
    local     : the part of `quota` that it never lends
    usage     : that of its workloads, or what its children use beyond their `local`
    ceiling   : `quota` plus the borrowing limit
    potential : what it could use if nothing else ran
    lendable  : by resource, the `potential` of its parent in all flavors
    path      : the node and its ancestors
    memo      : on a root, results that hold until a workload of the tree is admitted, preempted or released
    """

    def __init__(self, config: Cohort, parent: Node | None, slots: Mapping[tuple[str, str], int]) -> None:
        self.name = config.name
        self.weight = config.weight
        self.parent = parent
        self.slots = slots
        self.path: tuple[Node, ...] = (self, *(parent.path if parent else ()))
        self.root = self.path[-1]
        self.children: list[Node] = []
        self.queues: list[Queue] = []
        self.height = 0
        self.quota = [0] * len(slots)
        self.local = [0] * len(slots)
        self.usage = [0] * len(slots)
        self.potential = [0] * len(slots)
        self.ceiling: list[float] = [math.inf] * len(slots)
        self.lendable: list[tuple[list[int], int]] = []
        self.memo: dict[Any, Any] = {}
        self._share: Share | None = None
        self._declared = {slots[quota.flavor, quota.resource]: quota for quota in config.quotas}
        if parent:
            parent.children.append(self)

    def add(self, usage: Usage, sign: int = 1) -> None:
        """Add usage, or remove it with a sign of -1."""
        for node in self.path:
            node._share = None
        for slot, amount in usage.items():
            change = sign * amount
            for node in self.path:
                before = node.usage[slot]
                node.usage[slot] = before + change
                if local := node.local[slot]:  # The parent counts only the usage beyond the part that is never lent.
                    change = max(before + change, local) - max(before, local)

    def available(self, slot: int) -> int:
        """Return the amount that can be added without preemption. It is negative if the quota is overdrawn."""
        used = self.usage[slot]
        if self.parent is None:
            return self.quota[slot] - used
        amount = self.parent.available(slot)
        if self.local[slot] > used:
            amount += self.local[slot] - used
        if used + amount > self.ceiling[slot]:
            return int(self.ceiling[slot]) - used
        return amount

    def fits(self, usage: Usage, *, may_borrow: bool = True) -> bool:
        """Return whether usage can be added without preemption."""
        for slot, amount in usage.items():
            if amount and amount > self.available(slot):  # An amount of 0 also fits an overdrawn quota.
                return False
        return may_borrow or self.within_quota(usage)

    def within_quota(self, usage: Usage) -> bool:
        """Return whether usage can be added without borrowing from the parent."""
        return all(self.usage[slot] + amount <= self.quota[slot] for slot, amount in usage.items())

    def borrows(self, slots: Iterable[int]) -> bool:
        """Return whether the usage exceeds the quota in any of these slots."""
        for slot in slots:  # noqa: SIM110  # three times as fast as any()
            if self.usage[slot] > self.quota[slot]:
                return True
        return False

    def borrowing_level(self, slot: int, amount: int) -> tuple[int, bool]:
        """Return the height of the lowest node whose quota holds an amount, and whether that node has a parent."""
        for node in self.path:
            used = node.usage[slot]
            if used + amount <= node.quota[slot]:
                return node.height, node.parent is not None
            if node.local[slot] > used:
                amount -= node.local[slot] - used
        return self.root.height, False

    def share(self) -> Share:
        """Return the weighted share of the parent's lendable resources that the node borrows, in thousandths."""
        if self._share is None:
            self._share = self._compute_share()
        return self._share

    def _compute_share(self) -> Share:
        ratio = 0.0
        for slots, lendable in self.lendable:
            borrowed = 0
            for slot in slots:
                if self.usage[slot] > self.quota[slot]:
                    borrowed += self.usage[slot] - self.quota[slot]
            if borrowed:
                ratio = max(ratio, borrowed * 1000.0 / lendable)
        if self.weight:
            return False, ratio / self.weight
        return ratio > 0, ratio

    def _sum_quotas(self) -> None:
        for child in self.children:
            child._sum_quotas()
            self.height = max(self.height, child.height + 1)
            self.queues += child.queues
            self.quota = [
                own + quota - local for own, quota, local in zip(self.quota, child.quota, child.local, strict=True)
            ]
        if not isinstance(self, Queue):
            self.height = max(self.height, 1)
        for slot, declared in self._declared.items():
            self.quota[slot] += declared.nominal
            if declared.lending_limit is not None:
                self.local[slot] = max(0, self.quota[slot] - declared.lending_limit)
            if declared.borrowing_limit is not None:
                self.ceiling[slot] = self.quota[slot] + declared.borrowing_limit

    def _derive_limits(self, slots_by_resource: list[list[int]]) -> None:
        self.potential = [self.available(slot) for slot in range(len(self.quota))]
        if self.parent:
            totals = [sum(self.parent.potential[slot] for slot in slots) for slots in slots_by_resource]
            self.lendable = [(slots, total) for slots, total in zip(slots_by_resource, totals, strict=True) if total]
        for child in self.children:
            child._derive_limits(slots_by_resource)


class Queue(Node):
    """A ClusterQueue.

    admitted   : its workloads that hold quota, in `Workload.victim_order`
    evicting   : those of them that have been preempted, in the same order
    generation : counts their admissions and releases
    preempts   : whether any of its preemption policies is on
    pod_slots  : the slots of the resource `pods`
    levels     : those of the topology of each of its flavors, or ()
    nodes      : None unless one of its flavors has a topology, and the nodes are known
    """

    def __init__(
        self,
        config: ClusterQueue,
        parent: Node | None,
        slots: Mapping[tuple[str, str], int],
        topologies: Mapping[str, tuple[str, ...]],
        nodes: NodeUsage | None,
    ) -> None:
        super().__init__(config, parent, slots)
        self.config = config
        self.levels = {quota.flavor: topologies.get(quota.flavor, ()) for quota in config.quotas}
        self.nodes = nodes if any(self.levels.values()) else None
        self.queues = [self]
        self.admitted: list[Workload] = []
        self.evicting: list[Workload] = []
        self.generation = 0
        self.preempts = config.within_queue != PreemptionPolicy.NEVER or config.reclaim != PreemptionPolicy.NEVER
        self.pod_slots = {slot for (_, resource), slot in slots.items() if resource == PODS}
        self._usage_by_priority: dict[int, dict[int, int]] = {}

    def admit(self, workload: Workload, usage: Usage, now_ns: int, placement: Placement | None = None) -> None:
        """Give quota to a workload, and the nodes of its placement."""
        workload.usage = usage
        workload.placement = placement
        self.add_nodes(placement)
        workload.victim_order = VictimOrder(workload.priority, -now_ns, workload.number)
        insort(self.admitted, workload, key=_VICTIM_ORDER)
        self._charge(workload.priority, usage, 1)

    def preempt(self, workload: Workload) -> None:
        """Mark an admitted workload as a victim."""
        workload.is_evicting = True
        insort(self.evicting, workload, key=_VICTIM_ORDER)
        self.root.memo.clear()

    def release(self, workload: Workload) -> None:
        """Take back the quota of a workload, if it has any."""
        if workload.usage is None:
            return
        del self.admitted[bisect_left(self.admitted, workload.victim_order, key=_VICTIM_ORDER)]
        if workload.is_evicting:
            self.evicting.remove(workload)
        self._charge(workload.priority, workload.usage, -1)
        self.add_nodes(workload.placement, -1)
        workload.usage = None
        workload.placement = None
        workload.is_evicting = False

    def add_nodes(self, placement: Placement | None, sign: int = 1) -> None:
        """Charge the nodes of a placement, if there is one, or release them with a sign of -1."""
        if placement and self.nodes:
            self.nodes.add(placement, sign)

    def usage_up_to(self, highest_priority: float) -> Usage:
        """Return the usage of the admitted workloads with at most some priority."""
        total: dict[int, int] = {}
        for priority, usage in self._usage_by_priority.items():
            if priority <= highest_priority:
                for slot, amount in usage.items():
                    total[slot] = total.get(slot, 0) + amount
        return total

    def _charge(self, priority: int, usage: Usage, sign: int) -> None:
        self.add(usage, sign)
        total = self._usage_by_priority.setdefault(priority, {})
        for slot, amount in usage.items():
            total[slot] = total.get(slot, 0) + sign * amount
        if not any(total.values()):
            del self._usage_by_priority[priority]
        self.generation += 1
        self.root.memo.clear()


def build_queues(config: KueueConfig, nodes: NodeUsage | None = None) -> dict[str, Queue]:
    """Return the ClusterQueues by name, without usage."""
    pairs = dict.fromkeys((quota.flavor, quota.resource) for quota in config.quotas)
    slots = {pair: slot for slot, pair in enumerate(pairs)}
    cohorts: dict[str, Node] = {}

    def cohort(name: str) -> Node | None:
        if name and name not in cohorts:
            declared = config.cohorts.get(name, Cohort(name))
            cohorts[name] = Node(declared, cohort(declared.parent), slots)
        return cohorts.get(name)

    for name in config.cohorts:
        cohort(name)
    topologies = config.topologies
    queues = {
        name: Queue(queue, cohort(queue.parent), slots, topologies, nodes)
        for name, queue in config.cluster_queues.items()
    }
    by_resource: dict[str, list[int]] = {}
    for (_, resource), slot in slots.items():
        by_resource.setdefault(resource, []).append(slot)
    for root in dict.fromkeys(queue.root for queue in queues.values()):
        root._sum_quotas()
        root._derive_limits(list(by_resource.values()))
    return queues

"""Read the packing model of `kernels.plans` from a policy's filter plugins.

The searches for plans run on arrays instead of plugins. These terms describe the arrays:

- A class is a set of pods that all filters treat alike. There are C classes.
- The room of a node is its free amount of each resource.
- A mask is a set of nodes that the static filters allow. Classes with equal sets share a mask.
- A layout gives each node a slot, which is the number of its topology domain. Slot 0 means no domain.
- A counter counts certain pods in each slot of one layout. A class's gain is what one of its pods adds to the count.
- A rule limits the count in the domain where a pod of a class is placed. Rules model affinity, anti-affinity,
  topology spread, host ports and shared volumes.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from scipy import sparse

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.kernels.plans.packing import AT_MOST, NEAR, SKEW, Model, Packing, move_all
from k8slab.operations.plans.same_platform import platform_classes
from k8slab.policies import Policy
from k8slab.policies.claims.filters import NodeVolumeLimits
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import (
    Decision,
    Filter,
    GpuDeviceFit,
    InterPodAffinity,
    NodePorts,
    NodeResourcesFit,
    PodTopologySpread,
)
from k8slab.policies.selection.classes import number_distinct_rows
from k8slab.policies.selection.counters import DomainCounter, Layout
from k8slab.policies.snapshot import SchedulingSnapshot, filter_classes

ATTACHMENTS: Final = "volume attachments"
# The filters whose result depends on the other pods that move. All others are evaluated once for each kind of pod.
_DYNAMIC: Final = (NodeResourcesFit, NodePorts, InterPodAffinity, PodTopologySpread, GpuDeviceFit, NodeVolumeLimits)
# More than any count of pods. A spread counter has it in the domains without nodes, so that they are never the lowest.
_MANY: Final = 2**30
_SHARED_MODES: Final = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class Rule(NamedTuple):
    """A row of `Model.rules`."""

    counter: int
    kind: int
    limit: int


@dataclass(frozen=True, eq=False)
class Problem:
    """P pods to place on N nodes, from which they are absent.

    order     : int64[P]     for each pod of the model, its index among the pods that were given
    resources : the names of the model's R resources
    room      : int64[N, R]  what is free without these pods
    counts    : the counters without these pods, as one sparse row, since most counts by host are 0
    is_apart  : bool[C]      whether a node can hold only one pod of the class
    """

    model: Model
    order: Ints
    resources: tuple[str, ...]
    room: Ints
    counts: sparse.coo_array
    is_apart: Mask

    @property
    def exact(self) -> Ints:
        """The resources that bounds may use. Pods can share attachments, and each driver has its own limit."""
        return np.flatnonzero([name != ATTACHMENTS for name in self.resources])

    def packing(self, nodes: Ints, is_open: Mask, seed: int) -> Packing:
        """Return a packing with each pod of the model on its entry of `nodes`."""
        pods = len(self.order)
        packing = Packing(
            node_of=np.full(pods, -1),
            is_open=is_open.copy(),
            free=self.room.copy(),
            counts=self.counts.toarray()[0],
            changed_at=np.zeros(len(self.model.layout_of), dtype=np.int64),
            head=np.full(len(self.room), -1),
            following=np.full(pods, -1),
            preceding=np.full(pods, -1),
            totals=np.zeros(2, dtype=np.int64),
            rng=np.array([seed], dtype=np.uint64),
        )
        move_all(self.model, packing, nodes)
        return packing

    def most_pods(self, pod_class: int, room: Ints, limit: int | None = None) -> Ints:
        """Return an upper bound, int64[N], on the pods of a class that each node takes with this room, int64[N, R].

        limit : the number of pods that there are; by default those of the problem
        """
        request = self.model.request[pod_class]
        all_pods = limit or len(self.order)
        most = np.full(len(room), 1 if self.is_apart[pod_class] else all_pods)
        for resource in self.exact[request[self.exact] > 0].tolist():
            most = np.minimum(most, np.maximum(room[:, resource], 0) // request[resource])
        return np.where(self.model.allowed[self.model.mask_of[pod_class]], most, 0)


def read_problem(
    policy: Policy, nodes: NodeColumns, pods: PodColumns, home: Ints, offered: Mask | None = None
) -> Problem:
    """Return the problem of placing pods on nodes that do not hold them. `home` is int64[P]; see `Model.home`.

    offered : bool[N]  if the pods get new nodes, those to choose from
    """
    return _Reader(policy, policy.snapshot(nodes, pods), offered).problem(home)


def _static_filters(profile: Policy) -> list[Filter]:
    """Return the filters whose result does not depend on the other pods that move."""
    return [item for item in profile.filters if not isinstance(item, _DYNAMIC)]


class _Reader:
    """Builds one `Problem`. Call `problem` only once, because it accumulates the counters and rules in this object."""

    def __init__(self, policy: Policy, snapshot: SchedulingSnapshot, offered: Mask | None) -> None:
        self._policy = policy
        self._snapshot = snapshot
        self._offered = offered
        self._pods = snapshot.pods
        self._claiming = claiming_pods(self._pods)
        # A pod with claims forms a class of its own. `_examples` has one pod of each class.
        own_claims = np.full(len(self._pods), -1)
        own_claims[list(self._claiming)] = list(self._claiming)
        platforms = platform_classes(policy, self._pods)
        class_of, self._examples = number_distinct_rows([filter_classes(self._pods), own_claims, platforms])
        self._class_of = class_of.astype(np.int64)
        # The layout in which each node is a domain, and the number of every layout in use.
        self._by_node = Layout(np.arange(len(snapshot.nodes), dtype=np.int32), len(snapshot.nodes))
        self._layouts: dict[Layout, int] = {self._by_node: 0}
        # `_counter` remembers the number of each counter, by what it counts and by the plugin's object.
        self._counters: dict[Hashable, int] = {}
        self._numbers: dict[DomainCounter, int] = {}
        self._spread_counters: set[int] = set()
        # `_add_counter` appends to these four lists. All counters lie in one flat array, of which only the nonzero
        # entries are stored. `_counter_start` has the offset of each counter, and then the total length.
        self._layout_of: list[int] = []
        self._counter_start = [0]
        self._nonzero_slots = [np.zeros(0, dtype=np.int64)]
        self._nonzero_counts = [np.zeros(0, dtype=np.int32)]
        # By class: its gain for each counter, and its rules.
        self._gains: list[dict[int, int]] = [{} for _ in self._examples]
        self._rules: list[set[Rule]] = [set() for _ in self._examples]
        # The plugins group pods into selector classes. This lists the model's classes in each selector class.
        self._by_selector_class: defaultdict[int, list[int]] = defaultdict(list)
        if snapshot.placements is not None:
            for pod_class, number in enumerate(snapshot.incoming.selector_class[self._examples].tolist()):
                self._by_selector_class[number].append(pod_class)

    def problem(self, home: Ints) -> Problem:
        resources, request, room = self._amounts()
        # `masks` numbers the distinct masks by their bytes, and `mask_of` has the number for each class.
        masks: dict[bytes, int] = {}
        mask_of = []
        room_by_resource = np.ascontiguousarray(np.maximum(room, 0).T)
        for number in self._classes():
            allowed = self._read_class(number)
            if self._offered is not None:
                is_large_enough = (request[number, :, None] <= room_by_resource).all(axis=0)
                allowed &= self._offered & is_large_enough
            mask_of.append(masks.setdefault(allowed.tobytes(), len(masks)))
        self._read_ports()
        self._read_shared_volumes()
        scale = _scale(request[self._class_of].sum(axis=0), room)
        size = request @ scale + 1e-6
        # The model numbers the pods from the largest down, and keeps the pods of a class together.
        order = np.lexsort((self._class_of, -size[self._class_of]))
        nodes = len(self._snapshot.nodes)
        model = Model(
            class_of=self._class_of[order],
            home=home[order],
            request=request,
            size=size,
            scale=scale,
            mask_of=np.array(mask_of, dtype=np.int64),
            allowed=np.frombuffer(b"".join(masks), dtype=np.bool_).reshape(len(masks), nodes).copy(),
            slot=np.stack([layout.slot for layout in self._layouts]),
            layout_of=np.array(self._layout_of, dtype=np.int64),
            counter_start=np.array(self._counter_start, dtype=np.int64),
            gain_start=_offsets(map(len, self._gains)),
            gains=np.array([item for gains in self._gains for item in gains.items()], dtype=np.int64).reshape(-1, 2),
            rule_start=_offsets(map(len, self._rules)),
            rules=np.array([rule for rules in self._rules for rule in sorted(rules)], dtype=np.int64).reshape(-1, 3),
        )
        slots = np.concatenate(self._nonzero_slots)
        entries = np.concatenate(self._nonzero_counts), (np.zeros_like(slots), slots)
        counts = sparse.coo_array(entries, shape=(1, self._counter_start[-1]))
        is_apart = np.array([self._is_apart(number, model) for number in self._classes()], dtype=np.bool_)
        return Problem(model, order, resources, room, counts, is_apart)

    def _classes(self) -> range:
        return range(len(self._examples))

    def _profile(self, pod_class: int) -> Policy:
        return self._policy.for_pod(self._pods, int(self._examples[pod_class]))

    def _read_class(self, pod_class: int) -> Mask:
        """Add the inter-pod rules of a class, and return the nodes that it may use."""
        profile = self._profile(pod_class)
        decision = Decision.on(self._snapshot, int(self._examples[pod_class]))
        allowed = passing_nodes(_static_filters(profile), decision)
        if self._snapshot.placements is None:
            return allowed
        rules = self._rules[pod_class]
        for item in profile.filters:
            if isinstance(item, InterPodAffinity):
                state = item.class_state(self._snapshot, decision.selector_class)
                # Anti-affinity, of this class or of other pods against it, allows no counted pod in the domain.
                rules |= {
                    Rule(self._counter(term.counter), AT_MOST, 0) for term in state.existing + state.anti_affinity
                }
                # Affinity needs a counted pod in the domain, except for the first pod of a class that matches itself.
                for term in state.affinity:
                    allowed &= term.layout.slot > 0
                    rules.add(Rule(self._counter(term.counter), NEAR, int(state.matches_self)))
            elif isinstance(item, PodTopologySpread) and not item.skips(decision):
                for spread in item.class_state(self._snapshot, decision.selector_class).hard:
                    allowed &= spread.has_key
                    constraint = spread.constraint
                    # The hosts of a new cluster are not known yet, so the lowest count is taken as 0, as in Karpenter.
                    are_hosts_unknown = self._offered is not None and constraint.topology_key == HOSTNAME
                    # With fewer domains than minDomains, the lowest count is 0 too.
                    lacks_domains = spread.counter.layout.has_nodes.sum() < constraint.min_domains
                    counter = self._counter(spread.counter, spreads=True)
                    self._spread_counters.add(counter)
                    # A skew above a lowest count of 0 is a plain limit on the count.
                    kind = AT_MOST if are_hosts_unknown or lacks_domains else SKEW
                    rules.add(Rule(counter, kind, constraint.max_skew - spread.self_match))
        return allowed

    def _counter(self, counter: DomainCounter, *, spreads: bool = False) -> int:
        """Return the number of a plugin's counter. Counters of the same pods in the same domains share one."""
        if counter in self._numbers:
            return self._numbers[counter]
        layout = counter.layout
        key = layout, frozenset(counter.gain.items()), spreads
        if key not in self._counters:
            assert self._snapshot.placements is not None
            counts = np.zeros(1 + layout.size, dtype=np.int64)
            self._snapshot.placements.tally(counter, layout.slot, counts)
            total = counts.sum()
            if spreads:
                counts[~layout.has_nodes] = _MANY
            # Slot 0 is no domain, so it holds the total of the counter instead.
            counts[0] = total
            members = self._by_selector_class
            gains = {member: gain for number, gain in counter.gain.items() for member in members.get(number, ())}
            self._counters[key] = self._add_counter(layout, counts, gains)
        self._numbers[counter] = self._counters[key]
        return self._counters[key]

    def _add_counter(self, layout: Layout, counts: Ints, gains: dict[int, int]) -> int:
        number = len(self._layout_of)
        self._layout_of.append(self._layouts.setdefault(layout, len(self._layouts)))
        slots = np.flatnonzero(counts)
        self._nonzero_slots.append(self._counter_start[-1] + slots)
        self._nonzero_counts.append(counts[slots].astype(np.int32))
        self._counter_start.append(self._counter_start[-1] + len(counts))
        for pod_class, gain in gains.items():
            self._gains[pod_class][number] = gain
        return number

    def _read_ports(self) -> None:
        """Count the users of each host port on each node."""
        specs = {number: self._pods.spec(int(self._examples[number])) for number in self._classes()}
        specs = {number: spec for number, spec in specs.items() if spec.ports}
        # By row of the snapshot's port table: the classes that use the port, each with a gain of 1.
        users: defaultdict[int, dict[int, int]] = defaultdict(dict)
        for number, spec in specs.items():
            for row in self._snapshot.port_rows(spec).tolist():
                users[row][number] = 1
        counters: dict[int, int] = {}
        for number, spec in specs.items():
            if not any(isinstance(item, NodePorts) for item in self._profile(number).filters):
                continue
            for row in self._snapshot.conflicting(spec).tolist():
                if row not in counters:
                    counts = np.append(0, self._snapshot.ports[row])
                    counters[row] = self._add_counter(self._by_node, counts, users[row])
                self._rules[number].add(Rule(counters[row], AT_MOST, 0))

    def _read_shared_volumes(self) -> None:
        """Keep the pods together that share a volume which only one node can attach. No filter checks that."""
        if self._snapshot.claims is None:
            return
        ledger = self._snapshot.claims.ledger
        # By claim: the classes that mount it, each with a gain of 1, and below, the nodes of its pods that stay.
        users: defaultdict[str, dict[int, int]] = defaultdict(dict)
        for pod, claiming in self._claiming.items():
            for key, claim, _ in ledger.pod_volumes(claiming):
                modes = () if claim is None else claim.request.access_modes
                if modes and _SHARED_MODES.isdisjoint(modes):
                    users[key][int(self._class_of[pod])] = 1
        staying: defaultdict[str, list[int]] = defaultdict(list)
        for name, mounts in ledger.mounts.items():
            for key in users.keys() & {key for item in mounts for key in item.claims}:
                staying[key].append(self._snapshot.nodes.names.row(name))
        for key, gains in users.items():
            if len(gains) > 1 or staying[key]:
                counts = np.bincount(np.array(staying[key], dtype=np.int64) + 1, minlength=1 + self._by_node.size)
                counts[0] = len(staying[key])
                counter = self._add_counter(self._by_node, counts, gains)
                for pod_class in gains:
                    self._rules[pod_class].add(Rule(counter, NEAR, 1))

    def _amounts(self) -> tuple[tuple[str, ...], Ints, Ints]:
        """Return the resources that some pod requests, the requests, int64[C, R], and the room, int64[N, R]."""
        nodes = self._snapshot.nodes
        names = list(nodes.schema.names)
        request = self._pods.requests[self._examples].copy()
        for number in self._classes():
            fit = next((item for item in self._profile(number).filters if isinstance(item, NodeResourcesFit)), None)
            request[number, [fit is None or fit.ignores(name) for name in names]] = 0
        room = (nodes.allocatable - nodes.requested).T
        claims = self._snapshot.claims
        # Volume attachments become one more resource. No node needs more of them than all pods have volumes.
        if claims is not None and claims.ledger.index.attach_limits:
            volumes = np.zeros(len(request), dtype=np.int64)
            for pod, claiming in self._claiming.items():
                volumes[self._class_of[pod]] = len(claims.ledger.volume_ids(claiming))
            names.append(ATTACHMENTS)
            request = np.column_stack([request, volumes])
            room = np.column_stack(
                [room, np.minimum(claims.free_attachments(np.arange(len(nodes))), volumes[self._class_of].sum())]
            )
        used = np.flatnonzero(request.any(axis=0) | np.isin(names, [CPU, MEMORY]))
        resources = tuple(names[index] for index in used)
        return resources, np.ascontiguousarray(request[:, used]), np.ascontiguousarray(room[:, used])

    def _is_apart(self, pod_class: int, model: Model) -> bool:
        """Return whether the pods of a class exclude each other from every node that they may use."""
        allowed = model.allowed[model.mask_of[pod_class]]
        for rule in self._rules[pod_class]:
            forbids_any_pod = rule.kind == AT_MOST and rule.limit == 0 and rule.counter not in self._spread_counters
            counts_own_pods = rule.counter in self._gains[pod_class]
            if not (forbids_any_pod and counts_own_pods):
                continue
            # The rule applies only on the nodes that have a domain, which is a slot other than 0.
            layout = self._layout_of[rule.counter]
            if model.slot[layout, allowed].all():
                return True
        return False


def _scale(demand: Ints, room: Ints) -> np.ndarray:
    """Return a factor for each resource that makes a node about 1, and is smaller the less scarce the resource is."""
    mean_room = np.maximum(np.maximum(room, 0).mean(axis=0), 1)
    nodes_needed = demand / mean_room
    return np.asarray(nodes_needed / max(nodes_needed.max(), 1e-9) / mean_room)


def _offsets(lengths: Iterable[int]) -> Ints:
    return np.cumsum([0, *lengths], dtype=np.int64)

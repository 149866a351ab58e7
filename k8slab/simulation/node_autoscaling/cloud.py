"""A simulated cloud provider with boot times, launch failures and billing from launch to termination.

The node autoscalers request nodes from `Cloud`. Each successful launch creates a `Lease`. The node is "upcoming" while
it boots, and then "joins" the cluster: the calendar calls `run_once`, which adds it to the state. A group is identified
by its index in `Cloud.groups`, and a node by its row in the cluster state.
"""

import heapq
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from functools import lru_cache
from operator import is_
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.application.admission.controller import AdmissionController
from k8slab.application.node_autoscaling.node_provider import LaunchFailure, ManagedGroup
from k8slab.application.node_autoscaling.node_removal import remove_node_with_pods
from k8slab.application.node_autoscaling.running_pods import is_node_bound
from k8slab.application.runtime.calendar import Rank
from k8slab.application.workloads.controller import WorkloadSpec
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER, Codes, Codes32, Names, Taints
from k8slab.domain.cluster.devices import device_capacity
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.cluster.resources import is_gpu
from k8slab.domain.instants import HOUR_NS
from k8slab.domain.metrics.run_tables import emit_node_scaling
from k8slab.domain.node_autoscaling.node_template import MEMBER_LABEL, NodeTemplate
from k8slab.domain.streams import Streams
from k8slab.errors import InputError
from k8slab.simulation.distributions import Fixed, as_distribution, draw_durations
from k8slab.simulation.node_autoscaling.instance_types import GROUP_LABEL, NodeGroup, check_groups
from k8slab.simulation.runtime.world import World
from k8slab.units import counted, duration_ns, format_amount

_DRAW_BATCH: Final = 64
OUT_OF_CAPACITY: Final = "the cloud has no such instance now"
INTERRUPTED: Final = "interrupted"
TIMED_OUT: Final = "the node did not register in time"


@dataclass
class Lease:
    """The lifetime of a node, from its launch.

    joined_ns, ended_ns : NEVER until the node joins or ends
    node_row            : -1 if the node has not joined
    end                 : why the lease ended
    """

    group: int
    launched_ns: int
    joined_ns: int = NEVER
    ended_ns: int = NEVER
    node_row: int = -1
    end: str = ""


class LaunchLimit(Protocol):
    """A limit on the number of nodes of some groups."""

    def room(self, now_ns: int) -> int:
        """Return how many more nodes can be launched."""

    def next_rise_ns(self, now_ns: int) -> int:
        """Return when the limit may next rise."""

    def add(self, leases: list[Lease], now_ns: int) -> None:
        """Count these new launches."""


class JoiningNode(NamedTuple):
    """An upcoming node, as its group's template, and the time at which the node joins."""

    at_ns: int
    template: NodeTemplate


class PriceSteps(NamedTuple):
    """A price over time: `per_hour[k]` holds from `at_ns[k]`. `at_ns[0]` is 0."""

    at_ns: Ints
    per_hour: Floats

    def cost_until(self, times_ns: Ints) -> Floats:
        """Return what one node costs from time 0 until each of these times."""
        step = np.searchsorted(self.at_ns, times_ns, side="right") - 1
        # For each price step, the sum of price times duration over all earlier steps.
        before_step = np.append(0.0, np.cumsum(np.diff(self.at_ns) * self.per_hour[:-1]))
        return np.asarray((before_step[step] + (times_ns - self.at_ns[step]) * self.per_hour[step]) / HOUR_NS)


class _LaunchSampler:
    """A group's boot times and launch failures. The k-th launch gets the same draws whatever else happens."""

    def __init__(self, group: NodeGroup, streams: Streams) -> None:
        # A mapping has already been converted to a distribution, which mypy cannot see.
        self._boot = as_distribution(group.instance_type.boot)  # type: ignore[arg-type]
        self._failure = group.instance_type.launch_failure
        self._rng = streams.generator(f"cloud/{group.name}")
        if 0 < self._failure < 1:
            streams.mark_used(f"faults/launches/{group.name}")
        elif isinstance(self._boot, Fixed):
            self._rng = np.random.default_rng(0)  # No draw matters, so the run does not use its seed.
        self._boot_ns: Ints = np.zeros(0, dtype=np.int64)
        self._fails = np.zeros(0, dtype=np.bool_)

    def take(self) -> tuple[int, bool]:
        """Return the boot time of the next launch, and whether it fails."""
        if not len(self._boot_ns):
            self._boot_ns = draw_durations(self._boot, _DRAW_BATCH, self._rng)
            self._fails = self._rng.random(_DRAW_BATCH) < self._failure
        draw = self._boot_ns.item(0), self._fails.item(0)
        self._boot_ns = self._boot_ns[1:]
        self._fails = self._fails[1:]
        return draw


class Cloud:
    """The simulated `NodeProviderPort`. `leases` has every initial or launched node of the groups.

    `price_steps` has the prices that change during the run, by group.
    """

    name = "cloud"
    rank: int = Rank.FAULTS
    watches_pods = False

    def __init__(self, world: World, groups: tuple[NodeGroup, ...]) -> None:
        check_groups(groups)
        self._world = world
        self._state = world.state
        self.node_groups = groups
        # The DaemonSets from which the overhead in `_groups` was computed. The property `groups` renews both.
        self._daemon_sets = _daemon_sets(world)
        self._has_daemons = bool(self._daemon_sets)
        for group in groups:
            _check_daemon_sets_fit(group, world)
        self._groups = tuple(_managed_group(group, world) for group in groups)
        allocatable = np.stack([group.template.allocatable for group in self.groups], axis=1)
        self._has_devices = [bool(row.any()) for row in device_capacity(world.state.schema.names, allocatable)]
        # Nodes usually join alone or in small sets, so the same keys recur.
        self._cached_columns = lru_cache(maxsize=256)(self._node_columns)
        self._samplers = [_LaunchSampler(group, world.streams) for group in groups]
        self._group_index = {group.name: number for number, group in enumerate(groups)}
        # Names are never reused, so that a name identifies one node in the results.
        self._name_counters = [group.first_size for group in groups]
        # A heap of (join time, launch number, lease). The launch number breaks ties.
        self._booting: list[tuple[int, int, Lease]] = []
        # By group, the number of leases in `_booting`.
        self._upcoming = np.zeros(len(groups), dtype=np.int64)
        # The failures that `take_failures` has not yet returned.
        self._failures: list[LaunchFailure] = []
        # The latest launch number.
        self._order = 0
        # By group, the periods in which launches fail.
        self._rejections_ns: list[list[range]] = [[] for _ in groups]
        # By group, its limits, and when those that last rejected a launch may rise.
        self.limits: list[list[LaunchLimit]] = [[] for _ in groups]
        self._limited_until_ns = np.zeros(len(groups), dtype=np.int64)
        self.price_steps: dict[int, PriceSteps] = {}
        self.leases: list[Lease] = []
        self._lease_by_node: dict[int, Lease] = {}
        # The group of each node row, or -1. It may be longer than the number of nodes; see `group_of`.
        self._group_of = self._initial_groups()
        for row in np.flatnonzero(self._group_of >= 0).tolist():
            self._add_lease(Lease(group=int(self._group_of[row]), launched_ns=0, joined_ns=0, node_row=row))
        self._check_sizes()

    def _initial_groups(self) -> Codes32:
        """Return the group of each initial node by its labels, or -1. MEMBER_LABEL takes precedence."""
        groups = np.full(self._state.node_count, -1, dtype=np.int32)
        for key in (GROUP_LABEL, MEMBER_LABEL):
            column = self._state.node_label(key)
            if column is not None:
                # The last entry is for the code -1, which a node without the label has.
                numbers = [*(self._group_index.get(name, -1) for name in column.values), -1]
                named = np.array(numbers, dtype=np.int32)[column.codes]
                groups[named >= 0] = named[named >= 0]
        return groups

    def _check_sizes(self) -> None:
        sizes = np.bincount(self._group_of[self._group_of >= 0], minlength=len(self.groups))
        for group, count in zip(self.groups, sizes.tolist(), strict=True):
            if not group.min_size <= count <= group.max_size:
                raise InputError(
                    f"node group {group.name!r}: the cluster has {counted(count, 'node')} with this group's "
                    f"{GROUP_LABEL} label; expected {group.min_size} to {group.max_size}. Build the cluster with "
                    "cluster_of(groups), or omit [cluster] from the scenario."
                )

    def _add_lease(self, lease: Lease) -> None:
        self.leases.append(lease)
        if lease.node_row >= 0:
            self._lease_by_node[lease.node_row] = lease

    # -- NodeProviderPort -----------------------------------------------------------------

    @property
    def groups(self) -> tuple[ManagedGroup, ...]:
        """The node groups. After an update of a DaemonSet or of a price, this is a new tuple."""
        if not self._has_daemons:
            return self._groups
        # An update replaces the spec of a DaemonSet, so comparing identities finds it.
        current = _daemon_sets(self._world)
        if not all(map(is_, current, self._daemon_sets, strict=False)):
            self._daemon_sets = current
            self._groups = tuple(
                replace(managed, template=replace(managed.template, overhead=_overhead(group, self._world)))
                for managed, group in zip(self._groups, self.node_groups, strict=True)
            )
        return self._groups

    def group_of(self) -> Codes32:
        """Return the group of each node row, int32[N], or -1 for a node in no group."""
        nodes = self._state.node_count
        known = len(self._group_of)
        if nodes > known:
            # At least double the array, so that it is rarely copied.
            more = np.full(max(nodes - known, known), -1, dtype=np.int32)
            self._group_of = np.concatenate([self._group_of, more])
        return self._group_of[:nodes]

    def upcoming(self) -> Ints:
        """Return the number of requested nodes that have not joined yet, int64[G]."""
        return self._upcoming

    def launch(self, group: int, count: int, now_ns: int) -> list[Lease]:
        """Request nodes. Each one either boots or fails at once; cluster-autoscaler sees failures at its next scan."""
        leases = self.try_launch(group, count, now_ns)
        if len(leases) < count:
            self._failures.append(LaunchFailure(group, count - len(leases), OUT_OF_CAPACITY))
        return leases

    def try_launch(self, group: int, count: int, now_ns: int) -> list[Lease]:
        """Request nodes like `launch`, but do not report failures to the node autoscaler."""
        leases: list[Lease] = []
        is_rejected = any(now_ns in period for period in self._rejections_ns[group])
        room = min((limit.room(now_ns) for limit in self.limits[group]), default=count)
        for _ in range(count):
            # A rejected launch also takes its draws, so that later launches get the same draws in any case.
            boot_ns, fails = self._samplers[group].take()
            if fails or is_rejected or len(leases) >= room:
                continue
            lease = Lease(group, now_ns)
            leases.append(lease)
            self._add_lease(lease)
            self._order += 1
            heapq.heappush(self._booting, (now_ns + boot_ns, self._order, lease))
            self._upcoming[group] += 1
        for limit in self.limits[group]:
            limit.add(leases, now_ns)
        if room < count:
            full = [limit for limit in self.limits[group] if not limit.room(now_ns)]
            self._limited_until_ns[group] = max((limit.next_rise_ns(now_ns) for limit in full), default=now_ns)
        return leases

    def lose_zones(self, zones: Collection[str]) -> None:
        """Make all further launches in these zones fail."""
        for number, group in enumerate(self.node_groups):
            if group.node_labels().get(ZONE) in zones:
                failing = replace(group, instance_type=replace(group.instance_type, launch_failure=1.0))
                self._samplers[number] = _LaunchSampler(failing, self._world.streams)

    def take_failures(self, late_ns: int, now_ns: int) -> list[LaunchFailure]:
        """Return the new launch failures, and cancel upcoming nodes requested before `late_ns`."""
        failures = self._failures
        self._failures = []
        timed_out = [lease for _, _, lease in self._booting if lease.launched_ns < late_ns]
        if timed_out:
            self.cancel(timed_out, now_ns, TIMED_OUT)
            counts = np.bincount([lease.group for lease in timed_out], minlength=len(self.groups))
            failures += [
                LaunchFailure(int(group), int(counts[group]), TIMED_OUT, timed_out=True)
                for group in np.flatnonzero(counts)
            ]
        return failures

    def cancel(self, booting: list[Lease], now_ns: int, end: str) -> None:
        """End the leases of nodes that have not joined yet."""
        for lease in booting:
            lease.ended_ns = now_ns
            lease.end = end
            self._upcoming[lease.group] -= 1
        self._booting = [
            (join_ns, number, lease) for join_ns, number, lease in self._booting if lease.ended_ns == NEVER
        ]
        heapq.heapify(self._booting)

    def next_failure_ns(self, after_ns: int) -> int:
        """Return the time until which `take_failures` returns nothing, given the launch timeout `after_ns`."""
        if self._failures:
            return 0
        return min((lease.launched_ns + after_ns for _, _, lease in self._booting), default=NEVER)

    def terminate(self, node_row: int, now_ns: int) -> None:
        """Remove a node with its DaemonSet pods and any other pods that remain on it."""
        remove_node_with_pods(self._state, node_row, lambda rows: is_node_bound(self._state.pod_specs(rows)))
        self._end_lease(node_row, now_ns, "removed")

    def _end_lease(self, node_row: int, now_ns: int, end: str) -> None:
        lease = self._lease_by_node[node_row]
        # The billing of an interrupted node has ended before its Node object is removed.
        if lease.ended_ns == NEVER:
            lease.ended_ns = now_ns
            lease.end = end

    # -- the provider's own actions -----------------------------------------------------------

    def reject_launches(self, group: int, start_ns: int, end_ns: int) -> None:
        """Make the launches of a group fail during a period."""
        self._rejections_ns[group].append(range(start_ns, end_ns))

    def shortage_ends_ns(self, now_ns: int) -> Ints:
        """Return int64[G]: the latest end of the periods of failing launches that have begun, or 0."""
        begun = ([period.stop for period in periods if period.start <= now_ns] for periods in self._rejections_ns)
        return np.maximum([max(ends_ns, default=0) for ends_ns in begun], self._limited_until_ns)

    def reclaim(self, node_row: int, now_ns: int) -> None:
        """Stop billing for a node whose machine the provider has terminated. Its Node object remains."""
        if node_row in self._lease_by_node:
            self._end_lease(node_row, now_ns, INTERRUPTED)

    def update_prices(self, now_ns: int) -> None:
        """Give the groups their current prices from `price_steps`."""
        groups = [*self.groups]
        for number, steps in self.price_steps.items():
            price = float(steps.per_hour[np.searchsorted(steps.at_ns, now_ns, side="right") - 1])
            if price != groups[number].price_per_hour:
                groups[number] = replace(groups[number], price_per_hour=price)
        self._groups = tuple(groups)

    # -- fast-forward support ----------------------------------------------------------------

    def upcoming_joins(self, before_ns: int, may_join: Callable[[NodeTemplate], bool]) -> tuple[list[JoiningNode], int]:
        """Return the nodes that can join during a fast-forward interval, and the time at which the interval ends.

        Before that time, no other node joins, no two nodes join at once, and no join makes a controller act.
        """
        # The first entry of the heap has the earliest join time.
        if not self._booting or self._booting[0][0] >= before_ns:
            return [], before_ns
        joins: list[JoiningNode] = []
        # A copy, because the names are only predicted here.
        counters = [*self._name_counters]
        first_row = self._state.node_count
        for at_ns, _, lease in sorted(entry for entry in self._booting if entry[0] < before_ns):
            template = self.groups[lease.group].template
            # A join needs Python if it creates DaemonSet pods or GPU devices, or coincides with the previous join.
            unsupported = self._has_daemons or self._has_devices[lease.group] or (joins and joins[-1].at_ns == at_ns)
            if at_ns >= before_ns or unsupported or not may_join(template):
                return joins, min(before_ns, at_ns)
            # The interval must also end when the new node's first fault or warning is due.
            if self._world.on_join:
                name = self._new_name(lease.group, counters)
                node_row = first_row + len(joins)
                labels = {**template.labels, HOSTNAME: name}
                for watcher in self._world.on_join:
                    before_ns = min(before_ns, watcher.predict(node_row, name, labels, at_ns))
            joins.append(JoiningNode(at_ns, template))
        return joins, before_ns

    def join_ahead(self, count: int) -> None:
        """Allocate rows for the next `count` nodes. The caller marks them as alive in the state."""
        if not count:
            return
        entries = [heapq.heappop(self._booting) for _ in range(count)]
        times_ns = [at_ns for at_ns, _, _ in entries]
        leases = [lease for _, _, lease in entries]
        rows = self._add(leases, times_ns, there=False)
        for watcher in self._world.on_join:
            for position, at_ns in enumerate(times_ns):
                watcher.joined(rows[position : position + 1], at_ns)

    # -- controller interface ----------------------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        return self._booting[0][0] if self._booting else None

    def run_once(self, now_ns: int) -> None:
        joining = []
        while self._booting and self._booting[0][0] <= now_ns:
            _, _, lease = heapq.heappop(self._booting)
            joining.append(lease)
        for group in sorted({lease.group for lease in joining}):
            leases = [lease for lease in joining if lease.group == group]
            rows = self._add(leases, [now_ns] * len(leases), there=True)
            for watcher in self._world.on_join:
                watcher.joined(rows, now_ns)

    def _add(self, leases: list[Lease], at_ns: list[int], *, there: bool) -> Ints:
        """Add nodes that join at the given times, and return their rows. With `there`, mark them as alive too."""
        numbers = [lease.group for lease in leases]
        names = [self._new_name(number, self._name_counters) for number in numbers]
        allocatable, taints, labels = self._cached_columns(tuple(numbers))
        rows = self._state.add_nodes(
            Names(names), allocatable, taints=taints, labels={**labels, HOSTNAME: Codes.of(names)}, there=there
        )
        self.group_of()[rows] = numbers
        for number in numbers:
            self._upcoming[number] -= 1
        for lease, joined_ns, row in zip(leases, at_ns, rows.tolist(), strict=True):
            lease.joined_ns = joined_ns
            lease.node_row = row
            self._lease_by_node[row] = lease
            group = self.groups[lease.group].name
            reason = f"booted for {(joined_ns - lease.launched_ns) / 1e9:.1f} s"
            emit_node_scaling(self._world.sink, joined_ns, self.name, "joined", group, reason, node=row)
        return rows

    def _node_columns(self, numbers: tuple[int, ...]) -> tuple[Ints, Codes[Taints], dict[str, Codes[str]]]:
        """Return the allocatable, taints and labels of one node from each of these groups."""
        templates = [self.groups[number].template for number in numbers]
        keys = dict.fromkeys(key for template in templates for key in template.labels)
        labels = {key: Codes.of([template.labels.get(key) for template in templates]) for key in keys}
        allocatable = np.stack([template.allocatable for template in templates], axis=1)
        return allocatable, Codes.of([template.taints for template in templates]), labels

    def _new_name(self, number: int, counters: list[int]) -> str:
        """Return the next unused node name of a group, and advance its entry in `counters`."""
        while True:
            name = f"{self.groups[number].name}-{counters[number]}"
            counters[number] += 1
            if self._state.node_row(name) < 0:
                return name


def _managed_group(group: NodeGroup, world: World) -> ManagedGroup:
    """Convert a group for the autoscalers."""
    instance_type = group.instance_type
    schema = world.state.schema
    allocatable = instance_type.vector(schema)
    capacity = schema.vector({key: n for key, n in instance_type.capacity_amounts().items() if key in schema.names})
    physical = schema.vector({key: n for key, n in instance_type.amounts().items() if key in schema.names})
    reserved = np.maximum(capacity - physical, 0)
    overhead = _overhead(group, world)
    template = NodeTemplate(group.name, allocatable, overhead, group.node_labels(), group.node_taints(), reserved)
    gpu = any(is_gpu(name) for name, value in instance_type.amounts().items() if value)
    unneeded_ns, unready_ns = (
        None if span is None else duration_ns(span, f"{group}, {key}")
        for key, span in (("unneeded_time", group.unneeded_time), ("unready_time", group.unready_time))
    )
    return ManagedGroup(
        group.name,
        template,
        group.min_size,
        group.max_size,
        instance_type.price_per_hour,
        instance_type.name,
        instance_type.limit,
        group.all_or_nothing,
        gpu,
        group.utilization_threshold,
        unneeded_ns,
        unready_ns,
    )


def _daemon_sets(world: World) -> list[WorkloadSpec]:
    return [world.workloads.spec(owner) for owner in world.workloads.daemon_sets.owners]


def _daemon_sets_on(group: NodeGroup, world: World) -> list[WorkloadSpec]:
    """Return the DaemonSets that run on the nodes of a group."""
    taints = group.node_taints()
    labels = {key: Codes.constant(value, 1) for key, value in group.node_labels().items()}
    return [spec for spec in _daemon_sets(world) if spec.covers(taints) and spec.selects_nodes(labels, Names([""]))[0]]


def _check_daemon_sets_fit(group: NodeGroup, world: World) -> None:
    """Raise InputError if the nodes of a group are too small for their DaemonSets."""
    schema = world.state.schema
    allocatable = group.instance_type.vector(schema)
    total: Ints = np.zeros(len(schema), dtype=np.int64)
    for spec in _daemon_sets_on(group, world):
        total = total + spec.request
        exceeded = np.flatnonzero((total > allocatable) & (spec.request > 0)).tolist()
        if exceeded:
            row = exceeded[0]
            resource = schema.names[row]
            raise InputError(
                f"{group}: {group.instance_type} is too small for DaemonSet {spec.name!r}: DaemonSets request "
                f"{format_amount(resource, int(total[row]))} {resource} in total, but only "
                f"{format_amount(resource, int(allocatable[row]))} is allocatable. Use a larger instance type."
            )


def _overhead(group: NodeGroup, world: World) -> Ints:
    """Return the DaemonSet requests on each node, int64[R], including the defaults of their LimitRanges."""
    allocatable = group.instance_type.vector(world.state.schema)
    admitted = np.zeros_like(allocatable)
    for spec in _daemon_sets_on(group, world):
        admitted += _admitted_request(spec, world.workloads.gate)
    # A type that the defaults or an update make too small offers no capacity, so the autoscaler chooses another.
    return allocatable if (admitted > allocatable).any() else admitted


def _admitted_request(spec: WorkloadSpec, admission: AdmissionController | None) -> Ints:
    """Return the request of a workload's pods after defaulting, or zeros if a LimitRange rejects them."""
    if admission is None:
        return spec.request
    verdict = admission.check_create(spec.namespace, spec.request, spec.priority, 0, spec.spec.limits)
    return np.zeros_like(spec.request) if verdict.message else verdict.request

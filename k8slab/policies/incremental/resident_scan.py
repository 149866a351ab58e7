"""The compiled scan on a cluster state, for the policies and callers that `policies.resident` does not support.

The tables are built from a snapshot whose pods to schedule are one sample of each pod class. Before each decision,
the pods that the journal mentions are counted on their current nodes, and the usage of those nodes is read again. A
decision then costs O(N), whatever the number of running pods. The tables expire when a node or an API object changes,
or when a pod of an unknown class is bound. If the estimate of the workload is renewed, or a node is tainted, cordoned
or removed, only the tables that depend on the change are replaced.

Without this scan, these callers would decide in NumPy. On 1,000 nodes, `schedule_pod` then takes twice as long, and FGD
on a state without an estimate of the workload takes nine times as long.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from itertools import zip_longest
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import tracked_devices
from k8slab.domain.cluster.state_codes import NODE_ADDED_EVENT, NODE_REMOVED_EVENT
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort
from k8slab.policies.engine.compiled import EncodedProblem, active_scores, tie_break_args, unsupported_field
from k8slab.policies.engine.device_scan import DeviceScan, cannot_score_devices, scan_inputs, split_device_plugins
from k8slab.policies.engine.node_plugins import PluginEncoder, node_plugins_of, prepares, without_node_plugins
from k8slab.policies.engine.path_limits import cannot_scan
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.incremental.node_classes import lasting_attributes
from k8slab.policies.incremental.pod_classes import PodClassTable
from k8slab.policies.node_plugins.inputs import reads_other_pods, reads_usage
from k8slab.policies.policy import Policy
from k8slab.policies.results import Decisions
from k8slab.policies.snapshot import PodSet, SchedulingSnapshot
from k8slab.policies.ties import Ties
from k8slab.policies.user import UserScore
lazy from k8slab.policies.engine.device_scores import ScoredDevices

_IS_NODE_EVENT: Final = np.array([name.startswith("NODE_") for name in EVENT_TYPES])
_CHANGES_CLASS: Final = np.array([name in ("POD_UPDATED", "LEAVING") for name in EVENT_TYPES])
# Copying this many topology counts takes as long as undoing the placement of one pod.
_COPIED_PER_POD: Final = 32_768
# The limit on the topology counts. A selector can have a count for each node.
_MAX_COUNTS: Final = 2**25
TOO_MANY_COUNTS: Final = "the counts for the pods' selectors exceed the memory limit"


class ResidentScan(DeviceScan):
    """Places pods of known classes on the current state. Create one with `build`, and call `sync` before `decide`.

    The scan is resident in that its tables stay in memory from one decision to the next. A sample is the pod that
    stands for its class in the snapshot, and is identified by its index there.
    """

    def __init__(
        self,
        problem: EncodedProblem,
        run: PlacementRun,
        state: ClusterStatePort,
        label_keys: Sequence[str],
        devices: ScoredDevices | None,
    ) -> None:
        snapshot = run.snapshot
        node_plugins = node_plugins_of(run.policy)
        self._plugin_encoder = PluginEncoder(run.policy, snapshot) if node_plugins else None
        # Whether the inputs of the per-node plugins must be read again for each decision.
        self._rereads_nodes = any(reads_usage(item.source) or reads_other_pods(item.source) for item in node_plugins)
        # The estimate of the workload is the set of pods that the state has seen. `_sync_estimate` follows it.
        self._follows_estimate = prepares(run.policy) or (devices is not None and devices.follows_estimate)
        self._estimate = snapshot.nodes.pods_seen() if self._follows_estimate else None
        encoded = None if self._plugin_encoder is None else self._plugin_encoder.encode(problem)
        super().__init__(problem, run, devices, encoded)
        self._state = state
        self._table = PodClassTable(snapshot.pods, label_keys)
        # `decide` replaces `_problem.pod_class` for each batch, so keep the classes of the samples.
        self._class_of_sample = problem.pod_class
        self._objects = state.objects
        # The node attributes that must stay the same for `_sync_nodes` to follow a node event. With None, every node
        # event expires the tables, because more than the static tables can depend on the taints and states of nodes.
        self._node_attributes: list[object] | None = None
        has_user_inputs = any(item.source.declared for item in node_plugins) or any(
            isinstance(score, UserScore) for score, _ in run.policy.scores
        )
        if not (has_user_inputs or snapshot.counters or run.policy.sampling):
            self._node_attributes = lasting_attributes(snapshot.nodes)
        self._active_scores = active_scores(run.policy, snapshot)
        # The position in the state's journal up to which the tables are current.
        self.version = state.version
        # The amounts, int64[2, R, N], by which Requested and NonZeroRequested exceed the sum of the pods' requests.
        self._extra = np.array([snapshot.nodes.requested, snapshot.nonzero]) - state.requested
        # By pod row: the node on which the pod is counted, and the sample that it is counted as. The pods that were
        # bound at the start have no sample. The snapshot's bound pod i has ~i in its place: -1, -2 and so on.
        placed = snapshot.placed
        complements = range(-1, -1 - len(placed.pods), -1)
        counted = zip(placed.node_rows.tolist(), complements, strict=True)
        self._counted = dict(zip(placed.pods.rows.tolist(), counted, strict=True))

    @classmethod
    def build(
        cls,
        policy: Policy,
        state: ClusterStatePort,
        nodes: NodeColumns,
        samples: PodColumns,
        label_keys: Sequence[str],
        seed: int,
        ties: Ties,
    ) -> ResidentScan | str:
        """Return the scan for pods like `samples`, or why there is none. Call `cannot_keep_scan` first."""
        policy, snapshot, devices = scan_inputs(policy.for_nodes(nodes), nodes, samples)
        if sum(counter.layout.size for counter in snapshot.counters) > _MAX_COUNTS:
            return TOO_MANY_COUNTS
        problem = EncodedProblem.from_snapshot(without_node_plugins(policy), snapshot)
        if problem is None:
            return "its scores or amounts are not exact in float64"
        scan = cls(problem, PlacementRun(policy, snapshot, seed, ties), state, label_keys, devices)
        if len(scan.segments()) > 1:
            return "the tables for the pods' node constraints exceed the memory limit"
        scan.load_segment(0, len(samples))
        return scan

    def reseed(self, seed: int) -> None:
        """Use another seed from now on."""
        self._run.seed = self._run.snapshot.seed = seed

    # -- Synchronization with the state ------------------------------------------------

    def sync(self, nodes: NodeColumns) -> bool:
        """Apply the changes to the state, whose columns are `nodes`. Return False if the tables have expired."""
        state = self._state
        if state.objects is not self._objects:
            return False
        if state.version == self.version:
            return self._sync_estimate(nodes)
        record = state.record(self.version)
        node_events = record.event_type[_IS_NODE_EVENT[record.event_type]]
        if len(node_events) and not self._sync_nodes(nodes, node_events.tolist()):
            return False
        reclassified = set(record.pod[_CHANGES_CLASS[record.event_type]].tolist())
        touched = self._recount(record.pod[record.pod >= 0], reclassified)
        if touched is None:
            return False
        # A pod that returned to its node may hold other devices there.
        touched.update(record.node.tolist())
        touched.discard(-1)
        if not all(self._read_node(nodes, node) for node in touched):
            return False
        self.version = state.version
        return self._sync_estimate(nodes)

    def _sync_nodes(self, nodes: NodeColumns, event_types: list[int]) -> bool:
        """Follow events of nodes. Return False if they have changed more than the static tables can express."""
        if NODE_ADDED_EVENT in event_types or self._node_attributes != lasting_attributes(nodes):
            return False
        snapshot = SchedulingSnapshot(nodes, self._snapshot.pods)
        # The first soft taint gives weight to a score that the tables lack, and removing the last takes it away.
        if active_scores(self._run.policy, snapshot) != self._active_scores:
            return False
        self._problem = replace(self._problem, pod_class=self._class_of_sample)
        self._load_static(snapshot, 0, len(snapshot.pods))
        if NODE_REMOVED_EVENT in event_types and prepares(self._run.policy):
            self._encode_plugins()  # `prepare` can read the capacity of the cluster.
        return True

    def _sync_estimate(self, nodes: NodeColumns) -> bool:
        """Follow the estimate of the workload. Return False if the tables were built without an estimate."""
        if not self._follows_estimate or (estimate := nodes.pods_seen()) is self._estimate:
            return True
        if self._estimate is None:
            return False
        if self._devices is not None:
            self._devices.renew_target()
        if self._plugin_encoder is not None:
            self._encode_plugins()
        self._estimate = estimate
        return True

    def _encode_plugins(self) -> None:
        self._plugin_encoder = PluginEncoder(self._run.policy, self._snapshot)
        self._node_plugins = self._plugin_encoder.encode(self._problem)

    def _recount(self, pod_rows: Ints, changed: set[int]) -> set[int] | None:
        """Count these pods on their current nodes. Return the affected nodes, or None if a class is unknown.

        changed : the pods whose class may have changed, which are counted again even on the same node
        """
        touched = set()
        added = []
        # The dictionary drops the repetitions of a pod that has several events.
        node_by_row = dict(zip(pod_rows.tolist(), self._state.pod_node[pod_rows].tolist(), strict=True))
        for row, node in node_by_row.items():
            previous_node, sample = self._counted.get(row, (-1, 0))
            if node == previous_node and row not in changed:
                continue
            if previous_node >= 0:
                del self._counted[row]
                if sample >= 0:
                    self._count(self._snapshot.incoming, sample, previous_node, -1)
                else:  # The pod was bound at the start; see `_counted`.
                    self._count(self._snapshot.bound, ~sample, previous_node, -1)
                touched.add(previous_node)
            if node >= 0:
                added.append((row, node))
        if added:
            samples = self._table.find(self._state.pod_columns(np.array([row for row, _ in added])))
            if samples is None:
                return None
            for (row, node), sample in zip(added, samples.tolist(), strict=True):
                self._counted[row] = node, sample
                self._count(self._snapshot.incoming, sample, node, 1)
                touched.add(node)
        return touched

    def _count(self, pod_set: PodSet, pod: int, node: int, sign: int) -> None:
        """Add a pod to the counters, extra amounts and GPU counts of a node (sign 1), or remove it (sign -1)."""
        if len(self._usage.totals) and self._encoder.increments(pod_set.selector_class.item(pod)):
            self._count_pod(pod_set, pod, node, sign)
        if pod_set.adjusted:
            extras = np.array(pod_set.extras(np.array([pod])))  # int64[2, 1, R]
            self._extra[:, :, node] += sign * extras[:, 0]
        if self._devices is not None:
            self._devices.count_request(pod_set, pod, node, sign)

    def _read_node(self, nodes: NodeColumns, node: int) -> bool:
        """Read the amounts, host ports and devices of a node. Return False if the tables cannot hold them."""
        usage = self._usage
        amounts = nodes.requested[:, node] + self._extra[:, :, node]
        in_units, remainder = np.divmod(amounts, self._problem.units[:, 0])
        usage.requested[:, node] = in_units[0]
        usage.nonzero[:, node] = in_units[1]
        if len(usage.ports):
            # Pods that were bound without a check can share a port, so one pod's departure need not free it.
            usage.ports[:, node] = False
            specs = self._state.pod_columns(self._state.pods_on(node)).specs
            for code in set(specs.codes.tolist()) - {-1}:
                usage.ports[self._snapshot.port_rows(specs.values[code]), node] = True
        if usage.gpus is not None:
            assert nodes.devices is not None, "the columns are not those of a state"
            used = nodes.devices.used[node].tolist()
            width = usage.gpus.free.shape[1]
            capacity = self._device_capacity[node].tolist()
            free = [total - units for total, units in zip_longest(capacity, used, fillvalue=0)]
            # The tables cannot hold a node whose devices differ in number from their columns.
            if len(free) < width or any(free[width:]):
                return False
            self._set_devices(node, free[:width])
        # The tables can hold only whole multiples of their units.
        return not np.count_nonzero(remainder)

    @cached_property
    def _device_capacity(self) -> Ints:
        """int64[N, D]: the capacity of each device. The tables expire before it can change."""
        nodes = self._snapshot.nodes
        return tracked_devices(nodes.schema.names, nodes.allocatable)[0]

    # -- Placement ---------------------------------------------------------------------

    def decide(self, nodes: NodeColumns, pods: PodColumns, search_start: int) -> Decisions | None:
        """Place pods in order on the synchronized state, and leave the tables unchanged.

        Return None if a pod's class is unknown, or if a per-node plugin fails, which NumPy then reports in detail.
        """
        samples = self._table.find(pods)
        if samples is None or not self._read_plugin_inputs(nodes, pods):
            return None
        # The inherited methods read their batch from attributes, so set these for the given pods.
        run = self._run
        count = len(pods)
        usage = self._usage
        self._problem = replace(self._problem, pod_class=self._class_of_sample[samples])
        self._tie_break = tie_break_args(pods, run.seed, run.ties)
        self._stops = np.zeros(count, dtype=np.bool_)
        run.chosen = np.full(count, -1, dtype=np.int64)
        run.snapshot.search_start = search_start
        starts = None
        if self._sample is not None:
            starts = np.zeros(count, dtype=np.int64)
            self._sample = self._sample._replace(next=np.array([search_start], dtype=np.int64), starts=starts)
        gpus = usage.gpus
        if gpus is not None:
            held = np.zeros((count, gpus.free.shape[1]), dtype=np.int64)
            gpus = gpus._replace(free=gpus.free.copy(), limit=gpus.limit.copy(), held=held)
        # With many topology counts, undoing the placements afterwards takes less time than copying the counts.
        undoes_counts = len(usage.counts) > _COPIED_PER_POD * count
        # The kernel charges each pod to its node, but the caller may not bind it.
        self._usage = usage._replace(
            requested=usage.requested.copy(),
            nonzero=usage.nonzero.copy(),
            ports=usage.ports.copy(),
            counts=usage.counts if undoes_counts else usage.counts.copy(),
            totals=usage.totals.copy(),
            gpus=gpus,
        )
        try:
            if self._devices is None:
                self._advance(0, count)
            else:
                self._place_with_device_scores(self._devices, samples, pods.rows)
        finally:
            if undoes_counts:
                for pod in np.flatnonzero(run.chosen >= 0).tolist():
                    self._count_pod(self._snapshot.incoming, samples.item(pod), run.chosen.item(pod), -1)
            self._usage = usage
        # A value below -1 marks the failure of a per-node plugin.
        if self._node_plugins is not None and run.chosen.min() < -1:
            return None
        devices = None if gpus is None else gpus.held
        return Decisions(run.chosen, "scan", (), devices, starts, run.snapshot.search_start)

    def _read_plugin_inputs(self, nodes: NodeColumns, pods: PodColumns) -> bool:
        """Give the per-node plugins the pods, the time and the usage. Return False if the pods lack an array."""
        inputs = self._node_plugins
        encoder = self._plugin_encoder
        if inputs is None or encoder is None:
            return True
        if not pods.arrays.keys() >= self._snapshot.pods.arrays.keys():
            return False
        inputs.parameters[:, 0] = nodes.time_s  # The first parameter of each plugin is the time.
        values = encoder.layout.node_values(nodes) if self._rereads_nodes else inputs.nodes
        part, total = np.empty((2, max(len(nodes), len(pods))))
        self._node_plugins = inputs._replace(nodes=values, pods=encoder.layout.pod_values(pods), part=part, total=total)
        return True

    def _place_with_device_scores(self, devices: ScoredDevices, samples: Ints, pod_rows: Ints) -> None:
        """Run the kernel pod by pod, with the GPU scores added to the static scores."""
        nodes = devices.nodes
        devices.start_batch(samples)
        if len(samples) > 1:
            # Earlier pods of the batch are charged for their devices, so work on a copy.
            devices.nodes = type(nodes)(*(array.copy() for array in nodes))
        try:
            for pod, sample in enumerate(samples.tolist()):
                scores = devices.weighted_scores(sample) if len(samples) > 1 else devices.cached_scores(sample)
                is_placed = self._place_scored(pod, sample, pod_rows.item(pod), scores)
                is_last = pod + 1 == len(samples)
                if is_placed and not is_last:
                    self._charge_devices(pod, sample)
        finally:
            devices.nodes = nodes


def cannot_keep_scan(policy: Policy, nodes: NodeColumns, pods: PodColumns) -> str:
    """Return the reason why a policy does not support a `ResidentScan` for these pods, or "". Loads no kernel."""
    if reason := unsupported_field(policy, pods.specs.values):
        return reason
    policy, device_filter, device_scores = split_device_plugins(policy.for_nodes(nodes), nodes)
    reason = "" if device_filter is None else cannot_score_devices(nodes, device_scores)
    if policy.sampling is not None and node_plugins_of(policy):
        return "it samples nodes and has per-node plugins"
    if prepares(policy) and nodes.pods_seen() is None:
        return "a per-node plugin is prepared for each batch"
    return reason or cannot_scan(without_node_plugins(policy), SchedulingSnapshot(nodes, pods))

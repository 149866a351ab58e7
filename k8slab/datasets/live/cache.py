"""`ClusterCache`: keeps a `ClusterState` up to date with the objects of a running cluster.

A pod that the scheduler has placed is *assumed* on its node until the next version of the pod arrives. A binding is
conditional on the version that was placed, so that next version either shows the binding or rules it out for good.
For the same reason, a patch that the scheduler sends is applied to the cached object until its next version arrives.
A *held* pod is bound at any version, so its assumption lasts until it is bound, deleted or forgotten.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.datasets.kubernetes.columns import pod_columns
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.objects import api_objects
from k8slab.datasets.kubernetes.pod_groups import group_reference
from k8slab.datasets.kubernetes.pods import PodReader, is_finished, is_pending, node_of, nominated_node, scheduler_of
from k8slab.datasets.live.gangs import Gang, SucceededPods, read_gang
from k8slab.datasets.live.nodes import NodeRows, NodeStanding
from k8slab.datasets.live.relevance import CACHED_KINDS, GROUP_KINDS, OBJECT_KINDS, OPTIONAL_KINDS, scheduling_inputs
from k8slab.datasets.live.unreadable import READ_ERRORS, read_each, readable_part
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_objects import NOTHING, ApiObjects, DisruptionBudget
from k8slab.domain.cluster.resources import GPU, ResourceSchema
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import Body, ObjectKey, StoredObject
from k8slab.errors import InputError
from k8slab.state.cluster_state import ClusterState

_LOG: Final = logging.getLogger("k8slab")
# The state is compacted after this many changes, and rebuilt after this many node removals, plus one for each object.
_MIN_CHANGES: Final = 20_000
_MIN_REMOVED_NODES: Final = 1_000
# A pod can name its node, so no scheduler has checked its requests. Their sum on a node must stay within int64.
_MAX_BOUND_REQUEST: Final = 2**53


@dataclass(slots=True)
class CachedPod:
    """An unfinished pod.

    node : the node to which it is bound, or on which it is assumed; "" if none
    row : its row in the state; -1 if it takes no resources and is not ours to place, or is ours and unreadable
    problem : why it could not be read, or ""
    group : its namespace and the reference to its pod group; () if it has none
    is_held : whether an assumption outlasts new versions of the pod
    is_stale : whether the pod has changed while it was held, so that its row must be read again afterwards
    chosen_node : the standing of its node when it was assumed there
    """

    stored: StoredObject
    node: str
    row: int = -1
    problem: str = ""
    group: tuple[str, ...] = ()
    is_held: bool = False
    is_stale: bool = False
    chosen_node: NodeStanding | None = None


class _NewResource(Exception):
    """An object names a resource for which the state has no column."""


class ClusterCache:
    """The nodes and pods of a cluster as a `ClusterState`. It is not safe for several threads.

    `save`, `delete` and `replace` collect changes, and `sync` applies them.

    Parameters
    ----------
    scheduler_name : str
        The pending pods of this scheduler get rows. Those of others get one only if they are nominated to a node.
    dry_run : bool, default False
        Whether no binding is sent, so that an assumption must outlast new versions of its pod.
    clock : TimePort, optional
        Real time. Without it, the start times of pods are lost, by which preemption and plugins tell their age.
    minor : int, default 0
        The server's minor version, or 0 if it is unknown. It decides what a pod holds during a resize.

    Attributes
    ----------
    state : ClusterState
        The current state. `sync` can replace it.
    revision : int
        Increases whenever the state is replaced or changes in a way that its journal does not record.
    """

    kinds: Sequence[str] = CACHED_KINDS
    optional_kinds: Sequence[str] = OPTIONAL_KINDS

    def __init__(
        self, scheduler_name: str, *, dry_run: bool = False, clock: TimePort | None = None, minor: int = 0
    ) -> None:
        self._clock = clock
        self._minor = minor
        self.state = self._new_state(None)
        self.revision = 0
        self._scheduler_name = scheduler_name
        self._dry_run = dry_run
        self._schema = self.state.schema
        self._objects: defaultdict[str, dict[ObjectKey, StoredObject]] = defaultdict(dict)
        self._changed: defaultdict[str, dict[ObjectKey, None]] = defaultdict(dict)
        self._objects_changed = False
        self._pods: dict[ObjectKey, CachedPod] = {}
        self._groups: defaultdict[tuple[str, ...], dict[ObjectKey, None]] = defaultdict(dict)
        self._succeeded = SucceededPods()
        self._unreadable: dict[ObjectKey, str] = {}
        self._budgets: tuple[DisruptionBudget, ...] | None = None
        # The server's form of each patched object, and the patch.
        self._patches: dict[ObjectKey, tuple[StoredObject, Body]] = {}
        self._nodes = NodeRows(self.state, self._objects["Node"], self._require)
        self._readers = self._new_readers()

    def _new_readers(self) -> dict[bool, PodReader]:
        """Return readers for pending and for bound pods, by the rules of the server's minor version."""
        return {False: PodReader(), True: PodReader(bound=True, minor=self._minor)}

    # -- Collecting changes ------------------------------------------------------------

    def save(self, stored: StoredObject) -> None:
        """Record a new or updated object."""
        key = stored.key
        if (patched := self._patches.pop(key, None)) is not None and patched[0].version == stored.version:
            self._patches[key], stored = patched, stored._replace(body=merged(stored.body, patched[1]))
        previous = self._objects[key.kind].get(key)
        self._objects[key.kind][key] = stored
        has_changed = previous is None or scheduling_inputs(previous) != scheduling_inputs(stored)
        pod = self._pods.get(key)
        if pod is not None and pod.is_held and _can_be_bound(stored, pod.stored):
            pod.stored = stored
            pod.is_stale |= has_changed
        elif has_changed:
            self._note_change(key)
        elif pod is not None:
            node = node_of(_api_object(stored))
            keeps_assumption = not node and (self._dry_run or stored.version == pod.stored.version)
            if (node == pod.node or keeps_assumption) and not pod.is_stale:
                pod.stored = stored
            else:
                self._note_change(key)

    def delete(self, key: ObjectKey) -> None:
        """Record the deletion of an object."""
        self._patches.pop(key, None)
        if self._objects[key.kind].pop(key, None) is not None:
            self._note_change(key)

    def replace(self, kind: str, objects: Sequence[StoredObject]) -> None:
        """Record a complete list of one kind."""
        for key in self._objects[kind].keys() - {stored.key for stored in objects}:
            self.delete(key)
        for stored in objects:
            self.save(stored)

    def get(self, key: ObjectKey) -> StoredObject:
        """Return an object that exists, with its patch."""
        return self._objects[key.kind][key]

    def patch(self, key: ObjectKey, patch: Body) -> None:
        """Assume a patch of an object, instead of any earlier one, until its next version arrives."""
        original = self._patches[key][0] if key in self._patches else self.get(key)
        self._patches[key] = original, patch
        self.save(original)

    def revert(self, key: ObjectKey) -> None:
        """Stop assuming a patch, because it may not have been applied."""
        if key in self._patches:
            self.save(self._patches.pop(key)[0])

    def _note_change(self, key: ObjectKey) -> None:
        self._unreadable.pop(key, None)
        if key.kind == "PodDisruptionBudget":
            self._budgets = None
        else:
            self._changed[key.kind][key] = None
            self._objects_changed |= key.kind in OBJECT_KINDS

    # -- Applying changes --------------------------------------------------------------

    def sync(self) -> tuple[list[ObjectKey], bool]:
        """Apply the collected changes of nodes and pods to the state.

        Return the pods that changed, and whether a change may have made an unschedulable pod schedulable.
        """
        changed, self._changed = self._changed, defaultdict(dict)
        if not changed:
            return [], False
        pod_keys, node_keys = list(changed.pop("Pod", ())), list(changed.pop("Node", ()))
        outdated = [self._pods.pop(key) for key in pod_keys if key in self._pods]
        self._remove_rows(outdated)
        for pod in (pod for pod in outdated if pod.group):
            del self._groups[pod.group][pod.stored.key]
            if not self._groups[pod.group]:
                del self._groups[pod.group]
        new = [pod for pod in map(self._track, pod_keys) if pod is not None]
        if any(pod.node and (pod.is_held or pod.stored.key in self._pods) and _has_claims(pod) for pod in outdated):
            # The state has deleted the pod's own claims with its old row, and has kept the volumes that it assumed.
            self.state.set_objects(NOTHING)
            self._objects_changed = True
        node_keys = list(dict.fromkeys(node_keys + self._nodes.release(pod_keys)))
        try:
            self._add_pods(new + self._sync_nodes(node_keys, new))
        except _NewResource:
            self._rebuild()
        self._bound_memory()
        moved = any(pod.node or nominated_node(_api_object(pod.stored)) for pod in (*outdated, *new))
        return pod_keys, bool(changed or node_keys or moved)

    def _track(self, key: ObjectKey) -> CachedPod | None:
        stored = self._objects["Pod"].get(key)
        self._succeeded.update(key, stored)
        if stored is None or is_finished(obj := _api_object(stored)):
            return None
        pod = self._pods[key] = CachedPod(stored, node_of(obj))
        if reference := group_reference(obj):
            pod.group = key.namespace, *reference
            self._groups[pod.group][key] = None
        return pod

    def sync_other_objects(self) -> None:
        """Apply the changes to other kinds than nodes and pods. This reads them all, so call it only before placing."""
        if not self._objects_changed:
            return
        self._objects_changed = False
        objects = self._read(*OBJECT_KINDS)
        if objects != self.state.objects:
            self.state.set_objects(objects)
            self.revision += 1

    def budgets(self) -> tuple[DisruptionBudget, ...]:
        """Return the disruption budgets. They change often and only preemption reads them, so the state lacks them."""
        if self._budgets is None:
            self._budgets = self._read("PodDisruptionBudget").budgets
        return self._budgets

    @property
    def unreadable(self) -> Mapping[ObjectKey, str]:
        """The objects of other kinds than nodes and pods that were left out, each with the reason."""
        return self._unreadable

    @property
    def closed_nodes(self) -> Mapping[str, ObjectKey]:
        """The nodes that take no further pods, each with the pod or node that cannot be read."""
        return self._nodes.closed

    def _read(self, *kinds: str) -> ApiObjects:
        """Read the objects of some kinds, without the invalid ones."""
        objects = [item for kind in kinds for item in self._objects[kind].values() if item.key not in self._unreadable]
        try:
            return _api_objects(objects)
        except READ_ERRORS:
            problems = read_each(objects, _api_objects)
        for stored, problem in problems:
            _LOG.warning("%s. The object is left out until it changes.", problem)
            self._unreadable[stored.key] = problem
        return _api_objects([item for item in objects if item.key not in self._unreadable])

    def _sync_nodes(self, keys: list[ObjectKey], new_pods: list[CachedPod]) -> list[CachedPod]:
        """Add, update and remove nodes. Return the earlier pods that need a row because their node has appeared."""
        existing = [key for key in keys if key in self._objects["Node"]]
        added = {key.name for key in existing} - self._nodes.rows.keys()
        self._remove_nodes({key.name for key in keys if key not in self._objects["Node"]})
        if self._nodes.write(existing):
            self.revision += 1  # A node's images affect the scores of all nodes.
        if not added:
            return []
        known = set(map(id, new_pods))
        return [pod for pod in self._pods.values() if pod.node in added and id(pod) not in known]

    def _remove_nodes(self, names: set[str]) -> None:
        if not (names := names & self._nodes.rows.keys()):
            return
        self._remove_rows([pod for pod in self._pods.values() if pod.node in names])
        for name in names:
            self.state.nominate(np.flatnonzero(self.state.pod_nominated == self._nodes.rows[name]), -1)
            self._nodes.remove(name)

    def _add_pods(self, pods: Iterable[CachedPod]) -> None:
        pods = [pod for pod in pods if self._needs_row(pod)]
        for group in ([pod for pod in pods if pod.node], [pod for pod in pods if not pod.node]):
            for pod, problem in read_each(group, self._add_whole_pods):
                pod.problem = problem
                if pod.node or not self._is_ours(pod):
                    self._add_readable_part(pod)
                else:
                    _LOG.warning("%s. The pod stays Pending.", problem)

    def _needs_row(self, pod: CachedPod) -> bool:
        if pod.node:
            return pod.node in self._nodes.rows
        return self._is_ours(pod) or nominated_node(_api_object(pod.stored)) in self._nodes.rows

    def _add_whole_pods(self, pods: list[CachedPod]) -> None:
        self._add_rows(pods, [pod.stored.body for pod in pods])

    def _add_readable_part(self, pod: CachedPod) -> None:
        """Charge a bound or nominated pod for what can be read. If that may be too little, close its node."""
        part = readable_part(pod.stored.body, lambda body: self._read_pods([body], have_nodes=bool(pod.node)))
        self._add_rows([pod], [part.body])
        if pod.node and part.closes_node(shares_gpus=self._shares_gpus(pod.node)):
            self._nodes.close(pod.node, pod.stored.key)
            _LOG.warning("%s. Node %s takes no further pods until this pod changes or ends.", pod.problem, pod.node)
        else:
            _LOG.warning("%s. The pod is charged without that field.", pod.problem)

    def _shares_gpus(self, node: str) -> bool:
        names = self.state.schema.names
        return GPU in names and bool(self.state.allocatable[names.index(GPU), self._nodes.rows[node]])

    def _read_pods(self, bodies: list[Body], *, have_nodes: bool) -> Workload:
        objects = [ApiObject("Pod", body) for body in bodies]
        workload = Workload.of(**pod_columns(objects, self._readers[have_nodes], ""))
        if have_nodes and (largest := int(workload.requests.max())) >= _MAX_BOUND_REQUEST:
            raise InputError(f"{objects[0]}: it requests {largest:,} of a resource; expected less than 2^53")
        return workload

    def _add_rows(self, pods: list[CachedPod], bodies: list[Body]) -> None:
        """Add pods that either all have a node or all have none."""
        have_nodes = bool(pods[0].node)
        workload = self._read_pods(bodies, have_nodes=have_nodes)
        self._require(workload.schema)
        rows = workload.add_to(self.state)
        for pod, row in zip(pods, rows.tolist(), strict=True):
            pod.row = row
        if have_nodes:
            self.state.bind(rows, np.array([self._nodes.rows[pod.node] for pod in pods]), force=True)
            return
        nominated = np.array([self._nodes.rows.get(nominated_node(_api_object(pod.stored)), -1) for pod in pods])
        self.state.nominate(rows[nominated >= 0], nominated[nominated >= 0])

    def _remove_rows(self, pods: list[CachedPod]) -> None:
        self.state.remove_pods(np.array([pod.row for pod in pods if pod.row >= 0], dtype=np.int64))
        for pod in pods:
            pod.row = -1

    def _require(self, schema: ResourceSchema) -> ResourceSchema:
        """Return the state's schema if it includes these resources. Otherwise note them, and raise."""
        if not set(schema.names) <= set(self.state.schema.names):
            self._schema = self._schema.union(schema)
            raise _NewResource
        return self.state.schema

    def _new_state(self, schema: ResourceSchema | None) -> ClusterState:
        state = ClusterState(schema, clock=self._clock)
        state.estimate_workload()
        return state

    def _rebuild(self) -> None:
        objects, self.state = self.state.objects, self._new_state(self._schema)
        self.state.set_objects(objects)
        self._nodes = NodeRows(self.state, self._objects["Node"], self._require)
        self.revision += 1
        for pod in self._pods.values():
            pod.row = -1
        try:
            self._nodes.write(list(self._objects["Node"]))
            self._add_pods(self._pods.values())
        except _NewResource:
            self._rebuild()

    def _bound_memory(self) -> None:
        state = self.state
        if state.node_count > 2 * len(self._nodes.rows) + _MIN_REMOVED_NODES:
            self._rebuild()
        elif len(state.journal) > 4 * len(self._pods) + _MIN_CHANGES:
            new_rows = [*(np.cumsum(state.pod_alive) - 1).tolist(), -1]
            state.compact()
            for pod in self._pods.values():
                pod.row = new_rows[pod.row]
            self._readers = self._new_readers()
            self.revision += 1

    # -- Pods to schedule --------------------------------------------------------------

    def pod(self, key: ObjectKey) -> CachedPod | None:
        """Return an unfinished pod."""
        return self._pods.get(key)

    def pending(self, key: ObjectKey) -> CachedPod | None:
        """Return a pod if it waits for this scheduler."""
        pod = self._pods.get(key)
        return pod if pod is not None and not pod.node and self._is_ours(pod) else None

    def gang(self, key: ObjectKey) -> Gang | None:
        """Return the gang of a pending pod, if it has one."""
        if not (group := self._pods[key].group):
            return None
        objects = (self._objects[kind].get(ObjectKey(kind, *group[:2])) for kind in GROUP_KINDS)
        pods = [self._pods[member].stored for member in self._groups[group]]
        return read_gang("/".join(group), pods, list(filter(None, objects)), self._succeeded.of(group))

    def is_partly_bound(self, key: ObjectKey) -> bool:
        """Return whether some pods of a pending pod's gang have nodes, but too few."""
        group = self._pods[key].group
        if not group or not any(self._pods[member].node for member in self._groups[group]):
            return False
        if (gang := self.gang(key)) is None:
            return False
        return 0 < sum(bool(self._pods[member].node) for member in gang.members) < gang.needed

    def assume(self, keys: Sequence[ObjectKey], node_rows: Ints, devices: Ints | None) -> None:
        """Charge pending pods to the nodes that were chosen for them."""
        pods = [self._pods[key] for key in keys]
        self.state.bind(np.array([pod.row for pod in pods], dtype=np.int64), node_rows, devices=devices, force=True)
        nodes = self.state.node_columns()
        for pod, row in zip(pods, node_rows.tolist(), strict=True):
            pod.node = self.state.node_name(row)
            pod.chosen_node = NodeStanding.of(nodes, row)

    def still_fits(self, key: ObjectKey) -> bool:
        """Return whether the node of an assumed pod still exists, and suits it no less than when it was chosen."""
        pod = self._pods[key]
        if pod.row < 0 or pod.chosen_node is None:
            return False
        requested = [self.state.schema.names[index] for index in np.flatnonzero(self.state.pod_request[pod.row])]
        standing = NodeStanding.of(self.state.node_columns(), self._nodes.rows[pod.node])
        return not standing.is_worse_than(pod.chosen_node, requested)

    def forget(self, key: ObjectKey) -> None:
        """End an assumption. The next `sync` makes the pod pending again."""
        self._changed["Pod"][key] = None

    def _is_ours(self, pod: CachedPod) -> bool:
        obj = _api_object(pod.stored)
        return scheduler_of(obj) == self._scheduler_name and not obj.metadata.get("deletionTimestamp")


def _api_object(stored: StoredObject) -> ApiObject:
    return ApiObject(stored.key.kind, stored.body)


def _has_claims(pod: CachedPod) -> bool:
    spec = pod.stored.body["spec"]
    sources = {"ephemeral", "persistentVolumeClaim"} if not spec.get("nodeName") else {"ephemeral"}
    return bool(spec.get("resourceClaims")) or any(sources & volume.keys() for volume in spec.get("volumes") or ())


def _api_objects(objects: list[StoredObject]) -> ApiObjects:
    return api_objects(Dump.read([item.body for item in objects]))


def _can_be_bound(pod: StoredObject, earlier: StoredObject) -> bool:
    """Return whether a pod is a version of an earlier one, and still waits for a node."""
    return pod.body["metadata"].get("uid") == earlier.body["metadata"].get("uid") and is_pending(_api_object(pod))

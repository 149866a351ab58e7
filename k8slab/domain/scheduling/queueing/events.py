"""The queue's immutable views of pods and nodes, and the cluster events that it reacts to."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from k8slab.domain.columns import NodeColumns, PodColumns, Taints, Tolerations
from k8slab.domain.pod_spec import PLAIN, PodSpec
from k8slab.errors import InputError

Amounts = Mapping[str, int]


@dataclass(frozen=True)
class PodInfo:
    """A pending or bound pod.

    Parameters
    ----------
    name : str
        The pod's name.
    namespace : str, default "default"
        The pod's namespace.
    uid : str, default ""
        Distinguishes successive pods with the same name. It may be empty if names are unique.
    priority : int, default 0
        The priority, an int32.
    labels : mapping of str to str, optional
        The labels. By default none.
    tolerations : tuple of Toleration, default ()
        The tolerations.
    requests : mapping of str to int, optional
        The requests, in each resource's unit. A missing resource means 0.
    spec : PodSpec, optional
        The placement constraints and preferences. By default none.
    node : str, default ""
        The node to which the pod is bound; "" while it is pending.
    nominated : str, default ""
        The nominated node, if any.
    row : int, default -1
        The pod's row in the cluster state, if it has one.

    Attributes
    ----------
    key : str
        The pod's identity in the queue: its uid, or else "namespace/name".

    Examples
    --------
    >>> PodInfo("web-0", "shop").key
    'shop/web-0'
    """

    name: str
    namespace: str = "default"
    uid: str = ""
    priority: int = 0
    labels: Mapping[str, str] = field(default_factory=dict)
    tolerations: Tolerations = ()
    requests: Amounts = field(default_factory=dict)
    spec: PodSpec = PLAIN
    node: str = ""
    nominated: str = ""
    row: int = -1
    key: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not -(2**31) <= self.priority < 2**31:
            raise InputError(f"pod {self.namespace}/{self.name}: priority is {self.priority}; expected an int32")
        object.__setattr__(self, "key", self.uid or f"{self.namespace}/{self.name}")


@dataclass(frozen=True)
class NodeInfo:
    """A node.

    Parameters
    ----------
    name : str
        The node's name.
    labels : mapping of str to str, optional
        The labels. By default none.
    taints : tuple of Taint, default ()
        The taints.
    unschedulable : bool, default False
        Whether the node is cordoned.
    allocatable : mapping of str to int, optional
        The allocatable amounts, including "pods", in each resource's unit. A missing resource means 0.
    """

    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Taints = ()
    unschedulable: bool = False
    allocatable: Amounts = field(default_factory=dict)


def pod_info(pods: PodColumns, pod: int, node: str = "", nominated: str = "") -> PodInfo:
    """Convert one pod of the columns. Its `row` is `pods.rows[pod]`, not its index in the columns."""
    requests = dict(zip(pods.schema.names, pods.requests[pod].tolist(), strict=True))
    return PodInfo(
        name=pods.names[pod],
        namespace=pods.namespaces[pod] or "default",
        priority=int(pods.priority[pod]),
        labels=pods.labels_of(pod),
        tolerations=pods.tolerations[pod] or (),
        requests=requests,
        spec=pods.spec(pod),
        node=node,
        nominated=nominated,
        row=int(pods.rows[pod]),
    )


def node_info(nodes: NodeColumns, node_row: int) -> NodeInfo:
    """Convert one node of the columns. A node that is not ready counts as cordoned."""
    labels = {key: column[node_row] for key, column in nodes.labels.items()}
    return NodeInfo(
        name=nodes.names[node_row],
        labels={key: value for key, value in labels.items() if value is not None},
        taints=nodes.taints[node_row] or (),
        unschedulable=not bool(nodes.schedulable[node_row]),
        allocatable=dict(zip(nodes.schema.names, nodes.allocatable[:, node_row].tolist(), strict=True)),
    )


# -- events ----------------------------------------------------------------------


@dataclass(frozen=True)
class NodeAdded:
    """A node was added."""

    node: NodeInfo


@dataclass(frozen=True)
class NodeUpdated:
    """A node changed. Heartbeats and other fields that no filter reads cause no event."""

    before: NodeInfo
    after: NodeInfo


@dataclass(frozen=True)
class NodeDeleted:
    """A node was deleted."""

    node: NodeInfo


@dataclass(frozen=True)
class PodAdded:
    """A pod was bound, by this scheduler or another."""

    pod: PodInfo


@dataclass(frozen=True)
class PodUpdated:
    """A bound pod changed. SchedulingQueue.update() also creates this event for a pending pod."""

    before: PodInfo
    after: PodInfo


@dataclass(frozen=True)
class PodDeleted:
    """A bound or nominated pod was deleted, or a binding failed."""

    pod: PodInfo


@dataclass(frozen=True)
class ForcedRetry:
    """A retry regardless of hints, without any changed object. `key` selects one pod; None selects all."""

    key: str | None = None


Event = NodeAdded | NodeUpdated | NodeDeleted | PodAdded | PodUpdated | PodDeleted | ForcedRetry
EventKinds = frozenset[str]

# The event kinds that plugins register for: Kubernetes resource and action, most specific first.
NODE_ADD: Final = "Node/Add"
NODE_DELETE: Final = "Node/Delete"
NODE_ALLOCATABLE: Final = "Node/UpdateNodeAllocatable"
NODE_LABEL: Final = "Node/UpdateNodeLabel"
NODE_TAINT: Final = "Node/UpdateNodeTaint"
POD_ADD: Final = "Pod/Add"
POD_DELETE: Final = "Pod/Delete"
POD_LABEL: Final = "Pod/UpdatePodLabel"
POD_SCALE_DOWN: Final = "Pod/UpdatePodScaleDown"
POD_TOLERATION: Final = "Pod/UpdatePodToleration"
POD_GATES_ELIMINATED: Final = "Pod/UpdatePodSchedulingGatesEliminated"
POD_UPDATE: Final = "Pod/Update"
FORCED: Final = "*"


def event_kinds(event: Event) -> EventKinds:
    """Return the kinds of an event; empty if nothing changed that a plugin can register for.

    >>> small, large = NodeInfo("n", allocatable={"cpu": 1}), NodeInfo("n", allocatable={"cpu": 2})
    >>> sorted(event_kinds(NodeUpdated(small, large)))
    ['Node/UpdateNodeAllocatable']
    """
    match event:
        case NodeUpdated(before, after):
            return _node_changes(before, after)
        case PodUpdated(before, after):
            return _pod_changes(before, after)
    return frozenset({_PLAIN_KINDS[type(event)]})


_PLAIN_KINDS: Final[Mapping[type, str]] = {
    NodeAdded: NODE_ADD,
    NodeDeleted: NODE_DELETE,
    PodAdded: POD_ADD,
    PodDeleted: POD_DELETE,
    ForcedRetry: FORCED,
}


def _node_changes(before: NodeInfo, after: NodeInfo) -> EventKinds:
    changes = {
        NODE_ALLOCATABLE: before.allocatable != after.allocatable,
        NODE_LABEL: before.labels != after.labels,
        # Uncordoning counts as a taint change. Cordoning is not an event.
        NODE_TAINT: before.taints != after.taints or (before.unschedulable and not after.unschedulable),
    }
    return frozenset(kind for kind, changed in changes.items() if changed)


def _pod_changes(before: PodInfo, after: PodInfo) -> EventKinds:
    changes = {
        POD_LABEL: before.labels != after.labels,
        POD_SCALE_DOWN: any(after.requests.get(name, 0) < amount for name, amount in before.requests.items()),
        POD_GATES_ELIMINATED: bool(before.spec.gates) and not after.spec.gates,
        # Compare counts, as kube-scheduler does: the API server allows adding tolerations, but not changing them.
        POD_TOLERATION: len(before.tolerations) != len(after.tolerations),
    }
    kinds = frozenset(kind for kind, changed in changes.items() if changed)
    return kinds or (frozenset({POD_UPDATE}) if before != after else frozenset())

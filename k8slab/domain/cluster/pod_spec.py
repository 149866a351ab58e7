"""A pod's scheduling constraints, as immutable values that compare by content.

Even a million pods have few distinct specs. Columns intern them, so matching is done once per distinct value.
"""

from collections.abc import Collection
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final

HOSTNAME: Final = "kubernetes.io/hostname"
ZONE: Final = "topology.kubernetes.io/zone"
# The label by which default topology spreading and disruption budgets select a workload's pods.
WORKLOAD: Final = "k8slab.io/workload"
# Stands for the pod's name within the name of a claim, so that replicas with claims of their own share one spec.
POD_NAME: Final = "{pod}"
# The entries of a node's status.declaredFeatures that a pod can need. Each becomes a label of the node with the prefix.
RESTART_ALL_FEATURE: Final = "RestartAllContainersOnContainerExits"
HOST_NETWORK_USERS_FEATURE: Final = "UserNamespacesHostNetworkSupport"
FEATURE_LABEL_PREFIX: Final = "features.k8slab.io/"


@dataclass(frozen=True)
class Requirement:
    """One matchExpressions entry on a label, or one matchFields entry on metadata.name."""

    key: str
    operator: str
    values: tuple[str, ...] = ()


# All requirements must match. None is a missing selector, which matches nothing; () matches everything.
Selector = tuple[Requirement, ...]


@dataclass(frozen=True)
class NodeTerm:
    """Requirements on a node's labels and fields, all of which must match. An empty term matches no node."""

    expressions: Selector = ()
    fields: Selector = ()


# At least one term must match. None allows every node; () matches no node.
NodeTerms = tuple[NodeTerm, ...]


@dataclass(frozen=True)
class PodTerm:
    """One pod affinity or anti-affinity term.

    namespaces : the namespace names; includes the pod's own if the term neither lists nor selects any
    among : the namespaceSelector; None selects no namespace, and () selects all
    """

    topology_key: str
    selector: Selector | None
    namespaces: tuple[str, ...] = ()
    among: Selector | None = None


@dataclass(frozen=True)
class SpreadConstraint:
    """A topology spread constraint, with defaults applied and matchLabelKeys merged into the selector."""

    topology_key: str
    max_skew: int
    hard: bool
    selector: Selector | None
    min_domains: int = 1
    honor_affinity: bool = True
    honor_taints: bool = False


@dataclass(frozen=True)
class HostPort:
    """A host port that a pod occupies on its node."""

    port: int
    protocol: str = "TCP"
    ip: str = "0.0.0.0"

    def conflicts(self, other: HostPort) -> bool:
        """Return whether protocol and port are equal, and the addresses are equal or one is the wildcard."""
        same_ip = self.ip == other.ip or "0.0.0.0" in (self.ip, other.ip)
        return same_ip and (self.protocol, self.port) == (other.protocol, other.port)


@dataclass(frozen=True)
class Owner:
    """The controller that a pod belongs to."""

    api_version: str
    kind: str
    name: str


@dataclass(frozen=True)
class Adjustment:
    """Offsets from a pod's request for one resource, where kube-scheduler counts a different amount.

    Each offset is added to the request, in the resource's unit.

    held : for the node's Requested
    nonzero : for the node's NonZeroRequested, which assumes defaults for containers without a request
    scored : for the amount that the NodeResourcesFit score adds to the node's total
    """

    resource: str
    held: int = 0
    nonzero: int = 0
    scored: int = 0


@dataclass(frozen=True)
class VolumeRequest:
    """What a PersistentVolumeClaim asks for.

    storage_class : None if it names no class, which gives a new claim the default one
    size          : in bytes
    selector      : on the labels of an existing volume; None accepts any
    """

    storage_class: str | None = None
    size: int = 0
    access_modes: tuple[str, ...] = ()
    volume_mode: str = "Filesystem"
    attributes_class: str = ""
    selector: Selector | None = None


@dataclass(frozen=True)
class VolumeUse:
    """A pod's reference to a PersistentVolumeClaim.

    claim     : the claim's name, which may contain POD_NAME
    template  : the claim to create if there is none of that name
    ephemeral : whether the claim belongs to the pod, and is deleted with it
    """

    claim: str
    template: VolumeRequest | None = None
    ephemeral: bool = False


@dataclass(frozen=True)
class InlineDisk:
    """A disk that a pod names directly. Pods on one node can share it only if all of them just read it."""

    identity: str
    read_only: bool = False

    def conflicts(self, other: InlineDisk) -> bool:
        """Return whether two pods with these disks exclude each other from a node."""
        return self.identity == other.identity and not (self.read_only and other.read_only)


# Amounts of a device's capacities or counters by name, in thousandths.
DeviceAmounts = tuple[tuple[str, int], ...]


class StableRepr:
    """Shows a dataclass field with `repr=False` only if it is set, so that a new field keeps content hashes."""

    def __repr__(self: Any) -> str:
        shown = [item.name for item in fields(self) if item.repr or getattr(self, item.name) not in (item.default, {})]
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"


@dataclass(frozen=True, repr=False)
class DeviceRequest(StableRepr):
    """A request for devices of one DeviceClass.

    name        : "request", or "request/subrequest" for an entry of firstAvailable
    selectors   : CEL expressions, all of which a device must satisfy
    takes_all   : whether it takes every selected device of a node instead of `count`
    tolerations : (key, operator, value, effect) for the taints of devices
    capacity    : what it needs of each device's capacities
    resource    : the extended resource that the request stands for, or "". The request does not apply on nodes
                  that have a device plugin for that resource
    """

    name: str
    device_class: str
    selectors: tuple[str, ...] = ()
    count: int = 1
    takes_all: bool = False
    admin_access: bool = False
    tolerations: tuple[tuple[str, str, str, str], ...] = field(default=(), repr=False)
    capacity: DeviceAmounts = field(default=(), repr=False)
    resource: str = field(default="", repr=False)

    @property
    def is_alternative(self) -> bool:
        """Whether it is an entry of firstAvailable."""
        return "/" in self.name and not self.resource


@dataclass(frozen=True, repr=False)
class MatchAttribute(StableRepr):
    """Requires one value of an attribute on all devices of these requests; () means all requests of the claim.

    distinct : requires a different value on each device instead
    """

    attribute: str
    requests: tuple[str, ...] = ()
    distinct: bool = field(default=False, repr=False)


@dataclass(frozen=True)
class DeviceClaimSpec:
    """What a ResourceClaim asks for. Each request is a tuple of alternatives, in order of preference."""

    requests: tuple[tuple[DeviceRequest, ...], ...] = ()
    constraints: tuple[MatchAttribute, ...] = ()

    @property
    def alternatives(self) -> tuple[DeviceRequest, ...]:
        """The alternatives of all requests."""
        return tuple(option for request in self.requests for option in request)


@dataclass(frozen=True, repr=False)
class DeviceUse(StableRepr):
    """An entry of a pod's spec.resourceClaims, or the claim that the scheduler creates for extended resources.

    claim    : the ResourceClaim's name; "" if it has yet to be created from the template
    template : the ResourceClaimTemplate's name, or ""
    spec     : the claim to create if the cluster has neither the claim nor the template
    extended : whether it is for extended resources. `spec` then applies unless `claim` is allocated to the pod
    """

    name: str
    claim: str = ""
    template: str = ""
    spec: DeviceClaimSpec | None = None
    extended: bool = field(default=False, repr=False)


@dataclass(frozen=True)
class PodClaims:
    """The volumes and resource claims of a pod.

    strict : whether a missing object rejects the pod even if the input has no objects of that kind
    """

    volumes: tuple[VolumeUse, ...] = ()
    disks: tuple[InlineDisk, ...] = ()
    devices: tuple[DeviceUse, ...] = ()
    strict: bool = False


@dataclass(frozen=True)
class PodSpec:
    """A pod's limits, and its scheduling inputs other than requests, labels, tolerations and priority.

    node_name      : the only allowed node; "" for any
    node_selector  : the labels that a node must have
    node_required  : required node affinity; None allows every node
    node_preferred : (weight, term) pairs of preferred node affinity
    affinity       : required pod affinity terms
    anti_affinity  : required pod anti-affinity terms
    near_preferred : (weight, term) pairs of preferred pod affinity
    far_preferred  : (weight, term) pairs of preferred pod anti-affinity
    spread         : topology spread constraints; () uses the profile's defaults
    ports          : host ports
    images         : one per container, init containers first, with tag or digest
    gates          : scheduling gates
    may_preempt    : False for preemptionPolicy Never
    owner          : the pod's controller, which determines the default spread selector
    nominated_to   : nominatedNodeName; "" for none
    adjustments    : offsets for resources that are not counted at their request
    limits         : (resource, amount) pairs in the resource's unit; () if unset. No built-in policy reads them
    claims         : persistent volumes and resource claims; None if it has none
    volume_images  : the references of its image volumes
    node_features  : the features that a node must declare
    default_selector : the selector of the default spread in the pod's input, for a cluster that lacks its owner
    pull_policies  : (image, imagePullPolicy) pairs, where that differs from `default_pull_policy`

    >>> PodSpec() == PodSpec(ports=())
    True
    """

    node_name: str = ""
    node_selector: tuple[tuple[str, str], ...] = ()
    node_required: NodeTerms | None = None
    node_preferred: tuple[tuple[int, NodeTerm], ...] = ()
    affinity: tuple[PodTerm, ...] = ()
    anti_affinity: tuple[PodTerm, ...] = ()
    near_preferred: tuple[tuple[int, PodTerm], ...] = ()
    far_preferred: tuple[tuple[int, PodTerm], ...] = ()
    spread: tuple[SpreadConstraint, ...] = ()
    ports: tuple[HostPort, ...] = ()
    images: tuple[str, ...] = ()
    gates: tuple[str, ...] = ()
    may_preempt: bool = True
    owner: Owner | None = None
    nominated_to: str = ""
    adjustments: tuple[Adjustment, ...] = ()
    limits: tuple[tuple[str, int], ...] = ()
    # Content hashes are computed from the repr, which must stay the same for specs without claims.
    claims: PodClaims | None = field(default=None, repr=False)
    volume_images: tuple[str, ...] = field(default=(), repr=False)
    node_features: tuple[str, ...] = field(default=(), repr=False)
    # An orchestrator does not keep it, so the format of Raft logs lacks it.
    default_selector: Selector = field(default=(), repr=False, metadata={"replicated": False})
    pull_policies: tuple[tuple[str, str], ...] = field(default=(), repr=False, metadata={"replicated": False})
    _hash = 0  # not a field, so that it is never stored

    def __post_init__(self) -> None:
        # Specs are interned millions of times, so compute the hash once.
        parts = (
            self.node_name,
            self.node_selector,
            self.node_required,
            self.node_preferred,
            self.affinity,
            self.anti_affinity,
            self.near_preferred,
            self.far_preferred,
            self.spread,
            self.ports,
            self.images,
            self.gates,
            self.may_preempt,
            self.owner,
            self.nominated_to,
            self.adjustments,
            self.limits,
            self.default_selector,
        )
        object.__setattr__(self, "_hash", hash(parts if self.claims is None else (parts, self.claims)))

    def __hash__(self) -> int:
        return self._hash

    def __setstate__(self, state: dict[str, object]) -> None:
        self.__dict__.update(state)
        self.__post_init__()  # strings have other hashes in another process

    def naming(self, resources: Collection[str]) -> PodSpec:
        """Return the spec without adjustments for these resources, for a pod that requests them explicitly."""
        remaining = tuple(item for item in self.adjustments if item.resource not in resources)
        return self if remaining == self.adjustments else replace(self, adjustments=remaining)

    @property
    def looks_at_room_alone(self) -> bool:
        """Whether only freed capacity or a node change can make such a pod schedulable after a rejection."""
        others = self.pod_terms or self.spread or self.ports or self.gates or self.nominated_to or self.claims
        # With a negative adjustment, a node has more free capacity than its pods' requests suggest.
        return not others and all(adjustment.held >= 0 for adjustment in self.adjustments)

    @property
    def pod_terms(self) -> tuple[PodTerm, ...]:
        """All pod affinity and anti-affinity terms, required and preferred."""
        preferred = (*self.near_preferred, *self.far_preferred)
        return (*self.affinity, *self.anti_affinity, *(term for _, term in preferred))


PLAIN: Final = PodSpec()


def default_pull_policy(image: str) -> str:
    """Return the imagePullPolicy that the API server gives to a container without one."""
    reference, _, digest = image.partition("@")
    tag = reference.rpartition("/")[2].partition(":")[2]
    return "Always" if tag == "latest" or not (tag or digest) else "IfNotPresent"


@dataclass(frozen=True)
class Image:
    """A container image that is present on a node."""

    names: tuple[str, ...]
    size_bytes: int


Images = tuple[Image, ...]

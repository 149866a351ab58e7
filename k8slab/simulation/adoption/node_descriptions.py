"""Describe a new node of an instance type: its architecture, its pod limit and its allocatable resources.

Plans, Karpenter and cluster-autoscaler all use this description. If the dump has a node of the type, a new node is like
that node. Otherwise, the description starts from the catalog's entry (the "listed" type), and the dump's nodes of other
types (the "samples") show how this cluster sets its pod limits and reserves resources.

On AWS, each pod needs an address of a network interface, so the interfaces of a type limit its pods. A managed node
group of EKS also caps the pod limit at 110 or 250.

Each property of a new node comes from a dump's node of the same type, or else from the catalog, or else from the
provider's rule: the type's name for the architecture, the network interfaces for the pod limit on EKS, and the
reservation of EKS, GKE or AKS for CPU and memory. The last resorts are amd64, the dump's lowest pod limit, and the
reservation of the dump's node of the nearest size. If the dump's nodes hold fewer pods than the provider's rule gives,
as with custom networking, new nodes do too.
"""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from enum import Enum
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.tables.frames import DEFAULT_PODS
from k8slab.domain.cluster.plausible_amounts import MAX_PLAUSIBLE_NODE_CORES, from_manifest, with_unit
from k8slab.domain.cluster.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from k8slab.simulation.adoption.provider_labels import TYPE_PROPERTY, gpu_count, with_provider_labels
from k8slab.simulation.node_autoscaling import providers
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL
from k8slab.simulation.node_autoscaling.node_labels import ARCH, LINUX, OS, REGION, node_labels, virtual_nodes
from k8slab.simulation.node_autoscaling.providers import HOST_NETWORK_PODS, Machine, Reserved
from k8slab.units import Quantity

# Prices per hour for types without one, of the order of the example catalog's.
_CORE_PRICE: Final = 0.033
_GIB_PRICE: Final = 0.0045
_GPU_PRICE: Final = 0.7
# A rule reproduces a node if it is within these millicores, and within this share of the memory.
_CPU_TOLERANCE_MILLI: Final = 10
_MEMORY_TOLERANCE: Final = 0.03
_MANAGED_GROUP_LABEL: Final = "eks.amazonaws.com/nodegroup"
# With prefix delegation, each address of an interface stands for this many.
_PREFIX_SIZE: Final = 16


class Assumption(Enum):
    """What a description rests on, other than the dump and the catalog."""

    PODS_BY_INTERFACES = "the pod limit follows from the network interfaces, as on EKS by default"
    PODS_LIKE_NODES = "the pod limit is at most the lowest of the dump's nodes"
    PODS_BY_FEWER_INTERFACES = "pods cannot use all network interfaces, as on the dump's nodes"
    PODS_AS_LISTED = "the catalog's pod limit holds, although nodes of the dump exceed theirs"
    RESERVED_BY_RULE = "the system reserves CPU and memory by the provider's rule, which reproduces the dump's nodes"
    RESERVED_BY_DEFAULT = "the system reserves CPU and memory by the provider's default rule"
    RESERVED_LIKE_NODES = "the system reserves CPU and memory as on the dump's node of the nearest size"
    NOTHING_RESERVED = "the whole machine is allocatable, as on the dump's nodes, although real nodes reserve a part"
    AMD64 = "the architecture is amd64"


class Description(NamedTuple):
    """A type whose resources are the allocatable ones of a new node."""

    instance_type: InstanceType
    assumptions: tuple[Assumption, ...] = ()


class _Sample(NamedTuple):
    """A node of the dump, and its type's entry in the catalog, if any.

    machine  : the node's capacity and pod limit
    reserved : the part of the capacity that is not allocatable
    listed   : the catalog's entry
    """

    machine: Machine
    reserved: Reserved
    listed: InstanceType | None


class _PodLimit(NamedTuple):
    """The pod limit of a new node, and the assumption that the limit rests on, if any."""

    pods: int
    assumption: Assumption | None


class _Shortfall(NamedTuple):
    """What a node lacks of its type's pod limit: the addresses of some interfaces, and some further pods."""

    interfaces: int
    pods: int


def node_type(cluster: Cluster, row: int, nodes: Mapping[str, ApiObject]) -> InstanceType | None:
    """Return the type of a node at an estimated price, or None if it has no CPU or memory."""
    amounts = dict(zip(cluster.schema.names, cluster.allocatable[:, row].tolist(), strict=True))
    if not (amounts[CPU] and amounts[MEMORY]):
        return None
    labels = {key: value for key, value in node_labels(cluster, row).items() if _describes_type(key)}
    capacity: dict[str, Quantity] = {}
    if (node := nodes.get(cluster.names[row])) is not None:
        for name, value in node.status.quantities("capacity").items():
            if name in amounts:
                capacity[name] = from_manifest(name, value, f"{node}: capacity", MAX_PLAUSIBLE_NODE_CORES)
    price = amounts[CPU] / 1000 * _CORE_PRICE + amounts[MEMORY] / 2**30 * _GIB_PRICE + gpu_count(amounts) * _GPU_PRICE
    return InstanceType(
        name=labels.get(TYPE_LABEL, ""),
        resources=as_quantities(amounts),
        price_per_hour=round(price, 4),
        labels=labels,
        capacity=capacity or None,
    )


def types_of_nodes(cluster: Cluster, nodes: Mapping[str, ApiObject]) -> dict[str, InstanceType]:
    """Return the types of these nodes by name. "" stands for the nodes without one. Virtual nodes are left out."""
    rows = np.flatnonzero(~virtual_nodes(cluster) & np.array([name in nodes for name in cluster.names], dtype=np.bool_))
    # The first node of each type describes the type. Nodes that Karpenter has launched are sorted to the front,
    # because only they have the provider's labels.
    if POOL_LABEL in cluster.labels:
        rows = rows[np.argsort(cluster.labels[POOL_LABEL].codes[rows] < 0, kind="stable")]
    codes = cluster.labels[TYPE_LABEL].codes[rows] if TYPE_LABEL in cluster.labels else np.zeros_like(rows)
    first_of_each_type = np.unique(codes, return_index=True)[1]
    types = (node_type(cluster, row, nodes) for row in rows[first_of_each_type].tolist())
    return {item.name: item for item in types if item is not None}


def as_quantities(amounts: Mapping[str, int]) -> dict[str, Quantity]:
    """Return amounts in base units as the resources of an `InstanceType`."""
    return {name: with_unit(name, value) for name, value in amounts.items()}


def like_node(listed: InstanceType, observed: InstanceType, keys: Collection[str]) -> InstanceType:
    """Return a type of the catalog with the resources and the labels of a node of that type, and provider labels."""
    amounts = observed.amounts()
    # A node has no devices until their plugin runs.
    resources = {name: value for name, value in observed.resources.items() if amounts[name]}
    platform = {key: value for key, value in observed.labels.items() if key == ARCH}
    described = replace(
        listed,
        resources={**listed.resources, **resources},
        labels={**observed.labels, **listed.labels, **platform},
        capacity=observed.capacity or listed.capacity,
    )
    return with_provider_labels(described, keys)


class NodeDescriptions:
    """Describes the types of a catalog by some nodes of a cluster.

    keys : the provider's labels that are wanted, such as karpenter.k8s.aws/instance-family
    """

    def __init__(
        self, cluster: Cluster, nodes: Mapping[str, ApiObject], catalogue: InstanceCatalogue, keys: Collection[str]
    ) -> None:
        self._keys = keys
        self._observed = types_of_nodes(cluster, nodes)
        # The samples are one node of each type. Nodes with another operating system count only if none runs Linux.
        linux = [item for item in self._observed.values() if item.labels.get(OS, LINUX) == LINUX]
        observed = linux or list(self._observed.values())
        listed = {providers.type_name(item): item for item in catalogue.values()}
        self._samples = [_sample(item, listed.get(item.name)) for item in observed]
        self._disk_bytes = min((item.amounts().get(EPHEMERAL_STORAGE, 0) for item in observed), default=0)
        self._has_other_architectures = any(item.labels.get(ARCH, "amd64") != "amd64" for item in observed)
        self._are_managed = all(_MANAGED_GROUP_LABEL in node.labels for node in nodes.values())

    def describe(self, listed: InstanceType) -> Description | None:
        """Return a new node of a type, or None if the type cannot be a node."""
        listed = providers.with_named_hardware(listed)
        name = providers.type_name(listed)
        if name in self._observed:
            return Description(like_node(listed, self._observed[name], self._keys))
        if providers.runs_macos(name):
            return None

        # No node has this type, so estimate the amounts that differ from the catalog's.
        listed = with_provider_labels(listed, self._keys)
        amounts = listed.amounts()
        limit = self._pod_limit(listed)
        assumptions = [limit.assumption]
        changed = {PODS: limit.pods}
        if self._disk_bytes and EPHEMERAL_STORAGE not in amounts:
            changed[EPHEMERAL_STORAGE] = self._disk_bytes
        described = replace(listed, resources={**listed.resources, **as_quantities(changed)})
        if self._is_machine_size(listed):
            reduced, assumption = self._with_reservation(described)
            if reduced is None:
                return None
            described = reduced
            assumptions.append(assumption)
        if self._has_other_architectures and ARCH not in listed.labels and providers.provider_of(name) is None:
            assumptions.append(Assumption.AMD64)
        return Description(described, tuple(filter(None, assumptions)))

    # -- the pod limit ---------------------------------------------------------------------------

    def _pod_limit(self, listed: InstanceType) -> _PodLimit:
        """Return the pod limit of a type without nodes. On AWS, two further rules may lower the limit."""
        name = providers.type_name(listed)
        amounts = listed.amounts()
        limit = self._listed_pod_limit(amounts[PODS]) if PODS in listed.resources else self._unlisted_pod_limit(name)
        if providers.provider_of(name) is not providers.Provider.AWS:
            return limit

        # If the samples cannot use some interfaces, the new node cannot use them either.
        listed_pods = amounts[PODS] if PODS in listed.resources else 0
        with_all_interfaces = providers.interface_pod_limit(name) or listed_pods
        if with_all_interfaces:
            for shortfall in self._shortfalls:
                lacking = shortfall.interfaces * providers.pods_per_interface(with_all_interfaces) + shortfall.pods
                pods = max(with_all_interfaces - lacking, 0)
                if pods < limit.pods:
                    limit = _PodLimit(pods, Assumption.PODS_BY_FEWER_INTERFACES)
        if self._has_managed_limits:
            return limit._replace(pods=min(limit.pods, _managed_limit(amounts[CPU])))
        return limit

    @cached_property
    def _shortfalls(self) -> set[_Shortfall]:
        """Return what the nodes lack if whole interfaces explain it, as with custom networking or Cilium.

        Any other lower limit is taken as a setting of the kubelet, which is the same for every type.
        """
        found = set()
        for machine, limit in self._interface_limits.items():
            if machine.pods < min(limit, _managed_limit(machine.cpu_milli)):
                interfaces, pods = divmod(limit - machine.pods, providers.pods_per_interface(limit))
                if interfaces and pods <= HOST_NETWORK_PODS:
                    found.add(_Shortfall(interfaces, pods))
        return found

    def _listed_pod_limit(self, pods: int) -> _PodLimit:
        """Return the limit of a type for which the catalog lists a limit of `pods`.

        A sample whose limit is below its own listed limit shows a setting of the kubelet, unless its limit is the cap
        of managed node groups. The lowest such setting applies to the new node too.
        """
        lower = []
        assumption = None
        for machine, _, listed in self._samples:
            if listed is None or PODS not in listed.resources:
                continue
            listed_pods = listed.amounts()[PODS]
            is_managed_cap = machine.pods == _managed_limit(machine.cpu_milli)
            if machine.pods > listed_pods:
                assumption = Assumption.PODS_AS_LISTED
            elif machine.pods < min(listed_pods, pods) and not is_managed_cap:
                lower.append(machine.pods)
        return _PodLimit(min(lower), Assumption.PODS_LIKE_NODES) if lower else _PodLimit(pods, assumption)

    def _unlisted_pod_limit(self, name: str) -> _PodLimit:
        """Return the limit of a type for which the catalog lists none.

        The first case that applies decides:

        1. The provider is unknown: the lowest limit of the samples, at most the default of Kubernetes.
        2. The type's interfaces are unknown: the lowest limit of the samples.
        3. Each sample's limit follows from its interfaces, with or without the managed cap: the type's interfaces
           decide.
        4. Otherwise: the lowest limit of the samples, at most what the type's interfaces allow.
        """
        lowest = min((sample.machine.pods for sample in self._samples), default=DEFAULT_PODS)
        if providers.provider_of(name) is None:
            return _PodLimit(min(lowest, DEFAULT_PODS), Assumption.PODS_LIKE_NODES if lowest < DEFAULT_PODS else None)
        by_interfaces = providers.interface_pod_limit(name)
        if by_interfaces is None:
            return _PodLimit(lowest, Assumption.PODS_LIKE_NODES)
        known = self._interface_limits
        if all(_follows_interfaces(machine, limit) for machine, limit in known.items()):
            return _PodLimit(by_interfaces, Assumption.PODS_BY_INTERFACES)
        # Limits that are this high indicate prefix delegation, with which the interfaces allow many more pods.
        if all(machine.pods > limit or machine.pods >= DEFAULT_PODS for machine, limit in known.items()):
            by_interfaces = (by_interfaces - HOST_NETWORK_PODS) * _PREFIX_SIZE + HOST_NETWORK_PODS
        return _PodLimit(min(lowest, by_interfaces), Assumption.PODS_LIKE_NODES)

    @cached_property
    def _interface_limits(self) -> dict[Machine, int]:
        """The pod limit that the network interfaces allow, for each sample whose interfaces are known."""
        machines = (sample.machine for sample in self._samples)
        return {machine: limit for machine in machines if (limit := providers.interface_pod_limit(machine.name))}

    @cached_property
    def _has_managed_limits(self) -> bool:
        """Whether the pod cap of managed node groups applies.

        No sample may exceed the cap. In addition, all nodes must be in managed groups, or a sample must have a lower
        limit than its interfaces allow.
        """
        if any(sample.machine.pods > _managed_limit(sample.machine.cpu_milli) for sample in self._samples):
            return False
        return self._are_managed or any(machine.pods < limit for machine, limit in self._interface_limits.items())

    # -- CPU and memory --------------------------------------------------------------------------

    def _is_machine_size(self, listed: InstanceType) -> bool:
        """Return whether a catalog's entry gives the size of the whole machine, and not its allocatable resources.

        Such an entry has whole cores and no separate capacity. It is also of a known provider, or the catalog lists the
        full CPU capacity for a sample that reserves some CPU.
        """
        if listed.capacity is not None or listed.amounts()[CPU] % 1000:
            return False
        if providers.provider_of(providers.type_name(listed)) is not None:
            return True
        return any(
            entry is not None and reserved.cpu_milli > 0 and entry.amounts()[CPU] == machine.cpu_milli
            for machine, reserved, entry in self._samples
        )

    def _with_reservation(self, whole: InstanceType) -> tuple[InstanceType | None, Assumption]:
        """Return a node on a whole machine, or None if the system's reservation leaves nothing of the machine."""
        name = providers.type_name(whole)
        provider = providers.provider_of(name)
        # A node of another provider, or without a type, that reserves nothing says nothing about this machine.
        has_evidence = any(
            any(reserved) or providers.provider_of(machine.name) is provider for machine, reserved, _ in self._samples
        )
        if provider is not None and not has_evidence:
            return providers.with_default_reservation(whole), Assumption.RESERVED_BY_DEFAULT
        amounts = whole.amounts()
        machine = Machine(name, amounts[CPU], self._reported_memory(amounts[MEMORY]), amounts[PODS])
        reserved, assumption = self._reserved(machine)
        return providers.with_reservation(whole, machine, reserved), assumption

    def _reported_memory(self, nominal_bytes: int) -> int:
        """Return the memory capacity that a node reports, given the memory that the machine is sold with.

        The capacity is lower if any sample has less memory than the catalog lists. For a sample that is not in the
        catalog, any reserved memory counts as such evidence.
        """
        for machine, reserved, listed in self._samples:
            hides_memory = machine.memory_bytes < listed.amounts()[MEMORY] if listed else reserved.memory_bytes
            if hides_memory:
                return providers.without_hidden_memory(nominal_bytes)
        return nominal_bytes

    def _reserved(self, machine: Machine) -> tuple[Reserved, Assumption]:
        """Estimate what the system reserves on a machine.

        If no sample reserves anything, the machine reserves nothing. If rules of the provider reproduce the samples,
        the closest rule applies, plus the most memory by which a sample exceeds that rule. Otherwise, the reservation
        is scaled from the sample whose memory is nearest by ratio.
        """
        if not any(any(sample.reserved) for sample in self._samples):
            return Reserved(0, 0), Assumption.NOTHING_RESERVED
        provider = providers.provider_of(machine.name)
        rules = () if provider is None else providers.RESERVATION_RULES[provider]
        if fitting := [rule for rule in rules if self._reproduces(rule)]:
            rule = min(fitting, key=lambda item: sum(map(abs, self._memory_errors(item))))
            cpu_milli, memory_bytes = rule(machine)
            return Reserved(cpu_milli, memory_bytes + max(0, *self._memory_errors(rule))), Assumption.RESERVED_BY_RULE
        nearest = min(self._samples, key=lambda item: abs(math.log(item.machine.memory_bytes / machine.memory_bytes)))
        # A reservation grows at most in proportion to the machine, and may not shrink with it.
        cpu = nearest.reserved.cpu_milli * max(machine.cpu_milli / nearest.machine.cpu_milli, 1)
        memory = nearest.reserved.memory_bytes * max(machine.memory_bytes / nearest.machine.memory_bytes, 1)
        return Reserved(math.ceil(cpu), math.ceil(memory)), Assumption.RESERVED_LIKE_NODES

    def _reproduces(self, rule: Callable[[Machine], Reserved]) -> bool:
        return all(
            abs(reserved.cpu_milli - rule(machine).cpu_milli) <= _CPU_TOLERANCE_MILLI
            and abs(reserved.memory_bytes - rule(machine).memory_bytes) <= _MEMORY_TOLERANCE * machine.memory_bytes
            for machine, reserved, _ in self._samples
        )

    def _memory_errors(self, rule: Callable[[Machine], Reserved]) -> list[int]:
        """Return how many bytes more than by a rule each node reserves."""
        return [reserved.memory_bytes - rule(machine).memory_bytes for machine, reserved, _ in self._samples]


def _sample(observed: InstanceType, listed: InstanceType | None) -> _Sample:
    allocatable = observed.amounts()
    capacity = observed.capacity_amounts()
    cpu_milli = math.ceil(capacity[CPU] / 1000) * 1000
    memory_bytes = capacity[MEMORY]
    if listed is not None and memory_bytes == allocatable[MEMORY]:  # The dump lacks the node's own capacity.
        memory_bytes = max(memory_bytes, providers.without_hidden_memory(listed.amounts()[MEMORY]))
    reserved = Reserved(max(cpu_milli - allocatable[CPU], 0), max(memory_bytes - allocatable[MEMORY], 0))
    return _Sample(Machine(observed.name, cpu_milli, memory_bytes, allocatable[PODS]), reserved, listed)


def _follows_interfaces(machine: Machine, interface_limit: int) -> bool:
    """Return whether a node's pod limit is that of its interfaces, with or without the cap of managed node groups."""
    capped_limit = min(interface_limit, _managed_limit(machine.cpu_milli))
    return machine.pods in (interface_limit, capped_limit)


def _managed_limit(cpu_milli: int) -> int:
    """Return the most pods that a managed node group of EKS gives a node."""
    return 110 if cpu_milli < 30_000 else 250


def _describes_type(label: str) -> bool:
    return bool(TYPE_PROPERTY.fullmatch(label)) or label in (TYPE_LABEL, REGION, *PLATFORM_LABELS)

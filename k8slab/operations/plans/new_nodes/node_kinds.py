"""The kinds of new nodes that a plan may choose: each instance type, in each zone and node pool of the cluster.

A catalog does not list the labels and taints that a node gets from its pool. So each kind copies them from a similar
existing node, which the code calls `like`.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.arrays import Mask
from k8slab.domain.claims.subjects import label_keys
from k8slab.domain.cluster.plausible_amounts import from_manifest
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec
from k8slab.domain.cluster.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS, is_extended
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.domain.cluster.spot import is_spot
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.new_nodes import attached_copy, lasting_taints, node_copy
from k8slab.simulation.adoption.node_autoscalers.group_members import group_name
from k8slab.simulation.adoption.node_descriptions import (
    Assumption,
    Description,
    NodeDescriptions,
    like_node,
    node_type,
)
from k8slab.simulation.node_autoscaling import providers
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL, InstanceType, NodeGroup
from k8slab.simulation.node_autoscaling.node_labels import ARCH, LINUX, OS, pod_specs, required_rules
from k8slab.simulation.node_autoscaling.node_prices import ZONE_ID, NodePrices

_BETA_TYPE_LABEL: Final = "beta.kubernetes.io/instance-type"
# The labels that describe a machine and not its pool. A new node inherits them only from a node of its own type, and
# those of devices also from a node of its family with as many devices.
_DEVICE_PREFIXES: Final = (
    "cloud.google.com/gke-accelerator",
    "k8s.amazonaws.com/accelerator",
    "nvidia.com/",
    "amd.com/",
)
_MACHINE_PREFIXES: Final = (
    TYPE_LABEL, _BETA_TYPE_LABEL, ARCH, f"beta.{ARCH}", "karpenter.k8s.aws/instance-", "eks.amazonaws.com/instance-",
    "karpenter.azure.com/sku-", "cloud.google.com/machine-family", "feature.node.kubernetes.io/",
)  # fmt: skip
_HARDWARE_PREFIXES: Final = (*_MACHINE_PREFIXES, *_DEVICE_PREFIXES)
# Each kind becomes a simulated node. Beyond this many types, a pool gets only those that no other type surpasses.
_FEW_TYPES: Final = 50


class Offer(NamedTuple):
    """A kind of new node.

    instance_type : has the price of the node's capacity type
    like          : the node whose labels and taints it has
    pool          : the number of that node's pool
    group         : the name of that node's group, or ""
    role          : equal for the pools that differ only in their zone
    in_use        : the names of such nodes that the pool has now
    """

    instance_type: InstanceType
    zone: str
    like: str
    assumptions: tuple[Assumption, ...] = ()
    is_listed_in_zone: bool = False
    is_spot: bool = False
    pool: int = 0
    group: str = ""
    role: str = ""
    in_use: tuple[str, ...] = ()


class _Pool(NamedTuple):
    """Nodes in one zone that are alike for the pods.

    number        : the position among all pools
    role          : equal for the pools that differ only in their zone
    by_type       : the smallest node of each instance type
    architectures : the architectures of the nodes
    names         : the nodes of each instance type
    """

    number: int
    role: str
    by_type: dict[str, ApiObject]
    architectures: set[str]
    names: defaultdict[str, list[str]]

    def devices(self) -> set[str]:
        """Return the extended resources of the nodes."""
        return {name for node in self.by_type.values() for name in devices_of(_allocatable(node))}


class _Candidate(NamedTuple):
    """An offer, with the amounts of its type and the node `offer.like`."""

    offer: Offer
    amounts: dict[str, int]
    like: ApiObject


class NodeKinds:
    """Combines the types of a catalog with the pools of the nodes that a plan replaces (`replaced`, bool[N]).

    A pool has the nodes that agree in their taints, in their capacity type and in the labels that pods depend on.
    """

    def __init__(self, cluster: Settled, replaced: Mask, catalogue: InstanceCatalogue) -> None:
        self._cluster = cluster
        self._catalogue = catalogue
        self._keys = _label_keys(cluster)
        self._rules = {rule for spec in _specs(cluster) for rule in required_rules(spec) if rule.key != HOSTNAME}
        self._topology_keys = sorted({ARCH, OS, *_topology_keys(cluster)})
        names = {cluster.nodes.names[row] for row in np.flatnonzero(replaced).tolist()}
        self._nodes = {node.name: node for node in cluster.baseline.dump.of("Node") if node.name in names}
        self._prices = NodePrices(catalogue)
        self._architectures = {_architecture(node.labels) for node in self._nodes.values()}
        self._has_spot_nodes = any(is_spot(node.labels) for node in self._nodes.values())
        # By operating system, the cached results of `_described`.
        self._descriptions: dict[str, list[tuple[Description, dict[str, int]]]] = {}

    def offers(self) -> Iterator[Offer]:
        """Yield the kinds, pool by pool."""
        pools = self._pools()
        devices = [pool.devices() for pool in pools]
        for pool, own in zip(pools, devices, strict=True):
            # Devices need the image and the plugin of a pool that has them.
            elsewhere = set().union(*devices) - own
            candidates = [item for item in self._candidates(pool) if elsewhere.isdisjoint(devices_of(item.amounts))]
            if len(candidates) > _FEW_TYPES:
                candidates = self._unsurpassed(candidates)
            yield from map(self._with_disk, candidates)

    def _pools(self) -> list[_Pool]:
        keys = sorted(key for key in self._keys if not key.startswith(_HARDWARE_PREFIXES))
        zonal = [key for key in keys if key.endswith(("/zone", ZONE_ID))]
        pools: dict[str, _Pool] = {}
        for node in self._nodes.values():
            labels = node_copy(node, "")["metadata"]["labels"]
            role = repr(([labels.get(key) for key in keys if key not in zonal], lasting_taints(node), is_spot(labels)))
            place = repr([labels.get(key) for key in zonal])
            pool = pools.setdefault(role + place, _Pool(len(pools), role, {}, set(), defaultdict(list)))
            name = labels.get(TYPE_LABEL, "")
            pool.by_type[name] = min(pool.by_type.get(name, node), node, key=self._size)
            pool.names[name].append(node.name)
            pool.architectures.add(_architecture(labels))
        return list(pools.values())

    def _size(self, node: ApiObject) -> list[int]:
        nodes = self._cluster.nodes
        return [nodes.allocatable[nodes.schema.index(name), nodes.names.row(node.name)] for name in (PODS, CPU, MEMORY)]

    def _described(self, os: str) -> list[tuple[Description, dict[str, int]]]:
        """Return the types with their amounts, as nodes of one operating system have them."""
        if os not in self._descriptions:
            nodes = {name: node for name, node in self._nodes.items() if node.labels.get(OS, LINUX) == os}
            descriptions = NodeDescriptions(self._cluster.origins.cluster, nodes, self._catalogue, self._keys)
            found = filter(None, (descriptions.describe(item) for item in self._catalogue.values() if item.limit != 0))
            self._descriptions[os] = [(item, item.instance_type.amounts()) for item in found]
        return self._descriptions[os]

    def _candidates(self, pool: _Pool) -> Iterator[_Candidate]:
        """Yield each type of the catalog that has a price, is offered in the pool's zone and suits its architecture."""
        cluster = self._cluster.origins.cluster
        by_type = pool.by_type
        first = next(iter(by_type.values()))
        by_family = {providers.family_of(name): node for name, node in by_type.items() if providers.family_of(name)}
        by_architecture = {_architecture(node.labels): node for node in reversed(by_type.values())}
        groups = {node.name: group_name(node) for node in by_type.values()}
        zone = first.labels.get(ZONE, "")
        # The names by which the catalog knows this zone. If there are none, its lists of zones say nothing about it.
        zone_names = {zone, first.labels.get(ZONE_ID)} & self._prices.zones
        for (described, assumptions), amounts in self._described(first.labels.get(OS, LINUX)):
            name = providers.type_name(described)
            is_listed = not zone_names.isdisjoint(described.zones)
            is_in_use = name in by_type
            price = self._price(described, first, is_in_use=is_in_use)
            lists_only_other_zones = bool(zone_names and described.zones) and not is_listed
            if price is None or (lists_only_other_zones and not is_in_use):
                continue
            if described.labels.get(ZONE, zone) != zone or not self._suits_architecture(described, pool):
                continue
            # Copy a node of the same type, or else of the same family, or else of the same architecture, or else any
            # node.
            similar = by_architecture.get(_architecture(described.labels), first)
            like = by_type.get(name) or by_family.get(providers.family_of(name), similar)
            # For a type that the pool already runs, the real node describes it better than the catalog does.
            if is_in_use and (own := node_type(cluster, cluster.names.row(like.name), self._nodes)):
                described = like_node(providers.with_named_hardware(self._catalogue[described.name]), own, self._keys)
                amounts = described.amounts()
            if price != described.price_per_hour:
                described = replace(described, price_per_hour=price)
            offer = Offer(
                instance_type=described,
                zone=zone,
                like=like.name,
                assumptions=assumptions,
                is_listed_in_zone=is_listed,
                is_spot=is_spot(like.labels) or is_spot(described.labels),
                pool=pool.number,
                group=groups[like.name],
                role=pool.role,
                in_use=tuple(pool.names[name]),
            )
            yield _Candidate(offer, amounts, like)

    def _suits_architecture(self, described: InstanceType, pool: _Pool) -> bool:
        """Return whether a pool may get a type. In a drain, its pods would move to a node of any architecture."""
        architecture = _architecture(described.labels)
        # The catalog has an architecture that the cluster lacks only if that is allowed, or some pod requires it.
        is_new = architecture not in self._architectures
        return is_new or architecture in pool.architectures or Allow.OTHER_ARCHITECTURE in self._cluster.allow

    def _price(self, described: InstanceType, like: ApiObject, *, is_in_use: bool) -> float | None:
        """Return the price of a type with the capacity type of a node, or None if it is not offered as that."""
        listed = self._catalogue[described.name]
        if providers.is_special(providers.type_name(listed)) and not providers.prices_gpus(listed):
            return None  # Such a machine comes only with GPUs, which cost extra.
        # A catalog may have a separate entry for the spot offer of a type, which then belongs to the spot pools.
        is_spot_entry = is_spot(described.labels)
        if not is_spot(like.labels):
            return None if is_spot_entry and self._has_spot_nodes else described.price_per_hour
        if self._prices.has_spot_entry(described) and not is_spot_entry:
            return None
        price = self._prices.as_spot(described, like.labels)
        # If the catalog has spot prices for other types only, this type is taken to have no spot offer.
        is_offered = price.is_known or is_in_use or not self._prices.has_spot_prices
        return price.per_hour if is_offered else None

    def _unsurpassed(self, candidates: Sequence[_Candidate]) -> list[_Candidate]:
        """Drop each type for which another, without a limit, costs no more and holds all pods that it holds."""
        resources = sorted({name for item in candidates for name in item.amounts})
        drivers = [
            driver.name for driver in self._cluster.nodes.objects.claims.node_drivers.get(candidates[0].like.name, ())
        ]
        # `alike` groups the candidates that pods cannot tell apart. `values` has a row for each candidate, in which
        # higher is better in every column: the negated price, the resources and the attach limits.
        alike: defaultdict[object, list[int]] = defaultdict(list)
        values = []
        for number, (offer, amounts, like) in enumerate(candidates):
            alike[self._signature(offer, like)].append(number)
            limits = [_attach_limit(offer.instance_type, driver) or np.inf for driver in drivers]
            values.append([-offer.instance_type.price_per_hour, *(amounts.get(name, 0) for name in resources), *limits])
        table = np.array(values)
        kept = []
        for numbers in alike.values():
            # In descending order, a candidate can be surpassed only by an earlier one.
            unlimited: list[int] = []
            for number in sorted(numbers, key=values.__getitem__, reverse=True):
                if not (table[unlimited] >= table[number]).all(axis=1).any():
                    kept.append(number)
                    if candidates[number].offer.instance_type.limit is None:
                        unlimited.append(number)
        return [candidates[number] for number in sorted(kept)]

    def _signature(self, offer: Offer, like: ApiObject) -> object:
        """Return a value that is equal for the kinds of a pool that no pod can tell apart, other than by their size."""
        labels = _labels("", offer.instance_type, like)
        matches = tuple(node_value_matches(rule, labels.get(rule.key)) for rule in self._rules)
        return matches, tuple(map(labels.get, self._topology_keys)), repr(offer.instance_type.taints)

    def _with_disk(self, candidate: _Candidate) -> Offer:
        """Return the offer with the disk size of the node that it copies, unless the catalog states a size."""
        described = candidate.offer.instance_type
        disk = candidate.like.status.inside("allocatable").get(EPHEMERAL_STORAGE)
        if not disk or EPHEMERAL_STORAGE in self._catalogue[described.name].resources:
            return candidate.offer
        resources = {
            **described.resources,
            EPHEMERAL_STORAGE: from_manifest(EPHEMERAL_STORAGE, disk, str(candidate.like)),
        }
        return candidate.offer._replace(instance_type=replace(described, resources=resources))


def node_objects(name: str, offer: Offer, like: ApiObject, attached: Collection[ApiObject]) -> list[dict[str, Any]]:
    """Return a cordoned node of a kind, and its copies of the objects that are `attached` to the node `like`."""
    instance_type = offer.instance_type
    own_taints = NodeGroup(name=name, instance_type=instance_type).node_taints()
    taints = [item for item in lasting_taints(like) if item.get("key") not in {taint.key for taint in own_taints}]
    taints += [{"key": taint.key, "value": taint.value, "effect": taint.effect} for taint in own_taints]
    node = {
        "kind": "Node",
        "metadata": {"name": name, "labels": _labels(name, instance_type, like)},
        "spec": {"taints": taints, "unschedulable": True},
        "status": {"allocatable": {key: str(value) for key, value in instance_type.resources.items()}},
    }
    copies = [attached_copy(item, name) for item in attached]
    if like.labels.get(TYPE_LABEL) == providers.type_name(instance_type):
        return [node, *copies]
    return [node, *(_with_limits(item, instance_type) for item in copies if item["kind"] != "ResourceSlice")]


def _labels(name: str, instance_type: InstanceType, like: ApiObject) -> dict[str, str]:
    """Return the labels of a new node. The more its type differs from that of `like`, the fewer labels it inherits."""
    own_type = providers.type_name(instance_type)
    like_type = like.labels.get(TYPE_LABEL, "")
    family = providers.family_of(own_type)
    is_same_family = family != "" and family == providers.family_of(like_type)
    dropped: tuple[str, ...]
    if like_type == own_type:
        dropped = ()
    elif is_same_family and _has_devices_of(like, instance_type):
        dropped = _MACHINE_PREFIXES
    else:
        dropped = _HARDWARE_PREFIXES
    inherited = node_copy(like, name)["metadata"]["labels"].items()
    labels = {key: value for key, value in inherited if not key.startswith(dropped)}
    labels |= {HOSTNAME: name, TYPE_LABEL: own_type, _BETA_TYPE_LABEL: own_type, **instance_type.labels}
    for key, default in PLATFORM_LABELS.items():
        labels[f"beta.{key}"] = labels.setdefault(key, default)
    return labels


def _has_devices_of(node: ApiObject, instance_type: InstanceType) -> bool:
    """Return whether a node has each kind of device that a type has, in the same number."""
    return devices_of(instance_type.amounts()).items() <= devices_of(_allocatable(node)).items()


def _with_limits(item: dict[str, Any], instance_type: InstanceType) -> dict[str, Any]:
    """Lower the attach limits of a CSINode to those of another type."""
    if item["kind"] != "CSINode":
        return item
    drivers = []
    for driver in item["spec"].get("drivers") or ():
        limit = _attach_limit(instance_type, driver.get("name", ""))
        count = (driver.get("allocatable") or {}).get("count")
        is_lower = limit is not None and (count is None or limit < count)
        drivers.append({**driver, "allocatable": {"count": limit}} if is_lower else driver)
    return {**item, "spec": {**item["spec"], "drivers": drivers}}


def _attach_limit(instance_type: InstanceType, driver: str) -> int | None:
    cores = instance_type.capacity_amounts()[CPU] // 1000
    return providers.attach_limit(providers.type_name(instance_type), cores, driver)


def _architecture(labels: Mapping[str, str]) -> str:
    return labels.get(ARCH, PLATFORM_LABELS[ARCH])


def _allocatable(node: ApiObject) -> dict[str, int]:
    return {name: int(value) for name, value in node.status.quantities("allocatable").items()}


def devices_of(amounts: dict[str, int]) -> dict[str, int]:
    """Return the extended resources among some amounts."""
    return {name: value for name, value in amounts.items() if value and is_extended(name)}


def _specs(cluster: Settled) -> list[PodSpec]:
    specs: list[PodSpec] = [*cluster.nodes.bound_specs]
    specs += [spec for item in cluster.baseline.adoption.workloads for spec in pod_specs(item.part)]
    return specs + [spec for spec in cluster.state.pod_columns(cluster.pending).specs.to_array() if spec]


def _label_keys(cluster: Settled) -> set[str]:
    """Return the node labels on which the pods, the DaemonSets and the volumes depend."""
    selected = {rule.key for spec in _specs(cluster) for rule in required_rules(spec)}
    return {ZONE, OS, *selected, *_topology_keys(cluster)} - {HOSTNAME}


def _topology_keys(cluster: Settled) -> set[str]:
    """Return the node labels of the hard rules between pods, and those on which volumes depend."""
    keys: set[str] = set()
    for spec in _specs(cluster):
        keys |= {term.topology_key for term in (*spec.affinity, *spec.anti_affinity)}
        keys |= {item.topology_key for item in spec.spread if item.hard}
    for volume in cluster.nodes.objects.claims.volumes.values():
        keys |= label_keys(volume.node_affinity)
    return keys

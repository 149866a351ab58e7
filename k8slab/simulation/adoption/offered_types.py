"""The instance types that NodePools choose from, with the labels by which cloud providers describe them."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.resources import CPU, MEMORY, is_gpu, unit_of
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL
from k8slab.units import Quantity

_PROVIDER_PREFIXES: Final = ("karpenter.k8s.", "karpenter.azure.", "eks.amazonaws.com/instance-", "topology.k8s.aws/")
# A provider's label, such as karpenter.k8s.aws/instance-cpu. The groups are its scheme and the property.
_TYPE_PROPERTY: Final = re.compile(r"(?:karpenter\.(?:k8s\.\w+|azure\.com)|eks\.amazonaws\.com)/(instance|sku)-(.+)")
_AWS_NAME: Final = re.compile(r"(?P<family>(?P<category>[a-z]+)(?:-\d+tb)?(?P<generation>\d+)[\w-]*)\.(?P<size>.+)")
_AZURE_NAME: Final = re.compile(r"(?P<name>Standard_(?P<family>[A-Z])\w+?(?:_v(?P<version>\d+))?)")
_GRAVITON: Final = re.compile(r"(a1|[a-z]+\d+g[a-z-]*)\.[a-z0-9-]+")
# By the family of a type in the example catalog: the category on AWS, and the family on Azure.
_CATEGORIES: Final = {"general": "mD", "compute": "cF", "memory": "rE", "gpu": "gN"}
_ARCH, _REGION = "kubernetes.io/arch", "topology.kubernetes.io/region"
# Prices per hour for types without one, of the order of the example catalog's.
_CORE_PRICE, _GIB_PRICE, _GPU_PRICE, _SPOT_FACTOR = 0.033, 0.0045, 0.7, 0.35


def offered_types(
    cluster: Cluster,
    nodes: Mapping[str, ApiObject],
    catalogue: InstanceCatalogue | None,
    keys: Collection[str],
    report: Report,
) -> list[InstanceType]:
    """Return the types of the catalog, with the provider labels among `keys` that can be derived.

    Without a catalog, they are those of the nodes, or else of the example catalog. Each is then also offered as spot
    capacity, TYPE-spot.
    """
    of_nodes = _types_of_nodes(cluster, nodes)
    if catalogue is not None:
        return [_described(_completed(item, of_nodes.get(item.name)), keys) for item in catalogue.values()]
    report.add("estimated-price", "those of the nodes" if of_nodes else "the example catalog")
    types = [_described(item, keys) for item in (of_nodes or InstanceCatalogue.example()).values()]
    return [*types, *map(_as_spot, types)]


def is_provider_label(key: str) -> bool:
    """Return whether the cloud provider sets a label, so that a NodePool cannot choose its value."""
    return key.startswith(_PROVIDER_PREFIXES)


def lacks_label(instance_type: InstanceType, key: str) -> bool:
    """Return whether a type certainly lacks a provider label, because it describes GPUs and the type has none."""
    match = _TYPE_PROPERTY.fullmatch(key)
    return match is not None and match[2].startswith("gpu-") and not _gpus(instance_type.amounts())


def node_labels(cluster: Cluster, row: int) -> dict[str, str]:
    """Return the labels of one node."""
    return {key: value for key, column in cluster.labels.items() if (value := column[row]) is not None}


def node_type(cluster: Cluster, row: int, nodes: Mapping[str, ApiObject]) -> InstanceType | None:
    """Return the type of a node, or None if it has no CPU or memory."""
    amounts = dict(zip(cluster.schema.names, cluster.allocatable[:, row].tolist(), strict=True))
    if not (amounts[CPU] and amounts[MEMORY]):
        return None
    labels = {key: value for key, value in node_labels(cluster, row).items() if _describes_type(key)}
    resources = {name: f"{value}m" if unit_of(name) == "milli" else value for name, value in amounts.items()}
    capacity: dict[str, Quantity] = {}
    if (node := nodes.get(cluster.names[row])) is not None:
        capacity |= {name: value for name, value in node.status.quantities("capacity").items() if name in amounts}
    price = amounts[CPU] / 1000 * _CORE_PRICE + amounts[MEMORY] / 2**30 * _GIB_PRICE + _gpus(amounts) * _GPU_PRICE
    return InstanceType(
        name=labels.get(TYPE_LABEL, ""),
        resources=resources,
        price_per_hour=round(price, 4),
        labels=labels,
        capacity=capacity or None,
    )


def _types_of_nodes(cluster: Cluster, nodes: Mapping[str, ApiObject]) -> dict[str, InstanceType]:
    column, pools = cluster.labels.get(TYPE_LABEL), cluster.labels.get(POOL_LABEL)
    if column is None:
        return {}
    # Only the nodes that Karpenter has launched have the provider's labels.
    rows = np.arange(len(cluster)) if pools is None else np.argsort(pools.codes < 0, kind="stable")
    codes, first = np.unique(column.codes[rows], return_index=True)
    types = (node_type(cluster, row, nodes) for row in rows[first[codes >= 0]].tolist())
    return {item.name: item for item in types if item is not None}


def _describes_type(label: str) -> bool:
    return bool(_TYPE_PROPERTY.fullmatch(label)) or label in (TYPE_LABEL, _REGION, *PLATFORM_LABELS)


def _completed(listed: InstanceType, observed: InstanceType | None) -> InstanceType:
    """Add to a type of the catalog what a node of that type shows."""
    if observed is None:
        return listed
    return replace(listed, labels={**observed.labels, **listed.labels}, capacity=observed.capacity or listed.capacity)


def _as_spot(on_demand: InstanceType) -> InstanceType:
    labels = {TYPE_LABEL: on_demand.name, **on_demand.labels, CAPACITY_TYPE: "spot"}
    price = on_demand.price_per_hour * _SPOT_FACTOR
    return replace(on_demand, name=f"{on_demand.name}-spot", price_per_hour=price, labels=labels)


def _described(instance_type: InstanceType, keys: Collection[str]) -> InstanceType:
    """Add the provider labels among `keys` that a type lacks and that follow from its name and size."""
    name = instance_type.labels.get(TYPE_LABEL, instance_type.name)
    derived = {_ARCH: "arm64"} if _GRAVITON.fullmatch(name) else {}
    for key in keys:
        if (match := _TYPE_PROPERTY.fullmatch(key)) and (value := _properties(instance_type, match[1]).get(match[2])):
            derived[key] = value
    return replace(instance_type, labels={**derived, **instance_type.labels}) if derived else instance_type


def _properties(instance_type: InstanceType, scheme: str) -> dict[str, str]:
    capacity = instance_type.capacity_amounts()
    cores = capacity[CPU] // 1000
    found = {"cpu": str(cores), "memory": str(_nominal_mib(capacity[MEMORY] / 2**20, cores))}
    if gpus := _gpus(capacity):
        vendors = (name.partition(".")[0] for name in capacity if is_gpu(name) and capacity[name] and "/" in name)
        found |= {"gpu-count": f"{gpus:g}", "gpu-manufacturer": next(vendors, "")}
    name, is_azure = instance_type.labels.get(TYPE_LABEL, instance_type.name), scheme == "sku"
    if parts := (_AZURE_NAME if is_azure else _AWS_NAME).fullmatch(name):
        return found | parts.groupdict("1")  # an Azure size without a version is of the first
    if letters := _CATEGORIES.get(instance_type.family):
        found["family" if is_azure else "category"] = letters[is_azure]
    size = {1: "medium", 2: "large", 4: "xlarge"}.get(cores, f"{cores // 4}xlarge")
    return found | {"size": name.partition(".")[2] or size}


def _nominal_mib(capacity_mib: float, cores: int) -> int:
    """Estimate the memory that a machine is sold with. Its operating system reports up to a fifth less."""
    usual = (max(cores, 1) * 2**power for power in range(8, 17))
    return next((mib for mib in usual if 0.8 * mib <= capacity_mib <= mib), math.ceil(capacity_mib / 1024) * 1024)


def _gpus(amounts: Mapping[str, int]) -> float:
    return sum(value / 1000 if unit_of(name) == "milli" else value for name, value in amounts.items() if is_gpu(name))

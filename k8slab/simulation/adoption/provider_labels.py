"""The labels by which cloud providers describe an instance type, such as karpenter.k8s.aws/instance-family."""

import math
import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

from k8slab.domain.cluster.resources import CPU, MEMORY, is_gpu, unit_of
from k8slab.simulation.node_autoscaling.instance_types import InstanceType
from k8slab.simulation.node_autoscaling.providers import type_name

_PROVIDER_PREFIXES: Final = ("karpenter.k8s.", "karpenter.azure.", "eks.amazonaws.com/instance-", "topology.k8s.aws/")
# A provider's label, such as karpenter.k8s.aws/instance-cpu. The groups are its scheme and the property.
TYPE_PROPERTY: Final = re.compile(r"(?:karpenter\.(?:k8s\.\w+|azure\.com)|eks\.amazonaws\.com)/(instance|sku)-(.+)")
_AWS_NAME: Final = re.compile(r"(?P<family>(?P<category>[a-z]+)(?:-\d+tb)?(?P<generation>\d+)[\w-]*)\.(?P<size>.+)")
_AZURE_NAME: Final = re.compile(r"(?P<name>Standard_(?P<family>[A-Z])\w+?(?:_v(?P<version>\d+))?)")
# By the family of a type in the example catalog: its category on AWS, and its family on Azure.
_AWS_CATEGORIES: Final = {"general": "m", "compute": "c", "memory": "r", "gpu": "g"}
_AZURE_FAMILIES: Final = {"general": "D", "compute": "F", "memory": "E", "gpu": "N"}


def is_provider_label(key: str) -> bool:
    """Return whether the cloud provider sets a label, so that a NodePool cannot choose its value."""
    return key.startswith(_PROVIDER_PREFIXES)


def lacks_label(instance_type: InstanceType, key: str) -> bool:
    """Return whether a type certainly lacks a provider label, because the label describes GPUs and it has none."""
    match = TYPE_PROPERTY.fullmatch(key)
    return match is not None and match[2].startswith("gpu-") and not gpu_count(instance_type.amounts())


def with_provider_labels(instance_type: InstanceType, keys: Collection[str]) -> InstanceType:
    """Add the provider labels among `keys` that a type lacks and that follow from its name and size."""
    derived = {}
    for key in keys:
        match = TYPE_PROPERTY.fullmatch(key)
        if match is None:
            continue
        scheme, property_name = match.groups()
        if value := _properties(instance_type, scheme).get(property_name):
            derived[key] = value
    return replace(instance_type, labels={**derived, **instance_type.labels}) if derived else instance_type


def _properties(instance_type: InstanceType, scheme: str) -> dict[str, str]:
    """Return the properties of a type that labels can refer to, such as "cpu" or "family".

    `scheme` is "instance" for the labels of AWS, and "sku" for the labels of Azure.
    """
    capacity = instance_type.capacity_amounts()
    cores = capacity[CPU] // 1000
    found = {"cpu": str(cores), "memory": str(_nominal_mib(capacity[MEMORY] / 2**20, cores))}
    if gpus := gpu_count(capacity):
        vendors = (name.partition(".")[0] for name in capacity if is_gpu(name) and capacity[name] and "/" in name)
        found |= {"gpu-count": f"{gpus:g}", "gpu-manufacturer": next(vendors, "")}
    name = type_name(instance_type)
    is_azure = scheme == "sku"
    if parts := (_AZURE_NAME if is_azure else _AWS_NAME).fullmatch(name):
        return found | parts.groupdict(default="1")  # an Azure size without a version is version 1

    # The name is not one of the provider's names, so derive the category and the size from the family and the cores.
    if is_azure and instance_type.family in _AZURE_FAMILIES:
        found["family"] = _AZURE_FAMILIES[instance_type.family]
    if not is_azure and instance_type.family in _AWS_CATEGORIES:
        found["category"] = _AWS_CATEGORIES[instance_type.family]
    size = {1: "medium", 2: "large", 4: "xlarge"}.get(cores, f"{cores // 4}xlarge")
    return found | {"size": name.partition(".")[2] or size}


def _nominal_mib(capacity_mib: float, cores: int) -> int:
    """Estimate the memory that a machine is sold with. Its operating system reports up to a fifth less."""
    # The usual sizes are powers of two per core, from 256 MiB to 64 GiB. Any other size is rounded up to whole GiB.
    usual = (max(cores, 1) * 2**power for power in range(8, 17))
    return next((mib for mib in usual if 0.8 * mib <= capacity_mib <= mib), math.ceil(capacity_mib / 1024) * 1024)


def gpu_count(amounts: Mapping[str, int]) -> float:
    """Return the number of GPUs among some resources."""
    return sum(value / 1000 if unit_of(name) == "milli" else value for name, value in amounts.items() if is_gpu(name))

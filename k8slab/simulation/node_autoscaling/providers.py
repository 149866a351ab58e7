"""What AWS, Google Cloud and Azure publish about their instance types, as rules over names and sizes."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from enum import Enum, auto
from typing import Final, NamedTuple

from k8slab.datasets.tables.frames import DEFAULT_PODS
from k8slab.domain.cluster.plausible_amounts import with_unit
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS, is_gpu
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.node_labels import ARCH

MIB: Final = 2**20
_GIB: Final = 2**30


class Provider(Enum):
    """A cloud provider."""

    AWS = auto()
    GOOGLE = auto()
    AZURE = auto()


# The names of each provider's types. The first group of each pattern captures the family.
_NAMES: Final = {
    Provider.AWS: re.compile(r"([a-z][a-z0-9-]*)\.(?:nano|micro|small|medium|large|\d*xlarge|metal(?:-\d+xl)?)"),
    Provider.GOOGLE: re.compile(
        r"([a-z]\d[a-z]?)-(?:micro|small|medium|(?:standard|custom|(?:high|mega|ultra|hyper|edge)[a-z]+)-\d.*)"
    ),
    Provider.AZURE: re.compile(r"Standard_([A-Z]+)\d.*"),
}
# A family without a generation, or a default flavor of OpenStack.
_LIKE_AWS: Final = re.compile(r"(?:[a-z-]+|m1)\..+")
# Each pattern below has alternatives for the names of several providers.
_ARM: Final = re.compile(r"(?:a1|[a-z]+\d+g[a-z-]*|p6e-gb\d+)\..+|(?:t2a|c4a|n4a|a4x)-.+|Standard_[BDE]\d+p[a-z]*_v\d+")
_BURSTABLE: Final = re.compile(r"t\d[a-z]?\..+|(?:e2|f1|g1)-(?:micro|small|medium)|Standard_B\d.*")
_ACCELERATED: Final = re.compile(r"(?:gr?|p|inf|trn|dl|f|vt)\d[\w-]*\..+|(?:a[234]x?|g[24])-.+|Standard_N.+")
# Bare metal, HPC, and the generations that the current images of EKS do not support.
_UNUSUAL: Final = re.compile(r".+\.metal.*|(?:hpc\w+|a1|c[13]|cc2|cr1|hs1|i2|m[123]|r3|t1)\..+|Standard_H.+")
_MACOS: Final = re.compile(r"mac[\w-]*\.metal")

_NVIDIA: Final = "nvidia.com/gpu"
# Price lists count these accelerators as GPUs. By family, the resource under which their device plugins offer them.
_OTHER_DEVICES: Final = {
    "g4ad": "amd.com/gpu",
    r"(?:inf|trn)\d\w*": "aws.amazon.com/neuron",
    "dl1": "habana.ai/gaudi",
    "dl2q": "qualcomm.com/qaic",
}

# By family, the pod limit from each size on. It is interfaces * (addresses per interface - 1) + 2, as listed in
# eni-max-pods.txt of the VPC CNI. The first matching family counts, and None stands for an irregular value.
_POD_LIMITS: Final[Mapping[str, Mapping[str, int | None]]] = {
    "t2": {"nano": 4, "small": 11, "medium": 17, "large": 35, "xlarge": 44},
    "t3|t4g": {"nano": 4, "small": 11, "medium": 17, "large": 35, "xlarge": 58},
    "t3a": {"nano": 4, "small": 8, "medium": 17, "large": 35, "xlarge": 58},
    "m4|g6f": {"large": 20, "xlarge": 58, "4xlarge": 234},
    "d3|d3en": {"xlarge": 10, "2xlarge": 18, "4xlarge": 38, "6xlarge": 58, "8xlarge": None},
    "g4ad": {"xlarge": 8, "4xlarge": 29, "8xlarge": 58, "16xlarge": 234},
    "g4dn": {"xlarge": 29, "8xlarge": 58, "12xlarge": 234, "16xlarge": 58},
    "inf1": {"xlarge": 38, "6xlarge": 234, "24xlarge": 321},
    "x1e": {"xlarge": 29, "2xlarge": 58, "16xlarge": 234},
    "[cmr]8a": {"medium": 8, "large": 59, "xlarge": 78, "2xlarge": 158, "4xlarge": 314, "8xlarge": 392,
                "12xlarge": 758, "16xlarge": 1010, "48xlarge": 1514},
    "[cmrx]8i(?:d|-flex)?|[cm]9gd?": {"medium": 40, "large": 59, "xlarge": 118, "4xlarge": 394, "8xlarge": 492,
                                      "12xlarge": 590, "16xlarge": 1010, "24xlarge": None},
    "[cmr]8id?(?:b|n|ne)": {"large": 78, "xlarge": 118, "4xlarge": 394, "12xlarge": 590, "16xlarge": 1010,
                            "48xlarge": None},
    "m8azn|x8aedz": {"medium": 11, "large": 78, "3xlarge": 314, "12xlarge": 1010},
    "i8ge": {"large": 29, "xlarge": 58, "3xlarge": None},
    "m5zn|z1d|x2iezn": {"large": 29, "xlarge": 58, "3xlarge": 234, "12xlarge": 737},
    "[cmr]8g[bn]|g5g?|g6e?|gr6f?|inf2|p3|[cmr]6id?n|i4i|i7ie|d2|h1": {
        "medium": 8, "large": 29, "xlarge": 58, "4xlarge": 234, "8xlarge": None,
    },
    r"[cr]4|[cmr][5-7][a-z-]*|[cimrx]8gd?|i3(?:en)?|i[ms]?4g\w*|i7i|x2\w+": {
        "medium": 8, "large": 29, "xlarge": 58, "4xlarge": 234, "16xlarge": 737,
    },
}  # fmt: skip
# By number of network interfaces, the pod limits of the types that have as many.
_INTERFACES: Final = {
    2: (4, 8, 20, 40), 3: (11, 17, 29, 35, 44, 59), 4: (10, 18, 38, 58, 78, 118, 158), 8: (234, 314, 394),
    10: (392, 492), 11: (321,), 12: (590, 758), 15: (737,), 16: (1010,), 24: (1514,),
}  # fmt: skip
# The pods of the host network, aws-node and kube-proxy, need no address.
HOST_NETWORK_PODS: Final = 2
_SMALL_SIZES: Final = {"nano": 1 / 32, "micro": 1 / 16, "small": 1 / 8, "medium": 1 / 4, "large": 1 / 2}

_EBS_DRIVER: Final = "ebs.csi.aws.com"
_AZURE_DISK_DRIVER: Final = "disk.csi.azure.com"
# By name pattern, the EBS volumes that can be attached beside the root volume and one more network interface. The first
# match counts. Local disks and accelerators take attachments too, so each of the first two entries has the lowest value
# among the types that it matches.
_EBS_LIMITS: Final = {
    r"d3\w*\..+|g5\.48xlarge|inf1\.24xlarge|p3dn\..+": 1,
    r"(?:[cmrxz]\d[a-z]*d|[ig]|inf|dl|vt|trn|f|hpc)[\w-]*\..+": 17,
    r".+": 25,
}
_AZURE_DISKS_PER_CORE: Final = 2
_MAX_AZURE_DISKS: Final = 32


def type_name(instance_type: InstanceType) -> str:
    """Return the name in the instance type label of a type's nodes. For a spot offer, it is the machine's name."""
    return instance_type.labels.get(TYPE_LABEL, instance_type.name)


def provider_of(name: str) -> Provider | None:
    """Return the provider whose types have such names."""
    return next((provider for provider, pattern in _NAMES.items() if pattern.fullmatch(name)), None)


def family_of(name: str) -> str:
    """Return the family of a provider's type, and "" for any other."""
    return next((match[1] for pattern in _NAMES.values() if (match := pattern.fullmatch(name))), "")


def is_burstable(name: str) -> bool:
    """Return whether a type has only a share of its vCPUs, apart from bursts."""
    return provider_of(name) is not None and _BURSTABLE.fullmatch(name) is not None


def has_bursts(listed: InstanceType) -> bool:
    """Return whether a type is burstable by its name, or by its catalog."""
    return listed.burstable or is_burstable(type_name(listed))


def is_special(name: str) -> bool:
    """Return whether a type has accelerators, is bare metal or for HPC, or is of an unsupported generation."""
    return provider_of(name) is not None and bool(_ACCELERATED.fullmatch(name) or _UNUSUAL.fullmatch(name))


def is_accelerator(resource: str) -> bool:
    """Return whether a resource counts GPUs, parts of GPUs, or TPUs."""
    return is_gpu(resource) or resource.startswith(("nvidia.com/", "google.com/tpu"))


def prices_gpus(listed: InstanceType) -> bool:
    """Return whether a type's price includes the GPUs of its nodes: it lists some, or they are never sold apart."""
    is_bundled = provider_of(type_name(listed)) in (Provider.AWS, Provider.AZURE)
    return is_bundled or any(amount and is_accelerator(name) for name, amount in listed.amounts().items())


def runs_macos(name: str) -> bool:
    """Return whether a type runs only macOS, so that it cannot be a node."""
    return _MACOS.fullmatch(name) is not None


def with_named_hardware(listed: InstanceType) -> InstanceType:
    """Return a type with the architecture and the kind of accelerator that follow from its name."""
    name = type_name(listed)
    if provider_of(name) is None:
        return listed
    if _ARM.fullmatch(name) and ARCH not in listed.labels:
        listed = replace(listed, labels={**listed.labels, ARCH: "arm64"})
    for family, resource in _OTHER_DEVICES.items():
        if _NVIDIA in listed.resources and re.fullmatch(family, family_of(name)):
            resources = {resource if key == _NVIDIA else key: value for key, value in listed.resources.items()}
            listed = replace(listed, resources=resources)
    return listed


def interface_pod_limit(name: str) -> int | None:
    """Return the pods that the network interfaces of an EC2 type have addresses for, or None if that is not known.

    >>> interface_pod_limit("t4g.nano"), interface_pod_limit("m5.2xlarge"), interface_pod_limit("general-4")
    (4, 58, None)
    """
    family, _, size = name.partition(".")
    if provider_of(name) is not Provider.AWS or size.startswith("metal"):
        return None
    limits = next((steps for pattern, steps in _POD_LIMITS.items() if re.fullmatch(pattern, family)), {})
    reached = [limit for step, limit in limits.items() if _xlarges(step) <= _xlarges(size)]
    return reached[-1] if reached else None


def pods_per_interface(limit: int) -> int:
    """Return the pods that one network interface adds to the pod limit of an EC2 type.

    >>> pods_per_interface(58), pods_per_interface(29)
    (14, 9)
    """
    # With an irregular limit, the fewest interfaces that a type has give the highest value.
    interfaces = next((count for count, limits in _INTERFACES.items() if limit in limits), min(_INTERFACES))
    return (limit - HOST_NETWORK_PODS) // interfaces


def _xlarges(size: str) -> float:
    """Return an EC2 size in units of "xlarge": "large" is 0.5, and "4xlarge" is 4."""
    return _SMALL_SIZES.get(size) or int(size.removesuffix("xlarge") or 1)


def attach_limit(name: str, cores: int, driver: str) -> int | None:
    """Return a number of volumes that a CSI driver can attach to a type, or None if no rule is known."""
    provider = provider_of(name)
    if (provider, driver) == (Provider.AWS, _EBS_DRIVER):
        return next(limit for pattern, limit in _EBS_LIMITS.items() if re.fullmatch(pattern, name))
    if (provider, driver) == (Provider.AZURE, _AZURE_DISK_DRIVER):
        return min(_AZURE_DISKS_PER_CORE * cores, _MAX_AZURE_DISKS)
    return None


# -- what a node reserves for the system -----------------------------------------------------------


class Machine(NamedTuple):
    """A node before its reservations. `memory_bytes` is what its operating system reports."""

    name: str
    cpu_milli: int
    memory_bytes: int
    pods: int


class Reserved(NamedTuple):
    """The capacity that is not allocatable, including the eviction threshold."""

    cpu_milli: int
    memory_bytes: int


# By the amount at which each tier ends, the share of the tier that is reserved.
_CPU_TIERS: Final = {1000: 0.06, 2000: 0.01, 4000: 0.005, float("inf"): 0.0025}
_AKS_CPU_TIERS: Final = {1000: 0.06, 2000: 0.04, 4000: 0.02, float("inf"): 0.01}
_MEMORY_TIERS: Final = {4 * _GIB: 0.25, 8 * _GIB: 0.2, 16 * _GIB: 0.1, 128 * _GIB: 0.06, float("inf"): 0.02}
# The share of the memory on a price list that a node does not report. It is the default of Karpenter.
_HIDDEN_MEMORY: Final = 0.075
_EVICTION_BYTES: Final = 100 * MIB
# What GKE reserves on a machine with shared cores.
_SHARED_CORE_MILLI: Final = 1060


def _tiered(amount: int, tiers: Mapping[float, float]) -> int:
    """Return the reserved part of an amount. As in a progressive tax, each share applies only within its tier."""
    total = 0.0
    start = 0.0
    for end, share in tiers.items():
        total += share * max(min(amount, end) - start, 0)
        start = end
    return round(total)


def _eks(machine: Machine) -> Reserved:
    """EKS reserves 255 MiB, and 11 MiB for each pod that the node can run."""
    return Reserved(_tiered(machine.cpu_milli, _CPU_TIERS), (11 * machine.pods + 255) * MIB + _EVICTION_BYTES)


def _eks_by_interfaces(machine: Machine) -> Reserved:
    """The images of EKS reserve memory for the pods that the interfaces allow, even with another pod limit."""
    return _eks(machine._replace(pods=interface_pod_limit(machine.name) or machine.pods))


def _gke(machine: Machine) -> Reserved:
    """GKE reserves memory by tiers, and at least 255 MiB."""
    cpu = _SHARED_CORE_MILLI if is_burstable(machine.name) else _tiered(machine.cpu_milli, _CPU_TIERS)
    return Reserved(cpu, max(_tiered(machine.memory_bytes, _MEMORY_TIERS), 255 * MIB) + _EVICTION_BYTES)


def _aks(machine: Machine) -> Reserved:
    """AKS reserves 50 MiB and 20 MiB per pod, but at most a quarter of the memory."""
    memory = min((20 * machine.pods + 50) * MIB, machine.memory_bytes // 4)
    return Reserved(_tiered(machine.cpu_milli, _AKS_CPU_TIERS), memory + _EVICTION_BYTES)


def _aks_before_1_29(machine: Machine) -> Reserved:
    """Earlier versions of AKS reserve memory by tiers, and have an eviction threshold of 750 MiB."""
    return Reserved(
        _tiered(machine.cpu_milli, _AKS_CPU_TIERS), _tiered(machine.memory_bytes, _MEMORY_TIERS) + 750 * MIB
    )


# The first rule of each provider is its default.
RESERVATION_RULES: Final[Mapping[Provider, tuple[Callable[[Machine], Reserved], ...]]] = {
    Provider.AWS: (_eks_by_interfaces, _eks),
    Provider.GOOGLE: (_gke,),
    Provider.AZURE: (_aks, _aks_before_1_29),
}


def without_hidden_memory(nominal_bytes: int) -> int:
    """Return the memory that the operating system reports on a machine that is sold with this much."""
    return int(nominal_bytes * (1 - _HIDDEN_MEMORY))


def is_whole_machine(listed: InstanceType) -> bool:
    """Return whether a type has a provider's name, and a size from which no reservation has been taken yet."""
    return provider_of(type_name(listed)) is not None and listed.capacity is None and not listed.amounts()[CPU] % 1000


def may_be_own_type(listed: InstanceType) -> bool:
    """Return whether a type's name has the form of EC2's names, but is common in users' own catalogs too."""
    return _LIKE_AWS.fullmatch(type_name(listed)) is not None


def with_default_reservation(listed: InstanceType) -> InstanceType | None:
    """Return a node of EKS, GKE or AKS on a whole machine, or None if the reservation leaves nothing of it.

    >>> m5 = InstanceType(name="m5.large", resources={"cpu": 2, "memory": "8Gi"}, price_per_hour=0.096)
    >>> amounts = with_default_reservation(m5).amounts()
    >>> amounts["cpu"], amounts["memory"] // MIB, amounts["pods"]
    (1930, 6903, 29)
    """
    name = type_name(listed)
    provider = provider_of(name)
    assert provider is not None, name
    amounts = listed.amounts()
    pods = amounts[PODS] if PODS in listed.resources else interface_pod_limit(name) or DEFAULT_PODS
    machine = Machine(name, amounts[CPU], without_hidden_memory(amounts[MEMORY]), pods)
    return with_reservation(listed, machine, RESERVATION_RULES[provider][0](machine))


def with_reservation(listed: InstanceType, machine: Machine, reserved: Reserved) -> InstanceType | None:
    """Return a type with the capacity of a machine and what is allocatable of it, or None if that is nothing."""
    cpu_milli = machine.cpu_milli - reserved.cpu_milli
    memory_bytes = machine.memory_bytes - reserved.memory_bytes
    if min(cpu_milli, memory_bytes) <= 0:
        return None
    allocatable = {PODS: machine.pods, CPU: with_unit(CPU, cpu_milli), MEMORY: with_unit(MEMORY, memory_bytes)}
    capacity = {CPU: with_unit(CPU, machine.cpu_milli), MEMORY: with_unit(MEMORY, machine.memory_bytes)}
    return replace(listed, resources={**listed.resources, **allocatable}, capacity=capacity)

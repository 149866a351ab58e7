"""Shared devices such as GPUs: per-device capacity, allocation rules and MIG slices.

A device's capacity is 1000 milli-GPU or, if GPUs are shared by memory, its share of the node's GPU memory. A request of
up to one device's capacity is a share of a single device; a larger request takes whole devices. A MIG device also has
slots, of which each slice takes a contiguous range.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab._lazy import lazy_getattr
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import GPU

MILLI_PER_GPU: Final = 1000  # milli-GPU per device
MAX_DEVICES: Final = 63  # per node, so that a pod's devices fit in an int64 bitmask
# Milli-GPU per unit of each GPU resource. These Kubernetes device plugins count whole devices.
MILLI_PER_UNIT: Final = {GPU: 1, "nvidia.com/gpu": MILLI_PER_GPU, "amd.com/gpu": MILLI_PER_GPU}
# For GPUs shared by memory: the node's total GPU memory, of which a pod takes part on one GPU, and its GPU count.
GPU_MEMORY: Final = "aliyun.com/gpu-mem"
GPU_COUNT: Final = "aliyun.com/gpu-count"

# A node's GPU model is the first of MODEL_LABELS that it has. On a pod, SPEC_LABEL lists the accepted models separated
# by "|", and INDEX_LABEL the assigned devices separated by "-".
MODEL_LABELS: Final = ("gpu-model", "alibabacloud.com/gpu-card-model", "nvidia.com/gpu.product")
SPEC_LABEL: Final = "gpu-spec"
INDEX_LABEL: Final = "gpu-index"
SLICING_LABEL: Final = "gpu-slicing"  # on a node: a key of SLICINGS
SLICE_LABEL: Final = "gpu-slice"  # on a pod: a MIG profile


@dataclass(frozen=True)
class Slicing:
    """The MIG geometry of a device, which determines the combinations of profiles that fit on it.

    slots    : the number of slots
    profiles : name -> (slots required, allowed start slots)
    """

    slots: int
    profiles: Mapping[str, tuple[int, tuple[int, ...]]]

    def place(self, taken: int, profile: str) -> int:
        """Return the bitmask of the first position where a profile fits beside the `taken` slots, or 0.

        >>> [bin(SLICINGS["A100-40GB"].place(taken, "3g.20gb")) for taken in (0, 0b1, 0b10001)]
        ['0b1111', '0b11110000', '0b0']
        """
        size, starts = self.profiles.get(profile, (0, ()))
        masks = (((1 << size) - 1) << start for start in starts)
        return next((mask for mask in masks if not mask & taken), 0)

    def milli_of(self, bits: int) -> int:
        """Convert a slot bitmask to milli-GPU."""
        return bits.bit_count() * MILLI_PER_GPU // self.slots

    def profile_for(self, request: int) -> str:
        """Return the smallest profile that covers a request in milli-GPU, or "" if none does."""
        sizes = {
            name: size for name, (size, _) in self.profiles.items() if size * MILLI_PER_GPU >= request * self.slots
        }
        return min(sizes, key=lambda name: sizes[name], default="")


def _mig(gib: int) -> Slicing:
    """Return the A100 and H100 geometry: eight memory slots of `gib` GiB; a one-slot slice can use the first seven."""
    names = {
        f"1g.{gib}gb": (1, tuple(range(7))),
        f"1g.{2 * gib}gb": (2, (0, 2, 4, 6)),
        f"2g.{2 * gib}gb": (2, (0, 2, 4)),
        f"3g.{4 * gib}gb": (4, (0, 4)),
        f"4g.{4 * gib}gb": (4, (0,)),
        f"7g.{8 * gib}gb": (8, (0,)),
    }
    return Slicing(8, names)


# Placements as NVIDIA's driver lists them (nvidia-smi mig -lgipp).
SLICINGS: Final[Mapping[str, Slicing]] = {
    "A30-24GB": Slicing(4, {"1g.6gb": (1, (0, 1, 2, 3)), "2g.12gb": (2, (0, 2)), "4g.24gb": (4, (0,))}),
    "A100-40GB": _mig(5),
    "A100-80GB": _mig(10),
    "H100-80GB": _mig(10),
}


class Devices(NamedTuple):
    """The devices of N nodes, where D is the largest device count of any node.

    capacity : int64[N, D]  units; 0 beyond the node's device count
    used     : int64[N, D]  units allocated to pods
    slots    : int64[N, D]  bitmask of the occupied slots of a MIG device
    """

    capacity: Ints
    used: Ints
    slots: Ints


class DeviceAllocations(NamedTuple):
    """The allocations of P pods on the devices of their nodes.

    amounts : int[P, D]  units
    slots   : int[P, D]  bitmask of MIG slots
    """

    amounts: npt.NDArray[np.integer]
    slots: npt.NDArray[np.integer]


def has_device_resources(names: Sequence[str]) -> bool:
    """Return whether any of these resources is provided by shared devices."""
    return any(name in MILLI_PER_UNIT or name == GPU_MEMORY for name in names)


def milli_units(names: Sequence[str]) -> Ints:
    """Return int64[R]: the milli-GPU per unit of each resource."""
    return np.array([MILLI_PER_UNIT.get(name, 0) for name in names], dtype=np.int64)


def device_requests(names: Sequence[str], requests: Ints) -> Ints:
    """Return each pod's device request, int64[P], from requests int64[P, R]: milli-GPU, or else GPU memory."""
    milli = requests @ milli_units(names)
    return np.where(milli > 0, milli, requests[:, names.index(GPU_MEMORY)]) if GPU_MEMORY in names else milli


def device_capacity(names: Sequence[str], allocatable: Ints) -> Ints:
    """Return the capacity of each device, int64[N, D], from the nodes' allocatable resources, int64[R, N]."""
    device_size, count = np.full(allocatable.shape[1], MILLI_PER_GPU), milli_units(names) @ allocatable // MILLI_PER_GPU
    if GPU_MEMORY in names and GPU_COUNT in names:
        memory, gpus = allocatable[names.index(GPU_MEMORY)], allocatable[names.index(GPU_COUNT)]
        shared = (count == 0) & (gpus > 0)
        device_size, count = np.where(shared, memory // np.maximum(gpus, 1), device_size), np.where(shared, gpus, count)
    # A node with more devices than the bitmask can hold is not tracked. Callers that need its devices report that.
    count = np.where(count > MAX_DEVICES, 0, count)
    return np.where(np.arange(int(count.max(initial=0))) < count[:, None], device_size[:, None], 0).astype(np.int64)


def tracked_devices(names: Sequence[str], allocatable: Ints) -> tuple[Ints, Ints]:
    """Return the capacity of each device, int64[N, D] with D >= 1, and each node's device size, int64[N].

    The size is -1 for a node whose GPU resources do not describe one set of up to `MAX_DEVICES` devices.
    Only the node's totals limit its pods.
    """
    devices = device_capacity(names, allocatable)
    capacity = devices if devices.shape[1] else np.zeros((len(devices), 1), dtype=np.int64)
    if GPU_MEMORY in names:
        capacity[(allocatable[names.index(GPU_MEMORY)] > 0) & (milli_units(names) @ allocatable > 0)] = 0
    return capacity, np.where((capacity[:, 0] == 0) & (device_requests(names, allocatable.T) > 0), -1, capacity[:, 0])


def request_limits(free: Ints, size: Ints) -> Ints:
    """Return the largest request, int64[N], that fits each node: all idle devices, or else part of one device.

    >>> request_limits(np.array([[1000, 1000, 300], [400, 600, 0]]), np.array([1000, 1000])).tolist()
    [2000, 600]
    """
    idle = (free == size[:, None]).sum(axis=1) * size
    return np.where(size < 0, np.iinfo(np.int64).max, np.maximum(idle, free.max(axis=1, initial=0)))


def default_allocation(free: Ints, request: int) -> Ints:
    """Return the units, int64[D], that a request takes: the fullest device that holds it, or else the emptiest ones.

    >>> [default_allocation(np.array([1000, 600, 1000]), want).tolist() for want in (500, 2000)]
    [[0, 500, 0], [1000, 0, 1000]]
    """
    enough = np.flatnonzero(free >= request)
    if not len(enough):
        return allocate_emptiest(free, request)
    taken = np.zeros_like(free)
    taken[enough[np.argmin(free[enough])]] = request
    return taken


def allocate_best_fit(free: Ints, capacity: Ints, request: int) -> Ints | None:
    """Return the units, int64[D], that a request takes under the default rule, or None if it does not fit.

    A share goes to the fullest device that can hold it, and whole devices are the first idle ones. Ties go to the
    lowest index.

    >>> allocate_best_fit(np.array([1000, 400, 600]), np.array([1000] * 3), 500).tolist()
    [0, 0, 500]
    """
    taken = np.zeros_like(free)
    device_size = int(capacity.max(initial=0))
    if 0 < request < device_size:
        enough = np.flatnonzero(free >= request)
        if not len(enough):
            return None
        taken[enough[np.argmin(free[enough])]] = request
        return taken
    idle = np.flatnonzero((free == capacity) & (capacity > 0))
    count = request // device_size if device_size else 0
    if not device_size or request % device_size or count > len(idle):
        return None
    taken[idle[:count]] = device_size
    return taken


def allocate_emptiest(free: Ints, request: int) -> Ints:
    """Return the units, int64[D], for a request that fits no single device, filling the emptiest devices first."""
    taken = np.zeros_like(free)
    for device in np.argsort(-free, kind="stable").tolist():
        taken[device] = max(min(request - int(taken.sum()), int(free[device])), 0)
    return taken


def allocate_slice(slicing: Slicing, taken: Ints, capacity: Ints, profile: str, request: int) -> tuple[int, int]:
    """Return (device, slot bitmask) for a MIG slice on the fullest device that fits it, or (-1, 0).

    taken   : int64[D]  bitmask of the occupied slots
    profile : "" selects the smallest profile that covers the request in milli-GPU
    """
    name = profile or slicing.profile_for(request)
    order = sorted(np.flatnonzero(capacity > 0).tolist(), key=lambda j: -int(taken[j]).bit_count())
    places = ((device, slicing.place(int(taken[device]), name)) for device in order)
    return next((place for place in places if place[1]), (-1, 0))


def device_mask(amounts: npt.NDArray[np.integer]) -> Ints:
    """Return int64[P]: a bitmask of the devices with a nonzero amount in int[P, D]."""
    return np.asarray((amounts > 0) @ (np.int64(1) << np.arange(amounts.shape[1])), dtype=np.int64)


if not TYPE_CHECKING:
    __getattr__ = lazy_getattr(__name__)  # names in stored pickles

"""The device columns of ClusterState: each node's devices, and each bound pod's allocation.

A device is one GPU of a node. Its capacity is counted in "units", such as milli-GPU, and a pod "holds" the units that
it was given. A GPU that is divided with MIG (NVIDIA's Multi-Instance GPU) also has "slots", a bit mask of the parts
that are taken; a "slicing" is the layout of such a GPU. N is the number of nodes, P of pods, and D of devices per node.
"""

from collections.abc import Sequence
from functools import cache, lru_cache
from operator import mul, sub
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import (
    GPU_MEMORY,
    SLICINGS,
    DeviceAllocations,
    Devices,
    allocate_best_fit,
    allocate_emptiest,
    allocate_slice,
    device_capacity,
    device_mask,
    device_requests,
    has_device_resources,
    milli_units,
)
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.errors import InputError, NotEnoughCapacity
from k8slab.state.tables import Grid

# For up to this many pods, lists are faster than arrays.
_FEW_PODS: Final = 32


@lru_cache(maxsize=256)
def _capacity_of_one(names: tuple[str, ...], allocatable: tuple[int, ...]) -> Ints:
    """Return `device_capacity` for one node. Autoscalers add the nodes of a few types one by one."""
    return device_capacity(names, np.array(allocatable, dtype=np.int64)[:, None])


class DeviceLedger:
    """Device accounting by node and by pod. ClusterState calls it as pods are bound and released.

    A device's usage is the sum of its pods' allocations. A pod may hold less than it requests if its node was
    overcommitted. It may hold parts of several devices if a policy that pools GPUs placed it on a node where no single
    device fits it.
    """

    def __init__(self, schema: ResourceSchema) -> None:
        self._names = schema.names
        # Whether the schema has any resource that is backed by devices.
        self._any = has_device_resources(schema.names)
        # By node and device: the units in total, the units in use, and the slots in use.
        self._capacity, self._used, self._slots = (Grid(np.int64) for _ in range(3))
        # By pod and device: the units and the slots that the pod holds.
        self._held = Grid(np.int32)
        self._held_slots = Grid(np.int32)

    @property
    def nodes(self) -> Devices:
        """Views of the capacity, usage and slots, int64[N, D] each."""
        return Devices(self._capacity.view, self._used.view, self._slots.view)

    @property
    def pods(self) -> DeviceAllocations:
        """Views of the allocations, int32[P, D] each; 0 for unbound pods."""
        return DeviceAllocations(self._held.view, self._held_slots.view)

    def stored_columns(self) -> dict[str, Grid]:
        """Return the columns by their stored names."""
        return {
            "device_capacity": self._capacity,
            "device_used": self._used,
            "device_slots": self._slots,
            "pod_device_units": self._held,
            "pod_device_slots": self._held_slots,
        }

    def add_nodes(self, allocatable: Ints) -> None:
        """Append nodes with idle devices. `allocatable` is int64[R, n]."""
        for grid in (self._capacity, self._used, self._slots):
            grid.extend(allocatable.shape[1])
        if not self._any:
            return
        if allocatable.shape[1] == 1:
            capacity = _capacity_of_one(self._names, tuple(allocatable[:, 0].tolist()))
        else:
            capacity = device_capacity(self._names, allocatable)
        self._widen(capacity.shape[1])
        if capacity.shape[1]:
            self._capacity.view[-len(capacity) :, : capacity.shape[1]] = capacity

    def set_capacity(self, node: int, allocatable: Ints) -> None:
        """Update a node's devices from `allocatable`, int64[R]. Pods keep their units on removed devices."""
        capacity = device_capacity(self._names, allocatable[:, None])[0]
        self._widen(len(capacity))
        self._capacity.view[node] = 0
        self._capacity.view[node, : len(capacity)] = capacity

    def add_pods(self, count: int) -> None:
        """Append pods that hold no devices."""
        self._held.extend(count)
        self._held_slots.extend(count)

    def keep_pods(self, rows: Ints) -> None:
        """Drop all but these pod rows."""
        self._held.keep(rows)
        self._held_slots.keep(rows)

    def _widen(self, width: int) -> None:
        for grid in (self._capacity, self._used, self._slots, self._held, self._held_slots):
            grid.widen(width)

    def choose(
        self,
        nodes: Ints,
        requests: Ints,
        slicings: Codes[str] | None,
        slices: Sequence[str | None] | None,
        explicit: npt.ArrayLike | None,
        force: bool,
    ) -> DeviceAllocations | None:
        """Return the allocations that pods would get on these nodes, in order, or None if they get no devices.

        Nothing is changed.

        requests : int64[n, R]
        slicings : each node's MIG layout label; None if no node has the label
        slices   : each pod's MIG profile label; None if no pod has the label
        explicit : int[n, D]  units of each device, which override the default rule

        Raises InputError if `explicit` assigns devices to a pod that requests none. Unless `force` is set, raises
        NotEnoughCapacity if `explicit` exceeds a device's free units.
        """
        if not self._any:
            return None
        is_default = explicit is None and slicings is None
        if is_default and 0 < len(nodes) <= _FEW_PODS and (few := self._choose_for_few(nodes, requests)) is not None:
            return few
        requested = device_requests(self._names, requests)
        if not requested.any() or not self._capacity.width:
            return None
        if explicit is None:
            assigned = None
        else:
            assigned = self._check_explicit(nodes, requested, np.asarray(explicit, dtype=np.int64), force)
        if assigned is not None and slicings is None:
            return DeviceAllocations(assigned, np.zeros_like(assigned))
        return self._choose_in_turn(nodes, requested, slicings, slices, assigned)

    def _choose_in_turn(
        self,
        nodes: Ints,
        requested: Ints,
        slicings: Codes[str] | None,
        slices: Sequence[str | None] | None,
        assigned: Ints | None,
    ) -> DeviceAllocations:
        """Allocate devices pod by pod, so that each pod sees the allocations of the earlier pods in the batch.

        requested : int64[n]     the units that each pod needs
        assigned  : int64[n, D]  the validated units that the caller chose, or None
        """
        # Work on copies, since the batch may still fail. They have one row per distinct node.
        touched, copy_row_of_pod = _distinct(nodes)
        capacity, used, slots = (column[touched] for column in self.nodes)
        width = self._capacity.width
        held = DeviceAllocations(np.zeros((len(nodes), width), np.int64), np.zeros((len(nodes), width), np.int64))
        for row in np.flatnonzero(requested > 0).tolist():
            index = int(copy_row_of_pod[row])
            node = int(nodes[row])
            request = int(requested[row])
            slicing_name = None if slicings is None else slicings[node]
            slicing = SLICINGS.get(slicing_name or "")
            pod_units = None if assigned is None else assigned[row]
            # There are three cases: a MIG slice, units that the caller chose, or the default rule.
            if slicing is not None:
                profile = "" if slices is None else slices[row] or ""
                # If the caller chose devices, the slice must be on one of them.
                eligible = capacity[index] if pod_units is None else np.where(pod_units > 0, capacity[index], 0)
                device, bits = allocate_slice(slicing, slots[index], eligible, profile, request)
                if bits:  # otherwise no device has the slice free, and the pod holds none
                    held.amounts[row, device] = slicing.milli_of(bits)
                    held.slots[row, device] = bits
            elif pod_units is not None:
                held.amounts[row] = pod_units
            else:
                free = np.maximum(capacity[index] - used[index], 0)
                units = allocate_best_fit(free, capacity[index], request)
                held.amounts[row] = allocate_emptiest(free, request) if units is None else units
            used[index] += held.amounts[row]
            slots[index] |= held.slots[row]
        return held

    def _choose_for_few(self, nodes: Ints, requests: Ints) -> DeviceAllocations | None:
        """Return `choose` by the default rule, in plain Python. Return None unless each pod fits its milli-GPU."""
        # By node, the free units of each device after the earlier pods. `map(sub, a, b)` is a - b for lists, and
        # `sum(map(mul, a, b))` is their dot product.
        free: dict[int, list[int]] = {}
        amounts = []
        for node, request in zip(nodes.tolist(), requests.tolist(), strict=True):
            capacity = self._capacity.view[node].tolist()
            if node not in free:
                free[node] = list(map(sub, capacity, self._used.view[node].tolist(), strict=False))
            milli = sum(map(mul, request, _milli_units(self._names), strict=False))
            units = _best_fit(free[node], capacity, milli) if milli and capacity else None
            if units is None:
                return None
            free[node] = list(map(sub, free[node], units, strict=False))
            amounts.append(units)
        held = np.array(amounts, dtype=np.int64)
        return DeviceAllocations(held, np.zeros(held.shape, dtype=np.int64))

    def _check_explicit(self, nodes: Ints, requested: Ints, amounts: Ints, force: bool) -> Ints:
        """Validate the units that a policy has chosen, and return them as int64[n, D]. See `choose` for the errors."""
        width = self._capacity.width
        if amounts.ndim != 2 or len(amounts) != len(nodes) or amounts.shape[1] > width:
            expected = f"({len(nodes)}, {width}): units of each device"
            raise InputError(f"devices have shape {amounts.shape}; expected {expected}")
        invalid = (amounts < 0).any(axis=1) | ((amounts > 0).any(axis=1) & (requested == 0))
        if invalid.any():
            row = int(np.argmax(invalid))
            raise InputError(
                f"devices[{row}] is {amounts[row].tolist()}; expected non-negative units for the pod's request of "
                f"{int(requested[row]):,} in total"
            )
        touched, inverse = _distinct(nodes)
        capacity, used, _ = (column[touched] for column in self.nodes)
        padded = np.zeros((len(nodes), width), dtype=np.int64)
        padded[:, : amounts.shape[1]] = amounts
        np.add.at(used, inverse, padded)
        # A device that was already overcommitted is an error only if these pods add to it.
        over = (used > capacity) & (used > self._used.view[touched])
        if over.any() and not force:
            index, device = np.argwhere(over)[0].tolist()
            before = int(self._used.view[touched[index], device])
            total = int(capacity[index, device])
            raise NotEnoughCapacity(
                f"cannot take {int(used[index, device]) - before:,} units of device {device} of node row "
                f"{int(touched[index])}: {max(total - before, 0):,} of {total:,} are free"
            )
        return padded

    def hold(self, pods: Ints, nodes: Ints, held: DeviceAllocations | None) -> Ints | int:
        """Apply the result of `choose`. Return each pod's devices as a bit mask, int64[n], or 0 if there are none."""
        if held is None:
            return 0
        self._held.view[pods], self._held_slots.view[pods] = held
        np.add.at(self._used.view, nodes, held.amounts)
        np.add.at(self._slots.view, nodes, held.slots)  # a node's slots are disjoint, so their sum is their union
        return device_mask(held.amounts)

    def hold_one(self, pod: int, node: int, request: list[int], explicit: npt.ArrayLike | None) -> int | None:
        """Apply `choose` and `hold` to one pod on a node without MIG slices, and return the bit mask.

        Return None, with nothing changed, unless the pod gets what it requests in milli-GPU from free units.
        """
        if not self._any or not self._capacity.width:
            return 0
        milli = sum(map(mul, request, _milli_units(self._names), strict=False))
        # A pod that requests no milli-GPU may still request GPU memory, which only the general code handles.
        if not milli:
            return None if GPU_MEMORY in self._names else 0
        used = self._used.view[node]
        capacity = self._capacity.view[node].tolist()
        free = list(map(sub, capacity, used.tolist(), strict=False))
        units = _best_fit(free, capacity, milli) if explicit is None else _fitting_units(explicit, free)
        if units is None:
            return None
        held = self._held.view[pod]
        held[:] = units
        used += held
        return sum([1 << device for device, amount in enumerate(units) if amount])

    def release_one(self, pod: int, node: int) -> None:
        """Like `release`, for one pod."""
        if not self._held.width:
            return
        for node_grid, pod_grid in ((self._used, self._held), (self._slots, self._held_slots)):
            held = pod_grid.view[pod]
            if any(held.tolist()):
                node_grid.view[node] -= held
                held[:] = 0

    def release(self, pods: Ints, nodes: Ints) -> None:
        """Return the pods' allocations to these nodes."""
        if not self._held.width:
            return
        np.subtract.at(self._used.view, nodes, self._held.view[pods])
        np.subtract.at(self._slots.view, nodes, self._held_slots.view[pods])
        self._held.view[pods] = 0
        self._held_slots.view[pods] = 0

    def apply_events(
        self, event_types: npt.NDArray[np.int8], pods: Ints, nodes: Ints, requests: Ints, shared: Ints
    ) -> Ints:
        """Apply valid `kernels.pod_events` on nodes without MIG slices. Return the device mask of each binding.

        requests : int64[K, R]  of each event's pod
        shared   : int64[K]     the device that the pod shares, or -1 for the default rule
        """
        units = device_requests(self._names, requests)
        masks: Ints = kernels.pod_events.apply_device_events(
            event_types, pods, nodes, units, shared, self._capacity.view, self._used.view, self._held.view
        )
        return masks

    def check(self, pod_node: npt.NDArray[np.int32]) -> None:
        """Recompute device usage from the pods, and assert that it matches and no slot is held twice."""
        used = np.zeros_like(self._used.view)
        slots = np.zeros_like(self._slots.view)
        held = self._held.view
        held_slots = self._held_slots.view
        assert len(held) == len(pod_node), f"{len(held)} rows of devices for {len(pod_node)} pods"
        # A pod that holds nothing can break no rule, and most pods hold nothing.
        for pod in np.flatnonzero(held.any(axis=1) | held_slots.any(axis=1)).tolist():
            node = int(pod_node[pod])
            amounts = held[pod]
            bits = held_slots[pod]
            assert node >= 0 or not amounts.any(), f"pod row {pod} is not bound but holds {amounts.tolist()}"
            if node >= 0:
                assert (amounts >= 0).all(), f"pod row {pod} holds {amounts.tolist()} of node row {node}'s devices"
                assert not (slots[node] & bits).any(), f"pod row {pod} holds slots of node row {node} that others hold"
                used[node] += amounts
                slots[node] |= bits
        for column, expected in ((self._used.view, used), (self._slots.view, slots)):
            mismatches = np.argwhere(column != expected)
            if len(mismatches):
                node, device = mismatches[0].tolist()
                raise AssertionError(
                    f"device {device} of node row {node} should have {expected[node, device]:,} in use but the column "
                    f"has {column[node, device]:,}"
                )


@cache
def _milli_units(names: tuple[str, ...]) -> list[int]:
    """Return the milli-GPU that one unit of each resource stands for."""
    units: list[int] = milli_units(names).tolist()
    return units


def _best_fit(free: list[int], capacity: list[int], request: int) -> list[int] | None:
    """Like `allocate_best_fit`, for lists: a share takes the fullest device that fits, and whole GPUs idle devices."""
    size = max(capacity)
    units = [0] * len(free)
    # A request below the size of a device is a share. Any other request must be for whole devices.
    if request < size:
        enough = [amount for amount in free if amount >= request]
        if not enough:
            return None
        units[free.index(min(enough))] = request
        return units
    idle = [device for device, amount in enumerate(free) if amount == capacity[device] > 0]
    if not size or request % size or request // size > len(idle):
        return None
    for device in idle[: request // size]:
        units[device] = size
    return units


def _fitting_units(explicit: npt.ArrayLike, free: list[int]) -> list[int] | None:
    """Return the units that a policy has chosen for one pod, or None unless each device has them free."""
    amounts = np.asarray(explicit, dtype=np.int64)
    if amounts.shape != (1, len(free)):
        return None
    units: list[int] = amounts[0].tolist()
    return units if min(units) >= 0 and min(map(sub, free, units, strict=False)) >= 0 else None


def _distinct(nodes: Ints) -> tuple[Ints, Ints]:
    """Return the distinct nodes, ascending, and each node's index into them. Most batches have one pod."""
    return (nodes, np.zeros(1, dtype=np.int64)) if len(nodes) == 1 else np.unique(nodes, return_inverse=True)

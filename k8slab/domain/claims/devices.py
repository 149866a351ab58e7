"""Allocating devices to a pod's resource claims on one node, as kube-scheduler's structured allocator does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple

from k8slab.domain.claims.inventory import ClaimInventory
from k8slab.domain.claims.objects import Allocation, Attribute, Device, DeviceSlice
from k8slab.domain.claims.subjects import NodeFacts
from k8slab.domain.pod_spec import DeviceClaimSpec, DeviceRequest, NodeTerm, NodeTerms, Requirement

MAX_DEVICES_PER_CLAIM: Final = 32
# kube-scheduler gives up on a node after 10 s. A limit on steps keeps results reproducible.
_MAX_STEPS: Final = 200_000


class _Offer(NamedTuple):
    """A device that a node can use. `name` is "driver/pool/device"."""

    name: str
    source: DeviceSlice
    device: Device
    in_use: bool


class _Option(NamedTuple):
    """One way to satisfy a request.

    offers      : the indices of the devices that it may take
    constraints : the indices of the claim's constraints that apply to it
    """

    request: DeviceRequest
    needed: int
    offers: list[int]
    constraints: list[int]


def allocate(inventory: ClaimInventory, specs: Sequence[DeviceClaimSpec], node: NodeFacts) -> list[Allocation] | None:
    """Return an allocation for each claim, or None if the node cannot satisfy all of them together."""
    return _Search(inventory, specs, node).run()


class _Search:
    """A depth-first search over the requests of all claims, their alternatives and the devices for each."""

    def __init__(self, inventory: ClaimInventory, specs: Sequence[DeviceClaimSpec], node: NodeFacts) -> None:
        self._index = inventory.index
        self._specs = specs
        self._used = inventory.used_devices
        self._slices = inventory.index.slices(node)
        # The devices that some request selects, and the index of each by name.
        self._offers: list[_Offer] = []
        self._numbers: dict[str, int] = {}
        # The claim and the options of each request.
        self._requests = [
            (number, [option for request in alternatives if (option := self._option(spec, request))])
            for number, spec in enumerate(specs)
            for alternatives in spec.requests
        ]
        # By offer: the claim that takes it, and whether it has admin access, which leaves the device to others.
        self._taken: dict[int, tuple[int, bool]] = {}
        # By (claim, constraint): the value that its devices share.
        self._required: dict[tuple[int, int], Attribute] = {}
        self._steps = 0

    def run(self) -> list[Allocation] | None:
        takes_all = any(request.takes_all for spec in self._specs for request in spec.alternatives)
        if takes_all and not self._pools_complete():
            return None
        if not all(options for _, options in self._requests) or not self._satisfy(0):
            return None
        return [self._allocation(claim) for claim in range(len(self._specs))]

    def _option(self, spec: DeviceClaimSpec, request: DeviceRequest) -> _Option | None:
        """Return the devices that a request may take, or None if they are too few."""
        class_selectors = self._index.objects.device_classes.get(request.device_class)
        if class_selectors is None:
            return None
        selectors = (*class_selectors, *request.selectors)
        selected = [
            self._offer(source, device) for source in self._slices for device in self._index.selected(selectors, source)
        ]
        free = [number for number in selected if request.admin_access or not self._offers[number].in_use]
        needed = len(selected) if request.takes_all else request.count
        if not 0 < needed <= len(free):
            return None
        names = {request.name, request.name.partition("/")[0]}
        constraints = [k for k, item in enumerate(spec.constraints) if not item.requests or names & set(item.requests)]
        return _Option(request, needed, free, constraints)

    def _offer(self, source: DeviceSlice, device: Device) -> int:
        name = f"{source.pool_key}/{device.name}"
        if name not in self._numbers:
            self._numbers[name] = len(self._offers)
            used = self._used.get(self._index.node_of_pool.get(source.pool_key, source.node), ())
            self._offers.append(_Offer(name, source, device, name in used))
        return self._numbers[name]

    def _pools_complete(self) -> bool:
        sizes = Counter(source.pool_key for source in self._slices)
        return all(sizes[source.pool_key] == source.slice_count for source in self._slices)

    def _satisfy(self, position: int) -> bool:
        """Satisfy the requests from this position on."""
        if position == len(self._requests):
            return True
        claim, options = self._requests[position]
        held = sum(owner == claim for owner, _ in self._taken.values())
        return any(
            held + option.needed <= MAX_DEVICES_PER_CLAIM and self._take(position, option, 0, option.needed)
            for option in options
        )

    def _take(self, position: int, option: _Option, start: int, remaining: int) -> bool:
        """Take `remaining` devices from `option.offers[start:]`, then satisfy the later requests."""
        if not remaining:
            return self._satisfy(position + 1)
        claim = self._requests[position][0]
        failed: set[Hashable] = set()
        for place in range(start, len(option.offers) - remaining + 1):
            offer = option.offers[place]
            self._steps += 1
            if self._steps > _MAX_STEPS:
                return False
            if offer in self._taken or (failed and self._signature(offer) in failed):
                continue
            before = self._required
            if self._constrain(claim, option, offer):
                self._taken[offer] = claim, option.request.admin_access
                if self._take(position, option, place + 1, remaining - 1):
                    return True
                del self._taken[offer]
            self._required = before
            failed.add(self._signature(offer))
        return False

    def _constrain(self, claim: int, option: _Option, offer: int) -> bool:
        """Add a device to the constraints of its request. Return whether they still hold."""
        for number in option.constraints:
            value = self._attribute(offer, self._specs[claim].constraints[number].attribute)
            if value is None or self._required.get((claim, number), value) != value:
                return False
            self._required = {**self._required, (claim, number): value}
        return True

    def _attribute(self, offer: int, name: str) -> Attribute | None:
        attributes = self._offers[offer].device.attributes
        return next((item for item in attributes if item.name == name and item.kind != "quantity"), None)

    def _signature(self, offer: int) -> Hashable:
        """Return a value that is equal for interchangeable devices, of which the search needs to try only one."""
        eligible = tuple(offer in option.offers for _, options in self._requests for option in options)
        values = tuple(self._attribute(offer, item.attribute) for spec in self._specs for item in spec.constraints)
        return eligible, values

    def _allocation(self, claim: int) -> Allocation:
        taken = [(self._offers[offer], admin) for offer, (owner, admin) in self._taken.items() if owner == claim]
        names = tuple(offer.name for offer, admin in taken if not admin)
        return Allocation(names, _common_nodes([offer.source for offer, _ in taken]))


def _common_nodes(slices: Sequence[DeviceSlice]) -> NodeTerms | None:
    """Return a selector for the nodes that can use all of these slices."""
    for item in slices:
        if item.node:
            return (NodeTerm(fields=(Requirement("metadata.name", "In", (item.node,)),)),)
    # The API allows one term in a slice's selector.
    terms = [term for item in slices for term in item.nodes or ()]
    expressions = tuple(dict.fromkeys(rule for term in terms for rule in term.expressions))
    fields = tuple(dict.fromkeys(rule for term in terms for rule in term.fields))
    return (NodeTerm(expressions, fields),) if terms else None

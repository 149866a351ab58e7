"""Allocating devices to a pod's resource claims on one node, as kube-scheduler's structured allocator does."""

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from k8slab.domain.claims.inventory import ClaimInventory
from k8slab.domain.claims.objects import Allocation, Attribute, Device, DeviceSlice, Share
from k8slab.domain.claims.subjects import NodeFacts
from k8slab.domain.cluster.columns import Toleration
from k8slab.domain.cluster.pod_spec import (
    DeviceAmounts,
    DeviceClaimSpec,
    DeviceRequest,
    NodeTerm,
    NodeTerms,
    Requirement,
)
from k8slab.units import parse_quantity

MAX_DEVICES_PER_CLAIM: Final = 32
# kube-scheduler gives up on a node after 10 s. A limit on steps keeps results reproducible.
_MAX_STEPS: Final = 200_000
_MAX_ALTERNATIVES: Final = 8


class _Offer(NamedTuple):
    """A device that a node can use. `name` is "driver/pool/device", and `in_use` means allocated as a whole."""

    name: str
    source: DeviceSlice
    device: Device
    in_use: bool


class _Option(NamedTuple):
    """One way to satisfy a request.

    offers      : the indices of the devices that it may take
    constraints : the indices of the claim's constraints that apply to it
    amounts     : by offer, the capacity that it would consume of a shared device
    """

    request: DeviceRequest
    needed: int
    offers: list[int]
    constraints: list[int]
    amounts: dict[int, DeviceAmounts]


class _Pick(NamedTuple):
    """A device that the search has given to a claim."""

    offer: int
    claim: int
    option: _Option


def allocate(inventory: ClaimInventory, specs: Sequence[DeviceClaimSpec], node: NodeFacts) -> list[Allocation] | None:
    """Return an allocation for each claim, or None if the node cannot satisfy all of them together."""
    return _Search(inventory, specs, node).run()


def preference(inventory: ClaimInventory, specs: Sequence[DeviceClaimSpec], node: NodeFacts) -> int:
    """Return the sum over the requests with firstAvailable of 8 minus the index of the alternative that they get."""
    search = _Search(inventory, specs, node)
    if search.run() is None:
        return 0
    chosen = search.chosen_requests()
    return sum(
        _MAX_ALTERNATIVES - index
        for claim, spec in enumerate(specs)
        for alternatives in spec.requests
        for index, request in enumerate(alternatives)
        if request.is_alternative and (claim, request.name) in chosen
    )


class _Search:
    """A depth-first search over the requests of all claims, their alternatives and the devices for each."""

    def __init__(self, inventory: ClaimInventory, specs: Sequence[DeviceClaimSpec], node: NodeFacts) -> None:
        self._inventory, self._index = inventory, inventory.index
        self._specs = specs
        self._node = node
        self._slices = inventory.index.slices(node)
        # The devices that some request selects, and the index of each by name.
        self._offers: list[_Offer] = []
        self._numbers: dict[str, int] = {}
        # By pool: what the allocated devices leave of its counters.
        self._counters: dict[str, Counter[str]] = {}
        self._picks: list[_Pick] = []
        # The claim and the options of each request.
        self._requests = [
            (number, [option for request in alternatives if (option := self._option(spec, request))])
            for number, spec in enumerate(specs)
            for alternatives in spec.requests
            if all(self._index.is_backed(request.resource, node) for request in alternatives)
        ]
        self._steps = 0

    def run(self) -> list[Allocation] | None:
        takes_all = any(request.takes_all for spec in self._specs for request in spec.alternatives)
        if takes_all and any(len(self._index.pool(source)) != source.slice_count for source in self._slices):
            return None
        if not all(options for _, options in self._requests) or not self._satisfy(0):
            return None
        return [self._allocation(claim) for claim in range(len(self._specs))]

    def chosen_requests(self) -> set[tuple[int, str]]:
        """Return the claim and the name of each request or alternative that a successful run has satisfied."""
        return {(pick.claim, pick.option.request.name) for pick in self._picks}

    # -- the devices that a request may take -------------------------------------------------

    def _option(self, spec: DeviceClaimSpec, request: DeviceRequest) -> _Option | None:
        """Return the devices that a request may take, or None if they are too few."""
        class_selectors = self._index.objects.device_classes.get(request.device_class)
        if class_selectors is None:
            return None
        selectors = (*class_selectors, *request.selectors)
        selected = {
            number: amounts
            for source in self._slices
            for device in self._index.selected(selectors, source)
            if device.node in ("", self._node.name) and self._node.matches(device.nodes)
            if (amounts := _consumption(request, source, device)) is not None
            if self._has_capacity(number := self._offer(source, device), amounts)
        }
        free = [number for number in selected if self._is_available(self._offers[number], request)]
        needed = len(selected) if request.takes_all else request.count
        if not 0 < needed <= len(free):
            return None
        names = {request.name, request.name.partition("/")[0]}
        constraints = [k for k, item in enumerate(spec.constraints) if not item.requests or names & set(item.requests)]
        return _Option(request, needed, free, constraints, selected)

    def _offer(self, source: DeviceSlice, device: Device) -> int:
        name = f"{source.pool_key}/{device.name}"
        if name not in self._numbers:
            self._numbers[name] = len(self._offers)
            in_use = name in self._used(source) and not (device.shared and name in self._inventory.shares)
            self._offers.append(_Offer(name, source, device, in_use))
        return self._numbers[name]

    def _used(self, source: DeviceSlice) -> frozenset[str]:
        return self._inventory.used_devices.get(self._index.node_of_pool.get(source.pool_key, source.node), frozenset())

    def _is_available(self, offer: _Offer, request: DeviceRequest) -> bool:
        if offer.in_use and not request.admin_access:
            return False
        if not (offer.device.taints or self._index.objects.taint_rules):
            return True
        taints = (taint for taint in self._index.taints(offer.source, offer.device) if taint.hard)
        return all(any(Toleration(*item).tolerates(taint) for item in request.tolerations) for taint in taints)

    def _has_capacity(self, offer: int, amounts: DeviceAmounts) -> bool:
        """Return whether a shared device has these amounts left, after its shares and the picks so far."""
        if not amounts:
            return True
        name, _, device, _ = self._offers[offer]
        picked = (pick.option.amounts[offer] for pick in self._picks if pick.offer == offer)
        total = _sum([amounts, *picked, *(share.amounts for share in self._inventory.shares.get(name, ()))])
        return all(total[item.name] <= item.total for item in device.capacities)

    def _has_counters(self, offer: int) -> bool:
        """Return whether the counters of a pool suffice for a device and the picks so far. A device counts once."""
        source = self._offers[offer].source
        if source.pool_key not in self._counters:
            pool, used = self._index.pool(source), self._used(source)
            left = self._counters[source.pool_key] = _sum(item.counters for item in pool)
            devices = (device for item in pool for device in item.devices)
            left.subtract(_sum(device.counters for device in devices if f"{source.pool_key}/{device.name}" in used))
        chosen = (self._offers[number] for number in {offer, *(pick.offer for pick in self._picks)})
        needed = _sum(
            item.device.counters
            for item in chosen
            if item.source.pool_key == source.pool_key and item.name not in self._inventory.shares
        )
        return all(amount <= self._counters[source.pool_key][name] for name, amount in needed.items())

    # -- the search --------------------------------------------------------------------------

    def _satisfy(self, position: int) -> bool:
        """Satisfy the requests from this position on."""
        if position == len(self._requests):
            return True
        claim, options = self._requests[position]
        held = sum(pick.claim == claim for pick in self._picks)
        return any(
            held + option.needed <= MAX_DEVICES_PER_CLAIM and self._take(position, option, 0, option.needed)
            for option in options
        )

    def _take(self, position: int, option: _Option, start: int, remaining: int) -> bool:
        """Take `remaining` devices from `option.offers[start:]`, then satisfy the later requests."""
        if not remaining:
            return self._satisfy(position + 1)
        claim, picked = self._requests[position][0], {pick.offer for pick in self._picks}
        failed: set[Hashable] = set()
        for place in range(start, len(option.offers) - remaining + 1):
            offer = option.offers[place]
            self._steps += 1
            if self._steps > _MAX_STEPS:
                return False
            is_taken = offer in picked and not self._offers[offer].device.shared
            if is_taken or (failed and self._signature(offer) in failed):
                continue
            if self._allows(pick := _Pick(offer, claim, option)):
                self._picks.append(pick)
                if self._take(position, option, place + 1, remaining - 1):
                    return True
                self._picks.pop()
            failed.add(self._signature(offer))
        return False

    def _allows(self, new: _Pick) -> bool:
        """Return whether constraints, capacities and counters still hold with one more device."""
        for number in new.option.constraints:
            constraint = self._specs[new.claim].constraints[number]
            value = self._attribute(new.offer, constraint.attribute)
            others = (pick for pick in self._picks if pick.claim == new.claim and number in pick.option.constraints)
            are_equal = (self._attribute(pick.offer, constraint.attribute) == value for pick in others)
            if value is None or constraint.distinct in are_equal:
                return False
        if not self._has_capacity(new.offer, new.option.amounts[new.offer]):
            return False
        return not self._offers[new.offer].device.counters or self._has_counters(new.offer)

    def _attribute(self, offer: int, name: str) -> Attribute | None:
        attributes = self._offers[offer].device.attributes
        return next((item for item in attributes if item.name == name and item.kind != "quantity"), None)

    def _signature(self, offer: int) -> Hashable:
        """Return a value that is equal for interchangeable devices, of which the search needs to try only one."""
        _, source, device, _ = self._offers[offer]
        if device.shared:
            return offer
        eligible = tuple(offer in option.offers for _, options in self._requests for option in options)
        values = tuple(self._attribute(offer, item.attribute) for spec in self._specs for item in spec.constraints)
        return eligible, values, device.counters and (source.pool_key, device.counters)

    def _allocation(self, claim: int) -> Allocation:
        picks = [(self._offers[pick.offer], pick) for pick in self._picks if pick.claim == claim]
        # Admin access leaves a device to others.
        held = [(offer, option.amounts[k]) for offer, (k, _, option) in picks if not option.request.admin_access]
        return Allocation(
            tuple(offer.name for offer, _ in held if not offer.device.shared),
            _common_nodes([offer for offer, _ in picks], self._node.name),
            tuple(Share(offer.name, amounts) for offer, amounts in held if offer.device.shared),
        )


def _consumption(request: DeviceRequest, source: DeviceSlice, device: Device) -> DeviceAmounts | None:
    """Return what a request consumes of a shared device, () of another, and None if the device cannot serve it."""
    if device.shared:
        wanted = dict(request.capacity)
        amounts = [(item.name, item.consumed(wanted.pop(item.name, None))) for item in device.capacities]
        valid = tuple((name, amount) for name, amount in amounts if amount is not None)
        return None if wanted or len(valid) < len(amounts) else valid
    for name, amount in request.capacity:
        names = (name, f"{source.driver}/{name}")
        sizes = (item.value for item in device.attributes if item.kind == "quantity" and item.name in names)
        if not any(amount <= 1000 * parse_quantity(size) for size in sizes):
            return None
    return ()


def _sum(parts: Iterable[DeviceAmounts]) -> Counter[str]:
    total: Counter[str] = Counter()
    for amounts in parts:
        for name, amount in amounts:
            total[name] += amount
    return total


def _common_nodes(offers: Sequence[_Offer], node: str) -> NodeTerms | None:
    """Return a selector for the nodes that can use all of these devices, which were chosen for `node`."""
    if any(offer.source.node or offer.device.node or offer.device.binds_to_node for offer in offers):
        return (NodeTerm(fields=(Requirement("metadata.name", "In", (node,)),)),)
    # The API allows one term in the selector of a slice or a device.
    terms = [term for offer in offers for term in offer.device.nodes or offer.source.nodes or ()]
    expressions = tuple(dict.fromkeys(rule for term in terms for rule in term.expressions))
    fields = tuple(dict.fromkeys(rule for term in terms for rule in term.fields))
    return (NodeTerm(expressions, fields),) if terms else None

"""Read ResourceSlices, DeviceTaintRules and the allocations of ResourceClaims."""

from k8slab.datasets.kubernetes.claims.pods import milli_amount, milli_amounts
from k8slab.datasets.kubernetes.fields import Fields
from k8slab.domain.claims.objects import (
    Allocation,
    Attribute,
    Capacity,
    Device,
    DeviceSlice,
    DeviceTaint,
    DeviceTaintRule,
    Share,
)
from k8slab.domain.cluster.api_parsing import parse_node_terms
from k8slab.domain.cluster.pod_spec import DeviceAmounts, NodeTerms
from k8slab.limits import MAX_INT64


def device_slice(name: str, spec: Fields) -> DeviceSlice:
    """Parse the spec of a ResourceSlice."""
    driver = spec.required_text("driver")
    pool = spec.inside("pool")
    per_device = spec.flag("perDeviceNodeSelection")
    return DeviceSlice(
        driver,
        pool.required_text("name"),
        generation=pool.integer("generation", 0, MAX_INT64, 0),
        slice_count=pool.integer("resourceSliceCount", 0, MAX_INT64, 1),
        node=spec.text("nodeName"),
        nodes=None if per_device else _selected_nodes(spec),
        devices=tuple(_device(driver, device, per_device) for device in spec.items("devices")),
        name=name,
        counters=_counters(spec.items("sharedCounters"), "name"),
    )


def taint_rule(spec: Fields) -> DeviceTaintRule | None:
    """Parse the spec of a DeviceTaintRule. Without a selector, it taints nothing."""
    selector = spec.child("deviceSelector")
    if selector is None:
        return None
    return DeviceTaintRule(_taint(spec.inside("taint")), *map(selector.text, ("driver", "pool", "device")))


def allocation(fields: Fields) -> Allocation:
    """Parse status.allocation of a ResourceClaim."""
    # Admin access takes nothing from a device. A result with a shareID takes a share, and any other the whole device.
    results = [item for item in fields.inside("devices").items("results") if not item.flag("adminAccess")]
    return Allocation(
        tuple(allocated_device(item) for item in results if not item.get("shareID")),
        parse_node_terms(fields.get("nodeSelector"), fields.where("nodeSelector")),
        tuple(
            Share(allocated_device(item), milli_amounts(item.inside("consumedCapacity")))
            for item in results
            if item.get("shareID")
        ),
    )


def allocated_device(result: Fields) -> str:
    """Return the device of an allocation result, as "driver/pool/device"."""
    return "/".join(result.text(key) for key in ("driver", "pool", "device"))


def _selected_nodes(fields: Fields) -> NodeTerms | None:
    """Return the node selector of a slice or a device.

    None means that no selector restricts the nodes. An empty selector, which matches no node, is the result if neither
    nodeSelector, nodeName nor allNodes is set.
    """
    nodes = parse_node_terms(fields.get("nodeSelector"), fields.where("nodeSelector"))
    return nodes if nodes is not None or fields.text("nodeName") or fields.flag("allNodes") else ()


def _device(driver: str, device: Fields, selects_nodes: bool) -> Device:
    def qualified(name: str) -> str:
        return name if "/" in name else f"{driver}/{name}"

    details = device.child("basic") or device  # `basic` is the field of v1beta1
    attributes = details.inside("attributes")
    capacity = details.inside("capacity")
    values = [_attribute(qualified(str(name)), attributes.inside(name)) for name in attributes.content]
    for name in capacity.content:
        entry = capacity.inside(name)
        entry.quantity("value")  # validates it
        values.append(Attribute(qualified(str(name)), "quantity", str(entry.get("value"))))
    is_shared = details.flag("allowMultipleAllocations")
    return Device(
        device.required_text("name"),
        tuple(values),
        taints=tuple(map(_taint, details.items("taints"))),
        counters=_counters(details.items("consumesCounters"), "counterSet"),
        shared=is_shared,
        capacities=tuple(_capacity(str(name), capacity.inside(name)) for name in capacity.content if is_shared),
        node=details.text("nodeName") if selects_nodes else "",
        nodes=_selected_nodes(details) if selects_nodes else None,
        binds_to_node=details.flag("bindsToNode"),
    )


def _attribute(name: str, value: Fields) -> Attribute:
    if value.get("int") is not None:
        return Attribute(name, "int", value.integer("int", -MAX_INT64 - 1, MAX_INT64))
    if value.get("bool") is not None:
        return Attribute(name, "bool", value.flag("bool"))
    kind = "string" if value.get("version") is None else "version"
    return Attribute(name, kind, value.text(kind))


def _taint(taint: Fields) -> DeviceTaint:
    return taint.required_text("key"), taint.text("value"), taint.required_text("effect")


def _counters(sets: list[Fields], name_key: str) -> DeviceAmounts:
    return tuple(
        (f"{item.required_text(name_key)}/{name}", milli_amount(item.inside("counters", name), "value"))
        for item in sets
        for name in item.inside("counters").content
    )


def _capacity(name: str, capacity: Fields) -> Capacity:
    policy = capacity.inside("requestPolicy")
    total = milli_amount(capacity, "value")
    bounds = policy.inside("validRange")
    listed = policy.get("validValues") or []
    if not isinstance(listed, list):
        policy.fail("validValues", listed, "a list")
    # The items are wrapped as fields, so that the error for an invalid item names its position.
    values = Fields(policy.owner, {f"validValues[{k}]": value for k, value in enumerate(listed)}, policy.path)
    return Capacity(
        name,
        total,
        default=milli_amount(policy, "default", total),
        minimum=milli_amount(bounds, "min", 0),
        maximum=milli_amount(bounds, "max", total),
        step=milli_amount(bounds, "step", 0) or 1,
        values=tuple(sorted(value for _, value in milli_amounts(values))),
    )

"""Extended resources that DRA backs: a pod requests nvidia.com/gpu, and gets devices of a DeviceClass.

A node without a device plugin for the resource is given an allocatable amount, so that scores, quotas and metrics
work as with a plugin. The amount is an upper bound. The pod also gets a claim, which decides whether the pod fits.
"""

import re
from collections import Counter
from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.claims.devices import device_slice
from k8slab.datasets.kubernetes.claims.pods import CLASS_PREFIX, EXTENDED_CLASSES, cel_selectors
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.claims.objects import Device
from k8slab.domain.claims.subjects import NodeFacts

# A CEL expression that holds only for the devices of one driver: `device.driver == "NAME"`, alone or before `&&`.
_REQUIRES_DRIVER: Final = re.compile(r"""\s*device\.driver\s*==\s*['"]([\w.-]+)['"]\s*(?:&&[^|?]*)?""")
_CONTAINERS: Final = ("initContainers", "containers")
# The most requests that one shared device is counted for.
_MAX_SHARES: Final = 256


class ExtendedResources:
    """The extended resources that the DeviceClasses of a dump provide.

    amounts : by resource and node name, the amount that the node has through DRA
    """

    def __init__(self, dump: Dump) -> None:
        self._dump = dump
        # Of the classes that name one resource, the last in this order wins.
        classes = _by_rising_precedence(dump.of("DeviceClass"))
        named: dict[str, ApiObject] = {}
        for device_class in classes:
            if resource := device_class.spec.text("extendedResourceName"):
                named[resource] = device_class
        self.amounts: dict[str, dict[str, int]] = {}
        for resource, device_class in named.items():
            if by_node := self._amounts(resource, device_class):
                self.amounts[resource] = by_node
        # By resource name: its DeviceClass. Every class can also be requested by its name with the prefix.
        self._classes = {CLASS_PREFIX + item.name: item.name for item in classes}
        self._classes |= {resource: named[resource].name for resource in self.amounts}

    @property
    def has_classes(self) -> bool:
        """Whether the dump has a DeviceClass, without which no pod changes."""
        return bool(self._classes)

    def nodes(self) -> list[ApiObject]:
        """Return the nodes of the dump, with the extended resources added to their allocatable resources."""
        return list(map(self._with_amounts, self._dump.of("Node"))) if self.amounts else self._dump.of("Node")

    def spec_changes(self, pod: ApiObject) -> dict[str, Any]:
        """Return the field to add to a pod's spec if the pod requests extended resources that DRA backs."""
        if not self._classes:
            return {}
        resources = [item.inside("resources") for key in _CONTAINERS for item in pod.spec.items(key)]
        names = (name for item in resources for key in ("requests", "limits") for name in item.inside(key).content)
        classes = {name: self._classes[name] for name in names if name in self._classes}
        return {EXTENDED_CLASSES: classes} if classes else {}

    def _with_amounts(self, node: ApiObject) -> ApiObject:
        added = {resource: by_node[node.name] for resource, by_node in self.amounts.items() if node.name in by_node}
        key = _allocatable_key(node)
        status = {**node.status.content, key: {**node.status.inside(key).content, **added}}
        return replace(node, content={**node.content, "status": status})

    def _amounts(self, resource: str, device_class: ApiObject) -> dict[str, int]:
        """Count the devices of the class's driver that each node without a device plugin can use."""
        matches = map(_REQUIRES_DRIVER.fullmatch, cel_selectors(device_class.spec))
        required_drivers = {match[1] for match in matches if match}
        nodes = [
            NodeFacts(node.name, node.labels.get)
            for node in self._dump.of("Node")
            if not node.status.quantities(_allocatable_key(node)).get(resource)
        ]
        if not nodes:
            return {}
        counts: Counter[str] = Counter()
        for obj in self._dump.of("ResourceSlice"):
            driver = obj.spec.text("driver")
            if any(required != driver for required in required_drivers):
                continue
            resource_slice = device_slice(obj.name, obj.spec)
            # A slice or a device either names one node, or selects the nodes that can use it.
            selected = [] if resource_slice.node else [node for node in nodes if node.matches(resource_slice.nodes)]
            for device in resource_slice.devices:
                name = resource_slice.node or device.node
                names = [name] if name else [node.name for node in selected if node.matches(device.nodes)]
                counts.update(dict.fromkeys(names, _shares(device)))
        return {node.name: counts[node.name] for node in nodes if counts[node.name]}


def _by_rising_precedence(classes: list[ApiObject]) -> list[ApiObject]:
    """Sort classes so that the newest is last, and of equally new ones the first by name.

    A class without a timestamp counts as the newest.
    """
    by_name = sorted(classes, key=lambda item: item.name, reverse=True)
    return sorted(by_name, key=lambda item: item.metadata.timestamp_ns("creationTimestamp") or 2**63)


def _allocatable_key(node: ApiObject) -> str:
    """Return the status field with a node's allocatable resources. The API server defaults them to the capacity."""
    return "capacity" if node.status.get("allocatable") is None else "allocatable"


def _shares(device: Device) -> int:
    """Return how many requests a device can serve, if each request takes the default amount of each capacity."""
    bounds = [capacity.total // capacity.default for capacity in device.capacities if capacity.default]
    return min([*bounds, _MAX_SHARES]) if device.shared else 1

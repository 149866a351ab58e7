"""Make the most of objects that an API server has accepted and that the readers reject.

Anyone who can create an object could otherwise hide a pod's requests, or other objects, from the scheduler.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.devices import SHARE_ANNOTATIONS
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.domain.ports.object_store import Body

FieldPath = tuple[str, ...]

# InputError is a ValueError. The others come from numbers that are too long for Python or NumPy to convert.
READ_ERRORS: Final = (ValueError, OverflowError)
_SECTIONS: Final = ("metadata", "spec", "status")
# The fields whose entries are read independently of each other.
_DIVISIBLE: Final = ("labels", "annotations", "affinity", "allocatable")
# The fields without which no other pod can be placed wrongly. A node without an allocatable amount offers none of it.
_HARMLESS: Final[dict[str, tuple[FieldPath, ...]]] = {
    "Pod": (
        ("metadata", "annotations"),
        ("metadata", "ownerReferences"),
        ("spec", "affinity", "nodeAffinity"),
        ("spec", "affinity", "podAffinity"),
        ("spec", "nodeSelector"),
        ("spec", "tolerations"),
        ("spec", "topologySpreadConstraints"),
        ("status", "startTime"),
    ),
    "Node": (("metadata", "annotations"), ("status", "allocatable"), ("status", "capacity"), ("status", "images")),
}


class ReadablePart(NamedTuple):
    """An object without the fields that cannot be read, and the paths of those fields."""

    body: Body
    dropped: list[FieldPath]

    def closes_node(self, *, shares_gpus: bool = False) -> bool:
        """Return whether it is unknown what else fits on this node, or on the node of this pod."""
        if shares_gpus and any(path[-1] in SHARE_ANNOTATIONS for path in self.dropped):
            return True
        harmless = _HARMLESS[self.body["kind"]]
        return not all(any(path[: len(start)] == start for start in harmless) for path in self.dropped)


def read_each[T](items: list[T], read: Callable[[list[T]], object]) -> list[tuple[T, str]]:
    """Read items in batches that leave out the invalid ones. Return those with their errors."""
    try:
        if items:
            read(items)
    except READ_ERRORS as error:
        if len(items) == 1:
            return [(items[0], str(error))]
        middle = len(items) // 2
        return read_each(items[:middle], read) + read_each(items[middle:], read)
    return []


def readable_part(body: Body, read: Callable[[Body], object]) -> ReadablePart:
    """Start from an object's identity, and add each field with which `read` still succeeds."""
    identity = {name: value for name, value in body["metadata"].items() if name in ("name", "namespace", "uid")}
    kept: Body = {**body, "metadata": identity, "spec": {}, "status": {}}
    remaining = dict(_fields(body))
    # A field can be invalid until another has been added, such as a count of GPUs without the share of each.
    has_grown = True
    while has_grown:
        has_grown = False
        for path, value in list(remaining.items()):
            candidate = merged(kept, _nested(path, value))
            try:
                read(candidate)
            except READ_ERRORS:
                continue
            kept = candidate
            has_grown = True
            del remaining[path]
    return ReadablePart(kept, list(remaining))


def _fields(body: Body) -> Iterator[tuple[FieldPath, Any]]:
    for section in _SECTIONS:
        for name, value in (body.get(section) or {}).items():
            if name in _DIVISIBLE and isinstance(value, dict):
                yield from (((section, name, key), entry) for key, entry in value.items())
            else:
                yield (section, name), value


def _nested(path: FieldPath, value: Any) -> Any:
    return {path[0]: _nested(path[1:], value)} if path else value

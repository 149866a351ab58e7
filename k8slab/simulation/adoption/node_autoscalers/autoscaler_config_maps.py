"""Read the ConfigMaps of cluster-autoscaler: the status that it writes, and the priorities of its expander."""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.errors import InputError
from k8slab.files.documents import parse_documents
from k8slab.limits import MAX_INT32

# Before version 1.30, the status was text, with two lines per group that matter here.
_TEXT_HEADER: Final = "Cluster-autoscaler status at"
_TEXT_GROUP: Final = re.compile(r"^\s*Name:\s+(\S+)\s+Health:(.*)", re.MULTILINE)


class ListedGroup(NamedTuple):
    """A node group under its name at the cloud provider. The counts are None if only a flag lists the group.

    registered : the number of nodes that have joined the cluster
    target     : the number of nodes that the group should have, including the nodes that have not joined yet
    """

    name: str
    min_size: int
    max_size: int
    registered: int | None = None
    target: int | None = None


def read_status(config_map: ApiObject) -> list[ListedGroup]:
    """Return the node groups of a status ConfigMap. Raises InputError if it is in neither form."""
    text = config_map.root.inside("data").required_text("status")
    if _TEXT_HEADER in text or _TEXT_GROUP.search(text):
        return [_group_of_text(config_map, name, health) for name, health in _TEXT_GROUP.findall(text)]
    status = Fields(config_map, _mapping(config_map, "status"), "data.status")
    return [_group_of_yaml(entry) for entry in status.items("nodeGroups")]


def read_priorities(config_map: ApiObject) -> Mapping[Any, Any]:
    """Return the patterns of the priority expander, by priority. Raises InputError if they are not a mapping."""
    return _mapping(config_map, "priorities")


def _mapping(config_map: ApiObject, key: str) -> Mapping[Any, Any]:
    text = config_map.root.inside("data").required_text(key)
    document = next(iter(parse_documents(text, f"{config_map}: data.{key}")), None)
    if not isinstance(document, Mapping):
        raise InputError(f"{config_map}: data.{key} is not a YAML mapping")
    return document


def _group_of_yaml(entry: Fields) -> ListedGroup:
    health = entry.inside("health")
    counts = health.inside("nodeCounts", "registered")
    return ListedGroup(
        entry.required_text("name"),
        health.integer("minSize", 0, MAX_INT32, 0),
        health.integer("maxSize", 0, MAX_INT32),
        None if counts.get("total") is None else counts.integer("total", 0, MAX_INT32),
        health.integer("cloudProviderTarget", 0, MAX_INT32, 0),
    )


def _group_of_text(config_map: ApiObject, name: str, health: str) -> ListedGroup:
    numbers = {key: int(value) for key, value in re.findall(r"(\w+)=([0-9]+)", health)}
    if not {"minSize", "maxSize"} <= numbers.keys():
        raise InputError(f"{config_map}: the status of {name} has no minSize and maxSize")
    return ListedGroup(
        name, numbers["minSize"], numbers["maxSize"], numbers.get("registered"), numbers.get("cloudProviderTarget")
    )

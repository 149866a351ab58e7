"""Read topology requests from the annotations of pods and from Workloads, and the assignments of admitted Workloads."""

import json
from collections.abc import Iterator
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.domain.kueue.nodes import NodeSelector
from k8slab.domain.topology.request import Slice, TopologyRequest
from k8slab.limits import MAX_INT32

_PREFIX: Final = "kueue.x-k8s.io/podset-"
_REQUIRED: Final = f"{_PREFIX}required-topology"
_PREFERRED: Final = f"{_PREFIX}preferred-topology"
_UNCONSTRAINED: Final = f"{_PREFIX}unconstrained-topology"
_SLICE_LEVEL: Final = f"{_PREFIX}slice-required-topology"
_SLICE_SIZE: Final = f"{_PREFIX}slice-size"
_SLICE_LAYERS: Final = f"{_PREFIX}slice-required-topology-constraints"
_GROUP: Final = f"{_PREFIX}group-name"
TOPOLOGY_ANNOTATIONS: Final = (_REQUIRED, _PREFERRED, _UNCONSTRAINED, _SLICE_LEVEL, _SLICE_SIZE, _SLICE_LAYERS, _GROUP)
# The texts that Go parses as true.
_TRUE: Final = ("1", "t", "T", "true", "True", "TRUE")
_MAX_LAYERS: Final = 3


class Requested(NamedTuple):
    """The fields `topology` and `group` of a `PodSet`."""

    topology: TopologyRequest | None = None
    group: str = ""


def annotated_request(pod: ApiObject) -> Requested:
    """Return the request in the annotations of a pod. Raises InputError for one that Kueue's webhook refuses."""
    annotations = pod.metadata.inside("annotations")
    given = [key for key in TOPOLOGY_ANNOTATIONS if annotations.get(key) is not None]
    if not given:
        return Requested()
    modes = [key for key in given if key in (_REQUIRED, _PREFERRED, _UNCONSTRAINED)]
    values = {key: annotations.required_text(key) for key in given}
    if len(modes) > 1:
        annotations.fail(modes[1], values[modes[1]], f"none, because {modes[0]} is set")
    request = TopologyRequest(values.get(_REQUIRED, ""), values.get(_PREFERRED, ""), _annotated_slices(annotations))
    if _UNCONSTRAINED in values and values[_UNCONSTRAINED] not in _TRUE and not request.slices:
        # Kueue accepts "false", but then finds no flavor for the pods.
        annotations.fail(_UNCONSTRAINED, values[_UNCONSTRAINED], '"true", or no such annotation')
    if _GROUP in values and (request.slices or not request.level):
        annotations.fail(
            _GROUP, values[_GROUP], "none, unless the pods have a required or preferred level and no slices"
        )
    return Requested(request, values.get(_GROUP, ""))


def _annotated_slices(annotations: Fields) -> tuple[Slice, ...]:
    """Return the slices, which are given either as a JSON list of layers or as one level and one size."""
    has_one_layer = bool(annotations.get(_SLICE_LEVEL) or annotations.get(_SLICE_SIZE))
    if text := annotations.text(_SLICE_LAYERS):
        if has_one_layer:
            annotations.fail(_SLICE_LAYERS, text, f"none, because {_SLICE_LEVEL} or {_SLICE_SIZE} is set")
        try:
            layers = json.loads(text)
        except ValueError, RecursionError:
            layers = None
        if not isinstance(layers, list) or not 0 < len(layers) <= _MAX_LAYERS:
            annotations.fail(_SLICE_LAYERS, text, f"a JSON list of 1 to {_MAX_LAYERS} objects with topology and size")
        return _layers(Fields(annotations.owner, {_SLICE_LAYERS: layers}, annotations.path), _SLICE_LAYERS)
    if not has_one_layer:
        return ()
    size = annotations.required_text(_SLICE_SIZE)
    # A number of up to nine digits fits in an int32.
    if not (size.isascii() and size.isdecimal() and len(size) < 10 and int(size)):
        annotations.fail(_SLICE_SIZE, annotations.get(_SLICE_SIZE), "a whole number of 1 or more")
    return (Slice(annotations.required_text(_SLICE_LEVEL), int(size)),)


def _layers(fields: Fields, key: str) -> tuple[Slice, ...]:
    return tuple(
        Slice(item.required_text("topology"), item.integer("size", 1, MAX_INT32)) for item in fields.items(key)
    )


def workload_request(pod_set: Fields) -> Requested:
    """Return the request of a pod set of a Workload."""
    fields = pod_set.inside("topologyRequest")
    slices = _layers(fields, "podsetSliceRequiredTopologyConstraints")
    if level := fields.text("podSetSliceRequiredTopology"):
        slices = slices or (Slice(level, fields.integer("podSetSliceSize", 1, MAX_INT32)),)
    request = TopologyRequest(fields.text("required"), fields.text("preferred"), slices)
    if not (request.level or slices or fields.flag("unconstrained")):
        return Requested()  # Kueue also keeps the names of the pods' index labels in this field.
    return Requested(request, fields.text("podSetGroupName"))


def assigned_domains(assignment: Fields) -> Iterator[tuple[NodeSelector, int]]:
    """Yield the node labels and the number of pods of each domain of a topologyAssignment."""
    levels = assignment.texts("levels")
    for domain in assignment.items("domains"):  # v1beta1
        yield _selector(domain, "values", levels, domain.texts("values")), domain.integer("count", 0, MAX_INT32)
    # v1beta2 compresses the domains into parts. A part has one list of values for each level, and one list of pod
    # counts. Position i in all these lists describes the part's domain i.
    for part in assignment.items("slices"):
        counts = _pod_counts(part)
        columns = [_level_values(level, len(counts)) for level in part.items("valuesPerLevel")]
        for number, count in enumerate(counts):
            yield _selector(part, "valuesPerLevel", levels, tuple(column[number] for column in columns)), count


def _selector(fields: Fields, key: str, levels: tuple[str, ...], values: tuple[str, ...]) -> NodeSelector:
    if not levels or len(values) != len(levels):
        fields.fail(key, ",".join(values), "one value for each level")
    return tuple(zip(levels, values, strict=True))


def _pod_counts(part: Fields) -> list[int]:
    domains = part.integer("domainCount", 0, 10**6)
    counts = part.inside("podCounts")
    listed = counts.get("individual")
    if listed is None:
        return [counts.integer("universal", 0, MAX_INT32)] * domains
    is_complete = isinstance(listed, list) and len(listed) == domains
    if not is_complete or not all(isinstance(count, int) and 0 <= count <= MAX_INT32 for count in listed):
        counts.fail("individual", listed, "a number of pods for each domain")
    return list(listed)


def _level_values(level: Fields, domains: int) -> list[str]:
    individual = level.child("individual")
    if individual is None:
        return [level.required_text("universal")] * domains
    roots = individual.texts("roots")
    if len(roots) != domains:
        individual.fail("roots", ",".join(roots), "one value for each domain")
    return [individual.text("prefix") + root + individual.text("suffix") for root in roots]

"""Node templates, which describe the nodes of a group before they exist."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import Codes, Names, NodeColumns, PlacedPods, Taints, join_arrays
from k8slab.domain.cluster.overcommit import physical_amounts
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.resources import ResourceSchema

# The node label whose value is the name of the node's group.
GROUP_LABEL: Final = "node-group"
# The same for the nodes of a dump that uses GROUP_LABEL for something of its own. It prevails.
MEMBER_LABEL: Final = "k8slab.io/node-group"


@dataclass(frozen=True, eq=False)
class NodeTemplate:
    """The description of a node that can be launched.

    allocatable : int64[R]
    overhead    : int64[R]  requests of the DaemonSet pods that start on it
    reserved    : int64[R]  capacity that the system keeps for itself, or None for none
    """

    name: str
    allocatable: Ints
    overhead: Ints
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Taints = ()
    reserved: Ints | None = None

    @property
    def capacity(self) -> Ints:
        """int64[R]: the resources before the system's reservations."""
        return self.allocatable if self.reserved is None else self.allocatable + self.reserved

    def physical_capacity(self, schema: ResourceSchema) -> Ints:
        """Return int64[R]: `capacity` without any overcommit, which is what the limits of a cluster count."""
        physical = physical_amounts(dict(zip(schema.names, self.allocatable.tolist(), strict=True)), self.labels)
        return np.asarray(self.capacity - self.allocatable + list(physical.values()))

    @property
    def available(self) -> Ints:
        """int64[R]: the capacity that remains for pods other than DaemonSet pods."""
        return self.allocatable - self.overhead


class _MissingArrays(dict[str, Floats]):
    """The custom arrays of templates alone. These do not know the cluster's arrays, so any name gives NaN."""

    def __init__(self, count: int) -> None:
        self._count = count

    def __contains__(self, name: object) -> bool:
        return True

    def __missing__(self, name: str) -> Floats:
        return np.full(self._count, np.nan)


def with_node_name(template: NodeTemplate, name: str) -> NodeTemplate:
    """Return a copy of the template with this node name and hostname."""
    return replace(template, name=name, labels={**template.labels, HOSTNAME: name})


def template_columns(templates: Sequence[NodeTemplate], schema: ResourceSchema) -> NodeColumns:
    """Return node columns with one empty node per template, which has NaN in every custom array."""
    return replace(with_templates(_empty_columns(schema), templates), arrays=_MissingArrays(len(templates)))


def with_templates(nodes: NodeColumns, templates: Sequence[NodeTemplate]) -> NodeColumns:
    """Return the columns with one node appended per template. DaemonSet overhead counts as usage.

    Each node gets a unique name, which is also its hostname unless the template sets one. It has NaN in each custom
    array, like a node that joins the cluster.
    """
    count, added = len(nodes), len(templates)
    empty: Ints = np.zeros((len(nodes.schema), 0), dtype=np.int64)
    names = [f"{template.name}#{number}" for number, template in enumerate(templates)]
    new_labels = [{HOSTNAME: name, **template.labels} for name, template in zip(names, templates, strict=True)]
    labels = {
        key: (nodes.labels.get(key) or Codes.none(count)).joined(
            Codes.of([template.get(key) for template in new_labels])
        )
        for key in dict.fromkeys([*nodes.labels, *(key for template in new_labels for key in template)])
    }
    return NodeColumns(
        schema=nodes.schema,
        names=Names([*nodes.names, *names]),
        allocatable=np.concatenate(
            [nodes.allocatable, empty, *(template.allocatable[:, None] for template in templates)], axis=1
        ),
        requested=np.concatenate(
            [nodes.requested, empty, *(template.overhead[:, None] for template in templates)], axis=1
        ),
        alive=np.concatenate([nodes.alive, np.ones(added, dtype=np.bool_)]),
        state=np.concatenate([nodes.state, np.zeros(added, dtype=np.int8)]),
        taints=nodes.taints.joined(Codes.of([template.taints for template in templates])),
        labels=labels,
        arrays=join_arrays([(nodes.arrays, count), ({}, added)]) if added else nodes.arrays,
        images=nodes.images.joined(Codes.none(added)),
        bound=nodes.bound,
        bound_specs=nodes.bound_specs,
        nominated=None,
        objects=nodes.objects,
        claims=nodes.claims,
    )


def _empty_columns(schema: ResourceSchema) -> NodeColumns:
    amounts: Ints = np.zeros((len(schema), 0), dtype=np.int64)
    return NodeColumns(
        schema=schema,
        names=Names([]),
        allocatable=amounts,
        requested=amounts,
        alive=np.zeros(0, dtype=np.bool_),
        state=np.zeros(0, dtype=np.int8),
        taints=Codes.none(0),
        labels={},
        arrays={},
        images=Codes.none(0),
        bound=lambda: PlacedPods.none(schema),
    )

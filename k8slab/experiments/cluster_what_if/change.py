"""A change to a cluster, and its effect on the objects of a dump."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.sources import Source, name_of, split_sources
from k8slab.domain.pod_spec import ZONE
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.cluster_what_if.new_nodes import add_nodes, nodes_with_label
from k8slab.limits import NODES
from k8slab.units import counted, joined
from k8slab.validation import check_integer

Names = str | Sequence[str]

_LEGACY_ZONE = "failure-domain.beta.kubernetes.io/zone"
_MAX_NAMED = 3


@dataclass(frozen=True)
class Change:
    """Changes that are made together. See `ClusterWhatIf.change` for the fields."""

    drain: Names = ()
    lose_zone: Names = ()
    add_nodes: int = 0
    like: str | None = None
    apply: Source | None = None

    def __post_init__(self) -> None:
        check_integer(self.add_nodes, "add_nodes", 0)
        NODES.check(self.add_nodes, "add_nodes")
        if self.like is not None and not self.add_nodes:
            raise InputError(f"like={self.like!r} describes new nodes; also give the number of nodes to add")
        for key in ("drain", "lose_zone"):
            value = getattr(self, key)
            names = (value,) if isinstance(value, str) else value
            if not hasattr(names, "__iter__") or not all(isinstance(name, str) for name in names):
                raise InputError(f"{key}={value!r}; expected a name or a list of names")
            object.__setattr__(self, key, tuple(dict.fromkeys(names)))

    @property
    def edits_objects(self) -> bool:
        """Whether the change adds or replaces objects."""
        return bool(self.add_nodes) or self.apply is not None

    @property
    def only_adds_nodes(self) -> bool:
        """Whether the change consists of new nodes."""
        return bool(self.add_nodes) and not (self.drain or self.lose_zone or self.apply is not None)

    def edited(self, dump: Dump) -> Dump:
        """Return a copy of the dump with the new nodes and the manifests."""
        copy = dump.copy()
        if self.add_nodes:
            add_nodes(copy, self.add_nodes, self.like)
        for source in () if self.apply is None else split_sources(self.apply):
            copy.add_source(source)
        return copy

    def drained_nodes(self, dump: Dump) -> list[str]:
        """Return the names of the nodes to drain. Raises UnknownName or InputError if an entry matches none."""
        names = []
        for entry in self.drain:
            if "=" in entry:
                names += [node.name for node in nodes_with_label(dump, entry)]
            elif dump.get("Node", entry) is None:
                raise UnknownName("node", entry, [node.name for node in dump.of("Node")])
            else:
                names.append(entry)
        return list(dict.fromkeys(names))

    def lost_nodes(self, dump: Dump) -> list[str]:
        """Return the names of the nodes in the lost zones. Raises UnknownName or InputError for an unknown zone."""
        if not self.lose_zone:
            return []
        zones = {node.name: node.labels.get(ZONE) or node.labels.get(_LEGACY_ZONE) for node in dump.of("Node")}
        known = sorted({zone for zone in zones.values() if zone})
        if not known:
            raise InputError(f"{dump.origin}: no node has the label {ZONE}, so there is no zone to lose")
        for zone in self.lose_zone:
            if zone not in known:
                raise UnknownName("zone", zone, known)
        return [name for name, zone in zones.items() if zone in self.lose_zone]

    def __str__(self) -> str:
        steps = []
        if self.add_nodes:
            steps.append(f"add {counted(self.add_nodes, 'node')}{f' like {self.like}' if self.like else ''}")
        if self.apply is not None:
            steps.append(f"apply {_listed([name_of(source) for source in split_sources(self.apply)], 'input')}")
        if self.drain:
            steps.append(f"drain {_listed(self.drain, 'node')}")
        if self.lose_zone:
            steps.append(f"lose {'zone' if len(self.lose_zone) == 1 else 'zones'} {joined(self.lose_zone)}")
        return ", ".join(steps)


def _listed(names: Sequence[str], noun: str) -> str:
    return joined(names) if len(names) <= _MAX_NAMED else counted(len(names), noun)

"""A change to a cluster, and its effect on the objects of a dump."""

import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import Any

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.sources import UNNAMED, Source, name_of, split_sources
from k8slab.domain.cluster.manifest_taints import taints_as_text
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.taints import EFFECTS
from k8slab.errors import InputError, UnknownName
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi
from k8slab.limits import NODES
from k8slab.operations.what_if.applying.accepted import Pattern
from k8slab.operations.what_if.applying.manifest_files import Manifests, read_manifests
from k8slab.operations.what_if.applying.manifests import apply_manifests, restart
from k8slab.operations.what_if.applying.unchanged import mark_unchanged
from k8slab.operations.what_if.checks.object_quotas import check_object_quotas
from k8slab.operations.what_if.dry_run.validation import validate
from k8slab.operations.what_if.new_nodes import add_nodes, nodes_with_label
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.units import counted, joined, named_or_counted
from k8slab.validation import check_integer

Names = str | Sequence[str]

_LEGACY_ZONE = "failure-domain.beta.kubernetes.io/zone"
_TAINT = re.compile(
    rf"(?P<key>[\w./-]*\w)(?:=(?P<value>(?:[\w.-]*\w)?))?(?::(?P<effect>{'|'.join(EFFECTS)}))?(?P<removed>-)?",
    re.ASCII,
)


@dataclass(frozen=True)
class Change:
    """Changes that are made together. See `ClusterWhatIf.change` for the fields."""

    drain: Names = ()
    lose_zone: Names = ()
    add_nodes: int = 0
    like: str | None = None
    apply: Source | None = None
    namespace: str | None = None
    restart: Names = ()
    cordon: Names = ()
    taint: Mapping[str, Names] | None = None
    one_by_one: bool = False
    uncordon: bool = False
    lose_node: Names = ()
    with_autoscalers: bool = False
    catalogue: InstanceCatalogue | str | None = None
    accept: Names = ()
    server_dry_run: bool = False
    kubeconfig: str | os.PathLike[str] | None = None
    context: str | None = None

    def __post_init__(self) -> None:
        check_integer(self.add_nodes, "add_nodes", 0)
        NODES.check(self.add_nodes, "add_nodes")
        if self.like is not None and not self.add_nodes:
            raise InputError(f"like={self.like!r} describes new nodes; also give the number of nodes to add")
        for key in ("drain", "lose_zone", "lose_node", "restart", "cordon", "accept"):
            object.__setattr__(self, key, as_names(getattr(self, key), key))
        if self.namespace is not None and not (isinstance(self.namespace, str) and self.namespace):
            raise InputError(f"namespace={self.namespace!r}; expected a name")
        if not isinstance(self.taint, Mapping | None):
            raise InputError(f"taint={self.taint!r}; expected taints by node, as in {{'node-1': 'gpu:NoSchedule'}}")
        if self.one_by_one and not self.drain:
            raise InputError("one_by_one describes a drain; also give the nodes to drain")
        if self.uncordon and not self.one_by_one:
            raise InputError("uncordon applies between the drains of single nodes; also set one_by_one")
        if self.catalogue is not None and not self.with_autoscalers:
            raise InputError("catalogue has the instance types of an autoscaler; also set with_autoscalers")
        if self.accept and self.apply is None:
            raise InputError("accept names applied objects; also give the manifests to apply")
        for entry in self.accept:
            Pattern.parse(entry)
        if not isinstance(self.server_dry_run, bool):
            raise InputError(f"server_dry_run={self.server_dry_run!r}; expected True or False")
        if self.server_dry_run and self.apply is None:
            raise InputError("server_dry_run validates applied objects; also give the manifests to apply")
        if not self.server_dry_run and (self.kubeconfig is not None or self.context is not None):
            raise InputError("kubeconfig and context select the API server for a dry run; also set server_dry_run")

    @property
    def is_empty(self) -> bool:
        """Whether nothing changes."""
        return not (self.takes_nodes_away or self.edits_objects or self.with_autoscalers)

    @property
    def takes_nodes_away(self) -> bool:
        """Whether nodes are drained or lost."""
        return bool(self.drain or self.lose_zone or self.lose_node)

    @property
    def edits_objects(self) -> bool:
        """Whether the change adds or replaces objects."""
        return bool(self.add_nodes) or self._edits_existing_objects

    @property
    def only_adds_nodes(self) -> bool:
        """Whether the change consists of new nodes."""
        return bool(self.add_nodes) and not (self.takes_nodes_away or self._edits_existing_objects)

    @property
    def _edits_existing_objects(self) -> bool:
        return self.apply is not None or bool(self.restart or self.cordon or self.taint)

    def manifests(self, dump: Dump, schedulers: Collection[str] = (), *, progress: bool = False) -> Manifests | None:
        """Read any manifests, and leave out those that change nothing. Only this method contacts the API server."""
        if self.apply is None:
            return None
        manifests = read_manifests(dump, self.apply, self.namespace)
        if self.server_dry_run:
            with DryRunApi(self.kubeconfig, self.context) as api:
                return validate(api, manifests, schedulers, progress=progress)
        return replace(manifests, entries=mark_unchanged(manifests.entries, dump))

    def edited(self, dump: Dump, schedulers: Collection[str], manifests: Manifests | None = None) -> Dump:
        """Return a copy of the dump with the changed objects.

        schedulers : the names that the policy serves
        manifests  : the result of `manifests`, or a part of it; by default they are read now
        """
        manifests = manifests or self.manifests(dump, schedulers)
        copy = (dump if manifests is None else manifests.dump).copy()
        if self.add_nodes:
            add_nodes(copy, self.add_nodes, self.like)
        if manifests is not None:
            apply_manifests(copy, manifests, schedulers, node_pools=self.with_autoscalers)
        for name in self.restart:
            restart(copy, name, self.namespace)
        if self.apply is not None or self.restart:
            check_object_quotas(dump, copy)
        for name in select_nodes(self.cordon, dump, copy):
            copy.patch(_node(copy, name), {"unschedulable": True})
        for entry, taints in (self.taint or {}).items():
            texts = as_names(taints_as_text(taints, "taint"), "taint")
            for name, text in product(select_nodes([str(entry)], dump, copy), texts):
                node = _node(copy, name)
                copy.patch(node, {"taints": _changed_taints(node, text)})
        return copy

    def lost_nodes(self, original: Dump, edited: Dump) -> list[str]:
        """Return the names of the lost nodes. Raises UnknownName or InputError for an unknown node or zone."""
        names = select_nodes(self.lose_node, original, edited)
        if not self.lose_zone:
            return names
        zones = zones_by_node(edited)
        known = sorted(set(zones.values()))
        for zone in self.lose_zone:
            if zone not in known:
                raise UnknownName("zone", zone, known)
        return [*names, *(name for name, zone in zones.items() if zone in self.lose_zone and name not in names)]

    def __str__(self) -> str:
        steps = []
        if self.add_nodes:
            steps.append(f"add {counted(self.add_nodes, 'node')}{f' like {self.like}' if self.like else ''}")
        if self.apply is not None:
            names = [name_of(source) for source in split_sources(self.apply)]
            names = ["the given objects" if name == UNNAMED else name for name in names]
            steps.append(f"apply {named_or_counted(names, 'input')}")
        if self.restart:
            steps.append(f"restart {named_or_counted(self.restart, 'workload')}")
        if self.cordon:
            steps.append(f"cordon {named_or_counted(self.cordon, 'node')}")
        if self.taint:
            steps.append(f"change the taints of {named_or_counted(list(self.taint), 'node')}")
        if self.drain:
            action = "drain and uncordon" if self.uncordon else "drain"
            steps.append(f"{action} {named_or_counted(self.drain, 'node')}{' one by one' if self.one_by_one else ''}")
        if self.lose_zone:
            steps.append(f"lose {'zone' if len(self.lose_zone) == 1 else 'zones'} {joined(self.lose_zone)}")
        if self.lose_node:
            steps.append(f"lose {named_or_counted(self.lose_node, 'node')}")
        if self.with_autoscalers:
            return f"{', '.join(steps)}{' and ' if steps else ''}let the node autoscaler act"
        return ", ".join(steps)


def zones_by_node(dump: Dump) -> dict[str, str]:
    """Return the zone of each node that has one. Raises InputError if none does."""
    zones = {node.name: node.labels.get(ZONE) or node.labels.get(_LEGACY_ZONE) for node in dump.of("Node")}
    if not any(zones.values()):
        raise InputError(f"{dump.origin}: no node has the label {ZONE}, so there is no zone to lose")
    return {name: zone for name, zone in zones.items() if zone}


def select_nodes(entries: Iterable[str], original: Dump, edited: Dump) -> list[str]:
    """Return the nodes with these names or KEY=VALUE labels. A label selects only nodes of the original dump.

    Raises UnknownName or InputError if an entry matches no node.
    """
    names = []
    for entry in entries:
        if "=" in entry:
            names += [node.name for node in nodes_with_label(original, entry)]
        else:
            names.append(_node(edited, entry).name)
    return list(dict.fromkeys(names))


def _node(dump: Dump, name: str) -> ApiObject:
    node = dump.get("Node", name)
    if node is None:
        raise UnknownName("node", name, [node.name for node in dump.of("Node")])
    return node


def _changed_taints(node: ApiObject, text: str) -> list[Mapping[str, Any]]:
    """Return a node's taints after `kubectl taint --overwrite`. A trailing "-" removes a taint."""
    match = _TAINT.fullmatch(text)
    if match is None or not (match["effect"] or match["removed"]):
        raise InputError(f"taint {text!r}; expected KEY[=VALUE]:EFFECT, with one of the effects {', '.join(EFFECTS)}")
    taints = node.spec.items("taints")
    # Keep the taints that the text does not name. A text without an effect names every taint with its key.
    others = [
        taint.content
        for taint in taints
        if taint.text("key") != match["key"] or match["effect"] not in (None, taint.text("effect"))
    ]
    if not match["removed"]:
        return [*others, {"key": match["key"], "value": match["value"] or "", "effect": match["effect"]}]
    if len(others) == len(taints):
        raise InputError(f"node {node.name} has no taint {text.removesuffix('-')!r} to remove")
    return others


def as_names(value: Any, key: str) -> tuple[str, ...]:
    """Return the distinct names of an argument that takes one or several."""
    if isinstance(value, str):
        names: tuple[Any, ...] = (value,)
    elif isinstance(value, Iterable):
        names = tuple(value)
    else:
        names = (value,)
    if not all(isinstance(name, str) for name in names):
        raise InputError(f"{key}={value!r}; expected a name or a list of names")
    return tuple(dict.fromkeys(names))

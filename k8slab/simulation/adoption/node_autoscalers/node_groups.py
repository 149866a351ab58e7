"""Describe a node group by the nodes that it has in a dump."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.cluster.taints import taint_text
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT, SCALE_DOWN_DISABLED
from k8slab.simulation.adoption.node_autoscalers.autoscaler_config_maps import ListedGroup
from k8slab.simulation.adoption.node_descriptions import as_quantities, node_type
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL, InstanceType, NodeGroup
from k8slab.simulation.node_autoscaling.node_labels import TRANSIENT_TAINTS, node_labels
from k8slab.simulation.node_autoscaling.node_prices import NodePrices

_LABELS_OF_ONE_NODE: Final = (HOSTNAME, SCALE_DOWN_DISABLED, DO_NOT_DISRUPT)


class GroupReader:
    """Converts groups. `catalogue` has the prices and boot times of instance types."""

    def __init__(self, cluster: Cluster, catalogue: InstanceCatalogue | None, report: Report) -> None:
        self._cluster = cluster
        self._catalogue = catalogue
        self._report = report

    def read(self, listed: ListedGroup, nodes: Sequence[ApiObject]) -> NodeGroup | None:
        """Return a group whose new nodes are like most of these, or None if they have no CPU or memory."""
        rows = self._typical_rows(listed.name, nodes)
        observed = node_type(self._cluster, rows[0], {node.name: node for node in nodes})
        if observed is None:
            return None
        first, *others = (node_labels(self._cluster, row) for row in rows)
        labels = {
            key: value
            for key, value in first.items()
            if key not in _LABELS_OF_ONE_NODE and all(other.get(key) == value for other in others)
        }
        if not listed.min_size <= len(nodes) <= listed.max_size:
            self._report.add("group-size", f"{listed.name} ({len(nodes)}, not {listed.min_size} to {listed.max_size})")
        return NodeGroup(
            name=listed.name,
            instance_type=self._priced(self._without_static_pods(observed, rows[0]), listed.name, labels),
            min_size=min(listed.min_size, len(nodes)),
            max_size=max(listed.max_size, len(nodes)),
            initial=len(nodes),
            labels=labels,
            taints=[taint_text(taint) for taint in self._lasting_taints(rows)],
            zone=labels.get(ZONE, ""),
        )

    def _typical_rows(self, name: str, nodes: Sequence[ApiObject]) -> list[int]:
        """Return the nodes of the most common instance type and zone; only the ready ones, if there are any."""
        by_kind = defaultdict(list)
        for node in nodes:
            labels = node.labels
            by_kind[labels.get(TYPE_LABEL, ""), labels.get(ZONE, "")].append(self._cluster.names.row(node.name))
        kind, rows = max(by_kind.items(), key=lambda item: len(item[1]))
        if len(by_kind) > 1:
            self._report.add("mixed-group", f"{name} ({' in '.join(filter(None, kind))})")
        return [row for row in rows if self._cluster.states[row] == READY] or rows

    def _lasting_taints(self, rows: list[int]) -> list[Taint]:
        first, *others = (self._cluster.taints[row] or () for row in rows)
        shared = [taint for taint in first if all(taint in taints for taints in others)]
        return [taint for taint in shared if not taint.key.startswith(TRANSIENT_TAINTS)]

    def _without_static_pods(self, observed: InstanceType, row: int) -> InstanceType:
        """Subtract the requests of a node's static pods from its type.

        A real new node would run the same static pods, but no simulated controller creates them.
        """
        cluster = self._cluster
        if cluster.bound is None:
            return observed
        amounts = observed.amounts()
        for pod in np.flatnonzero(cluster.bound_node == row).tolist():
            spec = cluster.bound.specs[pod]
            is_static = spec is not None and spec.owner is not None and spec.owner.kind == "Node"
            if not is_static:
                continue
            for name, request in zip(cluster.bound.schema.names, cluster.bound.requests[pod].tolist(), strict=True):
                # A resource that the node has keeps at least one unit.
                least = min(amounts[name], 1)
                amounts[name] = max(amounts[name] - request, least)
        return replace(observed, resources=as_quantities(amounts), capacity=observed.capacity or observed.resources)

    def _priced(self, observed: InstanceType, group: str, labels: Mapping[str, str]) -> InstanceType:
        """Return an observed type with the catalog's price and boot time. An unlisted type keeps its estimate."""
        name = observed.name or group
        if self._catalogue is None or name not in self._catalogue:
            self._report.add("group-price", name)
            return replace(observed, name=name)
        listed = self._catalogue[name]
        if price := NodePrices(self._catalogue).of_node({**labels, TYPE_LABEL: name}):
            listed = replace(listed, price_per_hour=price.per_hour)
            if not price.is_known:
                self._report.add("group-spot-price", group)
        return replace(
            listed, resources=observed.resources, capacity=observed.capacity, labels={}, taints=(), limit=None
        )

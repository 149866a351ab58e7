"""Convert Karpenter NodePool objects (karpenter.sh/v1), and assign existing nodes to their pools.

The simulated Karpenter divides each pool into node groups: one per combination of instance type, zone and values of the
pool's custom labels. An existing node is managed if it is assigned to one of these groups. A "row" is the index of a
node in the cluster. A "drifted" node no longer matches its pool, so Karpenter replaces it.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE, DEFAULT_START, NODE_LIMIT, UNDERUTILIZED
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.domain.cluster.columns import Codes, Taint
from k8slab.domain.cluster.plausible_amounts import from_manifest, with_unit
from k8slab.domain.cluster.pod_spec import ZONE, PodSpec, Requirement
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.domain.cluster.taints import EFFECTS, taint_text
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT
from k8slab.simulation.adoption.node_autoscalers.drift import has_drifted
from k8slab.simulation.adoption.node_autoscalers.node_claims import (
    drifted_by_provider,
    karpenter_version,
    pod_event_ages,
    report_booting_nodes,
)
from k8slab.simulation.adoption.node_autoscalers.offered_types import offered_types
from k8slab.simulation.adoption.node_descriptions import node_type
from k8slab.simulation.adoption.provider_labels import is_provider_label, lacks_label
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import (
    GROUP_LABEL,
    PLATFORM_LABELS,
    TYPE_LABEL,
    InstanceType,
    NodeGroup,
)
from k8slab.simulation.node_autoscaling.karpenter import (
    MAX_GROUP_SIZE,
    MAX_MIN_VALUES,
    OFFERING_LABELS,
    POOL_LABEL,
    Karpenter,
    NodePool,
)
from k8slab.simulation.node_autoscaling.node_labels import node_labels, pod_specs
from k8slab.simulation.workloads.specs import Part
from k8slab.units import amount
from k8slab.validation import error_context

_OPERATORS: Final = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt", "Gte", "Lte")
_ON_DEMAND: Final = "on-demand"


def adopt_node_pools(
    dump: Dump, cluster: Cluster, parts: Sequence[Part], catalogue: InstanceCatalogue | None
) -> tuple[list[Karpenter], Cluster]:
    """Return a Karpenter with the dump's pools, and the cluster with the nodes of the pools labeled as theirs.

    Pools that no instance type suits are reported and left out. The list is empty if no pool remains.
    """
    reader = _PoolReader(dump, cluster, parts, catalogue)
    pools = [pool for item in dump.of("NodePool") if (pool := reader.read(item))]
    if not pools:
        return [], cluster
    ages = _node_ages(dump, [cluster.names[row] for row in reader.group_of_row])
    if dump.taken_ns is None and any(pool.expire_after != "Never" for pool in pools):
        dump.report.add("node-age", count=len(ages))
    starts = DEFAULT_START if dump.taken_ns is None else datetime.fromtimestamp(dump.taken_ns / SECOND_NS, UTC)
    event_ages = _pod_event_ages(dump, pools, [cluster.names[row] for row in reader.group_of_row])
    karpenter = Karpenter(
        node_pools=pools,
        node_ages=ages or None,
        starts=starts,
        pod_event_ages=event_ages or None,
        version=karpenter_version(dump),
    )
    report_booting_nodes(dump)
    if POOL_LABEL not in cluster.labels:
        return [karpenter], cluster

    # Label each managed node with its group. A node that has a pool label but no group is reported.
    for row in np.flatnonzero(cluster.labels[POOL_LABEL].codes >= 0).tolist():
        if row not in reader.group_of_row:
            dump.report.add("unmanaged-node", cluster.names[row])
    groups = Codes.of(reader.group_of_row.get(row) for row in range(len(cluster)))
    return [karpenter], replace(cluster, labels={**cluster.labels, GROUP_LABEL: groups})


def _node_ages(dump: Dump, names: list[str]) -> dict[str, float]:
    """Return the age of each of these nodes in seconds, at the time of the dump."""
    nodes = [node for name in names if (node := dump.get("Node", name))]
    created = {node.name: at_ns for node in nodes if (at_ns := node.metadata.timestamp_ns("creationTimestamp"))}
    now_ns = max(*created.values(), dump.taken_ns or 0, 0)
    return {name: (now_ns - at_ns) / SECOND_NS for name, at_ns in created.items()}


def _pod_event_ages(dump: Dump, pools: list[NodePool], names: list[str]) -> dict[str, float]:
    """Return the result of `pod_event_ages`, and report the other nodes if their pool has a delay."""
    ages = pod_event_ages(dump, names)
    delayed = {pool.name for pool in pools if pool.delays_consolidation}
    for name in names:
        if name not in ages and (node := dump.get("Node", name)) and node.labels.get(POOL_LABEL) in delayed:
            dump.report.add("no-node-claim", name)
    return ages


class _PoolReader:
    """Converts NodePools. `group_of_row` has the node group of each node that a converted pool manages.

    A requirement of a pool is on one of four kinds of label:

    - A label that the instance types describe, such as the architecture. The requirement selects types.
    - The zone. The requirement selects zones.
    - Any other label that the cloud provider sets. Its value is unknown, so the requirement is reported, unless the
      types certainly lack the label.
    - A custom label, which is any other label. The pool chooses its value when it launches a node.

    `read` adds the nodes of each pool to `group_of_row`, so that mapping is complete only after all pools are read.
    """

    def __init__(
        self, dump: Dump, cluster: Cluster, parts: Sequence[Part], catalogue: InstanceCatalogue | None
    ) -> None:
        self._cluster = cluster
        self._report = dump.report
        self._drifted_by_provider = drifted_by_provider(dump)
        self._has_catalogue = catalogue is not None
        self._nodes = {node.name: node for node in dump.of("Node")}
        running = [] if cluster.bound is None else [cluster.bound]
        specs = {spec for part in (*parts, *running) for spec in pod_specs(part)}
        # `_selected` has every requirement or preference that any pod has for the labels of a node.
        self._selected = sorted({rule for spec in specs for rule in _node_rules(spec)}, key=repr)
        # The instance types need only the provider labels that a pool or a pod refers to.
        required = (rule for pool in dump.of("NodePool") for rule in _requirements(pool))
        keys = dict.fromkeys(rule.key for rule in (*required, *self._selected))
        self._types = offered_types(cluster, self._nodes, catalogue, keys, dump.report)
        # `_described` has the keys of the labels whose values are known for the instance types.
        self._described = {TYPE_LABEL, CAPACITY_TYPE, *PLATFORM_LABELS}.union(*(item.labels for item in self._types))
        self.group_of_row: dict[int, str] = {}

    def read(self, pool: ApiObject) -> NodePool | None:
        """Return a pool, or None if it cannot launch any node."""
        requirements = _requirements(pool)
        template = pool.spec.inside("template")

        # Find what the pool can launch: instance types, zones and values of custom labels.
        types = [item for item in self._types if all(self._suits(item, rule) for rule in requirements)]
        on_zones = [rule for rule in requirements if rule.key == ZONE]
        zones = _zones(self._cluster, on_zones)
        column = self._cluster.labels.get(POOL_LABEL)
        rows = [] if column is None else np.flatnonzero(column.equals(pool.name)).tolist()
        members = {row: node_labels(self._cluster, row) for row in rows}
        labels = template.inside("metadata").pairs("labels") or {}
        choices = self._label_choices(pool, requirements, labels, members.values())
        # The pool is unusable if its requirements exclude every type, every value of a label, or every zone.
        excludes_all_zones = on_zones and self._cluster.zones and not zones
        if not types or not all(choices.values()) or excludes_all_zones:
            self._report.add("no-instance-type", pool.name)
            return None
        if template.inside("metadata", "annotations").get(DO_NOT_DISRUPT) in ("true", True):
            labels[DO_NOT_DISRUPT] = "true"

        # Convert the pool, and assign its existing nodes to its groups.
        self._report_ignored(pool)
        min_values = self._min_values(pool, types)
        drifted = self._drifted_nodes(pool, requirements, rows)
        drifted_types = list({item.name: item for item in drifted.values()}.values())
        with error_context(pool):
            converted = NodePool(
                name=pool.name,
                instance_types=types,
                zones=zones,
                label_choices=choices or None,
                labels={key: value for key, value in labels.items() if key not in choices},
                drifted_types=drifted_types or None,
                min_values=min_values or None,
                **_settings(pool),
            )
            current = {row: existing_labels for row, existing_labels in members.items() if row not in drifted}
            self._assign(current, converted.groups(types), list(choices))
            self._assign_drifted(drifted, converted.groups([], drifted_types))
            return self._with_bounds(converted, pool, types, [row for row in rows if row not in self.group_of_row])

    def _assign_drifted(self, drifted: Mapping[int, InstanceType], groups: Sequence[NodeGroup]) -> None:
        """Put each drifted node into the group of its instance type."""
        group_of_type = {group.instance_type.name: group.name for group in groups}
        self.group_of_row |= {row: group_of_type[item.name] for row, item in drifted.items()}

    def _drifted_nodes(
        self, pool: ApiObject, requirements: list[Requirement], rows: list[int]
    ) -> dict[int, InstanceType]:
        """Return the instance type of each drifted node, by row, and report these nodes."""
        offered = {_type_key(_labels_of(item)): item for item in self._types}
        drifted = {}
        for row in rows:
            node = self._nodes[self._cluster.names[row]]
            is_drifted = node.name in self._drifted_by_provider or has_drifted(node, pool, requirements)
            if TYPE_LABEL not in node.labels or not is_drifted:
                continue
            if listed := offered.get(_type_key(node.labels)):
                drifted[row] = listed
                self._report.add("drifted-node", node.name)
            elif observed := node_type(self._cluster, row, self._nodes):
                drifted[row] = observed
                self._report.add("drifted-node", f"{node.name} (at an estimated price)")
        return drifted

    def _suits(self, instance_type: InstanceType, rule: Requirement) -> bool:
        """Return whether a type meets a requirement. A requirement on a label that is unknown excludes no type."""
        is_known = rule.key in self._described or lacks_label(instance_type, rule.key)
        return not is_known or _satisfies(_labels_of(instance_type), [rule])

    def _label_choices(
        self,
        pool: ApiObject,
        requirements: list[Requirement],
        fixed: Mapping[str, str],
        members: Iterable[Mapping[str, str]],
    ) -> dict[str, list[str]]:
        """Return the values that the pool can give to each of its custom labels, and report unknown provider labels.

        fixed   : the labels of the pool's template. Such a label can have only its value there
        members : the labels of each existing node of the pool

        An empty list means that no value meets the requirements. A label that must not exist has no entry.
        """
        choices = {}
        for key in dict.fromkeys(rule.key for rule in requirements if rule.key not in (*self._described, ZONE)):
            rules = [rule for rule in requirements if rule.key == key]
            if is_provider_label(key):
                if not all(lacks_label(item, key) for item in self._types):
                    self._report.add("node-pool-setting", f"the requirement on {key} of {pool.name}")
            elif all(rule.operator != "DoesNotExist" for rule in rules):
                in_use = [labels[key] for labels in members if key in labels]
                values = [fixed[key]] if key in fixed else _candidate_values(rules, self._selected, in_use)
                choices[key] = [value for value in dict.fromkeys(values) if _satisfies({key: value}, rules)]
        return choices

    def _report_ignored(self, pool: ApiObject) -> None:
        spec = pool.spec.inside("template", "spec")
        if spec.get("startupTaints"):
            self._report.add("node-pool-setting", f"startupTaints of {pool.name}")

    def _min_values(self, pool: ApiObject, types: list[InstanceType]) -> dict[str, int]:
        """Return the pool's minValues by label, and report those that the known types cannot answer."""
        min_values: dict[str, int] = {}
        for entry in pool.spec.inside("template", "spec").items("requirements"):
            key = entry.required_text("key")
            if entry.get("minValues") is None or key in OFFERING_LABELS:
                continue
            count = entry.integer("minValues", 1, MAX_MIN_VALUES)
            # Without a catalog, the types are a small part of the provider's, and would seem too few.
            if self._has_catalogue and any(key in _labels_of(item) for item in types):
                min_values[key] = max(count, min_values.get(key, 0))
            else:
                self._report.add("node-pool-setting", f"minValues of {pool.name} for {key}")
        return min_values

    def _assign(self, members: Mapping[int, Mapping[str, str]], groups: Sequence[NodeGroup], own: list[str]) -> None:
        """Assign each node to a group in `group_of_row`. A node for which no group exists stays unmanaged.

        members : the labels of each node, by row
        own     : the keys of the pool's custom labels

        Among the groups with the node's instance type, capacity type and zone, the node gets the first group that
        agrees with it in the most custom labels.
        """
        candidates: dict[tuple[str, str, str], list[NodeGroup]] = {}
        for group in groups:
            labels = _labels_of(group.instance_type)
            candidates.setdefault((labels[TYPE_LABEL], labels[CAPACITY_TYPE], group.zone), []).append(group)
        for row, member_labels in members.items():
            type_name = member_labels.get(TYPE_LABEL, "")
            capacity_type = member_labels.get(CAPACITY_TYPE, _ON_DEMAND)
            zone_name = member_labels.get(ZONE, "")
            found = candidates.get((type_name, capacity_type, zone_name), [])
            if found:
                agreeing_counts = [sum(group.labels[key] == member_labels.get(key) for key in own) for group in found]
                best = agreeing_counts.index(max(agreeing_counts))
                self.group_of_row[row] = found[best].name

    def _with_bounds(
        self, converted: NodePool, pool: ApiObject, types: list[InstanceType], unmanaged: list[int]
    ) -> NodePool:
        """Return the pool with its limits and replicas, reduced by what its unmanaged nodes (given by row) use."""
        used = [item.capacity_amounts() for row in unmanaged if (item := node_type(self._cluster, row, self._nodes))]
        limits: dict[str, Any] = {}
        for name, value in pool.spec.quantities("limits").items():
            if name == NODE_LIMIT:
                limits[name] = max(int(value) - len(unmanaged), 0)
            elif any(name in item.amounts() for item in types):  # no other limit can be reached
                limit = amount(name, from_manifest(name, value, f"{pool}: limits", math.inf))
                limits[name] = with_unit(name, max(limit - sum(amounts.get(name, 0) for amounts in used), 0))
        if pool.spec.get("replicas") is None:
            return replace(converted, limits=limits)
        replicas = max(pool.spec.integer("replicas", 0, MAX_GROUP_SIZE) - len(unmanaged), 0)
        return replace(converted, limits=limits, replicas=replicas)


def _settings(pool: ApiObject) -> dict[str, Any]:
    """Return the arguments of NodePool that do not depend on the cluster."""
    spec, disruption = pool.spec.inside("template", "spec"), pool.spec.inside("disruption")
    policy = disruption.text("consolidationPolicy") or UNDERUTILIZED
    return {
        "weight": pool.spec.integer("weight", 0, 100, 0),
        "taints": [_taint(entry) for entry in spec.items("taints")],
        "consolidation_policy": UNDERUTILIZED if policy == "WhenUnderutilized" else policy,  # its name in v1beta1
        "consolidate_after": disruption.text("consolidateAfter") or 0,
        # The default budget applies to an absent field, and an empty list sets no limit.
        "budgets": [{}] if disruption.get("budgets") is None else list(map(_budget, disruption.items("budgets"))),
        "expire_after": spec.text("expireAfter") or disruption.text("expireAfter") or "720h",
        "termination_grace_period": spec.text("terminationGracePeriod") or None,
    }


def _node_rules(spec: PodSpec) -> Iterator[Requirement]:
    """Yield everything that a pod requires or prefers of a node's labels."""
    yield from (Requirement(key, "In", (value,)) for key, value in spec.node_selector)
    for term in (*(spec.node_required or ()), *(term for _, term in spec.node_preferred)):
        yield from term.expressions


def _candidate_values(rules: list[Requirement], selected: list[Requirement], in_use: list[str]) -> list[str]:
    """Return the values of a label that are worth offering. The first is for pods that select none.

    rules    : the pool's requirements on the label
    selected : the requirements and preferences of pods, on any label
    in_use   : the values that the pool's existing nodes have
    """
    if listed := [value for rule in rules if rule.operator == "In" for value in rule.values]:
        return listed
    # Karpenter draws a random number within the pool's bounds unless a pod names a value. Here, "0" stands for such a
    # number, and each bound adds the nearest number that satisfies it.
    nearest_to_bounds: list[str] = []
    named_by_pods: list[str] = []
    key = rules[0].key
    for rule in (*rules, *selected):
        if rule.key != key:
            continue
        if rule.operator == "In":
            named_by_pods.extend(rule.values)
        elif rule.operator in ("Gt", "Lt"):
            step = 1 if rule.operator == "Gt" else -1
            nearest_to_bounds.extend([str(int(bound) + step) for bound in rule.values if bound.isdecimal()])
    return ["0", *nearest_to_bounds, *named_by_pods, *in_use]


def _requirements(pool: ApiObject) -> list[Requirement]:
    return list(map(_requirement, pool.spec.inside("template", "spec").items("requirements")))


def _requirement(entry: Fields) -> Requirement:
    """Convert a requirement. Karpenter's operators Gte and Lte become Gt and Lt with the neighboring integer."""
    key, operator, values = entry.required_text("key"), entry.choice("operator", _OPERATORS), entry.texts("values")
    if operator not in ("Gte", "Lte"):
        return Requirement(key, operator, values)
    if len(values) != 1 or not values[0].isdecimal():
        entry.fail("values", list(values), "one integer")
    if operator == "Lte":
        return Requirement(key, "Lt", (str(int(values[0]) + 1),))
    # Every value is at least 0, so "Gte 0" only requires that the label exists.
    return Requirement(key, "Gt", (str(int(values[0]) - 1),)) if int(values[0]) else Requirement(key, "Exists")


def _satisfies(labels: Mapping[str, str], requirements: Iterable[Requirement]) -> bool:
    return all(node_value_matches(rule, labels.get(rule.key)) for rule in requirements)


def _labels_of(instance_type: InstanceType) -> dict[str, str]:
    return {**PLATFORM_LABELS, CAPACITY_TYPE: _ON_DEMAND, TYPE_LABEL: instance_type.name, **instance_type.labels}


def _type_key(labels: Mapping[str, str]) -> tuple[str, str]:
    return labels.get(TYPE_LABEL, ""), labels.get(CAPACITY_TYPE, _ON_DEMAND)


def _zones(cluster: Cluster, requirements: list[Requirement]) -> list[str]:
    named = [zone for rule in requirements if rule.operator == "In" for zone in rule.values]
    return [zone for zone in dict.fromkeys((*cluster.zones, *named)) if _satisfies({ZONE: zone}, requirements)]


def _taint(entry: Fields) -> str:
    return taint_text(Taint(entry.required_text("key"), entry.text("value"), entry.choice("effect", EFFECTS)))


def _budget(entry: Fields) -> dict[str, Any]:
    return {**entry.content, "nodes": str(entry.content.get("nodes", "10%"))}

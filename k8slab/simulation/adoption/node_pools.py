"""Convert Karpenter NodePool objects (karpenter.sh/v1), and assign existing nodes to their pools."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.pools import CAPACITY_TYPE, UNDERUTILIZED
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.columns import Codes, Taint
from k8slab.domain.pod_spec import ZONE, Requirement
from k8slab.domain.resources import CPU, MEMORY, is_gpu, unit_of
from k8slab.domain.selectors import node_value_matches
from k8slab.domain.taints import EFFECTS, taint_text
from k8slab.errors import InputError
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import GROUP_LABEL, PLATFORM_LABELS, TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL, Karpenter, NodePool

_OPERATORS: Final = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt", "Gte", "Lte")
_ON_DEMAND: Final = "on-demand"
# Cloud providers describe instance types with labels of these prefixes, such as karpenter.k8s.aws/instance-cpu.
_PROVIDER_PREFIXES: Final = ("karpenter.k8s.", "karpenter.azure.com/", "eks.amazonaws.com/instance-")
_REGION: Final = "topology.kubernetes.io/region"
# Prices per hour for types without one, of the order of the example catalog's.
_CORE_PRICE, _GIB_PRICE, _GPU_PRICE, _SPOT_FACTOR = 0.033, 0.0045, 0.7, 0.35


def adopt_node_pools(
    pools: Sequence[ApiObject], cluster: Cluster, catalogue: InstanceCatalogue | None, report: Report
) -> tuple[list[Karpenter], Cluster]:
    """Return a Karpenter with these pools, and the cluster with the nodes of the pools labeled as theirs.

    Pools that no instance type suits are reported and left out. The list is empty if no pool remains.
    """
    types = _default_types(cluster, report) if catalogue is None else list(catalogue.values())
    converted = [pool for item in pools if (pool := _node_pool(item, types, cluster, report))]
    if not converted:
        return [], cluster
    karpenter = Karpenter(node_pools=converted)
    return [karpenter], _with_groups(cluster, karpenter, report)


def _default_types(cluster: Cluster, report: Report) -> list[InstanceType]:
    """Return the types of the nodes, or else the example catalog. Each is also offered as spot capacity, TYPE-spot."""
    types = _types_of_nodes(cluster)
    report.add("estimated-price", "those of the nodes" if types else "the example catalog")
    types = types or list(InstanceCatalogue.example().values())
    return [*types, *map(_as_spot, types)]


def _as_spot(on_demand: InstanceType) -> InstanceType:
    labels = {TYPE_LABEL: on_demand.name, **on_demand.labels, CAPACITY_TYPE: "spot"}
    price = on_demand.price_per_hour * _SPOT_FACTOR
    return replace(on_demand, name=f"{on_demand.name}-spot", price_per_hour=price, labels=labels)


def _node_pool(pool: ApiObject, types: list[InstanceType], cluster: Cluster, report: Report) -> NodePool | None:
    template, disruption = pool.spec.inside("template"), pool.spec.inside("disruption")
    spec = template.inside("spec")
    requirements = list(map(_requirement, spec.items("requirements")))
    described = {TYPE_LABEL, CAPACITY_TYPE, *PLATFORM_LABELS, *(key for item in types for key in item.labels)}
    on_types = [rule for rule in requirements if rule.key in described]
    allowed = [item for item in types if _satisfies(_labels_of(item), on_types)]
    if not allowed:
        report.add("no-instance-type", pool.name)
        return None
    others = [rule for rule in requirements if rule.key not in described and rule.key != ZONE]
    labels = {**_custom_labels(pool, others, report), **(template.inside("metadata").pairs("labels") or {})}
    limits = {name: pool.spec.inside("limits").get(name) for name in pool.spec.quantities("limits")}
    for name in [name for name in limits if name not in cluster.schema.names]:
        report.add("node-pool-setting", f"limits.{name} of {pool.name}")
        del limits[name]
    if pool.spec.get("replicas") is not None:
        report.add("node-pool-setting", f"replicas of {pool.name}")
    if spec.get("startupTaints"):
        report.add("node-pool-setting", f"startupTaints of {pool.name}")
    if any(entry.get("minValues") is not None for entry in spec.items("requirements")):
        report.add("node-pool-setting", f"minValues of {pool.name}")
    policy = disruption.text("consolidationPolicy") or UNDERUTILIZED
    arguments: dict[str, Any] = {
        "weight": pool.spec.integer("weight", 0, 100, 0),
        "taints": [_taint(entry) for entry in spec.items("taints")],
        "zones": _zones(cluster, [rule for rule in requirements if rule.key == ZONE]),
        "consolidation_policy": UNDERUTILIZED if policy == "WhenUnderutilized" else policy,  # its name in v1beta1
        "consolidate_after": disruption.text("consolidateAfter") or 0,
        "budgets": [_budget(entry) for entry in disruption.items("budgets")] or [{}],
        "expire_after": spec.text("expireAfter") or disruption.text("expireAfter") or "720h",
        "termination_grace_period": spec.text("terminationGracePeriod") or None,
    }
    try:
        return NodePool(name=pool.name, instance_types=allowed, labels=labels, limits=limits, **arguments)
    except InputError as error:
        raise InputError(f"{pool}: {error}") from error


def _requirement(entry: Fields) -> Requirement:
    key, operator, values = entry.required_text("key"), entry.choice("operator", _OPERATORS), entry.texts("values")
    if operator not in ("Gte", "Lte"):
        return Requirement(key, operator, values)
    if len(values) != 1 or not values[0].isdecimal():
        entry.fail("values", list(values), "one integer")
    if operator == "Lte":
        return Requirement(key, "Lt", (str(int(values[0]) + 1),))
    return Requirement(key, "Gt", (str(int(values[0]) - 1),)) if int(values[0]) else Requirement(key, "Exists")


def _satisfies(labels: Mapping[str, str], requirements: Iterable[Requirement]) -> bool:
    return all(node_value_matches(rule, labels.get(rule.key)) for rule in requirements)


def _labels_of(instance_type: InstanceType) -> dict[str, str]:
    return {**PLATFORM_LABELS, CAPACITY_TYPE: _ON_DEMAND, TYPE_LABEL: instance_type.name, **instance_type.labels}


def _custom_labels(pool: ApiObject, requirements: Iterable[Requirement], report: Report) -> dict[str, str]:
    """Return the node labels that follow from requirements on keys that no instance type has."""
    labels = {}
    for rule in requirements:
        if rule.operator == "In" and len(rule.values) == 1 and not rule.key.startswith(_PROVIDER_PREFIXES):
            labels[rule.key] = rule.values[0]
        else:
            report.add("node-pool-setting", f"the requirement on {rule.key} of {pool.name}")
    return labels


def _zones(cluster: Cluster, requirements: list[Requirement]) -> list[str]:
    named = [zone for rule in requirements if rule.operator == "In" for zone in rule.values]
    return [zone for zone in dict.fromkeys((*cluster.zones, *named)) if _satisfies({ZONE: zone}, requirements)]


def _taint(entry: Fields) -> str:
    return taint_text(Taint(entry.required_text("key"), entry.text("value"), entry.choice("effect", EFFECTS)))


def _budget(entry: Fields) -> dict[str, Any]:
    return {**entry.content, "nodes": str(entry.content.get("nodes", "10%"))}


def _node_labels(cluster: Cluster, row: int) -> dict[str, str]:
    return {key: value for key, column in cluster.labels.items() if (value := column[row]) is not None}


def _types_of_nodes(cluster: Cluster) -> list[InstanceType]:
    """Return each instance type that a node has."""
    column = cluster.labels.get(TYPE_LABEL)
    if column is None:
        return []
    types = []
    codes, first_rows = np.unique(column.codes, return_index=True)
    for row in first_rows[codes >= 0].tolist():
        amounts = dict(zip(cluster.schema.names, cluster.allocatable[:, row].tolist(), strict=True))
        if not (amounts[CPU] and amounts[MEMORY]):
            continue
        labels = {key: value for key, value in _node_labels(cluster, row).items() if _describes_type(key)}
        resources = {name: f"{value}m" if unit_of(name) == "milli" else value for name, value in amounts.items()}
        name, price = labels[TYPE_LABEL], _estimated_price(amounts)
        types.append(InstanceType(name=name, resources=resources, price_per_hour=price, labels=labels))
    return types


def _describes_type(label: str) -> bool:
    is_provider_label = label.startswith(_PROVIDER_PREFIXES) and ("/instance-" in label or "/sku-" in label)
    return is_provider_label or label in (TYPE_LABEL, _REGION, *PLATFORM_LABELS)


def _estimated_price(amounts: Mapping[str, int]) -> float:
    gpus = sum(value / 1000 if unit_of(name) == "milli" else value for name, value in amounts.items() if is_gpu(name))
    return round(amounts[CPU] / 1000 * _CORE_PRICE + amounts[MEMORY] / 2**30 * _GIB_PRICE + gpus * _GPU_PRICE, 4)


def _with_groups(cluster: Cluster, karpenter: Karpenter, report: Report) -> Cluster:
    """Label each node of a pool with the node group for its type, capacity type and zone."""
    if POOL_LABEL not in cluster.labels:
        return cluster
    groups = {}
    for group in karpenter.groups:
        labels = _labels_of(group.instance_type)
        groups[group.labels[POOL_LABEL], labels[TYPE_LABEL], labels[CAPACITY_TYPE], group.zone] = group.name
    names: list[str | None] = [None] * len(cluster)
    for row in np.flatnonzero(cluster.labels[POOL_LABEL].codes >= 0).tolist():
        labels = {CAPACITY_TYPE: _ON_DEMAND, TYPE_LABEL: "", ZONE: "", **_node_labels(cluster, row)}
        names[row] = groups.get((labels[POOL_LABEL], labels[TYPE_LABEL], labels[CAPACITY_TYPE], labels[ZONE]))
        if names[row] is None:
            report.add("unmanaged-node", cluster.names[row])
    return replace(cluster, labels={**cluster.labels, GROUP_LABEL: Codes.of(names)})

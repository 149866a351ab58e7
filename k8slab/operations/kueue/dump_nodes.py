"""Read what topology-aware scheduling sees of the nodes of a dump, and what its admitted Workloads hold on them."""

from collections.abc import Mapping
from typing import Final

import numpy as np

from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.columns import node_table
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.pods import PodReader, is_finished, node_of
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kueue.topology import assigned_domains
from k8slab.domain.kueue.config import KueueConfig
from k8slab.domain.kueue.nodes import Assigned, Nodes, NodeUsage, Placement
from k8slab.domain.kueue.quota import Workload
from k8slab.operations.kueue.workloads import holds_quota, owned_objects

# The annotation of a pod that names its Workload.
_WORKLOAD: Final = "kueue.x-k8s.io/workload"


def read_nodes(dump: Dump, config: KueueConfig) -> NodeUsage:
    """Return the nodes with the usage of all pods, except the pods of Workloads with a topology assignment."""
    objects = ExtendedResources(dump.copy()).nodes()
    table = node_table(objects)
    resources = table.schema.names
    # By node and resource, the allocatable amount minus the requests of the pods that are counted below.
    unclaimed = table.allocatable.T.copy()
    assigned = [obj for obj in dump.kueue_objects("Workload") if holds_quota(obj) and _assignments(obj, config)]
    owned = set(owned_objects(assigned, dump))
    names = {(obj.namespace, obj.name) for obj in assigned}
    reader = PodReader(bound=True, minor=minor_version(dump))
    for pod in dump.of("Pod"):
        row = table.names.row(node_of(pod))
        is_assigned = pod in owned or (pod.namespace, pod.metadata.inside("annotations").text(_WORKLOAD)) in names
        if row >= 0 and not is_finished(pod) and not is_assigned:
            request = reader.read(pod).request
            unclaimed[row] -= [request.get(name, 0) for name in resources]
    is_ready = np.array([*map(_is_ready, objects)], dtype=np.bool_)
    return NodeUsage(config.flavors, Nodes(table.names, resources, table.labels, table.taints, is_ready), unclaimed)


def _is_ready(node: ApiObject) -> bool:
    """Return whether a node is ready and not cordoned. A node written by hand without conditions counts as ready."""
    conditions = [condition for condition in node.status.items("conditions") if condition.text("type") == "Ready"]
    return not node.spec.flag("unschedulable") and all(
        condition.get("status") in ("True", True) for condition in conditions
    )


def _assignments(obj: ApiObject, config: KueueConfig) -> Mapping[str, tuple[str, Fields]]:
    """Return by pod set the flavor and the topologyAssignment of an admitted Workload."""
    found = {}
    topologies = config.topologies
    for pod_set in obj.status.inside("admission").items("podSetAssignments"):
        flavors = [name for name in (pod_set.pairs("flavors") or {}).values() if name in topologies]
        if flavors and pod_set.get("topologyAssignment"):
            found[pod_set.text("name") or "main"] = flavors[0], pod_set.inside("topologyAssignment")
    return found


def held_nodes(obj: ApiObject, workload: Workload, config: KueueConfig, nodes: NodeUsage) -> Placement:
    """Return the placement of an admitted Workload, without the domains that no longer exist."""
    placement = {}
    needs = {pod_set.name: pod_set.needs for pod_set in workload.pod_sets}
    for name, (flavor, assignment) in _assignments(obj, config).items():
        if name not in needs:
            assignment.owner.spec.fail("podSets", ",".join(needs), f"the admitted pod set {name} among them")
        rows: list[int] = []
        for selector, count in assigned_domains(assignment):
            # `node_for` returns a list, which is empty if the domain no longer exists.
            rows += nodes.node_for(flavor, selector) * count
        placement[name] = Assigned(flavor, needs[name], np.array(rows, dtype=np.int64))
    return placement

"""Find the nodes of each group of cluster-autoscaler.

A "pool" is a set of nodes that the user has created at the cloud provider, and a label of each node names its pool. A
"group" is what the autoscaler scales. A pool has one group, or several, such as one per zone. A dump does not say which
group a node is in. However, providers derive the names of groups and machines from the name of the pool, so this module
matches the names.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.node_autoscaling.disruption_labels import CONTROL_PLANE_ROLES
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL
from k8slab.simulation.adoption.node_autoscalers.autoscaler_config_maps import ListedGroup
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL
from k8slab.simulation.node_autoscaling.node_labels import VIRTUAL_LABELS

# The labels and annotations that name a node's pool. The first that a node has counts.
POOL_KEYS: Final = (
    "eks.amazonaws.com/nodegroup", "alpha.eksctl.io/nodegroup-name", "cloud.google.com/gke-nodepool",
    "kubernetes.azure.com/agentpool", "agentpool", "kops.k8s.io/instancegroup", "cluster.x-k8s.io/deployment-name",
    "cluster.x-k8s.io/owner-name", "worker.gardener.cloud/pool", "doks.digitalocean.com/node-pool-id",
    "k8s.scaleway.com/pool", "lke.linode.com/pool-id", "alibabacloud.com/nodepool-id", "hcloud/node-group",
    "magnum.openstack.org/nodegroup", "oci.oraclecloud.com/node-pool-id", "oci.oraclecloud.com/instancepool-id",
    GROUP_LABEL, "nodegroup",
)  # fmt: skip
# The annotations with the name of a node's Machine or MachineSet, in Cluster API and OpenShift.
_MACHINE_KEYS: Final = ("cluster.x-k8s.io/owner-name", "cluster.x-k8s.io/machine", "machine.openshift.io/machine")
# The names that EKS, eksctl, AKS and kOps give to the group of a pool.
_GROUP_OF_POOL: Final = re.compile(
    r"eks-(.+)-[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|eksctl-.+?-nodegroup-(.+)-NodeGroup-\w+"
    r"|aks-(\w+)-[0-9]+-vmss|([\w-]+)\.[\w.-]+"
)


def nodes_by_pool(nodes: Iterable[ApiObject]) -> dict[str, list[ApiObject]]:
    """Return the worker nodes by the name of their pool, which is "" if no label tells it."""
    pools = defaultdict(list)
    for node in filter(_is_worker, nodes):
        pools[_pool_of(node)].append(node)
    return dict(pools)


def group_name(node: ApiObject) -> str:
    """Return the name of a node's NodePool or node group, or "" if no label tells it."""
    return node.labels.get(POOL_LABEL) or _pool_of(node)


def find_members(
    nodes: Iterable[ApiObject], groups: Sequence[ListedGroup], report: Report
) -> dict[str, list[ApiObject]]:
    """Return the nodes of each group that has any, by its name.

    A node belongs to the group that its machine is named after, or else to the only suitable group that is named after
    its pool. A group that remains without nodes is matched with a pool by its size, if that is unambiguous.
    """
    pools = nodes_by_pool(nodes)
    # A group that is known to be empty cannot have members.
    inhabited = [group for group in groups if group.registered != 0 or group.target]
    pool_of_group = {group.name: _pool_named_by(group.name, pools) for group in inhabited}
    members = defaultdict(list)
    unmatched = defaultdict(list)
    for pool, pool_nodes in pools.items():
        groups_of_pool = [group for group, its_pool in pool_of_group.items() if pool and its_pool == pool]
        for node in pool_nodes:
            if name := _group_of_machine(node, pool_of_group.keys()) or _only_group_for(node, groups_of_pool):
                members[name].append(node)
            else:
                unmatched[pool].append(node)

    without_members = [group for group in inhabited if group.name not in members]
    return dict(members) | _guess_by_size(without_members, list(unmatched.values()), report)


def _guess_by_size(
    groups: list[ListedGroup], pools: list[list[ApiObject]], report: Report
) -> dict[str, list[ApiObject]]:
    """Give a group the nodes of a pool if no other pool and no other group can have the same number of nodes.

    `groups` have no members yet, and `pools` has the nodes of each pool that have no group yet.
    """
    guessed = {}
    for group in groups:
        similar_pools = [nodes for nodes in pools if _may_be_equal(group.registered, len(nodes))]
        similar_groups = [other for other in groups if _may_be_equal(group.registered, other.registered)]
        # The group itself is among the similar groups.
        if len(similar_pools) == 1 and len(similar_groups) == 1:
            guessed[group.name] = similar_pools[0]
            report.add("guessed-group", group.name)
    return guessed


def _may_be_equal(size: int | None, other: int | None) -> bool:
    """Compare two numbers of nodes. None is unknown, so it may be any number."""
    return size is None or other is None or size == other


def _is_worker(node: ApiObject) -> bool:
    labels = node.labels
    is_virtual = any(labels.get(key) == value for key, value in VIRTUAL_LABELS.items())
    return not is_virtual and POOL_LABEL not in labels and CONTROL_PLANE_ROLES.isdisjoint(labels)


def _pool_of(node: ApiObject) -> str:
    values = {**node.metadata.inside("annotations").content, **node.labels}
    return next((str(values[key]) for key in POOL_KEYS if values.get(key)), "")


def _stem(group: str) -> str:
    """Return a group's name without the URL of Google Cloud, or the kind and namespace of Cluster API."""
    return group.rpartition("/")[2].removesuffix("-grp")


def _pool_named_by(group: str, pools: Iterable[str]) -> str:
    """Return the pool whose name a group's name contains, or ""."""
    stem = _stem(group)
    if stem in pools:
        return stem
    if match := _GROUP_OF_POOL.fullmatch(stem):
        # Only the alternative of the matching provider has captured a name.
        return next(filter(None, match.groups()))
    contained = [pool for pool in pools if pool and re.search(rf"(^|[-_.]){re.escape(pool)}($|[-_.])", stem)]
    return max(contained, key=len, default="")


def _machine_names(node: ApiObject) -> list[str]:
    annotations = node.metadata.inside("annotations")
    return [node.name, *(annotations.text(key).rpartition("/")[2] for key in _MACHINE_KEYS)]


def _group_of_machine(node: ApiObject, groups: Iterable[str]) -> str:
    """Return the group that a node's machine is named after, as in GROUP-SUFFIX, or ""."""
    stems = {name.rpartition("-")[0] for name in _machine_names(node)}
    # On Azure, the group is a scale set, whose name is part of the provider ID or of the node's name.
    identifier = node.spec.text("providerID") or node.name
    if scale_set := re.search(r"virtualMachineScaleSets/([^/]+)|^(.+-vmss)\w{6}$", identifier):
        stems = {scale_set[1] or scale_set[2]}
    return _only_group_for(node, [group for group in groups if _stem(group) in stems])


def _only_group_for(node: ApiObject, groups: list[str]) -> str:
    """Return the one of these groups that suits a node, or "". The groups of a pool differ in zone or machine names."""
    if len(groups) > 1:
        zone = node.labels.get(ZONE)
        groups = [group for group in groups if zone and zone in group] or groups
    if len(groups) > 1:
        groups = [
            group for group in groups if any(name.startswith(f"{_stem(group)}-") for name in _machine_names(node))
        ]
    return groups[0] if len(groups) == 1 else ""

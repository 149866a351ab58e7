"""Configure cluster-autoscaler from a dump that contains it.

The flags come from the workload that runs the autoscaler, and the node groups from its status ConfigMap or from the
flags. The "members" of a group are its existing nodes. Each member gets a label with the name of its group, by which
the simulated autoscaler recognizes it.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from k8slab.datasets import Cluster
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds import components
from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.node_autoscaling.cluster_autoscaler.flags import Flags
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL, MEMBER_LABEL
from k8slab.errors import InputError
from k8slab.simulation.adoption.node_autoscalers.autoscaler_config_maps import ListedGroup, read_priorities, read_status
from k8slab.simulation.adoption.node_autoscalers.group_members import find_members, nodes_by_pool
from k8slab.simulation.adoption.node_autoscalers.node_groups import GroupReader
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import NodeGroup

# The size limits of a group if neither the status nor the flags list any groups.
_ASSUMED_MIN_SIZE: Final = 1
_ASSUMED_MAX_SIZE: Final = 1000
_MODELED_MINOR: Final = 36
# Before 1.33, the expander was random, and a kube-system pod blocked its node at any age.
_DEFAULTS_BEFORE_1_33: Final = {"expander": "random", "blocking_system_pod_timeout": "36500d"}


class _Installation(NamedTuple):
    """The autoscaler in a dump.

    workload : the object that runs it. None for a managed autoscaler, of which the dump has only the status
    flags    : its command-line flags, or None if they are unknown
    status   : its status ConfigMap, if the dump has it
    """

    workload: ApiObject | None
    flags: Flags | None
    status: ApiObject | None


def adopt_cluster_autoscaler(
    dump: Dump, cluster: Cluster, catalogue: InstanceCatalogue | None
) -> tuple[list[ClusterAutoscaler], Cluster]:
    """Return the dump's autoscaler, if it has one with a usable group, and the cluster with its nodes labeled."""
    installation = _find_installation(dump)
    if installation is None:
        return [], cluster
    if installation.workload is not None and installation.workload.spec.get("replicas") == 0:
        dump.report.add("autoscaler-off", f"{installation.workload.title} has no replicas")
        return [], cluster
    if dump.of("NodePool"):
        dump.report.add("autoscaler-off", "a run has one node autoscaler, and the dump has NodePools of Karpenter")
        return [], cluster

    # Describe each listed group by its members. A group without members cannot be described.
    listed, members = _groups_and_members(dump, installation)
    reader = GroupReader(cluster, catalogue, dump.report)
    groups: list[NodeGroup] = []
    for listed_group in listed:
        if listed_group.name in members and (group := reader.read(listed_group, members[listed_group.name])):
            groups.append(group)
            booting = max((listed_group.target or 0) - group.first_size, 0)
            dump.report.add("booting-node", listed_group.name, booting)
        else:
            dump.report.add("group-without-nodes", listed_group.name)
    if not groups:
        dump.report.add("autoscaler-off", "no node belongs to a known node group")
        return [], cluster

    # Configure the autoscaler, and report the nodes that it does not manage.
    members = {group.name: members[group.name] for group in groups}
    autoscaler = _configured(ClusterAutoscaler(groups=groups), dump, installation, GROUP_LABEL in cluster.labels)
    for group in groups:
        dump.report.add("autoscaler-group", f"{group.name} ({group.min_size} to {group.max_size} nodes)")
    managed = {node.name for nodes in members.values() for node in nodes}
    for pool, nodes in nodes_by_pool(node for node in dump.of("Node") if node.name not in managed).items():
        dump.report.add("static-node", pool or nodes[0].name, len(nodes))
    return [autoscaler], _with_members(cluster, members)


def has_cluster_autoscaler(dump: Dump) -> bool:
    """Return whether the dump has the workload or the status of a cluster-autoscaler that is not scaled to zero."""
    found = _find_installation(dump.copy())
    return found is not None and (found.workload is None or found.workload.spec.get("replicas") != 0)


def label_members(dump: Dump, cluster: Cluster, given: ClusterAutoscaler) -> Cluster:
    """Return the cluster with a group label on each node whose group in the dump is also a group of `given`."""
    found = _find_installation(dump)
    if found is None:
        return cluster
    # The caller's groups replace the sizes that would be reported.
    _, members = _groups_and_members(dump.copy(), found)
    names = {group.name for group in given.groups if isinstance(group, NodeGroup)}
    kept = {name: nodes for name, nodes in members.items() if name in names}
    return _with_members(cluster, kept) if kept else cluster


def _find_installation(dump: Dump) -> _Installation | None:
    workload = _autoscaler_workload(dump)
    flags = None if workload is None else components.autoscaler_flags(workload.content)
    status_name = components.autoscaler_config_maps(flags or Flags())[0]
    status = _config_map(dump, status_name)
    return _Installation(workload, flags, status) if workload or status else None


def _autoscaler_workload(dump: Dump) -> ApiObject | None:
    """Return the controller that runs the autoscaler, or else a bare pod that does. Other controllers are reported."""
    candidates = (item for kind in components.COMPONENT_KINDS if kind != "Job" for item in dump.of(kind))
    workloads = [item for item in candidates if _runs_autoscaler(item)]
    controllers = [item for item in workloads if item.kind != "Pod"]
    if not controllers:
        return workloads[0] if workloads else None
    controllers.sort(key=lambda item: item.spec.get("replicas") == 0)  # Those with replicas come first.
    for other in controllers[1:]:
        dump.report.add("second-autoscaler", other.title)
    return controllers[0]


def _runs_autoscaler(item: ApiObject) -> bool:
    if item.kind == "Pod" and (item.controller is not None or is_finished(item)):
        return False
    annotations = item.metadata.inside("annotations")
    has_flags = annotations.get(components.FLAGS_ANNOTATION) is not None
    return has_flags or components.find_container(item.content, components.AUTOSCALER) is not None


def _config_map(dump: Dump, full_name: str) -> ApiObject | None:
    """Return a ConfigMap, or else the only ConfigMap of the same name in another namespace."""
    name = full_name.partition("/")[2]
    named = [item for item in dump.config_maps() if item.name == name]
    exact = [item for item in named if item.full_name == full_name] or named
    return exact[0] if len(exact) == 1 else None


def _groups_and_members(dump: Dump, found: _Installation) -> tuple[list[ListedGroup], dict[str, list[ApiObject]]]:
    """Return the node groups, and the nodes of each group.

    The groups come from the status, or else from the flags. Without either, each node pool is a group.
    """
    listed: list[ListedGroup] = []
    try:
        listed = read_status(found.status) if found.status else []
    except InputError as error:
        dump.report.add("autoscaler-input", str(error))
    if not listed and found.flags is not None:
        listed = [ListedGroup(*bounds) for bounds in found.flags.groups]
    if listed:
        listed = [*{group.name: group for group in listed}.values()]  # the last entry of each name counts
        return listed, find_members(dump.of("Node"), listed, dump.report)
    members = {pool: nodes for pool, nodes in nodes_by_pool(dump.of("Node")).items() if pool}
    for pool in members:
        dump.report.add("assumed-sizes", pool)
    return [ListedGroup(pool, _ASSUMED_MIN_SIZE, _ASSUMED_MAX_SIZE) for pool in members], members


def _with_members(cluster: Cluster, members: Mapping[str, Sequence[ApiObject]]) -> Cluster:
    group_of = {node.name: name for name, nodes in members.items() for node in nodes}
    # Pods may select GROUP_LABEL, so it keeps its values if the nodes already have it.
    key = MEMBER_LABEL if GROUP_LABEL in cluster.labels else GROUP_LABEL
    return replace(cluster, labels={**cluster.labels, key: Codes.of(group_of.get(name) for name in cluster.names)})


def _configured(
    autoscaler: ClusterAutoscaler, dump: Dump, found: _Installation, has_group_label: bool
) -> ClusterAutoscaler:
    """Apply the flags and the priorities. An invalid value is reported, so that the rest of the dump can be used."""
    flags = found.flags or Flags()
    if found.flags is None:
        dump.report.add(
            "default-flags", f"no command for {found.workload.title}" if found.workload else "only its status"
        )
    for message in flags.invalid:
        dump.report.add("autoscaler-input", message)
    settings: dict[str, Any] = {**_defaults_of_version(dump, found.workload), **flags.settings}

    # The group label differs between any two groups. If k8slab adds the label, it must not make similar groups look
    # different. If the real nodes have the label, it is ignored only if a flag says so.
    ignored_labels = settings.get("balancing_ignore_labels", ())
    if not has_group_label:
        settings["balancing_ignore_labels"] = (GROUP_LABEL, *ignored_labels)
    elif GROUP_LABEL not in flags.values.get("balancing-ignore-label", ()):
        settings["balancing_ignore_labels"] = tuple(key for key in ignored_labels if key != GROUP_LABEL)

    # The flag lists the expanders in the order in which they apply.
    chain = settings.get("expander", "").split(",")
    if "priority" in chain:
        autoscaler = _with_priorities(autoscaler, dump, components.autoscaler_config_maps(flags)[1])
        if not autoscaler.priorities:  # As upstream, the expander then prefers no group.
            settings["expander"] = [name for name in chain if name != "priority"] or "random"
    settings["ignored_flags"] = (*flags.unmodeled, *flags.unknown_names())
    # The settings are applied one by one, so that an invalid value does not discard the valid ones.
    for key, value in settings.items():
        try:
            autoscaler = replace(autoscaler, **{key: value})
        except InputError as error:
            dump.report.add("autoscaler-input", str(error))
    return autoscaler


def _defaults_of_version(dump: Dump, workload: ApiObject | None) -> dict[str, Any]:
    container = None if workload is None else components.find_container(workload.content, components.AUTOSCALER)
    version = re.search(r":v?1\.([0-9]+)\.", str(container.get("image"))) if container else None
    if version is not None and int(version[1]) > _MODELED_MINOR:
        dump.report.add(
            "newer-autoscaler", f"cluster-autoscaler 1.{version[1]} follows the rules of 1.{_MODELED_MINOR}"
        )
    if version is None or int(version[1]) >= 33:
        return {}
    dump.report.add("autoscaler-version", f"1.{version[1]}")
    return _DEFAULTS_BEFORE_1_33


def _with_priorities(autoscaler: ClusterAutoscaler, dump: Dump, full_name: str) -> ClusterAutoscaler:
    config_map = _config_map(dump, full_name)
    if config_map is None:
        dump.report.add("no-priorities", full_name)
        return autoscaler
    try:
        return replace(autoscaler, priorities=read_priorities(config_map))
    except InputError as error:
        dump.report.add("autoscaler-input", str(error))
        return autoscaler

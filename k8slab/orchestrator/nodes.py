"""The nodes and pods with which an orchestrator starts: the stored ones, the default nodes, or those of a `Cluster`."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

import numpy as np

from k8slab._compat import with_current_names
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NOT_STARTED
from k8slab.domain.cluster.default_spread import without_default_selectors
from k8slab.domain.cluster.devices import SLICING_LABEL
from k8slab.domain.cluster.entity_columns import UNLIMITED_PODS, pod_arguments
from k8slab.domain.cluster.resources import PODS, ResourceSchema
from k8slab.domain.cluster.state_codes import CORDONED, READY
from k8slab.domain.instants import from_ns
from k8slab.domain.models import Node, NodeState
from k8slab.errors import InputError
from k8slab.infrastructure.entity_view import EntityView
from k8slab.orchestrator.requirements import OWN_REPOSITORIES, check_pods, refuse_arrays, warn_of_ignored
lazy from k8slab.datasets import Cluster
lazy from k8slab.orchestrator.services import Services

# The default nodes, with their zones.
OWN_NODES: Final = {"node-1": "zone-2", "node-2": "zone-3", "node-3": "zone-1"}


def check_cluster(cluster: object) -> Cluster:
    """Return the argument, or raise InputError unless it is a cluster with nodes."""
    if not isinstance(cluster, Cluster):
        raise InputError(
            f"cluster has type {type(cluster).__name__}; expected a Cluster, from Cluster.load or Cluster.from_frame"
        )
    if not len(cluster):
        raise InputError("cluster has no nodes; expected at least one")
    return cluster


def checked_start(cluster: Cluster, services: Services) -> Cluster:
    """Return the nodes and the running pods. Warn of the parts that are dropped, and refuse those that matter more."""
    refuse_arrays("cluster", cluster)
    first_extended = len(ResourceSchema())  # Every schema begins with cpu, memory and pods.
    extended_names = cluster.schema.names[first_extended:]
    unattributed_extended = cluster.unattributed[first_extended:]
    pod_limits = cluster.allocatable[cluster.schema.index(PODS)]
    if unattributed_extended.any():
        raise InputError("cluster has unattributed usage of extended resources, which only a Simulation supports")
    if services.columns is None and extended_names:
        raise InputError(f"cluster has {', '.join(extended_names)}, {OWN_REPOSITORIES}")
    objects = cluster.objects
    unused = {
        "nominated pods": cluster.nominated,
        "terminating pods": cluster.bound is not None and cluster.bound.terminating.any(),
        "disruption budgets (see budgets=)": objects.budgets,
        "Services and controllers": objects.services or objects.controllers,
        "namespace labels": objects.namespaces,
        "volumes and device classes": objects.claims,
        "node images": any(cluster.images.values),
        "pod limits of nodes": services.columns is None and (pod_limits < UNLIMITED_PODS).any(),
    }
    ignored = [name for name, is_present in unused.items() if is_present]
    start = replace(cluster, nominated=None, nominated_node=cluster.nominated_node[:0])
    if cluster.bound is not None:
        is_running = cluster.bound.terminating == 0
        running = cluster.bound.take(is_running)
        try:
            ignored += check_pods(running, services)
        except InputError as error:
            raise InputError(f"cluster: {error}. To start with its nodes alone, pass cluster.without_pods()") from None
        running = replace(running, specs=without_default_selectors(running.specs))
        start = replace(start, bound=running, bound_node=cluster.bound_node[is_running])
    warn_of_ignored(ignored, "cluster")
    return start


def fill(
    services: Services, nodes: Mapping[str, Any], pods: Mapping[str, Any], pod_nodes: Ints, devices: Ints | None
) -> None:
    """Add nodes with their running pods. With peers, this is one command, so a cluster is never half there.

    nodes, pods : the arguments of the state's `add_nodes` and `add_pods`
    pod_nodes   : int64[P]     the position of each pod's node in `nodes`
    devices     : int64[P, D]  the units that each pod holds of its node's devices
    """
    assert services.columns is not None
    state = services.columns.state
    node_rows = state.add_nodes(**with_current_names(type(state), nodes))
    pod_rows = state.add_pods(**pods)
    state.bind(pod_rows, node_rows[pod_nodes], devices=devices, force=True)
    services.columns.store_heartbeats(node_rows, services.event_clock.now())
    start_heartbeats(services, nodes["names"], nodes["states"].tolist())
    if services.admitted_pods is not None and services.admitted_pods.admission is not None:
        services.admitted_pods.admission.adopt()


def start_heartbeats(services: Services, node_ids: Iterable[str], states: Iterable[int]) -> None:
    """Start the automatic heartbeats of a cluster's nodes, except of those that have failed."""
    healthy = (node_id for node_id, code in zip(node_ids, states, strict=True) if code in (READY, CORDONED))
    services.added_nodes.start_heartbeats(healthy)


def take_over_nodes(services: Services) -> None:
    """Listen to the stored nodes again. Without any, add node-1 to node-3, or the given cluster if no pod exists."""
    columns = services.columns
    if services.nodes.list_nodes() if columns is None else columns.state.node_alive.any():
        services.resume_listening()
        return
    if services.start is not None:
        if not (services.pods.list_pods() if columns is None else columns.state.pod_alive.any()):
            _load_cluster(services.start, services)
        return
    now = from_ns(services.options.clock.now())
    for node_id, zone in OWN_NODES.items():
        labels = {"zone": zone, "node-type": "worker"}
        services.nodes.save_node(Node(node_id, f"k8s-{node_id}", NodeState.READY, labels=labels, last_heartbeat=now))


def _load_cluster(cluster: Cluster, services: Services) -> None:
    """Add the result of `checked_start` to an empty orchestrator."""
    clock = services.options.clock
    source = cluster.new_state(ResourceSchema() if services.columns is None else services.columns.state.schema)
    if services.columns is None:
        view = EntityView(source)
        for node in view.list_nodes():
            services.nodes.save_node(replace(node, last_heartbeat=from_ns(clock.now())))
        for pod in view.list_pods():
            services.pods.save_pod(replace(pod, created_at=from_ns(clock.now())))
        return
    nodes = source.node_columns()
    pods = source.pod_columns(np.arange(source.pod_count))
    node_arguments = {
        "names": list(nodes.names),
        "allocatable": nodes.allocatable,
        "states": nodes.state,
        "taints": nodes.taints,
        "labels": dict(nodes.labels),
        "unattributed": source.unattributed,
    }
    # The start times keep their order, which decides among preemption victims. None may lie in the clock's future.
    started_ns = pods.started_ns
    has_started = started_ns != NOT_STARTED
    ahead_ns = max(int(started_ns[has_started].max(initial=clock.now())) - clock.now(), 0)
    arguments: dict[str, Any] = pod_arguments(pods) | {"started_ns": started_ns - ahead_ns * has_started}
    # MIG slices follow from the default rule.
    devices = None if SLICING_LABEL in nodes.labels else source.pod_devices.amounts.astype(np.int64)
    fill_all = services.replicated("cluster.fill", partial(fill, services))
    fill_all(node_arguments, arguments, source.pod_node.astype(np.int64), devices)

"""Bring a `Cluster` and a `Workload` into an orchestrator, and refuse the parts that it cannot hold."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.application.runtime.ledger import lock_of
from k8slab.application.workloads.restorable import has_constraints
from k8slab.coordination.manifests import check_requirements
from k8slab.datasets import Cluster, Workload
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NOT_STARTED, Codes, PodColumns
from k8slab.domain.devices import SLICING_LABEL
from k8slab.domain.entity_columns import UNLIMITED_PODS, pod_arguments, tracked_vector
from k8slab.domain.instants import from_ns
from k8slab.domain.job_columns import GANG
from k8slab.domain.models import Pod
from k8slab.domain.notices import warn_of_input
from k8slab.domain.pod_spec import PLAIN
from k8slab.domain.resources import PODS, ResourceSchema
from k8slab.errors import AdmissionRefused, InputError
from k8slab.infrastructure.entity_view import EntityView
from k8slab.state import ClusterState
from k8slab.units import counted

if TYPE_CHECKING:
    from k8slab.coordination.services import Services

# The most pods that are decided together. It bounds the size of a Raft entry.
_BATCH: Final = 4096
_OWN_REPOSITORIES: Final = "which `Pod` and `Node` cannot express. Use the default repositories or SqlStorage"


def check_cluster(cluster: object) -> Cluster:
    """Return the argument, or raise InputError unless it is a cluster with nodes."""
    if not isinstance(cluster, Cluster):
        raise InputError(f"cluster has type {type(cluster).__name__}; expected a Cluster, such as Cluster.load(path)")
    if not len(cluster):
        raise InputError("cluster has no nodes; expected at least one")
    return cluster


def checked_start(cluster: Cluster, services: Services) -> Cluster:
    """Return the nodes and the running pods. Warn of the parts that are dropped, and refuse those that matter more."""
    _refuse_arrays("cluster", cluster)
    if cluster.foreign[3:].any():
        raise InputError("cluster has unattributed usage of extended resources, which only a Simulation supports")
    if services.columns is None and len(cluster.schema) > 3:
        raise InputError(f"cluster has {', '.join(cluster.schema.names[3:])}, {_OWN_REPOSITORIES}")
    objects = cluster.objects
    unused = {
        "nominated pods": cluster.nominated,
        "terminating pods": cluster.bound is not None and cluster.bound.leaving.any(),
        "disruption budgets (see budgets=)": objects.budgets,
        "Services and controllers": objects.services or objects.controllers,
        "namespace labels": objects.namespaces,
        "volumes and device classes": objects.claims,
        "node images": any(cluster.images.values),
        "pod limits of nodes": services.columns is None and (cluster.allocatable[2] < UNLIMITED_PODS).any(),
    }
    ignored = [name for name, is_present in unused.items() if is_present]
    start = replace(cluster, nominated=None, nominated_node=cluster.nominated_node[:0])
    if cluster.bound is not None:
        is_running = cluster.bound.leaving == 0
        running = cluster.bound.take(is_running)
        try:
            ignored += _check_pods(running, services)
        except InputError as error:
            raise InputError(f"cluster: {error}. To start with its nodes alone, pass cluster.without_pods()") from None
        start = replace(start, bound=running, bound_node=cluster.bound_node[is_running])
    _warn(ignored, "cluster")
    return start


def _refuse_arrays(what: str, source: Cluster | Workload) -> None:
    if source.arrays:
        raise InputError(f"{what} has the arrays {', '.join(source.arrays)}, which an orchestrator cannot store")


def _check_pods(pods: Workload, services: Services) -> list[str]:
    """Raise InputError for a pod that would run differently than it is written. Return the parts that are ignored."""
    _refuse_arrays("workload", pods)
    if (name := pods.names.repeated()) is not None:
        raise InputError(f"two pods are named {name!r}; an orchestrator needs names that are unique across namespaces")
    in_gang = np.zeros(len(pods), dtype=np.bool_) if GANG not in pods.labels else pods.labels[GANG].codes >= 0
    ignored: dict[str, None] = {}
    _, samples = np.unique(2 * pods.specs.codes + in_gang, return_index=True)
    for row in sorted(samples.tolist()):
        spec, subject = pods.specs[row] or PLAIN, f"pod {pods.names[row]!r} has"
        if services.columns is None and has_constraints(replace(spec, adjustments=(), owner=None)):
            raise InputError(f"{subject} scheduling constraints, {_OWN_REPOSITORIES}")
        plugins = check_requirements(subject, spec, bool(in_gang[row]), services.scheduler.policy)
        ignored |= dict.fromkeys(f"{plugin} preferences (see policy=)" for plugin in plugins)
    return list(ignored)


def _warn(ignored: list[str], what: str) -> None:
    if ignored:
        warn_of_input(f"The orchestrator ignores these parts of the {what}: {', '.join(ignored)}.")


# -- clusters ----------------------------------------------------------------------------


def load_cluster(cluster: Cluster, services: Services) -> None:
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
        "foreign": source.foreign,
    }
    # The start times keep their order, which decides among preemption victims. None may lie in the clock's future.
    started_ns = pods.started_ns
    has_started = started_ns != NOT_STARTED
    ahead_ns = max(int(started_ns[has_started].max(initial=clock.now())) - clock.now(), 0)
    arguments: dict[str, Any] = pod_arguments(pods) | {"started_ns": started_ns - ahead_ns * has_started}
    # MIG slices follow from the default rule.
    devices = None if SLICING_LABEL in nodes.labels else source.pod_devices.amounts.astype(np.int64)
    fill = services.replicated("cluster.fill", services.fill)
    fill(node_arguments, arguments, source.pod_node.astype(np.int64), devices)


# -- workloads ---------------------------------------------------------------------------


def workload_columns(workload: object, services: Services) -> PodColumns:
    """Return a workload as new pods with the orchestrator's resources, or raise InputError."""
    if not isinstance(workload, Workload):
        raise InputError(
            f"workload has type {type(workload).__name__}; expected a Workload. For a Pod, use schedule_pod"
        )
    schema = ResourceSchema() if services.columns is None else services.columns.state.schema
    largest = dict(zip(workload.schema.names, workload.requests.max(axis=0, initial=0).tolist(), strict=True))
    if services.columns is None and (others := [name for name in workload.schema.names[3:] if largest[name]]):
        raise InputError(f"the workload requests {', '.join(others)}, {_OWN_REPOSITORIES}")
    tracked_vector(schema, largest, "the workload")
    ignored = _check_pods(workload, services)
    if workload.arrival_ns is not None or workload.duration_ns is not None:
        ignored.append("arrival times and durations (see Simulation)")
    _warn(ignored, "workload")
    pods = workload.columns(schema.union(workload.schema))
    requests = pods.requests[:, schema.rows_in(pods.schema)]
    requests[:, schema.index(PODS)] = 1
    count = len(pods)
    fresh: dict[str, Any] = {"leaving": np.zeros(count, dtype=np.int8), "started_ns": np.full(count, NOT_STARTED)}
    return replace(pods, schema=schema, requests=requests, duration_ns=None, **fresh)


def schedule_in_turn(pods: PodColumns, services: Services, schedule_pod: Callable[[Pod], bool]) -> Mask:
    """Schedule pods in order, and return which are bound. Pods that are already stored go to `schedule_pod`."""
    is_bound = np.zeros(len(pods), dtype=np.bool_)
    rejections = []
    with lock_of(services.nodes):
        services.compact_if_due()
        is_new = np.zeros(len(pods) + 1, dtype=np.bool_)  # The extra entry ends the last run of new pods.
        if services.columns is not None:
            is_new[:-1] = [services.columns.state.pod_row(name) < 0 for name in pods.names]
        start = 0
        size = _BATCH
        while start < len(pods):
            try:
                if not is_new[start]:
                    outcomes = np.array([schedule_pod(_entity(pods, start, services))])
                elif services.admitted_pods is not None:
                    outcomes = _schedule_admitted(pods, start, services)
                else:
                    count = int(np.append(is_new[start : start + size], False).argmin())
                    outcomes = services.scheduler._schedule_new(_select(pods, np.arange(start, start + count)))
            except AdmissionRefused as error:
                rejections.append(str(error))
                outcomes = np.array([False])
            is_bound[start : start + len(outcomes)] = outcomes
            start += len(outcomes)
            # The scheduler may discard the decisions after an unschedulable pod, so offer fewer pods next time.
            size = min(2 * len(outcomes), _BATCH)
    if rejections:
        warn_of_input(f"Admission rejected {counted(len(rejections), 'pod')}. The first: {rejections[0]}")
    return is_bound


def _schedule_admitted(pods: PodColumns, index: int, services: Services) -> Mask:
    """Schedule one new pod under the quotas and limit ranges. Raises AdmissionRefused."""
    repository = services.admitted_pods
    assert repository is not None
    assert repository.admission is not None
    entity = _entity(pods, index, services)
    request = repository.admit_request(entity, pods.requests[index])
    outcomes = services.scheduler._schedule_new(replace(_select(pods, np.array([index])), requests=request[None]))
    if (row := repository.state.pod_row(entity.pod_id)) >= 0:
        repository.admission.charge_pods(np.array([row], dtype=np.int64))
    return outcomes


def _select(pods: PodColumns, rows: Ints) -> PodColumns:
    """Select pods, without the label values and specs of most other pods."""
    taken = pods.take(rows)
    labels: dict[str, Codes[str]] = {key: column.compact() for key, column in taken.labels.items()}
    return replace(taken, labels=labels, specs=taken.specs.compact(), namespaces=taken.namespaces.compact())


def _entity(pods: PodColumns, index: int, services: Services) -> Pod:
    state = ClusterState(pods.schema, clock=services.options.clock)
    rows = state.add_pods(**pod_arguments(_select(pods, np.array([index]))))
    return EntityView(state).pods_at(rows)[0]

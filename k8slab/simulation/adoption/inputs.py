"""Build the cluster, workloads, autoscalers and namespaces of a simulation from Kubernetes objects.

To "adopt" a dump is to convert its objects so that a simulation continues from the state that they show. `adopt` is the
entry point, and the other modules of this package each convert one kind of object. A "part" is one item of a
simulation's workload, such as a Deployment or a table of pods.

What-if questions convert many edited copies of one dump. `dump.reused(function, *arguments)` saves most of that work:
it returns an earlier result of the function if the arguments are equal.
"""

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final

import numpy as np

from k8slab._collector import gc_paused
from k8slab.application.admission.controller import Limits
from k8slab.application.admission.namespaces import Namespace
from k8slab.application.runtime.labels import REVISION, WORKLOAD
from k8slab.datasets import Cluster, Workload
from k8slab.datasets.kubernetes import Source, pipeline, selection
from k8slab.datasets.kubernetes.admission import capped_resources, limits_of
from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.columns import node_table, pod_columns
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.keda import horizontal_autoscalers, report_scaled_objects
from k8slab.datasets.kubernetes.pod_index import PodIndex
from k8slab.datasets.kubernetes.pods import PodReader, nominated_node, owner_of
from k8slab.datasets.kubernetes.replicas import is_not_ready
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import running_labels
from k8slab.datasets.node_objects import read_dump
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.health.node_lifecycle import node_taints
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.pod_autoscaling.targets import workloads_scaled_by
from k8slab.errors import InputError
from k8slab.simulation.adoption.descheduler import adopt_descheduler, history_labels
from k8slab.simulation.adoption.horizontal import PodCounts, adopt_autoscalers, measured_counts, read_autoscaler
from k8slab.simulation.adoption.node_autoscalers.cluster_autoscaler import adopt_cluster_autoscaler, label_members
from k8slab.simulation.adoption.node_autoscalers.node_pools import adopt_node_pools
from k8slab.simulation.adoption.node_autoscalers.pod_ages import with_ages
from k8slab.simulation.adoption.pod_owners import with_given_usage
from k8slab.simulation.adoption.quotas import adopt_quotas, priority_classes
from k8slab.simulation.adoption.timers import is_unhealthy, own_grace_label, timer_labels
from k8slab.simulation.adoption.workloads import AdoptedWorkload, adopt_workloads
from k8slab.simulation.disruption.descheduling import Descheduler
from k8slab.simulation.distributions import Distribution, Duration
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.simulation.node_autoscaling.karpenter import Karpenter
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, ThresholdAutoscaler
from k8slab.simulation.workloads.declared_containers import CONTAINERS, RESERVING, containers_label, reserving_label
from k8slab.simulation.workloads.imported import NOT_READY, READY_IN, ExistingPods
from k8slab.simulation.workloads.overrides import loads_by_name
from k8slab.simulation.workloads.specs import Deployment, Part, StatefulSet
from k8slab.simulation.workloads.usage_input import as_recorded

DEFAULT_JOB_DURATION: Final = "10m"
# Notices of the reader that do not apply: quotas are enforced, and missing pods are left to the controllers.
_SUPERSEDED: Final = ("quota", "missing-replicas")
# The results of `_scaled_by` that no workload has as its name.
_ANY_NODE_AUTOSCALER: Final = ""
_ANY_DESCHEDULER: Final = "/descheduler"


@dataclass(frozen=True)
class Adoption:
    """The arguments of a simulation that continues a dump. The cluster carries the notices.

    parts     : the pods without a node, and a simulated workload for each controller
    workloads : the converted controllers, before autoscalers gave them a load. A later `adopt` can reuse them
    """

    cluster: Cluster
    parts: tuple[Part, ...]
    autoscalers: tuple[Any, ...]
    namespaces: tuple[Namespace, ...]
    priority_classes: Mapping[str, int]
    workloads: tuple[AdoptedWorkload, ...] = ()

    @cached_property
    def workloads_by_name(self) -> Mapping[str, AdoptedWorkload]:
        """The `workloads`, by the names of their parts."""
        return {item.part.name: item for item in self.workloads}

    def merged_settings(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Add the dump's autoscalers, namespaces and priority classes to arguments of `Simulation`.

        The caller's settings prevail over the dump's.
        """
        given_autoscalers = expect_list(settings.get("autoscalers", ()), "autoscalers", "autoscalers")
        namespaces = expect_list(settings.get("namespaces", ()), "namespaces", "Namespaces", Namespace)
        overridden = {_scaled_by(item) for item in given_autoscalers}
        controllers = expect_list(settings.get("controllers", ()), "controllers", "controllers")
        overridden.update(*map(workloads_scaled_by, (*given_autoscalers, *controllers)))
        names = {namespace.name for namespace in namespaces}
        overridden.discard(None)
        return {
            **settings,
            "controllers": controllers,
            "autoscalers": (
                *(item for item in self.autoscalers if _scaled_by(item) not in overridden),
                *given_autoscalers,
            ),
            "namespaces": (*(item for item in self.namespaces if item.name not in names), *namespaces),
            "priority_classes": {**self.priority_classes, **(settings.get("priority_classes") or {})},
        }


def _scaled_by(autoscaler: object) -> str | None:
    """Return a key that is equal for autoscalers that replace each other, such as a workload's name, or else None."""
    if isinstance(autoscaler, Descheduler):
        return _ANY_DESCHEDULER
    if isinstance(autoscaler, HorizontalAutoscaler | ThresholdAutoscaler):
        return autoscaler.deployment
    return _ANY_NODE_AUTOSCALER if isinstance(autoscaler, ClusterAutoscaler | Karpenter) else None


@gc_paused()
def adopt(
    dump: Dump,
    *,
    job_duration: Distribution | Duration = DEFAULT_JOB_DURATION,
    catalogue: InstanceCatalogue | None = None,
    pod_autoscalers: bool = True,
    node_pools: bool = True,
    job_deadlines: bool = True,
    delays: bool = False,
    loaded: Collection[str] = (),
    usage: object = None,
    replaced: Collection[str] = (),
    descheduler: bool = False,
    earlier: Adoption | None = None,
    progress: Callable[[float], None] = lambda share: None,
) -> Adoption:
    """Convert a dump, which is changed in the process. Raises InputError if an object is invalid or no node exists.

    delays     : whether to read startup times, grace periods and running timers, which a steady state does not need
    loaded     : the workloads whose CPU demand the caller gives, so that no demand is assumed for them
    usage      : the simulation's argument. A `RecordedUsage` also gives the CPU demand of workloads
    replaced   : the workloads whose HPA the caller replaces, so that nothing is assumed for its custom metrics
    node_pools : whether to read Karpenter's NodePools and the configuration of cluster-autoscaler
    descheduler : whether to read the descheduler's policy, and the pod ages and restarts that the policy depends on
    earlier    : the result for the dump before an edit. Only the workloads that the edit affects are converted again
    progress   : receives the approximate share of the work that is done
    """
    if not dump.of("Node"):
        pipeline.raise_no_nodes(dump)

    # Convert the controllers. `resolved` has the pods of the input, and the pods that controllers would create.
    nodes = dump.reused(node_table, ExtendedResources(dump).nodes())
    resolved = pipeline.resolve_pods(dump, nodes, simulated=True)
    workloads = converted = adopt_workloads(
        dump,
        resolved,
        job_duration,
        job_deadlines,
        earlier.workloads if earlier else (),
        lambda share: progress(0.15 + 0.5 * share),
        delays=delays,
    )

    # Build the cluster from the pods of the input. `pod.controller` is set only on the pods that the reader has created
    # from a template, and the simulated controllers create those pods themselves.
    pods = [pod for pod in resolved if pod.controller is None]
    namespaces = adopt_quotas(dump)
    marker = _PodMarker(pods, workloads, namespaces)
    nodes_of_pods = dump.reused(PodIndex, pods).node
    unfinished = list(nodes_of_pods)
    if delays:
        marker.now_ns = dump.taken_ns
        timers = timer_labels(dump, unfinished)
        marker.delays = {pod.full_name: own_grace_label(pod) | timers.get(pod.full_name, {}) for pod in unfinished}
    if descheduler:
        for name, labels in history_labels(dump, unfinished).items():
            marker.delays[name] = marker.delays.get(name, {}) | labels
    cluster = _cluster(dump, pipeline.cluster_columns_of(dump, nodes, pods), marker)

    # A pod without a node is waiting, unless it is nominated for a node: the cluster already has the nominated pods.
    unbound = [pod for pod, node in nodes_of_pods.items() if not node]
    waiting = [pod for pod in unbound if cluster.names.row(nominated_node(pod)) < 0]
    _report_untainted_nodes(dump)
    _report_pods(dump.reused(_unusual_pods, unfinished, marker), marker, dump.report)
    selection.report_unmodeled(waiting, nodes, dump.report)

    # Convert the pod autoscalers, the node autoscaler and the descheduler.
    autoscalers: list[Any] = []
    if pod_autoscalers:
        given = {resource: with_given_usage(usage, resource, dump, workloads) for resource in (CPU, MEMORY)}
        given[CPU].update(loaded)
        autoscalers, workloads = adopt_autoscalers(dump, workloads, given, replaced)
    parts = (*_waiting_parts(waiting, marker, dump.origin), *(item.part for item in workloads))
    if node_pools and dump.of("NodePool"):
        karpenter, cluster = adopt_node_pools(dump, cluster, parts, catalogue)
        autoscalers += karpenter
    if node_pools:
        cluster_autoscalers, cluster = adopt_cluster_autoscaler(dump, cluster, catalogue)
        autoscalers += cluster_autoscalers
    superseded = set(_SUPERSEDED)
    if descheduler:
        autoscalers += adopt_descheduler(dump)
        superseded.add("descheduler")
    notices: list[Notice] = [notice for notice in dump.report.notices() if notice.code not in superseded]
    cluster = replace(cluster, notices=tuple(notices))
    return Adoption(cluster, parts, tuple(autoscalers), tuple(namespaces), priority_classes(dump), tuple(converted))


def read_adoption(
    source: Source,
    autoscalers: Sequence[Any] = (),
    job_duration: Distribution | Duration = DEFAULT_JOB_DURATION,
    catalogue: InstanceCatalogue | str | None = None,
    loaded: Collection[str] = (),
    usage: object = None,
    replaced: Collection[str] = (),
) -> Adoption:
    """Read a dump and the manifests among `autoscalers`, and issue the warnings."""
    with gc_paused():
        dump = read_dump(source)
    for manifest in filter(is_manifest, autoscalers):
        dump.add_source(manifest)
    adoption = adopt(
        dump,
        job_duration=job_duration,
        delays=True,
        loaded=loaded,
        usage=usage,
        replaced=replaced,
        descheduler=dump.descheduler_policy is not None or any(isinstance(item, Descheduler) for item in autoscalers),
        catalogue=None if catalogue is None else as_catalogue(catalogue, "catalogue", dump),
        # A node autoscaler of the caller replaces the node autoscaler of the dump.
        node_pools=all(_scaled_by(item) != _ANY_NODE_AUTOSCALER for item in autoscalers),
    )
    for item in autoscalers:
        if isinstance(item, ClusterAutoscaler):
            adoption = replace(adoption, cluster=label_members(dump, adoption.cluster, item))
    emit_warnings(adoption.cluster.notices)
    for item in adoption.autoscalers:
        if isinstance(item, ClusterAutoscaler):
            emit_warnings(item.notices)
    return adoption


def simulation_arguments(
    source: Source,
    extra_parts: Sequence[Part],
    job_duration: Distribution | Duration,
    catalogue: InstanceCatalogue | str | None,
    settings: Mapping[str, Any],
) -> dict[str, Any]:
    """Read a dump, and merge it with the caller's settings. See `Simulation.from_kubernetes`."""
    given = expect_list(settings.get("autoscalers", ()), "autoscalers", "autoscalers")
    loads = loads_by_name(settings.get("loads"))
    usage = as_recorded(settings.get("usage"))
    if usage is not None:
        settings = {**settings, "usage": usage}
    controllers = expect_list(settings.get("controllers", ()), "controllers", "controllers")
    settings = {**settings, "controllers": controllers}
    replaced = {name for item in (*given, *controllers) for name in workloads_scaled_by(item)}
    adoption = read_adoption(source, given, job_duration, catalogue, loads, settings.get("usage"), replaced)
    merged = adoption.merged_settings({**settings, "autoscalers": [item for item in given if not is_manifest(item)]})
    return {**merged, "loads": loads, "cluster": adoption.cluster, "workload": (*adoption.parts, *extra_parts)}


def read_autoscalers(items: Sequence[Any], cluster: Cluster, parts: Sequence[Part]) -> tuple[tuple[Any, ...], Cluster]:
    """Replace the manifests of HPAs, NodePools and a DeschedulerPolicy among `items`, as paths or parsed objects.

    Returns the autoscalers, and the cluster with the nodes of the pools labeled.
    """
    dump = Dump()
    autoscalers = [item for item in items if not is_manifest(item)]
    for source in filter(is_manifest, items):
        # A string without a dot, slash or line break is probably the name of an autoscaler, and not a path or YAML.
        if isinstance(source, str) and not os.path.exists(source) and not any(mark in source for mark in "./\n"):
            raise InputError(
                f"autoscalers contains an item of type str; expected HorizontalAutoscaler, another autoscaler or the "
                f"path of a manifest, but there is no file {source!r}"
            )
        dump.add_source(source)
    if not (
        dump.of("HorizontalPodAutoscaler") or dump.scaled_objects or dump.of("NodePool") or dump.descheduler_policy
    ):
        raise InputError(
            f"autoscalers: no HorizontalPodAutoscaler or NodePool in {dump.origin}, nor a DeschedulerPolicy"
        )
    if dump.descheduler_policy is not None:
        autoscalers.append(Descheduler(policy=dump.descheduler_policy.content))
    replicas = {part.name: part.replicas for part in parts if isinstance(part, Deployment | StatefulSet)}
    report_scaled_objects(dump)
    for hpa in horizontal_autoscalers(dump):
        name = hpa.spec.inside("scaleTargetRef").required_text("name")
        name = f"{hpa.namespace}/{name}" if f"{hpa.namespace}/{name}" in replicas else name
        count = replicas.get(name, 1)
        counts = measured_counts(hpa, PodCounts(count, count, count), None)
        autoscalers.append(read_autoscaler(hpa, name, counts, dump.report, modeled=(CPU, MEMORY)))
    if dump.of("NodePool"):
        karpenter, cluster = adopt_node_pools(dump, cluster, parts, None)
        autoscalers += karpenter
    emit_warnings(notice for notice in dump.report.notices() if notice.code != "descheduler")
    return tuple(autoscalers), cluster


def is_manifest(item: object) -> bool:
    """Return whether an item of `autoscalers` is a path or a parsed Kubernetes object."""
    return isinstance(item, str | os.PathLike | Mapping)


class _PodMarker:
    """Adds to pod columns what only a simulation needs: the owning workload, readiness, and the limits.

    `adopt` sets `delays` and `now_ns` before the first call of `mark`. Markers with equal inputs compare equal, so that
    `Dump.reused` can return the pods that an earlier marker has marked.
    """

    def __init__(self, pods: list[ApiObject], workloads: list[AdoptedWorkload], namespaces: list[Namespace]) -> None:
        self._pods = pods
        self._workloads = [item for item in workloads if item.pods]
        # The pods of each workload, in a form that `__eq__` can compare.
        self._owned = [(item.part.name, item.controller.kind, item.pods) for item in self._workloads]
        # By pod name, the labels with its grace period, its timers and its history.
        self.delays: dict[str, dict[str, str]] = {}
        # The time at which the ages of the pods are taken, or None for no ages.
        self.now_ns: int | None = None
        self._revision_of = {name: revision for item in workloads for name, revision in item.revisions.items()}
        # The namespaces with a quota that counts limits.
        self._with_limits = {
            namespace.name
            for namespace in namespaces
            if any(name.startswith("limits.") for quota in namespace.quotas for name in quota.hard)
        }

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _PodMarker) and self._inputs == other._inputs

    @property
    def _inputs(self) -> tuple[object, ...]:
        return self._pods, self._owned, self.delays, self.now_ns, self._revision_of, self._with_limits

    @cached_property
    def workload_of(self) -> dict[str, str]:
        """The workload of each pod that has one, by the pod's name."""
        return {
            pod.full_name: item.part.name
            for item in self._workloads
            for pod in item.pods
            if _may_own(item.controller, pod)
        }

    def mark[Pods: Workload](self, columns: Pods) -> Pods:
        """Return the pods with the WORKLOAD, REVISION and NOT_READY labels, and with limits in their specs."""
        by_name = {pod.full_name: pod for pod in self._pods}
        pods = [by_name[name] for name in columns.names]
        labels = {**columns.labels, **self._labels(columns, pods)}
        marked = replace(columns, labels=labels, specs=Codes.of(self._specs_with_limits(columns, pods)))
        return marked if self.now_ns is None else with_ages(marked, pods, self.now_ns)

    def _labels[Pods: Workload](self, columns: Pods, pods: list[ApiObject]) -> dict[str, Codes[str]]:
        """Return the label columns in which at least one of the pods has a value."""
        added = {
            WORKLOAD: Codes.of(self.workload_of.get(pod.full_name) for pod in pods),
            REVISION: Codes.of(self._revision_of.get(pod.full_name) or None for pod in pods),
            NOT_READY: Codes.of("true" if is_not_ready(pod) else None for pod in pods),
            CONTAINERS: Codes.of(None if pod.full_name in self.workload_of else containers_label(pod) for pod in pods),
            RESERVING: Codes.of(None if pod.full_name in self.workload_of else reserving_label(pod) for pod in pods),
        }
        others = [
            self.delays.get(pod.full_name, {})
            | running_labels(pod, dict(zip(columns.schema.names, request, strict=True)))
            for pod, request in zip(pods, columns.requests.tolist(), strict=True)
        ]
        for key in sorted({key for pod_labels in others for key in pod_labels}):
            added[key] = Codes.of(pod_labels.get(key) for pod_labels in others)
        return {key: column for key, column in added.items() if column.values}

    def _specs_with_limits[Pods: Workload](self, columns: Pods, pods: list[ApiObject]) -> list[PodSpec | None]:
        """Return the specs, with all limits where a quota counts them, and with the enforced limits of bare pods."""
        specs = [columns.specs[row] for row in range(len(pods))]
        # By the code of a spec and the limits, so that the pods of a controller still share their spec.
        with_limits: dict[tuple[int, Limits], PodSpec] = {}
        for row, (pod, code) in enumerate(zip(pods, columns.specs.codes.tolist(), strict=True)):
            if pod.namespace in self._with_limits:
                limits = limits_of(pod)
                if (code, limits) not in with_limits:
                    with_limits[code, limits] = replace(specs[row] or PLAIN, limits=limits)
                specs[row] = with_limits[code, limits]
            elif pod.full_name not in self.workload_of and (capped := capped_resources(pod)):
                limits = tuple((name, limit) for name, limit in limits_of(pod) if name in capped)
                specs[row] = replace(specs[row] or PLAIN, limits=limits)
        return specs


def _may_own(controller: ApiObject, pod: ApiObject) -> bool:
    """Return False for a pod of a StatefulSet that is not named NAME-ORDINAL, and True for any other pod."""
    prefix, _, ordinal = pod.name.rpartition("-")
    return controller.kind != "StatefulSet" or (prefix == controller.name and ordinal.isdecimal())


def _cluster(dump: Dump, columns: dict[str, Any], marker: _PodMarker) -> Cluster:
    """Build the cluster from the arguments of `Cluster.of`, with its bound and nominated pods marked."""
    if bound := columns["bound"]:
        # `Names` objects compare by identity, and each conversion of pods creates a new one. As the first argument, the
        # names therefore decide whether the earlier result applies. The source is left out of the comparison, because
        # it does not affect the marks.
        marked = dump.reused(_marked_pods, bound["names"], {**bound, "source": ""}, marker)
        columns["bound"] = replace(marked, source=bound["source"])
    if nominated := columns["nominated"]:
        columns["nominated"] = marker.mark(Workload.of(**nominated))
    return Cluster.of(**columns)


def _marked_pods(names: Names, columns: dict[str, Any], marker: _PodMarker) -> Workload:
    return marker.mark(Workload.of(**{**columns, "names": names}))


def _waiting_parts(pods: list[ApiObject], marker: _PodMarker, source: str) -> list[Workload]:
    """Return the pods without a node, as two parts: existing pods, and Pod manifests that must pass admission."""
    pods = selection.in_arrival_order(pod for pod in pods if not pod.metadata.get("deletionTimestamp"))
    is_new = np.array([not pod.is_live and pod.full_name not in marker.workload_of for pod in pods], dtype=np.bool_)
    parts: list[Workload] = []
    for kind, selected in ((ExistingPods, ~is_new), (Workload, is_new)):
        if chosen := [pods[index] for index in np.flatnonzero(selected)]:
            parts.append(marker.mark(kind.of(**pod_columns(chosen, PodReader(), source))))
    return parts


def _report_untainted_nodes(dump: Dump) -> None:
    """Report the unhealthy nodes that take pods. kube-scheduler reads taints, and not conditions."""
    for node in filter(is_unhealthy, dump.of("Node")):
        keys = {taint.text("key") for taint in node.spec.items("taints")}
        is_tainted = node_taints.NOT_READY in keys or node_taints.UNREACHABLE in keys
        if not (is_tainted or node.spec.flag("unschedulable")):
            dump.report.add("untainted-node", node.name)


def _unusual_pods(pods: list[ApiObject], marker: _PodMarker) -> list[ApiObject]:
    """Return the pods that have no workload or are not ready."""
    return [pod for pod in pods if pod.full_name not in marker.workload_of or is_not_ready(pod)]


def _report_pods(pods: list[ApiObject], marker: _PodMarker, report: Report) -> None:
    for pod in pods:
        owner = owner_of(pod)
        if owner is not None and owner.kind != "Node" and pod.full_name not in marker.workload_of:
            report.add("no-controller", owner.kind)
        if is_not_ready(pod) and not pod.metadata.get("deletionTimestamp"):
            recovers = READY_IN in marker.delays.get(pod.full_name, {})
            report.add("not-ready-yet" if recovers else "not-ready", pod.full_name)

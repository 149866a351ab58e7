"""Run the stages of the input pipeline, and return the columns of a cluster or a workload.

The stages are: read the inputs into a `Dump`, expand the controllers into pods, apply admission, choose the pods, and
convert nodes and pods to columns. The columns are the keyword arguments of `Cluster.of` or `Workload.of`.
"""

from collections.abc import Collection, Iterable
from typing import Final, Literal, Never

from k8slab._collector import gc_paused
from k8slab.datasets import _parts
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.claims.checks import report_device_evictions, report_missing_objects, with_definitions
from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.claims.objects import claim_objects
from k8slab.datasets.kubernetes.claims.pods import pod_claims
from k8slab.datasets.kubernetes.columns import (
    AssignedPods,
    Columns,
    NodeSource,
    NodeTable,
    node_amounts,
    node_table,
    pod_columns,
)
from k8slab.datasets.kubernetes.controllers import expand_controllers
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.objects import api_objects
from k8slab.datasets.kubernetes.pod_index import PodIndex
from k8slab.datasets.kubernetes.pods import (
    DEFAULT_SCHEDULER,
    PodReader,
    is_finished,
    is_pending,
    node_of,
    nominated_node,
    scheduler_of,
)
from k8slab.datasets.kubernetes.selection import in_arrival_order, is_scheduled_by, pending_pods, report_unmodeled
from k8slab.datasets.kubernetes.separate_pods import left_out_notices, with_default_selectors
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kubernetes.sources import Source
from k8slab.domain.cluster.api_objects import NOTHING, ApiObjects
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.units import counted

Which = Literal["pending", "all", "given"]

# What messages call the pods of each selection. "given" is like "all", but keeps the input order and each nodeName.
_WHICH: Final = {"pending": "pending pod", "all": "unfinished pod", "given": "unfinished pod"}


def resolve_pods(dump: Dump, nodes: NodeSource, *, simulated: bool = False) -> list[ApiObject]:
    """Return all pods after controller expansion and admission. See `expand_controllers` for `simulated`."""
    pods = list(Admission(dump).admit(expand_controllers(dump, nodes, simulated=simulated)))
    dump.report.add("finished", count=len(existing_pod_index(dump, pods).finished))
    return pods


def existing_pod_index(dump: Dump, pods: list[ApiObject]) -> PodIndex:
    """Return the index of the pods that no controller has just created."""
    return dump.reused(PodIndex, [pod for pod in pods if pod.controller is None])


def assign_pods(dump: Dump, nodes: NodeSource, pods: list[ApiObject]) -> Columns:
    """Return the cluster columns that depend on the pods and on other objects than nodes."""
    for obj in dump.of("Node"):
        if missing := [resource for resource in (CPU, MEMORY, PODS) if resource not in node_amounts(obj)]:
            dump.report.add("empty-node", f"{obj.name} ({', '.join(missing)})")
    names = set(nodes.names)
    index = existing_pod_index(dump, pods)
    unfinished = [pod for pod in pods if pod not in index.finished]
    bound = []
    unbound = []
    orphaned = []  # bound to a node that is not in the input
    for pod in unfinished:
        node = index.node.get(pod) or node_of(pod)  # The index lacks the pods that controllers have just created.
        if node in names:
            bound.append(pod)
        elif node:
            orphaned.append(pod)
            dump.report.add("missing-node", node, pod.count)
        else:
            unbound.append(pod)
    nominated = [pod for pod in unbound if nominated_node(pod) in names]
    skipped = _describe_skipped(
        (count_pods(unbound) - len(nominated), "pod", " without a node"),
        (len(pods) - len(unfinished), "finished pod", ""),
        (count_pods(orphaned), "pod", " on nodes that are not in it"),
        (dump.others.total(), "object", f" of other kinds ({', '.join(sorted(dump.others))})"),
    )
    found = f"{counted(len(names), 'node')}, {counted(count_pods(bound), 'bound pod')}"
    if nominated:
        found += f", {counted(len(nominated), 'nominated pod')}"
    assigned = dump.reused(AssignedPods, nodes.schema, bound, nominated, minor_version(dump))
    columns = assigned.columns_on(nodes)
    for key in ("bound", "nominated"):
        if columns[key]:  # These hold workload columns, or None if there are no such pods.
            columns[key] = {**columns[key], "source": dump.origin}
    objects = api_objects(dump)
    report_missing_objects(dump.reused(_with_claims, bound), objects.claims, dump.report)
    report_device_evictions(dump, objects.claims)
    return {**columns, "objects": objects, "source": f"{dump.origin}: {found}{skipped}"}


def _with_claims(pods: list[ApiObject]) -> list[ApiObject]:
    return list(filter(pod_claims, pods))


@gc_paused()
def cluster_columns(source: Source) -> Columns:
    """Return the columns for Cluster.from_kubernetes. "bound" and "nominated" hold workload columns or None."""
    dump = Dump.read(source)
    if not dump.of("Node"):
        raise_no_nodes(dump)
    nodes = node_table(ExtendedResources(dump).nodes())
    return cluster_columns_of(dump, nodes, resolve_pods(dump, nodes))


def cluster_columns_of(dump: Dump, nodes: NodeTable, pods: list[ApiObject]) -> Columns:
    """Return the columns of the cluster with these nodes and pods."""
    columns = assign_pods(dump, nodes, pods)
    allocatable = _parts.widen(nodes.allocatable, nodes.schema, columns["schema"])
    return {**vars(nodes), **columns, "allocatable": allocatable, "notices": dump.report.notices()}


@gc_paused()
def workload_columns(source: Source, which: Which, scheduler: str | Collection[str] | None) -> Columns:
    """Return the columns for Workload.from_kubernetes."""
    if which not in _WHICH:
        raise InputError(f'which={which!r}: expected "pending", "all" or "given"')
    dump = Dump.read(source)
    noun = _WHICH[which]
    # The nodes are read only for DaemonSets, which create one pod for each node.
    nodes = node_table(dump.of("Node") if dump.of("DaemonSet") else [])
    all_pods = resolve_pods(dump, nodes)

    # Choose the pods. `names` has the schedulers whose pods are wanted; if it is empty, all are.
    # `candidates` has the pods that would be chosen if the scheduler did not matter.
    names = {scheduler} if scheduler and isinstance(scheduler, str) else set(scheduler or ())
    if which == "pending":
        candidates = [pod for pod in all_pods if is_pending(pod)]
        names = names or {DEFAULT_SCHEDULER}
        pods = pending_pods(all_pods, names, dump.report)
    else:
        candidates = [pod for pod in all_pods if not is_finished(pod)]
        pods = [pod for pod in candidates if not names or is_scheduled_by(pod, names, dump.report)]
        if which == "all":
            pods = in_arrival_order(pods)

    # Say which schedulers' pods were left out, in the error or in the description.
    used = names.union(map(scheduler_of, pods))
    other_schedulers = ", ".join(sorted({scheduler_of(pod) for pod in candidates} - used)) if names else ""
    if not pods and other_schedulers:
        requested = " or ".join(map(repr, sorted(names)))
        problem = f"no {noun}s of scheduler {requested} in it, only of {other_schedulers}"
        raise InputError(f"{dump.origin}: {problem}. Choose with scheduler= of Workload.from_kubernetes.")
    if not pods and which == "pending" and not all(map(is_finished, all_pods)):
        raise_no_pods(dump, f"{noun}s", 'To read all pods, use Workload.from_kubernetes(..., which="all").')
    if not pods:
        needs_nodes = dump.of("DaemonSet") and not dump.of("Node")
        raise_no_pods(dump, f"{noun}s", "Read it with the nodes, by k8slab.read_inputs." if needs_nodes else "")
    skipped = _describe_skipped(
        (count_pods(candidates) - count_pods(pods), noun, f" of other schedulers ({other_schedulers})"),
        (count_pods(all_pods) - count_pods(candidates), "other pod", ""),
    )
    description = f"{dump.origin}: {counted(count_pods(pods), noun)}{skipped}"
    columns = pod_columns(pods, PodReader(keep_node=which == "given", minor=minor_version(dump)), description)
    report_unmodeled(pods, nodes, dump.report)
    notices = []
    try:
        objects = api_objects(dump)
    except InputError as error:  # The pods remain readable, unless they need the invalid object for a claim.
        objects = ApiObjects(claims=claim_objects(dump)) if _with_claims(pods) else NOTHING
        problem = "The pods are not spread by default, because read_inputs would refuse an object"
        notices.append(Notice("invalid-object", f"{problem}. {error}"))
    report_missing_objects(pods, objects.claims, dump.report)
    columns["specs"] = with_definitions(columns["specs"], columns["namespaces"], objects.claims)
    if which == "given":
        objects = objects.without_derived_controllers()
    columns["specs"] = with_default_selectors(columns, objects)
    notices += left_out_notices(dump, pods, columns, objects)
    return {**columns, "notices": (*dump.report.notices(), *notices)}


def count_pods(pods: Iterable[ApiObject]) -> int:
    """Return the number of pods, including replicas."""
    return sum(pod.count for pod in pods)


def raise_no_nodes(dump: Dump) -> Never:
    """Raise the error for a cluster input that has no nodes."""
    raise InputError(
        f"{dump.origin}: no nodes in it ({dump.describe_counts()}); expected `kubectl get nodes,pods -A -o json`"
    )


def raise_no_pods(dump: Dump, noun: str, remedy: str = "") -> Never:
    """Raise the error for an input that has no pods to place, with the notices that may explain why."""
    reasons = "".join(f" {notice}" for notice in dump.report.notices())
    raise InputError(f"{dump.origin}: no {noun} in it ({dump.describe_counts()}).{reasons} {remedy}".rstrip())


def _describe_skipped(*counts: tuple[int, str, str]) -> str:
    """Describe the skipped objects. Each argument is a count, a noun, and the words that follow the noun."""
    text = ", ".join(counted(count, noun) + where for count, noun, where in counts if count)
    return f"; skipped {text}" if text else ""

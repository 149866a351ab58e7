"""Read a cluster and a workload from any mix of tables, manifests and dumps.

Each input is classified as a table or as Kubernetes objects. Tables are read into clusters and workloads directly. The
objects of all inputs go into one `Dump`, from which the pipeline in `datasets.kubernetes` creates and admits the pods.
The results of both are then joined.
"""

import os
import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab._collector import gc_paused
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.joining import join_assigned, join_clusters, join_objects, join_workloads
from k8slab.datasets.kubernetes import pipeline, selection
from k8slab.datasets.kubernetes.claims.checks import report_missing_objects
from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.columns import node_table, pod_columns
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, PodReader, is_finished, node_of, scheduler_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.separate_pods import with_default_selectors
from k8slab.datasets.kubernetes.server_version import minor_version
from k8slab.datasets.kubernetes.sources import (
    STREAM_BYTES,
    Source,
    has_manifest_suffix,
    is_large_json,
    name_of,
    split_sources,
)
from k8slab.datasets.opendc import is_topology
from k8slab.datasets.tables.column_mapping import ColumnMapping, Columns, Units
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.notices import emit_warnings
from k8slab.errors import InputError
from k8slab.files.archives import is_tar
from k8slab.files.chunks import ChunkStream, join, peek
from k8slab.files.data_frames import is_frame
from k8slab.files.json_records import holds_records
from k8slab.files.loaders import is_records_file
from k8slab.files.text import STDIN, decode, named_stream, read_chunks
from k8slab.units import counted

_TABLE_SUFFIXES: Final = (".csv", ".tsv", ".tab", ".psv", ".parquet", ".pq", ".xlsx", ".xlsm", ".xls", ".ods")
# Text that starts like JSON, or has a line with the key `kind` or `apiVersion`.
_MANIFEST_TEXT: Final = re.compile(r"""\A\s*+[{\[]|^[ \t{-]*+["']?(?:kind|apiVersion)["']?:\s""", re.MULTILINE)


def read_inputs(
    cluster: Source | Cluster,
    workload: Source | None = None,
    *,
    schedulers: Collection[str] = (DEFAULT_SCHEDULER,),
) -> tuple[Cluster, Workload]:
    """Read a cluster and the pods to place on it, as the command line does.

    The Kubernetes objects of all inputs form one set. Controllers are expanded into pods, new pods
    get the API server's defaults, and running pods occupy their nodes whichever input lists them.
    If no pod is pending, the movable running pods become the workload, and `Workload.current_nodes`
    holds their current placement.

    Parameters
    ----------
    cluster : path, open file, parsed objects, a list of these, or Cluster
        The nodes, with any other objects. A path names a table, a JSON or YAML file, or a folder
        of JSON and YAML files; "-" is standard input. A table may also be a data frame, or the result of
        `Cluster.load` or `Workload.load`, which take `columns` and `units`.
    workload : path, open file, parsed objects, or a list of these, optional
        The pods and controllers to place. By default, the pods and controllers in `cluster`.
    schedulers : collection of str, default ("default-scheduler",)
        Pods with another `schedulerName` are not placed.

    Returns
    -------
    cluster : Cluster
        The nodes and the pods that stay on them.
    workload : Workload
        The pods to place. Pods from Kubernetes objects come before pods from tables.

    Raises
    ------
    InputError
        If an input is invalid, or there are no nodes or no pods to place.

    Warns
    -----
    InputWarning
        For each kind of input that is skipped or not modeled. The `notices` attributes of the
        results hold the same messages.

    Notes
    -----
    A missing namespace means "default". A manifest is applied over the live object of the same name, and in other cases
    the later definition wins. Nodes, namespaces, volumes and claims keep the fields that a manifest omits. A controller
    in the same file as its pods is taken as part of a dump, and removes none of them. A changed template replaces the
    pods, subject to ``paused``, ``OnDelete`` and ``partition``. If a manifest omits ``replicas`` and the last applied
    manifest set it, the count becomes 1.

    In new pods, a missing request equals the limit, and each quantity is rounded up to a thousandth. With
    ``hostNetwork``, each container port becomes a host port. ``matchLabelKeys`` and ``mismatchLabelKeys`` are merged
    into the label selector, and ``generateName`` gets a reproducible suffix. A pod that violates its LimitRange is
    skipped.

    JSON of 8 MiB or more is parsed object by object, which saves memory. Objects without a ``kind``, as in older
    support bundles, take it from the name of their file or folder. The output of ``kubectl top pods`` is read as
    requests, with a warning.

    Examples
    --------
    >>> template = {"spec": {"containers": [{"resources": {"requests": {"cpu": "500m"}}}]}}
    >>> web = {"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 2, "template": template}}
    >>> cluster, workload = read_inputs(Cluster.synthetic(3), web)
    >>> list(workload.names)
    ['default/web-0', 'default/web-1']
    """
    with gc_paused():
        inputs = _Inputs(cluster, workload)
        nodes, pods = inputs.resolve((schedulers,) if isinstance(schedulers, str) else schedulers, place_again=True)
    if pods is None:
        remedy = "Give pods or controllers as the workload."
        if others := sorted(inputs.other_schedulers):
            remedy = f"To place the pods of other schedulers, pass schedulers={others} to read_inputs."
        pipeline.raise_no_pods(inputs.dump, "pods to place", remedy)
    emit_warnings(inputs.dump.report.notices())
    return nodes, pods


@gc_paused()
def read_pending(
    cluster: Source | Cluster, workload: Source, schedulers: Collection[str]
) -> tuple[Cluster, Workload | None]:
    """Like `read_inputs`, but running pods stay in place. The workload is None if there are only running pods."""
    inputs = _Inputs(cluster, workload)
    nodes, pods = inputs.resolve(schedulers, place_again=False)
    if workload and pods is None and not nodes.bound:
        pipeline.raise_no_pods(inputs.dump, "pending pods")
    emit_warnings(inputs.dump.report.notices())
    return nodes, pods


@gc_paused()
def read_cluster(source: Source) -> Cluster:
    """Read the nodes of tables and Kubernetes objects, with their running pods. Pending pods are reported."""
    inputs = _Inputs(source, [])
    nodes, _ = inputs.resolve((DEFAULT_SCHEDULER,), place_again=False)
    emit_warnings(inputs.dump.report.notices())
    return nodes


def read_workload(source: Source, schedulers: Collection[str]) -> Workload:
    """Read the pending pods of tables and manifests, without a cluster."""
    sources = list(map(classify, split_inputs(source)))
    manifests = [entry for is_table, entry in sources if not is_table]
    parts = [Workload.from_kubernetes(manifests, scheduler=schedulers)] if manifests else []
    return join_workloads(parts + [load_table(Workload, entry) for is_table, entry in sources if is_table])


def with_mapped_tables[T: (Cluster, Workload)](
    kind: type[T], paths: Sequence[Any], columns: Columns = None, units: Units = None
) -> list[Any]:
    """Return the inputs with their tables loaded, if `columns` or `units` is given."""
    mapping = ColumnMapping.of(columns, units)
    if not mapping:
        return list(paths)
    sources = list(map(classify, dict.fromkeys(paths)))
    if not any(is_table for is_table, _ in sources):
        mapping.refuse(f"the {kind.__name__.lower()} is not given as a table")
    return [kind.load(source, columns=columns, units=units) if is_table else source for is_table, source in sources]


def load_table[T: (Cluster, Workload)](kind: type[T], source: Any) -> T:
    """Load a table, unless it is loaded already."""
    if is_frame(source):
        return kind.from_frame(source)
    return source if isinstance(source, kind) else kind.load(source)


def split_inputs(source: Any) -> list[Any]:
    """Return the separate inputs of an argument, which may include loaded tables."""
    has_tables = isinstance(source, list | tuple) and any(map(_is_in_memory, source))
    return list(source) if has_tables else split_sources(source)


def _is_in_memory(source: object) -> bool:
    return isinstance(source, Cluster | Workload) or is_frame(source)


def classify(source: Any) -> tuple[bool, Any]:
    """Return whether an input is a table, and the input to read.

    A known file suffix decides. Otherwise the content is examined, which consumes a stream, so an unread copy of the
    stream is returned.
    """
    is_path = isinstance(source, str | os.PathLike) and str(source) != STDIN
    if _is_in_memory(source) or is_topology(source) or is_records_file(source):
        return True, source
    if is_path and (os.path.isdir(source) or has_manifest_suffix(source)):
        return False, source
    if is_path and str(source).lower().removesuffix(".gz").endswith(_TABLE_SUFFIXES):
        return True, source
    if not isinstance(source, str | os.PathLike) and not hasattr(source, "read"):
        return False, source
    is_file = is_path and os.path.isfile(source)
    name = name_of(source)
    # Large JSON and archives are streamed. Anything else is read whole, and judged by its content.
    start, chunks = peek(read_chunks(source, "input"), STREAM_BYTES)
    if is_large_json(start) or is_tar(start):
        return False, source if is_file else ChunkStream(chunks, name)
    content = join(chunks)
    if not content.strip():
        raise InputError(f"{name} is empty. Check the command that wrote it.")
    # A Parquet file starts with PAR1. A spreadsheet is a ZIP archive, which starts with PK.
    is_table = content.startswith((b"PAR1", b"PK\x03\x04")) or not _MANIFEST_TEXT.search(decode(content, name))
    return is_table or holds_records(content), source if is_file else named_stream(content, name)


class _Inputs:
    """The tables and Kubernetes objects of a cluster and a workload. An input named twice is read once."""

    def __init__(self, cluster: Source | Cluster, workload: Source | None) -> None:
        self.dump = Dump()
        self.other_schedulers: set[str] = set()  # `resolve` sets them if it finds no pod to place.
        self._pod_tables: list[Workload] = []
        node_tables = [cluster] if isinstance(cluster, Cluster) else []
        cluster_sources = {} if isinstance(cluster, Cluster) else _distinct(cluster)
        workload_sources = {} if workload is None else _distinct(workload)

        # Read the cluster's inputs. Objects that were also named as the workload serve as both, and are read only here.
        for key, entry in cluster_sources.items():
            is_table, source = classify(entry)
            if is_table:
                node_tables.append(load_table(Cluster, source))
            else:
                self.dump.add_source(source, in_workload=workload is None or key in workload_sources)
                workload_sources.pop(key, None)
        if nodes := ExtendedResources(self.dump).nodes():
            node_tables.insert(0, Cluster.of(**vars(node_table(nodes)), source=self.dump.origin))
        if not node_tables:
            pipeline.raise_no_nodes(self.dump)
        self._nodes = join_clusters(node_tables)

        # Read the rest of the workload's inputs. `origin` is empty if no input had Kubernetes objects.
        if workload is None and not self.dump.origin:
            raise InputError(f"the cluster ({self._nodes.source}) has no pods; give --workload too")
        for is_table, source in map(classify, workload_sources.values()):
            if is_table:
                self._pod_tables.append(load_table(Workload, source))
            else:
                self.dump.add_source(source, in_cluster=False)

    def resolve(self, schedulers: Collection[str], *, place_again: bool) -> tuple[Cluster, Workload | None]:
        """Build the cluster and the workload, which is None if it has no pods. Call this once.

        With `place_again`, movable running pods are the workload if no pod is pending.
        """
        dump = self.dump
        parts = list(self._pod_tables)
        if not dump.origin:  # No input has Kubernetes objects.
            return self._nodes, join_workloads(parts) if parts else None
        nodes = self._nodes.with_host_names()
        pods = pipeline.resolve_pods(dump, nodes)

        # A saved cluster can bring its own pods. The Pod objects of the same names will replace them.
        listed = {pod.full_name for pod in pods if not pod.controller} if nodes.bound or nodes.nominated else set()

        # Choose the pods to place: the pending pods, or else the movable running pods, which then leave the cluster.
        if chosen := selection.pending_pods(pods, schedulers, dump.report):
            source = f"{dump.origin}: {counted(pipeline.count_pods(chosen), 'pending pod')}"
            parts.insert(0, Workload.of(**pod_columns(chosen, PodReader(), source)))
        elif place_again and not parts and self._workload_has_pods():
            chosen = selection.movable_pods(pods, nodes, schedulers, dump.report)
            parts = [self._running_workload(chosen)] if chosen else []
            moved = set(chosen)
            pods = [pod for pod in pods if pod not in moved]
        selection.report_unmodeled(chosen, nodes, dump.report)
        cluster = self._cluster_with(pods, listed)
        report_missing_objects(chosen, cluster.objects.claims, dump.report)
        if not parts:
            unfinished = (pod for pod in pods if pod.in_workload and not is_finished(pod))
            self.other_schedulers = set(map(scheduler_of, unfinished)).difference(schedulers)
            return replace(cluster, notices=cluster.notices + dump.report.notices()), None
        if chosen:
            parts[0] = replace(parts[0], specs=with_default_selectors(vars(parts[0]), cluster.objects))
        workload = join_workloads(parts)
        _report_gpu_names(cluster, workload, dump.report)
        return cluster, replace(workload, notices=dump.report.notices() + workload.notices)

    def _workload_has_pods(self) -> bool:
        """Return whether the workload input describes pods at all. If not, it is probably the wrong file."""
        return any(obj.in_workload for kind in ("Pod", *CONTROLLER_KINDS) for obj in self.dump.of(kind))

    def _running_workload(self, pods: list[ApiObject]) -> Workload:
        source = f"{self.dump.origin}: {counted(len(pods), 'running pod')}, placed again"
        current = Codes.of(node if self._nodes.names.row(node) >= 0 else None for node in map(node_of, pods))
        columns = pod_columns(pods, PodReader(bound=True, minor=minor_version(self.dump)), source)
        return Workload.of(**columns, current_nodes=current if current.values else None)

    def _cluster_with(self, pods: list[ApiObject], listed: set[str]) -> Cluster:
        """Add pods and other objects to the nodes. Pod objects named in `listed` replace a saved cluster's pods."""
        columns = pipeline.assign_pods(self.dump, self._nodes, pods)
        # A table's resources keep their order, which is part of its content hash.
        schema = columns["schema"] if self.dump.of("Node") else self._nodes.schema.union(columns["schema"])
        cluster = self._nodes.with_schema(schema)
        objects = join_objects(cluster.objects, columns["objects"])

        def joined(saved: Workload | None, saved_nodes: Ints, kind: str) -> tuple[Workload | None, Ints]:
            """Join the saved pods that are not replaced with the new pods of a kind, "bound" or "nominated"."""
            if saved:
                kept = np.array([name not in listed for name in saved.names])
                saved = saved.take(kept)
                saved_nodes = saved_nodes[kept]
            added = Workload.of(**columns[kind]).with_schema(schema) if columns[kind] else None
            return join_assigned([(saved, saved_nodes), (added, columns[f"{kind}_node"])])

        bound, bound_node = joined(cluster.bound, cluster.bound_node, "bound")
        nominated, nominated_node = joined(cluster.nominated, cluster.nominated_node, "nominated")
        has_only_node_objects = len(self.dump.of("Node")) == len(cluster)
        return replace(
            cluster,
            objects=objects,
            bound=bound,
            bound_node=bound_node,
            nominated=nominated,
            nominated_node=nominated_node,
            source=columns["source"] if has_only_node_objects else cluster.source,
        )


def _distinct(source: Source) -> dict[object, Source]:
    """Return the inputs of an argument without duplicates. The key is the real path of a file, or an object's id."""
    if isinstance(source, list | tuple) and not source:
        return {}
    parts = split_inputs(source)
    return {os.path.realpath(part) if isinstance(part, str | os.PathLike) else id(part): part for part in parts}


def _report_gpu_names(cluster: Cluster, workload: Workload, report: Report) -> None:
    """Report pods that request nvidia.com/gpu from a table's `gpu` column, or the reverse."""
    offered = {name for name, total in zip(cluster.schema.names, cluster.totals(), strict=True) if total}
    for requested, other in (("nvidia.com/gpu", "gpu"), ("gpu", "nvidia.com/gpu")):
        if requested in workload.schema.names and requested not in offered and other in offered:
            pods = int(np.count_nonzero(workload.requests[:, workload.schema.index(requested)]))
            report.add("gpu-name", f"nodes have {other}, pods request {requested}", pods)

"""Save and load a cluster: a table of nodes, with its pods and API objects in files next to it.

These further files are the *parts* of the cluster. The `Stamp` of the node table lists the parts, and all files share
one identifier, so that a missing part or a part of another cluster is detected. The *legacy name* of the part for API
objects is nodes.objects.json, without the suffix of the table.
"""

import json
from contextlib import suppress
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import Final

import numpy as np

from k8slab.datasets.json_values import from_parsed_json, to_json
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.files import encode_table, read_table, save_table
from k8slab.datasets.tables.frames import cluster_frame, read_cluster, read_workload, workload_frame
from k8slab.datasets.tables.headings import NODES, PODS
from k8slab.datasets.tables.reader import FrameReader
from k8slab.datasets.tables.stamp import STAMP_KEY, Stamp
from k8slab.datasets.tables.table import Table
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_objects import NOTHING, ApiObjects
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, OutputError
from k8slab.files.documents import parse_json
from k8slab.files.output import OutputFolder
from k8slab.files.text import STDIN, TextSource, read_text
lazy from k8slab.datasets.cluster import Cluster
lazy from k8slab.datasets.workload import Workload

_PARTS: Final = {"bound": "running pods", "nominated": "nominated pods", "objects": "API objects"}
# The format of the storage and device objects within the API objects.
_CLAIMS_VERSION_KEY = "claims_version"
_CLAIMS_VERSION = 1


def save_cluster(cluster: Cluster, path: str | PathLike[str]) -> None:
    """See `Cluster.save`."""
    file = Path(path)
    identifier = cluster.content_hash()[:12]
    parts: dict[str, bytes] = {}
    for part, pods, rows in (
        ("bound", cluster.bound, cluster.bound_node),
        ("nominated", cluster.nominated, cluster.nominated_node),
    ):
        if pods is not None:
            frame = workload_frame(pods)
            frame.insert(1, "node", cluster.names.to_array()[rows])
            parts[part] = encode_table(frame, file.name, Stamp(len(frame), identifier))
    # A file with the legacy name may belong to another cluster, so it is kept and overridden by an empty part.
    if cluster.objects != NOTHING or cluster.objects.kubernetes_version or _legacy_objects_file(file).exists():
        document = {STAMP_KEY: identifier, **json.loads(to_json(cluster.objects))}
        if cluster.objects.claims:
            document[_CLAIMS_VERSION_KEY] = _CLAIMS_VERSION
        parts["objects"] = f"{json.dumps(document, separators=(',', ':'))}\n".encode()

    # Without parts to write or old parts to remove, the cluster is a single file.
    if not parts and not _find_parts(file):
        save_table(cluster_frame(cluster), file, "cluster")
        return

    _check_no_foreign_parts(file)
    stamp = Stamp(len(cluster), identifier if parts else "", tuple(parts))
    contents = {_part_file(file, part).name: content for part, content in parts.items()}
    contents[file.name] = encode_table(cluster_frame(cluster), file.name, stamp)
    with OutputFolder(file.parent, lock=file.name, what="cluster", create=False, protect_inputs=False) as output:
        output.remove(*(_part_file(file, part).name for part in _PARTS))
        for name, content in contents.items():
            with output.file(name) as temporary:
                temporary.write_bytes(content)


def _check_no_foreign_parts(file: Path) -> None:
    """Raise OutputError for a file with the name of a part that has no stamp, and no cluster to belong to."""
    if file.exists():
        return
    for part in _PARTS:
        path = _part_file(file, part)
        if path.exists() and not _has_stamp(path, part):
            raise OutputError(
                f"cannot write the cluster to {str(file)!r}: {path.name} exists and is not part of an earlier cluster. "
                "Move it, or choose another name"
            )


def _has_stamp(file: Path, part: str) -> bool:
    with suppress(InputError):
        if part == "objects":
            return f'"{STAMP_KEY}"' in read_text(file, "a cluster's objects")
        return read_table(file, PODS, f"a cluster's {_PARTS[part]}").stamp is not None
    return False


def load_cluster(
    cluster_type: type[Cluster], workload_type: type[Workload], source: TextSource, mapping: ColumnMapping
) -> Cluster:
    """See `Cluster.load`."""
    nodes = read_table(source, NODES, "a cluster", mapping)
    file = Path(source) if isinstance(source, str | PathLike) and str(source) != STDIN else None
    parts = {} if file is None else _find_parts(file)
    for part, description in _PARTS.items():
        if nodes.stamp and part in nodes.stamp.parts and part not in parts:
            if file is None:
                raise InputError(f"{nodes.origin}: the cluster's {description} are in another file. Load it by path.")
            raise InputError(
                f"{nodes.origin}: {_part_file(file, part).name}, which holds the cluster's {description}, is missing. "
                "Copy all files of the cluster together. For the nodes alone, save cluster.without_pods(), or "
                f"remove {str(nodes.stamp)!r} from the table."
            )
    cluster = read_cluster(cluster_type, FrameReader(nodes))
    bound, bound_node = _load_pods(workload_type, cluster, nodes, parts.get("bound"), "bound")
    nominated, nominated_node = _load_pods(workload_type, cluster, nodes, parts.get("nominated"), "nominated")
    objects = _load_objects(nodes, parts["objects"]) if "objects" in parts else NOTHING
    schema = cluster.schema
    for pods in (bound, nominated):
        if pods is not None:
            schema = schema.union(pods.schema)
            nodes.notices += pods.notices
    return replace(
        cluster.with_schema(schema),
        bound=None if bound is None else bound.with_schema(schema),
        bound_node=bound_node,
        nominated=None if nominated is None else nominated.with_schema(schema),
        nominated_node=nominated_node,
        objects=objects,
        notices=tuple(nodes.notices),
    )


def _load_pods(
    workload_type: type[Workload], cluster: Cluster, nodes: Table, file: Path | None, part: str
) -> tuple[Workload | None, Ints]:
    """Return the pods of a part and the node row of each, or None and no rows."""
    no_pods = None, np.zeros(0, dtype=np.int64)
    if file is None:
        return no_pods
    table = read_table(file, PODS, f"a cluster's {_PARTS[part]}")
    identifier = table.stamp.id if table.stamp else ""
    if not len(table.frame) and not identifier and nodes.stamp and part in nodes.stamp.parts:
        raise InputError(f"{file.name}: the file is truncated before its first row. Save or copy the cluster again.")
    _check_identifier(nodes, part, file, identifier)
    if not len(table.frame):
        return no_pods
    reader = FrameReader(table)
    names = reader.texts("node")
    # An empty cell has the code -1, which selects the appended -1.
    rows = np.array([cluster.names.row(name) for name in names.values] + [-1], dtype=np.int64)[names.codes]
    reader.reject(rows < 0, "node", "a node of the cluster", names)
    return read_workload(workload_type, reader), rows


def _load_objects(nodes: Table, file: Path) -> ApiObjects:
    failure = f"cannot read a cluster's objects from {str(file)!r}"
    document = parse_json(read_text(file, "a cluster's objects"), failure)
    identifier = document.pop(STAMP_KEY, "") if isinstance(document, dict) else ""
    if isinstance(document, dict) and (version := document.pop(_CLAIMS_VERSION_KEY, 1)) != _CLAIMS_VERSION:
        raise InputError(f"{failure}: its volumes and claims have format {version!r}. Upgrade k8slab to read it.")
    try:
        objects: ApiObjects = from_parsed_json(ApiObjects, document)
    except ValueError as error:
        raise InputError(f"{failure}: {error}") from error
    _check_identifier(nodes, "objects", file, identifier)
    return objects


def _check_identifier(nodes: Table, part: str, file: Path, identifier: str) -> None:
    """Reject a part of another cluster. A part without a stamp, such as a hand-written file, is accepted."""
    if nodes.stamp is None:
        return
    if identifier and identifier != nodes.stamp.id:
        raise InputError(
            f"{file.name} was saved with a different cluster than {nodes.origin}. Copy its files together."
        )
    if not identifier and part in nodes.stamp.parts:
        notice = Notice("replaced-part", f"{file.name} is not the file that was saved with {nodes.origin}")
        nodes.notices.append(notice)
        emit_warnings([notice])


def side_files(file: Path) -> list[Path]:
    """Return the files beside a table of nodes that hold the cluster's pods and API objects."""
    return list(_find_parts(file).values())


def _find_parts(file: Path) -> dict[str, Path]:
    """Return the existing file of each part. A file with the current name overrides a file with the legacy name."""
    candidates = [("objects", _legacy_objects_file(file)), *((part, _part_file(file, part)) for part in _PARTS)]
    return {part: path for part, path in candidates if path.exists()}


def _part_file(file: Path, part: str) -> Path:
    """For nodes.csv.gz, return nodes.bound.csv.gz, nodes.nominated.csv.gz or nodes.csv.gz.objects.json."""
    stem, dot, suffixes = file.name.partition(".")
    return file.parent / (f"{file.name}.objects.json" if part == "objects" else f"{stem}.{part}{dot}{suffixes}")


def _legacy_objects_file(file: Path) -> Path:
    return file.parent / f"{file.name.partition('.')[0]}.objects.json"

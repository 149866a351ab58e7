"""Write the objects of a running cluster to one file, in the format of `kubectl get -o json`."""

from __future__ import annotations

import gzip
import json
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import IO, Final

from k8slab.datasets.kubernetes.sources import FORBIDDEN_KINDS, SNAPSHOT_FORMAT, SNAPSHOT_VERSION
from k8slab.domain.object_store import AccessDenied, ObjectSourcePort, Unauthenticated, UnknownKind
from k8slab.files.output import output_file

_COMPRESSION_LEVEL: Final = 6


@dataclass
class SnapshotSummary:
    """The number of objects of each kind that was read, and the kinds that RBAC forbids."""

    counts: dict[str, int] = field(default_factory=dict)
    forbidden: list[str] = field(default_factory=list)


def write_snapshot(
    source: ObjectSourcePort,
    kinds: Iterable[str],
    path: str | os.PathLike[str],
    annotations: Mapping[str, str],
    on_kind: Callable[[str], object] = lambda kind: None,
) -> SnapshotSummary:
    """List each kind and write one object per line. The file is replaced completely or not at all.

    Kinds that the cluster does not serve are skipped. Forbidden kinds are recorded in the list's annotations, from
    which the reader warns. `on_kind` is called before each kind is read. A name that ends in .gz selects gzip.
    """
    with output_file(path, what="snapshot") as temporary, _open(temporary, str(path).endswith(".gz")) as file:
        file.write('{"apiVersion": "v1", "kind": "List", "items": [')
        summary = _write_items(source, kinds, file, on_kind)
        if summary.forbidden and not summary.counts:
            raise AccessDenied(
                f"RBAC forbids listing every kind: {', '.join(summary.forbidden)}. "
                "docs/guides/kubernetes.md has the role that a snapshot needs."
            )
        recorded = {SNAPSHOT_FORMAT: SNAPSHOT_VERSION, **annotations, FORBIDDEN_KINDS: ",".join(summary.forbidden)}
        file.write(f'\n], "metadata": {json.dumps({"annotations": recorded})}}}\n')
    return summary


def _open(path: os.PathLike[str], compress: bool) -> IO[str]:
    if compress:
        return gzip.open(path, "wt", _COMPRESSION_LEVEL, encoding="ascii")
    return open(path, "w", encoding="ascii")


def _write_items(
    source: ObjectSourcePort, kinds: Iterable[str], file: IO[str], on_kind: Callable[[str], object]
) -> SnapshotSummary:
    summary = SnapshotSummary()
    separator = "\n"
    for kind in kinds:
        on_kind(kind)
        try:
            objects = source.list(kind).objects
        except UnknownKind:
            continue
        except Unauthenticated:
            raise
        except AccessDenied:
            summary.forbidden.append(kind)
            continue
        summary.counts[kind] = len(objects)
        for stored in objects:
            file.write(separator + json.dumps(stored.body, separators=(",", ":")))
            separator = ",\n"
    return summary

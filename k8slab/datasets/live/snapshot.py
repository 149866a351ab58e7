"""Write the objects of a running cluster to one file, in the format of `kubectl get -o json`."""

import gzip
import json
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import IO, Final

from k8slab.datasets.kubernetes.kinds.components import FORBIDDEN_CONFIG_MAPS
from k8slab.datasets.kubernetes.sources import FORBIDDEN_KINDS, SNAPSHOT_FORMAT, SNAPSHOT_VERSION
from k8slab.datasets.live.config_maps import ConfigMaps
from k8slab.domain.ports.object_store import AccessDenied, Body, ObjectSourcePort, Unauthenticated, UnknownKind
from k8slab.files.output import output_file

_COMPRESSION_LEVEL: Final = 6


@dataclass
class SnapshotSummary:
    """The number of objects of each kind that was read, and the kinds and ConfigMaps that RBAC forbids."""

    counts: dict[str, int] = field(default_factory=dict)
    forbidden: list[str] = field(default_factory=list)
    forbidden_config_maps: list[str] = field(default_factory=list)


def write_snapshot(
    source: ObjectSourcePort,
    kinds: Iterable[str],
    path: str | os.PathLike[str],
    annotations: Mapping[str, str],
    on_kind: Callable[[str], object] = lambda kind: None,
    config_maps: Callable[[], ConfigMaps] = ConfigMaps,
) -> SnapshotSummary:
    """List each kind and write one object per line. The file is replaced completely or not at all.

    Kinds that the cluster does not serve are skipped. Forbidden kinds are recorded in the list's annotations, from
    which the reader warns. `on_kind` is called before each kind is read. A name that ends in .gz selects gzip.
    `config_maps` is called after the last kind.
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
        named = config_maps()
        if named.bodies:
            _write_objects("ConfigMap", named.bodies, file, summary)
        if named.forbidden:
            summary.forbidden_config_maps = named.forbidden
            recorded[FORBIDDEN_CONFIG_MAPS] = ",".join(named.forbidden)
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
        _write_objects(kind, [stored.body for stored in objects], file, summary)
    return summary


def _write_objects(kind: str, bodies: Sequence[Body], file: IO[str], summary: SnapshotSummary) -> None:
    separator = ",\n" if any(summary.counts.values()) else "\n"
    summary.counts[kind] = len(bodies)
    for body in bodies:
        file.write(separator + json.dumps(body, separators=(",", ":")))
        separator = ",\n"

"""Migration for manifests of release 0.1.0, whose readers skipped claims, job columns and SWF jobs without run time.

The same file has another content hash if it contains any of these. Removing them again restores the recorded input.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import product
from typing import Any, Final

import numpy as np

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.workload import Workload
from k8slab.domain.claims.objects import NO_CLAIM_OBJECTS
from k8slab.domain.columns import Codes
from k8slab.domain.job_columns import ESTIMATE_S, GANG, JOB, MIN_COUNT, MIN_COUNT_LABEL, TENANT, TOPOLOGY_KEY
from k8slab.domain.pod_spec import PLAIN
from k8slab.errors import InputWarning

_NEWER_COLUMNS: Final = (GANG, TOPOLOGY_KEY, TENANT, MIN_COUNT_LABEL, MIN_COUNT, ESTIMATE_S)


def recorded_inputs(manifest: Mapping[str, Any], cluster: Cluster, workload: Workload) -> tuple[Cluster, Workload]:
    """Return each input as release 0.1.0 read it if only that form matches the manifest, and otherwise unchanged."""
    found_cluster, found_workload = cluster, workload
    cluster_hash, workload_hash = manifest["cluster"]["sha256"], manifest["workload"]["sha256"]
    if cluster.content_hash() != cluster_hash and (bare := _released_cluster(cluster)).content_hash() == cluster_hash:
        found_cluster = bare
    if workload.content_hash() != workload_hash:
        matches = (form for form in _released_workloads(workload) if form.content_hash() == workload_hash)
        found_workload = next(matches, workload)
    if found_cluster is not cluster or found_workload is not workload:
        warnings.warn(
            "The manifest was made without the volumes, resource claims, job columns or jobs without run time that the "
            "input contains, so the comparison is repeated without them. Call compare() to include them.",
            InputWarning,
            stacklevel=3,
        )
    return found_cluster, found_workload


def _released_cluster(cluster: Cluster) -> Cluster:
    bound, nominated = (None if pods is None else _released_pods(pods) for pods in (cluster.bound, cluster.nominated))
    return replace(cluster, bound=bound, nominated=nominated, objects=replace(cluster.objects, claims=NO_CLAIM_OBJECTS))


def _released_pods(pods: Workload) -> Workload:
    """Return the pods without claims, and without the job columns that no reader of the release produced."""
    specs = [replace(spec, claims=None) for spec in pods.specs.values]
    distinct = Codes.of(None if spec == PLAIN else spec for spec in specs)
    return replace(
        pods,
        specs=Codes(np.append(distinct.codes, np.int32(-1))[pods.specs.codes], distinct.values),
        labels={key: column for key, column in pods.labels.items() if key not in _NEWER_COLUMNS},
        arrays={name: array for name, array in pods.arrays.items() if name not in _NEWER_COLUMNS},
    )


def _released_workloads(workload: Workload) -> Iterator[Workload]:
    """Yield the forms that the workload may have had. Whether the release read a column depends on its heading."""
    pods = _released_pods(workload)
    if pods.duration_ns is not None and not pods.duration_ns.all():
        yield pods.take(np.flatnonzero(pods.duration_ns))
    labels = [pods.labels]
    if JOB in pods.labels:
        labels.append({key: column for key, column in pods.labels.items() if key != JOB})
    arrivals, durations = ([None] if times is None else [times, None] for times in (pods.arrival_ns, pods.duration_ns))
    for kept, arrival_ns, duration_ns in product(labels, arrivals, durations):
        yield replace(pods, labels=kept, arrival_ns=arrival_ns, duration_ns=duration_ns)

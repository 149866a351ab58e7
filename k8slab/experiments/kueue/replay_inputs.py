"""Prepare a trace and Kueue configurations for a replay, with or without a cluster."""

from collections import Counter
from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab import limits
from k8slab.datasets import Cluster, Trace, Workload
from k8slab.datasets.kubernetes import Source
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import INDEX_LABEL, SPEC_LABEL, milli_units
from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.metrics.variant_names import names_variants
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.simulation.kueue.building import quota_resources
from k8slab.simulation.kueue.settings import Kueue, as_kueue

KueueLike = Kueue | Source
_CONSTRAINT_LABELS: Final = (TOPOLOGY_KEY, SPEC_LABEL, INDEX_LABEL)
# The largest capacity of the pool. float64 counts exactly up to here.
_LARGEST_TOTAL: Final = 2**53
QUOTA_POOL_SOURCE: Final = "one pool of the size of all quotas"
_UNCONSTRAINED: Final = Notice(
    "no-cluster", "Without a cluster, the GPU models, node selectors and other constraints of jobs are ignored."
)
_NO_TOPOLOGY: Final = Notice("no-cluster", "Without a cluster, the topologies of Kueue's flavors are ignored.")


def configurations(
    given: KueueLike | Sequence[KueueLike] | Mapping[str, KueueLike], *, has_cluster: bool
) -> list[Kueue]:
    """Return a copy of each configuration for this replay. Without a cluster, flavors select no nodes."""
    # A list that contains dicts is the manifests of one configuration.
    is_list = isinstance(given, list | tuple) and not any(isinstance(item, dict) for item in given)
    if names_variants(given) and not {"apiVersion", "kind", "items"} & given.keys():
        found = [copy(as_kueue(item)) for item in given.values()]
        for name, kueue in zip(given, found, strict=True):
            kueue.name = str(name)
    else:
        items: Any = given if is_list else [given]
        found = [copy(as_kueue(item)) for item in items]
    if not has_cluster:
        for kueue in found:
            if kueue.config.topologies:
                kueue.notices += (_NO_TOPOLOGY,)
                emit_warnings([_NO_TOPOLOGY])
            unlabeled = {name: replace(flavor, labels={}, levels=()) for name, flavor in kueue.config.flavors.items()}
            kueue.config = replace(kueue.config, flavors=unlabeled)
    return found


def quota_pool(
    trace: Trace | Workload, variants: Sequence[Kueue], processors: int | None, gpus: int | None
) -> tuple[Cluster, Workload]:
    """Return one node that holds the total quota of any configuration, and the pods without their constraints.

    `processors` and `gpus` replace the node's amounts. A resource that no quota covers has no limit.
    """
    pods = trace.workload(memory_per_core=0) if isinstance(trace, Trace) else trace
    names = pods.schema.names
    # A request that was only assumed needs no quota, so it is set to 0.
    pods = replace(pods, requests=np.where(np.isin(names, pods.imputed_resources), 0, pods.requests))
    labels = {key: column for key, column in pods.labels.items() if key not in _CONSTRAINT_LABELS}
    constrained = any(spec.node_selector or spec.node_required or spec.spread for spec in pods.specs.values)
    notices = [_UNCONSTRAINED] if constrained or len(labels) < len(pods.labels) else []
    emit_warnings(notices)
    capacity = _total_quota(pods, variants)
    capacity[names.index(PODS)] = limits.PODS.maximum
    capacity = _with_size(capacity, processors, (np.array(names) == CPU).astype(np.int64), "processors")
    capacity = _with_size(capacity, gpus, milli_units(names), "GPUs")
    source = QUOTA_POOL_SOURCE
    if processors or gpus:
        source += " or as given"
    cluster = Cluster.of(["pool"], capacity[:, None], pods.schema, source=source, notices=notices)
    return cluster, replace(pods, labels=labels, specs=Codes.none(len(pods)))


def _total_quota(pods: Workload, variants: Sequence[Kueue]) -> Ints:
    """Return the largest total quota of each resource in any configuration.

    A resource without a quota gets enough capacity for all pods.
    """
    names = pods.schema.names
    unlimited = np.minimum(pods.requests.sum(axis=0, dtype=np.float64), _LARGEST_TOTAL).astype(np.int64)
    unlimited[names.index(MEMORY)] += 1  # Scores divide by the capacity, so it must not be 0.
    capacity: Ints = np.zeros_like(unlimited)
    for kueue in variants:
        totals: Counter[str] = Counter()
        for quota in kueue.config.quotas:
            totals[quota.resource] += quota.nominal
        sizes = unlimited.copy()
        # `resource.column` is the position in the pods' schema, and `resource.unit` converts the quota to its unit.
        for resource in quota_resources(names, kueue.config):
            if totals[resource.name] and resource.name not in pods.imputed_resources:
                sizes[resource.column] = min(totals[resource.name] * resource.unit, _LARGEST_TOTAL)
        capacity = np.maximum(capacity, sizes)
    return capacity


def _with_size(capacity: Ints, size: int | None, units: Ints, what: str) -> Ints:
    """Set some resources to `size` cores or GPUs. `units` has their thousandths per unit, and 0 for the others."""
    if size is None:
        return capacity
    if not (isinstance(size, int) and 0 < size <= 2**40):
        raise InputError(f"the number of {what} is {size!r}; expected a whole number of 1 or more")
    return np.where(units > 0, size * 1000 // np.maximum(units, 1), capacity)

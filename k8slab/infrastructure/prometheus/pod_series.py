"""Read the series of pods and containers in the result of a range query, as cAdvisor and dcgm-exporter label them."""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.infrastructure.prometheus.responses import WORKLOAD_LABELS, LabeledSeries
from k8slab.units import shortened

# Series of one container that differ in one of these labels belong to two attempts to run it, or to two scrapes.
_COPY_LABELS: Final = (
    "id", "name", "uid", "image", "container_id", "node", "instance", "job", "service", "endpoint", "metrics_path",
    "prometheus", "prometheus_replica", "replica",
)  # fmt: skip
# Series that differ in one of these labels are never copies of each other.
_SOURCE_LABELS: Final = ("__name__", "cluster")
# A container has one series for each GPU or MIG instance, and in old versions of cAdvisor for each core.
_DEVICE_LABELS: Final = ("UUID", "gpu", "GPU_I_ID", "cpu")


class ContainerSeries(NamedTuple):
    """The samples of one container or of a whole pod.

    name      : the pod or workload, as NAMESPACE/NAME or NAME
    container : the container, or "" for a whole pod
    seconds   : the time of each sample
    values    : the value of each sample
    """

    name: str
    container: str
    seconds: Floats
    values: Floats


class QueriedUsage(NamedTuple):
    """The usage that a query returned.

    subject : whether the names of the series are pods or workloads
    series  : one series for each container
    notices : the notices about skipped series
    """

    subject: Literal["pod", "workload"]
    series: list[ContainerSeries]
    notices: list[Notice]


def container_series(found: Sequence[LabeledSeries], origin: str) -> QueriedUsage:
    """Return one series for each container. Raises InputError if the labels name no pod or workload, or are ambiguous.

    >>> labels = {"namespace": "shop", "pod": "web-0"}
    >>> container_series([LabeledSeries(labels, np.array([60.0]), np.array([1.5]))], "x").series[0].name
    'shop/web-0'
    """
    if len(clusters := clusters_of(item.labels for item in found)) > 1:
        raise InputError(
            f"{origin}: the series are of {len(clusters):,} clusters: {shortened(clusters, 10)}. Select one in the "
            f"query, as with cluster={json.dumps(clusters[0])}, or in a table with where=."
        )
    # If an exporter has these labels itself, Prometheus renames them, and `pod` is the pod of the exporter.
    prefix = "exported_" if any(item.labels.get("exported_pod") for item in found) else ""
    # Kubernetes before 1.16 has pod_name and container_name.
    pod_labels = [f"{prefix}pod", f"{prefix}pod_name"]
    is_by_pod = any(_first(item.labels, pod_labels) for item in found)
    groups: defaultdict[tuple[str, str], list[LabeledSeries]] = defaultdict(list)
    unnamed = []
    for item in found:
        name = _first(item.labels, pod_labels if is_by_pod else WORKLOAD_LABELS)
        namespace = _first(item.labels, [f"{prefix}namespace", "namespace"])
        container = _first(item.labels, [f"{prefix}container", f"{prefix}container_name"])
        if name:
            groups[f"{namespace}/{name}" if namespace else name, container].append(item)
        else:
            unnamed.append(json.dumps(item.labels)[:200])
    if not groups:
        remedy = 'Use max by (namespace, pod, container) (...{container!=""}).'
        raise InputError(f"{origin}: the series {unnamed[0]} names no pod or workload. {remedy}")
    notices = []
    if unnamed:
        message = f"{origin}: skipped {len(unnamed):,} of {len(found):,} series without a pod"
        notices.append(Notice("skipped-usage", f"{message} or workload, such as {unnamed[0]}", len(unnamed)))
    series = [ContainerSeries(*key, *_merged(group, key[0], origin)) for key, group in groups.items()]
    return QueriedUsage("pod" if is_by_pod else "workload", series, notices)


def clusters_of(labels: Iterable[object]) -> list[str]:
    """Return the sorted values of the label cluster, given the labels of each series."""
    return sorted({str(own["cluster"]) for own in labels if isinstance(own, Mapping) and own.get("cluster")})


def _first(labels: Mapping[str, Any], keys: Iterable[str]) -> str:
    return next((str(labels[key]) for key in keys if labels.get(key)), "")


def _merged(group: list[LabeledSeries], name: str, origin: str) -> tuple[Floats, Floats]:
    """Return the times and the values of a container. Take the highest copy for each device, and sum over devices.

    Prometheus repeats the last value of a container for five minutes after a restart, so its attempts overlap.
    """
    if len(group) == 1:
        return group[0].seconds, group[0].values
    seconds = np.unique(np.concatenate([item.seconds for item in group]))
    devices: defaultdict[tuple[Any, ...], list[LabeledSeries]] = defaultdict(list)
    for item in group:
        devices[_values(item, _DEVICE_LABELS)].append(item)

    # By device and time.
    highest = np.array([_highest(copies, seconds, name, origin) for copies in devices.values()])
    # A time without a value on any device stays NaN, for which `nansum` alone would give 0.
    return seconds, np.where(np.isnan(highest).all(axis=0), np.nan, np.nansum(highest, axis=0))


def _highest(group: list[LabeledSeries], seconds: Floats, name: str, origin: str) -> Floats:
    """Return the highest value of the series of one device at each of `seconds`, or NaN where none has a sample.

    Only copies may have different values at the same time. For other series, that raises InputError.
    """
    are_copies = _are_copies(group)
    highest = np.full(len(seconds), np.nan)
    for item in group:
        positions = np.searchsorted(seconds, item.seconds)
        # A time without an earlier value holds NaN, for which the comparison is False.
        if not are_copies and (np.abs(highest[positions] - item.values) > 0).any():
            raise InputError(
                f"{origin}: {name!r} has different values at the same time, in series that differ in "
                f"{', '.join(_differing_labels(group))}. Select one of them in the query, or in a table with where=."
            )
        highest[positions] = np.fmax(highest[positions], item.values)
    return highest


def _are_copies(group: list[LabeledSeries]) -> bool:
    """Return whether all series have the same source, and each has its own values of the copy labels."""
    sources = {_values(item, _SOURCE_LABELS) for item in group}
    copies = {_values(item, _COPY_LABELS) for item in group}
    return len(sources) == 1 and len(copies) == len(group)


def _differing_labels(group: list[LabeledSeries]) -> list[str]:
    """Return the sorted keys of the labels whose values are not the same in all series."""
    pairs = [{(key, str(value)) for key, value in item.labels.items()} for item in group]
    return sorted({key for key, _ in set.union(*pairs) - set.intersection(*pairs)})


def _values(series: LabeledSeries, keys: Iterable[str]) -> tuple[str, ...]:
    return tuple(str(series.labels.get(key, "")) for key in keys)

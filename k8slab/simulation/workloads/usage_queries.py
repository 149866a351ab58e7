"""Read measured usage from the results of one query for each resource."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from os import PathLike
from typing import Any

import numpy as np

from k8slab.datasets.tables.usage_samples import RESOURCES, UsageSamples
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.files.documents import parse_documents
from k8slab.files.text import read_text, source_name
from k8slab.infrastructure.prometheus.pod_series import ContainerSeries, QueriedUsage, container_series
from k8slab.infrastructure.prometheus.responses import LabeledSeries, compact_samples, labeled_series
from k8slab.units import counted


def read_range_queries(answers: Mapping[str, Any]) -> list[UsageSamples]:
    """Read the answer of one query for each resource: a file, or the parsed JSON."""
    results, origins = {}, {}
    for resource, answer in answers.items():
        if resource not in RESOURCES:
            raise UnknownName("resource", str(resource), RESOURCES, "In usage, give one range query by resource.")
        is_file = isinstance(answer, str | PathLike)
        origin = origins[resource] = source_name(answer) if is_file else f"the query of {resource}"
        found = _read_file(answer, origin) if is_file else labeled_series([answer], origin)
        for series in found:
            if (metric := str(series.labels.get("__name__"))).endswith("_total"):
                raise InputError(f"{origin}: {metric} is a counter. Use sum by (namespace, pod) (rate(...)).")
        results[resource] = container_series(found, origin)
    if len({result.subject for result in results.values()}) != 1:
        raise InputError("usage: expected range queries that are all by pod, or all by workload")
    names = list(dict.fromkeys(series.name for result in results.values() for series in result.series))
    return [_as_samples(results.pop(resource), resource, names, origin) for resource, origin in origins.items()]


def _read_file(path: str | PathLike[str], origin: str) -> list[LabeledSeries]:
    text = read_text(path, "a range query")
    responses = None
    # The general parser also reads several documents and explains errors, but needs 1 GB for 6 million samples.
    with suppress(ValueError, RecursionError):
        responses = [json.loads(text, object_hook=compact_samples)]
    return labeled_series(responses or parse_documents(text, origin), origin)


def _as_samples(result: QueriedUsage, resource: str, names: list[str], origin: str) -> UsageSamples:
    notices = [*result.notices, *_nan_notices(result.series, origin)]
    if result.subject == "workload":
        remedy = "Aggregate with avg by (namespace, workload), and not with sum"
        notices.append(Notice("assumed-unit", f"{origin}: read each series as the usage of one pod. {remedy}"))
    numbers = {name: number for number, name in enumerate(names)}
    containers = {name: number for number, name in enumerate(dict.fromkeys(item.container for item in result.series))}
    counts = [len(series.seconds) for series in result.series]
    return UsageSamples(
        origin=origin,
        subject=result.subject,
        names=names,
        codes=np.repeat([numbers[series.name] for series in result.series], counts),
        seconds=np.concatenate([series.seconds for series in result.series]),
        clock="date",
        amounts={resource: np.concatenate([_without_holes(series).values for series in result.series])},
        parts=np.repeat(np.array([containers[series.container] for series in result.series], np.int32), counts),
        notices=notices,
        containers=tuple(containers),
    )


def _without_holes(series: ContainerSeries) -> ContainerSeries:
    """Repeat a container's sample in place of NaN, since a missing sample would mean that the container has ended."""
    is_nan = np.isnan(series.values)
    if not (series.container and is_nan.any()):
        return series
    return series._replace(values=series.values[np.maximum.accumulate(np.where(is_nan, 0, np.arange(len(is_nan))))])


def _nan_notices(found: Sequence[ContainerSeries], origin: str) -> list[Notice]:
    """Return a notice for the samples that are NaN. Raises InputError for one that is infinite or negative."""
    skipped, example = 0, ""
    for series in found:
        is_invalid = (series.values < 0) | (series.values == math.inf)
        if is_invalid.any():
            sample = f"{series.values[is_invalid][0]:g} at {_date(series.seconds[is_invalid][0])}"
            raise InputError(f"{origin}: {series.name!r} has the value {sample}; expected a finite usage of 0 or more")
        is_nan = np.isnan(series.values)
        skipped += int(is_nan.sum())
        if skipped and not example:
            example = f"{series.name!r} at {_date(series.seconds[is_nan][0])}"
    if not skipped:
        return []
    total = counted(sum(len(series.values) for series in found), "sample")
    message = (
        f"{origin}: skipped {skipped:,} of {total} for being NaN, such as that of {example}. The sample before each "
        "holds in its place"
    )
    return [Notice("skipped-usage", message, skipped)]


def _date(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)

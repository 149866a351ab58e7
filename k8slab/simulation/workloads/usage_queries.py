"""Read usage from the result of one query for each resource: the JSON of Prometheus, or an export of Grafana."""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from os import PathLike
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.series_file import with_time_column
from k8slab.datasets.tables.usage_samples import RESOURCES, CpuUnit, UsageSamples
from k8slab.datasets.usage_export import read_export
from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.plausible_amounts import MAX_PLAUSIBLE_POD_CORES
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.domain.notices import Notice, collected_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.files.documents import parse_documents
from k8slab.files.text import decode, read_bytes, source_name
from k8slab.infrastructure.prometheus.pod_series import ContainerSeries, QueriedUsage, container_series
from k8slab.infrastructure.prometheus.responses import LabeledSeries, labeled_series, parse_compactly
from k8slab.infrastructure.prometheus.usage_replies import usage_query
from k8slab.simulation.workloads.load_readers import is_range_query
from k8slab.simulation.workloads.load_units import COUNTER_RISING_SHARE
from k8slab.units import counted, joined

_CPU_REMEDY: Final = "Query cores with rate(container_cpu_usage_seconds_total[5m])"
# By resource, the names of metrics that certainly measure something else.
_OTHER_METRICS: Final = {
    CPU: re.compile(r"memory|_bytes|^DCGM_|^container_spec_|^kube_pod_"),
    MEMORY: re.compile(r"cpu|^DCGM_|^container_spec_|^kube_pod_"),
    GPU: re.compile(r"cpu|memory|_bytes|^kube_pod_|^DCGM_(?!FI_DEV_GPU_UTIL$|FI_PROF_\w+_ACTIVE$)"),
}
# The GPU metrics that are in percent.
_GPU_PERCENT: Final = re.compile(r"(?i)DCGM_FI_DEV_GPU_UTIL|dcgm_gpu_utilization|\w*duty_cycle")
# Even a pause container has a larger working set.
_LEAST_MEMORY_BYTES: Final = 2**15
# A pod's usage above _PLAUSIBLE gets a notice, and usage above _MOST_CORES_OR_GPUS is an error.
_PLAUSIBLE: Final = {CPU: MAX_PLAUSIBLE_POD_CORES, GPU: 16}
_MOST_CORES_OR_GPUS: Final = 2000
# Memory may keep rising too, but by more than this number per sample.
_MOST_CPU_SECONDS_PER_SAMPLE: Final = 100_000
# Queries that are run one after another end at slightly different times.
_TOLERATED_OFFSET_S: Final = 3600


def read_range_queries(answers: Mapping[str, Any], mapping: ColumnMapping = UNMAPPED) -> list[UsageSamples]:
    """Read the answer of one query for each resource: a file, a frame, or the parsed JSON."""
    results = {}
    origins = {}
    stated = {}
    for resource, answer in answers.items():
        if resource not in RESOURCES:
            raise UnknownName("resource", str(resource), RESOURCES, "In usage, give one range query by resource.")
        origins[resource] = source_name(answer) if isinstance(answer, str | PathLike) else f"the query of {resource}"
        # The unit of a resource applies to the values of its own file.
        units = {"value" if name == resource else name: unit for name, unit in mapping.units.items()}
        own = replace(mapping, units={name: unit for name, unit in units.items() if name not in answers})
        results[resource], stated[resource] = _read_answer(answer, origins[resource], resource, own)
    if len({result.subject for result in results.values()}) != 1:
        raise InputError("usage: expected range queries that are all by pod, or all by workload")
    # A notice about all queries is attached to the first one.
    next(iter(results.values())).notices.extend(_period_notices(results))
    names = list(dict.fromkeys(series.name for result in results.values() for series in result.series))
    # Each result is dropped as soon as it is converted.
    return [_as_samples(results.pop(name), name, names, origin, stated[name]) for name, origin in origins.items()]


def _read_answer(answer: Any, origin: str, resource: str, mapping: ColumnMapping) -> tuple[QueriedUsage, CpuUnit]:
    """Read the file, frame or parsed JSON of one query. The warnings of the reader become notices of the result."""
    answer = as_pandas(answer)
    if isinstance(answer, str | PathLike) or hasattr(answer, "read"):
        answer = read_bytes(answer, "a range query")
    elif isinstance(answer, pd.DataFrame):
        answer = with_time_column(answer)
    is_table = isinstance(answer, pd.DataFrame) or (isinstance(answer, bytes) and not is_range_query(answer, origin))
    unit: CpuUnit = "implied"
    skipped: list[Notice] = []
    with collected_warnings() as warned:
        if is_table:
            exported, skipped, has_unit = read_export(answer, origin, resource, mapping)
            found = [LabeledSeries(*series) for series in exported]
            if resource != GPU:
                unit = "stated" if has_unit else "missing"
        else:
            mapping.refuse(origin)
            found = labeled_series(_responses(answer, origin) if isinstance(answer, bytes) else [answer], origin)
    skipped += [Notice("table-warning" if is_table else "prometheus-warning", message) for message in warned]
    result = container_series(_in_units(found, resource, origin), origin)
    result.notices.extend(skipped)
    return result, unit


def _period_notices(results: Mapping[str, QueriedUsage]) -> list[Notice]:
    """Return a notice if the queries have less than half of their time in common."""
    starts_s = {name: min(item.seconds.min() for item in result.series) for name, result in results.items()}
    ends_s = {name: max(item.seconds.max() for item in result.series) for name, result in results.items()}
    common_s = min(ends_s.values()) - max(starts_s.values())
    uncommon_s = max(ends_s.values()) - min(starts_s.values()) - common_s
    if uncommon_s <= max(common_s, _TOLERATED_OFFSET_S):
        return []
    periods = [f"{name} from {_minute(starts_s[name])} to {_minute(ends_s[name])}" for name in results]
    message = f"usage: the queries cover different periods: {joined(periods)}. The nearest sample holds in between"
    return [Notice("different-periods", message)]


def _minute(seconds: float) -> str:
    return f"{_date(seconds):%Y-%m-%d %H:%M}"


def _responses(content: bytes, origin: str) -> list[Any]:
    try:
        return [parse_compactly(content)]
    except ValueError, RecursionError:
        # The general parser also reads several documents, and explains errors.
        return list(parse_documents(decode(content, origin), origin))


def _in_units(found: list[LabeledSeries], resource: str, origin: str) -> list[LabeledSeries]:
    """Return the series in cores, bytes or GPUs. Raises InputError if their metric measures something else."""
    metrics = {str(series.labels.get("__name__", "")) for series in found}
    for metric in sorted(metrics):
        if metric.endswith("_total"):
            raise InputError(f"{origin}: {metric} is a counter. {_CPU_REMEDY}")
        if _OTHER_METRICS[resource].search(metric):
            raise InputError(f"{origin}: {metric} is not the usage of {resource}. Use {usage_query(resource, 300_000)}")
    if resource != GPU:
        return found
    # A function such as avg_over_time drops the name of the metric. A value above 1 for a single GPU is a percentage.
    exceeds_one = any("UUID" in series.labels and (series.values > 1).any() for series in found)
    if exceeds_one or any(map(_GPU_PERCENT.fullmatch, metrics)):
        return [series._replace(values=series.values / 100) for series in found]
    return found


def _unit_notices(found: Sequence[ContainerSeries], resource: str, origin: str) -> list[Notice]:
    """Return a notice if the highest value is doubtful for a pod. Raises InputError if it is impossible."""
    peaks = [float(np.fmax.reduce(series.values, initial=0)) for series in found]
    peak = max(peaks)
    highest = found[peaks.index(peak)]
    if resource == MEMORY:
        if 0 < peak < _LEAST_MEMORY_BYTES:
            raise InputError(f"{origin}: its highest memory usage is {peak:g} bytes. Is it CPU, or in MiB or percent?")
        return []
    if peak <= _PLAUSIBLE[resource]:
        return []
    unit = "cores" if resource == CPU else "GPUs"
    message = f"{origin}: {highest.name!r} uses {peak:,.0f} {unit}. {likely_mistake(resource, highest.values)}"
    if peak > _MOST_CORES_OR_GPUS:
        raise InputError(message)
    return [Notice("doubtful-unit", message)]


def likely_mistake(resource: str, values: Floats) -> str:
    """Return a sentence on why a series in cores, bytes or GPUs may be far too high."""
    values = values[~np.isnan(values)]
    if resource == GPU:
        return "The series may be a percentage, as DCGM_FI_DEV_GPU_UTIL is. Divide that by 100"
    if resource == MEMORY:
        return "The series may be a sum over several pods, or count pods and their containers twice"
    increases = np.diff(values)
    is_rising = len(values) > 2 and np.mean(increases > 0) >= COUNTER_RISING_SHARE
    if is_rising and np.median(increases) < _MOST_CPU_SECONDS_PER_SAMPLE:
        return f"The series keeps rising, so it may be a counter of seconds. {_CPU_REMEDY}"
    if values.max() >= 2**20:
        return "The series may be memory in bytes, given as CPU"
    return f"The series may be in millicores or percent, a sum over several pods, or a counter. {_CPU_REMEDY}"


def _as_samples(result: QueriedUsage, resource: str, names: list[str], origin: str, unit: CpuUnit) -> UsageSamples:
    notices = [*result.notices, *_nan_notices(result.series, origin)]
    notices += [] if unit == "stated" else _unit_notices(result.series, resource, origin)
    if result.subject == "workload":
        remedy = "For a workload, aggregate with avg by (namespace, workload), and not with sum"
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
        cpu_unit=unit,
    )


def _without_holes(series: ContainerSeries) -> ContainerSeries:
    """Repeat a container's sample in place of NaN, since a missing sample would mean that the container has ended."""
    is_nan = np.isnan(series.values)
    if not (series.container and is_nan.any()):
        return series
    # For the values [5, 6, NaN, 7], these two arrays are [0, 1, 0, 3] and [0, 1, 1, 3].
    index_if_valid = np.where(is_nan, 0, np.arange(len(is_nan)))
    last_valid_index = np.maximum.accumulate(index_if_valid)
    return series._replace(values=series.values[last_valid_index])


def _nan_notices(found: Sequence[ContainerSeries], origin: str) -> list[Notice]:
    """Return a notice for the samples that are NaN. Raises InputError for an infinite or negative sample."""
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

"""Choose the reader for a source of measured usage, and read the range queries of Prometheus."""

from __future__ import annotations

import io
import math
from collections.abc import Mapping
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from k8slab.datasets.tables.usage import WHAT
from k8slab.datasets.tables.usage_samples import RESOURCES, UsageSamples, read_usage_table
from k8slab.datasets.traces import usage_formats
from k8slab.domain.api_parsing import describe_type
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.files.documents import parse_documents
from k8slab.files.text import read_bytes, read_text, source_name
from k8slab.infrastructure.prometheus.responses import samples_of_pods
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

FORMATS: Final = ("table", "opendc", "prometheus", "google-2011", "sacct", "swf")
_UNITS: Final = {"cpu": "cpu (cores)", "memory": "memory", "gpu": "gpu"}


def read_usage_samples(source: Any, format: str | None) -> UsageSamples:
    """Read any source of `RecordedUsage`. Raises InputError if it is invalid."""
    import pandas as pd

    if format not in (None, *FORMATS):
        raise UnknownName("usage format", str(format), FORMATS)
    if isinstance(source, pd.DataFrame) and format in (None, "table"):
        return read_usage_table(source)
    if isinstance(source, Mapping) and format in (None, "prometheus"):
        return _read_range_queries(source)
    if not isinstance(source, str | PathLike):
        raise InputError(f"usage is {describe_type(source)}; expected a path{'' if format else ' or a data frame'}")
    path, name = Path(source), source_name(source)
    if format == "opendc" or (format is None and path.is_dir()):
        return usage_formats.read_opendc(path)
    content = read_bytes(source, WHAT)
    match format or usage_formats.detect_format(path, content):
        case "opendc":
            return usage_formats.read_opendc(path)
        case "google-2011":
            return usage_formats.read_google(content, name)
        case "sacct":
            return usage_formats.read_sacct(_stream(content, name))
        case "swf":
            return usage_formats.read_swf(content, name)
        case "prometheus":
            remedy = "Name it, as in RecordedUsage({'cpu': FILE}) or --usage cpu=FILE"
            raise InputError(f"{name}: a range query does not say which resource it measures. {remedy}")
    return read_usage_table(_stream(content, name))


def _stream(content: bytes, name: str) -> io.BytesIO:
    stream = io.BytesIO(content)
    stream.name = name
    return stream


def _read_range_queries(answers: Mapping[str, Any]) -> UsageSamples:
    """Read the answer of one query for each resource: a file, or the parsed JSON."""
    import pandas as pd

    frames, origins, notices = [], [], []
    for resource, answer in answers.items():
        if resource not in RESOURCES:
            raise UnknownName("resource", str(resource), RESOURCES, "In usage, give one range query by resource.")
        is_file = isinstance(answer, str | PathLike)
        origin = source_name(answer) if is_file else f"the query of {resource}"
        responses = parse_documents(read_text(answer, "a range query"), origin) if is_file else [answer]
        frame = samples_of_pods(responses, origin)
        notices += _nan_notices(frame, origin)
        frames.append(frame.rename(columns={"value": _UNITS[resource]}))
        origins.append(origin)
    if len({"pod" in frame for frame in frames}) != 1:
        raise InputError("usage: expected range queries that are all by pod, or all by workload")
    samples = read_usage_table(pd.concat(frames, ignore_index=True))
    notices += samples.notices
    if samples.subject == "workload":
        remedy = "Aggregate with avg by (namespace, workload), and not with sum"
        notices.append(Notice("assumed-unit", f"{origins[0]}: read each series as the usage of one pod. {remedy}"))
    return replace(samples, origin=" and ".join(origins), notices=notices)


def _nan_notices(samples: pd.DataFrame, origin: str) -> list[Notice]:
    """Return a notice for the samples that are NaN. Raises InputError for one that is infinite or negative."""
    values = samples["value"]
    for name, _, time, value in samples[(values < 0) | (values == math.inf)].head(1).to_numpy().tolist():
        raise InputError(f"{origin}: {name!r} has the value {value:g} at {time}; expected a finite usage of 0 or more")
    skipped = samples[values.isna()]
    if skipped.empty:
        return []
    message = (
        f"{origin}: skipped {len(skipped):,} of {counted(len(samples), 'sample')} for being NaN, such as that of "
        f"{skipped.iloc[0, 0]!r} at {skipped['time'].iloc[0]}. The sample before each holds in its place"
    )
    return [Notice("skipped-usage", message, len(skipped))]

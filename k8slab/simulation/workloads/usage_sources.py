"""Choose the reader for a source of measured usage."""

from collections.abc import Mapping
from os import PathLike
from pathlib import Path
from typing import Any, Final

lazy import pandas as pd

from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.usage_samples import WHAT, UsageSamples, read_usage_table
from k8slab.datasets.traces import usage_formats
from k8slab.domain.cluster.api_parsing import describe_type
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.files.text import named_stream, read_bytes, source_name
from k8slab.simulation.workloads.usage_queries import read_range_queries

FORMATS: Final = ("table", "opendc", "prometheus", "google-2011", "sacct", "swf")


def read_usage_samples(source: Any, format: str | None, mapping: ColumnMapping = UNMAPPED) -> list[UsageSamples]:
    """Read any source of `RecordedUsage`. Raises InputError if it is invalid.

    The results have different resources, and the same subject, names and clock.
    """
    if format not in (None, *FORMATS):
        raise UnknownName("usage format", str(format), FORMATS)
    if isinstance(source, Mapping) and format in (None, "prometheus"):
        return read_range_queries(source, mapping)
    if format not in (None, "table"):
        mapping.refuse(f"the format {format!r}")
    return [_read_one_source(as_pandas(source), "table" if mapping else format, mapping)]


def _read_one_source(source: Any, format: str | None, mapping: ColumnMapping) -> UsageSamples:
    if isinstance(source, pd.DataFrame) and format in (None, "table"):
        return read_usage_table(source, mapping)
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
            return usage_formats.read_sacct(named_stream(content, name))
        case "swf":
            return usage_formats.read_swf(content, name)
        case "prometheus":
            remedy = "Name it, as in RecordedUsage({'cpu': FILE}) or --usage cpu=FILE"
            raise InputError(f"{name}: a range query does not say which resource it measures. {remedy}")
    return read_usage_table(named_stream(content, name), mapping)

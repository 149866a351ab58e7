"""Read the usage of one resource from a table with a column for each series, as Grafana exports it."""

import re
from collections.abc import Mapping
from fractions import Fraction
from functools import partial
from typing import Final, NamedTuple

lazy import pandas as pd

from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Numbers, unused_columns
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.column_units import (
    PERCENT,
    percent_amount,
    percent_size,
    share_of_request_advice,
    split_legend,
)
from k8slab.datasets.time_series import SeriesTable, read_each_series, read_labeled_samples
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.domain.notices import READ_AS, SKIPPED_TEXT, Notice
from k8slab.errors import InputError

# A value as Grafana formats it: a number and a unit.
_FORMATTED: Final = re.compile(r"([-+]?[0-9][0-9.,]*(?:[eE][-+]?[0-9]+)?)\s?([^\d\s]*(?: cores?)?)")
_BINARY: Final = {f"{prefix}i{end}": 1024.0 ** (power + 1) for power, prefix in enumerate("KMGT") for end in ("B", "")}
_DECIMAL: Final = {"B": 1.0, "kB": 1e3, "KB": 1e3, "MB": 1e6, "GB": 1e9, "TB": 1e12}
# Grafana's unit "short".
_COUNTS: Final = {"K": 1e3, "Mil": 1e6, "Bil": 1e9, "Tri": 1e12}
_SMALL: Final = {"": 1.0, "m": 1e-3, "µ": 1e-6, "μ": 1e-6, "u": 1e-6, "n": 1e-9}
# For each resource, the cores, bytes or GPUs that each unit stands for.
_UNITS: Final = {
    CPU: {
        f"{prefix}{word}".strip(): size for prefix, size in _SMALL.items() for word in ("", "core", "cores", " cores")
    },
    MEMORY: {"": 1.0, **_BINARY, **_DECIMAL, **_COUNTS},
    GPU: {"": 1.0},
}
_EXAMPLES: Final = {
    CPU: "cores, such as 0.25 or 250m",
    MEMORY: "bytes, such as 1.2 GiB",
    GPU: "GPUs, such as 0.4 or 40%",
}

_NAME_LABELS: Final = ("pod", "workload", "namespace", "container")
# A heading such as 'metric{pod="a"}'. The groups are the name of the metric and the labels.
_LABEL_SET: Final = re.compile(r"([\w:]*)\s*\{(.*)\}")
_LABEL: Final = re.compile(r'(\w+)="([^"]*)"')
# A Kubernetes name. cAdvisor calls the pause container "POD".
_NAME: Final = re.compile(r"[a-z0-9](?:[-a-z0-9.]*[a-z0-9])?|POD")
# A table of pods may give them other names, such as "VM_1". One that names a quantity is no pod.
_PLAIN_NAME: Final = re.compile(r"[\w.-]+")
_QUANTITY_NAME: Final = re.compile(r"(?i)(?<![a-z])(?:value|usage|used|[cg]pu|mem|memory|cores|bytes|total)(?![a-z])")
_SEPARATOR: Final = re.compile(r"\s+-\s+|[\s/:,|()\[\]]+")
# The name of a pod ends in an ordinal, or in five random characters without a vowel. A name of the greatest length, 63
# characters, may lack the dash before these characters.
_POD_NAME: Final = re.compile(r".*-\d+|(?:.*-|.{58})[b-df-hj-np-tv-xz0-9]{5}")
# The dashboards of kubernetes-mixin draw these lines beside the usage.
_NOT_USAGE: Final = re.compile(r"(?i)(?:quota - |max )?(?:requests?|limits?|capacity)|total")


class ExportedSeries(NamedTuple):
    """One series of an export, without its empty cells.

    labels  : the labels that the heading of the column stands for
    seconds : the time of each sample
    values  : the value of each sample, in cores, bytes or GPUs
    """

    labels: dict[str, str]
    seconds: Numbers
    values: Numbers


def read_export(
    content: bytes | pd.DataFrame, name: str, resource: str, mapping: ColumnMapping = UNMAPPED
) -> tuple[list[ExportedSeries], list[Notice], bool]:
    """Return the series in cores, bytes or GPUs, what was skipped, and whether a unit was stated. Raises InputError.

    A heading is a set of labels, or a legend of the form [NAMESPACE/]POD[/CONTAINER] with any usual separator. The
    table may instead have a row for each sample, with the columns Time and Value, and one for each label.
    """
    expected = f"{_EXAMPLES[resource]}. In Grafana, turn off 'Formatted data'"
    table = SeriesTable(content, name, None, mapping, repeats="merge", resource=resource, label_fields=_NAME_LABELS)
    unit = mapping.units.get("value", PERCENT if resource == GPU or table.scale == 0.01 else "")
    percent = percent_size(resource, unit)
    parse = partial(_amount, resource=resource, percent=percent)
    rows = read_labeled_samples(table, _NAME_LABELS, parse, expected)
    has_unit = table.states_unit(table.values)
    if rows is None:
        columns = read_each_series(table, parse, expected)
        skipped = [heading for heading in columns if _NOT_USAGE.fullmatch(heading)]
        legends = {split_legend(heading, resource)[0]: samples for heading, samples in columns.items()}
        if len(legends) < len(columns):
            raise InputError(f"{name}: a series appears in two units. Remove one of its columns.")
        series = _series_of_columns(legends, name)
        has_unit |= all(map(table.scale_of, columns))
    else:
        skipped = []
        series = _series_of_rows(rows.dropna(subset="value"), name)
    if resource == GPU and b"%" in (content if isinstance(content, bytes) else content.to_csv().encode()):
        # The cells are already converted from percent. The metric's name would cause a second conversion.
        for each in series:
            each.labels.pop("__name__", None)
    notices = unused_columns(f"{name}:", skipped, "They are not the usage of a pod.")
    quiet = [notice for notice in table.notices if notice.code in (SKIPPED_TEXT, READ_AS)]
    return series, [*quiet, *notices], has_unit


def _series_of_columns(columns: Mapping[str, pd.Series], name: str) -> list[ExportedSeries]:
    used = {heading: samples.dropna() for heading, samples in columns.items() if not _NOT_USAGE.fullmatch(heading)}
    used = {heading: samples for heading, samples in used.items() if len(samples)}
    if not used:
        raise InputError(f"{name} has no usage; expected a column with values for each pod or container")
    # The legends name workloads, unless some word in them looks like the name of a pod.
    names_pods = any(_POD_NAME.fullmatch(word) for heading in used for word in _SEPARATOR.split(heading))
    subject = "pod" if names_pods else "workload"
    return [
        ExportedSeries(_labels(heading, subject, name), samples.index.to_numpy(), samples.to_numpy())
        for heading, samples in used.items()
    ]


def _series_of_rows(rows: pd.DataFrame, name: str) -> list[ExportedSeries]:
    if rows.empty:
        raise InputError(f"{name} has no usage: all its values are empty")
    labels = [heading for heading in rows.columns if heading != "value"]
    return [
        ExportedSeries(dict(zip(labels, map(str, key), strict=True)), samples.index.to_numpy(), samples.to_numpy())
        for key, samples in rows.groupby(labels, sort=False)["value"]
    ]


def _amount(text: str, numbers: NumberFormat, resource: str, percent: Fraction | None) -> float:
    """Return the cores, bytes or GPUs of a cell with a unit. `percent` is what 1 % stands for, if that is known."""
    match = _FORMATTED.fullmatch(text)
    if match and match[2] == "%":
        advice = share_of_request_advice(resource)
        return float(percent_amount(f"{match[1]}%", numbers, resource, percent, "units={'cpu': 'percent'}", advice))
    if match is None or match[2] not in _UNITS[resource]:
        raise ValueError(text)
    return float(numbers.number(match[1])) * _UNITS[resource][match[2]]


def _labels(heading: str, subject: str, file: str) -> dict[str, str]:
    """Return the labels of a heading. `subject` is the label for the name in a legend: "pod" or "workload"."""
    if label_set := _LABEL_SET.fullmatch(heading):
        metric = {"__name__": label_set[1]} if label_set[1] else {}
        return metric | dict(_LABEL.findall(label_set[2]))
    words = [word for word in _SEPARATOR.split(heading) if word]
    is_plain_name = _PLAIN_NAME.fullmatch(heading) and not _QUANTITY_NAME.search(heading)
    if not is_plain_name and not (1 <= len(words) <= 3 and all(map(_NAME.fullmatch, words))):
        raise InputError(
            f"{file}: the column {heading[:200]!r} names no pod. In Grafana, set the legend to "
            "{{namespace}}/{{pod}}/{{container}}"
        )
    # Two words are NAMESPACE/POD, unless only the first word looks like the name of a pod.
    ends_with_container = len(words) == 2 and _POD_NAME.fullmatch(words[0]) and not _POD_NAME.fullmatch(words[1])
    keys = (subject, "container") if len(words) == 1 or ends_with_container else ("namespace", subject, "container")
    return dict(zip(keys, words, strict=False))

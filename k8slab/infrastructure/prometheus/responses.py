"""Read the JSON of Prometheus range queries into pandas objects, and that of instant queries into rows."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any, Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.domain.arrays import Floats
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError

_SERIES_SHOWN: Final = 3
# The labels that name a workload in kubernetes-mixin and kube-state-metrics.
WORKLOAD_LABELS: Final = ("workload", "deployment", "statefulset")
_EXPECTED: Final = "expected the JSON of /api/v1/query_range"
_EMPTY: Final = "the result is empty. Check the metric name, its labels and the time range."
_SAMPLES_START: Final = re.compile(rb'"values": ?\[\[')
_ARRAY_KEY: Final = "k8slab.io/array"
# Later times do not fit in int64 nanoseconds.
_MAX_TIME_S: Final = 9e9


class LabeledSeries(NamedTuple):
    """One time series.

    labels  : the labels of the series
    seconds : the Unix time of each sample
    values  : the value of each sample, which may be NaN
    """

    labels: Mapping[str, Any]
    seconds: Floats
    values: Floats


class _ListedSeries(list[Mapping[str, Any]]):
    """The series of several responses, with the server's warnings, which each reader of the series repeats."""

    warnings: tuple[str, ...] = ()


def series_of(responses: Iterable[Any], origin: str) -> pd.Series:
    """Join the responses for parts of a time range. They must hold one time series.

    A response is the server's whole answer, or the list of series that ``promtool query range -o json`` prints.

    >>> series_of([[{"metric": {}, "values": [[60, "1.5"], [120, "NaN"]]}]], "x").tolist()
    [1.5, nan]
    """
    samples_by_labels = _samples_by_labels(responses, origin)
    if len(samples_by_labels) > 1:
        shown = ", ".join(list(samples_by_labels)[:_SERIES_SHOWN])
        raise InputError(
            f"{origin}: the result has {len(samples_by_labels):,} series, such as {shown}; expected one. "
            "Wrap the query in sum(...), or select one series in it, or with where= of RecordedLoad.from_file."
        )
    ((labels, samples),) = samples_by_labels.items()
    return _series(samples, origin).rename(_metric_name(json.loads(labels)))


def workloads_of(responses: Iterable[Any], origin: str) -> pd.DataFrame:
    """Like `series_of`, but return one column per series, named NAMESPACE/NAME after the workload in its labels.

    >>> labels = {"namespace": "shop", "workload": "web"}
    >>> workloads_of([[{"metric": labels, "values": [[60, "1.5"]]}]], "x").columns.tolist()
    ['shop/web']
    """
    columns = {}
    metrics = set()
    for labels, samples in _samples_by_labels(responses, origin).items():
        name = workload_name(json.loads(labels), origin)
        if name in columns:
            raise InputError(f"{origin}: several series are of {name!r}. Use sum by (namespace, workload) (...).")
        if (metric := _metric_name(json.loads(labels)) or "").endswith("_total{}"):
            raise InputError(f"{origin}: {metric[:-2]} is a counter. Use sum by (namespace, workload) (rate(...)).")
        metrics.add(metric)
        series = _series(samples, origin)
        by_time = series.groupby(level=0)
        if (by_time.max() > by_time.min()).any():
            raise InputError(f"{origin}: {name!r} has different values at the same time")
        columns[name] = series[~series.index.duplicated()]
    frame = pd.concat(columns, axis="columns", sort=True)
    frame.attrs["prometheus"] = {"query": max(metrics), "by_workload": True}  # A metric's name may state its unit.
    return frame


def labeled_series(responses: Iterable[Any], origin: str) -> list[LabeledSeries]:
    """Like `series_of`, but return any number of series. Only one response at a time is held as Python objects.

    >>> labeled_series([[{"metric": {"pod": "a"}, "values": [[60, "1.5"]]}]], "x")
    [LabeledSeries(labels={'pod': 'a'}, seconds=array([60.]), values=array([1.5]))]
    """
    parts: dict[str, list[Floats]] = {}
    for response in responses:
        for series in _result_of(response, origin):
            labels = series.get("metric", {})
            if not isinstance(labels, Mapping):
                raise InputError(f'{origin}: the "metric" of a series is not a mapping of labels; {_EXPECTED}')
            samples = _sample_array(_samples_of(series, origin), origin)
            if len(samples):
                parts.setdefault(json.dumps(dict(labels), sort_keys=True, default=str), []).append(samples)
    if not parts:
        raise InputError(f"{origin}: {_EMPTY}")
    found = []
    for key in list(parts):
        seconds, values = np.concatenate(parts.pop(key)).T  # `pop` frees the parts once they are joined.
        found.append(LabeledSeries(json.loads(key), seconds, values))
    return found


def samples_table(responses: Iterable[Any], origin: str) -> pd.DataFrame:
    """Return a row for each distinct sample, with a column for each label, the Unix time and the value."""
    parts = [
        pd.DataFrame({**{key: str(text) for key, text in labels.items()}, "time": seconds, "value": values})
        for labels, seconds, values in labeled_series(responses, origin)
    ]
    # The answers for adjacent ranges both have the sample at their boundary.
    return pd.concat([part.drop_duplicates(["time", "value"]) for part in parts], ignore_index=True)


def listed_series(responses: Iterable[Any], origin: str) -> list[Mapping[str, Any]]:
    """Return the series of several responses as one response. Raises InputError if there are none."""
    listed = _ListedSeries()
    for response in responses:
        listed.extend(_result_of(response, origin))
        listed.warnings += _warnings_of(response)
    if not listed:
        raise InputError(f"{origin}: {_EMPTY}")
    return listed


def parse_compactly(content: bytes) -> Any:
    """Parse a response as `json.loads` does, but with the valid samples of each series as float64[n, 2].

    As Python objects, 6 million samples take 1 GB, and three times as long to parse.
    """
    arrays: list[Floats] = []
    # Each array of samples is cut out of the text, and replaced with its index in `arrays` under `_ARRAY_KEY`.
    pieces = []
    position = 0  # the start of the text that is not yet in `pieces`
    for match in _SAMPLES_START.finditer(content):
        end = content.find(b"]]", match.end())
        array = None if end < 0 else _text_as_samples(content[match.end() : end])
        if array is not None:
            pieces += [content[position : match.start()], f'"{_ARRAY_KEY}":{len(arrays)}'.encode()]
            arrays.append(array)
            position = end + len(b"]]")

    def with_array(item: dict[str, Any]) -> dict[str, Any]:
        """Give a parsed series its array of samples. The JSON parser calls this for every object."""
        if _ARRAY_KEY in item:
            item["values"] = arrays[item.pop(_ARRAY_KEY)]
        elif "metric" in item and isinstance(item.get("values"), list):  # indented JSON, which was not cut out
            with suppress(InputError):
                item["values"] = _sample_array(item["values"], "")
        return item

    return json.loads(b"".join([*pieces, content[position:]]).decode(), object_hook=with_array)


def _text_as_samples(text: bytes) -> Floats | None:
    """Parse text such as `60,"1.5"],[120,"2"` into float64[n, 2].

    Returns None for any other content, which is left to the JSON parser and to the checks of `labeled_series`.
    """
    csv_rows = text.translate(None, b'" ').split(b"],[")
    if not all(csv_rows):
        return None
    try:
        array: Floats = np.loadtxt(csv_rows, delimiter=",", comments=None, ndmin=2)
    except ValueError:
        return None
    is_valid = array.shape == (len(csv_rows), 2) and (np.abs(array[:, 0]) < _MAX_TIME_S).all()
    return array if is_valid else None


def _sample_array(samples: Any, origin: str) -> Floats:
    """Return float64[n, 2]: the time and the value of each sample."""
    if isinstance(samples, np.ndarray):
        return samples
    # This is five times faster than checking each sample.
    with suppress(TypeError, ValueError, OverflowError):
        if set(map(type, samples)) == {list} and set(map(len, samples)) == {2}:
            array = np.fromiter(map(float, chain.from_iterable(samples)), np.float64).reshape(-1, 2)
            if (np.abs(array[:, 0]) < _MAX_TIME_S).all():
                return array
    return np.array([_parse_sample(sample, origin) for sample in samples]).reshape(-1, 2)


def _metric_name(labels: Any) -> str | None:
    """Return NAME{} for a stored series. The result of a function such as rate has no name."""
    return f"{labels['__name__']}{{}}" if isinstance(labels, dict) and labels.get("__name__") else None


def workload_name(labels: Any, origin: str) -> str:
    """Return the workload that the labels of a series name, as [NAMESPACE/]NAME."""
    names = [labels[key] for key in WORKLOAD_LABELS if labels.get(key)] if isinstance(labels, dict) else []
    if not names:
        raise InputError(
            f"{origin}: the series {json.dumps(labels)} names no workload; expected one of the labels "
            f"{', '.join(WORKLOAD_LABELS)}. Use sum by (namespace, workload) (...)."
        )
    return f"{labels['namespace']}/{names[0]}" if labels.get("namespace") else str(names[0])


def _samples_by_labels(responses: Iterable[Any], origin: str) -> dict[str, list[Any]]:
    """Return the samples of each series, by its labels as JSON. Raises InputError if there are none."""
    samples_by_labels: dict[str, list[Any]] = {}
    for response in responses:
        for series in _result_of(response, origin):
            labels = json.dumps(series.get("metric", {}), sort_keys=True)
            samples_by_labels.setdefault(labels, []).extend(_samples_of(series, origin))
    if not any(samples_by_labels.values()):
        raise InputError(f"{origin}: {_EMPTY}")
    return samples_by_labels


def _series(samples: list[Any], origin: str) -> pd.Series:
    times_s, values = np.array([_parse_sample(sample, origin) for sample in samples]).reshape(-1, 2).T
    # Prometheus stores whole milliseconds.
    index = pd.to_datetime(np.rint(times_s * 1000).astype(np.int64), unit="ms", utc=True).as_unit("ns")
    return pd.Series(values, index=index)


def _warnings_of(response: Any) -> tuple[str, ...]:
    found = response.get("warnings") if isinstance(response, Mapping) else getattr(response, "warnings", ())
    return tuple(dict.fromkeys(map(str, found))) if isinstance(found, list | tuple) else ()


def instant_rows(response: Any, origin: str) -> list[dict[str, Any]]:
    """Return one row for each series of an instant query, with its labels and its "value".

    >>> instant_rows([{"metric": {"pod": "a"}, "value": [60, "1.5"]}], "x")
    [{'pod': 'a', 'value': 1.5}]
    """
    _check_status(response, origin)
    data = response.get("data") if isinstance(response, Mapping) else None
    result = data.get("result") if isinstance(data, Mapping) else response
    if not isinstance(result, list) or not all(map(_is_instant_series, result)):
        raise InputError(f"{origin}: this is not the result of an instant query; expected the JSON of /api/v1/query")
    if not result:
        raise InputError(f"{origin}: {_EMPTY}")
    return [{**series["metric"], "value": _parse_sample(series["value"], origin)[1]} for series in result]


def _is_instant_series(series: Any) -> bool:
    return isinstance(series, Mapping) and isinstance(series.get("metric"), Mapping) and "value" in series


def _check_status(response: Any, origin: str) -> None:
    """Repeat the server's warnings, and raise InputError if the query failed."""
    for text in _warnings_of(response):
        # The warnings about the query itself have this prefix. The others come from storage that has failed.
        if not text.startswith("PromQL"):
            raise InputError(
                f"{origin}: the reply is incomplete, because the server warns: {text[:500]}. "
                "Query again when all storage is up."
            )
        warn_of_input(f"{origin}: Prometheus warns: {text}")
    if isinstance(response, Mapping):
        if (status := response.get("status", "success")) != "success":
            reason = response.get("error", f"its status is {status!r} instead of 'success'")
            raise InputError(f"{origin}: the query failed: {reason}")
        if response.get("isPartial"):  # VictoriaMetrics
            raise InputError(f"{origin}: the reply is incomplete (isPartial). Query again when all storage is up.")


def _result_of(response: Any, origin: str) -> list[Mapping[str, Any]]:
    """Return the series of a response, which is the server's whole answer or already a list of series."""
    _check_status(response, origin)
    if isinstance(response, Mapping):
        data = response.get("data", response)
        kind = data.get("resultType") if isinstance(data, Mapping) else None
        if kind in ("vector", "scalar", "string"):
            raise InputError(f"{origin}: this is the result of an instant query; {_EXPECTED}")
        response = data.get("result") if kind == "matrix" else None
    if not isinstance(response, list) or not all(isinstance(series, Mapping) for series in response):
        raise InputError(f"{origin}: this is not the result of a range query; {_EXPECTED}, or flat records")
    return response


def _samples_of(series: Mapping[str, Any], origin: str) -> list[Any] | Floats:
    if series.get("histograms"):
        raise InputError(
            f"{origin}: the result has histograms; expected numbers. Use histogram_count or histogram_sum."
        )
    samples = series.get("values")
    if not isinstance(samples, list | np.ndarray):
        raise InputError(f'{origin}: a series has no list of "values"; {_EXPECTED}')
    return samples


def _parse_sample(sample: Any, origin: str) -> tuple[float, float]:
    with suppress(TypeError, ValueError, OverflowError):
        time_s, value = sample
        if isinstance(sample, list) and abs(float(time_s)) < _MAX_TIME_S:
            return float(time_s), np.nan if value is None else float(value)
    raise InputError(f'{origin}: invalid sample {str(sample)[:60]}; expected [UNIX_SECONDS, "VALUE"]')

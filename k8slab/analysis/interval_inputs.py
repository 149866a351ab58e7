"""Converts the arguments of `utilization_over_time`, which may be pandas data, to checked arrays."""

from typing import Any

import numpy as np
import numpy.typing as npt
import pandas as pd

from k8slab.datasets.tables.column_mapping import ColumnMapping, find_column
from k8slab.datasets.tables.column_units import heading_unit
from k8slab.datasets.tables.frames import read_requests
from k8slab.datasets.tables.headings import LABEL, PODS
from k8slab.datasets.tables.times import MAX_SECONDS, TIME_UNITS
from k8slab.domain.array_inputs import as_integers, as_numbers, checked_codes
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import LARGEST_AMOUNT, ResourceSchema
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError

Numbers = npt.NDArray[Any]


def checked_requests(
    requests: Any, schema: ResourceSchema | None, mapping: ColumnMapping
) -> tuple[ResourceSchema, Numbers]:
    """Return the resources and the requests, [P, R]. A frame's further resources follow those of `schema`."""
    schema = ResourceSchema() if schema is None else schema
    if not isinstance(schema, ResourceSchema):
        raise InputError(f"schema has type {type(schema).__name__}; expected a k8slab.ResourceSchema")
    if isinstance(requests, pd.DataFrame) and requests.columns.inferred_type != "integer":
        return read_requests(requests, schema, "requests", mapping)
    mapping.refuse("requests")
    name = f"requests (one column for each of {', '.join(schema.columns)})"
    return schema, as_numbers(requests, name, (None, len(schema)), 0, LARGEST_AMOUNT)


def checked_times(start: Any, end: Any, edges: Any, pods: int) -> tuple[Numbers, Numbers, Ints]:
    """Return the starts, ends and edges in nanoseconds. A missing start or end is later than all edges."""
    start, end, edges = _in_nanoseconds(start_ns=start, end_ns=end, edges_ns=edges)
    kinds = {}
    start_ns, kinds["start_ns"] = _nanoseconds(start, "start_ns", pods)
    end_ns, kinds["end_ns"] = _nanoseconds(end, "end_ns", pods)
    edges_ns, kinds["edges_ns"] = _nanoseconds(edges, "edges_ns", None)
    if len(set(kinds.values()) - {"numbers"}) > 1:
        found = ", ".join(f"{name} has {kind}" for name, kind in kinds.items())
        raise InputError(f"{found}; expected one kind of time")
    if np.any(pd.isna(edges)):
        raise InputError("edges_ns has a missing value; expected increasing window edges")
    edges_ns = as_integers(edges_ns, "edges_ns", None)
    # The difference is negative if a window's length overflows.
    if len(edges_ns) < 2 or not ((edges_ns[1:] > edges_ns[:-1]) & (np.diff(edges_ns) > 0)).all():
        raise InputError(f"edges_ns: expected at least two increasing window edges, got {edges_ns.tolist()[:6]}")
    if count := np.count_nonzero((end_ns < start_ns) & (start_ns < edges_ns[-1])):
        message = f"end_ns is before start_ns for {count:,} of {pods:,} pods, which are not counted"
        warn_of_input(message)
    return start_ns, end_ns, edges_ns


def _in_nanoseconds(**arguments: Any) -> list[Any]:
    """Convert the numbers whose name states a unit, as that of the column start_s does."""
    plain, named = {}, {}
    for name, values in arguments.items():
        unit = heading_unit(str(getattr(values, "name", "")), TIME_UNITS)
        if TIME_UNITS.get(unit, 1e-9) != 1e-9 and values.dtype.kind in "iuf":
            seconds = values.to_numpy(dtype=np.float64, na_value=np.nan) * TIME_UNITS[unit]
            if (np.abs(seconds[np.isfinite(seconds)]) >= MAX_SECONDS).any():
                problem = f"{name} is named {values.name!r}, but is too large for that unit"
                raise InputError(f"{problem}. If it has nanoseconds, pass it as an array, with to_numpy().")
            # Rounding to microseconds keeps the decimal fractions of Unix times.
            is_finite = np.isfinite(seconds)
            exact = np.rint(np.where(is_finite, seconds, 0) * 1e6).astype(np.int64) * 1000
            arguments[name] = np.where(is_finite, exact, np.where(seconds < 0, -NEVER, NEVER))
            named[name] = seconds[is_finite]
        elif not unit:
            plain[name] = values
    # Beside seconds, numbers that are all far smaller than those times in nanoseconds are seconds too.
    latest_ns = max((np.abs(seconds).max(initial=0) * 1e9 for seconds in named.values()), default=0)
    for name, values in plain.items() if named else ():
        times, kind = _nanoseconds(values, name, None)
        if kind == "numbers" and 0 < np.abs(times[times < NEVER]).max(initial=0) < max(latest_ns / 100, 1e9):
            raise InputError(
                f"the name of {next(iter(named))} states a unit, but {name} has plain numbers, which are nanoseconds. "
                f"Give {name} a unit, as in pandas.to_timedelta(NUMBERS, unit='s')."
            )
    return list(arguments.values())


def _nanoseconds(values: Any, name: str, count: int | None) -> tuple[Numbers, str]:
    """Return times as int64 or float64, with the largest value for a missing one, and the kind of these times."""
    try:
        times = pd.Series(values)
        if times.dtype == object or isinstance(values, list | tuple):
            # Unlike a Series, this keeps integers exact beside a missing value.
            times = pd.Series(pd.array(list(values)))
        if times.dtype.kind in "mM":
            times = times.dt.as_unit("ns")
    except (TypeError, ValueError, OverflowError) as error:
        raise InputError(f"{name} is not a sequence of times: {error}") from None
    if count is not None and len(times) != count:
        raise InputError(f"{name} has length {len(times):,}; expected a time for each of {count:,} rows of requests")
    if times.dtype == np.int64:
        return times.to_numpy(), "numbers"
    is_known = times.notna().to_numpy()
    if not is_known.any():
        return np.full(len(times), NEVER), "numbers"
    if times.dtype.kind == "f":
        return times.to_numpy(dtype=np.float64, na_value=np.inf), "numbers"
    if times.dtype.kind in "iu":
        result = np.full(len(times), NEVER)
        result[is_known] = as_integers(times[is_known], name, None)
        return result, "numbers"
    if times.dtype.kind not in "mM":
        expected = "nanoseconds, datetimes or timedeltas. Convert text with pandas.to_datetime or pandas.to_timedelta"
        raise InputError(f"{name} has dtype {times.dtype}; expected {expected}")
    result = times.to_numpy(dtype=f"{times.dtype.kind}8[ns]").view(np.int64)
    result = result if is_known.all() else np.where(is_known, result, NEVER)
    if times.dtype.kind == "m":
        return result, "timedeltas"
    return result, "datetimes without a time zone" if times.dt.tz is None else "datetimes with a time zone"


def group_column(requests: Any, by: str, mapping: ColumnMapping) -> pd.Series | None:
    """Return the column of a frame that `by` names by its heading, its field or its label key.

    Pods that state no namespace are all in the same one, so the result is then None.
    """
    remedy = "Pass the group of each pod as group=."
    if not isinstance(requests, pd.DataFrame) and isinstance(by, str) and by == "namespace":
        return None
    if not isinstance(requests, pd.DataFrame) or not isinstance(by, str):
        raise InputError(f"by={by!r} is not one column of a frame of requests. {remedy}")
    headings = [str(heading) for heading in requests.columns]
    fields = {column.name: heading for heading in headings if (column := PODS.match(heading))}
    known = {**fields, **{heading: heading for heading in headings}, **mapping.columns}
    name = known.get(by, known.get(LABEL + (ZONE if by == "zone" else by), known.get(LABEL + by, by)))
    try:
        groups = requests.iloc[:, find_column(name, headings, "by")]
    except InputError as error:
        if by != "namespace":
            raise InputError(f"{error} {remedy}") from None
        warn_of_input(f"{error} All pods were counted as one group. {remedy}")
        return None
    if by == "namespace" and (is_empty := groups.isna() | groups.isin([""])).any():
        return groups.astype(object).mask(is_empty, "default")
    if count := groups.isna().sum():
        warn_of_input(f"{by} is missing in {count:,} of {len(groups):,} rows, which are not counted")
    return groups


def checked_groups(group: Any, pods: int) -> Codes[Any]:
    """Return the group of each pod. Plain values are sorted, and a categorical keeps its categories."""
    if not isinstance(group, Codes):
        try:
            column = pd.Categorical(pd.Series(group))
        except (TypeError, ValueError) as error:
            raise InputError(f"group is not a sequence of names: {error}") from None
        group = Codes(column.codes.astype(np.int32), tuple(column.categories))
    return Codes(checked_codes(group, "group", pods), group.values)


def checked_capacities(allocatable: Any, resources: int, groups: int) -> Numbers:
    """Return the capacities as [R, G]. For one group, they may be flat."""
    if isinstance(allocatable, pd.DataFrame):
        raise InputError("allocatable is a frame; expected an array with a row per resource and a column per group")
    amounts = as_numbers(allocatable, "allocatable", None, 0, LARGEST_AMOUNT)
    return as_numbers(amounts[:, None] if amounts.ndim == 1 else amounts, "allocatable", (resources, groups))


def aligned(**arguments: Any) -> list[Any]:
    """Return the arguments with each Series in the row order of the first pandas object among them.

    A Series that shares no label with that object, like an array, is matched by position.
    """
    indexed = {name: value for name, value in arguments.items() if isinstance(value, pd.Series | pd.DataFrame)}
    for name, series in list(indexed.items())[1:]:
        first, reference = next(iter(indexed.items()))
        if series.index.equals(reference.index) or series.index.nlevels != reference.index.nlevels:
            continue
        is_shared = reference.index.isin(series.index)
        if is_shared.all() and series.index.is_unique:
            arguments[name] = series.reindex(reference.index)
        elif is_shared.any():
            raise InputError(
                f"the index of {name} lacks or repeats labels of {first}. To match the rows by position, pass "
                f"{name} as an array, with to_numpy()."
            )
    return list(arguments.values())

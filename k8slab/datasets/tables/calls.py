"""Read the tables of a `CallGraph`: the calls between services, and the round trips between zones."""

from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.column_units import heading_unit
from k8slab.datasets.tables.files import open_table
from k8slab.datasets.tables.headings import Layout, squash
from k8slab.datasets.tables.measures import CheckedTable, TableSource, checked_table, required_names
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.times import TIME_UNITS, check_seconds, read_durations
from k8slab.domain.arrays import Mask
from k8slab.domain.notices import READ_AS, Notice
from k8slab.errors import InputError
from k8slab.units import counted, joined

# The source of the row that leads from the users to the entry service.
USERS: Final = ""
CALLS_ORIGIN: Final = "the table of calls"
_TIME_UNIT: Final = "(?:[mun]?s|(?:milli|micro)?seconds)?"
_CALLS: Final = Layout(
    "call",
    "source",
    {
        "source": "sourceworkload|sourceservice|parent|caller|client|src|from",
        "destination": "destinationworkload|destinationservice(?:name)?|child|callee|server|dst|to|target",
        "source_namespace": "sourceworkloadnamespace",
        "destination_namespace": "destinationworkloadnamespace",
        "per_request": "(?:calls)?per(?:request|call)",
        "total": "callcount|totalcalls|value[a-z]?|count|calls|requests|(?:istio)?requeststotal",
        "parallel": "isparallel",
        "kind": "requestkind|requesttype",
        "cpu_time": f"cputime{_TIME_UNIT}",
    },
)
_ROUND_TRIPS: Final = Layout(
    "round trip",
    "source",
    {
        "source": "sourcezone|src|from",
        "destination": "destinationzone|dst|to|target",
        "round_trip": f"(?:roundtrip(?:time)?|rtt){_TIME_UNIT}",
    },
)
_FLAGS: Final = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False, "": False}
# Plain numbers from this size on could be milliseconds: a round trip within a zone can take 0.05 ms.
_MAX_PLAIN_S: Final = 0.02


def read_calls(source: TableSource, origin: str = CALLS_ORIGIN) -> CheckedTable:
    """Return `kind`, `source`, `destination`, `per_request`, `parallel` and `cpu_time_s`, which is NaN if not given.

    The kind is "" in a table without kinds. Names start with "NAMESPACE/" if the table has it. `origin` names
    a source that is not a file.
    """
    table = open_table(source, _CALLS, origin)
    table.require("source", "destination")
    if squash(table.headings["source"]) == "parent":
        _skip_inner_spans(table)
    _infer_number_format(table, "per_request", "total", "cpu_time")
    kinds = required_names(table, "kind") if "kind" in table.headings else ""
    frame = pd.DataFrame({"kind": kinds, "source": table.texts("source")})
    frame["destination"] = required_names(table, "destination")
    if squash(table.headings["source"]) == "sourceworkload":  # Istio's name for a client outside the mesh
        frame["source"] = frame["source"].replace("unknown", USERS)
    for end in ("source", "destination"):
        namespaces = pd.Series(table.texts(f"{end}_namespace"))
        frame[end] = frame[end].mask((namespaces != "") & (frame[end] != USERS), namespaces + "/" + frame[end])
    frame["per_request"] = _calls_per_request(table, frame)
    frame["parallel"] = _flags(table, "parallel")
    frame["cpu_time_s"] = np.nan
    if "cpu_time" in table.headings:
        frame["cpu_time_s"] = _short_times_s(table, "cpu_time")
        table.cells("cpu_time").reject((frame["cpu_time_s"] == 0).to_numpy(), "a time above 0")
    as_text = ("source", "source_namespace", "destination_namespace", "parallel")
    table.used.update(table.headings[column] for column in as_text if column in table.headings)
    if "per_request" not in table.headings:
        # The users can reach one entry in several ways, such as through two gateways. Those totals have been added up.
        frame = frame[~((frame["source"] == USERS) & frame.duplicated(["kind", "source", "destination"]))]
    remedy = "A table of calls can also have per_request, parallel, kind and cpu_time."
    return checked_table(table, frame.reset_index(drop=True), remedy)


def _skip_inner_spans(table: Table) -> None:
    """Remove the rows from a service to itself. Jaeger counts the spans within one call in that way."""
    is_inner = np.array(table.texts("source")) == np.array(table.texts("destination"))
    if is_inner.any() and not is_inner.all():
        table.frame = table.frame[~is_inner]
        count = int(is_inner.sum())
        message = f"skipped {counted(count, 'row')} from a service to itself, as spans within its calls."
        table.notices.append(Notice(READ_AS, f"{table.origin}: {message}", count))


def _infer_number_format(table: Table, *columns: str) -> None:
    """Let a cell such as 0.75 decide what 2.125 means, in a file with semicolons."""
    cells = (text for column in columns for text in table.texts(column))
    table.numbers = NumberFormat.infer(cells, table.separator)


def _calls_per_request(table: Table, frame: pd.DataFrame) -> Numbers:
    if "per_request" in table.headings:
        counts = _counts(table, "per_request")
        is_from_users = (frame["source"] == USERS).to_numpy()
        table.cells("per_request").reject(is_from_users & (counts != 1), "1, because the row has no source")
        return counts
    if "total" in table.headings:
        return _from_totals(table, frame)
    for heading in table.unknown:
        if pd.to_numeric(table.written_cells(heading).values, errors="coerce").notna().any():
            raise InputError(
                f"{table.origin}: the numbers under {heading!r} are unclear. Name the column per_request if it has the "
                "calls that each call of the source makes, or total if it has all calls of a period. Otherwise, "
                "remove it"
            )
    return np.ones(len(frame))


def _from_totals(table: Table, frame: pd.DataFrame) -> Numbers:
    """Divide the total calls of each row by the calls that its source received."""
    totals = _counts(table, "total")
    is_from_users = (frame["source"] == USERS).to_numpy()
    if (is_repeated := frame.duplicated().to_numpy() & ~is_from_users).any():
        raise InputError(
            f"{table.origin}, {table.locate(int(is_repeated.argmax()))} repeats a source and a destination. With "
            "totals, expected one row for each pair. For Istio, query sum by (source_workload, destination_workload) "
            '(increase(istio_requests_total{reporter="destination"}[1h]))'
        )
    received = pd.Series(totals).groupby([frame["kind"], frame["destination"]]).sum()
    of_source = received.reindex(pd.MultiIndex.from_frame(frame[["kind", "source"]])).to_numpy()
    if (is_unknown := np.isnan(of_source) & ~is_from_users).any():
        entries = joined(map(repr, frame.loc[is_unknown, "source"].unique()))
        source, destination, total = (table.headings[column] for column in ("source", "destination", "total"))
        raise InputError(
            f"{table.origin}: {total} has totals of calls, but no row says how many requests reached {entries}. If "
            f"that is a gateway or a load generator that only stands for the users, replace its name under {source} "
            f"with an empty one. Otherwise, add a row with an empty {source}, that name as {destination}, and its "
            f"requests of the same period as {total}. If the numbers are calls per request, name the column per_request"
        )
    table.cells("total").reject((of_source == 0) & (totals > 0), "0, because its source received no calls")
    if not totals.any():
        raise InputError(f"{table.origin}: all totals of calls are 0. Measure a period in which users sent requests")
    return np.where(is_from_users, 1.0, totals / np.where(of_source > 0, of_source, 1))


def _counts(table: Table, column: str) -> Numbers:
    cells = table.cells(column)
    counts = cells.non_negative(expected="a number of calls")
    cells.reject(np.isnan(counts), "a number of calls")
    return counts


def _flags(table: Table, column: str) -> Mask:
    flags = [_FLAGS.get(text.lower()) for text in table.texts(column)]
    if None in flags:
        table.cells(column).reject(np.array([flag is None for flag in flags]), "true or false")
    return np.array(flags, dtype=np.bool_)


def _short_times_s(table: Table, column: str) -> Numbers:
    """Read durations that are usually milliseconds, with NaN for empty cells."""
    cells = table.cells(column)
    unit = heading_unit(table.headings[column], TIME_UNITS)
    seconds = check_seconds(cells, read_durations(cells, unit))
    if not unit:
        is_plain = np.array([not text[-1:].isalpha() for text in table.texts(column)])
        expected = f"a time with a unit, such as 2ms, or a heading such as {column}_ms"
        cells.reject(is_plain & (seconds >= _MAX_PLAIN_S), expected)
    return seconds


def read_round_trips(source: TableSource) -> CheckedTable:
    """Return `source`, `destination` and `round_trip_s`."""
    table = open_table(source, _ROUND_TRIPS, "the table of round trips")
    if "destination" not in table.headings:
        _refuse_matrix(table)
    table.require("source", "destination", "round_trip")
    _infer_number_format(table, "round_trip")
    frame = pd.DataFrame({end: required_names(table, end) for end in ("source", "destination")})
    table.cells("destination").reject(frame.duplicated().to_numpy(), "one row for each source and destination")
    frame["round_trip_s"] = _short_times_s(table, "round_trip")
    table.cells("round_trip").reject(frame["round_trip_s"].isna().to_numpy(), "a time such as 2ms")
    return checked_table(table, frame, "Round trips are read from source, destination and round_trip.")


def _refuse_matrix(table: Table) -> None:
    """Raise InputError if the headings are also the names of rows, as in the tables that cloud providers publish."""
    if table.written_frame.iloc[:, :1].isin(table.written[1:]).any(axis=None):
        raise InputError(
            f"{table.origin} is a matrix; expected one row for each pair of zones, with source, destination and "
            "round_trip. For a matrix of milliseconds, pass pd.read_csv(path, index_col=0).stack().dropna()"
            '.rename_axis(["source", "destination"]).reset_index(name="round_trip_ms")'
        )

"""An in-memory log of controller events, with the tables defined in k8slab.domain.metrics.run_tables."""

from itertools import chain
from operator import itemgetter
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.metrics.run_tables import TABLES

_DTYPES: Final = {"int": np.int64, "float": np.float64, "bool": np.bool_, "text": object}
_SEQUENCE_TYPES: Final = frozenset((np.ndarray, list))
# These tables are read in time order, in whichever order their rows were emitted.
_NEEDS_SORTING: Final = ("events", "node_scaling")
_ROW_GETTERS: Final = {table: itemgetter(*fields) for table, fields in TABLES.items()}


class EventLog:
    """Stores every emitted row.

    >>> log = EventLog()
    >>> log.emit("healing", time_ns=5, action="restart", reason="crash", pod_row=3, node_row=1, success=True, detail="")
    >>> log.columns("healing")["action"].tolist()
    ['restart']
    """

    def __init__(self) -> None:
        self._rows: dict[str, list[tuple[Any, ...]]] = {table: [] for table in TABLES}

    def emit(self, table: str, **columns: Any) -> None:
        """Add one row, or one row per element if any value is an array or a list."""
        fields = TABLES[table]
        assert columns.keys() == fields.keys(), f"{table}: columns {sorted(columns)}, expected {sorted(fields)}"
        values = _ROW_GETTERS[table](columns)
        if _SEQUENCE_TYPES.isdisjoint(map(type, values)):
            self._rows[table].append(values)
            return
        values = [value.tolist() if type(value) is np.ndarray else value for value in values]
        counts = {len(value) for value in values if type(value) is list}
        assert len(counts) == 1, f"{table}: columns have different lengths: {sorted(counts)}"
        (count,) = counts
        # A scalar is repeated in each row.
        self._rows[table] += zip(*[value if type(value) is list else [value] * count for value in values], strict=True)

    def count(self, table: str) -> int:
        """Return the number of rows in a table."""
        return len(self._rows[table])

    def columns(self, table: str) -> dict[str, npt.NDArray[Any]]:
        """Return a table as arrays by column name, in time order."""
        arrays = self.since(table, 0)
        if table not in _NEEDS_SORTING:
            return arrays
        order = arrays["time_ns"].argsort(kind="stable")
        return {name: column[order] for name, column in arrays.items()}

    def since(self, table: str, first: int) -> dict[str, npt.NDArray[Any]]:
        """Return the rows from index `first` on, as arrays by column name, in emission order."""
        rows = self._rows[table][first:]
        width = len(TABLES[table])
        # With all rows in one flat list, a column is every `width`-th value.
        flat = list(chain.from_iterable(rows))
        return {
            name: np.array(flat[offset::width], dtype=_DTYPES[kind])
            for offset, (name, kind) in enumerate(TABLES[table].items())
        }

"""Growable columns: the storage classes behind ClusterState."""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, LazyLabels, Names


class Column:
    """An array whose last axis grows by doubling. `view` is the part in use."""

    def __init__(self, dtype: npt.DTypeLike, fill: float = 0, leading: tuple[int, ...] = ()) -> None:
        self._data: npt.NDArray[Any] = np.full((*leading, 0), fill, dtype=dtype)
        self._fill = fill
        self._length = 0
        # Rebuilt on growth instead of on access, because a simulated week reads it five million times.
        self.view: npt.NDArray[Any] = self._data[..., :0]

    def __getstate__(self) -> tuple[npt.NDArray[Any], float, int]:
        # A view would be unpickled as an independent array.
        return self._data, self._fill, self._length

    def __setstate__(self, state: tuple[npt.NDArray[Any], float, int]) -> None:
        self._data, self._fill, self._length = state
        self.view = self._data[..., : self._length]

    @property
    def buffer(self) -> npt.NDArray[Any]:
        """The backing array, including spare capacity. It is always contiguous, so kernels compile once."""
        return self._data

    def extend(self, count: int, values: npt.ArrayLike | None = None) -> None:
        """Append `count` rows with these values, or with the fill value."""
        start = self._length
        stop = self._length + count
        if stop > self._data.shape[-1]:
            # The first batch fits exactly, so that its view is contiguous.
            capacity = stop if start == 0 else max(stop, 2 * self._data.shape[-1], 8)
            grown = np.full((*self._data.shape[:-1], capacity), self._fill, dtype=self._data.dtype)
            grown[..., :start] = self.view
            self._data = grown
        if values is not None:
            self._data[..., start:stop] = values
        self._length = stop
        self.view = self._data[..., :stop]

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows."""
        self.restore(self.view.take(rows, axis=-1))

    def export(self) -> npt.NDArray[Any]:
        return self.view.copy()

    def restore(self, values: npt.NDArray[Any]) -> None:
        self._data = self.view = np.ascontiguousarray(values, dtype=self._data.dtype)
        self._length = values.shape[-1]


class Rows2D:
    """A table with one row per pod, whose first axis grows by doubling."""

    def __init__(self, width: int) -> None:
        self._data: npt.NDArray[np.int64] = np.zeros((0, width), dtype=np.int64)
        self._length = 0

    @property
    def view(self) -> npt.NDArray[np.int64]:
        return self._data[: self._length]

    def extend(self, values: npt.NDArray[np.int64]) -> None:
        """Append rows."""
        start = self._length
        stop = self._length + len(values)
        if stop > len(self._data):
            grown = np.zeros((max(stop, 2 * len(self._data)), self._data.shape[1]), dtype=np.int64)
            grown[:start] = self.view
            self._data = grown
        self._data[start:stop] = values
        self._length = stop

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows."""
        self.restore(self.view[rows])

    def export(self) -> npt.NDArray[np.int64]:
        return self.view.copy()

    def restore(self, values: npt.NDArray[np.int64]) -> None:
        self._data, self._length = values, len(values)


class Grid:
    """A zero-filled table that grows along both axes. `view` is the part in use."""

    def __init__(self, dtype: npt.DTypeLike) -> None:
        self._data: npt.NDArray[Any] = np.zeros((0, 0), dtype=dtype)
        self._length = 0

    @property
    def view(self) -> npt.NDArray[Any]:
        return self._data[: self._length]

    @property
    def width(self) -> int:
        return int(self._data.shape[1])

    def widen(self, width: int) -> None:
        """Grow to at least `width` columns."""
        if width > self.width:
            self._data = np.pad(self._data, ((0, 0), (0, width - self.width)))

    def extend(self, count: int) -> None:
        """Append `count` rows of zeros."""
        self._length += count
        if self._length > len(self._data):
            extra_rows = max(self._length, 2 * len(self._data)) - len(self._data)
            self._data = np.pad(self._data, ((0, extra_rows), (0, 0)))

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows."""
        self.restore(self.view[rows])

    def export(self) -> npt.NDArray[Any]:
        return self.view.copy()

    def restore(self, values: npt.NDArray[Any]) -> None:
        self._data, self._length = values, len(values)


# Above this number of distinct values, an empty CodeColumn adopts a column's codes instead of interning each value.
_MANY_VALUES = 4096
# `NameTable.take` copies up to this many names directly.
_FEW_NAMES = 32


class CodeColumn[V: Hashable]:
    """A growable dictionary-encoded column. Code -1 marks a row without a value."""

    _append_only = ("_values", "_index")

    def __init__(self, rows: int = 0) -> None:
        self._codes = Column(np.int32, fill=-1)
        self._codes.extend(rows)
        self._values: list[V] = []
        # The last result of `get`, whose tuple of values is reused.
        self._told: Codes[V] = Codes(self._codes.view, ())

    @cached_property
    def _index(self) -> dict[V, int]:
        """The code of each value. It is built on first use, and dropped when `_values` is replaced."""
        return {value: code for code, value in enumerate(self._values)}

    def _intern(self, value: V) -> int:
        """Return the code of a value, and give a new value the next code."""
        code = self._index.get(value)
        if code is None:
            code = self._index[value] = len(self._values)
            self._values.append(value)
        return code

    def __getitem__(self, row: int) -> V | None:
        code: int = self._codes.view.item(row)
        return None if code < 0 else self._values[code]

    def extend(self, count: int, codes: Codes[V] | None = None) -> None:
        """Append `count` rows. They have no value if `codes` is None."""
        if codes is None:
            self._codes.extend(count)
            return
        if count == 1 and len(codes.values) == 1 and codes.codes.item() == 0:  # a single pod from a template
            self._codes.extend(1, self._intern(codes.values[0]))
            return
        if not self._values and len(codes.values) > _MANY_VALUES:
            # A trace has a distinct job label on most pods, and few runs ever look such a label up.
            self._values = list(codes.values)
            vars(self).pop("_index", None)
            self._codes.extend(count, codes.codes)
            return
        # The appended -1 maps the code of a missing value to itself.
        remap = np.array([*map(self._intern, codes.values), -1], dtype=np.int32)
        self._codes.extend(count, remap.take(codes.codes))

    def set(self, row: int, value: V | None) -> None:
        self._codes.view[row] = -1 if value is None else self._intern(value)

    def get(self) -> Codes[V]:
        """Return the whole column, without copying its codes."""
        # Values are only appended, so the tuple is cached. For a label with a distinct value on each of thousands of
        # nodes, rebuilding it would cost more than the caller's own work.
        if len(self._told.values) != len(self._values):
            self._told = Codes(self._codes.view, tuple(self._values))
        elif self._told.codes is not self._codes.view:
            self._told = Codes(self._codes.view, self._told.values)
        return self._told

    def take(self, rows: npt.NDArray[Any] | slice) -> Codes[V]:
        """Return the column of these rows."""
        if len(self._told.values) != len(self._values):
            # `get` refreshes the cached tuple of values.
            self.get()
        return Codes(self._codes.view[rows], self._told.values)

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows, and drop the values that become unused."""
        self._codes.keep(rows)
        codes = self._codes.view
        # Renumber the codes in place, so that they are consecutive. For example, [5, -1, 2, 5] becomes [1, -1, 0, 1].
        has_value = codes >= 0
        used, new_codes = np.unique(codes[has_value], return_inverse=True)
        codes[has_value] = new_codes
        self.restore(Codes(codes, tuple(self._values[code] for code in used.tolist())))

    def export(self) -> Codes[V]:
        return Codes(self._codes.export(), tuple(self._values))

    def restore(self, column: Codes[V]) -> None:
        self._codes.restore(column.codes)
        self._values = list(column.values)
        vars(self).pop("_index", None)
        self._told = Codes(self._codes.view, column.values)


class LabelTable:
    """One CodeColumn per label key, all of the same length."""

    def __init__(self) -> None:
        self._columns: dict[str, CodeColumn[str]] = {}
        self._length = 0

    def _column(self, key: str) -> CodeColumn[str]:
        if key not in self._columns:
            self._columns[key] = CodeColumn(self._length)
        return self._columns[key]

    def extend(self, count: int, labels: Mapping[str, Codes[str]] | None) -> None:
        labels = labels or {}
        if not labels.keys() <= self._columns.keys():
            for key in labels:
                self._column(key)
        for key, column in self._columns.items():
            column.extend(count, labels.get(key))
        self._length += count

    def set(self, row: int, labels: Mapping[str, str]) -> None:
        """Replace all labels of a row."""
        for key in labels:
            self._column(key)
        for key, column in self._columns.items():
            column.set(row, labels.get(key))

    def get(self) -> Mapping[str, Codes[str]]:
        return _Labels(dict(self._columns), self._length)

    def take(self, rows: npt.NDArray[Any] | slice) -> dict[str, Codes[str]]:
        """Return the label columns of these rows."""
        return {key: column.take(rows) for key, column in self._columns.items()}

    def row_labels(self, row: int) -> dict[str, str]:
        """Return the labels of one row."""
        return {key: value for key, column in self._columns.items() if (value := column[row]) is not None}

    def get_column(self, key: str) -> Codes[str] | None:
        """Return the column of one label key, or None if no row has ever had it."""
        return self._columns[key].get() if key in self._columns else None

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows, and drop the keys and values that become unused."""
        for column in self._columns.values():
            column.keep(rows)
        self._columns = {key: column for key, column in self._columns.items() if column.get().values}
        self._length = len(rows)

    def export(self) -> tuple[int, dict[str, Codes[str]]]:
        """Return the number of rows, and the column of each key."""
        return self._length, {key: column.export() for key, column in self._columns.items()}

    def restore(self, table: tuple[int, Mapping[str, Codes[str]]]) -> None:
        self._length, columns = table
        self._columns = {}
        for key, column in columns.items():
            self._column(key).restore(column)


class _Labels(LazyLabels):
    """A lazy view of a LabelTable. Columns are built on access, since a per-node label has many values."""

    def __init__(self, columns: dict[str, CodeColumn[str]], length: int) -> None:
        self._columns = columns
        self._length = length

    def __getitem__(self, key: str) -> Codes[str]:
        column = self._columns[key].get()
        return column if len(column.codes) == self._length else Codes(column.codes[: self._length], column.values)

    def __contains__(self, key: object) -> bool:
        return key in self._columns

    def codes_at(self, row: int) -> dict[str, int]:
        return {key: column._codes.view.item(row) for key, column in self._columns.items()}

    def __iter__(self) -> Iterator[str]:
        return iter(self._columns)

    def __len__(self) -> int:
        return len(self._columns)


class NameTable:
    """The name of each row, and the newest row of each name.

    The first batch may consist of generated names, which are formatted only on access.
    """

    def __init__(self) -> None:
        # The names are those of the first batch, followed by all later names.
        self._first = Names([])
        self._later: list[str] = []
        # The caches of `snapshot`: all names as a list, and as `Names`.
        self._listed: list[str] = []
        self._all = Names([])
        # The newest row of each name in `_later`. `_first` has its own lookup.
        self._rows: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._first) + len(self._later)

    def __getitem__(self, row: int) -> str:
        first = len(self._first)
        return self._first[row] if row < first else self._later[row - first]

    def extend(self, names: Names) -> None:
        if not len(self):
            self._first = names
            return
        for row, name in enumerate(names, start=len(self)):
            self._rows[name] = row
        self._later.extend(names)

    def row(self, name: str) -> int:
        """Return the newest row with this name, or -1."""
        return self._rows.get(name, self._first.row(name))

    def clashes(self, names: Names) -> Iterable[tuple[str, int]]:
        """Return (name, row) for each of these names that is already in the table."""
        if not len(self):
            return []
        return [(name, row) for name in names if (row := self.row(name)) >= 0]

    def take(self, rows: npt.NDArray[Any]) -> Names:
        """Return the names of these rows. Generated names stay lazy if the table has only one batch."""
        if not self._later:
            return self._first.take(rows)
        # A view of the cluster selects all bound pods, but reads few of their names. So a large selection is taken
        # lazily from the snapshot, unless the snapshot would first have to list over 8 new names per selected row.
        if len(rows) > _FEW_NAMES:
            unlisted_count = len(self) - len(self._listed)
            if unlisted_count < 8 * len(rows):
                return self.snapshot().take(rows.copy())
        return Names([self[row] for row in rows.tolist()])

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows."""
        self.restore([self[row] for row in rows.tolist()])

    def export(self) -> list[str]:
        return [*self._first, *self._later]

    def restore(self, names: list[str]) -> None:
        self._later = names
        self._rows = {name: row for row, name in enumerate(self._later)}
        self._first = Names([])
        self._all = Names([])
        self._listed = []

    def snapshot(self) -> Names:
        """Return all names. The result is cached until names are added."""
        if not self._later:
            return self._first
        if len(self._all) != len(self):
            # Thousands of nodes may join one by one, so the earlier names are listed only once.
            if not self._listed:
                self._listed = list(self._first)
            listed_later_count = len(self._listed) - len(self._first)
            self._listed.extend(self._later[listed_later_count:])
            self._all = Names.beginning(self._listed)
        return self._all

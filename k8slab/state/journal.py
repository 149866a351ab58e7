"""What happened to the cluster, in order: the columns every history is read from."""

from __future__ import annotations

from array import array
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.ports import VERBS, Change, Record
from k8slab.errors import StateConflict

if TYPE_CHECKING:
    import pandas as pd

_FEW: Final = 256
_CODE: Final = {verb: code for code, verb in enumerate(VERBS)}
Rows = int | Ints
_FIELDS: Final = (("time_ns", np.int64), ("verb", np.int8), ("pod_row", np.int64), ("node_row", np.int64),
                  ("value", np.int64))  # fmt: skip


class Journal:
    """An append-only record of verbs, as columns: 33 bytes a row; a batch of a million is one entry.

    time_ns  : int64  when, by the state's clock
    verb     : int8   code into VERBS
    pod_row  : int64  -1 where no pod is meant
    node_row : int64  -1 where no node is meant
    value    : int64  the new code of NODE_STATE, PHASE, FINISHED and LEAVING, READY's and RESTARTED's instant; of
                      BOUND the bits of the devices that the pod got; else 0
    """

    # The number of earlier entries that a compaction dropped. The class default serves older pickles.
    dropped = 0

    def __init__(self, dropped: int = 0) -> None:
        self.dropped = dropped
        self._data: list[npt.NDArray[Any]] = [np.empty(0, dtype=dtype) for _, dtype in _FIELDS]
        self._length = 0
        # The row at which each entry begins.
        self._first = array("q")
        # How many verbs were recorded, a batch counting as one.
        self.entries = dropped
        # The changes that were read last, and the number of the first.
        self._told: tuple[int, list[Change]] = 0, []

    def __len__(self) -> int:
        return self._length

    def append(self, time_ns: int, verb: str, pod_rows: Rows = -1, node_rows: Rows = -1, value: Rows = 0) -> None:
        """Record one verb on one row or on many."""
        # -1 beside an array stands for each of its rows, so a batch of none is no entry.
        rows = pod_rows if isinstance(pod_rows, np.ndarray) else node_rows
        count = rows.size if isinstance(rows, np.ndarray) else 1
        if count:
            self._first.append(self._write(count, time_ns, _CODE[verb], pod_rows, node_rows, value))
            self.entries += 1

    def append_many(
        self, firsts: Ints, at_ns: Ints, verbs: npt.NDArray[np.int8], pod_rows: Rows, node_rows: Rows, value: Rows
    ) -> None:
        """Record verbs of several instants, each on one row. firsts : where among them each entry begins"""
        start = self._write(len(at_ns), at_ns, verbs, pod_rows, node_rows, value)
        self._first.frombytes((firsts + start).tobytes())
        self.entries = self.dropped + len(self._first)

    def _write(self, count: int, *given: Any) -> int:
        """So many more rows, field by field; gives the first of them."""
        rows = slice(self._grow(count), self._length)
        time_ns, verb, pod, node, value = self._data
        time_ns[rows], verb[rows], pod[rows], node[rows], value[rows] = given
        return self._length - count

    def _grow(self, count: int) -> int:
        """Make room for so many more rows; gives the first of them."""
        start = self._length
        self._length += count
        if self._length > len(self._data[0]):
            room = max(self._length, 2 * len(self._data[0]), 64)
            for k, column in enumerate(self._data):
                self._data[k] = np.empty(room, dtype=column.dtype)
                self._data[k][:start] = column[:start]
        return start

    def changes(self, since: int) -> list[Change]:
        """The verbs that were recorded, but for the first `since`; of a batch all rows at once."""
        if since >= self.entries:
            return []
        # Several loops ask for the same few, one after another.
        begin, told = self._told
        if not begin <= since <= begin + len(told) or len(told) > _FEW:
            begin, told = self._told = since, []
        if begin + len(told) < self.entries:
            told += self._read(begin + len(told))
        return told[since - begin :]

    def _position(self, entry: int) -> int:
        if entry < self.dropped:
            raise StateConflict(
                f"Cannot read changes since version {entry:,}: the state was compacted at version {self.dropped:,}. "
                "Create the orchestrator with compact=False to keep its full history."
            )
        return entry - self.dropped

    def _read(self, since: int) -> list[Change]:
        edges = [*self._first[self._position(since) :], self._length]
        time_ns, verb, pod, node, value = self._data
        return [
            self._change(VERBS[verb.item(k)], time_ns.item(k), pod[k:stop], node[k:stop], value[k:stop])
            for k, stop in pairwise(edges)
        ]

    @staticmethod
    def _change(verb: str, time_ns: int, pod_rows: Ints, node_rows: Ints, value: Ints) -> Change:
        if verb != "BOUND":
            return Change(time_ns, verb, pod_rows, node_rows, value.item(0))
        return Change(time_ns, verb, pod_rows, node_rows, 0, value if np.count_nonzero(value) else None)

    def pods_since(self, since: int) -> Ints:
        """int64[]: the pods of all verbs but the first `since`, in their order; -1 where none was meant."""
        start = self._first[self._position(since)] if since < self.entries else self._length
        return self._data[2][start : self._length]

    def record(self, since: int) -> Record:
        """All verbs but the first `since`, row by row."""
        start = self._first[self._position(since)] if since < self.entries else self._length
        at_ns, verb, pod, node, _ = self._data
        rows = slice(start, self._length)
        return Record(verb[rows], pod[rows], node[rows], at_ns[rows])

    def pods_of(self, verb: str, since: int) -> Ints:
        """int64[]: the pods of this verb's rows, but for the first `since` rows; in their order."""
        _, verbs, pods, _, _ = self._data
        return np.asarray(pods[since : self._length][verbs[since : self._length] == _CODE[verb]])

    def pods_at(self, verb: str, from_ns: int) -> Ints:
        """int64[]: the pods of this verb's rows from an instant on, in their order."""
        time_ns, verbs, pods, _, _ = self._data
        recent = slice(time_ns[: self._length].searchsorted(from_ns), self._length)
        return np.asarray(pods[recent][verbs[recent] == _CODE[verb]])

    def columns(self) -> dict[str, npt.NDArray[Any]]:
        """The record as arrays by name, see the class."""
        return {name: column[: self._length].copy() for (name, _), column in zip(_FIELDS, self._data, strict=True)}

    def to_frame(self) -> pd.DataFrame:
        """The record as a DataFrame with the verbs spelled out."""
        import pandas as pd

        columns = self.columns()
        columns["verb"] = np.array(VERBS, dtype=object)[columns["verb"]]
        return pd.DataFrame(columns)

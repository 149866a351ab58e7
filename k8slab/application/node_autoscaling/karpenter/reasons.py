"""Track why nodes are not disrupted. A scan covers thousands of nodes, so only changed reasons are reported."""

from __future__ import annotations

import numpy as np

from k8slab.domain.arrays import Ints


class Reasons:
    """Each node's reason in the current scan, and its last reported reason. Reasons are interned as IDs."""

    def __init__(self) -> None:
        self._texts = [""]
        self._numbers = {"": 0}
        self._said: list[tuple[Ints, Ints]] = []
        self._told: Ints = np.zeros(0, dtype=np.int64)

    def number(self, text: str) -> int:
        """Return the ID of a reason."""
        found = self._numbers.setdefault(text, len(self._texts))
        if found == len(self._texts):
            self._texts.append(text)
        return found

    def begin(self) -> None:
        """Start a new scan."""
        self._said.clear()

    def say(self, rows: Ints, why: str | Ints) -> None:
        """Record why these nodes are kept. `reason` is one text for all of them, or their IDs, int64[n]."""
        self._said.append((rows, np.full(len(rows), self.number(why)) if isinstance(why, str) else why))

    def news(self) -> tuple[Ints, list[str]]:
        """Return the nodes whose reason changed, in recording order, with the reasons. Mark them as reported."""
        if not self._said:
            return np.zeros(0, dtype=np.int64), []
        rows, numbers = (np.concatenate(column) for column in zip(*self._said, strict=True))
        self._grow(int(rows.max(initial=-1)) + 1)
        last = np.zeros(len(self._told), dtype=np.int64)
        last[rows] = numbers
        new = rows[last[rows] != self._told[rows]]
        _, first = np.unique(new, return_index=True)
        new = new[np.sort(first)]
        self._told[new] = last[new]
        return new, [self._texts[number] for number in last[new].tolist()]

    def forget(self, row: int) -> None:
        """Clear a node's last reported reason, so that its next reason is reported."""
        if row < len(self._told):
            self._told[row] = 0

    def _grow(self, nodes: int) -> None:
        if nodes > len(self._told):
            self._told = np.concatenate([self._told, np.zeros(max(nodes, 64), dtype=np.int64)])

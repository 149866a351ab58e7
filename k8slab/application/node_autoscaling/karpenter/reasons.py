"""Why nodes are left alone: thousands of them at each look, of which few have a new reason."""

from __future__ import annotations

import numpy as np

from k8slab.domain.arrays import Ints


class Reasons:
    """What was last said of each node, and what somebody was told of it; reasons are numbered as they come."""

    def __init__(self) -> None:
        self._texts = [""]
        self._numbers = {"": 0}
        self._said: list[tuple[Ints, Ints]] = []
        self._told: Ints = np.zeros(0, dtype=np.int64)

    def number(self, text: str) -> int:
        """What stands for a reason."""
        found = self._numbers.setdefault(text, len(self._texts))
        if found == len(self._texts):
            self._texts.append(text)
        return found

    def begin(self) -> None:
        """Another look: nothing is said yet."""
        self._said.clear()

    def say(self, rows: Ints, why: str | Ints) -> None:
        """These nodes are left alone; why : for all of them, or int64[n] numbers."""
        self._said.append((rows, np.full(len(rows), self.number(why)) if isinstance(why, str) else why))

    def news(self) -> tuple[Ints, list[str]]:
        """Nodes of which something else was said than told, in the order they were first spoken of; now it is told."""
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
        """Something else became of this node: why it is left alone is news again."""
        if row < len(self._told):
            self._told[row] = 0

    def _grow(self, nodes: int) -> None:
        if nodes > len(self._told):
            self._told = np.concatenate([self._told, np.zeros(max(nodes, 64), dtype=np.int64)])

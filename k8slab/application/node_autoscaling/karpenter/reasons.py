"""Track why nodes are not disrupted. A scan covers thousands of nodes, so only changed reasons are reported."""

import numpy as np

from k8slab.domain.arrays import Ints


class KeepReasons:
    """Each node's reason in the current scan, and its last reported reason. Reasons are interned as IDs."""

    def __init__(self) -> None:
        self._texts = [""]
        self._ids = {"": 0}
        # The arguments of each `record` since `begin`. A later reason for a node replaces an earlier reason.
        self._recorded: list[tuple[Ints, str | Ints]] = []
        # By node row: the ID of the last reported reason, or 0 for none.
        self._reported: Ints = np.zeros(0, dtype=np.int64)

    def intern(self, text: str) -> int:
        """Return the ID of a reason."""
        reason_id = self._ids.setdefault(text, len(self._texts))
        if reason_id == len(self._texts):
            self._texts.append(text)
        return reason_id

    def begin(self) -> None:
        """Start a new scan."""
        self._recorded.clear()

    def record(self, rows: Ints, reason: str | Ints) -> None:
        """Record why these nodes are kept. `reason` is one text for all of them, or their IDs, int64[n]."""
        self._recorded.append((rows, reason))

    def take_changed(self) -> tuple[Ints, list[str]]:
        """Return the nodes whose reason changed, in recording order, with the reasons. Mark them as reported."""
        if not self._recorded:
            return np.zeros(0, dtype=np.int64), []
        rows = np.concatenate([nodes for nodes, _ in self._recorded])
        self._grow(int(rows.max(initial=-1)) + 1)
        last = np.zeros(len(self._reported), dtype=np.int64)
        for nodes, reason in self._recorded:
            last[nodes] = self.intern(reason) if isinstance(reason, str) else reason
        changed = rows[last[rows] != self._reported[rows]]
        changed = np.array([*dict.fromkeys(changed.tolist())], dtype=np.int64)
        self._reported[changed] = last[changed]
        return changed, [self._texts[reason_id] for reason_id in last[changed].tolist()]

    def forget(self, row: int) -> None:
        """Clear a node's last reported reason, so that its next reason is reported."""
        if row < len(self._reported):
            self._reported[row] = 0

    def _grow(self, nodes: int) -> None:
        if nodes > len(self._reported):
            self._reported = np.concatenate([self._reported, np.zeros(max(nodes, 64), dtype=np.int64)])

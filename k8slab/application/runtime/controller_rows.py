"""The event sink of a live cluster: recent rows per table, and healing events."""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Final

import numpy as np

from k8slab.application.health.healing_events import healing_event
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.domain.models import SelfHealingEvent
from k8slab.domain.ports import CommandPort, StateReadPort
from k8slab.domain.ports.observers import OrchestratorObserver
from k8slab.domain.replicas import replicate
from k8slab.errors import UnknownName

ROWS_KEPT: Final = 1000


class ControllerRows:
    """An EventSinkPort that keeps the last 1,000 rows of each table in domain.run_tables.

    `record` is called with a SelfHealingEvent for each row of the `healing` table.
    """

    observer: OrchestratorObserver | None = None

    def __init__(self, state: StateReadPort, record: Callable[[SelfHealingEvent], None]) -> None:
        self._state = state
        self._record = record
        # The number of the last healing event.
        self.recorded = 0
        self._rows: dict[str, deque[dict[str, Any]]] = {name: deque(maxlen=ROWS_KEPT) for name in TABLES}

    def join(self, commands: CommandPort) -> None:
        """Replicate emitted rows across a Raft cluster."""
        replicate(self, "rows", commands, "emit", "store")

    def recent(self, table: str) -> list[dict[str, Any]]:
        """Return the last 1,000 rows of a table, oldest first."""
        with self._state.lock:
            if table not in self._rows:
                raise UnknownName("table", table, self._rows)
            return [dict(row) for row in self._rows[table]]

    def table(self, table: str) -> deque[dict[str, Any]]:
        """Return the retained rows of a table themselves, for durable storage."""
        return self._rows[table]

    def restore(self, table: str, rows: Iterable[dict[str, Any]]) -> None:
        """Replace the rows of a table."""
        self._rows[table] = deque(rows, maxlen=ROWS_KEPT)

    def emit(self, table: str, **columns: Any) -> None:
        """Report rows to the observer, and store them."""
        if self.observer is not None:
            _report(self.observer, table, columns)
        self.store(table, **columns)

    def store(self, table: str, **columns: Any) -> None:
        """Store rows. Rows of the `healing` table are also recorded as healing events."""
        names = list(columns)
        for values in zip(*np.broadcast_arrays(*map(np.atleast_1d, columns.values())), strict=True):
            row: dict[str, Any] = {
                name: value.item() if isinstance(value, np.generic) else value
                for name, value in zip(names, values, strict=True)
            }
            pod_row, node_row = row.pop("pod_row", None), row.pop("node_row", None)
            if pod_row is not None:
                row["pod"] = self._state.pod_name(pod_row) if pod_row >= 0 else ""
            if node_row is not None:
                row["node"] = self._state.node_name(node_row) if node_row >= 0 else ""
            self._rows[table].append(row)
            if table == "healing":
                self.recorded += 1
                self._record(healing_event(f"control-{self.recorded}", row))


def _report(observer: OrchestratorObserver, table: str, columns: dict[str, Any]) -> None:
    if table == "scaling":
        for change in np.atleast_1d(np.subtract(columns["desired"], columns["replicas"])).tolist():
            if change:
                observer.scaled("horizontal", change)
    elif table == "healing" and np.all(columns["action"] == "preempt"):
        # The evictor emits all victims of one preemption together.
        observer.preempted(np.size(columns["pod_row"]))

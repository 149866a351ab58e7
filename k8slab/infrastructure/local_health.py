"""The default health source of an orchestrator."""

from __future__ import annotations

from k8slab.infrastructure.health import ReportedHealth


class LocalHealth(ReportedHealth):
    """A `ReportedHealth` that also sends heartbeats for the nodes that controllers add."""

    def start_heartbeats(self, node_id: str) -> None:
        """Send automatic heartbeats for a node until `silence` is called."""
        with self._lock:
            self._beating.add(node_id)

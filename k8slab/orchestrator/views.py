"""An orchestrator's frames and its card for notebooks."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

lazy import pandas as pd

from k8slab._html import card
from k8slab.application.health.self_healer import EVENTS_KEPT
from k8slab.application.runtime.controller_rows import ROWS_KEPT
from k8slab.application.runtime.ledger import lock_of
from k8slab.domain.notices import warn_of_input
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.ports.object_store import StoreError
from k8slab.errors import UnknownName
from k8slab.infrastructure.entity_view import EntityView
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.history import CHANGES_KEPT
from k8slab.orchestrator.services import Services
from k8slab.orchestrator.statistics import cluster_counts
from k8slab.state import ClusterState
lazy from k8slab.orchestrator.frames import (
    healing_frame,
    loads_frame,
    nodes_frame,
    pods_frame,
    replicas_frame,
    roles_frame,
    scaling_frame,
    utilization_frame,
)

_NAMES: Final = ("pods", "nodes", "scaling", "healing", "roles", "replicas", "utilization", "loads")


class OrchestratorFrames:
    """The frames of an orchestrator, as attributes or by name. Each read returns a new frame of the current data.

    Times are those of the orchestrator's clock. `scaling` and `healing` keep the last 1,000 rows, and are stored and
    replicated with the cluster. The other histories keep the last 10,000 changes that this process
    has seen. A frame that has reached its limit gives a warning, and has ``attrs["truncated"]`` set to True.
    """

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._services = coordinator.services
        self._history = coordinator.history

    def __repr__(self) -> str:
        return f"<OrchestratorFrames: {', '.join(_NAMES)}>"

    def __iter__(self) -> Iterator[str]:
        return iter(_NAMES)

    def __getitem__(self, name: str) -> pd.DataFrame:
        if name not in _NAMES:
            raise UnknownName("frame", name, _NAMES)
        frame: pd.DataFrame = getattr(self, name)
        return frame

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Lock one version of the state, and bring the history up to date."""
        with self._coordinator.reading(), self._services.read_lock():
            self._history.sample()
            yield

    @property
    def pods(self) -> pd.DataFrame:
        """One row per pod, with its Deployment, node, phase (`outcome`), restarts and requests."""
        with self._reading():
            return pods_frame(current_state(self._services), self._services.deployment_names())

    @property
    def nodes(self) -> pd.DataFrame:
        """One row per node, with its state, its number of pods, and the requested share of each resource."""
        with self._reading():
            return nodes_frame(current_state(self._services))

    @property
    def scaling(self) -> pd.DataFrame:
        """One row per decision of an HPA or of the threshold autoscaler."""
        with self._reading():
            return _limited("scaling", scaling_frame(self._services.rows.recent("scaling")), ROWS_KEPT)

    @property
    def healing(self) -> pd.DataFrame:
        """One row per healing event, such as a restart or an eviction."""
        with self._reading():
            return _limited("healing", healing_frame(self._services.healer.events), EVENTS_KEPT)

    @property
    def roles(self) -> pd.DataFrame:
        """One row per change of this member's Raft role, of its term, or of the leader that it knows."""
        with self._reading():
            frame = roles_frame(self._history.roles.rows.copy(), self._services.options.node_id)
        return _limited("roles", frame, CHANGES_KEPT)

    @property
    def replicas(self) -> pd.DataFrame:
        """One row per change of a deployment's pods: all (`replicas`), `running`, `ready` and `desired`."""
        with self._reading():
            return _limited("replicas", replicas_frame(self._history.replicas), CHANGES_KEPT)

    @property
    def loads(self) -> pd.DataFrame:
        """One row per change of the CPU demand that `set_load` has given a Deployment."""
        with self._reading():
            return _limited("loads", loads_frame(self._history.loads), CHANGES_KEPT)

    @property
    def utilization(self) -> pd.DataFrame:
        """One row per interval with constant counts of pods and nodes, and constant requests on the ready nodes."""
        with self._reading():
            frame = utilization_frame(self._history.cluster, self._history.until_ns)
        return _limited("utilization", frame, CHANGES_KEPT)


def _limited(name: str, frame: pd.DataFrame, limit: int) -> pd.DataFrame:
    frame.attrs["truncated"] = len(frame) >= limit
    if frame.attrs["truncated"]:
        warn_of_input(f"The frame {name!r} has only the last {limit:,} rows. An orchestrator drops earlier ones.")
    return frame


def current_state(services: Services) -> ClusterStatePort:
    """Return the state behind the built-in repositories, or a copy of what other repositories hold."""
    if services.state is not None:
        return services.state
    view = EntityView(ClusterState())
    with lock_of(services.nodes):
        for node in services.nodes.list_nodes():
            view.save_node(node, with_usage=True)
        for pod in services.pods.list_pods():
            view.save_pod(pod)
    return view.state


def summary_line(coordinator: Coordinator) -> str:
    """Return the numbers of nodes and pods in this member's own view."""
    try:
        with coordinator.unconfirmed(), coordinator.services.read_lock():
            counts = cluster_counts(coordinator.services)
    except StoreError as error:
        return str(error)
    line = f"{counts.nodes_ready} of {counts.nodes} nodes ready, {counts.pods_running} of {counts.pods} pods running"
    return line if counts.pods_ready == counts.pods_running else f"{line}, {counts.pods_ready} ready"


def summary_card(coordinator: Coordinator) -> str:
    """Return an HTML summary of this member's own view."""
    services = coordinator.services
    title = f"KubernetesOrchestrator: {services.options.node_id}"
    try:
        with coordinator.unconfirmed(), services.read_lock():
            counts = cluster_counts(services)
            decisions = len(services.rows.table("scaling"))
    except StoreError as error:
        return card(title, [], str(error))
    role, term = services.consensus.standing
    shares = ", ".join(f"{name} {percent:.1f} %" for name, percent in counts.requested.items())
    not_running = f"{counts.pods_pending:,} pending, {counts.pods_failed:,} failed"
    rows = [
        ("nodes", f"{counts.nodes_ready:,} of {counts.nodes:,} ready, {counts.nodes_failed:,} failed"),
        ("pods", f"{counts.pods_ready:,} of {counts.pods:,} ready, {not_running}"),
        ("requested on ready nodes", shares or "no node is ready"),
        ("policy", services.scheduler.policy.name),
        ("recent events", f"{decisions:,} scaling, {len(services.healer.events):,} healing"),
        ("Raft", f"{role.value} in term {term}"),
    ]
    return card(title, rows, "See .frames, .plot.timeline() and .placement().")

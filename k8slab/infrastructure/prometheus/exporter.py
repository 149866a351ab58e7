"""HTTP endpoints that Prometheus scrapes."""

from contextlib import ExitStack
from typing import Self

lazy from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest, start_http_server

from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.infrastructure.addresses import LOOPBACK, Address
from k8slab.infrastructure.prometheus.status import ObservedOrchestrator
from k8slab.validation import check_integer
lazy from k8slab.infrastructure.prometheus.metrics import OrchestratorMetrics, SchedulerMetrics


class _Endpoint:
    """A registry of metrics, and the server for it."""

    def __init__(self, feature: str) -> None:
        require("prometheus_client", "prometheus", feature)
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        self.port: int | None = None
        self.url: str | None = None
        self._cleanup = ExitStack()

    def _serve(self, host: str, port: int) -> None:
        port = check_integer(port, "the metrics port", 0, 65535)
        if not isinstance(host, str) or not host:
            raise InputError(f'the metrics host is {host!r}; expected an address such as "{LOOPBACK}"')
        try:
            server, thread = start_http_server(port, host, self.registry)
        except (OSError, UnicodeError) as error:
            cause = getattr(error, "strerror", error)
            raise InputError(f"cannot serve metrics on {Address(host, port)}: {cause}. Choose another.") from None
        for undo in (thread.join, server.server_close, server.shutdown):
            self._cleanup.callback(undo)
        self.port = server.server_port
        self.url = f"http://{Address(host, self.port)}/metrics"

    def text(self) -> str:
        """Return the current metrics in Prometheus's text format."""
        return generate_latest(self.registry).decode()

    def close(self) -> None:
        """Stop measuring, and release the port."""
        self._cleanup.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self.url or 'no server'}>"


class PrometheusExporter(_Endpoint):
    """Serves an orchestrator's scheduling, scaling, healing and consensus metrics. Needs the extra ``prometheus``.

    Counters start at 0 when the exporter is created. Call `close`, or use a ``with`` block, to stop the server.

    Parameters
    ----------
    orchestrator : KubernetesOrchestrator
        The orchestrator to measure.
    port : int or None, default 0
        The TCP port. 0 chooses a free one, and None starts no server.
    host : str, default "127.0.0.1"
        The address to listen on. The endpoint has no authentication.

    Attributes
    ----------
    port : int or None
        The port of the server.
    url : str or None
        The URL of the metrics.
    registry : prometheus_client.CollectorRegistry
        The metrics. You may add your own.

    Raises
    ------
    InputError
        If the extra is missing, or the port is not available.
    StateConflict
        If the orchestrator already has an exporter.

    Notes
    -----
    No label names a pod, node or Deployment, so the number of series is fixed. The label ``amount`` is "allocatable" or
    "requested", and ``position`` is "last", "committed" or "applied". ``k8slab_storage_up`` is 0 while pods and nodes
    cannot be read. The ``process_*`` metrics need Linux.

    Every Raft member counts the scaling, healing and preemption events that it applies, also when it replays its log
    after a restart. Read these counters from the leader instead of summing them.
    """

    def __init__(self, orchestrator: ObservedOrchestrator, port: int | None = 0, *, host: str = LOOPBACK) -> None:
        if not hasattr(orchestrator, "set_observer"):
            raise InputError(f"got a {type(orchestrator).__name__}; expected a KubernetesOrchestrator")
        super().__init__("PrometheusExporter")
        orchestrator.set_observer(OrchestratorMetrics(self.registry, orchestrator))
        self._cleanup.callback(orchestrator.set_observer, None)
        try:
            if port is not None:
                self._serve(host, port)
        except BaseException:
            self.close()
            raise


class SchedulerExporter(_Endpoint):
    """Serves the metrics of `k8slab scheduler`. Pass `observer` to the scheduler."""

    def __init__(self, scheduler_name: str, port: int, host: str = LOOPBACK) -> None:
        super().__init__("--metrics-port")
        self.observer = SchedulerMetrics(self.registry, scheduler_name)
        self._serve(host, port)

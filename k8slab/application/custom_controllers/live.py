"""The custom controllers of an orchestrator."""

from collections.abc import Callable

from k8slab.application.custom_controllers.context import Components
from k8slab.application.custom_controllers.live_nodes import LiveNodeProvider, no_daemons
from k8slab.application.custom_controllers.node_manager import NodeManager
from k8slab.application.custom_controllers.protocol import Controller, read_settings
from k8slab.application.custom_controllers.runner import ControllerRunner
from k8slab.application.runtime.control_loop import ControlLoop
from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.instants import from_ns
from k8slab.domain.ports import ClusterStatePort, MetricsPort, NodeRepositoryPort
from k8slab.domain.streams import Streams
from k8slab.errors import StateConflict


class LiveControllers:
    """Adds custom controllers to a control loop. The caller holds the state's lock.

    on_join   : called with the name of each node of a node group, to start its heartbeats
    is_leader : returns whether this Raft member runs controllers
    """

    def __init__(
        self,
        state: ClusterStatePort,
        nodes: NodeRepositoryPort,
        metrics: MetricsPort,
        live: LiveCluster,
        control: ControlLoop,
        on_join: Callable[[str], None],
        is_leader: Callable[[], bool],
    ) -> None:
        self._control = control
        self._is_leader = is_leader
        self._provider = LiveNodeProvider(state, nodes, live.rows, on_join)
        manager = NodeManager(state, live.rows, live.evictor, self._provider, no_daemons)
        manager.take_over()
        self._components = Components(state, live.rows, live.workloads, live.evictor, manager, metrics)
        self._runners: list[ControllerRunner] = []
        control.add(self._provider)
        control.add(manager)

    def add(self, controller: Controller, now_ns: int) -> None:
        """Start a controller. Raises InputError if it is invalid, and StateConflict if its name is taken."""
        settings = read_settings(controller)
        self._provider.check_groups(settings.groups)
        rng = Streams(0).generator(f"controllers/{settings.name}")
        runner = ControllerRunner(controller, settings, self._components, rng, now_ns, _format_time)
        self._control.add(runner)
        self._provider.add_groups(settings.groups)
        self._runners.append(runner)

    def take_over(self) -> None:
        """Resume after this member has become the leader."""
        self._provider.take_over()
        self._components.nodes.take_over()
        for runner in self._runners:
            runner.take_over()

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the watched events before the journal is dropped. Followers discard them."""
        for runner in self._runners:
            try:
                if self._is_leader():
                    runner.events.poll()
                    continue
            except StateConflict:
                pass  # A new leader that is still catching up from a snapshot lacks the earlier journal.
            runner.events.discard()


def _format_time(at_ns: int) -> str:
    return from_ns(at_ns).isoformat(timespec="seconds")

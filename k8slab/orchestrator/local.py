"""An orchestrator that decides alone."""

from k8slab.domain.ports import NodeRepositoryPort, PodRepositoryPort
from k8slab.infrastructure.in_memory_node_repository import InMemoryNodeRepository
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.nodes import start_heartbeats, take_over_nodes
from k8slab.orchestrator.services import Services
from k8slab.state import ClusterState
lazy from k8slab.orchestrator.build import Options


class LocalCoordinator(Coordinator):
    """Runs on the given repositories, or on new ones that share one state in memory."""

    def __init__(self, options: Options, pods: PodRepositoryPort | None, nodes: NodeRepositoryPort | None) -> None:
        state = ClusterState(options.schema, clock=options.clock)
        pod_repo = pods if pods is not None else InMemoryPodRepository(state)
        node_repo = nodes if nodes is not None else InMemoryNodeRepository(state)
        # A subclass may have changed what a read returns, or what a write does.
        built_in = type(pod_repo) is InMemoryPodRepository and type(node_repo) is InMemoryNodeRepository
        services = Services(
            options, pod_repo, node_repo, options.single_member(), built_in=built_in, has_users_nodes=nodes is not None
        )
        super().__init__(services)
        services.state_is_private = pods is None and nodes is None
        take_over_nodes(services)
        if options.cluster is not None:
            # Users' repositories store the source of heartbeats only for the nodes of `add_node`.
            start_heartbeats(services, options.cluster.names, options.cluster.states.tolist())
        if nodes is not None:
            services.added_nodes.read_labels()
        services.consensus.start_consensus_protocol()

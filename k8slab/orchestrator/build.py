"""Turn the arguments of `KubernetesOrchestrator` into its coordinator."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from k8slab.application.disruption.budgets import Budget
from k8slab.application.raft.consensus_manager import ConsensusManager
from k8slab.application.storage.arguments import open_cache
from k8slab.domain.cluster.resources import GPU, ResourceSchema, is_known
from k8slab.domain.ports import ClockPort, HealthSourcePort, NodeRepositoryPort, PodRepositoryPort
from k8slab.domain.raft import LogStorePort, NetworkPort
from k8slab.errors import InputError
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.local import LocalCoordinator
from k8slab.orchestrator.nodes import check_cluster
from k8slab.policies import PolicyLike
lazy from k8slab.application.admission.namespaces import Namespace
lazy from k8slab.datasets import Cluster
lazy from k8slab.domain.ports.storage import ElectionPort, StoragePort
lazy from k8slab.orchestrator.durable import DurableCoordinator
lazy from k8slab.orchestrator.replicated import ReplicatedCoordinator

type _Namespace = Namespace
type _Cluster = Cluster


@dataclass(frozen=True)
class Options:
    """The arguments of `KubernetesOrchestrator` that apply however it is coordinated.

    `KubernetesOrchestrator` documents them.
    """

    node_id: str
    clock: ClockPort
    health: HealthSourcePort | None
    policy: PolicyLike
    background: bool
    budgets: Iterable[Budget]
    namespaces: Iterable[_Namespace]
    priority_classes: Mapping[str, int]
    store: LogStorePort | None
    snapshot_every: int
    compact: bool | None
    interval_s: float
    schema: ResourceSchema
    cluster: _Cluster | None = None

    def single_member(self) -> ConsensusManager:
        """Return a Raft member without peers."""
        return ConsensusManager(self.node_id, clock=self.clock, store=self.store, snapshot_every=self.snapshot_every)


def resource_schema(resources: Iterable[str], cluster: Cluster | None) -> ResourceSchema:
    """Return the resources of an orchestrator, or raise InputError if either argument is invalid."""
    if cluster is not None:
        check_cluster(cluster)
    names = [resources] if isinstance(resources, str) else list(resources)
    for name in names:
        if not isinstance(name, str) or not (name == GPU or is_known(name)):
            raise InputError(f"resources: {name!r} is not a resource name; expected one such as 'nvidia.com/gpu'")
    return ResourceSchema.of(sorted([*names, *(() if cluster is None else cluster.schema.names)]))


def checked_budgets(given: Iterable[Any]) -> list[Budget]:
    """Convert the argument `budgets`, or raise InputError."""
    items = given if isinstance(given, Iterable) else [given]
    budgets = [item.budget() if hasattr(item, "budget") else item for item in items]
    for budget in budgets:
        if not isinstance(budget, Budget):
            raise InputError(f"budgets: got {type(budget).__name__}; expected a k8slab.simulation.DisruptionBudget")
        if budget.workload:
            raise InputError(
                f"budget {budget.name!r}: workload {budget.workload!r} not found. Select its pods with labels=, or "
                f"deploy it and then call protect({budget.name!r}, {budget.workload!r}, ...)"
            )
    return budgets


def new_coordinator(
    options: Options,
    pods: PodRepositoryPort | None,
    nodes: NodeRepositoryPort | None,
    peers: Iterable[str],
    network: NetworkPort | None,
    storage: StoragePort | None,
    consensus: ElectionPort | None,
) -> Coordinator:
    """Return the coordinator for a database, for Raft peers, or for neither."""
    peers = sorted(peer for peer in peers if peer != options.node_id)
    # The first three resources of a schema are cpu, memory and pods.
    cache = open_cache(storage, consensus, pods, nodes, peers, options.store, options.clock, options.schema.names[3:])
    if cache is not None:
        return DurableCoordinator(options, cache, consensus)
    if not peers:
        return LocalCoordinator(options, pods, nodes)
    if pods is not None or nodes is not None:
        raise InputError("Raft members store their own pods and nodes: pass peers or repositories, not both")
    return ReplicatedCoordinator(options, peers, network)

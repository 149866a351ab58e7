"""Check the storage arguments of an orchestrator."""

from collections.abc import Sequence

from k8slab.domain.ports import NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.domain.ports.storage import ClusterCachePort, ElectionPort, StoragePort
from k8slab.errors import InputError


def open_cache(
    storage: StoragePort | None,
    consensus: ElectionPort | None,
    pods: PodRepositoryPort | None,
    nodes: NodeRepositoryPort | None,
    peers: Sequence[str],
    log_store: object,
    clock: TimePort,
    resources: Sequence[str],
) -> ClusterCachePort | None:
    """Return a cache of the storage, if there is one. Passing both of its repositories is like passing it."""
    owner = getattr(pods, "storage", None)
    if storage is None and hasattr(owner, "open_cache") and owner is getattr(nodes, "storage", None):
        storage, pods, nodes = owner, None, None
    if consensus is not None and not hasattr(consensus, "guard"):
        raise InputError(f"consensus is a {type(consensus).__name__}; expected RedisConsensus(url); Raft uses peers")
    if consensus is not None and (storage is None or log_store is not None):
        raise InputError("consensus elects the leader of a database: pass it with storage=SqlStorage(url) and no store")
    if storage is None:
        return None
    if not hasattr(storage, "open_cache"):
        raise InputError(f"storage is a {type(storage).__name__}; expected SqlStorage(url) from k8slab.infrastructure")
    if pods is not None or nodes is not None or peers:
        raise InputError("storage holds the pods and nodes: pass it without pods, nodes and peers")
    return storage.open_cache(clock, resources) if resources else storage.open_cache(clock)

"""What the scheduler needs from its cache, and from the API server beyond the source and writer ports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from k8slab.domain.arrays import Ints
from k8slab.domain.object_store import Body, ObjectKey, ObjectSourcePort, ObjectWriterPort, StoredObject
from k8slab.domain.ports import ClusterStatePort


class ApiServer(ObjectSourcePort, ObjectWriterPort, Protocol):
    """An object store that can also read one object and set a pod's condition. See `KubernetesApi`."""

    def get(self, key: ObjectKey, timeout_s: float) -> StoredObject | None: ...
    def set_pod_condition(self, key: ObjectKey, version: str, condition: Body) -> None: ...


class PodEntry(Protocol):
    """A pod of the cache. See `k8slab.datasets.live.cache.CachedPod`."""

    stored: StoredObject
    node: str
    row: int
    problem: str


class Cache(Protocol):
    """A cluster state that follows the API server. See `k8slab.datasets.live.cache.ClusterCache`."""

    kinds: Sequence[str]
    revision: int

    @property
    def state(self) -> ClusterStatePort: ...
    def save(self, stored: StoredObject) -> None: ...
    def delete(self, key: ObjectKey) -> None: ...
    def replace(self, kind: str, objects: Sequence[StoredObject]) -> None: ...
    def sync(self) -> tuple[list[ObjectKey], bool]: ...
    def sync_other_objects(self) -> None: ...
    def pod(self, key: ObjectKey) -> PodEntry | None: ...
    def pending(self, key: ObjectKey) -> PodEntry | None: ...
    def assume(self, keys: Sequence[ObjectKey], node_rows: Ints, devices: Ints | None) -> None: ...
    def forget(self, key: ObjectKey) -> None: ...

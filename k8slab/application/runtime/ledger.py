"""Keep pod placement and node usage consistent across a pod repository and a node repository."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import fields, replace
from typing import Any, Final, cast
from weakref import WeakKeyDictionary, WeakValueDictionary

from k8slab.domain.models import AutoScalingConfig, Node, Pod, PodPhase
from k8slab.domain.ports import ClusterStatePort, NodeRepositoryPort, PodRepositoryPort

# By id. `isinstance` looks up each member of the port, which takes longer than most of an orchestrator's calls.
_KNOWN_STATES: Final[WeakValueDictionary[int, ClusterStatePort]] = WeakValueDictionary()
_LOCKS: Final[WeakKeyDictionary[object, Any]] = WeakKeyDictionary()
_FALLBACK_LOCK: Final = threading.RLock()
_REGISTRY_LOCK: Final = threading.Lock()


class Ledger:
    """Operations that move pods, for any pair of repositories.

    After each operation, a pod is listed in the `pods` of exactly the node that it is on, and its requests count once
    toward that node's usage. Repositories that share a state do this themselves when the pod is saved.

    All services on one node repository share `lock`. Hold it from making a decision until the decision is applied.
    """

    def __init__(self, pods: PodRepositoryPort, nodes: NodeRepositoryPort) -> None:
        self.pods = pods
        self.nodes = nodes
        self.lock = lock_of(nodes)
        self._shared = state_of(nodes) is not None and state_of(nodes) is state_of(pods)

    def assign(self, pod: Pod, node_id: str) -> None:
        """Store the pod as running on the node, and update `pod` to match."""
        with self.lock:
            stored = self._stored(pod.pod_id)
            if (
                stored is not None
                and stored.node_id
                and (stored.node_id != node_id or _request(stored) != _request(pod))
            ):
                self.release(stored)
            self._store(pod, node_id, PodPhase.RUNNING)
            self._charge(node_id, pod, +1)

    def release(self, pod: Pod) -> None:
        """Store the pod as pending, update `pod` to match, and release its resources."""
        with self.lock:
            stored = self._stored(pod.pod_id)
            self._store(pod, "", PodPhase.PENDING)
            if stored is not None:
                self._charge(stored.node_id, stored, -1)

    def remove(self, pod: Pod) -> None:
        """Delete the pod and release its resources."""
        with self.lock:
            stored = self._stored(pod.pod_id)
            if stored is not None:
                self.pods.delete_pod(pod.pod_id)
                self._charge(stored.node_id, stored, -1)

    def release_succeeded(self) -> None:
        """Release the resources of succeeded pods, which repositories without a shared state do not do themselves."""
        if self._shared:
            return
        with self.lock:
            for pod in self.pods.list_pods():
                if pod.phase is PodPhase.SUCCEEDED:
                    self._charge(pod.node_id, pod, -1)

    def _stored(self, pod_id: str) -> Pod | None:
        # Copy, because some repositories return the object that they store.
        pod = self.pods.get_pod(pod_id)
        return None if pod is None else replace(pod)

    def _store(self, pod: Pod, node_id: str, phase: PodPhase) -> None:
        # Save first, so that the caller's object is unchanged if the adapter raises.
        self.pods.save_pod(replace(pod, node_id=node_id, phase=phase))
        pod.node_id, pod.phase = node_id, phase

    def _charge(self, node_id: str, pod: Pod, sign: int) -> None:
        """Add the pod to the node (`sign` is +1) or remove it (-1). Idempotent."""
        if self._shared:
            return
        node = self.nodes.get_node(node_id) if node_id else None
        if node is None or (pod.pod_id in node.pods) == (sign > 0):
            return
        node.cpu_used = _sum(node.cpu_used, sign * pod.cpu_request)
        node.memory_used = _sum(node.memory_used, sign * pod.memory_request)
        if sign > 0:
            node.pods.append(pod.pod_id)
        else:
            node.pods.remove(pod.pod_id)
        self.nodes.save_node(node)


def update[E: (Pod, Node, AutoScalingConfig)](entity: E, newer: E) -> None:
    """Copy all fields of `newer` into `entity`."""
    for field in fields(entity):
        setattr(entity, field.name, getattr(newer, field.name))


@contextmanager
def unchanged_on_error(entity: Pod | Node | AutoScalingConfig) -> Iterator[None]:
    """Restore a caller's object if the block raises. A durable repository commits only when its lock is released."""
    attributes = getattr(entity, "__dict__", {})
    before = dict(attributes)
    try:
        yield
    except BaseException:
        attributes.update(before)
        raise


def after_commit(lock: AbstractContextManager[Any], action: Callable[[], object]) -> None:
    """Change something that no rollback restores: now, or if the lock is a transaction, once that has committed."""
    if hasattr(lock, "after_commit"):
        lock.after_commit(action)
    else:
        action()


class CallsAfterCommit:
    """Passes each method call on to a target through `after_commit`."""

    def __init__(self, target: object, lock: AbstractContextManager[Any]) -> None:
        self._target, self._lock = target, lock

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *arguments: after_commit(self._lock, lambda: getattr(self._target, name)(*arguments))


def state_of(repository: object) -> ClusterStatePort | None:
    """Return the state that backs a repository, or None if it has none."""
    state = getattr(repository, "state", None)
    if state is None or _KNOWN_STATES.get(id(state)) is state:
        return state
    if not isinstance(state, ClusterStatePort):
        return None
    with suppress(TypeError):  # without weak references
        _KNOWN_STATES[id(state)] = state
    return state


def lock_of(repository: object) -> AbstractContextManager[Any]:
    """Return the reentrant lock for a repository: its state's lock, or one that is registered here.

    Repositories that cannot be keys of a WeakKeyDictionary all share one lock. A repository that other processes
    write to offers a `write_lock`, which excludes them too.
    """
    state = state_of(repository)
    if state is not None:
        return getattr(repository, "write_lock", state.lock)
    try:
        with _REGISTRY_LOCK:
            return cast(AbstractContextManager[Any], _LOCKS.setdefault(repository, threading.RLock()))
    except TypeError:  # unhashable, or without weak references
        return _FALLBACK_LOCK


def _request(pod: Pod) -> tuple[float, float]:
    return pod.cpu_request, pod.memory_request


def _sum(used: float, change: float) -> float:
    # Round to Kubernetes' precision of 1e-9, so that 0.1 + 0.2 - 0.3 is 0 instead of 5e-17.
    return max(round(used + change, 9), 0)

"""Take a member's snapshots when they are due, and compact its log."""

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from typing import Any, Final

from k8slab.domain.raft import LogStorePort, RaftNode, Snapshot
from k8slab.domain.raft.errors import MemberStopped
from k8slab.domain.raft.store import StagingStorePort
from k8slab.errors import InputError

_LOG: Final = logging.getLogger("k8slab")


class Snapshotter:
    """Takes a snapshot after `every` applied entries. `run_locked` calls a function under the member's lock."""

    def __init__(
        self, node: RaftNode, store: LogStorePort | None, every: int, run_locked: Callable[[Callable[[], Any]], Any]
    ) -> None:
        self._node, self._every, self._run_locked = node, every, run_locked
        self._stage = store.stage_snapshot if isinstance(store, StagingStorePort) else None
        self._attempted_index = 0
        self._thread: threading.Thread | None = None

    def take_if_due(self, take: Callable[[], Any], copy: Callable[[Any], Any], *, background: bool) -> bool:
        """See `ConsensusManager.compact`. The caller holds the lock. `copy` is the round trip of the adapters."""
        node, log = self._node, self._node.raft.log
        since_attempt = log.applied - max(log.snapshot.index if log.snapshot is not None else 0, self._attempted_index)
        if since_attempt < self._every or node.stopped or node.working or (self._thread and self._thread.is_alive()):
            return False
        data = take()
        if data is None:
            return False
        self._attempted_index = log.applied
        if background:
            arguments = node.snapshot_of(data), copy
            self._thread = threading.Thread(target=self._finish, args=arguments, name="k8slab-snapshot", daemon=True)
            self._thread.start()
            return True
        snapshot = self._read_back(node.snapshot_of(data), copy)
        if snapshot is not None:
            node.compact_to(snapshot, keep=self._every // 2)
        return snapshot is not None

    def wait(self) -> None:
        """Wait until a snapshot in the background is stored. The caller must not hold the lock."""
        if self._thread is not None:
            self._thread.join()

    def _finish(self, original: Snapshot, copy: Callable[[Any], Any]) -> None:
        snapshot = self._read_back(original, copy)
        if snapshot is not None:
            with suppress(MemberStopped):  # The member has logged the reason.
                self._run_locked(lambda: self._node.compact_to(snapshot, keep=self._every // 2))

    def _read_back(self, snapshot: Snapshot, copy: Callable[[Any], Any]) -> Snapshot | None:
        """Return the snapshot as a restart would read it. Entries are discarded only if that is possible."""
        try:
            if self._stage is not None:
                return self._stage(snapshot)
            return snapshot if copy is deepcopy else snapshot._replace(data=copy(snapshot.data))
        except InputError as error:
            member = self._node.raft.member_id
            _LOG.error("member %r cannot take a snapshot, so its log keeps growing: %s", member, error)
            return None

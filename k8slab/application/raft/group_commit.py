"""Group commit: proposals that arrive during a round of replication share the next round and its disk flush."""

import threading
from collections import deque
from dataclasses import dataclass, field
from typing import Any

from k8slab.domain.raft import RaftNode


@dataclass(eq=False)
class Proposal:
    """An entry whose caller waits for `done`. `index` is 0 until the entry is in the log."""

    data: Any
    term: int
    index: int = 0
    done: threading.Event = field(default_factory=threading.Event)


class GroupCommit:
    """Keeps one batch of proposals in flight. Any thread may append to `queued`; the methods need the member's lock."""

    def __init__(self, node: RaftNode) -> None:
        self.queued: deque[Proposal] = deque()
        self._node = node
        self._in_flight: list[Proposal] = []

    def advance(self) -> None:
        """Wake the callers whose entries are applied or have lost their term. If none is left, propose a batch."""
        self._wake()
        while self.queued and not self._in_flight:
            self._propose([self.queued.popleft() for _ in range(len(self.queued))])

    def abandon(self, proposal: Proposal) -> None:
        """Propose an entry whose caller has stopped waiting, if it is still queued, and let no other wait for it."""
        if proposal in self.queued.copy():  # Other threads may append meanwhile.
            self.queued.remove(proposal)
            self._propose([proposal])
        if proposal in self._in_flight:
            self._in_flight.remove(proposal)

    def _propose(self, batch: list[Proposal]) -> None:
        raft = self._node.raft
        self._in_flight += batch
        valid = [proposal for proposal in batch if raft.role == "leader" and proposal.term == raft.term]
        for index, proposal in enumerate(valid, raft.log.last_index + 1):
            proposal.index = index
        if valid and not self._node.propose(*(proposal.data for proposal in valid)):
            for proposal in valid:
                proposal.index = 0
        self._wake()

    def _wake(self) -> None:
        raft, proposals = self._node.raft, self._in_flight
        self._in_flight = []
        for proposal in proposals:
            if raft.log.applied < proposal.index and proposal.term == raft.term and not self._node.stopped:
                self._in_flight.append(proposal)
            else:
                proposal.done.set()

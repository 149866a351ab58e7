"""ReadIndex requests, which bypass the log and wait until a quorum confirms the leader (thesis §6.4)."""

from dataclasses import dataclass

from k8slab.domain.raft.messages import Message
from k8slab.domain.raft.quorum import MemberId


@dataclass(frozen=True)
class PendingRead:
    """A read request and the commit index at its arrival."""

    request: Message
    index: int


class PendingReads:
    """A queue of reads, numbered from 1. Acknowledging one read acknowledges all earlier reads.

    Heartbeats carry the latest sequence number instead of the requester's context. If a context were reused,
    responses to the first request could wrongly confirm the second.

    acks : the latest sequence number that each member has acknowledged
    """

    def __init__(self) -> None:
        self.acks: dict[MemberId, int] = {}
        self._waiting: list[PendingRead] = []
        self._answered = 0

    def add(self, request: Message, index: int) -> int:
        """Queue a read and return its sequence number."""
        self._waiting.append(PendingRead(request, index))
        return self._answered + len(self._waiting)

    def acknowledge(self, member: MemberId, number: int) -> None:
        """Record a member's response to the heartbeat that carried `number`."""
        self.acks[member] = max(number, self.acks.get(member, 0))

    def take_until(self, number: int) -> list[PendingRead]:
        """Remove and return the reads up to and including `number`."""
        count = max(0, number - self._answered)
        taken, self._waiting = self._waiting[:count], self._waiting[count:]
        self._answered += len(taken)
        return taken

    @property
    def last(self) -> int | None:
        """The number of the latest pending read. Every heartbeat carries it, which tolerates loss."""
        return self._answered + len(self._waiting) if self._waiting else None

"""The leader's replication progress and flow control for one follower (Raft §5.3; thesis §10.2.1).

A follower is in one of three states:

probe     : the match index is unknown, so the leader sends one append at a time
replicate : the logs match, so the leader pipelines appends up to the in-flight limits
snapshot  : the follower needs compacted entries, so the leader pauses until it has the snapshot
"""

from collections import deque
from typing import Final, Literal

from k8slab.errors import InputError

ProgressState = Literal["probe", "replicate", "snapshot"]
NO_LIMIT: Final = 2**64 - 1


class Inflights:
    """The window of unacknowledged appends: the last index and size of each, oldest first.

    size      : the maximum number of appends
    max_bytes : the window is full at this total size, which the last append may exceed; 0 for no limit
    """

    __slots__ = ("_sent", "bytes", "max_bytes", "size")

    def __init__(self, size: int, max_bytes: int = 0) -> None:
        self.size = size
        self.max_bytes = max_bytes
        self.bytes = 0
        self._sent: deque[tuple[int, int]] = deque()

    @property
    def count(self) -> int:
        return len(self._sent)

    @property
    def full(self) -> bool:
        return len(self._sent) >= self.size or (0 < self.max_bytes <= self.bytes)

    def add(self, index: int, size_bytes: int) -> None:
        """Record an append whose last entry is `index`."""
        if self.full:
            raise InputError(f"cannot send entry {index}: window full ({self.count} appends, {self.bytes} bytes)")
        self._sent.append((index, size_bytes))
        self.bytes += size_bytes

    def free_up_to(self, index: int) -> None:
        """Release the appends that end at or before `index`."""
        sent = self._sent
        while sent and sent[0][0] <= index:
            self.bytes -= sent.popleft()[1]

    def clear(self) -> None:
        self._sent.clear()
        self.bytes = 0


class Progress:
    """The leader's view of one follower.

    match            : the last index known to be replicated
    next             : the next index to send
    flow_paused      : in the probe and replicate states, wait for an append or heartbeat response before sending
    pending_snapshot : the index of the snapshot in flight
    sent_commit      : the highest commit index sent that the follower can act on
    recent_active    : whether the follower has responded since the last quorum check
    """

    __slots__ = (
        "flow_paused",
        "inflights",
        "is_learner",
        "match",
        "next",
        "pending_snapshot",
        "recent_active",
        "sent_commit",
        "state",
    )

    def __init__(
        self,
        *,
        match: int = 0,
        next_index: int = 1,
        inflights: Inflights | None = None,
        is_learner: bool = False,
        recent_active: bool = False,
    ) -> None:
        self.match = match
        self.next = next_index
        self.state: ProgressState = "probe"
        self.flow_paused = False
        self.pending_snapshot = 0
        self.sent_commit = 0
        self.recent_active = recent_active
        self.is_learner = is_learner
        self.inflights = inflights if inflights is not None else Inflights(1)

    @property
    def paused(self) -> bool:
        return self.flow_paused or self.state == "snapshot"

    def become_probe(self) -> None:
        """Start probing after the match index, or after the pending snapshot."""
        after = self.pending_snapshot if self.state == "snapshot" else 0
        self._become("probe")
        self.next = max(self.match, after) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)

    def become_replicate(self) -> None:
        """Start pipelining appends after the match index."""
        self._become("replicate")
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Pause until the follower has the snapshot at `index`."""
        self._become("snapshot")
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index

    def record_append(self, entries: int, size_bytes: int) -> None:
        """Record a sent append. In the replicate state, advance `next` optimistically."""
        if self.state == "replicate":
            if entries:
                self.next += entries
                self.inflights.add(self.next - 1, size_bytes)
            self.flow_paused = self.inflights.full
        elif self.state == "probe":
            self.flow_paused = self.flow_paused or entries > 0
        else:
            raise InputError("cannot send an append to a follower that is waiting for a snapshot")

    def record_commit(self, commit: int) -> None:
        self.sent_commit = commit

    def can_learn_commit(self, commit: int) -> bool:
        """Return whether sending `commit` could advance the follower's commit index."""
        return commit > self.sent_commit and self.sent_commit < self.next - 1

    def maybe_update(self, index: int) -> bool:
        """Advance the match index to `index`. Return False for a stale acknowledgment."""
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.flow_paused = False
        return True

    def maybe_decrease(self, rejected: int, hint: int) -> bool:
        """Lower `next` to `hint` + 1 after a rejection at `rejected`. Return False if it is stale."""
        if self.state == "replicate":
            if rejected <= self.match:
                return False
            self.next = self.match + 1
        else:
            # Only a rejection of the latest probe counts, and that probe followed index `next - 1`.
            if self.next - 1 != rejected:
                return False
            self.next = max(min(rejected, hint + 1), self.match + 1)
            self.flow_paused = False
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return True

    def _become(self, state: ProgressState) -> None:
        self.state = state
        self.flow_paused = False
        self.pending_snapshot = 0
        self.inflights.clear()

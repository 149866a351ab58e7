"""Log replication from the leader: appends, heartbeats and snapshots (Raft §5.3, §7)."""

from typing import Any

from k8slab.domain.raft.config import RaftConfig
from k8slab.domain.raft.errors import EntryTooLarge
from k8slab.domain.raft.log import total_payload_size
from k8slab.domain.raft.messages import Entry, Message
from k8slab.domain.raft.progress import NO_LIMIT, Progress
from k8slab.domain.raft.quorum import MemberId
lazy from k8slab.domain.raft.core import Raft


def check_entry_sizes(config: RaftConfig, data: tuple[Any, ...]) -> None:
    """Raise EntryTooLarge if a payload exceeds `max_entry_bytes`."""
    limit = config.max_entry_bytes
    if limit < NO_LIMIT and (largest := max(map(config.payload_bytes, data), default=0)) > limit:
        raise EntryTooLarge(f"cannot propose an entry of {largest:,} bytes: max_entry_bytes is {limit:,}")


def append_entries(raft: Raft, entries: tuple[Entry, ...]) -> bool:
    """Append new entries to the leader's log. Return False if they exceed `max_uncommitted_bytes`."""
    if not _reserve_uncommitted(raft, entries):
        return False
    first, term = raft.log.last_index + 1, raft.term
    last = raft.log.append([Entry(index, term, entry.data) for index, entry in enumerate(entries, first)])
    # The leader's own copy counts only once it is durable, like any other copy (thesis §10.2.1).
    raft.reply(Message("append_resp", raft.member_id, raft.member_id, term, last))
    return True


def _reserve_uncommitted(raft: Raft, entries: tuple[Entry, ...]) -> bool:
    """Add entries to the uncommitted size. The first proposal and empty (no-op) entries always fit."""
    config = raft.config
    size = total_payload_size(entries, config.payload_bytes)
    if raft.uncommitted_bytes and size and raft.uncommitted_bytes + size > config.max_uncommitted_bytes:
        return False
    raft.uncommitted_bytes += size
    return True


def release_uncommitted(raft: Raft, entries: tuple[Entry, ...]) -> None:
    """Subtract applied entries from the uncommitted size."""
    # Entries from earlier leaders were never counted, so clamp at zero.
    raft.uncommitted_bytes = max(0, raft.uncommitted_bytes - total_payload_size(entries, raft.config.payload_bytes))


def maybe_commit(raft: Raft) -> bool:
    """Commit the highest index stored on a majority, if its entry has the current term (Raft §5.4.2)."""
    return raft.log.maybe_commit(raft.tracker.committed(), raft.term)


def broadcast_append(raft: Raft) -> None:
    """Send each peer its missing entries, or at least the commit index."""
    for member in raft.tracker.progress:
        if member != raft.member_id:
            send_append(raft, member)


def send_append(raft: Raft, target: MemberId, *, send_if_empty: bool = True) -> bool:
    """Send the next entries. Return False if the target is paused, or is up to date and not `send_if_empty`."""
    progress = raft.tracker.progress[target]
    if progress.paused:
        return False
    log = raft.log
    prev_index = progress.next - 1
    # Fast path: callers usually try once more after everything has been sent.
    if not send_if_empty and prev_index == log.last_index:
        return False
    log_term = log.term(prev_index)
    if log_term is None:
        return _send_snapshot(raft, target, progress)
    entries = _next_entries(raft, progress)
    if not entries and not send_if_empty:
        return False
    raft.messages.append(
        Message("append", raft.member_id, target, raft.term, prev_index, log_term, entries, log.committed)
    )
    # Skip computing sizes unless there is a limit.
    limited = raft.config.max_inflight_bytes < NO_LIMIT
    progress.record_append(len(entries), total_payload_size(entries, raft.config.payload_bytes) if limited else 0)
    progress.record_commit(log.committed)
    return True


def _next_entries(raft: Raft, progress: Progress) -> tuple[Entry, ...]:
    log = raft.log
    # If the window is full, an empty append still carries the commit index.
    if progress.next > log.last_index or (progress.state == "replicate" and progress.inflights.full):
        return ()
    return log.slice(progress.next, log.last_index, raft.config.max_message_bytes)


def _send_snapshot(raft: Raft, target: MemberId, progress: Progress) -> bool:
    """Send the latest snapshot to a follower that needs compacted entries, if it was recently active."""
    # A snapshot that is still being persisted is the latest one.
    snapshot = raft.log.received or raft.log.snapshot
    if not progress.recent_active or snapshot is None:
        return False
    progress.become_snapshot(snapshot.index)
    raft.messages.append(Message("snapshot", raft.member_id, target, raft.term, snapshot=snapshot))
    return True


def broadcast_heartbeat(raft: Raft, context: Any = None) -> None:
    """Send a heartbeat to every peer."""
    for member in raft.tracker.progress:
        if member != raft.member_id:
            send_heartbeat(raft, member, context)


def send_heartbeat(raft: Raft, target: MemberId, context: Any = None) -> None:
    """Send a heartbeat. The commit index is capped at `match`, since later entries may conflict."""
    progress = raft.tracker.progress[target]
    commit = min(progress.match, raft.log.committed)
    raft.messages.append(Message("heartbeat", raft.member_id, target, raft.term, commit=commit, context=context))
    progress.record_commit(commit)

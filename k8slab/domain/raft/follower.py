"""Message handlers of followers and candidates."""

from collections.abc import Callable, Mapping
from typing import Final

from k8slab.domain.raft import election
from k8slab.domain.raft.messages import NO_MEMBER, Message, ReadState, Snapshot
lazy from k8slab.domain.raft.core import Raft

# A handler returns False if it rejects the message.
Handler = Callable[["Raft", Message], bool | None]


def handle_append(raft: Raft, message: Message) -> None:
    """Append entries if the preceding entry matches. Otherwise reject them with a hint (Raft §5.3)."""
    log, self_id = raft.log, raft.member_id
    if message.index < log.committed:
        raft.reply(Message("append_resp", self_id, message.source, raft.term, log.committed))
        return
    last = log.maybe_append(message.index, message.log_term, message.entries, message.commit)
    if last is not None:
        raft.reply(Message("append_resp", self_id, message.source, raft.term, last))
        return
    hint = min(message.index, log.last_index)
    hint_term = 0
    if raft.config.fast_backtracking:
        hint, hint_term = log.find_conflict_by_term(hint, message.log_term)
    elif hint == message.index:
        hint -= 1  # The entry at this index is known to conflict.
    raft.reply(
        Message("append_resp", self_id, message.source, raft.term, message.index, hint_term, reject=True, hint=hint)
    )


def handle_heartbeat(raft: Raft, message: Message) -> None:
    raft.log.commit_to(message.commit)
    raft.messages.append(Message("heartbeat_resp", raft.member_id, message.source, raft.term, context=message.context))


def handle_snapshot(raft: Raft, message: Message) -> None:
    """Install a snapshot if it is ahead of the log (Raft §7)."""
    snapshot = message.snapshot
    restored = snapshot is not None and restore(raft, snapshot)
    index = raft.log.last_index if restored else raft.log.committed
    raft.reply(Message("append_resp", raft.member_id, message.source, raft.term, index))


def restore(raft: Raft, snapshot: Snapshot) -> bool:
    """Replace the log and membership with a snapshot. Return False if it is redundant or omits this member."""
    log = raft.log
    if snapshot.index <= log.committed:
        return False
    if raft.role != "follower":
        # Defensive: no message reaches this branch. Move to a new term instead of risking two leaders in this one.
        raft.become_follower(raft.term + 1, NO_MEMBER)
        return False
    if raft.member_id not in snapshot.membership.members:
        return False
    if log.matches(snapshot.index, snapshot.term):
        # The log already has these entries, so advancing the commit index is enough.
        log.commit_to(snapshot.index)
        return False
    log.restore(snapshot)
    raft.tracker.set_membership(snapshot.membership, snapshot.membership.members, log.last_index)
    return True


def _from_leader(handler: Callable[[Raft, Message], None]) -> Handler:
    """Wrap a handler so that the member first recognizes the sender as the leader of this term."""

    def handle(raft: Raft, message: Message) -> None:
        if raft.role != "follower":
            raft.become_follower(message.term, message.source)
        raft.election_elapsed = 0
        raft.leader = message.source
        handler(raft, message)

    return handle


def _forward_proposal(raft: Raft, message: Message) -> bool | None:
    if raft.leader == NO_MEMBER or not raft.config.forward_proposals:
        return False
    return _forward(raft, message)


def _forward(raft: Raft, message: Message) -> bool | None:
    if raft.leader == NO_MEMBER:
        return False
    raft.messages.append(message._replace(source=message.source or raft.member_id, target=raft.leader))
    return None


def _forward_transfer(raft: Raft, message: Message) -> bool | None:
    # Proposals and reads are valid for any leader, but a transfer applies only to the leader of this term.
    return _forward(raft, message._replace(term=raft.term))


def _handle_timeout_now(raft: Raft, message: Message) -> None:
    """Campaign for a leadership transfer, bypassing PreVote and leader stickiness (thesis §3.10)."""
    election.start_election(raft, "transfer")


def _handle_read_index_response(raft: Raft, message: Message) -> None:
    raft.read_states.append(ReadState(message.index, message.context))


def _reject(raft: Raft, message: Message) -> bool:
    return False


COMMON_HANDLERS: Final[Mapping[str, Handler]] = {
    "append": _from_leader(handle_append),
    "heartbeat": _from_leader(handle_heartbeat),
    "snapshot": _from_leader(handle_snapshot),
}
FOLLOWER_HANDLERS: Final[Mapping[str, Handler]] = {
    **COMMON_HANDLERS,
    "propose": _forward_proposal,
    "read_index": _forward,
    "read_index_resp": _handle_read_index_response,
    "timeout_now": _handle_timeout_now,
    "transfer_leader": _forward_transfer,
}
CANDIDATE_HANDLERS: Final[Mapping[str, Handler]] = {
    **COMMON_HANDLERS,
    "pre_vote_resp": election.handle_vote_response,
    "propose": _reject,
    "read_index": _reject,
    "transfer_leader": _reject,
    "vote_resp": election.handle_vote_response,
}

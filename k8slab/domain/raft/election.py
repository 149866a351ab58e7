"""Leader election (Raft §5.2, §5.4.1), with PreVote (thesis §9.6) and leadership transfer (thesis §3.10)."""

from typing import Literal

from k8slab.domain.raft.messages import NO_MEMBER, RESPONSE_OF, TRANSFER, Message, VoteKind
from k8slab.domain.raft.replication import broadcast_append
lazy from k8slab.domain.raft.core import Raft

Campaign = Literal["pre_vote", "vote", "transfer"]


def start_election(raft: Raft, campaign: Campaign) -> None:
    """Start an election, unless the member is leader, is not promotable or has an unapplied membership change."""
    if raft.role == "leader" or not raft.is_promotable or raft.log.has_unapplied_change:
        return
    request_votes(raft, campaign)


def request_votes(raft: Raft, campaign: Campaign) -> None:
    """Become a candidate or pre-candidate, vote for this member and request the other votes."""
    kind: VoteKind = "pre_vote" if campaign == "pre_vote" else "vote"
    if kind == "pre_vote":
        raft.become_pre_candidate()
        term = raft.term + 1
    else:
        raft.become_candidate()
        term = raft.term
    context = TRANSFER if campaign == "transfer" else None
    log, self_id = raft.log, raft.member_id
    for voter in sorted(raft.tracker.membership.all_voters):
        if voter == self_id:
            # The candidate's own vote counts only once it is durable, like any other vote.
            raft.reply(Message(RESPONSE_OF[kind], self_id, self_id, term))
        else:
            raft.messages.append(Message(kind, self_id, voter, term, log.last_index, log.last_term, context=context))


def ignores_candidate(raft: Raft, message: Message, lease_ticks: int) -> bool:
    """Return whether a vote request is ignored because the leader was heard recently (thesis §4.2.3)."""
    config = raft.config
    return (
        config.check_quorum
        and config.leader_stickiness
        and raft.leader != NO_MEMBER
        and raft.election_elapsed < lease_ticks
        and message.context != TRANSFER
    )


def may_grant_vote(raft: Raft, message: Message) -> bool:
    """Allow a vote for at most one candidate per term, and only if its log is at least as up to date.

    Learners also vote, because the candidate may know of a promotion that they have not applied yet.
    """
    undecided = raft.vote == NO_MEMBER and raft.leader == NO_MEMBER
    can_vote = raft.vote == message.source or undecided or (message.kind == "pre_vote" and message.term > raft.term)
    return can_vote and raft.log.is_up_to_date(message.index, message.log_term)


def handle_vote_request(raft: Raft, message: Message, *, is_granted: bool) -> None:
    """Grant or refuse a vote. A pre-vote is not recorded and is not binding."""
    kind: VoteKind = "pre_vote" if message.kind == "pre_vote" else "vote"
    if is_granted:
        # Respond with the term of the request, which for a pre-vote is ahead of the local term.
        raft.reply(Message(RESPONSE_OF[kind], raft.member_id, message.source, message.term))
        if kind == "vote":
            raft.election_elapsed = 0
            raft.vote = message.source
    else:
        raft.reply(Message(RESPONSE_OF[kind], raft.member_id, message.source, raft.term, reject=True))


def handle_vote_response(raft: Raft, message: Message) -> None:
    """Count a vote. With a majority, a candidate becomes leader and a pre-candidate becomes candidate."""
    request_kind: VoteKind = "pre_vote" if raft.role == "pre_candidate" else "vote"
    if message.kind != RESPONSE_OF[request_kind]:
        return
    result = raft.tracker.record_vote(message.source, not message.reject)
    if result == "lost":
        raft.become_follower(raft.term, NO_MEMBER)
    elif result == "won" and request_kind == "pre_vote":
        request_votes(raft, "vote")
    elif result == "won":
        raft.become_leader()
        broadcast_append(raft)
